//! Deploys apps, and changes links, placements and quotas.
//!
//! A deploy loads the components, and checks the links that leave the app or lead to it (`check`, `review`).
//! It then plans a change from the current records, runs schema migrations, and commits the change in one transaction.
//! After a conflict with a concurrent change, it plans again.
//!
//! This module only writes records; [`crate::reconcile`] applies them to the running host. Secrets are not part of an
//! app's records, and the submodule `secrets` writes them.

mod artifacts;
mod buckets;
pub mod check;
mod current;
mod delete;
mod faults;
mod history;
mod lattice_stores;
mod links;
mod outcome;
pub(crate) mod placements;
mod policies;
mod quotas;
mod regions;
pub mod repeat;
mod review;
pub(crate) mod rollouts;
mod routes;
pub mod schema;
mod secrets;
mod size;
mod standbys;
mod static_files;
mod stores;
mod tokens;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, watch};
use tokio::time::timeout;
use weft_capabilities::error_chain;
use weft_compose::capability::is_single_host;
pub use weft_compose::deploy::revision::BY_COMPONENT;
use weft_compose::deploy::revision::NewRevision;
use weft_compose::deploy::rollout::Canary;
use weft_compose::deploy::{self, Change, CurrentApp, Stored};
use weft_compose::fault::Collector;
use weft_compose::manifest::HostSelector;
use weft_compose::migration::{MigrationRecord, Step};
use weft_compose::release::{Feature, Requirement};
use weft_compose::trigger::DeclaredTrigger;
use weft_compose::{ActorName, AppName, FaultKind, HostName, LinkTarget, Manifest, Trigger};
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_http::HttpClient;
use weft_ingress::invoker::Invoker;
use weft_lattice::control::{CommitError, ControlStore, Expected, Index, ReadError, Transaction};
use weft_observability::trace::step::{traced, traced_as};
use weft_observability::{HostMetrics, step};
use weft_runtime::artifact::lazy::LazyComponent;
use weft_runtime::artifact::{ArtifactError, Components};

use self::check::OtherActor;
pub use self::outcome::DeployError;
use self::outcome::app_index;
pub use self::outcome::{DeployOptions, Deployed, Planned};
use self::regions::AppRegions;
use self::review::{Proposal, Revision};
use crate::commit_trace;
use crate::condition::{Condition, ConditionKind};
use crate::config::SchemaFiles;
use crate::desired::{Desired, read_all};
use crate::events;
use crate::locks::Locks;
use crate::mesh::LatticeView;
use crate::progress::Progress;
use crate::secret::Vault;

/// Maximum number of attempts to commit a change that conflicts with concurrent changes. Each attempt sees a later
/// state, so repeated conflicts indicate a writer that never stops.
const TRIES_MAX: usize = 5;
/// How long this host may take to apply a change. Components are compiled before, so they only have to be loaded.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a change waits for the stores of a host that has just started, which opens them only once it is confirmed.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(2);

/// How long a deploy and the start of a migration wait for each other.
const LOCK_WAIT: Duration = Duration::from_secs(30);

/// The author of apps that `weft up` deploys from manifests.
pub const BY_MANIFEST: &str = "weft up";

/// Writes changes to the control store.
#[derive(Clone)]
pub struct Deployer {
    control: Arc<dyn ControlStore>,
    components: Arc<Components>,
    pub metrics: HostMetrics,
    progress: watch::Receiver<Progress>,
    mesh: Option<Arc<dyn LatticeView>>,
    pub invoker: Invoker,
    clients: Clients,
    /// One lock per app. Deploys take it in shared mode, and the start of a data migration takes it exclusively.
    locks: Arc<Locks<AppName, RwLock<()>>>,
}

/// Lets a deploy reach the stores and the servers that a manifest names.
#[derive(Clone)]
pub struct Clients {
    pub vault: Arc<Vault>,
    pub provider_folder: PathBuf,
    pub http: HttpClient,
}

impl Deployer {
    /// Creates a deployer that writes to `control`, and waits on `progress` until changes are applied.
    pub fn new(
        control: Arc<dyn ControlStore>,
        components: Arc<Components>,
        metrics: HostMetrics,
        progress: watch::Receiver<Progress>,
        mesh: Option<Arc<dyn LatticeView>>,
        invoker: Invoker,
        clients: Clients,
    ) -> Self {
        let pinning = progress.clone();
        components.set_pins(move || artifacts::pins(&pinning.borrow().desired));
        Self {
            control,
            components,
            metrics,
            progress,
            mesh,
            invoker,
            clients,
            locks: Arc::default(),
        }
    }

