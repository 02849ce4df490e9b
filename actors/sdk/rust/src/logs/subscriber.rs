//! The subscriber for the crate `tracing`. An event gets the fields of the spans around it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tracing_core::field::{Field, Visit};
use tracing_core::span::{Attributes, Current, Id, Record};
use tracing_core::{Dispatch, Event, Metadata, Subscriber};

use crate::report::{self, Fields};

pub(super) fn install() {
    // This fails only if the actor has installed its own subscriber, which then stays.
    let _ = tracing_core::dispatcher::set_global_default(Dispatch::new(Reporter::default()));
}

/// No method formats a value while it holds the lock, because a `Debug` implementation may log.
#[derive(Default)]
struct Reporter(Mutex<Spans>);

#[derive(Default)]
struct Spans {
    open: BTreeMap<u64, Span>,
    entered: Vec<Id>,
    count: u64,
}

struct Span {
    metadata: &'static Metadata<'static>,
    /// Its own fields, and the fields that its parent had when it was created.
    fields: Fields,
    handles: usize,
}

impl Reporter {
    fn spans(&self) -> MutexGuard<'_, Spans> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the fields of the explicit parent, or of the current span if `is_contextual`.
    fn inherited(&self, parent: Option<&Id>, is_contextual: bool) -> Visitor {
        let spans = self.spans();
        let parent = parent.or(spans.entered.last().filter(|_| is_contextual));
        let span = parent.and_then(|id| spans.open.get(&id.into_u64()));
        Visitor(span.map(|span| span.fields.clone()).unwrap_or_default())
    }
}

impl Subscriber for Reporter {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let mut fields = self.inherited(attributes.parent(), attributes.is_contextual());
        attributes.record(&mut fields);
        let spans = &mut *self.spans();
        spans.count += 1;
        let span = Span {
            metadata: attributes.metadata(),
            fields: fields.0,
            handles: 1,
        };
        spans.open.insert(spans.count, span);
        Id::from_u64(spans.count)
    }

    fn record(&self, id: &Id, values: &Record<'_>) {
        let mut fields = Visitor(Fields::new());
        values.record(&mut fields);
        if let Some(span) = self.spans().open.get_mut(&id.into_u64()) {
            span.fields.extend(fields.0);
        }
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = self.inherited(event.parent(), event.is_contextual());
        event.record(&mut fields);
        let message = match fields.0.remove("message") {
            Some(Value::String(text)) => text,
            other => other.map(|value| value.to_string()).unwrap_or_default(),
        };
        let metadata = event.metadata();
        report::log(
            metadata.level().as_str(),
            Some(metadata.target()),
            &message,
            fields.0,
        );
    }

    fn enter(&self, id: &Id) {
        self.spans().entered.push(id.clone());
    }

    fn exit(&self, id: &Id) {
        let entered = &mut self.spans().entered;
        if let Some(at) = entered.iter().rposition(|own| own == id) {
            entered.remove(at);
        }
    }

    fn clone_span(&self, id: &Id) -> Id {
        if let Some(span) = self.spans().open.get_mut(&id.into_u64()) {
            span.handles += 1;
        }
        id.clone()
    }

    fn try_close(&self, id: Id) -> bool {
        let open = &mut self.spans().open;
        let Some(span) = open.get_mut(&id.into_u64()) else {
            return false;
        };
        span.handles -= 1;
        span.handles == 0 && open.remove(&id.into_u64()).is_some()
    }

    fn current_span(&self) -> Current {
        let spans = self.spans();
        let current = spans
            .entered
            .last()
            .and_then(|id| Some((id, spans.open.get(&id.into_u64())?)));
        current.map_or_else(Current::none, |(id, span)| {
            Current::new(id.clone(), span.metadata)
        })
    }
}

struct Visitor(Fields);

impl Visitor {
    fn put(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for Visitor {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.put(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, report::number(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }
}
