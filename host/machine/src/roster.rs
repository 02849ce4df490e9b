//! The roster: the members, invitations and revocations of a lattice, and the rules for admitting a member.
//!
//! Each server keeps the newest roster that it has seen, so neither an old archive nor a forged record brings an evicted member back.
//! Unknown fields are ignored. All times are in seconds since 1970. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_authority::capacity::Capacity;
use weft_authority::nats_conf::Server;
use weft_compose::HostName;
use weft_compose::backup::BackupPolicy;
use weft_compose::name::is_label;

use crate::error::{Result, refuse};

/// The default lifetime of certificates and logins. They are renewed after a third of it.
pub const LIFETIME: Duration = Duration::from_hours(90 * 24);
/// The lifetime of a temporary host's login, and how long such a host may be absent. It keeps the list of revocations short.
const TEMPORARY_LIFETIME: Duration = Duration::from_hours(24);
/// The number of voting controllers, and of the servers that replicated stores need.
pub const QUORUM_SIZE: usize = 3;
/// Every server asks every other server for its state.
const SERVERS_MAX: usize = 32;

/// The rights of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Runs a host and a NATS server, and has the authority.
    Server,
    /// Runs a host.
    Host,
    /// Runs a host that an autoscaler may delete at any time.
    TemporaryHost,
    /// May change everything.
    Operator,
    /// May read and change this namespace.
    Team(String),
    /// May read this namespace.
    Reader(String),
    /// Serves the external provider `NAMESPACE.APP.NAME`, and may call these actors of its app.
    Provider { name: String, calls: Vec<String> },
}

impl Role {
    /// The word for the role in commands and tokens.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Host | Self::TemporaryHost => "host",
            Self::Operator => "operator",
            Self::Team(_) => "team",
            Self::Reader(_) => "reader",
            Self::Provider { .. } => "provider",
        }
    }

    /// Whether such a member runs a host.
    pub fn is_machine(&self) -> bool {
        matches!(self, Self::Server | Self::Host | Self::TemporaryHost)
    }

    /// The namespace to which the member's commands are confined.
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::Team(namespace) | Self::Reader(namespace) => Some(namespace),
            _ => None,
        }
    }

    /// Whether all names are labels, because they become parts of subjects.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Provider { name, calls } => name
                .split('.')
                .chain(calls.iter().map(String::as_str))
                .all(is_label),
            _ => self.namespace().is_none_or(is_label),
        }
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TemporaryHost => f.write_str("temporary host"),
            Self::Team(scope) | Self::Reader(scope) | Self::Provider { name: scope, .. } => {
                write!(f, "{} {}", self.word(), scope.replace('.', "/"))
            }
            _ => f.write_str(self.word()),
        }
    }
}

/// The stages of a member, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The server is admitted, but the others have not seen it run.
    Joining,
    /// The member has joined.
    Active,
    /// The machine hands its vote and its replicas over.
    Leaving,
    /// The machine is told to stop.
    Stopping,
    /// The member's keys are revoked, and the leader waits for the servers to confirm that.
    Revoked,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The public key of its logins and its requests.
    pub(crate) key: String,
    pub(crate) role: Role,
    pub(crate) region: String,
    pub(crate) stage: Stage,
    /// When the stage began.
    pub(crate) since: u64,
    /// The invitation that it has used, and the member that has made it.
    pub(crate) invitation: String,
    pub(crate) invited_by: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) nats: Option<NatsServer>,
}

/// The NATS server of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NatsServer {
    /// The name by which JetStream knows it. A later member with the same name gets another one.
    pub(crate) name: String,
    pub(crate) address: Server,
    /// The SHA-256 of its key for TLS.
    pub(crate) pin: String,
    /// The number of the JetStream cluster that it belongs to.
    pub(crate) cluster: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) role: Role,
    /// The digest of its token. It is empty once the invitation is revoked.
    pub(crate) digest: String,
    /// The name that its member gets, if the invitation decides that.
    pub(crate) member: Option<String>,
    pub(crate) created: u64,
    pub(crate) expires: u64,
    /// `None` for a reusable token.
    pub(crate) uses_left: Option<u32>,
    pub(crate) by: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revocation {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) invitation: String,
    /// The region of a machine. A roster of Weft 0.5 lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<String>,
    /// Whether the leader has evicted a temporary host for its absence, as opposed to a person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_absent: bool,
    /// From this time on, no login of the key can be valid, so the entry is dropped.
    pub(crate) until: u64,
}

