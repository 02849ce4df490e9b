//! Tells the operator what a copy will change, before it starts.

use weft_capabilities::sql::jobs::JobsTable;
use weft_capabilities::sql::tables::{Dialect, Schema, TablesError};

use super::creation::Creation;
use super::database::{Database, Selection};
use super::differences::differences;
use super::lacking::lacking;
use super::log::{COUNT_LIMIT, is_large};
use super::overlap::{BESIDE_ACTORS, overlap};
use super::target::Databases;
use super::transfer;

impl Databases<'_> {
    /// Returns sentences about the names and types that change, the parts that stay behind, and the tables that prolong the
    /// pause. Nothing is changed.
    ///
    /// # Errors
    /// [`TablesError::Refused`] names the types that have no translation.
    pub(crate) async fn preview(self) -> Result<Vec<String>, TablesError> {
        let (old, new) = self.schemas().await?;
        let creation = match self.plan(&old, &new).await {
            // The former file of the provider may have the tables, but only the move can open that file.
            Err(TablesError::Refused(why)) if new.dialect == Dialect::Sqlite => {
                let mut notes = differences(&old.tables, &old.tables, self.dialects());
                notes.extend(self.other_behaviour(&old).await?);
                notes.push(format!("unless the SQLite file has the tables already, {why}"));
                return Ok(notes);
            }
            planned => planned?,
        };
        let mut notes = differences(&old.tables, &creation.tables, self.dialects());
        notes.extend(self.other_behaviour(&old).await?);

        let existing = old
            .tables
            .iter()
            .filter_map(|table| Some(lacking(table, self.dialects().table(table, &new.tables)?)));
        let mut lists = vec![
            (
                "the copy adds these parts to the new database",
                creation
                    .preparations
                    .iter()
                    .map(|part| format!("the {}", part.id))
                    .collect(),
            ),
            (
                "the tables that the new database already has lack these parts",
                existing.flatten().collect(),
            ),
            (
                "the pause of writes must read these large tables in full, and fails after 8 s",
                self.read_in_full(&old, &creation).await?,
            ),
        ];
        // Otherwise the refusal names them.
        if self.included.leave_behind {
            lists.push(("these definitions are not copied", creation.left_behind));
            lists.push((
                "the rows or other data of these parts are not copied",
                creation.data_left_behind,
            ));
        }

        lists.retain(|(_, items)| !items.is_empty());
        notes.extend(
            lists
                .into_iter()
                .map(|(what, items)| format!("{what}: {}", items.join(", "))),
        );
        Ok(notes)
    }

    /// The large tables that the pause scans or counts, each with the reason.
    async fn read_in_full(self, old: &Schema, creation: &Creation) -> Result<Vec<String>, TablesError> {
        let mut transfers =
            transfer::plan(&old.tables, &creation.tables, self.dialects()).unwrap_or_default();
        let source = &Database::source(self.from);

        let mut counts = Vec::new();
        for transfer in &mut transfers {
            transfer.is_created = creation.has("table", &transfer.to.table);
            let reason = if transfer.from.key.is_empty() {
                "it needs a primary key that is not deferrable"
            } else if !transfer.is_loggable {
                "a log needs Postgres 14, a database that accepts writes, a key that is not computed, and a user who owns the table and may create tables"
            } else if transfer.needs_count(self.dialects()) {
                "its rows are only counted, because the new table could merge two keys"
            } else {
                continue;
            };
            counts.push(async move {
                let count = source.count_up_to(&transfer.from, COUNT_LIMIT).await?;
                Ok(is_large(count).then(|| format!("{} ({reason})", transfer.from.table)))
            });
        }
        let mut large: Vec<_> = overlap(BESIDE_ACTORS, counts)
            .await?
            .into_iter()
            .flatten()
            .collect();

        let app = self.included.app;
        if let Some(table) = JobsTable::find(self.from, source.dialect, app)
            .await?
            .and_then(|table| table.description())
        {
            let jobs = Selection {
                table: table.name,
                columns: Vec::new(),
                key: Vec::new(),
                only: Some(("app".to_owned(), app.to_owned())),
            };
            if is_large(source.count_up_to(&jobs, COUNT_LIMIT).await?) {
                large.push(format!("{} (jobs are not logged)", jobs.table));
            }
        }
        Ok(large)
    }
}
