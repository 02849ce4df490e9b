//! A backup belongs to one store and one lattice, and counts only if it can be restored.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;

use serde_json::Value;
use weft_servers::{Nats, S3, eventually, when};

use super::backups::ok;
use crate::lattice::controllers::fresh;
use crate::support::guests::KV;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_has, copy_of_folder, snapshot_of_folder};

const EACH_SECOND: &str = "* * * * * *";
const RARELY: &str = "0 0 1 1 *";

/// An app whose provider `values` has the further keys `keys`, and is backed up to the blob store `shelf`.
fn saved(every: &str, keys: &str, shelf: &str) -> AppFile {
    let kv = component(KV);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: saved
actors:
  kv: {{ component: {kv}, links: {{ wasi:keyvalue: {{ provider: values }} }} }}
providers:
  values: {{ capability: key-value, backend: redb, backup: {{ every: '{every}', to: shelf, keep: 2 }}, {keys} }}
  shelf: {{ capability: blob-store, backend: {shelf} }}
routes: [{{ actor: kv }}]
"
    ))
}

fn bucket(server: &S3) -> String {
    format!(
        "s3, config: {{ bucket: {}, endpoint: '{}', accessKeyId: {}, secretAccessKey: {} }}",
        S3::BUCKET,
        server.url(),
        S3::ID,
        S3::KEY
    )
}

/// The names of the backups that the lattice of `host` has written itself, or of all others.
fn names(host: &Weft, are_own: bool) -> BTreeSet<String> {
    let listed = host.api("/v1/backups?provider=values");
    let listed = listed["backups"].as_array().into_iter().flatten();
    listed
        .filter(|backup| (backup["own"] == true) == are_own)
        .map(|backup: &Value| backup["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Waits until the lattice of `host` has made `count` further backups.
async fn until_more_backups(host: &Weft, count: usize) {
    let mut seen = names(host, true);
    let wanted = seen.len() + count;
    eventually("more backups are made", async || {
        seen.extend(names(host, true));
        seen.len() >= wanted
    })
    .await;
}

#[tokio::test]
async fn backups_of_a_damaged_database_fail_and_leave_the_good_ones() {
    let app = |every: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: saved, providers: {{
                 values: {{ capability: sql, backend: sqlite, backup: {{ every: '{every}', to: shelf, keep: 1 }} }},
                 shelf: {{ capability: blob-store, backend: fs }} }} }}"
        ))
    };
    let host = Weft::app(&app(EACH_SECOND), &[]);
    let fill = "CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 9000) \
                SELECT i, hex(randomblob(20)) AS text FROM n";
    host.cli(&["sql", "saved", fill]).await;
    until_more_backups(&host, 2).await;
    let data = host.stop();
    let file = data.path().join("providers/default/saved/values.sqlite3");
    let file = std::fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all_at(&[0xff; 8_192], 40 * 4_096).unwrap();

    let host = Weft::up(&[], &[], &[], data);
    let good = names(&host, true);
    host.cli_until(&["get", "conditions"], "backup of default/saved/values")
        .await;
    assert_eq!(names(&host, true), good);
    host.cli(&["provider", "restore", "values", "--backup", good.last().unwrap()])
        .await;
    let counted = host.cli(&["sql", "saved", "SELECT count(text) FROM t"]).await;
    assert_has(&counted, "9000");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn condition_of_a_lost_home_has_the_command_that_restores_its_newest_backup() {
        let mut lattice = Lattice::of(2).await;
        let app = saved(EACH_SECOND, "host: h2", "fs, host: h1");
        lattice.deploy(&app).await;
        ok(&lattice.hosts[0], "PUT", "/b/k", "saved".to_owned()).await;
        until_more_backups(&lattice.hosts[0], 3).await;
        lattice.hosts.pop().unwrap().kill();

        let host = &lattice.hosts[0];
        let conditions = host
            .cli_until(&["get", "conditions"], "Its newest backup is")
            .await;
        let (_, advice) = conditions.split_once(" old: `weft ").unwrap();
        let command: Vec<_> = advice.split_once('`').unwrap().0.split(' ').collect();
        assert!(command.contains(&names(host, true).last().unwrap().as_str()));
        host.cli(&command).await;
        assert_eq!(host.get("/b/k").await.text(), "saved");
    }

    #[tokio::test]
    async fn moves_and_restores_make_the_checks_of_a_deploy_about_the_place() {
        let mut lattice = Lattice::of(1).await;
        for name in ["h2", "h3"] {
            let host = Weft::host(&lattice.nats.url(), name, &["--label", "disk=ssd"], fresh());
            lattice.hosts.push(host);
        }
        lattice.wait_for_members(3).await;
        let app = saved(RARELY, "hostLabels: { disk: ssd }", "fs, host: h3");
        lattice.deploy(&app).await;
        let host = &lattice.hosts[0];
        let folder = fresh();
        let backup = folder.path().join("backup").display().to_string();
        host.cli(&["provider", "backup", "values", "--to", &backup]).await;

        if host.api("/v1/providers?name=values")["providers"][0]["host"] != "h2" {
            host.cli(&["provider", "move", "values", "--to", "h2"]).await;
        }
        let moved = ["provider", "move", "values", "--to", "h1"];
        assert_has(&host.cli_fails(3, &moved).await, "lacks the labels");
        let beside = host.try_cli(&["provider", "move", "values", "--to", "h3"]).await;
        assert!(beside.status.success());
        assert_has(
            &String::from_utf8_lossy(&beside.stderr),
            "on the same host as its data",
        );

        lattice.hosts.pop().unwrap().kill();
        let host = &lattice.hosts[0];
        host.cli_until(&["get", "conditions"], "h3, can't be reached")
            .await;
        let restore = ["provider", "restore", "values", "--from", &backup, "--to", "h1"];
        assert_has(&host.cli_fails(3, &restore).await, "lacks the labels");
        assert!(
            !host
                .data
                .path()
                .join("providers/default/saved/values.redb")
                .exists()
        );
    }
}

