//! Runs an operator's script on the writer's thread, in one transaction. It has a connection of its own, so that temporary
//! tables and settings end with it.
//!
//! Foreign keys are checked at the end and have no actions meanwhile. SQLite changes most of a table's definition only by
//! replacing the table, which would otherwise delete the rows that refer to it.

use std::path::Path;
use std::time::Instant;

use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::{Batch, Error, OptionalExtension as _};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{ConstraintKind, SqlError};

use crate::SqliteOptions;
use crate::connection::{Connection, Role};
use crate::job::JobState;
use crate::schema::Schema;
use crate::statement::Failed;

pub(crate) fn run(
    writer: &Connection,
    schema: &Schema,
    script: &Script,
    deadline: Instant,
    job_state: JobState,
) -> Result<(), SqlError> {
    let path = Path::new(writer.sqlite.path().unwrap_or_default());
    let connection = Connection::open(path, Role::Writer, SqliteOptions::default())
        .map_err(|error| SqlError::Backend { source: error.into() })?;
    let (done, stop) = connection.run_stoppable(Some(deadline), Some(job_state), |connection| {
        connection.allow_scripts()?;
        connection.own("PRAGMA foreign_keys = OFF")?;
        connection.own("BEGIN IMMEDIATE")?;
        for text in [&script.before, &script.body, &script.after] {
            run_all(connection, text).map_err(|error| with_line(error, text))?;
        }
        check_foreign_keys(connection)?;
        Ok(schema.change(|| connection.own("COMMIT"))?)
    });
    done.map_err(|failed: Failed| failed.explain(stop))
}

fn run_all(connection: &Connection, text: &str) -> rusqlite::Result<()> {
    let mut batch = Batch::new(&connection.sqlite, text);
    while let Some(mut statement) = batch.next()? {
        let mut rows = statement.raw_query();
        while rows.next()?.is_some() {}
    }
    Ok(())
}

fn with_line(error: Error, text: &str) -> Failed {
    // `sql` is the rest of the text, from the statement that failed.
    let Error::SqlInputError { msg, sql, offset, .. } = &error else {
        return error.into();
    };
    let at = text.len().saturating_sub(sql.len()) + usize::try_from(*offset).unwrap_or_default();
    let line = 1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count();
    SqlError::Syntax {
        message: format!("line {line}: {msg}"),
    }
    .into()
}

fn check_foreign_keys(connection: &Connection) -> Result<(), Failed> {
    let violation = connection
        .sqlite
        .query_row("PRAGMA foreign_key_check", [], |row| {
            let (table, parent): (String, String) = (row.get(0)?, row.get(2)?);
            Ok(format!("rows of {table} refer to rows that {parent} lacks"))
        });
    match violation.optional()? {
        Some(message) => Err(SqlError::Constraint {
            kind: ConstraintKind::ForeignKey,
            message,
        }
        .into()),
        None => Ok(()),
    }
}
