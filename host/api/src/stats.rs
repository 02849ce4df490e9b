//! Rates, errors and durations of the last hour.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which calls to count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatsQuery {
    /// Length of the window in seconds, from 1 to 3600; 60 by default. It is widened to whole samples, which end at
    /// multiples of 10 s.
    pub window_s: Option<u64>,
    /// End of the window in seconds since 1970; by default the present.
    pub until: Option<u64>,
    /// Only the app, actor or provider with this full name, and calls from and to it.
    pub name: Option<String>,
    /// Only the calls on the host with this name.
    pub host: Option<String>,
    /// Maximum number of rows in each list; 20 by default. Rows are sorted by most errors, then by most calls.
    pub limit: Option<usize>,
    /// Add the counts of each sample.
    #[serde(default)]
    pub history: bool,
    /// With `history`: count the operations of providers instead of invocations.
    #[serde(default)]
    pub providers: bool,
    /// Add the lists `endpoints` and `statements`.
    #[serde(default)]
    pub details: bool,
    /// Add `curves`: with `name`, the metrics that its actors record themselves, and otherwise the memory of hosts.
    #[serde(default)]
    pub curves: bool,
    /// With `curves`: instead, the number of jobs that are ready in each queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backlog: bool,
    /// Count only on the host that receives the request. Hosts set this when they query each other.
    #[serde(default)]
    pub local: bool,
}

/// The counts of all hosts in a time window.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Stats {
    /// Start of the window, in seconds since 1970.
    pub start: u64,
    /// End of the window, in seconds since 1970.
    pub end: u64,
    /// Invocations by app.
    pub apps: Vec<StatsRow>,
    /// Invocations by actor.
    pub actors: Vec<StatsRow>,
    /// Invocations by host.
    pub hosts: Vec<StatsRow>,
    /// HTTP requests by actor and route. A status of 500 or higher counts as an error, and so does a client that has left after 5 s.
    pub routes: Vec<StatsRow>,
    /// The sum of all `routes` and of the requests without a route. It is missing if there was no request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<StatsRow>,
    /// The number of HTTP requests by actor and status, which is `0` if the client has left. Requests without a route
    /// have the name `(no route)`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub statuses: Vec<StatsRow>,
    /// Calls between actors by caller and callee, as the caller saw them.
    pub calls: Vec<StatsRow>,
    /// Requests to servers outside the lattice, by actor and address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<StatsRow>,
    /// Operations by provider.
    pub providers: Vec<StatsRow>,
    /// Operations on stores in another region, by actor and provider.
    #[serde(default)]
    pub far: Vec<StatsRow>,
    /// Deliveries to held connections, for each app with `push`. A dropped message counts as an error.
    #[serde(default)]
    pub push: Vec<StatsRow>,
    /// Jobs that were stored, by caller and callee.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<StatsRow>,
    /// Messages that were published, by actor and provider.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub published: Vec<StatsRow>,
    /// Messages that were handled, by actor and provider.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumed: Vec<StatsRow>,
    /// With `details`: invocations by actor and endpoint, sorted by total time. An endpoint is a method with a route, a function,
    /// or a trigger.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<StatsRow>,
    /// With `details`: SQL statements by actor and text, sorted by total time. The text has no values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub statements: Vec<StatsRow>,
    /// Invocations over time, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<StatsSample>,
    /// With `curves`: values over time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub curves: Option<Curves>,
    /// Number of rows that were omitted because of `limit`.
    pub omitted: usize,
    /// Hosts that did not respond. Their data is missing from the result.
    pub unanswered: Vec<String>,
    /// Only between hosts: the address of the host that has counted these calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub run: Option<String>,
    /// Only between hosts: the counts that this host keeps for hosts which seem to have stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub copies: Vec<Stats>,
}

