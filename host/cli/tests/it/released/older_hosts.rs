//! Hosts that are too old for this build are kept out of its lattice. A script stands for such a host.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::json;
use weft_api::protocol::{ADDRESS, HOST_TARGET};
use weft_ingress::lattice_http::response_of;
use weft_lattice::envelope::{Failure, Heartbeat};
use weft_lattice::membership::Standing;
use weft_lattice::rpc::{Call, Candidate, Client, Invocation, Locality, MonotonicClock, Server, Service};
use weft_lattice::stream::Streams;
use weft_lattice::subject::{Address, HOST_NAMESPACE, Subjects};
use weft_lattice::transport::nats::{NatsSettings, NatsTransport, Role};
use weft_mesh::api_call;
use weft_servers::Nats;

use crate::support::guests::HELLO;
use crate::support::lattice::{Lattice, conditions, one};
use crate::support::{WAIT_MAX, Weft, assert_has, command};

const VERSION: &str = "0.5.0-dev";
const REFUSAL: &str = "host `old` runs Weft 0.5.0-dev, and Weft 0.7 works only beside 0.6 or later";

struct OldHost {
    transport: NatsTransport,
    subjects: Subjects,
    address: Address,
}

impl OldHost {
    async fn connect(nats: &Nats) -> Arc<Self> {
        let settings = NatsSettings::new(vec![nats.url()], "old", Role::Control);
        Arc::new(Self {
            transport: NatsTransport::connect(&settings).await.unwrap(),
            subjects: Subjects::new("default").unwrap(),
            address: Address::new("old", 1).unwrap(),
        })
    }

    /// Sends heartbeats in the region `eu`, and never returns.
    async fn beat(&self) {
        let subject = self.subjects.heartbeat("eu", self.address.as_str()).unwrap();
        let details = json!({ "name": "old", "http": "127.0.0.1:1", "version": VERSION, "level": 15 });

        for number in 1..u64::MAX {
            let heartbeat = Heartbeat {
                address: self.address.clone(),
                number,
                edition: 1,
                details: details.to_string().into(),
                controller: false,
                region: "eu".to_owned(),
                standing: Standing::Alive,
                wants_all: false,
            };
            self.transport
                .say(&subject, None, heartbeat.encode())
                .await
                .unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Asks the controller for its records, and returns why it has refused them.
    async fn ask_for_records(&self, controller: &Weft) -> String {
        let client = Client::new(
            Arc::new(self.transport.clone()),
            self.subjects.clone(),
            self.address.clone(),
            Locality::default(),
            MonotonicClock::starting_at(0),
            1,
        );
        let call = Call {
            interface: weft_mesh::serve::service::RECORDS.to_owned(),
            ..api_call(HOST_TARGET, "old")
        };

        let candidate = Candidate {
            address: Address::parse(controller.api("/v1/host")["lattice"]["address"].as_str().unwrap())
                .unwrap(),
            place: Locality::default(),
            revision: 0,
        };
        let targets = client.targets(HOST_NAMESPACE, &[candidate], Vec::new()).unwrap();
        client.call(&targets, call).await.unwrap_err().detail
    }
}

/// Answers with its address, or with a list of hosts in which it is alone.
impl Service for OldHost {
    fn call(&self, invocation: Invocation) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let hosts = json!({ "hosts": [{
            "host": "old", "name": "old", "version": VERSION, "state": "ready", "standing": "alive", "applied_index": 1, "conditions": 0,
        }] });
        let answer = match invocation.interface.as_str() {
            ADDRESS => self.address.to_string().into(),
            _ => response_of(
                &http::Response::new(()).into_parts().0,
                Some(hosts.to_string().into()),
            ),
        };
        std::future::ready(Ok(answer)).boxed()
    }

    fn load(&self) -> u32 {
        0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn host_refuses_to_start_beside_a_host_that_is_too_old_until_that_host_has_stopped() {
    let nats = Nats::start("");
    let old = OldHost::connect(&nats).await;
    let streams = Streams::start(
        Arc::new(old.transport.clone()),
        old.subjects.clone(),
        &old.address,
    )
    .await;
    let server = Server::new(
        old.address.clone(),
        MonotonicClock::starting_at(0),
        old.clone(),
        Some(streams.unwrap()),
    );
    let mut serving = server.serve_clients(&old.transport, &old.subjects).await.unwrap();
    serving.push(
        server
            .serve(&old.transport, &old.subjects, HOST_NAMESPACE)
            .await
            .unwrap(),
    );

    let data = Arc::new(tempfile::tempdir().unwrap());
    let folder = data.path().to_str().unwrap();
    let start = [
        "host",
        "--nats",
        &nats.url(),
        "--name",
        "new",
        "--controller",
        "--http",
        "127.0.0.1:0",
        "--data",
        folder,
    ];
    let starting = tokio::process::Command::from(command())
        .args(start)
        .kill_on_drop(true)
        .output();
    let refused = tokio::time::timeout(WAIT_MAX, starting).await.unwrap().unwrap();

    assert!(!refused.status.success());
    assert_has(
        &String::from_utf8_lossy(&refused.stderr),
        &format!("{REFUSAL}: upgrade all hosts to 0.6 first, or stop all hosts and upgrade them together"),
    );

    drop(serving);
    old.transport.close().await;
    let host = Weft::host(&nats.url(), "new", &["--controller"], data);
    host.cli(&["deploy", &one("hello", HELLO).arg()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn host_that_is_too_old_and_arrives_later_is_reported_and_gets_no_records_while_others_can_join() {
    let region = ["--label", "region=eu"];
    let lattice = Lattice::of_with(1, "", &region).await;
    let old = OldHost::connect(&lattice.nats).await;
    let mut tasks = tokio::task::JoinSet::new();
    let beating = old.clone();
    tasks.spawn(async move { beating.beat().await });

    conditions(&lattice.hosts[0], &[REFUSAL, "so stop it and upgrade it"], true).await;
    assert_has(&old.ask_for_records(&lattice.hosts[0]).await, REFUSAL);

    let data = Arc::new(tempfile::tempdir().unwrap());
    let second = Weft::host(&lattice.nats.url(), "second", &region, data);
    let told = lattice.hosts[0]
        .cli_fails(1, &["deploy", &one("hello", HELLO).arg()])
        .await;
    assert_has(&told, "the change stays in effect, but old cannot receive it");
    assert_eq!(second.get("/").await.status, 200);

    tasks.shutdown().await;
    conditions(&lattice.hosts[0], &[REFUSAL], false).await;
}
