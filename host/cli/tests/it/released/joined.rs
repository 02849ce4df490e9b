//! Starts the machines of a joined lattice from the folders that a released build wrote.

use std::sync::Arc;

use tempfile::TempDir;
use weft_servers::{Nats, eventually, when};

use super::data::{assert_stored_data, folder};
use super::releases_with;
use crate::support::{Weft, assert_has, command};

/// Starts a machine as its service does. The server's address is part of the signed roster, so it is the fixture's address.
fn start(data: Arc<TempDir>) -> Weft {
    let mut host = command();
    host.args(["host", "--config"]).arg(data.path().join("host.yaml"));
    host.env("WEFT_NATS_SERVER", Nats::program());
    Weft::spawn(host, data)
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn released_folders_of_joined_machines_start_with_their_members_secrets_and_data() {
        for release in releases_with("member") {
            let server = start(folder(&release, "server"));
            let member = start(folder(&release, "member"));

            // The server has the stores, and only the other machine runs the callee.
            for host in [&server, &member] {
                eventually("both machines serve", async || {
                    let replies = [host.get("/mix").await, host.get("/values/bucket/key").await];
                    when(replies, |replies| replies.iter().all(|reply| reply.status == 200))
                })
                .await;
                assert_stored_data(host).await;
                assert_eq!(host.get("/reader/password").await.text(), "string: hunter2");
            }
            eventually("both members are active", async || {
                when(server.cli(&["get", "members"]).await, |listed| {
                    let is_active = |name: &str| {
                        listed
                            .lines()
                            .any(|line| line.starts_with(name) && line.contains("active"))
                    };
                    is_active("server ") && is_active("member ")
                })
            })
            .await;

            // The released authority still signs changes of the roster.
            assert_has(
                &server.cli(&["lattice", "invite", "host"]).await,
                "weft lattice join 127.0.5.1",
            );
            member.stop();
            server.stop();
        }
    }
}
