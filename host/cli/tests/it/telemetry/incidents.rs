//! Incidents that users notice although no actor reports an error.

use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use weft_observability::test_collector::TestCollector;
use weft_servers::{Signal, eventually, when};

use crate::lattice::controllers::fresh;
use crate::operations::runbooks::page::Runbook;
use crate::support::apps::{again, component};
use crate::support::guests::{CONFIG, FETCH, INSTRUMENTED, REPORTING};
use crate::support::lattice::{Lattice, one};
use crate::support::{AppFile, Weft, assert_has};

pub(super) fn fetcher(server: &str, route_options: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: relay, routes: [{{ actor: web, {route_options} }}],
           actors: {{ web: {{ component: {}, links: {{ wasi:http/outgoing-handler: {{ allow: ['http://{server}'] }} }} }} }} }}",
        component(FETCH)
    ))
}

/// The problems that are not about the test's machine.
fn problems(host: &Weft) -> Vec<Value> {
    let mut all = host.api("/v1/problems")["problems"].as_array().unwrap().clone();
    all.retain(|problem| problem["kind"] != "disk" && problem["kind"] != "advice");
    all
}

async fn only_problem(host: &Weft, kind: &str) -> Value {
    let check = async || when(problems(host), |all| all.len() == 1 && all[0]["kind"] == kind);
    eventually(&format!("the only problem is `{kind}`"), check)
        .await
        .remove(0)
}

#[tokio::test]
async fn a_rate_limit_that_rejects_most_requests_is_a_problem_but_no_error() {
    let host = Weft::app(
        &fetcher("127.0.0.1:1", "rateLimit: { requests: 25, per: 1h }"),
        &[],
    );
    for (status, problems_len) in [(400, 0), (429, 1)] {
        for _ in 0..25 {
            assert_eq!(host.get("/").await.status, status);
        }
        assert_eq!(problems(&host).len(), problems_len);
    }

    assert_has(&only_problem(&host, "rejected").await.to_string(), "25 of 50");
    let route = &host.api("/v1/stats")["routes"][0];
    assert_eq!([&route["rejected"], &route["errors"]], [50, 0]);
}

#[tokio::test]
async fn requests_without_a_route_are_rejected_requests_of_the_lattice_but_of_no_app() {
    let host = Weft::app(&fetcher("127.0.0.1:1", "path: /serach"), &[]);
    for _ in 0..3 {
        assert_eq!(host.get("/search").await.status, 404);
    }

    let stats = host.api("/v1/stats?history=true");
    assert_eq!(
        [&stats["requests"]["calls"], &stats["requests"]["rejected"]],
        [3, 3]
    );
    let samples = stats["history"].as_array().unwrap().iter();
    assert_eq!(
        samples
            .filter_map(|sample| sample["requests"]["rejected"].as_u64())
            .sum::<u64>(),
        3
    );
    assert_eq!(host.api("/v1/stats?name=default/relay")["requests"], Value::Null);
}

#[tokio::test]
async fn an_outside_server_counts_its_failures_and_rejections() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().to_string();
    let echo_status = async |uri: http::Uri| uri.path()[1..].parse::<http::StatusCode>().unwrap();
    let mut serving = tokio::task::JoinSet::new();
    serving.spawn(axum::serve(listener, axum::Router::new().fallback(echo_status)).into_future());

    let host = Weft::app(&fetcher(&server, ""), &[]);
    for status in [200, 404, 429, 500, 503, 503] {
        host.get(&format!("/?url=http://{server}/{status}")).await;
    }

    let row = &host.api("/v1/stats")["servers"][0];
    assert_eq!([&row["calls"], &row["rejected"], &row["errors"]], [6, 2, 3]);
    assert_has(
        &host.cli(&Runbook::of("WeftServerFailing").flags_of("weft")).await,
        &format!("relay/web → {server}"),
    );
}

