//! A live stream of invocations and their payloads.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which invocations to show.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SpyQuery {
    /// The actor. A short name works if it is unique.
    pub actor: String,
    /// Maximum number of invocations per second and host, from 1 to 100; 10 by default.
    pub rate: Option<u64>,
    /// Comma-separated words. A field is hidden if its name contains one of them. Fields that look like credentials are
    /// always hidden.
    pub hide: Option<String>,
    /// Seconds after which the response ends, from 1 to 3600; 600 by default.
    pub duration_s: Option<u64>,
}

/// An invocation that has ended.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SpiedCall {
    /// When it ended, as in RFC 3339.
    pub timestamp: String,
    /// The host on which the invocation ran.
    pub host: String,
    /// Id of the request that led to it.
    pub root_id: String,
    /// The caller.
    pub caller: Option<String>,
    /// The function, or the HTTP method and path. Empty if the invocation ended before it got an instance.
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
