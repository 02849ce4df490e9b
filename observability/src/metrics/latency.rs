//! Histograms of durations, split by success and failure, and bounded sets of such histograms by name.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use super::buckets::CALL_NANOS;
use super::instrument::{Counter, Histogram, HistogramValue, Timing};
use super::outcome::RequestResult;
use crate::stats::{Counts, Total};

/// The maximum number of callees of one actor that have series. The same limit applies to its routes and its servers.
const NAMES_PER_ACTOR_MAX: usize = 64;
/// The maximum number of callees and routes with series on a host, which render to about 8 MB of text.
pub(super) const NAMES_MAX: usize = 1_024;

/// The durations of calls that succeeded, and of those that failed.
pub struct Latency {
    pub(super) since: SystemTime,
    ok: Histogram,
    failed: Histogram,
    /// Calls in `ok` whose answer reported a failure.
    failed_answers: Counter,
    /// Requests in `ok` that were rejected, and those of them that a rate limit has rejected.
    pub(super) rejected: Counter,
    pub(super) limited: Counter,
    /// Requests in `ok` whose sender has left early.
    unanswered: Counter,
    last_error: LastError,
}

/// The time of the last error of a series.
#[derive(Default)]
pub(super) struct LastError(AtomicU64);

impl LastError {
    pub(super) fn set(&self) {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        self.0.store(super::nanos(now.unwrap_or_default()), Relaxed);
    }

    pub(super) fn get(&self) -> Option<SystemTime> {
        let nanos = Some(self.0.load(Relaxed)).filter(|nanos| *nanos > 0)?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos))
    }
}

impl Default for Latency {
    fn default() -> Self {
        Self {
            since: SystemTime::now(),
            ok: Histogram::new(CALL_NANOS),
            failed: Histogram::new(CALL_NANOS),
            failed_answers: Counter::default(),
            rejected: Counter::default(),
            limited: Counter::default(),
            unanswered: Counter::default(),
            last_error: LastError::default(),
        }
    }
}

impl Latency {
    pub fn record(&self, has_failed: bool, timing: Timing) {
        if has_failed {
            self.failed.record_time(timing);
            self.last_error.set();
        } else {
            self.ok.record_time(timing);
        }
    }

    pub(super) fn record_request(&self, result: RequestResult, timing: Timing) {
        self.record(result == RequestResult::Failed, timing);
        match result {
            RequestResult::Rejected => self.rejected.add(1),
            RequestResult::Unanswered => self.unanswered.add(1),
            RequestResult::Good | RequestResult::Failed => {}
        }
    }

    /// Counts a call as an error although it was recorded as `ok`, because its answer reported a failure.
    pub(super) fn count_failed_answer(&self) {
        self.failed_answers.add(1);
        self.last_error.set();
    }

    /// Both outcomes from the first call on, so that the first failure is an increase.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, HistogramValue)> + use<> {
        let both = [
            ("ok", self.ok.value_or_zero()),
            ("failed", self.failed.value_or_zero()),
        ];
        let is_used = both.iter().any(|(_, value)| value.count() > 0);
        both.into_iter().filter(move |_| is_used)
    }

    /// All that was recorded.
    pub fn total(&self) -> Total {
        let ok = self.ok.value_or_zero();
        let failed = self.failed.value_or_zero();
        let mut counts = Counts {
            calls: ok.count() + failed.count(),
            errors: failed.count() + self.failed_answers.value(),
            rejected: self.rejected.value(),
            limited: self.limited.value(),
            unanswered: self.unanswered.value(),
            nanos: ok.sum.saturating_add(failed.sum),
            ..Counts::default()
        };
        counts.add_buckets(&ok.buckets);
        counts.add_buckets(&failed.buckets);
        Total {
            since: self.since,
            last_error: self.last_error.get(),
            example: None,
            counts,
        }
    }
}

type Named = (Arc<str>, Latency);

/// Latencies by name, recorded without a lock. Entries are taken from the front, and never released.
pub(super) struct Latencies {
    named: [OnceLock<Box<Named>>; NAMES_PER_ACTOR_MAX],
    overflow: Latency,
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            named: [const { OnceLock::new() }; _],
            overflow: Latency::default(),
        }
    }
}

impl Latencies {
    /// Returns the latency for the name that joins `start` and `end`, or the overflow latency if a limit is reached.
    /// `used` counts the names on the whole host. If it is `None`, the result is always the overflow latency.
    pub(super) fn of(&self, name: [&str; 2], used: Option<&AtomicUsize>) -> &Latency {
        self.with_position(name, used).1
    }

    /// Like [`Self::of`], but also returns the position of the name in [`Self::all`].
    pub(super) fn with_position(
        &self,
        [start, end]: [&str; 2],
        used: Option<&AtomicUsize>,
    ) -> (Option<u8>, &Latency) {
        let Some(used) = used else {
            return (None, &self.overflow);
        };
        for (entry, position) in self.named.iter().zip(0..) {
            if entry.get().is_none() && used.load(Relaxed) >= NAMES_MAX {
                break;
            }
            let (name, latency) = &**entry.get_or_init(|| {
                used.fetch_add(1, Relaxed);
                Box::new(([start, end].concat().into(), Latency::default()))
            });
            if name.strip_prefix(start) == Some(end) {
                return (Some(position), latency);
            }
        }
        (None, &self.overflow)
    }

    /// Each with its name; `None` for the overflow.
    pub(super) fn all(&self) -> impl Iterator<Item = (Option<&Arc<str>>, &Latency)> {
        let named = self
            .named
            .iter()
            .map_while(OnceLock::get)
            .map(|entry| (Some(&entry.0), &entry.1));
        named.chain([(None, &self.overflow)])
    }

    pub(super) fn names_len(&self) -> usize {
        self.named.iter().map_while(OnceLock::get).count()
    }
}
