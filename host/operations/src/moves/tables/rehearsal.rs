//! Tries the statements of a copy before it begins, so that a missing privilege cannot stop it after hours.
//!
//! Some statements are otherwise needed only late: a delete when the app deletes a row, and the statements for sequences and
//! materialized views at the end. Nothing is changed here.

use weft_capabilities::sql::tables::{Dialect, Schema, TablesError, quoted};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::creation::Creation;
use super::database::Database;
use super::log::refuses_writes;
use super::overlap::{BESIDE_ACTORS, overlap};
use super::sequences::{self, Numbered};
use super::target::Databases;
use super::transfer::Transfer;

impl Databases<'_> {
    /// # Errors
    /// [`TablesError::Refused`] names a statement that either database denies, or a sequence that cannot continue.
    pub(super) async fn rehearse(
        self,
        old: &Schema,
        new: &Schema,
        creation: &Creation,
        transfers: &[Transfer],
    ) -> Result<(), TablesError> {
        let from = &Database::source(self.from);
        let to = &Database::target(self.to, transfers).await?;

        if old.dialect == Dialect::Postgres {
            let reads = transfers.iter().map(|transfer| async move {
                let what = format!(
                    "the table {} of the old database cannot be read",
                    transfer.from.table
                );
                unless_denied(from.try_reading(&transfer.from).await, &what)
            });
            overlap(BESIDE_ACTORS, reads.collect()).await?;
        }

        // The copy owns the tables that it creates, and a partitioned table gets no rows.
        let exists = |transfer: &&Transfer| {
            let mut tables = new.tables.iter();
            !creation.has("table", &transfer.to.table)
                && tables.any(|table| table.name == transfer.to.table && !table.is_partitioned)
        };
        for transfer in transfers
            .iter()
            .filter(exists)
            .filter(|_| new.dialect == Dialect::Postgres)
        {
            let what = format!(
                "the table {} of the new database cannot be filled",
                transfer.to.table
            );
            unless_denied(to.try_reading(&transfer.to).await, &what)?;

            let deletes = may_delete(from, &transfer.from.table).await?;
            unless_denied(
                to.try_changing(transfer, deletes).await.map_err(Into::into),
                &what,
            )?;
        }

        let old_numbers = Numbered {
            database: from,
            schema: old,
        };
        let new_numbers = Numbered {
            database: to,
            schema: new,
        };
        sequences::check(old_numbers, new_numbers, transfers, creation).await?;
        self.try_refreshing_views(old, new).await
    }
}

/// Whether the app can delete rows. The copy of a table to which it can only append needs no such privilege.
async fn may_delete(database: &Database<'_>, table: &str) -> Result<bool, SqlError> {
    if database.dialect == Dialect::Sqlite {
        return Ok(true);
    }
    let query = "SELECT has_table_privilege($1::text, 'DELETE')::int";
    Ok(database
        .number(query, vec![SqlValue::Text(quoted(table))])
        .await?
        == Some(1))
}

/// Turns a denial into a refusal that begins with `what`. The copy itself explains rejected values better.
pub(super) fn unless_denied(tried: Result<(), TablesError>, what: &str) -> Result<(), TablesError> {
    match tried {
        Err(TablesError::Sql(SqlError::Syntax { .. } | SqlError::Constraint { .. })) => Ok(()),
        tried => tried.map_err(|error| explain_denial(error, what)),
    }
}

/// Turns a denial into a refusal that begins with `what`, and leaves other errors as they are.
pub(super) fn explain_denial(error: TablesError, what: &str) -> TablesError {
    match error {
        TablesError::Sql(SqlError::Denied { what: denied }) => {
            TablesError::Refused(format!("{what}, because the server denies {denied}"))
        }
        TablesError::Sql(error) if refuses_writes(&error) => {
            TablesError::Refused(format!("{what}, because {error}"))
        }
        error => error,
    }
}
