//! Requests go to a host that has room for them, in messages that its server accepts.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use serde_json::json;
use weft_servers::{Nats, Signal, eventually};

use crate::support::guests::{ECHO, SCRIPTED};
use crate::support::lattice::{Lattice, calls, component};
use crate::support::{
    AppFile, Weft, assert_all_ok, assert_has, command, empty, http2, request, under_requests,
};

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

mod slow {
    use super::*;

    #[tokio::test]
    async fn requests_with_any_body_pass_a_nearer_host_that_is_full() {
        let lattice = lattice(&["default", "other"]).await;
        let front = &lattice.hosts[0];
        let near = &lattice.hosts[1];
        let other = &lattice.hosts[2];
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
        let front = &lattice.hosts[0];
        let mut held = Vec::new();
        for _ in 0..14 {
            let client = http2(front.http).await;
            let opened = (0..100).map(async |_| {
                let quiet = request("GET", &format!("http://weft.test{QUIET}"))
                    .body(empty())
                    .unwrap();
                let mut response = client.clone().send_request(quiet).await.unwrap();
                let first = response.frame().await.unwrap().unwrap();
                assert_eq!(response.status(), 200, "{first:?}");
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
        last.signal(Signal::TERM);
        assert!(last.wait().success());
        assert!(!last.log().contains("have not taken"), "{}", last.log());
    }

    #[tokio::test]
    async fn host_that_stops_just_after_it_joined_waits_for_its_successor() {
        let mut lattice = lattice(&["default", "default"]).await;
        // The cordon keeps the actor off h2 while h3 restarts.
        lattice.cli(&["cordon", "h2"]);
        lattice.deploy(&app("site", ECHO, 1, "", "/headers")).await;
        let data = lattice.hosts.pop().unwrap().stop();
        let stopping = Weft::host(&lattice.nats.url(), "h3", &["--label", "at=back"], data);
        let front = &lattice.hosts[0];
        eventually("h3 serves again", async || {
            front.get("/headers").await.status == 200
        })
        .await;
        front.cli(&["uncordon", "h2"]).await;
        eventually("h3 knows that h2 takes actors", async || {
            stopping.api("/v1/hosts?name=h2")["hosts"][0]["cordoned"] == false
        })
        .await;
        let stopped = tokio::task::spawn_blocking(|| stopping.stop());
        let (stopped, replies) = under_requests(&lattice.hosts[..1], "/headers", stopped).await;
        stopped.unwrap();
        assert_all_ok(&replies);
    }

    #[tokio::test]
    async fn host_that_stops_while_its_actor_moves_away_waits_for_the_new_host() {
        let mut lattice = lattice(&[]).await;
        // The move never ends, because the actor needs more memory than the profile of h2 allows.
        for (name, option) in [("h2", "--profile=dense"), ("h3", "--drain-timeout=3s")] {
            lattice
                .hosts
                .push(host(&lattice.nats, name, &["--label", "at=back", option]));
        }
        lattice.wait_for_members(3).await;
        lattice.cli(&["cordon", "h2"]);
        lattice
            .deploy(&app("site", ECHO, 1, "memory: 1GiB", "/headers"))
            .await;
        lattice.cli(&["uncordon", "h2"]);
        let mut drain = tokio::process::Command::from(command());
        drain.args(["drain", "h3", "--nats", &lattice.nats.url()]);
        let _drain = drain.kill_on_drop(true).spawn().unwrap();
        let mut stopping = lattice.hosts.pop().unwrap();
        eventually("h3 knows the new plan", async || {
            stopping.api("/v1/actors")["actors"][0]["placed_on"] == json!(["h2"])
        })
        .await;
        stopping.signal(Signal::TERM);
        stopping.wait();
        assert_has(&stopping.log(), "other hosts have not taken this host's actors");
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
}
