//! The connection pool: limits the number of sessions, and assigns them to callers.
//!
//! The pool holds the idle sessions. A caller gets the most recently used session whose task runs on the caller's own
//! runtime, so that a response wakes no other thread and the server's process is warm. If there is no such session, the
//! pool opens one, or takes a session from another runtime if the pool is at its limit. [`super::connect`] opens and
//! checks sessions.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;
use weft_capabilities::sql::SqlError;

use crate::connect::Connections;
use crate::session::Session;

/// The longest wait for a connection when all are busy.
const WAIT: Duration = Duration::from_secs(5);
/// The maximum number of callers that wait for a connection.
const WAITERS_MAX: usize = 1_024;

/// The connections of one database.
pub(crate) struct Pool {
    connections: Connections,
    len_max: usize,
    /// One permit for each possible session. A caller needs one to use a session.
    permits: Arc<Semaphore>,
    /// Cancelled when the pool is closed.
    closing: CancellationToken,
    waiting: AtomicUsize,
    /// The idle sessions, with the most recently used last. `None` once the pool is closed.
    idle: Mutex<Option<Vec<Session>>>,
}

impl Pool {
    pub(crate) fn new(connections: Connections, len_max: usize) -> Arc<Self> {
        Arc::new(Self {
            connections,
            len_max,
            permits: Arc::new(Semaphore::new(len_max)),
            closing: CancellationToken::new(),
            waiting: AtomicUsize::new(0),
            idle: Mutex::new(Some(Vec::new())),
        })
    }

    /// A session for the caller, who waits until `deadline` at most.
    pub(crate) async fn get(self: &Arc<Self>, deadline: Instant) -> Result<PooledSession, SqlError> {
        let until = deadline.min(Instant::now() + WAIT);
        let late = |error| {
            if until == deadline {
                SqlError::DeadlineExceeded
            } else {
                error
            }
        };
        let permit = timeout_at(until.into(), self.permit()).await;
        let permit = permit.map_err(|_| late(SqlError::Busy))??;
        let session = timeout_at(until.into(), self.session(permit)).await;
        session.map_err(|_| late(self.connections.unanswered()))?
    }

    /// An idle session, or a new one.
    async fn session(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Result<PooledSession, SqlError> {
        let here = Handle::current().id();
        while let Some(session) = self.choose(here)? {
            // If it is not usable, the next turn takes another one.
            if self.connections.is_alive(&session).await {
                return Ok(PooledSession {
                    session,
                    permit,
                    pool: self.clone(),
                });
            }
        }
        self.connections.check_pause()?;
        self.open(permit).await
    }

    /// Opens a session in a task, because the caller may be a guest's fiber, whose stack is too small for TLS and name
    /// lookups. The task continues if the caller gives up, so that later callers learn of a failure, or get a session
    /// that was slow to open because other hosts did not respond.
    async fn open(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Result<PooledSession, SqlError> {
        let (sender, opened) = oneshot::channel();
        let pool = self.clone();
        self.connections.spawn(async move {
            let session = pool.closing.run_until_cancelled(pool.connections.open()).await;
            let session = session.unwrap_or(Err(SqlError::Closed));
            let opened = session.map(|session| PooledSession {
                session,
                permit,
                pool,
            });
            if let Err(Ok(late)) = sender.send(opened) {
                late.return_to_pool();
            }
        });
        // Without a result, the runtime is shutting down.
        opened.await.unwrap_or(Err(SqlError::Closed))
    }

    async fn permit(&self) -> Result<OwnedSemaphorePermit, SqlError> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        let _waits = Waits::begin(&self.waiting)?;
        let permit = self.permits.clone().acquire_owned().await;
        permit.map_err(|_| SqlError::Closed)
    }

    /// An idle session for a caller on the runtime `here`, who has a permit. `None` if a new one is to be opened.
    fn choose(&self, here: Id) -> Result<Option<Session>, SqlError> {
        let mut idle = self.idle.lock();
        let idle = idle.as_mut().ok_or(SqlError::Closed)?;
        if let Some(at) = idle.iter().rposition(|session| session.runtime == here) {
            return Ok(Some(idle.remove(at)));
        }
        // Each permit in use represents a session. The count includes the caller's permit.
        let taken = self.len_max.saturating_sub(self.permits.available_permits());
        if idle.len() + taken <= self.len_max {
            return Ok(None);
        }
        Ok(idle.pop())
    }

    /// Whether any caller has a session, or is opening one.
    pub(crate) fn is_in_use(&self) -> bool {
        self.permits.available_permits() < self.len_max
    }

    /// Refuses new and waiting callers, and closes the idle sessions. The others are closed after their use.
    pub(crate) fn close(&self) {
        self.permits.close();
        self.closing.cancel();
        drop(self.idle.lock().take());
    }
}

/// Counts a waiting caller.
struct Waits<'a>(&'a AtomicUsize);

impl<'a> Waits<'a> {
    fn begin(waiting: &'a AtomicUsize) -> Result<Self, SqlError> {
        let before = waiting.fetch_add(1, Relaxed);
        let waits = Self(waiting);
        if before >= WAITERS_MAX {
            return Err(SqlError::Busy);
        }
        Ok(waits)
    }
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// A session in use. Dropping this closes it; [`PooledSession::return_to_pool`] returns it to the pool.
pub(crate) struct PooledSession {
    session: Session,
    // Declared after the session, so that the permit is released only after the session is returned or closed.
    permit: OwnedSemaphorePermit,
    pool: Arc<Pool>,
}

impl PooledSession {
    /// Returns the session to the pool. The session must be clean, because a different user gets it next.
    pub(crate) fn return_to_pool(self) {
        let Self {
            session,
            permit,
            pool,
        } = self;
        session.server().finished_uses.fetch_add(1, Relaxed);
        if let Some(idle) = pool.idle.lock().as_mut() {
            idle.push(session);
        }
        drop(permit);
    }
}

impl Deref for PooledSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

impl DerefMut for PooledSession {
    fn deref_mut(&mut self) -> &mut Session {
        &mut self.session
    }
}
