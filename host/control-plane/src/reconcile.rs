//! The reconciler: applies the desired state in the control store to this host.
//!
//! The reconciler is the only place that creates snapshots ([`weft_runtime::snapshot`]). It compares states instead of
//! processing events. After each change of the control store, it reads the changed records and runs a *round* over the whole
//! desired state:
//!
//! 1. [`stores`] opens the providers, and applies the current step of each move.
//! 2. [`actors`] loads the current and the new revisions, and [`routes`] loads what the options of routes need.
//! 3. [`snapshot`] links these parts, and the round swaps the result in. [`scope`] checks links into other apps, and
//!    [`switch`] keeps replaced providers for the running requests of other hosts.
//! 4. The round starts probes, [`triggers`] and the workers of queues, closes unused providers, and publishes its [`Progress`].
//!
//! Providers and actors that already match are kept. Anything that fails becomes a condition and is retried with
//! backoff, while the rest is served. [`conditions`] adds the problems that arise between rounds.

mod actors;
mod conditions;
mod routes;
mod scope;
mod snapshot;
mod space;
mod store_conditions;
mod stores;
mod switch;
mod triggers;
mod verbosity;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use weft_capabilities::{Backoff, error_chain};
use weft_compose::SecretName;
use weft_http::HttpClient;
use weft_ingress::invoker::Invoker;
use weft_ingress::triggers::{Context, Triggers};
use weft_lattice::control::{ControlStore, Index, ReadError, Replica, Watch};
use weft_observability::trace::step::follow;
use weft_observability::{HostMetrics, step};
use weft_os::clock::seconds_now;
use weft_providers::quota::{Quota, Quotas};
use weft_runtime::artifact::Components;
use weft_runtime::snapshot::Snapshot;

use self::actors::LoadedActors;
use self::conditions::LiveConditions;
use self::routes::LoadedRoutes;
pub use self::scope::link_subject;
pub use self::snapshot::RecordingStore;
pub use self::snapshot::handling::queue_name;
use self::snapshot::{Addresses, SnapshotBuilder};
pub use self::stores::{CopyTrackedWrites, Replacement, StoreChecks, refuse_during_move};
use self::stores::{OpenStores, Opening};
use crate::command::ProviderProcesses;
use crate::commit_trace;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::progress::{NewestBackups, Progress};
use crate::secret::Vault;
use crate::secret::opened::OpenSecrets;
use crate::view::Participation;

/// The first pause before a failed attempt is retried; it doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(250);
/// The longest pause. After an operator has fixed a cause, the host recovers within half a minute.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// How long a starting host waits for the newest records before it serves its stored records. This is shorter than the
/// time for which the HTTP listeners wait for the reconciler.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);

/// The reconciler of a host.
pub struct Reconciler {
    parts: Parts,
    stores: OpenStores,
    actors: LoadedActors,
    routes: LoadedRoutes,
    triggers: Triggers,
    secrets: OpenSecrets,
    quotas: Arc<Quotas>,
    addresses: Addresses,
    grants: scope::Grants,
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
    /// The folder for files of embedded backends.
    pub provider_folder: PathBuf,
    /// The context that all event triggers share.
    pub triggers: Arc<Context>,
    /// The processes of external providers, if this host is in a lattice.
    pub commands: Option<Arc<ProviderProcesses>>,
    /// The lattice, if this host is in one.
    pub mesh: Option<Arc<dyn Participation>>,
    /// Opens secrets.
    pub vault: Arc<Vault>,
    /// Runs probes, and has the current snapshot, which the reconciler replaces.
    pub invoker: Invoker,
    /// Copies the writes that this host has tracked during a move.
    pub copier: Arc<dyn CopyTrackedWrites>,
    /// Stores and rehearses recordings.
    pub recordings: Arc<dyn RecordingStore>,
}

/// The result of a round.
#[derive(Clone, Copy)]
struct Round {
    /// The index of the records that it has applied.
    index: Index,
    /// Whether it found no conditions.
    has_succeeded: bool,
}

impl Reconciler {
    /// Creates a reconciler that has not applied anything yet.
    pub fn new(parts: Parts) -> Self {
        Self {
            stores: OpenStores::new(&parts),
            actors: LoadedActors::new(&parts),
            routes: LoadedRoutes::new(&parts),
            triggers: Triggers::new(parts.triggers.clone()),
            secrets: OpenSecrets::new(parts.vault.clone()),
            quotas: Arc::default(),
            addresses: Addresses::default(),
            grants: scope::Grants::default(),
            started: seconds_now(),
            parts,
        }
    }

