//! The groups of a backend that stores messages, which outlive their subscriptions.

use futures::future::BoxFuture;

use super::{Delivery, Listen, Message, MessagingError, Scope};

/// The end of a backend's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// Identifies the place where the messages are stored, whichever provider reaches it.
    pub store: String,
    /// The position of the last message. Later messages have higher positions.
    pub last: u64,
}

/// The state of a group on its backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupState {
    /// Whether a member is waiting for messages.
    pub has_members: bool,
    /// Whether a delivered message is neither acknowledged nor dead yet.
    pub has_unsettled: bool,
    /// The position up to which all of the group's messages have been delivered.
    pub delivered: u64,
}

/// A message that was taken from a group.
#[derive(Debug)]
pub struct Leftover {
    /// The position of the message.
    pub position: u64,
    /// Whether the message was published for this group only.
    pub is_only_for_group: bool,
    /// The message. Reporting a failure makes it a dead letter at once. That fails as [`MessagingError::Overloaded`] instead of
    /// pushing other dead letters out.
    pub delivery: Delivery,
}

/// Manages groups without being one of their members.
pub trait StoredGroups: Send + Sync {
    /// The end of the stored messages, or `None` if the place for them does not exist.
    fn position(&self) -> BoxFuture<'_, Result<Option<Position>, MessagingError>>;

    /// Makes the backend store the messages of `scope`.
    fn claim<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<(), MessagingError>>;

    /// Creates a group unless it exists. The backend stores all later messages for it.
    fn create<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
    ) -> BoxFuture<'a, Result<(), MessagingError>>;

    /// Stores `message` for one existing group only. The backend may drop a repeated message with the same `id`.
    fn publish_to<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
        message: Message,
        id: &'a str,
    ) -> BoxFuture<'a, Result<(), MessagingError>>;

    /// The state of a group, or `None` if the group does not exist.
    fn state<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
    ) -> BoxFuture<'a, Result<Option<GroupState>, MessagingError>>;

    /// Records on a group whether `lattice` uses it. Returns the other lattices that use the group, or `None` if the group does
    /// not exist. A record expires, so a user repeats this call every few minutes.
    fn record_use<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
        lattice: &'a str,
        is_used: bool,
    ) -> BoxFuture<'a, Result<Option<Vec<String>>, MessagingError>>;

    /// Takes some of the messages that are waiting for a group now.
    fn take<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
    ) -> BoxFuture<'a, Result<Vec<Leftover>, MessagingError>>;

    /// Deletes a group and its waiting messages. Its dead letters stay.
    fn delete<'a>(
        &'a self,
        scope: &'a Scope,
        listen: &'a Listen,
    ) -> BoxFuture<'a, Result<(), MessagingError>>;

    /// Deletes a dead letter of a group.
    fn delete_dead_letter<'a>(
        &'a self,
        listen: &'a Listen,
        id: u64,
    ) -> BoxFuture<'a, Result<(), MessagingError>>;
}
