//! Records the operations that guests request from capabilities: duration, outcome and span.

mod conventions;

use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use weft_capabilities::sql::consistency::Consistency;
use weft_lattice::envelope::Trace;
use weft_observability::TraceContext;
use weft_observability::metrics::{
    CallPath, Operation, OperationOutcome, Outcome, RequestResult, Timing, Value,
};
use weft_observability::stats::{Part, PartKind};
use weft_observability::trace::{Kind, Name, Peer, Span, Statement, current};
use weft_providers::statements::{is_schema_mismatch, without_values};
use weft_providers::usage::{Noted, noting, peer_answering};
use weft_remote::called_by;

pub(super) use self::conventions::Destination;
use crate::invocation::Invocation;
use crate::link::Import;
use crate::link::fault::Injectable;
use crate::link::grant::REVOKED;

/// Runs one operation of `call`. A provider on another host gets the caller's name.
pub(super) async fn observed<T, E: Display>(
    call: &Invocation,
    operation: Operation,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let running = Running::start(call, operation);
    let mut future = std::pin::pin!(called_by(call.actor.caller.clone(), future));
    running.run(future.as_mut()).await
}

/// Like [`observed`], for an operation of a linked provider, which an injected fault can delay or fail.
pub(super) fn on_provider<T, E: Display + Injectable>(
    call: &Invocation,
    operation: Operation,
    future: impl Future<Output = Result<T, E>>,
) -> impl Future<Output = Result<T, E>> {
    with_statement(call, operation, None, future)
}

/// Like [`on_provider`], for the SQL statement `text` on the database that `import` is linked to.
pub(super) fn on_database<'c, T, E: Display + Injectable, F: Future<Output = Result<T, E>>>(
    call: &'c Invocation,
    operation: Operation,
    (import, text): (Import, &str),
    future: F,
) -> impl Future<Output = Result<T, E>> + use<'c, T, E, F> {
    call.start_up.note_write(|| describe_sql_write(text));
    let statement = call
        .target()
        .actor
        .statements
        .describe(text, sql_backend(call, import));
    with_statement(call, operation, Some(statement), future)
}

/// Names the verb of a statement, unless the statement only reads.
pub(super) fn describe_sql_write(statement: &str) -> Option<String> {
    /// The longest verb of SQL has eleven letters.
    const VERB_LEN_MAX: usize = 12;
    let letters = statement
        .trim_start()
        .chars()
        .take_while(char::is_ascii_alphabetic);
    let verb = String::from_iter(letters.take(VERB_LEN_MAX)).to_ascii_uppercase();

    // The host allows only the pragmas that describe a schema. Settings and savepoints end with their transaction.
    let is_read = matches!(
        verb.as_str(),
        "PRAGMA" | "SHOW" | "SET" | "SAVEPOINT" | "RELEASE" | "ROLLBACK"
    ) || weft_postgres::only_reads(statement);
    (!is_read).then(|| format!("the SQL statement {verb}").trim_end().to_owned())
}

/// Whether an operation changes a key-value store, a blob store or a broker.
fn is_write(operation: Operation) -> bool {
    use Operation::*;
    matches!(
        operation,
        KeyValueSet
            | KeyValueDelete
            | KeyValueIncrement
            | KeyValueSwap
            | KeyValueSetMany
            | KeyValueDeleteMany
            | KeyValueExpire
            | BlobCreateContainer
            | BlobDeleteContainer
            | BlobClear
            | BlobWrite
            | BlobDeleteObjects
            | BlobCopyObject
            | BlobMoveObject
            | MessagingPublish
    )
}

/// The backend of the database that `import` is linked to, or an empty string.
pub(super) fn sql_backend(call: &Invocation, import: Import) -> &str {
    call.links(import)
        .sql
        .as_ref()
        .map_or("", |link| &link.provider.backend_name)
}

/// Like [`on_provider`], and names `statement` in the span and in the metrics.
pub(super) async fn with_statement<T, E: Display + Injectable>(
    call: &Invocation,
    operation: Operation,
    statement: Option<Arc<Statement>>,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let future = std::pin::pin!(future);
    let mut running = Running::start(call, operation);
    running.statement = statement;
    let future = std::pin::pin!(called_by(call.actor.caller.clone(), async {
        inject(call, operation).await?;
        future.await
    }));
    running.run(future).await
}

