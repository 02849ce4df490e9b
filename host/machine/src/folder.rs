//! The subfolder `lattice` of a member's data folder. Only its owner can read it.
//!
//! ```text
//! keys.json       the member's private keys, which are written first; only an evicted temporary host replaces them
//! member.json     what the servers last said about the member; it is written last
//! ca.pem, nats.creds, stores.creds
//!
//! Only on a server:
//! authority.json  the keys of the lattice
//! roster.json     the newest roster that the server has seen
//! nats.conf, cert.pem, key.pem, nats.lock, nats.pid, jetstream-N/
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use nkeys::{KeyPair, KeyPairType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use weft_authority::jwt;
use weft_authority::nats_conf::Server;
use weft_control_plane::view::LatticeSettings;
use weft_lattice::subject::Subjects;
use weft_lattice::transport::nats::{Auth, Tls};
use weft_providers::lattice_store::STORES_CREDENTIALS;

use crate::authority::{Authority, Logins};
use crate::error::{Error, Result};
use crate::roster::{Role, Roster, Stage};

/// The version of this layout and of its files.
const FORMAT: u32 = 1;

pub(crate) const KEYS: &str = "keys.json";
pub(crate) const MEMBER: &str = "member.json";
pub(crate) const AUTHORITY: &str = "authority.json";
pub(crate) const ROSTER: &str = "roster.json";
/// The certificate of the authority.
pub const CA: &str = "ca.pem";
/// The member's login with its key.
pub const CREDENTIALS: &str = "nats.creds";

/// The private keys of a member.
#[derive(Serialize, Deserialize)]
pub(crate) struct Keys {
    format: u32,
    /// The digest of the authority that the keys were made for. The first server has none.
    pub(crate) joins: Option<String>,
    seed: String,
    pub(crate) tls: String,
}

impl Keys {
    pub(crate) fn new(joins: Option<String>) -> Result<Self> {
        Ok(Self {
            format: FORMAT,
            joins,
            seed: jwt::new_key(KeyPairType::User)?.seed()?,
            tls: rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem(),
        })
    }

    pub(crate) fn pair(&self) -> Result<KeyPair> {
        Ok(KeyPair::from_seed(&self.seed)?)
    }

    pub(crate) fn pin(&self) -> Result<String> {
        Ok(weft_authority::certificates::pin(&rcgen::KeyPair::from_pem(
            &self.tls,
        )?))
    }
}

/// The part of the roster that a member needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The name of the lattice.
    pub lattice: String,
    /// The name of the member.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its region.
    pub region: String,
    /// Its address, if it is a server.
    pub address: Option<Server>,
    /// The active servers by name.
    pub servers: BTreeMap<String, Server>,
    pub(crate) stage: Stage,
    pub(crate) ca: String,
    pub(crate) lifetime_s: Option<u64>,
    /// The version of the roster.
    pub(crate) version: u64,
}

impl Membership {
    pub(crate) fn of(key: &str, roster: &Roster, authority: &Authority) -> Result<Self> {
        let (name, member) = roster.by_key(key).ok_or(Error::Evicted)?;
        let servers = roster
            .active_servers()
            .map(|(name, _, nats)| (name.clone(), nats.address.clone()));

        Ok(Self {
            lattice: authority.lattice.clone(),
            name: name.clone(),
            role: member.role.clone(),
            region: member.region.clone(),
            address: member.nats.as_ref().map(|nats| nats.address.clone()),
            servers: servers.collect(),
            stage: member.stage,
            ca: authority.ca.clone(),
            lifetime_s: roster
                .lifetime_of(&member.role)
                .map(|lifetime| lifetime.as_secs()),
            version: roster.version,
        })
    }

    /// Whether both members belong to one lattice.
    pub fn shares_authority_with(&self, other: &Self) -> bool {
        self.ca == other.ca
    }