/// The state of the replicated stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JetStream {
    /// The region whose servers run JetStream, while it is on.
    pub(crate) region: Option<String>,
    /// The number of clusters so far. Each has its own folder, because a cluster deletes the streams that it does not know.
    pub(crate) cluster: u32,
    /// The room on the smallest disk of those servers.
    pub(crate) capacity: Option<Capacity>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// Rises with each change.
    pub(crate) version: u64,
    pub(crate) lifetime_s: u64,
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) invitations: BTreeMap<String, Invitation>,
    /// The revocations by public key.
    pub(crate) revoked: BTreeMap<String, Revocation>,
    pub(crate) jetstream: JetStream,
    /// The latest control stores that have ordered its changes, newest first. A recovery gives the store a new id.
    pub(crate) control_stores: Vec<String>,
    /// The first version after the last restore or recovery. A member that knows only earlier ones may have been forgotten.
    pub(crate) recovered_version: u64,
    /// Logins that were issued until this time are revoked, because an export does not know all of them.
    pub(crate) restored_at: Option<u64>,
    /// The setting of `weft lattice backup`. A roster of Weft 0.5 lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<BackupSetting>,
}

/// When and where the leader backs the lattice up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSetting {
    /// The schedule, the blob store and the retention.
    pub policy: BackupPolicy,
    /// The public half of the recovery key.
    pub recipient: String,
    /// When the setting was made. No two settings of a lattice have the same time.
    pub since: u64,
    /// The digest of the options that chose the bucket at that time. A deployer can change the provider, but not this setting.
    pub(crate) location: String,
}

/// The request of a joining machine or person.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Application {
    pub(crate) name: String,
    /// Whether the name is a default, which an invitation may replace or extend.
    pub(crate) is_default_name: bool,
    pub(crate) region: String,
    /// The address of a server.
    pub(crate) address: Option<String>,
    pub(crate) pin: String,
}

impl Roster {
    pub(crate) fn by_key(&self, key: &str) -> Option<(&String, &Member)> {
        self.members
            .iter()
            .find(|(_, member)| member.key == key && member.stage != Stage::Revoked)
    }

    /// The servers whose keys are not revoked.
    pub(crate) fn servers(&self) -> impl Iterator<Item = (&String, &Member, &NatsServer)> + Clone {
        let trusted = self
            .members
            .iter()
            .filter(|(_, member)| member.stage != Stage::Revoked);
        trusted.filter_map(|(name, member)| Some((name, member, member.nats.as_ref()?)))
    }

    pub(crate) fn active_servers(&self) -> impl Iterator<Item = (&String, &Member, &NatsServer)> + Clone {
        self.servers()
            .filter(|(_, member, _)| member.stage == Stage::Active)
    }

    /// The invitations that are neither revoked nor expired.
    pub(crate) fn open_invitations(&self, now: u64) -> impl Iterator<Item = (&String, &Invitation)> {
        self.invitations
            .iter()
            .filter(move |(_, invitation)| !invitation.digest.is_empty() && now < invitation.expires)
    }

    /// The number of the JetStream cluster that the servers of `region` belong to.
    pub(crate) fn cluster_of(&self, region: &str) -> Option<u32> {
        (self.jetstream.region.as_deref() == Some(region)).then_some(self.jetstream.cluster)
    }

