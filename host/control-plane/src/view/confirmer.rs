//! The state of a host's confirmation. The mesh finds the proofs, and the reconciler confirms the host with them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use weft_lattice::control::Index;
use weft_providers::confirmation::Confirmation;

/// Records that were current at some moment since the host's start or last pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    /// See [`Confirmation::stretch`].
    pub stretch: u64,
    /// The id of the control store.
    pub store: String,
    /// Its index.
    pub index: Index,
}

/// Confirms a host in a lattice after its start and after each pause.
pub struct Confirmer {
    /// Whether the host is confirmed.
    pub confirmation: Arc<Confirmation>,
    /// The newest proof.
    pub proofs: watch::Sender<Option<Proof>>,
    /// The file that says whether the lattice has ever had another host.
    pub peers_file: PathBuf,
    /// The file with which an operator makes the host trust its records.
    pub override_file: PathBuf,
    /// Why the last attempt has failed.
    pub obstacle: Mutex<String>,
}

impl Confirmer {
    /// Creates the confirmer of the host with the data folder `data`.
    pub fn new(data: &Path) -> std::io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            confirmation: Confirmation::start()?,
            proofs: watch::Sender::new(None),
            peers_file: data.join("peers"),
            override_file: data.join("trust-records"),
            obstacle: Mutex::new("no controller has answered yet".to_owned()),
        }))
    }

    /// Says why `host` does not serve its stores, and what an operator can do.
    pub(crate) fn explanation(&self, host: &str) -> String {
        format!(
            "{host} has started or resumed, and does not serve this store until it has confirmed that the data has not moved \
             ({}): restore its connection to the controllers; only if they are gone, and the store was not replaced, moved or \
             restored elsewhere, run `touch {}` on {host}",
            self.obstacle.lock(),
            self.override_file.display()
        )
    }
}
