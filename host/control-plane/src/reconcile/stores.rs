//! Owns the providers that are open on this host. Nothing else opens, replaces or closes the files that actors use.
//!
//! An open provider is in one of three states. It is *in use* from its [`opening`] on. It is a *target* while one of the
//! [`moves`] fills it. It is *retiring* from the moment it is no longer desired until its last invocation ends, on any
//! host. [`replaced`] keeps the invocations of such a provider working.
//!
//! For embedded stores, [`custody`] decides whether a file may be served, [`files`] replaces files, and [`abandoned`] reports
//! those that were left behind.

mod abandoned;
mod connections;
mod custody;
mod files;
mod moves;
mod opening;
mod regions;
mod replaced;
mod server_checks;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use weft_compose::ProviderName;
use weft_compose::capability::{is_server, is_single_host};
use weft_compose::migration::Step;
use weft_compose::record::ProviderRecord;
use weft_ingress::invoker::Invoker;
use weft_providers::{Guard, LatticeContext, Provider, data_path};

pub(super) use self::abandoned::Abandoned;
pub use self::custody::StoreChecks;
pub use self::files::{Replacement, refuse_during_move};
pub use self::moves::CopyTrackedWrites;
pub(super) use self::opening::Opening;
pub(super) use self::regions::apps_with_standbys;
use self::replaced::Replaced;
pub(super) use self::server_checks::ServerChecks;
use super::Parts;
use crate::desired::Desired;
use crate::progress::Withheld;
use crate::view::{LatticeView, Participation, ServedProvider, store_name};

/// A provider with the record that it was opened for.
type OpenProvider = (ProviderRecord, Arc<Provider>);

/// The open providers of this host.
pub(super) struct OpenStores {
    mesh: Option<Arc<dyn Participation>>,
    invoker: Arc<Invoker>,
    provider_folder: PathBuf,
    /// `None` on the host of `weft dev` or `weft test`.
    checks: Option<StoreChecks>,
    copier: Arc<dyn CopyTrackedWrites>,
    providers: HashMap<ProviderName, OpenProvider>,
    /// Providers that are no longer desired, until their last invocation has ended. Their files can't be opened twice.
    retiring: Vec<OpenProvider>,
    /// The providers that this round has replaced.
    replaced: Replaced,
    /// The replaced providers that other hosts may still call, oldest first.
    kept_for_others: Vec<(ProviderRecord, Weak<Provider>)>,
    /// The backend that each provider had on this host before its last move.
    former_backends: HashMap<ProviderName, String>,
    /// The targets of moves.
    targets: BTreeMap<ProviderName, OpenProvider>,
    /// Files whose data is also in another store, because they are the source of a finished move or the target of
    /// a running move.
    copied_files: BTreeSet<PathBuf>,
    /// The pass of each move for which writes are tracked.
    passes: BTreeMap<ProviderName, u64>,
    withheld: Withheld,
    abandoned: Abandoned,
    server_checks: ServerChecks,
    /// Whether the regions of all stores are known.
    knows_homes: bool,
}

impl OpenStores {
    pub(super) fn new(parts: &Parts) -> Self {
        Self {
            mesh: parts.mesh.clone(),
            invoker: Arc::new(parts.invoker.clone()),
            provider_folder: parts.provider_folder.clone(),
            checks: parts.checks.clone(),
            copier: parts.copier.clone(),
            providers: HashMap::new(),
            retiring: Vec::new(),
            replaced: Replaced::default(),
            kept_for_others: Vec::new(),
            former_backends: HashMap::new(),
            targets: BTreeMap::new(),
            copied_files: BTreeSet::new(),
            passes: BTreeMap::new(),
            withheld: Withheld::default(),
            abandoned: Arc::default(),
            server_checks: BTreeMap::new(),
            knows_homes: false,
        }
    }

    /// The providers that actors use.
    pub(super) fn in_use(&self) -> &HashMap<ProviderName, OpenProvider> {
        &self.providers
    }

    pub(super) fn folder(&self) -> &Path {
        &self.provider_folder
    }

    pub(super) fn withheld(&self) -> &Withheld {
        &self.withheld
    }

    pub(super) fn abandoned(&self) -> &Abandoned {
        &self.abandoned
    }

    pub(super) fn server_checks(&self) -> &ServerChecks {
        &self.server_checks
    }

    pub(super) fn guards(&self) -> BTreeMap<ProviderName, Guard> {
        self.providers.values().map(named_guard).collect()
    }

    pub(super) fn target_guards(&self) -> BTreeMap<ProviderName, Guard> {
        self.targets.values().map(named_guard).collect()
    }

    /// Whether no store needs another round.
    pub(super) fn is_settled(&self) -> bool {
        self.knows_homes && self.retiring.is_empty()
    }

    /// Whether this host has ever had the files of a provider.
    pub(super) fn has_files(&self) -> bool {
        self.provider_folder.exists()
    }

    pub(super) fn lattice_context(&self) -> LatticeContext {
        let view = self.mesh.clone().map(|mesh| mesh as Arc<dyn LatticeView>);
        LatticeContext {
            actors: Some(self.invoker.clone()),
            ..view.map(|view| view.context()).unwrap_or_default()
        }
    }

