//! Parses a database address in either of libpq's formats: a URL, or `key=value` pairs.
//!
//! This module handles the parameters that the client library lacks, and passes the others to the library. Errors name
//! a parameter, but never its value.

use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host};

use crate::OpenError;
use crate::target::Target;

const PORT_DEFAULT: u16 = 5432;
/// The maximum number of hosts in a guest's address. Every host is resolved before the first connection.
const GUEST_HOSTS_MAX: usize = 8;

/// `sslmode`. `require` checks the certificate as `verify-full` does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SslMode {
    Disable,
    Allow,
    Prefer,
    VerifyCa,
    VerifyFull,
}

/// The servers of a database, and how to log in.
pub struct Address {
    pub(crate) config: Config,
    pub(crate) target: Target,
    pub(crate) ssl_mode: SslMode,
    pub(crate) root_file: Option<PathBuf>,
    pub(crate) certificate_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    /// Whether the address declares that the server is a connection pooler.
    pub(crate) is_pooler: bool,
    /// `tcp_user_timeout`, which the library would read as seconds instead of milliseconds.
    pub(crate) user_timeout: Option<Duration>,
    /// The parameters that have no effect, each with the reason.
    pub(crate) ineffective: Vec<&'static str>,
    /// A parameter that asks for more protection than `sslmode` gives.
    pub(crate) unmet_tls: Option<&'static str>,
}

/// The servers and files that an address makes a host use.
pub struct Reach {
    /// The names or addresses of servers, with their ports.
    pub servers: Vec<(String, u16)>,
    /// The folders of Unix sockets.
    pub sockets: Vec<PathBuf>,
    /// Certificates and keys.
    pub files: Vec<PathBuf>,
    /// The name of the database, followed by the `options` that may select a schema.
    pub database: String,
    /// The role that logs in.
    pub user: String,
}

/// A parameter: as it is written, its key and its value.
type Parameter<'a> = (&'a str, &'a str, String);

impl Address {
    /// Reads the address of a provider. Without `sslmode`, it has TLS if the server offers it, as in libpq.
    pub(crate) fn of_provider(text: &str) -> Result<Self, OpenError> {
        Self::read(text)
    }

