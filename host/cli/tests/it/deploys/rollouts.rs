//! Probes and rollouts on one host. A step that must not end during the test is set to last an hour.

use std::collections::BTreeSet;
use std::slice::from_ref;

use weft_servers::{Redis, free_port};

use crate::support::guests::{CALLEE, CALLER, CONFIG, FAULT, KV, MESSENGER};
use crate::support::{
    AppFile, Reply, Weft, assert_all_ok, assert_has, empty, guest, request, send, under_requests,
};

const HALF: &str = "rollout: { steps: [50%], each: 1h }";

/// An app that answers with its configuration. `actor` and `more` are added to its actor and to the manifest.
fn web(actor: &str, more: &str) -> AppFile {
    let component = guest(CONFIG).display().to_string();
    AppFile::new(&format!(
        "apiVersion: weft/v1\nname: web\nactors:\n  front: {{ component: {component}, {actor} }}\nroutes: [{{ actor: front }}]\n{more}"
    ))
}

fn version(n: u32, more: &str) -> AppFile {
    web(&format!("config: {{ v: {n} }}"), more)
}

async fn begin(host: &Weft, app: &AppFile) {
    host.cli(&["deploy", &app.arg(), "--detach"]).await;
    host.cli_until(&["get", "rollouts"], "at 50%").await;
}

async fn get_with(host: &Weft, headers: &[(&str, &str)]) -> Reply {
    let request = headers
        .iter()
        .fold(request("GET", "/"), |request, (name, value)| {
            request.header(*name, *value)
        });
    send(host.http, request.body(empty()).unwrap()).await
}

/// The distinct answers to 40 requests.
async fn answers(host: &Weft, headers: &[(&str, &str)]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        seen.insert(get_with(host, headers).await.text().trim().to_owned());
    }
    seen.into_iter().collect()
}

#[tokio::test]
async fn a_good_release_passes_its_steps_and_can_be_rolled_back() {
    let host = Weft::app(&version(1, ""), &[]);
    let next = version(2, "rollout: { steps: [10%, 50%], each: 1s }");
    let (told, replies) = under_requests(from_ref(&host), "/", host.cli(&["deploy", &next.arg()])).await;
    assert_has(&told, "revision 2 of default/web now serves all calls");
    assert_all_ok(&replies);
    assert_eq!(answers(&host, &[]).await, ["v=2"]);
    let events = host.cli(&["events", "web"]).await;
    for step in ["begins", "gets 10%", "gets 50%", "promoted"] {
        assert_has(&events, &format!("rollout of revision 2 ({step}"));
    }
    assert_has(&host.cli(&["deploy", &next.arg()]).await, "nothing to change");
    host.cli(&["rollback", "web"]).await;
    assert_eq!(answers(&host, &[]).await, ["v=1"]);
}

#[tokio::test]
async fn a_release_over_a_bound_is_undone_and_its_number_is_not_used_again() {
    let host = Weft::app(&version(1, ""), &[]);
    let traps = web("config: { trap: yes }", HALF);
    let slow = web(
        "config: { sleep-ms: 60 }",
        "rollout: { steps: [50%], each: 1h, maxP99: 50ms }",
    );
    // `traps` is listed twice, to check that a manifest that failed can be deployed again.
    for (app, bound) in [
        (&traps, "maxErrors (1%)"),
        (&traps, "maxErrors (1%)"),
        (&slow, "maxP99 (50ms)"),
    ] {
        let (told, _) =
            under_requests(from_ref(&host), "/", host.cli_fails(1, &["deploy", &app.arg()])).await;
        assert_has(&told, "failed and was rolled back: at 50%");
        assert_has(&told, bound);
        assert_eq!(answers(&host, &[]).await, ["v=1"]);
    }
    assert_has(&host.cli(&["deploy", &version(5, "").arg()]).await, "revision 5");
    host.cli(&["rollback", "web"]).await;
    assert_eq!(answers(&host, &[]).await, ["v=1"]);
}

