//! Wraps a messaging backend with health checks. Actors use this wrapper.
//!
//! While the backend is down, publishes and requests fail at once. Subscribing is still passed on, because a
//! subscription recovers automatically. Messaging providers are never migrated, so they have no gate.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::messaging::{Guarantee, INBOX, Listen, Subscription};
use weft_capabilities::{Message, Messaging, MessagingError, Scope};

use super::health::{BACKEND_FAILED, BackendError, Health};

/// A backend with its health.
pub(super) struct Guarded {
    pub(super) broker: Arc<dyn Messaging>,
    pub(super) health: Arc<Health>,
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
        self.broker.guarantee()
    }

    fn publish<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
    ) -> BoxFuture<'a, Result<(), MessagingError>> {
        async move {
            self.check_circuit()?;
            // A reply is not stored.
            if message.subject.split('.').next() != Some(INBOX) {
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
        async move { self.record_result(self.broker.subscribe(scope, listen).await) }.boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<(), MessagingError>> {
        self.broker.check()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.broker.close()
    }
}
