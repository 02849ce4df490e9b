//! The servers to connect to, and the credentials.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{ConnectErrorKind, ConnectOptions, Event};
use weft_capabilities::error_chain;
use weft_nats_client::{Auth as Login, Client, ConnectError, Settings, Tls, split_url};

use crate::error::{OpenError, Reason};
use crate::lattice::LatticeOptions;
use crate::link::INBOX;

/// The default timeout of an operation: a thousand times its usual duration.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// The longest wait for a connection to one server, unless operations may take longer.
const CONNECT_WAIT: Duration = Duration::from_secs(3);
/// The shortest interval of pings to the server. At the third one without an answer, the connection is closed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of known servers, including those that other servers announced: no cluster is as large.
const SERVERS_MAX: usize = 64;
/// The longest prefix of the API in bytes: with it, the longest key still fits in a line of the protocol.
const API_PREFIX_LEN_MAX: usize = 80;

/// The credentials.
#[derive(Clone, Default)]
pub enum Auth {
    /// The credentials in the first address: `USER:PASSWORD@`, `TOKEN@` or none.
    #[default]
    Address,
    /// A token.
    Token(String),
    /// The seed of an nkey of the user kind (`SU...`).
    Nkey(String),
    /// A credentials file with a user's JWT and seed. It is read for each connection.
    Credentials(PathBuf),
}

/// How to connect to NATS.
#[derive(Clone)]
pub struct NatsOptions {
    /// The URLs of the servers of one cluster, each with the scheme `nats`, `tls`, `ws` or `wss`. At least one server must
    /// be reachable.
    pub urls: Vec<String>,
    /// The credentials.
    pub auth: Auth,
    /// A PEM file of trusted certificates, which makes TLS mandatory. With `None`, the client trusts the system's
    /// certificates, and uses TLS if an address or the server requires it.
    pub ca_file: Option<PathBuf>,
    /// The prefix that replaces `$JS.API`, for a JetStream domain or an import from another account.
    pub api_prefix: Option<String>,
    /// The timeout of an operation, including the time that it waits.
    pub timeout: Duration,
    /// Set for a store on the servers of the lattice. It replaces `auth` and `ca_file`.
    pub lattice: Option<LatticeOptions>,
}

impl NatsOptions {
    /// Checks the addresses, and the `name` of a bucket or a stream, without connecting.
    ///
    /// # Errors
    /// Any [`OpenError`] that does not depend on the files of a host.
    pub fn check(&self, name: Option<&str>) -> Result<(), OpenError> {
        name.map_or(Ok(()), crate::jetstream::check_name)?;
        if self.urls.is_empty() {
            return Err(OpenError::NoAddress);
        }
        let invalid = self
            .urls
            .iter()
            .position(|url| weft_nats_client::split_url(url).is_none());
        invalid.map_or(Ok(()), |at| Err(OpenError::Address { n: at + 1 }))
    }

    /// The defaults for a single server.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            urls: vec![url.into()],
            auth: Auth::default(),
            ca_file: None,
            api_prefix: None,
            timeout: TIMEOUT_DEFAULT,
            lattice: None,
        }
    }
}

impl fmt::Debug for NatsOptions {
    /// Omits the addresses and whatever else may contain a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NatsOptions")
            .field("ca_file", &self.ca_file)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// Makes connections.
pub(crate) struct Source {
    settings: Settings,
    pub(crate) api_prefix: Option<String>,
    pub(crate) lattice: Option<LatticeOptions>,
    pub(crate) timeout: Duration,
}

impl Source {
    /// For a backend whose user may publish to inboxes, and which sends messages before it has received any reply.
    pub(crate) fn publishing_to_inbox(mut self) -> Self {
        self.settings.may_publish_to_inbox = true;
        self
    }

