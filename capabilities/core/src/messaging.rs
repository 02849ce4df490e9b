//! Messaging on subjects, to all subscribers or to one member of a group.
//!
//! This module defines the trait, its limits and its errors. [`subject`] defines the grammar and the scopes of
//! subjects, [`delivery`] carries messages from a backend to its subscribers, and [`memory`] is the in-process backend.

pub(crate) mod delivery;
mod groups;
pub mod memory;
pub mod subject;

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
pub use delivery::{Delivery, Refused, Settle, Subscriber, Subscription, subscription};
use futures::future::BoxFuture;
pub use groups::{GroupState, Leftover, Position, StoredGroups};
pub use memory::MemoryMessaging;
pub use subject::{INBOX, Scope, SubjectFault, matches};

/// The longest body, in bytes: with headers and subjects a message stays below a megabyte, the default limit of NATS.
pub const BODY_LEN_MAX: usize = 960 << 10;
/// The maximum number of headers of one message.
pub const HEADERS_LEN_MAX: usize = 64;
/// The maximum number of bytes of all header names and values of one message.
pub(crate) const HEADERS_BYTES_MAX: usize = 16 << 10;
/// The longest name of a group, in bytes.
pub const GROUP_LEN_MAX: usize = 255;
/// The default length of a subscription's queue: enough for a burst, not for a backlog.
pub(crate) const QUEUE_LEN_DEFAULT: usize = 256;

/// A message on a subject.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// The subject: tokens separated by dots, without wildcards, as in `orders.created`.
    pub subject: String,
    /// The payload, at most [`BODY_LEN_MAX`] bytes.
    pub body: Bytes,
    /// The subject for a reply, if one is expected.
    pub reply_to: Option<String>,
    /// The headers' names and values, in order. A name may be repeated. A message is limited to [`HEADERS_LEN_MAX`]
    /// headers and [`HEADERS_BYTES_MAX`] bytes of headers in total.
    pub headers: Vec<(String, String)>,
}

impl Message {
    /// Creates a message without headers that expects no reply.
    pub fn new(subject: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self {
            subject: subject.into(),
            body: body.into(),
            ..Self::default()
        }
    }

    /// The value of the first header called `name`, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self
            .headers
            .iter()
            .find(|(held, _)| held.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Checks the limits of body and headers. A [`Scope`] checks the subjects.
    ///
    /// # Errors
    /// [`MessagingError::TooLarge`] or [`MessagingError::BadHeader`].
    pub fn check(&self) -> Result<(), MessagingError> {
        let bytes = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        at_most("body", self.body.len(), BODY_LEN_MAX)?;
        at_most("number of headers", self.headers.len(), HEADERS_LEN_MAX)?;
        at_most("size of all headers", bytes, HEADERS_BYTES_MAX)?;
        match self.headers.iter().find(|(name, value)| !is_header(name, value)) {
            Some((name, _)) => Err(MessagingError::BadHeader { name: name.clone() }),
            None => Ok(()),
        }
    }
}

/// As in HTTP and NATS, a name is a token (RFC 9110), and a value has no line breaks.
fn is_header(name: &str, value: &str) -> bool {
    let is_token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    !name.is_empty() && name.bytes().all(is_token) && !value.chars().any(char::is_control)
}

pub(crate) fn at_most(what: &'static str, len: usize, len_max: usize) -> Result<(), MessagingError> {
    if len > len_max {
        return Err(MessagingError::TooLarge { what, len, len_max });
    }
    Ok(())
}

/// The parameters of a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    /// The subjects to subscribe to. The token `*` matches any one token, and `>` at the end one or more.
    pub pattern: String,
    /// One member of each group gets each message. A subscriber without a group gets all.
    ///
    /// A backend that stores messages keeps one position per scope, pattern and group.
    pub group: Option<String>,
    /// The length of the subscription's queue (at least one message).
    pub queue_len: usize,
    /// Whether the group gets a message only when the previous message is settled. Only a backend with [`StoredGroups`] does that.
    pub is_ordered: bool,
}

