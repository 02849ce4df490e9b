//! The connection pool. Each caller uses a connection on the caller's own runtime, if there is one.
//!
//! A host serves on one runtime for each core. With a connection on each runtime, the thread that reads a reply is also
//! the caller's thread, so no operation wakes another thread. The first connection is opened with the store. Its errors
//! are logged and returned to callers, and it serves every caller whose runtime has no connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, poll_immediate};
use parking_lot::RwLock;
use redis::aio::PubSub;
use redis::{Cmd, RedisResult, Value};
use tokio::runtime::{Handle, Id};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, timeout_at};
use weft_capabilities::KeyValueError;

use crate::SendError;
use crate::error::{self, ConnectionImpact, OpenError};
use crate::link::{Connection, Link, Settings};

/// The time that a link gets to notice that its connection is closed.
const CLOSED_PAUSE: Duration = Duration::from_millis(2);

/// The connections to one server.
pub(crate) struct ConnectionPool {
    settings: Settings,
    first: PooledConnection,
    /// The maximum number of connections besides the first.
    others_max: usize,
    /// `None` once the store is closed.
    others: RwLock<Option<Vec<PooledConnection>>>,
}

struct PooledConnection {
    runtime: Id,
    link: Arc<Link>,
}

/// A connection, and the link to report its errors to.
struct ConnectionHandle {
    connection: Connection,
    link: Arc<Link>,
}

impl ConnectionPool {
    /// Starts to connect, on the runtime of this call.
    pub(crate) fn start(settings: Settings, connections: usize) -> Result<Self, OpenError> {
        Ok(Self {
            first: PooledConnection::start(&settings, true)?,
            settings,
            others_max: connections.saturating_sub(1),
            others: RwLock::new(Some(Vec::new())),
        })
    }

    /// The number of the database that stores the keys.
    pub(crate) fn database(&self) -> i64 {
        self.settings.database()
    }

    /// A separate connection for notifications.
    pub(crate) async fn listening(&self) -> RedisResult<PubSub> {
        self.settings.listen().await
    }

    /// Returns a future that ends when the sentinels have named another primary since this call.
    pub(crate) fn moved(&self) -> BoxFuture<'static, ()> {
        let mut moves = self.settings.moves();
        Box::pin(async move { drop(moves.changed().await) })
    }

    /// Sends a command on the caller's connection. With `is_asking`, for a slot that the server is importing.
    ///
    /// If the server has closed that connection before, the command goes to the next one, because it has not been sent.
    pub(crate) async fn send(
        &self,
        command: &Cmd,
        is_asking: bool,
        until: Instant,
    ) -> Result<Value, SendError> {
        loop {
            let handle = match self.known() {
                Some(handle) => handle,
                None => timeout_at(until, self.first())
                    .await
                    .map_err(|_| SendError::Unanswered)?,
            };
            let ConnectionHandle { mut connection, link } = handle.map_err(SendError::Not)?;
            let mut answer = pin!(async {
                if is_asking {
                    Box::pin(connection.send_asking(command)).await
                } else {
                    connection.send(command).await
                }
            });

            // The client does not say whether a failed command was sent. Its first poll only queues the command for the task of
            // the connection, so a failure at that point means that this task had ended.
            let answered = match poll_immediate(unconstrained(answer.as_mut())).await {
                Some(Err(error)) if error.is_io_error() && Instant::now() + CLOSED_PAUSE < until => {
                    link.report(ConnectionImpact::Suspect);
                    sleep(CLOSED_PAUSE).await;
                    continue;
                }
                Some(answered) => Ok(answered),
                None => timeout_at(until, answer).await,
            };

            let (impact, failure) = match answered {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => (error::judge(&error), SendError::Failed(error)),
                Err(_) => (ConnectionImpact::Suspect, SendError::Unanswered),
            };
            link.report(impact);
            return Err(failure);
        }
    }

    /// The caller's connection, or why there is none; `None` until the first attempt to connect has ended.
    fn known(&self) -> Option<Result<ConnectionHandle, KeyValueError>> {
        let here = Handle::current().id();
        if here != self.first.runtime
            && let Some(handle) = self.own(here)
        {
            return Some(Ok(handle));
        }
        let known = self.first.link.known()?;
        Some(known.map(|connection| self.first.handle(connection)))
    }

    /// The first connection. Waits for the first attempt to connect.
    async fn first(&self) -> Result<ConnectionHandle, KeyValueError> {
        let connection = self.first.link.connection().await?;
        Ok(self.first.handle(connection))
    }

    /// The connection of `runtime`, if it is up. Starts one if there is none.
    fn own(&self, runtime: Id) -> Option<ConnectionHandle> {
        let others = self.others.read();
        let pool = others.as_ref()?;
        let own = pool.iter().find(|pooled| pooled.runtime == runtime);
        if let Some(handle) = own.and_then(PooledConnection::up) {
            return Some(handle);
        }
        // A new runtime may reuse the id of a runtime that has ended.
        let live = || pool.iter().filter(|pooled| !pooled.link.is_closed());
        let has_room = live().count() < self.others_max && live().all(|pooled| pooled.runtime != runtime);
        drop(others);
        // While the server is unreachable, one link that tries to reconnect is enough.
        if has_room && self.first.link.up().is_some() {
            self.begin(runtime);
        }
        None
    }

    fn begin(&self, runtime: Id) {
        let mut others = self.others.write();
        let Some(pool) = others.as_mut() else { return };
        pool.retain(|pooled| !pooled.link.is_closed());
        if pool.len() >= self.others_max || pool.iter().any(|pooled| pooled.runtime == runtime) {
            return;
        }
        // These settings were valid for the first connection.
        if let Ok(pooled) = PooledConnection::start(&self.settings, false) {
            pool.push(pooled);
        }
    }

    /// Refuses new operations.
    pub(crate) fn refuse(&self) {
        self.first.link.refuse();
        let others = self.others.read();
        for pooled in others.iter().flatten() {
            pooled.link.refuse();
        }
    }

    /// Closes all connections.
    pub(crate) fn close(&self) {
        let others = self.others.write().take();
        for pooled in others.into_iter().flatten() {
            pooled.link.close();
        }
        self.first.link.close();
    }
}

impl PooledConnection {
    fn start(settings: &Settings, is_first: bool) -> Result<Self, OpenError> {
        Ok(Self {
            runtime: Handle::current().id(),
            link: Arc::new(Link::start(settings, is_first)?),
        })
    }

    fn up(&self) -> Option<ConnectionHandle> {
        self.link.up().map(|connection| self.handle(connection))
    }

    fn handle(&self, connection: Connection) -> ConnectionHandle {
        ConnectionHandle {
            connection,
            link: self.link.clone(),
        }
    }
}
