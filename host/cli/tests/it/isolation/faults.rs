//! Guests that fail or misbehave affect only their own invocation.

use std::time::Duration;

use http_body_util::BodyExt as _;
use weft_servers::eventually;

use crate::support::guests::{FAULT, HELLO, LOGGER};
use crate::support::{WAIT_MAX, Weft, empty, http1, request};

/// The status and the problem code of the response for `path`.
async fn problem(weft: &Weft, path: &str) -> (u16, String) {
    let reply = weft.get(path).await;
    let document = reply.json();
    assert_eq!(reply.header("content-type"), "application/problem+json");
    assert_eq!(document["status"], reply.status);
    (reply.status, document["code"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn trap_details_are_logged_but_not_sent_to_the_caller() {
    let weft = Weft::start(&[FAULT], &[]);
    let reply = weft.get("/trap").await;
    assert_eq!(reply.status, 500);
    assert!(
        !reply.text().contains("deep_in_the_guest") && !reply.text().contains("wasm"),
        "{}",
        reply.text()
    );
    let invocation = reply.json()["invocation"].as_str().unwrap().to_owned();
    weft.wait_for_log(&invocation).await;
    weft.wait_for_log("deep_in_the_guest").await;
    assert_eq!(weft.get("/ok").await.status, 200);
}

#[tokio::test]
async fn endless_loop_ends_at_its_cpu_limit_while_others_are_served() {
    let weft = Weft::start(&[FAULT, HELLO], &["--cpu-time", "300ms"]);
    let spin = problem(&weft, "/fault/spin");
    let others = async {
        for _ in 0..50 {
            assert_eq!(weft.get("/hello/plain").await.status, 200);
        }
    };
    let (spun, ()) = tokio::join!(spin, others);
    assert_eq!(spun, (500, "cpu".to_owned()));
}

#[tokio::test]
async fn guest_that_allocates_endlessly_ends_at_its_memory_limit() {
    let weft = Weft::start(&[FAULT], &["--memory", "32MiB"]);
    // Most of an idle host's memory consists of the pages of its binary.
    let before = weft.memory_kib("VmHWM");
    assert_eq!(problem(&weft, "/memory").await, (500, "memory".to_owned()));
    let grown = weft.memory_kib("VmHWM") - before;
    assert!(grown < 56 << 10, "the host grew by {grown} KiB");
}

#[tokio::test]
async fn endless_recursion_and_too_many_handles_trap() {
    let weft = Weft::start(&[FAULT], &[]);
    assert_eq!(problem(&weft, "/stack").await, (500, "trap".to_owned()));
    assert_eq!(problem(&weft, "/handles").await.0, 500);
    assert_eq!(weft.get("/ok").await.status, 200);
}

#[tokio::test]
async fn guest_that_sets_no_response_gives_502() {
    let weft = Weft::start(&[FAULT], &[]);
    assert_eq!(
        problem(&weft, "/no-response").await,
        (502, "refused-by-guest".to_owned())
    );
}

#[tokio::test]
async fn guest_that_responds_after_its_timeout_is_ended() {
    let weft = Weft::start(&[FAULT], &["--timeout", "200ms"]);
    assert_eq!(
        problem(&weft, "/sleep?ms=60000").await,
        (504, "deadline".to_owned())
    );
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn trap_before_the_response_head_is_sent_gives_500() {
    let weft = Weft::start(&[FAULT], &[]);
    // If the guest is preempted before it traps, the head is sent and the response is cut off. Retry in that case.
    for _ in 0..100 {
        if let Some(reply) = weft.try_send("GET", "/trap-after-head", "").await {
            assert_eq!(reply.problem(), (500, "trap".to_owned()));
            return;
        }
    }
    panic!("each response broke off:\n{}", weft.log());
}

#[tokio::test]
async fn disconnecting_client_ends_the_stream_of_its_guest() {
    let weft = Weft::start(&[FAULT], &[]);
    for path in ["/endless-body", "/stall-body"] {
        let mut connection = http1(weft.http).await;
        let answer = connection
            .sender
            .send_request(request("GET", path).body(empty()).unwrap());
        let answer = tokio::time::timeout(Duration::from_millis(300), answer).await;
        weft.wait_until_live(1).await;
        drop((answer, connection));
        weft.wait_until_idle().await;
    }
}

#[tokio::test]
async fn response_stream_ends_at_the_stream_timeout() {
    let weft = Weft::start(&[FAULT], &["--stream-timeout", "300ms"]);
    let mut connection = http1(weft.http).await;
    let request = request("GET", "/stall-body").body(empty()).unwrap();
    let response = connection.sender.send_request(request).await.unwrap();
    let body = tokio::time::timeout(WAIT_MAX, response.into_body().collect())
        .await
        .unwrap();
    assert!(body.is_err(), "a cut body looked whole");
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn calls_over_the_concurrency_limit_queue_and_those_over_the_queue_get_503() {
    let weft = Weft::start(
        &[FAULT],
        &["--concurrency", "1", "--queue", "1", "--queue-wait", "60s"],
    );
    let running = weft.get("/sleep?ms=6000");
    let waiting = async {
        weft.wait_until_live(1).await;
        weft.get("/ok").await
    };
    let shed = async {
        let path = weft.data.path().join("admin.sock");
        let has_waiting = || crate::support::over_unix(&path, "/v1/actors").contains("\"waiting\":1");
        eventually("a call waits", async || has_waiting()).await;
        weft.get("/ok").await
    };
    let (running, waiting, shed) = tokio::join!(running, waiting, shed);
    assert_eq!((running.status, waiting.status), (200, 200));
    assert_eq!(
        (shed.status, shed.json()["code"].as_str().unwrap()),
        (503, "overloaded")
    );
    assert_eq!(shed.header("retry-after"), "1");
}

#[tokio::test]
async fn full_instance_pool_answers_503() {
    let weft = Weft::start(&[FAULT], &["--instances", "2", "--queue", "0"]);
    let running = weft.get("/sleep?ms=1000");
    let shed = async {
        weft.wait_until_live(1).await;
        weft.get("/ok").await
    };
    let (running, shed) = tokio::join!(running, shed);
    assert_eq!((running.status, shed.status), (200, 503));
}

#[tokio::test]
async fn a_guest_has_no_network_no_environment_and_no_files() {
    let weft = Weft::start(&[FAULT], &[]);
    let reply = weft.get("/outgoing?url=http://127.0.0.1:1/").await;
    assert!(
        reply.text().contains("denied") && reply.text().contains("HttpRequestDenied"),
        "{}",
        reply.text()
    );
    let reply = weft.get("/env").await;
    assert!(
        !reply.text().contains(|c: char| c.is_ascii_digit() && c != '0'),
        "{}",
        reply.text()
    );
    assert_eq!(weft.get("/random").await.status, 200);
}

#[tokio::test]
async fn guest_lines_carry_the_actor_and_the_level() {
    let weft = Weft::start(&[LOGGER, FAULT], &[]);
    assert_eq!(weft.get("/logger/logging").await.status, 200);
    assert_eq!(weft.get("/fault/log?n=1&len=5").await.status, 200);
    eventually("all lines are there", async || {
        let log = weft.log();
        let has = |source: &str, level: &str| {
            log.lines()
                .any(|line| line.contains(source) && line.contains(level) && line.contains("default/"))
        };
        has("wasi:logging", "ERROR")
            && has("wasi:logging", "WARN")
            && has("stdout", "INFO")
            && has("stderr", "WARN")
    })
    .await;
}

#[tokio::test]
async fn guest_may_continue_working_after_its_response() {
    let weft = Weft::start(&[FAULT], &[]);
    assert_eq!(weft.get("/post-response").await.status, 200);
    weft.wait_for_log("after the response").await;
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn too_many_response_headers_fail_only_the_guest() {
    let weft = Weft::start(&[FAULT], &[]);
    let mut connection = http1(weft.http).await;
    let request = request("GET", "/headers?n=10000").body(empty()).unwrap();
    // The client may reject such a head, or the host may refuse the guest's headers; the host goes on in either case.
    let _ = tokio::time::timeout(WAIT_MAX, connection.sender.send_request(request))
        .await
        .unwrap();
    assert_eq!(weft.get("/ok").await.status, 200);
}

#[tokio::test]
async fn number_of_timers_is_limited_by_the_guests_handles() {
    let weft = Weft::start(&[FAULT], &[]);
    assert_eq!(weft.get("/subtask-many?n=100").await.status, 200);
    assert_eq!(weft.get("/subtask-many?n=100000").await.status, 500);
    assert_eq!(weft.get("/ok").await.status, 200);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn excess_log_lines_are_dropped_and_counted_in_the_log() {
        let mut weft = Weft::start(&[FAULT], &[]);
        assert_eq!(weft.get("/log?n=100000&len=100").await.status, 200);
        weft.wait_for_log("log cut").await;
        assert!(weft.final_log().len() < 2 << 20, "{} bytes", weft.log().len());
    }
}
