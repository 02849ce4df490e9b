//! Counts and limits the restored instances that are waiting for their next invocation.
//!
//! The count is sharded by thread to avoid contention. Each idle instance holds a [`RestoredSlot`] in the shard of the
//! thread that restored it. The instances themselves are stored in a higher layer, [`crate::instance::idle`], which
//! registers [`DROP_ALL`] so that lower layers can evict them when slots or memory run out.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{LazyLock, OnceLock};

/// The most idle restored instances in one shard, across all actors. More invocations rarely end at once.
const RESTORED_PER_SHARD_MAX: u32 = 128;

/// The number of idle restored instances in each shard. Each core has two shards: one for its serving thread, and one
/// for a thread of the shared runtime.
static RESTORED: LazyLock<Box<[RestoredCount]>> = LazyLock::new(|| {
    let shards = 2 * std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (0..shards).map(|_| RestoredCount::default()).collect()
});

#[derive(Default)]
#[repr(align(128))]
struct RestoredCount(AtomicU32);

/// Counts one idle restored instance, until it is dropped.
pub struct RestoredSlot(&'static RestoredCount);

impl RestoredSlot {
    pub fn take() -> Option<Self> {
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

/// The number of idle restored instances in all shards.
pub fn count() -> u64 {
    let counts = RESTORED.iter().map(|count| count.0.load(Ordering::Relaxed));
    counts.map(u64::from).sum()
}

/// The shard of this thread. Threads are numbered in the order of their first call.
pub fn own_shard() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = NEXT.fetch_add(1, Ordering::Relaxed) % RESTORED.len();
    }
    SHARD.with(|shard| *shard)
}

/// The number of shards.
pub fn shards() -> usize {
    RESTORED.len()
}

/// The function that drops all idle restored instances. Their owner sets it before it stores the first instance.
pub static DROP_ALL: OnceLock<fn()> = OnceLock::new();

/// Drops all idle restored instances to free their slots and memory. Returns whether there were any.
pub fn drop_restored() -> bool {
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
