//! Counts the restored instances that wait for their next invocation.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{LazyLock, OnceLock};

/// Restored instances that may wait for one thread, of all actors. More calls than that seldom end at once.
const RESTORED_PER_SHARD_MAX: u32 = 128;

/// The restored instances that wait in each shard: one for the serving thread of each core, and one for a shared one.
static RESTORED: LazyLock<Box<[RestoredCount]>> = LazyLock::new(|| {
    let shards = 2 * std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (0..shards).map(|_| RestoredCount::default()).collect()
});

#[derive(Default)]
#[repr(align(128))]
struct RestoredCount(AtomicU32);

/// Counts a restored instance while it waits.
pub(crate) struct RestoredSlot(&'static RestoredCount);

impl RestoredSlot {
    pub(crate) fn take() -> Option<Self> {
        let slot = Self(&RESTORED[own_shard()]);
        let before = slot.0.0.fetch_add(1, Ordering::Relaxed);
        (before < RESTORED_PER_SHARD_MAX).then_some(slot)
    }
}

impl Drop for RestoredSlot {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The number of restored instances that wait.
pub(crate) fn count() -> u64 {
    let counts = RESTORED.iter().map(|count| count.0.load(Ordering::Relaxed));
    counts.map(u64::from).sum()
}

/// The shard of this thread. Threads are numbered in the order of their first call.
pub(crate) fn own_shard() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = NEXT.fetch_add(1, Ordering::Relaxed) % RESTORED.len();
    }
    SHARD.with(|shard| *shard)
}

/// The number of shards.
pub(crate) fn shards() -> usize {
    RESTORED.len()
}

/// The function that drops all waiting instances. Their owner sets it before the first one waits.
pub(crate) static DROP_ALL: OnceLock<fn()> = OnceLock::new();

/// Drops all restored instances, for a call that needs their slots or their memory. Returns whether there were any.
pub(crate) fn drop_restored() -> bool {
    let are_any = count() > 0;
    if are_any && let Some(drop_all) = DROP_ALL.get() {
        drop_all();
    }
    are_any
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_keeps_a_bounded_number_of_restored_instances() {
        let held: Vec<_> = std::iter::from_fn(RestoredSlot::take).take(1_000).collect();
        assert_eq!((held.len(), count()), (128, 128));
        drop(held);
        assert_eq!(count(), 0);
    }
}
