//! The serving side: answers calls with a backend.
//!
//! Owns the mapping of functions to the backend, and the sessions of callers (`sessions.rs`). Must not know how calls
//! arrive at [`Provided::call`].

mod blob_store;
mod key_value;
mod migration;
mod parts;
mod sessions;
mod sql;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weft_capabilities::{BlobStore, KeyValue, Sql};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::Invocation;
use weft_lattice::subject::Address;

use self::sessions::{Owner, Session, Sessions};
use crate::cbor::{self, Read, encode};
use crate::shape::{InParts, LongAnswer};
use crate::{BLOB_STORE, ENVELOPE_LEN_MAX, IDLE_MAX, KEY_VALUE, MIGRATION, PARTS, SQL, WATCH};

/// How often idle sessions are removed.
const SWEEP_EACH: Duration = Duration::from_secs(1);

/// The store that a provider serves.
#[derive(Clone)]
pub enum Backend {
    /// A key-value store.
    KeyValue(Arc<dyn KeyValue>),
    /// A blob store.
    BlobStore(Arc<dyn BlobStore>),
    /// A SQL database.
    Sql(Arc<dyn Sql>),
}

/// Answers remote calls with a backend. Clones share their state. Dropping the last clone rolls back all open
/// transactions.
#[derive(Clone)]
pub struct Provided(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    _sweeper: Mutex<JoinSet<()>>,
}

struct Shared {
    backend: Backend,
    run: Arc<str>,
    body_len_max: usize,
    sessions: Arc<Sessions>,
    calls: AtomicU64,
    in_parts: AtomicU64,
}

/// The counters and gauges of a provider, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProvidedStats {
    /// The number of calls to the backend.
    pub calls: u64,
    /// The number of arguments and results that were too large for one message and were sent in parts.
    pub in_parts: u64,
    /// The number of open SQL transactions.
    pub transactions: u64,
    /// The number of objects that are being read or written chunk by chunk.
    pub objects: u64,
    /// Bytes that are reserved for transfers in parts.
    pub reserved: u64,
    /// The number of sessions, such as transactions, that were ended because they were idle for [`IDLE_MAX`].
    pub expired: u64,
}

/// A call of a function.
struct Called<'c> {
    function: &'c str,
    args: &'c Bytes,
    owner: &'c Owner,
    deadline: Instant,
    /// The longest results that reach the caller in one message.
    body_len_max: usize,
}

impl Called<'_> {
    /// Decodes the arguments.
    fn args<T: Read>(&self) -> Result<T, Failure> {
        cbor::decode(self.args).map_err(|error| {
            let detail = format!("failed to decode the arguments of `{}`: {error}", self.function);
            Failure::not_started(FailureKind::RefusedByGuest, detail)
        })
    }

    fn unknown(&self, interface: &str) -> Failure {
        let detail = format!(
            "`{interface}` has no function `{}` in this provider",
            self.function
        );
        Failure::not_started(FailureKind::NotFound, detail)
    }
}

