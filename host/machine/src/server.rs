//! The state of a server, and its answers to the requests of the [port](crate::port).
//!
//! Any server renews logins. Only the leader of the controllers changes the roster ([`ledger`]), and each server fetches a newer roster
//! from the others ([`survey`]).

mod admission;
mod backup;
mod eviction;
mod growth;
mod leader;
mod ledger;
mod overview;
mod recovery;
mod situation;
mod survey;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use weft_authority::nats_conf::Server;
use weft_control_plane::deploy::Deployer;
use weft_mesh::Mesh;
use weft_os::clock::seconds_now;

use self::leader::Waits;
use crate::authority::{Authority, Signed};
use crate::error::{Error, Result, not_yet, refuse};
use crate::folder::{AUTHORITY, MemberFolder, Membership, ROSTER};
use crate::nats::NatsState;
use crate::port::{Renewed, Request, Sender, listener};
use crate::renewal::is_due;
use crate::roster::{NatsServer, Role, Roster};

/// The parts of the host that runs on the same machine.
#[derive(Clone)]
pub(crate) struct HostParts {
    pub(crate) mesh: Arc<Mesh>,
    pub(crate) deployer: Deployer,
}

/// A roster whose signature is valid.
pub(crate) struct Trusted {
    roster: Arc<Roster>,
    signed: Signed,
}

/// The server's certificate, for its port and for NATS.
struct Certificate {
    pem: String,
    acceptor: TlsAcceptor,
    expires: u64,
}

/// The bytes of the file system with the server's data.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) size: u64,
    available: u64,
}

pub(crate) struct ServerState {
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) address: Server,
    pub(crate) folder: MemberFolder,
    pub(crate) authority: Authority,
    pub(crate) root_key: PathBuf,
    trusted: watch::Sender<Trusted>,
    certificate: Mutex<Certificate>,

    pub(crate) nats: watch::Sender<NatsState>,
    pub(crate) host: OnceLock<HostParts>,
    /// Cancelled when another server says that this one is evicted.
    evicted: CancellationToken,
    /// Starts the next round at once.
    wake: Notify,
    /// Held while the roster is changed.
    turn: tokio::sync::Mutex<()>,
    pub(crate) waits: Mutex<Waits>,

    pub(crate) nats_failures: AtomicU64,
    pub(crate) requests: Mutex<BTreeMap<&'static str, u64>>,
}

impl Certificate {
    fn issue(
        authority: &Authority,
        folder: &MemberFolder,
        address: &Server,
        lifetime_s: u64,
    ) -> Result<Self> {
        let key = folder.keys()?.tls;
        let pem = authority.certificate(address, &key, Duration::from_secs(lifetime_s))?;

        Ok(Self {
            acceptor: listener::acceptor(&pem, &authority.ca, &key)?,
            expires: seconds_now() + lifetime_s,
            pem,
        })
    }
}

impl ServerState {
    pub(crate) fn open(
        folder: MemberFolder,
        name: &str,
        address: &Server,
        root_key: PathBuf,
        evicted: CancellationToken,
    ) -> Result<Self> {
        let authority: Authority = folder.read(AUTHORITY)?;
        let signed = folder.read(ROSTER)?;
        let roster = Arc::new(authority.verify(&signed)?);

        Ok(Self {
            name: name.to_owned(),
            key: folder.keys()?.pair()?.public_key(),
            address: address.clone(),
            certificate: Certificate::issue(&authority, &folder, address, roster.lifetime_s)?.into(),
            trusted: watch::Sender::new(Trusted { roster, signed }),
            folder,
            authority,
            root_key,
            nats: watch::Sender::default(),
            host: OnceLock::new(),
            evicted,
            wake: Notify::new(),
            turn: Default::default(),
            waits: Mutex::default(),
            nats_failures: AtomicU64::new(0),
            requests: Mutex::new(
                ["ok", "refused", "limited", "failed"]
                    .map(|outcome| (outcome, 0))
                    .into(),
            ),
        })
    }

    pub(crate) fn roster(&self) -> Arc<Roster> {
        self.trusted.borrow().roster.clone()
    }

    pub(crate) fn watch_roster(&self) -> watch::Receiver<Trusted> {
        self.trusted.subscribe()
    }