    /// Parses an address from a guest. The address must not refer to files or Unix sockets on this machine.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn of_guest(text: &str) -> Result<Self, OpenError> {
        let address = Self::read(text)?;
        let hosts = address.config.get_hosts().len();
        let forbidden = [
            ("sslrootcert", address.root_file.is_some()),
            ("sslcert", address.certificate_file.is_some()),
            ("hostaddr", !address.config.get_hostaddrs().is_empty()),
            (
                "host",
                hosts > GUEST_HOSTS_MAX || address.servers().count() < hosts,
            ),
        ];
        forbidden
            .iter()
            .find(|(_, is_used)| *is_used)
            .map_or(Ok(address), |(name, _)| Err(unsupported(name)))
    }

    /// The servers and the paths on this machine that the address of a provider names.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn reach(text: &str) -> Result<Reach, OpenError> {
        let address = Self::of_provider(text)?;
        let ports = || address.hosts().map(|(_, port)| port);
        let by_address = address
            .config
            .get_hostaddrs()
            .iter()
            .map(ToString::to_string)
            .zip(ports());
        let sockets = address.hosts().filter_map(|(host, _)| match host {
            Host::Unix(path) => Some(path.clone()),
            Host::Tcp(_) => None,
        });
        let config = &address.config;
        let name = config.get_dbname().or(config.get_user()).unwrap_or_default();

        Ok(Reach {
            user: config.get_user().unwrap_or_default().to_owned(),
            database: format!("{name} {}", config.get_options().unwrap_or_default()),
            servers: address
                .servers()
                .map(|(name, port)| (name.to_owned(), port))
                .chain(by_address)
                .collect(),
            sockets: sockets.collect(),
            files: [address.root_file, address.certificate_file, address.key_file]
                .into_iter()
                .flatten()
                .collect(),
        })
    }

    /// The names and ports of its servers on TCP.
    pub fn servers(&self) -> impl Iterator<Item = (&str, u16)> {
        self.hosts().filter_map(|(host, port)| match host {
            Host::Tcp(name) => Some((name.as_str(), port)),
            Host::Unix(_) => None,
        })
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = (&Host, u16)> {
        let ports = self.config.get_ports();
        let hosts = self.config.get_hosts().iter().enumerate();
        hosts.map(|(n, host)| {
            (
                host,
                ports.get(n).or(ports.first()).copied().unwrap_or(PORT_DEFAULT),
            )
        })
    }

    fn read(text: &str) -> Result<Self, OpenError> {
        let text = text.trim();
        let mut address = Self {
            config: Config::new(),
            target: Target::Any,
            ssl_mode: SslMode::Prefer,
            root_file: None,
            certificate_file: None,
            key_file: None,
            is_pooler: false,
            user_timeout: None,
            ineffective: Vec::new(),
            unmet_tls: None,
        };

        let is_url = text.starts_with("postgres://") || text.starts_with("postgresql://");
        let (base, parameters) = if is_url {
            of_url(text)
        } else {
            of_pairs(text).map(|pairs| ("", pairs))
        }
        .ok_or(OpenError::Address)?;

        let mut others = Vec::new();
        for (written, key, value) in &parameters {
            if address.take(key, value).is_none() {
                let alone = format!("{}{written}", if is_url { "postgres://?" } else { "" });
                alone.parse::<Config>().map_err(|_| unsupported(key))?;
                others.push(*written);
            }
        }

        let rest = if is_url {
            format!("{base}?{}", others.join("&"))
        } else {
            others.join(" ")
        };
        address.config = rest.parse().map_err(|_| OpenError::Address)?;

        if !parameters.iter().any(|(_, key, _)| *key == "sslmode")
            && (address.config.get_channel_binding() == ChannelBinding::Require
                || parameters
                    .iter()
                    .any(|(_, key, _)| matches!(*key, "sslrootcert" | "sslcert")))
        {
            address.ssl_mode = SslMode::VerifyFull;
        }

        let unused = parameters
            .iter()
            .filter_map(|(_, key, value)| lacks_effect(key, value));
        address.ineffective = unused.collect();
        address.unmet_tls = parameters
            .iter()
            .find_map(|(_, key, value)| unmet_tls(key, value, address.ssl_mode));

        if address.certificate_file.is_some() != address.key_file.is_some() {
            return Err(OpenError::HalfIdentity);
        }
        if address.config.get_hosts().is_empty() {
            Err(OpenError::NoHost)
        } else {
            Ok(address)
        }
    }

    /// Applies a parameter; `None` if it is left to the library.
    fn take(&mut self, key: &str, value: &str) -> Option<()> {
        match (key, value.to_ascii_lowercase().as_str()) {
            ("sslmode", "disable") | ("ssl", "false") => self.ssl_mode = SslMode::Disable,
            ("sslmode", "allow") => self.ssl_mode = SslMode::Allow,
            ("sslmode", "prefer") => self.ssl_mode = SslMode::Prefer,
            ("sslmode", "verify-ca") => self.ssl_mode = SslMode::VerifyCa,
            ("sslmode", "require" | "verify-full") | ("ssl", "true") => self.ssl_mode = SslMode::VerifyFull,
            ("sslrootcert", _) => self.root_file = (value != "system").then(|| value.into()),
            ("sslcert", _) => self.certificate_file = Some(value.into()),
            ("sslkey", _) => self.key_file = Some(value.into()),
            ("target_session_attrs", name) => self.target = Target::named(name)?,
            ("pgbouncer", given @ ("true" | "false")) => self.is_pooler = given == "true",
            ("tcp_user_timeout", ms) => self.user_timeout = Some(Duration::from_millis(ms.parse().ok()?)),
            // Ignore settings that describe what the client does anyway, and a tag that Supabase adds.
            ("gssencmode", "disable" | "prefer")
            | ("sslsni", "1")
            | ("sslcompression", "0")
            | ("client_encoding", "utf8" | "utf-8")
            | ("supa", _) => {}
            _ => return None,
        }
        Some(())
    }
}

/// Says why an accepted parameter has no effect, if it has none.
fn lacks_effect(key: &str, value: &str) -> Option<&'static str> {
    Some(match (key, value.to_ascii_lowercase().as_str()) {
        ("load_balance_hosts", "random") => {
            "`load_balance_hosts` has no effect, because servers are tried in the order of the address"
        }
        ("channel_binding", "prefer") => {
            "`channel_binding=prefer` has no effect, because only `require` binds the channel"
        }
        ("gssencmode", "prefer") => {
            "`gssencmode=prefer` has no effect, because connections are encrypted only with TLS"
        }
        ("tcp_user_timeout", _) if !cfg!(target_os = "linux") => {
            "`tcp_user_timeout` has no effect except on Linux"
        }
        _ => return None,
    })
}

