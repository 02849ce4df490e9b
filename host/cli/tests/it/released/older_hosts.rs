//! Settings that an older host would ignore are rejected while such a host is present.

use std::time::Duration;

use weft_lattice::envelope::Heartbeat;
use weft_lattice::membership::Standing;
use weft_lattice::subject::{Address, Subjects};
use weft_lattice::transport::nats::{NatsSettings, NatsTransport, Role};

use crate::support::guests::HELLO;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, assert_has};

/// Runs `work` while the only host of `lattice`, in the region `eu`, sees a second host with this feature level.
pub(crate) async fn beside_host_of_level(lattice: &Lattice, level: u32, work: impl Future<Output = ()>) {
    let settings = NatsSettings::new(vec![lattice.nats.url()], "old", Role::Control);
    let transport = NatsTransport::connect(&settings).await.unwrap();
    let address = Address::new("old", 1).unwrap();
    let subject = Subjects::new("default")
        .unwrap()
        .heartbeat("eu", address.as_str())
        .unwrap();
    let heartbeats = async {
        for number in 1..u64::MAX {
            let heartbeat = Heartbeat {
                address: address.clone(),
                number,
                edition: 1,
                details: format!(r#"{{"name": "old", "http": "127.0.0.1:1", "level": {level}}}"#).into(),
                controller: false,
                region: "eu".to_owned(),
                standing: Standing::Alive,
                wants_all: false,
            };
            transport.say(&subject, None, heartbeat.encode()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let work = async {
        lattice.wait_for_members(2).await;
        work.await
    };
    tokio::select! {
        () = heartbeats => {}
        () = work => {}
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn new_settings_are_rejected_while_a_host_announces_an_older_level() {
        let lattice = Lattice::of_with(1, "", &["--label", "region=eu"]).await;
        let deploys = async {
            for (part, feature) in [
                (
                    "providers: { p: { capability: messaging, backend: outside } }",
                    "external messaging providers",
                ),
                (
                    "providers: { p: { capability: custom, backend: outside, exports: {} } }",
                    "custom providers",
                ),
                (
                    &format!(
                        "actors: {{ a: {{ component: {}, preinitialize: true }} }}",
                        component(HELLO)
                    ),
                    "`preinitialize`",
                ),
                (
                    &format!(
                        "record: failures\nactors: {{ a: {{ component: {} }} }}",
                        component(HELLO)
                    ),
                    "`record`",
                ),
            ] {
                let app = AppFile::new(&format!("apiVersion: weft/v1\nname: new\n{part}"));
                let output = lattice.hosts[0].try_cli(&["deploy", &app.arg()]).await;
                assert!(!output.status.success(), "{part}");
                assert_has(&String::from_utf8_lossy(&output.stderr), feature);
            }
        };
        beside_host_of_level(&lattice, 10, deploys).await;
    }
}
