//! Events: who changed what, and what the lattice did by itself.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that was changed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// Index of the control store at which it happened.
    pub index: u64,
    /// When, in seconds since 1970.
    pub at: u64,
    /// Who did it; `weft` for the lattice itself.
    pub by: String,
    /// What kind of thing it is about.
    #[schemars(extend("examples" = ["app", "rollout", "placement", "host", "schedule", "link", "token"]))]
    pub kind: String,
    /// Full name of the app; null if it is not about one.
    pub app: Option<String>,
    /// What was changed, and why.
    pub message: String,
}

/// Events, oldest first.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Events {
    /// Index up to which events were read. As `after`, it gives the next ones.
    pub index: u64,
    /// The events.
    pub events: Vec<Event>,
}

/// Which events to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventQuery {
    /// Only those of the app with this name, short or full. It may have been deleted.
    pub name: Option<String>,
    /// Only those after this index.
    pub after: Option<u64>,
    /// Only this many, the newest ones.
    pub tail: Option<usize>,
}

/// The event that somebody uses the data of an app, which a host has the leader record.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DataAccess {
    /// Which data.
    pub kind: DataKind,
    /// Full name of the app.
    #[schemars(with = "String")]
    pub app: weft_compose::AppName,
    /// What is done.
    pub message: String,
}

/// Data that takes a right of its own.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataKind {
    /// The payloads of calls and messages.
    Payloads,
    /// What providers store.
    Stores,
}
