//! Instances between two invocations: where they wait, how many may, and for how long.
//!
//! Idle instances belong to the thread that they served on, where their memory is in the cache.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use weft_compose::Limits;

use super::LiveInstance;
use crate::invocation::Call;
use crate::memory::restored::{self, RestoredSlot, own_shard};

/// Per cent of the pool that reusable instances may take, so that idle ones leave room for running ones.
const REUSABLE_SHARE_PERCENT: u32 = 10;
/// How long a restored instance waits. For an actor that is called less often, new instances cost nothing that matters.
const RESTORED_IDLE_MAX: Duration = Duration::from_secs(2);

/// Where restored instances wait. Not found by way of a snapshot: a long call keeps an old one alive, with the actors that it had.
static RESTORING: Mutex<Vec<Weak<[Shard]>>> = Mutex::new(Vec::new());

/// Slots for reusable instances, over all actors of a host. An instance holds one from its first idle time to its end.
#[derive(Clone)]
pub struct ReusableSlots {
    count: Arc<Count>,
    restores: bool,
}

struct Count {
    used: AtomicU32,
    max: u32,
}

pub(super) struct ReusableSlot(Arc<Count>);

impl ReusableSlots {
    /// The reusable instances' share of a pool with `slots`.
    pub fn of_pool(slots: u32) -> Self {
        Self {
            count: Arc::new(Count {
                used: AtomicU32::new(0),
                max: (slots / 100 * REUSABLE_SHARE_PERCENT).max(1),
            }),
            restores: false,
        }
    }

    /// Sets whether the instances of actors without reuse are restored. They take no slot: they give way to new ones.
    pub fn restoring(self, restores: bool) -> Self {
        Self { restores, ..self }
    }

    /// Number of live reusable instances.
    pub fn used(&self) -> u32 {
        self.count.used.load(Ordering::Relaxed)
    }

    pub(super) fn take(&self) -> Option<ReusableSlot> {
        let slot = ReusableSlot(self.count.clone());
        let before = self.count.used.fetch_add(1, Ordering::Relaxed);
        (before < self.count.max).then_some(slot)
    }
}

impl Drop for ReusableSlot {
    fn drop(&mut self) {
        self.0.used.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What becomes of an actor's instances after an invocation.
pub(super) enum Policy {
    Drop,
    Restore,
    Reuse {
        slots: ReusableSlots,
        idle_max: Duration,
    },
}

/// The idle instances of one actor.
pub struct IdleInstances {
    pub(super) policy: Policy,
    // Allocated for the first instance: most actors of a host with many are not called.
    shards: OnceLock<Arc<[Shard]>>,
}

/// The idle instances of the threads with one number, the longest idle first. On cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<VecDeque<Idle>>);

impl Shard {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Idle>> {
        self.0.lock()
    }
}

struct Idle {
    live: LiveInstance,
    since: Instant,
    holds: Holds,
}

/// What an idle instance holds.
pub(super) enum Holds {
    /// It was restored.
    Nothing { _slot: RestoredSlot },
    /// Links of the snapshot with this id.
    LinksOf(u64),
}

impl IdleInstances {
    /// For an actor with these limits.
    pub fn new(limits: &Limits, slots: ReusableSlots) -> Self {
        let policy = match (limits.reuse > 1, slots.restores) {
            (true, _) => Policy::Reuse {
                slots,
                idle_max: limits.reuse_idle,
            },
            (false, true) => Policy::Restore,
            (false, false) => Policy::Drop,
        };
        Self {
            policy,
            shards: OnceLock::new(),
        }
    }

    /// The shards, if their instances are reused.
    fn reused(&self) -> &[Shard] {
        match (&self.policy, self.shards.get()) {
            (Policy::Reuse { .. }, Some(shards)) => shards,
            _ => &[],
        }
    }

    /// The number of those that are reused.
    pub(crate) fn reused_count(&self) -> usize {
        self.reused().iter().map(|shard| shard.lock().len()).sum()
    }

    /// The instance that became idle last on this thread, or else one of another thread.
    pub(super) fn take(&self, call: &Call) -> Option<LiveInstance> {
        let (before, from) = self.shards.get()?.split_at(own_shard());
        from.iter().chain(before).find_map(|shard| {
            let idle = shard.lock().pop_back()?;
            self.may_serve(&idle, call.state.id()).then_some(idle.live)
        })
    }

    /// Drops the reused instances that may serve no call on the snapshot `snapshot`, or all if memory is short.
    pub(crate) fn sweep(&self, snapshot: u64, is_memory_short: bool) {
        retain(self.reused(), |idle| {
            !is_memory_short && self.may_serve(idle, snapshot)
        });
    }

    pub(super) fn put(&self, live: LiveInstance, holds: Holds) {
        let shards = self.shards.get_or_init(|| {
            let shards: Arc<[Shard]> = (0..restored::shards()).map(|_| Shard::default()).collect();
            if matches!(self.policy, Policy::Restore) {
                restored::DROP_ALL.get_or_init(|| || retain_restored(|_| false));
                restoring().push(Arc::downgrade(&shards));
            }
            shards
        });
        let since = Instant::now();
        shards[own_shard()].lock().push_back(Idle { live, since, holds });
    }

    /// Whether an instance may serve an invocation of the snapshot `state`.
    fn may_serve(&self, idle: &Idle, state: u64) -> bool {
        match (&idle.holds, &self.policy) {
            (Holds::LinksOf(own), Policy::Reuse { idle_max, .. }) => {
                *own == state && idle.since.elapsed() <= *idle_max
            }
            _ => true,
        }
    }
}

fn restoring() -> MutexGuard<'static, Vec<Weak<[Shard]>>> {
    RESTORING.lock()
}

/// Drops all instances but those that are `wanted`.
fn retain(shards: &[Shard], wanted: impl Fn(&Idle) -> bool) {
    for shard in shards {
        let mut idle = shard.lock();
        let (keep, end) = std::mem::take(&mut *idle).into_iter().partition(&wanted);
        *idle = keep;
        drop(idle);
        // Dropped outside the lock, since this releases memory.
        drop::<VecDeque<_>>(end);
    }
}

/// The same for the restored instances of all actors.
fn retain_restored(wanted: impl Fn(&Idle) -> bool) {
    let all: Vec<_> = {
        let mut all = restoring();
        all.retain(|shards| shards.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).collect()
    };
    all.iter().for_each(|shards| retain(shards, &wanted));
}

/// Drops the restored instances of all actors that have waited for too long.
pub(crate) fn sweep_restored(now: Instant) {
    retain_restored(|idle| now.saturating_duration_since(idle.since) <= RESTORED_IDLE_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reusable_instances_have_a_share_of_the_pool_and_no_more() {
        let slots = ReusableSlots::of_pool(100);
        let held: Vec<_> = std::iter::from_fn(|| slots.take()).collect();
        assert_eq!((held.len(), slots.used()), (10, 10));
        drop(held);
        assert_eq!(slots.used(), 0);
    }
}
