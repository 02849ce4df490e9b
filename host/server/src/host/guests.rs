//! The stage of a start that prepares to run guests: the engine, components, threads and the HTTP handler.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use tokio_util::sync::{CancellationToken, DropGuard};
use weft_control_plane::config::Purpose;
use weft_engine::admission::PoolSlots;
use weft_engine::component::aot::AotCache;
use weft_engine::component::compile::Compiler;
use weft_engine::component::shared::SharedCode;
use weft_engine::engine::Engine;
use weft_engine::memory::guests::GuestMemoryMonitor;
use weft_engine::system::SystemFacts;
use weft_folder::DataDir;
use weft_ingress::busy::BusyThreads;
use weft_ingress::forwarded::TrustedProxies;
use weft_ingress::handler::Handler;
use weft_ingress::invoke::GuestTasks;
use weft_ingress::invoker::Invoker;
use weft_ingress::listener::Ingress;
use weft_ingress::push::hub::Hub;
use weft_ingress::workers::Workers;
use weft_observability::HostMetrics;
use weft_operations::recording::replay::Replayer;
use weft_runtime::artifact::{Components, Residency};
use weft_runtime::bindings;
use weft_runtime::instance::idle::ReusableSlots;
use weft_runtime::loader::Loader;
use weft_runtime::reclaim::{self, MemoryReclaimer};
use weft_runtime::snapshot::Snapshot;

use super::{HostError, Setup, cores};

/// Limit on the cached machine code of a development host, in bytes. It fits ten JavaScript or Python actors.
const DEVELOPMENT_CODE_BYTES_MAX: u64 = 384 << 20;

/// The parts that run guests.
pub(super) struct Guests {
    pub(super) system: SystemFacts,
    pub(super) components: Arc<Components>,
    /// Makes root calls. It holds the snapshot, the slots of the pool and the threads of guests.
    pub(super) invoker: Invoker,
}

impl Guests {
    pub(super) fn start(setup: &Setup<'_>) -> Result<Self, HostError> {
        let Setup { config, shutdown, .. } = setup;
        config.thresholds.set();

        let system = SystemFacts::read();
        let engine = Engine::growing(config.profile, config.instances, &system)?;
        let slots = PoolSlots::of_pool(engine.slots());
        let loader = loader(&engine, setup.data, config.purpose, setup.metrics())?.with_slots(slots.clone());
        let components = open_components(setup, loader, &system)?;

        let state = Arc::new(ArcSwap::<Snapshot>::default());
        shutdown
            .servers
            .spawn(reclaim::sweep_idle(state.clone(), shutdown.end.clone()));

        let tasks = GuestTasks {
            tracker: shutdown.tasks.clone(),
            shared: tokio::runtime::Handle::current(),
            busy: BusyThreads::start(cores(), shutdown.end.clone()).map_err(HostError::Threads)?,
            abort: shutdown.abort.clone(),
        };
        let push = Arc::new(Hub::new(system.open_files, shutdown.tasks.clone()));
        let reusable_slots =
            ReusableSlots::of_pool(engine.slots()).restoring(config.restore && system.pagemap_scan);

        Ok(Self {
            components,
            system,
            invoker: Invoker {
                state,
                tasks,
                limits: config.ingress.clone(),
                tracer: setup.telemetry.tracer(),
                slots,
                reusable_slots,
                schedules: Arc::default(),
                push,
            },
        })
    }

