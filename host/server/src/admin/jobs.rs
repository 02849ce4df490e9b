//! Lists, retries and cancels jobs. Jobs belong to the app whose database stores them.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use futures::{StreamExt as _, stream};
use weft_api::{ChangeJobs, ChangedJobs, DataAccess, DataKind, Job, JobQuery, JobQueue, Jobs};
use weft_capabilities::SqlError;
use weft_capabilities::sql::jobs::{JobState, Listed, Selection};
use weft_compose::ActorName;
use weft_remote::called_by;
use weft_runtime::link::queue::QueueLink;
use weft_runtime::trace_context::parent_of_stored;

use super::Admin;
use super::access::Sender;
use super::problem::{Checked, JsonBody, Problem, up_to};
use super::rights::{self, Rights};
use super::scope::Scope;

/// The most jobs in one listing or change.
const JOBS_MAX: usize = 1_000;
/// The number of queues that are read at once, so that a slow database does not delay all others.
const QUEUES_AT_ONCE: usize = 16;

/// The queues that the client may see, optionally only those of the actor `name`.
fn queues(
    admin: &Admin,
    scope: &Scope,
    name: Option<&str>,
) -> Result<(Option<ActorName>, Vec<Arc<QueueLink>>), Problem> {
    let actor = name
        .map(|name| scope.complete("actor", name, admin.progress(scope).desired.actors.keys()))
        .transpose()?;
    let state = admin.services.state.load();
    let visible = state.queues.iter().filter(|(name, _)| {
        scope.has(name.provider.namespace()) && actor.as_ref().is_none_or(|actor| *actor == name.actor)
    });
    let queues: Vec<_> = visible.map(|(_, queue)| queue.clone()).collect();
    if let Some(actor) = actor.as_ref().filter(|_| queues.is_empty()) {
        let detail = format!(
            "{actor} runs no jobs, because no link with an open `queue` leads to it: `weft get jobs` lists the queues"
        );
        return Err(Problem::new(StatusCode::NOT_FOUND, "not-found", detail));
    }
    Ok((actor, queues))
}

pub(super) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    rights: Rights,
    Checked(Query(query)): Checked<Query<JobQuery>>,
) -> Result<Json<Jobs>, Problem> {
    let limit = up_to("limit", query.limit.unwrap_or(50), JOBS_MAX)?;
    let (actor, queues) = queues(&admin, &scope, query.name.as_deref())?;
    if query.payloads {
        let unnamed = || {
            Problem::new(
                StatusCode::BAD_REQUEST,
                "request",
                "payloads can only be shown for one actor: specify the actor",
            )
        };
        rights
            .see_payloads(&admin, &sender, &actor.ok_or_else(unnamed)?, "jobs")
            .await?;
    }
    let query = &query;
    let mut all = stream::iter(queues)
        .map(|queue| async move {
            let read = called_by(queue.caller.clone(), read(&queue, query, limit + 1)).await;
            read.map_err(|error| format!("{}: {error}", queue.state.name))
        })
        .buffered(QUEUES_AT_ONCE);
    let mut listed = Jobs::default();
    while let Some(read) = all.next().await {
        match read {
            Ok((queue, jobs)) => {
                listed.queues.push(queue);
                listed.jobs.extend(jobs);
            }
            Err(error) => listed.errors.push(error),
        }
        listed
            .jobs
            .sort_by_key(|job| JobState::ALL.iter().position(|state| shown(*state) == job.state));
        listed.is_truncated |= listed.jobs.len() > limit;
        listed.jobs.truncate(limit);
    }
    Ok(Json(listed))
}

async fn read(queue: &QueueLink, query: &JobQuery, limit: usize) -> Result<(JobQueue, Vec<Job>), SqlError> {
    queue.prepare().await?;
    let (name, counts, mut jobs) = (&queue.state.name, queue.jobs().counts().await?, Vec::new());
    for state in JobState::ALL {
        if counts.of(state) > 0
            && jobs.len() < limit
            && query.state.is_none_or(|wanted| wanted == shown(state))
        {
            let found = queue.jobs().list(state, limit - jobs.len()).await?;
            jobs.extend(
                found
                    .into_iter()
                    .map(|found| job(queue, state, found, query.payloads)),
            );
        }
    }
    let queue = JobQueue {
        actor: name.actor.to_string(),
        provider: name.provider.to_string(),
        ready: counts.ready,
        scheduled: counts.scheduled,
        running: counts.running,
        dead: counts.dead,
        oldest_ms: u64::try_from(counts.oldest.as_millis()).unwrap_or(u64::MAX),
    };
    Ok((queue, jobs))
}

