//! Export to the real OTLP receiver of the OpenTelemetry Collector.

use weft_servers::{Collector, Nats, Signal, eventually};

use crate::support::lattice::{Lattice, ORDER};
use crate::support::{Weft, get};

/// The number of items of `signal` that the host has counted with this outcome.
async fn items(host: &Weft, signal: &str, outcome: &str) -> Option<u64> {
    let series =
        format!("weft_telemetry_items_total{{weft_signal=\"{signal}\",weft_outcome=\"{outcome}\"}} ");
    let metrics = get(host.monitor, "/metrics").await;
    metrics
        .text()
        .lines()
        .find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

#[tokio::test]
#[ignore = "`cargo xtask faults --only signals` installs the receiver, and runs this test"]
async fn all_signals_arrive_over_both_protocols_with_and_without_gzip() {
    let collector = Collector::start();
    for (protocol, endpoint) in [("grpc", &collector.grpc), ("http/protobuf", &collector.http)] {
        for compression in ["none", "gzip"] {
            let env = [
                ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
                ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
                ("OTEL_EXPORTER_OTLP_COMPRESSION", compression),
                ("OTEL_TRACES_SAMPLER", "always_on"),
                ("OTEL_METRIC_EXPORT_INTERVAL", "1000"),
                ("OTEL_BSP_SCHEDULE_DELAY", "100"),
            ];
            let lattice = Lattice::on(Nats::start(""), 3, &[], &env).await;
            lattice.open_shop().await;
            assert_eq!(
                lattice.hosts[0].send("POST", "/api/orders", ORDER).await.status,
                201
            );
            for host in &lattice.hosts {
                for signal in ["traces", "logs", "metrics"] {
                    let what = format!("{signal} arrive over {protocol} with the compression {compression}");
                    eventually(&what, async || items(host, signal, "exported").await > Some(0)).await;
                    assert_eq!(items(host, signal, "dropped").await, Some(0), "{what}");
                }
            }
            // A host that stops exports all remaining items, and logs any failure.
            for mut host in lattice.hosts {
                host.signal(Signal::TERM);
                assert!(host.wait().success());
                assert!(!host.log().contains("failed to export"), "{}", host.log());
            }
        }
    }
}
