//! What is about to break in a lattice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which hosts to check.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosticsQuery {
    /// Only what the host that answers has, as hosts ask each other.
    #[serde(default)]
    pub local: bool,
}

/// The result of checking all hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Diagnostics {
    /// What each host that answered says.
    pub hosts: Vec<HostFacts>,
    /// What an operator should change.
    pub findings: Vec<Finding>,
}

/// What a host knows about its environment.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct HostFacts {
    /// Its name.
    pub host: String,
    /// Its clock, in milliseconds since 1970.
    pub time_ms: i64,
    /// How far that is at least ahead of the clock of the host that answers.
    pub clock_skew_ms: i64,
    /// Size of the file system with its data folder.
    pub disk_bytes: Option<u64>,
    /// What it can still write there.
    pub disk_available_bytes: Option<u64>,
    /// Whether its memory may be swapped out.
    pub may_swap: Option<bool>,
    /// When the certificate of each server name ends, in seconds since 1970.
    pub certificates: std::collections::BTreeMap<String, u64>,
    /// Its NATS servers, if it is in a lattice.
    pub nats: Option<NatsFacts>,
}

/// What a host knows about NATS.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NatsFacts {
    /// Version of the server that it is connected to.
    pub version: String,
    /// Longest message that this server takes, in bytes.
    pub max_payload: usize,
    /// Servers that the host was given.
    pub servers: usize,
    /// Those that accepted a connection when they were last tried.
    pub servers_heard: Option<usize>,
    /// Times that the host has dropped messages in the last 15 minutes.
    pub slow_consumers: u64,
    /// Errors that servers have reported in that time, such as exceeded limits and missing permissions.
    pub errors: u64,
}

/// Something to change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// `nats`, `clock`, `disk`, `swap`, `builds`, `certificate` or `host`.
    pub check: String,
    /// The hosts that it is about.
    pub hosts: Vec<String>,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub remedy: String,
}
