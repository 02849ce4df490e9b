//! Records the metrics, the span and any failure of an invocation, however the invocation ends.
//!
//! This module also classifies failures. It must not know where invocations come from.

use std::sync::Arc;
use std::time::{Duration, Instant};

use wasmtime::{PoolConcurrencyLimitError, Store};
use weft_observability::metrics::{CallResult, InvocationRecord, Outcome, RequestResult, ShedReason, nanos};
use weft_values::recording::format::Ending;

use crate::error::{CallError, ErrorKind};
use crate::invocation::{ActivityEnding, Caller, Invocation};
use crate::spy::Capture;
use crate::store::{InstanceState, explain_large_values};

/// Measurements of one invocation, recorded when it ends, even if it is dropped.
pub struct Record {
    /// The invocation.
    pub call: Arc<Invocation>,
    /// Time from its arrival until it got a slot.
    pub admitted: Option<Duration>,
    /// Time from its arrival until it had an instance.
    pub started: Option<Duration>,
    /// Whether its instance was `new`, `restored` or `reused`.
    pub instance: Option<&'static str>,
    /// Its peak memory in bytes.
    pub peak_memory: Option<u64>,
    /// Collects the invocation's payloads, if an operator is capturing them.
    pub capture: Option<Arc<Capture>>,
    /// The kind of answer that it gave.
    pub answer: Answer,
    /// The causes of its failure, if it has a tape.
    detail: Option<Box<str>>,
    written: bool,
}

/// The kind of answer that an invocation gave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// A value, a response with a status below 400, or no answer at all.
    Other,
    /// A response with a 4xx status, which is a failure only if nobody handles it.
    Rejection,
    /// An error, which is a failure only if nobody handles it, after an uncaught exception, or if a provider or a callee failed during the invocation.
    Error,
    /// A response with a 5xx status, or another answer that always reports a failure.
    Failure,
}

impl Answer {
    /// The answer of a function, which returned the `err` case of a `result` if `is_err` is true.
    pub fn of_result(is_err: bool) -> Self {
        if is_err { Self::Error } else { Self::Other }
    }
}

impl Record {
    /// Creates a record that is written on drop, unless it was written before.
    pub fn new(call: Arc<Invocation>) -> Self {
        Self {
            capture: Capture::of(&call),
            call,
            admitted: None,
            started: None,
            instance: None,
            peak_memory: None,
            answer: Answer::Other,
            detail: None,
            written: false,
        }
    }

    /// Ends a call that was shed.
    pub fn shed(mut self, reason: ShedReason) -> CallError {
        self.call.actor.metrics.shed(reason);
        self.call
            .span
            .set_cause(&format_args!("the actor is overloaded ({})", reason.as_str()));
        self.write(Outcome::Overloaded);
        CallError::shed(reason)
    }

    /// Counts a call that was shed here and goes on to another host, with its span.
    pub fn move_on(mut self, reason: ShedReason) {
        self.call.actor.metrics.shed(reason);
        self.written = true;
    }

    /// Ends a call that ran.
    pub fn finish<T>(mut self, result: Result<T, CallError>) -> Result<T, CallError> {
        if let Err(error) = &result {
            if let ErrorKind::Overloaded(reason) = error.kind {
                self.call.actor.metrics.shed(reason);
            }
            // The cause of a callee's failure belongs to the callee's tape, which may be in another app.
            let is_own = error
                .source
                .as_ref()
                .is_some_and(|source| !source.is::<CallError>());
            // The trap of a guest that got no more memory does not name that limit.
            if is_own && error.kind == ErrorKind::MemoryExhausted {
                self.call.span.set_cause(&error.kind);
            }
            error.set_cause_of(&self.call.span);
            self.detail = (is_own && self.call.tape.is_some()).then(|| error.detail().into());
            log_failure(&self.call, error.kind, &error.detail());
        }
        self.write(
            result
                .as_ref()
                .map_or_else(|error| error.kind.outcome(), |_| Outcome::Ok),
        );
        result
    }

    /// Whether the answer reports a failure. `hidden` is a failure that its status does not show.
    fn has_failed(&self, outcome: Outcome, hidden: Option<&String>) -> bool {
        let causes = &self.call.causes;
        let by_answer = match self.answer {
            Answer::Other => false,
            Answer::Rejection => causes.is_unattended(),
            Answer::Error => causes.is_unattended() || causes.dependency().is_some(),
            Answer::Failure => true,
        };
        by_answer
            || hidden.is_some()
            || outcome.is_failure()
            || self.call.jobs.has_failed()
            || causes.broken_body().is_some()
    }

