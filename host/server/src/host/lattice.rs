//! The stage of a start that joins the lattice, and catches up with the changes that this host missed.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use weft_capabilities::Backoff;
use weft_control::Store;
use weft_control_plane::progress::Progress;
use weft_folder::provenance::FolderProvenance;
use weft_lattice::control::{ControlStore as _, Index, Replica};
use weft_mesh::serve::service::{Api, HostService};
use weft_mesh::{FollowedReplica, JoinContext, JoinError, Mesh};

use super::control::Records;
use super::guests::Guests;
use super::{HostError, Setup};
use crate::status::HostStatus;

/// How long a starting host waits for changes that it missed while it was stopped, if the controller does not answer.
pub(super) const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// The first and the longest pause of a new host that waits for NATS.
const NATS_RETRY_MIN: Duration = Duration::from_millis(250);
const NATS_RETRY_MAX: Duration = Duration::from_secs(5);

/// The parts that a starting host needs to join its lattice.
pub(super) struct Joining<'a> {
    pub(super) setup: &'a Setup<'a>,
    pub(super) mesh: &'a Arc<Mesh>,
    pub(super) status: &'a HostStatus,
    pub(super) records: &'a Records,
    pub(super) progress: &'a watch::Receiver<Progress>,
    pub(super) certificates: Option<&'a Arc<weft_ingress::tls::Certificates>>,
    pub(super) provenance: &'a FolderProvenance,
}

impl Joining<'_> {
    /// Returns when this host has the newest records, or has waited long enough for them. Other hosts are offered `api`.
    pub(super) async fn run(&self, guests: &Guests, api: Api) -> Result<(), HostError> {
        let shutdown = self.setup.shutdown;
        let context = self.context(guests, api);
        self.join(&context).await?;
        let mesh = self.mesh.clone();
        let end = shutdown.end.clone();
        let exchange = async move { mesh.controllers().run(end).await };
        shutdown.spawn_essential("the task that communicates with other controllers", exchange);
        shutdown.spawn_essential(
            "the task that manages the lattice \
            connection",
            self.mesh.clone().run(context, shutdown.end.clone()),
        );
        match self.records {
            Records::Copy(copy) => self.follow(copy.clone()).await,
            Records::Store(store, _) => self.catch_up(store).await,
        }
        Ok(())
    }

    fn context(&self, guests: &Guests, api: Api) -> JoinContext {
        JoinContext {
            allows_nats_without_login: self.setup.config.allows_nats_without_login,
            service: Arc::new(HostService {
                state: guests.invoker.state.clone(),
                invoker: guests.invoker.clone(),
                tasks: guests.invoker.tasks.clone(),
                limits: self.setup.config.ingress.clone(),
                drain: self.setup.shutdown.drain.clone(),
                components: guests.components.clone(),
                control: self.records.control(),
                mesh: self.mesh.clone(),
                address: OnceLock::new(),
                api: OnceLock::from(api),
            }),
            progress: self.progress.clone(),
            components: guests.components.clone(),
            provenance: self.provenance.clone(),
            provider_folder: self.setup.data.providers(),
            utilization: self.status.utilization.clone(),
            http: format!("http://{}", self.status.http),
            certificates: self.certificates.cloned(),
        }
    }

    /// If joining fails, a host that already has records serves them and joins later. A new host has nothing to serve, so
    /// it waits for NATS, unless its settings are wrong.
    async fn join(&self, context: &JoinContext) -> Result<(), HostError> {
        let is_new = match self.records {
            Records::Copy(copy) => copy.position().store.is_empty(),
            Records::Store(store, _) => !store
                .range("", None, 1)
                .await
                .is_ok_and(|(entries, _)| !entries.is_empty()),
        };
        let mut joined = self.mesh.join(context).await;
        let mut backoff = Backoff::new(NATS_RETRY_MIN, NATS_RETRY_MAX);
        while is_new
            && let Err(JoinError::Nats(error)) = &joined
            && error.is_temporary()
        {
            tracing::warn!(error = weft_capabilities::error_chain(error), "waiting for NATS");
            tokio::time::sleep(backoff.next_pause()).await;
            joined = self.mesh.join(context).await;
        }
        match joined {
            Err(error)
                if is_new
                    || matches!(
                        error,
                        JoinError::Duplicate(_) | JoinError::Unsupported(_) | JoinError::NoLogin
                    ) =>
            {
                Err(error.into())
            }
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

    /// Keeps a copy of the records current from now on, and marks the host as serving once it has caught up.
    async fn follow(&self, copy: Replica) {
        let shutdown = self.setup.shutdown;
        let has_copy = copy.position().index > Index(0);
        let (caught_up, catching_up) = watch::channel(None);
        let following = FollowedReplica {
            copy,
            path: self.setup.data.records(),
            caught_up,
        };
        let follow = weft_mesh::follow(self.mesh.clone(), following, shutdown.end.clone());
        shutdown.spawn_essential("the task that replicates the control store", follow);
        let is_serving = self.status.is_serving.clone();
        let caught_up = until_caught_up(catching_up, self.progress.clone(), has_copy);
        let (report, serves) = oneshot::channel();
        let mesh = self.mesh.clone();
        let progress = self.progress.clone();
        shutdown.spawn_until_end(async move {
            // Other hosts serve the actors that do not run here yet.
            mesh.wait_for_hosts().await;
            caught_up.await;
            let desired = progress.borrow().desired.clone();
            mesh.wait_for_hosts_of(&desired).await;
            is_serving.store(true, Ordering::Relaxed);
            // Sending fails if the wait below has timed out, which is harmless.
            let _ = report.send(());
        });
        let _ = timeout(CATCH_UP_MAX, serves).await;
    }

    /// Waits briefly for this controller to apply the newest records, because a provider's data may have moved to
    /// another host while it was stopped.
    async fn catch_up(&self, store: &Store) {
        if !store.status().borrow().is_member() {
            return;
        }
        let mut progress = self.progress.clone();
        let caught_up = async {
            store.sync().await.ok();
            let index = store.index();
            progress
                .wait_for(|progress| progress.reconciled >= index)
                .await
                .is_ok()
        };
        let _ = timeout(CATCH_UP_MAX, caught_up).await;
        let desired = self.progress.borrow().desired.clone();
        self.mesh.wait_for_hosts_of(&desired).await;
    }
}

/// Waits until this host has applied the changes that it missed while it was stopped. A host that already
/// has a copy serves from that if the controller does not answer.
async fn until_caught_up(
    mut caught_up: watch::Receiver<Option<Index>>,
    mut progress: watch::Receiver<Progress>,
    has_copy: bool,
) {
    let known = async {
        caught_up
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|index| *index)
    };
    let index = if has_copy {
        tokio::time::timeout(CATCH_UP_MAX, known).await.ok().flatten()
    } else {
        known.await
    };
    // Both senders live as long as the host.
    // Not `applied`: a migration's step that fails here must not keep the host from serving everything else.
    let reconciled = progress
        .wait_for(|progress| progress.has_started && progress.reconciled >= index.unwrap_or_default());
    let _ = reconciled.await;
}