/// Applies the faults of the operation's capability. The end of a transaction is exempt, because a backend may already have
/// begun it. It also fails the operations of a start-up from its first write on, and those whose permission was revoked.
pub(super) async fn inject<E: Injectable>(call: &Invocation, operation: Operation) -> Result<(), E> {
    call.start_up.note_write(|| {
        is_write(operation).then(|| format!("{} {}", operation.capability(), operation.as_str()))
    });
    if call.start_up.is_refused() {
        return Err(E::unavailable(
            "the start-up has attempted a write, which every request would repeat",
        ));
    }

    if call.target().links.has_lost_capability(operation.capability())
        && !matches!(operation, Operation::SqlRollback)
    {
        return Err(E::unavailable(REVOKED));
    }

    let mut injected = Ok(());
    for fault in &call.target().links.faults {
        if injected.is_ok()
            && fault.is_for_capability(operation.capability())
            && !matches!(operation, Operation::SqlCommit | Operation::SqlRollback)
        {
            // Boxing keeps the timer out of the future of every operation.
            injected = Box::pin(fault.apply(call.span.fault_marks())).await;
        }
    }
    call.active_tape()
        .map_or(injected, |tape| tape.fault(operation, injected))
        .map_err(E::injected)
}

/// A database server that a guest has named by its address, instead of using a provider.
#[derive(Clone)]
pub(super) struct Server {
    /// The value of `db.system.name`.
    pub(super) system: &'static str,
    pub(super) host: Arc<str>,
    pub(super) port: u16,
}

impl Server {
    /// Like [`observed`], and adds the attributes by which the server appears on service maps.
    pub(super) async fn observed<T, E: Display>(
        &self,
        call: &Invocation,
        operation: Operation,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.start(call, operation).run(future).await
    }

    /// Starts an operation on this server.
    pub(super) fn start<'c>(&self, call: &'c Invocation, operation: Operation) -> Running<'c> {
        let mut running = Running::start(call, operation).waiting_for(PartKind::Server, self.host.clone());
        running.destination = Some(Destination::Database(self.clone()));
        running.span.set_attributes([
            ("server.address", Value::Shared(self.host.clone())),
            ("server.port", Value::Int(self.port.into())),
            ("peer.service", Value::Shared(self.host.clone())),
            ("db.system.name", Value::Static(self.system)),
            ("db.operation.name", Value::Static(operation.as_str())),
        ]);
        running
    }
}

/// An operation that has started.
pub(crate) struct Running<'a> {
    call: &'a Invocation,
    operation: Operation,
    pub(crate) span: Span,
    pub(super) statement: Option<Arc<Statement>>,
    /// The actor or server that the guest waits for, unless a provider notes that it serves the operation.
    part: Part,
    /// The status of the response, if the operation is an HTTP request.
    status: OnceLock<http::StatusCode>,
    /// How long a good response of a server has taken. It is counted when its body ends, because the server can still fail.
    pub(super) uncounted: OnceLock<Timing>,
    /// The server that the guest has named by its address.
    pub(super) destination: Option<Destination>,
    /// The SQLSTATE of the database's error, or the name of the HTTP error code.
    error_code: OnceLock<Arc<str>>,
}

/// Records an operation when it is dropped, so that an operation which uses up the time of its invocation is recorded too.
struct Measured<'r, 'a> {
    running: &'r Running<'a>,
    provider: Option<Arc<Peer>>,
    is_far: bool,
    /// Whether the database has rejected the statement as invalid.
    is_invalid: bool,
    /// Whether the reason is a name or a type that does not fit the schema, so that the syntax is valid.
    is_schema_mismatch: bool,
    /// The outcomes for the span and for the metric, once the operation has ended.
    outcomes: Option<(Outcome, OperationOutcome)>,
}

impl<'a> Running<'a> {
    pub(crate) fn start(call: &'a Invocation, operation: Operation) -> Self {
        let kind = if matches!(operation, Operation::MessagingPublish | Operation::JobEnqueue) {
            Kind::Producer
        } else {
            Kind::Client
        };
        let span = call.child_span(kind, &Name::Operation(operation, None));
        Self {
            call,
            operation,
            span,
            statement: None,
            part: Part::of(PartKind::Other),
            status: OnceLock::new(),
            uncounted: OnceLock::new(),
            destination: None,
            error_code: OnceLock::new(),
        }
    }

    /// Makes the span with the id `parent` the parent of its span.
    pub(crate) fn under(self, parent: u64) -> Self {
        self.span.set_parent(parent);
        self
    }

    /// Names the actor or the server that answers.
    pub(crate) fn waiting_for(mut self, kind: PartKind, name: Arc<str>) -> Self {
        (self.part.kind, self.part.name) = (kind, Some(name));
        self
    }

