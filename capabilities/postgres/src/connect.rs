//! Opens connections to the server, checks idle ones, and cancels what they run.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::broadcast;
use tokio::time::timeout;
use tokio_postgres::config::{self, ChannelBinding, Host};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, CancelToken, Client, Config, Connection, NoTls};
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use weft_capabilities::sql::SqlError;
use weft_capabilities::{Reachability, error_chain};
use weft_tls::Trust;

use crate::address::{Address, SslMode};
use crate::bounded::{Bounded, Overrun};
use crate::error::{self, OpenError};
use crate::indirect::IndirectCode;
use crate::notifications::SCHEMA_CHANNEL;
use crate::pooler;
use crate::session::Session;
use crate::target::{ServerRole, Target};
use crate::tls::{self, Tls};

/// The longest wait for a connection to one host: name lookup, TCP, TLS, and the login, for which the server starts a
/// process.
const CONNECT_WAIT: Duration = Duration::from_secs(3);
/// The longest wait for a cancel request.
const CANCEL_WAIT: Duration = Duration::from_secs(2);
/// A connection that was idle for longer is checked before it runs a statement.
const IDLE_TRUST: Duration = Duration::from_secs(10);
/// The longest wait for the answer to that check.
const CHECK_WAIT: Duration = Duration::from_secs(1);
/// The number of notifications that wait for a subscriber. One that falls further behind learns that it has missed some.
const NOTIFICATIONS_MAX: usize = 256;

/// How Postgres and PgBouncer refuse a login that has TLS, or lacks it.
const WRONG_ENCRYPTION: [SqlState; 2] = [
    SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
    SqlState::PROTOCOL_VIOLATION,
];

type Driver = Pin<Box<dyn Future<Output = Result<(), tokio_postgres::Error>> + Send>>;

type Socket = Either<TcpStream, UnixStream>;

#[derive(Clone)]
enum Endpoint {
    Name(String, u16),
    Addresses(Vec<SocketAddr>),
    Unix(PathBuf),
}

impl Endpoint {
    /// Connects, and also returns the exact endpoint that was reached.
    async fn connect(&self) -> io::Result<(Socket, Self)> {
        let stream = match self {
            Self::Name(name, port) => TcpStream::connect((name.as_str(), *port)).await?,
            Self::Addresses(addresses) => TcpStream::connect(&addresses[..]).await?,
            Self::Unix(path) => return Ok((Either::Right(UnixStream::connect(path).await?), self.clone())),
        };
        stream.set_nodelay(true)?;
        let reached = Self::Addresses(vec![stream.peer_addr()?]);
        Ok((Either::Left(stream), reached))
    }
}

/// The hosts, and how to log in.
pub(crate) struct Connector {
    config: Config,
    hosts: Vec<(String, u16)>,
    /// The endpoint of each host.
    endpoints: Vec<Endpoint>,
    ssl_mode: SslMode,
    /// Whether a host has turned out to be a pooler.
    is_pooler: AtomicBool,
    /// Whether callers begin and end transactions themselves.
    is_direct: bool,
    target: Target,
    /// The index of the host that is tried first.
    first: AtomicUsize,
    /// Incremented when the existing sessions become unusable, for example because their server no longer accepts
    /// writes.
    generation: AtomicUsize,
    tls: TlsConnector,
    runtime: Handle,
    tasks: TaskTracker,
    /// Gets the payloads of the notifications about jobs.
    pub(crate) notifications: broadcast::Sender<String>,
    /// Counts the changes of the schema that this host has made, heard of, or may have missed.
    pub(crate) schema_changes: Arc<AtomicU64>,
    indirect_code: IndirectCode,
}

