//! Reads the reports in which an SDK tells the host about a log record, an exception, a route, a span or a measurement.
//!
//! `docs/reference/reports.md` specifies the format. `bindings/stdio.rs` decides which lines of standard error are reports.

use serde::Deserialize;
use serde_json::{Map, Value};
use tracing::Level;
use weft_observability::metrics::DroppedWork;

use super::reported_telemetry::{MetricReport, SpanReport};
use super::{Invocation, LogLine};

/// One report. Unknown fields are ignored, because a later SDK may add some.
#[derive(Deserialize)]
struct Report {
    #[serde(default)]
    level: String,
    #[serde(default)]
    message: String,
    logger: Option<String>,
    /// Whether the message is left out if this actor has logged it before.
    #[serde(default)]
    once: bool,
    #[serde(default)]
    fields: Map<String, Value>,
    exception: Option<Exception>,
    route: Option<String>,
    span: Option<SpanReport>,
    metric: Option<MetricReport>,
    #[serde(rename = "start-up")]
    start_up: Option<StartUpReport>,
    dropped: Option<Dropped>,
}

/// The work that an SDK leaves when it ends an invocation.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Dropped {
    Timer,
    Task,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct StartUpReport {
    /// Why each invocation must run the start-up.
    repeat: Option<String>,
    #[serde(default)]
    shares_random_values: bool,
    /// Whether the invocation itself runs the start-up from now on.
    is_running: Option<bool>,
    /// How many of the secure random bytes have only seeded generators that each invocation seeds again.
    #[serde(default)]
    seed_bytes: u64,
}

#[derive(Deserialize)]
struct Exception {
    #[serde(rename = "type")]
    kind: String,
    message: String,
    /// The file and the line in the user's code.
    place: Option<String>,
    #[serde(default)]
    uncaught: bool,
}

impl Exception {
    /// The place comes before the message, because a long cause is truncated.
    fn describe(&self) -> String {
        let place = self.place.as_ref().map(|place| format!(" at {place}"));
        format!("{}{}: {}", self.kind, place.unwrap_or_default(), self.message)
    }
}

impl Invocation {
    fn note_exception(&self, exception: &Exception) {
        // These texts are truncated later, which could leave a part of a secret.
        let redacted =
            |text: &str| String::from_utf8_lossy(&self.start_up.redacted(text.as_bytes())).into_owned();

        self.causes
            .note_exception(&redacted(&exception.describe()), exception.uncaught);
        self.span.set_exception(&weft_observability::trace::Exception {
            kind: redacted(&exception.kind),
            message: redacted(&exception.message),
            is_uncaught: exception.uncaught,
            at: std::time::Instant::now(),
        });
    }

    /// Logs a report, and notes its other parts. Returns `false` if `line` is not a valid report.
    pub(crate) fn take_report(&self, line: &[u8]) -> bool {
        let Ok(report) = serde_json::from_slice::<Report>(line) else {
            return false;
        };

        if let Some(exception) = &report.exception {
            self.note_exception(exception);
        }

        let has_more = report.exception.is_some()
            || report.route.is_some()
            || report.span.is_some()
            || report.metric.is_some()
            || report.start_up.is_some()
            || report.dropped.is_some();

        if let Some(start_up) = &report.start_up {
            start_up
                .repeat
                .as_ref()
                .inspect(|reason| self.start_up.must_repeat(reason));
            if let Some(Err(write)) = start_up
                .is_running
                .map(|is_running| self.start_up.declare(is_running))
            {
                self.causes.note_exception(&write.to_string(), true);
            }
            if start_up.shares_random_values {
                self.start_up.share_random_values();
            }
            self.start_up.note_seed(start_up.seed_bytes);
        }

        match report.dropped {
            Some(Dropped::Timer) => {
                self.drop_work(DroppedWork::Timer, "its invocation ends before it is due")
            }
            Some(Dropped::Task) => self.drop_work(DroppedWork::Cut, "its invocation ends before it"),
            None => {}
        }

        if let Some(route) = &report.route {
            self.report_route(route);
        }
        if let Some(span) = report.span {
            self.take_span_report(span);
        }
        if let Some(metric) = report.metric {
            self.take_metric_report(metric);
        }

        let is_repeated = report.once && !self.actor.is_first_time(&report.message);
        if is_repeated || has_more && report.message.is_empty() {
            return true;
        }

        let level = report.level.parse().unwrap_or(Level::INFO);
        let mut attributes = (!report.fields.is_empty()).then(|| Value::Object(report.fields).to_string());
        // A secret can have several lines.
        let text = self.start_up.redacted(report.message.as_bytes());
        for message in String::from_utf8_lossy(&text).trim_end().split('\n') {
            self.log(LogLine {
                level,
                source: "log",
                context: report.logger.as_deref(),
                attributes: attributes.take().as_deref(),
                message: message.trim_end_matches('\r').as_bytes(),
            });
        }

        true
    }
}
