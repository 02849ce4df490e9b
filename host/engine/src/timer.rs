//! The timers of WASI 0.2. wasmtime's own timer does not tell when it is due.

use std::time::Instant;

use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

/// An entry of an instance's table, which lasts as long as its pollable.
pub struct Timer {
    /// When it fires.
    pub due: Instant,
    /// The number of its pollable in that table.
    pub pollable: u32,
}

impl Timer {
    /// Adds a timer to `table`, and returns its pollable.
    ///
    /// # Errors
    /// If the table is full.
    pub fn subscribe(table: &mut ResourceTable, due: Instant) -> wasmtime::Result<Resource<DynPollable>> {
        let timer = table.push(Self { due, pollable: 0 })?;
        let borrowed = Resource::<Self>::new_borrow(timer.rep());

        let pollable = subscribe(table, timer)?;
        table.get_mut(&borrowed)?.pollable = pollable.rep();
        Ok(pollable)
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for Timer {
    async fn ready(&mut self) {
        tokio::time::sleep_until(self.due.into()).await;
    }
}
