//! Records the operations that guests request from capabilities: duration, outcome and span.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Instant;

use weft_capabilities::sql::consistency::Consistency;
use weft_lattice::envelope::Trace;
use weft_observability::TraceContext;
use weft_observability::metrics::{Operation, OperationOutcome, Outcome, Value};
use weft_observability::trace::{Kind, Name, Peer, Span, current};
use weft_providers::usage::{Noted, noting, peer_answering};
use weft_remote::called_by;

use crate::invocation::Invocation;
use crate::link::fault::Injectable;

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
pub(super) async fn on_provider<T, E: Display + Injectable>(
    call: &Invocation,
    operation: Operation,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let future = std::pin::pin!(future);
    observed(call, operation, async {
        inject(call, operation).await?;
        future.await
    })
    .await
}

/// Applies the faults of the operation's capability. The end of a transaction is exempt, because a backend may already have
/// begun it.
pub(super) async fn inject<E: Injectable>(call: &Invocation, operation: Operation) -> Result<(), E> {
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
        let running = Running::start(call, operation);
        running.span.set_attributes([
            ("server.address", Value::Shared(self.host.clone())),
            ("server.port", Value::Int(self.port.into())),
            ("peer.service", Value::Shared(self.host.clone())),
            ("db.system.name", Value::Static(self.system)),
            ("db.operation.name", Value::Static(operation.as_str())),
        ]);
        running.run(future).await
    }
}

/// An operation that has started.
pub(crate) struct Running<'a> {
    call: &'a Invocation,
    operation: Operation,
    pub(crate) span: Span,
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
        }
    }

    /// Runs `future` within its span, and records how it ends.
    pub(crate) async fn run<T, E: Display>(
        &self,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut future = std::pin::pin!(future);
        let (mut noted, mut provider, mut server) = (None, None, None);
        let result = std::future::poll_fn(|cx| {
            let _entered = self.span.enter();
            let (polled, note) =
                noting(|| Consistency::during(self.call.consistency.get(), || future.as_mut().poll(cx)));
            if let Some(peer) = note.peer {
                provider = peer.distance.map(|_| peer.clone());
                self.span.set_peer(peer);
            }
            server = note.server.or(server);
            noted = note.error.or(noted.take());
            polled
        })
        .await;
        if let (Some(provider), Some(server)) = (&mut provider, server) {
            *provider = Arc::new(peer_answering(provider, server));
            self.span.set_peer(provider.clone());
        }
        self.end(
            result.as_ref().err().map(|error| (error as &dyn Display, noted)),
            provider.as_deref(),
        );
        result
    }

    /// Records the end of the operation. An error comes with what its provider noted about it.
    fn end(&self, error: Option<(&dyn Display, Option<Noted>)>, provider: Option<&Peer>) {
        let (of_span, outcome) = match error {
            None => (Outcome::Ok, OperationOutcome::Ok),
            Some((error, Some(Noted::Expected))) => {
                // The text after the colon comes from the database, and can quote the actor's data.
                let kind = || error.to_string().split(':').next().unwrap_or_default().into();
                self.span.describe(|| [("weft.result", kind())]);
                (Outcome::Ok, OperationOutcome::Error)
            }
            Some((_, Some(Noted::Failure(cause)))) => self.fail(&cause),
            Some((error, None)) => self.fail(error),
        };
        let (metrics, duration) = (&self.call.actor.metrics, self.span.end(of_span, Instant::now()));
        metrics.operation(self.operation, outcome, duration);
        if let Some(Peer {
            provider,
            distance: Some(distance),
            ..
        }) = provider
        {
            metrics.record_distance(provider, *distance, of_span != Outcome::Ok, duration);
        }
    }

    fn fail(&self, cause: &dyn Display) -> (Outcome, OperationOutcome) {
        self.span.set_cause(cause);
        self.call.causes.dependency_failed(cause);
        (Outcome::Unavailable, OperationOutcome::Error)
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
