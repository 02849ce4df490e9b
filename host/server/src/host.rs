//! Assembles a host from all parts, and stops them in order.
//!
//! This is the only module that knows all others. [`Host::start`] lists the stages of a start, which have their own files,
//! and [`Host::drain`] lists the stages of a stop.

mod control;
mod error;
mod guests;
mod lattice;
mod listeners;
mod metrics;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{OptionFuture, join4};
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use weft_compose::{ActorName, AppName};
use weft_control::Store;
use weft_control_plane::condition::ConditionKind;
use weft_control_plane::config::{Config, Deployment, Purpose};
use weft_control_plane::deploy::{self, BY_COMPONENT, DeployError};
use weft_control_plane::progress::Progress;
use weft_engine::utilization::Utilization;
use weft_folder::DataDir;
use weft_https::AutomaticHttps;
use weft_ingress::shutdown::Shutdown;
use weft_machine::Machine;
use weft_mesh::{FetchFromHosts, Mesh};
use weft_observability::trace::step::fail;
use weft_observability::{HostMetrics, Telemetry, step};
use weft_providers::health::HealthState;
use weft_runtime::error::CallError;

use self::control::{ControlPlane, Records};
pub use self::error::HostError;
use self::guests::Guests;
pub use self::guests::replayer;
use self::lattice::{CATCH_UP_MAX, Joining};
use self::listeners::{ClientListeners, OperatorListeners, address_of};
use crate::admin::{self, Services};
use crate::lattice_backup::LatticeBackups;
use crate::logs::LogBuffer;
use crate::monitoring::Monitoring;
use crate::status::HostStatus;

/// How long tasks may take to end after they were told to.
const ABORT_MAX: Duration = Duration::from_secs(2);

/// The part of the drain timeout that is left for running requests, even if no other host has taken the actors yet.
const LAST_REQUESTS_TIME: Duration = Duration::from_secs(5);

/// A running host.
pub struct Host {
    status: Arc<HostStatus>,
    services: Arc<Services>,
    shutdown: Shutdown,
    /// Cancelled to end the reconciler.
    reconciling: CancellationToken,
    /// `None` on a host that has a copy of the records.
    control: Option<Arc<Store>>,
    shutdown_delay: Duration,
    drain_timeout: Duration,
    // The last field, so that the lock is held until everything else is dropped.
    data: DataDir,
}

/// The settings and handles that every stage of a start needs.
struct Setup<'a> {
    config: &'a Config,
    data: &'a DataDir,
    telemetry: &'a Telemetry,
    shutdown: &'a Shutdown,
    started: Instant,
    /// `None` for a host without a lattice.
    mesh: Option<Arc<Mesh>>,
    machine: Option<Arc<Machine>>,
}

impl Setup<'_> {
    fn metrics(&self) -> &HostMetrics {
        self.telemetry.metrics()
    }
}

