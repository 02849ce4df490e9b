//! One connection to one server, and how it is made.

use std::future::ready;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use async_nats::client::traits::Publisher as _;
use async_nats::connection::State;
use async_nats::message::OutboundMessage;
use async_nats::rustls::ClientConfig;
use async_nats::{AuthError, ConnectOptions, Event, PublishErrorKind, ServerAddr};
use tokio::sync::{SetOnce, watch};
use tokio::time::timeout;
use weft_tls::{Identity, TlsError, Trust, Verify};

use crate::handshake;
use crate::login::{Auth, read_credentials};

/// The timeout of the extra login that learns `max_payload`. The server has just accepted the first login.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(3);

/// How the connection is encrypted.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// Whether TLS is required. A URL that begins with `tls://` requires it too.
    pub required: bool,
    /// Whether the TLS handshake precedes the server's first message. Some proxies require that.
    pub first: bool,
    /// The authorities for the server's certificate, in PEM; if empty, the system's.
    pub authorities: Vec<PathBuf>,
    /// This side's certificate and key, in PEM, for servers that request one.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// Where and how to connect.
#[derive(Clone)]
pub struct Settings {
    /// Servers of one cluster. One that can be reached is enough.
    pub servers: Vec<ServerAddr>,
    /// Additional servers, which the cluster announced earlier.
    pub announced: Vec<ServerAddr>,
    /// The credentials.
    pub auth: Auth,
    /// The encryption.
    pub tls: Tls,
    /// The prefix of subjects that the user may subscribe to.
    pub inbox: String,
    /// Sets all other options. The second argument is the number of servers.
    pub options: Arc<dyn Fn(ConnectOptions, usize) -> ConnectOptions + Send + Sync>,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No server accepted it.
    #[error(transparent)]
    Server(#[from] async_nats::ConnectError),
    /// A file is missing, or has no credentials.
    #[error("failed to read the NATS credentials in {}", path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A certificate or a key can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Why a message was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsent {
    /// It is larger than the server or the account allows.
    TooLarge,
    /// The connection is permanently closed.
    Closed,
}

pub(crate) type OnEvent = Arc<dyn Fn(&Event) + Send + Sync>;

/// Makes connections.
pub(crate) struct Connector {
    pub(crate) settings: Settings,
    tls: ClientConfig,
    /// Whether async-nats can use `tls`. Given a custom configuration, it also reads the system's certificates, and
    /// fails if any of them is unreadable.
    takes_tls: bool,
    on_event: OnEvent,
}

impl Connector {
    pub(crate) fn new(mut settings: Settings, on_event: OnEvent) -> Result<Self, ConnectError> {
        if let Auth::Credentials(path) = &settings.auth {
            read_credentials(path).map_err(|source| ConnectError::Credentials {
                path: path.clone(),
                source,
            })?;
        }
        // Servers are announced without a scheme and by address, while their certificates often have only names.
        settings.tls.required |= settings.servers.iter().all(ServerAddr::tls_required);
        let hosts = settings.servers.iter().map(|server| server.host().to_owned());
        let names = hosts.filter(|host| host.parse::<IpAddr>().is_err()).collect();
        let files = settings.tls.certificate.clone();
        let identity = files.map(|(certificate, key)| Identity { certificate, key });
        Ok(Self {
            tls: weft_tls::reloading_config(&settings.tls.authorities, Verify::AddressAs(names), identity)?,
            takes_tls: settings.tls.authorities.is_empty() || Trust::system().is_complete(),
            settings,
            on_event,
        })
    }

    /// Connects to a configured server or to one of `others`. Publishing waits until the connection is opened.
    pub(crate) async fn connect(&self, others: Vec<ServerAddr>) -> Result<Connection, ConnectError> {
        let mut servers = self.settings.servers.clone();
        for server in self.settings.announced.iter().cloned().chain(others) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        let status = Arc::new(Status::default());
        let (seen, on_event) = (status.clone(), self.on_event.clone());
        let options = (self.settings.options)(self.options(), servers.len()).event_callback(move |event| {
            seen.was_lost.fetch_or(event == Event::Disconnected, Relaxed);
            if matches!(event, Event::LameDuckMode | Event::Connected) {
                seen.is_lame_duck.send_replace(event == Event::LameDuckMode);
            }
            if !seen.is_replaced.load(Relaxed) {
                on_event(&event);
            }
            ready(())
        });
        let connection = Connection {
            client: options.connect(&servers[..]).await?,
            account_payload_max: usize::MAX.into(),
            status,
            opened: SetOnce::new(),
        };
        self.learn_payload_max(&connection).await;
        Ok(connection)
    }

