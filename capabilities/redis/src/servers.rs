//! The servers of a store, whether one or a cluster.

use std::sync::Arc;

use redis::{Cmd, Value};
use tokio::time::Instant;
use weft_capabilities::KeyValueError;

use crate::cluster::Cluster;
use crate::error::is_unknown_script;
use crate::link::Settings;
use crate::pool::ConnectionPool;
use crate::script::Script;
use crate::{Deployment, OpenError, RedisOptions, SendError};

pub(crate) enum Servers {
    /// A single server, or the primary that the sentinels report.
    One(Arc<ConnectionPool>),
    Cluster(Cluster),
}

impl Servers {
    /// Starts to connect, on the runtime of this call.
    pub(crate) fn start(options: &RedisOptions) -> Result<Self, OpenError> {
        let settings = Settings::read(options)?;
        Ok(match options.deployment {
            Deployment::Cluster => Self::Cluster(Cluster::start(settings, options.connections)),
            _ => Self::One(Arc::new(ConnectionPool::start(settings, options.connections)?)),
        })
    }

    /// Sends a command to the server of `key`.
    pub(crate) async fn send(&self, key: &[u8], command: &Cmd, until: Instant) -> Result<Value, SendError> {
        match self {
            Self::One(pool) => pool.send(command, false, until).await,
            Self::Cluster(cluster) => Box::pin(cluster.send(key, command, until)).await,
        }
    }

    /// Runs a script on the server of its keys.
    pub(crate) async fn run(
        &self,
        script: &Script,
        keys: &[Vec<u8>],
        args: &[&[u8]],
        until: Instant,
    ) -> Result<Value, SendError> {
        let key = keys.first().map_or(&[][..], Vec::as_slice);
        match self.send(key, &script.by_hash(keys, args), until).await {
            Err(SendError::Failed(error)) if is_unknown_script(&error) => {
                self.send(key, &script.by_text(keys, args), until).await
            }
            sent => sent,
        }
    }

    /// The server of `key`.
    pub(crate) async fn primary(&self, key: &[u8]) -> Result<Arc<ConnectionPool>, KeyValueError> {
        match self {
            Self::One(pool) => Ok(pool.clone()),
            Self::Cluster(cluster) => cluster.primary(key).await,
        }
    }

    /// Returns all servers that accept writes. The list is never empty.
    pub(crate) async fn primaries(&self) -> Result<Vec<Arc<ConnectionPool>>, KeyValueError> {
        match self {
            Self::One(pool) => Ok(vec![pool.clone()]),
            Self::Cluster(cluster) => cluster.primaries().await,
        }
    }

    /// Refuses new operations.
    pub(crate) fn refuse(&self) {
        match self {
            Self::One(pool) => pool.refuse(),
            Self::Cluster(cluster) => cluster.refuse(),
        }
    }

    /// Closes all connections.
    pub(crate) fn close(&self) {
        match self {
            Self::One(pool) => pool.close(),
            Self::Cluster(cluster) => cluster.close(),
        }
    }
}
