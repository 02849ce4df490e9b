//! Backups and restores of the stores that Weft keeps in files.

use std::cell::Cell;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use weft_servers::eventually;

use crate::moves::across_hosts::{run, succeeded};
use crate::support::guests::{BLOB, KV, SQL};
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_has};

pub(crate) const PROVIDERS: [&str; 3] = ["values", "tables", "objects"];

/// An app with one provider of each backend that has files, all on `host` unless that is empty.
pub(crate) fn app(host: &str) -> AppFile {
    let home = if host.is_empty() {
        String::new()
    } else {
        format!(", host: {host}")
    };
    let [kv, sql, blob] = [KV, SQL, BLOB].map(component);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: kept
actors:
  values: {{ component: {kv}, links: {{ wasi:keyvalue: {{ provider: values }} }} }}
  tables: {{ component: {sql}, links: {{ weft:sql: {{ provider: tables }} }} }}
  objects: {{ component: {blob}, links: {{ wasi:blobstore: {{ provider: objects }} }} }}
providers:
  values: {{ capability: key-value, backend: redb{home} }}
  tables: {{ capability: sql, backend: sqlite{home} }}
  objects: {{ capability: blob-store, backend: fs{home} }}
routes:
  - {{ actor: values, path: /values, stripPrefix: true }}
  - {{ actor: tables, path: /tables, stripPrefix: true }}
  - {{ actor: objects, path: /objects, stripPrefix: true }}
"
    ))
}

/// An app whose provider `safe` is backed up successfully, while the backup server of `unsafe` is not running.
pub(crate) fn one_works_and_one_fails(every: &str) -> AppFile {
    let kv = component(KV);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: saved
actors:
  values: {{ component: {kv}, links: {{ wasi:keyvalue: {{ provider: safe }} }} }}
providers:
  safe: {{ capability: key-value, backend: redb, host: h2, backup: {{ every: '{every}', to: shelf, keep: 2 }} }}
  unsafe: {{ capability: sql, backend: sqlite, host: h2, backup: {{ every: '{every}', to: gone }} }}
  shelf: {{ capability: blob-store, backend: fs, host: h1 }}
  gone: {{ capability: blob-store, backend: s3, config: {{ bucket: gone, endpoint: 'http://127.0.0.1:1', accessKeyId: a, secretAccessKey: b }} }}
routes:
  - {{ actor: values, path: /saved, stripPrefix: true }}
"
    ))
}

pub(crate) async fn ok(host: &Weft, method: &str, path: &str, body: String) -> String {
    let reply = host.send(method, path, body).await;
    assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
    reply.text().to_owned()
}

/// Deploys [`app`], and creates its table and its container.
pub(crate) async fn deploy(lattice: &Lattice, home: &str) {
    lattice.deploy(&app(home)).await;
    prepare(&lattice.hosts[0]).await;
}

/// Creates the table and the container of [`app`].
pub(crate) async fn prepare(host: &Weft) {
    let table = json!({ "sql": "CREATE TABLE t (n INTEGER PRIMARY KEY)" });
    ok(host, "POST", "/tables/execute", table.to_string()).await;
    ok(host, "POST", "/objects/container?container=c", String::new()).await;
}

/// Writes the number `n` to each store.
pub(crate) async fn write(host: &Weft, n: u64) {
    let row = json!({ "sql": "INSERT INTO t VALUES ($1)", "params": [n] });
    ok(host, "PUT", &format!("/values/b/{n}"), n.to_string()).await;
    ok(host, "POST", "/tables/execute", row.to_string()).await;
    ok(
        host,
        "PUT",
        &format!("/objects/object?container=c&name={n}"),
        n.to_string(),
    )
    .await;
}

/// Returns how many of the stores contain the number `n`.
pub(crate) async fn count(host: &Weft, n: u64) -> usize {
    let row = json!({ "sql": "SELECT n FROM t WHERE n = $1", "params": [n] });
    let rows = host.send("POST", "/tables/query", row.to_string()).await;
    let found = [
        host.get(&format!("/values/b/{n}")).await.text() == n.to_string(),
        rows.json()["rows"] == json!([[n]]),
        host.get(&format!("/objects/object?container=c&name={n}"))
            .await
            .text()
            == n.to_string(),
    ];
    found.into_iter().filter(|found| *found).count()
}

