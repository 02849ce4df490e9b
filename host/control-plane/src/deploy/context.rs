//! What the checks of a change may read. A check is a function of this context, so it cannot write a record.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use weft_compose::AppName;
use weft_compose::deploy::{Claims, CurrentApp};
use weft_http::HttpClient;
use weft_lattice::control::{ControlStore, Entry, Index, ReadError};
use weft_observability::HostMetrics;
use weft_providers::actor::BackendActors;
use weft_runtime::artifact::Components;
use weft_runtime::snapshot::Snapshot;

use super::{DeployError, current};
use crate::config::Purpose;
use crate::desired::{Desired, read_all};
use crate::progress::Progress;
use crate::secret::Vault;
use crate::view::LatticeView;

/// The records, the components, the hosts and the servers against which a change is checked.
#[derive(Clone)]
pub struct Context {
    pub(super) records: Records,
    pub(super) components: Arc<Components>,
    pub(super) progress: watch::Receiver<Progress>,
    pub(super) mesh: Option<Arc<dyn LatticeView>>,
    /// The actors that this host runs.
    pub(super) snapshot: Arc<ArcSwap<Snapshot>>,
    pub(super) backend_actors: Arc<dyn BackendActors>,
    pub(super) clients: Clients,
    /// Counts the start-ups that a check runs.
    pub(super) metrics: HostMetrics,
    pub(super) purpose: Purpose,
    pub(super) allows_jwks_without_tls: bool,
}

/// The control store, without the means to change it.
#[derive(Clone)]
pub(super) struct Records(Arc<dyn ControlStore>);

impl From<Arc<dyn ControlStore>> for Records {
    fn from(control: Arc<dyn ControlStore>) -> Self {
        Self(control)
    }
}

/// Lets a deploy reach the stores and the servers that a manifest names.
#[derive(Clone)]
pub struct Clients {
    pub vault: Arc<Vault>,
    pub provider_folder: PathBuf,
    pub http: HttpClient,
}

impl Context {
    /// The lattice, if this host is in one.
    pub(super) fn mesh(&self) -> Option<&dyn LatticeView> {
        self.mesh.as_deref()
    }

    /// How far this host has applied the desired state.
    pub(super) fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// Returns the current desired state. Usually this only applies recent changes to the reconciler's last state.
    pub(super) async fn desired(&self) -> Result<Arc<Desired>, ReadError> {
        // Other controllers may have made changes that this one has not applied yet.
        self.records.0.sync().await?;

        match self.followed() {
            Some(desired) => Ok(desired),
            None => Ok(Arc::new(Desired::read(&*self.records.0).await?)),
        }
    }

    /// The reconciler's last state with the changes since then, if the store still has those changes.
    fn followed(&self) -> Option<Arc<Desired>> {
        let known = {
            let progress = self.progress.borrow();
            (progress.rounds > 0).then(|| progress.desired.clone())
        };
        known?.follow(&*self.records.0)
    }

    /// Runs `plan` on the store's current records of `app`, and the route claims of other apps.
    pub(super) async fn planned<T>(
        &self,
        app: &AppName,
        plan: impl Fn(&CurrentApp, &Claims) -> Result<T, DeployError>,
    ) -> Result<(T, Index), DeployError> {
        current::planned_beside(&*self.records.0, self.followed(), app, plan).await
    }

    pub(super) async fn record(&self, key: &str) -> Result<Option<Entry>, ReadError> {
        self.records.0.get(key).await
    }

    /// The records whose keys begin with one of the `prefixes`, at one index.
    pub(super) async fn records(&self, prefixes: &[&str]) -> Result<(Vec<Entry>, Index), ReadError> {
        read_all(&*self.records.0, prefixes).await
    }
}
