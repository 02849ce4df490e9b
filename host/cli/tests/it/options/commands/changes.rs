//! The options of rollbacks, rollouts and injected faults.

use weft_servers::eventually;

use super::{listed, run, words};
use crate::calls::link_options::{Work, text};
use crate::support::guests::HELLO;
use crate::support::lattice::one;
use crate::support::{Weft, assert_has};

#[tokio::test]
async fn dry_run_of_a_rollback_changes_nothing_and_a_rollout_can_be_paused() {
    let app = one("hello", HELLO);
    let host = Weft::app(&app, &[]);
    host.cli(&["deploy", &app.arg(), "--set", "actors.hello.config.a=b"])
        .await;

    assert_has(
        &run(&host, "rollback hello --dry-run").await,
        "content of revision 1",
    );
    assert_eq!(listed(&host, "apps", "revision").await, ["2"]);

    let steps = app.beside("steps.yaml", "rollout: { steps: [50%], each: 1h }");
    host.cli(&[
        "deploy",
        &app.arg(),
        "--detach",
        "--overlay",
        steps.to_str().unwrap(),
    ])
    .await;
    let running = host.cli_until(&["get", "rollouts"], "50%").await;
    assert!(!running.contains("paused"), "{running}");

    run(&host, "rollout pause hello").await;
    host.cli_until(&["get", "rollouts"], "paused at 50%").await;
}

#[tokio::test]
async fn fault_delays_calls_until_it_is_stopped_or_its_time_is_over() {
    let host = Weft::app(&Work::with("onFailure: error, timeout: 300ms").file(), &[]);
    let call = async || text(&host, "/call/typed").await;
    eventually("a call succeeds", async || call().await == "Ok(42)").await;

    run(&host, "fault front test:resilient/work --delay 20s --for 1h").await;
    assert_has(&call().await, "Timeout");
    assert_eq!(listed(&host, "faults", "delay_ms").await, ["20000"]);

    // An injected fault is a problem that needs a person.
    host.cli_until(&["doctor"], "a fault is injected").await;
    run(&host, "doctor").await;
    assert_has(
        &host.cli_fails(1, &words("doctor --exit-code")).await,
        "needs attention",
    );

    run(&host, "fault front weft:sql --fail 100% --for 1h").await;
    run(&host, "fault front test:resilient/work --stop").await;
    assert_eq!(listed(&host, "faults", "interface").await, ["weft:sql"]);

    run(&host, "fault front test:resilient/work --fail 100% --for 1s").await;
    eventually("the fault has ended", async || call().await == "Ok(42)").await;
}
