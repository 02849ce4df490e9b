//! Counters and histograms that many threads record into without waiting for each other.
//!
//! Owns the layout in memory. Must not know names or attributes: [`super`] adds those.
//!
//! The SDK's instruments take a lock per reader for each record, which is 21 ns on one thread and up to 200 ns when two
//! threads contend, and a request records six. These cost 16 to 34 ns either way, and no more with a second reader.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

/// One more than the longest list of bounds.
pub(crate) const BUCKETS_MAX: usize = 25;
/// The most copies of a histogram, so that threads seldom share a cache line. More would cost memory per actor.
const SHARDS_MAX: usize = 8;

/// The inner upper bounds of a histogram's buckets, inclusive and ascending, in the unit that is recorded.
pub(crate) type Bounds = &'static [u64];

/// A number that only increases.
#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    pub(crate) fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The number of values in each bucket, and their sum. Allocates at the first record.
pub(crate) struct Histogram {
    bounds: Bounds,
    shards: OnceLock<Box<[Shard]>>,
    /// The most recent exemplar of each bucket.
    exemplars: OnceLock<Box<Mutex<[Option<Exemplar>; BUCKETS_MAX]>>>,
}

/// A duration, and its span if that can be looked up later.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub duration: Duration,
    /// The ids of the trace and of the span.
    pub(crate) span: Option<(u128, u64)>,
}

impl From<Duration> for Timing {
    #[inline]
    fn from(duration: Duration) -> Self {
        Self { duration, span: None }
    }
}

/// A recorded value with its span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exemplar {
    pub(crate) value: u64,
    pub(crate) span: (u128, u64),
    pub(crate) at: SystemTime,
}

/// Aligned to two cache lines: processors fetch them in pairs.
#[repr(align(128))]
struct Shard {
    sum: AtomicU64,
    buckets: [AtomicU64; BUCKETS_MAX],
}

/// The values of a histogram at one moment. A concurrent record may be in the buckets but not yet in the sum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HistogramValue {
    pub(crate) bounds: Bounds,
    /// One more than there are bounds; each value is counted in one bucket.
    pub(crate) buckets: Vec<u64>,
    pub(crate) sum: u64,
    /// By bucket; empty if there are none.
    pub(crate) exemplars: Vec<Option<Exemplar>>,
}

impl HistogramValue {
    pub(crate) fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

impl Histogram {
    pub(crate) const fn new(bounds: Bounds) -> Self {
        assert!(bounds.len() < BUCKETS_MAX);
        Self {
            bounds,
            shards: OnceLock::new(),
            exemplars: OnceLock::new(),
        }
    }

    pub(crate) fn record(&self, value: u64) {
        let shards = self.shards.get_or_init(new_shards);
        // The number of shards is a power of two.
        let shard = &shards[thread_number() & (shards.len() - 1)];
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        shard.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        shard.sum.fetch_add(value, Ordering::Relaxed);
    }

    /// Records a duration in nanoseconds.
    pub(crate) fn record_time(&self, timing: Timing) {
        let value = super::nanos(timing.duration);
        self.record(value);
        // Any recent exemplar is good enough, so skip the update if the lock is busy.
        if let Some(span) = timing.span
            && let Some(mut exemplars) = self.exemplars.get_or_init(Box::default).try_lock()
        {
            let bucket = self.bounds.partition_point(|bound| *bound < value);
            exemplars[bucket] = Some(Exemplar {
                value,
                span,
                at: SystemTime::now(),
            });
        }
    }

    /// `None` before the first record.
    pub(crate) fn value(&self) -> Option<HistogramValue> {
        self.shards.get().map(|_| self.value_or_zero())
    }

    pub(crate) fn value_or_zero(&self) -> HistogramValue {
        let mut value = HistogramValue {
            bounds: self.bounds,
            buckets: vec![0; self.bounds.len() + 1],
            sum: 0,
            exemplars: self
                .exemplars
                .get()
                .map(|last| last.lock().to_vec())
                .unwrap_or_default(),
        };
        for shard in self.shards.get().into_iter().flatten() {
            value.sum = value.sum.wrapping_add(shard.sum.load(Ordering::Relaxed));
            for (total, bucket) in value.buckets.iter_mut().zip(&shard.buckets) {
                *total += bucket.load(Ordering::Relaxed);
            }
        }
        value
    }
}

fn new_shards() -> Box<[Shard]> {
    static COUNT: OnceLock<usize> = OnceLock::new();
    // Twice the number of processors, because threads that seldom record are numbered too.
    let count = *COUNT.get_or_init(|| {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        (processors * 2).next_power_of_two().min(SHARDS_MAX)
    });
    (0..count)
        .map(|_| Shard {
            sum: AtomicU64::new(0),
            buckets: [const { AtomicU64::new(0) }; BUCKETS_MAX],
        })
        .collect()
}

fn thread_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local!(static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed));
    // A thread that is ending has no number any more; any shard will do.
    NUMBER.try_with(|number| *number).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_value_equal_to_a_bound_falls_in_the_lower_bucket() {
        let histogram = Histogram::new(&[10, 20]);
        assert_eq!(histogram.value(), None);
        for value in [0, 10, 11, 20, 21, 1000] {
            histogram.record(value);
        }
        let value = histogram.value().unwrap();
        assert_eq!(value.buckets, [2, 2, 2]);
        assert_eq!(value.sum, 1062);
        assert_eq!(value.count(), 6);
    }

    #[test]
    fn concurrent_threads_lose_no_recorded_value() {
        let histogram = Histogram::new(&[10]);
        std::thread::scope(|scope| {
            for _ in 0..SHARDS_MAX * 2 {
                scope.spawn(|| (0..1000).for_each(|value| histogram.record(value)));
            }
        });
        let value = histogram.value().unwrap();
        let threads = SHARDS_MAX as u64 * 2;
        assert_eq!(value.buckets, [11 * threads, 989 * threads]);
        assert_eq!(value.sum, 499_500 * threads);
    }
}
