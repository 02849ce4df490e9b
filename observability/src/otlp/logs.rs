//! Log lines in OTLP, with the trace and the service of the invocation that they come from.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use prost::Message as _;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::{Export, Item, Queue, Source, any_value, attributes, unix_nanos};
use crate::attributes::WEFT_ACTOR;
use crate::logs::Fields;
use crate::metrics::Value;
use crate::trace::current;

/// Queues each line that is logged.
pub(crate) struct LogLayer(pub(crate) Arc<Queue<Line>>);

pub(crate) struct Line {
    actor: Option<String>,
    record: LogRecord,
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        self.0.push(|| line(event));
    }
}

fn line(event: &Event<'_>) -> Line {
    let (mut fields, level) = (Fields::of(event), *event.metadata().level());
    let severity = match level {
        Level::ERROR => SeverityNumber::Error,
        Level::WARN => SeverityNumber::Warn,
        Level::INFO => SeverityNumber::Info,
        Level::DEBUG => SeverityNumber::Debug,
        Level::TRACE => SeverityNumber::Trace,
    };
    let now = unix_nanos(SystemTime::now());
    let mut record = LogRecord {
        time_unix_nano: now,
        observed_time_unix_nano: now,
        severity_number: severity.into(),
        severity_text: level.to_string(),
        body: fields.take("message").as_ref().map(any_value),
        ..Default::default()
    };
    if let Some(span) = current() {
        record.trace_id = span.trace_id.to_be_bytes().into();
        record.span_id = span.at.span_id.to_be_bytes().into();
        record.flags = span.is_sampled.into();
        fields.take("trace_id");
        fields
            .0
            .push(("root_id", span.at.root.to_string().as_str().into()));
    }
    let actor = fields.take("actor");
    fields.0.extend(actor.clone().map(|actor| (WEFT_ACTOR, actor)));
    fields
        .0
        .push(("target", Value::Static(event.metadata().target())));
    record.attributes = attributes(fields.0);
    Line {
        actor: actor.map(|actor| actor.to_string()),
        record,
    }
}

impl Item for Line {
    const SIGNAL: &str = "logs";
    const PROCESSOR: &str = "BLRP";

    fn bytes(&self) -> usize {
        self.record.encoded_len()
    }

    fn export(batch: &[Self], source: &Source) -> Export {
        let mut by_actor = BTreeMap::<_, Vec<LogRecord>>::new();
        for line in batch {
            by_actor
                .entry(line.actor.as_deref())
                .or_default()
                .push(line.record.clone());
        }
        let resources = by_actor.into_iter().map(|(actor, log_records)| ResourceLogs {
            resource: Some(source.resource(actor)),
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
