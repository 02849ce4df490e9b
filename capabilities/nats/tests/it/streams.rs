//! Apps that share a server: the subjects of their streams, and their dead letters.

use async_nats::HeaderMap;
use futures::future::join_all;
use serde_json::json;
use weft_capabilities::messaging::Listen;
use weft_capabilities::{Message, Messaging, Scope};
use weft_nats::{JetStreamMessaging, StreamOptions};
use weft_servers::eventually;

use super::*;

fn app(name: &str) -> Scope {
    Scope::scoped("default", name)
}

fn provider(options: &NatsOptions, stream: &str, owner: &str) -> JetStreamMessaging {
    let stream = StreamOptions {
        name: stream.to_owned(),
        app: Some(app(owner)),
        subjects: vec![format!("{owner}.>")],
        deliveries_max: 1,
        ..StreamOptions::default()
    };
    JetStreamMessaging::open(options, stream).unwrap()
}

async fn subjects(server: &Nats, stream: &str) -> Vec<String> {
    let mut info = ask(&bare(server).await, &format!("STREAM.INFO.{stream}"), json!({})).await;
    serde_json::from_value(info["config"]["subjects"].take()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_claim_the_subjects_of_their_apps_and_no_others() {
    let server = Nats::start_with_jetstream("");
    let options = NatsOptions {
        timeout: LONG,
        ..NatsOptions::new(server.url())
    };
    let names = ["a", "b", "c", "d"];
    let providers = names.map(|name| provider(&options, "weft", name));
    let depot = provider(&options, "depot", "depot");
    for checked in join_all(providers.iter().chain([&depot]).map(Messaging::check)).await {
        checked.unwrap();
    }
    providers[0]
        .publish(&app("linked"), Message::new("x", ""))
        .await
        .unwrap();
    let mut expected = Vec::from(names.map(|name| format!("{name}.>")));
    expected.extend(
        names
            .iter()
            .chain(&["linked"])
            .map(|name| format!("weft-app.default.{name}.>")),
    );
    assert_eq!(subjects(&server, "weft").await, expected);
    let dead: Vec<_> = expected
        .iter()
        .map(|subject| format!("weft-dead.{subject}"))
        .collect();
    assert_eq!(subjects(&server, "weft-dead").await, dead);

    let collision = depot
        .publish(&app("a"), Message::new("x", ""))
        .await
        .unwrap_err()
        .to_string();
    assert!(collision.contains("another stream stores"), "{collision}");
    depot.check().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_stream_with_the_subjects_of_all_apps_keeps_them() {
    let server = Nats::start_with_jetstream("");
    let of_all_apps = StreamOptions {
        name: "weft".to_owned(),
        subjects: vec!["a.>".to_owned()],
        ..StreamOptions::default()
    };
    let stored = JetStreamMessaging::open(&NatsOptions::new(server.url()), of_all_apps).unwrap();
    stored.check().await.unwrap();
    provider(&NatsOptions::new(server.url()), "weft", "b")
        .check()
        .await
        .unwrap();
    assert_eq!(subjects(&server, "weft").await, ["a.>", "b.>", "weft-app.>"]);
    assert_eq!(subjects(&server, "weft-dead").await, ["weft-dead.>"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_group_gets_a_message_and_its_dead_letter_whatever_headers_it_has() {
    let server = Nats::start_with_jetstream("");
    let messaging = provider(&NatsOptions::new(server.url()), "weft", "a");
    let scope = Scope::shared();
    let mut groups = Vec::new();
    for group in ["one", "other"] {
        groups.push(
            messaging
                .subscribe(&scope, Listen::to("a.x").in_group(group))
                .await
                .unwrap(),
        );
    }
    let cases = [
        ("Nats-Msg-Id", "7"),
        ("Nats-Expected-Stream", "weft"),
        ("Weft-Consumer", "elsewhere"),
    ];
    let client = bare(&server).await;
    for (name, value) in cases {
        let mut headers = HeaderMap::new();
        headers.insert(name, value);
        client
            .request_with_headers("a.x", headers, "".into())
            .await
            .unwrap();
        for group in &mut groups {
            let delivery = tokio::time::timeout(LONG, group.next()).await.unwrap().unwrap();
            delivery.nak(Duration::ZERO, "failed".to_owned()).await.unwrap();
        }
    }
    eventually("every failure has its letter", async || {
        ask(&client, "STREAM.INFO.weft-dead", json!({})).await["state"]["messages"] == 2 * cases.len()
    })
    .await;
}
