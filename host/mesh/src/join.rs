//! Joins the lattice, maintains this host's membership, and leaves the lattice.
//!
//! A host opens three NATS connections: for control traffic, for calls and for bulk data. It subscribes before it
//! announces itself, and closes the connections only after it has announced that it is gone. In between,
//! [`Participant`] updates the member list and publishes this host's details. The transport restores a lost connection,
//! and the host stays joined.

mod participant;
mod readings;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use weft_api::protocol::{ADDRESS, ANY_NAMESPACE, ANY_TARGET};
use weft_capabilities::{Backoff, error_chain};
use weft_compose::release::{Release, UnsupportedHost};
use weft_control_plane::condition::{Condition, ConditionKind};
use weft_control_plane::desired::Desired;
use weft_control_plane::progress::Progress;
use weft_control_plane::view::{Details, LatticeSettings};
use weft_folder::provenance::FolderProvenance;
use weft_lattice::artifact::Artifacts;
use weft_lattice::envelope::{FailureKind, Standing};
use weft_lattice::membership::{Membership, MembershipError};
use weft_lattice::rpc::{Call, Client, MonotonicClock, Server};
use weft_lattice::stream::Streams;
use weft_lattice::subject::HOST_NAMESPACE;
use weft_lattice::subject::{Address, SubjectError};
use weft_lattice::transport::nats::{Exposure, NatsError, NatsTransport, Role};
use weft_lattice::transport::{Served as Serving, Transport, TransportError};
use weft_os::clock::seconds_now;
use weft_runtime::artifact::Components;

pub(crate) use self::participant::Participant;
use crate::serve::service::{HostService, HostServiceHandle};
use crate::{DuplicateHost, Mesh, copies};
use weft_engine::utilization::Utilization;

/// First wait before a retry; it doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(500);
/// Longest wait before a retry: a server that is back is found within this time.
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long another controller may take to answer.
const CONTROLLER_ANSWERS: Duration = Duration::from_secs(1);
/// How long a drain waits for NATS to stop delivering clients' requests, and for running requests to finish. The next
/// phase of the drain waits for longer requests.
const CLIENTS_END: Duration = Duration::from_secs(1);
/// How long the server may take to confirm subscriptions. The reconciler waits for it.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an actor is pending before that counts among the conditions in this host's details.
const PENDING_COUNTS_AFTER: Duration = Duration::from_secs(5);

/// The connections and services of this host while it is in the lattice.
pub(crate) struct Joined {
    /// The address of this run.
    pub address: Address,
    /// When it joined.
    pub(crate) since: Instant,
    membership: Membership,
    server: Server,
    client: Client,
    pub(crate) streams: Streams,
    artifacts: Artifacts,
    pub(crate) transports: [NatsTransport; 3],
    /// Clients that are not hosts are served as long as these are held.
    clients: Mutex<Vec<Serving>>,
    /// Commands can find this controller as long as this is held.
    discovery: Mutex<Option<Serving>>,
    /// Calls from other hosts are served in a namespace as long as its handle is held.
    namespaces: tokio::sync::Mutex<BTreeMap<String, Serving>>,
}

impl Joined {
    /// Takes the handles that serve clients which are not hosts. Empty after the first call.
    fn take_clients(&self) -> Vec<Serving> {
        let mut clients = std::mem::take(&mut *self.clients.lock());
        clients.extend(self.discovery.lock().take());
        clients
    }

    /// Calls other hosts.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Fetches components from other hosts.
    pub(crate) fn artifacts(&self) -> &Artifacts {
        &self.artifacts
    }

    /// The connection for apps' messages. It is the bulk connection, so that messages do not delay calls.
    pub(crate) fn for_messages(&self) -> NatsTransport {
        let [_, _, bulk] = &self.transports;
        bulk.clone()
    }

    /// Whether heartbeats of other hosts would not arrive.
    pub(crate) fn is_isolated(&self) -> bool {
        !self.is_connected() || self.membership.is_isolated()
    }

    /// Who can connect to NATS without a login. A client certificate counts as a login.
    pub(crate) fn exposure(&self, settings: &LatticeSettings) -> Exposure {
        match settings.tls.certificate {
            Some(_) => Exposure::Nobody,
            None => self.for_messages().exposure(),
        }
    }

