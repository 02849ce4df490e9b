//! Deploys apps, and changes links, placements and quotas.
//!
//! A deploy loads its components, and then passes through the [`stages`] check, prepare and commit. This file has what all
//! changes share: a change is planned from the current records and committed in one transaction. After a conflict with a
//! concurrent change, it is planned again.
//!
//! The [`Deployer`] writes. Checks are functions of a [`Context`], which only reads, or of the view of the lattice alone.
//!
//! This module only writes records; [`crate::reconcile`] applies them to the running host. Secrets are not part of an
//! app's records, and the submodule `secrets` writes them.

mod abandoned;
mod artifacts;
mod buckets;

mod completion;
mod context;
mod current;
mod dangers;
mod delete;
pub mod empty_stores;
mod faults;

mod history;
mod homes;
mod lattice_stores;
mod left_data;
mod links;
mod order;
mod outcome;
pub(crate) mod placements;
mod places;
mod policies;
mod precompile;
mod quotas;
mod regions;
pub mod repeat;
mod review;
pub(crate) mod rollouts;
mod routes;
pub mod schema;
mod secrets;
mod size;
mod stages;
mod standbys;
mod start_ups;
mod static_files;
mod stores;
mod surroundings;
mod tokens;
mod unused_stores;

mod verbosity;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{RwLock, watch};
use tokio::time::timeout;
use weft_capabilities::error_chain;
pub use weft_compose::deploy::revision::BY_COMPONENT;
use weft_compose::deploy::{self, Change, CurrentApp};
use weft_compose::{AppName, Manifest, Trigger};
use weft_engine::component::ComponentBytes;
use weft_engine::digest::Digest;
use weft_ingress::invoker::Invoker;
use weft_lattice::control::{CommitError, ControlStore, Expected, Index, ReadError, Transaction};
use weft_observability::trace::step::{traced, traced_as};
use weft_observability::{HostMetrics, step};
use weft_runtime::artifact::Components;

pub use self::abandoned::address_digest;
pub use self::completion::Completed;
pub use self::context::{Clients, Context};
pub use self::outcome::DeployError;
pub use self::outcome::{DeployOptions, Deployed, Planned};
use self::stages::Request;
use crate::commit_trace;
use crate::condition::{Condition, ConditionKind};
use crate::config::Purpose;
use crate::config::SchemaFiles;
use crate::desired::{Desired, read_all};
use crate::events;
use crate::progress::Progress;
use crate::view::LatticeView;
use weft_util::Locks;

/// Maximum number of attempts to commit a change that conflicts with concurrent changes. Each attempt sees a later
/// state, so repeated conflicts indicate a writer that never stops.
const TRIES_MAX: usize = 5;
/// How long this host may take to apply a change. Components are compiled before, so they only have to be loaded.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a change waits for the stores of a host that has just started, which opens them only once it is confirmed.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(2);

/// How long a deploy and the start of a move wait for each other.
const LOCK_WAIT: Duration = Duration::from_secs(30);

/// The author of apps that `weft up` deploys from manifests.
pub const BY_MANIFEST: &str = "weft up";

/// Writes changes to the control store.
#[derive(Clone)]
pub struct Deployer {
    control: Arc<dyn ControlStore>,
    context: Context,
    pub metrics: HostMetrics,
    pub invoker: Invoker,
    /// One lock per app. Deploys take it in shared mode, and the start of a move takes it exclusively.
    locks: Arc<Locks<AppName, RwLock<()>>>,
    /// Deploys and the start of a move take this lock in shared mode, and the deletion of a store takes it exclusively.
    store_users: Arc<RwLock<()>>,
    holds: Arc<parking_lot::Mutex<empty_stores::Holds>>,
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

        let applied = progress.clone();
        components.set_deployed(Box::new(move || {
            let desired = Some(applied.borrow())
                .filter(|progress| progress.rounds > 0)?
                .desired
                .clone();
            Some(artifacts::deployed_actors(&desired))
        }));