    /// Notes the status of an HTTP request. Call it within the future of [`Self::run`].
    pub(super) fn set_status(&self, status: http::StatusCode) {
        self.status.get_or_init(|| status);
    }

    /// Notes the class of the operation's error.
    pub(super) fn set_error_code(&self, code: &str) {
        let code = self.error_code.get_or_init(|| code.into());
        self.span.set_error_code(Value::Shared(code.clone()));
    }

    /// Runs `future` within its span, and records how it ends.
    pub(crate) async fn run<T, E: Display>(
        &self,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut future = std::pin::pin!(future);
        self.call.activity.begin_wait(self.span.started());
        let mut measured = Measured {
            running: self,
            provider: None,
            is_far: false,
            is_invalid: false,
            is_schema_mismatch: false,
            outcomes: None,
        };

        let mut noted = None;
        let mut server = None;
        let mut server_error = None;
        let result = std::future::poll_fn(|cx| {
            let _entered = self.span.enter();
            let (polled, note) =
                noting(|| Consistency::during(self.call.consistency.get(), || future.as_mut().poll(cx)));
            if let Some(peer) = note.peer {
                measured.provider = Some(peer);
            }
            measured.is_far |= note.is_far;
            server = note.server.or(server);
            server_error = note.server_error.or(server_error.take());
            noted = note.error.or(noted.take());
            polled
        })
        .await;

        if let (Some(provider), Some(server)) = (&mut measured.provider, server)
            && provider.distance.is_some()
        {
            *provider = Arc::new(peer_answering(provider, server));
        }

        let sql_state = server_error.as_ref().map(|error| error.code.as_str());
        // The class 22 is about the data of a statement that the database has understood.
        measured.is_invalid = result.is_err()
            && matches!(noted, Some(Noted::OfDatabase { is_invalid: true, .. }))
            && !sql_state.is_some_and(|code| code.starts_with("22"));
        measured.is_schema_mismatch = matches!(&noted, Some(Noted::OfDatabase { message, .. }) if is_schema_mismatch(message, sql_state));

        measured.outcomes = Some(match &result {
            Ok(_) => (Outcome::Ok, OperationOutcome::Ok),
            Err(error) => self.judge(error, noted, sql_state),
        });

        if result.is_err() {
            *self.call.server_errors.lock() = vec![server_error];
        }
        result
    }

    /// Describes an error in the span. The error comes with what its provider noted about it.
    #[cold]
    fn judge(
        &self,
        error: &dyn Display,
        noted: Option<Noted>,
        sql_state: Option<&str>,
    ) -> (Outcome, OperationOutcome) {
        if let Some(code) = sql_state {
            self.set_error_code(code);
            self.span
                .set_attributes([("db.response.status_code", Value::from(code))]);
        }

        let summary = self
            .statement
            .as_ref()
            .and_then(|statement| statement.summary.as_deref());
        let shown = |message: &str| match (without_values(message, summary.unwrap_or_default()), sql_state) {
            // Without any known word, only the code tells what has happened.
            (cut, Some(code)) if cut == "?" || cut.ends_with("run: ?") => format!("{cut} (SQLSTATE {code})"),
            (cut, _) => cut,
        };
        match noted {
            Some(Noted::Expected) => {
                // The text after the colon comes from the database, and can quote the actor's data.
                let kind = || error.to_string().split(':').next().unwrap_or_default().into();
                if self.statement.is_some() {
                    // Whether the request fails because of a constraint is not known yet.
                    self.span.set_attributes([("weft.result", kind())]);
                } else {
                    self.span.describe(|| [("weft.result", kind())]);
                }
                (Outcome::Ok, OperationOutcome::Error)
            }
            Some(Noted::Failure(cause)) => self.fail(&cause),
            Some(Noted::OfDatabase { prefix, message, .. }) => self.fail(&(prefix + &shown(&message))),
            None if self.statement.is_some() => self.fail(&shown(&error.to_string())),
            None => self.fail(error),
        }
    }

    fn fail(&self, cause: &dyn Display) -> (Outcome, OperationOutcome) {
        self.span.set_cause(cause);
        self.call.causes.dependency_failed(cause);
        (Outcome::Unavailable, OperationOutcome::Error)
    }
}

