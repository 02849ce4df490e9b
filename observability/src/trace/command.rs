//! The trace of a command such as `weft deploy`, which the hosts continue.

use std::time::{Duration, SystemTime};

use opentelemetry::InstrumentationScope;
use opentelemetry::trace::{SpanKind, Status, TraceContextExt as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanData;

use super::Position;
use crate::environment::Environment;
use crate::{TraceContext, otlp};

/// The longest time for which the export of its span delays the end of a command.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The parent in a `traceparent` that only names the trace. A host makes the span of such a request a root.
pub(super) const NO_PARENT: u64 = u64::MAX;

/// The span of a command that is running.
#[derive(Debug)]
pub struct CommandSpan {
    name: String,
    context: TraceContext,
    parent_id: u64,
    started: SystemTime,
}

impl CommandSpan {
    /// Starts a trace, or continues the trace in the environment variable `TRACEPARENT`, which CI systems set.
    pub fn start(name: String) -> Self {
        let parent = std::env::var("TRACEPARENT").ok();
        let parent = parent.and_then(|text| TraceContext::parse(text.trim().as_bytes()));
        let at = Position::root();
        let trace_id = parent.as_ref().map_or(at.root.0, |parent| parent.trace_id);

        // Hosts must not refer to a span that nobody exports.
        let span_id = if otlp::exports_spans(Environment(&|name| std::env::var(name).ok())) {
            at.span_id
        } else {
            parent.as_ref().map_or(NO_PARENT, |parent| parent.span_id)
        };
        Self {
            name,
            context: TraceContext::new(trace_id, span_id, true),
            parent_id: parent.map_or(0, |parent| parent.span_id),
            started: SystemTime::now(),
        }
    }

    /// The context to send with the command's requests.
    pub fn context(&self) -> &TraceContext {
        &self.context
    }

    /// The time since the command started.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed().unwrap_or_default()
    }

    /// Exports the span if the command's environment names an OTLP receiver. A failure to export is ignored, because
    /// it does not affect the result of the command.
    pub async fn export(&self, has_failed: bool) {
        let span = SpanData {
            span_context: self.context.to_sdk().span().span_context().clone(),
            parent_span_id: self.parent_id.into(),
            parent_span_is_remote: self.parent_id != 0,
            span_kind: SpanKind::Client,
            name: self.name.clone().into(),
            start_time: self.started,
            end_time: SystemTime::now(),
            attributes: Vec::new(),
            dropped_attributes_count: 0,
            events: Default::default(),
            links: Default::default(),
            status: if has_failed {
                Status::error("the command failed")
            } else {
                Status::Unset
            },
            instrumentation_scope: InstrumentationScope::builder("weft").build(),
        };
        let resource = Resource::builder_empty().with_service_name("weft-cli").build();
        let exported = otlp::export_once(span, &resource, Environment(&|name| std::env::var(name).ok()));
        let _ = tokio::time::timeout(EXPORT_TIMEOUT, exported).await;
    }
}
