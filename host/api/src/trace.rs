//! Traces that hosts have in memory.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which requests to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TracesQuery {
    /// List the invocations of this actor instead of requests and events. A short name works if it is unique.
    pub actor: Option<String>,
    /// Only those that failed.
    #[serde(default)]
    pub failed: bool,
    /// Only those that took longer than this many microseconds.
    pub over_us: Option<u64>,
    /// The most that are listed, up to 1000; 50 by default.
    pub limit: Option<usize>,
    /// Only what the host that answers has, as hosts ask each other.
    #[serde(default)]
    pub local: bool,
}

/// Requests, newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Traces {
    /// The span of each that matches.
    pub traces: Vec<Span>,
    /// Hosts that did not answer: what they have is missing.
    pub unanswered: Vec<String>,
}

/// Which trace to gather.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TraceQuery {
    /// Id of a trace, a request or any of its invocations, or at least its first 8 digits.
    pub id: String,
    /// Only what the host that answers has, as hosts ask each other.
    #[serde(default)]
    pub local: bool,
}

/// The spans of a trace.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Trace {
    /// Each span after its parent, and siblings by their start.
    pub spans: Vec<Span>,
    /// Whether it has more spans than the 2000 that are listed.
    pub is_truncated: bool,
    /// Hosts whose times were shifted, as their spans were outside of the calls that led to them.
    pub corrections: Vec<ClockCorrection>,
    /// Hosts that did not answer: what they have is missing.
    pub unanswered: Vec<String>,
}

/// An invocation, a call or an operation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Span {
    /// Id of its trace.
    pub trace_id: String,
    /// Id of the request that started its call tree, as in errors and log lines.
    pub root_id: String,
    /// Its own id.
    pub span_id: String,
    /// Id of the span that it is part of.
    pub parent_id: Option<String>,
    /// In a trace: the number of its ancestors there.
    pub depth: usize,
    /// `server`, `client`, `producer`, `consumer` or `internal`.
    pub kind: String,
    /// The host that recorded it.
    pub host: String,
    /// Full name of its actor; of a call, the caller.
    pub actor: String,
    /// The method, function, operation or event.
    pub name: String,
    /// Its start in microseconds since 1970.
    pub start_us: i64,
    /// Its duration in microseconds.
    pub duration_us: i64,
    /// `ok`, `cancelled`, or how it failed.
    pub outcome: String,
    /// Whether it failed.
    pub is_error: bool,
    /// Why it failed.
    pub cause: Option<String>,
    /// Its attributes, as in OTLP. It has few unless it was sampled, failed or slow.
    pub attributes: std::collections::BTreeMap<String, String>,
}

/// A shift of a host's times.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClockCorrection {
    /// The host.
    pub host: String,
    /// Microseconds that were added.
    pub shift_us: i64,
}
