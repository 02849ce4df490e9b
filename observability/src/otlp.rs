//! Exports spans, log lines and metrics over OTLP.
//!
//! One task exports each signal. Recording never waits for these tasks. If a queue is full, the item is dropped and
//! counted.

mod client;
mod logs;
mod queue;
mod resource;
mod spans;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::client::{Client, Export};
pub(crate) use self::logs::LogLayer;
pub(crate) use self::queue::Queue;
use self::queue::{Item, QueueSettings};
pub(crate) use self::resource::Source;
use crate::InitError;
use crate::environment::Environment;
use crate::metrics::catalog::TELEMETRY_ITEMS;
use crate::metrics::snapshot::otlp_requests;
use crate::metrics::{HostMetrics, Value};

const METRICS_INTERVAL: Duration = Duration::from_secs(60);

/// The tasks that export. Dropping it stops them without a last export.
pub(crate) struct Exporters {
    source: Arc<Source>,
    metrics: HostMetrics,
    tasks: JoinSet<()>,
    stop: CancellationToken,
    /// Warnings about settings that are probably mistakes, to be logged at startup.
    pub(crate) hints: Vec<String>,
}

impl Exporters {
    pub(crate) fn new(source: Arc<Source>, metrics: HostMetrics) -> Self {
        Self {
            source,
            metrics,
            tasks: JoinSet::new(),
            stop: CancellationToken::new(),
            hints: Vec::new(),
        }
    }

    fn client(
        &mut self,
        signal: &'static str,
        environment: Environment<'_>,
    ) -> Result<Option<Client>, InitError> {
        let client = Client::of(signal, environment)?;
        self.hints.extend(client.as_ref().and_then(Client::hint));
        self.hints.dedup();
        Ok(client)
    }

    /// Starts to export spans or log lines, if they have a receiver.
    pub(crate) fn start_queue<T: Item>(
        &mut self,
        environment: Environment<'_>,
    ) -> Result<Option<Arc<Queue<T>>>, InitError> {
        let Some(client) = self.client(T::SIGNAL, environment)? else {
            return Ok(None);
        };
        let queue = Queue::new(QueueSettings::read(T::PROCESSOR, environment)?);
        self.tasks.spawn(
            queue
                .clone()
                .export(client, self.source.clone(), self.stop.clone()),
        );
        let counted = queue.clone();
        self.metrics.observe(move |readings| {
            for (outcome, count) in counted.counts() {
                readings.add(&TELEMETRY_ITEMS, [T::SIGNAL, outcome], count);
            }
        });
        Ok(Some(queue))
    }

    /// Starts to export metrics, if they have a receiver. A failed export is not repeated: the next one includes its
    /// numbers.
    pub(crate) fn start_metrics(&mut self, environment: Environment<'_>) -> Result<(), InitError> {
        let Some(mut client) = self.client("metrics", environment)? else {
            return Ok(());
        };
        let temporality = environment.get("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE");
        if let Some(other) = temporality.filter(|variable| !variable.is("cumulative")) {
            return Err(other.expected("cumulative"));
        }
        let interval = environment.millis("OTEL_METRIC_EXPORT_INTERVAL", METRICS_INTERVAL)?;
        let (metrics, source, stop) = (self.metrics.clone(), self.source.clone(), self.stop.clone());
        self.tasks.spawn(async move {
            let mut previous = SystemTime::UNIX_EPOCH;
            loop {
                let is_last = stop
                    .run_until_cancelled(tokio::time::sleep(interval))
                    .await
                    .is_none();
                let (metrics, source, now) = (metrics.clone(), source.clone(), SystemTime::now());
                // Reading thousands of series takes milliseconds, which would delay the requests on this thread.
                let read = tokio::task::spawn_blocking(move || {
                    let mut requests = otlp_requests(metrics.snapshot(), &source, previous..now);
                    requests.extend(
                        metrics
                            .guest_series()
                            .into_iter()
                            .map(|series| series.into_otlp(&source, now)),
                    );
                    requests
                });
                for request in read.await.unwrap_or_default() {
                    if client.send(Export::Metrics(request)).await.is_err() {
                        break;
                    }
                }
                previous = now;
                if is_last {
                    return;
                }
            }
        });
        Ok(())
    }

    /// Exports what is left, and stops.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

pub(crate) fn attributes<'k>(pairs: impl IntoIterator<Item = (&'k str, Value)>) -> Vec<KeyValue> {
    let pair = |(key, value): (&str, Value)| KeyValue {
        key: key.to_owned(),
        value: Some(any_value(&value)),
        ..Default::default()
    };
    pairs.into_iter().map(pair).collect()
}

fn any_value(value: &Value) -> AnyValue {
    let value = match value {
        Value::Int(number) => any_value::Value::IntValue(*number),
        Value::Bool(truth) => any_value::Value::BoolValue(*truth),
        text => any_value::Value::StringValue(text.to_string()),
    };
    AnyValue { value: Some(value) }
}

pub(crate) fn unix_nanos(time: SystemTime) -> u64 {
    crate::metrics::nanos(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