impl Listen {
    /// Subscribes to `pattern` without a group, with a queue of [`QUEUE_LEN_DEFAULT`].
    pub fn to(pattern: impl Into<String>) -> Self {
        Self {
            pattern: pattern.into(),
            group: None,
            queue_len: QUEUE_LEN_DEFAULT,
            is_ordered: false,
        }
    }

    /// Subscribes as a member of `group`.
    #[must_use]
    pub fn in_group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Sets the length of the queue, for tests.
    #[cfg(any(test, feature = "test-util"))]
    #[must_use]
    pub(crate) fn with_queue(mut self, queue_len: usize) -> Self {
        self.queue_len = queue_len;
        self
    }

    /// Checks the name of the group: letters, digits, `-` and `_`. A [`Scope`] checks the pattern.
    ///
    /// # Errors
    /// [`MessagingError::BadGroup`].
    pub fn check_group(&self) -> Result<(), MessagingError> {
        let fits = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        match &self.group {
            Some(group) if !(1..=GROUP_LEN_MAX).contains(&group.len()) || !group.bytes().all(fits) => {
                Err(MessagingError::BadGroup { group: group.clone() })
            }
            _ => Ok(()),
        }
    }
}

/// A backend's delivery guarantee for a message that is published while there are subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// The message is delivered once or not at all. It is lost if a queue is full or a connection fails.
    AtMostOnce,
    /// The message is delivered until a subscriber of each group has acknowledged it, or the backend's limit is
    /// reached.
    AtLeastOnce,
}

/// A message that a group failed to handle in every delivery attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The dead letter's number within the backend. Later dead letters have higher numbers.
    pub id: u64,
    /// When the backend gave up on the message, in RFC 3339 format.
    pub at: String,
    /// How many times the message was delivered.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub reason: String,
    /// The message.
    pub message: Message,
}

/// The dead letters of a backend, each of which belongs to the group of one subscription.
pub trait DeadLetters: Send + Sync {
    /// Returns the subscription's first dead letter whose id is at least `from`.
    fn next<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
        from: u64,
    ) -> BoxFuture<'a, Result<Option<DeadLetter>, MessagingError>>;

    /// Redelivers a dead letter to its group only, with a fresh count of attempts, and then deletes the dead letter.
    /// Returns `false` if the subscription has no dead letter with this id.
    fn retry<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
        id: u64,
    ) -> BoxFuture<'a, Result<bool, MessagingError>>;
}

/// A messaging backend.
///
/// Every operation may be called from any number of tasks at once. A subscriber gets the messages of one publisher in
/// the order in which they were published, unless they are redelivered. Subjects that begin with [`INBOX`] are for
/// replies: the handler of a request publishes the reply on its `reply_to`.
pub trait Messaging: Send + Sync + 'static {
    /// The delivery guarantee of this backend.
    fn guarantee(&self) -> Guarantee;

    /// Publishes `message`, even if there are no subscribers. Returns when the message has been handed to the broker
    /// or, with [`Guarantee::AtLeastOnce`], stored.
    fn publish<'a>(&'a self, scope: &'a Scope, message: Message)
    -> BoxFuture<'a, Result<(), MessagingError>>;

    /// Publishes `message` and returns the first reply, after at most `timeout`. The message's `reply_to` is ignored:
    /// the backend creates one in the same scope as the subject.
    ///
    /// Without subscribers, fails at once with [`MessagingError::NoResponders`] if the backend detects that.
    fn request<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Message, MessagingError>>;

    /// Subscribes. Messages published afterwards are delivered. The subscription survives outages of the backend.
    fn subscribe<'a>(
        &'a self,
        scope: &'a Scope,
        listen: Listen,
    ) -> BoxFuture<'a, Result<Subscription, MessagingError>>;

    /// Checks whether the backend would accept a message, without sending one. Fails like any other operation, but
    /// never with [`MessagingError::NoResponders`], since subscribers don't matter here.
    fn check(&self) -> BoxFuture<'_, Result<(), MessagingError>>;

    /// Returns the backend's dead letters, if it stores any.
    fn dead_letters(&self) -> Option<&dyn DeadLetters> {
        None
    }

    /// Returns the backend's groups, if it stores them.
    fn stored_groups(&self) -> Option<&dyn StoredGroups> {
        None
    }

    /// Returns how full the backend is; `None` if it does not know or does not respond.
    fn usage(&self) -> BoxFuture<'_, Option<crate::Usage>> {
        Box::pin(async { None })
    }

    /// Refuses new operations, and ends pending requests and all subscriptions. Calling it again is safe.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// Why a messaging operation failed.
