//! Requests go to a host that has room for them, in messages that its server accepts.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use weft_servers::{Nats, eventually};

use super::{Lattice, calls, component};
use crate::support::guests::{ECHO, SCRIPTED};
use crate::support::{AppFile, Weft, assert_all_ok, empty, http2, request, under_requests};

/// A request whose actor sends a head, and then stays quiet.
const QUIET: &str = "/?steps=head:200:0,write:1,sleep:100000";

fn host(nats: &Nats, name: &str, args: &[&str]) -> Weft {
    Weft::host(&nats.url(), name, args, Arc::new(tempfile::tempdir().unwrap()))
}

/// The controller `h1`, and further hosts with the label `at=back` and the given zones.
async fn lattice(zones: &[&str]) -> Lattice {
    let nats = Nats::start("");
    let mut hosts = vec![host(&nats, "h1", &["--controller"])];
    for (zone, number) in zones.iter().zip(2..) {
        hosts.push(host(
            &nats,
            &format!("h{number}"),
            &["--label", "at=back", "--label", &format!("zone={zone}")],
        ));
    }
    let lattice = Lattice { nats, hosts };
    lattice.wait_for_members(zones.len() + 1).await;
    lattice
}

fn app(name: &str, guest: &str, hosts: usize, limits: &str, path: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: {name}, routes: [{{ actor: web, path: '{path}' }}],
           actors: {{ web: {{ component: {}, limits: {{ {limits} }}, placement: {{ hosts: {hosts}, hostLabels: {{ at: back }} }} }} }} }}",
        component(guest)
    ))
}

/// Waits until no call has a slot of `host`. A call keeps its slot for a moment after its instance has ended.
async fn wait_for_free_slots(host: &Weft) {
    eventually("no call has a slot", async || {
        let stats = host.api("/v1/stats?local=true");
        let mut actors = stats["actors"].as_array().unwrap().iter();
        actors.all(|actor| actor["load"]["in_flight"].as_u64().unwrap_or_default() == 0)
    })
    .await;
}

#[tokio::test]
async fn requests_with_any_body_pass_a_nearer_host_that_is_full() {
    let lattice = lattice(&["default", "other"]).await;
    let (front, near, other) = (&lattice.hosts[0], &lattice.hosts[1], &lattice.hosts[2]);
    // A host gets no calls until its caller has heard that it serves.
    for name in ["h2", "h3"] {
        let probe = format!(
            "{{ apiVersion: weft/v1, name: {name}, actors: {{ {name}: {{ component: {} }} }}, routes: [{{ actor: {name}, path: /{name} }}] }}",
            component(SCRIPTED)
        );
        lattice.deploy(&AppFile::new(&probe)).await;
        lattice.place(name, name).await;
        for host in [front, near] {
            let path = format!("/{name}?steps=answer");
            eventually(&format!("{name} gets calls"), async || {
                host.get(&path).await.status == 200
            })
            .await;
        }
    }
    for queue in ["queue: 0", "queueWait: 100ms", "queueWait: 10s, timeout: 3s"] {
        lattice
            .deploy(&app(
                "site",
                SCRIPTED,
                2,
                &format!("concurrency: 1, {queue}"),
                "/",
            ))
            .await;
        // The last round's request may still run.
        wait_for_free_slots(near).await;
        let mut client = http2(near.http).await;
        let quiet = request("GET", &format!("http://weft.test{QUIET}"))
            .body(empty())
            .unwrap();
        let held = client.send_request(quiet).await.unwrap();
        assert_eq!(held.status(), 200, "{queue}");
        // The budget for retries would allow a dozen.
        for len in [300_000, 0, 10].repeat(10) {
            wait_for_free_slots(other).await;
            let reply = front.send("POST", "/?steps=read,answer", vec![0; len]).await;
            assert!(
                reply.text().contains(&format!("read={len} ")),
                "{queue}: {}",
                reply.text()
            );
        }
        wait_for_free_slots(other).await;
        assert_eq!(near.get("/?steps=answer").await.status, 200, "{queue}");
    }
}

