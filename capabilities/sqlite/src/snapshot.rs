//! Counts the rows of a logged table as of a moment at which the entries of the [log](super::changes) are known.
//!
//! The writer begins the snapshot between two of its transactions, and a reader thread counts. No write waits for the count.

use std::collections::HashSet;
use std::path::Path;
use std::time::Instant;

use rusqlite::params_from_iter;
use weft_capabilities::sql::changes::Unlogged;
use weft_capabilities::sql::tables::quoted;
use weft_capabilities::sql::{SqlError, SqlValue};

use crate::connection::{Connection, Role, explain};
use crate::job::JobState;
use crate::statement::to_sqlite;
use crate::{SqliteOptions, error};

/// A separate connection within a read transaction.
pub(crate) struct Snapshot {
    connection: Connection,
    table: String,
    /// The columns that identify a row.
    key: Vec<String>,
    logged: Vec<Vec<SqlValue>>,
}

impl Snapshot {
    /// Call it on the writer's thread, with the keys that the log has for `table`.
    pub(crate) fn begin(
        writer: &Connection,
        table: String,
        key: Vec<String>,
        logged: Vec<Vec<SqlValue>>,
    ) -> Result<Self, SqlError> {
        let path = Path::new(writer.sqlite.path().unwrap_or_default());
        let connection = Connection::open(path, Role::Reader, SqliteOptions::default())
            .map_err(|error| SqlError::Backend { source: error.into() })?;

        // Only the first read fixes the commit that a transaction sees.
        connection
            .own("BEGIN")
            .and_then(|()| connection.refresh_schema())
            .map_err(error::of_statement)?;

        Ok(Self {
            connection,
            table,
            key,
            logged,
        })
    }

    pub(crate) fn count(self, deadline: Instant, job_state: JobState) -> Result<Unlogged, SqlError> {
        let (rows, stop) = self
            .connection
            .run_stoppable(Some(deadline), Some(job_state), |_| self.unlogged_rows());

        Ok(Unlogged {
            rows: rows.map_err(|error| explain(error, stop))?,
            logged: self.logged,
        })
    }

    fn unlogged_rows(&self) -> rusqlite::Result<u64> {
        let sqlite = &self.connection.sqlite;
        let table = quoted(&self.table);
        let count = format!("SELECT count(*) FROM {table} NOT INDEXED");
        let all: i64 = sqlite.query_row(&count, [], |row| row.get(0))?;

        let for_each_column = |text: &str, separator: &str| {
            let parts = self.key.iter().map(|name| text.replace("KEY", &quoted(name)));
            parts.collect::<Vec<_>>().join(separator)
        };
        let mut lookup = sqlite.prepare(&format!(
            "SELECT CAST({} AS BLOB) FROM {table} WHERE {}",
            for_each_column("quote(KEY)", " || ',' || "),
            for_each_column("KEY = ?", " AND ")
        ))?;

        // Several entries can name one row, also in different spellings.
        let mut found = HashSet::<Vec<u8>>::new();
        for key in self.logged.iter().filter(|key| key.len() == self.key.len()) {
            let params = params_from_iter(key.iter().map(to_sqlite));
            for stored in lookup.query_map(params, |row| row.get(0))? {
                found.insert(stored?);
            }
        }
        Ok(all.unsigned_abs().saturating_sub(found.len() as u64))
    }
}
