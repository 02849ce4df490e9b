//! The stores on the NATS servers of a lattice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A store on the NATS servers of the lattice.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ReplicatedStore {
    /// Name of the store on the servers. It contains the first letters of its app and of its provider.
    pub name: String,
    /// Size of its data on one server, in bytes.
    pub bytes: u64,
    /// Bytes that each server has reserved for its streams of messages.
    pub reserved_bytes: u64,
    /// The provider, move or former subscription that uses the store, for people; null if the store can be deleted.
    pub used_by: Option<String>,
}

/// The stores on the NATS servers of the lattice.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplicatedStores {
    /// The stores.
    pub stores: Vec<ReplicatedStore>,
}

/// A request to delete a store with all of its data.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteReplicatedStore {
    /// Full name of the store.
    pub name: String,
    /// A note about the sender, for the event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}
