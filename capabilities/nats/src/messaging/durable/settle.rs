//! Settles a delivery: acknowledges it, returns it, or makes it a dead letter.

use std::sync::Arc;
use std::time::Duration;

use async_nats::Message;
use futures::FutureExt;
use futures::future::BoxFuture;
use weft_capabilities::MessagingError;
use weft_capabilities::messaging::Settle;

use super::super::{Broker, wire};
use super::dead::{ATTEMPTS, CONSUMER, REASON};
use super::{DEAD, StreamOptions};
use crate::deliveries::{AckHandle, UnsettledDeliveries};
use crate::jetstream;

/// Bytes of the reason in a dead letter.
const REASON_LEN_MAX: usize = 1_024;

/// A delivery that is not settled yet. If it is dropped, it is redelivered after its timeout.
pub(super) struct PendingDelivery {
    broker: Arc<Broker>,
    options: Arc<StreamOptions>,
    consumer: Arc<str>,
    unsettled: UnsettledDeliveries,
    ack: AckHandle<()>,
    /// The message as the stream has it.
    message: Message,
}

impl PendingDelivery {
    /// Tracks a message from a consumer. `None` if it is from elsewhere.
    pub(super) fn of(
        broker: &Arc<Broker>,
        options: &Arc<StreamOptions>,
        consumer: &Arc<str>,
        unsettled: &UnsettledDeliveries,
        message: &Message,
    ) -> Option<Self> {
        let ack = AckHandle::of(&broker.link, message)?;
        unsettled.add(&ack.subject);
        Some(Self {
            broker: broker.clone(),
            options: options.clone(),
            consumer: consumer.clone(),
            unsettled: unsettled.clone(),
            ack,
            message: message.clone(),
        })
    }

    /// The number of this attempt, from 1.
    pub(super) fn attempt(&self) -> u32 {
        self.ack.delivered.attempt
    }

    /// Whether the message is a dead letter that is being retried for another group. Every group on its subject
    /// receives it.
    pub(super) fn is_for_another_group(&self) -> bool {
        let only = self
            .message
            .headers
            .as_ref()
            .and_then(|headers| headers.get(CONSUMER));
        only.is_some_and(|only| only.as_str() != &*self.consumer)
    }

    /// Returns it to the server, for any member of the group.
    pub(super) async fn release(self) {
        // If this fails, it is redelivered after its timeout.
        drop(self.send_ack_confirmed("-NAK").await);
    }

    /// Adds it to the dead letters, and then removes it from the stream.
    pub(super) async fn move_to_dead_letters(&self, reason: &str) -> Result<(), MessagingError> {
        let mut headers = self.message.headers.clone().unwrap_or_default();
        let reason: String = reason.chars().filter(|c| !c.is_control()).collect();
        headers.insert(REASON, &reason[..reason.floor_char_boundary(REASON_LEN_MAX)]);
        headers.insert(ATTEMPTS, self.attempt().to_string());
        headers.insert(CONSUMER, &*self.consumer);
        let subject = format!("{DEAD}.{}", self.message.subject);
        tracing::warn!(
            subject = %self.message.subject,
            consumer = %self.consumer,
            attempts = self.attempt(),
            returned = reason,
            "a message was moved to the dead letters"
        );
        let buried = async {
            let (connection, ()) = self.broker.link.connection().await?;
            jetstream::publish(&connection, subject, Some(headers), self.message.payload.clone()).await
        };
        let buried = self.broker.link.within(self.broker.link.deadline(), buried).await;
        buried.map_err(|failure| wire::error(failure, &self.message.subject))?;
        self.send_ack_confirmed("+TERM").await
    }

    /// Sends an acknowledgement, and waits until the server has confirmed it.
    async fn send_ack_confirmed(&self, word: &'static str) -> Result<(), MessagingError> {
        let confirmed = self.ack.send_confirmed(word).await;
        confirmed.map_err(|failure| wire::error(failure, &self.message.subject))
    }
}

impl Drop for PendingDelivery {
    fn drop(&mut self) {
        self.unsettled.remove(&self.ack.subject);
    }
}

impl Settle for PendingDelivery {
    fn ack(self: Box<Self>) -> BoxFuture<'static, Result<(), MessagingError>> {
        async move { self.send_ack_confirmed("+ACK").await }.boxed()
    }

    fn nak(
        self: Box<Self>,
        delay: Duration,
        reason: String,
    ) -> BoxFuture<'static, Result<(), MessagingError>> {
        async move {
            if self.attempt() >= self.options.deliveries_max {
                return self.move_to_dead_letters(&reason).await;
            }
            if delay.is_zero() {
                return self.send_ack_confirmed("-NAK").await;
            }
            self.unsettled.refuse(&self.ack.subject, delay);
            Ok(())
        }
        .boxed()
    }
}
