//! Holds what the admin API and the metrics show about the moves that this host drives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use weft_capabilities::sql::schema::Migration;
use weft_compose::ProviderName;

use crate::copy::keys::{Copied, Scope};

/// The state of the moves that this host drives, for the admin API and metrics.
#[derive(Debug, Default)]
pub struct MoveReports {
    reports: Mutex<BTreeMap<ProviderName, Report>>,
    /// Held from the check of a new store until the record that claims it is written.
    pub(super) beginning: tokio::sync::Mutex<()>,
    /// Wakes the task that cleans up after moves.
    pub(super) needs_cleanup: Notify,
    /// Changes after each round of that task.
    pub(super) cleanups: watch::Sender<()>,
}

/// The state of one move.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The reason why the move is waiting, if it is.
    pub waiting: Option<String>,
    /// How much was copied.
    pub copied: Arc<Copied>,
    /// Whether all data has been copied at least once.
    pub(super) was_copied: bool,
    /// The scopes in which the new backend was checked for data, unless another leader did that.
    pub(super) scopes: Option<Vec<Scope>>,
    /// The schema migrations that the deploy will run after the switch, unless another leader began the move.
    pub(super) pending: Arc<[Migration]>,
    /// The id of the log of changes that the move uses.
    pub(super) log: Option<u64>,
}

impl MoveReports {
    /// The state of a provider's move, if this host drives it.
    pub fn report(&self, provider: &ProviderName) -> Option<Report> {
        self.reports.lock().get(provider).cloned()
    }

    /// Keys that all running moves have copied.
    pub fn keys(&self) -> u64 {
        let keys = |report: &Report| report.copied.keys.load(Relaxed);
        self.reports.lock().values().map(keys).sum()
    }

    /// Rows that all running moves are known to have left.
    pub fn remaining(&self) -> u64 {
        let left = |report: &Report| {
            report
                .copied
                .total()?
                .checked_sub(report.copied.keys.load(Relaxed))
        };
        self.reports.lock().values().filter_map(left).sum()
    }

    pub(super) fn update(&self, provider: &ProviderName, change: impl FnOnce(&mut Report)) {
        change(self.reports.lock().entry(provider.clone()).or_default());
    }

    pub(super) fn remove(&self, provider: &ProviderName) {
        self.reports.lock().remove(provider);
        self.needs_cleanup.notify_one();
    }

    /// Sets what a move waits for; `None` if it continues.
    pub(super) fn set_waiting(&self, provider: &ProviderName, reason: Option<String>) {
        self.update(provider, |report| {
            if report.waiting != reason {
                if let Some(reason) = &reason {
                    tracing::info!(provider = provider.as_str(), reason, "data move is waiting");
                }
                report.waiting = reason;
            }
        });
    }
}
