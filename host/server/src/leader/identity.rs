//! Gives a lattice that runs in a copied data folder an id of its own ([`crate::lattice_identity`]).
//!
//! Only the leader's folder counts. A controller that follows another one belongs to that controller's lattice, wherever
//! its own folder comes from.

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use weft_compose::encoding::{VERSION, encode};
use weft_compose::key;
use weft_compose::lattice::LatticeRecord;
use weft_lattice::control::Transaction;

use super::{Leader, POLL_INTERVAL, logged};
use crate::events::{BY_LATTICE, with_event};
use crate::provenance::Provenance;

impl Leader {
    /// Returns once this host's data folder counts as an original.
    pub(super) async fn settle_provenance(&self) {
        let provenance = self.provenance.get();
        if provenance == Provenance::Original {
            return;
        }
        loop {
            let has_salt = !self.wait_for(|_| true).await.lattice.is_empty();
            let is_copy = provenance == Provenance::Copied;
            let is_settled = if is_copy { self.follows() } else { has_salt };
            if is_settled || self.leads() && self.renew_id(is_copy).await {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        let folder = self.provenance.clone();
        logged(
            "adopt the data folder",
            spawn_blocking(move || folder.adopt()).await,
        );
    }

    /// Whether another controller leads.
    fn follows(&self) -> bool {
        let status = self.mesh.as_ref().and_then(|mesh| mesh.controllers().status());
        status.is_some_and(|status| status.leader.is_some() && !status.is_leader())
    }

    /// Commits a new salt, and waits until this host uses it. Returns whether the commit has succeeded.
    async fn renew_id(&self, is_copy: bool) -> bool {
        let record = LatticeRecord {
            v: VERSION,
            salt: rand::random(),
            is_copy,
        };
        let mut write = Transaction::by(BY_LATTICE).put(key::LATTICE, encode(&record));
        if is_copy {
            let message = format!(
                "the lattice has a new id, because the data folder of {} is a copy or is on another machine: it deletes \
                 none of the earlier backups, and takes over a queue in Postgres only after five minutes of silence",
                self.host
            );
            write = with_event(write, "stores", None, &message);
        }
        let committed = self.deployer.control().commit(write).await;
        let Some(index) = logged("give the lattice a new id", committed) else {
            return false;
        };
        self.wait_for(|desired| desired.index >= index).await;
        true
    }
}