    pub(crate) fn own_entry<'r>(&self, roster: &'r Roster) -> Result<&'r NatsServer> {
        roster
            .by_key(&self.key)
            .and_then(|(_, member)| member.nats.as_ref())
            .ok_or(Error::Evicted)
    }

    /// Uses `signed` from now on, if the authority has signed it and it is newer. The revocations of both rosters stay.
    fn adopt(&self, signed: Signed) -> Result<()> {
        if self.trusted.borrow().signed == signed {
            return Ok(());
        }
        let offered = Trusted {
            roster: Arc::new(self.authority.verify(&signed)?),
            signed,
        };

        let mut result = Ok(());
        self.trusted.send_if_modified(|known| {
            let before = known.signed.signature.clone();
            result = self.merge(known, offered);
            known.signed.signature != before
        });
        result
    }

    fn merge(&self, known: &mut Trusted, mut other: Trusted) -> Result<()> {
        // After `weft controller recover`, two rosters can have one version. All servers then choose the same one.
        let is_newer =
            (other.roster.version, &other.signed.signature) > (known.roster.version, &known.signed.signature);
        if is_newer {
            std::mem::swap(known, &mut other);
        }

        match known.roster.with_revocations_of(&other.roster, seconds_now()) {
            Some(merged) => {
                *known = Trusted {
                    signed: self.authority.sign(&merged)?,
                    roster: Arc::new(merged),
                }
            }
            None if is_newer => {}
            None => return Ok(()),
        }
        self.folder.save(ROSTER, &known.signed)
    }

    pub(crate) fn certificate(&self) -> String {
        self.certificate.lock().pem.clone()
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.certificate.lock().acceptor.clone()
    }

    pub(crate) fn renew_certificate(&self) -> Result<()> {
        let lifetime_s = self.roster().lifetime_s;
        let mut certificate = self.certificate.lock();
        if is_due(certificate.expires, lifetime_s) {
            *certificate = Certificate::issue(&self.authority, &self.folder, &self.address, lifetime_s)?;
        }
        Ok(())
    }

    pub(crate) fn disk(&self) -> Disk {
        let disk = rustix::fs::statvfs(&self.folder.0).map(|blocks| Disk {
            size: blocks.f_blocks.saturating_mul(blocks.f_frsize),
            available: blocks.f_bavail.saturating_mul(blocks.f_frsize),
        });
        disk.unwrap_or_default()
    }

    fn host(&self) -> Result<&HostParts> {
        self.host
            .get()
            .ok_or_else(|| Error::NotYet(format!("the host {} is starting", self.name)))
    }

    pub(crate) fn count_request(&self, outcome: &'static str) {
        *self.requests.lock().entry(outcome).or_default() += 1;
    }

    /// Answers a request whose signature is valid.
    pub(crate) async fn answer(&self, sender: &Sender, request: Request) -> Result<Value> {
        let is_any = |_: &Role| true;
        let is_admin = |role: &Role| matches!(role, Role::Server | Role::Operator);

        Ok(match request {
            Request::CheckJoin(join) => json!(self.check_join(&sender.key, &join).await?),
            Request::Join(join) => json!(self.join(&sender.key, &join).await?),
            Request::AwaitJoined => json!(self.check_joined(&self.authorize(sender, is_any)?).await?),
            Request::Renew { wants_logins } => {
                self.authorize(sender, is_any)?;
                let may_be_revoked = sender.version < self.roster().recovered_version;
                json!(self.renewed(&sender.key, wants_logins || may_be_revoked)?)
            }
            Request::Report { roster } => {
                self.authorize(sender, |role| *role == Role::Server)?;
                json!(self.report(Some(&roster)).await)
            }
            Request::Invite { wanted, digest } => json!(
                self.invite(&self.authorize(sender, is_admin)?, wanted, digest)
                    .await?
            ),
            Request::CheckEviction(order) => json!(
                self.check_eviction(&self.authorize(sender, is_admin)?, &order)
                    .await?
            ),
            Request::Evict(order) => json!(self.evict(&self.authorize(sender, is_admin)?, &order).await?),
            Request::SetBackup(wanted) => json!(
                self.set_backup(&self.authorize(sender, is_admin)?, wanted)
                    .await?
            ),
            Request::CheckRecovery(order) => {
                self.authorize(sender, is_admin)?;
                json!(self.check_recovery(&order).await?)
            }
            Request::Recover(order) => json!(self.recover(&self.authorize(sender, is_admin)?, &order).await?),
        })
    }

    /// Returns the name of the sender, if it is a member with a permitted role.
    fn authorize(&self, sender: &Sender, is_permitted: impl Fn(&Role) -> bool) -> Result<String> {
        let roster = self.roster();
        let is_behind = roster.version < sender.version;
        if is_behind {
            self.wake.notify_one();
        }

        match roster.by_key(&sender.key) {
            Some((name, member)) if is_permitted(&member.role) => Ok(name.clone()),
            Some((name, member)) => refuse!(
                "{name} has the role `{}`: run this command as an operator, or on a server",
                member.role
            ),
            None if roster.revoked.contains_key(&sender.key) => Err(Error::Evicted),
            None if sender.version < roster.recovered_version => Err(Error::Forgotten),
            None if is_behind => {
                not_yet!("the server {} does not know this member yet", self.name)
            }
            None => Err(Error::Evicted),
        }
    }

    pub(crate) fn renewed(&self, key: &str, wants_logins: bool) -> Result<Renewed> {
        let roster = self.roster();
        let (name, member) = roster.by_key(key).ok_or(Error::Evicted)?;

        Ok(Renewed {
            membership: Membership::of(key, &roster, &self.authority)?,
            logins: wants_logins
                .then(|| self.authority.logins(name, member, &roster))
                .transpose()?,
            by: self.address.clone(),
        })
    }
}
