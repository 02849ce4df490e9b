//! A host serves an embedded store only from the right file, and only while it knows that it is the store's home.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use futures::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use weft_servers::{Proxy, Signal, eventually, when};

use super::backups::{PROVIDERS, app, count, deploy, write};
use crate::support::lattice::Lattice;
use crate::support::small_disk::{self, fill};
use crate::support::{Weft, assert_has};

/// The files of the stores in [`PROVIDERS`], below a data folder.
const FILES: [&str; 3] = ["values.redb", "tables.sqlite3", "objects.blobs"];

fn folder_of_stores(data: &TempDir) -> PathBuf {
    data.path().join("providers/default/kept")
}

/// Tries to write the number `n` to each store, and returns how many of them have acknowledged it.
async fn acknowledged(host: &Weft, n: u64) -> usize {
    let row = json!({ "sql": "INSERT INTO t VALUES ($1)", "params": [n] }).to_string();
    let key = format!("/values/b/{n}");
    let object = format!("/objects/object?container=c&name={n}");
    let replies = join_all([
        host.send("PUT", &key, n.to_string()),
        host.send("POST", "/tables/execute", row),
        host.send("PUT", &object, n.to_string()),
    ]);
    replies.await.iter().filter(|reply| reply.status == 200).count()
}

/// Waits until a condition of `host` has `text` for each of the three stores, and returns all conditions.
async fn until_each_has(host: &Weft, text: &str) -> String {
    eventually(&format!("three conditions have `{text}`"), async || {
        let conditions = host.try_cli(&["get", "conditions", "--output", "json"]).await;
        when(String::from_utf8(conditions.stdout).unwrap(), |conditions| {
            conditions.matches(text).count() >= PROVIDERS.len()
        })
    })
    .await
}

/// Waits until all three stores accept writes through `host`. Uses the numbers from `first` on.
async fn until_writable(host: &Weft, first: u64) -> u64 {
    let mut n = first;
    eventually("all stores accept a write", async || {
        n += 1;
        acknowledged(host, n).await == PROVIDERS.len()
    })
    .await;
    n
}

/// A backup of each store, in files.
struct Saved(TempDir);

impl Saved {
    async fn through(host: &Weft) -> Self {
        let saved = Self(tempfile::tempdir().unwrap());
        for provider in PROVIDERS {
            host.cli(&["provider", "backup", provider, "--to", &saved.file(provider)])
                .await;
        }
        saved
    }

    fn file(&self, provider: &str) -> String {
        self.0.path().join(provider).display().to_string()
    }

    async fn restore(&self, host: &Weft, more: &[&str]) {
        for provider in PROVIDERS {
            let restore = ["provider", "restore", provider, "--from", &self.file(provider)];
            host.cli(&[&restore, more].concat()).await;
        }
    }
}

/// Waits until `host` has lost the host h2, and then restores all stores on h3.
async fn replace_home(host: &Weft, saved: &Saved) {
    host.cli_until(&["get", "conditions"], "h2, can't be reached")
        .await;
    saved.restore(host, &["--to", "h3"]).await;
}

async fn single_host() -> Weft {
    let host = Weft::app(&app(""), &[]);
    super::backups::prepare(&host).await;
    write(&host, 1).await;
    host
}

fn again(data: Arc<TempDir>) -> Weft {
    Weft::up(&[], &[], &[], data)
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-a", "-T"]).args([from, to]).status();
    assert!(copied.unwrap().success());
}

#[tokio::test]
async fn file_that_is_missing_or_older_than_a_restore_is_not_served() {
    let host = single_host().await;
    let saved = Saved::through(&host).await;
    let snapshot = tempfile::tempdir().unwrap();
    let data = host.stop();
    let stores = folder_of_stores(&data);
    copy(&stores, snapshot.path());
    let host = again(data);
    saved.restore(&host, &[]).await;
    write(&host, 2).await;
    let saved = Saved::through(&host).await;

    let data = host.stop();
    std::fs::remove_dir_all(&stores).unwrap();
    let host = again(data);
    until_each_has(&host, "the provider's data is missing").await;
    assert_eq!(acknowledged(&host, 3).await, 0);

    let data = host.stop();
    copy(snapshot.path(), &stores);
    let host = again(data);
    until_each_has(&host, "is not the provider's current data").await;
    assert_eq!(acknowledged(&host, 3).await, 0);

    saved.restore(&host, &[]).await;
    until_writable(&host, 3).await;
    assert_eq!(count(&host, 2).await, 3);
}

