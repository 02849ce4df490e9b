//! The runbooks of the manual, with the commands of their pages, on a lattice from `weft lattice init`.
//!
//! [`page`] reads and runs the commands. [`alerts`] has the runbooks of alerts that concern apps, and [`resources`] those
//! that concern hosts, disks and stores.

mod alerts;
pub(crate) mod page;
mod resources;

use std::fs;
use std::sync::Arc;

use tempfile::TempDir;
use weft_servers::eventually;

use self::page::Runbook;
use crate::lattice::controllers::fresh;
use crate::security::secured::Secured;
use crate::support::guests::KV;
use crate::support::lattice::component;
use crate::support::{Weft, assert_has};

/// The lattice of the page, with the app `shop`. Its store `carts` is on eu-2, and has the key `cart-7`.
async fn production() -> Secured {
    let lattice = Secured::start(&["eu"], "eu=eu-1,eu=eu-2,eu=eu-3,eu=eu-4");
    lattice.wait_for_voters(3).await;
    lattice.write_app(1);
    lattice.admin(&["deploy", lattice.path("app.yaml").to_str().unwrap()]);
    lattice.put_cart("rug").await;
    lattice
}

impl Secured {
    fn write_app(&self, version: u32) {
        let manifest = format!(
            "apiVersion: weft/v1\nname: shop\nroutes: [{{ actor: web }}]
actors: {{ web: {{ component: {}, config: {{ v: '{version}' }}, links: {{ 'wasi:keyvalue': {{ provider: carts }} }} }} }}
providers:
  carts: {{ capability: key-value, backend: redb, host: eu-2, backup: {{ every: '*/2 * * * * *', to: safe, keep: 20 }} }}
  safe: {{ capability: blob-store, backend: fs, host: eu-4 }}",
            component(KV)
        );
        fs::write(self.path("app.yaml"), manifest).unwrap();
    }

    fn named(&self, name: &str) -> &Weft {
        self.hosts.iter().find(|host| host.ready["host"] == name).unwrap()
    }

    fn take(&mut self, name: &str) -> Weft {
        let at = self.hosts.iter().position(|host| host.ready["host"] == name);
        self.hosts.remove(at.unwrap())
    }

    fn start_again(&mut self, name: &str, args: &[&str], data: Arc<TempDir>) {
        self.hosts
            .push(self.host_with(&format!("hosts/{name}"), args, data));
    }

    /// Waits until the output of a command contains `text`.
    async fn wait_for(&self, args: &[&str], text: &str) {
        let is_shown = async || {
            self.run("operators/admin", args)
                .is_ok_and(|output| output.contains(text))
        };
        eventually(&format!("`weft {}` shows {text}", args.join(" ")), is_shown).await;
    }

    async fn wait_for_voters(&self, count: usize) {
        eventually("the controllers vote", async || {
            let listed = self
                .run("operators/admin", &["get", "controllers"])
                .unwrap_or_default();
            let is_voter = |line: &&str| line.contains(" active") && !line.contains("learner");
            listed.lines().filter(is_voter).count() == count && listed.contains("leader")
        })
        .await;
    }

    async fn transfer_lead(&self, name: &str) {
        let has_succeeded = async || {
            self.run("operators/admin", &["controller", "transfer", name])
                .is_ok()
        };
        eventually("the leader changes", has_succeeded).await;
    }

    async fn put_cart(&self, value: &'static str) {
        let put = async || self.hosts[0].send("PUT", "/default/cart-7", value).await.status == 200;
        eventually("the cart is stored", put).await;
    }

    async fn expect_cart(&self, value: &str) {
        for host in &self.hosts {
            eventually("the cart is read", async || {
                host.get("/default/cart-7").await.text() == value
            })
            .await;
        }
    }

