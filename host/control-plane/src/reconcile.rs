//! The reconciler: applies the desired state in the control store to this host.
//!
//! The reconciler owns the open providers and the running actors, and is the only place that creates snapshots
//! ([`weft_runtime::snapshot`]). It compares states instead of processing events. After each change of the control store,
//! it reads the changed records and runs a *round* over the whole desired state:
//!
//! 1. It opens providers within the quota on [`connections`], checks embedded [`stores`], and applies the current step of
//!    [`migrations`].
//! 2. It loads actors, the files of routes ([`web`]), and the new revisions of [`rollouts`]. [`placing`] decides which hosts
//!    get an actor's calls.
//! 3. It links everything into a new [`snapshot`] and swaps that in. [`scope`] checks links into other apps.
//! 4. It starts [`probes`], [`triggers`] and the workers of queues, closes unused providers, looks for [`abandoned`]
//!    files, and publishes its [`Progress`].
//!
//! Providers and actors that already match are kept. Anything that fails becomes a condition and is retried with
//! backoff, while the rest is served. [`conditions`] adds the problems that arise between rounds.

mod abandoned;
mod conditions;
mod connections;
mod files;
mod handling;
mod link_types;
mod migrations;
mod placing;
mod probes;
mod recorders;
mod regions;
mod rollouts;
mod routes;
mod scope;
mod server_checks;
mod servers;
mod snapshot;
mod store_conditions;
mod stores;
mod triggers;
mod web;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use weft_capabilities::{Backoff, error_chain};
use weft_compose::capability::{LATTICE, OUTSIDE, is_single_host};
use weft_compose::migration::BackendConfig;
use weft_compose::migration::Step;
use weft_compose::record::{ActorRecord, ProviderRecord};
use weft_compose::{ActorName, ProviderName, SecretName};
use weft_engine::admission::PoolSlots;
use weft_http::HttpClient;
use weft_ingress::invoker::Invoker;
use weft_ingress::triggers::{Context, Triggers};
use weft_lattice::control::{ControlStore, Index, ReadError, Replica, Watch};
use weft_observability::trace::step::{fail, follow, traced_as};
use weft_observability::{HostMetrics, step};
use weft_providers::custody::OpenFile;
use weft_providers::quota::{Quota, Quotas};
use weft_providers::{Backend, LatticeContext, MEMORY, Provider, ProviderError, SecretValues, data_path};
use weft_runtime::actor::Actor;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::artifact::Components;
use weft_runtime::instance::idle::ReusableSlots;
use weft_runtime::snapshot::Snapshot;

pub use self::files::{Replacement, refuse_during_migration};
pub use self::migrations::CopyTrackedWrites;
use self::placing::PlacementTracker;
pub use self::recorders::RecordingStore;
use self::rollouts::Rollouts;
pub use self::scope::link_subject;
pub use self::stores::StoreChecks;
use crate::command::ProviderProcesses;
use crate::commit_trace;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::link_fit::Descriptions;
use crate::mesh::{LatticeView, Participation, ProviderLocation, ServedProvider, seconds_now, store_name};
use crate::progress::{NewestBackups, Progress, Withheld};
use crate::secret::Vault;
use crate::secret::opened::{Expanded, OpenSecrets, redacted};

/// The first pause before a failed attempt is retried; it doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(250);
/// The longest pause. After an operator has fixed a cause, the host recovers within half a minute.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// How long a starting host waits for the newest records before it serves its stored records. This is shorter than the
/// time for which the HTTP listeners wait for the reconciler.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);

