//! Copies tables from one database to another, and proves that the copy is equal.
//!
//! [`creation`] plans the tables that the new database lacks, and a part that it cannot reproduce stops the copy.
//! [`transfer`] pairs the tables of both databases, and [`rounds`] copies the rows and reads each of them back. A [`log`] names
//! the rows that change meanwhile, and small tables are scanned again. While writes are paused, only the rows that have
//! changed are copied and compared. This module must not know why anything is copied.
//!
//! The table of jobs is not translated like the app's tables. It is prepared in the new database with all of its indexes,
//! and gets only the rows of the provider's app, because other apps may have jobs in the same tables.

mod arrays;
mod clock;
mod comparison;
mod counts;
mod creation;
mod database;
mod deletion;
mod derived;
mod differences;
mod expression;
mod lacking;
mod ledger;
mod left_behind;
mod log;
mod names;
mod overlap;
mod preview;
mod references;
mod rehearsal;
mod rounds;
mod rows;
mod scan;
mod sequences;
mod server;
mod settings;
mod switches;
mod target;
#[cfg(test)]
mod tests;
mod times;
mod transfer;
mod translation;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use weft_capabilities::sql::jobs::JobsTable;
use weft_capabilities::sql::tables::{Schema, Sequence, SqlTables, Table, TablesError, quoted};
use weft_capabilities::sql::{SqlError, SqlValue};

use self::creation::Creation;
use self::creation::id;
pub(super) use self::creation::statements;
use self::database::Database;
use self::deletion::Displaced;
use self::ledger::PageFile;
use self::log::Log;
pub(super) use self::rounds::Outcome;
use self::rounds::Rounds;
use self::rows::{Steps, TableRows, file_error};
use self::sequences::Numbered;
pub(super) use self::target::{Databases, Included, first_with_rows, in_use};
use self::transfer::Transfer;
use self::values::Meaning;
use crate::copy::keys::Copied;

/// The longest list in one line of a report, in bytes. Each line becomes an event, and a longer event would be cut.
const LIST_LEN_MAX: usize = 700;

/// The state of the copy of one database. It lasts from the first check to the switch, and over all passes.
#[derive(Default)]
pub(super) struct TableCopy {
    /// The objects that the copy creates in the new database, with the digests of their definitions in both databases.
    pub created: BTreeMap<String, String>,
    /// The progress of each table, with referenced tables first.
    tables: Vec<TableRows>,
    file: Option<PageFile>,
    /// The ways in which the new database differs from the old one, as sentences for the operator.
    notes: Vec<String>,
    log: Log,
    displaced: Displaced,
    /// The statements that validate the foreign keys which the copy switches off.
    validations: BTreeSet<String>,
    /// Whether the last run has ended in order, so that none of its statements can still be running.
    is_at_rest: bool,
    /// Identifies the run of the new server in which the rows were proven.
    server_run: Vec<SqlValue>,
}

/// The traces of a copy that must be cleaned up after the move.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Leftovers {
    /// The id of the log in the old database.
    pub log: Option<u64>,
    /// The statements that validate foreign keys in the new database.
    pub validations: BTreeSet<String>,
}

/// Both schemas, after the missing tables have been created.
struct Created {
    old: Schema,
    new: Schema,
    creation: Creation,
    /// Whether anything was missing or outdated.
    is_changed: bool,
}

impl TableCopy {
    /// Continues a copy that has planned to create `created`.
    pub(super) fn new(created: BTreeMap<String, String>) -> Self {
        Self {
            created,
            ..Self::default()
        }
    }

    /// Creates the missing tables, and returns whether it has changed the new database.
    ///
    /// # Errors
    /// [`TablesError`]
    pub(super) async fn create(&mut self, databases: Databases<'_>) -> Result<bool, TablesError> {
        Ok(self.with_tables(databases).await?.is_changed)
    }

    async fn with_tables(&mut self, databases: Databases<'_>) -> Result<Created, TablesError> {
        let (old, mut new) = databases.schemas().await?;
        let creation = databases.creation(&old, &new, &self.created).await?;
        if Databases::is_outdated(&creation, &new, &self.created) {
            self.tables.clear();
        }
        let is_changed = databases.create(&creation, &new, &mut self.created, true).await?;
        if is_changed {
            new = databases.to.schema().await?;
            target::sign(&mut self.created, &new);
        }
        Ok(Created {
            old,
            new,
            creation,
            is_changed,
        })
    }