    /// How long a login of `role` lasts. The login of a provider does not expire, because no process of Weft could renew it.
    pub(crate) fn lifetime_of(&self, role: &Role) -> Option<Duration> {
        let lifetime = Duration::from_secs(self.lifetime_s);
        match role {
            Role::Provider { .. } => None,
            Role::TemporaryHost => Some(lifetime.min(TEMPORARY_LIFETIME)),
            _ => Some(lifetime),
        }
    }

    /// Adds the member with `key`, uses up one use of its token, and returns the member's name.
    pub(crate) fn admit(
        &mut self,
        key: &str,
        digest: &str,
        wanted: &Application,
        now: u64,
    ) -> Result<String> {
        let Some((id, invitation)) = self
            .open_invitations(now)
            .find(|(_, invitation)| invitation.digest == digest)
        else {
            refuse!(
                "the token is wrong, expired, revoked or used up: get a new token with `weft lattice invite`"
            );
        };
        let id = id.clone();
        let mut invitation = invitation.clone();

        let name = match &invitation.member {
            Some(name) if wanted.is_default_name || *name == wanted.name => name.clone(),
            Some(name) => refuse!("the token is for the member `{name}`: leave --name out"),
            // The machines of an autoscaling group reuse their host names.
            None if wanted.is_default_name && invitation.role == Role::TemporaryHost => {
                format!("{:.40}-{}", wanted.name, suffix_of(key))
            }
            None => wanted.name.clone(),
        };
        let member = Member {
            invitation: id.clone(),
            invited_by: invitation.by.clone(),
            ..self.new_member(&name, key, &invitation.role, wanted, now)?
        };
        self.members.insert(name.clone(), member);

        invitation.uses_left = invitation.uses_left.map(|left| left.saturating_sub(1));
        self.invitations.insert(id, invitation);
        self.invitations
            .retain(|_, invitation| invitation.uses_left != Some(0));
        Ok(name)
    }

    /// Checks an application against the other members.
    pub(crate) fn new_member(
        &self,
        name: &str,
        key: &str,
        role: &Role,
        wanted: &Application,
        now: u64,
    ) -> Result<Member> {
        if let Err(error) = name.parse::<HostName>() {
            refuse!("{error}: choose another name with --name");
        }
        if self.members.contains_key(name) || self.invitations.contains_key(name) {
            refuse!(
                "the name `{name}` is in use: choose another name with --name, or first run `weft lattice evict {name}` if that \
                 member is retired"
            );
        }
        let region = wanted.region.clone();
        if !is_label(&region) {
            refuse!("the name of the region is not valid");
        }

        let nats = (*role == Role::Server)
            .then(|| self.new_server(format!("{name}-{}", suffix_of(key)), &region, wanted));
        Ok(Member {
            key: key.to_owned(),
            role: role.clone(),
            stage: if nats.is_some() {
                Stage::Joining
            } else {
                Stage::Active
            },
            since: now,
            invitation: String::new(),
            invited_by: String::new(),
            nats: nats.transpose()?,
            region,
        })
    }

    fn new_server(&self, name: String, region: &str, wanted: &Application) -> Result<NatsServer> {
        let address = format!("{region}={}", wanted.address.as_deref().unwrap_or_default());
        let address: Server = address.parse().map_err(crate::Error::Refused)?;
        if wanted.pin.len() != 64 || !wanted.pin.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            refuse!("the digest of the server's key is not valid");
        }
        if self.servers().count() >= SERVERS_MAX {
            refuse!(
                "a lattice is limited to {SERVERS_MAX} servers: join with a token of `weft lattice invite host`"
            );
        }

        let shown = address.short_address();
        for (other, _, nats) in self.servers() {
            if nats.address.collides_with(&address) {
                refuse!(
                    "the server {other} has the address {shown}: choose another --address, or first run `weft lattice evict {other} \
                     --lost` if that server is permanently lost"
                );
            }
            if nats.address.is_local() != address.is_local() {
                refuse!(
                    "the servers at {shown} and {} could not reach each other, because only one is on loopback: choose another --address",
                    nats.address.short_address()
                );
            }
        }

