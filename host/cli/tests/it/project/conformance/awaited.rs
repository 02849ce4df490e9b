//! Awaited calls: they overlap, and their failures are errors of their own type.

use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::sync::Barrier;
use weft_servers::{eventually, when};

use super::{call, manifest, start};
use crate::isolation::restore::sum;
use crate::recordings::replay::{assert_all_same, recorded};
use crate::support::guests::RELAY;
use crate::support::lattice::Lattice;
use crate::support::{AppFile, Weft, assert_all_ok, assert_has, guest, under_requests};

/// The index of the ending `hang`.
const HANG: &str = "4";

/// The server answers only when five callees and two requests of the caller wait for it.
async fn check_overlap(host: &Weft) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("\"http://{}/\"", listener.local_addr().unwrap());
    let all = Arc::new(Barrier::new(7));
    let router = axum::Router::new().fallback(async move |body: String| {
        all.wait().await;
        body
    });

    let args = [url.as_str()];
    tokio::select! {
        statuses = call(host, "caller", "scenarios.overlap", &args) => assert_eq!(statuses, format!("{:?}", [200; 7])),
        ended = axum::serve(listener, router) => panic!("{ended:?}"),
    }
}

async fn check_outcomes(host: &Weft) {
    let refused = ["err sold out", "err ", "trap true"];
    for (actor, ending, outcomes) in [
        ("caller", "0", ["ok 7", "ok ", "ok 7"]),
        ("caller", "1", refused),
        ("caller", "2", refused),
        ("caller", "3", ["trap true"; 3]),
        ("hasty", HANG, ["timeout true"; 3]),
        ("caller", "5", ["trap true", "ok ", "trap true"]),
    ] {
        assert_eq!(
            call(host, actor, "scenarios.outcomes", &[ending]).await,
            format!("{outcomes:?}"),
            "{ending}"
        );
    }
}

pub(super) async fn check_on_one_host(host: Weft) {
    check_overlap(&host).await;
    check_outcomes(&host).await;
    assert_eq!(call(&host, "caller", "scenarios.many", &["30"]).await, "30");
    assert_eq!(
        call(&host, "caller", "scenarios.through-both-links", &[]).await,
        r#"["ok 8", "ok 7"]"#
    );

    assert_eq!(
        sum(&host, "weft_call_errors_total", &["/caller", "/callee"]).await,
        7
    );
    assert_eq!(sum(&host, "weft_instance_discarded_total", &["handles"]).await, 0);

    let fault = [
        "fault",
        "caller",
        "app:conformance/steps",
        "--fail",
        "100%",
        "--for",
        "10m",
    ];
    host.cli(&fault).await;
    assert_eq!(
        call(&host, "caller", "scenarios.outcomes", &["0"]).await,
        format!("{:?}", ["unavailable false"; 3])
    );

    recorded(&host, 10).await;
    assert_all_same(&host.stop().path().join("recordings"));
}

pub(super) async fn check_across_hosts(component: &Path) {
    let mut lattice = Lattice::of(2).await;
    lattice.deploy(&AppFile::new(&manifest(component))).await;
    lattice.place("callee", "h2").await;

    check_overlap(&lattice.hosts[0]).await;
    check_outcomes(&lattice.hosts[0]).await;

    // These calls are still open when the caller polls them, which takes further handles.
    assert_eq!(
        call(&lattice.hosts[0], "caller", "scenarios.many", &["450"]).await,
        "400"
    );

    lattice.hosts.pop().unwrap().kill();
    eventually("the callee is unreachable", async || {
        let outcomes = call(&lattice.hosts[0], "hasty", "scenarios.outcomes", &["0"]).await;
        when(outcomes, |outcomes| outcomes.matches("unavailable").count() == 3)
    })
    .await;
}

#[tokio::test]
async fn rust_awaits_calls_on_one_host() {
    check_on_one_host(start(&manifest(&guest(RELAY)))).await;
}

#[tokio::test]
async fn rust_awaits_calls_across_hosts() {
    check_across_hosts(&guest(RELAY)).await;
}

#[tokio::test]
async fn job_keeps_the_options_and_the_transaction_of_its_start() {
    let host = start(&manifest(&guest(RELAY)));
    for commits in ["false", "true"] {
        assert_eq!(
            call(&host, "caller", "circumstances.enqueue", &[commits]).await,
            ""
        );
    }
    let jobs = host.api("/v1/jobs");
    assert_eq!(
        Vec::from_iter(jobs["jobs"].as_array().unwrap().iter().map(|job| &job["state"])),
        ["scheduled"]
    );
}

#[tokio::test]
async fn calls_are_bounded_and_can_be_dropped() {
    let manifest = manifest(&guest(RELAY)).replace("cpuTime: 1m", "cpuTime: 1m, concurrency: 40");
    let host = start(&manifest);

    assert_eq!(call(&host, "caller", "scenarios.many", &["1000"]).await, "400");
    assert_eq!(
        call(&host, "caller", "circumstances.descend", &["100"]).await,
        "32"
    );
    assert_eq!(call(&host, "caller", "circumstances.race", &[]).await, "7");
    assert_has(
        &call(&host, "caller", "circumstances.misuse", &[]).await,
        "pass the imported function itself",
    );
    host.wait_until_idle().await;
}

mod kernel {
    use super::*;

    #[tokio::test]
    async fn instance_is_restored_after_awaited_and_dropped_calls() {
        let host = start(&manifest(&guest(RELAY)));
        eventually("an instance is restored", async || {
            assert_eq!(call(&host, "caller", "scenarios.many", &["30"]).await, "30");
            assert_eq!(call(&host, "caller", "circumstances.race", &[]).await, "7");
            sum(&host, "weft_instance_restored_total", &["/caller"]).await > 1
        })
        .await;
        assert_eq!(sum(&host, "weft_instance_discarded_total", &["/caller"]).await, 0);
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn caller_without_a_timeout_on_its_link_has_time_to_handle_a_hanging_callee() {
        let host = start(&manifest(&guest(RELAY)).replacen("timeout: 2m", "timeout: 10s", 1));
        // A busy machine can stall for longer than the time that the caller keeps.
        eventually("the caller handles the timeouts", async || {
            when(
                call(&host, "caller", "scenarios.outcomes", &[HANG]).await,
                |outcomes| outcomes.matches("timeout true").count() == 3,
            )
        })
        .await;
    }
}

#[tokio::test]
async fn handled_failure_rolls_a_release_back() {
    let manifest = manifest(&guest(RELAY))
        + "routes: [{ actor: caller }]\nrollout: { steps: [50%], each: 1h, maxErrors: 1% }";
    let hosts = [start(&manifest)];

    let broken = AppFile::new(&manifest.replace("caller: {", "caller: { env: { BROKEN: 'yes' },"));
    let (told, replies) =
        under_requests(&hosts, "/", hosts[0].cli_fails(1, &["deploy", &broken.arg()])).await;
    assert_has(&told, "rolled back");
    assert_all_ok(&replies);
}
