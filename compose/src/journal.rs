//! The records of what has happened: events, and the ticks and runs of schedules.
//!
//! They are no desired state. Their keys begin with `~`, by which the control store keeps them on the controllers.

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::name::AppName;

/// The prefix of the keys of events, which sort by time.
pub const EVENTS: &str = "~event/";
/// The prefix of the keys of [`TickRecord`]s, which the name of the schedule follows.
pub const TICKS: &str = "~tick/";
/// The same for [`RunRecord`]s.
pub const RUNS: &str = "~run/";

/// Something that was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// When, in seconds since 1970.
    pub at: u64,
    /// Who changed it.
    pub by: String,
    /// What kind of thing was changed.
    pub kind: String,
    /// The app, if it is about one.
    pub app: Option<AppName>,
    /// What was changed, and why.
    pub message: String,
}

/// Up to when the ticks of a schedule are claimed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TickRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The time, in seconds since 1970.
    pub claimed: i64,
    /// The expression and the time zone that this holds for. Other ones have missed no ticks.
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
