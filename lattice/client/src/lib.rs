//! A connection to NATS, for the lattice and for backends.
//!
//! This crate adds what async-nats lacks: credentials that are read for each connection or taken from a URL (`login.rs`),
//! certificates of servers that are known only by address (`connect.rs`), the choice of a server that responds
//! (`reconnect.rs`), and the move away from a server in lame duck mode (`failover.rs`, `subscriber.rs`). It also probes
//! single servers (`probe.rs`), notices that one is about to stop (`cluster.rs`), and lets users prove their names (`user.rs`). It must
//! not know what is sent.

mod cluster;
mod connect;
mod failover;
mod login;
mod probe;
mod reconnect;
mod subscriber;
mod user;

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_nats::{Event, ServerAddr, SubscribeError};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use self::cluster::Cluster;
pub use self::connect::{ConnectError, Connection, CurrentServers, Settings, Tls, Unsent};
use self::connect::{Connector, OnEvent};
pub use self::login::{Auth, split_url};
pub use self::probe::Probe;
pub use self::subscriber::Subscriber;
use self::subscriber::Subscriptions;
pub use self::user::User;

/// A connection, or two while it moves to another server. Clones share it.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    _failover: Arc<AbortOnDropHandle<()>>,
}

struct Shared {
    current: ArcSwap<Connection>,
    /// Locked while a subscription is made, and while all of them are repeated on another connection.
    subscriptions: Mutex<Subscriptions>,
    cluster: parking_lot::Mutex<Cluster>,
}

impl Client {
    /// Connects to one of the servers. `on_event` gets no events of connections that were replaced.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn connect(
        settings: Settings,
        on_event: impl Fn(&Event) + Send + Sync + 'static,
    ) -> Result<Self, ConnectError> {
        let mut connector = Connector::new(settings, Arc::new(on_event) as OnEvent)?;
        let connection = connector.connect_first().await?;
        connection.open();
        let shared = Arc::new(Shared {
            cluster: Cluster::of(connection.server_info()).into(),
            current: ArcSwap::from_pointee(connection),
            subscriptions: Mutex::default(),
        });
        let failover = tokio::runtime::Handle::current().spawn(failover::run(connector, shared.clone()));
        Ok(Self {
            shared,
            _failover: Arc::new(AbortOnDropHandle::new(failover)),
        })
    }

    /// The connection for new messages. A replaced connection stays open while it is held, until its server shuts down.
    pub fn current(&self) -> Arc<Connection> {
        self.shared.current.load_full()
    }

    /// Whether the client believes that it is connected. A silent network failure is noticed only after a delay.
    pub fn is_connected(&self) -> bool {
        self.shared.current.load().is_connected()
    }

    /// Whether replies from other clusters can get lost now, because a server of this cluster is stopping or has just stopped.
    pub fn may_lose_far_replies(&self) -> bool {
        let mut cluster = self.shared.cluster.lock();
        cluster.is_unsettled(self.shared.current.load().server_info())
    }

    /// The most bytes in a message, including its headers.
    pub fn payload_max(&self) -> usize {
        self.shared.current.load().payload_max()
    }

    /// The configured servers, and the servers that the cluster announced.
    pub async fn servers(&self) -> Vec<ServerAddr> {
        self.current().servers().await
    }

    /// Subscribes to `subject`, and joins the queue group `group` if it is given.
    ///
    /// # Errors
    /// If the connection is permanently closed.
    pub async fn subscribe(&self, subject: &str, group: Option<&str>) -> Result<Subscriber, SubscribeError> {
        let mut subscriptions = self.shared.subscriptions.lock().await;
        subscriptions.add(self.current(), subject, group).await
    }
}
