//! Events: the log of changes by operators and of automatic actions of the lattice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A recorded change or action.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// Index of the control store at which it happened.
    pub index: u64,
    /// Time of the event, in seconds since 1970.
    pub at: u64,
    /// The sender that caused the event; `weft` for an automatic action.
    pub by: String,
    /// The kind of object that the event concerns.
    #[schemars(extend("examples" = ["app", "rollout", "placement", "host", "outage", "schedule", "link", "token"]))]
    pub kind: String,
    /// Full name of the app; null if it is not about one.
    pub app: Option<String>,
    /// A description of the change and its reason.
    pub message: String,
}

/// Events, oldest first.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Events {
    /// Index up to which events were read. Pass it as `after` to get later events.
    pub index: u64,
    /// The events.
    pub events: Vec<Event>,
}

/// Which events to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventQuery {
    /// Only events of the app with this short or full name. This also works for a deleted app.
    pub name: Option<String>,
    /// Only events after this index.
    pub after: Option<u64>,
    /// Return only this many of the newest events.
    pub tail: Option<usize>,
}

/// An access to an app's data. A host sends this to the leader, which records it as an event.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DataAccess {
    /// The kind of data.
    pub kind: DataKind,
    /// Full name of the app.
    #[schemars(with = "String")]
    pub app: weft_compose::AppName,
    /// A description of the access.
    pub message: String,
}

/// A kind of data that requires a separate permission.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataKind {
    /// The payloads of calls and messages.
    Payloads,
    /// The data that providers store.
    Stores,
}
