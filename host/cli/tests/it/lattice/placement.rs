//! The leader places actors as hosts come, are drained and die.

use serde_json::{Value, json};
use weft_servers::eventually;

use super::controllers::fresh;
use crate::support::guests::HELLO;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_all_ok, assert_has, get, under_requests};

fn placed(placement: &str) -> AppFile {
    let hello = component(HELLO);
    AppFile::new(&format!(
        "apiVersion: weft/v1\nname: web\nactors:\n  front: {{ component: {hello}, placement: {{ {placement} }} }}\nroutes: [{{ actor: front }}]"
    ))
}

impl Lattice {
    /// A controller without labels, and a host with `role=web` in each of these zones.
    async fn in_zones(zones: &[&str]) -> Self {
        let mut lattice = Self::of(1).await;
        for zone in zones {
            lattice.add_host(zone).await;
        }
        lattice
    }

    async fn add_host(&mut self, zone: &str) {
        let name = format!("h{}", self.hosts.len() + 1);
        let labels = ["--label", "role=web", "--label", &format!("zone={zone}")];
        self.hosts
            .push(Weft::host(&self.nats.url(), &name, &labels, fresh()));
        self.wait_for_members(self.hosts.len()).await;
    }

    async fn wait_until_placed_on(&self, hosts: &[&str]) {
        let is_placed = |host: &Weft| {
            let actor = &host.api("/v1/actors")["actors"][0];
            let should_run = hosts.contains(&host.ready["host"].as_str().unwrap());
            actor["placed_on"] == json!(hosts) && actor["applied_revision"].is_null() != should_run
        };
        eventually(&format!("it runs on {hosts:?}"), async || {
            self.hosts.iter().all(is_placed)
        })
        .await;
    }
}

#[tokio::test]
async fn a_dead_host_is_replaced_in_its_zone_and_listed_until_it_is_forgotten() {
    let mut lattice = Lattice::in_zones(&["a", "a", "b"]).await;
    let app = placed("hosts: 2, spread: zone, hostLabels: { role: web }");
    assert_has(
        &lattice.cli(&["plan", &app.arg()]),
        "placement of front on h2, h4",
    );
    lattice.deploy(&app).await;
    lattice.wait_until_placed_on(&["h2", "h4"]).await;

    lattice.hosts.remove(1).kill();
    lattice.wait_until_placed_on(&["h3", "h4"]).await;
    let first = &lattice.hosts[0];
    assert_eq!(first.get("/").await.status, 200);
    assert_has(
        &first.cli(&["events"]).await,
        "weft  ~ placement of front on h3, h4 (h2 is gone)",
    );
    assert_has(&first.cli(&["get", "hosts", "h2"]).await, "gone");
    assert_eq!(
        lattice.hosts[2].api("/v1/hosts")["gone"][0]["actors"],
        json!(["default/web/front"])
    );
    first.cli_fails(3, &["delete", "host", "h3"]).await;
    first.cli(&["delete", "host", "h2"]).await;

    lattice.place("front", "h1").await;
    lattice.wait_until_placed_on(&["h1"]).await;
    assert_eq!(first.api("/v1/hosts")["gone"], Value::Null);
}

