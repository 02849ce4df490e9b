//! The dashboards and alerts against a real Prometheus, which scrapes three hosts, and a store that gets their metrics by
//! OTLP.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weft_api::with_query;
use weft_observability::metrics::names_of_readings;
use weft_observability::test_collector::{SpanKind, TestCollector};
use weft_servers::{Nats, Prometheus, eventually, when};

use crate::calls::link_options::Work;
use crate::deploys::shop::manifest;
use crate::lattice::controllers::fresh;
use crate::support::guests::{FAULT, HELLO, INSTRUMENTED, SQL};
use crate::support::lattice::{Lattice, ORDER, calls, component, post};
use crate::support::{AppFile, WAIT_MAX, Weft, assert_has, get};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../observability");
const RULES: &str = include_str!("../../../../../observability/alerts/rules.yaml");

/// Three hosts, a Prometheus that scrapes them, and a store that they push to.
async fn monitored(args: [&[&str]; 3], collector: &TestCollector) -> (Lattice, [Prometheus; 2]) {
    let pushed = Prometheus::receiving();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*collector.endpoint()),
        (
            "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT",
            &*format!("http://{}/opentelemetry/v1/metrics", pushed.address),
        ),
        ("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/protobuf"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "1000"),
        ("OTEL_TRACES_SAMPLER", "always_on"),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
    ];
    let nats = Nats::start_with_jetstream("");
    let hosts = args.iter().zip(1..).map(|(args, number)| {
        let role: &[&str] = if number == 1 { &["--controller"] } else { &[] };
        Weft::host_with(
            &nats.url(),
            &format!("h{number}"),
            &[role, args].concat(),
            &env,
            fresh(),
        )
    });
    let lattice = Lattice {
        hosts: hosts.collect(),
        nats,
    };
    lattice.wait_for_members(3).await;
    let scraped = Prometheus::scraping(&lattice.hosts.iter().map(|host| host.monitor).collect::<Vec<_>>());
    (lattice, [scraped, pushed])
}

async fn ask(prometheus: &Prometheus, what: &str, query: &str) -> Value {
    let reply = get(
        prometheus.address,
        &with_query(&format!("/api/v1/{what}"), &json!({ "query": query })),
    )
    .await;
    assert_eq!(reply.status, 200, "{query}: {}", reply.text());
    reply.json()["data"].take()
}

/// The first value of a query that is a number.
async fn number(prometheus: &Prometheus, query: &str) -> Option<f64> {
    let data = ask(prometheus, "query", query).await;
    let mut values = data["result"]
        .as_array()?
        .iter()
        .filter_map(|series| series["value"][1].as_str()?.parse::<f64>().ok());
    values.find(|value| value.is_finite())
}

/// All objects within `value`.
fn objects(value: &Value) -> Vec<&Value> {
    match value {
        Value::Object(fields) => fields.values().flat_map(objects).chain([value]).collect(),
        Value::Array(items) => items.iter().flat_map(objects).collect(),
        _ => Vec::new(),
    }
}

/// The queries of all panels, annotations and variables.
fn dashboard_queries() -> BTreeSet<String> {
    let mut queries = BTreeSet::new();
    for file in fs::read_dir(format!("{FOLDER}/dashboards")).unwrap() {
        let dashboard = serde_json::from_slice(&fs::read(file.unwrap().path()).unwrap()).unwrap();
        for object in objects(&dashboard) {
            let variable = || {
                Some(
                    object["query"]
                        .as_str()?
                        .strip_prefix("label_values(")?
                        .rsplit_once(',')?
                        .0,
                )
            };
            queries.extend(object["expr"].as_str().or_else(variable).map(str::to_owned));
        }
    }
    queries
}

/// `query` with values for its variables. It selects all apps and all regions.
fn filled(query: &str, job: &str, host: &str) -> String {
    let variables = [
        ("$job", job),
        ("$host", host),
        ("$app", "default/[a-z]+"),
        ("$region", ".*"),
        ("$instances", ".+"),
        ("$__rate_interval", "1m"),
        // The test does not wait for two steps of a subquery.
        (":15s]", ":1s]"),
    ];
    variables.iter().fold(query.to_owned(), |query, (name, value)| {
        query.replace(name, value)
    })
}

/// The counter of which the panel with this title shows the rate.
fn counter_of(dashboard: &str, title: &str) -> String {
    let dashboard: Value =
        serde_json::from_slice(&fs::read(format!("{FOLDER}/dashboards/{dashboard}.json")).unwrap()).unwrap();
    let panel = dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .find(|panel| panel["title"] == title)
        .unwrap();
    let query = panel["targets"][0]["expr"].as_str().unwrap();
    // The highest value includes the hosts that have ended.
    query
        .replace("rate(", "max_over_time(")
        .replace("$__rate_interval", "1h")
}