fn job(queue: &QueueLink, state: JobState, job: Listed, with_payloads: bool) -> Job {
    let seconds = |ms: i64| u64::try_from(ms / 1_000).unwrap_or_default();
    let kind = |reason: String| reason.split(':').next().unwrap_or_default().to_owned();
    Job {
        id: job.id,
        actor: queue.state.name.actor.to_string(),
        provider: queue.state.name.provider.to_string(),
        function: format!(
            "{}.{}",
            job.interface.split('@').next().unwrap_or_default(),
            job.function
        ),
        state: shown(state),
        attempts: job.attempts,
        created: seconds(job.created_ms),
        due: job.run_at_ms.filter(|_| state != JobState::Running).map(seconds),
        bytes: job.bytes,
        reason: if with_payloads {
            job.reason
        } else {
            job.reason.map(kind)
        },
        key: job.key.filter(|_| with_payloads),
        root_id: parent_of_stored(&job.trace).at.map(|at| at.root.to_string()),
    }
}

fn shown(state: JobState) -> weft_api::JobState {
    match state {
        JobState::Ready => weft_api::JobState::Ready,
        JobState::Scheduled => weft_api::JobState::Scheduled,
        JobState::Running => weft_api::JobState::Running,
        JobState::Dead => weft_api::JobState::Dead,
    }
}

#[derive(Clone, Copy)]
enum Action {
    Retry,
    Cancel,
}

pub(super) async fn retry(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<ChangeJobs>,
) -> Result<Json<ChangedJobs>, Problem> {
    change(&admin, &scope, &sender, &request, Action::Retry).await
}

pub(super) async fn cancel(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<ChangeJobs>,
) -> Result<Json<ChangedJobs>, Problem> {
    change(&admin, &scope, &sender, &request, Action::Cancel).await
}

async fn change(
    admin: &Admin,
    scope: &Scope,
    sender: &Sender,
    request: &ChangeJobs,
    action: Action,
) -> Result<Json<ChangedJobs>, Problem> {
    admin.refuse_when_draining()?;
    let wrong = |detail: &str| Problem::new(StatusCode::BAD_REQUEST, "request", detail);
    let ids: Vec<_> = request.ids.iter().map(String::as_str).collect();
    let state = JobState::ALL
        .into_iter()
        .find(|state| Some(shown(*state)) == request.state);
    let (selection, which) = match (state, ids.len()) {
        (Some(JobState::Running), _) => return Err(wrong("running jobs can't be changed")),
        (Some(state), 0) => (Selection::All(state), format!("all {} jobs", state.as_str())),
        (None, 1..=JOBS_MAX) => (Selection::Ids(&ids), format!("the jobs {}", ids.join(", "))),
        _ => return Err(wrong("select jobs either by their state, or by 1 to 1000 ids")),
    };
    let (_, mut queues) = queues(admin, scope, Some(&request.actor))?;
    // Several apps can have a queue for one actor.
    if let Some(first) = queues.first().cloned() {
        queues.retain(|queue| scope.allows_name(queue.state.app.as_str()).is_ok());
        if queues.is_empty() {
            scope.allows_name(first.state.app.as_str())?;
        }
    }
    let mut changed = 0;
    for queue in queues {
        let (jobs, name) = (queue.jobs(), &queue.state.name);
        let verb = if matches!(action, Action::Retry) {
            "retry"
        } else {
            "cancel"
        };
        let access = DataAccess {
            kind: DataKind::Stores,
            app: queue.state.app.clone(),
            message: format!("asked to {verb} {which} of {}", name.actor),
        };
        rights::report(admin, sender, &access).await?;
        let done = async {
            match action {
                Action::Retry => jobs.retry(selection).await,
                Action::Cancel => jobs.cancel(selection).await,
            }
        };
        changed += called_by(queue.caller.clone(), done).await.map_err(|error| {
            Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                format!("failed to {verb} the {name}: {error}"),
            )
        })?;
        queue.state.wake.notify_one();
    }
    Ok(Json(ChangedJobs { changed }))
}
