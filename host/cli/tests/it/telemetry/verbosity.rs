//! `weft verbose`: the log level and the sampling of one app, without a restart.

use serde_json::Value;
use weft_observability::test_collector::TestCollector;
use weft_servers::{Nats, eventually, when};

use crate::support::guests::LOGGER;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_has};

/// An app that logs one line of each level for `/NAME/logging`.
fn logger(name: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: {name}, actors: {{ web: {{ component: {} }} }},
           routes: [{{ actor: web, path: /{name}, stripPrefix: true }}] }}",
        component(LOGGER)
    ))
}

/// Sends a request to `app`, and returns the levels of its log lines that are below `info`.
async fn detailed_levels(host: &Weft, app: &str) -> Vec<String> {
    let since = jiff::Timestamp::now().to_string();
    assert_eq!(host.get(&format!("/{app}/logging")).await.status, 200);

    let actor = format!("{app}/web");
    let log = host
        .cli(&["logs", "--actor", &actor, "--since", &since, "--output", "json"])
        .await;
    assert_has(&log, "a message of level info");
    let lines = log
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let levels = lines.map(|line| line["level"].as_str().unwrap().to_owned());
    levels
        .filter(|level| level == "DEBUG" || level == "TRACE")
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_app_is_logged_and_sampled_on_all_hosts_until_that_is_stopped() {
    let collector = TestCollector::start().await.unwrap();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint()),
        ("OTEL_TRACES_SAMPLER", "always_off"),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
        ("OTEL_BLRP_SCHEDULE_DELAY", "50"),
        ("WEFT_TRACE_SLOW_MS", "60000"),
    ];
    let lattice = Lattice::on(Nats::start(""), 2, &[], &env).await;
    for name in ["loud", "quiet"] {
        lattice.deploy(&logger(name)).await;
    }
    let host = &lattice.hosts[1];
    assert_eq!(detailed_levels(host, "loud").await, [""; 0]);

    assert_has(
        &lattice.cli(&["verbose", "loud"]),
        "the log level is debug, and 100% of the requests are sampled, for 15m",
    );
    lattice.settle().await;
    assert_eq!(host.metric("weft_app_verbose").await, Some(1.0));
    assert_eq!(detailed_levels(host, "quiet").await, [""; 0]);
    assert_eq!(detailed_levels(host, "loud").await, ["DEBUG"]);

    // One queue exports the spans in their order, so the spans of earlier requests would have arrived first.
    let requests = || {
        Vec::from_iter(
            collector
                .spans()
                .into_iter()
                .filter(|span| span.name.starts_with("GET /loud") || span.name.starts_with("GET /quiet")),
        )
    };
    let spans = eventually("a request is exported", async || {
        when(requests(), |spans| !spans.is_empty())
    })
    .await;
    assert_eq!(spans.len(), 1, "{spans:?}");
    assert_eq!((&*spans[0].name, spans[0].parent_span_id), ("GET /loud", None));
    eventually("the debug line is exported with its trace", async || {
        let lines = collector.lines();
        lines
            .iter()
            .any(|line| line.body.ends_with("level debug") && line.trace_id == Some(spans[0].trace_id))
    })
    .await;

    for _ in 0..2 {
        lattice.cli(&["verbose", "loud", "--stop"]);
    }
    lattice.settle().await;
    assert_eq!(detailed_levels(host, "loud").await, [""; 0]);
}

#[tokio::test]
async fn verbosity_survives_a_restart_replaces_an_earlier_one_and_ends_automatically() {
    let host = Weft::app(&logger("shop"), &[]);
    host.cli(&["verbose", "shop", "--level", "TRACE"]).await;
    let host = crate::support::apps::again(host.stop());
    assert_eq!(detailed_levels(&host, "shop").await, ["TRACE", "DEBUG"]);

    // Without an exporter, sampling still gives a fast request its attributes.
    let paths = || {
        host.api("/v1/traces?search=url.path%3D/logging")["traces"]
            .as_array()
            .unwrap()
            .len()
    };
    let before = paths();
    host.cli(&["verbose", "shop", "--sample", "100%"]).await;
    assert_eq!(detailed_levels(&host, "shop").await, [""; 0]);
    eventually("the request has its path", async || paths() == before + 1).await;

    host.cli(&["verbose", "shop", "--for", "1s"]).await;
    host.cli_until(&["events"], "the raised verbosity of default/shop has ended")
        .await;
    assert_eq!(detailed_levels(&host, "shop").await, [""; 0]);
    assert_eq!(host.api("/v1/apps")["apps"][0]["verbosity"], Value::Null);
}

#[tokio::test]
async fn verbosity_without_an_effect_an_end_or_an_app_is_refused() {
    let host = Weft::app(&logger("shop"), &[]);
    for (args, reason) in [
        (["shop", "--for", "25h"], "to 24 hours"),
        (["shop", "--sample", "0%"], "can only be raised"),
        (["shop", "--level", "loud"], "is no log level"),
        (["shoe", "--for", "1m"], "shoe"),
    ] {
        let output = host.try_cli(&[&["verbose"], &args[..]].concat()).await;
        assert!(!output.status.success());
        assert_has(&String::from_utf8_lossy(&output.stderr), reason);
    }
    assert_eq!(host.api("/v1/apps")["apps"][0]["verbosity"], Value::Null);
}
