//! The control plane of the host `a` in the test's process.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tempfile::TempDir;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, advance};
use tokio_util::sync::{CancellationToken, DropGuard};
use weft_compose::rollout::{Phase, RolloutRecord};
use weft_compose::{Manifest, ProviderName};
use weft_control::Store;
use weft_control_plane::config::Purpose;
use weft_control_plane::deploy::{Clients, DeployOptions, Deployed, Deployer};
use weft_control_plane::desired::Desired;
use weft_control_plane::leader::Leader;
use weft_control_plane::progress::Progress;
use weft_control_plane::reconcile::{Parts, Reconciler, StoreChecks};
use weft_control_plane::secret::Vault;
use weft_engine::admission::PoolSlots;
use weft_engine::component::ComponentBytes;
use weft_engine::component::aot::AotCache;
use weft_engine::component::compile::Compiler;
use weft_engine::engine::{Engine, Profile};
use weft_engine::system::SystemFacts;
use weft_folder::DataDir;
use weft_http::HttpClient;
use weft_ingress::busy::BusyThreads;
use weft_ingress::invoke::GuestTasks;
use weft_ingress::invoker::Invoker;
use weft_ingress::push::hub::Hub;
use weft_ingress::shutdown::Shutdown;
use weft_ingress::triggers::Context;
use weft_mesh::lattice_identity::LatticeIdentity;
use weft_observability::HostMetrics;
use weft_operations::backup::Backups;
use weft_operations::moves::{Mover, TrackedWriteCopier};
use weft_operations::recording::Recordings;
use weft_operations::recording::replay::Replayer;
use weft_providers::Gate;
use weft_runtime::artifact::{Components, Residency};
use weft_runtime::instance::idle::ReusableSlots;
use weft_runtime::loader::Loader;

use super::late_commits::LateCommits;
use super::lattice::ScriptedLattice;

/// The interval at which the leader polls.
const STEP: Duration = Duration::from_millis(500);
/// How long a test waits for a state, by the real clock.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
const SLOTS: u32 = 100;

pub(super) struct World {
    pub lattice: Arc<ScriptedLattice>,
    pub deployer: Deployer,
    /// The control store that the deployer writes to.
    pub commits: Arc<LateCommits>,
    pub mover: Mover,
    leader: Leader,
    /// The tasks of the current leader.
    duties: JoinSet<()>,
    components: Arc<Components>,
    /// The digest of the component of the actor `one`. At first, it has no imports or exports.
    component: String,
    /// tokio advances a paused clock whenever all tasks wait, unless a blocking task runs. This sender ends that task.
    _holds_clock: mpsc::Sender<()>,
    _stop: DropGuard,
    _tasks: JoinSet<()>,
    _folder: (DataDir, TempDir),
}

impl World {
    /// Starts the leader `a`, in a lattice with these further hosts.
    pub(super) async fn start(workers: &[&str]) -> Self {
        let (holds_clock, held) = mpsc::channel();
        tokio::task::spawn_blocking(move || held.recv());
        let folder = tempfile::tempdir().unwrap();
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let data = DataDir::open(&folder.path().join("data")).unwrap();
        let (components, invoker) = guests(&data, &stop);
        let control = Arc::new(Store::open(&data.control(), data.host_id()).unwrap());
        let vault = Arc::new(Vault::open(None, None, &data, true).unwrap());
        let (reports, progress) = watch::channel(Progress::default());
        let lattice = Arc::new(ScriptedLattice::new(workers, progress.clone()));
        let identity = LatticeIdentity {
            control: control.clone(),
            mesh: None,
            progress: progress.clone(),
            purpose: Purpose::Test,
            provenance: Default::default(),
        };
        let replayer = Replayer::new(components.clone(), invoker.tasks.clone(), invoker.slots.clone());
        let reconciler = Reconciler::new(Parts {
            http: HttpClient::with(Default::default()),
            control: control.clone(),
            progress: reports,
            stand_in: watch::channel(None).1,
            checks: Some(StoreChecks {
                host: "a".to_owned(),
                confirmer: None,
            }),
            newest_backups: Arc::default(),
            components: components.clone(),
            metrics: HostMetrics::default(),
            provider_folder: data.providers(),
            triggers: Arc::new(Context {
                state: invoker.state.clone(),
                tasks: invoker.tasks.clone(),
                tracer: invoker.tracer,
                drain: stop.clone(),
                host: None,
                closed: Notify::new(),
                lattice: Arc::new(identity.clone()),
            }),
            commands: None,
            copier: Arc::new(TrackedWriteCopier),
            mesh: Some(lattice.clone()),
            vault: vault.clone(),
            invoker: invoker.clone(),
            recordings: Recordings::new(&data, vault.clone(), replayer),
        });
        let (replacements, to_replace) = tokio::sync::mpsc::channel(1);
        tasks.spawn(reconciler.run(to_replace, stop.clone()));

        let file = folder.path().join("empty.wasm");
        std::fs::write(&file, wat::parse_str("(component)").unwrap()).unwrap();
        let empty = ComponentBytes::read(&file).unwrap();
        let component = components.add(empty).await.unwrap().digest.to_string();

        let clients = Clients {
            vault,
            provider_folder: data.providers(),
            http: HttpClient::with(Default::default()),
        };
        let commits = Arc::new(LateCommits::to(control.clone()));
        let deployer = Deployer::new(
            commits.clone(),
            components.clone(),
            HostMetrics::default(),
            progress.clone(),
            Some(lattice.clone()),
            invoker.clone(),
            clients,
        );
        let shutdown = Shutdown {
            end: stop.clone(),
            ..Shutdown::default()
        };
        let mover = Mover {
            control,
            progress: progress.clone(),
            mesh: Some(lattice.clone()),
            reports: Arc::default(),
            backups: Backups::start(
                "a",
                data.providers(),
                identity.clone(),
                Arc::default(),
                replacements,
                &shutdown,
            ),
            deployer: deployer.clone(),
        };
        let leader = Leader {
            host: "a".to_owned(),
            deployer: deployer.clone(),
            progress,
            mesh: Some(lattice.clone()),
            invoker,
            runs: Arc::default(),
            lattice: Arc::new(identity),
        };

        let mut world = Self {
            components,
            mover,
            leader,
            duties: JoinSet::new(),
            lattice,
            deployer,
            commits,
            component,
            _holds_clock: holds_clock,
            _stop: stop.drop_guard(),
            _tasks: tasks,
            _folder: (data, folder),
        };
        world.elect("a").await;
        world
    }

