//! The stages of a start that open the records, and start the parts that change and apply them.

use std::sync::Arc;

use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use weft_control::Store;
use weft_control_plane::command::ProviderProcesses;
use weft_control_plane::config::Purpose;
use weft_control_plane::deploy::Clients;
use weft_control_plane::deploy::Deployer;
use weft_control_plane::leader::Leader;
use weft_control_plane::progress::{NewestBackups, Progress};
use weft_control_plane::reconcile::{Parts, Reconciler, StoreChecks};
use weft_control_plane::secret::Vault;
use weft_control_plane::view::{Confirmer, LatticeView, Participation};
use weft_folder::provenance::FolderProvenance;
use weft_folder::stored_records;
use weft_http::{HttpClient, Proxies};
use weft_ingress::triggers;
use weft_lattice::control::{ControlStore, Index, Replica};
use weft_mesh::lattice_identity::LatticeIdentity;
use weft_mesh::{CurrentRecords, OwnRecords, follow_while_behind};
use weft_operations::backup::Backups;
use weft_operations::moves::{Mover, TrackedWriteCopier};
use weft_operations::recording::Recordings;
use weft_operations::recording::replay::Replayer;

use super::guests::Guests;
use super::{HostError, Setup};

/// The records of this host.
pub(super) enum Records {
    /// The control store of a controller or of a host without a lattice, and the copy that may stand in for it.
    Store(Arc<Store>, watch::Sender<Option<Replica>>),
    /// The copy that other hosts of a lattice have.
    Copy(Replica),
}

impl Records {
    pub(super) async fn open(setup: &Setup<'_>) -> Result<Self, HostError> {
        let data = setup.data;
        let store = match &setup.mesh {
            Some(mesh) if !mesh.settings.controller => {
                let copy = stored_records::for_plain_host(data).await;
                mesh.records().set(OwnRecords::Copy(copy.clone()));
                return Ok(Self::Copy(copy));
            }
            Some(mesh) => {
                let store = stored_records::for_controller(data).await?;
                if mesh.settings.is_joined() {
                    store.limit_voters(weft_machine::roster::QUORUM_SIZE);
                }
                mesh.records().set(OwnRecords::Store(store.clone()));
                store
            }
            None => Store::open(&data.control(), data.host_id())?,
        };
        let metrics = setup.metrics().clone();
        store.on_sync(move |time| metrics.synced(time));
        Ok(Self::Store(Arc::new(store), watch::Sender::default()))
    }

    pub(super) fn control(&self) -> Arc<dyn ControlStore> {
        match self {
            Self::Store(store, stand_in) => Arc::new(CurrentRecords {
                store: store.clone(),
                stand_in: stand_in.subscribe(),
            }),
            Self::Copy(copy) => Arc::new(copy.clone()),
        }
    }

    fn index(&self) -> Index {
        match self {
            Self::Store(store, _) => store.index(),
            Self::Copy(copy) => copy.position().index,
        }
    }

    pub(super) fn store(&self) -> Option<&Arc<Store>> {
        match self {
            Self::Store(store, _) => Some(store),
            Self::Copy(_) => None,
        }
    }
}

/// The parts that change the records and apply them.
pub(super) struct ControlPlane {
    pub(super) recordings: Arc<Recordings>,
    pub(super) vault: Arc<Vault>,
    pub(super) commands: Option<Arc<ProviderProcesses>>,
    pub(super) progress: watch::Receiver<Progress>,
    pub(super) provenance: FolderProvenance,
    /// Cancelled to end the reconciler.
    pub(super) reconciling: CancellationToken,
    pub(super) deployer: Deployer,
    pub(super) backups: Backups,
    pub(super) mover: Mover,
    /// Its duties begin when the host serves.
    pub(super) leader: Leader,
}

impl ControlPlane {
    pub(super) fn start(setup: &Setup<'_>, guests: &Guests, records: &Records) -> Result<Self, HostError> {
        let Setup {
            config,
            data,
            mesh,
            shutdown,
            ..
        } = setup;

        let vault = open_vault(setup)?;
        let commands = provider_processes(setup, &vault)?;
        let replayer = Replayer::new(
            guests.components.clone(),
            guests.invoker.tasks.clone(),
            guests.invoker.slots.clone(),
        );
        let recordings = Recordings::new(data, vault.clone(), replayer);

        let (reports, progress) = watch::channel(Progress::default());
        let provenance = match config.purpose {
            Purpose::Service => FolderProvenance::read(data.path(), records.index().0 > 0),
            _ => FolderProvenance::default(),
        };
        let lattice = LatticeIdentity {
            provenance: provenance.clone(),
            control: records.control(),
            mesh: mesh.clone(),
            progress: progress.clone(),
            purpose: config.purpose,
        };
        shutdown.spawn_until_end(lattice.clone().settle());

        let stores = start_store_checks(setup, records)?;
        let newest_backups = stores.newest_backups.clone();
        let reconciler = reconciler(
            setup,
            guests,
            (&lattice, reports),
            stores,
            &vault,
            commands.clone(),
            recordings.clone(),
        );
        shutdown.spawn_until_end(recordings.clone().run(mesh.clone(), progress.clone()));

        let (replacements, to_replace) = mpsc::channel(1);
        let backups = Backups::start(
            data.host_id(),
            data.providers(),
            lattice.clone(),
            newest_backups,
            replacements,
            shutdown,
        );
        let reconciling = CancellationToken::new();
        shutdown.spawn_essential("the reconciler", reconciler.run(to_replace, reconciling.clone()));

        let view = mesh.clone().map(|mesh| mesh as Arc<dyn LatticeView>);
        let deployer = deployer(setup, guests, &lattice, &vault);
        let leader = Leader {
            host: data.host_id().to_owned(),
            deployer: deployer.clone(),
            progress: progress.clone(),
            mesh: view,
            invoker: guests.invoker.clone(),
            runs: Arc::default(),
            lattice: Arc::new(lattice),
        };

        let mover = Mover {
            control: records.control(),
            progress: progress.clone(),
            mesh: leader.mesh.clone(),
            reports: Arc::default(),
            deployer: deployer.clone(),
            backups: backups.clone(),
        };
        if records.store().is_some() {
            shutdown.spawn_essential("the mover", mover.clone().run(shutdown.end.clone()));
        }

        Ok(Self {
            vault,
            recordings,
            commands,
            progress,
            provenance,
            reconciling,
            deployer,
            backups,
            mover,
            leader,
        })
    }
}