    /// Waits for the running deploys of `app`, and holds back new ones until the result is dropped.
    ///
    /// # Errors
    /// If they take too long.
    pub async fn exclude_deploys(&self, app: &AppName) -> Result<OwnedRwLockWriteGuard<()>, DeployError> {
        let locked = timeout(LOCK_WAIT, self.locks.get(app).write_owned()).await;
        locked.map_err(|_| {
            DeployError::refused(format!(
                "{app} is being deployed: try again when that deploy has finished"
            ))
        })
    }

    /// How far this host has applied the desired state.
    pub fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// Waits until this host serves the records that it has, and can reach the hosts that they name.
    pub async fn wait_until_serving(&self) {
        let read = self.control.range("", None, 1).await;
        let (mut progress, index) = (
            self.progress.clone(),
            read.map(|(_, index)| index.of_store()).unwrap_or_default(),
        );
        let reconciled = progress.wait_for(|progress| progress.rounds > 0 && progress.reconciled >= index);
        let desired = reconciled.await.map(|progress| progress.desired.clone());
        if let (Some(mesh), Ok(desired)) = (&self.mesh, desired) {
            mesh.wait_for_hosts_of(&desired).await;
        }
    }

    /// The control store, or this host's copy of it.
    pub fn control(&self) -> &dyn ControlStore {
        &*self.control
    }

    /// The components of this host.
    pub fn components(&self) -> &Arc<Components> {
        &self.components
    }

    /// Deploys an app: loads its components, checks its links, writes its records.
    ///
    /// `files` are the components that the manifest names by path, listed by actor. A component that is named by its
    /// digest must already be on this host.
    ///
    /// # Errors
    /// [`DeployError`]; no record was changed, but schema migrations may have run.
    pub async fn deploy(
        &self,
        manifest: &Manifest,
        files: BTreeMap<String, ComponentBytes>,
        migrations: SchemaFiles,
        by: &str,
    ) -> Result<Deployed, DeployError> {
        // Skip the rollout, because the host is not serving yet and no calls can fail.
        let options = DeployOptions {
            immediate: true,
            migrations,
            ..DeployOptions::default()
        };
        self.load_and_deploy(manifest, files, &BTreeMap::new(), by, options)
            .await
    }

    /// Deploys an app whose components are already stored. `digests` identifies the components that the manifest refers
    /// to by path, keyed by actor name.
    ///
    /// # Errors
    /// As [`Self::deploy`].
    pub async fn deploy_stored(
        &self,
        manifest: &Manifest,
        digests: &BTreeMap<String, Digest>,
        by: &str,
        options: DeployOptions,
    ) -> Result<Deployed, DeployError> {
        self.load_and_deploy(manifest, BTreeMap::new(), digests, by, options)
            .await
    }

    async fn load_and_deploy(
        &self,
        manifest: &Manifest,
        files: BTreeMap<String, ComponentBytes>,
        digests: &BTreeMap<String, Digest>,
        by: &str,
        options: DeployOptions,
    ) -> Result<Deployed, DeployError> {
        let step = step!(
            "deploy",
            weft.app = manifest.app.value.as_str(),
            weft.dry_run = options.dry_run
        );
        let deployed = async {
            let mut components = self.load(manifest, files, digests).await?;
            self.preinitialize(manifest, &mut components).await?;
            self.deploy_loaded(manifest, components, by, options).await
        };
        // Further lines quote the manifest, which may contain a password.
        let first_line =
            |error: &DeployError| error_chain(error).lines().next().unwrap_or_default().to_owned();
        traced_as(step, deployed, first_line).await
    }

