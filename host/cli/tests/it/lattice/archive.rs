//! Archives: a lattice is exported, and imported elsewhere or after the loss of its controller.

use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;
use weft_servers::{eventually, when};

use crate::security::secrets::put_by;
use crate::support::guests::{HELLO, KV, SECRET};
use crate::support::lattice::{Lattice, component, one};
use crate::support::{AppFile, Weft, weft};

/// A temporary folder, and the path for an archive in it.
fn place() -> (TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("lattice.tar").display().to_string();
    (folder, file)
}

fn controller(lattice: &Lattice, name: &str) -> Weft {
    let data = Arc::new(tempfile::tempdir().unwrap());
    Weft::host(&lattice.nats.url(), name, &["--controller"], data)
}

/// Runs a command that must be rejected, and returns its error.
async fn refusal(host: &Weft, args: &[&str]) -> String {
    let refused = host.try_cli(args).await;
    let told = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(3), "{told}");
    told
}

/// An app that returns its secret, and one that stores data in a file.
fn apps() -> [AppFile; 2] {
    let secret = component(SECRET);
    let kv = component(KV);
    [
        AppFile::new(&format!(
            "
apiVersion: weft/v1
name: safe
actors:
  reader:
    component: {secret}
    secrets:
      password: secret:db-password
routes:
  - {{ actor: reader, path: /safe, stripPrefix: true }}
"
        )),
        AppFile::new(&format!(
            "
apiVersion: weft/v1
name: store
actors:
  kv:
    component: {kv}
    links:
      wasi:keyvalue: {{ provider: values }}
providers:
  values: {{ capability: key-value, backend: redb }}
routes:
  - {{ actor: kv, path: /store, stripPrefix: true }}
"
        )),
    ]
}

