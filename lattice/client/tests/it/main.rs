//! Tests against real servers.
#![cfg(test)]

mod failover;
mod login;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use async_nats::Event;
use async_nats::message::OutboundMessage;
use futures::StreamExt as _;
use weft_nats_client::{Auth, Client, Settings, Tls, Unsent};

/// The longest wait for an expected state.
const LONG: Duration = Duration::from_secs(60);

fn settings(url: &str) -> Settings {
    Settings {
        servers: vec![url.parse().unwrap()],
        current: None,
        announced: Vec::new(),
        auth: Auth::None,
        tls: Tls::default(),
        inbox: "_INBOX".to_owned(),
        may_publish_to_inbox: true,
        options: Arc::new(|options, _| options),
    }
}

/// A client, and how often it has lost its connection.
async fn connect(settings: Settings) -> (Client, Arc<AtomicU32>) {
    let losses = Arc::<AtomicU32>::default();
    let counted = losses.clone();
    let on_event = move |event: &Event| {
        counted.fetch_add((*event == Event::Disconnected).into(), Relaxed);
    };
    (Client::connect(settings, on_event).await.unwrap(), losses)
}

async fn publish(client: &Client, subject: &str, payload: impl Into<Vec<u8>>) -> Result<(), Unsent> {
    let message = OutboundMessage {
        subject: subject.into(),
        payload: payload.into().into(),
        reply: None,
        headers: None,
    };
    client.current().publish(message).await
}

/// Waits until what `from` publishes reaches `to`, and so all subscriptions that `to` has made before.
async fn until_reached(from: &Client, to: &Client) {
    let mut probes = to.subscribe("probe", None).await.unwrap();
    let reached = async {
        while tokio::time::timeout(Duration::from_millis(20), probes.next())
            .await
            .is_err()
        {
            publish(from, "probe", "").await.unwrap();
        }
    };
    tokio::time::timeout(LONG, reached).await.unwrap();
}
