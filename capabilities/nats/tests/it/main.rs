//! Tests against real servers.
#![cfg(test)]

mod accounts;
mod blob_store;
mod deletes;
mod expiries;
mod health;
mod key_value;
mod leaf;
mod login;
mod messaging;
mod streams;

use std::time::Duration;

use weft_capabilities::{Bucket, KeyValueError};
use weft_nats::{BucketOptions, NatsKeyValue, NatsOptions};
use weft_servers::Nats;

/// The longest wait for an expected state.
const LONG: Duration = Duration::from_secs(60);

fn open(options: &NatsOptions) -> NatsKeyValue {
    NatsKeyValue::open(options, BucketOptions::default()).unwrap()
}

fn open_at(url: impl Into<String>) -> NatsKeyValue {
    open(&NatsOptions::new(url))
}

fn bucket() -> Bucket {
    Bucket::scoped("default", "shop", "items")
}

async fn bare(server: &Nats) -> async_nats::Client {
    async_nats::connect(server.url()).await.unwrap()
}

/// Sends a request to the JetStream API.
async fn ask(client: &async_nats::Client, subject: &str, question: serde_json::Value) -> serde_json::Value {
    let answer = client.request(format!("$JS.API.{subject}"), question.to_string().into());
    serde_json::from_slice(&answer.await.unwrap().payload).unwrap()
}

/// Retries while the store is unavailable. Any other error fails the test.
async fn retry_while_unavailable<T>(mut attempt: impl AsyncFnMut() -> Result<T, KeyValueError>) -> T {
    let tries = async {
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(KeyValueError::Unavailable(_)) => tokio::time::sleep(Duration::from_millis(5)).await,
                Err(error) => panic!("{error:?}"),
            }
        }
    };
    tokio::time::timeout(LONG, tries)
        .await
        .expect("the store stays unavailable")
}
