//! Behaviour that operators and scripts rely on: signals, probes, logs, metrics, traces and the remaining commands.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use weft_observability::test_collector::TestCollector;
use weft_servers::{Signal, eventually};

use crate::support::guests::{ECHO, FAULT, HELLO, KV, REPLY};
use crate::support::{
    AppFile, WAIT_MAX, Weft, command, empty, get, guest, http1, over_unix, request, send, weft,
};

/// Longer than the time within which two signals count as one.
const ONE_SIGNAL: Duration = Duration::from_millis(600);

#[tokio::test]
async fn ready_line_has_all_addresses() {
    let weft = Weft::start(&[HELLO], &[]);
    assert_eq!(weft.ready["ready"], true);
    assert_eq!(weft.ready["profile"], "fast");
    let socket = weft.ready["admin"]
        .as_str()
        .unwrap()
        .strip_prefix("unix:")
        .unwrap();
    assert_eq!(
        std::fs::metadata(socket).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let status: Value = serde_json::from_str(&over_unix(socket.as_ref(), "/v1/host")).unwrap();
    assert_eq!(status["state"], "ready");
}

#[tokio::test]
async fn sigterm_finishes_running_requests_and_exits_0() {
    let mut weft = Weft::start(&[FAULT], &[]);
    let running = get(weft.http, "/sleep?ms=1000");
    let stop = async {
        weft.wait_until_live(1).await;
        weft.signal(Signal::TERM);
        eventually("it is not ready", async || weft.log().contains("draining")).await;
        let ready = loop {
            let ready = get(weft.monitor, "/ready").await;
            if ready.status != 200 {
                break ready;
            }
        };
        assert_eq!((ready.status, ready.text()), (503, "draining\n"));
        assert_eq!(get(weft.monitor, "/live").await.status, 200);
    };
    let (answer, ()) = tokio::join!(running, stop);
    assert_eq!(answer.status, 200);
    assert_eq!(weft.wait().code(), Some(0));
    assert!(!weft.data.path().join("admin.sock").exists());
}

/// Whether a request ends without a response.
async fn is_cut(weft: &Weft, path: &str) -> bool {
    let mut connection = http1(weft.http).await;
    let answer = connection
        .sender
        .send_request(request("GET", path).body(empty()).unwrap());
    answer.await.is_err()
}

#[tokio::test]
async fn requests_that_outlast_the_drain_timeout_are_ended() {
    let mut weft = Weft::start(&[FAULT], &["--drain-timeout", "300ms"]);
    let running = is_cut(&weft, "/sleep?ms=20000");
    let stop = async {
        weft.wait_until_live(1).await;
        weft.signal(Signal::INT);
    };
    let (cut, ()) = tokio::join!(running, stop);
    assert!(cut);
    assert_eq!(weft.wait().code(), Some(0));
}

#[tokio::test]
async fn a_second_signal_quits_at_once() {
    let mut weft = Weft::start(&[FAULT], &[]);
    let running = is_cut(&weft, "/sleep?ms=20000");
    let stop = async {
        weft.wait_until_live(1).await;
        weft.signal(Signal::TERM);
        weft.wait_for_log("draining").await;
        tokio::time::sleep(ONE_SIGNAL).await;
        weft.signal(Signal::TERM);
    };
    let (cut, ()) = tokio::join!(running, stop);
    assert!(cut);
    assert_eq!(weft.wait().code(), Some(1));
}

#[tokio::test]
async fn two_signals_in_quick_succession_count_as_one() {
    let mut weft = Weft::start(&[FAULT], &[]);
    let running = get(weft.http, "/sleep?ms=1500");
    let stop = async {
        weft.wait_until_live(1).await;
        // This happens where a package manager and a terminal both forward one Ctrl-C.
        weft.signal(Signal::INT);
        weft.signal(Signal::INT);
    };
    let (answer, ()) = tokio::join!(running, stop);
    assert_eq!(answer.status, 200);
    assert_eq!(weft.wait().code(), Some(0));
}

#[tokio::test]
async fn monitor_serves_probes_and_metrics() {
    let weft = Weft::start(&[HELLO, FAULT], &[]);
    assert_eq!(get(weft.monitor, "/live").await.status, 200);
    assert_eq!(get(weft.monitor, "/ready").await.status, 200);
    weft.get("/hello/plain").await;
    weft.get("/fault/trap").await;
    weft.get("/nobody").await;
    let metrics = get(weft.monitor, "/metrics").await;
    for expected in [
        "http_server_request_duration_seconds_count{",
        "weft_actor=\"default/hello/hello\"",
        "weft_outcome=\"trap\"",
        "weft_invocation_queue_duration_seconds",
        "weft_instance_memory_peak_bytes",
        "weft_pool_slots",
    ] {
        assert!(
            metrics.text().contains(expected),
            "`{expected}` is missing in {}",
            metrics.text()
        );
    }
}

#[tokio::test]
async fn request_whose_client_gives_up_is_measured_once_with_its_route() {
    use std::io::Write as _;

    let weft = Weft::start(&[HELLO, FAULT], &[]);
    let lines_with = async |name: &str, part: &str| {
        let text = get(weft.monitor, "/metrics").await.text().to_owned();
        let wanted = text
            .lines()
            .filter(|line| line.starts_with(name) && line.contains(part));
        Vec::from_iter(wanted.map(str::to_owned))
    };
    let mut client = std::net::TcpStream::connect(weft.http).unwrap();
    client
        .write_all(b"GET /fault/sleep?ms=20000 HTTP/1.1\r\nhost: a\r\n\r\n")
        .unwrap();
    eventually("the request is active", async || {
        !lines_with("http_server_active_requests", " 1").await.is_empty()
    })
    .await;
    drop(client);
    eventually("the request is counted", async || {
        let counted = lines_with("http_server_request_duration_seconds_count", "fault").await;
        let parts = [r#"error_type="cancelled""#, r#"http_route="/fault"#, "} 1"];
        counted.len() == 1 && parts.iter().all(|part| counted[0].contains(part))
    })
    .await;
}

#[tokio::test]
async fn trace_continues_through_host_and_guest_and_is_exported_over_otlp() {
    let collector = TestCollector::start().await.unwrap();
    let endpoint = collector.endpoint();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
    ];
    let weft = Weft::start_with(&[ECHO], &[], &env, Arc::new(tempfile::tempdir().unwrap()));
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let traced = request("GET", "/headers")
        .header("traceparent", parent)
        .body(empty())
        .unwrap();
    let seen = send(weft.http, traced).await;
    let span = collector
        .wait_for_span("GET /", WAIT_MAX)
        .await
        .expect("no span came");
    assert_eq!(
        format!("{:032x}", span.trace_id),
        "0af7651916cd43dd8448eb211c80319c"
    );
    assert_eq!(
        format!("{:016x}", span.parent_span_id.unwrap()),
        "b7ad6b7169203331"
    );
    let inside = format!(
        "traceparent: 00-0af7651916cd43dd8448eb211c80319c-{:016x}-01",
        span.span_id
    );
    assert!(
        seen.text().contains(&inside),
        "`{inside}` is missing in {}",
        seen.text()
    );
}

#[tokio::test]
async fn traceparent_reaches_the_guest_unchanged_without_an_exporter() {
    let weft = Weft::start(&[ECHO], &[]);
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let traced = request("GET", "/headers")
        .header("traceparent", parent)
        .body(empty())
        .unwrap();
    let seen = send(weft.http, traced).await;
    assert!(
        seen.text().contains(&format!("traceparent: {parent}")),
        "{}",
        seen.text()
    );
}

#[tokio::test]
async fn weft_logs_prints_and_follows_what_an_actor_wrote() {
    let weft = Weft::start(&[FAULT, HELLO], &[]);
    weft.get("/fault/log?n=3&len=10").await;
    let data = weft.data.path().to_str().unwrap();
    let args = [
        "logs",
        "--data",
        data,
        "--actor",
        "default/fault/fault",
        "--tail",
        "2",
    ];
    let output = crate::support::weft(&args);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8(output.stdout).unwrap().lines().count(), 2);

    let mut follower = command()
        .args([
            "logs",
            "-f",
            "--tail",
            "0",
            "--output",
            "json",
            "--data",
            data,
            "--actor",
            "default/fault/fault",
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    // The command follows the log once it prints a line; until then the test keeps logging.
    let first = std::thread::spawn(move || lines.next().unwrap().unwrap());
    while !first.is_finished() {
        weft.get("/fault/log?n=1&len=10").await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let line: Value = serde_json::from_str(&first.join().unwrap()).unwrap();
    assert_eq!(line["actor"], "default/fault/fault");
    let _ = follower.kill();
    let _ = follower.wait();
}

#[test]
fn weft_logs_without_a_running_host_prints_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let output = weft(&["logs", "--data", dir.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(5));
    assert!(String::from_utf8(output.stderr).unwrap().contains("weft up"));
}

#[tokio::test]
async fn admin_api_over_tcp_requires_the_token() {
    let weft = Weft::start(&[HELLO], &["--admin", "127.0.0.1:0"]);
    let admin = weft.ready["admin_tcp"]
        .as_str()
        .unwrap()
        .trim_start_matches("http://")
        .parse()
        .unwrap();
    let ask = |token: &str| {
        let request = http::Request::get("/v1/host").header("host", "localhost");
        send(
            admin,
            request
                .header("authorization", format!("Bearer {token}"))
                .body(empty())
                .unwrap(),
        )
    };
    assert_eq!(ask("guess").await.status, 401);
    let token = std::fs::read_to_string(weft.data.path().join("admin.token")).unwrap();
    assert_eq!(ask(token.trim()).await.status, 200);
}

#[test]
fn inspect_lists_imports_and_whether_the_host_provides_them() {
    let output = weft(&["inspect", guest(HELLO).to_str().unwrap(), "--output", "json"]);
    let inspection: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (&inspection["serves_http"], &inspection["runs_here"]),
        (&true.into(), &true.into())
    );
    assert!(
        inspection["exports"][0]
            .as_str()
            .unwrap()
            .starts_with("wasi:http/incoming-handler@0.2.")
    );
    let output = weft(&["inspect", guest(REPLY).to_str().unwrap()]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains("weft:test/reply") && text.contains("no HTTP handler"),
        "{text}"
    );
}

#[tokio::test]
async fn inspect_lists_the_providers_for_each_import() {
    let kv = guest(KV);
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: store
actors:
  kv: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: values }} }} }}
