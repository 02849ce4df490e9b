//! Tests OTLP exports from the receiver's side.

use std::time::{Duration, Instant};

use http::HeaderValue;
use weft_observability::init::TextFormat;
use weft_observability::metrics::{
    CacheResult, CallPath, CompileOutcome, DiscardReason, Eviction, MessageOutcome, ObjectBytes, Operation,
    OperationOutcome, ShedReason, catalog, names,
};
use weft_observability::metrics::{
    DatabaseRecord, EndpointRecord, HttpClientRecord, HttpRequest, StatementRecord,
};
use weft_observability::stats::Handover;
use weft_observability::test_collector::{SpanKind, TestCollector};
use weft_observability::trace::{InvocationId, Kind, Name, Statement};
use weft_observability::{InvocationRecord, LogFormat, Outcome, TraceContext};

use crate::{request, start};

const WAIT_MAX: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn span_continues_the_incoming_trace_and_passes_it_on() {
    let collector = TestCollector::start().await.unwrap();
    let endpoint = collector.endpoint();
    let (telemetry, ..) = start(
        &[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &endpoint)],
        LogFormat::Text,
    )
    .unwrap();
    let came_in = TraceContext {
        state: Some(HeaderValue::from_static("a=1,b=2")),
        ..TraceContext::root(true)
    };
    assert!(!request(&telemetry, Some(TraceContext::root(false))).is_sampled());
    let span = request(&telemetry, Some(came_in.clone()));
    let goes_on = span.context().unwrap();
    drop(span.child(
        Kind::Server,
        &"team/shop/pricing".into(),
        &Name::Event("call".into()),
        Instant::now(),
    ));
    drop(span);
    telemetry.shutdown().await;

    let server = collector.wait_for_span("GET", WAIT_MAX).await.unwrap();
    assert_eq!(server.kind, SpanKind::Server);
    assert_eq!(
        (server.trace_id, server.parent_span_id),
        (came_in.trace_id, Some(came_in.span_id))
    );
    assert_eq!(server.attributes["weft.actor"], "default/hello/hello");
    assert_eq!(
        goes_on,
        TraceContext {
            span_id: server.span_id,
            ..came_in
        }
    );
    let call = collector.wait_for_span("call", WAIT_MAX).await.unwrap();
    assert_eq!(
        (call.trace_id, call.parent_span_id),
        (server.trace_id, Some(server.span_id))
    );
    assert_eq!(collector.spans().len(), 2);
    assert_eq!(call.resource["service.name"], "team/shop/pricing");
    assert!(server.raw.contains("a=1,b=2"));
    let resource = server.resource;
    assert_eq!(resource["service.name"], "hello/hello");
    assert_eq!(resource["service.version"], "7");
    assert_eq!(resource["weft.version"], "1.2.3");
    assert_eq!(resource["service.instance.id"], "host-1");
    assert_eq!(resource["service.namespace"], "test");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_arrives_and_the_last_numbers_are_sent_at_shutdown() {
    let collector = TestCollector::start().await.unwrap();
    let endpoint = collector.endpoint();
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_TRACES_EXPORTER", "none"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "50"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Basic%20abc"),
    ];
    let (telemetry, _dispatch, _) = start(&variables, LogFormat::Text).unwrap();
    let metrics = telemetry.metrics().clone();
    let actor = metrics.actor("default/hello/hello");
    metrics.observe(|readings| readings.add(&catalog::POOL_SLOTS, ["live"], 2));
    metrics.component_compiled(CompileOutcome::Ok, Duration::from_secs(1));
    metrics.component_loaded(Duration::from_millis(1));
    metrics.component_load(true);
    metrics.component_evicted(Eviction::Idle);
    metrics.artifact_dropped();
    metrics.artifact_cache(CacheResult::Miss);
    metrics.request_rejected("no-route");
    metrics.reconciled(true, Duration::from_millis(1));
    metrics.committed(true, Duration::from_millis(1));
    assert!(collector.wait_for_metric("weft.pool.slots", WAIT_MAX).await);

    let time = Duration::from_micros(700);
    let record = InvocationRecord {
        outcome: Outcome::Trap,
        queue: time,
        start: Some(time),
        cpu: time,
        total: time.into(),
        peak_memory: Some(1 << 17),
    };
    actor.record(&record);
    actor.record_http(HttpRequest::new(&http::Method::GET, false), 500, time);
    actor.shed(ShedReason::PoolFull);
    actor.call(CallPath::Local, Outcome::Ok);
    actor.record_distance(
        "default/shop/db",
        CallPath::Far,
        false,
        Duration::from_millis(80).into(),
    );
    actor.count_dropped_values(1);
    actor.instance_reused();
    actor.instance_restored();
    actor.instance_discarded(DiscardReason::Grown);
    actor.reuse_refused(DiscardReason::Handles);
    actor.work_dropped(weft_observability::metrics::DroppedWork::Timer);
    for dropped in [false, true] {
        actor.guest_span(dropped);
        actor.guest_point(dropped);
    }
    actor.record_route(
        ["", "/"],
        HttpRequest::new(&http::Method::GET, false),
        200,
        time.into(),
    );
    actor.record_call("default/hello/other", false, time.into());
    actor.record_server(
        "example.com:443",
        weft_observability::metrics::RequestResult::Good,
        time.into(),
    );
    metrics.synced(time);
    actor.messages(1, MessageOutcome::Handled);
    actor.changes(1, MessageOutcome::Handled);
    actor.object_bytes(ObjectBytes::Read, 64);
    actor.operation(Operation::KeyValueGet, OperationOutcome::Ok, time);
    let details = actor.details().unwrap();
    let root = InvocationId(1);
    let ended = Instant::now();
    details.record_endpoint(&EndpointRecord {
        name: "GET /",
        root,
        ended,
        result: weft_observability::metrics::RequestResult::Good,
        total: time.into(),
        queue: time,
        waits: &[],
    });
    let request = HttpClientRecord {
        method: "GET",
        address: "example.com",
        port: 443,
        status: Some(200),
        error_type: None,
    };
    details.record_http_client(&request, ended, time.into());
    let query = DatabaseRecord {
        system: "sqlite",
        namespace: None,
        operation: "SELECT",
        summary: None,
        address: None,
        port: None,
        status: None,
        error_type: None,
    };
    details.record_database(&query, ended, time.into());
    let statement = &Statement {
        summary: Some("SELECT a".into()),
        ..Statement::default()
    };
    details.record_statement(&StatementRecord {
        statement,
        root,
        ended,
        has_failed: false,
        duration: time.into(),
        count: 1,
    });
    // These callees exceed the limit of the list.
    (0..100).for_each(|callee| details.record_handover(Handover::Job, &callee.to_string(), false, time));
    telemetry.shutdown().await;

    let missing: Vec<_> = names()
        .filter(|name| !collector.metric_names().contains(*name))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
    let duration = format!("{:?}", collector.metric("weft.invocation.duration").unwrap());
    for part in [
        "\"trap\"",
        "\"default/hello/hello\"",
        "count: 1",
        "sum: Some(0.0007)",
        "explicit_bounds: [5e-5, 0.0001,",
    ] {
        assert!(duration.contains(part), "{part} is not in {duration}");
    }
}

