//! The runbooks of alerts about the hosts, disks and stores of a lattice. Each test first causes what its alert measures.

use std::fs;
use std::process::Command;

use weft_servers::{Redis, eventually};

use super::page::Runbook;
use super::production;
use crate::lattice::controllers::fresh;
use crate::security::secured::Secured;
use crate::support::guests::KV;
use crate::support::lattice::component;
use crate::support::{AppFile, Weft, assert_has, command, released_command, small_disk};

/// A library that delays each sync while the file `$SLOW_WHILE` exists.
const SLOW_DISK: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int file) {
    if (access(getenv("SLOW_WHILE"), F_OK) == 0) usleep(550000);
    return syscall(SYS_fdatasync, file);
}"#;

async fn share(host: &Weft, part: &str, whole: &str) -> Option<f64> {
    Some(host.metric(part).await? / host.metric(whole).await?)
}

#[tokio::test]
#[ignore = "needs a released `weft`: `cargo xtask soak --only releases` runs it"]
async fn released_host_makes_the_builds_mixed() {
    let mut lattice = Secured::start(&["eu"], "eu=eu-1");
    lattice.change("add", &["host", "eu-2"]);
    let old = Weft::spawn(lattice.as_host(released_command(), "hosts/eu-2"), fresh());
    let builds = async |lattice: &Secured| lattice.hosts[0].metric("weft_lattice_builds").await;
    eventually("the builds are mixed", async || {
        builds(&lattice).await > Some(1.0)
    })
    .await;
    let report = Runbook::of("WeftBuildsMixed").run(&lattice, "weft doctor");
    assert!(report.contains("eu-1") && report.contains("eu-2"), "{report}");
    lattice.start_again("eu-2", &[], old.stop());
    eventually("the upgrade is complete", async || {
        builds(&lattice).await < Some(2.0)
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_store_fills_up() {
        let lattice = Secured::start(&["eu"], "eu=eu-1");
        let redis = Redis::start_with(&["--maxmemory", "4mb"]);
        let app = AppFile::new(&format!(
            "apiVersion: weft/v1\nname: shop\nroutes: [{{ actor: web }}]
actors: {{ web: {{ component: {}, links: {{ 'wasi:keyvalue': {{ provider: carts }} }} }} }}
providers: {{ carts: {{ capability: key-value, backend: redis, config: {{ url: '{}' }} }} }}",
            component(KV),
            redis.url()
        ));
        lattice.admin(&["deploy", &app.arg()]);
        let host = &lattice.hosts[0];
        let put = async || {
            let path = format!("/default/{}", rand::random::<u64>());
            host.send("PUT", &path, vec![7; 40_000]).await.status == 200
        };
        assert!(put().await);
        redis.cli(&["setrange", "filler", "4200000", "x"]);
        assert!(!put().await);
        eventually("the store is full", async || {
            share(host, "weft_provider_usage_bytes", "weft_provider_limit_bytes").await >= Some(0.95)
        })
        .await;
        let mut book = Runbook::of("WeftStoreFillsUp");
        assert_has(&book.run(&lattice, "weft top providers"), "carts");
        assert_has(&book.run(&lattice, "weft events"), "shop");
        assert_has(&Runbook::of("WeftStoreFull").run(&lattice, "weft top"), "web");
        redis.cli(&["config", "set", "maxmemory", "40mb"]);
        assert!(put().await);
    }

    #[tokio::test]
    async fn the_leader_syncs_slowly() {
        let mut lattice = production().await;
        let [source, library, flag] = ["slow.c", "slow.so", "slow"].map(|name| lattice.path(name));
        fs::write(&source, SLOW_DISK).unwrap();
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", "-o"])
            .args([&library, &source])
            .status();
        assert!(built.unwrap().success());
        let data = lattice.take("eu-3").stop();
        let mut slow = lattice.as_host(command(), "hosts/eu-3");
        slow.env("LD_PRELOAD", library).env("SLOW_WHILE", &flag);
        lattice.hosts.push(Weft::spawn(slow, data));
        lattice.transfer_lead("eu-3").await;
        fs::write(flag, "").unwrap();
        lattice.expect_deploy();
        let [fast, all] = ["_bucket{le=\"0.5\"}", "_count"]
            .map(|end| format!("weft_controller_sync_duration_seconds{end}"));
        eventually("syncs are slow", async || {
            share(lattice.named("eu-3"), &fast, &all)
                .await
                .is_some_and(|fast| fast < 0.99)
        })
        .await;

        let mut book = Runbook::of("WeftSyncSlow");
        // Regression test: the command succeeded although the slow controller still led.
        let is_done = |said: &str| {
            assert_has(said, "eu-1 (leader)");
            true
        };
        book.replace("NAME", "eu-1")
            .until(&lattice, "weft controller transfer", is_done)
            .await;
        lattice.expect_deploy();
    }

    #[tokio::test]
    async fn the_leader_changes_often_and_a_host_is_idle() {
        let lattice = production().await;
        let term = async || lattice.hosts[0].metric("weft_controller_term").await.unwrap();
        let before = term().await;
        for name in ["eu-2", "eu-3", "eu-2", "eu-3", "eu-1"] {
            lattice.transfer_lead(name).await;
        }
        assert!(term().await >= before + 4.0);
        Runbook::of("WeftLeaderChangesOften")
            .until(&lattice, "weft doctor", |report| report.contains("host"))
            .await;

        // Only the first host has got requests.
        assert!(lattice.named("eu-1").metric("weft_invocation_count_total").await > Some(0.0));
        assert!(lattice.named("eu-4").metric("weft_invocation_count_total").await <= Some(0.0));
        assert_has(
            &Runbook::of("WeftHostIdle").run(&lattice, "weft get hosts"),
            "eu-4",
        );
        lattice.admin(&["cordon", "eu-4"]);
        eventually("the host does not count as ready", async || {
            lattice
                .named("eu-4")
                .metric("weft_host_state{weft_state=\"ready\"}")
                .await
                <= Some(0.0)
        })
        .await;
    }
}

mod kernel {
    use super::*;

    #[tokio::test]
    async fn a_disk_is_low() {
        let mut lattice = production().await;
        lattice.change("add", &["host", "eu-5"]);
        let data = fresh();
        let (host, folder) = small_disk::start(
            &lattice.as_host(command(), "hosts/eu-5"),
            data.path(),
            data.clone(),
        );
        lattice.hosts.push(host);
        lattice.wait_for(&["get", "hosts"], "eu-5").await;
        lattice.admin(&["provider", "move", "carts", "--to", "eu-5"]);
        small_disk::fill(&folder.join("filler"));
        let free = async || {
            share(
                lattice.named("eu-5"),
                "weft_disk_available_bytes",
                "weft_disk_size_bytes",
            )
            .await
        };
        eventually("the disk is low", async || {
            free().await.is_some_and(|free| free < 0.15)
        })
        .await;
        lattice
            .wait_for(&["get", "conditions"], "or move the store")
            .await;

        let mut book = Runbook::of("WeftDiskLow");
        book.replace("gc", &format!("gc --data {}", folder.display()));
        book.run(&lattice, "weft artifacts gc");
        let mut moving = Runbook::of("Move data to another host");
        moving.run(&lattice, "weft provider move");
        book.replace("NAME", "carts").replace("FILE", "carts.tar");
        book.run(&lattice, "weft provider backup");
        assert!(fs::metadata(lattice.path("carts.tar")).unwrap().len() > 0);
        let left = fs::read_dir(folder.join("providers/default/shop"))
            .unwrap()
            .flatten();
        for file in left.filter(|file| file.file_name().to_string_lossy().contains(".before")) {
            fs::remove_file(file.path()).unwrap();
        }
        eventually("the disk has room", async || free().await > Some(0.0)).await;
        lattice.expect_cart("rug").await;
        lattice.put_cart("lamp").await;
    }
}