fn open_vault(setup: &Setup<'_>) -> Result<Arc<Vault>, HostError> {
    let Setup {
        config, data, mesh, ..
    } = setup;
    let vault = Vault::open(
        config.root_key.clone(),
        config.secret_files.clone(),
        data,
        mesh.is_none(),
    )?;
    Ok(Arc::new(vault))
}

fn deployer(setup: &Setup<'_>, guests: &Guests, lattice: &LatticeIdentity, vault: &Arc<Vault>) -> Deployer {
    Deployer::new(
        lattice.control.clone(),
        guests.components.clone(),
        setup.metrics().clone(),
        lattice.progress.clone(),
        setup.mesh.clone().map(|mesh| mesh as _),
        guests.invoker.clone(),
        Clients {
            http: http_client(setup),
            vault: vault.clone(),
            provider_folder: setup.data.providers(),
        },
    )
    .for_purpose(setup.config.purpose)
    .allowing_jwks_without_tls(setup.config.allows_jwks_without_tls)
}

/// The parts by which the reconciler decides which embedded stores it serves.
struct StoreParts {
    checks: Option<StoreChecks>,
    stand_in: watch::Receiver<Option<Replica>>,
    newest_backups: NewestBackups,
}

/// Starts the tasks that keep a home's knowledge of its stores current.
fn start_store_checks(setup: &Setup<'_>, records: &Records) -> Result<StoreParts, HostError> {
    let is_service = setup.config.purpose == Purpose::Service;
    let mut stand_in = watch::channel(None).1;
    let mut confirmer = None;
    if let Some(mesh) = setup.mesh.as_ref().filter(|_| is_service) {
        let started = Confirmer::new(setup.data.path()).map_err(HostError::PauseWatch)?;
        setup
            .shutdown
            .spawn_until_end(weft_mesh::keep_confirmed(started.clone(), mesh.clone()));
        confirmer = Some(started);
        if let Records::Store(store, copies) = records {
            stand_in = copies.subscribe();
            let following = follow_while_behind(
                mesh.clone(),
                Store::clone(store),
                setup.data.records(),
                copies.clone(),
            );
            setup.shutdown.spawn_until_end(following);
        }
    }
    let host = setup.data.host_id().to_owned();
    Ok(StoreParts {
        checks: is_service.then_some(StoreChecks { host, confirmer }),
        stand_in,
        newest_backups: NewestBackups::default(),
    })
}

/// External providers need a lattice, over which they are called.
fn provider_processes(
    setup: &Setup<'_>,
    vault: &Arc<Vault>,
) -> Result<Option<Arc<ProviderProcesses>>, HostError> {
    let Some(mesh) = &setup.mesh else {
        return Ok(None);
    };
    Ok(Some(ProviderProcesses::new(
        &(mesh.clone() as Arc<dyn Participation>),
        mesh.settings.clone(),
        setup.config.purpose,
        std::env::current_exe().map_err(HostError::Executable)?,
        setup.config.commands.clone(),
        vault.clone(),
    )))
}

/// A client for requests on behalf of apps.
fn http_client(setup: &Setup<'_>) -> HttpClient {
    let proxies = if setup.config.proxy_guests {
        Proxies::from_env()
    } else {
        Proxies::default()
    };
    HttpClient::with(weft_http::Settings {
        proxies,
        ..Default::default()
    })
}

fn reconciler(
    setup: &Setup<'_>,
    guests: &Guests,
    (lattice, progress): (&LatticeIdentity, watch::Sender<Progress>),
    stores: StoreParts,
    vault: &Arc<Vault>,
    commands: Option<Arc<ProviderProcesses>>,
    recordings: Arc<Recordings>,
) -> Reconciler {
    let invoker = &guests.invoker;

    Reconciler::new(Parts {
        copier: Arc::new(TrackedWriteCopier),
        recordings,
        http: http_client(setup),
        control: lattice.control.clone(),
        progress,
        stand_in: stores.stand_in,
        checks: stores.checks,
        newest_backups: stores.newest_backups,
        components: guests.components.clone(),
        metrics: setup.metrics().clone(),
        provider_folder: setup.data.providers(),
        triggers: Arc::new(triggers::Context {
            state: invoker.state.clone(),
            tasks: invoker.tasks.clone(),
            tracer: setup.telemetry.tracer(),
            drain: setup.shutdown.drain.clone(),
            host: setup.mesh.as_ref().map(|mesh| mesh.name.clone()),
            closed: Notify::new(),
            lattice: Arc::new(lattice.clone()),
        }),
        commands,
        mesh: setup.mesh.clone().map(|mesh| mesh as _),
        invoker: invoker.clone(),
        vault: vault.clone(),
    })
}
