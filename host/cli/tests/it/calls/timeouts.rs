//! A call between hosts gets its whole time, and no more.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_servers::{Nats, Signal, eventually};

use crate::support::guests::{CALLEE, CALLER};
use crate::support::lattice::{Lattice, calls_with, component};
use crate::support::{AppFile, WAIT_MAX, Weft, empty, http1, request, try_send};

/// `caller` runs on every host, and has the given limits and options of its link.
fn app(caller: &str, link: &str, callee: &str) -> AppFile {
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: calls
actors:
  caller: {{ component: {}, limits: {{ {caller} }}, links: {{ test:call: {{ actor: callee, {link} }} }} }}
  callee: {{ component: {}, links: {{ test:call: {{ actor: callee }} }}, {callee} }}
routes: [{{ actor: caller }}]
",
        component(CALLER),
        component(CALLEE)
    ))
}

#[tokio::test]
#[ignore = "takes 15 minutes: run `cargo xtask soak --only mesh`"]
async fn sparse_slow_calls_all_succeed_on_the_real_timers() {
    let pauses_s = [0, 7, 25, 65];
    // Each client has its own host, because all calls from one host share the estimate of its clock.
    let lattice = Lattice::of(pauses_s.len() + 1).await;
    lattice.deploy(&calls_with("timeout: 3s")).await;
    lattice.place("callee", "h1").await;
    let end = Instant::now() + Duration::from_mins(15);
    let clients = lattice.hosts[1..]
        .iter()
        .zip(pauses_s)
        .map(async |(host, pause_s)| {
            while Instant::now() < end {
                let reply = host.get("/wait?ms=2000").await;
                assert_eq!(reply.status, 200, "with pauses of {pause_s} s: {}", reply.text());
                sleep(Duration::from_secs(pause_s)).await;
            }
        });
    futures::future::join_all(clients).await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn idempotent_call_may_take_most_of_its_timeout_and_leaves_a_host_that_is_silent() {
        let lattice = Lattice::of(3).await;
        lattice
            .deploy(&app(
                "",
                "",
                "limits: { timeout: 10s }, idempotent: ['test:call/echo.wait']",
            ))
            .await;
        lattice.place("callee", "h2").await;
        lattice.place("callee", "h3").await;
        let front = &lattice.hosts[0];
        assert_eq!(front.get("/wait?ms=5500").await.status, 200);

        lattice.hosts[1].freeze();
        let replies = futures::future::join_all((0..6).map(|_| front.get("/wait?ms=100"))).await;
        lattice.hosts[1].signal(Signal::CONT);
        crate::support::assert_all_ok(&replies);
    }

    #[tokio::test]
    async fn idempotent_calls_outlast_a_pause_of_nats() {
        let lattice = Lattice::of(3).await;
        lattice
            .deploy(&app(
                "",
                "",
                "limits: { timeout: 20s }, idempotent: ['test:call/echo.wait']",
            ))
            .await;
        lattice.place("callee", "h2").await;
        lattice.place("callee", "h3").await;
        let calls = futures::future::join_all((0..40).map(|_| lattice.hosts[0].get("/wait?ms=2000")));
        let pause = async {
            sleep(Duration::from_millis(500)).await;
            lattice.nats.freeze();
            sleep(Duration::from_millis(3_000)).await;
            lattice.nats.thaw();
        };
        crate::support::assert_all_ok(&tokio::join!(calls, pause).0);
    }

    #[tokio::test]
    async fn callees_of_a_stream_keep_their_own_timeouts_on_any_host() {
        let lattice = Lattice::of(2).await;
        for (link, callee) in [("", "limits: { timeout: 2s }"), ("timeout: 2s", "")] {
            lattice.deploy(&app("timeout: 2s", link, callee)).await;
            lattice.place("callee", "h2").await;
            let calls = [(0, 100), (0, 4_000), (2_200, 100), (2_200, 4_000)];
            let through = |host: &Weft| {
                let address = host.http;
                futures::future::join_all(calls.map(|(after, ms)| async move {
                    let request = request("GET", &format!("/stream?after={after}&ms={ms}"));
                    let reply = try_send(address, request.body(empty()).unwrap()).await;
                    reply.is_ok_and(|reply| reply.status == 200)
                }))
            };
            let ended = tokio::join!(through(&lattice.hosts[0]), through(&lattice.hosts[1]));
            let expected = vec![true, false, true, false];
            assert_eq!(ended, (expected.clone(), expected), "{link}{callee}");
        }
    }

    #[tokio::test]
    async fn call_to_the_last_host_of_a_region_ends_when_that_host_dies() {
        let nats = Nats::start("");
        let start =
            |name, args: &[&str]| Weft::host(&nats.url(), name, args, Arc::new(tempfile::tempdir().unwrap()));
        let hosts = vec![
            start("h1", &["--controller"]),
            start("h2", &["--label", "region=us"]),
        ];
        let lattice = Lattice { nats, hosts };
        lattice.wait_for_members(2).await;
        lattice.deploy(&calls_with("timeout: 30s")).await;
        lattice.place("caller", "h2").await;
        let dies = async {
            eventually("the call runs", async || lattice.hosts[1].live_instances() > 0).await;
            lattice.hosts[1].signal(Signal::KILL);
        };
        let (reply, ()) = tokio::join!(lattice.hosts[0].get("/wait?ms=29000"), dies);
        assert_eq!(reply.problem(), (503, "unavailable".to_owned()));
    }
}

#[tokio::test]
async fn request_waits_for_a_slot_only_until_its_deadline() {
    let host = Weft::app(&app("concurrency: 1, timeout: 2s, queueWait: 10m", "", ""), &[]);
    let mut occupant = http1(host.http).await;
    let stream = request("GET", "/stream?after=600000").body(empty()).unwrap();
    let _stream = occupant.sender.send_request(stream).await.unwrap();

    let waiting = tokio::time::timeout(WAIT_MAX, host.get("/nothing")).await;
    assert_eq!(waiting.unwrap().problem(), (503, "overloaded".to_owned()));
}
