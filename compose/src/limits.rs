//! Resource limits of actors.
//!
//! Owns the limits, their defaults and the ranges that a manifest may choose from. It must not know how they are
//! enforced: the host does that.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::units::{duration_text, size_text};

/// Bounds on one actor, and on each of its invocations.
///
/// Stored as JSON with the unit in each name (`timeout_ms`, `memory_bytes`). Missing fields get their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// Invocations that run at once on one host. The next one waits.
    pub concurrency: u32,
    /// Invocations that wait on one host. The next one is rejected.
    pub queue_len: u32,
    /// How long an invocation may wait in the queue before it is rejected.
    #[serde(rename = "queue_wait_ms", with = "as_ms")]
    pub queue_wait: Duration,
    /// The time limit from a call's arrival to its result. For HTTP, it ends when the response headers are ready, and begins again
    /// with each further piece of the request's body.
    #[serde(rename = "timeout_ms", with = "as_ms")]
    pub timeout: Duration,
    /// How long a request's body may keep arriving, and how long a streamed response may go on after its head.
    #[serde(rename = "stream_timeout_ms", with = "as_ms")]
    pub stream_timeout: Duration,
    /// Processor time of one invocation, over all of its polls. It begins again when a body of its request makes progress.
    #[serde(rename = "cpu_time_ms", with = "as_ms")]
    pub cpu_time: Duration,
    /// Linear memory of one invocation in bytes, summed over all memories of its store.
    pub memory_bytes: u64,
    /// Bytes of one request's body.
    pub request_body_bytes: u64,
    /// Bytes of log lines of one invocation. Further lines are dropped, and one line reports that.
    pub log_bytes: u64,
    /// The number of invocations that one instance may serve in sequence. With 1, an invocation never sees state from
    /// another invocation.
    #[serde(skip_serializing_if = "is_fresh")]
    pub reuse: u32,
    /// How long an idle instance waits for the next invocation.
    #[serde(
        rename = "reuse_idle_ms",
        with = "as_ms",
        skip_serializing_if = "is_default_reuse_idle"
    )]
    pub reuse_idle: Duration,
    /// HTTP requests that one instance of a WASI 0.3 handler may serve at the same time.
    #[serde(skip_serializing_if = "is_fresh")]
    pub instance_concurrency: u32,
    /// Whether an invocation continues (`true`) or is cancelled (`false`) when its client disconnects. Without a value, a handler
    /// that has started is told, and runs to its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_client_abort: Option<bool>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // At this limit, an actor that waits 20 ms for a backend serves 50,000 calls a second. More concurrent
            // calls indicate that something hangs.
            concurrency: 1_000,
            // A queue as long as the concurrency limit absorbs a burst, and a stall is reported within a second.
            queue_len: 1_000,
            queue_wait: Duration::from_secs(1),
            timeout: Duration::from_secs(30),
            // Long enough for a large download over a slow line and for server-sent events that reconnect.
            stream_timeout: Duration::from_secs(3_600),
            // This is ten thousand times the cost of a simple request. A thumbnail of a large picture takes about a
            // second.
            cpu_time: Duration::from_secs(10),
            // A Python component starts at about 40 MiB; the rest is room for its data.
            memory_bytes: 256 << 20,
            request_body_bytes: 1 << 30,
            log_bytes: 256 << 10,
            reuse: 1,
            reuse_idle: REUSE_IDLE_DEFAULT,
            instance_concurrency: 1,
            ignore_client_abort: None,
        }
    }
}