impl Connector {
    /// With `resolved`, it connects only to these addresses of each host, for [`crate::direct`].
    pub(crate) fn new(
        address: &Address,
        trust: Option<Trust>,
        resolved: Option<Vec<Vec<SocketAddr>>>,
        tasks: TaskTracker,
    ) -> Result<Self, OpenError> {
        let (mut config, tls) = (address.config.clone(), tls::connector(address, trust)?);
        if config.get_application_name().is_none() {
            config.application_name("weft");
        }
        let (hosts, endpoints) = address
            .hosts()
            .enumerate()
            .map(|(n, (host, port))| match (host, config.get_hostaddrs().get(n)) {
                (Host::Tcp(name), Some(ip)) => (
                    (name.clone(), port),
                    Endpoint::Addresses(vec![(*ip, port).into()]),
                ),
                (Host::Tcp(name), None) => ((name.clone(), port), Endpoint::Name(name.clone(), port)),
                (Host::Unix(folder), _) => (
                    (folder.display().to_string(), port),
                    Endpoint::Unix(folder.join(format!(".s.PGSQL.{port}"))),
                ),
            })
            .unzip();
        Ok(Self {
            config,
            hosts,
            is_direct: resolved.is_some(),
            endpoints: resolved.map_or(endpoints, |all| {
                all.into_iter().map(Endpoint::Addresses).collect()
            }),
            ssl_mode: address.ssl_mode,
            is_pooler: address.is_pooler.into(),
            target: address.target,
            first: AtomicUsize::new(0),
            generation: AtomicUsize::new(0),
            tls,
            runtime: Handle::current(),
            notifications: broadcast::Sender::new(NOTIFICATIONS_MAX),
            schema_changes: Arc::default(),
            indirect_code: IndirectCode::default(),
            tasks,
        })
    }

    /// Whether a host has turned out to be a pooler.
    pub(crate) fn is_pooler(&self) -> bool {
        self.is_pooler.load(Relaxed)
    }

    /// Opens a session with the first host that is reachable and has the required role.
    pub(crate) async fn session(self: Arc<Self>) -> Result<Session, SqlError> {
        let mut last = SqlError::Unavailable {
            message: "no Postgres host is configured".to_owned(),
        };
        // Read first: if sessions become unusable while this one is opened, it may be one of them.
        let generation = self.generation.load(Relaxed);
        let first = self.first.load(Relaxed);
        for target in self.target.passes() {
            for n in 0..self.hosts.len() {
                let number = (first + n) % self.hosts.len();
                let opened = timeout(CONNECT_WAIT, self.open(number, *target, generation)).await;
                last = match opened {
                    Ok(Ok(session)) => return Ok(session),
                    Ok(Err(error)) => error,
                    Err(_) => {
                        let (host, port) = &self.hosts[number];
                        SqlError::Unavailable {
                            message: format!("{host}:{port} did not answer within {CONNECT_WAIT:?}"),
                        }
                    }
                };
            }
        }
        Err(last)
    }

    async fn open(
        self: &Arc<Self>,
        number: usize,
        target: Target,
        generation: usize,
    ) -> Result<Session, SqlError> {
        let (host, port) = (self.hosts[number].0.as_str(), self.hosts[number].1);
        let unreachable = |error: io::Error| SqlError::Unavailable {
            message: format!("failed to connect to {host}:{port}: {error}"),
        };
        let overrun = Overrun::default();
        let is_tcp = !matches!(self.endpoints[number], Endpoint::Unix(_));
        let mut is_tls = is_tcp && self.ssl_mode >= SslMode::Prefer;
        let mut may_switch = is_tcp && matches!(self.ssl_mode, SslMode::Allow | SslMode::Prefer);
        let mut is_pooler = self.is_pooler.load(Relaxed);
        let mut refusal = None;
        let ((client, role, driver), endpoint) = loop {
            let (stream, endpoint) = self.endpoints[number].connect().await.map_err(unreachable)?;
            let tls = is_tls
                .then(|| self.tls(number, overrun.clone()))
                .transpose()
                .map_err(unreachable)?;
            match self.log_in(stream, tls, is_pooler, &overrun).await {
                Ok(opened) => break (opened, endpoint),
                Err(error) if !is_pooler && pooler::refuses_options(&error) => is_pooler = true,
                Err(error)
                    if may_switch
                        && error
                            .code()
                            .map_or(is_tls, |code| WRONG_ENCRYPTION.contains(code)) =>
                {
                    (is_tls, may_switch, refusal) = (!is_tls, false, Some(error));
                }
                // If the second attempt got no error from the server, report the first refusal, which is more
                // informative.
                Err(error) => {
                    return Err(error::of_connect(
                        &refusal.filter(|_| error.code().is_none()).unwrap_or(error),
                    ));
                }
            }
        };
        let driver = async {
            if let Err(error) = driver.await {
                tracing::debug!(error = error_chain(&error), "a connection to Postgres ended");
            }
        };
        let driver = AbortOnDropHandle::new(self.tasks.spawn(driver));
        let accepts = target.accepts(&client, role).await;
        if !accepts.map_err(|error| error::of_connect(&error))? {
            return Err(SqlError::Unavailable {
                message: format!(
                    "{host}:{port} is not {}, as target_session_attrs requires",
                    target.name()
                ),
            });
        }
        let is_pooler = is_pooler || pooler::ignores_options(&client).await;
        if is_pooler && !self.is_pooler.swap(true, Relaxed) {
            tracing::info!(
                host,
                port,
                "this Postgres server is a connection pooler: its sessions keep no settings or prepared statements"
            );
        }
        let is_pooled = is_pooler && !self.is_direct;
        let mut pool_settings = None;
        if is_pooled {
            let learned = async {
                pooler::learn_types(&client).await?;
                pooler::PoolSettings::find(&client).await
            };
            pool_settings = Some(learned.await.map_err(|error| error::of_connect(&error))?);
        }
        let canceller = Canceller {
            number,
            generation,
            connector: self.clone(),
            token: client.cancel_token(),
            is_tls,
            endpoint,
        };
        let session = Session::new(client, driver.abort_handle(), overrun, canceller, pool_settings);
        driver.detach();
        Ok(session)
    }

