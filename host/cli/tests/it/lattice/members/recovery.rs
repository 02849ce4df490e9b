//! The backup of a joined lattice, and its recovery after the loss of most servers or of all.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use weft_servers::{S3, Signal, eventually, when};

use super::machines::{Machine, until};
use crate::support::apps::kv_app;
use crate::support::{AppFile, assert_has, try_get};

impl Machine {
    async fn wait_for_condition(&self, text: &str) {
        eventually(&format!("a condition says `{text}`"), async || {
            let listed = self.try_cli(&["get", "conditions"]).await.stdout;
            when(String::from_utf8(listed).unwrap(), |listed| listed.contains(text))
        })
        .await;
    }

    async fn wait_until_down(&self, name: &str) {
        eventually("the loss is noticed", async || {
            let listed = String::from_utf8(self.try_cli(&["get", "members"]).await.stdout).unwrap();
            when(listed, |listed| {
                listed
                    .lines()
                    .any(|line| line.starts_with(&format!("{name} ")) && line.contains("down"))
            })
        })
        .await;
    }

    /// Runs the commands with which a recovery has ended, and returns their number.
    async fn restore_stores(&self, printed: &str) -> usize {
        let commands = Vec::from_iter(
            printed
                .lines()
                .filter_map(|line| line.strip_prefix("  weft provider ")),
        );
        for command in &commands {
            self.cli(&Vec::from_iter(
                ["provider"].into_iter().chain(command.split(' ')),
            ))
            .await;
        }
        commands.len()
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn released_backup_of_a_lattice_brings_back_its_apps_and_secrets() {
        for release in crate::released::releases_with("lattice-backup") {
            let new = Machine::new("new");
            let [backup, key] = ["backup.tar", "recovery.key"].map(|file| {
                let copy = new.folder.path().join(file);
                fs::copy(release.join("lattice-backup").join(file), &copy).unwrap();
                fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).unwrap();
                file
            });

            new.launch(&[
                "start",
                "--address",
                &new.address,
                "--restore",
                backup,
                "--recovery-key",
                key,
                "--yes",
            ]);
            new.joined().await;

            assert_eq!(new.names("apps").await, ["default/backups", "default/kept"]);
            for (path, text) in [("/reader/password", "string: hunter2"), ("/mix", "same\n")] {
                eventually(path, async || {
                    try_get(new.http(), path)
                        .await
                        .is_some_and(|reply| reply.text() == text)
                })
                .await;
            }
        }
    }

    #[tokio::test]
    async fn a_survivor_continues_after_the_loss_of_the_first_region_and_the_others_follow_it() {
        let a = Machine::first(&["--region", "eu"]).await;
        let b = a.admit_server_in("us", "b").await;
        let host = b.admit("host", "worker").await;
        a.cli(&["deploy", &kv_app("redb, host: b").arg()]).await;
        a.write("kept").await.unwrap();
        let recover = ["lattice", "recover", "--lost", "eu", "--yes"];
        assert_has(&b.cli_fails(&recover).await, "a still answers");

        a.end(Signal::KILL);
        b.wait_for_condition("weft lattice recover").await;
        b.wait_until_down("a").await;
        assert_has(
            &b.cli_fails(&recover[..4]).await,
            "nothing was changed: add --yes",
        );
        assert_has(&host.cli_fails(&recover).await, "on a surviving server");

        assert_eq!(b.cli(&recover).await, "the lattice continues without eu\n");
        assert_eq!(b.cli(&recover[..4]).await, "the lattice continues without eu\n");
        assert_eq!(b.names("members").await, ["b", "worker"]);
        host.cli(&["secret", "put", "store/new", "--from-file", "output"])
            .await;
        host.assert_has_keys(&["kept".to_owned()]).await;

        a.repeat();
        until("the lost server has learned of its eviction", || a.has_ended()).await;
        assert_has(&a.read("log"), "was evicted");
    }