#[tokio::test]
async fn a_missing_secret_is_a_condition_and_fails_no_rollout() {
    let host = Weft::app(&version(1, ""), &[]);
    host.cli(&[
        "deploy",
        &web("secrets: { key: 'secret:later' }", "rollout: {}").arg(),
    ])
    .await;
    assert_has(
        &host.cli(&["get", "conditions"]).await,
        "secrets of default/web/front",
    );
}

#[tokio::test]
async fn only_clients_in_preview_networks_can_name_a_revision() {
    let host = Weft::app(
        &version(1, ""),
        &[
            "--trusted-proxy",
            "127.0.0.1/32",
            "--preview-from",
            "192.0.2.0/24",
        ],
    );
    let renamed = version(1, "version: other");
    assert_has(
        &host.cli_fails(3, &["deploy", &renamed.arg(), "--paused"]).await,
        "this change can't be paused",
    );
    assert_has(
        &host.cli(&["deploy", &version(2, "").arg(), "--paused"]).await,
        "has passed its probes",
    );
    for (client, answer) in [
        ("192.0.2.7", "v=2"),
        ("198.51.100.7", "v=1"),
        ("192.0.2.7, 198.51.100.7", "v=1"),
        ("?", "v=1"),
    ] {
        assert_eq!(
            answers(&host, &[("weft-revision", "2"), ("x-forwarded-for", client)]).await,
            [answer]
        );
    }
    host.cli(&["rollout", "resume", "web"]).await;
    host.cli(&["rollout", "status", "web"]).await;
    assert_eq!(answers(&host, &[]).await, ["v=2"]);
}

#[tokio::test]
async fn a_new_provider_comes_and_goes_with_its_rollout_unless_another_app_uses_it() {
    let host = Weft::app(&version(1, ""), &[]);
    let next = version(
        2,
        &format!(
            "{HALF}\nproviders: {{ values: {{ capability: key-value, backend: redb, allowFrom: [user] }} }}"
        ),
    );
    begin(&host, &next).await;
    assert_has(&host.cli(&["get", "providers"]).await, "default/web/values");
    host.cli(&["rollout", "abort", "web"]).await;
    assert_eq!(host.cli(&["get", "providers"]).await, "");

    begin(&host, &next).await;
    host.cli(&["rollout", "promote", "web"]).await;
    let user = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: user\nactors:\n  kv: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: default/web/values }} }} }}",
        guest(KV).display()
    ));
    host.cli(&["deploy", &user.arg()]).await;
    assert_has(
        &host.cli_fails(3, &["rollback", "web"]).await,
        "default/user/kv uses",
    );
}

/// An app that keeps its values on the Redis at `url`. `actor` is added to its actor.
fn values_at(url: &str, actor: &str) -> AppFile {
    AppFile::new(&format!(
        "apiVersion: weft/v1\nname: store\nactors:\n  kv: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: values }} }}, {actor} }}\n\
         providers: {{ values: {{ capability: key-value, backend: redis, config: {{ url: '{url}' }} }} }}\nroutes: [{{ actor: kv }}]",
        guest(KV).display()
    ))
}

