//! The state that all invocations of an actor share: its name, limits, metrics and rate limits.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weft_compose::{ActorName, Limits};
use weft_observability::ActorMetrics;
use weft_observability::metrics::DroppedWork;

/// The most failures of one actor that are logged per second. Metrics count every failure.
const FAILURES_LOGGED_PER_S: u64 = 10;
/// An actor's log rate, as the number of full `logBytes` budgets per second. By default that is 1 MB per second, or
/// thousands of lines. Raising `logBytes` raises the rate too.
const FULL_LOGS_PER_S: u64 = 4;
/// The most messages that are remembered because they are logged only once. Further messages are logged each time.
const LOGGED_ONCE_MAX: usize = 256;
/// The most outgoing requests that one actor can have in flight: half of the connections of the host's HTTP client.
const OUTGOING_REQUESTS_MAX: usize = 512;
/// The number of short invocations that offset one long-running invocation. An actor with a lower ratio of long
/// invocations runs on the threads of its connections, except for a few invocations after each long one.
const LONG_CALL_SCORE: u8 = 8;
/// After at most this many short invocations in a row, the actor runs on the threads of its connections again.
const LONG_SCORE_MAX: u8 = 64;

/// The data that all invocations of an actor share.
pub struct ActorInfo {
    /// Its name.
    pub name: ActorName,
    /// Its name, for spans and for providers on other hosts.
    pub caller: Arc<str>,
    /// Its limits.
    pub limits: Limits,
    /// Its metrics.
    pub metrics: Arc<ActorMetrics>,
    /// Whether its next call is likely to compute for long.
    pub cpu_bound: CpuBound,
    /// Permits for outgoing requests. A request is rejected if no permit is free.
    pub outgoing: Arc<Semaphore>,
    /// Whether its invocations are replays, which stay out of the log and of `weft spy`.
    pub(crate) is_replayed: bool,
    /// When a message or a change for the actor was last dropped.
    last_drop: Mutex<Option<Instant>>,
    /// When running work of the actor was last cut.
    last_cut: Mutex<Option<Instant>>,
    failure_log: Rate,
    guest_log: Rate,
    guest_log_cut: Rate,
    /// The hashes of the messages that are logged only once.
    logged_once: Mutex<Vec<u64>>,
}

impl ActorInfo {
    /// An actor's identity, limits and metrics.
    pub fn new(name: ActorName, limits: Limits, metrics: Arc<ActorMetrics>) -> Arc<Self> {
        Self::with(name, limits, metrics, false)
    }

    /// An actor whose invocations are replays.
    pub fn replayed(name: ActorName, limits: Limits, metrics: Arc<ActorMetrics>) -> Arc<Self> {
        Self::with(name, limits, metrics, true)
    }

    fn with(name: ActorName, limits: Limits, metrics: Arc<ActorMetrics>, is_replayed: bool) -> Arc<Self> {
        Arc::new(Self {
            is_replayed,
            caller: name.as_str().into(),
            name,
            limits,
            metrics,
            cpu_bound: CpuBound::default(),
            outgoing: Arc::new(Semaphore::new(OUTGOING_REQUESTS_MAX)),
            last_drop: Mutex::default(),
            last_cut: Mutex::default(),
            failure_log: Rate::default(),
            guest_log: Rate::default(),
            guest_log_cut: Rate::default(),
            logged_once: Mutex::default(),
        })
    }

    /// Notes that a message or a change for the actor was dropped.
    pub fn note_dropped_events(&self) {
        *self.last_drop.lock() = Some(Instant::now());
    }

    /// Whether a message or a change for the actor was dropped within `time`.
    pub fn has_dropped_events_within(&self, time: std::time::Duration) -> bool {
        self.last_drop.lock().is_some_and(|at| at.elapsed() <= time)
    }

    /// Counts work that an invocation has begun and not finished.
    pub(crate) fn note_dropped_work(&self, kind: DroppedWork) {
        self.metrics.work_dropped(kind);
        if kind == DroppedWork::Cut {
            *self.last_cut.lock() = Some(Instant::now());
        }
    }

