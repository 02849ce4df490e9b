//! One connection to Redis: connects, checks the connection, and reconnects.
//!
//! Owns how a connection is made and checked; `weft_capabilities::supervised` keeps it up. [`super::pool`] chooses
//! between several links.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redis::aio::{ConnectionLike, MultiplexedConnection, PubSub};
use redis::sentinel::{SentinelClient, SentinelClientBuilder, SentinelServerType};
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, ConnectionInfo, IntoConnectionInfo,
    RedisError, RedisResult, TlsCertificates, TlsMode, Value,
};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use weft_capabilities::supervised::{Connect, Connected, NoConnection, Supervised};
use weft_capabilities::{KeyValueError, error_chain};

use crate::error::{self, ConnectionImpact, OpenError};
use crate::{Deployment, RedisOptions};

/// The longest wait for a connection.
const CONNECT_WAIT: Duration = Duration::from_secs(3);
/// How often an idle connection is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The longest wait for the answer to that check.
const CHECK_WAIT: Duration = Duration::from_secs(1);

/// A connection. Cheap to clone; all clones share one socket.
#[derive(Clone)]
pub(crate) struct Connection(MultiplexedConnection);

impl Connection {
    pub(crate) async fn send(&mut self, command: &Cmd) -> RedisResult<Value> {
        self.0.req_packed_command(command).await?.extract_error()
    }

    /// Sends a command to a node that is importing the slot of its keys.
    pub(crate) async fn send_asking(&mut self, command: &Cmd) -> RedisResult<Value> {
        let mut both = redis::pipe();
        both.cmd("ASKING").add_command(command.clone());
        let answers = self.0.req_packed_commands(&both, 0, 2).await?;
        answers.into_iter().last().unwrap_or(Value::Nil).extract_error()
    }
}

/// Why there is no usable connection.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Reason {
    Denied,
    Away(Arc<str>),
}

impl Reason {
    pub(crate) fn of(error: RedisError) -> Self {
        match error::of_command(error) {
            KeyValueError::AccessDenied => Self::Denied,
            KeyValueError::Unavailable(message) => Self::Away(message.into()),
            other => Self::Away(error_chain(&other).into()),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Denied => "the server refuses the user or the password",
            Self::Away(message) => message,
        })
    }
}

pub(crate) fn error_of(none: NoConnection<Reason>) -> KeyValueError {
    match none {
        NoConnection::Down(Reason::Denied) => KeyValueError::AccessDenied,
        NoConnection::Down(Reason::Away(message)) => KeyValueError::Unavailable(message.to_string()),
        NoConnection::Closed => KeyValueError::Closed,
    }
}

/// A connection that is kept up, and checked when callers report errors.
pub(crate) struct Link {
    supervised: Supervised<Connection, Reason>,
    signal: Arc<CheckSignal>,
}

/// How callers report suspicious errors.
#[derive(Default)]
struct CheckSignal {
    wake: Notify,
    replace: AtomicBool,
}

struct Connector {
    source: Source,
    signal: Arc<CheckSignal>,
}

impl Connect for Connector {
    type Connection = Connection;
    type Reason = Reason;

    const SERVER: &'static str = "Redis";

    async fn run(&mut self, mut connected: Connected<'_, Connection, Reason>) -> Reason {
        match self.source.connect().await {
            Ok(connection) => {
                self.signal.replace.store(false, Ordering::Release);
                connected.publish(connection.clone());
                watch_over(connection, &self.signal).await
            }
            Err(reason) => reason,
        }
    }
}

impl Link {
    /// Starts to connect. The connection lives on the runtime of this call. `logs` enables log lines about its state.
    pub(crate) fn start(settings: &Settings, logs: bool) -> Result<Self, OpenError> {
        let signal = Arc::new(CheckSignal::default());
        let connector = Connector {
            source: settings.source()?,
            signal: signal.clone(),
        };
        Ok(Self {
            supervised: Supervised::start(connector, logs),
            signal,
        })
    }

