//! The limits, links, placement, schedules and rollouts of actors.

use std::convert::Infallible;
use std::slice::from_ref;
use std::sync::Arc;

use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::Timestamp;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use weft_compose::Trigger;
use weft_servers::Nats;

use super::{app, succeeds};
use crate::support::apps::component;
use crate::support::guests::{CONFIG, ECHO, FETCH, HELLO, LOGGER};
use crate::support::{Weft, assert_has, full, under_requests};

#[tokio::test]
async fn limits_of_bodies_streams_and_logs_apply_only_to_their_actor() {
    let echo = component(ECHO);
    let logger = component(LOGGER);
    let file = app(&format!(
        "
actors:
  plain: {{ component: {echo} }}
  small: {{ component: {echo}, limits: {{ requestBody: 4B }} }}
  brief: {{ component: {echo}, limits: {{ streamTimeout: 100ms }} }}
  quiet: {{ component: {logger}, limits: {{ log: 0B }} }}
  loud: {{ component: {logger} }}
routes:
  - {{ actor: plain, path: /plain, stripPrefix: true }}
  - {{ actor: small, path: /small, stripPrefix: true }}
  - {{ actor: brief, path: /brief, stripPrefix: true }}
  - {{ actor: quiet, path: /quiet, stripPrefix: true }}
  - {{ actor: loud, path: /loud, stripPrefix: true }}"
    ));
    let mut host = Weft::app(&file, &[]);

    assert_eq!(host.send("POST", "/plain/count", "12345").await.status, 200);
    assert_eq!(host.send("POST", "/small/count", "1234").await.status, 200);
    assert_eq!(host.send("POST", "/small/count", "12345").await.status, 413);

    assert_has(host.get("/plain/sse?n=2&ms=200").await.text(), "data: 1");
    let cut = host.try_send("GET", "/brief/sse?n=2&ms=600000", "").await;
    assert!(cut.is_none_or(|reply| reply.status == 504));

    assert_eq!(host.get("/quiet/logging").await.status, 200);
    assert_eq!(host.get("/loud/logging").await.status, 200);
    host.wait_for_log("a message of level critical").await;
    for line in host
        .final_log()
        .lines()
        .filter(|line| line.contains("a message of level"))
    {
        assert_has(line, "default/app/loud");
    }
}

#[tokio::test]
async fn link_speaks_http_2_without_tls_only_if_its_entry_says_h2c() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let service = hyper::service::service_fn(async |_| {
                Ok::<_, Infallible>(http::Response::new(full("second version")))
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            connections.spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });

    let fetch = component(FETCH);
    let file = app(&format!(
        "
actors:
  one: {{ component: {fetch}, links: {{ wasi:http/outgoing-handler: {{ allow: ['http://{address}'] }} }} }}
  two: {{ component: {fetch}, links: {{ wasi:http/outgoing-handler: {{ allow: ['h2c://{address}'] }} }} }}
routes:
  - {{ actor: one, path: /one, stripPrefix: true }}
  - {{ actor: two, path: /two, stripPrefix: true }}"
    ));
    let host = Weft::app(&file, &[]);

    let reply = succeeds(&host, "GET", &format!("/two/?url=http://{address}/"), "").await;
    assert_has(reply.text(), "second version");

    let reply = host.get(&format!("/one/?url=http://{address}/")).await;
    assert!(!reply.text().contains("second version"));
}

#[tokio::test]
async fn actors_are_placed_on_preferred_hosts_and_near_their_providers() {
    let nats = Nats::start("");
    let url = nats.url();
    let folder = || Arc::new(tempfile::tempdir().unwrap());
    let us = Weft::host(&url, "us-1", &["--controller", "--label", "region=us"], folder());
    let _eu = Weft::host(&url, "eu-1", &["--label", "region=eu"], folder());

    // Without their preference, the first two actors would be shared out between the hosts.
    let hello = component(HELLO);
    let file = app(&format!(
        "
actors:
  first: {{ component: {hello}, placement: {{ hosts: 1, prefer: {{ region: eu }} }} }}
  second: {{ component: {hello}, placement: {{ hosts: 1, prefer: {{ region: eu }} }} }}
  third: {{ component: {hello}, placement: {{ near: eu }} }}
  west: {{ component: {hello}, placement: {{ near: us }} }}
providers:
  eu: {{ capability: messaging, backend: nats, region: eu, config: {{ url: '{url}' }} }}
  us: {{ capability: messaging, backend: nats, region: us, config: {{ url: '{url}' }} }}"
    ));
    let plan = us.cli_until(&["plan", &file.arg()], " on eu-1").await;

    for placed in ["first on eu-1", "second on eu-1", "third on eu-1", "west on us-1"] {
        assert_has(&plan, &format!("placement of {placed}\n"));
    }
}

#[tokio::test]
async fn release_over_its_own_share_of_errors_leaves_the_app_with_its_version_and_description() {
    let guest = component(CONFIG);
    let release = |config: &str, keys: &str| {
        app(&format!(
            "
actors: {{ front: {{ component: {guest}, config: {{ {config} }} }} }}
routes: [{{ actor: front }}]
{keys}"
        ))
    };
    let host = Weft::app(&release("v: 1", "version: spring\ndescription: The shop"), &[]);

    let broken = release("trap: yes", "rollout: { steps: [50%], each: 1h, maxErrors: 37% }");
    let (told, _) = under_requests(
        from_ref(&host),
        "/",
        host.cli_fails(1, &["deploy", &broken.arg()]),
    )
    .await;
    assert_has(&told, "more than maxErrors (37%)");

    let listed = host.api("/v1/apps");
    assert_eq!(listed["apps"][0]["version"], "spring");
    assert_eq!(listed["apps"][0]["description"], "The shop");
}

#[test]
fn schedule_makes_up_for_a_missed_run_unless_it_says_otherwise_or_was_stored_without_the_key() {
    let last: Timestamp = "2030-01-01T00:00:00Z".parse().unwrap();
    let now: Timestamp = "2030-01-03T12:00:00Z".parse().unwrap();

    for (keys, runs) in [("", true), ("missed: skip", false), ("missed: run", true)] {
        let text = format!(
            "
apiVersion: weft/v1
name: app
actors: {{ job: {{ component: job.wasm }} }}
schedules: [{{ actor: job, every: '@daily', call: GET /run, {keys} }}]"
        );
        let manifest = weft_compose::parse("app.yaml", &text).unwrap();
        let Trigger::Schedule(schedule) = &manifest.triggers[0].trigger else {
            panic!("the trigger is not a schedule");
        };

        let tick = schedule.timetable().unwrap().due(last, now).unwrap();
        assert_eq!(tick.runs, runs, "{keys}");

        let retained = weft_compose::manifest::parse_retained("retained", &text).unwrap();
        assert_eq!(retained.triggers == manifest.triggers, !keys.is_empty(), "{keys}");
        assert!(manifest.protect_callers && !retained.protect_callers);
        for written in [manifest, retained] {
            assert_eq!(
                weft_compose::parse("a", &written.to_yaml()).unwrap().triggers,
                written.triggers
            );
        }
    }
}
