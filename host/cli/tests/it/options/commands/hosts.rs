//! The options that select a lattice or a host, and that decide what happens to a host's data.

use weft_servers::{eventually, when};

use super::{fields, listed, run, words};
use crate::support::apps::kv_app;
use crate::support::guests::LOGGER;
use crate::support::lattice::{Lattice, one};
use crate::support::{Weft, assert_has};

#[tokio::test]
async fn commands_select_a_lattice_and_one_of_its_hosts() {
    let lattice = Lattice::of_with(2, "", &["--lattice", "blue"]).await;
    let first = &lattice.hosts[0];
    lattice.cli(&["deploy", &one("logger", LOGGER).arg(), "--lattice", "blue"]);
    lattice.settle().await;
    assert_eq!(listed(first, "hosts h2", "host").await, ["h2"]);

    assert_eq!(lattice.hosts[1].get("/logging").await.status, 200);
    first.cli_until(&words("logs --host h2"), "level critical").await;
    assert_has(&lattice.cli(&words("logs --lattice blue")), "level critical");
    let of_first = lattice.cli(&words("logs --lattice blue --host h1"));
    assert!(!of_first.contains("level critical"), "{of_first}");

    let routes = |host: &str| {
        fields(
            &first.api(&format!("/v1/stats?window_s=3600&host={host}"))["routes"],
            "calls",
        )
    };
    eventually("h2 has counted the request", async || routes("h2") == ["1"]).await;
    assert!(routes("h1").is_empty());

    run(first, "cordon h2").await;
    first.cli_until(&words("get hosts h2"), "cordoned").await;
    run(first, "uncordon h2").await;
    first.cli_until(&words("get hosts h2"), "ready").await;
}

/// Two hosts, of which h2 stores the key `/items/a`.
async fn with_data_on_h2() -> Lattice {
    let lattice = Lattice::of(2).await;
    lattice.deploy(&kv_app("redb, host: h2")).await;
    assert_eq!(lattice.hosts[0].send("PUT", "/items/a", "tea").await.status, 200);
    lattice
}

async fn until_status(host: &Weft, path: &str, status: u16) {
    eventually(&format!("{path} returns {status}"), async || {
        when(host.get(path).await, |reply| reply.status == status)
    })
    .await;
}

#[tokio::test]
async fn drain_keeps_or_moves_data_only_if_it_is_told_to() {
    let lattice = with_data_on_h2().await;
    let first = &lattice.hosts[0];
    assert_has(&first.cli_fails(1, &words("drain h2")).await, "stores the data");

    for (flag, home) in [("--keep-data", "h2"), ("--move-data", "h1")] {
        first.cli(&["drain", "h2", flag]).await;
        assert_eq!(listed(first, "providers", "host").await, [home], "{flag}");
    }
    until_status(first, "/items/a", 200).await;
}

#[tokio::test]
async fn move_abandons_or_overwrites_data_only_if_it_is_told_to() {
    let lattice = with_data_on_h2().await;
    let first = &lattice.hosts[0];

    assert_has(
        &first
            .cli_fails(3, &words("provider move values --to h1 --no-copy"))
            .await,
        "--force",
    );
    run(first, "provider move values --to h1 --no-copy --force").await;
    until_status(first, "/items/a", 404).await;
    assert_eq!(first.send("PUT", "/items/b", "rug").await.status, 200);

    let refused = first.try_cli(&words("provider move values --to h2")).await;
    assert!(!refused.status.success());
    assert_has(&String::from_utf8_lossy(&refused.stderr), "--replace");

    run(first, "provider move values --to h2 --replace").await;
    assert_eq!(listed(first, "providers", "host").await, ["h2"]);
    until_status(first, "/items/b", 200).await;
    until_status(first, "/items/a", 404).await;
}