#[derive(Debug, thiserror::Error)]
pub enum MessagingError {
    /// A subject or pattern is invalid.
    #[error("`{subject}` {fault}")]
    BadSubject {
        /// The subject or pattern.
        subject: String,
        /// The reason why the subject or pattern is invalid.
        fault: SubjectFault,
    },
    /// The name of a group is invalid.
    #[error("`{group}` is not a valid group: expected 1 to {GROUP_LEN_MAX} letters, digits, `-` or `_`")]
    BadGroup {
        /// The name.
        group: String,
    },
    /// The name or the value of a header is invalid.
    #[error("invalid header `{name}`: expected a token as its name, and no control characters in its value")]
    BadHeader {
        /// The header's name.
        name: String,
    },
    /// The caller lacks permission for the operation.
    #[error("access to `{subject}` is denied")]
    Denied {
        /// The subject.
        subject: String,
    },
    /// A size or a count exceeds its limit.
    #[error("the {what} is too large: {len}, at most {len_max}")]
    TooLarge {
        /// The item that is too large.
        what: &'static str,
        /// The actual size.
        len: usize,
        /// The maximum size.
        len_max: usize,
    },
    /// There are no subscribers, so there will be no reply.
    #[error("nobody listens on `{subject}`")]
    NoResponders {
        /// The subject.
        subject: String,
    },
    /// No reply arrived in time. A subscriber may have handled the request.
    #[error("no answer on `{subject}` in time")]
    Timeout {
        /// The subject.
        subject: String,
    },
    /// A queue stayed full. Retry later.
    #[error("messaging is overloaded: its queue stayed full; try again later")]
    Overloaded,
    /// The backend was closed.
    #[error("messaging is closed")]
    Closed,
    /// The backend can't be reached, or gave up. The message may have been handed over.
    #[error("messaging is unavailable: {0}")]
    Unavailable(String),
    /// The backend failed. The message may have been handed over.
    #[error("messaging failed")]
    Backend(#[source] Box<dyn Error + Send + Sync>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_header_names_ignore_case_and_values_have_no_line_breaks() {
        let mut message = Message::new("a", "b");
        message.headers = vec![("Traceparent".to_owned(), "00-1".to_owned())];
        assert_eq!(message.header("traceparent"), Some("00-1"));
        message.check().unwrap();
        for (name, value) in [
            ("", "v"),
            ("a b", "v"),
            ("a:", "v"),
            ("a", "v\r\nb: c"),
            ("ä", "v"),
        ] {
            message.headers = vec![(name.to_owned(), value.to_owned())];
            assert!(
                matches!(message.check(), Err(MessagingError::BadHeader { .. })),
                "{name:?}: {value:?}"
            );
        }
    }

    #[test]
    fn message_over_a_size_limit_is_refused() {
        let header = |len| ("h".to_owned(), "v".repeat(len));
        for message in [
            Message::new("a", vec![0; BODY_LEN_MAX + 1]),
            Message {
                headers: vec![header(1); HEADERS_LEN_MAX + 1],
                ..Message::new("a", "")
            },
            Message {
                headers: vec![header(HEADERS_BYTES_MAX)],
                ..Message::new("a", "")
            },
        ] {
            assert!(matches!(message.check(), Err(MessagingError::TooLarge { .. })));
        }
        for group in ["", "a.b", "a b", "*", ">"] {
            assert!(
                Listen::to("a").in_group(group).check_group().is_err(),
                "{group:?}"
            );
        }
    }
}