impl Measured<'_, '_> {
    /// Counts the operation for the server or the actor that has received it, if there is one.
    fn record_dependency(&self, has_failed: bool, duration: Timing) -> RequestResult {
        let Running {
            call,
            operation,
            part,
            status,
            ..
        } = self.running;
        let result = match status.get() {
            Some(status) => RequestResult::of(status.as_u16(), duration.duration),
            // A statement that ends with an error is more likely wrong than its server.
            None if has_failed && self.running.statement.is_some() && self.outcomes.is_some() => {
                RequestResult::Rejected
            }
            None if has_failed => RequestResult::Failed,
            None => RequestResult::Good,
        };

        match (part.kind, &part.name) {
            (PartKind::Server, _) if result == RequestResult::Good && status.get().is_some() => {
                self.running.uncounted.get_or_init(|| duration);
            }
            (PartKind::Server, Some(address)) => call.actor.metrics.record_server(address, result, duration),
            (PartKind::Actor, Some(callee)) if *operation == Operation::HttpRequest => {
                call.actor
                    .metrics
                    .record_call(callee, result == RequestResult::Failed, duration);
            }
            _ => {}
        }
        result
    }

    /// Whether the guest has dropped a request to a server because its own timeout has ended. The span then becomes an error.
    fn has_timed_out(&self, now: Instant) -> bool {
        let Running {
            call,
            operation,
            span,
            part,
            ..
        } = self.running;
        let waited = now.saturating_duration_since(span.started());

        let has_timed_out = *operation == Operation::HttpRequest
            && part.kind == PartKind::Server
            && call.has_given_up(waited);
        if has_timed_out {
            span.set_failed();
            span.set_cause(&format_args!(
                "the actor gave up after {} ms without an answer",
                waited.as_millis()
            ));
        }
        has_timed_out
    }

    /// Counts the statement, and returns as much of it as may be shown.
    fn record_statement(&self, has_failed: bool, duration: Timing) -> Option<Arc<Statement>> {
        let Running {
            call,
            span,
            statement,
            ..
        } = self.running;
        let statement = statement.as_ref()?;
        let statement = if self.is_invalid {
            // Any word of an invalid statement may be a value that lacks its quotes.
            let verb = statement
                .summary
                .as_deref()
                .and_then(|summary| summary.split(' ').next());
            Arc::new(Statement {
                text: None,
                summary: if self.is_schema_mismatch {
                    statement.summary.clone()
                } else {
                    verb.map(Arc::from)
                },
                ..Statement::clone(statement)
            })
        } else {
            statement.clone()
        };
        call.record_statement(&statement, has_failed, span.started(), duration);
        span.set_statement(statement.clone());
        Some(statement)
    }
}

impl Drop for Measured<'_, '_> {
    fn drop(&mut self) {
        let Running {
            call,
            operation,
            span,
            part,
            ..
        } = self.running;
        let now = Instant::now();
        let (of_span, outcome) = self.outcomes.unwrap_or_else(|| {
            let reason = if now < call.deadline() {
                Outcome::Cancelled
            } else {
                Outcome::Deadline
            };
            (reason, OperationOutcome::Error)
        });
        let expects_answer = *operation == Operation::HttpRequest || self.running.statement.is_some();
        let has_failed = of_span.is_failure()
            || of_span == Outcome::Cancelled
                && (expects_answer && call.is_awaited() && span.abandon(now) || self.has_timed_out(now));
        let metrics = &call.actor.metrics;
        let duration = span.end(of_span, now);

        let result = self.record_dependency(has_failed, duration);
        let outcome = if result == RequestResult::Failed {
            OperationOutcome::Error
        } else {
            outcome
        };
        metrics.operation(*operation, outcome, duration);
        let statement = self.record_statement(has_failed, duration);
        let failure = has_failed.then_some(of_span);
        conventions::record(
            self.running,
            self.provider.as_deref(),
            statement.as_deref(),
            failure,
            duration,
        );

        let part = match self.provider.take() {
            Some(peer) => {
                if let Some(distance) = peer.distance {
                    metrics.record_distance(&peer.provider, distance, of_span.is_failure(), duration);
                }
                let part = Part {
                    kind: PartKind::Provider,
                    name: Some(peer.provider.clone()),
                    is_far: peer.distance == Some(CallPath::Far),
                };
                span.set_peer(peer);
                part
            }
            None => Part {
                is_far: self.is_far,
                ..part.clone()
            },
        };
        call.end_wait(part, span.started(), duration.duration);
    }
}

/// The trace for a provider in another process, if the current operation is sampled.
pub fn current_trace() -> Option<Trace> {
    let span = current().filter(|span| span.is_sampled)?;
    Some(Trace {
        parent: TraceContext::new(span.trace_id, span.at.span_id, true).to_string(),
        ..Trace::default()
    })
}
