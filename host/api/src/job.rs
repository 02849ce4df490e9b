//! Jobs: the stored calls of links with a queue.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// The job is due, and waits for a host.
    Ready,
    /// The job waits for its time, or for its next attempt.
    Scheduled,
    /// A host is running the job.
    Running,
    /// The job has failed too often, and does not run until it is retried.
    Dead,
}

/// Which jobs to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobQuery {
    /// Only jobs that this actor runs. A short name works if it is unique.
    pub name: Option<String>,
    /// Only jobs in this state.
    pub state: Option<JobState>,
    /// Maximum number of jobs to list, up to 1000; 50 by default.
    pub limit: Option<usize>,
    /// Include the keys of jobs and the text of their failures. Requires `name` and the permission to see payloads, and is
    /// recorded as an event.
    #[serde(default)]
    pub payloads: bool,
}

/// Queues and their jobs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Jobs {
    /// The queues, sorted by actor.
    pub queues: Vec<JobQueue>,
    /// The jobs: dead jobs first, then running, ready and scheduled jobs.
    pub jobs: Vec<Job>,
    /// Whether more jobs exist than are listed.
    pub is_truncated: bool,
    /// Errors of queues that could not be read.
    pub errors: Vec<String>,
}

/// The jobs that an app has stored for one actor in one provider.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct JobQueue {
    /// Full name of the actor that runs the jobs.
    pub actor: String,
    /// Full name of the provider that stores the jobs.
    pub provider: String,
    /// Number of jobs that are due.
    pub ready: u64,
    /// Number of jobs that wait for their time or for their next attempt.
    pub scheduled: u64,
    /// Number of jobs that are running.
    pub running: u64,
    /// Number of jobs that have failed too often.
    pub dead: u64,
    /// How long the oldest ready job has been due, in milliseconds.
    pub oldest_ms: u64,
}

/// A stored call.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// Its id.
    pub id: String,
    /// Full name of the actor that runs it.
    pub actor: String,
    /// Full name of the provider that stores it.
    pub provider: String,
    /// The called function, as `INTERFACE.FUNCTION`.
    pub function: String,
    /// Its state.
    pub state: JobState,
    /// Number of attempts that have begun.
    pub attempts: u64,
    /// When it was stored, in seconds since 1970.
    pub created: u64,
    /// When it is or was due, in seconds since 1970; null if it is running or dead.
    pub due: Option<u64>,
    /// Size of its arguments in bytes.
    pub bytes: u64,
    /// Why its last attempt failed. Text from the actor is included only with `payloads`.
    pub reason: Option<String>,
    /// The key that keeps out duplicates; only with `payloads`.
    pub key: Option<String>,
    /// Id of the request that stored it, for `weft trace`.
    pub root_id: Option<String>,
}

/// Selects jobs to retry or to cancel. Running jobs are never changed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeJobs {
    /// The actor that runs the jobs. A short name works if it is unique.
    pub actor: String,
    /// Ids of jobs, at most 1000.
    #[serde(default)]
    pub ids: Vec<String>,
    /// Instead of `ids`: all jobs in this state.
    pub state: Option<JobState>,
}

/// The result of a change of jobs.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ChangedJobs {
    /// Number of jobs that were changed.
    pub changed: u64,
}
