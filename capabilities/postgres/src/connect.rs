//! Opens connections to the server, checks idle ones, and cancels what they run.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::broadcast;
use tokio::time::timeout;
use tokio_postgres::config;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, CancelToken, Client, Config, Connection, NoTls};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use weft_capabilities::sql::SqlError;
use weft_capabilities::{Reachability, error_chain};

use crate::address::{Address, SslMode};
use crate::bounded::{Bounded, StreamState};
use crate::error;
use crate::indirect::IndirectCode;
use crate::notifications::SCHEMA_CHANNEL;
use crate::pooler;
use crate::server::{Endpoint, Server, Socket};
use crate::session::Session;
use crate::target::{ServerRole, Target};
use crate::time_zone::SessionZone;
use crate::tls::Tls;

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

/// A connection that has logged in.
pub(crate) struct LoggedIn {
    pub(crate) client: Client,
    role: ServerRole,
    driver: AbortOnDropHandle<()>,
    stream_state: StreamState,
    endpoint: Endpoint,
    is_tls: bool,
    is_pooler: bool,
}

impl LoggedIn {
    /// Tells the server that the connection ends, so that its log shows no error.
    pub(crate) fn log_out(self, connector: &Connector) {
        drop(self.client);
        connector.spawn(timeout(CHECK_WAIT, self.driver));
    }
}

/// Why a login has failed.
pub(crate) struct LoginFailure {
    pub(crate) error: SqlError,
    /// Whether the network does not reach the server's machine.
    pub(crate) has_no_route: bool,
}

/// The servers, and how to log in.
pub(crate) struct Connector {
    pub(crate) servers: Vec<Server>,
    /// Cancelled when it is known which servers may be used.
    pub(crate) surveyed: CancellationToken,
    /// Whether a host has turned out to be a pooler.
    is_pooler: AtomicBool,
    /// Whether a statement behind a pooler may have needed a composite type.
    needs_row_types: AtomicBool,
    zone: SessionZone,
    /// Whether callers begin and end transactions themselves.
    is_direct: bool,
    pub(crate) target: Target,
    /// The index of the host that is tried first.
    first: AtomicUsize,
    /// Incremented when the existing sessions become unusable, for example because their server no longer accepts
    /// writes.
    generation: AtomicUsize,
    runtime: Handle,
    tasks: TaskTracker,
    /// Gets the payloads of the notifications about jobs.
    pub(crate) notifications: broadcast::Sender<String>,
    /// Counts the changes of the schema that this host has made, heard of, or may have missed.
    pub(crate) schema_changes: Arc<AtomicU64>,
    indirect_code: IndirectCode,
}

impl Connector {
    /// For `servers`, which begin with those of `address`. `is_direct` is set for [`crate::direct`].
    pub(crate) fn new(address: &Address, servers: Vec<Server>, is_direct: bool, tasks: TaskTracker) -> Self {
        let surveyed = CancellationToken::new();
        if is_direct || servers.len() == 1 {
            surveyed.cancel();
        }
        Self {
            servers,
            surveyed,
            is_direct,
            is_pooler: address.is_pooler.into(),
            needs_row_types: AtomicBool::new(false),
            zone: SessionZone::default(),
            target: address.target,
            first: AtomicUsize::new(0),
            generation: AtomicUsize::new(0),
            runtime: Handle::current(),
            notifications: broadcast::Sender::new(NOTIFICATIONS_MAX),
            schema_changes: Arc::default(),
            indirect_code: IndirectCode::default(),
            tasks,
        }
    }

    /// Sets the time zone of its sessions.
    pub(crate) fn in_zone(self, zone: SessionZone) -> Self {
        Self { zone, ..self }
    }

    /// Makes logins keep the settings of the server, as they do behind a pooler.
    pub(crate) fn without_settings(self) -> Self {
        self.is_pooler.store(true, Relaxed);
        self
    }

    /// Replaces all sessions after their present use. New sessions try the server `first` before the others.
    pub(crate) fn renew_sessions(&self, first: Option<usize>) {
        first.inspect(|first| self.first.store(*first, Relaxed));
        self.generation.fetch_add(1, Relaxed);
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

        self.surveyed.cancelled().await;
        // Read first: if sessions become unusable while this one is opened, it may be one of them.
        let generation = self.generation.load(Relaxed);
        let first = self.first.load(Relaxed);

        for target in self.target.passes() {
            for n in 0..self.servers.len() {
                let number = (first + n) % self.servers.len();
                let server = &self.servers[number];
                // The token is taken first, so that a server that is barred meanwhile ends this session too.
                let ended = server.sessions.lock().clone();
                if let Some(message) = server.barred.lock().clone() {
                    if n == 0 {
                        last = SqlError::Unavailable { message };
                    }
                    continue;
                }

                let login = self.clone().open(number, *target, generation, ended.clone());
                let opening = timeout(server.connect_wait(), self.on_own_threads(login));
                last = match ended.run_until_cancelled(opening).await {
                    Some(Ok(Ok(session))) => return Ok(session),
                    Some(Ok(Err(error))) => error,
                    Some(Err(_)) | None => SqlError::Unavailable {
                        message: server.silence(),
                    },
                };
            }
        }

        Err(last)
    }