    /// Deploys an app whose components are loaded. Keeps `components` alive until the reconciler has loaded them too.
    async fn deploy_loaded(
        &self,
        declared: &Manifest,
        components: BTreeMap<String, Arc<LazyComponent>>,
        by: &str,
        options: DeployOptions,
    ) -> Result<Deployed, DeployError> {
        let manifest = &declared.clone().without_sources();
        let lock = self.locks.get(&manifest.app.value);
        let _shared = if options.dry_run {
            None
        } else {
            Some(timeout(LOCK_WAIT, lock.read()).await.map_err(|_| {
                DeployError::refused(
                    "a move of this app's data is being prepared: try again when the move has started",
                )
            })?)
        };
        let desired = self.desired().await?;
        self.check(declared, &components, &desired, &options).await?;
        if !options.immediate && !options.dry_run {
            self.check_new_keys(manifest, &desired).await?;
        }

        let digests = components
            .iter()
            .map(|(actor, component)| (actor.clone(), component.digest.to_string()))
            .collect();
        let homes = self.new_homes(manifest, &desired).await?;
        let app = manifest.app.value.clone();
        self.check_versions(manifest, &components, &options)?;
        let proposal = Proposal {
            app: &app,
            after: Canary::of(manifest.resolved(&digests), 0, by, String::new())
                .as_ref()
                .map(|canary| Revision::of_deploy(canary, &options)),
            breaks_callers: options.break_callers,
            lists_changes: options.dry_run,
            by,
        };
        let review = self.review(&proposal, desired.clone()).await?;
        let revision = NewRevision {
            manifest,
            digests: &digests,
            homes: &homes,
            original_digest: options.digest.as_deref(),
            needs_rollout: self.must_separate_revisions(&review, &options)?
                || self
                    .needs_rollout(manifest, &components, &desired, &options)
                    .await,
            is_paused: options.paused,
            canary: desired.canaries.get(&app).map(|canary| &canary.manifest),
            follows_moves: !options.copied.is_empty(),
            by,
            described_by: &weft_api::describe_sender(by),
            at: &Timestamp::now().to_string(),
        };
        let plan = |current: &CurrentApp, foreign: &deploy::Claims| {
            if let Some(expected) = options.expect
                && expected != app_index(current)
            {
                return Err(DeployError::outdated(current));
            }
            refuse_after_switch(manifest, &desired, current)?;
            let mut change = revision.plan(current, foreign)?;
            self.add_plans(manifest, &homes, &desired, &mut change)?;
            // A retained manifest has no host selectors, so a rollback keeps the labels.
            if options.digest.is_none() && change.rollout.is_none() {
                placements::add_home_labels(manifest, &desired, &mut change);
            }
            size::check(&change, by)?;
            if change.rollout.is_some() {
                // The promotion writes the records that a deploy without a rollout would write.
                let promoted = NewRevision {
                    needs_rollout: false,
                    is_paused: false,
                    ..revision
                };
                if let Ok(mut promotion) = promoted.plan(current, foreign) {
                    self.add_plans(manifest, &homes, &desired, &mut promotion)?;
                    size::check(&promotion, by)?;
                }
            }
            Ok(change)
        };
        if !options.migrations.is_empty() {
            // A deploy that would be refused must not change the schema.
            self.planned(&app, &plan).await?;
        }
        self.check_standbys(manifest, &desired).await?;
        let buckets = self.check_buckets(manifest, &desired).await?;
        let records = Vec::from_iter(manifest.providers.values().map(|provider| provider.record()));
        let lattice_stores = self
            .prepare_lattice_stores(&records, &desired, options.dry_run)
            .await?;
        let room = self.reserve_room(&records, &desired).await?;
        let missing_files = self.missing_files(manifest, &homes, &desired).await;
        let file_warnings = self.file_warnings(manifest, &components, &desired).await;
        let migrated = self.migrate_schemas(declared, &homes, &options, by).await?;
        let mut deployed = if options.dry_run {
            let dry_run = |current: &CurrentApp, foreign: &deploy::Claims| {
                let mut change = plan(current, foreign)?;
                change.warnings.extend(review.warnings.iter().cloned());
                let planned = Planned {
                    app_index: app_index(current),
                    difference: deploy::difference(current, manifest, &digests),
                    interfaces: review.changes.clone(),
                };
                Ok((change, planned))
            };
            let ((change, planned), index) = self.planned(&app, &dry_run).await?;
            Deployed {
                planned: Some(planned),
                ..Deployed::new(index, &change, Vec::new())
            }
        } else {
            self.write_reviewed(&proposal, review, true, plan).await?
        };
        drop(room);
        if migrated.affects_standbys && !deployed.changed {
            // No new revision tells the hosts to check their standbys. After this wait, a standby has the schema or is not used.
            tokio::time::sleep(weft_capabilities::sql::replication::LAG_MAX).await;
        }
        deployed.changed |= !migrated.summary.is_empty();
        deployed.summary.splice(..0, migrated.summary);
        deployed.warnings.extend(migrated.warnings);
        deployed.warnings.extend(missing_files);
        deployed.warnings.extend(file_warnings);
        deployed.warnings.extend(buckets);
        deployed.warnings.extend(lattice_stores);
        deployed
            .warnings
            .extend(self.ineffective_parameters(manifest, &desired).await);
        deployed
            .warnings
            .extend(artifacts::initialization_warnings(manifest, &components));
        deployed
            .warnings
            .extend(self.warnings(manifest, &homes, &desired));
        Ok(deployed)
    }

