//! Settings of a connection to NATS.

use std::path::PathBuf;
use std::time::Duration;

use async_nats::{ConnectOptions, ServerAddr};

use super::super::TransportError;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Membership and the control store: little data, which is urgent.
    Control,
    /// Calls.
    Calls,
    /// Streams and artifacts.
    Bulk,
}

/// The credentials of a connection.
#[derive(Clone, Default)]
pub enum Auth {
    /// No credentials.
    #[default]
    None,
    /// With a token.
    Token(String),
    /// With a name and a password.
    Password {
        /// The name.
        user: String,
        /// The password.
        password: String,
    },
    /// With the seed of an nkey of the user kind (`SU...`).
    Nkey(String),
    /// With a credentials file: a user's JWT and its seed.
    Credentials(PathBuf),
}

/// How the connection is encrypted.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// Whether TLS is required. A URL that begins with `tls://` requires it too.
    pub required: bool,
    /// Whether TLS begins before the server's first message, as some proxies need.
    pub first: bool,
    /// The authorities for the server's certificate, in PEM; if empty, the system's.
    pub authorities: Vec<PathBuf>,
    /// This side's certificate and key, in PEM, for servers that request one.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// Where and how to connect.
#[derive(Clone)]
pub struct NatsSettings {
    /// URLs of the servers of one cluster. One that can be reached is enough.
    pub servers: Vec<String>,
    /// The name of this connection in the server's reports.
    pub name: String,
    /// The prefix of reply subjects: `_INBOX` and the host, so that permissions can be granted for it.
    pub inbox: String,
    /// The role of the connection.
    pub role: Role,
    /// The credentials.
    pub auth: Auth,
    /// The encryption.
    pub tls: Tls,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum NatsError {
    /// No server accepted the connection.
    #[error(
        "failed to connect to NATS at {servers}: does a server run there, and are the credentials right?"
    )]
    Connect {
        /// The servers.
        servers: String,
        /// The cause.
        source: async_nats::ConnectError,
    },
    /// A file is missing, or has no credentials.
    #[error("failed to read the NATS credentials in {}", path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The connection was lost again at once.
    #[error("failed to set up the connection to NATS")]
    Subscribe(#[from] async_nats::SubscribeError),
    /// The server does not allow this user to subscribe to its inbox.
    #[error("the NATS server does not answer on this host's inbox: may the user subscribe to it?")]
    Inbox(#[from] TransportError),
    /// The prefix of an inbox is invalid.
    #[error(
        "`{0}` can't be the inbox: it begins with `_INBOX` and has letters, digits, `-`, `_` and `.` only"
    )]
    InboxName(String),
}

/// How long connecting to a server may take.
const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// The most messages that a subscription holds before the client drops them: all frames that the windows of streams
/// allow.
const SUBSCRIPTION_LEN: usize = 150_000;

impl Role {
    /// All roles.
    pub const ALL: [Self; 3] = [Self::Control, Self::Calls, Self::Bulk];

    /// The role's name in logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Calls => "calls",
            Self::Bulk => "bulk",
        }
    }

    /// How often the client pings the server. After three pings without an answer, it reconnects.
    fn ping_interval(self) -> Duration {
        match self {
            Self::Control => Duration::from_secs(1),
            Self::Calls | Self::Bulk => Duration::from_secs(2),
        }
    }
}

/// Checks the URL of a server.
///
/// # Errors
/// What is wrong with it, and what was expected.
pub fn check_server(url: &str) -> Result<(), String> {
    match url.parse::<ServerAddr>() {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{error}: expected nats://HOST:PORT")),
    }
}

impl NatsSettings {
    /// Settings for `servers`, without credentials.
    pub fn new(servers: Vec<String>, host: &str, role: Role) -> Self {
        Self {
            servers,
            name: format!("weft {host} {}", role.as_str()),
            inbox: format!("_INBOX_{host}"),
            role,
            auth: Auth::None,
            tls: Tls::default(),
        }
    }

    /// The servers, without the user and the password that a URL may have.
    pub(super) fn shown_servers(&self) -> String {
        let shown = self.servers.iter().map(|url| match url.parse::<ServerAddr>() {
            Ok(server) => format!("{}:{}", server.host(), server.port()),
            Err(_) => "an invalid URL".to_owned(),
        });
        shown.collect::<Vec<_>>().join(", ")
    }

    pub(super) async fn options(&self) -> Result<ConnectOptions, NatsError> {
        let of_subject = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let well_formed = self.inbox.chars().all(of_subject) && !self.inbox.contains("..");
        if !(self.inbox.starts_with("_INBOX") && well_formed && !self.inbox.ends_with('.')) {
            return Err(NatsError::InboxName(self.inbox.clone()));
        }
        let mut options = ConnectOptions::new()
            .name(&self.name)
            .connection_timeout(CONNECT_WAIT)
            .ping_interval(self.role.ping_interval())
            .subscription_capacity(SUBSCRIPTION_LEN)
            // One module builds all subjects, and checks them.
            .skip_subject_validation(true)
            .require_tls(self.tls.required);
        if self.tls.first {
            options = options.tls_first();
        }
        for authority in &self.tls.authorities {
            options = options.add_root_certificates(authority.clone());
        }
        if let Some((certificate, key)) = &self.tls.certificate {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        Ok(match &self.auth {
            Auth::None => options,
            Auth::Token(token) => options.token(token.clone()),
            Auth::Password { user, password } => options.user_and_password(user.clone(), password.clone()),
            Auth::Nkey(seed) => options.nkey(seed.clone()),
            Auth::Credentials(path) => {
                let read = options.credentials_file(path).await;
                read.map_err(|source| NatsError::Credentials {
                    path: path.clone(),
                    source,
                })?
            }
        })
    }
}

/// Whether the server with this address accepts a connection within `timeout`. Nothing is sent.
pub async fn accepts_connections(server: &str, timeout: std::time::Duration) -> bool {
    let Ok(address) = server.parse::<async_nats::ServerAddr>() else {
        return false;
    };
    let connect = tokio::net::TcpStream::connect((address.host(), address.port()));
    matches!(tokio::time::timeout(timeout, connect).await, Ok(Ok(_)))
}