/// The reconciler of a host.
pub struct Reconciler {
    control: Arc<dyn ControlStore>,
    /// The records that replace those of `control` while this controller can't write its store.
    stand_in: watch::Receiver<Option<Replica>>,
    /// `None` on the host of `weft dev` or `weft test`.
    checks: Option<StoreChecks>,
    withheld: Withheld,
    abandoned: abandoned::Abandoned,
    server_checks: server_checks::ServerChecks,
    newest_backups: NewestBackups,
    components: Arc<Components>,
    metrics: HostMetrics,
    pool_slots: PoolSlots,
    reusable_slots: ReusableSlots,
    provider_folder: PathBuf,
    http: HttpClient,
    state: Arc<ArcSwap<Snapshot>>,
    progress: watch::Sender<Progress>,
    providers: HashMap<ProviderName, (ProviderRecord, Arc<Provider>)>,
    /// Providers that are no longer desired, until their last invocation has ended. Their files can't be opened twice.
    retiring: Vec<(ProviderRecord, Arc<Provider>)>,
    /// The backend that each provider had on this host before its last migration.
    former_backends: HashMap<ProviderName, String>,
    /// The targets of migrations.
    targets: BTreeMap<ProviderName, (ProviderRecord, Arc<Provider>)>,
    /// Files whose data is also in another store, because they are the source of a finished migration or the target of
    /// a running migration.
    copied_files: BTreeSet<PathBuf>,
    /// The pass of each migration for which writes are tracked.
    passes: BTreeMap<ProviderName, u64>,
    actors: BTreeMap<ActorName, (Arc<ActorRecord>, Arc<Actor>)>,
    placing: PlacementTracker,
    /// Whether the regions of all stores are known. Until then, rounds are repeated.
    knows_homes: bool,
    /// The types of the callers on this host, and of their callees.
    descriptions: Descriptions,
    rollouts: Rollouts,
    web: web::WebState,
    invoker: Invoker,
    triggers: Triggers,
    /// The context of triggers, which the workers of queues use too.
    context: Arc<Context>,
    quotas: Arc<Quotas>,
    commands: Option<Arc<ProviderProcesses>>,
    mesh: Option<Arc<dyn Participation>>,
    secrets: OpenSecrets,
    recordings: Arc<dyn RecordingStore>,
    copier: Arc<dyn CopyTrackedWrites>,
    /// When the reconciler started, in seconds since 1970.
    started: u64,
}

/// The dependencies of a reconciler.
pub struct Parts {
    /// The HTTP client for guests' outgoing requests.
    pub http: HttpClient,
    /// The control store with the desired state.
    pub control: Arc<dyn ControlStore>,
    /// Publishes the outcome of each round.
    pub progress: watch::Sender<Progress>,
    /// Has a copy of the records while this controller can't write its store.
    pub stand_in: watch::Receiver<Option<Replica>>,
    /// The checks of embedded stores, unless the host's data is disposable.
    pub checks: Option<StoreChecks>,
    /// The newest backups of the stores that need a restore.
    pub newest_backups: NewestBackups,
    /// The components of actors.
    pub components: Arc<Components>,
    /// Records metrics.
    pub metrics: HostMetrics,
    /// The slots of the instance pool.
    pub pool_slots: PoolSlots,
    /// The slots for instances that are reused.
    pub reusable_slots: ReusableSlots,
    /// The folder for files of embedded backends.
    pub provider_folder: PathBuf,
    /// The current snapshot, which the reconciler replaces.
    pub state: Arc<ArcSwap<Snapshot>>,
    /// The context that all event triggers share.
    pub triggers: Arc<Context>,
    /// The processes of external providers, if this host is in a lattice.
    pub commands: Option<Arc<ProviderProcesses>>,
    /// The lattice, if this host is in one.
    pub mesh: Option<Arc<dyn Participation>>,
    /// Opens secrets.
    pub vault: Arc<Vault>,
    /// Runs probes.
    pub invoker: Invoker,
    /// Copies the writes that this host has tracked during a move.
    pub copier: Arc<dyn CopyTrackedWrites>,
    /// Stores and rehearses recordings.
    pub recordings: Arc<dyn RecordingStore>,
}

