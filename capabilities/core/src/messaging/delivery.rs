//! Delivery of messages to subscribers: a [bounded queue](crate::queue) of messages, and how each is acknowledged.

use std::fmt;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};

use super::{Message, MessagingError};
use crate::queue::{self, Queued, queue};

/// The stream of a subscription's messages. Dropping the stream ends the subscription.
pub type Subscription = queue::Receiver<Delivery>;
/// The backend's end of a [`Subscription`].
pub type Subscriber = queue::Sender<Delivery>;
/// Why a message was not queued.
pub type Refused = queue::Refused<Delivery>;

/// Creates a queue with room for `queue_len` messages (at least one), and returns both ends.
pub fn subscription(queue_len: usize) -> (Subscriber, Subscription) {
    queue(queue_len)
}

/// A delivered message.
///
/// If the backend stores messages, it redelivers a message that is dropped without an acknowledgement after a timeout.
/// The timeout is extended while this value exists.
pub struct Delivery {
    /// The message, with subjects relative to the subscriber's scope.
    pub message: Message,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    settle: Option<Box<dyn Settle>>,
}

/// Acknowledges a message to a backend that stores messages.
pub trait Settle: Send + Sync {
    /// Acknowledges the message.
    fn ack(self: Box<Self>) -> BoxFuture<'static, Result<(), MessagingError>>;

    /// Reports a failure: the message is to be redelivered after `delay`, or to become a dead letter after its last
    /// attempt.
    fn nak(
        self: Box<Self>,
        delay: Duration,
        reason: String,
    ) -> BoxFuture<'static, Result<(), MessagingError>>;
}

impl Delivery {
    /// A message that is delivered once, whether it is handled or not.
    pub fn once(message: Message) -> Self {
        Self {
            message,
            attempt: 1,
            settle: None,
        }
    }

    /// A message that is delivered again until it is acknowledged.
    pub fn kept(message: Message, attempt: u32, settle: impl Settle + 'static) -> Self {
        Self {
            message,
            attempt,
            settle: Some(Box::new(settle)),
        }
    }

    /// Acknowledges the message.
    ///
    /// # Errors
    /// The acknowledgement was lost, and the backend may redeliver the message.
    pub fn ack(self) -> BoxFuture<'static, Result<(), MessagingError>> {
        match self.settle {
            Some(settle) => settle.ack(),
            None => future::ok(()).boxed(),
        }
    }

    /// Reports a failure. Backends that store messages redeliver this one after `delay`, or make it a dead letter after
    /// its last attempt. With other backends, the message is lost.
    ///
    /// # Errors
    /// The report was lost, and the backend may redeliver the message earlier or later.
    pub fn nak(
        self,
        delay: Duration,
        reason: impl Into<String>,
    ) -> BoxFuture<'static, Result<(), MessagingError>> {
        match self.settle {
            Some(settle) => settle.nak(delay, reason.into()),
            None => future::ok(()).boxed(),
        }
    }
}

impl Queued for Delivery {
    fn weight(&self) -> usize {
        let Message {
            subject,
            body,
            headers,
            ..
        } = &self.message;
        let headers = headers.iter().map(|(name, value)| name.len() + value.len());
        size_of::<Self>() + subject.len() + body.len() + headers.sum::<usize>()
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message, attempt, .. } = self;
        write!(f, "Delivery({}, attempt {attempt})", message.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messaging::BODY_LEN_MAX;
    use crate::queue::QUEUE_BYTES_MAX;

    #[tokio::test]
    async fn subscription_queue_is_limited_in_messages_and_bytes() {
        let (subscriber, mut subscription) = subscription(2);
        for _ in 0..3 {
            assert!(subscriber.offer(Delivery::once(Message::new("a", "b"))));
        }
        assert_eq!(subscription.dropped(), 1);
        drop(subscriber);
        assert!(subscription.next().await.is_some() && subscription.next().await.is_some());
        assert!(subscription.next().await.is_none());

        let (subscriber, mut subscription) = super::subscription(1_000);
        let largest = || Delivery::once(Message::new("a", vec![0; BODY_LEN_MAX]));
        while subscription.dropped() == 0 {
            assert!(subscriber.offer(largest()));
        }
        assert!(subscription.next().await.is_some());
        subscriber.try_send(largest()).unwrap();
        assert!(matches!(subscriber.try_send(largest()), Err(Refused::Full(_))));
        drop(subscription);
        assert!(!subscriber.offer(largest()));
    }

    #[tokio::test]
    async fn sender_waiting_for_queue_space_does_not_exceed_the_byte_limit() {
        let (subscriber, mut subscription) = subscription(1_000);
        let largest = || Delivery::once(Message::new("a", vec![0; BODY_LEN_MAX]));
        let mut sent = 0;
        while subscriber.send(largest()).now_or_never().is_some() {
            sent += 1;
        }
        assert_eq!(sent, QUEUE_BYTES_MAX / largest().weight());
        let mut waiting = Box::pin(subscriber.send(largest()));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(subscription.next().await.is_some());
        assert!(waiting.await, "it has room now");
        let mut waiting = Box::pin(subscriber.send(largest()));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(subscription);
        assert!(!waiting.await, "nobody takes it any more");
    }
}