#[tokio::test]
async fn shutdown_ends_within_its_limit_if_the_collector_never_answers() {
    // The kernel accepts connections for the listener, but nothing responds.
    let silent = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let endpoint = format!("http://{}", silent.local_addr().unwrap());
    let (telemetry, dispatch, lines) =
        start(&[("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint)], LogFormat::Text).unwrap();
    drop(request(&telemetry, None));
    let _logs = tracing::dispatcher::set_default(&dispatch);
    // From here on, the clock jumps to the next timer whenever the runtime is idle.
    tokio::time::pause();
    let begun = tokio::time::Instant::now();
    telemetry.shutdown().await;
    let waited = begun.elapsed();
    assert!(waited < Duration::from_secs(7), "{waited:?}");
    assert!(lines.text().contains("the last spans"), "{}", lines.text());
}

#[tokio::test]
async fn operators_name_of_the_service_wins() {
    for named in [
        ("OTEL_SERVICE_NAME", "the shop"),
        ("OTEL_RESOURCE_ATTRIBUTES", "a=b, service.name=the%20shop"),
    ] {
        let collector = TestCollector::start().await.unwrap();
        let (telemetry, ..) = start(
            &[("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.endpoint()), named],
            LogFormat::Text,
        )
        .unwrap();
        drop(request(&telemetry, None));
        telemetry.shutdown().await;
        assert_eq!(collector.spans()[0].resource["service.name"], "the shop");
    }
}

#[tokio::test]
async fn exemplars_name_only_traces_that_are_exported_and_each_span_is_exported_once() {
    for (is_sampled, status, is_exported) in [
        (true, 200, true),
        (true, 500, true),
        (false, 500, true),
        (false, 200, false),
    ] {
        let collector = TestCollector::start().await.unwrap();
        let (telemetry, ..) = start(
            &[("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.endpoint())],
            LogFormat::Text,
        )
        .unwrap();
        let actor = telemetry.metrics().actor("default/hello/hello");
        let parent = TraceContext::root(is_sampled);
        let timing = request(&telemetry, Some(parent.clone())).respond(status, Instant::now());
        actor.record_http(HttpRequest::new(&http::Method::GET, false), status, timing);
        let exemplar = format!(" 1 # {{trace_id=\"{:032x}\"", parent.trace_id);
        assert_eq!(
            telemetry
                .scraper()
                .render(TextFormat::OpenMetrics)
                .contains(&exemplar),
            is_exported
        );
        assert!(!telemetry.prometheus_text().contains("trace_id"));
        telemetry.shutdown().await;
        let metric = format!("{:?}", collector.metric("http.server.request.duration").unwrap());
        assert_eq!(
            metric.contains(&format!("{:?}", parent.trace_id.to_be_bytes())),
            is_exported
        );
        assert_eq!(collector.spans().len(), usize::from(is_exported));
    }
}

mod slow {
    use super::*;

    /// A gRPC receiver accepts 4 MiB per message. Metrics are cumulative, so if one export were too large, every later
    /// export would be too.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_metrics_of_a_thousand_actors_are_sent_in_parts_that_a_receiver_takes() {
        let collector = TestCollector::start().await.unwrap();
        let endpoint = collector.endpoint();
        let (telemetry, _dispatch, _) = start(
            &[("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", &endpoint)],
            LogFormat::Text,
        )
        .unwrap();
        let actors: Vec<_> = (0..1_000)
            .map(|n| {
                telemetry.metrics().actor(&format!(
                    "a-namespace-of-some-length/an-app-of-some-length/actor-{n}"
                ))
            })
            .collect();
        for actor in &actors {
            for status in [200, 404, 500] {
                actor.record_http(
                    HttpRequest::new(&http::Method::GET, false),
                    status,
                    Duration::from_millis(1),
                );
            }
            for outcome in Outcome::ALL {
                let queue = Duration::ZERO;
                let cpu = Duration::ZERO;
                let total = Duration::from_millis(1);
                actor.record(&InvocationRecord {
                    outcome,
                    queue,
                    start: Some(cpu),
                    cpu,
                    total: total.into(),
                    peak_memory: Some(1),
                });
            }
        }
        telemetry.shutdown().await;
        assert!(
            collector.wait_for_metric("weft.tls.reload", WAIT_MAX).await,
            "the last metric came"
        );
    }
}
