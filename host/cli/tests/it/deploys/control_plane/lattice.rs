//! A lattice whose other hosts follow a script.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tokio::sync::watch;
use weft_api::RolloutHost;
use weft_compose::migration::Step;
use weft_compose::release::Release;
use weft_compose::{ActorName, ActorRecord, HostName, ProviderName, ProviderRecord};
use weft_control_plane::condition::Condition;
use weft_control_plane::desired::Desired;
use weft_control_plane::progress::Progress;
use weft_control_plane::view::{
    Details, EarlierSnapshots, LatticeView, Member, Participation, PeerError, ProviderLocation,
    ServedProvider,
};
use weft_lattice::rpc::Locality;
use weft_lattice::subject::Address;
use weft_providers::RemoteUse;
use weft_remote::{External, LatticeMessaging, Remote};
use weft_runtime::group::{Among, HostGroup, HostGroups, RemoteHost};

/// The behaviour of the other hosts.
pub(super) struct Script {
    hosts: BTreeMap<HostName, Details>,
    /// How often each host was restarted.
    restarts: BTreeMap<String, u64>,
    /// The step of a move that the other hosts do not apply.
    pub stalls_at: Option<Step>,
    pub leads: bool,
    pub is_isolated: bool,
    /// Whether other hosts answer requests.
    pub answers: bool,
    /// The calls of the new revision that have failed on each other host.
    pub failed_calls: u64,
}

pub(super) struct ScriptedLattice {
    name: HostName,
    script: Arc<Mutex<Script>>,
    progress: watch::Receiver<Progress>,
    earlier: EarlierSnapshots,
}

impl ScriptedLattice {
    pub(super) fn new(workers: &[&str], progress: watch::Receiver<Progress>) -> Self {
        let host = |name: &str, role: &str| {
            let details = Details {
                name: name.to_owned(),
                labels: BTreeMap::from([("role".to_owned(), role.to_owned())]),
                http: "127.0.0.1:1".to_owned(),
                level: Release::CURRENT.level(),
                ..Details::default()
            };
            (name.parse().unwrap(), details)
        };
        let workers = workers.iter().map(|name| host(name, "worker"));
        let script = Script {
            hosts: workers.chain([host("a", "controller")]).collect(),
            restarts: BTreeMap::new(),
            stalls_at: None,
            leads: true,
            is_isolated: false,
            answers: true,
            failed_calls: 0,
        };
        Self {
            name: "a".parse().unwrap(),
            earlier: EarlierSnapshots::default(),
            script: Arc::new(Mutex::new(script)),
            progress,
        }
    }

    /// Returns the view that the host `name` has of this lattice.
    pub(super) fn seen_by(&self, name: &str) -> Arc<Self> {
        Arc::new(Self {
            name: name.parse().unwrap(),
            script: self.script.clone(),
            progress: self.progress.clone(),
            earlier: EarlierSnapshots::default(),
        })
    }

    pub(super) fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }

    pub(super) fn edit(&self, host: &str, edit: impl FnOnce(&mut Details)) {
        edit(
            self.script()
                .hosts
                .get_mut(&host.parse::<HostName>().unwrap())
                .unwrap(),
        );
    }

    /// Lets a host vanish without a goodbye.
    pub(super) fn remove(&self, host: &str) -> Details {
        self.script()
            .hosts
            .remove(&host.parse::<HostName>().unwrap())
            .unwrap()
    }

    /// Starts a new process of a host that was removed.
    pub(super) fn restart(&self, host: Details) {
        let mut script = self.script();
        *script.restarts.entry(host.name.clone()).or_default() += 1;
        script.hosts.insert(host.name.parse().unwrap(), host);
    }

    fn hosts(&self) -> BTreeMap<HostName, Member> {
        let desired = self.progress.borrow().desired.clone();
        let script = self.script();
        let stalls = desired
            .migrations
            .values()
            .any(|record| Some(record.step) == script.stalls_at);
        let applied = if stalls { 0 } else { desired.index.0 };

        let member = |details: &Details| {
            let run = script.restarts.get(&details.name).map_or(1, |count| count + 1);
            let host = RemoteHost {
                name: details.name.clone(),
                address: Address::new(&details.name, run).unwrap(),
                place: Default::default(),
                controller: details.name == "a",
                serves: true,
                is_starting: false,
            };
            Member::alive(
                host,
                Details {
                    applied,
                    ..details.clone()
                },
            )
        };
        script
            .hosts
            .iter()
            .map(|(name, details)| (name.clone(), member(details)))
            .collect()
    }

    /// The report of `host`, which has probed each new revision at once.
    fn rollouts(&self, host: &HostName) -> Bytes {
        let desired = self.progress.borrow().desired.clone();
        let errors = self.script().failed_calls;
        let own = RolloutHost {
            host: host.to_string(),
            calls: errors,
            errors,
            ..RolloutHost::default()
        };
        let rollouts = desired.rollouts.iter().map(|(app, record)| {
            json!({
                "app": app, "revision": record.revision, "phase": record.phase, "paused": false, "percent": 0,
                "rehearsal": [], "by": "", "at": "", "hosts": [own],
            })
        });
        json!({ "index": desired.index.0, "rollouts": Vec::from_iter(rollouts) })
            .to_string()
            .into()
    }
}

