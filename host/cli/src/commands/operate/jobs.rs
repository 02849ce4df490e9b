//! `weft get jobs`, `weft jobs retry` and `weft jobs cancel`.

use std::time::Duration;

use weft_api::ops;
use weft_api::{ChangeJobs, ChangedJobs, Job, JobQuery, JobQueue, JobState, Jobs};
use weft_compose::units::age_text;

use crate::client::admin::HostArgs;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr};
use crate::table::{Column, moment, or_dash, print_table, text};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Run dead or scheduled jobs now.
    ///
    /// A dead job gets all of its retries again.
    #[command(
        after_help = "Examples:\n  weft get jobs mailer --dead\n  weft jobs retry mailer --dead\n  weft jobs retry mailer 1a2b3c4d5e6f7a8b9c0d1e2f"
    )]
    Retry(Selected),
    /// Delete jobs that are not running.
    ///
    /// The jobs and their arguments can't be restored.
    #[command(
        after_help = "Examples:\n  weft jobs cancel mailer 1a2b3c4d5e6f7a8b9c0d1e2f\n  weft jobs cancel mailer --dead"
    )]
    Cancel(Selected),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("which").required(true))]
pub(crate) struct Selected {
    /// Actor that runs the jobs.
    actor: String,
    /// Ids of jobs, as `weft get jobs` shows them.
    #[arg(value_name = "ID", group = "which")]
    ids: Vec<String>,
    /// All dead jobs of the actor.
    #[arg(long, group = "which")]
    dead: bool,
    /// All jobs of the actor in this state.
    #[arg(long, value_enum, group = "which")]
    state: Option<State>,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum State {
    /// The job is due, and waits for a host.
    Ready,
    /// The job waits for its time, or for its next attempt.
    Scheduled,
    /// A host is running the job.
    Running,
    /// The job has failed too often.
    Dead,
}

/// The state that the flags `--dead` and `--state` select.
pub(crate) fn state_of(dead: bool, state: Option<State>) -> Option<JobState> {
    state.or(dead.then_some(State::Dead)).map(|state| match state {
        State::Ready => JobState::Ready,
        State::Scheduled => JobState::Scheduled,
        State::Running => JobState::Running,
        State::Dead => JobState::Dead,
    })
}

pub(crate) fn run(command: &Command, output: Output) -> Result<(), Failure> {
    let (selected, op, verb) = match command {
        Command::Retry(selected) => (selected, ops::RETRY_JOBS, "retried"),
        Command::Cancel(selected) => (selected, ops::CANCEL_JOBS, "cancelled"),
    };
    let mut ids: Vec<_> = selected
        .ids
        .iter()
        .map(|id| id.trim().to_ascii_lowercase())
        .collect();
    ids.sort();
    ids.dedup();
    let request = ChangeJobs {
        actor: selected.actor.clone(),
        state: state_of(selected.dead, selected.state),
        ids,
    };
    let result: ChangedJobs = selected.host.client()?.send(&op.body(&request))?;
    match output {
        Output::Json => print_json(&result)?,
        Output::Text => print(&format!("jobs {verb}: {}", result.changed))?,
    }
    if result.changed < request.ids.len() as u64 {
        let message = format!(
            "some of these jobs are running, have finished, or do not exist: see `weft get jobs {}`",
            selected.actor
        );
        return Err(Failure::text(Exit::Input, message));
    }
    Ok(())
}

const QUEUES: &[Column<JobQueue>] = &[
    ("ACTOR", |queue| text(&queue.actor)),
    ("PROVIDER", |queue| text(&queue.provider)),
    ("READY", |queue| queue.ready.to_string()),
    ("SCHEDULED", |queue| queue.scheduled.to_string()),
    ("RUNNING", |queue| queue.running.to_string()),
    ("DEAD", |queue| queue.dead.to_string()),
    ("OLDEST", |queue| {
        or_dash((queue.ready > 0).then(|| age_text(Duration::from_millis(queue.oldest_ms))))
    }),
];

const JOBS: &[Column<Job>] = &[
    ("ID", |job| text(&job.id)),
    ("ACTOR", |job| text(&job.actor)),
    ("FUNCTION", |job| text(&job.function)),
    ("STATE", |job| format!("{:?}", job.state).to_lowercase()),
    ("ATTEMPTS", |job| job.attempts.to_string()),
    ("CREATED", |job| or_dash(moment(job.created))),
    ("DUE", |job| or_dash(job.due.and_then(moment))),
    ("TRACE", |job| format!("{:.12}", or_dash(job.root_id.as_ref()))),
    ("REASON", |job| or_dash(job.reason.as_ref())),
];

pub(crate) fn list(host: &HostArgs, query: &JobQuery, output: Output) -> Result<(), Failure> {
    let listed: Jobs = host.client()?.send(&ops::LIST_JOBS.query(query))?;
    match output {
        Output::Json => print_json(&listed)?,
        Output::Text if listed.queues.is_empty() && !listed.errors.is_empty() => {}
        Output::Text => print_tables(&listed, query.payloads)?,
    }
    if listed.errors.is_empty() {
        return Ok(());
    }
    Err(Failure::text(
        Exit::Failed,
        text(&format!(
            "failed to read some queues: {}",
            listed.errors.join("; ")
        )),
    ))
}

fn print_tables(listed: &Jobs, with_payloads: bool) -> Result<(), Failure> {
    print_table("queues", QUEUES, &listed.queues)?;
    if listed.jobs.is_empty() {
        return Ok(());
    }
    let key: Column<Job> = ("KEY", |job| or_dash(job.key.as_ref()));
    let columns: Vec<_> = JOBS.iter().copied().chain(with_payloads.then_some(key)).collect();
    print("")?;
    print_table("jobs", &columns, &listed.jobs)?;
    if listed.is_truncated {
        print_stderr("showing only some of the jobs: raise --limit, or select jobs with --state");
    }
    if let Some(failed) = listed
        .jobs
        .iter()
        .find(|job| job.reason.is_some() && !with_payloads)
    {
        print_stderr(&format!(
            "to see the text of the failures, run `weft get jobs {} --payloads`",
            text(&failed.actor)
        ));
    }
    Ok(())
}
