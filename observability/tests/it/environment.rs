//! The environment variables of telemetry, and the errors for invalid values.

use weft_observability::{LogFormat, TraceContext};

use crate::{request, start};

const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1");

#[tokio::test]
async fn bad_variable_of_weft_or_endpoint_or_file_stops_the_start_with_an_error_that_names_it() {
    for (variable, value) in [
        ("WEFT_LOG", "weft_host=loud"),
        ("WEFT_LOG", "[["),
        ("WEFT_TRACE_SPANS", "99999999999"),
        ("WEFT_TRACE_SLOW_MS", "long"),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://not a host"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "/nowhere/ca.pem"),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "/nowhere/key.pem"),
    ] {
        let Err(error) = start(&[ENDPOINT, (variable, value)], LogFormat::Text) else {
            panic!("{variable}={value} was accepted");
        };
        let text = format!("{error}: {:?}", std::error::Error::source(&error));
        assert!(text.contains(variable) && text.contains(value), "{text}");
    }
}

#[tokio::test]
async fn unknown_value_of_opentelemetry_is_ignored_with_one_warning() {
    for (variable, value) in [
        ("OTEL_TRACES_SAMPLER", "sometimes"),
        ("OTEL_TRACES_EXPORTER", "jaeger"),
        ("OTEL_METRICS_EXPORTER", "prometheus"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http"),
        ("OTEL_LOGS_EXPORTER", "console"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "0"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "-1"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "brotli"),
        ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "hourly"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "0"),
        ("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/json"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "often"),
    ] {
        let (telemetry, _, lines) = start(&[ENDPOINT, (variable, value)], LogFormat::Text).unwrap();
        let text = lines.text();
        assert!(text.contains(variable) && text.contains(value), "{text}");
        assert_eq!(text.matches("the variable is ignored").count(), 1, "{text}");
        let scraped = telemetry.prometheus_text();
        let series: Vec<_> = scraped.lines().filter(|line| !line.starts_with('#')).collect();
        let names: std::collections::BTreeSet<_> = series
            .iter()
            .map(|line| line.rsplit_once(' ').unwrap().0)
            .collect();
        assert_eq!(names.len(), series.len(), "{scraped}");
        assert!(request(&telemetry, Some(TraceContext::root(true))).is_sampled());
    }
}

#[tokio::test]
async fn warning_about_headers_does_not_show_them() {
    for value in ["secret", "a b=secret", "a=secret%0a"] {
        let (_, _, lines) = start(
            &[ENDPOINT, ("OTEL_EXPORTER_OTLP_HEADERS", value)],
            LogFormat::Text,
        )
        .unwrap();
        let text = lines.text();
        assert!(
            text.contains("OTEL_EXPORTER_OTLP_HEADERS") && !text.contains("secret"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn port_of_the_other_protocol_gets_one_hint() {
    // Nothing is sent: the exporters are dropped before they run.
    for (protocol, port, hints) in [
        ("", 4318, 1),
        ("HTTP/protobuf", 4317, 1),
        ("", 4317, 0),
        ("http/protobuf", 4318, 0),
    ] {
        let endpoint = format!("http://127.0.0.1:{port}");
        let (_, _, lines) = start(
            &[(ENDPOINT.0, &endpoint), ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)],
            LogFormat::Text,
        )
        .unwrap();
        assert_eq!(
            lines.text().matches("set OTEL_EXPORTER_OTLP_PROTOCOL=").count(),
            hints,
            "{protocol} {port}"
        );
    }
}

#[tokio::test]
async fn nothing_is_sampled_without_a_trace_exporter() {
    for variables in [
        &[][..],
        &[("OTEL_TRACES_SAMPLER", "always_on")],
        &[ENDPOINT, ("OTEL_SDK_DISABLED", "true")],
        &[
            ENDPOINT,
            ("OTEL_TRACES_EXPORTER", "none"),
            ("OTEL_METRICS_EXPORTER", "none"),
        ],
        &[("OTEL_EXPORTER_OTLP_ENDPOINT", "")],
        &[
            ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://127.0.0.1:1"),
            ("OTEL_METRICS_EXPORTER", "none"),
        ],
    ] {
        let (telemetry, ..) = start(variables, LogFormat::Text).unwrap();
        assert!(
            !request(&telemetry, Some(TraceContext::root(true))).is_sampled(),
            "{variables:?}"
        );
        assert!(
            telemetry
                .prometheus_text()
                .contains("service_instance_id=\"host-1\"")
        );
        telemetry.shutdown().await;
    }
}

#[test]
fn metrics_work_without_an_async_runtime_but_their_export_does_not() {
    assert!(start(&[], LogFormat::Text).is_ok());
    let error = start(&[ENDPOINT], LogFormat::Text).err().unwrap();
    assert!(error.to_string().contains("Tokio runtime"), "{error}");
}
