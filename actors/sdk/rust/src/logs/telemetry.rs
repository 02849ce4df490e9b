//! Turns the spans and events of `tracing` into reports of spans and measurements. Special fields have the names that the crate
//! `tracing-opentelemetry` gives them.
//!
//! The SDK does not use `wasi:otel`, because every actor with the subscriber would then import that interface.

use serde_json::{Value, json};

use crate::report::{self, Fields};

/// The prefixes of the fields that are measurements, and their kinds.
const METRICS: [(&str, &str); 4] = [
    ("monotonic_counter.", "counter"),
    ("counter.", "up-down-counter"),
    ("gauge.", "gauge"),
    ("histogram.", "histogram"),
];

/// Reports the start of a span. The parent 0 is the span of the invocation.
pub(super) fn start(id: u64, parent: u64, name: &str) {
    report::telemetry(
        "span",
        &json!({ "start": { "id": id, "parent": parent, "name": name } }),
    );
}

/// Makes a span the parent of the host's next spans.
pub(super) fn activate(id: u64) {
    report::telemetry("span", &json!({ "active": id }));
}

/// Reports the end of a span. `error` is the message of an event with the level `ERROR` within the span.
pub(super) fn end(id: u64, name: &str, mut fields: Fields, error: Option<String>) {
    let [own_name, kind, status, description] = [
        "otel.name",
        "otel.kind",
        "otel.status_code",
        "otel.status_description",
    ]
    .map(|key| fields.remove(key).map(text));
    let error = match status.map(|status| status.to_ascii_lowercase()).as_deref() {
        Some("ok") => None,
        Some("error") => Some(description.or(error).unwrap_or_default()),
        _ => description.or(error),
    };
    let name = own_name.as_deref().unwrap_or(name);
    let end = json!({ "id": id, "name": name, "kind": kind, "error": error, "attributes": fields });
    report::telemetry("span", &json!({ "end": end }));
}

/// Reports the measurements among the `fields` of an event, with the other fields as their attributes. Returns whether there were any.
pub(super) fn measure(fields: &Fields) -> bool {
    let metric_of = |key: &str| METRICS.into_iter().find(|(prefix, _)| key.starts_with(prefix));
    let mut has_any = false;
    for (key, value) in fields {
        let Some((prefix, kind)) = metric_of(key) else {
            continue;
        };
        let others = fields
            .iter()
            .filter(|(key, _)| metric_of(key).is_none() && *key != "message");
        let attributes = Fields::from_iter(others.map(|(key, value)| (key.clone(), value.clone())));
        let metric = json!({ "kind": kind, "name": key[prefix.len()..], "value": value.as_f64(), "attributes": attributes });
        report::telemetry("metric", &metric);
        has_any = true;
    }
    has_any
}

pub(super) fn text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}
