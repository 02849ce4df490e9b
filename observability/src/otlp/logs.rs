//! Log lines in OTLP, with the trace and the service of the invocation that they come from.
//!
//! `opentelemetry-appender-tracing` converts each line to a record of the SDK. [`LogQueues`] adds the ids of the current
//! request, and separates the host's own lines from the lines of actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use opentelemetry::logs::{AnyValue, LogRecord as _};
use opentelemetry::{InstrumentationScope, TraceFlags};
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::transform::logs::tonic::group_logs_by_resource_and_scope;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{LogBatch, LogProcessor, SdkLogRecord, SdkLoggerProvider};
use prost::Message as _;
use tracing_subscriber::{Layer, Registry};

use super::queue::{Item, Queue};
use super::sender::Export;
use super::{Source, of_json};
use crate::attributes::WEFT_ACTOR;
use crate::logs::FIELD_LEN_MAX;
use crate::trace::current;

/// The most fields of a logger that become attributes, which is OpenTelemetry's default limit.
const FIELDS_MAX: usize = 128;
/// A guest must not attribute its lines to another actor, service or trace.
const RESERVED: [&str; 5] = ["weft_", "service_name", "service_instance", "trace_id", "span_id"];

/// The queues of the lines that wait for their export.
#[derive(Debug)]
pub(crate) struct LogQueues {
    pub(super) host: Arc<Queue<SdkLogRecord>>,
    pub(super) actors: Arc<Queue<ActorLine>>,
}

/// A line that an actor wrote, or that the host wrote about an actor.
pub(super) struct ActorLine {
    actor: String,
    revision: u32,
    record: LogRecord,
}

impl LogQueues {
    /// The layer that queues each line that is logged.
    pub(crate) fn into_layer(self) -> Box<dyn Layer<Registry> + Send + Sync> {
        let provider = SdkLoggerProvider::builder().with_log_processor(self).build();
        OpenTelemetryTracingBridge::new(&provider).boxed()
    }
}

impl LogProcessor for LogQueues {
    fn emit(&self, line: &mut SdkLogRecord, _: &InstrumentationScope) {
        // The bridge names each line after its place in the source code, which would make it an event.
        line.set_event_name("");
        line.set_timestamp(SystemTime::now());
        line.add_attribute(
            "target",
            line.target().map(ToString::to_string).unwrap_or_default(),
        );
        let span = current();
        if let Some(span) = span {
            let flags = TraceFlags::default().with_sampled(span.is_sampled);
            line.set_trace_context(span.trace_id.into(), span.at.span_id.into(), Some(flags));
            line.add_attribute("root_id", span.at.root.to_string());
        }
        let actor = line.attributes_iter().find_map(|(key, value)| match value {
            AnyValue::String(actor) if key.as_str() == "actor" => Some(actor.to_string()),
            _ => None,
        });
        match actor {
            Some(actor) => self
                .actors
                .push(|| ActorLine::new(line, actor, span.map_or(0, |span| span.revision))),
            None => self.host.push(|| line.clone()),
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    /// Does nothing, because the tasks of the queues export what is left.
    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

impl Item for SdkLogRecord {
    fn bytes(&self) -> usize {
        let values = self.attributes_iter().map(|(_, value)| value).chain(self.body());
        let len = |value: &AnyValue| match value {
            AnyValue::String(text) => text.as_str().len(),
            _ => 0,
        };
        // The constant covers the key and the encoding.
        values.map(|value| len(value) + 64).sum()
    }

    fn encode(batch: &[Self], source: &Source) -> Export {
        // Each line's target becomes the name of its scope.
        let scope = InstrumentationScope::default();
        let lines: Vec<_> = batch.iter().map(|line| (line, &scope)).collect();
        Export::Logs(ExportLogsServiceRequest {
            resource_logs: group_logs_by_resource_and_scope(
                &LogBatch::new(&lines),
                &(&source.of_host()).into(),
            ),
        })
    }
}

impl ActorLine {
    fn new(line: &SdkLogRecord, actor: String, revision: u32) -> Self {
        let mut record = LogRecord::from(line);
        record.attributes.retain(|attribute| attribute.key != "trace_id");
        for attribute in record
            .attributes
            .iter_mut()
            .filter(|attribute| attribute.key == "actor")
        {
            WEFT_ACTOR.clone_into(&mut attribute.key);
        }
        add_fields_of_logger(&mut record.attributes);
        let attributes = record.attributes.iter_mut().map(|attribute| &mut attribute.value);
        for value in attributes.chain([&mut record.body]).flatten() {
            if let Some(any_value::Value::StringValue(text)) = &mut value.value {
                text.truncate(text.floor_char_boundary(FIELD_LEN_MAX));
            }
        }
        Self {
            actor,
            revision,
            record,
        }
    }
}

/// Gives each field of a guest's logger its own attribute. Released queries read the string of JSON, so that stays too.
fn add_fields_of_logger(attributes: &mut Vec<KeyValue>) {
    let json = attributes
        .iter()
        .find_map(|attribute| match attribute.value.as_ref()?.value.as_ref()? {
            any_value::Value::StringValue(json) if attribute.key == "attributes" => Some(json),
            _ => None,
        });
    let fields: Option<serde_json::Map<_, _>> = json.and_then(|json| serde_json::from_str(json).ok());

    for (key, value) in fields.into_iter().flatten().take(FIELDS_MAX) {
        // Stores merge these attributes with the resource's attributes, and replace dots with underscores.
        let plain = key.replace('.', "_");
        let is_reserved = RESERVED.iter().any(|start| plain.starts_with(start));
        if !is_reserved && attributes.iter().all(|own| own.key != key) {
            attributes.push(KeyValue {
                key,
                value: Some(of_json(value)),
                ..Default::default()
            });
        }
    }
}

impl Item for ActorLine {
    fn bytes(&self) -> usize {
        self.record.encoded_len()
    }

    fn encode(batch: &[Self], source: &Source) -> Export {
        let mut by_actor = BTreeMap::<_, Vec<LogRecord>>::new();
        for line in batch {
            by_actor
                .entry((&*line.actor, line.revision))
                .or_default()
                .push(line.record.clone());
        }
        let resources = by_actor
            .into_iter()
            .map(|((actor, revision), log_records)| ResourceLogs {
                resource: Some(source.of_actor(actor, revision)),
                scope_logs: vec![ScopeLogs {
                    scope: Some(source.scope()),
                    log_records,
                    ..Default::default()
                }],
                ..Default::default()
            });
        Export::Logs(ExportLogsServiceRequest {
            resource_logs: resources.collect(),
        })
    }
}
