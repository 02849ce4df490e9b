//! Notifications of changed keys: a [bounded queue](crate::queue) of them, and how each is acknowledged.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, BoxFuture};

use super::KeyValueError;
use crate::queue::{self, Queued, queue};

/// The maximum number of changes in the queue of a watch: enough for a burst, not for a backlog.
pub const CHANGES_LEN_MAX: usize = 1_024;

/// Decides whether this member of a group handles a key, when the backend notifies every member.
pub type Takes = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// The parameters of a watch: the keys to watch, and the group that shares the changes.
#[derive(Clone)]
pub struct Watch {
    /// Only keys with this prefix are watched. Empty for all keys of the bucket.
    pub prefix: String,
    /// Watches with the same keys and group share the changes: each change goes to one of them. A backend that stores
    /// changes does so separately for each combination of group and keys.
    pub group: String,
    /// Called by backends that notify every member of a group: another member handles the keys for which this returns
    /// false.
    pub takes: Takes,
}

impl Watch {
    /// Watches the keys that begin with `prefix`. The watch assumes that it is the only member of `group`.
    pub fn new(prefix: impl Into<String>, group: impl Into<String>) -> Self {
        Self {
            prefix: prefix.into(),
            group: group.into(),
            takes: Arc::new(|_| true),
        }
    }
}

/// The stream of a watch's changes. Dropping the stream ends the watch.
pub type Changes = queue::Receiver<Change>;
/// The backend's end of [`Changes`].
pub type Watcher = queue::Sender<Change>;

/// Creates a queue with room for [`CHANGES_LEN_MAX`] changes, and returns both ends.
pub fn changes() -> (Watcher, Changes) {
    queue(CHANGES_LEN_MAX)
}

/// A key was set or deleted.
///
/// If the backend stores changes, it redelivers a change that is dropped without an acknowledgement after a timeout.
/// The timeout is extended while this value exists.
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value; `None` if the key was deleted.
    pub value: Option<Bytes>,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    settle: Option<Box<dyn Settle>>,
}

/// Acknowledges a change to a backend that stores changes.
pub trait Settle: Send + Sync {
    /// Whether the change is delivered again if this attempt fails.
    fn is_retried_on_failure(&self) -> bool;

    /// Whether the key has changed again, if another member of the group can get that later change first.
    fn is_outdated(&self) -> BoxFuture<'_, bool> {
        future::ready(false).boxed()
    }

    /// Acknowledges the change.
    fn ack(self: Box<Self>) -> BoxFuture<'static, Result<(), KeyValueError>>;

    /// Reports a failure: the change is to be redelivered after `delay`, up to the last attempt.
    fn nak(self: Box<Self>, delay: Duration) -> BoxFuture<'static, Result<(), KeyValueError>>;
}

impl Change {
    /// A change that is delivered once, whether it is handled or not.
    pub fn once(key: impl Into<String>, value: Option<Bytes>) -> Self {
        Self {
            key: key.into(),
            value,
            attempt: 1,
            settle: None,
        }
    }

    /// A change that is delivered again until it is acknowledged.
    pub fn kept(key: String, value: Option<Bytes>, attempt: u32, settle: impl Settle + 'static) -> Self {
        Self {
            key,
            value,
            attempt,
            settle: Some(Box::new(settle)),
        }
    }

    /// Whether the change is delivered again if this attempt fails.
    pub fn is_retried_on_failure(&self) -> bool {
        self.settle
            .as_ref()
            .is_some_and(|settle| settle.is_retried_on_failure())
    }

    /// Whether the change must be skipped, because another host may have handled a later change of its key.
    pub async fn is_outdated(&self) -> bool {
        match &self.settle {
            Some(settle) => settle.is_outdated().await,
            None => false,
        }
    }

    /// Acknowledges the change.
    ///
    /// # Errors
    /// The acknowledgement was lost, and the backend may redeliver the change.
    pub fn ack(self) -> BoxFuture<'static, Result<(), KeyValueError>> {
        match self.settle {
            Some(settle) => settle.ack(),
            None => future::ok(()).boxed(),
        }
    }

    /// Reports a failure. Backends that store changes redeliver this one after `delay`, up to their last attempt. With
    /// other backends, the change is lost.
    ///
    /// # Errors
    /// The report was lost, and the backend may redeliver the change earlier or later.
    pub fn nak(self, delay: Duration) -> BoxFuture<'static, Result<(), KeyValueError>> {
        match self.settle {
            Some(settle) => settle.nak(delay),
            None => future::ok(()).boxed(),
        }
    }
}

impl Queued for Change {
    fn weight(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    fn merge_key(&self) -> Option<&str> {
        Some(&self.key)
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.value.is_some() { "set" } else { "delete" };
        write!(f, "Change({what} {}, attempt {})", self.key, self.attempt)
    }
}
