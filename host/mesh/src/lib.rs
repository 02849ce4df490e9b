//! This host as a member of its lattice.
//!
//! [`Mesh`] holds the NATS connections and the list of members. [`Mesh::join`] connects and announces this host, and
//! [`Mesh::run`] then updates the list from heartbeats until the host stops. A disconnected host keeps serving local
//! HTTP requests and local calls with the records that it received last. This crate must not know what actors do.
//!
//! Each other task has a separate type that borrows the mesh, such as [`Mesh::controllers`] and [`Mesh::homes`].
//! [`serve`] handles the requests of other hosts and of clients, and `control` connects the control stores.
//! [`weft_ingress::lattice_http`] transfers HTTP requests, and [`weft_runtime::group`] tracks which hosts run which actors.
//! [`lattice_identity`] tells a lattice from its copies. The control plane knows the mesh only through [`weft_control_plane::view`].
//!
//! In these modules, a *run* is one process of a host. A host keeps its name across restarts, but each run has a new
//! address. A *tool* is a client, such as the CLI, that uses the admin API of one namespace over NATS.

mod artifacts;
mod ask;
mod confirm;
mod control;
mod copies;
mod expiries;
mod identity;
mod join;
pub mod lattice_identity;
mod losses;
mod monitoring;
mod preparation;
pub mod serve;
mod stopping;
mod versions;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::watch;
use weft_compose::capability::is_single_host;
use weft_compose::{ActorName, HostName, ProviderName};
use weft_control_plane::condition::ConditionKind;
use weft_control_plane::desired::Desired;
use weft_control_plane::view::homes::Homes;
use weft_control_plane::view::members::MemberList;
use weft_control_plane::view::{EarlierSnapshots, LatticeSettings, Member, locality_of};
use weft_lattice::envelope::Standing;
use weft_lattice::membership::JOIN_WAIT;
use weft_lattice::rpc::{Client, Locality, Targets};
use weft_lattice::subject::HOST_NAMESPACE;
use weft_lattice::transport::nats::{Exposure, NatsTransport};
use weft_os::clock::seconds_now;
use weft_providers::lattice_store::LatticeServers;
use weft_remote::LatticeMessaging;
use weft_runtime::group::{HostGroup, HostGroups};

use self::artifacts::ArtifactCopies;
pub use self::artifacts::FetchFromHosts;
use self::ask::Peers;
pub use self::ask::{api_call, reach_soon};
pub use self::confirm::keep_confirmed;
pub use self::control::control_store::{OwnRecords, TakeOverError};
use self::control::control_store::{Records, RecordsState};
use self::control::controllers::Controllers;
pub use self::control::controllers::silence;
pub use self::control::records::{FollowedReplica, follow};
pub use self::control::stand_in::{CurrentRecords, follow_while_behind};
pub use self::expiries::Expiries;
pub use self::identity::DuplicateHost;
use self::identity::{Identity, IdentityState};
pub use self::join::{JoinContext, JoinError};
use self::join::{Joined, Participant};
use self::losses::Losses;
use self::monitoring::LatticeMonitor;
pub use self::serve::clients::NAMESPACE;
use self::serve::continuation::Continuations;
use self::serve::providers::Providers;
use self::serve::providers::SharedProviders;

