//! Threads for CPU-bound guests, so that short requests never wait for them.
//!
//! There is one low-priority thread per core. [`turns`] divides the threads fairly among actors, regardless of how many
//! guests each actor runs. xtask/internals/adr/0001-busy-guests.md gives the reasons. This module must not depend on requests;
//! [`super::invoke`] chooses the guests that run here.

mod starvation;
mod turns;

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use starvation::Starvation;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use turns::{InTurn, Turns};
use weft_engine::engine;
use weft_os::platform;
use weft_runtime::invocation::Invocation;
use weft_runtime::reclaim;

/// The niceness of busy threads relative to the threads that serve connections. At 10, a busy thread gets a tenth as
/// much CPU time as a competing connection thread, and the whole core if that thread is idle.
const NICENESS: i32 = 10;

/// The threads. Cheap to clone.
#[derive(Clone)]
pub struct BusyThreads {
    /// The runtime that has these threads.
    pub runtime: Handle,
    starvation: Arc<Starvation>,
    turns: Arc<Turns>,
    count: u32,
}

impl BusyThreads {
    /// Starts `count` threads, which stop when `end` is cancelled.
    ///
    /// # Errors
    /// If the system cannot create a thread or an I/O driver.
    pub fn start(count: usize, end: CancellationToken) -> io::Result<Self> {
        let (tell, told) = mpsc::sync_channel(1);
        // A runtime may only be dropped where blocking is allowed, so it lives on a thread that waits for its end.
        std::thread::Builder::new()
            .name("weft-busy".to_owned())
            .spawn(move || {
                let runtime = Builder::new_multi_thread()
                    .worker_threads(count)
                    .thread_name("weft-busy")
                    .on_thread_start(|| {
                        platform::lower_thread_priority(NICENESS);
                        engine::on_thread_start();
                    })
                    .on_thread_park(reclaim::on_thread_park)
                    .enable_all()
                    .build();
                match runtime {
                    Ok(runtime) => {
                        let _ = tell.send(Ok(runtime.handle().clone()));
                        runtime.block_on(end.cancelled());
                    }
                    Err(error) => drop(tell.send(Err(error))),
                }
            })?;
        let runtime = told.recv().map_err(io::Error::other)??;
        Ok(Self {
            runtime,
            starvation: Starvation::new(Handle::current()),
            turns: Turns::new(count),
            count: u32::try_from(count.max(1)).map_err(io::Error::other)?,
        })
    }

    /// The runtime for the next busy guest. It has a normal priority while other programs starve the busy threads.
    pub(crate) fn for_guest(&self) -> &Handle {
        if self.starvation.is_current() {
            &self.starvation.normal
        } else {
            &self.runtime
        }
    }

    /// Wraps the guest of `call` so that it takes turns with all other CPU-bound guests.
    pub(crate) fn in_turn<O>(&self, guest: GuestFuture<O>, call: &Invocation) -> GuestFuture<O>
    where
        O: Send + 'static,
    {
        static HASH: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let mut computing = call.target().actor.admission.count_computing(self.count);
        if call.cpu.had_long_poll() {
            // That poll was the guest's first turn, and the rest of a burst must not start before its second one.
            computing.end_turn(Duration::ZERO, true);
        }

        let guest = InTurn::new(guest, self.turns.clone(), HASH.hash_one(call.actor.name.as_str()))
            .counted_as(computing);
        self.starvation.clone().watch(Box::pin(guest))
    }
}

/// A running guest.
pub(crate) type GuestFuture<O> = Pin<Box<dyn Future<Output = O> + Send>>;
