//! Wraps a messaging backend with health checks. Actors use this wrapper.
//!
//! While the backend is down, publishes and requests fail at once. Subscribing is still passed on, because a
//! subscription recovers automatically. Messaging providers are never migrated, so they have no gate. A replaced provider
//! passes the messages of its remaining users to its [`Successor`].

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::messaging::{Guarantee, INBOX, Listen, Subscription};
use weft_capabilities::{Message, Messaging, MessagingError, Scope};

use super::health::{BACKEND_FAILED, BackendError, Health};

/// The provider to which the subscriptions of a replaced provider have switched.
pub(super) type Successor = Arc<OnceLock<Arc<dyn Messaging>>>;

/// A backend with its health.
pub(super) struct Guarded {
    pub(super) broker: Arc<dyn Messaging>,
    pub(super) health: Arc<Health>,
    pub(super) successor: Successor,
}

impl Guarded {
    fn check_circuit(&self) -> Result<(), MessagingError> {
        if self.health.refuses() {
            Err(MessagingError::Unavailable(BACKEND_FAILED.to_owned()))
        } else {
            Ok(())
        }
    }

    fn record_result<T>(&self, result: Result<T, MessagingError>) -> Result<T, MessagingError> {
        self.health.record(&result);
        result.map_err(BackendError::for_guest)
    }
}

impl Messaging for Guarded {
    fn guarantee(&self) -> Guarantee {
        self.successor.get().unwrap_or(&self.broker).guarantee()
    }

    fn publish<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
    ) -> BoxFuture<'a, Result<(), MessagingError>> {
        // A reply must reach the backend on which its request waits.
        let is_reply = message.subject.split('.').next() == Some(INBOX);
        if let Some(successor) = self.successor.get().filter(|_| !is_reply) {
            return successor.publish(scope, message);
        }

        async move {
            self.check_circuit()?;
            // A reply is not stored.
            if !is_reply {
                self.health.check_room().map_err(MessagingError::Unavailable)?;
            }
            self.health.measure(self.broker.publish(scope, message)).await
        }
        .boxed()
    }

    fn request<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Message, MessagingError>> {
        if let Some(successor) = self.successor.get() {
            return successor.request(scope, message, timeout);
        }

        async move {
            self.check_circuit()?;
            self.health.note_use();
            self.record_result(self.broker.request(scope, message, timeout).await)
        }
        .boxed()
    }

    fn subscribe<'a>(
        &'a self,
        scope: &'a Scope,
        listen: Listen,
    ) -> BoxFuture<'a, Result<Subscription, MessagingError>> {
        // A guest subscribes without a group, to collect the replies to a message that the successor will get.
        if let Some(successor) = self.successor.get().filter(|_| listen.group.is_none()) {
            return successor.subscribe(scope, listen);
        }

        async move { self.record_result(self.broker.subscribe(scope, listen).await) }.boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<(), MessagingError>> {
        self.broker.check()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.broker.close()
    }
}