    /// Whether calls can be made at the moment, as far as is known.
    pub(crate) fn is_connected(&self) -> bool {
        self.transports.iter().all(NatsTransport::is_connected)
    }
}

/// A host could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Connecting failed.
    #[error(transparent)]
    Nats(#[from] NatsError),
    /// The connection was lost again.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// A name can't be part of a subject.
    #[error(transparent)]
    Subject(#[from] SubjectError),
    /// Calls can't be served.
    #[error(transparent)]
    Serve(#[from] weft_lattice::rpc::ServeError),
    /// Another process has this host's identity.
    #[error(transparent)]
    Duplicate(DuplicateHost),
    /// Other hosts run a version that is too old.
    #[error("{}", .0.before_upgrade())]
    Unsupported(UnsupportedHost),
    /// NATS admits everybody.
    #[error(
        "NATS listens on the network and accepts clients without a login, so anyone who reaches it would be an admin of the lattice: \
         require a login, for which `weft lattice init` writes the configuration, let NATS listen only on 127.0.0.1, or accept that \
         with --allow-nats-without-login"
    )]
    NoLogin,
    /// Membership could not be started.
    #[error(transparent)]
    Membership(#[from] MembershipError),
}

/// The parts of the host that the mesh needs to join.
pub struct JoinContext {
    /// Handles requests of other hosts.
    pub service: Arc<HostService>,
    /// The state that the reconciler has applied.
    pub progress: watch::Receiver<Progress>,
    /// Components of this host.
    pub components: Arc<Components>,
    /// The folder for files of embedded backends.
    pub provider_folder: PathBuf,
    /// Whether NATS may accept clients from the network without a login.
    pub allows_nats_without_login: bool,
    /// Whether its data folder is a copy.
    pub provenance: FolderProvenance,
    /// The address at which it serves HTTP.
    pub http: String,
    /// Its certificates, if it listens for HTTPS.
    pub certificates: Option<Arc<weft_ingress::tls::Certificates>>,
    /// How busy it is.
    pub utilization: Utilization,
}

impl Mesh {
    /// Tries to join, once.
    ///
    /// # Errors
    /// [`JoinError`]
    pub async fn join(self: &Arc<Self>, links: &JoinContext) -> Result<(), JoinError> {
        let name = self.name.as_str();
        let settings = &self.settings;
        let connect = |role| async move { NatsTransport::connect(&settings.nats(name, role)).await };
        // nats-server loads an account at its first login, and can reject a second login that arrives meanwhile.
        let control = connect(Role::Control).await?;
        if control.exposure() == Exposure::Network
            && settings.tls.certificate.is_none()
            && !links.allows_nats_without_login
        {
            return Err(JoinError::NoLogin);
        }
        let (calls, bulk) = tokio::try_join!(connect(Role::Calls), connect(Role::Bulk))?;

        let shared = |transport: &NatsTransport| -> Arc<dyn Transport> { Arc::new(transport.clone()) };
        let subjects = settings.subjects.clone();
        let address = Address::new(name, rand_u64())?;
        calls.batch(subjects.answers(address.as_str())?).await?;
        let stamps = MonotonicClock::starting_at(0);
        let streams = Streams::start(shared(&bulk), subjects.clone(), &address).await?;

        let client = Client::new(
            shared(&calls),
            subjects.clone(),
            address.clone(),
            self.place(),
            stamps,
            rand_u64(),
        );
        if let Some(duplicate) = self.identity().find_duplicate(&client).await? {
            return Err(JoinError::Duplicate(duplicate));
        }
        if let Some(unsupported) = self.find_unsupported(&client, &streams).await {
            return Err(JoinError::Unsupported(unsupported));
        }

        let _ = links.service.address.set(address.to_string());
        let service = Arc::new(HostServiceHandle(links.service.clone()));
        let server = Server::new(address.clone(), stamps, service, Some(streams.clone()));
        let artifacts = Artifacts::new(
            shared(&bulk),
            subjects.clone(),
            address.clone(),
            links.components.clone(),
        );

        let serving = vec![
            artifacts.serve().await?,
            server.serve_control(&calls, &subjects).await?,
            server.serve(&calls, &subjects, HOST_NAMESPACE).await?,
            server
                .serve_scoped(&calls, subjects.identity(name)?, HOST_NAMESPACE)
                .await?,
        ];

        let mut discovery = None;
        if settings.controller {
            let subject = subjects.controller();
            self.roster
                .was_first
                .store(self.is_first(&client).await?, Relaxed);
            discovery = Some(server.serve_scoped(&calls, subject, HOST_NAMESPACE).await?);
        }

        let clients = Mutex::new(server.serve_clients(&calls, &subjects).await?);
        let membership = Membership::start(
            shared(&control),
            subjects,
            address.clone(),
            &self.place().region,
            settings.controller,
            self.details(links, payload_len_max([&control, &calls, &bulk]))
                .to_bytes(),
        )
        .await?;

        let joined = Arc::new(Joined {
            address,
            since: Instant::now(),
            membership,
            server,
            client,
            streams,
            artifacts,
            transports: [control, calls, bulk],
            clients,
            discovery: Mutex::new(discovery),
            namespaces: tokio::sync::Mutex::default(),
        });

        self.joined.store(Some(joined.clone()));
        *self.faults.join.lock() = None;
        tracing::info!(
            lattice = settings.lattice,
            address = %joined.address,
            "joined the lattice"
        );
        *self.participant.lock() = Some(Participant::new(self.clone(), joined, serving));
        Ok(())
    }

    /// Listens for calls in each namespace that has apps. A failed subscription is retried within a second.
    pub(crate) async fn serve_namespaces(&self, desired: &Desired) {
        let Some(joined) = self.joined.load_full().filter(|joined| joined.is_connected()) else {
            return;
        };
        let [_, calls, _] = &joined.transports;
        let subscribe = async {
            let mut served = joined.namespaces.lock().await;
            for namespace in desired.apps.keys().map(|app| app.namespace()) {
                if served.contains_key(namespace) {
                    continue;
                }
                match joined
                    .server
                    .serve(calls, &self.settings.subjects, namespace)
                    .await
                {
                    Ok(serving) => drop(served.insert(namespace.to_owned(), serving)),
                    Err(error) => {
                        tracing::warn!(
                            namespace,
                            error = error_chain(&error),
                            "failed to subscribe to calls from the lattice"
                        );
                        return;
                    }
                }
            }
        };
        let _ = tokio::time::timeout(SUBSCRIBE_TIMEOUT, subscribe).await;
    }

    /// Whether this is the only host. Every host listens for tools' requests, so a request without responders proves
    /// it.
    async fn is_first(&self, client: &Client) -> Result<bool, SubjectError> {
        let subject = self.settings.subjects.api_read(ANY_NAMESPACE)?;
        let found = client
            .call(&client.subject_targets(subject), self.find(ANY_TARGET))
            .await;
        Ok(found.is_err_and(|failure| failure.kind == FailureKind::Unavailable && !failure.may_have_started))
    }

    /// A call that asks which host answers.
    pub(crate) fn find(&self, target: &str) -> Call {
        let mut find = crate::api_call(target, self.name.as_str());
        find.interface = ADDRESS.to_owned();
        find.deadline = tokio::time::Instant::now() + CONTROLLER_ANSWERS;
        find
    }

    /// Participates in the lattice until `stop`. If this host has not joined yet, retries until joining succeeds.
    pub async fn run(self: Arc<Self>, links: JoinContext, stop: CancellationToken) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let participant = self.participant.lock().take();
            if let Some(participant) = participant {
                let (_, members) = participant.joined.membership.subscribe();
                let copies = async {
                    if self.settings.controller {
                        copies::maintain_second_copies(&self, members, links.progress.clone(), &stop).await;
                    }
                };
                let identity = stop.run_until_cancelled(self.identity().watch_identity());
                tokio::join!(participant.run(&links, &stop), copies, identity);
                return;
            }
            match self.join(&links).await {
                Ok(()) => continue,
                Err(JoinError::Duplicate(duplicate)) => return self.identity().set_duplicate(duplicate),
                Err(error) => {
                    let error = error_chain(&error);
                    tracing::error!(error, "failed to join the lattice: retrying");
                    *self.faults.join.lock() = Some(error);
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(backoff.next_pause()) => {}
            }
        }
    }

    /// Refuses new calls, and reports that. Returns when running calls have ended and their callers have the results,
    /// or `false` at the `deadline`.
    pub async fn drain(&self, deadline: Instant) -> bool {
        let Some(joined) = self.joined.load_full() else {
            return true;
        };
        // Clients are not notified that this host leaves, so it stops receiving their requests before it refuses any.
        let clients = joined.take_clients().into_iter().map(Serving::finish);
        let _ = tokio::time::timeout_at(
            deadline.min(Instant::now() + CLIENTS_END),
            futures::future::join_all(clients),
        )
        .await;
        joined.membership.set_standing(Standing::Leaving);
        joined
            .server
            .drain(deadline.saturating_duration_since(Instant::now()))
            .await
    }

    fn details(&self, links: &JoinContext, max_payload: usize) -> Details {
        // This is read first, because a host must not report an original folder with the index of earlier records.
        let is_copy = links.provenance.may_be_copy();
        let progress = links.progress.borrow();
        let position = self.records().position();
        let controllers = self.controllers().status();

        let mut conditions = progress.all_conditions();
        conditions.retain(|condition| !is_passing(condition));

        Details {
            name: self.name.to_string(),
            labels: self.settings.labels.clone(),
            http: links.http.clone(),
            tls_names: links.certificates.as_ref().map(|all| all.names_in_files()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: weft_api::build::commit(),
            applied: if progress.has_started {
                progress.applied.0
            } else {
                0
            },
            starting_at: (!progress.has_started).then_some(progress.applied.0),
            lacks_takeovers: !links.components.has_ended_backlog(),
            has_earlier_requests: self.earlier.has_requests(),
            conditions: conditions.len(),
            pending_actors: Some(progress.pending_actors_of(&self.name)),
            store: Some(position.store).filter(|store| !store.is_empty()),
            refuses: self.records().refused(),
            node: controllers
                .as_ref()
                .and_then(|status| status.node)
                .map(|node| node.to_string()),
            is_impaired: self.controllers().is_impaired(),
            is_former_controller: self.controllers().is_removed(),
            is_member: controllers.as_ref().is_some_and(weft_control::Status::is_member),
            voters: controllers
                .as_ref()
                .filter(|status| status.is_member())
                .map(|status| status.voters().count()),
            home: controllers
                .map(|status| status.home)
                .filter(|home| !home.is_empty()),
            is_copy,
            pending_components: links.components.pending_len(),
            max_payload: Some(max_payload),
            has_panicked: futures::FutureExt::now_or_never(weft_ingress::panics::fatal()).is_some(),
            is_stopping: *self.is_stopping.borrow(),
            mount_id: links.provenance.mount_id().to_owned(),
            level: Release::CURRENT.level(),
            utilization: Some(links.utilization.percent()),
            unrecorded_files: self
                .homes()
                .unrecorded_files(&progress.desired, &links.provider_folder),
            unrecorded_stores: weft_control_plane::view::homes::unrecorded_stores(
                &progress,
                self.name.as_str(),
            ),
        }
        .shortened()
    }
}

/// Whether a condition is the ordinary effect of a deploy. Counting it would change the details of every host twice.
fn is_passing(condition: &Condition) -> bool {
    condition.kind == ConditionKind::ActorPending
        && seconds_now().saturating_sub(condition.since) < PENDING_COUNTS_AFTER.as_secs()
}

/// The longest message that all of a host's connections receive.
fn payload_len_max(transports: [&NatsTransport; 3]) -> usize {
    transports
        .map(Transport::payload_len_max)
        .into_iter()
        .fold(usize::MAX, usize::min)
}

fn rand_u64() -> u64 {
    use std::hash::{BuildHasher as _, Hasher as _};
    // Seeded from the system's randomness by the standard library.
    std::collections::hash_map::RandomState::new()
        .build_hasher()
        .finish()
}