    /// The warnings about a manifest among the deployed apps and the running hosts.
    fn warnings(
        &self,
        manifest: &Manifest,
        homes: &BTreeMap<String, HostName>,
        desired: &Desired,
    ) -> Vec<String> {
        let mut warnings = Vec::from_iter(routes::endless_redirects(manifest, desired));
        warnings.extend(manifest.route_warnings());
        warnings.extend(stores::backups_beside_their_data(manifest, homes, desired));
        warnings.extend(stores::resized_caches(manifest, desired));
        if let Some(mesh) = &self.mesh {
            warnings.extend(
                AppRegions {
                    homes: mesh.homes(),
                    manifest,
                    new_homes: homes,
                    desired,
                }
                .warnings(),
            );
        }
        warnings.extend(manifest.providers.iter().filter_map(|(name, provider)| {
            let has_no_host = self.mesh.as_ref()?.has_no_host(provider.command.as_ref()?);
            has_no_host.then(|| format!("provider {name}: {}", crate::mesh::NO_HOST_FOR_COMMAND))
        }));
        warnings
    }

    /// Rejects a deploy that uses something that an older host would ignore or fail on.
    fn check_versions(
        &self,
        manifest: &Manifest,
        components: &BTreeMap<String, Arc<LazyComponent>>,
        options: &DeployOptions,
    ) -> Result<(), DeployError> {
        if self.mesh.is_none() {
            return Ok(());
        }
        let of_components = components
            .values()
            .flat_map(|component| component.description.requirements());
        let of_options = options.paused.then(|| Feature::Rollouts.into());
        let mut all = manifest
            .requirements()
            .into_iter()
            .chain(of_components)
            .chain(of_options);
        all.try_for_each(|requirement| self.require(requirement))
    }

    /// Rejects a change while a host does not meet `requirement`.
    fn require(&self, requirement: impl Into<Requirement>) -> Result<(), DeployError> {
        let checked = self
            .mesh
            .as_ref()
            .map_or(Ok(()), |mesh| mesh.require(requirement));
        checked.map_err(DeployError::refused)
    }

    /// Chooses a home for each provider that needs one and has none yet. The keys are the providers' names in the app.
    async fn new_homes(
        &self,
        manifest: &Manifest,
        desired: &Desired,
    ) -> Result<BTreeMap<String, HostName>, DeployError> {
        let (mut homes, mut faults) = (BTreeMap::new(), Collector::new(manifest.file.clone()));
        let Some(mesh) = &self.mesh else {
            return Ok(homes);
        };
        let mut others = mesh.homes().counts(desired);
        // The stores that actors are placed near come first, because the other stores follow those actors.
        let placements = || {
            manifest
                .actors
                .values()
                .filter_map(|actor| actor.placement.as_ref())
        };
        let mut providers = Vec::from_iter(&manifest.providers);
        providers.sort_by_cached_key(|(_, provider)| {
            !placements().any(|rules| rules.near.as_ref() == Some(&provider.name.value))
        });
        for (short, provider) in providers {
            let before = desired.providers.get(&provider.name.value);
            let has_home = before.is_some_and(|before| is_single_host(&before.backend));
            if has_home || !is_single_host(&provider.backend.value) {
                continue;
            }
            if provider.home != HostSelector::default() || placements().next().is_some() {
                mesh.wait_for_hosts().await;
            }
            let before = desired.homes.get(&provider.name.value).map(|home| &home.host);
            let is_deployed = desired.providers.contains_key(&provider.name.value);
            let chosen = match before {
                // A deleted provider leaves its files behind, so it returns to its previous home when it is deployed
                // again.
                Some(before) if !is_deployed => {
                    mesh.homes().check_home_is_known(before).map(|()| before.clone())
                }
                _ => {
                    let regions = AppRegions {
                        homes: mesh.homes(),
                        manifest,
                        new_homes: &homes,
                        desired,
                    };
                    mesh.homes().choose_home(
                        &provider.home,
                        before,
                        &others,
                        &regions.of_users(&provider.name.value),
                        desired,
                    )
                }
            };
            match chosen {
                Ok(home) => {
                    *others.entry(home.clone()).or_default() += 1;
                    homes.insert(short.clone(), home);
                }
                Err(reason) => faults.push(provider.name.span, || {
                    let name = &provider.name.value;
                    FaultKind::Found(format!(
                        "the data of {name} can't be assigned to a host: {reason}"
                    ))
                }),
            }
        }
        faults.finish(Some(homes)).map_err(DeployError::Faults)
    }

