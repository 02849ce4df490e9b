//! Replaces the SQL functions `changes()` and `total_changes()`, so that they count only the present caller's changes.
//!
//! All callers share the writer's connection, and SQLite cannot reset its total. Triggers and views call the
//! replacements too.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicPtr};

use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, Result, ffi};

/// The counters of one connection.
pub(crate) struct Counters {
    /// The total of the connection when the present caller began.
    start: Arc<AtomicI64>,
}

impl Counters {
    /// Defines the functions on `sqlite`.
    pub(crate) fn define(sqlite: &Connection) -> Result<Self> {
        let start = Arc::new(AtomicI64::new(0));
        for (name, is_total) in [("changes", false), ("total_changes", true)] {
            // SAFETY: The handle is used only by the function below, which does not outlive the connection.
            let handle = AtomicPtr::new(unsafe { sqlite.handle() });
            let start = start.clone();
            let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
            sqlite.create_scalar_function(name, 0, flags, move |_| {
                let handle = handle.load(Relaxed);
                // SAFETY: Both calls require an open handle that no other thread is using. SQLite calls this function
                // only from a statement of that connection, on the thread that runs the statement.
                let (last, total) = unsafe {
                    (
                        ffi::sqlite3_changes64(handle),
                        ffi::sqlite3_total_changes64(handle),
                    )
                };
                let total = total - start.load(Relaxed);
                Ok(if is_total || total == 0 { total } else { last })
            })?;
        }
        Ok(Self { start })
    }

    /// Starts to count for the next caller of `sqlite`, which must accept Weft's own statements.
    pub(crate) fn restart(&self, sqlite: &Connection) {
        self.start.store(sqlite.total_changes().cast_signed(), Relaxed);
        // SQLite restores the count of the last statement after each run of a trigger. Only a write sets that count to 0.
        let write = || {
            sqlite
                .prepare_cached("DELETE FROM temp.weft_nothing WHERE 0")?
                .execute([])
        };
        if sqlite.changes() != 0 && write().is_err() {
            // If this fails too, the functions still hide that count until the caller's first change.
            drop(
                sqlite
                    .execute_batch("CREATE TEMP TABLE IF NOT EXISTS weft_nothing (n)")
                    .and_then(|()| write()),
            );
        }
    }
}