    pub(crate) fn new(options: &NatsOptions) -> Result<Self, OpenError> {
        let mut login = match &options.auth {
            Auth::Address => Login::None,
            Auth::Token(token) => Login::Token(token.clone()),
            Auth::Nkey(seed) => Login::Nkey(seed.clone()),
            Auth::Credentials(path) => Login::Credentials(path.clone()),
        };

        let mut is_encrypted = options.ca_file.is_some();
        let mut servers = Vec::new();
        for (n, address) in options.urls.iter().enumerate() {
            let (server, of_address) = split_url(address).ok_or(OpenError::Address { n: n + 1 })?;
            is_encrypted |= matches!(server.scheme(), "tls" | "wss");
            servers.push(server);
            if n == 0 && matches!(options.auth, Auth::Address) {
                login = of_address;
            }
        }
        if servers.is_empty() {
            return Err(OpenError::NoAddress);
        }

        if let Some(path) = &options.ca_file {
            // Only a check: the client reads the file for each connection.
            weft_tls::read_pem(path)?;
        }

        let api_prefix = options
            .api_prefix
            .as_deref()
            .map(|prefix| prefix.trim_end_matches('.'));
        let is_token = |token: &str| {
            !token.is_empty()
                && !token.contains(|c: char| c.is_whitespace() || c.is_control() || "*>".contains(c))
        };
        if let Some(prefix) =
            api_prefix.filter(|prefix| prefix.len() > API_PREFIX_LEN_MAX || !prefix.split('.').all(is_token))
        {
            return Err(OpenError::ApiPrefix(prefix.to_owned()));
        }

        // A server that is only slow must not lose its connection before the timeout. By default, the lattice's stores leave such a
        // server early, because they wait for another one.
        let is_patient = options.lattice.is_none() || options.timeout > crate::lattice::TIMEOUT_DEFAULT;
        let patience = if is_patient {
            options.timeout
        } else {
            Duration::ZERO
        };

        let mut settings = Settings {
            servers,
            announced: Vec::new(),
            current: None,
            auth: login,
            tls: Tls {
                required: is_encrypted,
                authorities: options.ca_file.iter().cloned().collect(),
                ..Tls::default()
            },
            inbox: INBOX.to_owned(),
            may_publish_to_inbox: false,
            options: Arc::new(move |options: ConnectOptions, servers| {
                options
                    .name("weft provider")
                    .connection_timeout(CONNECT_WAIT.max(patience))
                    .ping_interval(CHECK_INTERVAL.max(patience / 2))
                    // One round over all servers for the first connection. Further rounds are left to the caller, who
                    // reports the reason, pauses between attempts and can be stopped.
                    .max_reconnects(servers)
                    // Subjects are generated here, or were checked.
                    .skip_subject_validation(true)
            }),
        };

        if let Some(lattice) = &options.lattice {
            settings.current.clone_from(&lattice.login.current_servers);
            let tls = lattice.login.tls.clone();
            settings.tls = Tls {
                required: tls.required || is_encrypted,
                ..tls
            };
        }

        Ok(Self {
            settings,
            lattice: options.lattice.clone(),
            timeout: options.timeout,
            api_prefix: api_prefix.map(str::to_owned),
        })
    }

    /// Opens a connection that does not reconnect automatically. If the connection is lost, the caller opens a new one.
    pub(crate) async fn connect(
        &mut self,
        on_event: impl Fn(&Event) + Send + Sync + 'static,
    ) -> Result<Client, Reason> {
        let denied = [
            ConnectErrorKind::Authentication,
            ConnectErrorKind::AuthorizationViolation,
        ];
        if let Some(lattice) = &self.lattice {
            self.settings.auth = lattice.login.auth_for_stores();
        }
        let client = Client::connect(self.settings.clone(), on_event).await;
        let client = client.map_err(|error| match error {
            ConnectError::Server(error) if denied.contains(&error.kind()) && self.lattice.is_some() => Reason::away(
"the NATS servers refuse this host's credentials for JetStream: `weft lattice check` names the servers that need a restart"),
ConnectError::Server(error) if denied.contains(&error.kind()) => Reason::Denied,
            ConnectError::Server(error) => Reason::away(error.to_string()),
            error => Reason::away(error_chain(&error)),
        })?;
        // Remember the servers that the cluster announced, in case the current server fails.
        self.settings.announced = client.servers().await;
        self.settings.announced.truncate(SERVERS_MAX);
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_from_a_nats_url() {
        let (server, login) = split_url("tls://ann:p%40ss@nats.example:4443").unwrap();
        assert_eq!(server.as_url_str(), "tls://nats.example:4443");
        assert!(matches!(login, Login::Password { user, password } if user == "ann" && password == "p@ss"));
        let (server, login) = split_url("nats://t0ken@10.0.0.1").unwrap();
        assert_eq!((server.host(), server.port()), ("10.0.0.1", 4222));
        assert!(matches!(login, Login::Token(token) if token == "t0ken"));
        let (server, login) = split_url("localhost:4333").unwrap();
        assert_eq!((server.host(), server.port()), ("localhost", 4333));
        assert!(matches!(login, Login::None));
        for other in ["http://x", "nats://", "", "nats://x:port"] {
            assert!(split_url(other).is_none(), "{other}");
        }
    }
}