    /// Returns the verdict for metrics, problems, rollouts and recordings, and the outcome that fits it.
    fn judge(&self, mut outcome: Outcome, hidden: Option<&String>) -> (RequestResult, Outcome) {
        let call = &self.call;
        if outcome.is_failure() && call.is_stream_stopped() {
            outcome = Outcome::Cancelled;
        }

        let has_failed = self.has_failed(outcome, hidden);
        match call.unanswered_wait(outcome, has_failed) {
            Some(waited) if call.span.abandon_after(waited) => (RequestResult::Failed, outcome),
            Some(_) if outcome.is_failure() => (RequestResult::Unanswered, Outcome::Cancelled),
            Some(_) => (RequestResult::Unanswered, outcome),
            None if has_failed => {
                if !outcome.is_failure() {
                    self.report_failed_answer(hidden);
                }
                (RequestResult::Failed, outcome)
            }
            None if self.answer == Answer::Rejection => (RequestResult::Rejected, outcome),
            None => (RequestResult::Good, outcome),
        }
    }

    /// Makes the span an error, and tells those who cannot see the failure in the answer.
    fn report_failed_answer(&self, hidden: Option<&String>) {
        let call = &self.call;
        call.span.set_failed();
        if call.jobs.has_failed() {
            return;
        }

        // The listener counts the broken responses of its clients for a rollout, because they may come from other hosts.
        let broken_body = call.causes.broken_body();
        let is_counted_by_listener = broken_body.is_some() && call.caller.is_none();
        let is_unseen = (hidden.is_some() || broken_body.is_some()) && !self.is_failure_shown();
        if is_unseen && !call.span.is_probe() {
            call.count_failure_for_route();
            if !is_counted_by_listener {
                call.count_exception_for_rollout(self.answer == Answer::Error);
            }
        }

        let cause = hidden.cloned().or_else(|| call.causes.dependency());
        if let Some(cause) = cause.or_else(|| call.causes.logged_exception()).or(broken_body) {
            call.span.set_cause(&cause);
        }
        if self.is_failure_shown() || self.answer == Answer::Error {
            call.causes.set_reports_failure();
        }
    }

    /// Whether the sender takes the answer for a failure.
    fn is_failure_shown(&self) -> bool {
        self.answer == Answer::Failure || self.answer == Answer::Rejection && self.call.causes.is_unattended()
    }

    fn write(&mut self, outcome: Outcome) {
        self.written = true;
        let now = Instant::now();
        let call = &self.call;
        if outcome != Outcome::Ok {
            call.is_interrupted
                .store(true, std::sync::atomic::Ordering::Relaxed);
            call.note_interrupted_work();
        }

        let is_good_response = call.is_request() && self.answer == Answer::Other;
        let hidden = call
            .causes
            .uncaught()
            .or_else(|| call.causes.failure_within_response().filter(|_| is_good_response));
        let (verdict, outcome) = self.judge(outcome, hidden.as_ref());
        let result = match verdict {
            RequestResult::Failed if outcome == Outcome::Overloaded => CallResult::Shed,
            RequestResult::Failed => CallResult::Failed,
            _ => CallResult::Ok,
        };
        if !call.span.is_probe() && verdict != RequestResult::Unanswered {
            call.actor.metrics.count_result(result);
        }

        let mut total = call.span.end(outcome, now);
        total.duration = total.duration.saturating_sub(call.time_without_slot(now));
        let queue = self.admitted.unwrap_or(total.duration);
        self.describe_span(queue);

        if let Some(capture) = &self.capture {
            capture.end(outcome, result, total.duration);
        }
        self.end_tape(outcome, result, hidden, total.duration);

        self.call.end_open_guest_spans(now);
        self.call.end_activity(ActivityEnding {
            at: now,
            result: verdict,
            total,
            queue,
        });

        self.call.actor.metrics.record(&InvocationRecord {
            outcome,
            queue,
            start: self.started.map(|started| started.saturating_sub(queue)),
            cpu: self.call.cpu.used_at(now),
            total,
            peak_memory: self.peak_memory,
        });
    }