/// The counts of one app, actor, host, route, link or provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StatsRow {
    /// Full name of the app, actor, caller or provider, or name of the host.
    pub name: String,
    /// The route, the callee, the server, the provider, the endpoint, the statement, or the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Calls that ended in the window.
    pub calls: u64,
    /// Calls that failed. A 5xx response is a failure, and so is an error that an actor returns after a provider or a
    /// callee has failed. A business error is not. Probes are not counted.
    pub errors: u64,
    /// Milliseconds since the last error; missing if there was none since the hosts started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error_age_ms: Option<u64>,
    /// Failed calls that were rejected because of overload.
    pub shed: u64,
    /// In `routes`, `endpoints` and `servers`: requests with a 4xx status, which are no errors. It is missing if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<u64>,
    /// In `routes`: the rejected requests that have the status 429.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited: Option<u64>,
    /// In `routes` and `endpoints`: requests whose client has left within 5 s without an answer, or has broken its body off. They are
    /// neither good nor errors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered: Option<u64>,
    /// Calls per second.
    pub rate: f64,
    /// Median duration, interpolated in the buckets of the metrics; null if none was measured.
    pub p50_ms: Option<f64>,
    /// 95th percentile of the duration.
    pub p95_ms: Option<f64>,
    /// 99th percentile of the duration.
    pub p99_ms: Option<f64>,
    /// Sum of the durations.
    #[serde(default)]
    pub total_ms: f64,
    /// The current load of an app, actor or host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
    /// In `push`: the connections that hosts hold at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
    /// In `endpoints`: where the time went, largest part first. The parts add up to `total_ms`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<TimePart>,
    /// In `statements`: the invocations that ran the statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invocations: Option<u64>,
    /// In `statements`: the invocations that ran the statement ten times or more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loops: Option<u64>,
    /// In `endpoints` and `statements`: the id of a recent request, for `/v1/trace`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<String>,
    /// With `local`: the number of calls in each duration bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<u64>,
    /// With `local`: the calls of the last bucket, which took more than 10 s, in buckets up to one hour.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub long_buckets: Vec<u64>,
}

/// A part of the time of an endpoint.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TimePart {
    /// `own` for the actor's own code, `queue` for the wait for a slot, or else the kind of thing that the actor waited for:
    /// `provider`, `actor`, `server` or `other`.
    pub kind: String,
    /// Full name of the provider or the actor, or address of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether the provider or the actor is in another region than the host of the invocation.
    pub is_far: bool,
    /// Number of operations or calls.
    pub calls: u64,
    /// Sum of the times. Operations that overlap share their time.
    pub total_ms: f64,
}

/// Invocations and instances at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Load {
    /// Invocations that run.
    pub in_flight: u64,
    /// Invocations that wait for a slot.
    pub queued: u64,
    /// Instances, including idle ones that are reused.
    pub instances: u64,
}

/// The invocations in a 10-second interval. The counts are estimates if a busy host has merged older samples.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StatsSample {
    /// End of the interval, in seconds since 1970.
    pub end: u64,
    /// Invocations.
    pub calls: u64,
    /// Invocations that failed.
    pub errors: u64,
    /// HTTP requests that failed.
    pub failed_requests: u64,
    /// The HTTP requests, if there were any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<RequestsSample>,
    /// Median duration; null if none was measured.
    #[serde(default)]
    pub p50_ms: Option<f64>,
    /// 95th percentile of the duration.
    #[serde(default)]
    pub p95_ms: Option<f64>,
    /// 99th percentile of the duration.
    #[serde(default)]
    pub p99_ms: Option<f64>,
    /// With `local`: the number of calls in each duration bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<u64>,
    /// With `local`: the calls of the last bucket, which took more than 10 s, in buckets up to one hour.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub long_buckets: Vec<u64>,
}

/// The HTTP requests in a 10-second interval.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RequestsSample {
    /// Requests that were answered, and neither rejected nor failed.
    pub good: u64,
    /// Requests with a 4xx status.
    pub rejected: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Requests whose client has left early.
    #[serde(default)]
    pub unanswered: u64,
    /// Median time until the response headers.
    pub p50_ms: Option<f64>,
    /// 95th percentile of that time.
    pub p95_ms: Option<f64>,
    /// 99th percentile of that time.
    pub p99_ms: Option<f64>,
    /// With `local`: the number of requests in each duration bucket, up to one hour.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<u64>,
}

/// Values over time.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Curves {
    /// Up to 60 series, and up to 6 of each metric of an actor. They are sorted by owner, metric and attributes.
    pub series: Vec<Curve>,
    /// Whether there are further series.
    pub is_truncated: bool,
}

/// One series of an actor's own metric, or the memory of a host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Curve {
    /// Full name of the actor, or name of the host.
    pub owner: String,
    /// Name of the metric.
    pub metric: String,
    /// The attributes of the series.
    pub attributes: BTreeMap<String, String>,
    /// The unit that the actor has given, such as `By` for bytes.
    pub unit: String,
    /// The kind of the metric.
    pub kind: CurveKind,
    /// One point for each 10-second interval, oldest first.
    pub points: Vec<CurvePoint>,
}

/// The kind of a metric, which decides the meaning of its points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CurveKind {
    /// A point has the increase on all hosts during its interval.
    Counter,
    /// A point has the sum of the values on all hosts.
    UpDownCounter,
    /// A point has the highest value that a host has set during its interval. Other intervals have no point.
    Gauge,
    /// A point has the sum and the number of the measurements on all hosts during its interval.
    Histogram,
}

/// The state of a series at the end of an interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CurvePoint {
    /// End of the interval, in seconds since 1970.
    pub end: u64,
    /// The value, the increase or the sum.
    pub value: f64,
    /// For a histogram, the number of measurements.
    pub count: u64,
}
