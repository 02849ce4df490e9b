//! Assembles a host from all parts, and stops them in order.
//!
//! The only module that knows all others. Start order: data folder, listeners (so that a port in use is reported at
//! once), engine, control store, reconciler, apps, ready. Stop order: see [`Host::drain`].

mod metrics;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use weft_control::Store;
use weft_http::Proxies;
use weft_lattice::control::{ControlStore, Index, Replica};
use weft_observability::{HostMetrics, Telemetry};
use weft_runtime::admission::PoolSlots;
use weft_runtime::artifact::{Components, Residency};
use weft_runtime::bindings;
use weft_runtime::component::Loader;
use weft_runtime::component::aot::AotCache;
use weft_runtime::component::compile::Compiler;
use weft_runtime::component::shared::SharedCode;
use weft_runtime::engine::{Engine, EngineError};
use weft_runtime::instance::idle::{self, ReusableSlots};
use weft_runtime::memory::{MemoryReclaimer, guests};
use weft_runtime::state::State;
use weft_runtime::system::SystemFacts;

use self::metrics::{observe, observe_certificates};
use crate::admin::{self, AdminError, HostStatus};
use crate::backup::Backups;
use crate::capacity::Utilization;
use crate::command::ProviderProcesses;
use crate::config::{Config, Deployment, Purpose};
use crate::data::DataDir;
use crate::deploy::schema::Databases;
use crate::deploy::{self, BY_COMPONENT, DeployError, Deployer};
use crate::ingress::busy::BusyThreads;
use crate::ingress::forwarded::TrustedProxies;
use crate::ingress::handler::Handler;
use crate::ingress::invoke::GuestTasks;
use crate::ingress::invoker::Invoker;
use crate::ingress::listener::Ingress;
use crate::ingress::tls::{Certificates, TlsError};
use crate::ingress::triggers;
use crate::ingress::workers::Workers;
use crate::leader::Leader;
use crate::logs::LogBuffer;
use crate::mesh::service::HostService;
use crate::mesh::{self, FetchFromHosts, FollowedReplica, JoinContext, JoinError, Mesh, OwnRecords};
use crate::migration::{Migrations, Migrator};
use crate::monitoring::Monitoring;
use crate::panics;
use crate::reconcile::{Parts, Progress, Reconciler};
use crate::secret::Vault;
use crate::shutdown::Shutdown;
use crate::stored_records::{self, RecordsError};

/// How long tasks may take to end after they were told to.
const ABORT_MAX: Duration = Duration::from_secs(2);
/// Bytes of machine code on a host for development: that of ten actors in JavaScript or Python.
const DEVELOPMENT_CODE_BYTES_MAX: u64 = 384 << 20;

/// How long a starting host waits for changes that it missed while it was stopped, if the controller does not answer.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// A running host.
pub struct Host {
    status: Arc<HostStatus>,
    shutdown: Shutdown,
    /// Cancelled to end the reconciler.
    reconciling: CancellationToken,
    commands: Option<Arc<ProviderProcesses>>,
    /// `None` on a host that has a copy of the records.
    control: Option<Arc<Store>>,
    mesh: Option<Arc<Mesh>>,
    shutdown_delay: Duration,
    drain_timeout: Duration,
    // The last field, so that the lock is held until everything else is dropped.
    data: DataDir,
}