    /// The traces that the copy has left, or that its next run will leave.
    pub(super) fn leftovers(&self) -> Leftovers {
        Leftovers {
            log: self.log.is_used.then_some(self.log.id.0),
            validations: self.validations.clone(),
        }
    }

    /// Copies the tables. If writes to the old database are paused, both databases then have the same rows. Otherwise some
    /// rows may be left for a later call.
    ///
    /// A run is [unfinished](Outcome::Unfinished) if it would add to the [leftovers](Self::leftovers), so that the caller can
    /// record them first. It is also unfinished if it would have to scan a large table during the pause.
    ///
    /// # Errors
    /// [`TablesError`]; what was copied stays.
    pub(super) async fn run(
        &mut self,
        databases: Databases<'_>,
        is_paused: bool,
        copied: &Copied,
    ) -> Result<Outcome, TablesError> {
        self.notice_restart(databases.to).await?;
        let schemas = self.with_tables(databases).await?;
        let transfers = self.plan_transfers(databases, &schemas).await?;
        if self.note_validations(&transfers) {
            return Ok(Outcome::Unfinished);
        }

        if !self.is_at_rest {
            server::remove_dumped_logs(databases.to, &transfers).await?;
        }
        let from = Database::source(databases.from);
        let to = Database::target(databases.to, &transfers).await?;
        if !std::mem::take(&mut self.is_at_rest) {
            to.fence(&transfers).await?;
        }

        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(PageFile::create().map_err(file_error)?),
        };
        let steps = Steps {
            from: &from,
            to: &to,
            transfers: &transfers,
            file,
            displaced: &self.displaced,
            copied,
        };
        let mut rounds = Rounds {
            steps: &steps,
            tables: &mut self.tables,
            log: &self.log,
            is_paused,
        };
        let outcome = if is_paused {
            rounds.while_paused().boxed().await?
        } else {
            tokio::select! {
                outcome = rounds.while_used().boxed() => outcome?,
                never = self.log.keep_short(&steps) => match never {},
            }
        };

        if outcome == Outcome::Unfinished {
            self.log.is_used = true;
        } else if is_paused {
            let old = Numbered {
                database: &from,
                schema: &schemas.old,
            };
            let new = Numbered {
                database: &to,
                schema: &schemas.new,
            };
            let is_created = |sequence: &Sequence| self.created.contains_key(&id("sequence", &sequence.name));
            sequences::copy(old, new, &transfers, is_created).await?;

            if self.notice_restart(databases.to).await? {
                return Ok(Outcome::Unfinished);
            }
        }
        self.is_at_rest = true;
        Ok(outcome)
    }

    /// Forgets all proofs if the new server has restarted since the last call, and returns whether it has.
    async fn notice_restart(&mut self, new: &dyn SqlTables) -> Result<bool, SqlError> {
        let run = server::current_run(new).await?;
        let has_restarted = run != self.server_run;
        if has_restarted {
            self.tables.clear();
            self.server_run = run;
        }
        Ok(has_restarted)
    }

    /// Pairs the tables, and keeps the progress of each table whose definitions have not changed.
    async fn plan_transfers(
        &mut self,
        databases: Databases<'_>,
        schemas: &Created,
    ) -> Result<Vec<Transfer>, TablesError> {
        let Created {
            old, new, creation, ..
        } = schemas;
        let dialects = databases.dialects();
        let is_created = |table: &str| self.created.contains_key(&id("table", table));

        let mut transfers =
            transfer::plan(&old.tables, &new.tables, dialects).map_err(TablesError::Refused)?;
        for transfer in &mut transfers {
            transfer.is_created = is_created(&transfer.to.table);
        }
        transfers.extend(transfer_of_jobs(databases).await?);

        let pairs = old
            .tables
            .iter()
            .filter_map(|table| Some((table, dialects.table(table, &new.tables)?)));
        let existing = pairs.filter(|(_, new)| !is_created(&new.name));
        self.notes = notes(
            creation,
            existing
                .flat_map(|(old, new)| lacking::lacking(old, new))
                .collect(),
            &transfers,
        );

        let mut before = std::mem::take(&mut self.tables);
        for transfer in transfers.iter().cloned() {
            let same = before
                .iter()
                .position(|table| transfer.continues(&table.transfer));
            self.tables.push(match same {
                Some(at) => TableRows {
                    transfer,
                    ..before.swap_remove(at)
                },
                None => TableRows::new(transfer),
            });
        }
        Ok(transfers)
    }

    /// Remembers the foreign keys that `transfers` switch off, and returns whether any of them is new.
    fn note_validations(&mut self, transfers: &[Transfer]) -> bool {
        let before = self.validations.len();
        for transfer in transfers {
            let table = quoted(&transfer.to.table);
            let keys = transfer.validated_later.iter();
            self.validations
                .extend(keys.map(|key| format!("ALTER TABLE {table} VALIDATE CONSTRAINT {}", quoted(key))));
        }
        self.validations.len() > before
    }

    /// The first row that a unique or a foreign key of the new database still rejects, as a message.
    pub(super) fn conflict(&self) -> Option<&str> {
        self.tables
            .iter()
            .filter(|table| table.open() > 0)
            .find_map(|table| table.conflict.as_deref())
    }

    /// Says what has been compared, and how the databases differ.
    pub(super) fn report(&self) -> Vec<String> {
        let rows: u64 = self.tables.iter().map(|table| table.count).sum();
        let meanings = self.tables.iter().flat_map(|table| &table.transfer.meanings);
        let columns = meanings
            .filter(|meaning| **meaning != Meaning::Recomputed)
            .count();
        let mut compared = format!(
            "read back and compared {} with {} in {}",
            counted(rows, "row"),
            counted(columns as u64, "column"),
            counted(self.tables.len() as u64, "table")
        );
        if self.tables.iter().any(|table| table.ledger.is_extended) {
            compared += ", and all rows that were written meanwhile";
        }
        [compared].into_iter().chain(self.notes.iter().cloned()).collect()
    }
}

