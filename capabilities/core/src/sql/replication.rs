//! A host's view of the servers of a database: where its primary is, and whether a standby can serve reads.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// The age of the oldest data that a standby may serve.
pub const LAG_MAX: Duration = Duration::from_secs(5);

/// The servers of one database, as this host sees them.
pub trait Replication: Send + Sync {
    /// Sets the region of this host, and the region that the manifest declares for the primary.
    fn set_regions(&self, own: &str, declared: Option<&str>);

    /// The identity of the database, if the provider's own address leads to the primary. Its standbys have the same identity.
    fn database(&self) -> Option<String>;

    /// The timeline of the server that gets the writes, if there is one.
    fn timeline(&self) -> Option<Timeline>;

    /// Sets the identity that a promoted standby must have while the provider's own address has never answered.
    fn expect_database(&self, database: Option<&str>);

    /// The region of the primary. After a failover, that is the region of the promoted standby.
    fn primary_region(&self) -> Option<Arc<str>>;

    /// The region of the standby that serves as the primary, if the provider's own address does not lead to that server.
    fn promoted_standby(&self) -> Option<Arc<str>>;

    /// The region of a standby that has another database than the primary.
    fn unrelated_standby(&self) -> Option<Arc<str>>;

    /// Whether a standby in this host's region serves reads at the moment.
    fn has_usable_standby(&self) -> bool;

    /// Stops reads from standbys until they have everything that is committed now, such as a schema migration.
    fn require_present_state(&self);

    /// The faults that an operator should know about.
    fn faults(&self) -> Vec<ReplicationFault>;
}

/// One history of a database. Each promotion begins a timeline with a higher number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timeline {
    /// The identity of the database.
    pub database: String,
    /// The number of the timeline.
    pub number: u32,
}

/// A fault of one server, or between servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationFault {
    /// The fault and its remedy.
    pub reason: String,
    /// When it began, in seconds since 1970.
    pub since: u64,
}

/// The server that has answered a statement of a database with standbys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The standby of this host's region.
    Standby,
    /// The primary, in this host's region.
    NearPrimary,
    /// The primary, in another region.
    FarPrimary,
}

thread_local!(static ANSWERED_BY: Cell<Option<AnsweredBy>> = const { Cell::new(None) });

impl AnsweredBy {
    /// Leaves a note for the span of the operation that this thread is polling.
    pub fn note(self) {
        ANSWERED_BY.set(Some(self));
    }

    /// Takes the note of this thread.
    pub fn take() -> Option<Self> {
        ANSWERED_BY.take()
    }
}