    /// Another app that already has one of the routes of `manifest`.
    ///
    /// # Errors
    /// The store can't be read.
    pub async fn route_holder(&self, manifest: &Manifest) -> Result<Option<AppName>, DeployError> {
        let nothing = |_: &CurrentApp, foreign: &deploy::Claims| {
            let claims = manifest.routes().flat_map(|route| route.claims());
            let mut holders = claims.filter_map(|claim| foreign.get(&claim.key()).cloned());
            Ok(holders.next())
        };
        Ok(self.planned(&manifest.app.value, nothing).await?.0)
    }

    /// Plans a change to `app` from the current records and commits it, retrying after a conflict. Then waits until
    /// this host has applied the change.
    async fn write(
        &self,
        app: &AppName,
        by: &str,
        plan: impl Fn(&CurrentApp, &deploy::Claims) -> Result<Change, DeployError>,
    ) -> Result<Deployed, DeployError> {
        self.write_new(app, by, false, plan).await
    }

    /// Like [`Self::write`], but if `is_revision` is set, first retains the replaced revision for rollbacks.
    async fn write_new(
        &self,
        app: &AppName,
        by: &str,
        is_revision: bool,
        plan: impl Fn(&CurrentApp, &deploy::Claims) -> Result<Change, DeployError>,
    ) -> Result<Deployed, DeployError> {
        let mut tries = 1;
        loop {
            let (change, index) = self.planned(app, &plan).await?;
            if change.is_empty() {
                return Ok(self.wait_until_applied(index, &change).await);
            }
            // Retain on every attempt, because a conflicting change may have replaced the current revision.
            let warning = if is_revision && change.rollout.is_none() {
                self.retain(app, by).await?
            } else {
                None
            };
            match self.commit(&change, Some(app), by).await {
                Ok(index) => {
                    // The summary must be one line, because logs are processed line by line.
                    let summary = change.summary.to_string().replace('\n', "; ");
                    tracing::info!(app = app.as_str(), by, %index, summary, "deployment changed");
                    let mut deployed = self.wait_until_applied(index, &change).await;
                    deployed.warnings.extend(warning);
                    return Ok(deployed);
                }
                Err(CommitError::Conflict { key, .. })
                    if tries < TRIES_MAX && !review::is_fence(&key, app) =>
                {
                    tries += 1
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Commits a change that belongs to no app, without retrying, and waits until this host has applied it. `read_at`
    /// is the index at which the change was planned.
    async fn write_once(&self, change: &Change, read_at: Index, by: &str) -> Result<Deployed, DeployError> {
        let index = if change.is_empty() {
            read_at
        } else {
            self.commit(change, None, by).await?
        };
        Ok(self.wait_until_applied(index, change).await)
    }

    /// Writes a change with its event.
    pub async fn commit(
        &self,
        change: &Change,
        app: Option<&AppName>,
        by: &str,
    ) -> Result<Index, CommitError> {
        let started = Instant::now();
        let mut transaction = events::with_summary(transaction(change, by), app, &change.summary);
        repeat::identify(&mut transaction);
        let commit = async {
            commit_trace::attach(&mut transaction);
            self.control.commit(transaction).await
        };
        let committed = traced(step!("commit", weft.app = app.map(AppName::as_str)), commit).await;
        self.metrics.committed(committed.is_ok(), started.elapsed());
        committed
    }

    /// Returns the current desired state. Usually this only applies recent changes to the reconciler's last state.
    pub async fn desired(&self) -> Result<Arc<Desired>, ReadError> {
        // Other controllers may have made changes that this one has not applied yet.
        self.control.sync().await?;
        let known = {
            let progress = self.progress.borrow();
            (progress.rounds > 0).then(|| progress.desired.clone())
        };
        match known.and_then(|known| known.follow(&*self.control)) {
            Some(desired) => Ok(desired),
            None => Ok(Arc::new(Desired::read(&*self.control).await?)),
        }
    }

    /// Waits until this host has applied `index`.
    async fn wait_until_applied(&self, index: Index, change: &Change) -> Deployed {
        Deployed::new(index, change, self.conditions_at(index).await)
    }

    /// Waits until this host has applied `index`, and returns its conditions. A timeout is reported as a condition.
    async fn conditions_at(&self, index: Index) -> Vec<Condition> {
        let mut progress = self.progress.clone();
        let reached = async {
            progress.wait_for(|progress| progress.applied >= index).await?;
            let has_opened_stores = |progress: &Progress| progress.withheld.unconfirmed.is_empty();
            drop(timeout(CONFIRMATION_WAIT, progress.wait_for(has_opened_stores)).await);
            Ok::<_, watch::error::RecvError>(progress.borrow().clone())
        };
        match traced(step!("wait until applied"), timeout(APPLY_TIMEOUT, reached)).await {
            Ok(Ok(progress)) => [progress.conditions.clone(), progress.unplaced()].concat(),
            _ => vec![Condition::of_host(
                ConditionKind::Host,
                format!(
                    "this host has not applied the change within {} s",
                    APPLY_TIMEOUT.as_secs()
                ),
            )],
        }
    }

    /// Checks the manifest against its components ([`check::manifest`]) and against what is deployed.
    async fn check(
        &self,
        manifest: &Manifest,
        components: &BTreeMap<String, Arc<LazyComponent>>,
        desired: &Desired,
        options: &DeployOptions,
    ) -> Result<(), DeployError> {
        let mut faults = Collector::new(manifest.file.clone());
        check_scope(manifest, desired, &mut faults);
        let mut elsewhere = HashMap::new();
        for link in manifest.actors.values().flat_map(|actor| actor.links.values()) {
            if let LinkTarget::Actor { name } = &link.target.value
                && name.app_name() != manifest.app.value
                && let Some(component) = self.deployed(name, desired).await?
            {
                elsewhere.insert(name.clone(), component);
            }
        }
        let described = components
            .iter()
            .map(|(name, component)| (name.clone(), &component.description));
        let is_unchanged = |target: &str| has_same_callers(target, manifest, components, desired);
        let others = |name: &ActorName| match elsewhere.get(name) {
            _ if is_unchanged(name.as_str()) => OtherActor::Unknown,
            // An app that may not call an actor must not learn its types.
            _ if desired
                .actors
                .get(name)
                .is_some_and(|actor| !actor.allows(&manifest.app.value)) =>
            {
                OtherActor::Unknown
            }
            Some(component) => OtherActor::Deployed(&component.description),
            None => OtherActor::Missing,
        };
        let described = described.collect();
        check::manifest(manifest, &described, others, &mut faults);
        check::custom_links(manifest, &described, &mut faults, |import, name| {
            match desired.providers.get(name) {
                _ if name.app_name() == manifest.app.value || is_unchanged(name.as_str()) => Ok(()),
                // An app that may not use a provider must not learn its types.
                Some(record) if !record.allows(&manifest.app.value) => Ok(()),
                record => check::check_custom(import, record.map(|record| &record.exports)),
            }
        });
        for provider in manifest.providers.values() {
            let name = &provider.name.value;
            let is_running = |migration: &&Arc<MigrationRecord>| migration.step < Step::Switched;
            if let Some(migration) = desired.migrations.get(name).filter(is_running)
                && !options.copied.contains(name)
                && (&migration.from.backend, &migration.from.config)
                    != (&provider.backend.value, &provider.config)
            {
                faults.push(provider.backend.span, || {
                    FaultKind::Found(format!(
                        "the data of {name} is being moved to {}: wait for the move to finish \
                         (see `weft get providers`), or cancel it with `weft provider cancel {name}`",
                        migration.to.backend
                    ))
                });
            }
        }
        faults.finish(Some(())).map_err(DeployError::Faults)
    }

    /// The component of a deployed actor.
    async fn deployed(
        &self,
        name: &ActorName,
        desired: &Desired,
    ) -> Result<Option<Arc<LazyComponent>>, ArtifactError> {
        match desired
            .actors
            .get(name)
            .and_then(|record| record.component.parse().ok())
        {
            Some(digest) => Ok(Some(self.components.get(digest).await?)),
            None => Ok(None),
        }
    }
}

/// Whether each link of `manifest` to `target` is deployed already, with the same component. If the target has broken such a
/// link, the app must still be able to make other changes.
fn has_same_callers(
    target: &str,
    manifest: &Manifest,
    components: &BTreeMap<String, Arc<LazyComponent>>,
    desired: &Desired,
) -> bool {
    manifest.actors.iter().all(|(short, actor)| {
        let name = &actor.name.value;
        let mut links = actor
            .links
            .iter()
            .filter(|(_, link)| link.target.value.name() == Some(target));
        links.all(|(key, link)| {
            let revisions = desired.actors.get(name).zip(components.get(short));
            revisions.is_some_and(|(deployed, new)| deployed.component == new.digest.to_string())
                && desired
                    .links_of(name)
                    .iter()
                    .any(|own| own.interface == *key && own.target == link.target.value)
        })
    })
}

/// Rejects a deploy if one of its providers got another store after the deploy was checked, for example through a migration. The
/// deploy would switch the provider back to the old store, which lacks the newest writes.
fn refuse_after_switch(
    manifest: &Manifest,
    checked: &Desired,
    current: &CurrentApp,
) -> Result<(), DeployError> {
    for Stored { record: now, .. } in current.providers.values() {
        let (before, wanted) = (
            checked.providers.get(&now.name),
            manifest.providers.get(now.name.name()),
        );
        let store = (&now.backend, &now.config);
        if now.capability.is_store()
            && before.is_some_and(|before| (&before.backend, &before.config) != store)
            && wanted.is_none_or(|wanted| (&wanted.backend.value, &wanted.config) != store)
        {
            return Err(DeployError::refused(format!(
                "{} was switched to a store on {} during this deploy: see `weft get providers`, and deploy a manifest that \
                 specifies the store with the data",
                now.name, now.backend
            )));
        }
    }
    Ok(())
}

/// Checks that linked actors and providers of other apps allow this app.
fn check_scope(manifest: &Manifest, desired: &Desired, faults: &mut Collector) {
    let app = &manifest.app.value;
    for actor in manifest.actors.values() {
        for link in actor.links.values() {
            let target = &link.target.value;
            if !desired.allows(app, target) {
                faults.push(link.target.span, || {
                    FaultKind::not_allowed(&actor.name.value, target.name().unwrap_or_default())
                });
            }
        }
    }
    for DeclaredTrigger {
        trigger,
        provider: at,
        ..
    } in &manifest.triggers
    {
        let (Some(actor), Some(provider)) = (trigger.actor(), trigger.provider()) else {
            continue;
        };
        let known = desired.providers.get(provider);
        if known.is_some_and(|known| !known.allows(app)) {
            faults.push(*at, || FaultKind::not_allowed(actor, provider.as_str()));
        }
    }
}

fn transaction(change: &Change, by: &str) -> Transaction {
    let mut transaction = Transaction::by(by);
    for (key, revision) in &change.expects {
        let expected = revision.map_or(Expected::Absent, |revision| Expected::Modified(Index(revision)));
        transaction = transaction.expect(key, expected);
    }
    for (key, value) in &change.puts {
        transaction = transaction.put(key, value.clone());
    }
    for key in &change.deletes {
        transaction = transaction.delete(key);
    }
    transaction
}

/// Routes each actor of `manifest` at `/NAME`. This is used for a bare component whose route belongs to another app.
pub fn route_under_name(manifest: &mut Manifest) {
    for declared in &mut manifest.triggers {
        if let Trigger::Route(route) = &mut declared.trigger
            && let Some(actor) = &route.actor
        {
            route.path = format!("/{}", actor.name());
            route.strip_prefix = true;
        }
    }
}
