use super::super::HostMetrics;
use super::super::http_series::HTTP_SERIES_PER_ACTOR_MAX;
use super::super::text::prometheus_text;
use super::*;
use crate::attributes::*;
use crate::metrics::NO_STATUS;
use crate::metrics::snapshot::{PointValue, Value};

fn alone(name: &str) -> ActorMetrics {
    ActorMetrics::new(Some(name), Arc::default())
}

/// An invocation that had an instance.
pub(in crate::metrics) fn invocation(outcome: Outcome) -> InvocationRecord {
    InvocationRecord {
        outcome,
        queue: Duration::from_micros(3),
        start: Some(Duration::from_micros(20)),
        cpu: Duration::from_micros(40),
        total: Duration::from_micros(100).into(),
        peak_memory: Some(1 << 20),
    }
}

#[test]
fn number_of_series_a_guest_can_create_is_limited() {
    let metrics = HostMetrics::default();
    let actor = metrics.actor("default/wild/wild");
    for status in 100..=999 {
        actor.record_http(
            HttpRequest::new(&http::Method::POST, false),
            status,
            Duration::from_millis(1),
        );
    }
    let points = actor.http_points();
    assert_eq!(points.len(), HTTP_SERIES_PER_ACTOR_MAX + 1);
    let total: u64 = points
        .iter()
        .map(|point| match &point.value {
            PointValue::Histogram(histogram) => histogram.count(),
            PointValue::Number(_) => panic!("a number"),
        })
        .sum();
    assert_eq!(total, 900, "pairs beyond the limit are counted in the overflow");
    let overflow = points.last().unwrap();
    assert!(
        overflow
            .attributes
            .contains(&(OTEL_METRIC_OVERFLOW, Value::Bool(true)))
    );
}

#[test]
fn requests_keep_their_status_when_too_many_have_routes() {
    let metrics = HostMetrics::default();
    let actor = metrics.actor("default/wide/wide");
    for number in 0..40 {
        for status in [200, 503, NO_STATUS] {
            let request = HttpRequest::new(&http::Method::PUT, true);
            actor.record_route(
                ["", &format!("/{number}")],
                request,
                status,
                Duration::ZERO.into(),
            );
        }
    }
    let text = super::super::text::prometheus_text(&metrics.snapshot(), &[]);
    let count = |part: &str| -> u64 {
        let lines = text
            .lines()
            .filter(|line| line.starts_with("http_server_request_duration_seconds_count"));
        let counts = lines
            .filter(|line| line.contains(part))
            .map(|line| line.rsplit(' ').next().unwrap());
        counts.map(|count| count.parse::<u64>().unwrap()).sum()
    };
    let parts = [
        r#"scheme="https""#,
        r#"route="/1""#,
        r#"code="200""#,
        r#"type="503""#,
        r#"type="cancelled""#,
    ];
    assert_eq!(parts.map(count), [120, 3, 40, 40, 40]);
}

#[test]
fn unknown_http_methods_share_one_series() {
    let actor = alone("default/hello/hello");
    for method in ["BREW", "PROPFIND", "get"] {
        actor.record_http(
            HttpRequest::new(&http::Method::from_bytes(method.as_bytes()).unwrap(), false),
            200,
            Duration::ZERO,
        );
    }
    let points = actor.http_points();
    assert_eq!(points.len(), 1);
    assert!(
        points[0]
            .attributes
            .contains(&(HTTP_REQUEST_METHOD, Value::Static(HTTP_METHOD_OTHER)))
    );
}

#[test]
fn concurrent_threads_create_each_series_once() {
    let actor = alone("default/hello/hello");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for round in 0..1_000 {
                    actor.record_http(
                        HttpRequest::new(&http::Method::GET, false),
                        200 + round % 50,
                        Duration::ZERO,
                    );
                }
            });
        }
    });
    let points = actor.http_points();
    assert_eq!(points.len(), 50);
    for point in points {
        let PointValue::Histogram(histogram) = point.value else {
            panic!("a number")
        };
        assert_eq!(histogram.count(), 80);
    }
}

#[test]
fn refused_invocation_records_no_instance_metrics() {
    let actor = alone("default/hello/hello");
    actor.record(&InvocationRecord {
        start: None,
        peak_memory: None,
        ..invocation(Outcome::Overloaded)
    });
    let own = actor.own().unwrap();
    assert_eq!(own.queue_duration.value().unwrap().count(), 1);
    assert_eq!(
        own.duration[Outcome::Overloaded as usize]
            .value()
            .unwrap()
            .count(),
        1
    );
    for histogram in [&own.start_duration, &own.cpu_time, &own.memory_peak] {
        assert_eq!(histogram.value(), None);
    }
}