impl Limits {
    /// The keys of a manifest's `limits`, with the values as it writes them. A key without a value has an empty text.
    pub(crate) fn texts(&self) -> [(&'static str, String); 13] {
        let Self {
            concurrency,
            queue_len,
            queue_wait,
            timeout,
            stream_timeout,
            cpu_time,
            memory_bytes,
            request_body_bytes,
            log_bytes,
            reuse,
            reuse_idle,
            instance_concurrency,
            ignore_client_abort,
        } = *self;
        [
            ("concurrency", concurrency.to_string()),
            ("queue", queue_len.to_string()),
            ("queueWait", duration_text(queue_wait)),
            ("timeout", duration_text(timeout)),
            ("streamTimeout", duration_text(stream_timeout)),
            ("cpuTime", duration_text(cpu_time)),
            ("memory", size_text(memory_bytes)),
            ("requestBody", size_text(request_body_bytes)),
            ("log", size_text(log_bytes)),
            ("reuse", reuse.to_string()),
            ("reuseIdle", duration_text(reuse_idle)),
            ("instanceConcurrency", instance_concurrency.to_string()),
            (
                "ignoreClientAbort",
                ignore_client_abort.map_or_default(|ignores| ignores.to_string()),
            ),
        ]
    }
}

/// The maximum is the size of the largest instance pool.
pub(crate) const CONCURRENCY: RangeInclusive<u64> = 1..=1_000_000;
/// The slots that an app may reserve on a host. The maximum is the size of the largest instance pool.
pub(crate) const RESERVE: RangeInclusive<u64> = 0..=1_000_000;
/// A waiting call takes some kilobytes: a million of them fill a host's memory.
pub const QUEUE_LEN: RangeInclusive<u64> = 0..=1_000_000;
/// No client waits longer than ten minutes for its call to start.
pub const QUEUE_WAIT: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(600);
/// Up to a day: an invocation is a call, not a batch job.
pub(crate) const TIMEOUT: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(24 * 3_600);
/// Up to a week, for streams that clients follow.
pub(crate) const STREAM_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(7 * 24 * 3_600);
/// CPU time is checked at epoch ticks every few milliseconds, so less than 1 ms has no meaning.
pub(crate) const CPU_TIME: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(3_600);
/// The range is from one Wasm page to four full 32-bit memories.
pub const MEMORY_BYTES: RangeInclusive<u64> = (64 << 10)..=(16 << 30);
/// Bodies are streamed, so they may be larger than the memory.
pub(crate) const REQUEST_BODY_BYTES: RangeInclusive<u64> = 0..=(1 << 40);
/// Lines of one invocation are held in memory until they are written.
pub(crate) const LOG_BYTES: RangeInclusive<u64> = 0..=(64 << 20);

/// After a million invocations the cost of a new instance is negligible, and it frees what has leaked.
pub const REUSE: RangeInclusive<u64> = 1..=1_000_000;
/// Requests share the 1,024 handles of their instance, and each needs about ten.
pub const INSTANCE_CONCURRENCY: RangeInclusive<u64> = 1..=64;
/// An idle instance occupies a slot of the pool.
pub(crate) const REUSE_IDLE: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(600);

/// Longer than the pauses between requests of a page, and short enough to release memory soon.
const REUSE_IDLE_DEFAULT: Duration = Duration::from_secs(10);

// Default values for reuse are omitted, so that a new record is identical to a stored record with the same limits.
fn is_fresh(reuse: &u32) -> bool {
    *reuse == 1
}

fn is_default_reuse_idle(idle: &Duration) -> bool {
    *idle == REUSE_IDLE_DEFAULT
}

/// Durations as whole milliseconds.
pub(crate) mod as_ms {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_millis)
    }
}

/// The longest name of a watched bucket, in bytes.
pub const WATCH_BUCKET_LEN_MAX: usize = 100;

/// The maximum combined length of a watch's bucket name and key prefix, in bytes. Both must fit into a key of the
/// control store, together with two full names.
pub(crate) const WATCHED_LEN_MAX: usize = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_limits_in_a_stored_record_get_defaults() {
        let limits: Limits = serde_json::from_str(r#"{"timeout_ms": 5, "of_a_later_version": 1}"#).unwrap();
        let expected = Limits {
            timeout: Duration::from_millis(5),
            ..Limits::default()
        };
        assert_eq!(limits, expected);
    }

    #[test]
    fn the_defaults_are_within_the_ranges() {
        let limits = Limits::default();
        assert!(
            CONCURRENCY.contains(&limits.concurrency.into()) && QUEUE_LEN.contains(&limits.queue_len.into())
        );
        assert!(QUEUE_WAIT.contains(&limits.queue_wait) && TIMEOUT.contains(&limits.timeout));
        assert!(STREAM_TIMEOUT.contains(&limits.stream_timeout) && CPU_TIME.contains(&limits.cpu_time));
        assert!(MEMORY_BYTES.contains(&limits.memory_bytes) && LOG_BYTES.contains(&limits.log_bytes));
        assert!(REQUEST_BODY_BYTES.contains(&limits.request_body_bytes));
        assert!(REUSE.contains(&limits.reuse.into()) && REUSE_IDLE.contains(&limits.reuse_idle));
    }
}
