//! Opens the bucket on NATS, and the provider with an actor as its backend, that a released build has left.

use serde_json::{Value, json};
use weft_servers::{Nats, Redis, eventually, when};

use super::data::{copy, folder};
use super::releases_with;
use crate::support::Weft;

/// The subjects in the stream of the only bucket.
async fn subjects(nats: &Nats) -> Vec<String> {
    let client = async_nats::connect(nats.url()).await.unwrap();
    let ask = async |operation: &str, body: Value| -> Value {
        let reply = client.request(format!("$JS.API.STREAM.{operation}"), body.to_string().into());
        serde_json::from_slice(&reply.await.unwrap().payload).unwrap()
    };

    let names = ask("NAMES", json!({ "subject": "$KV.>" })).await;
    let name = names["streams"][0].as_str().unwrap();
    let info = ask(&format!("INFO.{name}"), json!({ "subjects_filter": ">" })).await;
    info["state"]["subjects"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect()
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn released_bucket_keeps_its_values_and_markers_and_its_due_reminder_is_handled() {
        for release in releases_with("buckets") {
            let streams = tempfile::tempdir().unwrap();
            copy(&release.join("buckets"), &streams.path().join("jetstream"));
            let nats = Nats::start(&format!(
                "jetstream {{ store_dir: \"{}\" }}",
                streams.path().display()
            ));
            let reminders = |subjects: &[String]| {
                subjects
                    .iter()
                    .filter(|subject| subject.contains(".=due."))
                    .count()
            };
            assert_eq!(reminders(&subjects(&nats).await), 2);

            let host = Weft::host(
                &nats.url(),
                "expiring",
                &["--controller"],
                folder(&release, "expiring"),
            );
            let value = async |key: &str| host.get(&format!("/kv/get?key={key}")).await.text().to_owned();
            eventually("the bucket is open", async || {
                when(value("plain").await, |value| value == r#"Some("first")"#)
            })
            .await;
            assert_eq!(value("later").await, r#"Some("second")"#);
            for key in ["deleted", "expired", "due"] {
                assert_eq!(value(key).await, "None", "{key}");
            }

            // Two values and three markers remain, with the reminder of the key that expires later.
            eventually("the due reminder has become a marker", async || {
                when(subjects(&nats).await, |subjects| {
                    (subjects.len(), reminders(subjects)) == (6, 1)
                })
            })
            .await;
        }
    }
}

#[tokio::test]
async fn released_provider_whose_backend_is_an_actor_reaches_its_server() {
    // The port is part of the released record.
    let redis = Redis::start_of(24_223, &["--save", ""]);
    redis.cli(&["SET", "visits", "41"]);

    for release in releases_with("backed") {
        let host = Weft::up(&[], &[], &[], folder(&release, "backed"));
        let reply = host.send("POST", "/query", r#"{"sql":"INCRBY visits 0"}"#).await;
        assert_eq!(reply.json()["rows"], json!([[":41"]]));
    }
}