mod services {
    use super::*;

    #[tokio::test]
    async fn lattice_that_imported_an_archive_restores_the_originals_backups_and_deletes_none() {
        let server = S3::start();
        let production = Lattice::of(1).await;
        let folder = fresh();
        let shelf = bucket(&server);
        let original = &production.hosts[0];
        production.deploy(&saved(EACH_SECOND, "", &shelf)).await;
        ok(original, "PUT", "/b/k", "of production".to_owned()).await;
        until_more_backups(original, 3).await;
        let archive = folder.path().join("lattice.tar").display().to_string();
        original.cli(&["controller", "export", &archive]).await;
        { production }.hosts.remove(0).stop();

        let nats = Nats::start("");
        let copy = Weft::host(&nats.url(), "h1", &["--controller"], fresh());
        copy.cli(&["controller", "import", &archive, "--start"]).await;
        let inherited = eventually("the copy lists the backups", async || {
            when(names(&copy, false), |names| names.len() >= 2)
        })
        .await;
        assert_has(&copy.cli(&["provider", "backups", "values"]).await, "lattice ");
        // Recovery needs no --force, because the import has kept the id of the store.
        copy.cli(&[
            "provider",
            "restore",
            "values",
            "--backup",
            inherited.last().unwrap(),
        ])
        .await;
        assert_eq!(copy.get("/b/k").await.text(), "of production");
        until_more_backups(&copy, 4).await;
        assert_eq!(names(&copy, false), inherited);
    }

    #[tokio::test]
    async fn controller_in_a_copied_data_folder_deletes_none_of_the_originals_backups() {
        let server = S3::start();
        let mut production = Lattice::of(1).await;
        production.deploy(&saved(EACH_SECOND, "", &bucket(&server))).await;
        until_more_backups(&production.hosts[0], 3).await;
        let data = production.hosts.remove(0).stop();

        let nats = Nats::start("");
        let copy = Weft::host(&nats.url(), "h1", &["--controller"], copy_of_folder(data.path()));
        copy.cli_until(&["events"], "the lattice has a new id").await;
        until_more_backups(&copy, 4).await;
        assert!(names(&copy, false).len() >= 2);

        // The copy keeps its new id.
        let inherited = names(&copy, false);
        let copy = Weft::host(&nats.url(), "h1", &["--controller"], copy.stop());
        until_more_backups(&copy, 3).await;
        assert_eq!(names(&copy, false), inherited);
    }

    #[tokio::test]
    async fn controller_in_a_snapshot_of_a_disk_and_its_original_delete_none_of_each_others_backups() {
        let server = S3::start();
        let mut production = Lattice::of(1).await;
        production.deploy(&saved(EACH_SECOND, "", &bucket(&server))).await;
        until_more_backups(&production.hosts[0], 3).await;
        let data = production.hosts.remove(0).stop();

        let nats = Nats::start("");
        let twin = Weft::host(
            &nats.url(),
            "h1",
            &["--controller"],
            snapshot_of_folder(data.path()),
        );
        until_more_backups(&twin, 4).await;
        // The backups from before the snapshot are the twin's own too, as they are after a reboot.
        assert!(names(&twin, true).len() >= 4);
        assert!(names(&twin, false).is_empty());
        twin.stop();

        let original = Weft::host(&production.nats.url(), "h1", &["--controller"], data);
        let of_twin = names(&original, false);
        assert!(of_twin.len() >= 2);
        until_more_backups(&original, 4).await;
        assert_eq!(names(&original, false), of_twin);
    }

    #[tokio::test]
    async fn backup_of_another_store_needs_force_only_if_it_replaces_data() {
        let server = S3::start();
        let first = Weft::app(&saved(EACH_SECOND, "", &bucket(&server)), &[]);
        ok(&first, "PUT", "/b/k", "of the first".to_owned()).await;
        until_more_backups(&first, 3).await;
        first.stop();

        let start = || Weft::app(&saved(RARELY, "", &bucket(&server)), &[]);
        let empty = start();
        // A host makes its first backup at once, so the second host starts after the choice.
        let backup = names(&empty, false).pop_last().unwrap();
        let used = start();
        let restore = ["provider", "restore", "values", "--backup", &backup];
        empty.cli(&restore).await;
        assert_eq!(empty.get("/b/k").await.text(), "of the first");

        ok(&used, "PUT", "/b/k", "of the second".to_owned()).await;
        let refused = used.try_cli(&restore).await;
        assert_has(&String::from_utf8_lossy(&refused.stderr), "is of another store");
        assert_eq!(used.get("/b/k").await.text(), "of the second");
        used.cli(&[&restore[..], &["--force"]].concat()).await;
        assert_eq!(used.get("/b/k").await.text(), "of the first");
    }
}