        Ok(NatsServer {
            name,
            address,
            pin: wanted.pin.clone(),
            cluster: self.cluster_of(region),
        })
    }

    /// Gives the only server another address.
    pub(crate) fn readdress(&mut self, name: &str, address: &Server, now: u64) -> Result<()> {
        if self.servers().any(|(other, ..)| other != name) {
            refuse!(
                "only a lattice's only server can change its address: keep the present address, or evict this server and join it again"
            );
        }

        if let Some(nats) = self.members.get_mut(name).and_then(|member| member.nats.as_mut()) {
            let region = std::mem::replace(&mut nats.address, address.clone()).region;
            nats.address.region = region;
        }
        // The control store may have a later version than this file, which the new version must outrank.
        self.version = self.version.max(now << 10) + 1;
        Ok(())
    }

    /// Moves a member to a later stage. The last stage revokes its key and the invitations that it has made for others.
    pub(crate) fn advance(&mut self, name: &str, stage: Stage, now: u64) {
        let Some(member) = self.members.get_mut(name).filter(|member| member.stage < stage) else {
            return;
        };
        member.stage = stage;
        member.since = now;
        if stage != Stage::Revoked {
            return;
        }

        // A server that is cut off may still renew the login, so the revocation outlasts a second lifetime.
        let member = member.clone();
        let lifetime = self.lifetime_of(&member.role);
        let until = lifetime.map_or(u64::MAX, |lifetime| {
            now + 2 * lifetime.max(TEMPORARY_LIFETIME).as_secs()
        });

        // An autoscaling group must keep growing after the person who has set it up leaves.
        self.invitations
            .retain(|_, invitation| invitation.by != name || invitation.uses_left.is_none());
        let revocation = Revocation {
            name: name.to_owned(),
            region: member.role.is_machine().then_some(member.region),
            role: member.role,
            invitation: member.invitation,
            was_absent: false,
            until,
        };
        self.revoked.insert(member.key, revocation);
    }

    /// Makes this roster newer than any that lost servers may have written.
    pub(crate) fn recover(&mut self, now: u64) {
        self.version = self.version.max(now << 10) + 1;
        self.recovered_version = self.version;
    }

    /// Notes the id of the leader's control store, and returns whether that store has replaced another.
    pub(crate) fn follow_store(&mut self, id: &str) -> bool {
        const KEPT_MAX: usize = 16;
        if self.control_stores.iter().any(|known| known == id) {
            return false;
        }

        self.control_stores.insert(0, id.to_owned());
        self.control_stores.truncate(KEPT_MAX);
        self.control_stores.len() > 1
    }

    /// The next version, if this roster lacks revocations of an `older` one. That happens only after a recovery.
    pub(crate) fn with_revocations_of(&self, older: &Self, now: u64) -> Option<Self> {
        /// A server whose clock is ahead drops a revocation a little earlier.
        const MARGIN_S: u64 = 3_600;
        let mut merged = self.clone();

        for (key, revocation) in older
            .revoked
            .iter()
            .filter(|(key, revocation)| !self.revoked.contains_key(*key) && revocation.until > now + MARGIN_S)
        {
            if let Some((name, _)) = self.by_key(key) {
                merged.advance(name, Stage::Revoked, now);
            }
            merged.revoked.insert(key.clone(), revocation.clone());
        }
        for (name, invitation) in &mut merged.invitations {
            if older
                .invitations
                .get(name)
                .is_some_and(|known| known.digest.is_empty())
            {
                invitation.digest.clear();
            }
        }

        (merged != *self).then(|| Self {
            version: self.version + 1,
            ..merged
        })
    }

    /// Drops the invitations and revocations that have no effect any more.
    pub(crate) fn prune(&mut self, now: u64) {
        self.invitations.retain(|_, invitation| now < invitation.expires);
        self.revoked.retain(|_, revocation| now < revocation.until);
    }
}