#[tokio::test]
async fn each_message_goes_to_one_of_the_revisions() {
    let post = |bucket: &str| {
        AppFile::new(&format!(
            "
apiVersion: weft/v1
name: post
rollout: {{ steps: [50%], each: 1h }}
actors:
  post:
    component: {}
    links: {{ wasmcloud:messaging: {{ provider: events }}, wasi:keyvalue: {{ provider: counts, bucket: {bucket} }} }}
providers:
  events: {{ capability: messaging, backend: lattice }}
  counts: {{ capability: key-value, backend: memory }}
routes: [{{ actor: post }}]
subscriptions: [{{ provider: events, subject: orders.*, actor: post }}]
",
            guest(MESSENGER).display()
        ))
    };
    let host = Weft::app(&post("one"), &["--preview-from", "127.0.0.1/32"]);
    begin(&host, &post("two")).await;
    for _ in 0..40 {
        assert_eq!(host.send("POST", "/publish/orders.new", "m").await.status, 200);
    }
    let heard_by = async |revision: u32| {
        let request = request("GET", "/heard/m").header("weft-revision", revision);
        let reply = send(host.http, request.body(empty()).unwrap()).await;
        reply
            .text()
            .split(' ')
            .next()
            .unwrap()
            .parse::<u32>()
            .unwrap_or_default()
    };
    let all = async { while heard_by(1).await + heard_by(2).await < 40 {} };
    tokio::time::timeout(crate::support::WAIT_MAX, all).await.unwrap();
    let old = heard_by(1).await;
    let new = heard_by(2).await;
    assert!(old > 0 && new > 0 && old + new == 40, "{old} and {new}");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_release_that_fails_its_probe_or_cannot_start_gets_no_call() {
        let host = Weft::app(&version(1, ""), &[]);
        let traps = web("config: { trap: yes }, probe: /health", "");
        for (app, reason) in [
            (&traps, "front failed its probe `GET /health`"),
            (
                &web("limits: { memory: 64KiB }", ""),
                "front can't be instantiated",
            ),
        ] {
            let (told, replies) =
                under_requests(from_ref(&host), "/", host.cli_fails(1, &["deploy", &app.arg()])).await;
            assert_has(&told, reason);
            assert_all_ok(&replies);
        }
        // The probe that failed is not real traffic.
        assert_eq!(host.api("/v1/stats")["actors"][0]["errors"], 0);
        let unknown = web("probe: 'a:b/c.d'", "");
        assert_has(
            &host.cli_fails(3, &["deploy", &unknown.arg()]).await,
            "exports no `a:b/c.d`",
        );
        host.cli(&["deploy", &traps.arg(), "--immediate"]).await;
        assert_eq!(host.get("/").await.status, 500);
    }

    #[tokio::test]
    async fn a_client_stays_with_its_revision_by_cookie_header_or_address() {
        let host = Weft::app(&version(1, ""), &["--trusted-proxy", "127.0.0.1/32"]);
        begin(&host, &version(2, HALF)).await;
        assert_eq!(answers(&host, &[]).await, ["v=1", "v=2"]);
        let first = host.get("/").await;
        let cookie = format!("a=b; {}", first.header("set-cookie").split(';').next().unwrap());
        assert_eq!(
            answers(&host, &[("cookie", &cookie)]).await,
            [first.text().trim()]
        );

        for (affinity, header) in [("header:X-User", "x-user"), ("address", "x-forwarded-for")] {
            begin(
                &host,
                &version(
                    2,
                    &format!("rollout: {{ steps: [50%], each: 1h, affinity: '{affinity}' }}"),
                ),
            )
            .await;
            let mut seen = BTreeSet::new();
            for client in 0..10 {
                seen.insert(
                    answers(&host, &[(header, &format!("192.0.2.{client}"))])
                        .await
                        .concat(),
                );
            }
            assert_eq!(Vec::from_iter(seen), ["v=1", "v=2"], "{affinity}");
        }
    }

    #[tokio::test]
    async fn a_rollout_survives_a_restart_and_is_replaced_aborted_or_promoted() {
        let first = version(1, "");
        let host = Weft::app(&first, &[]);
        begin(&host, &version(2, HALF)).await;
        host.cli(&["rollout", "pause", "web"]).await;
        let host = Weft::up(&[], &[], &[], host.kill());
        assert_has(
            &host.cli_until(&["get", "rollouts"], "0 calls").await,
            "paused at 50%",
        );
        assert_eq!(answers(&host, &[]).await, ["v=1", "v=2"]);
        assert_has(
            &host.cli_fails(3, &["rollback", "web"]).await,
            "weft rollout abort",
        );

        let third = version(3, HALF);
        begin(&host, &third).await;
        assert_has(
            &host.cli(&["deploy", &third.arg(), "--detach"]).await,
            "nothing to change",
        );
        assert_eq!(answers(&host, &[]).await, ["v=1", "v=3"]);
        for (command, answer) in [
            (&["rollout", "abort", "web"][..], "v=1"),
            (&["deploy", &first.arg()], "v=1"),
            (&["rollout", "promote", "web"], "v=3"),
        ] {
            begin(&host, &third).await;
            host.cli(command).await;
            assert_eq!(answers(&host, &[]).await, [answer]);
        }

        begin(&host, &version(4, HALF)).await;
        host.cli(&["delete", "app", "web"]).await;
        assert_eq!(
            host.api("/v1/controller/records")["records"],
            serde_json::json!([])
        );
    }

    #[tokio::test]
    async fn a_release_whose_new_store_is_dead_or_fails_the_probe_is_not_promoted() {
        const PROBE: &str = "probe: /default/marker";
        let current = Redis::start();
        let next = Redis::start();
        let host = Weft::app(&values_at(&current.url(), ""), &[]);
        let put = async |value: &'static str| {
            assert_eq!(host.send("PUT", "/default/marker", value).await.status, 200)
        };
        put("current").await;
        let dead = format!("redis://127.0.0.1:{}", free_port());
        let renamed = AppFile::new(
            &std::fs::read_to_string(values_at(&dead, "").path())
                .unwrap()
                .replace("provider: values", "provider: added")
                .replace("{ values:", "{ added:"),
        );
        for (app, reason) in [
            (renamed, "server of the provider added does not answer"),
            (
                values_at(&dead, ""),
                "server of the provider values does not answer",
            ),
            (
                values_at(&next.url(), PROBE),
                "kv failed its probe `GET /default/marker`: status 404",
            ),
        ] {
            assert_has(
                &host.cli_fails(1, &["deploy", &app.arg(), "--no-copy"]).await,
                reason,
            );
            assert_eq!(host.get("/default/marker").await.text(), "current");
        }

        host.cli(&["deploy", &values_at(&next.url(), "").arg(), "--no-copy"])
            .await;
        put("next").await;
        host.cli(&["deploy", &values_at(&current.url(), PROBE).arg(), "--no-copy"])
            .await;
        assert_eq!(host.get("/default/marker").await.text(), "current");
    }

    #[tokio::test]
    async fn calls_of_other_apps_try_a_release() {
        let back = |limits: &str| {
            AppFile::new(&format!(
                "
apiVersion: weft/v1
name: back
{HALF}
actors:
  callee:
    component: {}
    limits: {{ {limits} }}
    probe: test:call/echo.nothing
    allowFrom: [front]
    links: {{ test:call/echo: {{ actor: callee }} }}
",
                guest(CALLEE).display()
            ))
        };
        let front = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: front
actors:
  caller: {{ component: {}, links: {{ test:call: {{ actor: default/back/callee }} }} }}
routes: [{{ actor: caller }}]
",
            guest(CALLER).display()
        ));
        let host = Weft::app(&back(""), &[]);
        host.cli(&["deploy", &front.arg()]).await;
        let hasty = back("timeout: 100ms");
        let (told, _) = under_requests(
            from_ref(&host),
            "/wait?ms=150",
            host.cli_fails(1, &["deploy", &hasty.arg()]),
        )
        .await;
        assert_has(&told, "more than maxErrors");
    }

    #[tokio::test]
    async fn a_release_is_exported_with_its_component_and_undone_if_its_responses_break_off() {
        let host = Weft::app(&version(1, ""), &[]);
        let next = web("limits: { streamTimeout: 100ms }", HALF);
        let component = format!("actors.front.component={}", guest(FAULT).display());
        host.cli(&["deploy", &next.arg(), "--set", &component, "--detach"])
            .await;
        let archive = next.path().with_extension("tar").display().to_string();
        assert_has(
            &host.cli(&["controller", "export", &archive]).await,
            "2 components",
        );
        let requests = async {
            loop {
                host.try_send("GET", "/stall-body", "").await;
            }
        };
        tokio::select! {
            told = host.cli_fails(1, &["rollout", "status", "web"]) => assert_has(&told, "more than maxErrors"),
            () = requests => {}
        }
    }
}
