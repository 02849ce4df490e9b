//! The row that a caller has inserted last, which SQLite's `last_insert_rowid()` returns.
//!
//! SQLite keeps that number in the connection, and all callers share one connection for their writes. A caller therefore
//! runs its statements within a [`LastRow`], which the backend loads before each write and updates after it.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

tokio::task_local! {
    static CURRENT: LastRow;
}

/// The ID of a caller's last inserted row, or 0. Clones share the number.
#[derive(Debug, Clone, Default)]
pub struct LastRow(Arc<AtomicI64>);

impl LastRow {
    /// The last row of the caller whose statement is being sent. Weft's own statements have none.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Makes this the last row of the statements that `statements` sends.
    pub fn scope<F: Future>(&self, statements: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), statements)
    }

    /// Returns the ID.
    pub fn get(&self) -> i64 {
        self.0.load(Relaxed)
    }

    /// Sets the ID.
    pub fn set(&self, id: i64) {
        self.0.store(id, Relaxed);
    }
}