    /// Reconciles until `stop`, then closes all providers. Stop it only when no invocation runs any more.
    pub async fn run(mut self, mut replacements: mpsc::Receiver<Replacement>, stop: CancellationToken) {
        // A proof shows that the records name the current stores.
        let mut proofs = self
            .stores
            .confirmer()
            .map(|confirmer| confirmer.proofs.subscribe());
        if let Some(mesh) = &self.parts.mesh {
            // Data may have moved away from this host while it was stopped.
            let caught_up = async {
                mesh.wait_until_caught_up().await;
                let uses_servers = |desired: Desired| {
                    desired
                        .providers
                        .values()
                        .any(|record| record.is_store_on_server())
                };
                let has_stores =
                    self.stores.has_files() || Desired::read(&*self.source()).await.is_ok_and(uses_servers);
                if let Some(proofs) = proofs.as_mut().filter(|_| has_stores) {
                    drop(proofs.wait_for(Option::is_some).await);
                }
                // Other hosts take the calls of actors that this host must compile first.
                mesh.wait_for_hosts().await;
            };
            let _ = stop.run_until_cancelled(timeout(CATCH_UP_MAX, caught_up)).await;
        }

        let mut stand_in = self.parts.stand_in.clone();
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let started = Instant::now();
            let reconciled = tokio::select! {
                () = stop.cancelled() => break,
                reconciled = self.reconcile() => reconciled,
            };
            let succeeded = reconciled.as_ref().is_ok_and(|round| round.has_succeeded);
            self.parts.metrics.reconciled(succeeded, started.elapsed());

            let replacement = tokio::select! {
                () = stop.cancelled() => break,
                Some(replacement) = replacements.recv() => Some(replacement),
                () = self.next_round(reconciled, &mut backoff) => None,
                Some(()) = async { proofs.as_mut()?.changed().await.ok() } => None,
                Ok(()) = stand_in.changed() => None,
            };
            if let Some(replacement) = replacement {
                let desired = self.desired().await;
                self.stores.replace(replacement, desired).await;
            }
        }

