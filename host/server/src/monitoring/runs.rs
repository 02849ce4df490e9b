//! Records in the data folder how the runs of a host end, because a prompt restart hides a crash from other hosts.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

const FILE: &str = "runs.json";
const RECENT_S: u64 = 15 * 60;
const CRASHES_MAX: usize = 100;

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    is_running: bool,
    /// The times of the recent starts that followed a crash, newest first, in seconds since 1970.
    crashes: Vec<u64>,
}

/// The runs of this host. A missing or unreadable file counts as a host without crashes.
pub(crate) struct Runs {
    file: PathBuf,
    crashes: Vec<u64>,
}

impl Runs {
    pub(super) fn read(data: &Path, now: u64) -> Self {
        let file = data.join(FILE);
        let Stored {
            is_running,
            mut crashes,
        } = serde_json::from_slice(&std::fs::read(&file).unwrap_or_default()).unwrap_or_default();
        if is_running {
            tracing::info!("the previous run of this host has ended without an orderly stop");
            crashes.insert(0, now);
            crashes.truncate(CRASHES_MAX);
        }

        let runs = Self { file, crashes };
        runs.store(false);
        runs
    }

    /// Notes that the host has started. A start that is refused or interrupted is no crash.
    pub(crate) fn begin(&self) {
        self.store(true);
    }

    /// Notes that the host was asked to stop.
    pub(crate) fn end(&self) {
        self.store(false);
    }

    pub(super) fn recent_crashes(&self, now: u64) -> u64 {
        self.crashes
            .iter()
            .filter(|at| at.abs_diff(now) < RECENT_S)
            .count() as u64
    }

    /// The file is not synced, because a start must not wait for a disk on its account.
    fn store(&self, is_running: bool) {
        let stored = Stored {
            is_running,
            crashes: self.crashes.clone(),
        };
        if let Err(error) = std::fs::write(&self.file, serde_json::json!(stored).to_string()) {
            tracing::warn!(%error, file = %self.file.display(), "failed to record this run, so a crash may go unnoticed");
        }
    }
}
