//! External messaging providers: the example for MQTT with Mosquitto, and a broker in Python.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;

use tokio::process::Command;
use weft_capabilities::{Messaging, conformance};
use weft_provider::Auth;
use weft_remote::{External, ExternalMessaging};
use weft_servers::{Mosquitto, Nats, eventually, free_port};

use crate::Host;

/// Runs the conformance suite. `program` returns the command of a provider with an unused broker.
async fn conforms(program: impl Fn() -> Command) {
    let nats = Nats::start("");
    let host = Host::join_as(&nats, Auth::None).await;
    let processes = RefCell::new(Vec::new());
    conformance::messaging(async || {
        let name = format!("p{}", processes.borrow().len());
        let mut command = program();
        command
            .env("WEFT_NATS", nats.url())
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
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_provider_passes_the_conformance_suite_on_mosquitto() {
    let brokers = RefCell::new(Vec::new());
    conforms(|| {
        let port = free_port();
        brokers.borrow_mut().push(Mosquitto::start(port));
        let mut command = Command::new(
            std::env::current_exe()
                .unwrap()
                .with_file_name("../examples/mqtt"),
        );
        command
            .env("MQTT_HOST", "127.0.0.1")
            .env("MQTT_PORT", port.to_string());
        command
    })
    .await;
}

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