impl Provided {
    /// Serves `backend` with messages of at most `message_len_max` bytes. `run` names this run: the host's address, or
    /// for an external provider a token that is new at each start. Must be called on a Tokio runtime, because it spawns
    /// a task.
    pub fn new(backend: Backend, run: &str, message_len_max: usize) -> Self {
        let sessions = Arc::<Sessions>::default();
        let shared = Arc::new(Shared {
            backend,
            run: run.into(),
            body_len_max: message_len_max.saturating_sub(ENVELOPE_LEN_MAX),
            sessions: sessions.clone(),
            calls: AtomicU64::new(0),
            in_parts: AtomicU64::new(0),
        });
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut sweep = tokio::time::interval(SWEEP_EACH);
            loop {
                let now = sweep.tick().await;
                sessions.end_idle(now, IDLE_MAX);
            }
        });
        let _sweeper = Mutex::new(task);
        Self(Arc::new(Inner { shared, _sweeper }))
    }

    /// Answers one call. If the future is dropped, the operation is aborted, and a transaction in which it ran is
    /// rolled back.
    pub fn call(&self, invocation: Invocation) -> BoxFuture<'static, Result<Bytes, Failure>> {
        let shared = self.0.shared.clone();
        async move {
            let owner = Owner {
                from: invocation.from,
                caller: invocation.caller,
            };
            let called = Called {
                function: &invocation.function,
                args: &invocation.body,
                owner: &owner,
                deadline: invocation.deadline,
                body_len_max: shared
                    .body_len_max
                    .min(invocation.reply_len_max.saturating_sub(ENVELOPE_LEN_MAX)),
            };
            let results = match invocation.interface.as_str() {
                PARTS => parts::run(&shared, &called).await?,
                interface => {
                    let results = shared.run(interface, &called).await?;
                    shared.or_in_parts(results, called.body_len_max, &owner)?
                }
            };
            Ok(results.into())
        }
        .boxed()
    }

    /// Ends all sessions of a host that has left, and rolls back its transactions.
    pub fn peer_gone(&self, peer: &Address) {
        self.0
            .shared
            .sessions
            .end_where(|owner| owner.from.as_ref() == Some(peer));
    }

    /// Ends all sessions, and rolls back their transactions.
    pub fn release(&self) {
        self.0.shared.sessions.end_where(|_| true);
    }

    /// Waits until callers have ended all sessions, for a graceful shutdown.
    pub async fn released(&self) {
        self.0.shared.sessions.emptied().await;
    }

    /// The current counters and gauges.
    pub fn stats(&self) -> ProvidedStats {
        let shared = &self.0.shared;
        let sessions = shared.sessions.stats();
        ProvidedStats {
            calls: shared.calls.load(Relaxed),
            in_parts: shared.in_parts.load(Relaxed),
            transactions: sessions.transactions,
            objects: sessions.objects,
            reserved: sessions.reserved,
            expired: sessions.expired,
        }
    }
}

impl Shared {
    /// Runs a function of the backend. Returns its results, whatever their length.
    async fn run(&self, interface: &str, called: &Called<'_>) -> Result<Vec<u8>, Failure> {
        self.calls.fetch_add(1, Relaxed);
        match (&self.backend, interface) {
            (Backend::KeyValue(store), KEY_VALUE) => key_value::run(&**store, called).await,
            (Backend::KeyValue(store), WATCH) => watch::run(self, &**store, called).await,
            (Backend::KeyValue(store), MIGRATION) => migration::of_keys(&**store, called).await,
            (Backend::BlobStore(store), MIGRATION) => migration::of_objects(&**store, called).await,
            (Backend::BlobStore(store), BLOB_STORE) => blob_store::run(self, &**store, called).await,
            (Backend::Sql(database), SQL) => sql::run(self, &**database, called).await,
            (backend, _) => {
                let serves = match backend {
                    Backend::KeyValue(_) => KEY_VALUE,
                    Backend::BlobStore(_) => BLOB_STORE,
                    Backend::Sql(_) => SQL,
                };
                let detail = format!("this provider serves `{serves}`, and not `{interface}`");
                Err(Failure::not_started(FailureKind::NotFound, detail))
            }
        }
    }

    /// Returns `results` if they fit in a message. Otherwise stores them, and returns a handle for reading them in
    /// parts.
    fn or_in_parts(&self, results: Vec<u8>, len_max: usize, owner: &Owner) -> Result<Vec<u8>, Failure> {
        if results.len() <= len_max {
            return Ok(results);
        }
        self.in_parts.fetch_add(1, Relaxed);
        let len = results.len();
        let Some(id) = self.sessions.keep(owner, Session::Outgoing(results.into())) else {
            let detail =
                format!("the provider has no buffer space for a response of {len} bytes: try again later");
            return Err(Failure::started(FailureKind::Overloaded, detail));
        };
        let long = LongAnswer {
            run: self.run.as_ref().to_owned(),
            id: Bytes::copy_from_slice(&id),
            len: len as u64,
        };
        Ok(encode(&(Err::<(), _>(InParts(long)),)))
    }
}