    /// Starts the threads that serve connections. They get none before the listeners are served.
    pub(super) fn start_ingress(
        &self,
        setup: &Setup<'_>,
        https: Arc<weft_ingress::https::HttpsRules>,
        is_serving: Arc<AtomicBool>,
    ) -> Result<Arc<Ingress>, HostError> {
        let Setup { config, shutdown, .. } = setup;
        let workers = Workers::start(cores(), &shutdown.end).map_err(HostError::Threads)?;

        let reclaimer = MemoryReclaimer {
            components: self.components.clone(),
            runtimes: workers
                .runtimes()
                .chain([self.invoker.tasks.busy.runtime.clone()])
                .collect(),
            guests: GuestMemoryMonitor::start(),
        };
        shutdown
            .servers
            .spawn(reclaimer.run(shutdown.servers.clone(), shutdown.end.clone()));

        let handler = Arc::new(Handler {
            state: self.invoker.state.clone(),
            limits: config.ingress.clone().within(self.system.open_files),
            previews: config.preview_from.clone(),
            https,
            websocket_hint: std::sync::Once::new(),
            tasks: self.invoker.tasks.clone(),
            tracer: setup.telemetry.tracer(),
            metrics: setup.metrics().clone(),
            active: Arc::default(),
            push: self.invoker.push.clone(),
            awaits_build: config.purpose == Purpose::Development,
            is_serving,
            leaving: shutdown.leaving.clone(),
        });
        super::metrics::observe_requests(setup.metrics(), &handler, workers.clone());

        Ok(Ingress::new(
            handler,
            TrustedProxies::new(config.trusted_proxies.clone()),
            workers,
            shutdown.tasks.clone(),
            shutdown.drain.clone(),
            shutdown.abort.clone(),
        ))
    }
}

/// Prepares to replay recordings without a host. Nothing is opened except `data`. The threads end when the guard is dropped.
///
/// # Errors
/// If the engine, the folder of components or the threads cannot be created.
pub fn replayer(data: &DataDir) -> Result<(Replayer, DropGuard), HostError> {
    /// Replays run one at a time, but a composed component takes several slots.
    const SLOTS: u32 = 32;
    let system = SystemFacts::read();
    let metrics = HostMetrics::default();
    let engine = Engine::new(Default::default(), Some(SLOTS), &system)?;
    let loader = loader(&engine, data, Purpose::Test, &metrics)?;
    let residency = Residency::of(&system, Residency::IDLE);
    let components = Components::open(loader, data.artifacts(), *data.host_key(), residency, metrics)
        .map_err(HostError::Artifacts)?;
    let stop = CancellationToken::new();
    let tasks = GuestTasks {
        tracker: Default::default(),
        shared: tokio::runtime::Handle::current(),
        busy: BusyThreads::start(1, stop.clone()).map_err(HostError::Threads)?,
        abort: stop.clone(),
    };
    Ok((
        Replayer::new(components, tasks, PoolSlots::of_pool(engine.slots())),
        stop.drop_guard(),
    ))
}

fn open_components(
    setup: &Setup<'_>,
    loader: Loader,
    system: &SystemFacts,
) -> Result<Arc<Components>, HostError> {
    let Setup {
        config,
        data,
        shutdown,
        ..
    } = setup;
    let mut residency = Residency::of(system, config.unload_after);
    if let Some(wanted) = config.components_loaded {
        residency.loaded_max = wanted.min(residency.loaded_max);
    }
    let components = Components::open(
        loader,
        data.artifacts(),
        *data.host_key(),
        residency,
        setup.metrics().clone(),
    )
    .map_err(HostError::Artifacts)?;
    components.set_bytes_max(config.artifact_bytes);
    shutdown
        .servers
        .spawn(components.clone().run(shutdown.end.clone()));
    Ok(components)
}

fn loader(
    engine: &Arc<Engine>,
    data: &DataDir,
    purpose: Purpose,
    metrics: &HostMetrics,
) -> Result<Loader, HostError> {
    let executable = std::env::current_exe().map_err(HostError::Executable)?;
    let compiler = Compiler::new(executable, metrics.clone()).incremental(purpose != Purpose::Service);
    let cache = AotCache::new(data.aot(), *data.host_key(), compiler, metrics.clone());
    let cache = match purpose {
        Purpose::Development => cache
            .bounded(DEVELOPMENT_CODE_BYTES_MAX)
            .sharing_templates(SharedCode::of_user()),
        Purpose::Service | Purpose::Test => cache.sharing(SharedCode::of_user()),
    };
    let linker = bindings::linker(&engine.wasmtime()).map_err(HostError::Link)?;
    Ok(Loader::new(engine.clone(), linker, cache, metrics.clone()))
}
