//! The flags that name a lattice and its NATS servers, for hosts that join it and commands that connect to it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};
use weft_control_plane::view::LatticeSettings;
use weft_lattice::subject::Subjects;
use weft_lattice::transport::nats::{Auth, Tls, login_in};

use crate::output::print_stderr;

/// Environment variable with a NATS token. It has no flag, since other users can read command lines.
const TOKEN: &str = "WEFT_NATS_TOKEN";

/// Flags that are mutually exclusive, because each sets the identity that is presented to the NATS server.
pub(crate) const IDENTITY_FLAGS: [&str; 2] = ["nats-creds", "nats-nkey"];

/// The flags that name a lattice and its NATS servers.
#[derive(Debug, Clone)]
pub(crate) struct LatticeArgs(LatticeFlags);

/// The flags as clap parses them. clap treats an environment variable like a given flag, so with `conflicts_with` a
/// flag could not override the variable of a conflicting flag. [`LatticeArgs`] drops that variable instead.
#[derive(Debug, Clone, clap::Args)]
struct LatticeFlags {
    /// URL of a NATS server that connects the lattice (the cluster of hosts), such as nats://10.0.0.1:4222; may be
    /// repeated. The other schemes are tls, ws and wss. The URL may contain USER:PASSWORD@ or TOKEN@, but other users can
    /// read command lines, so put such a URL into the variable. WEFT_NATS_TOKEN also sets a token.
    #[arg(
        long,
        value_name = "URL",
        env = "WEFT_NATS",
        hide_env_values = true,
        value_delimiter = ','
    )]
    nats: Vec<String>,
    /// Name of the lattice. Lattices with different names can share NATS servers.
    #[arg(long, value_name = "NAME", default_value = "default", env = "WEFT_LATTICE")]
    lattice: String,
    /// NATS credentials file.
    #[arg(long, value_name = "FILE", env = "WEFT_NATS_CREDS")]
    nats_creds: Option<PathBuf>,
    /// File with the seed of a NATS nkey.
    #[arg(long, value_name = "FILE", env = "WEFT_NATS_NKEY")]
    nats_nkey: Option<PathBuf>,
    /// PEM file with the CA certificates that verify the NATS server. Setting it makes TLS mandatory.
    #[arg(long, value_name = "FILE", env = "WEFT_NATS_CA")]
    nats_ca: Option<PathBuf>,
    /// Client certificate and private key for connecting to NATS, as two PEM files.
    #[arg(long, value_name = "CERT:KEY", env = "WEFT_NATS_CERT")]
    nats_cert: Option<String>,
    /// Begin with the TLS handshake, as a NATS server with `handshake_first` expects. Without this flag, Weft detects such
    /// a server after two seconds.
    #[arg(long, env = "WEFT_NATS_TLS_FIRST", hide_short_help = true)]
    nats_tls_first: bool,
}

impl FromArgMatches for LatticeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = LatticeFlags::from_arg_matches(matches)?;
        let is_on_command_line = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        match (is_on_command_line("nats_creds"), is_on_command_line("nats_nkey")) {
            (true, false) => flags.nats_nkey = None,
            (false, true) => flags.nats_creds = None,
            // Both are from the same source, or there is at most one.
            _ => {}
        }
        Ok(Self(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for LatticeArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        LatticeFlags::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        LatticeFlags::augment_args_for_update(command)
    }
}

impl LatticeArgs {
    /// Whether the flags name a lattice.
    pub(crate) fn is_named(&self) -> bool {
        !self.0.nats.is_empty()
    }

    /// Removes the NATS servers, so that the flags name no lattice.
    pub(crate) fn clear_servers(&mut self) {
        self.0.nats.clear();
    }

