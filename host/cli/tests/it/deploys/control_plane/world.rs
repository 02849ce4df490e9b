//! The control plane of the host `a` in the test's process. Its reconciler runs every actor, as on a single host.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use tempfile::TempDir;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, advance};
use tokio_util::sync::{CancellationToken, DropGuard};
use weft_api::RolloutHost;
use weft_compose::HostName;
use weft_compose::release::Release;
use weft_compose::rollout::Phase;
use weft_control::Store;
use weft_control_plane::config::Purpose;
use weft_control_plane::data::DataDir;
use weft_control_plane::deploy::{Clients, DeployOptions, Deployer};
use weft_control_plane::desired::Desired;
use weft_control_plane::lattice_identity::LatticeIdentity;
use weft_control_plane::leader::Leader;
use weft_control_plane::mesh::{Details, LatticeView, Member};
use weft_control_plane::progress::Progress;
use weft_control_plane::reconcile::{Parts, Reconciler};
use weft_control_plane::secret::Vault;
use weft_engine::admission::PoolSlots;
use weft_engine::component::ComponentBytes;
use weft_engine::component::aot::AotCache;
use weft_engine::component::compile::Compiler;
use weft_engine::engine::{Engine, Profile};
use weft_engine::system::SystemFacts;
use weft_http::HttpClient;
use weft_ingress::busy::BusyThreads;
use weft_ingress::invoke::GuestTasks;
use weft_ingress::invoker::Invoker;
use weft_ingress::push::hub::Hub;
use weft_ingress::triggers::Context;
use weft_lattice::subject::Address;
use weft_observability::HostMetrics;
use weft_operations::recording::Recordings;
use weft_operations::recording::replay::Replayer;
use weft_runtime::artifact::{Components, Residency};
use weft_runtime::group::RemoteHost;
use weft_runtime::instance::idle::ReusableSlots;
use weft_runtime::loader::Loader;

/// The interval at which the leader polls.
const STEP: Duration = Duration::from_millis(500);
/// How long a test waits for a state, by the real clock.
const PATIENCE: Duration = Duration::from_secs(60);
const SLOTS: u32 = 16;

/// The behaviour of the other hosts.
pub(super) struct Script {
    hosts: BTreeMap<HostName, Details>,
    pub leads: bool,
    pub is_isolated: bool,
    /// Whether other hosts answer requests.
    pub answers: bool,
    /// The calls of the new revision that have failed on each other host.
    pub failed_calls: u64,
}

pub(super) struct ScriptedLattice {
    name: HostName,
    script: Mutex<Script>,
    progress: watch::Receiver<Progress>,
}

impl ScriptedLattice {
    fn new(workers: &[&str], progress: watch::Receiver<Progress>) -> Self {
        let host = |name: &str, role: &str| {
            let details = Details {
                name: name.to_owned(),
                labels: BTreeMap::from([("role".to_owned(), role.to_owned())]),
                http: "127.0.0.1:1".to_owned(),
                level: Release::CURRENT.level(),
                ..Details::default()
            };
            (name.parse().unwrap(), details)
        };
        let workers = workers.iter().map(|name| host(name, "worker"));
        let script = Script {
            hosts: workers.chain([host("a", "controller")]).collect(),
            leads: true,
            is_isolated: false,
            answers: true,
            failed_calls: 0,
        };
        Self {
            name: "a".parse().unwrap(),
            script: Mutex::new(script),
            progress,
        }
    }

    pub(super) fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }

    pub(super) fn edit(&self, host: &str, edit: impl FnOnce(&mut Details)) {
        edit(
            self.script()
                .hosts
                .get_mut(&host.parse::<HostName>().unwrap())
                .unwrap(),
        );
    }

    pub(super) fn remove(&self, host: &str) {
        self.script()
            .hosts
            .remove(&host.parse::<HostName>().unwrap())
            .unwrap();
    }

    fn hosts(&self) -> BTreeMap<HostName, Member> {
        let member = |details: &Details| {
            let host = RemoteHost {
                name: details.name.clone(),
                address: Address::new(&details.name, 1).unwrap(),
                place: Default::default(),
                controller: details.name == "a",
                serves: true,
            };
            Member::alive(host, details.clone())
        };
        let script = self.script();
        script
            .hosts
            .iter()
            .map(|(name, details)| (name.clone(), member(details)))
            .collect()
    }

    /// The report of `host`, which has probed each new revision at once.
    fn rollouts(&self, host: &HostName) -> Bytes {
        let (desired, errors) = (self.progress.borrow().desired.clone(), self.script().failed_calls);
        let own = RolloutHost {
            host: host.to_string(),
            calls: errors,
            errors,
            ..RolloutHost::default()
        };
        let rollouts = desired.rollouts.iter().map(|(app, record)| {
            json!({
                "app": app, "revision": record.revision, "phase": record.phase, "paused": false, "percent": 0,
                "rehearsal": [], "by": "", "at": "", "hosts": [own],
            })
        });
        json!({ "index": desired.index.0, "rollouts": Vec::from_iter(rollouts) })
            .to_string()
            .into()
    }
}