/// How long after joining a host trusts its member list. By then, every other host has reported, and this host's
/// previous run has been declared gone.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// The number of former members whose mount ids a host remembers. A forgotten id can delay a queue by a few seconds.
const FORMER_MOUNT_IDS_MAX: usize = 256;
/// How often a new host checks whether others have reported.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// This host's connection to the lattice, and its view of the other hosts.
pub struct Mesh {
    /// The configuration.
    pub settings: LatticeSettings,
    /// This host's name.
    pub name: HostName,
    /// The connections, while this host is in the lattice.
    joined: ArcSwapOption<Joined>,
    /// The membership task, stored between [`Mesh::join`] and [`Mesh::run`].
    participant: Mutex<Option<Participant>>,
    roster: Roster,
    identity: IdentityState,
    records: RecordsState,
    providers: Providers,
    earlier: EarlierSnapshots,
    clients: ClientTraffic,
    faults: Faults,
    /// When the certificates and the credentials of the lattice expire.
    pub expiries: Expiries,
    /// The NATS servers, as the place of stores.
    pub servers: Arc<LatticeServers>,
    /// The number of deployed components that have no known copy on a second host.
    single_copies: AtomicU64,
    /// Whether this host has been told to stop, and wants other hosts to take its actors.
    is_stopping: watch::Sender<bool>,
}

/// The hosts of the lattice, as this host sees them.
#[derive(Default)]
struct Roster {
    members: MemberList,
    groups: HostGroups,
    /// The hosts that have the control store.
    controller: Mutex<Option<Arc<HostGroup>>>,
    /// Whether no other host was in the lattice when this one joined.
    was_first: AtomicBool,
    losses: Mutex<Losses>,
    evicted: Mutex<BTreeSet<String>>,
    /// The mount ids of present and former members.
    mount_ids: Mutex<BTreeSet<String>>,
}

impl Roster {
    fn remember_mount_ids(&self, members: &[Member]) {
        let mut known = self.mount_ids.lock();
        if known.len() > members.len() + FORMER_MOUNT_IDS_MAX {
            known.clear();
        }
        for id in members.iter().map(|member| &member.details.mount_id) {
            if !id.is_empty() && !known.contains(id) {
                known.insert(id.clone());
            }
        }
    }
}

/// The requests that this host receives from clients that are not hosts.
#[derive(Default)]
struct ClientTraffic {
    /// Calls of actors.
    calls: RequestCounts,
    /// Requests of tools to the admin API.
    admin_requests: RequestCounts,
    /// The parts of long responses that their clients have not read yet.
    continuations: Continuations,
}

/// The faults that the last check found. Times are in seconds since 1970.
#[derive(Default)]
struct Faults {
    /// Why this host has not joined.
    join: Mutex<Option<String>>,
    /// The fault that is reported as a condition, and since when it holds.
    last: Mutex<Option<(String, u64)>>,
    /// Actors whose hosts are all unavailable.
    unplaced: FirstSeen<ActorName>,
    /// Providers whose command matches no running host.
    unstarted: FirstSeen<ProviderName>,
    /// Providers whose home is unavailable.
    unreachable_homes: FirstSeen<(ProviderName, HostName)>,
    /// Hosts whose version is too old, each with its message.
    unsupported: FirstSeen<(String, String)>,
    /// When a message to another controller was last too large, its length, and the limit.
    oversized: ArcSwapOption<(tokio::time::Instant, usize, usize)>,
}

impl Mesh {
    /// A mesh that this host has not joined yet.
    pub fn new(settings: LatticeSettings, name: HostName, started: Instant) -> Arc<Self> {
        Arc::new(Self {
            servers: LatticeServers::new(settings.login()),
            settings,
            name,
            joined: ArcSwapOption::empty(),
            participant: Mutex::default(),
            roster: Roster::default(),
            identity: IdentityState::new(started),
            records: RecordsState::default(),
            providers: Providers::default(),
            clients: ClientTraffic::default(),
            faults: Faults::default(),
            expiries: Expiries::default(),
            single_copies: AtomicU64::new(0),
            is_stopping: watch::Sender::default(),
            earlier: EarlierSnapshots::default(),
        })
    }

