//! The mesh as the control plane sees it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_api::{EndedHolds, ops};
use weft_compose::capability::is_single_host;
use weft_compose::record::ProviderRecord;
use weft_compose::{ActorName, ActorRecord, HostName, ProviderName};
use weft_control_plane::condition::Condition;
use weft_control_plane::desired::Desired;
use weft_control_plane::view::{
    EarlierSnapshots, LatticeView, Member, Participation, PeerError, ProviderLocation, ServedProvider,
};
use weft_lattice::rpc::Locality;
use weft_lattice::transport::nats::Exposure;
use weft_providers::RemoteUse;
use weft_providers::lattice_store::LatticeServers;
use weft_remote::{External, LatticeMessaging, Remote};
use weft_runtime::group::{Among, HostGroup};

use crate::Mesh;

impl Mesh {
    /// This host's view of its lattice.
    pub fn view(&self) -> &(dyn LatticeView + 'static) {
        self
    }

    /// Returns the providers whose home is unavailable, each with that home and the Unix time in seconds at which that
    /// was first seen. Empty while this host cannot trust its member list.
    pub fn unreachable_homes(&self, desired: &Desired) -> BTreeMap<(ProviderName, HostName), u64> {
        let there = self.names_of_members();
        let absent = there.iter().flat_map(|there| {
            let stored = desired
                .providers
                .values()
                .filter(|record| is_single_host(&record.backend));
            stored.filter_map(|record| {
                let home = self.homes().home_of(record.host.as_ref())?;
                (!there.contains(home.as_str())).then(|| (record.name.clone(), home))
            })
        });
        self.faults.unreachable_homes.update(absent)
    }

    /// The names of the running hosts, or `None` while this host is disconnected or has just joined.
    pub(crate) fn names_of_members(&self) -> Option<BTreeSet<String>> {
        let joined = self.joined.load_full()?;
        let knows = joined.is_connected() && joined.since.elapsed() >= crate::SETTLED_AFTER;
        knows.then(|| {
            let members = self.members();
            let there = members.iter().filter(|member| member.is_available());
            there.map(|member| member.host.name.clone()).collect()
        })
    }
}

impl LatticeView for Mesh {
    fn servers(&self) -> Option<&Arc<LatticeServers>> {
        Some(&self.servers)
    }

    fn name(&self) -> &HostName {
        &self.name
    }

    fn address(&self) -> Option<String> {
        self.address()
    }

    fn members(&self) -> Arc<Vec<Member>> {
        self.members()
    }

    fn serving_hosts(&self) -> Option<BTreeMap<HostName, Member>> {
        self.serving_hosts()
    }

    fn silent_hosts(&self) -> Vec<String> {
        self.silent_hosts()
    }

    fn leads(&self) -> bool {
        self.controllers().leads()
    }

    fn controller_status(&self) -> Option<weft_control::Status> {
        self.controllers().status()
    }

    fn fault(&self) -> Option<String> {
        self.fault()
    }

    fn wait_for_hosts(&self) -> BoxFuture<'_, ()> {
        self.wait_for_hosts().boxed()
    }

    fn wait_for_hosts_of<'a>(&'a self, desired: &'a Desired) -> BoxFuture<'a, ()> {
        self.wait_for_hosts_of(desired).boxed()
    }

    fn prepare_on<'a>(&'a self, host: &'a HostName, actor: &'a ActorRecord) -> BoxFuture<'a, ()> {
        self.prepare_on(host, actor).boxed()
    }

    fn get<'a>(&'a self, host: &'a HostName, path: &'a str) -> BoxFuture<'a, Option<Bytes>> {
        async move { self.peers().get(&*self.host(host).reach()?, path).await }.boxed()
    }

    fn post<'a>(
        &'a self,
        host: &'a HostName,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        self.peers().request(host, http::Method::POST, path, body).boxed()
    }

    fn end_holds_on_leader(&self) -> BoxFuture<'_, Option<EndedHolds>> {
        async {
            let answer = self.peers().post_to_leader(&ops::END_HOLDS.request()).await;
            serde_json::from_slice(&answer.ok()?).ok()
        }
        .boxed()
    }
}

impl Participation for Mesh {
    fn place(&self) -> Locality {
        self.place()
    }

    fn wait_until_caught_up(&self) -> BoxFuture<'_, ()> {
        self.wait_until_caught_up().boxed()
    }

    fn serve_namespaces<'a>(&'a self, desired: &'a Desired) -> BoxFuture<'a, ()> {
        self.serve_namespaces(desired).boxed()
    }

    fn serve_providers(&self, providers: HashMap<String, Option<ServedProvider>>) {
        self.providers().serve_providers(providers);
    }

    fn earlier_snapshots(&self) -> &EarlierSnapshots {
        &self.earlier
    }

    fn use_provider(
        &self,
        record: &ProviderRecord,
        at: ProviderLocation,
        is_target: bool,
    ) -> Result<(Remote, Arc<RemoteUse>), String> {
        self.providers().use_provider(record, at, is_target)
    }

    fn external(&self, name: &ProviderName) -> Result<External, String> {
        self.providers().external(name)
    }

    fn lattice_messaging(self: Arc<Self>, name: &ProviderName) -> LatticeMessaging {
        self.messaging(name)
    }

    fn group_in(
        &self,
        namespace: &str,
        hosts: Option<Arc<BTreeSet<HostName>>>,
        among: Among,
    ) -> Arc<HostGroup> {
        self.roster.groups.select(namespace, hosts, among)
    }

    fn connection_conditions(&self) -> Vec<Condition> {
        let fault = self.last_error();
        let mut conditions =
            Vec::from_iter(fault.map(|(kind, reason, since)| Condition::of_host(kind, reason).since(since)));

        // Without a connection, the fault above names an expired certificate.
        conditions.extend(self.expiries.conditions().filter(|_| self.is_connected()));
        conditions.extend(self.version_conditions());
        conditions
    }

    fn is_connected(&self) -> bool {
        self.is_connected()
    }

    fn is_exposed(&self) -> bool {
        self.exposure() == Some(Exposure::Network)
    }

    fn can_spare_this_host(&self) -> bool {
        self.controllers().can_spare_this_host()
    }

    fn unstarted_providers(&self, desired: &Desired) -> BTreeMap<ProviderName, u64> {
        self.providers().without_host(desired)
    }

    fn unreachable_homes(&self, desired: &Desired) -> BTreeMap<(ProviderName, HostName), u64> {
        self.unreachable_homes(desired)
    }

    fn unplaced_actors(&self, desired: &Desired) -> BTreeMap<ActorName, u64> {
        self.unplaced(&desired.placements)
    }
}
