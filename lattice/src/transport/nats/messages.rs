//! Messages of apps over NATS: published with a reply subject, received by all or by one of a group.
//!
//! Complements [`Transport`](crate::transport::Transport), which is for hosts: here subjects have wildcards, groups
//! have names, and a sender is notified if there are no subscribers.

use async_nats::{Message, StatusCode};
use bytes::Bytes;
use futures::StreamExt;

use super::NatsTransport;
use crate::subject::Subject;
use crate::transport::TransportError;

/// A received message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NatsMessage {
    /// The subject of the message.
    pub subject: String,
    /// The subject for a reply.
    pub reply: Option<String>,
    /// The payload.
    pub payload: Bytes,
    /// Set instead of a reply: the request had no subscribers.
    pub no_responders: bool,
}

/// A subscription, which ends when this is dropped.
pub struct NatsSubscription(weft_nats_client::Subscriber);

impl NatsTransport {
    /// Publishes `payload` on `subject`. Replies, or that there are no subscribers, arrive on `reply`. Nothing is
    /// queued without a connection.
    ///
    /// # Errors
    /// [`TransportError`]; the message was not sent.
    pub async fn say(
        &self,
        subject: &Subject,
        reply: Option<&Subject>,
        payload: Bytes,
    ) -> Result<(), TransportError> {
        self.check(subject, &payload)?;
        let reply = reply.map(|reply| reply.as_str().to_owned());
        self.send(subject, reply, payload).await
    }

    /// Subscribes to `subject`, which may have wildcards. Each message goes to one member of a `group`. Messages arrive
    /// as soon as this returns, and again when a lost connection is re-established.
    ///
    /// # Errors
    /// [`TransportError`]
    pub async fn listen(
        &self,
        subject: &Subject,
        group: Option<&str>,
    ) -> Result<NatsSubscription, TransportError> {
        self.check(subject, &Bytes::new())?;
        let listening = self.0.sender.client.subscribe(subject.as_str(), group).await;
        let listening = listening.map_err(|_| TransportError::Disconnected)?;
        self.barrier().await?;
        Ok(NatsSubscription(listening))
    }
}

impl NatsSubscription {
    /// The next message; `None` if there will be no more. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<NatsMessage> {
        let Message {
            subject,
            reply,
            payload,
            status,
            ..
        } = self.0.next().await?;
        Some(NatsMessage {
            subject: subject.to_string(),
            reply: reply.map(|reply| reply.to_string()),
            payload,
            no_responders: status == Some(StatusCode::NO_RESPONDERS),
        })
    }

    /// Unsubscribes. Messages that have arrived can still be read.
    pub async fn end(&mut self) {
        // An error means that the connection is permanently closed, so no more messages arrive anyway.
        let _ = self.0.drain().await;
    }
}