    /// The connection, or why there is none; `None` until the first attempt to connect has ended.
    pub(crate) fn known(&self) -> Option<Result<Connection, KeyValueError>> {
        Some(self.supervised.known()?.map_err(error_of))
    }

    /// The connection. Waits only for the first attempt to connect.
    pub(crate) async fn connection(&self) -> Result<Connection, KeyValueError> {
        self.supervised.connection().await.map_err(error_of)
    }

    /// The connection, if there is one.
    pub(crate) fn up(&self) -> Option<Connection> {
        self.supervised.known()?.ok()
    }

    /// Whether the link is closed permanently.
    pub(crate) fn is_closed(&self) -> bool {
        self.supervised.is_closed()
    }

    /// Requests a check of the connection after a caller got an error.
    pub(crate) fn report(&self, impact: ConnectionImpact) {
        if impact == ConnectionImpact::Fine {
            return;
        }
        if impact == ConnectionImpact::Replace {
            self.signal.replace.store(true, Ordering::Release);
        }
        self.signal.wake.notify_one();
    }

    pub(crate) fn refuse(&self) {
        self.supervised.refuse();
    }

    pub(crate) fn close(&self) {
        self.supervised.close();
    }
}

/// Returns the reason when the connection is no longer usable.
async fn watch_over(mut connection: Connection, signal: &CheckSignal) -> Reason {
    let ping = redis::cmd("PING");
    loop {
        tokio::select! {
            () = signal.wake.notified() => {}
            () = sleep(CHECK_INTERVAL) => {}
        }
        if signal.replace.load(Ordering::Acquire) {
            return Reason::Away("the server no longer accepts writes".into());
        }
        match timeout(CHECK_WAIT, connection.send(&ping)).await {
            Ok(Err(error)) if error::judge(&error) != ConnectionImpact::Fine => return Reason::of(error),
            Ok(_) => {}
            Err(_) => {
                return Reason::Away(format!("the Redis server did not answer within {CHECK_WAIT:?}").into());
            }
        }
    }
}

/// The validated settings for new connections.
#[derive(Clone)]
pub(crate) struct Settings {
    infos: Vec<ConnectionInfo>,
    first: ConnectionInfo,
    tls: bool,
    certificates: TlsCertificates,
    deployment: Deployment,
    sentinel_user: Option<String>,
    sentinel_password: Option<String>,
}

impl Settings {
    pub(crate) fn read(options: &RedisOptions) -> Result<Self, OpenError> {
        let infos = options
            .urls
            .iter()
            .enumerate()
            .map(|(n, url)| {
                let info = url.as_str().into_connection_info();
                info.map_err(|_| OpenError::Address { n: n + 1 })
            })
            .collect::<Result<Vec<_>, _>>()?;
        let first = infos.first().cloned().ok_or(OpenError::NoAddress)?;
        let is_tls = |info: &ConnectionInfo| matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        let tls = is_tls(&first);
        if infos.iter().any(|info| is_tls(info) != tls) {
            return Err(OpenError::MixedTls);
        }
        if let Err(unused) = options.check_ca_file() {
            tracing::warn!(server = %first.addr(), "{unused}");
        }
        let ca_file = options.ca_file.as_deref().filter(|_| tls);
        let root_cert = ca_file.map(weft_tls::read_pem).transpose()?;
        if options.identity.is_some() && !tls {
            return Err(OpenError::IdentityWithoutTls);
        }
        let identity = options
            .identity
            .as_ref()
            .map(weft_tls::Identity::read_pem)
            .transpose()?;
        if tls {
            // The client uses the process-wide TLS provider. One that is already installed stays.
            rustls::crypto::ring::default_provider().install_default().ok();
        }
        Ok(Self {
            infos,
            first,
            tls,
            certificates: TlsCertificates {
                client_tls: identity.map(|(client_cert, client_key)| ClientTlsConfig {
                    client_cert,
                    client_key,
                }),
                root_cert,
            },
            deployment: options.deployment.clone(),
            sentinel_user: options.sentinel_user.clone(),
            sentinel_password: options.sentinel_password.clone(),
        })
    }

