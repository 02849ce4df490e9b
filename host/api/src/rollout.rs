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
    /// The phase of the rollout. After `failed` and `aborted`, the previous revision receives all calls.
    #[schemars(with = "String", extend("enum" = ["probing", "progressing", "promoted", "failed", "aborted"]))]
    pub phase: Phase,
    /// Whether it stays at its step until it is resumed.
    pub paused: bool,
    /// The new revision's share of the calls, in percent.
    pub percent: f64,
    /// Why the rollout was rolled back; null if it was not.
    pub reason: Option<String>,
    /// Why the rehearsal has paused the rollout, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_reason: Option<String>,
    /// The report of the rehearsal, line by line, once it has ended on all hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rehearsal: Vec<String>,
    /// The sender that deployed the revision.
    pub by: String,
    /// When the revision was deployed, as in RFC 3339.
    pub at: String,
    /// The state of a running rollout on the responding host, or with `hosts` on all hosts.
    pub hosts: Vec<RolloutHost>,
}

/// The state of a rollout on one host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RolloutHost {
    /// Name of the host.
    pub host: String,
    /// Why the new revision cannot receive calls yet; null if it is not waiting.
    pub waiting: Option<String>,
    /// The probe that the new revision failed; null if none failed.
    pub failed: Option<String>,
    /// The result of the rehearsal on this host, once it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<crate::Rehearsal>,
    /// Number of completed calls that this host sent to the new revision.
    pub calls: u64,
    /// Number of completed calls that failed.
    pub errors: u64,
    /// Number of completed calls that took longer than `maxP99`.
    pub slow: u64,
    /// Calls that have not ended.
    pub running: u64,
    /// The calls that the current revision has completed on this host since the rollout began.
    #[serde(default)]
    pub baseline: BaselineCalls,
    /// Identifies these counters. A host that restarts counts from zero, under another id.
    #[serde(default)]
    pub counters: u32,
}

/// The completed calls of the current revision, with which a new revision is compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BaselineCalls {
    /// Number of completed calls.
    pub calls: u64,
    /// Number of completed calls that failed.
    pub errors: u64,
    /// Number of completed calls that took longer than `maxP99`.
    pub slow: u64,
}

impl RolloutHost {
    /// Returns why the new revision cannot serve on this host, prefixed with the host's name. `None` if it can serve.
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
    /// Only the rollout of this app. A short name works if it is unique.
    pub name: Option<String>,
    /// Ask all hosts for their state.
    #[serde(default)]
    pub hosts: bool,
    /// Only rollouts in progress.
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
    /// The action to take.
    pub action: RolloutAction,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// An operator's action on a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RolloutAction {
    /// Stay at the current step. The limits on errors and latency still apply.
    Pause,
    /// Begin the current step again.
    Resume,
    /// Give all calls to the new revision.
    Promote,
    /// Give all calls to the previous revision.
    Abort,
}