/// Why a host did not start. Nothing keeps running.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// An address can't be listened on.
    #[error("failed to listen for {what} on {address}: {}", listen_remedy(.source, .flag))]
    Listen {
        /// What the listener is for.
        what: &'static str,
        /// The address.
        address: SocketAddr,
        /// The flag that sets the address.
        flag: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// The engine can't be created.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The platform's interfaces can't be linked.
    #[error("failed to link the platform's interfaces")]
    Link(#[source] wasmtime::Error),
    /// An app from the command line can't be deployed.
    #[error(transparent)]
    Deploy(#[from] DeployError),
    /// An app from the command line can't be served. One sentence per condition.
    #[error("what is deployed can't be served:\n{}", .0.iter().map(|line| format!("  - {line}")).collect::<Vec<_>>().join("\n"))]
    NotServed(Vec<String>),
    /// The folder of components can't be created.
    #[error("failed to make the folder of components in the data folder; check its owner and rights")]
    Artifacts(#[source] io::Error),
    /// The control store can't be opened.
    #[error(transparent)]
    Control(#[from] weft_control::OpenError),
    /// The records in the data folder can't be used.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// The root keys can't be used.
    #[error(transparent)]
    RootKey(#[from] weft_secrets::KeyFileError),
    /// A certificate can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The TLS library refuses its configuration.
    #[error("failed to set up TLS")]
    TlsSetup(#[source] rustls::Error),
    /// The lattice can't be joined, and this host has no records to serve without it.
    #[error("failed to join the lattice")]
    Join(#[from] JoinError),
    /// The host's name can't be used in a lattice.
    #[error(transparent)]
    Name(#[from] weft_compose::NameError),
    /// The admin API can't be served.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The threads that serve connections can't be started.
    #[error(
        "failed to start the threads that serve connections; is this user's number of processes limited?"
    )]
    Threads(#[source] io::Error),
    /// The file of this program can't be found, from which the compile process is started.
    #[error("failed to find this program's own file")]
    Executable(#[source] io::Error),
}

fn listen_remedy(error: &io::Error, flag: &str) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "another process holds this port; stop it, name another with {flag}, or take any free one with port 0"
            )
        }
        io::ErrorKind::PermissionDenied => {
            format!("this user may not use this port; name one above 1023 with {flag}")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("this machine has no such address; name one of its own with {flag}")
        }
        _ => format!("{error}; name another with {flag}"),
    }
}

impl Host {
    /// Starts all parts that `config` names, and returns once requests are served.
    ///
    /// # Errors
    /// [`HostError`].
    pub async fn start(
        config: Config,
        data: DataDir,
        telemetry: &Telemetry,
        logs: LogBuffer,
    ) -> Result<Self, HostError> {
        let started = Instant::now();
        let metrics = telemetry.metrics();
        let shutdown = Shutdown::default();

        let http = listen("HTTP", config.http, "--http").await?;
        let https = match config.https {
            Some(address) => Some(listen("HTTP over TLS", address, "--https").await?),
            None => None,
        };
        let monitor = listen("monitoring", config.monitor, "--monitor").await?;
        let admin_tcp = match config.admin {
            Some(address) => Some(listen("the admin API", address, "--admin").await?),
            None => None,
        };

        let facts = SystemFacts::read();
        let engine = Engine::new(config.profile, config.instances, &facts)?;
        let places = PoolSlots::of_pool(engine.slots());
        let loader = loader(&engine, &data, config.purpose, metrics)?.with_slots(places.clone());
        let mut residency = Residency::of(&facts, config.unload_after);
        if let Some(wanted) = config.components_loaded {
            residency.loaded_max = wanted.min(residency.loaded_max);
        }
        let components = Components::open(
            loader,
            data.artifacts(),
            *data.host_key(),
            residency,
            metrics.clone(),
        )
        .map_err(HostError::Artifacts)?;
        components.set_bytes_max(config.artifact_bytes);
        shutdown
            .servers
            .spawn(components.clone().run(shutdown.end.clone()));
        let mesh = config
            .lattice
            .map(|settings| Ok::<_, HostError>(Mesh::new(settings, data.host_name()?, started)))
            .transpose()?;
        let (copy, embedded) = match &mesh {
            Some(mesh) if mesh.settings.controller => {
                (None, Some(stored_records::for_controller(&data).await?))
            }
            Some(_) => (Some(stored_records::for_plain_host(&data).await), None),
            None => (None, Some(Store::open(&data.control(), data.host_id())?)),
        };
        let embedded = embedded.map(Arc::new);
        if let Some(store) = &embedded {
            let metrics = metrics.clone();
            store.on_sync(move |time| metrics.synced(time));
        }
        let (control, own): (Arc<dyn ControlStore>, _) = match (&copy, &embedded) {
            (Some(copy), _) => (Arc::new(copy.clone()), OwnRecords::Copy(copy.clone())),
            (None, Some(embedded)) => (embedded.clone(), OwnRecords::Store(Store::clone(embedded))),
            (None, None) => unreachable!("one of the two was made above"),
        };
        if let Some(mesh) = &mesh {
            mesh.set_records(own);
            components.set_fetch(Arc::new(FetchFromHosts(mesh.clone())));
        }
        let (root_key, files) = (config.root_key, config.secret_files);
        let vault = Arc::new(Vault::open(root_key, files, &data, mesh.is_none())?);
        let state = Arc::new(ArcSwap::<State>::default());
        let kept = ReusableSlots::of_pool(engine.slots()).restoring(config.restore && facts.pagemap_scan);
        let busy = BusyThreads::start(cores(), shutdown.end.clone()).map_err(HostError::Threads)?;
        let tasks = GuestTasks {
            tracker: shutdown.tasks.clone(),
            shared: tokio::runtime::Handle::current(),
            busy: busy.clone(),
            abort: shutdown.abort.clone(),
        };
        let invoker = Invoker {
            state: state.clone(),
            tasks: tasks.clone(),
            limits: config.ingress.clone(),
            tracer: telemetry.tracer(),
            slots: places.clone(),
        };
        let triggers = Arc::new(triggers::Context {
            state: state.clone(),
            tasks: tasks.clone(),
            tracer: telemetry.tracer(),
            drain: shutdown.drain.clone(),
            host: mesh.as_ref().map(|mesh| mesh.name.clone()),
            closed: Notify::new(),
        });
        let commands = match &mesh {
            Some(mesh) => Some(ProviderProcesses::new(
                mesh.name.clone(),
                mesh.settings.clone(),
                std::env::current_exe().map_err(HostError::Executable)?,
                config.commands,
                vault.clone(),
            )),
            None => None,
        };
        let (reconciler, progress) = Reconciler::new(Parts {
            http: weft_http::HttpClient::with(weft_http::Settings {
                proxies: if config.proxy_guests {
                    Proxies::from_env()
                } else {
                    Proxies::default()
                },
                ..Default::default()
            }),
            control: control.clone(),
            components: components.clone(),
            metrics: metrics.clone(),
            pool_slots: places.clone(),
            reusable_slots: kept.clone(),
            provider_folder: data.providers(),
            state: state.clone(),
            triggers,
            commands: commands.clone(),
            mesh: mesh.clone(),
            invoker: invoker.clone(),
            vault: vault.clone(),
        });
        let reconciling = CancellationToken::new();
        let (replacements, to_replace) = mpsc::channel(1);
        let backups = Backups::start(
            data.host_id(),
            data.providers(),
            progress.clone(),
            mesh.clone(),
            replacements,
            &shutdown,
        );
        let reconciler = reconciler.run(to_replace, reconciling.clone());
        shutdown
            .servers
            .spawn(panics::essential("the reconciler", reconciler));
        shutdown
            .servers
            .spawn(idle::sweep(state.clone(), shutdown.end.clone()));
        let deployer = Deployer::new(
            control.clone(),
            components,
            metrics.clone(),
            progress.clone(),
            mesh.clone(),
            invoker.clone(),
            Databases {
                vault: vault.clone(),
                provider_folder: data.providers(),
            },
        );
        let leader = Leader {
            host: data.host_id().to_owned(),
            deployer: deployer.clone(),
            progress: progress.clone(),
            mesh: mesh.clone(),
            invoker: invoker.clone(),
            runs: Arc::default(),
            backups: backups.clone(),
        };
        let utilization = Utilization::default();
        let measure = utilization.clone().measure(places.clone(), cores());
        shutdown
            .servers
            .spawn(shutdown.end.clone().run_until_cancelled_owned(measure));
        let migrator = Migrator {
            control: control.clone(),
            progress: progress.clone(),
            mesh: mesh.clone(),
            migrations: Arc::<Migrations>::default(),
            deployer: deployer.clone(),
            backups: backups.clone(),
        };
        if embedded.is_some() {
            let moving = migrator.clone().run(shutdown.end.clone());
            shutdown.servers.spawn(panics::essential("the migrator", moving));
        }

        let workers = Workers::start(cores(), &shutdown.end).map_err(HostError::Threads)?;
        let upkeep = MemoryReclaimer {
            components: deployer.components().clone(),
            runtimes: workers.runtimes().chain([busy.runtime.clone()]).collect(),
            guests: guests::GuestMemoryMonitor::start(),
        };
        shutdown
            .servers
            .spawn(upkeep.run(shutdown.servers.clone(), shutdown.end.clone()));
        let active = Arc::new(AtomicU64::new(0));
        let handler = Arc::new(Handler {
            state: state.clone(),
            limits: config.ingress.clone(),
            previews: config.preview_from.clone(),
            tasks,
            tracer: telemetry.tracer(),
            metrics: metrics.clone(),
            active: active.clone(),
        });
        let ingress = Ingress::new(
            handler.clone(),
            TrustedProxies::new(config.trusted_proxies.clone()),
            workers.clone(),
            shutdown.tasks.clone(),
            shutdown.drain.clone(),
            shutdown.abort.clone(),
        );

        let status = Arc::new(HostStatus {
            host_id: data.host_id().to_owned(),
            started,
            http: address_of(&http),
            https: https.as_ref().map(address_of),
            monitor: address_of(&monitor),
            admin_tcp: admin_tcp.as_ref().map(address_of),
            admin_socket: data.admin_socket(),
            state,
            pool_slots: places.clone(),
            deployer: deployer.clone(),
            leader,
            utilization: utilization.clone(),
            capacity_target: config.capacity_target,
            migrator,
            backups,
            ingress: ingress.clone(),
            leaving: shutdown.leaving.clone(),
            is_serving: Arc::default(),
            mesh: mesh.clone(),
            vault,
            tracer: telemetry.tracer(),
            monitoring: Monitoring::new(metrics.clone(), &data),
        });
        observe(metrics, &status, facts, active, kept, progress.clone());
        metrics.observe_app_slots(move || places.report());
        let shared = tokio::runtime::Handle::current();
        metrics.observe_tasks(move || (workers.alive_tasks() + shared.metrics().num_alive_tasks()) as u64);
        if let Some(listener) = https {
            let certificates = Certificates::load(config.tls.clone(), Some(metrics.clone()))?;
            let acceptor = certificates.acceptor().map_err(HostError::TlsSetup)?;
            status
                .monitoring
                .certificates
                .get_or_init(|| certificates.clone());
            observe_certificates(metrics, certificates.clone());
            shutdown.tasks.spawn(certificates.watch(shutdown.drain.clone()));
            ingress.serve(listener, Some(acceptor));
        }
        admin::serve_monitor(monitor, telemetry.scraper(), status.clone(), &shutdown);
        let api = admin::serve_admin(&data, admin_tcp, status.clone(), logs, &shutdown)?;
        if let Some(mesh) = &mesh {
            let links = JoinContext {
                service: Arc::new(HostService {
                    state: status.state.clone(),
                    invoker,
                    tasks: handler.tasks.clone(),
                    limits: config.ingress.clone(),
                    drain: shutdown.drain.clone(),
                    components: status.deployer.components().clone(),
                    control: control.clone(),
                    mesh: mesh.clone(),
                    address: OnceLock::new(),
                    api: OnceLock::from(api),
                }),
                progress: progress.clone(),
                components: status.deployer.components().clone(),
                provider_folder: data.providers(),
                utilization,
                http: format!("http://{}", status.http),
                metrics: metrics.clone(),
            };
            join(mesh, &links, copy.as_ref(), &*control).await?;
            let controller = mesh.clone().run_controller(shutdown.end.clone());
            shutdown.servers.spawn(panics::essential(
                "the exchange with other controllers",
                controller,
            ));
            let (part, end) = (mesh.clone(), shutdown.end.clone());
            let part = part.run(links, end.clone());
            shutdown.servers.spawn(panics::essential("the mesh", part));
            if let Some(copy) = copy {
                let has_copy = copy.position().index > Index(0);
                let (caught_up, catching_up) = watch::channel(None);
                let following = FollowedReplica {
                    copy,
                    path: data.records(),
                    caught_up,
                };
                let follow = mesh::follow(mesh.clone(), following, end.clone());
                shutdown
                    .servers
                    .spawn(panics::essential("the copy of the records", follow));
                let is_serving = status.is_serving.clone();
                let caught_up = serve_once_caught_up(catching_up, progress.clone(), is_serving, has_copy);
                let (told, served) = oneshot::channel();
                let mesh = mesh.clone();
                shutdown.servers.spawn(async move {
                    // Other hosts serve the actors that do not run here yet.
                    let ready = async {
                        mesh.wait_for_hosts().await;
                        caught_up.await;
                    };
                    let _ = end.run_until_cancelled(ready).await;
                    // This fails if the start no longer waits.
                    let _ = told.send(());
                });
                let _ = tokio::time::timeout(CATCH_UP_MAX, served).await;
            }
        }
        if let Some(commands) = commands.clone() {
            metrics.observe_processes(move || commands.reports());
        }
        let monitoring = status.clone().run_monitoring();
        shutdown
            .servers
            .spawn(shutdown.end.clone().run_until_cancelled_owned(monitoring));
        let this = Self {
            status,
            shutdown,
            reconciling,
            commands,
            control: embedded,
            mesh,
            shutdown_delay: config.shutdown_delay,
            drain_timeout: config.drain_timeout,
            data,
        };
        if let (Some(control), Some(_)) = (&this.control, &this.mesh)
            && control.status().borrow().is_member()
        {
            // It may have missed that another host has the data of a provider.
            let mut progress = progress.clone();
            let caught_up = async {
                control.sync().await.ok();
                let index = control.index();
                progress
                    .wait_for(|progress| progress.reconciled >= index)
                    .await
                    .is_ok()
            };
            let _ = tokio::time::timeout(CATCH_UP_MAX, caught_up).await;
        }
        if let Err(error) = this
            .deploy_all(config.deployments, config.purpose, progress)
            .await
        {
            this.drain().await;
            return Err(error);
        }
        ingress.serve(http, None);
        if let Some(control) = &this.control {
            let duties = this.status.leader.clone().run(this.shutdown.drain.clone());
            this.shutdown
                .servers
                .spawn(panics::essential("the duties of the leader", duties));
            let (mut status, is_serving) = (control.status(), this.status.is_serving.clone());
            let joined = async move {
                // A new controller has no records before it has joined the others.
                if status.wait_for(weft_control::Status::is_member).await.is_ok() {
                    is_serving.store(true, Ordering::Relaxed);
                }
            };
            let mut joined = Box::pin(joined);
            if tokio::time::timeout(CATCH_UP_MAX, &mut joined).await.is_err() {
                let end = this.shutdown.end.clone();
                this.shutdown.servers.spawn(async move {
                    let _ = end.run_until_cancelled(joined).await;
                });
            }
        }

        for advice in &engine.report().advice {
            tracing::info!("{advice}");
        }
        Ok(this)
    }

    /// Deploys the apps from the command line, and waits until all apps are served.
    async fn deploy_all(
        &self,
        deployments: Vec<Deployment>,
        purpose: Purpose,
        mut progress: watch::Receiver<Progress>,
    ) -> Result<(), HostError> {
        let deployer = &self.status.deployer;
        if self.control.is_none() {
            // Only the controller deploys apps.
            return Ok(());
        }
        deployer.retire(&deployments).await?;
        for Deployment {
            mut manifest,
            files,
            migrations,
            by,
        } in deployments
        {
            if by == BY_COMPONENT
                && let Some(holder) = deployer.route_holder(&manifest).await?
            {
                deploy::below_name(&mut manifest);
                let name = manifest.app.value.app();
                tracing::warn!(
                    "{name} is served at /{name}, as {holder} has its route: delete that app with `weft delete app \
                     {holder}`, or use another data folder with --data"
                );
            }
            let app = &manifest.app.value;
            let deployed = deployer.deploy(&manifest, files, migrations, by).await?;
            for line in &deployed.summary {
                tracing::info!(app = app.as_str(), "{line}");
            }
            for warning in &deployed.warnings {
                tracing::warn!(app = app.as_str(), "{warning}");
            }
            // Conditions of other apps are already reported, and don't prevent this one from being served.
            let own = deployed
                .conditions
                .iter()
                .filter(|condition| condition.app.as_ref() == Some(app));
            let own: Vec<_> = own.map(ToString::to_string).collect();
            if !own.is_empty() {
                return Err(HostError::NotServed(own));
            }
        }
        // The sender lives as long as the reconciler, which ends later than this function.
        if let Ok(progress) = progress.wait_for(|progress| progress.rounds > 0).await
            && progress.desired.apps.is_empty()
            && purpose == Purpose::Service
        {
            tracing::warn!("nothing is deployed: name a manifest or a component, or `weft deploy` one");
        }
        Ok(())
    }

    /// Waits until this host has to stop at once, because an earlier process has its identity.
    pub async fn duplicate_found(&self) -> mesh::DuplicateHost {
        match &self.mesh {
            Some(mesh) => mesh.duplicate_found().await,
            None => std::future::pending().await,
        }
    }

    /// The host's identity, addresses and shared state.
    pub fn status(&self) -> &HostStatus {
        &self.status
    }

    /// Stops in stages: report "not ready", and continue to serve for as long as load balancers need; accept no new
    /// connections; let running requests finish within the drain timeout; terminate the rest; release the data folder.
    /// Returns `true` if nothing had to be terminated.
    ///
    /// Dropping the future skips the waits.
    pub async fn drain(self) -> bool {
        let Self {
            status,
            shutdown,
            reconciling,
            commands,
            control,
            mesh,
            shutdown_delay,
            drain_timeout,
            data,
        } = self;
        shutdown.leaving.cancel();
        tokio::time::sleep(shutdown_delay).await;
        // A host that drains refuses changes, so another controller has to lead by then.
        if let Some(control) = &control {
            control.hand_over().await;
        }
        shutdown.drain.cancel();
        shutdown.tasks.close();
        let others = async {
            match &mesh {
                Some(mesh) => mesh.drain(drain_timeout).await,
                None => true,
            }
        };
        // Other hosts must stop calling this one first, or their last calls would not be waited for.
        let finished = others.await;
        let finished = tokio::time::timeout(drain_timeout, shutdown.tasks.wait())
            .await
            .is_ok()
            && finished;
        if !finished {
            tracing::warn!(
                tasks = shutdown.tasks.len(),
                connections = status.ingress.connections(),
                "drain timeout: terminating the remaining tasks"
            );
            shutdown.abort.cancel();
            let _ = tokio::time::timeout(ABORT_MAX, shutdown.tasks.wait()).await;
        }
        if let Some(control) = &control {
            control.hand_over().await;
        }
        // No invocation runs any more, so the reconciler can close the providers. After that, nothing writes to the
        // control store.
        reconciling.cancel();
        if let Some(commands) = commands {
            commands.stop().await;
        }
        shutdown.end.cancel();
        shutdown.servers.close();
        let _ = tokio::time::timeout(ABORT_MAX, shutdown.servers.wait()).await;
        if let Some(control) = control {
            control.close().await;
        }
        let _ = std::fs::remove_file(data.admin_socket());
        drop(data);
        finished
    }
}

/// Marks this host as serving once it has applied the changes that it missed while it was stopped. A host that already
/// has a copy serves from that if the controller does not answer.
async fn serve_once_caught_up(
    mut caught_up: watch::Receiver<Option<Index>>,
    mut progress: watch::Receiver<Progress>,
    is_serving: Arc<AtomicBool>,
    has_copy: bool,
) {
    let known = async {
        caught_up
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|index| *index)
    };
    let index = match has_copy {
        true => tokio::time::timeout(CATCH_UP_MAX, known).await.ok().flatten(),
        false => known.await,
    };
    // Both senders live as long as the host.
    // Not `applied`: a migration's step that fails here must not keep the host from serving everything else.
    let reconciled =
        progress.wait_for(|progress| progress.rounds > 0 && progress.reconciled >= index.unwrap_or_default());
    if reconciled.await.is_ok() {
        is_serving.store(true, Ordering::Relaxed);
    }
}

/// Joins the lattice. If that fails, a host that already has records serves them and joins later; for a new host it is
/// an error.
async fn join(
    mesh: &Arc<Mesh>,
    links: &JoinContext,
    copy: Option<&Replica>,
    control: &dyn ControlStore,
) -> Result<(), HostError> {
    let is_new = match copy {
        Some(copy) => copy.position().store.is_empty(),
        None => !control
            .range("", None, 1)
            .await
            .is_ok_and(|(entries, _)| !entries.is_empty()),
    };
    match mesh.join(links).await {
        Err(error) if is_new || matches!(error, JoinError::Duplicate(_)) => Err(error.into()),
        Err(error) => {
            tracing::error!(
                error = weft_capabilities::error_chain(&error),
                "failed to join the lattice: retrying"
            );
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

async fn listen(
    what: &'static str,
    address: SocketAddr,
    flag: &'static str,
) -> Result<TcpListener, HostError> {
    TcpListener::bind(address)
        .await
        .map_err(|source| HostError::Listen {
            what,
            address,
            flag,
            source,
        })
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

fn address_of(listener: &TcpListener) -> SocketAddr {
    listener
        .local_addr()
        .unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], 0)))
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
        Purpose::Development => cache.bounded(DEVELOPMENT_CODE_BYTES_MAX),
        Purpose::Service | Purpose::Test => cache.sharing(SharedCode::of_user()),
    };
    let linker = bindings::linker(engine).map_err(HostError::Link)?;
    Ok(Loader::new(engine.clone(), linker, cache, metrics.clone()))
}
