//! Implements `wasi:otel` for the spans and log records of a guest's own instrumentation. See [`metrics`] for its
//! metrics.
//!
//! A guest's spans always belong to its invocation's trace and to its actor, regardless of the IDs and resource that
//! the guest supplies. A guest makes a span the parent of the host's next spans by calling `on-start` with it, also repeatedly.

mod metrics;

use std::time::{Duration, Instant, SystemTime};

use serde_json::Value as Json;
use weft_observability::metrics::Value;
use weft_observability::trace::{GuestEvent, GuestSpan, Kind};

pub(crate) use self::metrics::Exported;
use self::wit::wasi::clocks::wall_clock::Datetime;
use self::wit::wasi::otel::logs::LogRecord;
use self::wit::wasi::otel::tracing::{SpanContext, SpanData, SpanKind, Status, TraceFlags};
use self::wit::wasi::otel::types::KeyValue;
use super::function::Interface;
use crate::invocation::{Invocation, LogLine};
use crate::store::current_call;

/// The longest value that is parsed. Longer ones are cut anyway.
const JSON_LEN_MAX: usize = 8 << 10;

mod wit {
    wasmtime::component::bindgen!({
        path: ["../../wit/deps/io.wit", "../../wit/deps/clocks.wit", "../../wit/compat/otel.wit"],
        inline: "
            package weft:front;
            world otel {
                import wasi:otel/logs@0.2.0-rc.2;
                import wasi:otel/metrics@0.2.0-rc.2;
                import wasi:otel/tracing@0.2.0-rc.2;
            }
        ",
    });
}

pub(super) fn add(interface: &mut Interface<'_>, name: &str) -> wasmtime::Result<()> {
    match name {
        "metrics" => interface.func_wrap("export", |mut context, (all,)| {
            Ok((metrics::export(context.data_mut(), all),))
        }),
        "logs" => interface.func_wrap("on-emit", |mut context, (record,)| {
            log(&current_call(&mut context), record);
            Ok(())
        }),
        _ => {
            interface.func_wrap("outer-span-context", |mut context, ()| {
                Ok((outer(&current_call(&mut context)),))
            })?;
            interface.func_wrap("on-start", |mut context, (span,): (SpanContext,)| {
                if let Some(id) = span_id(&span.span_id) {
                    current_call(&mut context).activate_guest_span(id);
                }
                Ok(())
            })?;
            interface.func_wrap("on-end", |mut context, (span,): (SpanData,)| {
                let call = current_call(&mut context);
                match span_id(&span.span_context.span_id) {
                    Some(id) => end(&call, id, span),
                    None => call.actor.metrics.guest_span(true),
                }
                Ok(())
            })
        }
    }
}

/// The invocation's span context. It is always marked as sampled, because slow or failed requests are retained, and
/// that is known only at the end.
fn outer(call: &Invocation) -> SpanContext {
    let at = call.span.at();
    SpanContext {
        trace_id: format!("{:032x}", call.span.trace_id().unwrap_or(at.root.0)),
        span_id: format!("{:016x}", at.span_id),
        trace_flags: TraceFlags::SAMPLED,
        is_remote: true,
        trace_state: Vec::new(),
    }
}

fn span_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|id| *id != 0)
}

fn end(call: &Invocation, id: u64, span: SpanData) {
    let now = Instant::now();
    let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let instant = |time: Datetime| {
        let time =
            Duration::from_secs(time.seconds).saturating_add(Duration::from_nanos(time.nanoseconds.into()));
        now - wall.saturating_sub(time).min(now - call.arrived)
    };

    let link = |to: &SpanContext| {
        Some((
            u128::from_str_radix(&to.trace_id, 16).ok()?,
            span_id(&to.span_id)?,
        ))
    };

    call.end_guest_span(GuestSpan {
        id,
        parent: span_id(&span.parent_span_id),
        name: span.name,
        kind: match span.span_kind {
            SpanKind::Client => Kind::Client,
            SpanKind::Server => Kind::Server,
            SpanKind::Producer => Kind::Producer,
            SpanKind::Consumer => Kind::Consumer,
            SpanKind::Internal => Kind::Internal,
        },
        time: instant(span.start_time)..instant(span.end_time),
        error: match span.status {
            Status::Error(text) => Some(text),
            Status::Ok | Status::Unset => None,
        },
        attributes: attributes(span.attributes),
        events: span
            .events
            .into_iter()
            .map(|event| GuestEvent {
                name: event.name,
                at: instant(event.time),
                attributes: attributes(event.attributes),
            })
            .collect(),
        links: span
            .links
            .iter()
            .filter_map(|to| link(&to.span_context))
            .collect(),
    });
}

fn attributes(pairs: Vec<KeyValue>) -> Vec<(String, Value)> {
    pairs
        .into_iter()
        .map(|pair| (pair.key, value(&pair.value)))
        .collect()
}

/// Converts a value, which should be JSON. Anything else is a string.
fn value(json: &str) -> Value {
    let json = &json[..json.floor_char_boundary(JSON_LEN_MAX)];
    serde_json::from_str::<Json>(json)
        .ok()
        .or_else(|| cut_string(json))
        .map_or_else(|| json.into(), Value::from)
}

/// Reads a string whose end was cut off, perhaps within the up to twelve characters of an escape.
fn cut_string(json: &str) -> Option<Json> {
    let starts = (0..12).filter_map(|dropped| json.get(..json.len().checked_sub(dropped)?));
    starts
        .filter(|start| start.starts_with('"'))
        .find_map(|start| serde_json::from_str(&format!("{start}\"")).ok())
}

fn log(call: &Invocation, record: LogRecord) {
    let level = match record.severity_number {
        Some(1..=4) => tracing::Level::TRACE,
        Some(5..=8) => tracing::Level::DEBUG,
        Some(13..=16) => tracing::Level::WARN,
        Some(17..) => tracing::Level::ERROR,
        _ => tracing::Level::INFO,
    };
    let message = value(&record.body.or(record.event_name).unwrap_or_default()).to_string();
    let mut fields = serde_json::Map::new();
    let mut fields_len = 0;
    for (key, value) in attributes(record.attributes.unwrap_or_default()) {
        fields_len += key.len() + value.to_string().len();
        if fields_len <= JSON_LEN_MAX {
            fields.insert(key, value.into());
        }
    }
    let fields = (!fields.is_empty()).then(|| serde_json::Value::Object(fields).to_string());

    let scope = record
        .instrumentation_scope
        .map(|scope| weft_compose::text::excerpt(&scope.name));
    call.log(LogLine {
        level,
        source: "wasi:otel",
        context: scope.as_deref(),
        attributes: fields.as_deref(),
        message: &message.as_bytes()[..message.floor_char_boundary(JSON_LEN_MAX)],
    });
}