/// Exports the records of `host` once they have the identities of all stores.
async fn export_with_identities(host: &Weft, archive: &str) {
    eventually("the identities are recorded", async || {
        host.cli(&["controller", "export", archive]).await;
        let bytes = std::fs::read(archive).unwrap();
        String::from_utf8_lossy(&bytes)
            .matches("\"store/default/")
            .count()
            == PROVIDERS.len()
    })
    .await;
}

/// Starts `weft` with `args` and a small file system for its stores. Returns the host, and the path of a file on that file
/// system.
pub(super) fn on_small_disk(args: &[&str]) -> (Weft, PathBuf) {
    let data = crate::lattice::controllers::fresh();
    let stores = data.path().join("providers");
    let (host, stores) = small_disk::start(crate::support::command().args(args), &stores, data);
    (host, stores.join("filler"))
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn replaced_home_that_starts_without_a_leader_acknowledges_nothing_and_reports_its_files() {
        let mut lattice = Lattice::of(3).await;
        deploy(&lattice, "h2").await;
        let saved = Saved::through(&lattice.hosts[0]).await;
        write(&lattice.hosts[0], 1).await;
        let data = lattice.hosts.remove(1).kill();
        let controller = &lattice.hosts[0];
        let new_home = &lattice.hosts[1];
        replace_home(controller, &saved).await;

        controller.freeze();
        let old_home = Weft::host(&lattice.nats.url(), "h2", &[], data);
        let early = acknowledged(&old_home, 2).await;
        controller.signal(Signal::CONT);
        assert_eq!(early, 0);
        let n = until_writable(&old_home, 2).await;
        assert_eq!(count(new_home, n).await, 3);

        // The files have the write that the backup lacks. They stay a condition until a person acts.
        let old_home = Weft::host(&lattice.nats.url(), "h2", &[], old_home.stop());
        let conditions = until_each_has(controller, "may hold acknowledged writes").await;
        assert_has(
            &controller.cli_fails(1, &["drain", "h2"]).await,
            "may hold acknowledged writes",
        );
        for file in FILES.map(|file| folder_of_stores(&old_home.data).join(file)) {
            assert_has(&conditions, file.to_str().unwrap());
            std::fs::rename(&file, file.with_extension("read")).unwrap();
        }
        eventually("the conditions end", async || {
            let conditions = controller.cli(&["get", "conditions"]).await;
            when(conditions, |conditions| !conditions.contains("abandoned"))
        })
        .await;
    }

    #[tokio::test]
    async fn home_that_was_replaced_during_a_pause_does_not_write_queued_requests_to_its_files() {
        let lattice = Lattice::of(3).await;
        deploy(&lattice, "h2").await;
        let [controller, old_home, new_home] = &lattice.hosts[..] else {
            panic!("the lattice has three hosts");
        };
        let saved = Saved::through(controller).await;
        old_home.freeze();
        replace_home(controller, &saved).await;

        let queued = join_all((1..=5).map(|n| acknowledged(old_home, n)));
        let resume = async {
            // The requests must be in the sockets of the paused host by then.
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            old_home.signal(Signal::CONT);
        };
        let (queued, ()) = tokio::join!(queued, resume);
        for (n, acknowledged) in (1..).zip(queued) {
            assert!(count(new_home, n).await >= acknowledged, "the write {n} is lost");
        }
        let n = until_writable(old_home, 5).await;
        assert_eq!(count(new_home, n).await, 3);
    }

    #[tokio::test]
    async fn home_that_is_cut_off_keeps_serving_and_its_files_can_be_read_as_the_condition_says() {
        let mut lattice = Lattice::of(1).await;
        let proxy = Proxy::to(lattice.nats.port());
        let fresh = crate::lattice::controllers::fresh;
        let through_proxy = format!("nats://127.0.0.1:{}", proxy.port());
        let start = move || Weft::host(&through_proxy, "h2", &[], fresh());
        let home = tokio::task::spawn_blocking(start).await.unwrap();
        let other = Weft::host(&lattice.nats.url(), "h3", &[], fresh());
        lattice.hosts.extend([home, other]);
        lattice.wait_for_members(3).await;
        let controller = &lattice.hosts[0];
        let home = &lattice.hosts[1];
        controller.cli(&["deploy", &app("h2").arg()]).await;
        super::super::backups::prepare(controller).await;
        let saved = Saved::through(controller).await;

        proxy.cut();
        replace_home(controller, &saved).await;
        write(home, 1).await;
        proxy.heal();
        until_each_has(controller, "may hold acknowledged writes").await;
        assert_eq!(count(controller, 1).await, 0);

        let scratch = Weft::app(&app(""), &[]);
        for (provider, file) in PROVIDERS.into_iter().zip(FILES) {
            let file = folder_of_stores(&home.data).join(file).display().to_string();
            scratch
                .cli(&["provider", "restore", provider, "--from", &file])
                .await;
        }
        assert_eq!(count(&scratch, 1).await, 3);
        assert_has(&scratch.cli(&["kv", "list", "default/kept"]).await, "1");
    }

    #[tokio::test]
    async fn stores_are_open_when_a_deploy_returns_on_a_controller_that_has_just_started() {
        for _ in 0..5 {
            let nats = weft_servers::Nats::start("");
            let host = Weft::host(
                &nats.url(),
                "h1",
                &["--controller"],
                crate::lattice::controllers::fresh(),
            );
            host.cli(&["deploy", &app("h1").arg()]).await;
            assert_eq!(host.api("/v1/conditions")["conditions"], serde_json::json!([]));
        }
    }

    #[tokio::test]
    async fn home_whose_controllers_are_gone_serves_after_the_local_override() {
        let mut lattice = Lattice::of(2).await;
        deploy(&lattice, "h2").await;
        write(&lattice.hosts[0], 1).await;
        let data = lattice.hosts.pop().unwrap().stop();
        lattice.hosts.pop().unwrap().kill();

        let home = Weft::host(&lattice.nats.url(), "h2", &[], data);
        let file = home.data.path().join("trust-records");
        until_each_has(&home, &format!("touch {}", file.display())).await;
        assert_eq!(acknowledged(&home, 2).await, 0);
        std::fs::write(&file, "").unwrap();
        until_writable(&home, 2).await;
        assert_eq!(count(&home, 1).await, 3);
        assert!(!file.exists(), "the override must apply only once");
    }

    #[tokio::test]
    async fn only_controller_needs_nats_to_confirm_itself_only_if_it_has_had_other_hosts() {
        for hosts in [1, 2] {
            let mut lattice = Lattice::of(hosts).await;
            deploy(&lattice, "h1").await;
            let peers = lattice.hosts[0].data.path().join("peers");
            eventually("the controller has noted its peers", async || {
                std::fs::read_to_string(&peers).is_ok_and(|text| (text.trim() == "none") == (hosts == 1))
            })
            .await;
            let data = lattice.hosts.remove(0).kill();
            lattice.hosts.clear();
            lattice.nats.kill();

            let controller = Weft::host(&lattice.nats.url(), "h1", &["--controller"], data);
            if hosts > 1 {
                until_each_has(&controller, "can't reach NATS").await;
                assert_eq!(acknowledged(&controller, 1).await, 0);
                lattice.nats.restart();
            }
            until_writable(&controller, 1).await;
        }
    }

    #[tokio::test]
    async fn deploy_refuses_a_file_that_went_missing_while_its_app_was_deleted() {
        let lattice = Lattice::of(2).await;
        deploy(&lattice, "h2").await;
        let host = &lattice.hosts[0];
        let app = app("h2");
        // A restore waits until the store has its record.
        Saved::through(host).await.restore(host, &[]).await;
        host.cli(&["delete", "app", "kept"]).await;
        lattice.settle().await;
        std::fs::remove_file(folder_of_stores(&lattice.hosts[1].data).join(FILES[0])).unwrap();
        assert_has(
            &host.cli_fails(3, &["deploy", &app.arg()]).await,
            "default/kept/values would start empty",
        );
        host.cli(&["deploy", &app.arg(), "--no-copy"]).await;
    }

    #[tokio::test]
    async fn import_keeps_serving_stores_that_were_restored_before_it() {
        let lost = Lattice::of(1).await;
        let recovered = Lattice::of(1).await;
        deploy(&lost, "h1").await;
        write(&lost.hosts[0], 1).await;
        Saved::through(&lost.hosts[0])
            .await
            .restore(&lost.hosts[0], &[])
            .await;
        let saved = Saved::through(&lost.hosts[0]).await;
        lost.cli(&["controller", "export", &saved.file("archive")]);

        recovered.deploy(&app("h1")).await;
        let host = &recovered.hosts[0];
        saved.restore(host, &[]).await;
        write(host, 2).await;
        recovered.cli(&[
            "controller",
            "import",
            &saved.file("archive"),
            "--replace",
            "--start",
        ]);
        recovered.settle().await;
        assert_eq!((count(host, 1).await, count(host, 2).await), (3, 3));
    }

    #[tokio::test]
    async fn import_does_not_take_an_empty_store_for_the_archives_because_its_host_has_restarted() {
        let lost = Lattice::of(1).await;
        let mut other = Lattice::of(1).await;
        let folder = crate::lattice::controllers::fresh();
        deploy(&lost, "h1").await;
        write(&lost.hosts[0], 1).await;
        let archive = folder.path().join("archive").display().to_string();
        export_with_identities(&lost.hosts[0], &archive).await;

        deploy(&other, "h1").await;
        export_with_identities(&other.hosts[0], &format!("{archive}-other")).await;
        let data = other.hosts.remove(0).stop();
        let host = Weft::host(&other.nats.url(), "h1", &["--controller"], data);
        until_writable(&host, 1).await;
        host.cli(&["controller", "import", &archive, "--replace", "--start"])
            .await;
        until_each_has(&host, "is not the provider's current data").await;
    }

    #[tokio::test]
    async fn file_that_was_replaced_while_open_is_still_a_condition_after_a_crash() {
        let data = single_host().await.stop();
        let older = tempfile::tempdir().unwrap();
        let stores = folder_of_stores(&data);
        // A copy from after the start has the current epoch.
        let host = again(data);
        until_writable(&host, 4).await;
        copy(&stores, older.path());
        write(&host, 2).await;
        for file in FILES {
            std::fs::rename(stores.join(file), stores.join(file).with_extension("gone")).unwrap();
            copy(&older.path().join(file), &stores.join(file));
        }
        until_each_has(&host, "was deleted or replaced while it was open").await;

        let host = again(host.kill());
        until_each_has(&host, "may lack acknowledged writes").await;
        assert_eq!(acknowledged(&host, 3).await, 0);
        for file in FILES {
            std::fs::remove_file(stores.join(file).with_added_extension("incomplete")).unwrap();
        }
        until_writable(&host, 3).await;
    }

    #[tokio::test]
    async fn snapshot_from_before_the_last_start_is_not_served() {
        let data = single_host().await.stop();
        let snapshot = tempfile::tempdir().unwrap();
        let stores = folder_of_stores(&data);
        copy(&stores, snapshot.path());
        let host = again(data);
        write(&host, 2).await;
        eventually("the new epochs are recorded", async || {
            let listed = host.api("/v1/controller/records");
            let records = listed["records"].as_array().unwrap().iter();
            let stores = records.filter(|record| record["key"].as_str().unwrap().starts_with("store/"));
            let stores = stores
                .map(|record| serde_json::from_str::<Value>(record["value"].as_str().unwrap()).unwrap());
            let epochs: Vec<_> = stores.map(|store| store["identity"]["epoch"].as_u64()).collect();
            when(epochs, |epochs| {
                epochs.len() == PROVIDERS.len() && epochs.iter().all(|epoch| *epoch > Some(1_000))
            })
        })
        .await;

        let data = host.stop();
        std::fs::remove_dir_all(&stores).unwrap();
        copy(snapshot.path(), &stores);
        let host = again(data);
        until_each_has(&host, "is not the provider's current data").await;
        assert_eq!(acknowledged(&host, 3).await, 0);
    }

    #[tokio::test]
    async fn file_that_is_deleted_while_open_accepts_no_write_and_can_still_be_saved() {
        let host = single_host().await;
        let stores = folder_of_stores(&host.data);
        let aside = host.data.path().join("aside");
        std::fs::rename(&stores, &aside).unwrap();
        assert_eq!(acknowledged(&host, 2).await, 0);
        until_each_has(&host, "was deleted or replaced while it was open").await;
        std::fs::rename(&aside, &stores).unwrap();
        let n = until_writable(&host, 2).await;

        // The advice for a deleted file is to back up the open store, and to restore that backup.
        let saved = Saved(tempfile::tempdir().unwrap());
        for (provider, file) in PROVIDERS.into_iter().zip(FILES).take(2) {
            std::fs::remove_file(stores.join(file)).unwrap();
            let backup = saved.file(provider);
            host.cli(&["provider", "backup", provider, "--to", &backup]).await;
            host.cli(&["provider", "restore", provider, "--from", &backup])
                .await;
        }
        let host = again(host.stop());
        assert_eq!((count(&host, 1).await, count(&host, n).await), (3, 3));
    }
}

