//! Follows the old database's [log of changed keys](weft_capabilities::sql::changes), so that large tables are scanned only once.
//!
//! The entries move into the temporary file every second, which keeps the log short during a copy of any length. Each round
//! then appends them to the ledgers. If the log may have missed a change, the table starts again with an empty ledger.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use weft_capabilities::refusal::REFUSES_WRITES;
use weft_capabilities::sql::changes::{ENTRIES_MAX, LogId, LogRequest, Unlogged};
use weft_capabilities::sql::tables::{Column, Dialect, Kind, TablesError};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::database::{Selection, from_hex};
use super::ledger::{State, Stored};
use super::rows::{Steps, TableRows, file_error, is_rejection};

/// The number of rows that the pause may scan, over all tables that could be logged. Such a scan takes
/// a small fraction of a second.
const SCANNED_ROWS_MAX: u64 = 20_000;
/// Replaces [`SCANNED_ROWS_MAX`], so that tests can log small tables.
const SCANNED_ROWS_VARIABLE: &str = "WEFT_TEST_SCANNED_ROWS";
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// The most reads in a row, because writers may add entries faster than they are read.
const READS_MAX: usize = 500;

pub(super) struct Log {
    pub id: LogId,
    /// The weight of the tables that are scanned although they could be logged.
    pub budget: u64,
    /// Whether a table has needed the log, so that the log must be removed after the move.
    pub is_used: bool,
    fetched: Mutex<Fetched>,
}

#[derive(Default)]
struct Fetched {
    receipt: String,
    /// The columns of the key of each table that was added.
    keys: HashMap<String, Vec<Column>>,
    /// The entries that no ledger has yet.
    pages: HashMap<String, Vec<Stored>>,
    versions: HashMap<String, String>,
    /// The tables with a change whose key is unknown.
    incomplete: HashSet<String>,
    /// The tables that the database has refused to log.
    refused: HashSet<String>,
}

/// Whether a table of this weight makes the pause noticeably longer if it is scanned.
pub(super) fn is_large(weight: u64) -> bool {
    weight > SCANNED_ROWS_MAX
}

/// The count beyond which a table is large.
pub(super) const COUNT_LIMIT: u64 = SCANNED_ROWS_MAX + 1;

impl Default for Log {
    fn default() -> Self {
        let budget = std::env::var(SCANNED_ROWS_VARIABLE)
            .ok()
            .and_then(|rows| rows.parse().ok());
        Self {
            id: LogId(rand::random()),
            budget: budget.unwrap_or(SCANNED_ROWS_MAX),
            is_used: false,
            fetched: Mutex::default(),
        }
    }
}

impl Log {
    /// The positions of the tables that should be logged and are not. The smallest tables are scanned, within the budget.
    pub(super) async fn wanted(&self, tables: &[TableRows]) -> Vec<usize> {
        let fetched = self.fetched.lock().await;
        let is_candidate = |table: &TableRows| {
            table.transfer.is_loggable
                && !table.is_logged()
                && !fetched.refused.contains(&table.transfer.from.table)
        };
        let mut wanted: Vec<_> = (0..tables.len())
            .filter(|at| is_candidate(&tables[*at]))
            .collect();
        wanted.sort_by_key(|at| tables[*at].weight);

        let mut scanned = 0;
        wanted.retain(|at| {
            scanned += tables[*at].weight.unwrap_or_default().max(1);
            scanned > self.budget
        });
        wanted
    }

    /// Starts to log `tables`, and returns their versions. The caller must scan the tables afterwards.
    pub(super) async fn add(
        &self,
        steps: &Steps<'_>,
        tables: &[&TableRows],
    ) -> Result<HashMap<String, String>, TablesError> {
        let mut added = HashSet::new();
        for table in tables {
            let keys = table.transfer.from.keys();
            let request = LogRequest::Add {
                table: keys.table.clone(),
                key: keys.columns.iter().map(|column| column.name.clone()).collect(),
            };
            match steps.from.sql.change_log(self.id, request).await {
                Ok(_) => {
                    added.insert(keys.table.clone());
                    self.fetched.lock().await.keys.insert(keys.table, keys.columns);
                }
                Err(error) if is_refused(&error) => {
                    tracing::warn!(table = keys.table, %error, "the changes of a table cannot be logged, so the pause scans it");
                    self.fetched.lock().await.refused.insert(keys.table);
                }
                Err(error) => return Err(error.into()),
            }
        }

        // The scan sees every change that has been logged up to now.
        let mut fetched = self.fetched.lock().await;
        self.fetch(&mut fetched, steps).await?;
        fetched.pages.retain(|table, _| !added.contains(table));
        fetched.incomplete.retain(|table| !added.contains(table));

        let mut versions = fetched.versions.clone();
        versions.retain(|table, _| added.contains(table));
        Ok(versions)
    }