    #[tokio::test]
    async fn a_recovery_gives_up_stores_only_on_request_and_survives_a_kill_after_each_step() {
        let [a, b, c] = Machine::three(&[]).await;
        let d = a.admit_server_in("us", "d").await;
        a.end(Signal::KILL);
        b.end(Signal::KILL);
        for lost in ["a", "b"] {
            d.wait_until_down(lost).await;
        }

        let recover = ["lattice", "recover", "--lost", "a,b", "--yes", "--discard-data"];
        assert_has(
            &c.cli_fails(&["lattice", "recover", "--lost", "a"]).await,
            "b does not answer either",
        );
        // Either survivor may have the last commit.
        let is_behind = c.cli_fails(&recover[..5]).await.contains("run this command on d");
        let (survivor, other) = if is_behind { (&d, &c) } else { (&c, &d) };
        assert_has(&survivor.cli_fails(&recover[..5]).await, "add --discard-data");
        assert!(!survivor.data().join("control.redb.before").exists());

        for step in [
            "continues the control store",
            "lost machines are revoked",
            "is evicted",
        ] {
            tokio::select! {
                () = until(step, || survivor.read("log").contains(step)) => {}
                () = async { while !survivor.try_cli(&recover).await.status.success() {} } => {}
            }
            survivor.end(Signal::KILL);
            survivor.repeat();
        }
        let printed = eventually("the recovery is complete", async || {
            when(survivor.try_cli(&recover).await, |output| output.status.success())
        });

        assert_has(
            &String::from_utf8(printed.await.stdout).unwrap(),
            "weft provider restore default/store/values --from FILE  # once a region has three servers",
        );
        assert_eq!(other.names("members").await, ["c", "d"]);
        other.cli(&["delete", "app", "store"]).await;
    }
}

mod services {
    use super::*;

    const RESTORE: [&str; 5] = [
        "--restore",
        "backup.tar",
        "--recovery-key",
        "recovery.key",
        "--yes",
    ];