/// Says why a parameter that asks for TLS or for a verified server does not get that, if it does not.
fn unmet_tls(key: &str, value: &str, ssl_mode: SslMode) -> Option<&'static str> {
    Some(match (key, value.to_ascii_lowercase().as_str()) {
        ("sslrootcert", _) if ssl_mode < SslMode::VerifyCa => {
            "`sslrootcert` has no effect, because this `sslmode` verifies no certificate"
        }
        ("sslcert", _) if ssl_mode == SslMode::Disable => "`sslcert` has no effect, because TLS is disabled",
        ("sslnegotiation", "direct") if ssl_mode < SslMode::VerifyCa => {
            "`sslnegotiation` has no effect on connections without TLS, which this `sslmode` allows"
        }
        _ => return None,
    })
}

/// The error for an unsupported parameter. It quotes `key` only if that looks like a parameter's name, because anything
/// else may be part of a password.
fn unsupported(key: &str) -> OpenError {
    if key.len() <= 32 && key.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_') {
        OpenError::Parameter(key.to_owned())
    } else {
        OpenError::Address
    }
}

fn of_url(url: &str) -> Option<(&str, Vec<Parameter<'_>>)> {
    // A password may have a question mark.
    let hosts = url.find('@').unwrap_or(0);
    let (base, query) = url.split_at(url[hosts..].find('?').map_or(url.len(), |at| hosts + at));
    let parameters = query
        .trim_start_matches('?')
        .split('&')
        .filter(|written| !written.is_empty())
        .map(|written| {
            let (key, value) = written.split_once('=')?;
            Some((
                written,
                key,
                percent_decode_str(value).decode_utf8_lossy().into_owned(),
            ))
        });
    Some((base, parameters.collect::<Option<_>>()?))
}

fn of_pairs(mut text: &str) -> Option<Vec<Parameter<'_>>> {
    let mut pairs = Vec::new();
    while !text.is_empty() {
        let (key, rest) = text.split_once('=')?;
        let quoted = rest.trim_start().strip_prefix('\'');
        let mut chars = quoted.unwrap_or(rest.trim_start()).chars();
        let mut value = String::new();
        while let Some(c) = chars.next().filter(|c| {
            if quoted.is_some() {
                *c != '\''
            } else {
                !c.is_whitespace()
            }
        }) {
            value.push(if c == '\\' { chars.next()? } else { c });
        }
        pairs.push((&text[..text.len() - chars.as_str().len()], key.trim(), value));
        text = chars.as_str().trim_start();
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same_address() {
        for text in [
            "postgresql://u:p?%20'@a,b:7/d?sslmode=Verify-CA&sslrootcert=%2Fa%20b&target_session_attrs=prefer-standby&application_name=x\n",
            r"user=u password='p? \'' sslmode = verify-ca host=a,b port=5432,7 sslrootcert='/a b' target_session_attrs=prefer-standby application_name=x",
        ] {
            let address = Address::of_provider(text).unwrap();
            assert_eq!(address.servers().collect::<Vec<_>>(), [("a", 5432), ("b", 7)]);
            assert_eq!(
                (
                    address.config.get_password(),
                    address.config.get_application_name()
                ),
                (Some(&b"p? '"[..]), Some("x"))
            );
            assert_eq!(
                (address.ssl_mode, address.target, address.root_file),
                (SslMode::VerifyCa, Target::PreferStandby, Some("/a b".into()))
            );
        }
    }

    #[test]
    fn unsupported_parameter_is_refused_by_its_name_alone() {
        for key in [
            "sslmode",
            "sslpassword",
            "sslcrl",
            "gssencmode",
            "target_session_attrs",
        ] {
            let text = Address::of_provider(&format!("postgres://a/d?{key}=hidden"))
                .err()
                .unwrap()
                .to_string();
            assert!(text.contains(key) && !text.contains("hidden"), "{text}");
        }
    }

    #[test]
    fn guest_names_no_file_socket_or_unchecked_address() {
        for text in [
            "host=/run",
            "host=a,/run",
            "host=a hostaddr=127.0.0.1",
            "host=a sslrootcert=/x",
            "host=a sslcert=/x sslkey=/y",
        ] {
            assert!(
                Address::of_provider(text).is_ok() && Address::of_guest(text).is_err(),
                "{text}"
            );
        }
    }
}