/// A number with its noun, such as `1 row` or `2 rows`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn notes(creation: &Creation, lacking: Vec<String>, transfers: &[Transfer]) -> Vec<String> {
    let recomputed = transfers.iter().flat_map(|transfer| {
        let columns = transfer.from.columns.iter().zip(&transfer.meanings);
        let recomputed = columns.filter(|(_, meaning)| **meaning == Meaning::Recomputed);
        recomputed.map(|(column, _)| format!("{}.{}", transfer.from.table, column.name))
    });
    let lists = [
        (
            "these columns were generated again by the same expressions, and were not compared",
            recomputed.collect(),
        ),
        (
            "the rows or other data of these parts were left behind",
            creation.data_left_behind.clone(),
        ),
        ("these parts were left behind", creation.left_behind.clone()),
        (
            "these properties of the old tables were not copied",
            creation.incidentals.iter().cloned().collect(),
        ),
        (
            "the tables that the new database already had lack these parts",
            lacking,
        ),
    ];

    let mut lines: Vec<String> = Vec::new();
    for (what, items) in lists {
        for item in items {
            match lines.last_mut() {
                Some(line) if line.starts_with(what) && line.len() + item.len() < LIST_LEN_MAX => {
                    *line += &format!(", {item}")
                }
                _ => lines.push(format!("{what}: {item}")),
            }
        }
    }
    lines
}

/// Plans the copy of the app's jobs, if either database has a table for them.
async fn transfer_of_jobs(databases: Databases<'_>) -> Result<Option<Transfer>, TablesError> {
    let Databases {
        from,
        to,
        included: Included { app, .. },
    } = databases;
    if JobsTable::find(from, from.dialect(), app).await?.is_none() && !JobsTable::has_jobs(to, app).await? {
        return Ok(None);
    }
    let old = table_of_jobs(from, app, "old").await?;
    let new = table_of_jobs(to, app, "new").await?;
    let mut transfer = Transfer::new(&old, &new, databases.dialects()).map_err(TablesError::Refused)?;
    for selection in [&mut transfer.from, &mut transfer.to] {
        selection.only = Some(("app".to_owned(), app.to_owned()));
    }
    // A trigger would also log the jobs of other apps.
    transfer.is_loggable = false;
    Ok(Some(transfer))
}

/// Prepares the table of jobs in the old or the new database, and describes it.
async fn table_of_jobs(database: &dyn SqlTables, app: &str, which: &str) -> Result<Table, TablesError> {
    let refused =
        |why: String| TablesError::Refused(format!("the table of jobs in the {which} database {why}"));
    let table = JobsTable::prepare(database, database.dialect(), app).await;
    let table = table.map_err(|error| match error {
        SqlError::Denied { .. } | SqlError::Syntax { .. } => refused(format!(
            "can't be prepared: {error}; let the database's user create tables"
        )),
        _ => error.into(),
    })?;
    table.description().ok_or_else(|| {
        refused(format!(
            "is hidden by another table of the same name: put the schema of {} first in the user's search path",
            table.qualified()
        ))
    })
}
