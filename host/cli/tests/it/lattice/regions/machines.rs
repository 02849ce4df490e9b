//! Stores with three replicas, while machines and their region are lost.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Instant;

use tokio_util::sync::CancellationToken;

use super::lattice_stores::{OBJECT, app, ok, until_subscribed};
use super::*;
use crate::operations::runbooks::page::Runbook;
use crate::security::secured::{PORT, Secured};
use crate::support::try_send;

fn address_of(server: &Nats) -> SocketAddrV4 {
    server.url().trim_start_matches("nats://").parse().unwrap()
}

fn folder_of(lattice: &Secured, address: SocketAddrV4) -> PathBuf {
    lattice.path(&format!("nats/{}-{PORT}", address.ip()))
}

/// Returns the streams that have messages in a server's data folder, each as its path in that folder.
fn filled_streams(data: &Path) -> BTreeSet<PathBuf> {
    let files = walkdir::WalkDir::new(data).into_iter().flatten();
    files
        .filter(|file| file.path().extension() == Some("blk".as_ref()))
        .filter(|file| file.metadata().is_ok_and(|metadata| metadata.len() > 0))
        .filter_map(|file| Some(file.path().parent()?.strip_prefix(data).ok()?.to_owned()))
        .filter(|folder| folder.iter().any(|part| part == "streams"))
        .collect()
}

/// Deploys the app `a` once JetStream has its three servers.
pub(super) async fn deploy(lattice: &Secured) {
    let app = app("a", "");
    let host = lattice.hosts.last().unwrap();
    eventually("the plan has replicas", async || {
        let planned = host.try_cli(&["plan", &app.arg()]).await;
        when(
            (
                planned.status.success(),
                String::from_utf8(planned.stderr).unwrap(),
            ),
            |(is_ok, said)| *is_ok && !said.contains("not replicated"),
        )
    })
    .await;
    host.cli(&["deploy", &app.arg()]).await;
    until_subscribed(host, "a").await;
    ok(host, "POST", "/a/blob/container?container=c", "").await;
    until_stores_survive(host, "machine").await;
}

async fn until_stores_survive(host: &Weft, failure: &str) {
    let survived = || {
        Vec::from_iter(
            host.api("/v1/providers")["providers"]
                .as_array()
                .unwrap()
                .iter()
                .map(|store| store["survives"].clone()),
        )
    };
    eventually(&format!("the stores survive a {failure}"), async || {
        when(survived(), |all| *all == [failure; 3])
    })
    .await;
}

/// Three machines in `eu`, and one in `us`. The proxies delay the gateways.
async fn four_machines() -> (Secured, Vec<Proxy>) {
    let ports = [(); 4].map(|()| weft_servers::free_port());
    let lines = Vec::from(ports.map(distant));
    let lattice = Secured::start_with(
        &["eu", "eu", "eu", "us"],
        "eu=h0,eu=h1,eu=h2,us=h3",
        |lattice, addresses| {
            for own in addresses {
                let file = folder_of(lattice, *own).join("nats.conf");
                let mut text = std::fs::read_to_string(&file).unwrap();
                for ((address, port), line) in addresses.iter().zip(ports).zip(&lines) {
                    let gateway = format!("{}:{}", address.ip(), PORT + 3_000);
                    text = text
                        .replace(
                            &format!("listen: \"{gateway}"),
                            &format!("listen: \"127.0.0.1:{port}"),
                        )
                        .replace(&gateway, &format!("127.0.0.1:{}", line.port()));
                }
                std::fs::write(file, text).unwrap();
            }
        },
    );
    deploy(&lattice).await;
    (lattice, lines)
}