impl Reconciler {
    /// Creates a reconciler that has not applied anything yet.
    pub fn new(parts: Parts) -> Self {
        let Parts {
            progress,
            stand_in,
            checks,
            newest_backups,
            control,
            components,
            metrics,
            pool_slots,
            reusable_slots,
            provider_folder,
            state,
            triggers,
            commands,
            mesh,
            vault,
            invoker,
            http,
            recordings,
            copier,
        } = parts;
        Self {
            control,
            stand_in,
            checks,
            withheld: Withheld::default(),
            abandoned: Arc::default(),
            server_checks: BTreeMap::new(),
            newest_backups,
            components,
            metrics,
            pool_slots,
            reusable_slots,
            provider_folder,
            http,
            state,
            progress,
            providers: HashMap::new(),
            retiring: Vec::new(),
            former_backends: HashMap::new(),
            targets: BTreeMap::new(),
            copied_files: BTreeSet::new(),
            passes: BTreeMap::new(),
            actors: BTreeMap::new(),
            placing: PlacementTracker::new(),
            knows_homes: false,
            descriptions: Descriptions::default(),
            rollouts: Rollouts::default(),
            web: web::WebState::default(),
            invoker,
            context: triggers.clone(),
            triggers: Triggers::new(triggers),
            quotas: Arc::default(),
            commands,
            mesh,
            secrets: OpenSecrets::new(vault),
            recordings,
            copier,
            started: seconds_now(),
        }
    }