#[tokio::test]
async fn a_server_fails_if_the_actor_gives_up_by_its_own_timeout() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let host = Weft::start(&[REPORTING], &["--allow-http", &url]);
    let requests = [(); 3].map(|()| host.send("POST", "/wait", format!("{url}/")));
    for reply in futures::future::join_all(requests).await {
        assert_has(reply.text(), "timeout");
    }

    assert_has(&only_problem(&host, "server").await.to_string(), "3 of 3");
}

#[tokio::test]
async fn a_server_fails_if_it_breaks_off_within_a_body() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().to_string();
    let host = Weft::app(&fetcher(&server, ""), &[]);
    let path = format!("/?url=http://{server}/");

    for body in ["whole", "cut"] {
        let serve = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            assert!(connection.read(&mut [0; 4096]).await.unwrap() > 0);
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 5\r\nconnection: close\r\n\r\n{body}");
            connection.write_all(response.as_bytes()).await.unwrap();
        };
        tokio::join!(host.try_send("GET", &path, ""), serve);
    }

    let is_counted = |row: &Value| row["calls"] == 2 && row["errors"] == 1;
    eventually("each request is counted once", async || {
        when(host.api("/v1/stats")["servers"][0].take(), is_counted)
    })
    .await;
}

#[tokio::test]
async fn three_crashes_are_a_problem_and_orderly_restarts_are_none() {
    let mut host = Weft::start(&[], &[]);
    for _ in 0..2 {
        host = again(again(host.stop()).kill());
    }
    assert_eq!(problems(&host), [Value::Null; 0]);

    let host = again(host.kill());
    only_problem(&host, "crashes").await;
    assert_eq!(host.metric("weft_host_crashes").await, Some(3.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_failures_have_their_class_and_their_exception() {
    let closed = format!("http://127.0.0.1:{}", weft_servers::free_port());
    let app = AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: shop, routes: [{{ actor: web }}, {{ actor: items, path: /items }}],
           providers: {{ db: {{ capability: sql, backend: sqlite }} }},
           actors: {{ web: {{ component: {}, links: {{ wasi:http/outgoing-handler: {{ allow: ['{closed}'] }} }} }},
                     items: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
        component(REPORTING),
        component(INSTRUMENTED)
    ));
    let collector = TestCollector::start().await.unwrap();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint()),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
    ];
    let host = Weft::up(&[app.path()], &[], &env, fresh());
    host.send("POST", "/wait", format!("{closed}/")).await;
    host.send("POST", "/crash", "7").await;
    host.get("/items/7").await;

    for parts in [
        &["connection-refused", "url.full"][..],
        &["exception.type", "exception.message", "no card 7"],
        &["db.namespace", "shop/db"],
    ] {
        let has_all = |raw: &str| parts.iter().all(|part| raw.contains(part));
        eventually(parts[0], async || {
            collector.spans().iter().any(|span| has_all(&span.raw))
        })
        .await;
    }
    for span in collector.spans() {
        assert_ne!(
            span.attributes.get("error.type").map(String::as_str),
            Some("error")
        );
        if span.attributes.contains_key("db.query.summary") {
            assert_eq!(span.attributes["db.operation.name"], "SELECT");
        }
    }

    let metrics = crate::support::get(host.monitor, "/metrics").await;
    for series in [
        r#"http_client_request_duration_seconds_count{http_request_method="GET",server_address="127.0.0.1",error_type="connection-refused""#,
        r#"db_client_operation_duration_seconds_count{db_system_name="sqlite",db_namespace="shop/db",db_operation_name="SELECT""#,
    ] {
        assert_has(metrics.text(), series);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_rejects_the_exports_is_a_problem_until_it_accepts_them() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/v1/metrics", listener.local_addr().unwrap());
    let (set_status, status) = tokio::sync::watch::channel(http::StatusCode::UNAUTHORIZED);
    let receiver = axum::Router::new().fallback(move |_: bytes::Bytes| std::future::ready(*status.borrow()));
    let mut serving = tokio::task::JoinSet::new();
    serving.spawn(axum::serve(listener, receiver).into_future());

    let env = [
        ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "100"),
    ];
    let host = Weft::up(&[], &[], &env, fresh());
    assert_has(&only_problem(&host, "telemetry").await.to_string(), "401");
    assert_eq!(alerted_subjects(&host).await.len(), 1);

    set_status.send_replace(http::StatusCode::OK);
    eventually("the problem has ended", async || problems(&host).is_empty()).await;
    assert_eq!(alerted_subjects(&host).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_clients_beyond_the_open_files_are_refused_and_are_a_problem() {
    let own = crate::support::command();
    let mut limited = std::process::Command::new("sh");
    limited
        .args(["-c", r#"ulimit -n 256 && exec "$0" up "$@""#])
        .arg(own.get_program());
    limited.envs(own.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let host = Weft::spawn(limited, fresh());
    assert_eq!(problems(&host), [Value::Null; 0]);

    let _idle = join_all((0..300).map(|_| tokio::net::TcpStream::connect(host.http))).await;

    let problem = only_problem(&host, "connections").await;
    assert_has(&problem.to_string(), "its limit of 128 connections");
    assert_eq!(alerted_subjects(&host).await.len(), 1);
}

/// The series for which the general alert fires.
async fn alerted_subjects(host: &Weft) -> Vec<String> {
    let metrics = crate::support::get(host.monitor, "/metrics").await;
    let series = metrics
        .text()
        .lines()
        .filter(|line| line.starts_with("weft_problem_active{"));
    series.map(str::to_owned).collect()
}

mod slow {
    use super::*;

    /// Regression test: half of a bad release's errors seemed to precede its deploy, so the release was not blamed.
    #[tokio::test]
    async fn calls_are_not_counted_in_a_sample_that_ended_while_their_host_was_joining() {
        let mut lattice = Lattice::of(1).await;
        let now_ms = || jiff::Timestamp::now().as_millisecond().unsigned_abs();
        let sample_end_ms = (now_ms() + 1_000).next_multiple_of(10_000);

        tokio::time::sleep(Duration::from_millis(
            (sample_end_ms - 500).saturating_sub(now_ms()),
        ))
        .await;
        let data = std::sync::Arc::new(tempfile::tempdir().unwrap());
        let joined = Weft::host_with(&lattice.nats.url(), "h2", &[], &[], data);
        lattice.hosts.push(joined);
        lattice.deploy(&one("config", CONFIG)).await;
        lattice.place("config", "h2").await;

        let earliest_ms = sample_end_ms + 2_000;
        tokio::time::sleep(Duration::from_millis(earliest_ms.saturating_sub(now_ms()))).await;
        for _ in 0..10 {
            assert_eq!(lattice.hosts[1].get("/").await.status, 200);
        }

        let stats = lattice.hosts[1].api("/v1/stats?history=true");
        let samples = stats["history"].as_array().unwrap().iter();
        let later = samples.filter(|sample| sample["end"].as_u64() > Some(sample_end_ms / 1_000));
        let calls: u64 = later.filter_map(|sample| sample["calls"].as_u64()).sum();
        assert_eq!(calls, 10, "{}", stats["history"]);
    }

    #[tokio::test]
    async fn a_failed_schedule_has_its_cause_and_an_alert_but_an_injected_fault_has_none() {
        let app = AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: shop, providers: {{ db: {{ capability: sql, backend: sqlite }} }},
               schedules: [{{ actor: web, name: invoices, every: '0 3 1 1 *', call: GET /crash }}],
               actors: {{ web: {{ component: {} }}, items: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
            component(REPORTING),
            component(INSTRUMENTED)
        ));
        let host = Weft::app(&app, &[]);
        host.cli(&["fault", "shop/items", "weft:sql", "--fail", "1%"])
            .await;
        let data = host.data.path().to_str().unwrap();
        assert!(
            !crate::support::weft(&["schedule", "run", "invoices", "--data", data])
                .status
                .success()
        );

        let alerted = eventually("the schedule is alerted", async || {
            when(alerted_subjects(&host).await, |all| !all.is_empty())
        })
        .await;
        assert!(
            matches!(&alerted[..], [only] if only.contains("schedule default/shop/invoices")),
            "{alerted:?}"
        );
        assert_has(
            &host
                .cli(&Runbook::of("WeftNeedsAttention").flags_of("weft"))
                .await,
            "no card",
        );
    }

    #[tokio::test]
    async fn a_release_that_is_slower_than_its_predecessor_is_blamed() {
        let manifest = |sleep_ms: u32| {
            let web = format!(
                "{{ component: {}, config: {{ sleep-ms: '{sleep_ms}' }} }}",
                component(CONFIG)
            );
            format!(
                "{{ apiVersion: weft/v1, name: shop, routes: [{{ actor: web }}], actors: {{ web: {web} }} }}"
            )
        };
        let app = AppFile::new(&manifest(0));
        let host = Weft::app(&app, &[]);
        let visit = async || join_all([(); 20].map(|()| host.get("/"))).await;
        visit().await;
        // The revisions must not share a sample.
        tokio::time::sleep(Duration::from_secs(11)).await;

        app.write(&manifest(1_200));
        host.cli(&["deploy", &app.arg()]).await;
        let found = eventually("the release is blamed", async || {
            visit().await;
            when(problems(&host), |all| !all.is_empty())
        });
        assert_eq!(
            found.await[0]["title"],
            "shop/web is slow at GET / since revision 2"
        );
        assert_has(
            &host.cli(&Runbook::of("WeftReleaseSlow").flags_of("weft")).await,
            "GET /",
        );
    }

    #[tokio::test]
    async fn clients_that_give_up_on_a_hanging_server_are_failures_after_five_seconds() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = silent.local_addr().unwrap().to_string();
        let lattice = Lattice::of(2).await;
        lattice.deploy(&fetcher(&server, "")).await;
        lattice.place("relay/web", "h2").await;

        let path = format!("/?url=http://{server}/");
        let clients = lattice.hosts.iter().flat_map(|host| {
            [2, 9, 9].map(|patience_s| timeout(Duration::from_secs(patience_s), host.get(&path)))
        });
        assert!(join_all(clients).await.iter().all(Result::is_err));

        let host = &lattice.hosts[0];
        assert_eq!(only_problem(host, "server").await["object"], server);
        // The actor has no verdict on the two requests whose clients left early. Their handlers also wait in vain for the server.
        for (list, calls, errors) in [("routes", 6, 4), ("actors", 4, 4), ("servers", 6, 6)] {
            eventually(list, async || {
                when(host.api("/v1/stats")[list][0].take(), |row| {
                    row["calls"] == calls && row["errors"] == errors
                })
            })
            .await;
        }
        assert_has(
            &host.api("/v1/traces?failed=true").to_string(),
            "without an answer",
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_problem_needs_a_person_at_any_moment_of_an_orderly_stop() {
        let lattice = Lattice::of(2).await;
        lattice.deploy(&fetcher("127.0.0.1:1", "")).await;

        for (name, labels) in [("near", &[][..]), ("far", &["--label", "region=far"])] {
            let mut host = Weft::host(&lattice.nats.url(), name, labels, fresh());
            lattice.wait_for_members(3).await;
            tokio::time::sleep(Duration::from_secs(2)).await;

            host.signal(Signal::TERM);
            eventually("the host has stopped", async || {
                let all = problems(&lattice.hosts[0]);
                assert!(
                    all.iter().all(|problem| problem["needs_person"] == false),
                    "{all:?}"
                );
                host.has_exited() && all.iter().any(|problem| problem["object"] == name)
            })
            .await;
        }
    }

    #[tokio::test]
    async fn a_host_that_nothing_depends_on_may_stop() {
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&fetcher("127.0.0.1:1", "")).await;
        // The leader looks at the hosts twice a second, and must have seen this one.
        tokio::time::sleep(Duration::from_secs(2)).await;
        lattice.hosts.remove(1).stop();

        assert_eq!(
            only_problem(&lattice.hosts[0], "drained").await["needs_person"],
            false
        );
        assert_eq!(lattice.hosts[0].metric("weft_host_stopped").await, Some(1.0));
    }
}
