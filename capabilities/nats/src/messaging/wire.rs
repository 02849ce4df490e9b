//! Converts between Weft's messages and NATS messages.

use std::str::FromStr as _;

use async_nats::{HeaderMap, HeaderName, HeaderValue};
use weft_capabilities::{Message, MessagingError, Scope};

use crate::error::{Reason, RequestError};
use crate::jetstream::Failure;

/// The prefixes of headers that NATS or Weft interprets. A guest must not be able to delete a stream's messages, or to
/// make the server discard another app's messages as duplicates.
const RESERVED: [&str; 2] = ["nats-", "weft-"];

pub(super) fn is_reserved(name: &str) -> bool {
    RESERVED.iter().any(|reserved| {
        let start = name.get(..reserved.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(reserved))
    })
}

/// The headers of a checked message, without reserved ones.
pub(super) fn headers(message: &Message) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in &message.headers {
        if is_reserved(name) {
            continue;
        }
        if let (Ok(name), Ok(value)) = (HeaderName::from_str(name), HeaderValue::from_str(value)) {
            headers.append(name, value);
        }
    }
    (!headers.is_empty()).then_some(headers)
}

/// The NATS subject for the answer.
pub(super) fn reply(scope: &Scope, message: &Message) -> Result<Option<String>, MessagingError> {
    let reply_to = message.reply_to.as_ref();
    reply_to.map(|reply_to| scope.subject(reply_to)).transpose()
}

/// Converts a received message. `None` if its subject is not of this scope.
pub(super) fn read(scope: &Scope, message: async_nats::Message) -> Option<Message> {
    let reply_to = message.reply.as_deref().and_then(|reply| scope.strip(reply));
    Some(Message {
        subject: scope.strip(&message.subject)?.into_owned(),
        body: message.payload,
        reply_to: reply_to.map(std::borrow::Cow::into_owned),
        headers: message.headers.as_ref().map(listed).unwrap_or_default(),
    })
}

fn listed(headers: &HeaderMap) -> Vec<(String, String)> {
    let all = headers
        .iter()
        .flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
    all.filter(|(name, _)| !is_reserved(name.as_ref()))
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

/// Converts a failure for the caller. `subject` is the caller's own name for it.
pub(super) fn error(failure: Failure, subject: &str) -> MessagingError {
    let subject = || subject.to_owned();
    match failure {
        Failure::RequestError(unanswered) => match unanswered {
            RequestError::Closed => MessagingError::Closed,
            RequestError::Denied | RequestError::Not(Reason::Denied) => {
                MessagingError::Denied { subject: subject() }
            }
            RequestError::NoResponders => MessagingError::NoResponders { subject: subject() },
            RequestError::TooLarge { len, len_max } => MessagingError::TooLarge {
                what: "message for this server",
                len,
                len_max,
            },
            other => MessagingError::Unavailable(other.text()),
        },
        Failure::Full { .. } => MessagingError::Overloaded,
        Failure::Refused(refusal) if refusal.code >= 500 => MessagingError::Unavailable(refusal.to_string()),
        other => MessagingError::Backend(Box::new(other)),
    }
}
