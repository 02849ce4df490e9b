//! The log of changed keys, by which a copy follows a table that is in use.
//!
//! A log may name a row that has not changed. If it may have missed a change, it says so through a table's version or
//! through an empty key. A read repeats its entries until they are acknowledged, so every request can be sent again.

use std::time::Duration;

use super::SqlValue;

/// The most entries that one read returns. That many of Postgres's longest keys fit into a result.
pub const ENTRIES_MAX: usize = 2_000;

/// How long the count of a table's rows may take.
pub const COUNT_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// The identity of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogId(pub u64);

impl LogId {
    /// The name with which the log's objects in the database begin.
    pub fn name(self) -> String {
        format!("weft_changes_{:016x}", self.0)
    }
}

/// An operation on a log.
#[derive(Debug, Clone)]
pub enum LogRequest {
    /// Logs each change of `table` that is committed from now on. The log is created if it does not exist.
    Add {
        /// The name of the table.
        table: String,
        /// The columns that identify a row.
        key: Vec<String>,
    },
    /// Removes the entries of an earlier read, and returns further entries.
    Read {
        /// The [`Changes::receipt`] of that read, or an empty string.
        receipt: String,
    },
    /// Removes the log, if it exists.
    Remove,
}

/// The result of [`LogRequest::Read`]. It is empty for other requests, and if the log does not exist.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// The table and the key of each row that was inserted, changed or deleted. An empty key stands for any row. Postgres
    /// returns all values as text.
    pub entries: Vec<(String, Vec<SqlValue>)>,
    /// Each table that is logged, with a string that changes whenever the log may have missed a change.
    pub versions: Vec<(String, String)>,
    /// Identifies `entries` in the next read.
    pub receipt: String,
}

/// A logged table as one snapshot shows it.
#[derive(Debug, Clone, Default)]
pub struct Unlogged {
    /// The number of rows whose keys are not among `logged`. They are counted without an index.
    pub rows: u64,
    /// The keys of the table's entries that are not acknowledged, in the form of [`Changes::entries`].
    pub logged: Vec<Vec<SqlValue>>,
}