    async fn log_in(
        &self,
        stream: Socket,
        tls: Option<Tls>,
        is_pooler: bool,
        overrun: &Overrun,
    ) -> Result<(Client, ServerRole, Driver), tokio_postgres::Error> {
        let mut login = self.config.clone();
        if !is_pooler {
            login.options(self.config.get_options().unwrap_or_default().to_owned() + &pooler::options());
        }
        Ok(match tls {
            None => {
                let (client, driver) = login
                    .ssl_mode(config::SslMode::Disable)
                    .connect_raw(Bounded::new(stream, overrun.clone()), NoTls)
                    .await?;
                (client, ServerRole::of(&driver), self.drive(driver))
            }
            Some(tls) => {
                let (client, driver) = login
                    .ssl_mode(config::SslMode::Require)
                    .connect_raw(stream, tls)
                    .await?;
                (client, ServerRole::of(&driver), self.drive(driver))
            }
        })
    }

    /// Runs a connection, and passes on its notifications.
    fn drive<S, T>(&self, mut connection: Connection<S, T>) -> Driver
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let notifications = self.notifications.clone();
        let schema_changes = self.schema_changes.clone();
        Box::pin(async move {
            while let Some(message) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
                match message? {
                    AsyncMessage::Notification(notification) if notification.channel() == SCHEMA_CHANNEL => {
                        schema_changes.fetch_add(1, Relaxed);
                    }
                    AsyncMessage::Notification(notification) => {
                        // Sending fails only if nobody waits for notifications.
                        let _ = notifications.send(notification.payload().to_owned());
                    }
                    _ => {}
                }
            }
            Ok(())
        })
    }

    fn tls(&self, number: usize, overrun: Overrun) -> io::Result<Tls> {
        Ok(Tls {
            connector: self.tls.clone(),
            name: self.hosts[number]
                .0
                .clone()
                .try_into()
                .map_err(io::Error::other)?,
            overrun,
            binds_channel: self.config.get_channel_binding() == ChannelBinding::Require,
        })
    }

    /// Runs work that must outlast its caller and the caller's runtime.
    pub(crate) fn spawn<F>(&self, work: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.tasks.spawn_on(work, &self.runtime)
    }
}

/// Cancels what a session runs, over a separate connection.
pub(crate) struct Canceller {
    /// The index of the session's host.
    number: usize,
    generation: usize,
    connector: Arc<Connector>,
    token: CancelToken,
    is_tls: bool,
    endpoint: Endpoint,
}

