//! The flags and variables of `weft up` and `weft host`, each by its effect.

mod telemetry;

use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_servers::{Nats, Signal, eventually, free_port, when};

use crate::support::apps::component;
use crate::support::guests::{ECHO, FAULT, MEMO, SCRIPTED, SECRET};
use crate::support::lattice::{hosts_of, monitor, monitored};
use crate::support::{
    AppFile, Reply, WAIT_MAX, Weft, assert_has, command, empty, get, http1, http2, request, weft,
};

/// Opens a connection and sends `text` on it.
async fn begin(host: &Weft, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(host.http).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

/// Reads until the host closes the connection.
async fn read_to_close(mut stream: TcpStream) -> String {
    let mut received = Vec::new();
    // A reset counts as a close.
    let read = tokio::time::timeout(WAIT_MAX, stream.read_to_end(&mut received)).await;
    assert!(read.is_ok(), "the connection is still open");

    String::from_utf8(received).unwrap()
}

#[tokio::test]
async fn idle_timeout_ends_an_unused_connection_and_the_pause_limit_ends_a_stalled_body() {
    const HALF: &str =
        "POST /count HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 10\r\n\r\nfirst";

    // Every other time limit is longer than the test waits.
    let start = |flag: &str| Weft::start(&[ECHO], &[flag, "--head-timeout=10m", "--timeout=10m"]);
    let short_idle = start("--idle-timeout=200ms");
    let short_pause = start("--body-pause=200ms");
    let mut waiting = begin(&short_pause, "").await;

    assert_eq!(read_to_close(begin(&short_idle, "").await).await, "");
    let used = begin(&short_idle, "GET /headers HTTP/1.1\r\nhost: a\r\n\r\n").await;
    assert_has(&read_to_close(used).await, "HTTP/1.1 200");

    waiting.write_all(HALF.as_bytes()).await.unwrap();
    assert_has(&read_to_close(waiting).await, "the body broke off");
    short_pause.wait_for_log("longer than --body-pause").await;
}

#[tokio::test]
async fn bare_component_outlives_its_client_if_the_host_ignores_aborts() {
    let host = Weft::start(&[SCRIPTED], &["--ignore-client-abort"]);

    // The guest logs a step that it does not know.
    drop(
        begin(
            &host,
            "GET /?steps=sleep:300,outlived HTTP/1.1\r\nhost: a\r\n\r\n",
        )
        .await,
    );
    host.wait_for_log("does not know the step").await;
}

#[tokio::test]
async fn tuning_flags_decide_whether_instances_are_reused_or_restored() {
    const RESTORED: &str = "weft_instance_restored_total";

    let reusing = Weft::start(&[MEMO], &["--reuse=100"]);
    eventually("an instance is reused", async || {
        when(reusing.get("/count").await, |reply| reply.text() == "2\n")
    })
    .await;

    // An instance that is too large to be reused is restored instead, if the kernel supports that.
    let restoring = Weft::start(&[MEMO], &["--reuse=100", "--reuse-memory=64KiB"]);
    let discarding = Weft::start(&[MEMO], &["--no-instance-restore"]);
    for _ in 0..10 {
        assert_eq!(restoring.get("/count").await.text(), "1\n");
        assert_eq!(discarding.get("/count").await.text(), "1\n");
    }
    assert_eq!(discarding.metric(RESTORED).await.unwrap_or_default(), 0.0);

    if restoring.ready["engine"]["pagemap_scan"] == true {
        eventually("an instance is restored", async || {
            restoring.get("/count").await;
            restoring.metric(RESTORED).await > Some(0.0)
        })
        .await;
    }
}

#[tokio::test]
async fn host_has_the_given_monitor_address_capacity_target_and_time_to_unload() {
    let address = format!("127.0.0.1:{}", free_port());
    let host = Weft::start(
        &[FAULT],
        &[
            "--monitor",
            &address,
            "--capacity-target=35%",
            "--unload-after=40ms",
        ],
    );

    assert_eq!(get(address.parse().unwrap(), "/live").await.status, 200);
    assert_eq!(host.api("/v1/capacity")["target_percent"], 35);

    assert_eq!(host.get("/ok").await.status, 200);
    eventually("the idle component is unloaded", async || {
        host.metric(r#"weft_component_evictions_total{weft_reason="idle"}"#)
            .await
            > Some(0.0)
    })
    .await;
    assert_eq!(host.get("/ok").await.status, 200);
}

#[test]
fn admin_api_with_a_certificate_answers_only_over_tls() {
    let folder = tempfile::tempdir().unwrap();
    let [certificate, key] =
        ["admin.pem", "admin.key"].map(|name| folder.path().join(name).display().to_string());
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();

    let address = format!("127.0.0.1:{}", free_port());
    let host = Weft::start(
        &[],
        &[
            "--admin",
            &address,
            "--admin-tls",
            &format!("{certificate}:{key}"),
        ],
    );
    let token = std::fs::read_to_string(host.data.path().join("admin.token")).unwrap();
    let list_hosts = |flags: &[&str]| {
        let mut client = command();
        client.args(["get", "hosts", "--server", &address]).args(flags);
        client.env("WEFT_TOKEN", token.trim()).output().unwrap()
    };

    let secure = list_hosts(&["--server-ca", &certificate]);
    assert!(secure.status.success(), "{secure:?}");
    assert!(!list_hosts(&[]).status.success());
}

#[tokio::test]
async fn host_of_a_named_lattice_takes_its_settings_from_variables() {
    let (nats_monitor, config) = monitored();
    let nats = Nats::start(&config);
    let url = nats.url();
    let address = format!("127.0.0.1:{}", free_port());

    let secret = component(SECRET);
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors: {{ web: {{ component: {secret}, secrets: {{ key: 'file:key' }} }} }}
routes: [{{ actor: web }}]
"
    ));
    let key = app.beside("secrets/key", "sesame");

    let mut start = command();
    start.arg("host").envs([
        ("WEFT_NATS", url.as_str()),
        ("WEFT_NATS_INBOX", "_INBOX_shop"),
        ("WEFT_LATTICE", "shop"),
        ("WEFT_HOST_NAME", "eu-1"),
        ("WEFT_CONTROLLER", "true"),
        ("WEFT_LABELS", "region=eu,zone=a"),
        ("WEFT_MONITOR", address.as_str()),
        ("WEFT_LOG_FORMAT", "text"),
        ("WEFT_SHUTDOWN_DELAY", "10m"),
    ]);
    start.env("WEFT_SECRET_FILES", key.parent().unwrap());
    start.env("WEFT_CONFIG", app.beside("host.yaml", "capacity-target: 35%\n"));
    let host = Weft::spawn(start, Arc::new(tempfile::tempdir().unwrap()));

    let members = hosts_of(&host).await;
    assert_eq!(
        members[0]["labels"],
        serde_json::json!({ "region": "eu", "zone": "a" })
    );
    assert_eq!(host.monitor.to_string(), address);
    assert_has(
        &monitor(nats_monitor, "/connz?subs=1").to_string(),
        "_INBOX_shop.eu-1.",
    );
    eventually("the host plans with the target from its file", async || {
        when(host.api("/v1/capacity"), |capacity| {
            capacity["target_percent"] == 35
        })
    })
    .await;

    let deployed = weft(&["deploy", &app.arg(), "--nats", &url, "--lattice", "shop"]);
    assert!(deployed.status.success(), "{deployed:?}");
    assert!(!weft(&["get", "hosts", "--nats", &url]).status.success());
    eventually("the actor reads its secret", async || {
        when(host.get("/key").await, |reply| reply.text() == "string: sesame")
    })
    .await;

    host.signal(Signal::TERM);
    host.wait_for_log("INFO weft_host: draining").await;
    eventually("the host is not ready", async || {
        get(host.monitor, "/ready").await.status == 503
    })
    .await;
    assert_eq!(host.get("/key").await.status, 200);
}

#[tokio::test]
async fn responses_end_their_connections_during_the_shutdown_delay() {
    let host = Weft::start(&[ECHO], &["--shutdown-delay=10m"]);
    let count = || request("POST", "http://weft.test/count").body(empty()).unwrap();
    let mut first = http1(host.http).await;
    let mut second = http2(host.http).await;
    let before = Reply::read(first.sender.send_request(count()).await.unwrap()).await;
    assert_eq!(before.status, 200);

    host.signal(Signal::TERM);
    eventually("the host is leaving", async || {
        get(host.monitor, "/ready").await.status == 503
    })
    .await;
    let last = Reply::read(first.sender.send_request(count()).await.unwrap()).await;
    assert!(last.status == 200 && last.header("connection") == "close");
    assert_eq!(second.send_request(count()).await.unwrap().status(), 200);
    eventually("HTTP/2 is closed too", async || second.is_closed()).await;
}
