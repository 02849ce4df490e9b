//! Measures the cost of exporting one span for each of 1,000 actors: with one exporter of `opentelemetry-otlp` for each
//! actor, and with Weft's sender. Run `cargo run --release -p weft-observability --example export_cost`.
//!
//! The receiver runs on the same thread, so each time includes the receiver's work. The exporters share one connection.
#![expect(clippy::print_stdout, reason = "the output is the purpose")]

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry::trace::{Tracer as _, TracerProvider as _};
use opentelemetry_otlp::WithTonicConfig as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use parking_lot::Mutex;
use tonic::transport::Channel;
use weft_observability::test_collector::TestCollector;
use weft_observability::trace::{Kind, Name};
use weft_observability::{LogFormat, Telemetry, TelemetryConfig};

const ACTORS: usize = 1_000;
const ROUNDS: usize = 9;

/// Keeps the spans that the SDK has created.
#[derive(Debug, Default, Clone)]
struct Kept(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Kept {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().extend(batch);
        Ok(())
    }
}

async fn with_exporters(collector: &TestCollector) -> Result<Duration, Box<dyn Error>> {
    let kept = Kept::default();
    let provider = SdkTracerProvider::builder()
        .with_simple_exporter(kept.clone())
        .build();
    drop(provider.tracer("weft").start("GET"));
    let batch = kept.0.lock().clone();
    let channel = Channel::from_shared(collector.endpoint())?.connect_lazy();
    let mut exporters = Vec::new();
    for actor in 0..ACTORS {
        let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic();
        let mut exporter = builder.with_channel(channel.clone()).build()?;
        exporter.set_resource(
            &Resource::builder()
                .with_service_name(format!("app/{actor}"))
                .build(),
        );
        exporters.push(exporter);
    }
    let started = Instant::now();
    for exporter in &exporters {
        exporter.export(batch.clone()).await?;
    }
    Ok(started.elapsed())
}

async fn with_sender(collector: &TestCollector) -> Result<Duration, Box<dyn Error>> {
    let config = TelemetryConfig {
        log_filter: "",
        service_version: "1",
        host_id: "host".to_owned(),
        lattice: "test".to_owned(),
        labels: Default::default(),
        log_format: LogFormat::Text,
        extra_layer: None,
    };
    let endpoint = collector.endpoint();
    let lookup = |name: &str| match name {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" => Some(endpoint.clone()),
        "OTEL_TRACES_SAMPLER" => Some("always_on".to_owned()),
        _ => None,
    };
    let (telemetry, _) = Telemetry::build_with(config, &lookup, std::io::stderr)?;
    for actor in 0..ACTORS {
        let (actor, name) = (format!("default/app/{actor}").into(), Name::Request("GET"));
        drop(
            telemetry
                .tracer()
                .start(None.into(), Kind::Server, &actor, name, Instant::now()),
        );
    }
    let started = Instant::now();
    telemetry.shutdown().await;
    Ok(started.elapsed())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        let collector = TestCollector::start().await?;
        times[0].push(with_exporters(&collector).await?);
        times[1].push(with_sender(&collector).await?);
        assert_eq!(collector.spans().len(), 2 * ACTORS);
    }
    for (name, mut times) in ["one exporter for each actor", "Weft's sender"]
        .into_iter()
        .zip(times)
    {
        times.sort();
        println!("{name}: {:.1?}", times[ROUNDS / 2]);
    }
    Ok(())
}
