//! The connection pool: limits the number of sessions, and assigns them to callers.
//!
//! The pool holds the idle sessions. A caller gets the most recently used session whose task runs on the caller's own
//! runtime, so that a response wakes no other thread and the server's process is warm. If there is no such session, the
//! pool opens one, or takes a session from another runtime if the pool is at its limit. [`super::connect`] opens and
//! checks sessions.
//!
//! The server's connections are shared with other apps and hosts. The pool therefore closes idle sessions, and makes do with the
//! sessions that it has while the server accepts no further connection.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use weft_capabilities::sql::SqlError;

use crate::connect::Connections;
use crate::error::is_out_of_connections;
use crate::session::Session;

/// The longest wait for a connection when all are busy.
const WAIT: Duration = Duration::from_secs(5);
/// The maximum number of callers that wait for a connection.
const WAITERS_MAX: usize = 1_024;
/// How long a session stays open without use. A login costs the server some milliseconds, which is little at this interval.
const IDLE_MAX: Duration = Duration::from_secs(30);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How long a caller waits for a session of its pool before it asks a full server again.
const GROWTH_PAUSE: Duration = Duration::from_millis(250);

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
    /// Each open session holds a clone.
    sessions: Arc<()>,
    /// Notified when a session becomes idle.
    returned: Notify,
}

/// The outcome of an attempt to open a session. A failure gives the caller's permit back.
type Opened = Result<PooledSession, (SqlError, Option<OwnedSemaphorePermit>)>;

impl Pool {
    pub(crate) fn new(connections: Connections, len_max: usize) -> Arc<Self> {
        let pool = Arc::new(Self {
            connections,
            len_max,
            permits: Arc::new(Semaphore::new(len_max)),
            closing: CancellationToken::new(),
            waiting: AtomicUsize::new(0),
            idle: Mutex::new(Some(Vec::new())),
            sessions: Arc::default(),
            returned: Notify::new(),
        });

        let sweep = close_idle_sessions(Arc::downgrade(&pool));
        let sweep = pool.closing.clone().run_until_cancelled_owned(sweep);
        pool.connections.connector().spawn(sweep);
        pool
    }

    /// A session for the caller, who waits until `deadline` at most.
    pub(crate) async fn get(self: &Arc<Self>, deadline: Instant) -> Result<PooledSession, SqlError> {
        let began = Instant::now();
        let late = |until, error| {
            if until == deadline {
                SqlError::DeadlineExceeded
            } else {
                error
            }
        };

        let until = deadline.min(began + WAIT);
        let permit = timeout_at(until.into(), self.permit()).await;
        let permit = permit.map_err(|_| late(until, SqlError::Busy))??;

        let until = deadline.min(began + WAIT.max(self.connections.login_wait()));
        let prepared = async {
            let mut session = self.session(permit).await?;
            session.allow_until(deadline).await;
            Ok(session)
        };
        let session = timeout_at(until.into(), prepared).await;
        session.map_err(|_| match self.connections.unanswered() {
            error if is_out_of_connections(&error) && self.has_sessions() => late(until, SqlError::Busy),
            error => late(until, error),
        })?
    }

    /// An idle session, or a new one.
    async fn session(self: &Arc<Self>, mut permit: OwnedSemaphorePermit) -> Result<PooledSession, SqlError> {
        let mut preferred = Some(Handle::current().id());
        loop {
            while let Some(session) = self.choose(preferred)? {
                // If it is not usable, the next turn takes another one.
                if self.connections.is_alive(&session).await {
                    return Ok(PooledSession {
                        session,
                        permit,
                        pool: self.clone(),
                    });
                }
            }

            permit = match self.open(permit).await {
                Ok(session) => return Ok(session),
                Err((error, Some(permit))) if is_out_of_connections(&error) && self.may_get_session() => {
                    permit
                }
                Err((error, _)) => return Err(error),
            };
            // The first turn after a refusal takes the sessions of other runtimes.
            if preferred.take().is_none() {
                let _ = timeout(GROWTH_PAUSE, self.returned.notified()).await;
            }
        }
    }

    fn has_sessions(&self) -> bool {
        Arc::strong_count(&self.sessions) > 1
    }

    /// Whether the pool has a session, or a second caller may be opening one.
    fn may_get_session(&self) -> bool {
        self.has_sessions() || self.permits.available_permits() + 1 < self.len_max
    }

    /// Opens a session in a task, because the caller may be a guest's fiber, whose stack is too small for TLS and name
    /// lookups. The task continues if the caller gives up, so that later callers learn of a failure, or get a session
    /// that was slow to open because other hosts did not respond.
    async fn open(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Opened {
        if let Err(error) = self.connections.check_pause() {
            return Err((error, Some(permit)));
        }

        let (sender, opened) = oneshot::channel();
        let pool = self.clone();
        self.connections.spawn(async move {
            let session = pool.closing.run_until_cancelled(pool.connections.open()).await;
            let opened = match session.unwrap_or(Err(SqlError::Closed)) {
                Ok(mut session) => {
                    session.counted_in = Some(pool.sessions.clone());
                    Ok(PooledSession {
                        session,
                        permit,
                        pool,
                    })
                }
                Err(error) => Err((error, Some(permit))),
            };
            if let Err(Ok(late)) = sender.send(opened) {
                late.return_to_pool();
            }
        });
        // Without a result, the runtime is shutting down.
        opened.await.unwrap_or(Err((SqlError::Closed, None)))
    }

    async fn permit(&self) -> Result<OwnedSemaphorePermit, SqlError> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        let _waits = Waits::begin(&self.waiting)?;
        let permit = self.permits.clone().acquire_owned().await;
        permit.map_err(|_| SqlError::Closed)
    }

    /// An idle session for a caller who has a permit, and may prefer its own runtime. `None` if a new one is to be opened.
    fn choose(&self, preferred: Option<Id>) -> Result<Option<Session>, SqlError> {
        let mut idle = self.idle.lock();
        let idle = idle.as_mut().ok_or(SqlError::Closed)?;
        let is_preferred = |session: &Session| preferred.is_none_or(|runtime| session.runtime == runtime);
        if let Some(at) = idle.iter().rposition(is_preferred) {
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

/// Runs until the pool is dropped.
async fn close_idle_sessions(pool: Weak<Pool>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };

        if let Some(idle) = pool.idle.lock().as_mut() {
            idle.retain(|session| session.idle() < IDLE_MAX);
        }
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
        pool.returned.notify_one();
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