/// Repeats a write until `stop` and its next success. Returns the acknowledged numbers, the failures, and the longest gap.
async fn write(
    host: std::net::SocketAddr,
    (method, path): (&str, String),
    stop: CancellationToken,
) -> (Vec<u64>, usize, Duration) {
    let mut acknowledged = Vec::new();
    let mut failures = 0;
    let mut gap = Duration::ZERO;
    let mut last = Instant::now();
    for number in 0.. {
        let sent = request(method, &format!("{path}{number}")).body(full(number.to_string()));
        if try_send(host, sent.unwrap())
            .await
            .is_ok_and(|reply| reply.status == 200)
        {
            acknowledged.push(number);
            gap = gap.max(std::mem::replace(&mut last, Instant::now()).elapsed());
            if stop.is_cancelled() {
                break;
            }
        } else {
            failures += 1;
            assert!(
                last.elapsed() < Duration::from_secs(60),
                "{path} does not recover"
            );
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    (acknowledged, failures, gap)
}

/// Kills each of `machines` in turn, while a client in `us` writes keys, objects and messages.
async fn lose_in_turn(machines: std::ops::Range<usize>) {
    let (mut lattice, _lines) = four_machines().await;
    let stop = CancellationToken::new();
    let kinds = [
        ("PUT", "/a/default/", "/a/default/"),
        ("PUT", OBJECT, OBJECT),
        ("POST", "/a/bus/publish/orders.", "/a/bus/heard/"),
    ];
    let mut writers = tokio::task::JoinSet::new();
    for (method, path, read) in kinds {
        let written = write(lattice.hosts[3].http, (method, path.to_owned()), stop.clone());
        writers.spawn(async move { (read, written.await) });
    }
    for at in machines {
        lattice.servers[at].kill();
        let data = lattice.hosts.remove(at).kill();
        lattice.hosts[2]
            .cli_until(
                &["get", "conditions"],
                &format!("{}-{PORT} is missing", address_of(&lattice.servers[at]).ip()),
            )
            .await;
        for host in &lattice.hosts {
            eventually("writes resume", async || {
                host.send("PUT", "/a/default/k", "v").await.status == 200
            })
            .await;
        }
        for _ in 0..8 {
            assert_has(&ok(&lattice.hosts[2], "GET", "/a/list", "").await, "k");
        }
        lattice.servers[at].restart();
        lattice
            .hosts
            .insert(at, lattice.host_with(&format!("hosts/h{at}"), &[], data));
        until_stores_survive(&lattice.hosts[3], "machine").await;
    }
    stop.cancel();
    let mut writes = 0;
    let mut failed = 0;
    let mut longest = Duration::ZERO;
    for (read, (acknowledged, failures, gap)) in writers.join_all().await {
        for number in &acknowledged {
            let found = async || {
                lattice.hosts[1]
                    .get(&format!("{read}{number}"))
                    .await
                    .text()
                    .trim_end()
                    .to_owned()
            };
            eventually(&format!("{read}{number} is there"), async || {
                when(found().await, |text| {
                    *text == number.to_string() || text.ends_with(&format!("orders.{number}"))
                })
            })
            .await;
        }
        (writes, failed, longest) = (writes + acknowledged.len(), failed + failures, longest.max(gap));
    }
    assert_eq!(
        lattice.hosts[3].api("/v1/providers")["providers"][0]["region"],
        "eu"
    );
    report(
        "each machine killed in turn: failed writes",
        (failed as f64, "writes"),
        Some(("acknowledged, of which none may be lost", writes as f64)),
        None,
    );
    report(
        "each machine killed in turn: longest pause of writes",
        (longest.as_secs_f64(), "s"),
        None,
        Some(15.0),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute: `cargo xtask faults --only regions` runs it"]
async fn no_write_is_lost_with_any_machine() {
    lose_in_turn(0..3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute: `cargo xtask faults --only regions` runs it"]
async fn server_at_a_new_address_gets_the_replicas_of_a_lost_one() {
    let mut lattice = Secured::start(&["eu"; 3], "eu=h0");
    deploy(&lattice).await;
    ok(&lattice.hosts[0], "PUT", "/a/default/k", "kept").await;
    let old = address_of(&lattice.servers.remove(0));
    let new = SocketAddrV4::new((old.ip().to_bits() + 8).into(), PORT);
    let mut book = Runbook::of("WeftReplicationFault");
    book.replace("prod", ".")
        .replace("OLD", &old.to_string())
        .replace("NEW", &new.to_string());
    book.until(&lattice, "weft get conditions", |listed| {
        listed.contains("is missing")
    })
    .await;
    book.run(&lattice, "weft lattice remove");
    book.run(&lattice, "weft lattice add");
    lattice
        .servers
        .push(Nats::start_from(folder_of(&lattice, new), new));
    lattice.servers.iter().for_each(Nats::reload);
    book.until(&lattice, "weft get providers", |listed| {
        listed.matches("machine").count() == 3
    })
    .await;
    lattice.servers[0].kill();
    eventually("the value survives", async || {
        lattice.hosts[0].get("/a/default/k").await.text() == "kept"
    })
    .await;
    ok(&lattice.hosts[0], "PUT", "/a/default/k", "changed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute: `cargo xtask faults --only regions` runs it"]
async fn stores_of_a_lost_region_stay_closed_until_they_are_restored_in_another() {
    let mut lattice = Secured::start(&["eu", "eu", "eu", "us", "us", "us"], "us=h0");
    deploy(&lattice).await;
    let host = &lattice.hosts[0];
    let backup = lattice.path("keys.tar");
    ok(host, "PUT", "/a/default/k", "kept").await;
    host.cli(&["provider", "backup", "keys", "--to", backup.to_str().unwrap()])
        .await;
    let mut book = Runbook::of("The region with JetStream is lost");
    book.replace("prod", ".")
        .replace("NAME", "keys")
        .replace("FILE", "keys.tar");
    assert_has(
        &book.try_run(&lattice, "weft lattice jetstream").unwrap_err(),
        "first remove its servers",
    );

    for lost in Vec::from_iter(lattice.servers.drain(..3).map(|server| address_of(&server))) {
        book.replace("OLD", &lost.to_string())
            .until(&lattice, "weft lattice remove", |_| true)
            .await;
    }
    book.run(&lattice, "weft lattice jetstream");
    lattice.servers.iter_mut().for_each(Nats::restart);
    host.cli_until(&["get", "conditions"], "its data is lost").await;
    host.try_cli(&["deploy", &app("a", "").arg()]).await;
    assert_ne!(host.send("PUT", "/a/default/k", "new").await.status, 200);
    book.run(&lattice, "weft provider restore");
    assert_eq!(ok(host, "GET", "/a/default/k", "").await, "kept");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes about a minute: `cargo xtask faults --only regions` runs it"]
async fn either_of_two_servers_may_lose_its_disk() {
    let mut lattice = Secured::start(&["eu"; 2], "eu=h0");
    let app = app("a", "");
    eventually("the app is deployed", async || {
        lattice.run("operators/admin", &["deploy", &app.arg()])
    })
    .await;
    ok(&lattice.hosts[0], "PUT", "/a/default/k", "kept").await;
    let folders = [0, 1].map(|at| folder_of(&lattice, address_of(&lattice.servers[at])).join("jetstream-1"));

    for server in 0..2 {
        // Each stream is copied separately, so the catalog can arrive seconds after the keys.
        eventually("both servers have the keys and the catalog", async || {
            let filled = folders.each_ref().map(|data| filled_streams(data));
            when(filled, |[first, second]| first.len() == 2 && first == second)
        })
        .await;

        lattice.servers[server].kill();
        std::fs::remove_dir_all(&folders[server]).unwrap();
        lattice.servers[server].restart();

        let host = &lattice.hosts[0];
        eventually("both servers store a write", async || {
            host.send("PUT", "/a/default/other", "v").await.status == 200
        })
        .await;
        assert_eq!(ok(host, "GET", "/a/default/k", "").await, "kept");
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_write_is_lost_with_one_machine() {
        lose_in_turn(0..1).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_write_loses_its_reply_just_after_a_server_of_its_region_has_stopped() {
        let mut lattice = Secured::start(&["eu", "eu", "eu", "us", "us"], "us=h0");
        deploy(&lattice).await;
        let host = &lattice.hosts[0];

        // Each gateway from `eu` leads to either server in `us`, so stopping both in turn breaks every gateway.
        for server in &mut lattice.servers[3..] {
            server.enter_lame_duck_mode();
            eventually("the server has stopped", async || server.is_over()).await;
            tokio::join!(
                ok(host, "PUT", "/a/default/k", "v"),
                ok(host, "PUT", OBJECT, "v"),
                ok(host, "POST", "/a/bus/publish/orders.1", "v"),
            );

            server.restart();
            eventually("the server has joined its cluster", async || {
                let log = server.log();
                let last_run = log.rsplit("Starting nats-server").next().unwrap();
                last_run.contains("Route connection created") && last_run.contains("registered")
            })
            .await;
        }
    }
}
