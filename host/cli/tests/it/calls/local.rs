//! Calls from one actor to another.

use std::sync::Arc;

use futures::future::join_all;
use weft_observability::test_collector::{SpanKind, TestCollector};

use crate::support::apps::component;
use crate::support::guests::{CALLEE, CALLER};
use crate::support::{AppFile, WAIT_MAX, Weft, empty, request, send};

/// An app with `caller`, which has a route and is linked to `callee`, which is linked to itself.
fn calls(caller_limits: &str, callee_limits: &str) -> AppFile {
    let caller = component(CALLER);
    let callee = component(CALLEE);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: calls
actors:
  caller:
    component: {caller}
    limits: {{ {caller_limits} }}
    links:
      test:call: {{ actor: callee }}
  callee:
    component: {callee}
    limits: {{ {callee_limits} }}
    links:
      test:call/echo: {{ actor: callee }}
routes:
  - actor: caller
"
    ))
}

fn code(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

#[tokio::test]
async fn values_of_every_type_survive_a_call_between_actors() {
    let weft = Weft::app(&calls("", ""), &[]);
    assert_eq!(weft.get("/mix").await.text(), "same\n");
    assert_eq!(weft.get("/sum?first=10").await.text(), "12\n");
    assert_eq!(weft.get("/nothing").await.text(), "nothing\n");
    assert_eq!(weft.get("/refuse").await.text(), "refused: no reason\n");
    for text in ["", "naïve \u{1F9F5}\0"] {
        assert_eq!(weft.send("POST", "/text", text).await.text(), format!("{text}\n"));
    }
    for len in [0, 1, 64 << 10, 1 << 20] {
        let sent: Vec<u8> = (0..=u8::MAX).cycle().take(len).collect();
        let reply = weft.send("POST", "/bytes", sent.clone()).await;
        assert_eq!(reply.status, 200);
        assert!(
            reply.body == sent,
            "{len} bytes came back as {}",
            reply.body.len()
        );
    }
}

#[tokio::test]
async fn every_call_between_actors_gets_a_new_instance() {
    let weft = Weft::app(&calls("", ""), &[]);
    for _ in 0..3 {
        assert_eq!(weft.get("/calls-before").await.text(), "0\n");
    }
}

#[tokio::test]
async fn callees_failure_is_reported_as_its_callers_failure() {
    let weft = Weft::app(&calls("", "cpuTime: 200ms, memory: 16MiB, timeout: 25s"), &[]);
    for path in ["/trap", "/burn", "/hoard"] {
        let reply = weft.get(path).await;
        assert_eq!(reply.problem(), code(500, "trap"), "{path}");
        assert!(!reply.text().contains("callee"), "{path}: {}", reply.text());
    }
    // The log names the callee and the kind of its failure.
    for kind in ["\"cpu\"", "\"memory\"", "the callee was asked to trap"] {
        weft.wait_for_log(kind).await;
    }
    assert_eq!(weft.get("/mix").await.text(), "same\n");
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn call_ends_at_the_earlier_deadline_of_caller_and_callee() {
    for (caller, callee) in [("", "timeout: 200ms"), ("timeout: 200ms", "")] {
        let weft = Weft::app(&calls(caller, callee), &[]);
        let reply = weft.get("/wait?ms=60000").await;
        assert_eq!(reply.problem(), code(504, "deadline"), "{caller}{callee}");
        weft.wait_until_idle().await;
        weft_servers::eventually("a short call ends in time", async || {
            weft.get("/wait?ms=1").await.text() == "1\n"
        })
        .await;
    }
}

#[tokio::test]
async fn cancelled_request_ends_the_whole_call_chain() {
    let weft = Weft::app(&calls("ignoreClientAbort: false", ""), &[]);
    let mut connection = crate::support::http1(weft.http).await;
    let waiting = request("GET", "/wait?ms=60000").body(empty()).unwrap();
    {
        let mut answer = std::pin::pin!(connection.sender.send_request(waiting));
        let live = weft.wait_until_live(2);
        let mut live = std::pin::pin!(live);
        // Drives the request until it has reached the callee.
        futures::future::select(&mut answer, &mut live).await;
    }
    drop(connection);
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn call_chain_is_limited_to_32_calls() {
    let weft = Weft::app(&calls("", ""), &[]);
    // The chain consists of the call from `caller` and `n` further nested calls.
    for n in [0, 1, 31] {
        assert_eq!(weft.get(&format!("/deep?n={n}")).await.text(), format!("{n}\n"));
    }
    for n in [32, 1_000_000] {
        assert_eq!(
            weft.get(&format!("/deep?n={n}")).await.problem(),
            code(500, "denied")
        );
    }
    weft.wait_for_log("calls between actors can't be nested more than 32 deep")
        .await;
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn recursive_call_of_an_actor_with_concurrency_1_fails_instead_of_deadlocking() {
    let weft = Weft::app(&calls("", "concurrency: 1, queueWait: 200ms"), &[]);
    let circles = (0..4).map(|_| weft.get("/deep?n=1"));
    for reply in join_all(circles).await {
        assert_eq!(reply.problem(), code(503, "unavailable"));
    }
    assert_eq!(weft.get("/deep?n=0").await.text(), "0\n");
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn deep_call_chains_in_a_small_pool_do_not_deadlock() {
    let weft = Weft::app(&calls("", ""), &["--instances", "16"]);
    for _ in 0..3 {
        let chains = (0..64).map(|n| {
            let path = format!("/deep?n={}", n % 16);
            let weft = &weft;
            async move { weft.get(&path).await }
        });
        for reply in join_all(chains).await {
            assert!(
                reply.status == 200
                    || reply.problem() == code(503, "unavailable")
                    || reply.problem() == code(503, "overloaded"),
                "{} {}",
                reply.status,
                reply.text()
            );
        }
    }
    weft.wait_until_idle().await;
    assert_eq!(weft.get("/deep?n=14").await.text(), "14\n", "the pool lost slots");
}

#[tokio::test]
async fn calls_through_a_deleted_link_fail_until_it_is_restored() {
    let weft = Weft::app(&calls("", ""), &[]);
    let link = ["default/calls/caller", "test:call"];
    weft.cli(&[&["link", "delete"], &link[..]].concat()).await;
    assert_eq!(weft.get("/mix").await.problem(), code(500, "not-found"));
    weft.wait_for_log("nothing is linked to test:call/echo").await;
    weft.cli(&[&["link", "put"], &link[..], &["--to", "callee"]].concat())
        .await;
    assert_eq!(weft.get("/mix").await.text(), "same\n");
}

#[tokio::test]
async fn a_chain_of_calls_is_one_trace_with_a_client_and_a_server_span_for_each_hop() {
    let collector = TestCollector::start().await.unwrap();
    let endpoint = collector.endpoint();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
    ];
    let data = Arc::new(tempfile::tempdir().unwrap());
    let weft = Weft::up(&[calls("", "").path()], &[], &env, data);
    let traced = request("GET", "/deep?n=2").header(
        "traceparent",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    );
    assert_eq!(send(weft.http, traced.body(empty()).unwrap()).await.status, 200);

    let root = collector.wait_for_span("GET /", WAIT_MAX).await.unwrap();
    let spans = collector.spans();
    let child_of = |parent: u64| spans.iter().find(|span| span.parent_span_id == Some(parent));
    let mut parent = root.span_id;
    for hops in 1..=3 {
        let call = child_of(parent).unwrap();
        let span = child_of(call.span_id).unwrap();
        assert_eq!((call.kind, span.kind), (SpanKind::Client, SpanKind::Server));
        assert_eq!(span.name, "test:call/echo/deep");
        assert_eq!(
            format!("{:032x}", span.trace_id),
            "0af7651916cd43dd8448eb211c80319c"
        );
        assert_eq!(span.attributes["weft.actor"], "default/calls/callee");
        assert_eq!(span.attributes["weft.call.hops"], hops.to_string());
        parent = span.span_id;
    }
    assert_eq!(child_of(parent), None);
}

#[tokio::test]
async fn error_for_a_long_list_names_the_limit_and_its_setting() {
    let host = Weft::app(&crate::support::lattice::calls(), &[]);
    assert_eq!(host.get("/ones?n=1000").await.text(), "1000\n");

    assert_eq!(host.get("/ones?n=5000000").await.status, 500);
    host.wait_for_log("need more than 128 MiB").await;
    host.wait_for_log("half of the sender's `limits.memory`").await;
}