impl LatticeView for ScriptedLattice {
    fn servers(&self) -> Option<&Arc<weft_providers::lattice_store::LatticeServers>> {
        None
    }

    fn name(&self) -> &HostName {
        &self.name
    }

    fn address(&self) -> Option<String> {
        Some(Address::new("a", 1).unwrap().to_string())
    }

    fn members(&self) -> Arc<Vec<Member>> {
        Arc::new(self.hosts().into_values().collect())
    }

    fn serving_hosts(&self) -> Option<BTreeMap<HostName, Member>> {
        let is_isolated = self.script().is_isolated;
        (!is_isolated).then(|| self.hosts())
    }

    fn silent_hosts(&self) -> Vec<String> {
        Vec::new()
    }

    fn lowest_departed_level(&self) -> Option<u32> {
        None
    }

    fn leads(&self) -> bool {
        self.script().leads
    }

    fn controller_status(&self) -> Option<weft_control::Status> {
        None
    }

    fn fault(&self) -> Option<String> {
        None
    }

    fn wait_for_hosts(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }

    fn wait_for_hosts_of<'a>(&'a self, _: &'a Desired) -> BoxFuture<'a, ()> {
        ready(()).boxed()
    }

    fn get<'a>(&'a self, host: &'a HostName, path: &'a str) -> BoxFuture<'a, Option<Bytes>> {
        let answers = self.script().answers && path.starts_with("/v1/rollouts");
        ready(answers.then(|| self.rollouts(host))).boxed()
    }

    fn post<'a>(&'a self, _: &'a HostName, path: &'a str, _: Bytes) -> BoxFuture<'a, Result<Bytes, String>> {
        panic!("no answer to {path} is scripted")
    }
}

pub(super) struct World {
    pub lattice: Arc<ScriptedLattice>,
    pub deployer: Deployer,
    /// The digest of a component without imports or exports.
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
        let (folder, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
        let mut tasks = JoinSet::new();
        let data = DataDir::open(&folder.path().join("data")).unwrap();
        let (components, invoker) = guests(&data, &stop);
        let control = Arc::new(Store::open(&data.control(), data.host_id()).unwrap());
        let vault = Arc::new(Vault::open(None, None, &data, true).unwrap());
        let (reports, progress) = watch::channel(Progress::default());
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
            checks: None,
            newest_backups: Arc::default(),
            components: components.clone(),
            metrics: HostMetrics::default(),
            reusable_slots: ReusableSlots::of_pool(SLOTS),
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
            copier: Arc::new(weft_operations::moves::TrackedWriteCopier),
            mesh: None,
            vault: vault.clone(),
            invoker: invoker.clone(),
            recordings: Recordings::new(&data, vault.clone(), replayer),
        });
        tasks.spawn(reconciler.run(tokio::sync::mpsc::channel(1).1, stop.clone()));
        let file = folder.path().join("empty.wasm");
        std::fs::write(&file, wat::parse_str("(component)").unwrap()).unwrap();
        let empty = ComponentBytes::read(&file).unwrap();
        let component = components.add(empty).await.unwrap().digest.to_string();

        let lattice = Arc::new(ScriptedLattice::new(workers, progress.clone()));
        let clients = Clients {
            vault,
            provider_folder: data.providers(),
            http: HttpClient::with(Default::default()),
        };
        let deployer = Deployer::new(
            control,
            components,
            HostMetrics::default(),
            progress.clone(),
            Some(lattice.clone()),
            invoker.clone(),
            clients,
        );
        let leader = Leader {
            host: "a".to_owned(),
            deployer: deployer.clone(),
            progress,
            mesh: Some(lattice.clone()),
            invoker,
            runs: Arc::default(),
            lattice: Arc::new(identity),
        };
        tasks.spawn(async move { leader.run().await });
        Self {
            lattice,
            deployer,
            component,
            _holds_clock: holds_clock,
            _stop: stop.drop_guard(),
            _tasks: tasks,
            _folder: (data, folder),
        }
    }

    /// Deploys the app `app`, whose one actor has the further keys `of_actor`. No time passes meanwhile.
    pub(super) async fn deploy(&self, of_actor: &str, of_app: &str) -> Result<(), String> {
        let text = format!(
            "{{ apiVersion: weft/v1, name: app, actors: {{ one: {{ component: '{}', {of_actor} }} }}, {of_app} }}",
            self.component
        );
        let (manifest, digests) = (
            weft_compose::manifest::parse("app.yaml", &text).unwrap(),
            BTreeMap::new(),
        );
        let deployed = self
            .deployer
            .deploy_stored(&manifest, &digests, "test", DeployOptions::default());
        deployed.await.map(drop).map_err(|error| error.to_string())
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
        self.desired().await.rollouts.values().next().unwrap().phase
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

fn guests(data: &DataDir, stop: &CancellationToken) -> (Arc<Components>, Invoker) {
    let (system, metrics) = (SystemFacts::read(), HostMetrics::default());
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
        schedules: Arc::default(),
    };
    (components, invoker)
}