    /// Kills the leader, and lets the host `name` lead. It knows only what the control store has, and uses this host's stores.
    pub(super) async fn elect(&mut self, name: &str) {
        self.duties.shutdown().await;
        let view = self.lattice.seen_by(name);

        self.mover.mesh = Some(view.clone());
        self.mover.reports = Arc::default();
        self.duties
            .spawn(self.mover.clone().run(CancellationToken::new()));

        let leader = Leader {
            host: name.to_owned(),
            mesh: Some(view),
            ..self.leader.clone()
        };
        self.duties.spawn(async move { leader.run().await });
    }

    /// Makes the file the component of later manifests.
    pub(super) async fn use_component(&mut self, file: &std::path::Path) {
        let added = self.components.add(ComponentBytes::read(file).unwrap()).await;
        self.component = added.unwrap().digest.to_string();
    }

    /// The manifest of the app `app`, whose one actor has the further keys `of_actor`.
    pub(super) fn manifest(&self, of_actor: &str, of_app: &str) -> Manifest {
        let text = format!(
            "{{ apiVersion: weft/v1, name: app, actors: {{ one: {{ component: '{}', {of_actor} }} }}, {of_app} }}",
            self.component
        );
        weft_compose::manifest::parse("app.yaml", &text).unwrap()
    }

    /// Deploys that manifest. No time passes meanwhile.
    pub(super) async fn deploy(&self, of_actor: &str, of_app: &str) -> Result<Deployed, String> {
        self.deploy_with(&self.manifest(of_actor, of_app), DeployOptions::default())
            .await
    }

    pub(super) async fn deploy_with(
        &self,
        manifest: &Manifest,
        options: DeployOptions,
    ) -> Result<Deployed, String> {
        let digests = BTreeMap::new();
        let deployed = self.deployer.deploy_stored(manifest, &digests, "test", options);
        deployed.await.map_err(|error| error.to_string())
    }

    /// The gate through which actors on this host reach the provider `store`.
    pub(super) fn gate(&self) -> Option<Gate> {
        self.deployer.progress().guards.get(&store())?.gate.clone()
    }

    pub(super) async fn desired(&self) -> Arc<Desired> {
        self.deployer.desired().await.unwrap()
    }

    pub(super) async fn planned_hosts(&self) -> Vec<String> {
        let desired = self.desired().await;
        let hosts = desired.plans.values().flat_map(|plan| &plan.hosts);
        hosts.map(ToString::to_string).collect()
    }

    pub(super) async fn phase(&self) -> Phase {
        self.rollout().await.phase
    }

    pub(super) async fn rollout(&self) -> Arc<RolloutRecord> {
        self.desired().await.rollouts.values().next().unwrap().clone()
    }

    /// Lets `time` pass on the paused clock.
    pub(super) async fn pass(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            advance(STEP).await;
            // The control store has a thread of its own, which this waits for.
            self.desired().await;
        }
    }

    /// Advances the clock until `check` succeeds.
    pub(super) async fn until(&self, what: &str, mut check: impl AsyncFnMut() -> bool) {
        let started = std::time::Instant::now();
        while !check().await {
            assert!(started.elapsed() < PATIENCE, "timed out waiting until {what}");
            self.pass(STEP).await;
        }
    }
}

/// The full name of the provider `store`.
pub(super) fn store() -> ProviderName {
    "default/app/store".parse().unwrap()
}

fn guests(data: &DataDir, stop: &CancellationToken) -> (Arc<Components>, Invoker) {
    let system = SystemFacts::read();
    let metrics = HostMetrics::default();
    let engine = Engine::new(Profile::Fast, Some(SLOTS), &system).unwrap();
    let compiler = Compiler::new(env!("CARGO_BIN_EXE_weft").into(), metrics.clone());
    let cache = AotCache::new(data.aot(), *data.host_key(), compiler, metrics.clone());
    let linker = weft_runtime::bindings::linker(&engine.wasmtime()).unwrap();
    let loader = Loader::new(engine, linker, cache, metrics.clone());
    let residency = Residency::of(&system, Residency::IDLE);
    let components =
        Components::open(loader, data.artifacts(), *data.host_key(), residency, metrics).unwrap();
    let tasks = GuestTasks {
        tracker: Default::default(),
        shared: tokio::runtime::Handle::current(),
        busy: BusyThreads::start(1, stop.clone()).unwrap(),
        abort: stop.clone(),
    };
    let invoker = Invoker {
        state: Arc::default(),
        push: Arc::new(Hub::new(None, tasks.tracker.clone())),
        tasks,
        limits: Default::default(),
        tracer: Default::default(),
        slots: PoolSlots::of_pool(SLOTS),
        reusable_slots: ReusableSlots::of_pool(SLOTS),
        schedules: Arc::default(),
    };
    (components, invoker)
}