    /// The hosts and ports of the addresses.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (String, u16)> {
        self.infos.iter().filter_map(|info| match info.addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                Some((host.clone(), *port))
            }
            _ => None,
        })
    }

    /// Returns a copy of these settings that addresses one node of a cluster.
    pub(crate) fn of_node(&self, (host, port): (String, u16)) -> Self {
        let address = match self.first.addr().clone() {
            ConnectionAddr::TcpTls {
                insecure, tls_params, ..
            } => ConnectionAddr::TcpTls {
                host,
                port,
                insecure,
                tls_params,
            },
            _ => ConnectionAddr::Tcp(host, port),
        };
        Self {
            first: self.first.clone().set_addr(address),
            ..self.clone()
        }
    }

    /// A connection that is not kept up.
    pub(crate) async fn connect(&self) -> Result<Connection, Reason> {
        let mut source = self
            .source()
            .map_err(|error| Reason::Away(error_chain(&error).into()))?;
        source.connect().await
    }

    pub(crate) fn database(&self) -> i64 {
        self.first.redis_settings().db()
    }

    /// A separate connection for notifications, to the server that accepts writes.
    pub(crate) async fn listen(&self) -> RedisResult<PubSub> {
        let source = self.source().map_err(|error| match error {
            OpenError::Client(error) => error,
            other => std::io::Error::other(other).into(),
        })?;
        match source {
            Source::Server(client) => client.get_async_pubsub().await,
            Source::Sentinel(mut client) => client.async_get_client().await?.get_async_pubsub().await,
        }
    }

    fn source(&self) -> Result<Source, OpenError> {
        let Self {
            infos, first, tls, ..
        } = self;
        let certificates = self.certificates.clone();
        let settings = first.redis_settings().clone();
        match &self.deployment {
            Deployment::Server | Deployment::Cluster if *tls => {
                Client::build_with_tls(first.clone(), certificates)
                    .map(|client| Source::Server(Box::new(client)))
            }
            Deployment::Server | Deployment::Cluster => {
                Client::open(first.clone()).map(|client| Source::Server(Box::new(client)))
            }
            Deployment::Sentinel { service } => {
                let addresses = infos.iter().map(|info| info.addr().clone());
                let mut builder =
                    SentinelClientBuilder::new(addresses, service.as_str(), SentinelServerType::Master)
                        .map_err(OpenError::Client)?
                        .set_client_to_redis_db(settings.db());
                if let Some(username) = settings.username() {
                    builder = builder.set_client_to_redis_username(username);
                }
                if let Some(password) = settings.password() {
                    builder = builder.set_client_to_redis_password(password);
                }
                if let Some(user) = &self.sentinel_user {
                    builder = builder.set_client_to_sentinel_username(user);
                }
                if let Some(password) = &self.sentinel_password {
                    builder = builder.set_client_to_sentinel_password(password);
                }
                if *tls {
                    builder = builder
                        .set_client_to_redis_tls_mode(TlsMode::Secure)
                        .set_client_to_redis_certificates(certificates.clone())
                        .set_client_to_sentinel_tls_mode(TlsMode::Secure)
                        .set_client_to_sentinel_certificates(certificates);
                }
                builder.build().map(|client| Source::Sentinel(Box::new(client)))
            }
        }
        .map_err(OpenError::Client)
    }
}

/// The client that makes connections.
enum Source {
    Server(Box<Client>),
    Sentinel(Box<SentinelClient>),
}

impl Source {
    async fn connect(&mut self) -> Result<Connection, Reason> {
        // Callers have their own timeouts.
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CONNECT_WAIT))
            .set_response_timeout(None);
        let connected = async {
            match self {
                Self::Server(client) => client.get_multiplexed_async_connection_with_config(&config).await,
                Self::Sentinel(client) => client.get_async_connection_with_config(&config).await,
            }
        };
        match timeout(CONNECT_WAIT, connected).await {
            Ok(connected) => connected.map(Connection).map_err(Reason::of),
            Err(_) => Err(Reason::Away(
                format!("the Redis server did not answer within {CONNECT_WAIT:?}").into(),
            )),
        }
    }
}
