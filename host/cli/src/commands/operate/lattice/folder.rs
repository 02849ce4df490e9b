//! The folder of a lattice: its authority, and the subfolders that are generated from it.

mod stores;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use nkeys::{KeyPair, KeyPairType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weft_authority::capacity::Capacity;
use weft_authority::certificates::{self, MANUAL_LIFETIME, Purpose};
use weft_authority::jwt::{self, Validity, far_future};
use weft_authority::nats_conf::{DEFAULT_LOGIN_LEN_MAX, LOGIN_LEN_MAX, Peers, Server, accounts_section};
use weft_secrets::Keyring;

use self::stores::RunningStores;
use super::jetstream::JetStream;
use super::users::{HostOptions, User};
use super::{Kind, Written};
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

const STATE: &str = "authority/lattice.json";
const RETIRED: &str = "authority/retired.json";
const JETSTREAM: &str = "authority/jetstream.json";
/// Begins the line of `nats.conf` with a key that only this version of the file revokes. A server that refuses the key has loaded the file.
pub(super) const GENERATION: &str = "# generation: ";
pub(super) const CA: &str = "authority/ca.pem";
const ROOT_KEY: &str = "authority/root.key";
/// The port at which a host serves HTTP. Hosts that share a machine take the following ports.
const HTTP_PORT: u16 = 8080;
/// The bytes of a login besides its JWT, with a margin.
const LOGIN_OVERHEAD: usize = 512;
const START_SERVER: &str =
    "Copy the folder to the server's machine, and run `nats-server -c nats.conf` in it.";
const RELOAD_SERVER: &str = "Copy the folder to the server's machine again, and send SIGHUP to the server.";
const RESTART_SERVER: &str =
    "Copy the folder to the server's machine, and start or restart the servers one at a time.";

/// Everything from which the subfolders are generated, including the keys that sign credentials.
#[derive(Serialize, Deserialize)]
pub(super) struct State {
    pub(super) lattice: String,
    pub(super) servers: Vec<Server>,
    ca_key: String,
    operator_seed: String,
    /// It is stored, because a server does not reload a configuration whose operator has changed.
    operator_jwt: String,
    account_seed: String,
    system_account: String,
    /// The users by their folders.
    pub(super) users: BTreeMap<String, Issued>,
    /// The time of revocation for each public key.
    pub(super) revoked: BTreeMap<String, i64>,
}

/// The former members. They have their own file, which a folder of Weft 0.3 lacks.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Retired {
    /// The servers that were removed. Their certificates are still valid.
    pub(super) servers: Vec<Server>,
    /// Whether servers accept only each other's keys, because a server was removed at some time.
    pub(super) pins_servers: bool,
    /// The folder of the user that each revoked key belonged to.
    pub(super) users: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Issued {
    pub(super) public_key: String,
    host: HostOptions,
}

pub(super) struct LatticeFolder {
    pub(super) root: PathBuf,
    pub(super) state: State,
    pub(super) retired: Retired,
    pub(super) jetstream: JetStream,
    /// Keeps two commands from overwriting each other's changes.
    _lock: File,
}

pub(super) fn failed(error: impl Error) -> Failure {
    Failure::new(Exit::Failed, &error)
}

fn refused(text: String) -> Failure {
    Failure::text(Exit::Input, text)
}

fn file_failure(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| {
        Failure::text(
            Exit::Environment,
            format!("failed to access {}: {error}", path.display()),
        )
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    serde_json::from_slice(&fs::read(path).map_err(file_failure(path))?).map_err(|error| {
        refused(format!(
            "{} is damaged ({error}): restore it from a backup",
            path.display()
        ))
    })
}

/// Reads a file that a folder of Weft 0.3 lacks.
fn read_or_default<T: DeserializeOwned + Default>(path: &Path) -> Result<T, Failure> {
    if path.exists() {
        read_json(path)
    } else {
        Ok(T::default())
    }
}

impl LatticeFolder {
    /// Writes a new lattice. The folder appears only when it is complete.
    pub(super) fn create(
        root: &Path,
        lattice: String,
        servers: Vec<Server>,
        jetstream: Option<&str>,
        capacity: Capacity,
        root_key: Option<&Path>,
        users: Vec<User>,
    ) -> Result<Vec<Written>, Failure> {
        if fs::read_dir(root).is_ok_and(|mut entries| entries.next().is_some()) || root.is_file() {
            return Err(refused(format!(
                "{} exists and is not empty: choose another folder, or add to that lattice with `weft lattice add`",
                root.display()
            )));
        }

        let target = std::path::absolute(root).map_err(file_failure(root))?;
        let parent = target.parent().unwrap_or(&target);
        let draft = fs::create_dir_all(parent)
            .and_then(|()| tempfile::tempdir_in(parent))
            .map_err(file_failure(parent))?;

        let authority = certificates::new_authority(&lattice).map_err(failed)?;
        let operator = jwt::new_key(KeyPairType::Operator).map_err(failed)?;
        let system_account = jwt::new_key(KeyPairType::Account).map_err(failed)?.public_key();
        let state = State {
            lattice,
            servers: Vec::new(),
            ca_key: authority.key,
            operator_seed: operator.seed().map_err(failed)?,
            operator_jwt: jwt::operator(&operator, &system_account).map_err(failed)?,
            account_seed: jwt::new_key(KeyPairType::Account)
                .and_then(|key| key.seed())
                .map_err(failed)?,
            system_account,
            users: BTreeMap::new(),
            revoked: BTreeMap::new(),
        };

        let lock = File::open(&draft).map_err(file_failure(parent))?;
        let mut folder = Self {
            root: draft.path().to_owned(),
            retired: Retired::default(),
            jetstream: JetStream::default(),
            state,
            _lock: lock,
        };

        folder.write(CA, &authority.certificate)?;
        match root_key {
            Some(file) => {
                Keyring::read(file)?;
                folder.write(ROOT_KEY, &fs::read_to_string(file).map_err(file_failure(file))?)?;
            }
            None => drop(Keyring::add(&folder.root.join(ROOT_KEY))?),
        }

        servers
            .into_iter()
            .try_for_each(|server| folder.note_server(server))?;
        folder.jetstream.capacity = Some(capacity);
        match folder.turn_jetstream_on(jetstream) {
            Err(failure) if jetstream.is_none() => print_stderr(&format!(
                "weft: JetStream is off, so providers on NATS need a `url`: {}",
                failure.message
            )),
            result => result?,
        }

        let mut written = folder.write_servers(START_SERVER)?;
        let controllers = users.iter().filter(|user| user.host.controller).count();
        for user in &users {
            written.push(folder.write_user(user, controllers)?);
        }
        let next = "Back up the folder, and keep it secret. It creates credentials, and it has the key of all secrets.";
        written.push(Written {
            path: folder.root.join("authority"),
            next,
        });
        folder.save()?;

        // Moving the entries keeps an existing empty folder, which may be the current directory.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(root)
            .map_err(file_failure(root))?;
        for entry in fs::read_dir(&draft).map_err(file_failure(root))?.flatten() {
            fs::rename(entry.path(), root.join(entry.file_name())).map_err(file_failure(root))?;
        }

        for one in &mut written {
            one.path = root.join(one.path.trim_prefix(&draft));
        }
        Ok(written)
    }

    pub(super) fn open(root: &Path) -> Result<Self, Failure> {
        let path = root.join(STATE);
        if !path.exists() {
            return Err(refused(format!(
                "{} does not exist: name a folder that `weft lattice init` has written",
                path.display()
            )));
        }
        let lock = File::open(root.join("authority")).and_then(|lock| lock.lock().map(|()| lock));
        let lock = lock.map_err(file_failure(root))?;

        Ok(Self {
            root: root.to_owned(),
            state: read_json(&path)?,
            retired: read_or_default(&root.join(RETIRED))?,
            jetstream: read_or_default(&root.join(JETSTREAM))?,
            _lock: lock,
        })
    }

    pub(super) fn add_user(mut self, user: User) -> Result<Vec<Written>, Failure> {
        // A later controller joins the existing ones. It must not create a control store if it finds none.
        let mut written = vec![self.write_user(&user, 3)?];
        self.save()?;
        let read = |name: String| fs::read_to_string(self.root.join(name)).unwrap_or_default();
        // The servers of Weft 0.3 have the default limit.
        let has_limit =
            |server: &Server| read(format!("nats/{}/nats.conf", server.name())).contains("max_control_line");
        if read(format!("{}/nats.creds", user.path())).len() + LOGIN_OVERHEAD > DEFAULT_LOGIN_LEN_MAX
            && !self.state.servers.iter().all(has_limit)
        {
            written.extend(self.write_servers(RELOAD_SERVER)?);
        }
        Ok(written)
    }

    pub(super) fn add_server(
        mut self,
        server: Server,
        stores: RunningStores,
    ) -> Result<Vec<Written>, Failure> {
        self.move_jetstream(
            &[&self.state.servers[..], std::slice::from_ref(&server)].concat(),
            stores,
        )?;
        self.note_server(server)?;
        self.write_changed_servers()
    }

    pub(super) fn remove_server(
        mut self,
        server: &Server,
        stores: RunningStores,
    ) -> Result<Vec<Written>, Failure> {
        let mut servers = self.state.servers.clone();
        let Some(at) = servers.iter().position(|known| known.url() == server.url()) else {
            let known = Vec::from_iter(servers.iter().map(Server::url));
            return Err(refused(format!(
                "the lattice has no server {}: its servers are {}",
                server.url(),
                known.join(", ")
            )));
        };
        if servers.len() == 1 {
            return Err(refused(format!(
                "{} is the only server: first add another one with `weft lattice add`",
                server.url()
            )));
        }

        let removed = servers.remove(at);
        let next = match self.jetstream.role_of(&removed).folder {
            Some(_) => {
                "Stop this server before its successor starts. Keep its folder on its machine until the stores have their replicas again."
            }
            None => {
                "Stop this server once no host depends on it alone, and delete the folder. Revoke the hosts that retire with it."
            }
        };

        self.move_jetstream(&servers, stores)?;
        self.state.servers = servers;
        self.retired.servers.push(removed);
        self.retired.pins_servers = true;

        let mut written = self.write_changed_servers()?;
        written.push(Written {
            path: self.root.join("nats").join(server.name()),
            next,
        });
        Ok(written)
    }

    /// Writes all files that list the servers.
    fn write_changed_servers(&self) -> Result<Vec<Written>, Failure> {
        self.save()?;
        let mut written = self.write_servers(RESTART_SERVER)?;

        for (path, issued) in &self.state.users {
            // Only the line with the servers changes, because operators add their own settings to these files.
            let urls = issued.host.server_urls(&self.state.servers);
            for (file, start, line) in [
                ("host.yaml", "nats: [", format!("nats: {urls:?}")),
                (
                    "env.sh",
                    "export WEFT_NATS=",
                    format!("export WEFT_NATS='{}'", urls.join(",")),
                ),
            ] {
                let name = format!("{path}/{file}");
                let Ok(old) = fs::read_to_string(self.root.join(&name)) else {
                    continue;
                };

                let new: String = old
                    .lines()
                    .flat_map(|old| [if old.starts_with(start) { &line } else { old }, "\n"])
                    .collect();
                if new != old {
                    self.write(&name, &new)?;
                    let next = "Copy the file to its member again, so that the member can start while another server is down.";
                    written.push(Written {
                        path: self.root.join(name),
                        next,
                    });
                }
            }
        }

        Ok(written)
    }

    /// Revokes the credentials of `user`. A user that is already revoked is no error, so that the command can be repeated.
    pub(super) fn revoke(&mut self, user: &User) -> Result<Vec<Written>, Failure> {
        let Some(issued) = self.state.users.remove(&user.path()) else {
            if self.retired.users.values().any(|path| *path == user.path()) {
                return Ok(Vec::new());
            }
            let known: Vec<_> = self.state.users.keys().map(String::as_str).collect();
            return Err(refused(format!(
                "the lattice has no {}: its members are {}",
                user.path(),
                known.join(", ")
            )));
        };
        self.retired.users.insert(issued.public_key.clone(), user.path());
        self.state.revoked.insert(issued.public_key, far_future());
        self.save()?;
        self.write_servers(RELOAD_SERVER)
    }

    pub(super) fn renew(self) -> Result<Vec<Written>, Failure> {
        let mut written = self.write_servers(RELOAD_SERVER)?;
        for (path, issued) in &self.state.users {
            if let Some(("hosts" | "pools", name)) = path.split_once('/') {
                self.write_admin_certificate(path, &User::new(Kind::Host, name, issued.host.clone())?)?;
                let next = "Copy admin.pem and admin.key to the host's machine. The host reloads them.";
                written.push(Written {
                    path: self.root.join(path),
                    next,
                });
            }
        }
        Ok(written)
    }

    fn note_server(&mut self, server: Server) -> Result<(), Failure> {
        if let Some(other) = self
            .state
            .servers
            .iter()
            .find(|other| other.collides_with(&server))
        {
            return Err(refused(format!(
                "the servers {} and {} would use the same port: choose another port",
                other.url(),
                server.url()
            )));
        }
        // A removed server may have been stolen, so its successor must not get its key.
        let is_removed = |known: &mut Server| known.url() == server.url();
        if self.retired.servers.extract_if(.., is_removed).count() > 0 {
            drop(fs::remove_file(
                self.root.join(format!("nats/{}/key.pem", server.name())),
            ));
        }
        self.state.servers.push(server);
        Ok(())
    }

    fn write_servers(&self, next: &'static str) -> Result<Vec<Written>, Failure> {
        let servers = &self.state.servers;
        let accounts = self.accounts_configuration().map_err(failed)?;

        let keys = servers.iter().map(|server| self.server_key(server));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        let pinned = keys.iter().filter(|_| self.retired.pins_servers);
        let pins = Vec::from_iter(pinned.map(certificates::pin));
        let peers = Peers {
            servers,
            gateways: servers,
            pins: &pins,
            may_grow: false,
        };

        let mut written = Vec::new();
        for (server, key) in servers.iter().zip(keys) {
            let path = self.write_server(server, key, &peers, &accounts)?;
            written.push(Written { path, next });
        }
        Ok(written)
    }

    /// Returns the part of `nats.conf` that contains the accounts, marked with a new generation.
    fn accounts_configuration(&self) -> Result<String, nkeys::error::Error> {
        let State {
            lattice,
            system_account,
            ..
        } = &self.state;
        let operator = KeyPair::from_seed(&self.state.operator_seed)?;
        let account = KeyPair::from_seed(&self.state.account_seed)?.public_key();

        let generation = jwt::new_key(KeyPairType::User)?.public_key();
        let mut revoked = self.state.revoked.clone();
        revoked.insert(generation.clone(), far_future());

        let of_system = jwt::account(&operator, system_account, "system", &BTreeMap::new(), None)?;
        let of_lattice = jwt::account(&operator, &account, lattice, &revoked, None)?;
        let mut accounts = vec![(system_account.clone(), of_system), (account, of_lattice)];
        accounts.extend(self.account_of_stores(&operator)?);

        let section = accounts_section(&self.state.operator_jwt, system_account, &accounts);
        Ok(format!("{GENERATION}{generation}\n{section}"))
    }

    /// Reads the TLS key of `server`, or generates a key if its folder contains no valid key.
    fn server_key(&self, server: &Server) -> Result<rcgen::KeyPair, Failure> {
        // A server keeps its key, because the other servers may have pinned it.
        let pem = fs::read_to_string(self.root.join(format!("nats/{}/key.pem", server.name())));
        rcgen::KeyPair::from_pem(&pem.unwrap_or_default())
            .or_else(|_| rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256))
            .map_err(failed)
    }

    /// Writes a new certificate and the configuration of `server`, and returns the path of its folder.
    fn write_server(
        &self,
        server: &Server,
        key: rcgen::KeyPair,
        peers: &Peers<'_>,
        accounts: &str,
    ) -> Result<PathBuf, Failure> {
        let pem = certificates::issue(
            &self.state.lattice,
            &self.state.ca_key,
            server.certificate_names(),
            Purpose::NatsServer,
            Some(key),
            MANUAL_LIFETIME,
        )
        .map_err(failed)?;

        let path = format!("nats/{}", server.name());
        self.write(&format!("{path}/cert.pem"), &pem.certificate)?;
        self.write(&format!("{path}/key.pem"), &pem.key)?;
        self.copy(CA, &format!("{path}/ca.pem"))?;

        let configuration = server.configuration(peers, &self.jetstream.role_of(server), accounts);
        self.write(&format!("{path}/nats.conf"), &configuration)?;
        Ok(self.root.join(path))
    }

    fn write_user(&mut self, user: &User, controllers: usize) -> Result<Written, Failure> {
        let mut user = user.clone();
        user.host.http = user.is_host().then(|| self.http_address(user.kind));
        let path = user.path();
        let lattice = &self.state.lattice;
        if self.state.users.contains_key(&path) {
            return Err(refused(format!(
                "the lattice already has {path}: choose another name, or first revoke it with `weft lattice revoke`"
            )));
        }

        let key = jwt::new_key(KeyPairType::User).map_err(failed)?;
        let credentials = jwt::credentials(
            &self.account()?,
            &key,
            &path,
            user.permissions(lattice),
            Validity::Unlimited,
        )
        .map_err(failed)?;
        if credentials.len() + LOGIN_OVERHEAD > LOGIN_LEN_MAX {
            return Err(refused(format!(
                "the credentials would exceed the limit of {} KiB: list fewer actors with --calls",
                LOGIN_LEN_MAX >> 10
            )));
        }

        self.copy(CA, &format!("{path}/ca.pem"))?;
        if user.is_host() {
            self.copy(ROOT_KEY, &format!("{path}/root.key"))?;
            self.write_admin_certificate(&path, &user)?;
        }
        let (file, settings) = user.settings(lattice, &self.state.servers, controllers);
        self.write(&format!("{path}/{file}"), &settings)?;
        self.write(&format!("{path}/nats.creds"), &credentials)?;
        if user.is_host() {
            self.write_credentials_for_stores(&path, key.public_key())?;
        }

        let written = Written {
            path: self.root.join(&path),
            next: user.next_step(),
        };
        self.state.users.insert(
            path,
            Issued {
                public_key: key.public_key(),
                host: user.host.clone(),
            },
        );
        Ok(written)
    }

    /// The key that signs the credentials of users.
    pub(super) fn account(&self) -> Result<KeyPair, Failure> {
        KeyPair::from_seed(&self.state.account_seed).map_err(failed)
    }

    /// The address at which a new host serves HTTP. If all servers are local, then all hosts share this machine.
    fn http_address(&self, kind: Kind) -> String {
        if !self.state.servers.iter().all(Server::is_local) {
            return format!("0.0.0.0:{HTTP_PORT}");
        }
        let is_free = |address: &String| {
            self.state
                .users
                .values()
                .all(|issued| issued.host.http.as_ref() != Some(address))
        };
        let mut addresses = (HTTP_PORT..u16::MAX).map(|port| format!("127.0.0.1:{port}"));
        // The hosts of a pool share their settings, so the system chooses their ports.
        addresses
            .find(is_free)
            .filter(|_| kind == Kind::Host)
            .unwrap_or_else(|| "127.0.0.1:0".to_owned())
    }

    fn write_admin_certificate(&self, path: &str, host: &User) -> Result<(), Failure> {
        let State { lattice, ca_key, .. } = &self.state;
        let pem = certificates::issue(
            lattice,
            ca_key,
            host.certificate_names(),
            Purpose::AdminApi,
            None,
            MANUAL_LIFETIME,
        )
        .map_err(failed)?;
        self.write(&format!("{path}/admin.pem"), &pem.certificate)?;
        self.write(&format!("{path}/admin.key"), &pem.key)
    }

    fn save(&self) -> Result<(), Failure> {
        if self.jetstream.account_seed.is_some() {
            self.write(
                JETSTREAM,
                &serde_json::to_string_pretty(&self.jetstream).map_err(failed)?,
            )?;
        }
        self.write(
            RETIRED,
            &serde_json::to_string_pretty(&self.retired).map_err(failed)?,
        )?;
        self.write(STATE, &serde_json::to_string_pretty(&self.state).map_err(failed)?)
    }

    fn copy(&self, from: &str, to: &str) -> Result<(), Failure> {
        let from = self.root.join(from);
        self.write(to, &fs::read_to_string(&from).map_err(file_failure(&from))?)
    }

    /// Replaces a file in one step. Only its owner can read it.
    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.root.join(name);
        let folder = path.parent().unwrap_or(&self.root);
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            let mut file = tempfile::NamedTempFile::new_in(folder)?;
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(&path).map(drop).map_err(|error| error.error)
        };
        write().map_err(file_failure(&path))
    }
}
