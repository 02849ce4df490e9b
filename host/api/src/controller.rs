//! The hosts that share the control store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The leader's view of the controllers of a lattice.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Controllers {
    /// The controllers, by name.
    pub controllers: Vec<Controller>,
    /// Name of the leader, which orders all changes. Null if no majority is reachable, in which case changes are
    /// blocked.
    pub leader: Option<String>,
    /// Number of additional voters that can fail without blocking changes. 0 if no majority is reachable.
    pub may_fail: usize,
}

/// A host that stores the control store.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Controller {
    /// Name of the host.
    pub name: String,
    /// Id of the controller's copy of the store. A host that loses its copy gets a new id.
    pub id: String,
    /// `leader`, `voter` or `learner`. A learner replicates the store without voting. Learners are promoted when that
    /// results in an odd number of voters.
    pub role: String,
    /// Version of Weft that it runs; null while it can't be reached.
    pub version: Option<String>,
    /// Whether the leader has heard from the controller recently; null if unknown.
    pub active: Option<bool>,
    /// Number of log entries by which the controller lags behind the leader; null if unknown.
    pub behind: Option<u64>,
    /// Why the controller should not be stopped now; null if there is no such reason.
    pub needed: Option<String>,
    /// Advice for a controller that the leader cannot reach; null for other controllers.
    #[serde(default)]
    pub fault: Option<String>,
}

/// Names a controller.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ControllerName {
    /// Name of the host.
    pub name: String,
}

/// Replaces a controller by another one in one step.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceController {
    /// Name of the controller to remove, usually a host that is permanently lost.
    pub name: String,
    /// Name of the learner that replaces it.
    pub by: String,
}
