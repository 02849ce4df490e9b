//! Uses the jobs, backups, archives and lattice folders that a released build wrote.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use weft_servers::{Nats, eventually, free_port, when};

use super::data::{assert_stored_data, folder};
use super::releases_with;
use crate::calls::link_options::text;
use crate::jobs::queues::{enqueue, ran, until_counts};
use crate::support::{Weft, assert_has, command, weft};

#[tokio::test]
async fn released_jobs_run_and_released_keys_keep_their_expiry() {
    for release in releases_with("work") {
        let host = Weft::up(&[], &[], &[], folder(&release, "work"));
        assert_eq!(text(&host, "/kv/get?key=expiring").await, r#"Some("soon")"#);
        assert_eq!(text(&host, "/kv/time-left?key=plain").await, "none");
        let left = text(&host, "/kv/time-left?key=expiring").await;
        assert!(left.parse::<u64>().is_ok(), "{left}");

        until_counts(&host, [0, 1, 0, 1]).await;
        enqueue(&host, "name=again&key=later").await;
        enqueue(&host, "name=new&end=commit").await;
        host.cli(&["jobs", "retry", "back", "--state", "scheduled"]).await;
        until_counts(&host, [0, 0, 0, 1]).await;
        assert_eq!(ran(&host).await, ["done 1", "later 1", "new 1"]);
    }
}

#[tokio::test]
async fn released_scheduled_backup_is_restored_without_a_flag() {
    for release in releases_with("work") {
        let host = Weft::up(&[], &[], &[], folder(&release, "work"));
        let listed = eventually("the host knows the id of its lattice", async || {
            when(host.api("/v1/backups?provider=values"), |listed| {
                listed["backups"].is_array()
            })
        })
        .await;
        let oldest = listed["backups"][0]["name"].as_str().unwrap();
        text(&host, "/kv/set?key=later&value=lost&ttl=3600000").await;
        host.cli(&["provider", "restore", "values", "--backup", oldest])
            .await;
        assert_eq!(text(&host, "/kv/get?key=later").await, "None");
    }
}

#[tokio::test]
async fn released_archive_and_backups_recover_a_lattice_from_a_total_loss() {
    for release in releases_with("lattice.tar") {
        let nats = Nats::start("");
        let old = folder(&release, "single");
        let key = old.path().join("root.key");
        let args = ["--controller", "--root-key", key.to_str().unwrap()];
        let host = Weft::host(&nats.url(), "h1", &args, Arc::new(tempfile::tempdir().unwrap()));
        let file = |name: &str| release.join(name).display().to_string();
        host.cli(&["controller", "import", &file("lattice.tar"), "--start"])
            .await;
        for provider in ["values", "tables", "objects"] {
            let backup = file(&format!("backups/{provider}.tar"));
            let provider = format!("kept/{provider}");
            host.cli(&["provider", "restore", &provider, "--from", &backup, "--to", "h1"])
                .await;
        }
        eventually("the app is served", async || {
            when(host.get("/mix").await.status, |status| *status == 200)
        })
        .await;
        assert_stored_data(&host).await;
    }
}

#[tokio::test]
async fn released_folder_of_a_secured_lattice_is_renewed_and_starts() {
    for release in releases_with("lattice-init") {
        let files = folder(&release, "lattice-init");
        let path = |name: &str| files.path().join(name);
        for key in ["authority/root.key", "hosts/h1/root.key"] {
            std::fs::set_permissions(path(key), std::fs::Permissions::from_mode(0o600)).unwrap();
        }
        // The port of the fixture may be in use, and its certificates expire.
        let port = free_port();
        let jetstream = Some(path("authority/jetstream.json")).filter(|file| file.exists());
        for file in ["authority/lattice.json", "hosts/h1/host.yaml"]
            .map(path)
            .into_iter()
            .chain(jetstream)
        {
            let text = std::fs::read_to_string(&file).unwrap();
            let text = text.replace(": 24222", &format!(": {port}"));
            std::fs::write(file, text.replace(":24222", &format!(":{port}"))).unwrap();
        }
        let renewed = weft(&["lattice", "renew", files.path().to_str().unwrap()]);
        assert!(renewed.status.success(), "{renewed:?}");

        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        let _server = Nats::start_from(path(&format!("nats/127.0.0.1-{port}")), address);
        let mut start = command();
        start.current_dir(path("hosts/h1"));
        start.args(["host", "--config", "host.yaml"]);
        let host = Weft::spawn(start, Arc::new(tempfile::tempdir().unwrap()));
        assert_has(&host.cli_until(&["get", "controllers"], "leader").await, "h1");
    }
}