impl Canceller {
    /// Called when the server rejects writes. Replaces all sessions of this generation, and makes the next host the
    /// first to be tried. If several sessions call this at once, only one call has an effect.
    pub(crate) fn fail_over(&self) {
        let Connector {
            target,
            generation,
            first,
            hosts,
            ..
        } = &*self.connector;
        let next = self.generation + 1;
        if target.writes()
            && generation
                .compare_exchange(self.generation, next, Relaxed, Relaxed)
                .is_ok()
        {
            first.store((self.number + 1) % hosts.len(), Relaxed);
            tracing::warn!(
                host = hosts[self.number].0,
                "this Postgres server is read-only: new connections try the next server in the address first"
            );
        }
    }

    /// Replaces all sessions of this generation.
    pub(crate) fn retire(&self) {
        self.connector.generation.fetch_max(self.generation + 1, Relaxed);
    }

    /// The number of changes of the schema that this host knows of.
    pub(crate) fn schema_changes(&self) -> u64 {
        self.connector.schema_changes.load(Relaxed)
    }

    pub(crate) fn indirect_code(&self) -> &IndirectCode {
        &self.connector.indirect_code
    }

    pub(crate) fn count_schema_change(&self) {
        self.connector.schema_changes.fetch_add(1, Relaxed);
    }

    /// Whether sessions of this generation are still usable.
    pub(crate) fn is_current(&self) -> bool {
        self.generation == self.connector.generation.load(Relaxed)
    }

    /// Returns when the server has signalled the session's process, or can't be reached.
    pub(crate) async fn cancel(&self) {
        match timeout(CANCEL_WAIT, self.try_cancel()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(
                    error = error_chain(&error),
                    "failed to cancel a statement on Postgres"
                );
            }
            Err(_) => tracing::debug!("cancelling a statement on Postgres timed out"),
        }
    }

    async fn try_cancel(&self) -> io::Result<()> {
        let (mut stream, _) = self.endpoint.connect().await?;
        if self.is_tls {
            self.token
                .cancel_query_raw(&mut stream, self.connector.tls(self.number, Overrun::default())?)
                .await
        } else {
            self.token
                .cancel_query_raw(Bounded::new(&mut stream, Overrun::default()), NoTls)
                .await
        }
        .map_err(io::Error::other)?;
        // The server closes the connection when it has sent the signal.
        stream.take(1 << 10).read_to_end(&mut Vec::new()).await?;
        Ok(())
    }

    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.connector.spawn(work);
    }
}

/// Opens the pool's connections, and pauses after a failure.
pub(crate) struct Connections {
    connector: Arc<Connector>,
    /// With the reason of the last failure.
    server: Mutex<Reachability<String>>,
}

impl Connections {
    pub(crate) fn new(connector: Arc<Connector>) -> Self {
        Self {
            connector,
            server: Mutex::new(Reachability::new("Postgres", true)),
        }
    }

    /// Fails with the reason of the last failure, until it is time to try again.
    pub(crate) fn check_pause(&self) -> Result<(), SqlError> {
        match self.server.lock().pause() {
            None => Ok(()),
            Some(reason) => Err(SqlError::Unavailable {
                message: reason.clone(),
            }),
        }
    }

    /// Opens a session, whose task runs on this runtime. The result counts only if this is not cancelled, and with
    /// several hosts it may take longer than a caller waits: run it by [`Connections::spawn`].
    pub(crate) async fn open(&self) -> Result<Session, SqlError> {
        let opened = self.connector.clone().session().await;
        let mut server = self.server.lock();
        match &opened {
            Ok(_) => server.connected(),
            Err(SqlError::Unavailable { message }) => {
                server.failed(message.clone());
            }
            Err(other) => {
                server.failed(other.to_string());
            }
        }
        drop(server);
        opened
    }

    /// Runs work that must outlast its caller, on the caller's runtime.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.connector.tasks.spawn(work);
    }

    /// The error for a caller that has waited long enough for a connection.
    pub(crate) fn unanswered(&self) -> SqlError {
        let reason = self.server.lock().reason().cloned();
        SqlError::Unavailable {
            message: reason.unwrap_or_else(|| "no server has answered yet".to_owned()),
        }
    }

    /// Whether an idle session is still usable.
    pub(crate) async fn is_alive(&self, session: &Session) -> bool {
        if session.is_closed() {
            return false;
        }
        session.idle() <= IDLE_TRUST || matches!(timeout(CHECK_WAIT, session.ask()).await, Ok(true))
    }
}
