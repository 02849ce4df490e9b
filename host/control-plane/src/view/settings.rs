//! The configuration of a host's lattice.

use std::collections::BTreeMap;

use weft_lattice::subject::Subjects;
use weft_lattice::transport::nats::{Auth, CurrentServers, NatsSettings, Role, Tls, User};
use weft_providers::lattice_store::LatticeLogin;

/// The longest proof that is sent. Only the credentials of a provider are longer, and it may not use the admin API.
const PROOF_LEN_MAX: usize = 16 << 10;

/// Where the lattice is, and how to join it.
#[derive(Clone)]
pub struct LatticeSettings {
    /// URLs of NATS servers.
    pub servers: Vec<String>,
    /// The list that replaces `servers` on a machine of `weft lattice join`.
    pub current_servers: Option<CurrentServers>,
    /// The lattice's name.
    pub lattice: String,
    /// Its subjects.
    pub subjects: Subjects,
    /// The credentials.
    pub auth: Auth,
    /// The encryption.
    pub tls: Tls,
    /// The prefix of this host's inbox, if it is not the default. The host's name follows it as a separate token.
    pub inbox: Option<String>,
    /// The labels of this host; `region` and `zone` say where it is.
    pub labels: BTreeMap<String, String>,
    /// Whether this host has the control store.
    pub controller: bool,
    /// How many controllers must be running before the first controller creates a store.
    pub bootstrap_expect: usize,
}

impl LatticeSettings {
    /// Whether the machine has joined with `weft lattice join`, so that Weft manages its servers and renews its login.
    pub fn is_joined(&self) -> bool {
        self.current_servers.is_some()
    }

    /// The URLs of the NATS servers at this moment.
    pub fn server_urls(&self) -> Vec<String> {
        let current = self.current_servers.as_ref();
        current.map_or_else(|| self.servers.clone(), |urls| urls.borrow().clone())
    }

    fn credentials(&self) -> Option<&std::path::Path> {
        match &self.auth {
            Auth::Credentials(file) => Some(file),
            _ => None,
        }
    }

    /// The NATS user of these settings, if they have a credentials file.
    pub fn user(&self) -> Option<User> {
        User::read(self.credentials()?).ok()
    }

    /// The proof that names this user to the hosts of the lattice.
    pub fn proof(&self) -> Option<http::HeaderValue> {
        let proof = User::prove(self.credentials()?, &self.lattice).ok();
        proof
            .filter(|proof| proof.len() <= PROOF_LEN_MAX)?
            .try_into()
            .ok()
    }

    /// The member that has made `proof`. Its credentials must have the same issuer as the credentials of these settings.
    pub fn member_of(&self, proof: &http::HeaderValue) -> Option<User> {
        User::verify(proof.to_str().ok()?, &self.lattice, &self.user()?.issuer)
    }

    /// The settings for the connections of stores.
    pub fn login(&self) -> LatticeLogin {
        LatticeLogin {
            lattice: self.lattice.clone(),
            urls: self.servers.clone(),
            current_servers: self.current_servers.clone(),
            auth: self.auth.clone(),
            tls: self.tls.clone(),
        }
    }

    /// The connection of `host` for `role`.
    pub fn nats(&self, host: &str, role: Role) -> NatsSettings {
        let defaults = NatsSettings::new(self.server_urls(), host, role);
        NatsSettings {
            inbox: match &self.inbox {
                Some(prefix) => format!("{prefix}.{host}"),
                None => defaults.inbox,
            },
            auth: self.auth.clone(),
            tls: self.tls.clone(),
            current_servers: self.current_servers.clone(),
            ..defaults
        }
    }
}

impl std::fmt::Debug for LatticeSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Leaves out the credentials.
        f.debug_struct("LatticeSettings")
            // Only their number: the URLs may contain passwords.
            .field("servers", &self.servers.len())
            .field("lattice", &self.lattice)
            .field("labels", &self.labels)
            .field("controller", &self.controller)
            .finish_non_exhaustive()
    }
}