    /// The app of [`kv_app`] with a store on `a`, which is backed up each second, and the blob store `archive`.
    fn app(s3: &S3, prefix: &str) -> AppFile {
        kv_app(&format!(
            "redb, host: a, backup: {{ every: '* * * * * *', to: archive, keep: 5 }} }}
  archive: {{ capability: blob-store, backend: s3, config: {{ bucket: {}, prefix: {prefix}, endpoint: '{}', accessKeyId: {}, \
             secretAccessKey: '${{secret:s3-key}}' }}",
            S3::BUCKET,
            s3.url(),
            S3::ID,
        ))
    }

    /// A lattice in the region `eu` with that app, and with the key `kept` in its store.
    async fn lattice(s3: &S3) -> Machine {
        let server = Machine::first(&["--region", "eu"]).await;
        fs::write(server.folder.path().join("s3-key"), S3::KEY).unwrap();
        server
            .cli(&["secret", "put", "store/s3-key", "--from-file", "s3-key"])
            .await;
        server.cli(&["deploy", &app(s3, "one").arg()]).await;
        server.write("kept").await.unwrap();
        server
    }

    async fn back_up(server: &Machine, flags: &[&str]) -> serde_json::Value {
        server
            .json(
                &[
                    &[
                        "lattice",
                        "backup",
                        "--to",
                        "archive",
                        "--recovery-key",
                        "recovery.key",
                    ],
                    flags,
                ]
                .concat(),
            )
            .await
    }

    /// The objects in a folder of the bucket, the oldest first.
    fn objects(s3: &S3, folder: &str) -> Vec<PathBuf> {
        let listed = fs::read_dir(s3.folder().join(S3::BUCKET).join("one").join(folder)).unwrap();
        let mut objects = Vec::from_iter(listed.map(|object| object.unwrap().path()));
        objects.sort();
        objects
    }

    /// Backs the lattice up, and returns a new machine with the backup and the key.
    async fn successor(server: &Machine, s3: &S3) -> Machine {
        let folder = back_up(server, &[]).await["folder"].as_str().unwrap().to_owned();
        let of_store = || objects(s3, "apps/default/store.backups/values/o");
        let last = of_store().pop();
        until("the store has a later backup", || {
            of_store().iter().rev().nth(1) > last.as_ref()
        })
        .await;

        let machine = Machine::new("new");
        let copy = |from: &Path, name: &str| fs::copy(from, machine.folder.path().join(name)).unwrap();
        copy(objects(s3, &folder).last().unwrap(), "backup.tar");
        copy(&server.folder.path().join("recovery.key"), "recovery.key");
        machine
    }

    #[tokio::test]
    async fn one_command_restores_a_lattice_although_it_is_killed_after_each_step() {
        let s3 = S3::start();
        let server = lattice(&s3).await;
        server.admit_person(&["operator"], "ada").await;
        server
            .cli(&["token", "create", "pipeline", "--role", "admin"])
            .await;
        let new = successor(&server, &s3).await;
        let start = [&["start", "--address", &new.address][..], &RESTORE].concat();

        assert_has(
            &new.refusal(&start).await,
            "the server a of this lattice still answers",
        );
        server.end(Signal::KILL);
        let plan = new.refusal(&start[..start.len() - 1]).await;
        for line in [
            "in the region eu",
            "weft lattice evict ada",
            "weft token revoke pipeline",
            "default/store/values",
            "--yes",
        ] {
            assert_has(&plan, line);
        }
        assert!(!new.data().exists());

        new.launch(&start);
        for file in ["lattice/keys.json", "lattice/member.json", "control.redb"] {
            until(file, || new.data().join(file).exists()).await;
            new.end(Signal::KILL);
            new.repeat();
        }
        until("the records are imported", || {
            new.read("log").contains("records from an archive")
        })
        .await;
        new.end(Signal::KILL);
        new.repeat();
        new.joined().await;

        assert_has(&new.read("output"), "in the region eu\nTo get three servers");
        assert_eq!(new.restore_stores(&new.read("output")).await, 1);
        new.assert_has_keys(&["kept".to_owned()]).await;
        eventually("the backups continue", async || {
            when(new.json(&["get", "members"]).await, |listed| {
                listed["backup"]["last"].is_u64()
            })
        })
        .await;

        // A start script repeats the command, which must neither replace later changes nor advise that.
        new.cli(&["token", "revoke", "pipeline"]).await;
        new.end(Signal::TERM);
        new.repeat();
        new.joined().await;
        assert_eq!(new.restore_stores(&new.read("output")).await, 0);
        assert_eq!(new.names("tokens").await, [""; 0]);
    }

    #[tokio::test]
    async fn a_surviving_host_follows_the_restored_server_which_refuses_a_second_backup() {
        let s3 = S3::start();
        let server = lattice(&s3).await;
        let worker = server.admit("host", "worker").await;
        let first = successor(&server, &s3).await;
        let second = successor(&server, &s3).await;
        server.end(Signal::KILL);

        let start = [&["start", "--address", &server.address][..], &RESTORE].concat();
        first.launch(&start);
        first.joined().await;
        eventually("the host is active", async || {
            let is_active =
                |member: &serde_json::Value| member["name"] == "worker" && member["state"] == "active";
            when(first.json(&["get", "members"]).await, |listed| {
                listed["members"].as_array().unwrap().iter().any(is_active)
            })
        })
        .await;
        first.cli(&["delete", "app", "store"]).await;
        eventually("the host has applied the change", async || {
            worker.names("actors").await.is_empty()
        })
        .await;

        first.end(Signal::TERM);
        fs::copy(
            second.folder.path().join("backup.tar"),
            first.folder.path().join("backup.tar"),
        )
        .unwrap();
        assert_has(&first.refusal(&start).await, "was restored from the backup of");
    }

    #[tokio::test]
    async fn a_backup_that_cannot_be_used_changes_nothing_and_a_good_one_serves_a_drill() {
        let s3 = S3::start();
        let server = lattice(&s3).await;
        let new = successor(&server, &s3).await;
        let path = |name: &str| new.folder.path().join(name);

        let whole = fs::read(path("backup.tar")).unwrap();
        assert!(!String::from_utf8_lossy(&whole).contains("operator_seed"));
        fs::write(path("cut.tar"), &whole[..whole.len() - 2_000]).unwrap();
        fs::write(
            path("other.key"),
            &*weft_secrets::RecoveryKey::generate().unwrap(),
        )
        .unwrap();
        fs::copy(server.data().join("root.key"), path("root.key")).unwrap();
        for (archive, key, expected) in [
            ("cut.tar", "recovery.key", "the archive is damaged"),
            ("backup.tar", "other.key", "is sealed to the recovery key"),
            (
                "backup.tar",
                "root.key",
                "does not contain one complete recovery key",
            ),
        ] {
            let start = [
                "start",
                "--address",
                &new.address,
                "--restore",
                archive,
                "--recovery-key",
                key,
                "--yes",
            ];
            assert_has(&new.refusal(&start).await, expected);
            assert!(!new.data().exists());
        }

        new.launch(&[
            "start",
            "--address",
            &new.address,
            "--root-key",
            "backup.tar",
            "--recovery-key",
            "recovery.key",
        ]);
        new.joined().await;
        new.cli(&[
            "controller",
            "import",
            "backup.tar",
            "--recovery-key",
            "recovery.key",
            "--paused",
        ])
        .await;
        assert_eq!(new.names("actors").await, [""; 0]);
        assert_has(&new.cli(&["provider", "backups", "values"]).await, "Z ");
        assert_has(&new.cli(&["doctor"]).await, "none is scheduled");
    }

    #[tokio::test]
    async fn only_an_admin_chooses_a_target_that_outlives_the_lattice_and_a_failure_is_reported() {
        let s3 = S3::start();
        let server = lattice(&s3).await;
        let team = server.admit_person(&["team", "default"], "team").await;
        let set = |to| ["lattice", "backup", "--recovery-key", "recovery.key", "--to", to];
        assert_has(
            &team.cli_fails(&set("archive")).await,
            "run this command as an operator",
        );
        assert_has(
            &server.cli_fails(&set("values")).await,
            "must outlive the lattice",
        );
        assert_has(
            &server
                .cli_fails(&[&set("archive")[..], &["--every", "often"]].concat())
                .await,
            "often",
        );
        assert!(!server.folder.path().join("recovery.key").exists());

        let set = back_up(&server, &["--every", "* * * * * *", "--keep", "2"]).await;
        let stored = || objects(&s3, set["folder"].as_str().unwrap());
        let first = stored().remove(0);
        until("the oldest backup is deleted", || {
            !first.exists() && stored().len() == 2
        })
        .await;

        assert_eq!(back_up(&server, &[]).await["backup"]["keep"], 2);
        let other_key = [
            "lattice",
            "backup",
            "--to",
            "archive",
            "--recovery-key",
            "moved.key",
        ];
        assert_has(&server.cli_fails(&other_key).await, "already have a recovery key");

        server.cli(&["deploy", &app(&s3, "two").arg(), "--no-copy"]).await;
        server.wait_for_condition("another location").await;
        assert_has(
            &server.cli_fails(&["doctor", "--exit-code"]).await,
            "a problem needs attention",
        );
        assert_has(&server.cli(&["doctor"]).await, "and failing");

        server.cli(&["lattice", "backup", "--off"]).await;
        eventually("the condition has ended", async || {
            when(server.cli(&["get", "conditions"]).await, |listed| {
                !listed.contains("backup of lattice")
            })
        })
        .await;
    }
}
