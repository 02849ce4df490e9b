//! Quotas, which limit the resources that a namespace can use on each host.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The quota of a namespace.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Quota {
    /// Name of the namespace.
    pub namespace: String,
    /// Messages that its actors may send per second on each host; null for no limit.
    pub messages_per_s: Option<u64>,
    /// Bytes of objects that its actors may write per second on each host; null for no limit.
    pub object_bytes_per_s: Option<u64>,
    /// Connections to servers that its providers may have open in total on each host; null for no limit.
    pub connections: Option<u64>,
    /// Operations that this host has refused since the quota was set.
    pub refused: Refused,
    /// The sender that set the quota.
    pub by: String,
}

/// Numbers of refused operations.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Refused {
    /// Refused messages.
    pub messages: u64,
    /// Refused writes of objects.
    pub object_bytes: u64,
}

/// The quotas of all namespaces.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Quotas {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The quotas, sorted by namespace.
    pub quotas: Vec<Quota>,
}

/// Sets the quota of a namespace, replacing any previous one.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PutQuota {
    /// Name of the namespace.
    pub namespace: String,
    /// Messages that its actors may send per second on each host, at least 1. No limit without it.
    pub messages_per_s: Option<u64>,
    /// Bytes of objects that its actors may write per second on each host, at least 1. No limit without it.
    pub object_bytes_per_s: Option<u64>,
    /// Connections to servers that its providers may have open in total on each host, at least 1. No limit without it.
    pub connections: Option<u64>,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Deletes the quota of a namespace.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteQuota {
    /// Name of the namespace.
    pub namespace: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}
