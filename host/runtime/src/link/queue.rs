//! Queues: the jobs that an app has stored for one actor in one SQL provider.
//!
//! [`QueueLink`] describes a queue in one snapshot, and [`QueueState`] outlasts snapshots. The host's workers run the jobs.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use tokio::sync::Notify;
use weft_capabilities::sql::jobs::{Counts, Dialect, Jobs};
use weft_capabilities::{Sql, SqlError};
use weft_compose::{ActorName, AppName, InterfacePattern, LinkOptions, ProviderName};

use crate::provider::Provider;

/// Identifies a queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueName {
    /// The actor that runs the jobs.
    pub actor: ActorName,
    /// The provider that stores the jobs. It belongs to the app that makes the calls.
    pub provider: ProviderName,
}

impl std::fmt::Display for QueueName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "jobs of {} in {}", self.actor, self.provider)
    }
}

/// A queue in one snapshot.
pub struct QueueLink {
    /// The state that outlasts the snapshot.
    pub state: Arc<QueueState>,
    /// Keeps the backend open.
    pub provider: Arc<Provider>,
    /// The database.
    pub database: Arc<dyn Sql>,
    /// An actor that stores jobs in the queue. The workers use the database in its name.
    pub caller: Arc<str>,
    /// The links that store jobs in the queue. A job runs only if one of them covers its interface. There are none if a
    /// deploy or the end of a rollout has removed them while jobs were stored.
    pub links: Vec<(InterfacePattern, LinkOptions)>,
}

/// The state of a queue on this host.
pub struct QueueState {
    /// The queue.
    pub name: QueueName,
    /// The app that stores the jobs.
    pub app: AppName,
    /// Whether a worker was started for the queue.
    pub has_worker: AtomicBool,
    /// Wakes this host's worker.
    pub wake: Notify,
    /// The last counts that this host has read.
    pub counts: Mutex<Option<Counts>>,
    /// Why the worker can't use the table, and since when, in seconds since 1970.
    pub error: Mutex<Option<(String, u64)>>,
    /// Since when this host has seen jobs that are dead or have no link, in seconds since 1970.
    pub attention_since: AtomicU64,
    /// The outcomes of the attempts on this host.
    pub attempts: AttemptCounts,
    /// This is not part of the snapshot, because a migration changes the database under invocations that are running.
    is_postgres: AtomicBool,
    has_table: AtomicBool,
}

/// The numbers of attempts by outcome.
#[derive(Default)]
pub struct AttemptCounts {
    /// The job succeeded.
    pub done: AtomicU64,
    /// The job failed, and will be retried.
    pub failed: AtomicU64,
    /// The job failed for the last time.
    pub dead: AtomicU64,
    /// The job did not start.
    pub postponed: AtomicU64,
}

impl QueueState {
    /// The state of a queue that has not been used yet.
    pub fn new(name: QueueName) -> Self {
        Self {
            app: name.provider.app_name(),
            name,
            has_worker: AtomicBool::new(false),
            wake: Notify::new(),
            counts: Mutex::default(),
            error: Mutex::default(),
            attention_since: AtomicU64::new(0),
            attempts: AttemptCounts::default(),
            is_postgres: AtomicBool::new(false),
            has_table: AtomicBool::new(false),
        }
    }

    /// Sets the dialect of the provider's database.
    pub fn set_dialect(&self, dialect: Dialect) {
        let is_postgres = dialect == Dialect::Postgres;
        if self.is_postgres.swap(is_postgres, Relaxed) != is_postgres {
            self.has_table.store(false, Relaxed);
        }
    }

    /// Notes a failed statement. Returns whether the table may be missing, as it is after a restore of an older backup.
    pub fn note_error(&self, error: &SqlError) -> bool {
        let may_be_missing = matches!(error, SqlError::Syntax { .. });
        if may_be_missing {
            self.has_table.store(false, Relaxed);
        }
        may_be_missing
    }
}

impl QueueLink {
    /// The queue's rows in the table.
    pub fn jobs(&self) -> Jobs<'_> {
        Jobs {
            database: &*self.database,
            dialect: if self.state.is_postgres.load(Relaxed) {
                Dialect::Postgres
            } else {
                Dialect::Sqlite
            },
            app: self.state.app.as_str(),
            actor: self.state.name.actor.as_str(),
        }
    }

    /// Creates the table, unless it is known to exist.
    ///
    /// # Errors
    /// The database's error.
    pub async fn prepare(&self) -> Result<(), SqlError> {
        if !self.state.has_table.load(Relaxed) {
            self.jobs().prepare().await?;
            self.state.has_table.store(true, Relaxed);
        }
        Ok(())
    }

    /// The options of the most specific link that covers `interface`.
    pub fn options_of(&self, interface: &str) -> Option<&LinkOptions> {
        super::best(
            self.links.iter().map(|(pattern, options)| (pattern, options)),
            interface,
        )
    }
}