    /// The NATS servers that the member connects to: its own, and then the others of its region. Without such a server, it uses all.
    pub(crate) fn urls(&self) -> Vec<String> {
        let mut others = Vec::from_iter(
            self.servers
                .values()
                .filter(|server| Some(*server) != self.address.as_ref()),
        );
        let is_near = |server: &&Server| server.region == self.region;
        if self.role.is_machine() && (self.address.is_some() || others.iter().any(is_near)) {
            others.retain(is_near);
        }

        // Hosts spread over the servers.
        let turns = self.name.bytes().map(usize::from).sum::<usize>() % others.len().max(1);
        others.rotate_left(turns);

        let own = self.address.iter().map(Server::local_url);
        own.chain(others.into_iter().map(Server::url)).collect()
    }
}

/// The files of one member.
#[derive(Debug, Clone)]
pub struct MemberFolder(pub(crate) PathBuf);

impl MemberFolder {
    /// The member's folder within the data folder `data`. It need not exist.
    pub fn of(data: &Path) -> Self {
        let path = data.join("lattice");
        Self(std::path::absolute(&path).unwrap_or(path))
    }

    /// The path of one of its files.
    pub fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    /// Whether a start or a join has begun to write the folder.
    pub fn has_keys(&self) -> bool {
        self.path(KEYS).exists()
    }

    /// The member, once it has been admitted.
    pub fn membership(&self) -> Result<Option<Membership>> {
        if self.has_keys() {
            self.find(MEMBER)
        } else {
            Ok(None)
        }
    }

    pub(crate) fn keys(&self) -> Result<Keys> {
        let keys: Keys = self.read(KEYS)?;
        if keys.format != FORMAT {
            return Err(Error::Machine(format!(
                "a newer version of Weft has written {}: use that version",
                self.0.display()
            )));
        }
        Ok(keys)
    }

    /// The settings with which the member connects to `servers`.
    pub(crate) fn settings(
        &self,
        member: &Membership,
        servers: watch::Receiver<Vec<String>>,
    ) -> Result<LatticeSettings> {
        let urls = servers.borrow().clone();
        Ok(LatticeSettings {
            servers: urls,
            current_servers: Some(servers),
            lattice: member.lattice.clone(),
            subjects: Subjects::new(&member.lattice).map_err(Error::of_machine)?,
            auth: Auth::Credentials(self.path(CREDENTIALS)),
            tls: Tls {
                required: true,
                authorities: vec![self.path(CA)],
                ..Tls::default()
            },
            inbox: None,
            labels: BTreeMap::new(),
            controller: false,
            bootstrap_expect: 1,
        })
    }

    pub(crate) fn save_logins(&self, logins: &Logins) -> Result<()> {
        let key = self.keys()?.pair()?;
        if let Some(stores) = &logins.stores {
            self.write(STORES_CREDENTIALS, &jwt::credentials_file(stores, &key)?)?;
        }

        // This file comes last, because its age decides when both are renewed.
        self.write(CREDENTIALS, &jwt::credentials_file(&logins.lattice, &key)?)
    }

    pub(crate) fn find<T: DeserializeOwned>(&self, file: &str) -> Result<Option<T>> {
        let path = self.path(file);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(Error::of_file(&path))?,
        };

        // The parser's message could quote a key.
        let damaged = |_| Error::Machine(format!("{} is damaged: restore it from a backup", path.display()));
        serde_json::from_slice(&bytes).map_err(damaged)
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, file: &str) -> Result<T> {
        self.find(file)?
            .ok_or_else(|| Error::Machine(format!("{} is missing", self.path(file).display())))
    }

    pub(crate) fn save(&self, file: &str, value: &impl Serialize) -> Result<()> {
        self.write(file, &serde_json::to_string(value).map_err(Error::of_machine)?)
    }

    pub(crate) fn write(&self, file: &str, text: &str) -> Result<()> {
        write_private(&self.path(file), text)
    }
}

/// Replaces a file durably and in one step, unless it already has that content. Only the owner of its folder can read it.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<()> {
    use std::os::unix::fs::{MetadataExt as _, fchown};

    if fs::read(path).is_ok_and(|present| present == text.as_bytes()) {
        return Ok(());
    }

    let folder = path.parent().unwrap_or(path);
    let write = || {
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        if rustix::process::geteuid().is_root() {
            let owner = fs::metadata(folder)?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }

        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        fs::File::open(folder)?.sync_all()
    };
    write().map_err(Error::of_file(path))
}