#[tokio::test]
async fn streams_of_one_app_leave_forwarding_to_another() {
    let lattice = lattice(&["default"]).await;
    lattice
        .deploy(&app("events", SCRIPTED, 1, "concurrency: 2000", "/"))
        .await;
    lattice.deploy(&app("other", ECHO, 1, "", "/headers")).await;
    let (front, mut held) = (&lattice.hosts[0], Vec::new());
    for _ in 0..14 {
        let client = http2(front.http).await;
        let opened = (0..100).map(async |_| {
            let quiet = request("GET", &format!("http://weft.test{QUIET}"))
                .body(empty())
                .unwrap();
            let mut response = client.clone().send_request(quiet).await.unwrap();
            assert_eq!(response.status(), 200);
            response.frame().await.unwrap().unwrap();
            response
        });
        held.extend(futures::future::join_all(opened).await);
    }
    assert_eq!(front.get("/headers").await.status, 200);
    drop(held);
    lattice.hosts[1].wait_until_idle().await;
}

#[tokio::test]
async fn only_host_of_an_actor_stops_without_losing_a_request() {
    let mut lattice = lattice(&["default", "default", "default"]).await;
    lattice.deploy(&app("site", ECHO, 1, "", "/headers")).await;
    while lattice.hosts.len() > 2 {
        let placed = lattice.cli(&["get", "actors", "--output", "json"]);
        let runs_it = |host: &Weft| placed.contains(&host.ready["host"].to_string());
        let at = 1 + lattice.hosts[1..].iter().position(runs_it).unwrap();
        let stopping = lattice.hosts.remove(at);
        let stopped = tokio::task::spawn_blocking(|| stopping.stop());
        let (stopped, replies) = under_requests(&lattice.hosts[..1], "/headers", stopped).await;
        stopped.unwrap();
        assert_all_ok(&replies);
    }
    // No host can take the actor now, so the last one does not wait for any.
    let mut last = lattice.hosts.remove(1);
    last.signal("-TERM");
    assert!(last.wait().success());
    assert!(!last.log().contains("have not taken"), "{}", last.log());
}

#[tokio::test]
async fn messages_fit_the_lower_limit_of_two_servers_which_can_change() {
    let port = weft_servers::free_port();
    let hub = Nats::start(&format!(
        "max_payload: 8MB\nleafnodes {{ listen: \"127.0.0.1:{port}\" }}"
    ));
    let leaf_with = |limit: &str| {
        format!("max_payload: {limit}\nleafnodes {{ remotes: [{{ url: \"nats://127.0.0.1:{port}\" }}] }}")
    };
    let mut leaf = Nats::start(&leaf_with("1MB"));
    let hosts = vec![
        host(&hub, "h1", &["--controller"]),
        host(&leaf, "h2", &[]),
        host(&hub, "h3", &[]),
    ];
    let lattice = Lattice { nats: hub, hosts };
    lattice.wait_for_members(3).await;
    lattice.deploy(&calls()).await;
    let echoes = async |from: usize, len: usize| {
        lattice.hosts[from]
            .send("POST", "/bytes", vec![7; len])
            .await
            .status
            == 200
    };
    lattice.place("callee", "h3").await;
    assert!(echoes(0, 2 << 20).await);
    lattice.place("callee", "h2").await;
    lattice.cli(&["actor", "unplace", "callee", "--host", "h3"]);
    lattice.settle().await;
    assert!(echoes(0, 900_000).await && !echoes(0, 2 << 20).await);
    assert!(
        !leaf.log().to_lowercase().contains("leafnode connection closed"),
        "{}",
        leaf.log()
    );

    leaf.restart_with(&leaf_with("4MB"));
    eventually("the higher limit applies", async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        echoes(0, 2 << 20).await
    })
    .await;
}
