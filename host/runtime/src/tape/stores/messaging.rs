//! Records the messages that an invocation sends, and their replies.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use weft_capabilities::messaging::{Guarantee, Subscription};
use weft_capabilities::{Listen, Message, Messaging, MessagingError, Scope};
use weft_values::recording::json::With;

use super::{Taped, through};
use crate::tape::http::is_of_trace;
use crate::tape::{Effect, Exchange, current};

type Answer<'a, T> = BoxFuture<'a, Result<T, MessagingError>>;

impl Taped<Arc<dyn Messaging>> {
    fn sending(&self, name: &'static str, message: &Message) -> Option<Exchange> {
        let Message {
            subject,
            body,
            reply_to,
            headers,
        } = message;
        let headers = With(|out| out.list(headers.iter().filter(|(name, _)| !is_of_trace(name))));
        self.exchange(
            name,
            Effect::Writes,
            &[
                ("subject", subject),
                ("body", body),
                ("reply_to", reply_to),
                ("headers", &headers),
            ],
        )
    }
}

impl Messaging for Taped<Arc<dyn Messaging>> {
    fn guarantee(&self) -> Guarantee {
        self.inner.guarantee()
    }

    fn publish<'a>(&'a self, scope: &'a Scope, message: Message) -> Answer<'a, ()> {
        through(
            self.sending("messaging.publish", &message),
            self.inner.publish(scope, message),
        )
    }

    fn request<'a>(&'a self, scope: &'a Scope, message: Message, timeout: Duration) -> Answer<'a, Message> {
        through(
            self.sending("messaging.request", &message),
            self.inner.request(scope, message, timeout),
        )
    }

    fn subscribe<'a>(&'a self, scope: &'a Scope, listen: Listen) -> Answer<'a, Subscription> {
        current().map(|tape| {
            tape.allows_unrecorded("it waits for several replies to one message, which are not recorded")
        });
        self.inner.subscribe(scope, listen)
    }

    fn check(&self) -> Answer<'_, ()> {
        self.inner.check()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }
}
