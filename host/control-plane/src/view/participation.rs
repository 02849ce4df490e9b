//! The part that a host's reconciler takes in its lattice: it serves providers and actors to other hosts, connects to theirs,
//! and reports what it cannot reach.
//!
//! The crate `weft-mesh` implements [`Participation`] over NATS. Like [`LatticeView`], the trait lets tests script the other hosts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures::future::BoxFuture;
use weft_compose::record::ProviderRecord;
use weft_compose::{ActorName, HostName, ProviderName};
use weft_lattice::rpc::Locality;
use weft_providers::RemoteUse;
use weft_remote::{External, LatticeMessaging, Provided, Remote};
use weft_runtime::group::{Among, HostGroup};

use super::homes::Homes;
use super::{EarlierSnapshots, LatticeView, ProviderLocation, ServedProvider};
use crate::condition::Condition;
use crate::desired::Desired;

/// Longest message in bytes, if the limit is not known: the default of NATS servers.
const MESSAGE_LEN_MAX: usize = 1 << 20;

/// The lattice as the reconciler uses it. Times are in seconds since 1970.
pub trait Participation: LatticeView {
    /// This host's region and zone.
    fn place(&self) -> Locality;

    /// Waits until this host has caught up with the control store.
    fn wait_until_caught_up(&self) -> BoxFuture<'_, ()>;

    /// Accepts the calls of other hosts for the namespaces in `desired`.
    fn serve_namespaces<'a>(&'a self, desired: &'a Desired) -> BoxFuture<'a, ()>;

    /// Serves these providers to other hosts, and stops serving all others. Calls of a provider with `None` fail at once, and
    /// calls of any other name wait, because this host may be about to open that provider.
    fn serve_providers(&self, providers: HashMap<String, Option<ServedProvider>>);

    /// The snapshots that this host keeps for the requests of other hosts.
    fn earlier_snapshots(&self) -> &EarlierSnapshots;

    /// Connects to a remote provider or, with `is_target`, to the target store of the provider's move.
    ///
    /// # Errors
    /// Returns a message if this host has not joined yet.
    fn use_provider(
        &self,
        record: &ProviderRecord,
        at: ProviderLocation,
        is_target: bool,
    ) -> Result<(Remote, Arc<RemoteUse>), String>;

    /// Creates a client for the processes of a custom or messaging provider.
    ///
    /// # Errors
    /// Returns a message if this host has not joined yet.
    fn external(&self, name: &ProviderName) -> Result<External, String>;

    /// Messaging between the hosts, for the provider `name`.
    fn lattice_messaging(self: Arc<Self>, name: &ProviderName) -> LatticeMessaging;

    /// The group for a selection `among` the named `hosts`, or among all hosts.
    fn group_in(
        &self,
        namespace: &str,
        hosts: Option<Arc<BTreeSet<HostName>>>,
        among: Among,
    ) -> Arc<HostGroup>;

    /// The conditions of this host's connection, credentials and control store.
    fn connection_conditions(&self) -> Vec<Condition>;

    /// Whether this host is connected to a NATS server.
    fn is_connected(&self) -> bool;

    /// Whether this host's NATS server admits clients from the network without a login.
    fn is_exposed(&self) -> bool;

    /// Whether the controllers can commit changes without this host.
    fn can_spare_this_host(&self) -> bool;

    /// The providers that no running host starts, each with the time at which that was first seen.
    fn unstarted_providers(&self, desired: &Desired) -> BTreeMap<ProviderName, u64>;

    /// The providers whose home is unavailable, each with that home and the time at which that was first seen.
    fn unreachable_homes(&self, desired: &Desired) -> BTreeMap<(ProviderName, HostName), u64>;

    /// The actors whose hosts are all unavailable, each with the time at which that was first seen.
    fn unplaced_actors(&self, desired: &Desired) -> BTreeMap<ActorName, u64>;
}

impl dyn Participation {
    /// This host's view of its lattice.
    pub(crate) fn view(&self) -> &dyn LatticeView {
        self
    }

    /// Finds the hosts that have the data of providers.
    pub(crate) fn homes(&self) -> Homes<'_> {
        self.view().homes()
    }

    /// Prepares a backend for use by other hosts, which starts with [`Participation::serve_providers`].
    pub(crate) fn provided(&self, backend: weft_remote::Backend) -> Provided {
        Provided::new(backend, self.name().as_str(), MESSAGE_LEN_MAX)
    }
}
