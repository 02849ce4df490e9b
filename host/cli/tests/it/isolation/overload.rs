//! More calls than an actor, an app or the pool has slots for, and callers that disconnect.
//!
//! These tests check which calls are served, which are rejected, and that all slots are free at the end.
//! `cargo xtask soak` measures the latencies.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::join_all;
use serde_json::Value;
use weft_servers::eventually;

use crate::support::guests::{CALLEE, CALLER, FAULT, HELLO};
use crate::support::{AppFile, Weft, empty, guest, http1, over_unix, request};

fn component(name: &str) -> String {
    guest(name).display().to_string()
}

/// Returns the host's report on an actor or an app.
fn told(weft: &Weft, of: &str, name: &str) -> Value {
    let path = weft.data.path().join("admin.sock");
    let all: Value = serde_json::from_str(&over_unix(&path, &format!("/v1/{of}?name={name}"))).unwrap();
    all[of][0].clone()
}

async fn wait_for(weft: &Weft, actor: &str, running: u64, waiting: u64) {
    eventually(
        &format!("{running} calls of {actor} run and {waiting} wait"),
        async || {
            let actor = told(weft, "actors", actor);
            actor["running"] == running && actor["waiting"] == waiting
        },
    )
    .await;
}

/// An app with an actor that has a route and calls `callee`.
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

/// Sends a request and disconnects once `until` completes.
async fn leave(weft: &Weft, path: &str, until: impl Future<Output = ()>) {
    let mut connection = http1(weft.http).await;
    let request = request("GET", path).body(empty()).unwrap();
    let mut until = std::pin::pin!(until);
    {
        let mut answer = std::pin::pin!(connection.sender.send_request(request));
        // Drives the request until it has reached its actor.
        if let futures::future::Either::Left((answer, _)) =
            futures::future::select(&mut answer, &mut until).await
        {
            panic!("it was answered: {answer:?}");
        }
    }
}

#[tokio::test]
async fn cancelled_request_frees_the_slots_of_its_whole_call_chain_for_waiting_calls() {
    let weft = Weft::app(
        &calls("ignoreClientAbort: false", "concurrency: 1, queueWait: 60s"),
        &[],
    );
    let first = leave(&weft, "/wait?ms=60000", async {
        wait_for(&weft, "callee", 1, 1).await;
    });
    let second = async {
        wait_for(&weft, "callee", 1, 0).await;
        weft.get("/wait?ms=1").await
    };
    let ((), second) = tokio::join!(first, second);
    assert_eq!(second.status, 200);
    weft.wait_until_idle().await;
    for actor in ["caller", "callee"] {
        wait_for(&weft, actor, 0, 0).await;
    }
}

#[tokio::test]
async fn client_that_disconnects_while_queued_frees_its_place_in_the_queue() {
    let weft = Weft::app(
        &calls("ignoreClientAbort: false", "concurrency: 1, queueWait: 60s"),
        &[],
    );
    let running = leave(&weft, "/wait?ms=60000", async {
        wait_for(&weft, "callee", 1, 0).await;
        // A second call waits behind the first, and its client disconnects earlier.
        leave(&weft, "/wait?ms=1", wait_for(&weft, "callee", 1, 1)).await;
        wait_for(&weft, "callee", 1, 0).await;
        wait_for(&weft, "caller", 1, 0).await;
    });
    running.await;
    weft.wait_until_idle().await;
}

#[tokio::test]
async fn an_expired_caller_frees_its_callees_slot_or_place_in_the_queue() {
    let weft = Weft::app(
        &calls("timeout: 300ms", "concurrency: 1, queue: 4, queueWait: 60s"),
        &[],
    );
    let late = join_all((0..3).map(|_| weft.get("/wait?ms=60000")));
    for reply in late.await {
        assert_eq!(reply.problem(), (504, "deadline".to_owned()));
    }
    wait_for(&weft, "callee", 0, 0).await;
    weft_servers::eventually("a short call ends in time", async || {
        weft.get("/wait?ms=1").await.status == 200
    })
    .await;
}