#[tokio::test]
async fn scheduled_backups_are_restored_and_one_that_fails_is_a_condition() {
    let lattice = Lattice::of(2).await;
    let host = &lattice.hosts[0];
    lattice.cli(&["deploy", &one_works_and_one_fails("* * * * * *").arg()]);
    host.cli_until(&["get", "conditions"], "backup of default/saved/unsafe")
        .await;
    ok(host, "PUT", "/saved/b/k", "saved".to_owned()).await;

    let names = || -> Vec<String> {
        let listed = lattice.json(&["provider", "backups", "safe"]);
        let listed = listed["backups"].as_array().unwrap().iter();
        listed
            .map(|backup| backup["name"].as_str().unwrap().to_owned())
            .collect()
    };
    // The third backup from now began after the write, and has made the older ones expire.
    let mut seen = names();
    let wanted = seen.len() + 3;
    eventually("three more backups are made", async || {
        let now = names();
        let is_pruned = now.len() == 2;
        seen.extend(now);
        seen.sort();
        seen.dedup();
        seen.len() >= wanted && is_pruned
    })
    .await;
    lattice.cli(&["deploy", &one_works_and_one_fails("0 0 1 1 *").arg()]);
    let providers = host.api("/v1/providers?name=safe");
    assert!(
        providers["providers"][0]["backup"]["last"].is_u64(),
        "{providers}"
    );
    assert!(
        !host
            .cli(&["get", "conditions"])
            .await
            .contains("backup of default/saved/safe")
    );

    let last = names().pop().unwrap();
    ok(host, "PUT", "/saved/b/k", "changed".to_owned()).await;
    lattice.cli(&["provider", "restore", "safe", "--backup", &last]);
    assert_eq!(host.get("/saved/b/k").await.text(), "saved");
}

