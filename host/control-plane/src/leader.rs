//! Runs the tasks that run once per lattice, on the leader or on a standalone host.
//!
//! Each duty is a loop that runs on every controller, but acts only while that controller is the leader. A duty keeps
//! its durable state in the control store, and each write is conditional on the values that it read. Another controller
//! can therefore take over at any moment.

mod databases;
mod evidence;
mod expiry;
mod groups;
mod hosts;
mod outages;
mod placements;
pub(crate) mod rollouts;
pub(crate) mod schedules;
mod stores;
mod used_groups;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use weft_capabilities::error_chain;
use weft_ingress::host_lattice::HostLattice;
use weft_ingress::invoker::Invoker;

use self::schedules::RunCounts;
use crate::deploy::Deployer;
use crate::desired::Desired;
use crate::events;
use crate::progress::Progress;
use crate::view::LatticeView;

/// How often a duty polls for changes that send no notification: leadership, other hosts, and the clock.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often old events are deleted, at most.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);
/// The number of requests or commits that one duty makes concurrently. Concurrent commits share one disk sync.
const AT_ONCE: usize = 32;

/// The duties of the leader.
#[derive(Clone)]
pub struct Leader {
    /// This host's name.
    pub host: String,
    pub deployer: Deployer,
    pub progress: watch::Receiver<Progress>,
    pub mesh: Option<Arc<dyn LatticeView>>,
    pub invoker: Invoker,
    pub runs: Arc<RunCounts>,
    pub lattice: Arc<dyn HostLattice>,
}

impl Leader {
    /// Runs all duties. Never returns.
    pub async fn run(&self) {
        tokio::join!(
            self.place_actors(),
            self.drive_rollouts(),
            self.tick_schedules(),
            self.record_stores(),
            self.record_databases(),
            self.record_outages(),
            self.end_temporary_records(),
            self.retire_groups(),
            self.trim_events()
        );
    }

    /// Whether this host is the leader, or has no lattice.
    pub fn leads(&self) -> bool {
        self.mesh.as_ref().is_none_or(|mesh| mesh.leads())
    }

    /// The desired state that this host has applied, once `has_work` finds something in it.
    pub async fn wait_for(&self, has_work: impl Fn(&Desired) -> bool) -> Arc<Desired> {
        let mut progress = self.progress.clone();
        let found = progress
            .wait_for(|progress| progress.rounds > 0 && has_work(&progress.desired))
            .await
            .map(|progress| progress.desired.clone());
        match found {
            Ok(desired) => desired,
            // The host stops.
            Err(_) => std::future::pending().await,
        }
    }

    async fn trim_events(&self) {
        let mut progress = self.progress.clone();
        while progress.changed().await.is_ok() {
            sleep(TRIM_INTERVAL).await;
            if self.leads() {
                logged("delete old events", events::trim(self.deployer.control()).await);
            }
        }
    }
}

/// Logs the failure of an action that will be retried.
pub fn logged<T>(act: &str, result: Result<T, impl std::error::Error>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(error = error_chain(error), "failed to {act}: retrying"))
        .ok()
}