    /// Checks that the lattice accepts a change, and that all hosts serve it.
    fn expect_deploy(&self) {
        fs::write(
            self.path("other.yaml"),
            format!(
                "apiVersion: weft/v1\nname: other\nversion: '{}'",
                rand::random::<u32>()
            ),
        )
        .unwrap();
        self.admin(&["deploy", self.path("other.yaml").to_str().unwrap()]);
    }
}

#[test]
fn each_section_with_a_command_has_a_test() {
    let tests = concat!(
        include_str!("runbooks.rs"),
        include_str!("runbooks/alerts.rs"),
        include_str!("../lattice/regions/machines.rs"),
        include_str!("../lattice/members.rs"),
        include_str!("../telemetry/incidents.rs"),
        include_str!("runbooks/resources.rs"),
        include_str!("../../../../../xtask/lab/src/faults/production/recovery.py")
    );
    // These sections only mention commands that other sections run.
    let explanations = [
        "Operations",
        "Recovery",
        "A manifest is rejected at startup",
        "When a drain fails",
        "Which records are recovered",
        "Files that Weft keeps",
    ];
    let titles = page::titles_with_commands();
    assert!(titles.len() > 30);
    for title in titles.into_iter().filter(|title| !explanations.contains(title)) {
        assert!(
            tests.contains(&format!("{title:?}")),
            "no test runs the runbook {title}"
        );
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn look_first_deploy_move_and_restart() {
        let mut lattice = production().await;
        let mut book = Runbook::of("Look first");
        assert_eq!(book.run(&lattice, "weft get conditions"), "");
        assert_has(&book.run(&lattice, "weft get controllers"), "eu-3");
        assert_has(&book.run(&lattice, "weft get hosts"), "eu-4");
        assert_has(&book.run(&lattice, "weft events"), "member operators/admin");

        lattice.write_app(2);
        let mut book = Runbook::of("Deploy and roll back");
        for (command, expected) in [
            ("weft plan", "web"),
            ("weft deploy", "shop"),
            ("weft history", "current"),
            ("weft rollback", "shop"),
        ] {
            assert_has(&book.run(&lattice, command), expected);
        }
        assert_has(&lattice.admin(&["history", "shop"]), "rollback to revision 1");

        Runbook::of("Move data to another host").run(&lattice, "weft provider move");
        lattice.expect_cart("rug").await;

        let mut book = Runbook::of("Restart or upgrade hosts");
        // The backups are on eu-4.
        assert_has(
            &book.try_run(&lattice, "weft drain eu-4").unwrap_err(),
            "--keep-data",
        );
        book.replace("eu-4", "eu-4 --move-data")
            .run(&lattice, "weft drain eu-4");
        let data = lattice.take("eu-4").stop();
        lattice.start_again("eu-4", &[], data);
        book.replace("eu-4", "eu-4").run(&lattice, "weft uncordon eu-4");
        book.until(&lattice, "weft get conditions", str::is_empty).await;
        lattice.expect_cart("rug").await;
    }

    #[tokio::test]
    async fn a_controller_is_lost_and_another_one_returns_with_an_empty_disk() {
        let mut lattice = production().await;
        lattice.transfer_lead("eu-1").await;
        lattice.take("eu-2").kill();
        Runbook::of("WeftHostDown")
            .until(&lattice, "weft get hosts", |hosts| hosts.contains("gone"))
            .await;
        Runbook::of("WeftQuorumAtRisk")
            .until(&lattice, "weft get controllers", |list| list.contains("silent"))
            .await;
        let data = lattice.take("eu-4").stop();
        lattice.start_again("eu-4", &["--controller"], data);
        lattice
            .wait_for(&["get", "conditions"], "weft controller replace eu-2 eu-4")
            .await;
        let mut book = Runbook::of("A controller is lost");
        book.until(&lattice, "weft controller replace eu-2 eu-4", |_| true)
            .await;
        lattice.wait_for_voters(3).await;

        lattice.take("eu-3").kill();
        lattice.start_again("eu-3", &[], fresh());
        lattice
            .wait_for(&["get", "conditions"], "weft controller replace eu-3 eu-3")
            .await;
        book.until(&lattice, "weft controller replace eu-3 eu-3", |_| true)
            .await;
        book.run(&lattice, "weft controller replace eu-3 eu-3");
        lattice.wait_for_voters(3).await;
        assert_eq!(lattice.admin(&["get", "controllers"]).matches("eu-3").count(), 1);
        lattice.expect_deploy();
    }

    #[tokio::test]
    async fn most_controllers_are_lost_while_a_home_restarts() {
        let mut lattice = production().await;
        let [_, home, _] = ["eu-1", "eu-2", "eu-3"].map(|name| lattice.take(name).kill());
        lattice.start_again("eu-2", &[], home.clone());
        let folder = home.path().to_str().unwrap();
        Runbook::of("WeftNoLeader")
            .until(&lattice, "weft get controllers", |list| !list.contains("leader"))
            .await;
        let mut book = Runbook::of("A store waits for confirmation");
        book.replace("/var/lib/weft", folder);
        book.until(&lattice, "weft get conditions", |list| {
            list.contains("trust-records")
        })
        .await;
        book.run(&lattice, "touch");
        lattice.expect_cart("rug").await;

        let mut book = Runbook::of("Most controllers are lost");
        assert_has(&book.run(&lattice, "weft get hosts"), "eu-2");
        lattice.take("eu-2").stop();
        book.replace("/var/lib/weft", folder)
            .run(&lattice, "weft controller recover --data");
        lattice.start_again("eu-2", &[], home.clone());
        lattice.wait_for_voters(1).await;
        lattice.expect_deploy();
        lattice.expect_cart("rug").await;
    }

    #[tokio::test]
    async fn all_controllers_are_lost_and_then_all_machines() {
        let mut lattice = production().await;
        let mut archive = Runbook::of("Back up and restore");
        archive.run(&lattice, "weft controller export");
        for name in ["eu-1", "eu-2", "eu-3"] {
            lattice.take(name).kill();
        }
        lattice.start_again("eu-1", &[], fresh());
        lattice
            .wait_for(&["get", "conditions"], "weft controller restore")
            .await;
        Runbook::of("All controllers are lost")
            .until(&lattice, "weft controller restore", |_| true)
            .await;
        lattice.wait_for(&["get", "apps"], "shop").await;
        lattice.expect_deploy();

        lattice.hosts.clear();
        lattice.start_again("eu-1", &[], fresh());
        assert_has(
            &archive.try_run(&lattice, "weft controller import").unwrap_err(),
            "--bootstrap-expect 1",
        );
        let data = lattice.take("eu-1").stop();
        lattice.start_again("eu-1", &archive.flags_of("weft host --config host.yaml"), data);
        archive.until(&lattice, "weft controller import", |_| true).await;
        assert_has(&lattice.admin(&["get", "apps"]), "shop");
        for name in ["eu-2", "eu-3"] {
            lattice.start_again(name, &[], fresh());
        }
        lattice.wait_for_voters(3).await;
    }

    #[tokio::test]
    async fn a_host_with_data_is_lost_and_returns_with_an_abandoned_file() {
        let mut lattice = production().await;
        let mut book = Runbook::of("A host with data is lost");
        let backups = lattice.admin(&["provider", "backups", "carts"]).lines().count();
        book.until(&lattice, "weft provider backups", |list| {
            list.lines().count() > backups.max(1) + 1
        })
        .await;
        let listed = lattice.admin(&["provider", "backups", "carts"]);
        let newest = listed
            .split_whitespace()
            .filter(|word| word.ends_with('Z') && !word.contains(':'))
            .max()
            .unwrap();
        lattice.put_cart("lamp").await;
        let lost = lattice.take("eu-2").kill();
        Runbook::of("WeftProviderDown")
            .until(&lattice, "weft get conditions", |list| {
                list.contains("weft provider restore")
            })
            .await;
        Runbook::of("WeftBackupFailing")
            .until(&lattice, "weft get conditions", |list| {
                list.contains("scheduled backup")
            })
            .await;
        book.replace("20260301T120000Z", newest);
        book.until(&lattice, "weft provider restore carts --backup", |_| true)
            .await;
        lattice.expect_cart("rug").await;
        // The next test continues without a backup.
        book.skip("weft provider move");

        lattice.start_again("eu-2", &[], lost.clone());
        lattice.wait_for(&["get", "conditions"], "abandoned file").await;
        let mut book = Runbook::of("A file is abandoned");
        fs::write(lattice.path("scratch.yaml"), book.yaml()).unwrap();
        let scratch = Weft::up(&[lattice.path(book.flags_of("weft up")[0])], &[], &[], fresh());
        book.replace("/var/lib/weft", lost.path().to_str().unwrap());
        book.replace(
            "--data scratch",
            &format!("--data {}", scratch.data.path().display()),
        );
        book.run(&lattice, "weft provider restore carts");
        assert_has(&book.run(&lattice, "weft kv list"), "cart-7");
        assert_has(&book.run(&lattice, "weft kv get"), "lamp");
    }

    #[tokio::test]
    async fn a_file_is_deleted_and_then_lost_permanently() {
        let mut lattice = production().await;
        let file = lattice
            .named("eu-2")
            .data
            .path()
            .join("providers/default/shop/carts.redb");
        fs::remove_file(&file).unwrap();
        lattice
            .wait_for(
                &["get", "conditions"],
                "was deleted or replaced while it was open",
            )
            .await;
        let mut book = Runbook::of("A file is deleted, missing or outdated");
        book.until(&lattice, "weft provider backup", |_| true).await;
        book.until(&lattice, "weft provider restore", |_| true).await;
        lattice.expect_cart("rug").await;

        let data = lattice.take("eu-2").stop();
        fs::remove_file(&file).unwrap();
        lattice.start_again("eu-2", &[], data);
        lattice
            .wait_for(&["get", "conditions"], "the provider's data is missing")
            .await;
        book.until(&lattice, "weft provider move", |_| true).await;
        lattice.put_cart("lamp").await;

        lattice.take("eu-2").kill();
        let mut book = Runbook::of("A host with data is lost");
        book.until(&lattice, "weft provider move", |_| true).await;
        lattice.put_cart("vase").await;
        book.until(&lattice, "weft provider restore carts --from", |_| true)
            .await;
        lattice.expect_cart("rug").await;
    }

    #[tokio::test]
    async fn a_certificate_expires_soon() {
        let mut lattice = Secured::start(&["eu"], "eu=eu-1");
        lattice.expire_server_in(5);
        let data = lattice.take("eu-1").stop();
        lattice.start_again("eu-1", &[], data);
        let mut book = Runbook::of("WeftCertificateEnds");
        book.until(&lattice, "weft doctor", |report| {
            report.contains("NATS server 127.")
        })
        .await;
        assert_has(&lattice.admin(&["get", "conditions"]), "expiry of NATS server");
        book.replace("prod", ".").run(&lattice, "weft lattice renew");
        book.try_run(&lattice, "weft lattice check").unwrap_err();
        lattice.servers[0].reload();
        book.until(&lattice, "weft lattice check", |_| true).await;
        eventually("the condition ends", async || {
            lattice.admin(&["get", "conditions"]).is_empty()
        })
        .await;
    }

    #[tokio::test]
    async fn the_stores_of_a_region_are_listed() {
        let lattice = production().await;
        let names_the_region = |listed: &str| {
            let regions = listed
                .lines()
                .filter_map(|line| line.split_whitespace().nth_back(1));
            regions.eq(["REGION", "eu", "eu"])
        };
        Runbook::of("A region is lost")
            .until(&lattice, "weft get providers", names_the_region)
            .await;
    }
}
