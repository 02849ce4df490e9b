//! Calls through a link with options or injected faults: retries, failures as errors, and durable calls.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use weft_capabilities::SqlError;
use weft_capabilities::sql::jobs::{ARGS_LEN_MAX, NewJob};
use weft_lattice::codec::{Severity, Value};
use weft_observability::metrics::Operation;
use weft_observability::stats::Handover;
use weft_observability::trace::service_name;
use weft_remote::called_by;
use weft_values::wire::Signature;

use super::awaited::Exception;
use super::observed::Observed;
use super::{ImportedFunction, attempt, failure};
use crate::bindings::operation::Running;
use crate::error::{CallError, ErrorKind};
use crate::group::is_listed;
use crate::invocation::Invocation;
use crate::link::fault::Injectable as _;
use crate::link::handling::{Handling, Verdict, begins_late, verdict};
use crate::link::job_types::{JobTypes, parameter_names};
use crate::link::queue::QueueLink;
use crate::trace_context::stored_trace;

pub(super) async fn call(
    caller: &Invocation,
    handling: &Handling,
    at: ImportedFunction,
    types: &Signature,
    mut args: Vec<Value>,
) -> Result<Vec<Value>, CallError> {
    let links = at.links(caller);
    let callee = links.actor(at.import).map(|link| caller.state.info(link.callee));
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    if handling.options.queue.is_some() && types.result().is_none() {
        return enqueue(caller, handling, at, types, &args)
            .await
            .map(|()| Vec::new());
    }

    let provider = links.custom(at.import).map(|link| &link.provider.name);
    let target = Target::of(caller, at);
    let is_idempotent = is_listed(
        &handling.idempotent,
        &import.interface,
        &import.functions[at.function].name,
    );
    let mut attempts = handling.attempts(target.name, caller.span.fault_marks());

    // A caller could not handle the timeout of a callee that has the same deadline.
    let left = caller.deadline().saturating_duration_since(Instant::now());
    let deadline = match at.awaited {
        Some(start) => start.due,
        None => caller.deadline() - handling.options.handling_time(left),
    };

    let mut earlier: Option<CallError> = None;
    let error = loop {
        if let Some(tape) = caller.active_tape() {
            tape.begins_attempt(&handling.options);
        }

        let is_late = begins_late(&handling.options, deadline, caller.actor.limits.timeout);
        let result = match attempts.begin().await {
            Ok(due) => {
                let due = due.map_or(deadline, |due| due.min(deadline));
                // The last attempt can convert the arguments without a copy.
                let args = if attempts.is_last() {
                    std::mem::take(&mut args).into()
                } else {
                    args[..].into()
                };
                attempt(caller, at, types, args, due, Some(&mut attempts.hosts)).await
            }
            Err(stopped) => {
                let mut observed = Observed::start(caller, at);
                let error = CallError::from(stopped);
                observed.callee = callee.map(|callee| &**callee);
                observed.provider = provider;
                observed.end(Some(&error));
                Err(error)
            }
        };

        let mut verdict = match &result {
            Ok(_) => Verdict::Works,
            Err(error) if is_late && error.kind == ErrorKind::Deadline => Verdict::Unknown,
            Err(error) => verdict(error, is_idempotent),
        };
        if let (Verdict::Fails { cause, .. }, Some(_), Err(error)) = (&mut verdict, provider, &result)
            && *cause == error.kind.to_string()
        {
            *cause = format!("the call of the provider failed ({})", error.kind.as_str());
        }

        let pause = attempts.should_retry(verdict, Some(deadline));
        let error = match (result, earlier.take()) {
            (Ok(output), _) => return Ok(output),
            // A rejected retry says less about the callee than the failure before it.
            (Err(_), Some(earlier)) if attempts.is_cut_off() => earlier,
            (Err(error), earlier) => CallError {
                may_have_started: error.may_have_started
                    || earlier.is_some_and(|earlier| earlier.may_have_started),
                ..error
            },
        };

        let Some(pause) = pause else { break error };
        earlier = Some(error);
        tokio::time::sleep(pause).await;
    };

    let returned = types
        .result()
        .filter(|_| handling.options.returns_failures && at.awaited.is_none());
    let Some(output) = returned.and_then(|result| failure::result_of(result, &target.to_string(), &error))
    else {
        return Err(error);
    };

    if let Some(tape) = caller.active_tape() {
        tape.returns_failure(&error);
    }
    count_handled(caller, at, &error);
    Ok(vec![output])
}

/// Counts a failure that the caller gets as an error.
pub(super) fn count_handled(caller: &Invocation, at: ImportedFunction, error: &CallError) {
    if let Some(handling) = at.links(caller).handling(at.import) {
        handling.state.returned.fetch_add(1, Relaxed);
    }

    // The callee's answer has been counted as a failure already.
    if error
        .source
        .as_ref()
        .is_some_and(|source| source.is::<Exception>())
    {
        return;
    }
    let target = Target::of(caller, at);
    if error.kind == ErrorKind::Denied {
        caller.causes.note_denial(&format_args!("a call of {target}"));
    }
    caller
        .causes
        .dependency_failed(&format_args!("{target}: {}", error.kind));
    caller.count_for_rollout(target.name);
}

