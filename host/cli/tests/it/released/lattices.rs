//! Opens the data folders of hosts of a lattice that an earlier build wrote.

use weft_servers::{Nats, eventually, when};

use super::data::{assert_stored_data, folder};
use super::releases;
use crate::support::Weft;
use crate::support::lattice::Lattice;

#[tokio::test]
async fn version_and_the_list_of_hosts_name_the_commit() {
    let version = String::from_utf8(crate::support::weft(&["--version"]).stdout).unwrap();
    let commit = env!("WEFT_COMMIT");
    assert!(version.trim().ends_with(&format!("({commit})")), "{version}");
    let hosts = Lattice::of(2).await.cli(&["get", "hosts"]);
    assert_eq!(hosts.matches(&format!("+{commit}")).count(), 2, "{hosts}");
}

async fn wait_for_three_voters(host: &Weft) {
    eventually("three controllers vote", async || {
        let listed = String::from_utf8(host.try_cli(&["get", "controllers"]).await.stdout).unwrap();
        when(listed, |listed| {
            listed.matches("voter").count() == 2 && listed.contains("leader")
        })
    })
    .await;
}

async fn three_controllers_agree(release: &std::path::Path) {
    let nats = Nats::start("");
    let hosts = ["v1", "v2", "v3"]
        .map(|name| Weft::host(&nats.url(), name, &["--controller"], folder(release, name)));
    let mut lattice = Lattice {
        nats,
        hosts: hosts.into(),
    };
    lattice.wait_for_members(3).await;
    wait_for_three_voters(&lattice.hosts[0]).await;
    assert!(lattice.cli(&["get", "quotas"]).contains("press"));
    lattice.settle().await;
    assert_stored_data(&lattice.hosts[2]).await;
    // Any of them may fail.
    lattice.hosts.remove(0).kill();
    lattice.cli(&["quota", "delete", "press"]);
    // The killed host is the home of the stores, so conditions appear as soon as it counts as gone.
    lattice.settle_with(u64::MAX).await;
    for host in &lattice.hosts {
        assert!(!host.cli(&["get", "quotas"]).await.contains("press"));
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn data_folders_of_a_released_lattice_are_opened_and_its_hosts_agree() {
        for release in releases() {
            let nats = Nats::start("");
            let start =
                |name: &str, args: &[&str]| Weft::host(&nats.url(), name, args, folder(&release, name));
            // The follower serves from its copy of the records before a controller runs.
            let second = start("h2", &[]);
            eventually("the follower has compiled its actors", async || {
                when(second.get("/mix").await.text().to_owned(), |text| {
                    text == "same\n"
                })
            })
            .await;
            let first = start("h1", &["--controller"]);
            let lattice = Lattice {
                nats,
                hosts: vec![first, second],
            };
            lattice.wait_for_members(2).await;
            lattice.settle().await;
            for host in &lattice.hosts {
                assert_stored_data(host).await;
            }
            let placed = lattice.cli(&["get", "actors", "callee", "--output", "json"]);
            assert!(placed.contains("h2"), "{placed}");
            // The follower accepts changes, because its copy comes from the same control store.
            lattice.cli(&["delete", "app", "kept"]);
            lattice.settle().await;
            assert_eq!(lattice.hosts[1].get("/mix").await.status, 404);
        }
    }

    #[tokio::test]
    async fn data_folders_of_three_controllers_are_opened_and_they_agree() {
        let replicated: Vec<_> = releases()
            .into_iter()
            .filter(|release| release.join("v1").exists())
            .collect();
        assert!(!replicated.is_empty());
        for release in replicated {
            three_controllers_agree(&release).await;
        }
    }
}