    /// Adds the invocation's attributes to its span, including the time that it waited in the queue.
    fn describe_span(&self, queue: Duration) {
        let call = &self.call;
        call.span.describe(|| {
            [
                ("weft.actor.revision", call.target().actor.revision.into()),
                ("weft.call.hops", u64::from(call.hops).into()),
                ("weft.queue.duration_us", (nanos(queue) / 1_000).into()),
            ]
        });

        if let Some(instance) = self.instance {
            call.span.describe(|| [("weft.instance", instance.into())]);
        }
        if let Some(caller) = &call.caller {
            call.span.describe(|| [("weft.caller", caller.as_str().into())]);
        }
    }

    /// Writes the invocation's ending to its tape, if it has a tape.
    fn end_tape(&mut self, outcome: Outcome, result: CallResult, hidden: Option<String>, duration: Duration) {
        let call = &self.call;
        let Some(tape) = &call.tape else { return };

        let job = call.jobs.current();
        let job_failure = job.as_ref().and_then(|_| call.jobs.failure());
        let returned_error = self.answer == Answer::Error;
        let failed =
            outcome.is_failure() || self.is_failure_shown() || job_failure.is_some() || hidden.is_some();
        let cause = self.detail.take().map(String::from).or(job_failure).or(hidden);

        let ending = Ending {
            outcome: outcome.as_str().into(),
            failed,
            returned_error,
            cause: cause.into(),
            duration_us: nanos(duration) / 1_000,
            route: call.activity.framework_route().map(|route| route.0.to_string()),
            job,
        };

        // Nobody handles an error that a schedule's function returns.
        let is_unhandled = returned_error && call.caller.is_none();
        // A request that was cancelled cannot be replayed to its end.
        tape.end(
            ending,
            result == CallResult::Failed && outcome != Outcome::Cancelled || is_unhandled,
        );
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if self.written {
            return;
        }
        if self.call.is_expired() {
            log_failure(&self.call, ErrorKind::Deadline, "");
            self.call.span.set_cause(&ErrorKind::Deadline);
            self.write(Outcome::Deadline);
        } else {
            self.write(Outcome::Cancelled);
        }
    }
}

fn log_failure(call: &Invocation, kind: ErrorKind, detail: &str) {
    if !call.actor.may_log_failure() {
        return;
    }
    let _entered = call.span.enter();
    tracing::warn!(
        actor = call.actor.name.as_str(),
        invocation = %call.id,
        trace_id = call.span.trace_id().map(|id| format!("{id:032x}")),
        error.kind = kind.as_str(),
        caller = call.caller.as_ref().map(Caller::as_str),
        elapsed_ms = call.arrived.elapsed().as_millis() as u64,
        detail,
        "an invocation failed: {kind}"
    );
}

/// Classifies the error of a failed run.
pub fn classify(error: wasmtime::Error, store: &Store<InstanceState>) -> CallError {
    if error.is::<PoolConcurrencyLimitError>() {
        return CallError::shed(ShedReason::PoolFull);
    }
    if error.is::<crate::link::MissingSecret>() {
        return CallError::refused(ErrorKind::Unavailable, Some(error));
    }
    if let Some(callee) = error.downcast_ref::<CallError>() {
        let kind = callee.for_caller();
        return CallError {
            source: Some(error),
            ..CallError::started(kind)
        };
    }
    let state = store.data();
    let memory = &state.memory;
    let kind = if state.call().cpu.is_exhausted() {
        ErrorKind::CpuExhausted
    } else if memory.is_shed {
        ErrorKind::Overloaded(ShedReason::MemoryFull)
    } else if memory.refused {
        ErrorKind::MemoryExhausted
    } else {
        ErrorKind::Trap
    };

    let call = state.call();
    let cause = call
        .causes
        .take_panic()
        .or_else(|| explain_large_values(&error, &call.actor.limits));
    CallError {
        kind,
        // An instance that got no memory at all has not run.
        may_have_started: !memory.is_shed || memory.used() > 0,
        source: Some(match cause {
            Some(cause) => caused_by(&error, cause),
            None => error,
        }),
    }
}

/// Returns the chain of `trap` with `cause` as its first cause.
#[cold]
fn caused_by(trap: &wasmtime::Error, cause: String) -> wasmtime::Error {
    let chain: Vec<String> = trap.chain().map(ToString::to_string).collect();
    chain
        .into_iter()
        .rev()
        .fold(wasmtime::Error::msg(cause), wasmtime::Error::context)
}