    /// Finds the hosts that have a component, and gives components a second copy.
    pub fn artifacts(&self) -> ArtifactCopies<'_> {
        ArtifactCopies { mesh: self }
    }

    /// Sends requests to the admin API of other hosts.
    pub fn peers(&self) -> Peers<'_> {
        Peers { mesh: self }
    }

    /// Compares this host's records with the records of other hosts, and restores or resets them.
    pub fn records(&self) -> Records<'_> {
        Records { mesh: self }
    }

    /// Returns this host's view of the controllers that share the control store.
    pub fn controllers(&self) -> Controllers<'_> {
        Controllers { mesh: self }
    }

    /// Chooses and finds the hosts that have the data of providers.
    pub fn homes(&self) -> Homes<'_> {
        self.view().homes()
    }

    /// Finds another process that runs under this host's name.
    pub fn identity(&self) -> Identity<'_> {
        Identity { mesh: self }
    }

    /// Collects facts about the lattice, and keeps traces on all hosts.
    pub fn monitor(&self) -> LatticeMonitor<'_> {
        LatticeMonitor { mesh: self }
    }

    /// The providers that this host uses on other hosts, and those that it serves to them.
    pub fn providers(&self) -> SharedProviders<'_> {
        SharedProviders { mesh: self }
    }

    /// This host's region and zone.
    pub fn place(&self) -> Locality {
        locality_of(&self.settings.labels)
    }

    /// Returns the group of the named `hosts`, or of all hosts if `hosts` is `None`.
    pub fn group(&self, namespace: &str, hosts: Option<Arc<BTreeSet<HostName>>>) -> Arc<HostGroup> {
        self.roster.groups.of(namespace, hosts)
    }

    /// The hosts that have the control store, if they are known.
    pub fn controller(&self) -> Option<Arc<HostGroup>> {
        self.roster.controller.lock().clone()
    }

    /// Like [`Self::controller`], but a host that has just joined first waits for the controllers to report.
    pub async fn wait_for_controller(&self) -> Option<Arc<HostGroup>> {
        self.wait_while_joining(|| self.controller().is_some()).await;
        self.controller()
    }

    /// Whether a controller runs, but has not reported a store yet, and no host has records. That controller creates a store as soon
    /// as it knows the other hosts.
    fn awaits_first_store(&self) -> bool {
        let members = self.members();
        let has_records =
            self.records().position().index.0 > 0 || members.iter().any(|member| member.details.applied > 0);
        let is_controller = |member: &Member| member.host.controller && member.standing == Standing::Alive;

        !has_records && self.controller().is_none() && members.iter().any(is_controller)
    }

    /// Addresses the controller without knowing which host that is. `None` while this host is not connected.
    fn ask_controller(&self) -> Option<(Client, Targets)> {
        let joined = self.joined.load_full()?;
        let client = joined.client().clone();
        let controller = client.subject_targets(self.settings.subjects.controller());
        Some((client, controller))
    }

    /// A host by its name, for requests to the host itself and not to an actor.
    pub fn host(&self, name: &HostName) -> Arc<HostGroup> {
        let only = Arc::new(BTreeSet::from([name.clone()]));
        self.roster.groups.of(HOST_NAMESPACE, Some(only))
    }

    /// All hosts that are not gone, including this one once it has joined.
    pub fn members(&self) -> Arc<Vec<Member>> {
        self.roster.members.load()
    }

    /// The mount ids of the hosts that this host has seen in the lattice.
    pub(crate) fn mount_ids(&self) -> Vec<String> {
        self.roster.mount_ids.lock().iter().cloned().collect()
    }

    /// The serving hosts, by name. Returns `None` while this host is isolated or has just joined, because a host that
    /// is missing from the list may then still be running.
    pub fn serving_hosts(&self) -> Option<BTreeMap<HostName, Member>> {
        let joined = self.joined.load_full()?;
        if joined.is_isolated() || self.is_new() && !self.was_first() {
            return None;
        }

        let mut members = Vec::clone(&self.members());
        members.retain(|member| {
            // An empty HTTP address means that the member's details have not arrived yet.
            member.is_available()
                && member.details.refuses.is_none()
                && !member.details.http.is_empty()
                && member.unsupported().is_none()
        });

        // If a restarted host is listed twice, the live run sorts last and replaces the other run in the map.
        members.sort_by_key(|member| member.standing == Standing::Alive);
        let named = members
            .into_iter()
            .filter_map(|member| Some((member.host.name.parse().ok()?, member)));
        Some(named.collect::<BTreeMap<_, _>>()).filter(|hosts| !hosts.is_empty())
    }

    /// The hosts of each region that has unreachable hosts, as they were just before. Drained hosts are expected to stop.
    pub fn hosts_before_losses(&self, desired: &Desired) -> Vec<Member> {
        let is_drained = |name: &str| {
            name.parse()
                .is_ok_and(|name: HostName| desired.cordons.contains_key(&name))
        };
        self.roster.losses.lock().hosts_before(is_drained)
    }

    /// The names of the hosts that fell silent in the last hour.
    pub fn silent_hosts(&self) -> Vec<String> {
        self.roster
            .losses
            .lock()
            .unreachable()
            .into_iter()
            .map(|(member, _)| member.host.name)
            .collect()
    }

    /// The names of the lost and the silent hosts whose return is expected. An autoscaler may have deleted a temporary host.
    pub fn missed_hosts(&self) -> Vec<String> {
        let silent = self.roster.losses.lock().unreachable();
        let members = self.members();
        let lost = members.iter().filter(|member| member.is_lost());

        lost.chain(silent.iter().map(|(member, _)| member))
            .filter(|member| {
                !member
                    .details
                    .labels
                    .contains_key(weft_compose::placement::TEMPORARY_LABEL)
            })
            .map(|member| member.host.name.clone())
            .collect()
    }

    /// Names the hosts that can never return, so that nothing waits for them as it would for a region that is cut off.
    pub fn set_evicted(&self, names: BTreeSet<String>) {
        *self.roster.evicted.lock() = names;
    }

    /// The hosts that fell silent in the last hour, each with the approximate time since then. Only a leader records hosts as
    /// gone, so the list is empty unless there is probably no leader.
    pub fn unrecorded_losses(&self) -> Vec<(Member, std::time::Duration)> {
        let silent = self.roster.losses.lock().unreachable();
        let lost = silent.iter().filter(|(member, _)| member.host.controller).count();
        let members = self.members();
        let running = members
            .iter()
            .filter(|member| member.host.controller && member.is_available());
        if lost >= running.count() || self.staleness().is_some() {
            silent
        } else {
            Vec::new()
        }
    }

    /// Who can connect to this host's NATS server without a login. `None` while this host is not connected.
    pub(crate) fn exposure(&self) -> Option<Exposure> {
        let joined = self.joined.load_full().filter(|joined| joined.is_connected())?;
        Some(joined.exposure(&self.settings))
    }

    /// Whether this host is connected to a NATS server.
    pub(crate) fn is_connected(&self) -> bool {
        self.joined
            .load()
            .as_ref()
            .is_some_and(|joined| joined.is_connected())
    }

    /// Whether this host has lost its connection to the lattice.
    pub fn is_isolated(&self) -> bool {
        self.joined
            .load()
            .as_ref()
            .is_some_and(|joined| joined.is_isolated())
    }

    /// Waits until this host can call each host that runs a placed actor or stores data, or until those hosts would have
    /// reported if they were running.
    pub async fn wait_for_hosts_of(&self, desired: &Desired) {
        let placed = desired.placements.values().flat_map(|hosts| hosts.iter());
        let placed = BTreeSet::from_iter(placed);
        let homes = desired
            .providers
            .values()
            .filter(|provider| is_single_host(&provider.backend));
        let homes: Vec<_> = homes.map(|provider| provider.host.as_ref()).collect();
        let is_reachable = |host: &HostName| *host == self.name || self.host(host).reach().is_some();
        // While a successor compiles, its actor runs on a host that the records do not name.
        let may_be_successor = |member: &Member| {
            let is_placed = |name: HostName| name != self.name && placed.contains(&name);
            member.details.pending_components > 0 && member.host.name.parse().is_ok_and(is_placed)
        };

        let is_complete = || {
            let has_home = |host: &Option<&HostName>| {
                self.homes()
                    .home_of(*host)
                    .is_some_and(|home| is_reachable(&home))
            };
            placed.iter().copied().all(is_reachable)
                && homes.iter().all(has_home)
                && !self.members().iter().any(may_be_successor)
        };
        self.wait_while_joining(is_complete).await;
    }

    /// Says why this host's records may be out of date, if it knows of a reason.
    pub fn staleness(&self) -> Option<String> {
        self.fault().or_else(|| self.controllers().full_disk())
    }

    /// Waits until other hosts have reported, or until they would have if there were any. Each host reports once a
    /// second.
    pub async fn wait_for_hosts(&self) {
        while !self.knows_others() {
            tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
        }
    }

    /// Waits until `is_known`, but only while running hosts may still be unknown, and returns whether it holds. A host that has
    /// just joined learns of the others in several steps, so one known host does not mean that all are known.
    async fn wait_while_joining(&self, is_known: impl Fn() -> bool) -> bool {
        while !is_known() && self.is_new() && !self.was_first() {
            tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
        }
        is_known()
    }

    fn knows_others(&self) -> bool {
        !self.is_new() || self.roster.was_first.load(Relaxed) || !self.artifacts().sources().is_empty()
    }

    /// Whether this host has caught up with the control store since it started. Until then, a missing record does not
    /// prove that something is new.
    pub fn has_caught_up(&self) -> bool {
        self.records.has_caught_up.load(Relaxed)
    }

    /// Waits until this host has caught up with the control store.
    pub(crate) async fn wait_until_caught_up(&self) {
        while !self.has_caught_up() {
            tokio::time::sleep(MEMBER_POLL_INTERVAL).await;
        }
    }

    /// Whether no other host was in the lattice when this one joined.
    fn was_first(&self) -> bool {
        self.roster.was_first.load(Relaxed)
    }

    /// Whether there may be hosts that have not reported to this one yet.
    fn is_new(&self) -> bool {
        let joined = self.joined.load();
        let since = joined.as_ref().map(|joined| joined.since);
        since.is_some_and(|since| since.elapsed() < JOIN_WAIT)
    }

    /// Describes the current problem with the control store, if there is one.
    fn control_fault(&self) -> Option<String> {
        if self.controllers().store().is_some() {
            return self
                .controllers()
                .controllers_fault()
                .or_else(|| self.records().records_fault());
        }

        let members = self.roster.members.load();
        let mut controllers = members
            .iter()
            .filter(|member| member.host.controller && member.standing != Standing::Leaving);
        if controllers.clone().any(|member| member.details.is_member) {
            return self.records().records_fault();
        }

        match controllers.next() {
            _ if self.is_new() => None,
            Some(first) if self.awaits_first_store() => Some(format!(
                "{} has not created the control store of this new lattice yet, so nothing can be changed: if that lasts, \
                 read the conditions of that host",
                first.host.name
            )),
            Some(empty) => Some(format!(
                "the control store of {} is empty: this host runs its actors from its copy of the control store, and \
                 nothing can be changed; run `weft controller restore` to restore the store from the newest copy \
                 on a host",
                empty.host.name
            )),
            None => Some(
                "no controller can be reached: this host runs its actors from its copy of the control store, and \
                 nothing can be changed; start the controller again"
                    .to_owned(),
            ),
        }
    }

    /// Returns the actors that run nowhere because all hosts of their placement are unavailable, each with the Unix
    /// time in seconds at which that was first seen. Empty while this host cannot trust its member list.
    pub(crate) fn unplaced(
        &self,
        placements: &BTreeMap<ActorName, Arc<BTreeSet<HostName>>>,
    ) -> BTreeMap<ActorName, u64> {
        let there = self.names_of_members();
        let nowhere = there.iter().flat_map(|there| {
            let nowhere = placements
                .iter()
                .filter(|(_, hosts)| !hosts.iter().any(|host| there.contains(host.as_str())));
            nowhere.map(|(actor, _)| actor.clone())
        });
        self.faults.unplaced.update(nowhere)
    }

    /// Describes why this host is not a fully working member of the lattice, if it is not.
    pub fn fault(&self) -> Option<String> {
        match self.joined.load_full() {
            Some(joined) if joined.is_connected() => self.control_fault(),
            Some(joined) => {
                let cause = self
                    .expiries
                    .expired()
                    .or_else(|| joined.transports.iter().find_map(NatsTransport::refusal));
                let cause = cause.map(|cause| format!(", but {cause}")).unwrap_or_default();
                Some(format!("the connection to NATS is lost: reconnecting{cause}"))
            }
            None => Some(
                self.faults
                    .join
                    .lock()
                    .clone()
                    .unwrap_or_else(|| "this host has not connected to NATS yet".to_owned()),
            ),
        }
    }

    /// Returns the [`fault`](Self::fault), or else a lesser problem such as an unreachable controller, with the Unix
    /// time in seconds at which it was first seen.
    pub fn last_error(&self) -> Option<(ConditionKind, String, u64)> {
        // A controller that can't write its store loses sight of the leader too, but the disk is the cause.
        let full_disk = self.controllers().full_disk();
        let kind = match full_disk {
            None if !self.is_connected() => ConditionKind::Nats,
            None if self.controllers().is_electing() => ConditionKind::Election,
            _ => ConditionKind::Lattice,
        };
        let fault = full_disk
            .or_else(|| self.fault())
            .or_else(|| self.controllers().oversized_message())
            .or_else(|| self.controllers().silent_controller());
        let mut last_error = self.faults.last.lock();
        *last_error = fault.map(|fault| match last_error.take() {
            Some((before, since)) if before == fault => (before, since),
            _ => (fault, seconds_now()),
        });
        last_error.clone().map(|(reason, since)| (kind, reason, since))
    }

    /// Messaging between the hosts, for the provider `name`.
    pub fn messaging(self: &Arc<Self>, name: &ProviderName) -> LatticeMessaging {
        let mesh = Arc::downgrade(self);
        let connection = move || Some(mesh.upgrade()?.joined.load_full()?.for_messages());
        let parts = [name.namespace(), name.app(), name.name()];
        LatticeMessaging::new(connection, self.settings.subjects.clone(), parts)
    }

    /// This run's address, once it has joined.
    pub fn address(&self) -> Option<String> {
        let joined = self.joined.load_full()?;
        Some(joined.address.to_string())
    }
}

/// The keys that the last check found, each with the Unix time in seconds at which it was first found.
struct FirstSeen<K>(Mutex<BTreeMap<K, u64>>);

impl<K> Default for FirstSeen<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Clone> FirstSeen<K> {
    /// Replaces the keys with `now`. A key that was already present keeps its time.
    fn update(&self, now: impl Iterator<Item = K>) -> BTreeMap<K, u64> {
        let mut known = self.0.lock();
        let before = std::mem::take(&mut *known);
        let since = |key: K| {
            let since = before.get(&key).copied().unwrap_or_else(seconds_now);
            (key, since)
        };
        *known = now.map(since).collect();
        known.clone()
    }
}

/// Numbers of successful and of failed requests.
#[derive(Default)]
struct RequestCounts([AtomicU64; 2]);

impl RequestCounts {
    fn count(&self, ok: bool) {
        self.0[usize::from(!ok)].fetch_add(1, Relaxed);
    }

    fn report(&self) -> [(&'static str, u64); 2] {
        let [ok, failed] = &self.0;
        [("ok", ok.load(Relaxed)), ("failed", failed.load(Relaxed))]
    }
}