#[tokio::test]
async fn an_exported_lattice_is_served_elsewhere_once_it_has_what_no_archive_can_have() {
    let (folder, file) = place();
    let key = folder.path().join("lattice.key").display().to_string();
    assert!(
        weft(&["secret", "key", "new", "--root-key", &key])
            .status
            .success()
    );
    let old = Lattice::of_with(2, "", &["--root-key", &key]).await;
    let put = put_by("safe/db-password", "hunter2", &["--nats", &old.nats.url()]).await;
    assert!(put.status.success(), "{}", String::from_utf8_lossy(&put.stderr));
    for app in apps() {
        old.deploy(&app).await;
    }
    // Any host can answer.
    let told = old.hosts[1].cli(&["controller", "export", &file]).await;
    assert!(
        told.contains("2 components") && !told.contains("missing"),
        "{told}"
    );
    drop(old);

    let new = Lattice::of(1).await;
    let archive = std::fs::read(&file).unwrap();
    for (from, to, expected) in [
        ("\"format\": 1", "\"format\": 9", "archive's format is 9"),
        ("\0asm", "\0ism", "is damaged"),
        ("records.jsonl", "records.other", "is damaged"),
    ] {
        let at = archive
            .windows(from.len())
            .position(|bytes| bytes == from.as_bytes());
        let mut changed = archive.clone();
        changed[at.unwrap()..][..to.len()].copy_from_slice(to.as_bytes());
        let path = folder.path().join("changed.tar").display().to_string();
        std::fs::write(&path, changed).unwrap();
        let told = refusal(&new.hosts[0], &["controller", "import", &path, "--start"]).await;
        assert!(told.contains(expected), "{told}");
    }
    assert!(!new.cli(&["get", "apps"]).contains("safe"));

    let told = new.cli(&["controller", "import", &file, "--start"]);
    for missing in [
        "default/store/values",
        "root keys are missing",
        "default/safe/db-password",
    ] {
        assert!(told.contains(missing), "{told}");
    }
    assert!(!told.contains("components are missing"), "{told}");
    std::fs::copy(&key, new.hosts[0].data.path().join("root.key")).unwrap();
    eventually("the secret is opened", async || {
        when(new.hosts[0].get("/safe/password").await, |reply| {
            reply.text() == "string: hunter2"
        })
    })
    .await;

    // Changes made after the import are overwritten only with `--replace`.
    new.cli(&["deploy", one("more", HELLO).path().to_str().unwrap()]);
    let told = refusal(&new.hosts[0], &["controller", "import", &file, "--start"]).await;
    assert!(told.contains("--replace"), "{told}");
    assert!(new.cli(&["get", "actors"]).contains("default/more"));
    let told = new.cli(&[
        "controller",
        "import",
        &file,
        "--replace",
        "--output",
        "json",
        "--start",
    ]);
    let told: Value = serde_json::from_str(&told).unwrap();
    assert!(told["replaced"].as_u64() > told["records"].as_u64(), "{told}");
    let missing = &told["missing"];
    assert_eq!(missing["stores"][0]["provider"], "default/store/values");
    assert_eq!(
        [&missing["components"], &missing["root_keys"]],
        [&json!([]), &json!([])]
    );
    assert!(new.hosts[0].data.path().join("control.redb.before").exists());
    let actors = eventually("the later app is gone", async || {
        when(new.cli(&["get", "actors"]), |actors| {
            !actors.contains("default/more")
        })
    })
    .await;
    assert!(actors.contains("default/safe"), "{actors}");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn hosts_with_copies_follow_an_import_and_newer_records_are_dropped_only_on_demand() {
        let (_folder, file) = place();
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&one("hello", HELLO)).await;
        lattice.cli(&["controller", "export", &file]);
        for is_newer in [false, true] {
            if is_newer {
                lattice.cli(&["delete", "app", "hello"]);
                lattice.settle().await;
            }
            // The controller is lost with its disk.
            lattice.hosts.remove(0).kill();
            let empty = controller(&lattice, "h1");
            lattice.hosts.insert(0, empty);
            let mut import = vec!["controller", "import", &file, "--start"];
            if is_newer {
                let told = refusal(&lattice.hosts[0], &import).await;
                assert!(told.contains("weft controller restore --from h2"), "{told}");
                import.push("--replace");
            }
            lattice.cli(&import);
            lattice.wait_for_members(2).await;
            lattice.settle().await;
            for host in &lattice.hosts {
                assert_eq!(host.get("/").await.status, 200, "{is_newer}: {}", host.log());
            }
        }
    }

    #[tokio::test]
    async fn a_host_exports_what_it_has_while_no_controller_is_there() {
        let (_folder, file) = place();
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&one("hello", HELLO)).await;
        assert_eq!(lattice.hosts[1].get("/").await.status, 200);
        lattice.hosts.remove(0).kill();
        // Both before and after the host has noticed that the controller is gone.
        for _ in 0..2 {
            let told = lattice.hosts[0]
                .cli(&["controller", "export", &file, "--output", "json"])
                .await;
            let told: Value = serde_json::from_str(&told).unwrap();
            assert_eq!(
                (&told["components"], &told["missing"]["components"]),
                (&json!(1), &json!([])),
                "{told}"
            );
            lattice.wait_for_members(1).await;
        }
    }

    #[tokio::test]
    async fn the_records_of_several_controllers_are_replaced_once_the_others_were_removed() {
        let (_folder, file) = place();
        let mut lattice = Lattice::of(1).await;
        lattice.deploy(&one("hello", HELLO)).await;
        lattice.cli(&["controller", "export", &file]);
        let second = controller(&lattice, "h2");
        lattice.hosts.push(second);
        lattice.wait_for_members(2).await;
        let import = ["controller", "import", &file, "--replace", "--start"];
        eventually("there are two controllers", async || {
            when(lattice.json(&["get", "controllers"]), |listed| {
                listed["controllers"].as_array().unwrap().len() == 2
            })
        })
        .await;
        let told = refusal(&lattice.hosts[0], &import).await;
        assert!(
            told.contains("h1, h2") && told.contains("weft controller remove"),
            "{told}"
        );
        lattice.hosts[0].cli(&["controller", "remove", "h2"]).await;
        lattice.hosts[0].cli(&import).await;
        assert_eq!(lattice.hosts[0].get("/").await.status, 200);
    }
}
