//! The timers of WASI 0.2. wasmtime's own timer does not tell when it is due.

use std::time::Instant;

use tokio_util::sync::CancellationToken;
use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

/// An entry of an instance's table, which lasts as long as its pollable.
pub struct Timer {
    /// When it fires.
    pub due: Instant,
    /// The number of its pollable in that table.
    pub pollable: u32,
    /// If this is set, it fires the timer instead of the clock.
    trigger: Option<CancellationToken>,
}

impl Timer {
    /// Adds a timer to `table`, and returns its pollable.
    ///
    /// # Errors
    /// If the table is full.
    pub fn subscribe(
        table: &mut ResourceTable,
        due: Instant,
        trigger: Option<CancellationToken>,
    ) -> wasmtime::Result<Resource<DynPollable>> {
        let timer = table.push(Self {
            due,
            pollable: 0,
            trigger,
        })?;
        let borrowed = Resource::<Self>::new_borrow(timer.rep());

        let pollable = subscribe(table, timer)?;
        table.get_mut(&borrowed)?.pollable = pollable.rep();
        Ok(pollable)
    }

    /// Fires the timer of `pollable` if it has a trigger. A replay has nothing else that would.
    pub fn trigger(table: &mut ResourceTable, pollable: u32) {
        let timers = table
            .iter_mut()
            .filter_map(|(_, entry)| entry.into_entry_mut().downcast_ref::<Self>());
        let triggers = timers
            .filter(|timer| timer.pollable == pollable)
            .flat_map(|timer| &timer.trigger);
        triggers.for_each(CancellationToken::cancel);
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for Timer {
    async fn ready(&mut self) {
        match &self.trigger {
            Some(trigger) => trigger.cancelled().await,
            None => tokio::time::sleep_until(self.due.into()).await,
        }
    }
}
