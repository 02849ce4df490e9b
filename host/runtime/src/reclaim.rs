//! Returns memory to the kernel after a load peak, and drops instances and connections that were idle for too long.
//!
//! Freed memory is not returned automatically. mimalloc returns a thread's freed memory only when that thread allocates
//! again, and wasmtime keeps the pages of a used slot for the next instance.
//! [`MemoryReclaimer`] therefore wakes every thread once per round, so that the thread returns its free pages in
//! [`on_thread_park`]. It also releases the memory of unused slots if they hold too much.
//!
//! The same loop watches the memory limits, which can change at run time (see [`guests`]). [`sweep_idle`] drops idle
//! instances and connections. This module must not know which actors run.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_engine::engine::WARM_SLOTS_MAX;
use weft_engine::memory::guests;

use crate::artifact::Components;
use crate::instance::idle;
use crate::snapshot::Snapshot;

/// How often instances that were idle for too long are dropped.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How often live instances are counted.
const SAMPLE: Duration = Duration::from_secs(1);
/// Samples in a round: free memory is returned every five seconds. A round costs a thread some microseconds, and each
/// returned page of 4 KiB that is needed again costs a page fault.
const ROUND: usize = 5;
/// The most bytes that the memories of unused slots may hold before they are released. The warm slots hold this
/// much if each served a typical actor, which dirties about 70 KiB.
const UNUSED_BYTES_MAX: u64 = WARM_SLOTS_MAX as u64 * (70 << 10);

/// Number of the current round.
static CURRENT_ROUND: AtomicU32 = AtomicU32::new(0);

/// Returns this thread's freed memory to the kernel, at most once per round. Runtime threads call this before parking.
pub fn on_thread_park() {
    thread_local!(static LAST_ROUND: Cell<u32> = const { Cell::new(0) });
    let now = CURRENT_ROUND.load(Ordering::Relaxed);
    if LAST_ROUND.replace(now) != now {
        // SAFETY: `mi_collect` takes no pointers and may be called from any thread. It releases only memory that is
        // already free, so live allocations stay valid. A park hook never runs inside the allocator.
        unsafe { libmimalloc_sys::mi_collect(true) };
    }
}

/// Returns memory periodically.
pub struct MemoryReclaimer {
    /// The components whose unused slots are released.
    pub components: Arc<Components>,
    /// The runtimes whose threads must be woken, in addition to the reclaimer's own runtime.
    pub runtimes: Vec<Handle>,
    /// Limits the memory of guests.
    pub guests: guests::GuestMemoryMonitor,
}

impl MemoryReclaimer {
    /// Runs round by round until `stop`. `tasks` tracks the tasks that wake the threads.
    pub async fn run(mut self, tasks: TaskTracker, stop: CancellationToken) {
        let mut every = tokio::time::interval(SAMPLE);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        let mut recent = Recent::default();
        while stop.run_until_cancelled(every.tick()).await.is_some() {
            if self.guests.update_pressure() {
                self.release_slots(&tasks);
            }

            let pool = self.components.engine().usage();
            if !recent.round_is_over(pool.live) {
                continue;
            }

            let unused = Unused {
                slots: pool.warm_memories,
                bytes: pool.warm_bytes,
            };
            if recent.are_too_many(unused) {
                self.release_slots(&tasks);
            }

            self.wake(&tasks);
        }
    }

    /// Releases the memory of unused slots. That takes a system call for each slot, which must not delay a serving thread.
    fn release_slots(&self, tasks: &TaskTracker) {
        let engine = self.components.engine().clone();
        tasks.spawn_blocking(move || {
            let bytes = engine.release_idle_memory();
            tracing::debug!(bytes, "released the memory of unused instance slots");
        });
    }

    /// Starts a new round and wakes the worker threads, so that each returns its free memory when it parks again.
    fn wake(&self, tasks: &TaskTracker) {
        CURRENT_ROUND.fetch_add(1, Ordering::Relaxed);
        for runtime in self.runtimes.iter().chain([&Handle::current()]) {
            for _ in 0..runtime.metrics().num_workers() {
                tasks.spawn_on(std::future::ready(()), runtime);
            }
        }
    }
}

/// Pool memory that belongs to no live instance.
#[derive(Debug, Clone, Copy, Default)]
struct Unused {
    slots: u64,
    bytes: u64,
}

/// Live instances at each sample of the last round.
#[derive(Default)]
struct Recent {
    live: VecDeque<u64>,
    samples: usize,
}

impl Recent {
    /// Records a sample. Returns whether it was the last of a round.
    fn round_is_over(&mut self, live: u64) -> bool {
        if self.live.len() == ROUND {
            self.live.pop_front();
        }
        self.live.push_back(live);
        self.samples = (self.samples + 1) % ROUND;
        self.samples == 0
    }

    /// Whether the unused slots hold too much memory and outnumber the slots that a burst would need. A burst is
    /// assumed to need the recent peak of live instances, plus the slots that always stay warm.
    fn are_too_many(&self, unused: Unused) -> bool {
        let recent = self.live.iter().max().copied().unwrap_or(0);
        unused.bytes > UNUSED_BYTES_MAX && unused.slots > recent + u64::from(WARM_SLOTS_MAX)
    }
}

/// Drops idle instances and connections of all actors when their idle time is over, until `stop`.
pub async fn sweep_idle(state: Arc<ArcSwap<Snapshot>>, stop: CancellationToken) {
    let mut every = tokio::time::interval(SWEEP_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(every.tick()).await.is_some() {
        let state = state.load_full();
        let now = Instant::now();
        let are_full = guests::are_full();
        for actor in state.actors().iter().map(|state| &state.actor) {
            actor.servers.sweep(now);
            actor.idle.sweep(state.id(), are_full);
        }
        idle::sweep_restored(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: Unused = Unused {
        slots: 5_000,
        bytes: 1 << 30,
    };

    fn round(recent: &mut Recent, live: u64) {
        let over: Vec<_> = (0..ROUND).map(|_| recent.round_is_over(live)).collect();
        assert_eq!(over.iter().filter(|over| **over).count(), 1);
    }

    #[test]
    fn memory_of_a_peak_is_released_after_a_period_without_another() {
        let mut recent = Recent::default();
        round(&mut recent, 0);
        assert!(recent.are_too_many(MANY));
        recent.round_is_over(5_000);
        assert!(!recent.are_too_many(MANY));
        round(&mut recent, 10);
        assert!(recent.are_too_many(MANY));
    }

    #[test]
    fn memory_of_the_warm_slots_is_not_released() {
        let mut recent = Recent::default();
        round(&mut recent, 0);
        let slots = u64::from(WARM_SLOTS_MAX);
        let bytes = UNUSED_BYTES_MAX;
        assert!(!recent.are_too_many(Unused {
            slots,
            bytes: 1 << 30
        }));
        assert!(
            !recent.are_too_many(Unused { slots: 5_000, bytes }),
            "they hold little"
        );
    }
}