    /// Whether running work of the actor was cut within `time`.
    pub fn has_cut_work_within(&self, time: std::time::Duration) -> bool {
        self.last_cut.lock().is_some_and(|at| at.elapsed() <= time)
    }

    /// Whether another failure may be logged. The rate is limited so that a client cannot fill the log with failures.
    pub fn may_log_failure(&self) -> bool {
        !self.is_replayed && self.failure_log.take(1, FAILURES_LOGGED_PER_S)
    }

    /// Bytes of the guest's log lines that are logged per second, over all invocations.
    pub(crate) fn log_bytes_per_s(&self) -> u64 {
        self.limits.log_bytes.saturating_mul(FULL_LOGS_PER_S)
    }

    /// Whether the actor's log rate allows a line of `len` bytes. The rate keeps many invocations from filling the log.
    pub(crate) fn may_log(&self, len: u64) -> bool {
        self.guest_log.take(len, self.log_bytes_per_s())
    }

    /// Whether this is the first time that the actor asks to log `message` once.
    pub(crate) fn is_first_time(&self, message: &str) -> bool {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(message);
        let mut logged = self.logged_once.lock();
        let is_first = !logged.contains(&hash);
        if is_first && logged.len() < LOGGED_ONCE_MAX {
            logged.push(hash);
        }
        is_first
    }

    /// Whether to log that lines were dropped because of the rate: once per second.
    pub(crate) fn may_log_truncation(&self) -> bool {
        self.guest_log_cut.take(1, 1)
    }
}

/// Estimates whether an actor's calls compute for longer than a tick. A wrong estimate costs little.
#[derive(Default)]
pub struct CpuBound(AtomicU8);

impl CpuBound {
    /// Whether the next call is likely to compute for long.
    pub fn is_likely(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Records whether an invocation computed for a long time. A race can lose an update, which only shifts the
    /// estimate.
    pub fn record(&self, long: bool) {
        let score = self.0.load(Ordering::Relaxed);
        let score = if long {
            (score + LONG_CALL_SCORE).min(LONG_SCORE_MAX)
        } else {
            score.saturating_sub(1)
        };
        self.0.store(score, Ordering::Relaxed);
    }
}

/// Counts events or bytes within the current second.
#[derive(Default)]
pub(crate) struct Rate {
    /// The upper 32 bits are the seconds since the process started. The lower 32 bits are the count.
    window: AtomicU64,
}

impl Rate {
    /// Adds `cost` to this second's count, unless the count would exceed `per_s`. At most 32 bits of `per_s` are used.
    pub(crate) fn take(&self, cost: u64, per_s: u64) -> bool {
        const COUNT: u64 = 0xffff_ffff;
        static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
        let second = START.elapsed().as_secs() << 32;
        let taken = self
            .window
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |window| {
                let count = if window & !COUNT == second {
                    window & COUNT
                } else {
                    0
                };
                (cost <= per_s.min(COUNT).saturating_sub(count)).then_some(second | (count + cost))
            });
        taken.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_an_actor_are_logged_at_a_limited_rate() {
        let rate = Rate::default();
        let logged = (0..1_000).filter(|_| rate.take(1, 10)).count();
        // The test may run across the end of a second.
        assert!((10..=20).contains(&logged), "{logged}");
    }

    #[test]
    fn refused_large_log_line_leaves_the_rate_to_smaller_ones() {
        // The first take may fall into the previous second.
        let takes = || {
            let rate = Rate::default();
            [60, 60, 40, 1].map(|len| rate.take(len, 100))
        };
        assert!((0..3).any(|_| takes() == [true, false, true, false]));
        assert!(!Rate::default().take(1, 0));
        assert!(!Rate::default().take(u64::MAX, u64::MAX), "the count ran over");
    }

    #[test]
    fn actor_is_no_longer_treated_as_cpu_bound_after_enough_short_calls() {
        let guess = CpuBound::default();
        assert!(!guess.is_likely());
        (0..1_000).for_each(|_| guess.record(true));
        for _ in 0..LONG_SCORE_MAX {
            assert!(guess.is_likely());
            guess.record(false);
        }
        assert!(!guess.is_likely());
        guess.record(false);
        assert!(!guess.is_likely());
    }
}
