//! Rollouts of new revisions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weft_compose::rollout::Phase;

/// The last rollout of an app.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    /// Full name of the app.
    pub app: String,
    /// Number of the new revision.
    pub revision: u64,
    /// How far the rollout is. After `failed` and `aborted`, the previous revision has all calls.
    #[schemars(with = "String", extend("enum" = ["probing", "progressing", "promoted", "failed", "aborted"]))]
    pub phase: Phase,
    /// Whether it stays at its step until it is resumed.
    pub paused: bool,
    /// The new revision's share of the calls, in percent.
    pub percent: f64,
    /// Why it was undone; null if it was not.
    pub reason: Option<String>,
    /// Who deployed the revision.
    pub by: String,
    /// When, as in RFC 3339.
    pub at: String,
    /// While it is in progress: its state on the host that answers, or with `hosts` on all.
    pub hosts: Vec<RolloutHost>,
}

/// A new revision on one host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RolloutHost {
    /// Name of the host.
    pub host: String,
    /// What the revision waits for before it gets calls; null if nothing.
    pub waiting: Option<String>,
    /// Which probe it failed; null if none.
    pub failed: Option<String>,
    /// Calls that this host gave to it, and that have ended.
    pub calls: u64,
    /// Those of them that failed.
    pub errors: u64,
    /// Those of them that took longer than `maxP99`.
    pub slow: u64,
    /// Calls that have not ended.
    pub running: u64,
}

impl RolloutHost {
    /// Why the revision can't serve on this host, if so, with the host's name.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        let reason = self.failed.as_ref().or(self.waiting.as_ref())?;
        Some(format!("on {}, {reason}", self.host))
    }
}

/// The last rollouts of apps.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Rollouts {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The rollouts, sorted by app.
    pub rollouts: Vec<Rollout>,
}

/// Which rollouts to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RolloutQuery {
    /// Only that of this app. A short name works if it is unique.
    pub name: Option<String>,
    /// Ask all hosts for their state.
    #[serde(default)]
    pub hosts: bool,
    /// Only those in progress.
    #[serde(default)]
    pub active: bool,
}

/// A rollout that a deploy has begun, or found in progress.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StartedRollout {
    /// Full name of the app.
    pub app: String,
    /// Number of the new revision.
    pub revision: u64,
}

/// Changes the rollout in progress.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeRollout {
    /// Name of the app. A short name works if it is unique.
    pub app: String,
    /// If set, the change is refused unless this revision is being rolled out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// What to do.
    pub action: RolloutAction,
    /// Name that the client gives itself; recorded after the authenticated sender.
    pub by: Option<String>,
}

/// What an operator does with a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RolloutAction {
    /// Stay at the current step. The bounds still hold.
    Pause,
    /// Begin the current step again.
    Resume,
    /// Give all calls to the new revision.
    Promote,
    /// Give all calls to the previous revision.
    Abort,
}
