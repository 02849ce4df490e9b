//! Records the operations that guests request from capabilities: duration, outcome and span.

use std::fmt::Display;
use std::time::Instant;

use weft_lattice::envelope::Trace;
use weft_observability::TraceContext;
use weft_observability::metrics::{Operation, OperationOutcome, Outcome};
use weft_observability::trace::{Kind, Name, Span, current};
use weft_remote::called_by;

use crate::invocation::Invocation;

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

/// An operation that has started.
pub(super) struct Running<'a> {
    call: &'a Invocation,
    operation: Operation,
    pub(super) span: Span,
}

impl<'a> Running<'a> {
    pub(super) fn start(call: &'a Invocation, operation: Operation) -> Self {
        let kind = if operation == Operation::MessagingPublish {
            Kind::Producer
        } else {
            Kind::Client
        };
        let span = call.child_span(kind, &Name::Operation(operation));
        Self {
            call,
            operation,
            span,
        }
    }

    /// Runs `future` within its span, and records how it ends.
    pub(super) async fn run<T, E: Display>(
        &self,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut future = std::pin::pin!(future);
        let result = std::future::poll_fn(|cx| {
            let _entered = self.span.enter();
            future.as_mut().poll(cx)
        })
        .await;
        self.end(result.as_ref().err().map(|error| error as &dyn Display));
        result
    }

    fn end(&self, error: Option<&dyn Display>) {
        let (of_span, outcome) = match error {
            None => (Outcome::Ok, OperationOutcome::Ok),
            Some(error) => {
                self.span.set_cause(error);
                (Outcome::Unavailable, OperationOutcome::Error)
            }
        };
        self.call
            .actor
            .metrics
            .operation(self.operation, outcome, self.span.end(of_span, Instant::now()));
    }
}

/// The trace for a provider in another process, if the current operation is sampled.
pub fn current_trace() -> Option<Trace> {
    let span = current().filter(|span| span.is_sampled)?;
    let context = TraceContext {
        trace_id: span.trace_id,
        span_id: span.at.span_id,
        sampled: true,
        state: None,
    };
    Some(Trace {
        parent: context.to_string(),
        state: String::new(),
        span: None,
    })
}
