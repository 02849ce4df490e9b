//! Records the messages that an invocation sends, and their replies.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value as Json;
use weft_capabilities::messaging::{Guarantee, SubjectFault, Subscription};
use weft_capabilities::{Listen, Message, Messaging, MessagingError, Scope};

use super::{Taped, through};
use crate::tape::http::is_of_trace;
use crate::tape::json::{Fields, Out, Put, Take, With, convert, enums, structs};
use crate::tape::{Effect, Exchange, current};

structs!(Message {
    subject,
    body,
    reply_to,
    headers
});
enums! {
    SubjectFault { EmptyToken, TooLong, BadCharacter, BadWildcard };
    MessagingError {
        BadSubject { subject, fault }, BadGroup { group }, BadHeader { name }, Denied { subject }, TooLarge { what, len, len_max },
        NoResponders { subject }, Timeout { subject }, Overloaded, Closed, Unavailable(message), Backend(source)
    };
}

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
