//! The last lines of the log, for `weft logs`.
//!
//! Owns a bounded buffer of structured lines, which a tracing layer fills, and its followers. Older lines are wherever
//! stderr goes; this is for operators who query a running host.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::sync::broadcast;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use weft_observability::logs::queue::{AppKey, current_app};
use weft_observability::trace::{Current, current};

/// The target of the lines that the processes of providers write.
pub const PROCESS_OUTPUT: &str = "weft_providers::process::output";

/// Bytes of buffered lines.
const BUFFER_BYTES_MAX: usize = 4 << 20;
/// Lines that a follower may lag behind before it misses some.
const FOLLOWER_LAG_MAX: usize = 1_024;

/// The last lines of the log. Cheap to clone.
#[derive(Clone)]
pub struct LogBuffer(Arc<Shared>);

struct Shared {
    buffer: Mutex<Buffer>,
    followers: broadcast::Sender<LogRecord>,
}

#[derive(Default)]
struct Buffer {
    /// The lines of each app, and the host's lines.
    writers: HashMap<Option<AppKey>, Written>,
    bytes: usize,
    count: u64,
}

#[derive(Default)]
struct Written {
    /// The lines with their numbers among all lines.
    lines: VecDeque<(u64, LogRecord)>,
    bytes: usize,
}

impl Buffer {
    /// Drops the oldest line of the largest writer. The host keeps up to half of the buffer in any case.
    fn drop_one(&mut self) -> Option<()> {
        let writers = self.writers.iter_mut();
        let writers = writers.filter(|(app, written)| app.is_some() || written.bytes > BUFFER_BYTES_MAX / 2);
        let (&app, largest) = writers.max_by_key(|(_, written)| written.bytes)?;
        let len = largest.lines.pop_front()?.1.json.len();
        largest.bytes -= len;
        self.bytes -= len;
        if largest.lines.is_empty() {
            self.writers.remove(&app);
        }
        Some(())
    }
}

/// One line.
#[derive(Clone, Debug)]
pub(crate) struct LogRecord {
    /// The actor it is about, if it is about one.
    pub actor: Option<Arc<str>>,
    /// The provider that it is about.
    pub provider: Option<Arc<str>>,
    /// Whether it is the output of that provider's process, or reports the start or the end of the process.
    pub is_about_process: bool,
    /// When it was logged.
    pub at: jiff::Timestamp,
    /// Its severity.
    pub level: tracing::Level,
    /// The span that it was logged in.
    pub span: Option<Current>,
    /// The line as a JSON object, without a line break.
    pub json: Arc<str>,
}

impl Default for LogBuffer {
    fn default() -> Self {
        let followers = broadcast::Sender::new(FOLLOWER_LAG_MAX);
        Self(Arc::new(Shared {
            buffer: Mutex::default(),
            followers,
        }))
    }
}

impl LogBuffer {
    /// The layer that fills the buffer.
    pub fn layer(&self) -> LogLayer {
        LogLayer(self.clone())
    }

    /// The buffered lines, oldest first, and a receiver for later ones: no line is in both, and none is missed.
    pub(crate) fn follow(&self) -> (Vec<LogRecord>, broadcast::Receiver<LogRecord>) {
        let buffer = self.0.buffer.lock();
        let mut lines = Vec::from_iter(
            buffer
                .writers
                .values()
                .flat_map(|written| written.lines.iter().cloned()),
        );
        let followed = self.0.followers.subscribe();
        drop(buffer);
        lines.sort_by_key(|(number, _)| *number);
        (lines.into_iter().map(|(_, line)| line).collect(), followed)
    }

    fn push(&self, record: LogRecord) {
        let mut buffer = self.0.buffer.lock();
        buffer.bytes += record.json.len();
        buffer.count += 1;
        let line = (buffer.count, record.clone());
        let written = buffer.writers.entry(current_app()).or_default();
        written.bytes += record.json.len();
        written.lines.push_back(line);
        while buffer.bytes > BUFFER_BYTES_MAX && buffer.drop_one().is_some() {}
        // Sent under the lock, so that `follow` returns each line once. This fails if there are no followers.
        let _ = self.0.followers.send(record);
    }
}

/// Fills a [`LogBuffer`].
pub struct LogLayer(LogBuffer);

impl<S: Subscriber> Layer<S> for LogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        let at = jiff::Timestamp::now();
        fields.0.insert("timestamp".to_owned(), at.to_string().into());
        fields
            .0
            .insert("level".to_owned(), event.metadata().level().as_str().into());
        fields
            .0
            .insert("target".to_owned(), event.metadata().target().into());
        event.record(&mut fields);
        let span = current();
        fields
            .0
            .extend(span.map(|span| ("root_id".to_owned(), span.at.root.to_string().into())));
        let actor = fields.0.get("actor").and_then(Value::as_str).map(Arc::from);
        self.0.push(LogRecord {
            actor,
            provider: fields.0.get("provider").and_then(Value::as_str).map(Arc::from),
            is_about_process: [weft_control_plane::command::LOG_TARGET, PROCESS_OUTPUT]
                .iter()
                .any(|target| event.metadata().target().starts_with(target)),
            at,
            level: *event.metadata().level(),
            span,
            json: Value::Object(fields.0).to_string().into(),
        });
    }
}

#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    fn put(&mut self, field: &Field, value: impl Into<Value>) {
        // The field `returned` is what an actor returned. That is a payload, so it goes only to the host's own log.
        if field.name() != "returned" {
            self.0.insert(field.name().to_owned(), value.into());
        }
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        // The fields of a guest's log record arrive as JSON, and keep their types.
        let object = (field.name() == "attributes").then(|| serde_json::from_str(value).ok());
        self.put(
            field,
            object.flatten().map_or_else(|| value.into(), Value::Object),
        );
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn logged(buffer: &LogBuffer, lines: usize) {
        let subscriber = tracing_subscriber::registry().with(buffer.layer());
        tracing::subscriber::with_default(subscriber, || {
            for line in 0..lines {
                tracing::info!(target: "guest", actor = "default/a/a", line, "{}", "x".repeat(1_000));
            }
        });
    }

    #[test]
    fn keeps_the_newest_lines_within_its_bound() {
        let buffer = LogBuffer::default();
        logged(&buffer, 10_000);
        let (kept, _) = buffer.follow();
        assert!(kept.iter().map(|record| record.json.len()).sum::<usize>() <= BUFFER_BYTES_MAX);
        let last: Value = serde_json::from_str(&kept.last().unwrap().json).unwrap();
        assert_eq!(last["line"], 9_999);
        assert_eq!(kept.last().unwrap().actor.as_deref(), Some("default/a/a"));
    }

    #[test]
    fn a_follower_gets_each_line_once() {
        let buffer = LogBuffer::default();
        logged(&buffer, 3);
        let (kept, mut next) = buffer.follow();
        logged(&buffer, 2);
        assert_eq!(kept.len(), 3);
        assert!(next.try_recv().is_ok() && next.try_recv().is_ok() && next.try_recv().is_err());
    }
}