        self.parts.invoker.state.store(Arc::default());
        if let Some(mesh) = &self.parts.mesh {
            mesh.earlier_snapshots().clear();
        }
        drop(self.actors);
        drop(self.routes);
        self.stores.close().await;
        self.parts.http.close().await;
    }

    /// Returns a future that waits until something has changed, or until it is time to repeat a round that has left work.
    fn next_round(
        &mut self,
        reconciled: Result<Round, ReadError>,
        backoff: &mut Backoff,
    ) -> impl Future<Output = ()> {
        let settled = reconciled.as_ref().is_ok_and(|round| round.has_succeeded)
            && self.stores.is_settled()
            && self.actors.descriptions().missing().is_empty();
        if settled {
            backoff.reset();
        }
        let retry = if self.stores.withheld().waits_for_close {
            RETRY_MIN
        } else {
            backoff.next_pause()
        };

        let applied = self.applied();
        let changes = match reconciled {
            Ok(round) => self.source().watch(round.index).ok(),
            Err(error) => {
                tracing::error!(error = error_chain(&error), "failed to read the control store");
                None
            }
        };

        async move {
            let progress = self.actors.holds_at().is_none().then_some(&self.parts.progress);
            let changed_or_due = async {
                match changes {
                    Some(mut watch) if settled => tokio::select! {
                        () = next_change(&mut watch, progress) => {}
                        () = self.secrets.files_changed() => {}
                    },
                    Some(mut watch) => drop(timeout(retry, next_change(&mut watch, progress)).await),
                    None => sleep(retry).await,
                }
            };
            tokio::select! {
                () = changed_or_due => {}
                () = self.triggers.closed() => {}
                () = self.actors.changed(&applied, &self.parts.progress) => {}
            }
        }
    }

    /// Runs one round, as part of the trace of the last change that it applies.
    async fn reconcile(&mut self) -> Result<Round, ReadError> {
        let desired = self.desired().await?;
        let index = desired.index;
        let step = step!("reconcile", weft.control.index = %index);
        let applied = {
            let progress = self.parts.progress.borrow();
            (progress.rounds > 0).then_some(progress.desired.index)
        };
        // A round that loads the actors of a deploy after their compilation belongs to that deploy too.
        if let Some(applied) = self.actors.holds_at().or(applied) {
            follow(&step, &commit_trace::between(&*self.source(), applied, index));
        }

        let has_succeeded = self.apply(desired).instrument(step).await;
        Ok(Round { index, has_succeeded })
    }

    /// Lets a host that has just joined hear from the others before it reads placements, because an actor may be leaving one of them.
    fn wait_for_leaving_hosts<'a>(
        &self,
        applied: &Desired,
        desired: &'a Desired,
    ) -> impl Future<Output = ()> + use<'a> {
        let is_first = applied.actors.is_empty() && !desired.placements.is_empty();
        let mesh = self.parts.mesh.clone().filter(|_| is_first);

        async move {
            if let Some(mesh) = mesh {
                let _ = timeout(CATCH_UP_MAX, mesh.wait_for_hosts_of(desired)).await;
            }
        }
    }

    /// Applies `desired`. Returns `true` if it found no conditions.
    async fn apply(&mut self, desired: Arc<Desired>) -> bool {
        verbosity::follow(&desired);

        let applied = self.applied();
        let mut found = Vec::new();
        for (key, reason) in &desired.unreadable {
            found.push(Condition::of_object(ConditionKind::Record, key, reason.clone()));
        }

        self.stores.check_custody(&desired, &*self.source());
        self.actors.follow_rollouts(&applied, &desired);
        self.secrets
            .follow(&desired, &self.actors.rollouts().records())
            .await;
        self.quotas = Arc::new(Quota::follow(&self.quotas, &desired.quotas));

        // Loading actors can take long, and other hosts call the providers meanwhile.
        let has_applied_moves = self.serve_stores(&applied, &desired, &mut found).await;

        self.wait_for_leaving_hosts(&applied, &desired).await;
        self.actors.load_current(&applied, &desired, &mut found).await;
        self.actors.follow_with_ended(&desired).await;
        self.routes.load(&desired, &mut found).await;
        self.actors
            .load_canaries(&desired, &self.stores, &self.routes, &mut found)
            .await;
        self.actors.compare_links(&desired, &mut found).await;

        let before = self.swap_snapshot(&applied, &desired, &mut found);

        self.start_probes(&desired).await;
        let mut listeners = triggers::listeners(&desired, &self.actors, &self.stores, &mut found);
        // Other hosts take this host's share of the events, and a callee of a listener may not run anywhere yet.
        if self.actors.is_starting() {
            listeners.clear();
        }
        for (key, reason) in self.triggers.apply(listeners, &before).await {
            found.extend(
                desired
                    .triggers
                    .get(&key)
                    .map(|trigger| triggers::failed(trigger, reason)),
            );
        }
        weft_ingress::jobs::start_workers(&self.parts.triggers);

        self.stores.follow_replaced_brokers(&applied, &desired);
        self.stores.clean_up(&desired).await;
        self.parts
            .recordings
            .clone()
            .forget_deleted(&applied, &desired)
            .await;

        let succeeded = found.is_empty();
        self.publish(desired, found, has_applied_moves);
        succeeded
    }

    /// Opens the providers, and serves them to other hosts. Returns whether the current step of every move was applied.
    async fn serve_stores(
        &mut self,
        applied: &Desired,
        desired: &Desired,
        found: &mut Vec<Condition>,
    ) -> bool {
        let opening = Opening {
            desired,
            secrets: &self.secrets,
            quotas: &self.quotas,
            serving: self.parts.invoker.state.load_full(),
        };
        self.stores.open_desired(opening, found).await;
        if let Some(commands) = &self.parts.commands {
            commands.follow(desired);
        }

        let has_applied_moves = self.stores.apply_moves(desired, &self.secrets, found).await;
        self.stores.follow_moved_stores(desired);

        self.stores.locate_providers(applied, desired);
        self.stores.serve_providers(desired);
        if let Some(mesh) = &self.parts.mesh {
            mesh.serve_namespaces(desired).await;
        }
        has_applied_moves
    }

    /// Puts a snapshot of what is open and loaded into service, and returns the previous one.
    fn swap_snapshot(
        &mut self,
        applied: &Desired,
        desired: &Desired,
        found: &mut Vec<Condition>,
    ) -> Arc<Snapshot> {
        let snapshot = self
            .snapshot_builder(desired)
            .build(desired, &BTreeMap::new(), found);
        self.keep_earlier_providers(applied, desired, &snapshot);
        self.grants.update(desired);

        let Invoker { state, push, .. } = &self.parts.invoker;
        let before = push.apply(routes::pushing_apps(desired, &self.stores), || {
            state.swap(Arc::new(snapshot))
        });

        let cordon = self
            .parts
            .mesh
            .as_ref()
            .and_then(|mesh| desired.cordons.get(mesh.name()));
        push.set_drained(cordon.is_some_and(|cordon| cordon.drain));
        before
    }

    /// Starts the probes of new revisions. The current snapshot must have those revisions.
    async fn start_probes(&mut self, desired: &Arc<Desired>) {
        self.actors
            .open_new_servers(desired, &self.stores, &self.secrets)
            .await;
        self.actors.link_probes(|servers| {
            self.snapshot_builder(desired)
                .build(desired, servers, &mut Vec::new())
        });
        self.actors.probe_canaries(desired, &self.parts.recordings);
    }

    fn snapshot_builder(&self, desired: &Desired) -> SnapshotBuilder<'_> {
        let fingerprints = self.parts.mesh.as_ref().map(|_| switch::fingerprints(desired));
        SnapshotBuilder {
            fingerprints: fingerprints.unwrap_or_default(),
            parts: &self.parts,
            stores: &self.stores,
            actors: &self.actors,
            routes: &self.routes,
            secrets: &self.secrets,
            quotas: &self.quotas,
            addresses: &self.addresses,
            grants: &self.grants,
        }
    }

    /// Tells the other parts of the host about the round that has applied `desired`.
    fn publish(&self, desired: Arc<Desired>, found: Vec<Condition>, has_applied_moves: bool) {
        let before = self.parts.progress.borrow().clone();
        let newest = desired.index.of_store();
        let index = self.actors.holds_at().map_or(newest, |held| held.min(newest));
        let reveal = |name: &SecretName| self.secrets.sealed(name);

        self.parts.progress.send_replace(Progress {
            rounds: before.rounds + 1,
            has_started: !self.actors.is_starting(),
            reconciled: index,
            applied: if has_applied_moves { index } else { before.applied },
            conditions: self.conditions(found),
            breaches: Arc::new(crate::policy::conditions(&desired, &reveal, &before.breaches)),
            desired,
            guards: Arc::new(self.stores.guards()),
            targets: Arc::new(self.stores.target_guards()),
            withheld: Arc::new(self.stores.withheld().clone()),
            quotas: self.quotas.clone(),
            pending_hosts: Arc::new(self.actors.placing().pending_hosts()),
            canaries: Arc::new(self.actors.rollouts().statuses()),
            of_leader: before.of_leader,
            reported: before.reported,
            live: Some(Arc::new(LiveConditions::new(
                &self.parts,
                &self.stores,
                self.started,
            ))),
        });
    }

    /// The desired state of the last round.
    fn applied(&self) -> Arc<Desired> {
        self.parts.progress.borrow().desired.clone()
    }

    /// The records that this host follows.
    fn source(&self) -> Arc<dyn ControlStore> {
        match &*self.parts.stand_in.borrow() {
            Some(copy) => Arc::new(copy.clone()),
            None => self.parts.control.clone(),
        }
    }

    /// The current desired state.
    async fn desired(&self) -> Result<Arc<Desired>, ReadError> {
        let known = {
            let progress = self.parts.progress.borrow();
            (progress.rounds > 0).then(|| progress.desired.clone())
        };
        match known.and_then(|known| known.follow(&*self.source())) {
            Some(desired) => Ok(desired),
            None => Desired::read(&*self.source()).await.map(Arc::new),
        }
    }

    /// Returns the conditions of this round. A condition that already existed keeps its start time.
    fn conditions(&self, found: Vec<Condition>) -> Vec<Condition> {
        let before = self.parts.progress.borrow();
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

/// Waits until the desired state changes. Commits to the journal need no round, and count as applied in `progress` at once.
async fn next_change(watch: &mut Watch, progress: Option<&watch::Sender<Progress>>) {
    while let Ok(event) = watch.next().await
        && event.is_journal_only()
    {
        let Some(progress) = progress else { continue };
        progress.send_modify(|progress| {
            if progress.applied == progress.reconciled {
                progress.applied = event.index.of_store();
            }
            progress.reconciled = event.index.of_store();
        });
    }
}