#[tokio::test]
async fn single_host_backs_up_to_each_new_target_and_never_replaces_a_lost_file_by_an_empty_one() {
    let manifest = |to: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: saved,
               actors: {{ kv: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: values }} }} }} }},
               providers: {{
                 values: {{ capability: key-value, backend: redb, backup: {{ every: '0 0 1 1 *', to: {to} }} }},
                 one: {{ capability: blob-store, backend: fs }}, two: {{ capability: blob-store, backend: fs }} }} }}",
            component(KV)
        ))
    };
    let host = Weft::app(&manifest("one"), &[]);
    host.cli_until(&["get", "providers"], " ago").await;
    host.cli(&["deploy", &manifest("two").arg()]).await;
    host.cli_until(&["provider", "backups", "values"], "SIZE").await;

    let data = host.stop();
    let file = data.path().join("providers/default/saved/values.redb");
    std::fs::remove_file(&file).unwrap();
    let host = Weft::up(&[], &[], &[], data);
    host.cli_until(&["get", "conditions"], "the provider's data is missing")
        .await;
    assert!(!file.exists());
    let listed = host.api("/v1/backups?provider=values");
    host.cli(&[
        "provider",
        "restore",
        "values",
        "--backup",
        listed["backups"][0]["name"].as_str().unwrap(),
    ])
    .await;
    eventually("the store is open", async || {
        host.api("/v1/conditions")["conditions"] == json!([])
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn backups_taken_under_writes_are_restored_on_another_host_after_the_home_is_destroyed() {
        let mut lattice = Lattice::of(3).await;
        deploy(&lattice, "h3").await;
        let folder = tempfile::tempdir().unwrap();
        let file = |provider: &str| folder.path().join(provider).display().to_string();
        let acknowledged = Cell::new(0);
        let is_over = Cell::new(false);
        let writing = async {
            while !is_over.get() {
                write(&lattice.hosts[1], acknowledged.get()).await;
                acknowledged.set(acknowledged.get() + 1);
            }
        };
        let backing_up = async {
            eventually("some writes are acknowledged", async || acknowledged.get() >= 30).await;
            let before = acknowledged.get();
            for provider in PROVIDERS {
                succeeded(
                    &run(
                        &lattice,
                        &["provider", "backup", provider, "--to", &file(provider)],
                    )
                    .await,
                );
            }
            is_over.set(true);
            before
        };
        let ((), before) = tokio::join!(writing, backing_up);
        assert!(
            acknowledged.get() > before,
            "nothing was written during the backups"
        );
        assert_eq!(
            std::fs::metadata(file("tables")).unwrap().permissions().mode() & 0o777,
            0o600
        );

        let destroyed = lattice.hosts.pop().unwrap().kill();
        std::fs::remove_dir_all(destroyed.path()).unwrap();
        lattice.wait_for_members(2).await;
        for provider in PROVIDERS {
            let restore = [
                "provider",
                "restore",
                provider,
                "--from",
                &file(provider),
                "--to",
                "h2",
            ];
            assert_has(&lattice.cli(&restore), "on h2");
        }
        lattice.settle().await;
        for n in 0..before {
            assert_eq!(count(&lattice.hosts[0], n).await, 3, "{n}");
        }
        write(&lattice.hosts[0], 1_000_000).await;
    }

    #[tokio::test]
    async fn restore_refuses_a_damaged_file_and_keeps_the_data_that_it_replaces() {
        let lattice = Lattice::of(2).await;
        deploy(&lattice, "h2").await;
        let host = &lattice.hosts[0];
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name).display().to_string();
        write(host, 1).await;
        for provider in PROVIDERS {
            host.cli(&["provider", "backup", provider, "--to", &file(provider)])
                .await;
        }
        write(host, 2).await;

        for (provider, other) in PROVIDERS.into_iter().zip(["tables", "objects", "values"]) {
            let whole = std::fs::read(file(provider)).unwrap();
            // Flip one bit in every 512th byte after the first KiB.
            let changed: Vec<_> = whole
                .iter()
                .enumerate()
                .map(|(at, byte)| byte ^ u8::from(at % 512 == 0 && at > 1024))
                .collect();
            let of_another_backend = std::fs::read(file(other)).unwrap();
            for damaged in [
                &whole[..whole.len() / 2],
                &changed,
                &of_another_backend,
                b"",
                b"some text",
            ] {
                std::fs::write(file("damaged"), damaged).unwrap();
                let refused = host
                    .try_cli(&["provider", "restore", provider, "--from", &file("damaged")])
                    .await;
                assert!(!refused.status.success(), "{provider}, {} bytes", damaged.len());
            }
        }
        // A file that is no backup of this provider is never overwritten.
        for taken in ["damaged", "tables"] {
            let before = std::fs::read(file(taken)).unwrap();
            assert!(
                !host
                    .try_cli(&["provider", "backup", "values", "--to", &file(taken)])
                    .await
                    .status
                    .success()
            );
            assert!(std::fs::read(file(taken)).unwrap() == before);
        }
        assert_eq!(count(host, 2).await, 3);

        let restore = |provider, from: &str| lattice.json(&["provider", "restore", provider, "--from", from]);
        let restored = PROVIDERS.map(|provider| restore(provider, &file(provider)));
        assert_eq!((count(host, 1).await, count(host, 2).await), (3, 0));
        for (provider, restored) in PROVIDERS.into_iter().zip(restored) {
            restore(provider, restored["kept"].as_str().unwrap());
        }
        assert_eq!(count(host, 2).await, 3);
    }

    #[tokio::test]
    async fn archive_that_is_older_than_a_move_leaves_the_data_where_it_is() {
        let lattice = Lattice::of(3).await;
        deploy(&lattice, "h2").await;
        let host = &lattice.hosts[0];
        let folder = tempfile::tempdir().unwrap();
        let archive = folder.path().join("lattice.tar").display().to_string();
        write(host, 1).await;
        lattice.cli(&["controller", "export", &archive]);
        for provider in PROVIDERS {
            lattice.cli(&["provider", "move", provider, "--to", "h3"]);
        }
        write(host, 2).await;

        let imported = lattice.cli(&["controller", "import", &archive, "--replace", "--start"]);
        assert_has(&imported, "default/kept/tables stays on h3");
        lattice.settle().await;
        assert_eq!((count(host, 1).await, count(host, 2).await), (3, 3));
        let files = std::fs::read_dir(lattice.hosts[2].data.path().join("providers/default/kept")).unwrap();
        let files: Vec<_> = files
            .map(|file| file.unwrap().file_name().into_string().unwrap())
            .collect();
        assert!(
            !files
                .iter()
                .any(|name| name.contains("before") || name.contains("replaced")),
            "{files:?}"
        );
    }
}