impl Host {
    /// Starts all parts that `config` names, and returns once requests are served.
    ///
    /// # Errors
    /// If a part can't be started, or an app from the command line can't be served.
    pub async fn start(
        config: Config,
        data: DataDir,
        telemetry: &Telemetry,
        logs: LogBuffer,
        machine: Option<Arc<Machine>>,
    ) -> Result<Self, HostError> {
        let started = Instant::now();
        let shutdown = Shutdown::default();
        let mesh = match &config.lattice {
            Some(settings) => Some(Mesh::new(settings.clone(), data.host_name()?, started)),
            None => None,
        };
        let setup = Setup {
            config: &config,
            data: &data,
            telemetry,
            shutdown: &shutdown,
            started,
            mesh,
            machine,
        };

        // Bind the ports first, so that a port conflict is reported immediately.
        let clients = ClientListeners::bind(&setup).await?;
        let operators = OperatorListeners::bind(&setup).await?;

        let guests = Guests::start(&setup)?;
        let records = Records::open(&setup).await?;
        if let Some(mesh) = &setup.mesh {
            guests
                .components
                .set_fetch(Arc::new(FetchFromHosts(mesh.clone())));
        }

        let plane = ControlPlane::start(&setup, &guests, &records)?;
        let status = start_status(&setup, &guests, &clients, &operators)?;
        let services = start_services(&setup, &guests, &plane, &status, &clients);

        admin::serve_monitor(operators.monitor, telemetry.scraper(), status.clone(), &shutdown);
        let api = admin::serve_admin(
            &data,
            operators.admin.map(|listener| (listener, operators.admin_tls)),
            status.clone(),
            services.clone(),
            logs,
            &shutdown,
        )?;

        if let Some(mesh) = &setup.mesh {
            let joining = Joining {
                setup: &setup,
                mesh,
                status: &status,
                records: &records,
                progress: &plane.progress,
                certificates: clients.rules.certificates(),
                provenance: &plane.provenance,
            };
            joining.run(&guests, api).await?;
        }

        let monitoring = services.monitoring.clone();
        shutdown.spawn_until_end(monitoring.run());

        let host = Self {
            status,
            services,
            shutdown,
            reconciling: plane.reconciling,
            control: records.store().cloned(),
            shutdown_delay: config.shutdown_delay,
            drain_timeout: config.drain_timeout,
            data,
        };
        if let Err(error) = host
            .deploy_all(config.deployments, config.purpose, plane.progress.clone())
            .await
        {
            host.drain().await;
            return Err(error);
        }

        host.services.https.refresh();
        clients.serve(&host.status.ingress, &host.shutdown);

        // No other host could take the calls of schedules, or of a client that waits for the start.
        if host.status.mesh.is_none() {
            drop(
                plane
                    .progress
                    .clone()
                    .wait_for(|progress| progress.has_started)
                    .await,
            );
        }

        host.serve_as_controller().await;
        if config.purpose == Purpose::Service {
            host.services.monitoring.runs.begin();
        }

        let lacks_certificates = config.tls.is_empty() && plane.progress.borrow().desired.https.is_none();
        if config.https.is_some() && lacks_certificates {
            tracing::info!("HTTPS has no certificate yet: run `weft https enable`, or add --tls CERT:KEY");
        }
        for advice in &host.status.engine().report().advice {
            tracing::info!("{advice}");
        }
        Ok(host)
    }

    /// On a host with the control store, starts the duties of the leader, and reports the host as ready once it is a member.
    async fn serve_as_controller(&self) {
        let Some(control) = &self.control else {
            return;
        };
        let services = self.services.clone();
        let stop = self.shutdown.drain.clone();
        let duties = async move {
            let backups = services.backups.follow_schedules(&services.leader);
            let of_lattice = OptionFuture::from(services.lattice_backups.as_ref().map(LatticeBackups::run));
            stop.run_until_cancelled(join4(
                services.leader.run(),
                backups,
                of_lattice,
                services.https.lead(),
            ))
            .await;
        };
        self.shutdown
            .spawn_essential("the task that performs the leader's duties", duties);
        let mut status = control.status();
        let is_serving = self.status.is_serving.clone();
        let deployer = self.services.deployer.clone();
        let mut joined = Box::pin(async move {
            // A new controller has no records before it has joined the others.
            if status.wait_for(weft_control::Status::is_member).await.is_ok() {
                deployer.wait_until_serving().await;
                is_serving.store(true, Ordering::Relaxed);
            }
        });
        if timeout(CATCH_UP_MAX, &mut joined).await.is_err() {
            self.shutdown.spawn_until_end(joined);
        }
    }

    /// Deploys the apps from the command line, and waits until all apps are served.
    async fn deploy_all(
        &self,
        deployments: Vec<Deployment>,
        purpose: Purpose,
        mut progress: watch::Receiver<Progress>,
    ) -> Result<(), HostError> {
        let deployer = &self.services.deployer;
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
                deploy::route_under_name(&mut manifest);
                let name = manifest.app.value.app();
                tracing::warn!(
                    "{name} is served at /{name}, because the app {holder} already uses the same route: delete that \
                     app with `weft delete app {holder}`, or use another data folder with --data"
                );
            }

            let app = &manifest.app.value;
            let deployed = deployer.deploy(&manifest, files, migrations, by).await;
            // The host must keep running for the other apps, and for the commands that bring the store back.
            let is_withheld = progress.borrow().withheld.has_store_of(app);
            let deployed = match deployed {
                // Exiting would turn a reboot into an outage.
                Err(
                    ref error @ (DeployError::Abandoned { .. }
                    | DeployError::LeavesData(_)
                    | DeployError::Faults(_)
                    | DeployError::Refused(_)),
                ) if !is_withheld && deployer.report_refused_manifest(app, error).await? => {
                    continue;
                }
                Err(error) if is_withheld => {
                    let error = weft_capabilities::error_chain(&error);
                    tracing::error!(
                        app = app.as_str(),
                        error,
                        "the manifest was not deployed: deploy it again when \
                        `weft get conditions` no longer reports a store of this app"
                    );
                    continue;
                }
                deployed => deployed?,
            };

