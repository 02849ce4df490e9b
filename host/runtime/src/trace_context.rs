//! Converts trace contexts to and from the form in which messages and calls between hosts carry them.

use weft_lattice::envelope::Trace;
use weft_observability::trace::{InvocationId, Parent, Position, Span};
use weft_observability::{TraceContext, baggage_of};

/// The trace context to send with a call that is made within `span`.
pub fn wire_trace(span: &Span) -> Trace {
    let (context, at) = (span.context(), span.at());
    let state = context
        .as_ref()
        .and_then(|context| context.state.as_ref()?.to_str().ok());
    Trace {
        state: state.unwrap_or_default().to_owned(),
        parent: context.map(|context| context.to_string()).unwrap_or_default(),
        span: Some((at.root.0.to_be_bytes(), at.span_id)),
        baggage: span
            .baggage()
            .map(|baggage| baggage.to_owned().into())
            .unwrap_or_default(),
        is_probe: span.is_probe(),
        fault_marks: span.fault_marks(),
        reads: String::new(),
    }
}

/// The parent of a call from the wire. An invalid context is ignored.
pub fn parent_of(trace: Option<&Trace>) -> Parent {
    let position = |(root, span_id)| Position {
        root: InvocationId(u128::from_be_bytes(root)),
        span_id,
    };
    Parent {
        trace: trace.and_then(|trace| context_of(&trace.parent, &trace.state)),
        at: trace.and_then(|trace| trace.span).map(position),
        baggage: trace.and_then(|trace| baggage_of(str::from_utf8(&trace.baggage).ok()?)),
        is_probe: trace.is_some_and(|trace| trace.is_probe),
        fault_marks: trace.map_or(0, |trace| trace.fault_marks),
    }
}

/// The trace of a job that is stored within `span`: the request's id, the span's id, and the W3C context if there is one.
pub(crate) fn stored_trace(span: &Span) -> String {
    let (at, parent) = (span.at(), span.context().map(|context| context.to_string()));
    format!(
        "{:032x} {:016x} {}",
        at.root.0,
        at.span_id,
        parent.unwrap_or_default()
    )
}

/// The parent of a job with the trace `stored`. Invalid parts are ignored.
pub fn parent_of_stored(stored: &str) -> Parent {
    let mut parts = stored.split(' ');
    let root = parts.next().and_then(|root| u128::from_str_radix(root, 16).ok());
    let span_id = parts.next().and_then(|span| u64::from_str_radix(span, 16).ok());
    Parent {
        at: root.zip(span_id).map(|(root, span_id)| Position {
            root: InvocationId(root),
            span_id,
        }),
        trace: parts.next().and_then(|parent| context_of(parent, "")),
        ..Parent::default()
    }
}

pub(crate) fn context_of(parent: &str, state: &str) -> Option<TraceContext> {
    let mut context = TraceContext::parse(parent.as_bytes())?;
    context.state = http::HeaderValue::from_str(state)
        .ok()
        .filter(|state| !state.is_empty());
    Some(context)
}
