//! External messaging providers: the example for MQTT with Mosquitto, and a broker in Python.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{sleep, timeout};
use weft_capabilities::messaging::{Listen, Message, Scope};
use weft_capabilities::{Messaging, conformance};
use weft_remote::{External, ExternalMessaging};
use weft_servers::{Mosquitto, Nats, eventually, free_port};

use crate::Host;

/// A provider may reply only to requests that it has received since the server's last reload.
const USERS: &str = r#"authorization { users: [
    { user: host, password: x },
    { user: provider, password: x, permissions: { publish: ["_INBOX_weft_provider.>"], allow_responses: true } }
] }"#;

/// Runs the conformance suite, and then loses a reply. `program` returns the command of a provider with an unused broker.
async fn conforms(program: impl Fn() -> Command) {
    let nats = Nats::start(USERS);
    let host = Host::join(&nats).await;
    let processes = RefCell::new(Vec::new());
    let start = async || {
        let name = format!("p{}", processes.borrow().len());
        let mut command = program();
        command
            .env("WEFT_NATS", nats.url().replace("://", "://provider:x@"))
            .env("WEFT_LATTICE", "one")
            .env("WEFT_PROVIDER", format!("default/test/{name}"));
        processes
            .borrow_mut()
            .push(command.kill_on_drop(true).spawn().unwrap());
        let client = || -> Arc<dyn Messaging> {
            let external = External::new(
                host.client.clone(),
                host.subjects.clone(),
                ["default", "test", &name],
                "host",
            );
            Arc::new(ExternalMessaging::new(external.unwrap()))
        };
        eventually("the provider is healthy", async || client().check().await.is_ok()).await;
        (client(), client())
    };
    conformance::messaging(&start).await;

    let (client, _) = start().await;
    let scope = Scope::shared();
    let mut subscription = client.subscribe(&scope, Listen::to("orders")).await.unwrap();
    // The server reloads while a poll is waiting, so the reply with the first message is lost.
    sleep(Duration::from_millis(100)).await;
    nats.reload();
    sleep(Duration::from_millis(500)).await;
    for body in ["first", "second"] {
        client
            .publish(&scope, Message::new("orders", body))
            .await
            .unwrap();
        let delivery = timeout(Duration::from_secs(20), subscription.next()).await;
        assert_eq!(delivery.unwrap().unwrap().message.body, body);
    }
}

mod services {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mqtt_provider_passes_the_conformance_suite_on_mosquitto() {
        let brokers = RefCell::new(Vec::new());
        conforms(|| {
            let port = free_port();
            brokers.borrow_mut().push(Mosquitto::start(port));
            let test = std::env::current_exe().unwrap();
            let mut places = test.ancestors().map(|folder| folder.join("examples/mqtt"));
            let mut command = Command::new(places.find(|place| place.is_file()).unwrap());
            command
                .env("MQTT_HOST", "127.0.0.1")
                .env("MQTT_PORT", port.to_string());
            command
        })
        .await;
    }
}

mod languages {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn broker_in_python_passes_the_conformance_suite() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        conforms(|| {
            let mut command = Command::new(weft_servers::python("provider"));
            // Compiled files in the SDK's folder would cause a new build of `weft`.
            command
                .arg("-B")
                .arg(folder.join("tests/programs/broker.py"))
                .env("PYTHONPATH", folder.join("../../actors/sdk/provider"));
            command
        })
        .await;
    }
}