    /// The settings that the flags describe. Adds all errors to `faults`.
    pub(crate) fn settings(
        &self,
        labels: BTreeMap<String, String>,
        controller: bool,
        faults: &mut Vec<String>,
    ) -> Option<LatticeSettings> {
        let flags = &self.0;
        if flags.nats.is_empty() {
            faults.push("no NATS server is set: pass --nats nats://HOST:4222".to_owned());
        }

        let in_urls = flags.login_in_urls(faults);
        flags.check_schemes(faults);
        let subjects = Subjects::new(&flags.lattice)
            .map_err(|error| faults.push(format!("--lattice: {error}")))
            .ok();
        let auth = flags.auth(in_urls, faults);

        let certificate = flags.nats_cert.as_ref().and_then(|text| {
            let pair = text.split_once(':');
            if pair.is_none() {
                faults.push(format!(
                    "--nats-cert `{text}`: expected CERT:KEY, the paths of the certificate file and \
                    the key file"
                ));
            }
            pair.map(|(certificate, key)| (PathBuf::from(certificate), PathBuf::from(key)))
        });

        Some(LatticeSettings {
            servers: flags.nats.clone(),
            current_servers: None,
            lattice: flags.lattice.clone(),
            subjects: subjects?,
            auth: auth?,
            tls: Tls {
                required: flags.nats_ca.is_some() || flags.nats_cert.is_some(),
                first: flags.nats_tls_first,
                authorities: flags.nats_ca.clone().into_iter().collect(),
                certificate,
            },
            inbox: None,
            labels,
            controller,
            bootstrap_expect: 1,
        })
    }
}

impl LatticeFlags {
    /// Checks the URLs, and returns the credentials that they contain.
    fn login_in_urls(&self, faults: &mut Vec<String>) -> Auth {
        let mut found = Auth::None;
        for (at, url) in self.nats.iter().enumerate() {
            match login_in(url) {
                Ok(Auth::None) => {}
                Ok(login) if found == Auth::None || found == login => found = login,
                Ok(_) => faults.push(format!(
                    "--nats, URL {}: the credentials differ from those of an earlier URL, but one login is used for all servers",
                    at + 1
                )),
                Err(reason) => faults.push(format!("--nats, URL {}: {reason}", at + 1)),
            }
        }
        found
    }

    /// Rejects settings that would be ignored for the scheme of a URL.
    fn check_schemes(&self, faults: &mut Vec<String>) {
        let count = |scheme: &str| {
            let has_it = |url: &&String| url.trim().to_ascii_lowercase().starts_with(scheme);
            self.nats.iter().filter(has_it).count()
        };
        if (1..self.nats.len()).contains(&(count("ws://") + count("wss://"))) {
            faults
                .push("--nats mixes WebSocket URLs with other URLs: use one kind for all servers".to_owned());
        }
        if count("ws://") > 0 && (self.nats_ca.is_some() || self.nats_cert.is_some() || self.nats_tls_first) {
            faults.push(
                "--nats has a ws:// URL, which is not encrypted, but TLS is configured: use wss://"
                    .to_owned(),
            );
        }
    }

    /// Chooses the credentials. A file takes precedence over the variable, and the variable over the URLs.
    fn auth(&self, in_urls: Auth, faults: &mut Vec<String>) -> Option<Auth> {
        let token = std::env::var(TOKEN).ok().filter(|token| !token.is_empty());
        let sources = [
            ("--nats-creds", self.nats_creds.is_some()),
            ("--nats-nkey", self.nats_nkey.is_some()),
            (TOKEN, token.is_some()),
            ("the login in the URL", in_urls != Auth::None),
        ];

        let mut given = sources
            .iter()
            .filter(|(_, is_given)| *is_given)
            .map(|(name, _)| *name);
        if let (Some(used), Some(ignored)) = (given.next(), given.find(|name| !name.starts_with("--"))) {
            print_stderr(&format!(
                "weft: warning: {ignored} is ignored, because {used} is set"
            ));
        }

        if self.nats_creds.is_some() && self.nats_nkey.is_some() {
            faults.push("--nats-creds and --nats-nkey exclude each other: set one of them".to_owned());
            return None;
        }

        if let Some(path) = &self.nats_creds {
            return Some(Auth::Credentials(path.clone()));
        }
        if let Some(path) = &self.nats_nkey {
            return match std::fs::read_to_string(path) {
                Ok(seed) => Some(Auth::Nkey(seed.trim().to_owned())),
                Err(error) => {
                    faults.push(format!("--nats-nkey: failed to read {}: {error}", path.display()));
                    None
                }
            };
        }

        Some(token.map_or(in_urls, Auth::Token))
    }
}