fn suffix_of(key: &str) -> String {
    format!("{:.6}", weft_authority::certificates::sha256(key.as_bytes()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn inviting(role: Role, uses_left: Option<u32>) -> Roster {
        let invitation = Invitation {
            role,
            digest: "digest".to_owned(),
            member: None,
            created: 0,
            expires: 100,
            uses_left,
            by: "a".to_owned(),
        };
        Roster {
            lifetime_s: LIFETIME.as_secs(),
            invitations: [("invitation".to_owned(), invitation)].into(),
            ..Roster::default()
        }
    }

    fn application(name: &str, region: &str, address: &str) -> Application {
        Application {
            name: name.to_owned(),
            is_default_name: true,
            region: region.to_owned(),
            address: Some(address.to_owned()),
            pin: "0".repeat(64),
        }
    }

    /// A roster with the active servers of a list such as `eu=a us=b`.
    pub(crate) fn with_servers(list: &str) -> Roster {
        let mut roster = inviting(Role::Server, Some(100));
        for (region, name) in list.split(' ').map(|server| server.split_once('=').unwrap()) {
            roster
                .admit(name, "digest", &application(name, region, name), 0)
                .unwrap();
            roster.advance(name, Stage::Active, 0);
        }
        roster
    }

    #[test]
    fn only_a_lone_server_changes_its_address_and_keeps_its_region() {
        let address = "new.example.com:4300".parse().unwrap();
        assert!(with_servers("eu=a eu=b").readdress("a", &address, 1).is_err());

        let mut roster = with_servers("eu=a");
        roster.readdress("a", &address, 1).unwrap();
        let (.., nats) = roster.servers().next().unwrap();
        assert_eq!(nats.address, "eu=new.example.com:4300".parse().unwrap());
    }

    #[test]
    fn refused_application_changes_nothing() {
        let roster = with_servers("eu=a");

        for (digest, wanted, now, expected) in [
            ("other", application("b", "eu", "b"), 0, "the token is wrong"),
            ("digest", application("b", "eu", "b"), 100, "expired"),
            ("digest", application("a", "eu", "b"), 0, "is in use"),
            ("digest", application("b.>", "eu", "b"), 0, "--name"),
            ("digest", application("b", "e\"u", "b"), 0, "region"),
            ("digest", application("b", "eu", "a:5222"), 0, "has the address"),
            ("digest", application("b", "eu", "b\"\n"), 0, "is not a server"),
            ("digest", application("b", "eu", "127.0.0.1"), 0, "loopback"),
        ] {
            let mut changed = roster.clone();
            let error = changed
                .admit("key", digest, &wanted, now)
                .unwrap_err()
                .to_string();

            assert!(error.contains(expected), "{error}");
            assert_eq!(changed, roster);
        }
    }

    #[test]
    fn token_admits_only_its_number_of_members() {
        let mut roster = inviting(Role::Host, Some(2));
        let admitted = ["a", "b", "c"].map(|name| {
            roster
                .admit(name, "digest", &application(name, "eu", ""), 0)
                .is_ok()
        });

        assert_eq!(admitted, [true, true, false]);
    }

    #[test]
    fn temporary_hosts_with_one_host_name_are_separate_members() {
        let mut roster = inviting(Role::TemporaryHost, None);
        for key in ["one", "two"] {
            roster
                .admit(key, "digest", &application(&"x".repeat(47), "eu", ""), 0)
                .unwrap();
        }

        assert_eq!(roster.members.len(), 2);
    }

    #[test]
    fn revocation_is_final_covers_invitations_and_outlasts_every_login() {
        let mut roster = with_servers("eu=a");
        roster.advance("a", Stage::Revoked, 0);
        roster.advance("a", Stage::Active, 0);
        assert!(roster.by_key("a").is_none() && roster.invitations.is_empty());

        roster.prune(LIFETIME.as_secs() + 1);
        assert!(roster.revoked.contains_key("a"));

        roster.prune(2 * LIFETIME.as_secs());
        assert!(roster.revoked.is_empty());
    }
}