    /// Serves the open providers to other hosts. A later entry for a name replaces an earlier one.
    pub(super) fn serve_providers(&self, desired: &Desired) {
        let Some(mesh) = &self.mesh else { return };
        let served = |(open, provider): &OpenProvider| {
            let provided = provider.provided.clone()?;
            // The desired record decides who may use it, even while the backend of the previous record is open.
            let record = desired.providers.get(&open.name).cloned().unwrap_or_else(|| {
                Arc::new(ProviderRecord {
                    allow_from: Vec::new(),
                    ..open.clone()
                })
            });
            let store = store_name(open.name.as_str(), &open.backend);
            Some((
                open.name.to_string(),
                store,
                ServedProvider {
                    provided,
                    record,
                    is_filling: false,
                },
            ))
        };

        let mut all = HashMap::new();
        let shared = desired
            .providers
            .values()
            .filter(|record| is_server(&record.backend));
        all.extend(shared.map(|record| (record.name.to_string(), None)));
        let embedded = desired
            .providers
            .values()
            .filter(|record| is_single_host(&record.backend));
        for record in embedded.filter(|_| !self.withheld.waits_for_close) {
            all.insert(store_name(record.name.as_str(), &record.backend), None);
            all.insert(record.name.to_string(), None);
        }

        let kept = self.kept_for_others.iter();
        let kept = kept.filter_map(|(record, provider)| served(&(record.clone(), provider.upgrade()?)));
        for (name, store, open) in kept {
            all.insert(store, Some(open.clone()));
            all.insert(name, Some(open));
        }

        for (name, store, open) in self.providers.values().filter_map(served) {
            all.insert(store, Some(open.clone()));
            // Hosts continue their uploads under the name of the store before a move, unless a new target needs it.
            let provider = &open.record.name;
            let migration = desired
                .migrations
                .get(provider)
                .filter(|migration| migration.is_active());
            if let Some(former) = self.former_backends.get(provider)
                && migration.is_none_or(|migration| {
                    migration.to.backend != *former || migration.step == Step::Switched
                })
            {
                all.insert(store_name(&name, former), Some(open.clone()));
            }
            all.insert(name, Some(open));
        }

        for (_, store, mut target) in self.targets.values().filter_map(served) {
            let migration = desired.migrations.get(&target.record.name);
            target.is_filling = migration.is_none_or(|migration| !migration.step.pauses_writes());
            all.insert(store, Some(target));
        }
        mesh.serve_providers(all);
    }

    /// Retires the providers that are no longer desired, closes those that nothing uses, and looks for files that they leave.
    pub(super) async fn clean_up(&mut self, desired: &Desired) {
        let gone = self
            .providers
            .extract_if(|name, _| !desired.providers.contains_key(name));
        for (_, provider) in gone.collect::<Vec<_>>() {
            self.retire(provider);
        }

        self.check_servers(desired);
        self.close_unused(desired).await;
        self.find_abandoned_files(desired).await;
    }

    /// Closes all providers. No invocation may run any more.
    pub(super) async fn close(&self) {
        for (_, provider) in self.all() {
            // The last export of metrics still asks for the store's health.
            let custody = provider.guard.health.custody();
            if let Some(file) = custody.as_deref().and_then(|custody| custody.file()) {
                file.note_closing();
            }
            provider.close().await;
        }
    }

    fn all(&self) -> impl Iterator<Item = &OpenProvider> {
        self.providers
            .values()
            .chain(&self.retiring)
            .chain(self.targets.values())
    }

    /// Whether a backend on this host has the store at `path` open.
    fn has_open_file(&self, path: &Path) -> bool {
        self.all().any(|open| self.is_file_of(open, path))
    }

    fn is_file_of(&self, (record, provider): &OpenProvider, path: &Path) -> bool {
        !provider.is_remote() && data_path(record, &self.provider_folder).is_some_and(|own| own == path)
    }

    /// Retains a provider that is no longer desired until its last invocation has ended.
    fn retire(&mut self, (record, provider): OpenProvider) {
        if let Some(gate) = &provider.guard.gate {
            // A move of this provider is obsolete.
            gate.end_migration();
        }
        self.retiring.push((record, provider));
    }

    /// Closes the retiring providers whose last invocation has ended.
    async fn close_unused(&mut self, desired: &Desired) {
        let retiring = std::mem::take(&mut self.retiring).into_iter();
        let (used, unused): (Vec<_>, Vec<_>) = retiring.partition(|(_, provider)| provider.is_used());
        self.retiring = used;
        for (record, provider) in unused {
            let path = data_path(&record, &self.provider_folder)
                .filter(|path| path.is_file() && !provider.is_remote());
            let written = path.as_deref().and_then(abandoned::last_write);
            provider.close().await;
            if !provider.is_remote() {
                self.leave_files(&record, desired, written);
            }
        }
    }
}

fn named_guard((record, provider): &OpenProvider) -> (ProviderName, Guard) {
    (record.name.clone(), provider.guard.clone())
}

/// Whether two records mean the same store, as far as their backends' names tell.
fn is_same_store(mesh: Option<&dyn Participation>, a: &ProviderRecord, b: &ProviderRecord) -> bool {
    (&a.name, a.capability, &a.backend) == (&b.name, b.capability, &b.backend)
        && mesh
            .is_none_or(|mesh| mesh.homes().home_of(a.host.as_ref()) == mesh.homes().home_of(b.host.as_ref()))
}