/// Histograms of 4,096 actors would be 50 MB of text, which takes seconds to render.
#[test]
fn actors_over_the_limit_have_own_counters_and_shared_histograms() {
    let metrics = HostMetrics::default();
    let name = |n| format!("default/many/{n}");
    let mut actors: Vec<_> = (0..=MEASURED_ACTORS_MAX)
        .map(|n| metrics.actor(&name(n)))
        .collect();
    for actor in &actors {
        actor.record(&invocation(Outcome::Ok));
        actor.record_http(HttpRequest::new(&http::Method::GET, false), 200, Duration::ZERO);
    }
    let counts = |actor: &str| {
        format!("weft_invocation_count_total{{weft_outcome=\"ok\",weft_actor=\"{actor}\"}} 1\n")
    };
    let measures = |of: &str| format!("weft_invocation_cpu_time_seconds_count{{{of}}} 1\n");
    let text = prometheus_text(&metrics.snapshot(), &[]);
    let last = name(MEASURED_ACTORS_MAX - 1);
    let beyond = name(MEASURED_ACTORS_MAX);
    assert!(text.contains(&counts(&last)) && text.contains(&counts(&beyond)));
    assert!(text.contains(&measures(&format!("weft_actor=\"{last}\""))));
    assert!(
        text.contains(&measures("otel_metric_overflow=\"true\"")),
        "{text}"
    );
    assert_eq!(
        text.lines()
            .filter(|line| line.contains(&format!("\"{beyond}\"")))
            .count(),
        // `weft.http.results` adds the last two series.
        Outcome::ALL.len() + CallResult::ALL.len() + 2
    );

    // Dropping an actor frees its histograms for the next actor that is called for the first time.
    actors.remove(0);
    let next = metrics.actor(&name(MEASURED_ACTORS_MAX + 1));
    next.record(&invocation(Outcome::Ok));
    assert!(next.own().is_some());
}

#[test]
fn calls_are_counted_by_path_and_outcome() {
    let metrics = HostMetrics::default();
    let actor = metrics.actor("default/shop/storefront");
    assert!(actor.call_points().is_empty());
    actor.call(CallPath::Local, Outcome::Ok);
    actor.call(CallPath::Local, Outcome::Ok);
    actor.call(CallPath::Local, Outcome::Denied);
    let text = prometheus_text(&metrics.snapshot(), &[]);
    let lines: Vec<_> = text
        .lines()
        .filter(|line| line.starts_with("weft_call_count_total{"))
        .collect();
    assert_eq!(
        lines,
        [
            "weft_call_count_total{weft_call_path=\"local\",weft_outcome=\"ok\",\
             weft_actor=\"default/shop/storefront\"} 2",
            "weft_call_count_total{weft_call_path=\"local\",weft_outcome=\"denied\",\
             weft_actor=\"default/shop/storefront\"} 1",
        ]
    );
}

#[test]
fn operations_are_counted_by_capability_name_and_outcome() {
    let metrics = HostMetrics::default();
    let actor = metrics.actor("default/shop/catalog");
    assert!(actor.operation_points().is_empty());
    actor.operation(
        Operation::KeyValueGet,
        OperationOutcome::Ok,
        Duration::from_micros(3),
    );
    actor.operation(
        Operation::SqlCommit,
        OperationOutcome::Error,
        Duration::from_secs(1),
    );
    let text = prometheus_text(&metrics.snapshot(), &[]);
    for line in [
        "weft_capability_operation_duration_seconds_bucket{weft_capability=\"key-value\",\
         weft_operation=\"get\",weft_outcome=\"ok\",weft_actor=\"default/shop/catalog\",\
         le=\"0.000005\"} 1\n",
        "weft_capability_operation_duration_seconds_sum{weft_capability=\"sql\",\
         weft_operation=\"commit\",weft_outcome=\"error\",weft_actor=\"default/shop/catalog\"} 1\n",
    ] {
        assert!(text.contains(line), "{line:?} is not in\n{text}");
    }
    assert_eq!(actor.operation_points().len(), 2);
}

#[test]
fn series_of_operations_are_allocated_at_first_use() {
    let actor = alone("default/shop/pricing");
    let held = || {
        let own = actor.own().unwrap();
        own.operation_duration
            .iter()
            .filter(|series| series.get().is_some())
            .count()
    };
    actor.record(&invocation(Outcome::Ok));
    assert_eq!(held(), 0);
    actor.operation(Operation::HttpRequest, OperationOutcome::Ok, Duration::ZERO);
    assert_eq!(held(), 1);
}
