//! Diagnostics: problems in the environment of a lattice that can lead to failures.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which hosts to check.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosticsQuery {
    /// Check only the host that receives the request. Hosts set this when they query each other.
    #[serde(default)]
    pub local: bool,
}

/// The result of checking all hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Diagnostics {
    /// The report of each host that responded.
    pub hosts: Vec<HostFacts>,
    /// Problems that an operator should fix.
    pub findings: Vec<Finding>,
}

/// A host's report about its environment.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct HostFacts {
    /// Name of the host.
    pub host: String,
    /// The host's clock, in milliseconds since 1970.
    pub time_ms: i64,
    /// Lower bound on how far the host's clock differs from the responding host's clock. Positive if it is ahead.
    pub clock_skew_ms: i64,
    /// Starts in the last 15 minutes whose previous run has ended without an orderly stop.
    #[serde(default)]
    pub recent_crashes: Option<u64>,
    /// Time since the host's start, in seconds.
    #[serde(default)]
    pub uptime_s: Option<u64>,
    /// Number of processors that the host may use.
    #[serde(default)]
    pub processors: Option<usize>,
    /// Number of processors that the host kept busy during the last few seconds.
    #[serde(default)]
    pub processors_used: Option<f64>,
    /// Resident memory of the host's process.
    #[serde(default)]
    pub memory_bytes: Option<u64>,
    /// Memory that the host's process may use.
    #[serde(default)]
    pub memory_limit_bytes: Option<u64>,
    /// Size of the file system that contains the data folder.
    pub disk_bytes: Option<u64>,
    /// Available space on the file system that contains the data folder.
    pub disk_available_bytes: Option<u64>,
    /// Whether its memory may be swapped out.
    pub may_swap: Option<bool>,
    /// Expiry time of the certificate for each server name, in seconds since 1970. The names that begin with `NATS` stand for the
    /// certificates and the credentials of the connection to NATS.
    pub certificates: BTreeMap<String, u64>,
    /// Digests of the certificates that the host has loaded.
    #[serde(default)]
    pub certificate_digests: Option<Vec<String>>,
    /// Public key of the host's NATS credentials, if it has a credentials file.
    #[serde(default)]
    pub login: Option<String>,
    /// The actors whose scheduled runs the host is executing or waiting for. Stopping the host would end those runs.
    #[serde(default)]
    pub scheduled_runs: Vec<String>,
    /// The actors whose jobs the host is running. If the host stopped, those jobs would start again elsewhere.
    #[serde(default)]
    pub running_jobs: Option<Vec<String>>,
    /// The number of uploads and streamed responses that the host serves or forwards.
    #[serde(default)]
    pub streams: u64,
    /// The queues whose tables the host can use.
    #[serde(default)]
    pub usable_queues: Option<Vec<UsableQueue>>,
    /// The error of each signal that the host fails to export.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub export_errors: BTreeMap<String, String>,
    /// The host's limit on the connections of clients, if it has refused one in the last 30 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached_connection_limit: Option<u32>,
    /// The actors with a job that has been due for over five minutes, each with that time in seconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub late_jobs_s: BTreeMap<String, u64>,
    /// The actors for which the host has dropped messages or changes of keys in the last 15 minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actors_with_dropped_events: Vec<String>,
    /// The actors whose work was cut in the last 15 minutes, after they had answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actors_with_cut_work: Vec<String>,
    /// What the host has observed in the last minutes.
    #[serde(default)]
    pub trends: Trends,
    /// The state of the host's NATS servers, if the host is in a lattice.
    pub nats: Option<NatsFacts>,
}

/// A host's observations over time. A figure is null until the host has run for its time.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Trends {
    /// Elections in the last 15 minutes, if the host is a controller.
    pub elections: Option<u64>,
    /// The 99th percentile of the control store's syncs in the last 10 minutes.
    pub sync_p99_ms: Option<u64>,
    /// Invocations and requests in the last 10 minutes.
    pub calls: Option<u64>,
    /// The providers whose stores will be full within 4 hours, if they keep growing as in the last 30 minutes.
    pub filling_stores: Vec<String>,
}

/// A queue whose table a host can use.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UsableQueue {
    /// Full name of the actor that runs the jobs.
    pub actor: String,
    /// Full name of the provider that stores them.
    pub provider: String,
    /// Whether the host runs the actor, and is not drained.
    pub runs_jobs: bool,
}

/// A host's report about its NATS servers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NatsFacts {
    /// Version of the server that it is connected to.
    pub version: String,
    /// Maximum message size of the connected server, in bytes.
    pub max_payload: usize,
    /// Whether the connected server accepts clients without a login.
    #[serde(default)]
    pub is_open: bool,
    /// Whether Weft runs the servers, because the lattice comes from `weft lattice start`.
    #[serde(default)]
    pub is_managed: bool,
    /// Number of servers that the host is configured with.
    pub servers: usize,
    /// Their addresses, as `HOST:PORT`.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// Number of servers that accepted a connection at the last check.
    pub servers_heard: Option<usize>,
    /// Times that the host has dropped messages in the last 15 minutes.
    pub slow_consumers: u64,
    /// Number of errors that servers reported in the last 15 minutes, such as exceeded limits and missing permissions.
    pub errors: u64,
}

/// A problem that a check found.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// `nats`, `login`, `clock`, `disk`, `swap`, `builds`, `certificate`, `host`, `elections`, `syncs`, `growth` or `traffic`.
    pub check: String,
    /// The affected hosts.
    pub hosts: Vec<String>,
    /// A description of the problem.
    pub problem: String,
    /// How to fix the problem.
    pub remedy: String,
}