impl LatticeView for ScriptedLattice {
    fn servers(&self) -> Option<&Arc<weft_providers::lattice_store::LatticeServers>> {
        None
    }

    fn name(&self) -> &HostName {
        &self.name
    }

    fn address(&self) -> Option<String> {
        Some(self.hosts().get(&self.name)?.host.address.to_string())
    }

    fn members(&self) -> Arc<Vec<Member>> {
        Arc::new(self.hosts().into_values().collect())
    }

    fn serving_hosts(&self) -> Option<BTreeMap<HostName, Member>> {
        let is_isolated = self.script().is_isolated;
        (!is_isolated).then(|| self.hosts())
    }

    fn silent_hosts(&self) -> Vec<String> {
        Vec::new()
    }

    fn leads(&self) -> bool {
        self.script().leads
    }

    fn controller_status(&self) -> Option<weft_control::Status> {
        None
    }

    fn fault(&self) -> Option<String> {
        self.script()
            .is_isolated
            .then(|| "the connection is lost".to_owned())
    }

    fn wait_for_hosts(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }

    fn wait_for_hosts_of<'a>(&'a self, _: &'a Desired) -> BoxFuture<'a, ()> {
        ready(()).boxed()
    }

    fn prepare_on<'a>(&'a self, _: &'a HostName, _: &'a ActorRecord) -> BoxFuture<'a, ()> {
        ready(()).boxed()
    }

    fn get<'a>(&'a self, host: &'a HostName, path: &'a str) -> BoxFuture<'a, Option<Bytes>> {
        let answers = self.script().answers && path.starts_with("/v1/rollouts");
        ready(answers.then(|| self.rollouts(host))).boxed()
    }

    fn post<'a>(
        &'a self,
        _: &'a HostName,
        path: &'a str,
        _: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        panic!("no answer to {path} is scripted")
    }

    fn end_holds_on_leader(&self) -> BoxFuture<'_, Option<weft_api::EndedHolds>> {
        panic!("no other leader is scripted")
    }
}

impl Participation for ScriptedLattice {
    fn place(&self) -> Locality {
        Locality::default()
    }

    fn wait_until_caught_up(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }

    fn serve_namespaces<'a>(&'a self, _: &'a Desired) -> BoxFuture<'a, ()> {
        ready(()).boxed()
    }

    fn serve_providers(&self, _: HashMap<String, Option<ServedProvider>>) {}

    fn earlier_snapshots(&self) -> &EarlierSnapshots {
        &self.earlier
    }

    fn use_provider(
        &self,
        _: &ProviderRecord,
        _: ProviderLocation,
        _: bool,
    ) -> Result<(Remote, Arc<RemoteUse>), String> {
        Err("scripted hosts have no stores".to_owned())
    }

    fn external(&self, name: &ProviderName) -> Result<External, String> {
        panic!("no process of {name} is scripted")
    }

    fn lattice_messaging(self: Arc<Self>, name: &ProviderName) -> LatticeMessaging {
        panic!("no messages of {name} are scripted")
    }

    fn group_in(&self, namespace: &str, hosts: Option<Arc<BTreeSet<HostName>>>, _: Among) -> Arc<HostGroup> {
        HostGroups::default().of(namespace, hosts)
    }

    fn connection_conditions(&self) -> Vec<Condition> {
        Vec::new()
    }

    fn is_connected(&self) -> bool {
        true
    }

    fn is_exposed(&self) -> bool {
        false
    }

    fn can_spare_this_host(&self) -> bool {
        false
    }

    fn unstarted_providers(&self, _: &Desired) -> BTreeMap<ProviderName, u64> {
        BTreeMap::new()
    }

    fn unreachable_homes(&self, _: &Desired) -> BTreeMap<(ProviderName, HostName), u64> {
        BTreeMap::new()
    }

    fn unplaced_actors(&self, _: &Desired) -> BTreeMap<ActorName, u64> {
        BTreeMap::new()
    }
}
