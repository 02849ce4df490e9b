//! Invocations with their payloads, as they happen.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which invocations to show.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SpyQuery {
    /// The actor. A short name works if it is unique.
    pub actor: String,
    /// The most invocations per second and host, from 1 to 100; 10 by default.
    pub rate: Option<u64>,
    /// Words with commas between. Fields whose name has one are hidden, besides those that look like credentials.
    pub hide: Option<String>,
    /// Seconds after which the response ends, from 1 to 3600; 600 by default.
    pub duration_s: Option<u64>,
}

/// An invocation that has ended.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SpiedCall {
    /// When it ended, as in RFC 3339.
    pub timestamp: String,
    /// Where it ran.
    pub host: String,
    /// Id of the request that led to it.
    pub root_id: String,
    /// Who called.
    pub caller: Option<String>,
    /// The function, or method and path. Empty if it ended before it had an instance.
    pub function: String,
    /// Its arguments by name.
    pub arguments: serde_json::Map<String, serde_json::Value>,
    /// Its result.
    pub result: Option<serde_json::Value>,
    /// `ok`, `cancelled`, or how it failed.
    pub outcome: String,
    /// Its duration in microseconds.
    pub duration_us: u64,
    /// Invocations on this host that were not shown since the previous one.
    pub skipped: u64,
}
