//! The settings of a host's log and traces.

use std::sync::Arc;

use serde_json::Value;
use weft_observability::test_collector::TestCollector;
use weft_servers::{Nats, eventually, when};

use crate::calls::http_client::EchoServer;
use crate::support::guests::{ECHO, FAULT, FETCH, LOGGER};
use crate::support::lattice::one;
use crate::support::{WAIT_MAX, Weft, assert_has, empty, request, send};

fn start(guests: &[&str], args: &[&str], env: &[(&str, &str)]) -> Weft {
    Weft::start_with(guests, args, env, Arc::new(tempfile::tempdir().unwrap()))
}

/// Whether the head that the guest `echo` has described belongs to a sampled trace.
fn is_sampled(head: &str) -> bool {
    let parent = head.lines().find(|line| line.starts_with("traceparent: "));
    parent.is_some_and(|line| line.ends_with(['1', '3']))
}

#[tokio::test]
async fn settings_decide_the_format_and_level_of_the_log_and_whether_spans_are_kept() {
    let usual = start(&[LOGGER], &[], &[]);
    let changed = start(
        &[LOGGER],
        &["--log-format=text"],
        &[("WEFT_LOG", "guest=trace"), ("WEFT_TRACE_SPANS", "0")],
    );
    for host in [&changed, &usual] {
        assert_eq!(host.get("/logging").await.status, 200);
        host.wait_for_log("a message of level critical").await;
    }

    // Tests start their hosts with `--output json`, which the log follows by default.
    let log = usual.log();
    let line = log.lines().find(|line| line.contains("level warn")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(line).unwrap()["level"], "WARN");
    assert!(!log.contains("level trace"), "{log}");

    let log = changed.log();
    assert_has(&log, r#"context="logger""#);
    for level in ["trace", "debug", "info", "warn", "error"] {
        assert_has(
            &log,
            &format!("{} guest: a message of level {level}", level.to_uppercase()),
        );
    }

    let traces = |host: &Weft| host.api("/v1/traces")["traces"].as_array().unwrap().len();
    eventually("the request has a trace", async || traces(&usual) == 1).await;
    assert_eq!(traces(&changed), 0);
}

#[tokio::test]
async fn outgoing_request_has_only_the_headers_of_the_selected_propagators() {
    const B3: &str = "1af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-1";

    let server = EchoServer::start().await;
    let url = format!("http://{}", server.address);

    for (env, expected) in [
        (None, [true, true, true, false]),
        (Some(("OTEL_PROPAGATORS", "b3")), [false, false, false, true]),
    ] {
        let host = start(&[FETCH], &["--allow-http", &url], env.as_slice());
        let head = request("GET", &format!("/?url={url}/"))
            .header(
                "traceparent",
                "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            )
            .header("tracestate", "shop=7")
            .header("baggage", "tenant=a")
            .header("b3", B3);
        let seen = send(host.http, head.body(empty()).unwrap()).await;

        let parts = ["traceparent: ", "tracestate: shop=7", "baggage: tenant=a", B3];
        assert_eq!(
            parts.map(|part| seen.text().contains(part)),
            expected,
            "{}",
            seen.text()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_the_sampler_skips_is_exported_if_it_is_slower_than_the_threshold() {
    let collector = TestCollector::start().await.unwrap();
    let endpoint = collector.endpoint();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
        ("OTEL_TRACES_SAMPLER", "traceidratio"),
        ("OTEL_TRACES_SAMPLER_ARG", "0"),
        ("WEFT_TRACE_SLOW_MS", "50"),
    ];
    let host = start(&[ECHO, FAULT], &[], &env);

    let seen = host.get("/echo/headers").await;
    assert!(seen.status == 200 && !is_sampled(seen.text()), "{seen:?}");

    assert_eq!(host.get("/fault/sleep?ms=100").await.status, 200);
    eventually("the slow request is exported", async || {
        when(collector.spans(), |spans| {
            spans
                .iter()
                .any(|span| span.name.starts_with("GET") && span.resource["service.name"] == "fault/fault")
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_span_names_the_lattice_the_host_and_its_place() {
    let collector = TestCollector::start().await.unwrap();
    let endpoint = collector.endpoint();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
        ("OTEL_RESOURCE_ATTRIBUTES", "team=web"),
    ];
    let flags = ["--controller", "--lattice=shop", "--label=region=eu,zone=a"];
    let nats = Nats::start("");
    let host = Weft::host_with(
        &nats.url(),
        "eu-1",
        &flags,
        &env,
        Arc::new(tempfile::tempdir().unwrap()),
    );

    let app = one("echo", ECHO);
    host.cli(&["deploy", &app.arg()]).await;
    eventually("a request is served and sampled", async || {
        when(host.get("/headers").await, |seen| is_sampled(seen.text()))
    })
    .await;

    let span = collector.wait_for_span("GET /", WAIT_MAX).await.unwrap();
    for (key, value) in [
        ("service.namespace", "shop"),
        ("service.instance.id", "eu-1"),
        ("cloud.region", "eu"),
        ("cloud.availability_zone", "a"),
        ("team", "web"),
    ] {
        assert_eq!(span.resource.get(key).map(String::as_str), Some(value), "{key}");
    }
}
