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
    }
}

pub(crate) fn context_of(parent: &str, state: &str) -> Option<TraceContext> {
    let mut context = TraceContext::parse(parent.as_bytes())?;
    context.state = http::HeaderValue::from_str(state)
        .ok()
        .filter(|state| !state.is_empty());
    Some(context)
}