            for line in &deployed.summary {
                tracing::info!(app = app.as_str(), "{line}");
            }
            for warning in &deployed.warnings {
                tracing::warn!(app = app.as_str(), "{warning}");
            }

            let waits_for_server = has_trigger_on_unavailable_server(&progress.borrow(), app);
            // Conditions of other apps are already reported, and don't prevent this one from being served.
            let own = deployed
                .conditions
                .iter()
                .filter(|condition| condition.app.as_ref() == Some(app))
                .filter(|condition| {
                    !(waits_for_server
                        && matches!(condition.kind, ConditionKind::Subscription | ConditionKind::Watch))
                });
            let own: Vec<_> = own.map(ToString::to_string).collect();
            if !own.is_empty() && !is_withheld {
                return Err(HostError::NotServed(own));
            }
        }

        // The sender lives as long as the reconciler, which ends later than this function.
        if let Ok(progress) = progress.wait_for(|progress| progress.rounds > 0).await
            && progress.desired.apps.is_empty()
            && purpose == Purpose::Service
        {
            tracing::warn!(
                "nothing is deployed: pass a manifest or a component on the command line, or run `weft \
                deploy`"
            );
        }

        Ok(())
    }

    /// Runs an actor of this host as a command, and returns its exit code.
    ///
    /// # Errors
    /// If the call fails. The error has been logged.
    pub async fn run_command(&self, actor: &ActorName) -> Result<i32, CallError> {
        self.services.deployer.invoker.run_command(actor).await
    }

    /// Waits until this host has to stop at once, because an earlier process has its identity.
    pub async fn duplicate_found(&self) -> weft_mesh::DuplicateHost {
        match &self.status.mesh {
            Some(mesh) => mesh.identity().duplicate_found().await,
            None => std::future::pending().await,
        }
    }

    /// The host's identity, addresses and readiness.
    pub fn status(&self) -> &HostStatus {
        &self.status
    }

    /// Stops in stages: report "not ready", and continue to serve for as long as load balancers need, and until other
    /// hosts have taken the actors; accept no new connections;
    /// let running requests finish within the drain timeout; terminate the rest; release the data folder.
    /// Returns `true` if nothing had to be terminated.
    ///
    /// Dropping the future skips the waits.
    pub async fn drain(self) -> bool {
        let step = step!("drain");
        let finished = Box::pin(self.stop_in_stages()).instrument(step.clone()).await;
        if !finished {
            fail(&step, "work was still running when the drain timed out");
        }
        finished
    }

    async fn stop_in_stages(self) -> bool {
        let Self {
            status,
            services,
            shutdown,
            reconciling,
            control,
            shutdown_delay,
            drain_timeout,
            data,
        } = self;

        shutdown.leaving.cancel();
        if weft_ingress::panics::fatal().now_or_never().is_none() {
            services.monitoring.runs.end();
        }
        tokio::time::sleep(shutdown_delay).await;

        // All waits share one deadline, so that the timeout counts once.
        let mut rest = drain_timeout;
        if let Some(mesh) = &status.mesh {
            let began = tokio::time::Instant::now();
            let deployer = &services.deployer;
            let replaced = mesh.hand_over_actors(|| deployer.progress(), &deployer.invoker.state);
            let wait_max = drain_timeout - LAST_REQUESTS_TIME.min(drain_timeout * 2 / 3);
            if timeout(wait_max, replaced).await.is_err() {
                tracing::warn!(
                    "other hosts have not taken this host's actors in time, so their calls may fail: raise --drain-timeout, \
                    or run `weft drain` before stopping a host"
                );
            }
            rest = rest.saturating_sub(began.elapsed());
        }

        // A host that drains refuses changes, so another controller has to lead by then.
        if let Some(control) = &control {
            control.hand_over().await;
        }
        shutdown.drain.cancel();
        services.deployer.invoker.push.stop(rest);
        shutdown.tasks.close();
        let deadline = tokio::time::Instant::now() + rest;

        // Other hosts must stop calling this one first, or their last calls would not be waited for.
        let calls_finished = match &status.mesh {
            Some(mesh) => mesh.drain(deadline).await,
            None => true,
        };
        let finished = timeout_at(deadline, shutdown.tasks.wait()).await.is_ok() && calls_finished;
        if !finished {
            tracing::warn!(
                tasks = shutdown.tasks.len(),
                connections = status.ingress.connections(),
                "drain timeout: terminating the remaining tasks"
            );
            shutdown.abort.cancel();
            let _ = timeout(ABORT_MAX, shutdown.tasks.wait()).await;
        }

        if let Some(control) = &control {
            control.hand_over().await;
        }
        services.monitoring.send_samples().await;

        // No invocation runs any more, so the reconciler can close the providers. After that, nothing writes to the
        // control store.
        reconciling.cancel();
        if let Some(commands) = &services.commands {
            commands.stop().await;
        }

        shutdown.end.cancel();
        shutdown.servers.close();
        let _ = timeout(ABORT_MAX, shutdown.servers.wait()).await;
        if let Some(control) = control {
            control.close().await;
        }

        let _ = std::fs::remove_file(data.admin_socket());
        drop(data);
        finished
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Starts the ingress and the measurement of utilization, which the host's status reports.
fn start_status(
    setup: &Setup<'_>,
    guests: &Guests,
    clients: &ClientListeners,
    operators: &OperatorListeners,
) -> Result<Arc<HostStatus>, HostError> {
    let utilization = Utilization::default();
    setup
        .shutdown
        .spawn_until_end(utilization.clone().measure(guests.invoker.slots.clone(), cores()));

    let is_serving = Arc::default();
    Ok(Arc::new(HostStatus {
        host_id: setup.data.host_id().to_owned(),
        started: setup.started,
        http: address_of(&clients.http),
        https: clients.https.as_ref().map(|https| address_of(&https.listener)),
        monitor: address_of(&operators.monitor),
        admin_tcp: operators.admin.as_ref().map(address_of),
        is_admin_encrypted: operators.admin_tls.is_some(),
        admin_socket: setup.data.admin_socket(),
        utilization,
        capacity_target: setup.config.capacity_target,
        ingress: guests.start_ingress(setup, clients.rules.clone(), Arc::clone(&is_serving))?,
        leaving: setup.shutdown.leaving.clone(),
        is_serving,
        mesh: setup.mesh.clone(),
        components: guests.components.clone(),
    }))
}

/// Collects the parts that the admin API uses, and connects them to the metrics.
fn start_services(
    setup: &Setup<'_>,
    guests: &Guests,
    plane: &ControlPlane,
    status: &Arc<HostStatus>,
    clients: &ClientListeners,
) -> Arc<Services> {
    let certificates = clients.https.as_ref().map(|https| https.certificates.clone());
    let monitoring = Monitoring::new(
        status.clone(),
        plane.deployer.clone(),
        certificates
            .into_iter()
            .chain(listeners::admin_certificates(setup))
            .collect(),
        setup.telemetry,
        setup.data,
    );

    let services = Arc::new(Services {
        state: guests.invoker.state.clone(),
        pool_slots: guests.invoker.slots.clone(),
        deployer: plane.deployer.clone(),
        mover: plane.mover.clone(),
        backups: plane.backups.clone(),
        leader: plane.leader.clone(),
        vault: plane.vault.clone(),
        recordings: plane.recordings.clone(),
        tracer: setup.telemetry.tracer(),
        monitoring: Arc::new(monitoring),
        commands: plane.commands.clone(),
        machine: setup.machine.clone(),
        lattice_backups: setup
            .machine
            .clone()
            .map(|machine| LatticeBackups::new(machine, plane.leader.clone(), plane.backups.clone())),
        https: AutomaticHttps::new(plane.leader.clone(), plane.vault.clone(), clients.rules.clone()),
    });

    setup.shutdown.spawn_until_end(services.https.clone().serve());
    if let Some((machine, mesh)) = setup.machine.as_ref().zip(setup.mesh.clone()) {
        machine.attach(mesh, plane.deployer.clone());
    }
    metrics::observe(setup.metrics(), status, &services, guests);
    services
}

/// Whether a subscription or a watch of `app` uses a server that does not answer. Such a trigger starts when the server does.
fn has_trigger_on_unavailable_server(progress: &Progress, app: &AppName) -> bool {
    let triggers = progress
        .desired
        .triggers
        .values()
        .filter(|trigger| trigger.app() == *app);
    let mut guards = triggers.filter_map(|trigger| progress.guards.get(trigger.provider()?));
    guards.any(|guard| {
        matches!(
            guard.health.state(),
            HealthState::Unknown | HealthState::Down { denied: false, .. }
        )
    })
}