providers:
  values: {{ capability: key-value, backend: redb }}
  scratch: {{ capability: key-value, backend: memory }}
  tables: {{ capability: sql, backend: sqlite }}
",
        kv.display()
    ));
    let host = Weft::app(&app, &[]);
    let of = |args: &[&str]| {
        let output = weft(&[&["inspect", kv.to_str().unwrap()][..], args].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let alone = of(&[]);
    assert!(
        alone.contains("wasi:keyvalue/store@0.2.0-draft")
            && alone.contains("by a link to a provider of key-value\n"),
        "{alone}"
    );
    let data = host.data.path().to_str().unwrap();
    let asked = of(&["--data", data]);
    let named = "a provider of key-value: default/store/scratch (memory), default/store/values (redb)\n";
    assert!(asked.contains(named) && !asked.contains("tables"), "{asked}");
    let asked: Value = serde_json::from_str(&of(&["--data", data, "--output", "json"])).unwrap();
    let imports = asked["imports"].as_array().unwrap();
    let store = imports
        .iter()
        .find(|import| import["name"] == "wasi:keyvalue/store@0.2.0-draft")
        .unwrap();
    assert_eq!(store["capability"], "key-value");
    assert_eq!(store["providers"][1]["backend"], "redb");
}

#[test]
fn doctor_and_completions_print_their_output() {
    let output = weft(&["doctor", "--output", "json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["engine"]["slots"].as_u64().unwrap() > 0);
    let dense = weft(&["doctor", "--profile", "dense"]);
    assert!(
        String::from_utf8(dense.stdout)
            .unwrap()
            .contains("profile              dense")
    );
    assert!(
        String::from_utf8(weft(&["completions", "bash"]).stdout)
            .unwrap()
            .contains("_weft")
    );
}

#[tokio::test]
async fn host_keeps_serving_during_the_shutdown_delay_but_is_not_ready() {
    let mut weft = Weft::start(&[HELLO], &["--shutdown-delay", "6s"]);
    assert_eq!(get(weft.monitor, "/ready").await.status, 200);
    weft.signal(Signal::TERM);
    while get(weft.monitor, "/ready").await.status == 200 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(weft.get("/plain").await.status, 200);
    assert_eq!(weft.wait().code(), Some(0));
}

#[tokio::test]
async fn data_flag_finds_a_host_in_a_deep_folder_despite_nats_variables() {
    let top = tempfile::tempdir().unwrap();
    let deep = top.path().join("a".repeat(100)).join("b".repeat(100));
    std::fs::create_dir_all(&deep).unwrap();
    let data = Arc::new(tempfile::tempdir_in(&deep).unwrap());
    let weft = Weft::start_with(&[HELLO], &[], &[], data);
    let mut get = command();
    get.args(["get", "apps", "--data"]).arg(weft.data.path());
    let output = get.env("WEFT_NATS", "nats://127.0.0.1:1").output().unwrap();
    let told = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success() && told.contains("default/hello"),
        "{told}"
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn commands_time_out_if_the_host_is_suspended() {
        let weft = Weft::start(&[HELLO], &[]);
        weft.freeze();
        let output = weft.try_cli(&["get", "apps"]).await;
        weft.signal(Signal::CONT);
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(5), "{error}");
        assert!(error.contains("is its process stopped"), "{error}");
        assert_eq!(weft.get("/plain").await.status, 200);
    }

    #[tokio::test]
    async fn host_serves_requests_with_the_dense_profile() {
        let weft = Weft::start(&[HELLO], &["--profile", "dense"]);
        assert_eq!(weft.ready["profile"], "dense");
        assert_eq!(weft.get("/plain").await.status, 200);
    }
}
