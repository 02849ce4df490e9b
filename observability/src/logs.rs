//! Log lines on stderr: text for people, or JSON for collectors. A line within a request has its id.
//!
//! Owns the two formats and the filter. Must not know what is logged.

pub mod queue;

use std::fmt;
use std::io::IsTerminal;
use std::sync::OnceLock;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::layer::Layer;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, Registry};

use crate::init::LogFormat;
use crate::metrics::Value;
use crate::trace::{current, service_name};
use crate::truncated;

/// The longest text of a field in [`Fields`], in bytes.
pub(crate) const FIELD_LEN_MAX: usize = 16 << 10;
/// Digits of a request's id on a terminal: enough for `weft trace` to find it.
const SHORT_ID_LEN: usize = 12;

/// The environment variable with the filter.
pub(crate) const FILTER_VAR: &str = "WEFT_LOG";

/// The base filter, which the directives in [`FILTER_VAR`] extend. The exporter's transports are silenced, because they
/// would log each export. Weft logs the state of its NATS connections itself. The spans of steps are traced, and are not part of log lines.
const FILTER_BASE: &str = "info,hyper=off,hyper_util=off,h2=off,tower=off,tonic=off,rustls=warn,async_nats=warn,opentelemetry=off,weft::step=off";

/// The targets of filters that stand for further crates. A later row takes precedence.
const PARTS: [(&str, &[&str]); 4] = [
    (
        "weft_host",
        &[
            "weft_control_plane",
            "weft_mesh",
            "weft_operations",
            "weft_ingress",
            "weft_runtime",
            "weft_engine",
            "weft_providers",
            "weft_os",
        ],
    ),
    ("weft_host::ingress", &["weft_ingress"]),
    ("weft_runtime", &["weft_engine", "weft_providers", "weft_os"]),
    ("weft_runtime::provider", &["weft_providers"]),
];

/// The most detailed level at which the lines of guests are logged, if the filter of this process says so.
static GUEST_LEVEL: OnceLock<Option<Level>> = OnceLock::new();

/// Notes the filter of this process. A directive for spans or fields, or without a level, may admit any line.
pub(crate) fn note_filter(directives: &str) {
    let text = format!("{FILTER_BASE},{}", directives.trim());
    let is_plain = !text.contains('[') && !text.split(',').any(|directive| directive.trim().ends_with('='));
    if let (true, Ok(targets)) = (is_plain, text.trim_end_matches(',').parse::<Targets>()) {
        let mut levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR].into_iter();
        GUEST_LEVEL.get_or_init(|| levels.find(|level| targets.would_enable("guest", level)));
    }
}

/// Whether the filter may admit a guest's line of this level.
pub fn shows_guest_level(level: Level) -> bool {
    GUEST_LEVEL
        .get()
        .is_none_or(|shown| shown.is_some_and(|shown| level <= shown))
}

/// The base filter with the operator's directives on top.
pub(crate) fn filter(directives: Option<&str>) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    match directives.map(str::trim) {
        None | Some("") => EnvFilter::builder().parse(FILTER_BASE),
        Some(directives) => {
            let copies = for_parts_of_host(directives);
            EnvFilter::builder().parse(format!("{FILTER_BASE},{copies}{directives}"))
        }
    }
}

/// Copies each directive for a target in [`PARTS`] to the crates that it stands for, so that an operator need not know which
/// crate logs a line. Explicit directives for those crates come later in the filter and take precedence.
fn for_parts_of_host(directives: &str) -> String {
    let copies = PARTS.iter().flat_map(|(target, crates)| {
        let rests = directives
            .split(',')
            .filter_map(move |directive| directive.trim().strip_prefix(target));
        let rests = rests.filter(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'));
        rests.flat_map(move |rest| crates.iter().map(move |name| format!("{name}{rest},")))
    });
    copies.collect()
}

/// The layer that writes the lines, without a filter.
pub(crate) fn layer<W>(format: LogFormat, writer: W) -> Box<dyn Layer<Registry> + Send + Sync>
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(writer);
    let is_terminal = std::io::stderr().is_terminal();
    match format {
        LogFormat::Text => {
            let style = if is_terminal { Style::Terminal } else { Style::Text };
            let layer = layer.with_ansi(is_terminal && std::env::var_os("NO_COLOR").is_none());
            layer.map_event_format(|format| WithIds(format, style)).boxed()
        }
        LogFormat::Json => layer
            .json()
            .with_span_list(false)
            .map_event_format(|format| WithIds(format, Style::Json))
            .boxed(),
    }
}

enum Style {
    Terminal,
    Text,
    Json,
}

/// Adds the ids of the current request to the lines of another format.
struct WithIds<F>(F, Style);

impl<F, S, N> FormatEvent<S, N> for WithIds<F>
where
    F: FormatEvent<S, N>,
    S: Subscriber + for<'l> LookupSpan<'l>,
    N: for<'w> FormatFields<'w> + 'static,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let Some(span) = current() else {
            return self.0.format_event(ctx, out, event);
        };
        let root = span.at.root;

        if matches!(self.1, Style::Terminal) && event.metadata().target() == "guest" {
            let mut fields = Fields::of(event);
            let level = event.metadata().level();
            let [actor, message] = ["actor", "message"]
                .map(|name| fields.take(name).map(|text| text.to_string()).unwrap_or_default());
            SystemTime.format_time(&mut out)?;
            return writeln!(
                out,
                " {level:>5} {} {:.SHORT_ID_LEN$}: {message}",
                service_name(&actor),
                root.to_string()
            );
        }

        let mut line = String::new();
        self.0.format_event(ctx, Writer::new(&mut line), event)?;
        let (Style::Json, Some(object)) = (&self.1, line.trim_end().strip_suffix('}')) else {
            return writeln!(out, "{} root_id={root}", line.trim_end());
        };

        write!(out, r#"{object},"root_id":"{root}""#)?;
        if let Some(fields) = fields_of_logger(event) {
            write!(out, r#","attributes":{fields}"#)?;
        }
        if span.is_sampled {
            write!(
                out,
                r#","trace_id":"{:032x}","span_id":"{:016x}""#,
                span.trace_id, span.at.span_id
            )?;
        }
        writeln!(out, "}}")
    }
}

/// The fields of a guest's logger, which an event carries as a string of JSON.
fn fields_of_logger(event: &Event<'_>) -> Option<serde_json::Value> {
    let mut json = None;
    if event.metadata().target() == "guest" {
        event.record(&mut LoggerFields(&mut json));
    }
    json
}

struct LoggerFields<'j>(&'j mut Option<serde_json::Value>);

impl Visit for LoggerFields<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "attributes" {
            *self.0 = serde_json::from_str(value).ok();
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

/// The fields of a line.
pub(crate) struct Fields(pub(crate) Vec<(&'static str, Value)>);

impl Fields {
    pub(crate) fn of(event: &Event<'_>) -> Self {
        let mut fields = Self(Vec::new());
        event.record(&mut fields);
        fields
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<Value> {
        let at = self.0.iter().position(|(key, _)| *key == name)?;
        Some(self.0.remove(at).1)
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0
            .push((field.name(), truncated(value, FIELD_LEN_MAX).as_str().into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.push((field.name(), value.into()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.push((field.name(), Value::Bool(value)));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
