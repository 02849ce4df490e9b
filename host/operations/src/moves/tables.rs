//! Copies tables from one database to another, and proves that the copy is equal.
//!
//! [`creation`] plans the tables that the new database lacks, and a part that it cannot reproduce stops the copy.
//! [`transfer`] pairs the tables of both databases, and [`rounds`] copies the rows and reads each of them back. The host
//! cannot tell which rows a statement changes, so the old tables are read once more while writes are paused. Only the rows
//! that have changed are then copied and compared. This module must not know why anything is copied.
//!
//! The table of jobs is not translated like the app's tables. It is prepared in the new database with all of its indexes,
//! and gets only the rows of the provider's app, because other apps may have jobs in the same tables.

mod comparison;
mod creation;
mod database;
mod expression;
mod lacking;
mod ledger;
mod names;
mod rounds;
mod rows;
mod sequences;
mod target;
#[cfg(test)]
mod tests;
mod transfer;
mod translation;
mod values;

use std::collections::BTreeMap;

use weft_capabilities::sql::SqlError;
use weft_capabilities::sql::jobs::JobsTable;
use weft_capabilities::sql::tables::{Schema, SqlTables, Table, TablesError};

pub(super) use self::creation::{Creation, statements};
use self::creation::{id, listing};
use self::database::Database;
use self::ledger::PageFile;
use self::rounds::Rounds;
use self::rows::{Steps, TableRows, file_error};
use self::sequences::Numbered;
pub(super) use self::target::{Databases, Included, first_with_rows, in_use};
use self::transfer::Transfer;
use crate::copy::keys::Copied;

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

    /// Copies the tables. If writes to the old database are paused, both databases then have the same rows. Otherwise some
    /// rows may be left for a later call.
    ///
    /// # Errors
    /// [`TablesError`]; what was copied stays.
    pub(super) async fn run(
        &mut self,
        databases: Databases<'_>,
        is_paused: bool,
        copied: &Copied,
    ) -> Result<(), TablesError> {
        let Created {
            old, new, creation, ..
        } = self.with_tables(databases).await?;
        let dialects = databases.dialects();
        let mut transfers =
            transfer::plan(&old.tables, &new.tables, dialects).map_err(TablesError::Refused)?;
        for transfer in &mut transfers {
            transfer.is_created = self.created.contains_key(&id("table", &transfer.to.table));
        }
        let pairs = old
            .tables
            .iter()
            .filter_map(|table| Some((table, dialects.table(table, &new.tables)?)));
        let existing = pairs.filter(|(_, new)| !self.created.contains_key(&id("table", &new.name)));
        self.notes = notes(
            &creation,
            existing
                .flat_map(|(old, new)| lacking::lacking(old, new))
                .collect(),
        );
        transfers.extend(transfer_of_jobs(databases).await?);
        self.continue_with(transfers);

        let names: Vec<_> = self
            .tables
            .iter()
            .map(|table| table.transfer.to.table.clone())
            .collect();
        let (from, to) = (
            Database::source(databases.from),
            Database::target(databases.to, &names).await?,
        );
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(PageFile::create().map_err(file_error)?),
        };
        let mut rounds = Rounds {
            steps: Steps {
                from: &from,
                to: &to,
                file,
                copied,
            },
            tables: &mut self.tables,
            is_paused,
        };
        if !is_paused {
            return rounds.while_used().await;
        }
        rounds.while_paused().await?;
        let transfers: Vec<_> = self.tables.iter().map(|table| &table.transfer).collect();
        let (from, to) = (
            Numbered {
                database: &from,
                schema: &old,
            },
            Numbered {
                database: &to,
                schema: &new,
            },
        );
        sequences::copy(from, to, &transfers, |sequence| {
            self.created.contains_key(&id("sequence", &sequence.name))
        })
        .await
    }

    /// Keeps the progress of each table whose definitions have not changed.
    fn continue_with(&mut self, transfers: Vec<Transfer>) {
        let mut before = std::mem::take(&mut self.tables);
        for transfer in transfers {
            let same = before.iter().position(|table| table.transfer == transfer);
            self.tables
                .push(same.map_or_else(|| TableRows::new(transfer), |at| before.swap_remove(at)));
        }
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
        let columns: usize = self
            .tables
            .iter()
            .map(|table| table.transfer.from.columns.len())
            .sum();
        let compared = format!(
            "read back and compared {} with {} in {}",
            counted(rows, "row"),
            counted(columns as u64, "column"),
            counted(self.tables.len() as u64, "table")
        );
        [compared].into_iter().chain(self.notes.iter().cloned()).collect()
    }
}

/// A number with its noun, such as `1 row` or `2 rows`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn notes(creation: &Creation, lacking: Vec<String>) -> Vec<String> {
    let lists = [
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
    let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
    lists
        .map(|(what, items)| format!("{what}: {}", listing(&items)))
        .collect()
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
    let (old, new) = (
        table_of_jobs(from, app, "old").await?,
        table_of_jobs(to, app, "new").await?,
    );
    let mut transfer = Transfer::new(&old, &new, databases.dialects()).map_err(TablesError::Refused)?;
    for selection in [&mut transfer.from, &mut transfer.to] {
        selection.only = Some(("app".to_owned(), app.to_owned()));
    }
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
