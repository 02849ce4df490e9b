//! Reads the store identities, the backups of replicated stores, the sealed recordings and the certificates that a released build wrote.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use futures::future::join_all;
use serde_json::Value;
use weft_servers::{Nats, eventually, when};

use super::data::{assert_stored_data, folder};
use super::{read, releases_with};
use crate::support::{AppFile, Weft, assert_has, guest, guests, weft};

/// The providers of the app `kept`, whose backends are `redb`, `sqlite` and `fs`.
const PROVIDERS: [&str; 3] = ["values", "tables", "objects"];

#[derive(Debug)]
struct Identity {
    id: u64,
    epoch: u64,
}

impl Identity {
    /// The identity that a release recorded for a store in its data folder `host`.
    fn released(release: &Path, host: &str, provider: &str) -> Self {
        let stores: Value = serde_json::from_str(&read(release, &format!("identities/{host}.json"))).unwrap();
        Self::from_json(&stores[provider])
    }

    /// The identity of a store of a running host, from the header of a new backup.
    async fn current(host: &Weft, provider: &str) -> Self {
        let backups = tempfile::tempdir().unwrap();
        let file = backups.path().join("backup.tar");
        host.cli(&["provider", "backup", provider, "--to", file.to_str().unwrap()])
            .await;

        let mut archive = tar::Archive::new(File::open(file).unwrap());
        let first_entry = archive.entries().unwrap().next().unwrap().unwrap();
        let header: Value = serde_json::from_reader(first_entry).unwrap();
        Self::from_json(&header["store"])
    }

    fn from_json(store: &Value) -> Self {
        Self {
            id: store["id"].as_u64().unwrap(),
            epoch: store["epoch"].as_u64().unwrap(),
        }
    }
}

#[tokio::test]
async fn released_stores_keep_their_ids_and_raise_their_epochs() {
    for release in releases_with("identities") {
        let host = Weft::up(&[], &[], &[], folder(&release, "single"));
        assert_stored_data(&host).await;

        for provider in PROVIDERS {
            let old = Identity::released(&release, "single", provider);
            let new = Identity::current(&host, provider).await;
            assert_eq!(new.id, old.id, "{provider}");
            assert!(new.epoch > old.epoch, "{provider} was {old:?} and is {new:?}");
        }
    }
}

#[tokio::test]
async fn released_files_of_other_stores_are_not_served() {
    for release in releases_with("identities") {
        // Both folders contain the same app with the same data, but their stores have different ids.
        let data = folder(&release, "single");
        let other = folder(&release, "h1");
        let stores = data.path().join("providers");
        std::fs::remove_dir_all(&stores).unwrap();
        std::fs::rename(other.path().join("providers"), stores).unwrap();

        let host = Weft::up(&[], &[], &[], data);
        for provider in PROVIDERS {
            let found = Identity::released(&release, "h1", provider).id;
            let expected = Identity::released(&release, "single", provider).id;
            let conditions = host
                .cli_until(
                    &["get", "conditions", "--output", "json"],
                    &format!("it is store {found:08x}"),
                )
                .await;
            assert_has(&conditions, &format!("expect store {expected:08x}"));
        }
        assert_ne!(host.get("/values/bucket/key").await.status, 200);
    }
}

#[tokio::test]
async fn released_backups_of_replicated_stores_are_restored_on_the_servers_of_a_lattice() {
    for release in releases_with("replicated") {
        let nats = Nats::start_with_jetstream("");
        let data = Arc::new(tempfile::tempdir().unwrap());
        let host = Weft::host(&nats.url(), "h1", &["--controller"], data);
        let app = AppFile::new(&read(&release, "replicated.yaml"));
        for name in [guests::KV, guests::BLOB] {
            app.beside(&format!("{name}.wasm"), std::fs::read(guest(name)).unwrap());
        }
        host.cli(&["deploy", &app.arg()]).await;

        // The restores run concurrently, because each takes about two seconds.
        let restore = async |provider: &str| {
            let backup = format!("{}/replicated/{provider}.tar", release.display());
            host.cli(&["provider", "restore", provider, "--from", &backup])
                .await;
        };
        join_all([restore("values"), restore("objects")]).await;

        assert_eq!(host.get("/values/bucket/key").await.text(), "a value");
        let object = host.get("/objects/object?container=c&name=o").await;
        assert_eq!(object.text(), "an object");
    }
}

#[test]
fn released_sealed_recordings_replay_like_their_originals() {
    for release in releases_with("recorded") {
        // The replay finds the root key and the components beside the folder `recordings`.
        let data = folder(&release, "recorded");
        let recordings = data.path().join("recordings");
        let output = weft(&["replay", recordings.to_str().unwrap(), "--output", "json"]);
        assert!(output.status.success(), "{output:?}");

        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let replays = report["replays"].as_array().unwrap();
        assert_eq!(replays.len(), std::fs::read_dir(recordings).unwrap().count());
        for replay in replays {
            assert_eq!(replay["verdict"], "same", "{replay}");
        }
    }
}

#[tokio::test]
async fn released_certificate_is_served_without_its_authority() {
    for release in releases_with("https") {
        let host = Weft::up(&[], &["--https", "127.0.0.1:0"], &[], folder(&release, "https"));
        let address = host.ready["https"]
            .as_str()
            .unwrap()
            .trim_start_matches("https://");

        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--connect-to", &format!("::{address}")]);
        curl.arg("--cacert").arg(release.join("https.pem"));
        curl.arg("https://shop.example.com/mix");
        eventually("curl accepts the certificate", async || {
            when(curl.output().unwrap(), |output| output.stdout == b"same\n")
        })
        .await;
    }
}
