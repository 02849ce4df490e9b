//! Schedules and their runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A schedule.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Schedule {
    /// Its full name.
    pub name: String,
    /// Full name of the actor that it calls.
    pub actor: String,
    /// Its cron expression.
    pub every: String,
    /// The time zone of the expression.
    pub timezone: String,
    /// The request or function that the schedule calls.
    pub call: String,
    /// Time of its next tick, in seconds since 1970; null if there is none.
    pub next: Option<i64>,
    /// Its last run; null if it had none, or if no controller can be reached.
    pub last: Option<ScheduleRun>,
}

/// A run of a schedule.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleRun {
    /// When it was due, in seconds since 1970.
    pub at: i64,
    /// The outcome of the run. It stays `started` if the leader died before it received the result.
    #[schemars(extend("enum" = ["started", "ok", "failed", "missed"]))]
    pub outcome: String,
    /// Status of the response, or why it failed.
    pub detail: String,
}

/// The schedules of apps.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Schedules {
    /// Index of the control store that the list refers to.
    pub index: u64,
    /// The schedules, sorted by name.
    pub schedules: Vec<Schedule>,
}

/// Runs a schedule once, in addition to its scheduled runs.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RunSchedule {
    /// Name of the schedule. A short name works if it is unique.
    pub name: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}
