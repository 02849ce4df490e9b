//! Gives a lattice that runs in copied data folders an id of its own.
//!
//! A host whose folder is a copy belongs to the lattice of any controller whose folder is not one. If there is no such
//! controller, the leader commits a new salt, and its folder then counts as an original. A copy of a folder of Weft 0.3
//! can't be recognized, so the first leader in such a folder commits a salt too.
//!
//! A remounted folder is usually the original after a reboot, so its lattice keeps the id. It could also be in a snapshot, so
//! the leader begins a new series of backups.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use weft_capabilities::error_chain;
use weft_compose::encoding::encode;
use weft_compose::key;
use weft_compose::lattice::LatticeRecord;
use weft_control_plane::events::{BY_LATTICE, with_event};
use weft_folder::provenance::Provenance;
use weft_lattice::control::{CommitError, Transaction};
use weft_os::clock::seconds_now;

use super::LatticeIdentity;

/// How often a host checks the leadership and the other hosts.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl LatticeIdentity {
    /// Returns once this host's data folder counts as an original.
    pub async fn settle(mut self) {
        let provenance = self.provenance.get();
        if provenance == Provenance::Original {
            return;
        }
        drop(self.progress.wait_for(|progress| progress.rounds > 0).await);
        loop {
            let is_settled =
                self.follows_an_original() || provenance == Provenance::Unknown && self.salt().is_some();
            if is_settled {
                break;
            }
            if self.mesh.as_ref().is_none_or(|mesh| mesh.controllers().leads()) {
                match self.renew(provenance).await {
                    Ok(()) => break,
                    Err(error) => {
                        tracing::debug!(
                            error = error_chain(&error),
                            "failed to renew the record of the lattice"
                        )
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        // If the task is cancelled, the host is stopping, and settles its folder again at its next start.
        drop(spawn_blocking(move || self.provenance.adopt()).await);
    }

    /// Whether this host has applied the records of a controller whose folder is not a copy.
    fn follows_an_original(&self) -> bool {
        let (Some(mesh), origin) = (&self.mesh, self.control.origin()) else {
            return false;
        };
        let applied = self.progress.borrow().applied.0;
        mesh.members().iter().any(|member| {
            let details = &member.details;
            member.is_available()
                && member.host.name != mesh.name.as_str()
                && details.is_member
                && !details.is_copy
                && details.store.as_ref() == Some(&origin.store)
                && details.applied <= applied
        })
    }

    /// Commits a new salt or a new series of backups, and waits until this host uses it.
    async fn renew(&mut self, provenance: Provenance) -> Result<(), CommitError> {
        let is_copy = provenance == Provenance::Copied;
        let record = if provenance == Provenance::Remounted {
            LatticeRecord::clone(&self.record()).with_new_series(rand::random(), seconds_now())
        } else {
            LatticeRecord {
                salt: Some(rand::random()),
                original: is_copy.then(|| self.id_of(&self.control.origin().store, self.salt())),
                ..LatticeRecord::default()
            }
        };
        let mut write = Transaction::by(BY_LATTICE).put(key::LATTICE, encode(&record));
        if is_copy {
            let message = "the lattice has a new id, because the data folder of its leader is a copy or is on another \
                machine: it deletes none of the earlier backups, and takes over a queue in Postgres only after five minutes \
                of silence";
            write = with_event(write, "stores", None, message);
        }
        let index = self.control.commit(write).await?;
        drop(
            self.progress
                .wait_for(|progress| progress.desired.index >= index)
                .await,
        );
        Ok(())
    }
}
