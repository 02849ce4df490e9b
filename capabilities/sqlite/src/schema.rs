//! The version of the schema for which the readers have prepared statements.
//!
//! After a schema change, SQLite prepares statements again on the current stack, which must belong to one of the
//! backend's own threads. A change is therefore committed only while no read runs on a caller's thread, and each change
//! increments the schema's number.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

/// The number of the committed schema.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    /// Locked for writing while a change is committed.
    changing: RwLock<()>,
    number: AtomicU64,
}

impl Schema {
    /// Prevents changes for the lifetime of the guard. `None` if a change is being committed.
    pub(crate) fn try_hold(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.changing.try_read()
    }

    /// The current number. During a change, this is the old one.
    pub(crate) fn number(&self) -> u64 {
        self.number.load(Ordering::Acquire)
    }

    /// Runs `commit`, and then increments the number, whether that succeeded or not.
    pub(crate) fn change<T>(&self, commit: impl FnOnce() -> T) -> T {
        let _changing = self.changing.write();
        let done = commit();
        self.number.fetch_add(1, Ordering::AcqRel);
        done
    }
}
