//! The id of a lattice, which marks its backups and its queues.
//!
//! A name is no identity, because two lattices can have the same. The id is derived from the id of the control store,
//! which is new after each import, restore or recovery of that store. A lattice from an archive therefore never passes
//! for the original. A copy of a controller's data folder has the same control store, so the id also depends on a random
//! salt, which a copied lattice renews ([`settle`]).
//!
//! A *twin* runs in a block-level snapshot of the data folders, and has the same id. Workers tell a twin by the mount ids of its
//! hosts ([`weft_folder::provenance`]), and each twin writes its own series of backups.

mod settle;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use weft_api::{DataAccess, DataKind, ops};
use weft_compose::lattice::LatticeRecord;
use weft_compose::{ActorName, AppName, HostName, key};
use weft_control_plane::config::Purpose;
use weft_control_plane::events::with_event;
use weft_control_plane::progress::Progress;
use weft_engine::digest::Digest;
use weft_folder::provenance::{FolderProvenance, Provenance};
use weft_ingress::host_lattice::HostLattice;
use weft_lattice::control::{ControlStore, Transaction};

use crate::Mesh;

/// The name of a lattice that was given none. A host without a lattice has it too, so that it keeps its id if it becomes
/// the first controller of such a lattice.
const DEFAULT_NAME: &str = "default";

/// The lattice of this host.
#[derive(Clone)]
pub struct LatticeIdentity {
    pub control: Arc<dyn ControlStore>,
    pub mesh: Option<Arc<Mesh>>,
    pub progress: watch::Receiver<Progress>,
    pub purpose: Purpose,
    pub provenance: FolderProvenance,
}

impl LatticeIdentity {
    fn record(&self) -> Arc<LatticeRecord> {
        let record = self.progress.borrow().desired.lattice.get(key::LATTICE).cloned();
        record.unwrap_or_default()
    }

    fn salt(&self) -> Option<u32> {
        self.record().salt
    }

    /// Whether this host's data folder may be a copy, and a leader will soon decide which lattice it belongs to.
    pub fn is_settling(&self) -> bool {
        self.provenance.may_be_copy()
    }

    /// The origins of this lattice's backups, once this host knows them.
    pub fn origins(&self) -> Option<Origins> {
        let id = self.id()?;
        let record = self.record();
        let ended = record.ended_series.iter();
        Some(Origins {
            present: series_origin(&id, record.series),
            ended: ended
                .map(|ended| (series_origin(&id, ended.series), ended.at))
                .collect(),
        })
    }

    /// The origins that this lattice's backups may have had before an upgrade, or before its control store was replaced on
    /// its own hosts.
    pub fn earlier_origins(&self) -> Vec<String> {
        let origin = self.control.origin();
        let record = self.record();
        let ids = origin
            .replaced
            .iter()
            .flat_map(|(store, _)| [self.salt(), None].map(|salt| self.id_of(store, salt)));
        let ids = ids
            .chain(self.id_before_upgrade())
            .filter(|id| !self.is_copy_of(id));
        let ended = record.ended_series.iter().map(|ended| ended.series);
        let series: Vec<_> = ended.chain([record.series]).collect();
        ids.flat_map(|id| series.iter().map(move |series| series_origin(&id, *series)))
            .collect()
    }

    fn id_of(&self, store: &str, salt: Option<u32>) -> String {
        let salt = salt.map(|salt| format!(" {salt}")).unwrap_or_default();
        nine_digits(&format!("{store} {}{salt}", self.name()))
    }
}

/// The numbers in the names of a lattice's own backups.
#[derive(Debug, Clone, Default)]
pub struct Origins {
    /// The origin of new backups.
    pub present: String,
    /// The origin of each ended series, and when the series ended, in seconds since 1970.
    pub ended: Vec<(String, u64)>,
}

/// The origin of the backups in a series of the lattice `id`.
fn series_origin(id: &str, series: Option<u32>) -> String {
    series.map_or_else(|| id.to_owned(), |series| nine_digits(&format!("{id} {series}")))
}

/// A digest of nine digits, which fits into the name of a backup as the fraction of a second.
fn nine_digits(text: &str) -> String {
    let bytes = Digest::of(text.as_bytes()).to_bytes();
    let number = u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_default());
    (number % 900_000_000 + 100_000_000).to_string()
}

impl HostLattice for LatticeIdentity {
    fn id(&self) -> Option<String> {
        let origin = self.control.origin();
        if origin.store.is_empty() || self.progress.borrow().rounds == 0 {
            return None;
        }
        let id = self.id_of(&origin.store, self.salt());
        match self.provenance.get() {
            Provenance::Copied => None,
            _ => Some(id),
        }
    }

    fn id_before_upgrade(&self) -> Option<String> {
        let record = self.record();
        let is_upgraded = record.salt.is_some() && record.original.is_none();
        is_upgraded.then(|| self.id_of(&self.control.origin().store, None))
    }

    fn is_copy_of(&self, id: &str) -> bool {
        self.record().original.as_deref() == Some(id)
    }

    fn mount_id(&self) -> String {
        self.provenance.mount_id().to_owned()
    }

    fn other_mount_ids(&self) -> Vec<String> {
        self.mesh
            .as_ref()
            .map(|mesh| mesh.mount_ids())
            .unwrap_or_default()
    }

    fn name(&self) -> String {
        let name = self.mesh.as_ref().map(|mesh| mesh.settings.lattice.as_str());
        name.unwrap_or(DEFAULT_NAME).to_owned()
    }

    fn is_lasting(&self) -> bool {
        self.purpose == Purpose::Service
    }

    fn is_drained(&self) -> bool {
        let desired = self.progress.borrow().desired.clone();
        let cordon = self
            .mesh
            .as_ref()
            .and_then(|mesh| desired.cordons.get(&mesh.name));
        cordon.is_some_and(|cordon| cordon.drain)
    }

    fn leaves_jobs_to_others(&self, actor: &ActorName) -> bool {
        let (Some(mesh), desired) = (&self.mesh, self.progress.borrow().desired.clone()) else {
            return false;
        };
        let is_drained = |host: &HostName| desired.cordons.get(host).is_some_and(|cordon| cordon.drain);
        let can_run = |host: &HostName| !is_drained(host) && desired.is_placed(actor, host);
        is_drained(&mesh.name)
            && mesh
                .serving_hosts()
                .is_some_and(|hosts| hosts.keys().any(can_run))
    }

    fn record_event<'a>(&'a self, app: &'a AppName, message: &'a str) -> BoxFuture<'a, bool> {
        async move {
            let Some(mesh) = self.mesh.as_ref().filter(|mesh| !mesh.controllers().leads()) else {
                let event = with_event(Transaction::by("weft"), "stores", Some(app), message);
                return self.control.commit(event).await.is_ok();
            };
            let access = DataAccess {
                kind: DataKind::Stores,
                app: app.clone(),
                message: message.to_owned(),
            };
            mesh.peers()
                .post_to_leader(&ops::RECORD_ACCESS.body(&access))
                .await
                .is_ok()
        }
        .boxed()
    }
}