mod kernel {
    use super::*;

    #[tokio::test]
    async fn stores_move_off_a_full_disk_whatever_their_schema() {
        let mut lattice = Lattice::of(1).await;
        let (home, filler) = on_small_disk(&["host", "--nats", &lattice.nats.url(), "--name", "h2"]);
        lattice.hosts.push(home);
        lattice.wait_for_members(2).await;
        deploy(&lattice, "h2").await;
        let host = &lattice.hosts[0];
        host.cli(&["sql", "kept", "CREATE VIEW v AS SELECT n FROM t"])
            .await;
        write(host, 1).await;
        fill(&filler);
        until_each_has(host, "or move the store").await;
        for provider in PROVIDERS {
            host.cli(&["provider", "move", provider, "--to", "h1"]).await;
        }
        write(host, 2).await;
        assert_eq!(count(host, 1).await, 3);
    }

    #[tokio::test]
    async fn full_disk_is_a_condition_until_there_is_space_again() {
        let app = app("");
        let (host, filler) = on_small_disk(&["up", &app.arg()]);
        super::super::backups::prepare(&host).await;
        fill(&filler);

        let large = "x".repeat(500_000);
        let row = json!({ "sql": "CREATE TABLE large AS SELECT zeroblob(500000)" }).to_string();
        let mut keys = 0..;
        eventually("the key-value store has used its spare pages", async || {
            let path = format!("/values/b/large-{}", keys.next().unwrap());
            host.send("PUT", &path, large.clone()).await.status != 200
        })
        .await;
        assert_ne!(host.send("POST", "/tables/execute", row).await.status, 200);
        let object = host.send("PUT", "/objects/object?container=c&name=large", large);
        assert_ne!(object.await.status, 200);
        until_each_has(&host, "is full").await;

        std::fs::remove_file(&filler).unwrap();
        until_writable(&host, 0).await;
        eventually("the conditions end", async || {
            host.api("/v1/conditions")["conditions"] == json!([])
        })
        .await;
    }
}
