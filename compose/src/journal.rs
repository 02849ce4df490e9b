//! The records of what has happened: events, and the ticks and runs of schedules.
//!
//! These records are not desired state. Their keys begin with `~`, which tells the control store to keep them only on
//! the controllers.

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::name::AppName;

/// The prefix of the keys of events, which sort by time.
pub const EVENTS: &str = "~event/";
/// The prefix of the keys of [`TickRecord`]s. The schedule's name follows it.
pub const TICKS: &str = "~tick/";
/// The prefix of the keys of [`RunRecord`]s. The schedule's name follows it.
pub const RUNS: &str = "~run/";
/// The prefix of the keys under which the leader stores the call counts of a rollout. The app follows it.
pub const EVIDENCE: &str = "~evidence/";

/// An event that records one change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// When, in seconds since 1970.
    pub at: u64,
    /// The author of the change.
    pub by: String,
    /// The kind of object that was changed.
    pub kind: String,
    /// The affected app, if any.
    pub app: Option<AppName>,
    /// A description of the change and its reason.
    pub message: String,
}

/// Records the time up to which the ticks of a schedule have been claimed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TickRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The time, in seconds since 1970.
    pub claimed: i64,
    /// The cron expression and time zone that `claimed` applies to. If either changes, earlier ticks do not count as
    /// missed.
    pub times: String,
}

/// The last run of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// When it was due, in seconds since 1970.
    pub at: i64,
    /// How it ended.
    pub outcome: Outcome,
    /// The status of the response, or why it failed.
    pub detail: String,
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Outcome {
    /// It is running, or the leader died before it had the result.
    Started,
    /// It succeeded.
    Ok,
    /// It failed.
    Failed,
    /// It was too late, and skipped.
    Missed,
}