    /// Keeps [`Self::keep_short`] from acknowledging entries until the result is dropped.
    pub(super) async fn hold(&self) -> HeldLog<'_> {
        HeldLog {
            log: self,
            fetched: self.fetched.lock().await,
        }
    }

    /// Fetches the entries regularly, while a round is busy with other work.
    pub(super) async fn keep_short(&self, steps: &Steps<'_>) -> Infallible {
        loop {
            tokio::time::sleep(FETCH_INTERVAL).await;
            // A failure loses no entry, and the next round reports it if it lasts.
            drop(self.fetch(&mut *self.fetched.lock().await, steps).await);
        }
    }

    async fn fetch(&self, fetched: &mut Fetched, steps: &Steps<'_>) -> Result<bool, TablesError> {
        if fetched.keys.is_empty() {
            return Ok(true);
        }

        for _ in 0..READS_MAX {
            let receipt = fetched.receipt.clone();
            let changes = match steps
                .from
                .sql
                .change_log(self.id, LogRequest::Read { receipt })
                .await
            {
                // A read removes the acknowledged entries, which a database that has become read-only refuses.
                Err(error) if refuses_writes(&error) => {
                    tracing::warn!(%error, "the log of changes cannot be followed any more, so the pause scans all tables");
                    fetched
                        .refused
                        .extend(fetched.keys.drain().map(|(table, _)| table));
                    fetched.versions.clear();
                    return Ok(true);
                }
                changes => changes?,
            };
            let is_last = changes.entries.len() < ENTRIES_MAX;

            let mut by_table = HashMap::<_, Vec<_>>::new();
            for (table, key) in changes.entries {
                match fetched
                    .keys
                    .get(&table)
                    .and_then(|columns| as_read(key, columns, steps.from.dialect))
                {
                    Some(key) => by_table.entry(table).or_default().push(key),
                    None => _ = fetched.incomplete.insert(table),
                }
            }
            for (table, keys) in by_table {
                let page = steps.file.append_keys(&keys, State::GONE).map_err(file_error)?;
                fetched.pages.entry(table).or_default().push(page);
            }

            // A table that is renamed and later gets its name back has its old version again.
            let versions: HashMap<_, _> = changes.versions.into_iter().collect();
            let before = std::mem::replace(&mut fetched.versions, versions);
            let changed = before
                .into_iter()
                .filter(|(table, version)| fetched.versions.get(table) != Some(version));
            fetched.incomplete.extend(changed.map(|(table, _)| table));

            fetched.receipt = changes.receipt;
            if is_last {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A log of which no entry is acknowledged in the background.
pub(super) struct HeldLog<'l> {
    log: &'l Log,
    fetched: MutexGuard<'l, Fetched>,
}

impl HeldLog<'_> {
    /// Appends the logged keys to the ledgers, and returns whether the log has been read to its end.
    pub(super) async fn hand_over(
        &mut self,
        steps: &Steps<'_>,
        tables: &mut [TableRows],
    ) -> Result<bool, TablesError> {
        let fetched = &mut *self.fetched;
        let is_read = self.log.fetch(fetched, steps).await?;

        let mut pages = std::mem::take(&mut fetched.pages);
        for table in tables.iter_mut().filter(|table| table.is_logged()) {
            let name = &table.transfer.from.table;
            if fetched.versions.get(name) == table.log_version.as_ref() && !fetched.incomplete.contains(name)
            {
                for page in pages.remove(name).unwrap_or_default() {
                    table.ledger.extend(page);
                }
            } else {
                tracing::info!(
                    table = name,
                    "the log may have missed a change, so the table is compared again"
                );
                *table = TableRows::new(table.transfer.clone());
            }
        }
        Ok(is_read)
    }

    /// Counts the rows of an old table that have not changed since the hand-over, unless too many have. `keys` selects its key.
    pub(super) async fn count(
        &self,
        steps: &Steps<'_>,
        keys: &Selection,
    ) -> Result<Option<Unlogged>, TablesError> {
        let from = steps.from;
        let names = keys.columns.iter().map(|column| column.name.clone()).collect();
        let counted = from
            .sql
            .count_unlogged(self.log.id, keys.table.clone(), names)
            .await?;

        Ok(counted.and_then(|Unlogged { rows, logged }| {
            let logged = logged
                .into_iter()
                .map(|key| as_read(key, &keys.columns, from.dialect));
            Some(Unlogged {
                rows,
                logged: logged.collect::<Option<_>>()?,
            })
        }))
    }
}

/// Whether the database is read-only or full.
pub(super) fn refuses_writes(error: &SqlError) -> bool {
    matches!(error, SqlError::Unavailable { message } if message.starts_with(REFUSES_WRITES))
}

/// Whether the database does not allow a log. An event trigger that forbids one reports a violated constraint.
fn is_refused(error: &SqlError) -> bool {
    is_rejection(error) || refuses_writes(error) || matches!(error, SqlError::Constraint { .. })
}

/// Converts a logged key to the values that a read of its row returns.
fn as_read(key: Vec<SqlValue>, columns: &[Column], dialect: Dialect) -> Option<Vec<SqlValue>> {
    use SqlValue as V;
    if key.len() != columns.len() {
        return None;
    }

    let converted = key.into_iter().zip(columns).map(|(value, column)| {
        Some(match (dialect, column.kind, value) {
            (Dialect::Sqlite, Kind::Boolean, V::Integer(truth @ (0 | 1))) => V::Boolean(truth == 1),
            (Dialect::Sqlite, Kind::Real, V::Integer(number)) => V::Real(number as f64),
            (Dialect::Postgres, Kind::Boolean, V::Text(text)) => V::Boolean(text.parse().ok()?),
            (Dialect::Postgres, Kind::Integer, V::Text(text)) => V::Integer(text.parse().ok()?),
            (Dialect::Postgres, Kind::Real, V::Text(text)) => V::Real(text.parse().ok()?),
            (Dialect::Postgres, Kind::Blob, V::Text(text)) => from_hex(text.strip_prefix("\\x")?),
            (.., value) => value,
        })
    });
    converted.collect()
}