#[tokio::test]
async fn the_autoscalers_examples_read_the_hosts_that_a_region_wants() {
    let lattice = Lattice::of_with(1, "", &["--label", "region=eu"]).await;
    lattice.cli(&["deploy", &placed("hosts: 3").arg()]);
    let told = lattice.cli(&["get", "capacity", "--target", "50%", "--output", "json"]);
    let capacity: Value = serde_json::from_str(&told).unwrap();
    assert_eq!(
        (&capacity["target_percent"], &capacity["regions"]["eu"]["wanted"]),
        (&json!(50), &json!(3))
    );
    let series = r#"weft_capacity_hosts_wanted{weft_region="eu"}"#;
    assert_has(
        get(lattice.hosts[0].monitor, "/metrics").await.text(),
        &format!("{series} 3"),
    );
    assert_has(
        include_str!("../../../../../docs/operate/scaling/keda.yaml"),
        series,
    );
    assert_has(
        include_str!("../../../../../docs/operate/scaling/nomad.hcl"),
        &series.replace('"', "\\\""),
    );
    assert_has(
        include_str!("../../../../../docs/operate/scaling/hpa.yaml"),
        "name: weft_capacity_hosts_wanted\n",
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn hosts_that_vanish_together_keep_their_actors_and_others_are_added() {
        let mut lattice = Lattice::in_zones(&["a", "b"]).await;
        lattice.deploy(&placed("hosts: 1, prefer: { zone: a }")).await;
        // The leader misses only hosts that it has seen. It looks twice a second, and shows no result of that.
        eventually("all hosts have reported", async || {
            crate::support::lattice::hosts_of(&lattice.hosts[0])
                .await
                .iter()
                .all(|seen| seen["http"] != "")
        })
        .await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        // A host that is stopped in order would hand its actor over.
        lattice.hosts.pop().unwrap().kill();
        lattice.hosts.pop().unwrap().kill();
        lattice.wait_until_placed_on(&["h1", "h2"]).await;
        assert_eq!(lattice.hosts[0].get("/").await.status, 200);
        lattice.add_host("a").await;
        lattice.wait_until_placed_on(&["h2"]).await;
    }

    #[tokio::test]
    async fn the_only_instance_is_drained_without_a_lost_request() {
        let mut lattice = Lattice::in_zones(&["a", "b"]).await;
        lattice
            .deploy(&placed("hosts: 1, hostLabels: { role: web }"))
            .await;
        let leaving = lattice.hosts.remove(1);
        let first = &lattice.hosts[0];
        let drain = async {
            first.cli(&["cordon", "h3"]).await;
            assert_has(&first.cli(&["get", "hosts", "h3"]).await, "cordoned");
            let stuck = first.cli_fails(1, &["drain", "h2"]).await;
            assert_has(&stuck, "default/web/front has no other host");
            assert_has(&stuck, "h3 is cordoned");
            first.cli(&["uncordon", "h3"]).await;
            assert_has(&first.cli(&["drain", "h2"]).await, "h2 can be stopped");
            tokio::task::spawn_blocking(move || leaving.stop()).await.unwrap();
        };
        assert_all_ok(&under_requests(&lattice.hosts, "/", drain).await.1);
        lattice.wait_until_placed_on(&["h3"]).await;
    }

    #[tokio::test]
    async fn an_actor_waits_for_a_host_that_fits_and_never_loses_its_last_one_by_a_deploy() {
        let mut lattice = Lattice::in_zones(&["a"]).await;
        lattice.cli(&["deploy", &placed("hostLabels: { zone: b }").arg()]);
        assert_has(
            &lattice.cli(&["get", "conditions"]),
            "h2 has zone=a instead of zone=b",
        );
        assert_eq!(lattice.hosts[0].get("/").await.status, 503);
        lattice.add_host("b").await;
        lattice.wait_until_placed_on(&["h3"]).await;
        lattice.settle().await;

        let first = &lattice.hosts[0];
        let deploys = async {
            assert_has(
                &first
                    .cli_fails(3, &["deploy", &placed("hostLabels: { zone: c }").arg()])
                    .await,
                "would run nowhere",
            );
            first
                .cli(&["deploy", &placed("hostLabels: { zone: a }").arg()])
                .await;
            lattice.wait_until_placed_on(&["h2"]).await;
            let renamed = AppFile::new(
                &std::fs::read_to_string(placed("hostLabels: { zone: c }").path())
                    .unwrap()
                    .replace("front", "web"),
            );
            first.cli(&["deploy", &renamed.arg(), "--detach"]).await;
            assert_has(
                &first.cli_fails(3, &["rollout", "promote", "web"]).await,
                "can run web",
            );
            first.cli(&["deploy", &placed("").arg()]).await;
        };
        assert_all_ok(&under_requests(&lattice.hosts, "/", deploys).await.1);
        assert_eq!(first.api("/v1/actors")["actors"][0]["placed_on"], Value::Null);
    }

    /// Regression test: the hosts of a lost region stayed suspect indefinitely, because no host was left there to report
    /// them.
    #[tokio::test]
    async fn a_lost_region_is_replaced_and_holds_up_no_rollout() {
        let mut lattice = Lattice::of(1).await;
        lattice.hosts.push(Weft::host(
            &lattice.nats.url(),
            "h2",
            &["--label", "region=us"],
            fresh(),
        ));
        lattice.wait_for_members(2).await;
        let app = placed("hosts: 1, prefer: { region: us }");
        lattice.deploy(&app).await;
        lattice.wait_until_placed_on(&["h2"]).await;
        lattice.hosts.pop().unwrap().kill();
        let first = &lattice.hosts[0];
        first
            .cli(&["deploy", &app.arg(), "--set", "actors.front.config.v=2"])
            .await;
        assert_eq!(first.get("/").await.status, 200);
        assert_has(&first.cli(&["get", "hosts", "h2"]).await, "gone");
    }
}