    /// Reconciles until `stop`, then closes all providers. Stop it only when no invocation runs any more.
    pub async fn run(mut self, mut replacements: mpsc::Receiver<Replacement>, stop: CancellationToken) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut proofs = self.confirmer().map(|confirmer| confirmer.proofs.subscribe());
        if let Some(mesh) = &self.mesh {
            // Data may have moved away from this host while it was stopped.
            let caught_up = async {
                mesh.wait_until_caught_up().await;
                if let Some(proofs) = proofs.as_mut().filter(|_| self.has_files()) {
                    drop(proofs.wait_for(Option::is_some).await);
                }
            };
            let _ = stop.run_until_cancelled(timeout(CATCH_UP_MAX, caught_up)).await;
        }
        let mut stand_in = self.stand_in.clone();
        loop {
            let started = Instant::now();
            let reconciled = tokio::select! {
                () = stop.cancelled() => break,
                reconciled = self.reconcile() => reconciled,
            };
            let succeeded = matches!(&reconciled, Ok((_, true)));
            self.metrics.reconciled(succeeded, started.elapsed());
            let settled = succeeded
                && self.knows_homes
                && self.retiring.is_empty()
                && self.descriptions.missing().is_empty();
            if settled {
                backoff.reset();
            }
            let retry = if self.withheld.waits_for_close {
                RETRY_MIN
            } else {
                backoff.next_pause()
            };
            let changed = match reconciled {
                Ok((index, _)) => self.source().watch(index).ok(),
                Err(error) => {
                    tracing::error!(error = error_chain(&error), "failed to read the control store");
                    None
                }
            };
            let wait = async {
                match changed {
                    Some(mut watch) if settled => tokio::select! {
                        () = next_change(&mut watch, &self.progress) => {}
                        () = self.secrets.files_changed() => {}
                    },
                    Some(mut watch) => {
                        drop(tokio::time::timeout(retry, next_change(&mut watch, &self.progress)).await)
                    }
                    None => tokio::time::sleep(retry).await,
                }
            };
            let desired = self.progress.borrow().desired.clone();
            let is_displaced = |actor: &&ActorName| !self.is_placed(&desired, actor);
            let displaced: Vec<_> = self.actors.keys().filter(is_displaced).cloned().collect();
            let replacement = tokio::select! {
                () = stop.cancelled() => break,
                Some(replacement) = replacements.recv() => Some(replacement),
                () = wait => None,
                Some(()) = async { proofs.as_mut()?.changed().await.ok() } => None,
                Ok(()) = stand_in.changed() => None,
                () = self.triggers.closed() => None,
                () = self.rollouts.expired() => None,
                () = self.placing.changed(self.mesh.as_deref(), &displaced) => None,
            };
            if let Some(replacement) = replacement {
                self.replace(replacement).await;
            }
        }
        self.state.store(Arc::default());
        self.actors.clear();
        self.rollouts = Rollouts::default();
        self.web = web::WebState::default();
        let open = self.providers.values().chain(&self.retiring);
        for (_, provider) in open.chain(self.targets.values()) {
            // The last export of metrics still asks for the store's health.
            if let Some(file) = provider
                .guard
                .health
                .custody()
                .as_deref()
                .and_then(|custody| custody.file())
            {
                file.note_closing();
            }
            provider.close().await;
        }
        self.http.close().await;
    }

    /// The records that this host follows.
    fn source(&self) -> Arc<dyn ControlStore> {
        match &*self.stand_in.borrow() {
            Some(copy) => Arc::new(copy.clone()),
            None => self.control.clone(),
        }
    }

    /// Whether this host has ever had the files of a provider.
    fn has_files(&self) -> bool {
        self.provider_folder.exists()
    }

    /// Whether a backend on this host has the store at `path` open.
    fn has_open_file(&self, path: &Path) -> bool {
        let mut open = self
            .providers
            .values()
            .chain(&self.retiring)
            .chain(self.targets.values());
        open.any(|(record, provider)| {
            !provider.is_remote() && data_path(record, &self.provider_folder).is_some_and(|own| own == path)
        })
    }

    /// Runs one round, as part of the trace of the last change that it applies. `true` if it found no conditions.
    async fn reconcile(&mut self) -> Result<(Index, bool), ReadError> {
        let desired = self.desired().await?;
        let index = desired.index;
        let step = step!("reconcile", weft.control.index = %index);
        let applied = {
            let progress = self.progress.borrow();
            (progress.rounds > 0).then_some(progress.desired.index)
        };
        if let Some(applied) = applied {
            follow(&step, &commit_trace::between(&*self.source(), applied, index));
        }
        Ok((index, self.apply(desired).instrument(step).await))
    }

    /// Applies `desired`. Returns `true` if it found no conditions.
    async fn apply(&mut self, desired: Arc<Desired>) -> bool {
        let mut found = Vec::new();
        for (key, reason) in &desired.unreadable {
            found.push(Condition::of_object(ConditionKind::Record, key, reason.clone()));
        }
        if let Some(mesh) = &self.mesh {
            mesh.follow_departures(&desired);
        }
        self.check_custody(&desired);
        self.follow_rollouts(&desired);
        self.secrets.follow(&desired, &self.rollouts.records()).await;
        self.quotas = Arc::new(Quota::follow(&self.quotas, &desired.quotas));
        self.open_providers(&desired, &mut found).await;
        self.check_connections(&mut found);
        if let Some(commands) = &self.commands {
            commands.follow(&desired);
        }
        let migrations_applied = self.apply_migrations(&desired, &mut found).await;
        self.knows_homes = self.locate_providers(&desired);
        self.serve_providers(&desired);
        if let Some(mesh) = &self.mesh {
            // Before actors are loaded, which can take long: other hosts call the providers meanwhile.
            mesh.serve_namespaces(&desired).await;
        }
        let asked = desired.apps.iter().map(|(name, app)| (name.clone(), app.reserve));
        self.pool_slots.reserve(&asked.collect());
        self.load_actors(&desired, &mut found).await;
        self.load_routes(&desired, &mut found).await;
        self.load_canaries(&desired, &mut found).await;
        self.compare_links(&desired, &mut found).await;
        let state = self.snapshot(&desired, &BTreeMap::new(), &mut found);
        let push = &self.invoker.push;
        let before = push.apply(self.pushing_apps(&desired), || self.state.swap(Arc::new(state)));
        push.set_drained(
            self.mesh
                .as_ref()
                .and_then(|mesh| desired.cordons.get(mesh.name()))
                .is_some_and(|cordon| cordon.drain),
        );
        self.open_new_servers(&desired).await;
        self.probe_canaries(&desired);
        self.run_triggers(&desired, &before, &mut found).await;
        weft_ingress::jobs::start_workers(&self.context);
        let gone = self
            .providers
            .extract_if(|name, _| !desired.providers.contains_key(name));
        for (_, provider) in gone.collect::<Vec<_>>() {
            self.retire(provider);
        }
        self.check_servers(&desired);
        self.close_unused(&desired).await;
        self.find_abandoned_files(&desired).await;
        let applied = self.progress.borrow().desired.clone();
        self.recordings.clone().forget_deleted(&applied, &desired).await;

        let succeeded = found.is_empty();
        let index = desired.index;
        let conditions = self.conditions(found);
        let reveal = |name: &SecretName| self.secrets.sealed(name);
        let breaches = Arc::new(crate::policy::conditions(
            &desired,
            &reveal,
            &self.progress.borrow().breaches,
        ));
        let (rounds, applied_before) = {
            let progress = self.progress.borrow();
            (progress.rounds + 1, progress.applied)
        };
        let guard = |(name, (_, open)): (&ProviderName, &(ProviderRecord, Arc<Provider>))| {
            (name.clone(), open.guard.clone())
        };
        let of_leader = self.progress.borrow().of_leader.clone();
        self.progress.send_replace(Progress {
            rounds,
            reconciled: index.of_store(),
            applied: if migrations_applied {
                index.of_store()
            } else {
                applied_before
            },
            conditions,
            breaches,
            desired,
            guards: Arc::new(self.providers.iter().map(guard).collect()),
            targets: Arc::new(self.targets.iter().map(guard).collect()),
            withheld: Arc::new(self.withheld.clone()),
            quotas: self.quotas.clone(),
            pending_hosts: Arc::new(self.placing.pending_hosts()),
            canaries: Arc::new(self.rollouts.statuses()),
            of_leader,
            live: Some(Arc::new(conditions::LiveConditions {
                commands: self.commands.clone(),
                mesh: self.mesh.as_ref().map(Arc::downgrade),
                components: Arc::downgrade(&self.components),
                schedules: self.invoker.schedules.clone(),
                push: self.invoker.push.clone(),
                recordings: self.recordings.clone(),
                state: self.state.clone(),
                started: self.started,
                confirmer: self.confirmer().cloned(),
                abandoned: self.abandoned.clone(),
                server_checks: self.server_checks.clone(),
                newest_backups: self.newest_backups.clone(),
            })),
        });
        succeeded
    }

    /// The current desired state.
    async fn desired(&self) -> Result<Arc<Desired>, ReadError> {
        let known = {
            let progress = self.progress.borrow();
            (progress.rounds > 0).then(|| progress.desired.clone())
        };
        match known.and_then(|known| known.follow(&*self.source())) {
            Some(desired) => Ok(desired),
            None => Desired::read(&*self.source()).await.map(Arc::new),
        }
    }

    async fn open_providers(&mut self, desired: &Desired, found: &mut Vec<Condition>) {
        for (name, record) in &desired.providers {
            let record = &**record;
            let is_file = is_single_host(&record.backend);
            let is_pending = is_file
                && self
                    .mesh
                    .as_ref()
                    .is_some_and(|mesh| mesh.homes().is_home(record).is_none());
            let kind = if is_pending {
                ConditionKind::ProviderPending
            } else {
                ConditionKind::Provider
            };
            let failed = |reason| Condition::in_app(kind, name.app_name(), name, reason);
            let used = match self.secrets.of_provider(record) {
                Ok(used) => used,
                // An open provider continues with the values that it has.
                Err(reason) => {
                    found.push(failed(reason));
                    continue;
                }
            };
            if let Some((open, provider)) = self.providers.get_mut(name) {
                // New secrets are applied after a migration ends, because the open provider holds the migration's
                // tracked writes.
                let unchanged = provider.secrets == used || migrations::is_migrating(desired, name);
                let target = self.targets.get(name).map(|(target, _)| target);
                if open == record && unchanged
                    || migrations::is_switch(desired, open, record, provider, target)
                {
                    continue;
                }
                let is_same = is_same_store(self.mesh.as_deref(), open, record);
                if is_same
                    && (is_file
                        || open.config == record.config && open.exports == record.exports && unchanged)
                {
                    // An open file can't be opened twice, so the open store gets the new options.
                    if let Err(reason) = apply_options(provider, record, &used) {
                        found.push(failed(reason));
                        continue;
                    }
                    *provider = Arc::new(provider.with_revision(record.revision));
                    *open = record.clone();
                    continue;
                }
            }
            if let Some(reason) = self.too_many_connections(record) {
                found.push(failed(reason));
                continue;
            }
            let step = step!(
                "open provider",
                weft.provider = name.as_str(),
                weft.backend = record.backend
            );
            let failed = |error: &dyn std::error::Error| {
                let reason = redacted(error_chain(error), &used);
                fail(&step, &reason);
                failed(reason)
            };
            let opened = match self.take_target(record).or_else(|| self.reuse_retiring(record)) {
                Some(provider) => {
                    found.extend(
                        apply_options(&provider, record, &used)
                            .err()
                            .map(|reason| Condition::in_app(kind, name.app_name(), name, reason)),
                    );
                    Ok(Ok(provider))
                }
                None => {
                    self.open_provider(desired, record, &used, false)
                        .instrument(step.clone())
                        .await
                }
            };
            match opened {
                Ok(Ok(mut provider)) => {
                    provider.secrets = used;
                    if let Some(path) =
                        data_path(record, &self.provider_folder).filter(|_| !provider.is_remote())
                    {
                        self.set_copied(path, false);
                    }
                    let provider = Arc::new(provider);
                    if let Some(before) = self
                        .providers
                        .insert(name.clone(), (record.clone(), provider.clone()))
                    {
                        if before.0.backend == "postgres" && record.backend == "postgres" {
                            handling::hand_over_jobs(self.state.load_full(), &before.1, &provider).await;
                        }
                        // Running invocations end on the previous one, which is then closed.
                        tracing::info!(provider = %name, revision = record.revision, "the provider was reopened");
                        self.retire(before);
                    }
                }
                Ok(Err(error)) => found.push(failed(&error)),
                Err(error) => found.push(failed(&error)),
            }
        }
    }

    /// Retains a provider that is no longer desired until its last invocation has ended.
    fn retire(&mut self, (record, provider): (ProviderRecord, Arc<Provider>)) {
        if let Some(gate) = &provider.guard.gate {
            // A migration of this provider is obsolete.
            gate.end_migration();
        }
        self.retiring.push((record, provider));
    }

    /// Takes the open target of a migration if `record` now names it. That happens on a host that did not write to the
    /// old backend directly.
    fn take_target(&mut self, record: &ProviderRecord) -> Option<Provider> {
        let (target, _) = self.targets.get(&record.name)?;
        if BackendConfig::of(target) != BackendConfig::of(record) {
            return None;
        }
        let (_, provider) = self.targets.remove(&record.name)?;
        Some(provider.with_revision(record.revision))
    }

    /// Takes the retiring provider that has the files of `record` open, if there is one: a file can't be opened twice.
    fn reuse_retiring(&mut self, record: &ProviderRecord) -> Option<Provider> {
        if record.backend == MEMORY || !is_single_host(&record.backend) {
            return None;
        }
        let (at, provider) = self
            .retiring
            .iter()
            .enumerate()
            .find_map(|(at, (open, provider))| {
                let custody = provider.guard.health.custody();
                let is_unfit = custody.is_some_and(|custody| {
                    custody.is_revoked() || custody.file().is_some_and(OpenFile::is_deleted)
                });
                let has_its_files = is_same_store(self.mesh.as_deref(), open, record) && !is_unfit;
                Some((at, provider.reopen(record).filter(|_| has_its_files)?))
            })?;
        self.retiring.swap_remove(at);
        Some(match &self.mesh {
            Some(mesh) if provider.provided.is_none() && !provider.is_remote() => {
                provider.served_by(|backend| mesh.provided(backend))
            }
            _ => provider,
        })
    }

    /// Opens a provider's backend on this host, or connects to the provider remotely. With `is_target`, opens the
    /// target store of the provider's migration.
    async fn open_provider(
        &mut self,
        desired: &Desired,
        record: &ProviderRecord,
        used: &SecretValues,
        is_target: bool,
    ) -> Result<Result<Provider, ProviderError>, JoinError> {
        let pinned = is_single_host(&record.backend);
        match &self.mesh.clone() {
            None if record.backend == OUTSIDE => Ok(Err(ProviderError::no_lattice(record))),
            Some(mesh) if record.backend == OUTSIDE && !record.capability.is_store() => Ok(mesh
                .external(&record.name)
                .map(|external| Provider::external(record, external))
                .map_err(|reason| ProviderError::refused(record, reason))),
            Some(mesh) if record.backend == LATTICE => {
                let messaging = Backend::Messaging(Arc::new(mesh.clone().lattice_messaging(&record.name)));
                Ok(Ok(Provider::from_backend(record, messaging)))
            }
            Some(mesh) if pinned && mesh.homes().is_home(record).is_none() => {
                let reason = "waiting for this controller to join the other controllers, to learn which host stores \
                    the provider's data";
                Ok(Err(ProviderError::refused(record, reason.to_owned())))
            }
            Some(mesh)
                if record.backend == OUTSIDE || pinned && mesh.homes().is_home(record) == Some(false) =>
            {
                let at = if pinned {
                    ProviderLocation::Host(record.host.clone())
                } else {
                    ProviderLocation::External
                };
                let used = mesh.use_provider(record, at, is_target);
                let used = used.map_err(|reason| ProviderError::refused(record, reason));
                Ok(used.and_then(|(remote, held)| Provider::remote(record, remote, held)))
            }
            mesh => {
                let wanted = match Expanded::new(record, used) {
                    Ok(wanted) => wanted,
                    Err(reason) => return Ok(Err(ProviderError::refused(record, reason))),
                };
                let folder = self.provider_folder.clone();
                let opened = if pinned {
                    self.open_store(desired, wanted.record()).await?
                } else {
                    let lattice = self.lattice_context();
                    tokio::task::spawn_blocking(move || {
                        Provider::open_beside(wanted.record(), &folder, &lattice)
                    })
                    .await?
                };
                Ok(opened.map(|provider| match mesh {
                    Some(mesh) if pinned => provider.served_by(|backend| mesh.provided(backend)),
                    _ => provider,
                }))
            }
        }
    }

    fn lattice_context(&self) -> LatticeContext {
        let view = self.mesh.clone().map(|mesh| mesh as Arc<dyn LatticeView>);
        view.map(|view| view.context()).unwrap_or_default()
    }

    /// Serves the open providers to other hosts.
    fn serve_providers(&self, desired: &Desired) {
        let Some(mesh) = &self.mesh else { return };
        let served = |(name, (open, provider)): (&ProviderName, &(ProviderRecord, Arc<Provider>))| {
            let provided = provider.provided.clone()?;
            // The desired record decides who may use it, even while the backend of the previous record is open.
            let record = desired.providers.get(name).cloned();
            let record = record.unwrap_or_else(|| Arc::new(open.clone()));
            let store = store_name(name.as_str(), &open.backend);
            Some((
                name.as_str().to_owned(),
                store,
                ServedProvider { provided, record },
            ))
        };
        let mut all = HashMap::new();
        for (name, store, open) in self.providers.iter().filter_map(served) {
            // Hosts that have switched to this store keep calling it by the name that it had as a migration target.
            all.insert(store, open.clone());
            // They also continue their uploads under that name after the next migration, unless a new target needs it.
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
                all.insert(store_name(&name, former), open.clone());
            }
            all.insert(name, open);
        }
        for (_, store, target) in self.targets.iter().filter_map(served) {
            all.insert(store, target);
        }
        mesh.serve_providers(all);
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

    async fn load_actors(&mut self, desired: &Desired, found: &mut Vec<Condition>) {
        for (name, record) in &desired.actors {
            // An actor that is moving away still runs here until its new hosts run it, so it needs the new revision
            // too.
            if !self.is_placed(desired, name) && !self.actors.contains_key(name) {
                continue;
            }
            if self
                .actors
                .get(name)
                .is_some_and(|(running, _)| Arc::ptr_eq(running, record) || running == record)
            {
                continue;
            }
            match self.load(record).await {
                Ok(mut actor) => {
                    if let Some((_, previous)) = self.actors.get(name) {
                        actor.replace(previous);
                    }
                    self.actors
                        .insert(name.clone(), (record.clone(), Arc::new(actor)));
                }
                // The running revision stays in use.
                Err(reason) => found.push(Condition::in_app(
                    ConditionKind::ActorNotLoaded,
                    name.app_name(),
                    name,
                    reason,
                )),
            }
        }
        if let Some(mesh) = &self.mesh {
            let runs_here = |name: &ActorName| self.actors.contains_key(name);
            let before = self.progress.borrow().desired.clone();
            self.placing.follow((&before, desired), mesh, runs_here);
        }
        let is_here = |name: &ActorName| {
            desired.actors.contains_key(name)
                && (self.is_placed(desired, name) || self.placing.keeps_running(name))
        };
        let gone: Vec<_> = self
            .actors
            .keys()
            .filter(|name| !is_here(name))
            .cloned()
            .collect();
        for name in &gone {
            self.actors.remove(name);
        }
    }

    /// Whether an actor should run on this host.
    fn is_placed(&self, desired: &Desired, actor: &ActorName) -> bool {
        let mesh = self.mesh.as_ref();
        mesh.is_none_or(|mesh| desired.is_placed(actor, mesh.name()))
    }

    /// Whether an actor is no longer placed here, and only runs for hosts that do not know its new placement yet.
    fn has_left(&self, desired: &Desired, actor: &ActorName) -> bool {
        !self.is_placed(desired, actor) && self.placing.is_served(actor)
    }

    async fn load(&self, record: &ActorRecord) -> Result<Actor, String> {
        let step = step!(
            "load actor",
            weft.actor = record.name.as_str(),
            weft.component = record.component
        );
        traced_as(step, self.new_actor(record), String::clone).await
    }

    async fn new_actor(&self, record: &ActorRecord) -> Result<Actor, String> {
        let digest = record.component.parse().map_err(|error| error_chain(&error))?;
        let files = record.files.as_deref().map(str::parse).transpose();
        let files = files.map_err(|error| error_chain(&error))?;
        let loaded = self.components.of_actor(record, digest, files).await;
        let (component, files) = loaded.map_err(|error| error_chain(&error))?;
        let metrics = self.metrics.actor(record.name.as_str());
        let info = ActorInfo::new(record.name.clone(), record.limits.clone(), metrics);
        let mut actor = Actor::new(
            info,
            record.revision,
            component,
            self.pool_slots.clone(),
            self.reusable_slots.clone(),
        );
        actor.files = files;
        Ok(actor)
    }

    /// Returns the conditions of this round. A condition that already existed keeps its start time.
    fn conditions(&self, found: Vec<Condition>) -> Vec<Condition> {
        let before = self.progress.borrow();
        let now = seconds_now();
        let conditions = found.into_iter().map(|condition| {
            let known = before.conditions.iter().find(|old| old.is_same(&condition));
            if known.is_none() {
                tracing::error!(
                    subject = condition.subject,
                    reason = condition.reason,
                    "reconciliation failed"
                );
            }
            Condition {
                since: known.map_or(now, |known| known.since),
                attempts: Some(known.and_then(|known| known.attempts).unwrap_or(0) + 1),
                ..condition
            }
        });
        conditions.collect()
    }
}

/// Whether two records mean the same store, as far as their backends' names tell.
fn is_same_store(mesh: Option<&dyn Participation>, a: &ProviderRecord, b: &ProviderRecord) -> bool {
    (&a.name, a.capability, &a.backend) == (&b.name, b.capability, &b.backend)
        && mesh
            .is_none_or(|mesh| mesh.homes().home_of(a.host.as_ref()) == mesh.homes().home_of(b.host.as_ref()))
}

/// Applies the options of `record` to its open embedded store.
fn apply_options(provider: &Provider, record: &ProviderRecord, used: &SecretValues) -> Result<(), String> {
    let applied = provider.apply_options(Expanded::new(record, used)?.record());
    applied.map_err(|error| redacted(error_chain(&error), used))
}

/// Waits until the desired state changes. Commits to the journal need no round, and count as applied at once.
async fn next_change(watch: &mut Watch, progress: &watch::Sender<Progress>) {
    while let Ok(event) = watch.next().await
        && event.is_journal_only()
    {
        progress.send_modify(|progress| {
            if progress.applied == progress.reconciled {
                progress.applied = event.index.of_store();
            }
            progress.reconciled = event.index.of_store();
        });
    }
}
