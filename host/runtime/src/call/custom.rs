//! Calls from an actor to a custom provider. Values and failures have the same form as in calls to other hosts.

use std::time::{Duration, Instant};

use bytes::Bytes;
use weft_lattice::envelope::{Failure, FailureKind};
use weft_observability::trace::{Span, service_name};
use weft_providers::health::BackendError as _;
use weft_remote::ExternalCall;

use super::{ImportedFunction, SerializableStep, remote};
use crate::error::{CallError, ErrorKind};
use crate::invocation::Invocation;
use crate::link::CustomLink;
use crate::trace_context::wire_trace;
use crate::value::ValueError;
use crate::value::wire::{LazySignature, WireError};

/// A call ends this long before its caller's deadline, so that the timeout is recorded as a failure of the provider.
const REPORT_TIME: Duration = Duration::from_millis(5);

pub(super) async fn run<S: SerializableStep>(
    caller: &Invocation,
    link: &CustomLink,
    at: ImportedFunction,
    signature: &LazySignature,
    span: &Span,
    step: S,
    due: Instant,
) -> Result<S::Output, CallError> {
    let denied = |error: WireError| CallError::refused(ErrorKind::Denied, Some(error.into()));
    let types = signature.get().map_err(|error| denied(error.into()))?;
    let function =
        &caller.target().actor.component.description.actor_imports[at.import].functions[at.function].name;
    let call = ExternalCall {
        interface: &link.interface,
        function,
        args: step.encode(types).map_err(denied)?,
        caller: caller.actor.name.as_str(),
        deadline: due.min(caller.deadline() - REPORT_TIME).into(),
        trace: Some(wire_trace(span)),
    };
    let decode = |results: Bytes| {
        let result = types.decode_result(&results);
        result
            .and_then(|result| step.output_of(result).ok_or(ValueError::Mismatch.into()))
            .map_err(|error| {
                Failure::started(
                    FailureKind::Trap,
                    format!("`{function}` returned a value of another type: {error}"),
                )
            })
    };
    let called = link
        .backend
        .call(&link.provider.guard.health, &call, decode)
        .await;
    called.map_err(|failure| {
        let cause = format!(
            "provider {}: {}",
            service_name(link.provider.name.as_str()),
            failure.reason()
        );
        caller.causes.dependency_failed(&cause);
        // A program that lacks a deployed function is an outage, and must not become a 404 for the actor's client.
        let kind = match failure.kind {
            FailureKind::NotFound => FailureKind::Unavailable,
            kind => kind,
        };
        CallError {
            source: Some(wasmtime::Error::msg(cause)),
            ..remote::failed(Failure { kind, ..failure })
        }
    })
}
