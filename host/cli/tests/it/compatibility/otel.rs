//! A guest's own spans, metrics and logs.

use weft_observability::test_collector::TestCollector;
use weft_servers::eventually;

use super::ask;
use crate::support::guests::TRACED;
use crate::support::{WAIT_MAX, Weft, assert_has, get, guest};

#[tokio::test]
async fn guests_telemetry_joins_that_of_the_host_within_bounds() {
    let collector = TestCollector::start().await.unwrap();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint()),
        ("OTEL_TRACES_SAMPLER", "always_on"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "200"),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
    ];
    let weft = Weft::up(&[guest(TRACED)], &[], &env, tempfile::tempdir().unwrap().into());
    let trace = ask(&weft, "/", "").await;
    let span = async |name| collector.wait_for_span(name, WAIT_MAX).await.unwrap();
    let request = span("POST /").await;
    let own = span("load basket").await;
    let operation = span("get traced/key-value").await;
    assert_eq!(
        (own.parent_span_id, operation.parent_span_id),
        (Some(request.span_id), Some(own.span_id))
    );
    assert_eq!(
        (
            format!("{:032x}", own.trace_id),
            own.attributes["shop.region"].as_str()
        ),
        (trace.clone(), "north")
    );
    assert_has(&own.raw, "cache missed");
    assert_has(&weft.cli(&["trace", &trace]).await, "load basket");
    eventually("the record is logged", async || {
        weft.log().lines().any(|line| {
            line.contains(r#""message":"basket is empty""#)
                && line.contains("shop.region")
                && line.contains("north")
                && line.contains(&trace)
        })
    })
    .await;

    ask(&weft, "/?spans=300", "").await;
    let metrics = get(weft.monitor, "/metrics")
        .await
        .text()
        .replace(r#"weft_actor="default/traced/traced""#, "A");
    for series in [
        r#"guest_orders_total{A,shop_region="north"} 6"#,
        r#"guest_basket_size_bucket{A,le="0.5"} 2"#,
        "guest_basket_size_count{A} 6",
        r#"weft_guest_spans_total{weft_outcome="dropped",A} 44"#,
    ] {
        assert_has(&metrics, series);
    }
    assert!(collector.wait_for_metric("guest.orders", WAIT_MAX).await);
}