/// The selectors within all alerts, as Prometheus parses them.
async fn alert_selectors(prometheus: &Prometheus) -> BTreeSet<String> {
    let mut selectors = BTreeSet::new();
    for rule in RULES.split("expr:").skip(1) {
        let lines = rule
            .trim_start_matches([' ', '|'])
            .lines()
            .take_while(|line| !line.contains(": "));
        let parsed = ask(prometheus, "parse_query", &lines.collect::<String>()).await;
        for matchers in objects(&parsed)
            .iter()
            .filter_map(|node| node["matchers"].as_array())
        {
            let text = |one: &Value| {
                format!(
                    "{}{}{}",
                    one["name"].as_str().unwrap(),
                    one["type"].as_str().unwrap(),
                    one["value"]
                )
            };
            selectors.insert(format!(
                "{{{}}}",
                matchers.iter().map(text).collect::<Vec<_>>().join(",")
            ));
        }
    }
    selectors
}

mod services {
    use super::*;

    #[test]
    fn each_alert_fires_and_stays_quiet() {
        let tests = format!("{FOLDER}/alerts/tests.yaml");
        let output = Prometheus::tool()
            .args(["test", "rules", &tests])
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        for name in RULES
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: "))
        {
            assert_has(
                &fs::read_to_string(&tests).unwrap(),
                &format!("alertname: {name}\n"),
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn each_panel_and_each_selector_of_an_alert_has_series() {
        let shop = AppFile::new(&manifest("pricing-sale"));
        let own = rcgen::generate_simple_self_signed(["shop.example.com".to_owned()]).unwrap();
        let files = [("pem", own.cert.pem()), ("key", own.signing_key.serialize_pem())]
            .map(|(name, text)| shop.beside(name, text).display().to_string());
        let collector = TestCollector::start().await.unwrap();
        let (lattice, servers) = monitored(
            [&["--https", "127.0.0.1:0", "--tls", &files.join(":")]; 3],
            &collector,
        )
        .await;
        // Later, the shop's route matches every request.
        assert_eq!(lattice.hosts[0].get("/").await.status, 404);
        lattice.open_shop().await;
        lattice.deploy(&post(&lattice.nats)).await;
        // A rollback, a rollout that does not end, a drain and a condition.
        lattice.deploy(&shop).await;
        lattice.cli(&["rollback", "shop"]);
        let ledger = "links: { weft:sql: { provider: ledger } }";
        let fault = format!(
            "\nactors:\n  fault: {{ component: {} }}\n  items: {{ component: {}, {ledger} }}\n  sql: {{ component: {}, {ledger} }}\n",
            component(FAULT),
            component(INSTRUMENTED),
            component(SQL)
        );
        let with_trap = |pricing| {
            manifest(pricing).replace("\nactors:\n", &fault).replace(
                "\nroutes:\n",
                "\nroutes:\n  - { actor: fault, path: /trap }\n  - { actor: fault, path: /log }\n  - { actor: items, path: /items }\n  - { actor: sql, path: /transaction }\n",
            )
        };
        lattice.deploy(&AppFile::new(&with_trap("pricing"))).await;
        let passing = Weft::host(&lattice.nats.url(), "h4", &[], fresh());
        lattice.wait_for_members(4).await;
        shop.write(&(with_trap("pricing-sale") + "rollout: { steps: [50%], each: 1h, maxErrors: 100% }"));
        lattice.cli(&["deploy", &shop.arg(), "--detach"]);
        let many = format!(
            "{{ apiVersion: weft/v1, name: many, actors: {{ many: {{ component: {}, placement: {{ hosts: 9 }} }} }} }}",
            component(HELLO)
        );
        lattice.cli(&["deploy", &AppFile::new(&many).arg()]);
        lattice.cli(&["verbose", "many"]);
        lattice.cli(&[
            "deploy",
            &crate::stores::backups::one_works_and_one_fails("@hourly").arg(),
        ]);
        let work = Work::with("queue: db").file();
        work.write(
            &fs::read_to_string(work.arg())
                .unwrap()
                .replace(
                    "routes: [{ actor: front }]",
                    "record: 1%\nschedules: [{ actor: front, name: failing, every: '* * * * * *', call: GET /absent }]",
                ),
        );
        lattice.cli(&["deploy", &work.arg()]);
        // The monitor has no keys at this path, which is a condition.
        let jwt = format!(
            "{{ issuer: i, audience: a, jwks: 'http://{}/keys' }}",
            lattice.hosts[0].monitor
        );
        lattice.cli(&[
            "deploy",
            &crate::ingress::web::pusher(&format!(
                "[{{ actor: api, path: /live, push: true, jwt: {jwt} }}]"
            ))
            .arg(),
        ]);
        let outside = lattice.hosts[1].monitor.to_string();
        let limited = "path: /fetch, rateLimit: { requests: 1, per: 1s }";
        lattice.cli(&[
            "deploy",
            &crate::telemetry::incidents::fetcher(&outside, limited).arg(),
        ]);
        passing.stop();
        lattice.cli(&["quota", "put", "idle", "--connections", "7"]);
        lattice.cli(&["fault", "work/front", "weft:sql", "--fail", "1%"]);
        lattice.cli(&["drain", "h3", "--keep-data"]);

        let panels = dashboard_queries();
        let selectors = alert_selectors(&servers[0]).await;
        assert!(
            panels.len() > 70 && selectors.len() > 15,
            "{} {}",
            panels.len(),
            selectors.len()
        );
        // This lattice has no external provider. `providers/processes.rs` looks for the metrics of their processes.
        let read = names_of_readings()
            .filter(|name| !name.starts_with("weft.provider.process."))
            .map(|name| format!(r#"{{__name__=~"{name}(_seconds|_bytes)?(_total|_count)?"}}"#));
        // These statements exceed the limit of the list.
        let statements = (0..201).map(|number| json!({ "sql": format!("SELECT 1 AS name_{number}") }));
        let statements = Value::from_iter(statements).to_string();
        let mut queries: Vec<_> = panels.into_iter().chain(selectors).chain(read).collect();
        // This lattice is not joined, and orders no certificates. `lattice/members.rs` and `ingress/certificates.rs` look for these series.
        queries.retain(|query| {
            !["weft.machine.", r#"weft_kind="member""#, "weft.tls.orders"]
                .iter()
                .any(|part| query.contains(part))
        });
        // Only a server that evaluates the rules has these.
        queries.retain(|query| !query.contains("ALERTS"));
        let edge = &lattice.hosts[0];
        let started = Instant::now();
        for (prometheus, job, host) in [
            (&servers[0], "weft", &*edge.monitor.to_string()),
            (&servers[1], "default/weft", "h1"),
        ] {
            let mut empty: Vec<_> = queries.iter().map(|query| filled(query, job, host)).collect();
            while !empty.is_empty() {
                assert!(started.elapsed() < WAIT_MAX, "without data: {empty:#?}");
                edge.send("POST", "/api/orders", ORDER).await;
                edge.send("POST", "/post/publish/orders.new", "rug").await;
                edge.send("POST", "/api/orders", "{").await;
                edge.send("BREW", "/", "").await;
                edge.get("/trap").await;
                for _ in 0..2 {
                    edge.get(&format!("/fetch?url=http://{outside}/live")).await;
                }
                edge.get("/items/7").await;
                edge.send("POST", "/transaction", statements.clone()).await;
                // This request outgrows the large reserve of memory, so its instance is discarded.
                edge.get("/log?n=0&len=12000000").await;
                // This commits an event.
                edge.cli(&["get", "messages", "reader", "--payloads"]).await;
                tokio::time::sleep(Duration::from_millis(300)).await;
                for query in std::mem::take(&mut empty) {
                    empty.extend(number(prometheus, &query).await.is_none().then_some(query));
                }
            }
            assert_eq!(
                number(
                    prometheus,
                    r#"min(weft_app_below_minimum{weft_app="default/many"})"#
                )
                .await,
                Some(1.0)
            );
        }
        let exemplars = ask(
            &servers[0],
            "query_exemplars",
            "weft_call_duration_seconds_bucket",
        )
        .await;
        let id = &exemplars[0]["exemplars"][0]["labels"]["trace_id"];
        eventually("the exemplar's trace is there", async || {
            collector
                .spans()
                .iter()
                .any(|span| *id == format!("{:032x}", span.trace_id))
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn top_metrics_and_prometheus_count_the_same_in_a_closed_window() {
        let collector = TestCollector::start().await.unwrap();
        let (lattice, servers) = monitored([&[]; 3], &collector).await;
        lattice.deploy(&calls()).await;
        lattice.place("callee", "h3").await;
        for number in 0..300 {
            let (path, status) = if number % 20 == 0 {
                ("/trap", 500)
            } else {
                ("/nothing", 200)
            };
            assert_eq!(lattice.hosts[number % 3].get(path).await.status, status);
        }
        let top = lattice.json(&["top", "--window", "1h"]);
        let mut scraped = String::new();
        for host in &lattice.hosts {
            scraped += get(host.monitor, "/metrics").await.text();
        }
        for (row, metric, actor) in [
            (&top["routes"][0], "weft_http_route_duration_seconds", "caller"),
            (&top["calls"][0], "weft_call_duration_seconds", "caller"),
            (&top["actors"][0], "weft_invocation_duration_seconds", "callee"),
        ] {
            assert_eq!([&row["calls"], &row["errors"]], [300, 15], "{row}");
            let label = format!(r#"weft_actor="default/calls/{actor}""#);
            let lines = scraped
                .lines()
                .filter(|line| line.starts_with(&format!("{metric}_count")) && line.contains(&label));
            assert_eq!(
                lines
                    .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
                    .sum::<u64>(),
                300
            );
            for prometheus in &servers {
                let counted = async {
                    eventually("all requests are counted", async || {
                        number(prometheus, &format!("sum({metric}_count{{{label}}})")).await == Some(300.0)
                    })
                    .await;
                };
                tokio::time::timeout(WAIT_MAX, counted).await.unwrap();
                assert_eq!(
                    number(
                        prometheus,
                        &format!(r#"sum({metric}_count{{{label}, weft_outcome!="ok"}})"#)
                    )
                    .await,
                    Some(15.0)
                );
                let p95 = number(
                    prometheus,
                    &format!("histogram_quantile(0.95, sum by (le) ({metric}_bucket{{{label}}}))"),
                )
                .await;
                assert!(
                    (p95.unwrap() * 1e3 - row["p95_ms"].as_f64().unwrap()).abs() < 0.002,
                    "{p95:?} {row}"
                );
            }
        }
        // Later requests are not in a window that has ended.
        let until = top["end"].as_u64().unwrap().next_multiple_of(10);
        for host in &lattice.hosts {
            eventually("the next sample has begun", async || {
                host.api("/v1/stats?local=true&window_s=1")["start"].as_u64() >= Some(until)
            })
            .await;
        }
        lattice.hosts[1].get("/nothing").await;
        let counted =
            |query: &str| lattice.hosts[0].api(&format!("/v1/stats?{query}"))["routes"][0]["calls"].take();
        assert_eq!(
            [
                counted(&format!("window_s=600&until={until}")),
                counted("window_s=600")
            ],
            [300, 301]
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn known_load_is_counted_once_across_failures_a_deploy_a_stop_and_a_crash() {
        let collector = TestCollector::start().await.unwrap();
        // A host copies its counts to another region if it can, so `h1` keeps those of the hosts that end.
        let (mut lattice, servers) = monitored([&["--label", "region=eu"], &[], &[]], &collector).await;
        let jobs = ["weft", "default/weft"];
        let mut sent = 0;
        let mut failed = 0;
        let mut load = async |lattice: &Lattice| {
            for number in 0..60 {
                let path = if number % 10 == 0 { "/trap" } else { "/nothing" };
                let status = lattice.hosts[number % lattice.hosts.len()].get(path).await.status;
                (sent, failed) = (sent + 1, failed + u32::from(status >= 500));
            }
            // The load pauses until both stores have the counts.
            for (prometheus, job) in servers.iter().zip(jobs) {
                let counted =
                    async |title| number(prometheus, &filled(&counter_of("lattice", title), job, "")).await;
                eventually(&format!("the panel of {job} has {sent} requests"), async || {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    counted("Requests").await == Some(sent.into())
                })
                .await;
                assert_eq!(
                    counted("Requests failed").await,
                    Some(f64::from(failed) / f64::from(sent))
                );
            }
            eventually(&format!("{sent} requests have a server span"), async || {
                let mut spans = collector.spans();
                spans.retain(|span| {
                    span.kind == SpanKind::Server && span.resource["service.name"] == "calls/caller"
                });
                let counts = [spans.len(), spans.iter().filter(|span| span.is_error).count()];
                when(counts, |counts| {
                    *counts == [sent, failed].map(|count| count as usize)
                })
            })
            .await;
            eventually(&format!("`weft top` has {sent} requests"), async || {
                let route = lattice.json(&["top", "--window", "1h"])["routes"][0].take();
                when(route, |route| {
                    [&route["calls"], &route["errors"]] == [sent, failed]
                })
            })
            .await;
        };
        lattice.deploy(&calls()).await;
        load(&lattice).await;
        lattice
            .deploy(&crate::support::lattice::calls_with("timeout: 9s"))
            .await;
        load(&lattice).await;
        let stopping = lattice.hosts.remove(2);
        tokio::task::spawn_blocking(|| stopping.stop()).await.unwrap();
        load(&lattice).await;
        // A host sends a copy of its counts every 2 s.
        tokio::time::sleep(Duration::from_secs(5)).await;
        lattice.hosts.remove(1).kill();
        load(&lattice).await;
        assert_eq!((sent, failed), (240, 24));
    }
}