        let context = Context {
            records: control.clone().into(),
            components,
            progress,
            mesh,
            snapshot: invoker.state.clone(),
            backend_actors: Arc::new(invoker.clone()),
            clients,
            metrics: metrics.clone(),
            purpose: Purpose::Service,
            allows_jwks_without_tls: false,
        };
        Self {
            control,
            context,
            metrics,
            invoker,
            locks: Arc::default(),
            store_users: Arc::default(),
            holds: Arc::default(),
        }
    }

    /// Waits for the running deploys of `app`, and holds back new ones until the result is dropped.
    ///
    /// # Errors
    /// If they take too long.
    pub async fn exclude_deploys(&self, app: &AppName) -> Result<impl Send + use<>, DeployError> {
        let both = futures::future::join(
            self.locks.get(app).write_owned(),
            self.store_users.clone().read_owned(),
        );
        let locked = timeout(LOCK_WAIT, both).await;
        locked.map_err(|_| {
            DeployError::refused(format!(
                "{app} is being deployed: try again when that deploy has finished"
            ))
        })
    }

    /// Sets what the host is used for.
    #[must_use]
    pub fn for_purpose(mut self, purpose: Purpose) -> Self {
        self.context.purpose = purpose;
        self
    }

    /// Sets whether a route may fetch its keys from another machine without TLS.
    #[must_use]
    pub fn allowing_jwks_without_tls(mut self, is_allowed: bool) -> Self {
        self.context.allows_jwks_without_tls = is_allowed;
        self
    }

    /// What the checks of a change may read.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// How far this host has applied the desired state.
    pub fn progress(&self) -> Progress {
        self.context.progress()
    }

    /// Waits until this host serves the records that it has, and can reach the hosts that they name.
    pub async fn wait_until_serving(&self) {
        let read = self.control.range("", None, 1).await;
        let mut progress = self.context.progress.clone();
        let index = read.map(|(_, index)| index.of_store()).unwrap_or_default();
        let reconciled = progress.wait_for(|progress| progress.has_started && progress.reconciled >= index);
        let desired = reconciled.await.map(|progress| progress.desired.clone());
        if let (Some(mesh), Ok(desired)) = (&self.context.mesh, desired) {
            mesh.wait_for_hosts_of(&desired).await;
        }
    }

    /// The control store, or this host's copy of it.
    pub fn control(&self) -> &dyn ControlStore {
        &*self.control
    }

    /// The components of this host.
    pub fn components(&self) -> &Arc<Components> {
        &self.context.components
    }

    /// Deploys an app: loads its components, checks its links, writes its records.
    ///
    /// `files` are the components that the manifest names by path, listed by actor. A component that is named by its
    /// digest must already be on this host.
    ///
    /// # Errors
    /// [`DeployError`]; the app keeps its revision, but stores may have been created, and schema migrations may have run.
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
            let mut components = artifacts::load(&self.context.components, manifest, files, digests).await?;
            artifacts::preinitialize(&self.context.components, manifest, &mut components).await?;
            let completed = self.complete(manifest, options.is_rollback(), by).await?;
            let request = Request {
                declared: &completed.manifest,
                manifest: completed.manifest.clone().without_sources(),
                secrets: &completed.secrets,
                components,
                options,
                by,
            };
            self.run_stages(request).await
        };

        // Further lines quote the manifest, which may contain a password.
        let first_line =
            |error: &DeployError| error_chain(error).lines().next().unwrap_or_default().to_owned();
        traced_as(step, deployed, first_line).await
    }

    /// Reports that the manifest with which this host was started was refused with `error`. The condition lasts until the next deploy
    /// of `app`. Returns `false` if the app has no revision that could keep serving.
    ///
    /// # Errors
    /// The store can't be read.
    pub async fn report_refused_manifest(
        &self,
        app: &AppName,
        error: &DeployError,
    ) -> Result<bool, DeployError> {
        let Some(revision) = self.desired().await?.apps.get(app).map(|app| app.revision) else {
            return Ok(false);
        };

        let reason = format!(
            "revision {revision} keeps serving, because the manifest on this host's command line was not deployed. Correct that \
             manifest, and deploy it with `weft deploy`: {}",
            error_chain(error).replace('\n', "; ")
        );
        tracing::error!(app = app.as_str(), "{reason}");

        let condition = Condition::in_app(ConditionKind::Manifest, app.clone(), app, reason)
            .since(weft_os::clock::seconds_now());
        self.progress()
            .reported
            .lock()
            .outdated_manifests
            .insert(app.clone(), (revision, condition));
        Ok(true)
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
        Ok(self.context.planned(&manifest.app.value, nothing).await?.0)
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
            let (change, index) = self.context.planned(app, &plan).await?;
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
        transaction.compare.extend(empty_stores::fence());
        let commit = async {
            commit_trace::attach(&mut transaction);
            self.control.commit(transaction).await
        };
        let committed = traced(step!("commit", weft.app = app.map(AppName::as_str)), commit).await;
        self.metrics.committed(committed.is_ok(), started.elapsed());
        committed
    }

    /// Returns the current desired state.
    pub async fn desired(&self) -> Result<Arc<Desired>, ReadError> {
        self.context.desired().await
    }

    /// Waits until this host has applied `index`.
    pub async fn wait_until_applied(&self, index: Index, change: &Change) -> Deployed {
        Deployed::new(index, change, self.conditions_at(index).await)
    }

    /// Waits until this host has applied `index`, and returns its conditions. A timeout is reported as a condition.
    async fn conditions_at(&self, index: Index) -> Vec<Condition> {
        let mut progress = self.context.progress.clone();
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