    /// Connects to `server` and logs in, without sending a statement. The connection is closed when `ended` is cancelled.
    pub(crate) async fn connect(
        &self,
        server: &Server,
        ended: CancellationToken,
    ) -> Result<LoggedIn, LoginFailure> {
        let unreachable = |error: io::Error| LoginFailure {
            has_no_route: matches!(
                error.kind(),
                io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable | io::ErrorKind::TimedOut
            ),
            error: SqlError::Unavailable {
                message: format!("failed to connect to {server}: {error}"),
            },
        };

        let stream_state = StreamState::default();
        let is_tcp = !matches!(server.endpoint, Endpoint::Unix(_));
        let mut is_tls = is_tcp && server.ssl_mode >= SslMode::Prefer;
        let mut may_switch = is_tcp && matches!(server.ssl_mode, SslMode::Allow | SslMode::Prefer);
        let mut is_pooler = self.is_pooler.load(Relaxed);
        let mut refusal = None;

        let ((client, role, driver), endpoint) = loop {
            let (stream, endpoint) = server.connect(&server.endpoint).await.map_err(unreachable)?;
            let tls = is_tls
                .then(|| server.tls(stream_state.clone()))
                .transpose()
                .map_err(unreachable)?;
            match self
                .log_in(&server.config, stream, tls, is_pooler, &stream_state)
                .await
            {
                Ok(opened) => break (opened, endpoint),
                Err(error) if !is_pooler && pooler::refuses_options(&error) => is_pooler = true,
                Err(error)
                    if may_switch
                        && error
                            .code()
                            .map_or(is_tls && !is_failed_handshake(&error), |code| {
                                WRONG_ENCRYPTION.contains(code)
                            }) =>
                {
                    (is_tls, may_switch, refusal) = (!is_tls, false, Some(error));
                }
                // If the second attempt got no error from the server, report the first refusal, which is more
                // informative.
                Err(error) => {
                    return Err(LoginFailure {
                        error: error::of_connect(
                            &refusal.filter(|_| error.code().is_none()).unwrap_or(error),
                        ),
                        has_no_route: false,
                    });
                }
            }
        };

        let driver = async {
            if let Some(Err(error)) = ended.run_until_cancelled_owned(driver).await {
                tracing::debug!(error = error_chain(&error), "a connection to Postgres ended");
            }
        };
        let driver = AbortOnDropHandle::new(self.tasks.spawn(driver));

        Ok(LoggedIn {
            client,
            role,
            driver,
            stream_state,
            endpoint,
            is_tls,
            is_pooler,
        })
    }