/// The actor or the provider to which a link leads, or else the link's interface.
struct Target<'a> {
    kind: Option<&'static str>,
    name: &'a str,
}

impl<'a> Target<'a> {
    fn of(caller: &'a Invocation, at: ImportedFunction) -> Self {
        let links = at.links(caller);
        let import = &caller.target().actor.component.description.actor_imports[at.import];
        let (kind, name) = match (links.actor(at.import), links.custom(at.import)) {
            (Some(link), _) => (Some("actor"), caller.state.info(link.callee).name.as_str()),
            (None, Some(link)) => (Some("provider"), link.provider.name.as_str()),
            (None, None) => (None, import.interface.as_str()),
        };
        Self { kind, name }
    }
}

impl std::fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind {
            Some(kind) => write!(f, "the {kind} {}", service_name(self.name)),
            None => write!(f, "the link of {}", self.name),
        }
    }
}

/// Stores a call as a job.
///
/// # Errors
/// The job could not be stored, and there is no transaction that could report the failure to the guest.
async fn enqueue(
    caller: &Invocation,
    handling: &Handling,
    at: ImportedFunction,
    types: &Signature,
    args: &[Value],
) -> Result<(), CallError> {
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    let function = &import.functions[at.function];
    let unavailable = |cause: &dyn std::fmt::Display| {
        let cause = wasmtime::format_err!("failed to store the durable call of `{}`: {cause}", function.name);
        CallError::refused(ErrorKind::Unavailable, Some(cause))
    };

    let schedule = caller.jobs.take_next();
    let queue = handling.queue.as_ref();
    let queue = queue
        .ok_or_else(|| unavailable(&"the link has no target, or the provider of its queue is not open"))?;

    let running = Running::start(caller, Operation::JobEnqueue);
    let is_compared = !has_moved_parameters(caller, at);
    let stored_types = JobTypes::column(function, is_compared);
    let needs_names = is_compared && JobTypes(&stored_types).signature([]).is_none();
    let names = needs_names.then(|| parameter_names(function));
    let trace = stored_trace(&running.span, &names.unwrap_or_default());

    let job = NewJob {
        id: new_id(),
        interface: import.interface.clone(),
        function: function.name.clone(),
        types: stored_types,
        args: types
            .encode_args(args)
            .map_err(|error| CallError::refused(ErrorKind::Denied, Some(error.into())))?,
        trace,
        schedule,
    };

    let callee = queue.state.name.actor.as_str();
    running.span.set_attributes([
        ("weft.job.id", job.id.as_str().into()),
        ("weft.callee", callee.into()),
    ]);

    let count = |has_failed| {
        if let Some(details) = caller.details() {
            details.record_handover(
                Handover::Job,
                callee,
                has_failed,
                running.span.started().elapsed(),
            );
        }
    };

    let job = async {
        handling
            .inject(caller.span.fault_marks())
            .await
            .map_err(SqlError::injected)?;
        let what = "size of a job's arguments in bytes";
        let len_max = ARGS_LEN_MAX;
        (job.args.len() <= len_max)
            .then_some(job)
            .ok_or(SqlError::TooLarge { what, len_max })
    };

    let name = caller.actor.caller.clone();
    if let Some(transaction) = caller.jobs.transaction(&queue.database) {
        // The transaction reports a failure to the guest.
        let stored = running
            .run(called_by(name, async {
                transaction.store(queue, job.await).await
            }))
            .await;
        if stored.is_ok() {
            transaction
                .count_at_commit(caller, queue, running.span.started().elapsed())
                .await;
        } else {
            count(true);
            caller.allows_unrecorded("a durable call could not be stored in its transaction");
        }
        return Ok(());
    }

    let stored = called_by(name, async { store(caller, queue, job.await?).await });
    let stored = running.run(stored).await;
    count(stored.is_err());
    stored.map_err(|error| match error {
        // Trying again would not help.
        SqlError::TooLarge { .. } => CallError {
            kind: ErrorKind::Denied,
            ..unavailable(&error)
        },
        _ => unavailable(&error),
    })
}

/// Whether the parameters of a link have moved already. Such a link must keep running, so its jobs must not be compared either.
fn has_moved_parameters(caller: &Invocation, at: ImportedFunction) -> bool {
    let import = &caller.target().actor.component.description.actor_imports[at.import];
    let link = at.links(caller).actor(at.import);
    let severity = link.and_then(|link| {
        link.plans(import, link.callee, caller.state.description(link.callee))[at.function].severity
    });
    severity == Some(Severity::WrongResults)
}

async fn store(caller: &Invocation, queue: &QueueLink, job: NewJob) -> Result<(), SqlError> {
    let insert = async |job| {
        let (statement, params) = queue.jobs().await?.insert(job);
        queue
            .database
            .execute(&statement, params, Some(caller.deadline()))
            .await
    };
    match insert(job.clone()).await {
        Err(error) if queue.state.note_error(&error) => insert(job).await,
        inserted => inserted,
    }?;
    queue.announce();
    Ok(())
}

/// An id that begins with the time, so that new jobs are added at the end of the table's index.
fn new_id() -> String {
    format!(
        "{:011x}{:013x}",
        jiff::Timestamp::now().as_millisecond(),
        rand::random::<u64>() >> 12
    )
}
