//! Schedules: each tick runs once in the lattice.

use std::time::Instant;

use weft_servers::Signal;

use crate::lattice::controllers::{leader_of, three};
use crate::support::apps::kv_app;
use crate::support::guests::{CALLEE, KV};
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_has, get};

/// Counts the ticks of each second in a store on `host`.
fn counter(host: &str) -> AppFile {
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: clock
actors:
  kv: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: counts }} }} }}
providers:
  counts: {{ capability: key-value, backend: memory, host: {host} }}
routes: [{{ actor: kv, path: /incr }}]
schedules: [{{ actor: kv, every: '* * * * * *', call: 'POST /incr/n?by=1&bucket=one' }}]
",
        component(KV)
    ))
}

/// Waits for three more ticks, and returns the number of all.
async fn more_ticks(host: &Weft) -> u64 {
    let ticks = async || {
        host.send("POST", "/incr/n?by=0&bucket=one", "")
            .await
            .text()
            .trim()
            .parse::<u64>()
            .unwrap()
    };
    let before = ticks().await;
    weft_servers::eventually("three more ticks have run", async || ticks().await >= before + 3).await;
    ticks().await
}

#[tokio::test]
async fn ticks_and_events_wake_no_reconciler_and_are_in_no_copy() {
    let mut lattice = Lattice::of(2).await;
    lattice.deploy(&counter("h1")).await;
    let rounds = async |host: &Weft| {
        let metrics = get(host.monitor, "/metrics").await;
        let counts = metrics
            .text()
            .lines()
            .filter(|line| line.contains("reconcile_duration_seconds_count"));
        counts.collect::<String>()
    };
    let before = [rounds(&lattice.hosts[0]).await, rounds(&lattice.hosts[1]).await];
    assert!(!before[0].is_empty());
    more_ticks(&lattice.hosts[0]).await;
    assert_eq!(
        [rounds(&lattice.hosts[0]).await, rounds(&lattice.hosts[1]).await],
        before
    );
    let data = lattice.hosts.pop().unwrap().stop();
    let copy = std::fs::read(data.path().join("records"))
        .unwrap()
        .escape_ascii()
        .to_string();
    assert_has(&copy, "schedule/default/clock/kv");
    assert!(
        !["~event/", "~tick/", "~run/"]
            .iter()
            .any(|prefix| copy.contains(prefix))
    );
}

#[tokio::test]
async fn a_function_is_run_on_request_and_its_failure_is_reported() {
    let app = |function: &str| {
        AppFile::new(&format!(
            "
apiVersion: weft/v1
name: jobs
actors:
  callee: {{ component: {}, links: {{ test:call/echo: {{ actor: callee }} }} }}
schedules: [{{ name: leap, actor: callee, every: '0 7 29 2 *', timezone: Asia/Tokyo, call: 'test:call/echo.{function}' }}]
",
            component(CALLEE)
        ))
    };
    let host = Weft::app(&app("calls-before"), &[]);
    assert_has(&host.cli(&["schedule", "run", "leap"]).await, "leap ran");
    assert_has(
        &host.cli_fails(3, &["deploy", &app("wait").arg()]).await,
        "must have no parameters",
    );
    host.cli(&["deploy", &app("trap").arg()]).await;
    assert_has(
        &host.cli_fails(1, &["schedule", "run", "leap"]).await,
        "the actor failed",
    );
    let moved = host
        .cli(&[
            "plan",
            &app("trap").arg(),
            "--set",
            "namespace=other",
            "--output",
            "json",
        ])
        .await;
    assert_has(&moved, "other/jobs is a new app and does not replace");
    let host = Weft::up(&[], &[], &[], host.kill());
    let listed = host.cli(&["get", "schedules"]).await;
    assert_has(&listed, "-02-28T22:00:00Z");
    assert_has(&listed, "failed: the actor failed");
    assert_has(
        &host.cli(&["events", "--tail", "1"]).await,
        "run of schedule leap (failed",
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn first_tick_is_made_up_if_the_host_stops_directly_after_the_deploy() {
        let app = kv_app("redb");
        let host = Weft::app(&app, &[]);
        let tick = jiff::Timestamp::now() + std::time::Duration::from_secs(8);
        let every = tick.strftime("%-S %-M %-H * * *");
        let schedule = format!("schedules: [{{ actor: kv, every: '{every}', call: 'POST /incr/n' }}]");
        app.write(&(std::fs::read_to_string(app.path()).unwrap() + &schedule));
        host.cli(&["deploy", &app.arg()]).await;

        let data = host.stop();
        weft_servers::eventually("the tick has passed", async || jiff::Timestamp::now() > tick).await;
        let host = Weft::up(&[], &[], &[], data);
        let has_run = async || host.send("POST", "/incr/n?by=0", "").await.text().trim() == "1";
        weft_servers::eventually("the tick is made up", has_run).await;
    }

    #[tokio::test]
    async fn no_tick_runs_twice_through_deploys_and_a_change_of_the_leader() {
        let lattice = three().await;
        let app = counter("h4");
        let other = &lattice.hosts[3];
        let started = Instant::now();
        lattice.deploy(&app).await;
        lattice.place("kv", "h4").await;
        other.cli(&["deploy", &app.arg()]).await;
        more_ticks(other).await;
        let leader = leader_of(other).await;
        let leader = lattice
            .hosts
            .iter()
            .find(|host| host.ready["host"] == leader.as_str())
            .unwrap();
        leader.freeze();
        more_ticks(other).await;
        // The resumed controller believes that it is still the leader, and that ticks are due.
        leader.signal(Signal::CONT);
        let ticks = more_ticks(other).await;
        // A slow machine can only lower the number of ticks, so this assertion does not depend on timing.
        assert!(
            ticks <= started.elapsed().as_secs() + 1,
            "{ticks} in {:?}",
            started.elapsed()
        );
        other.cli_until(&["get", "schedules"], "ok: status 200").await;
    }
}