    fn options(&self) -> ConnectOptions {
        let Settings { auth, tls, .. } = self.settings.clone();
        let mut options = ConnectOptions::with_auth_callback(move |nonce| {
            ready(auth.answer(&nonce).map_err(AuthError::new))
        });
        options = options.require_tls(tls.required);
        if tls.first {
            options = options.tls_first();
        }
        if self.takes_tls {
            return options.tls_client_config(self.tls.clone());
        }
        if let Some((certificate, key)) = tls.certificate {
            options = options.add_client_certificate(certificate, key);
        }
        tls.authorities
            .into_iter()
            .fold(options, ConnectOptions::add_root_certificates)
    }

    /// Learns the limit of the user's account, if the server has accounts.
    pub(crate) async fn learn_payload_max(&self, connection: &Connection) {
        let client = &connection.client;
        if matches!(self.settings.auth, Auth::None) && !client.server_info().auth_required {
            return;
        }
        // async-nats does not report which of these servers it is connected to.
        let pool = timeout(HANDSHAKE_WAIT, client.server_pool()).await;
        let mut failure = None;
        for server in pool
            .into_iter()
            .flatten()
            .flatten()
            .filter(|server| server.did_connect)
        {
            let asked = handshake::payload_max(&server.addr, &self.settings, &self.tls);
            match timeout(HANDSHAKE_WAIT, asked)
                .await
                .unwrap_or_else(|late| Err(late.into()))
            {
                Ok(found) => {
                    return connection
                        .account_payload_max
                        .store(found.unwrap_or(usize::MAX), Relaxed);
                }
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure {
            tracing::warn!(%error, "failed to learn the max_payload of the NATS account");
        }
    }
}

/// A connection to one server at a time. async-nats reconnects it if its options allow that.
pub struct Connection {
    pub(crate) client: async_nats::Client,
    pub(crate) status: Arc<Status>,
    account_payload_max: AtomicUsize,
    /// Set once the messages sent on the previous connection have reached their server.
    opened: SetOnce<()>,
}

#[derive(Default)]
pub(crate) struct Status {
    /// Whether the server is in lame duck mode. Reset on each reconnection.
    pub(crate) is_lame_duck: watch::Sender<bool>,
    pub(crate) was_lost: AtomicBool,
    pub(crate) is_replaced: AtomicBool,
    /// Needed because async-nats reports a drained connection as connected.
    pub(crate) is_closed: AtomicBool,
}

impl Connection {
    pub(crate) fn open(&self) {
        let _ = self.opened.set(());
    }

    pub(crate) async fn servers(&self) -> Vec<ServerAddr> {
        let pool = self.client.server_pool().await.unwrap_or_default();
        pool.into_iter().map(|server| server.addr).collect()
    }

    /// Whether it is connected, as far as is known.
    pub fn is_connected(&self) -> bool {
        self.client.connection_state() == State::Connected && !self.status.is_closed.load(Relaxed)
    }

    pub(crate) fn payload_max(&self) -> usize {
        self.client
            .max_payload()
            .min(self.account_payload_max.load(Relaxed))
    }

    /// The version of its server.
    pub fn server_version(&self) -> String {
        self.client.server_info().version
    }

    /// Sends a message, as soon as there is room for it.
    ///
    /// # Errors
    /// [`Unsent`].
    pub async fn publish(&self, message: OutboundMessage) -> Result<(), Unsent> {
        // A server closes the connection of a client that sends more.
        if len_of(&message) > self.account_payload_max.load(Relaxed) {
            return Err(Unsent::TooLarge);
        }
        self.opened.wait().await;
        let sent = self.client.publish_message(message).await;
        sent.map_err(|error| match error.kind() {
            PublishErrorKind::MaxPayloadExceeded => Unsent::TooLarge,
            PublishErrorKind::InvalidSubject | PublishErrorKind::Send => Unsent::Closed,
        })
    }

    /// Waits until all messages are written to the socket, without a timeout.
    pub async fn flush(&self) {
        let _ = self.client.flush().await;
    }

    /// Ends all subscriptions, and the connection.
    pub async fn drain(&self) {
        let _ = self.client.drain().await;
    }
}

/// The bytes that count towards `max_payload`.
fn len_of(message: &OutboundMessage) -> usize {
    let headers = message.headers.as_ref().map_or(0, |headers| {
        let lines = headers.iter().flat_map(|(name, values)| {
            let name: &str = name.as_ref();
            values
                .iter()
                .map(move |value| name.len() + value.as_str().len() + ": \r\n".len())
        });
        "NATS/1.0\r\n\r\n".len() + lines.sum::<usize>()
    });
    message.payload.len() + headers
}
