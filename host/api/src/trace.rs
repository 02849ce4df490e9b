//! Traces that hosts have in memory.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which requests to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TracesQuery {
    /// List the invocations of this actor instead of requests and events. A short name works if it is unique.
    pub actor: Option<String>,
    /// List the operations of the control plane, such as deploys, rollout steps and backups, instead of requests.
    #[serde(default)]
    pub control: bool,
    /// Only requests that failed.
    #[serde(default)]
    pub failed: bool,
    /// Only requests that took longer than this many microseconds.
    pub over_us: Option<u64>,
    /// Only requests that took at most this many microseconds.
    pub under_us: Option<u64>,
    /// Only requests that were running at this time or later, in seconds since 1970.
    pub since: Option<u64>,
    /// Only requests that began before this time, in seconds since 1970.
    pub until: Option<u64>,
    /// Search all spans, and list the first span of each request that passes all filters and has all of these terms.
    /// `KEY=VALUE` asks for an attribute, `KEY=` for an attribute with any value, and a word for a part of any name or
    /// value. Letter case is ignored, and double quotes keep spaces. The limit is 1,024 bytes and 16 terms.
    pub search: Option<String>,
    /// Maximum number of requests to list, up to 1000; 50 by default.
    pub limit: Option<usize>,
    /// Search only the host that receives the request. Hosts set this when they query each other.
    #[serde(default)]
    pub local: bool,
}

/// Requests, newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Traces {
    /// The span of each matching request.
    pub traces: Vec<Span>,
    /// Hosts that did not respond. Their data is missing from the result.
    pub unanswered: Vec<String>,
}

/// Which trace to gather.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TraceQuery {
    /// Id of a trace, a request or any of its invocations, or at least its first 8 digits.
    pub id: String,
    /// Search only the host that receives the request. Hosts set this when they query each other.
    #[serde(default)]
    pub local: bool,
}

/// The spans of a trace.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Trace {
    /// The spans in tree order: each span follows its parent, and siblings are sorted by start time.
    pub spans: Vec<Span>,
    /// Whether it has more spans than the 2000 that are listed.
    pub is_truncated: bool,
    /// Hosts whose timestamps were shifted because their spans lay outside the parent span, which indicates clock skew.
    pub corrections: Vec<ClockCorrection>,
    /// Hosts that did not respond. Their data is missing from the result.
    pub unanswered: Vec<String>,
}

/// An invocation, a call, an operation, or a step of the control plane.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Span {
    /// Id of its trace.
    pub trace_id: String,
    /// Id of the request that started its call tree, as in errors and log lines.
    pub root_id: String,
    /// Id of the span.
    pub span_id: String,
    /// Id of the parent span.
    pub parent_id: Option<String>,
    /// Number of the span's ancestors, when the span is returned as part of a trace.
    pub depth: usize,
    /// `server`, `client`, `producer`, `consumer` or `internal`.
    pub kind: String,
    /// The host that recorded it.
    pub host: String,
    /// Full name of the span's actor. For a call between actors, this is the caller. Empty for a step of the control
    /// plane.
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
    /// The span's attributes, as in OTLP. Most are recorded only for spans that were sampled, failed or were slow.
    pub attributes: std::collections::BTreeMap<String, String>,
}

/// A shift of a host's times.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClockCorrection {
    /// Name of the host.
    pub host: String,
    /// Microseconds that were added.
    pub shift_us: i64,
}