#[tokio::test]
async fn requests_over_the_number_of_slots_are_refused() {
    const CLIENTS: usize = 40;
    let weft = Weft::start(
        &[FAULT, HELLO],
        &["--concurrency", "10", "--queue", "10", "--queue-wait", "100ms"],
    );
    let served = Cell::new(0);
    let refused = Cell::new(0);
    let until = Instant::now() + Duration::from_secs(2);
    let client = async || {
        let mut connection = http1(weft.http).await;
        // The flood lasts for a fixed time, but the assertions don't depend on it.
        while Instant::now() < until || refused.get() == 0 {
            let request = request("GET", "/fault/sleep?ms=20").body(empty()).unwrap();
            let response = connection.sender.send_request(request).await.unwrap();
            match crate::support::Reply::read(response).await {
                reply if reply.status == 200 => served.set(served.get() + 1),
                reply => {
                    assert_eq!(reply.problem(), (503, "overloaded".to_owned()));
                    assert_eq!(reply.header("retry-after"), "1");
                    refused.set(refused.get() + 1);
                }
            }
        }
    };
    let beside = async {
        for _ in 0..50 {
            assert_eq!(weft.get("/hello/plain").await.status, 200);
        }
    };
    tokio::join!(join_all((0..CLIENTS).map(|_| client())), beside);
    assert!(served.get() >= 10 && refused.get() > 0, "{served:?} {refused:?}");
    weft.wait_until_idle().await;
    let actor = told(&weft, "actors", "fault");
    let app = told(&weft, "apps", "fault");
    assert_eq!((&actor["running"], &actor["waiting"]), (&0.into(), &0.into()));
    assert_eq!(app["used"], 0);
    assert_eq!(weft.get("/fault/sleep?ms=1").await.status, 200);
}

#[tokio::test]
async fn app_gets_its_reserved_slots_while_another_floods_the_host() {
    let fault = component(FAULT);
    let hello = component(HELLO);
    let app = |name: &str, reserve: &str, guest: &str| {
        AppFile::new(&format!(
            "apiVersion: weft/v1\nname: {name}\n{reserve}actors:\n  only:\n    component: {guest}\n\
             \x20   limits: {{ queueWait: 60s, ignoreClientAbort: false }}\nroutes:\n  - {{ actor: only, path: /{name}, stripPrefix: true }}\n"
        ))
    };
    let greedy = app("greedy", "", &fault);
    let modest = app("modest", "reserve: 2\n", &hello);
    let data = std::sync::Arc::new(tempfile::tempdir().unwrap());
    let weft = Weft::up(&[greedy.path(), modest.path()], &["--instances", "10"], &[], data);
    assert_eq!(told(&weft, "apps", "modest")["reserved"], 2);
    let flood = join_all((0..8).map(|_| weft.get("/greedy/sleep?ms=60000")));
    let beside = async {
        // Five of the seven slots are used; two stay reserved.
        wait_for(&weft, "greedy/only", 5, 3).await;
        weft.get("/modest/plain").await
    };
    match futures::future::select(std::pin::pin!(flood), std::pin::pin!(beside)).await {
        futures::future::Either::Left(_) => panic!("the flood was answered"),
        // All clients of the flood disconnect at once, those with running calls and those with waiting ones.
        futures::future::Either::Right((beside, _)) => assert_eq!(beside.status, 200),
    }
    wait_for(&weft, "greedy/only", 0, 0).await;
}

#[tokio::test]
async fn reservation_larger_than_the_pool_is_reduced_and_reported() {
    let hello = component(HELLO);
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: large\nreserve: 1000\nactors:\n  only: {{ component: {hello} }}\nroutes:\n  - actor: only\n"
    ));
    let weft = Weft::app(&app, &["--instances", "10"]);
    weft.wait_for_log("fewer slots are reserved than requested").await;
    let told = told(&weft, "apps", "large");
    assert_eq!((&told["reserve"], &told["reserved"]), (&1_000.into(), &7.into()));
    assert_eq!(weft.get("/plain").await.status, 200);
}

#[tokio::test]
async fn no_call_is_rejected_while_the_pool_grows() {
    // Each request holds two instances, so these are more than the pool has at the start.
    const REQUESTS: u64 = 200;
    let limits = "concurrency: 1000, timeout: 60s, ignoreClientAbort: false";
    let weft = Weft::app(&calls(limits, limits), &["--instances", "2000"]);
    let all_run = wait_for(&weft, "callee", REQUESTS, 0).shared();
    join_all((0..REQUESTS).map(|_| leave(&weft, "/wait?ms=60000", all_run.clone()))).await;
    weft.wait_until_idle().await;
    assert_eq!(weft.get("/wait?ms=1").await.status, 200);
}