    async fn open(
        self: Arc<Self>,
        number: usize,
        target: Target,
        generation: usize,
        ended: CancellationToken,
    ) -> Result<Session, SqlError> {
        let server = &self.servers[number];
        // Each session has its own token, because every poll of a token takes its lock.
        let connected = self.connect(server, ended.child_token()).await;
        let LoggedIn {
            client,
            role,
            driver,
            stream_state,
            endpoint,
            is_tls,
            is_pooler,
        } = connected.map_err(|failure| failure.error)?;

        let accepts = target.accepts(&client, role).await;
        if !accepts.map_err(|error| error::of_connect(&error))? {
            return Err(SqlError::Unavailable {
                message: format!(
                    "{server} is not {}, as target_session_attrs requires",
                    target.name()
                ),
            });
        }

        let is_pooler = is_pooler || pooler::ignores_options(&client).await;
        if is_pooler && !self.is_pooler.swap(true, Relaxed) {
            tracing::info!(
                %server,
                "this Postgres server is a connection pooler: its sessions keep no settings or prepared statements"
            );
        }

        let is_pooled = is_pooler && !self.is_direct;
        let mut pool_settings = None;
        if is_pooled {
            let learned = async {
                pooler::learn_types(&client, self.needs_row_types.load(Relaxed)).await?;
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
        let session = Session::new(
            client,
            driver.abort_handle(),
            stream_state,
            canceller,
            pool_settings,
        );
        driver.detach();
        Ok(session)
    }

    async fn log_in(
        &self,
        config: &Config,
        stream: Socket,
        tls: Option<Tls>,
        is_pooler: bool,
        stream_state: &StreamState,
    ) -> Result<(Client, ServerRole, Driver), tokio_postgres::Error> {
        let mut login = config.clone();
        if !is_pooler {
            login.options(config.get_options().unwrap_or_default().to_owned() + &pooler::options(self.zone));
        }
        Ok(match tls {
            None => {
                let (client, driver) = login
                    .ssl_mode(config::SslMode::Disable)
                    .connect_raw(Bounded::new(stream, stream_state.clone()), NoTls)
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

    /// Computes `login` on the threads of this connector's runtime. Its sockets and tasks belong to the caller's runtime.
    ///
    /// Hashing a password takes milliseconds. The caller's thread may have a low priority, so that a login on a busy machine
    /// would run out of time there, and the server would count as unreachable for all callers.
    async fn on_own_threads<T: Send + 'static>(
        &self,
        login: impl Future<Output = Result<T, SqlError>> + Send + 'static,
    ) -> Result<T, SqlError> {
        let caller = Handle::current();
        let mut login = Box::pin(login);
        let task = AbortOnDropHandle::new(self.spawn(std::future::poll_fn(move |cx| {
            let _entered = caller.enter();
            login.as_mut().poll(cx)
        })));
        // Without a result, the runtime is shutting down.
        task.await.unwrap_or(Err(SqlError::Closed))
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
    /// The server of the session.
    pub(crate) fn server(&self) -> &Server {
        &self.connector.servers[self.number]
    }

    /// Called when the server rejects writes. Replaces all sessions of this generation, and makes the next host the
    /// first to be tried. If several sessions call this at once, only one call has an effect.
    pub(crate) fn fail_over(&self) {
        let Connector {
            target,
            generation,
            first,
            servers,
            ..
        } = &*self.connector;
        let next = self.generation + 1;
        if target.writes()
            && generation
                .compare_exchange(self.generation, next, Relaxed, Relaxed)
                .is_ok()
        {
            first.store((self.number + 1) % servers.len(), Relaxed);
            tracing::warn!(
                server = %servers[self.number],
                "this Postgres server is read-only: new connections try the next server in the address first"
            );
        }
    }

    /// Makes later sessions behind a pooler also [learn](pooler::learn_types) the composite types.
    pub(crate) fn require_row_types(&self) {
        self.connector.needs_row_types.store(true, Relaxed);
    }

    /// Replaces all sessions of this generation.
    pub(crate) fn retire(&self) {
        self.connector.generation.fetch_max(self.generation + 1, Relaxed);
    }

    /// The time zone of the session.
    pub(crate) fn zone(&self) -> SessionZone {
        self.connector.zone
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
        let (mut stream, _) = self.server().connect(&self.endpoint).await?;
        if self.is_tls {
            self.token
                .cancel_query_raw(&mut stream, self.server().tls(StreamState::default())?)
                .await
        } else {
            self.token
                .cancel_query_raw(Bounded::new(&mut stream, StreamState::default()), NoTls)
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

    pub(crate) fn connector(&self) -> &Connector {
        &self.connector
    }

    /// The longest time that the address allows for a login at one of its servers.
    pub(crate) fn login_wait(&self) -> Duration {
        let waits = self.connector.servers.iter().map(Server::connect_wait);
        waits.max().unwrap_or_default()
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

/// Whether a server has offered TLS, and the handshake has then failed. That must not end in a connection without encryption.
fn is_failed_handshake(error: &tokio_postgres::Error) -> bool {
    let error = error_chain(error);
    error.contains("TLS handshake") && !error.contains("does not support TLS")
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn login_takes_no_time_of_the_callers_thread_but_its_connection_belongs_to_the_caller() {
        let own = Builder::new_multi_thread().thread_name("own").build().unwrap();
        let caller = Builder::new_current_thread().build().unwrap();
        let address = Address::of_provider("postgres://app@127.0.0.1/db").unwrap();
        let connector =
            own.block_on(async { Connector::new(&address, Vec::new(), false, TaskTracker::new()) });
        let thread = || std::thread::current().name().map(str::to_owned);
        let (of_login, of_connection) = caller
            .block_on(connector.on_own_threads(async move {
                let of_connection = Handle::current().spawn(async move { thread() }).await.unwrap();
                Ok((thread(), of_connection))
            }))
            .unwrap();
        assert_eq!((of_login.as_deref(), of_connection), (Some("own"), thread()));
    }
}
