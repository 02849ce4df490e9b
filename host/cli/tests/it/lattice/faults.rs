//! Failures that a lattice survives. Each test causes a real one.

use std::sync::Arc;
use std::time::Duration;

use weft_servers::{Nats, Signal, eventually, when};

use crate::support::guests::HELLO;
use crate::support::lattice::{Lattice, calls, one};
use crate::support::{Weft, get};

#[tokio::test]
async fn hosts_keep_serving_without_their_controller_and_report_a_condition() {
    let mut lattice = Lattice::of(2).await;
    lattice.deploy(&one("hello", HELLO)).await;
    lattice.hosts.remove(0).kill();
    let second = &lattice.hosts[0];
    let told = eventually("the host misses its controller", async || {
        let told = String::from_utf8(second.try_cli(&["get", "hosts"]).await.stderr).unwrap();
        when(told, |told| told.contains("nothing can be changed"))
    })
    .await;
    assert!(told.contains("h2: no controller can be reached"), "{told}");
    assert_eq!(second.get("/").await.status, 200);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn host_keeps_serving_without_nats_and_rejoins_the_lattice() {
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&one("hello", HELLO)).await;
        lattice.nats.kill();
        for host in &lattice.hosts {
            assert_eq!(host.get("/").await.status, 200);
        }
        let second = &lattice.hosts[1];
        second
            .cli_until(
                &["get", "hosts", "--output", "json"],
                "the connection to NATS is lost",
            )
            .await;
        let told = second.try_cli(&["get", "hosts"]).await;
        let told = String::from_utf8(told.stderr).unwrap();
        assert!(told.contains("h2: the connection to NATS is lost"), "{told}");
        let conditions = second.cli(&["get", "conditions"]).await;
        assert!(
            conditions.contains("the connection to NATS is lost"),
            "{conditions}"
        );
        // A change is refused at once instead of being queued.
        let refused = second.try_cli(&["delete", "app", "hello"]).await;
        assert!(!refused.status.success());
        lattice.nats.restart();
        lattice.wait_for_members(2).await;
        eventually("the app can be deleted", async || {
            when(
                lattice.hosts[1].try_cli(&["delete", "app", "hello"]).await,
                |output| output.status.success(),
            )
        })
        .await;
    }

    #[tokio::test]
    async fn host_that_starts_without_nats_serves_its_last_known_apps() {
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&one("hello", HELLO)).await;
        // The copy of the records is written to disk within a second of a change.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let data = lattice.hosts.remove(1).kill();
        let url = lattice.nats.url();
        lattice.nats.kill();
        let again = Weft::host(&url, "h2", &[], data);
        assert_eq!(again.get("/").await.status, 200);
        lattice.nats.restart();
        lattice.hosts.push(again);
        lattice.wait_for_members(2).await;
        lattice.settle().await;
    }

    #[tokio::test]
    async fn host_that_has_just_joined_stops_waiting_for_changes_from_a_killed_controller() {
        let mut lattice = Lattice::of(2).await;
        // The new host looks for known controllers ten times a second. A deploy would end its first poll, and hide the fault.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        lattice.hosts.remove(0).kill();
        lattice.hosts[0].wait_for_log("is considered gone").await;
    }

    #[tokio::test]
    async fn first_deploy_through_a_host_waits_until_the_controller_has_created_its_store() {
        let nats = Nats::start("");
        let host = Weft::host(&nats.url(), "h2", &[], Arc::new(tempfile::tempdir().unwrap()));
        let url = nats.url();
        let controller = tokio::task::spawn_blocking(move || {
            Weft::host(
                &url,
                "h1",
                &["--controller"],
                Arc::new(tempfile::tempdir().unwrap()),
            )
        });

        // A controller that finds other hosts waits for their reports before it creates a store.
        eventually("the controller is a member", async || {
            crate::support::lattice::hosts_of(&host).await.len() == 2
        })
        .await;
        host.cli(&["deploy", &one("hello", HELLO).arg()]).await;

        assert_eq!(controller.await.unwrap().get("/").await.status, 200);
    }

    #[tokio::test]
    async fn new_host_without_a_controller_reports_a_condition() {
        let nats = Nats::start("");
        let alone = Weft::host(&nats.url(), "h2", &[], Arc::new(tempfile::tempdir().unwrap()));
        let conditions = alone.cli(&["get", "conditions"]).await;
        assert!(
            conditions.contains("lattice") && conditions.contains("start the controller again"),
            "{conditions}"
        );
    }

    #[tokio::test]
    async fn calls_to_a_killed_host_succeed_or_fail_before_their_deadline() {
        let mut lattice = Lattice::of(3).await;
        lattice.deploy(&calls()).await;
        lattice.place("caller", "h1").await;
        lattice.place("callee", "h2").await;
        lattice.place("callee", "h3").await;
        let first = &lattice.hosts[0];
        // A host gets calls once the first one knows that it runs the actor.
        for host in &lattice.hosts[1..] {
            while !get(host.monitor, "/metrics").await.text().contains(
                r#"weft_invocation_count_total{weft_outcome="ok",weft_actor="default/calls/callee"}"#,
            ) {
                assert_eq!(first.get("/mix").await.text(), "same\n");
            }
        }
        let waiting = async |_: usize| {
            let begin = tokio::time::Instant::now();
            let reply = first.get("/wait?ms=1500").await;
            (reply.status, begin.elapsed())
        };
        let killed = tokio::time::sleep(Duration::from_millis(700));
        let victim = &lattice.hosts[1];
        let kill = async {
            killed.await;
            victim.signal(Signal::KILL);
        };
        let (ended, ()) = tokio::join!(futures::future::join_all((0..40).map(waiting)), kill);
        for (status, elapsed) in &ended {
            assert!([200, 503, 500, 504].contains(status), "{status}");
            assert!(*elapsed < Duration::from_secs(30), "{elapsed:?}");
        }
        assert!(ended.iter().any(|(status, _)| *status == 200), "{ended:?}");
        // No further call is sent to the killed host.
        lattice.hosts.remove(1);
        lattice.wait_for_members(2).await;
        for _ in 0..20 {
            assert_eq!(lattice.hosts[0].get("/mix").await.text(), "same\n");
        }
    }

    #[tokio::test]
    async fn lost_host_can_be_replaced_by_a_new_one_of_the_same_name() {
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&one("hello", HELLO)).await;
        lattice.place("hello", "h2").await;
        drop(lattice.hosts.remove(1).kill());
        let fresh = Arc::new(tempfile::tempdir().unwrap());
        lattice
            .hosts
            .push(Weft::host(&lattice.nats.url(), "h2", &[], fresh));
        lattice.wait_for_members(2).await;
        lattice.settle().await;
        for host in &lattice.hosts {
            assert_eq!(host.get("/").await.status, 200);
        }
    }

    #[tokio::test]
    async fn second_copy_of_a_component_is_restored_after_its_host_is_lost() {
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&one("hello", HELLO)).await;
        lattice.place("hello", "h1").await;
        // The actor does not run on this host, so the host has no reason to fetch the component.
        let data = Arc::new(tempfile::tempdir().unwrap());
        let third = Weft::host(&lattice.nats.url(), "h3", &[], data);
        let has = async |host: &Weft| {
            let kept = host.cli(&["artifacts", "--output", "json"]).await;
            let kept: serde_json::Value = serde_json::from_str(&kept).unwrap();
            !kept["artifacts"].as_array().unwrap().is_empty()
        };
        lattice.hosts.push(third);
        lattice.wait_for_members(3).await;
        lattice.settle().await;
        assert!(has(&lattice.hosts[1]).await && !has(&lattice.hosts[2]).await);
        let all = lattice.hosts[2]
            .cli(&["get", "artifacts", "--output", "json"])
            .await;
        let all: serde_json::Value = serde_json::from_str(&all).unwrap();
        let one = &all["artifacts"].as_array().unwrap()[..1];
        assert_eq!(one[0]["hosts"], serde_json::json!(["h1", "h2"]));
        assert_eq!(one[0]["pinned_by"], serde_json::json!(["default/hello/hello"]));
        assert_eq!(all["unanswered"], serde_json::json!([]));
        lattice.hosts.remove(1).kill();
        eventually("another host has a copy", async || has(&lattice.hosts[1]).await).await;
    }
}
