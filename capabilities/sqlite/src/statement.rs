//! Runs one statement: parameters in, rows out.

use std::time::Instant;

use bytes::Bytes;
use rusqlite::types::ValueRef;
use rusqlite::{Row, Statement};
use weft_capabilities::sql::execution::{Effect, Output};
use weft_capabilities::sql::tables::verb;
use weft_capabilities::sql::{BoundedRows, Executed, Rows, SqlError, SqlValue, denial};

use crate::connection::{Connection, Stop, explain};
use crate::job::{Call, JobState};
use crate::prepared::Prepared;

/// Why a statement failed.
pub(crate) enum Failed {
    Sqlite(rusqlite::Error),
    Refused(SqlError),
}

impl From<rusqlite::Error> for Failed {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sqlite(error)
    }
}

impl From<SqlError> for Failed {
    fn from(error: SqlError) -> Self {
        Self::Refused(error)
    }
}

impl Failed {
    pub(crate) fn explain(self, stop: Option<Stop>) -> SqlError {
        match self {
            Self::Sqlite(error) => explain(error, stop),
            Self::Refused(error) => error,
        }
    }

    /// Like [`Self::explain`], for an actor's `statement`. SQLite's own message does not say what it has denied.
    pub(crate) fn explain_for(self, statement: &str, stop: Option<Stop>) -> SqlError {
        match self.explain(stop) {
            SqlError::Denied { .. } => denial::of_command(&verb(statement)),
            error => error,
        }
    }
}

/// Properties of a prepared statement, which are valid until the schema changes. Asking SQLite for them takes as long
/// as a small read.
pub(crate) struct Shape {
    /// For each parameter of the statement, the number of its value, from 1.
    params: Vec<usize>,
    columns: Vec<String>,
    /// Which columns are declared as booleans.
    booleans: Vec<bool>,
}

impl Shape {
    pub(crate) fn of(statement: &Statement<'_>) -> Result<Self, SqlError> {
        let (columns, booleans) = columns(statement);
        Ok(Self {
            params: params_of(statement)?,
            columns,
            booleans,
        })
    }
}

/// Runs a read with a known shape.
pub(crate) fn read(
    statement: &mut Statement<'_>,
    params: &[SqlValue],
    shape: &Shape,
) -> Result<Output, Failed> {
    bind_as(statement, params, &shape.params)?;
    let mut rows = statement.raw_query();
    let mut result = BoundedRows::new(shape.columns.clone());
    while let Some(row) = rows.next()? {
        let values = values(row, &shape.booleans, &mut result)?;
        result.push(values)?;
    }
    Ok(Output::Rows(result.finish()))
}

/// Prepares a statement and runs it with `step`, whose last argument is whether the statement changes the schema.
pub(crate) fn prepare_and_run(
    connection: &Connection,
    call: &Call,
    deadline: Instant,
    job_state: JobState,
    step: impl FnOnce(&Connection, &mut Statement<'_>, bool) -> Result<Output, Failed>,
) -> Result<Output, SqlError> {
    connection.take_changes_schema();
    if let Some(last_row) = &call.last_row {
        connection.set_last_row(last_row.get());
    }
    let (done, stop) = connection.run_stoppable(Some(deadline), Some(job_state), |connection| {
        let mut prepared = Prepared::new(&connection.sqlite, &call.statement)?;
        let changes_schema = connection.take_changes_schema();
        let done = step(connection, &mut prepared, changes_schema);
        if changes_schema {
            // It won't run again soon, and only its first preparation shows what it changes.
            prepared.discard();
            connection.schema_changed();
        }
        done
    });
    if let (Ok(_), Some(last_row)) = (&done, &call.last_row) {
        last_row.set(connection.sqlite.last_insert_rowid());
    }
    done.map_err(|failed| failed.explain_for(&call.statement, stop))
}

/// Runs a statement to its end, for the output that `call` wants.
pub(crate) fn run(
    connection: &Connection,
    statement: &mut Statement<'_>,
    call: &Call,
) -> Result<Output, Failed> {
    bind(statement, &call.params)?;
    if needs_undo(connection, statement, &call.statement)? {
        all_or_nothing(connection, || step_to_end(connection, statement, call.effect))
    } else {
        step_to_end(connection, statement, call.effect)
    }
}

/// Whether SQLite may keep changes of a statement that fails. Other writes get no savepoint, because
/// each savepoint makes FTS5 write out its index.
fn needs_undo(connection: &Connection, statement: &Statement<'_>, text: &str) -> Result<bool, Failed> {
    let may_use_fail = || {
        text.as_bytes()
            .windows(4)
            .any(|part| part.eq_ignore_ascii_case(b"fail"))
    };
    Ok(!statement.readonly()
        && (connection.schema_may_use_fail()? || statement.column_count() > 0 || may_use_fail()))
}

/// Undoes all changes of `write` if it fails. SQLite itself keeps them if the rows of `RETURNING` are not read to their
/// end, and after a conflict that is resolved by `FAIL`.
fn all_or_nothing(
    connection: &Connection,
    write: impl FnOnce() -> Result<Output, Failed>,
) -> Result<Output, Failed> {
    let (begin, keep, undo) = if connection.sqlite.is_autocommit() {
        ("BEGIN IMMEDIATE", "COMMIT", "ROLLBACK")
    } else {
        ("SAVEPOINT s", "RELEASE s", "ROLLBACK TO s; RELEASE s")
    };
    connection.own(begin)?;
    let done = write().and_then(|output| Ok(connection.own(keep).map(|()| output)?));
    // SQLite has rolled back the whole transaction if the statement was interrupted, or if the disk is full.
    if done.is_err() && !connection.sqlite.is_autocommit() && connection.own(undo).is_err() {
        connection.own("ROLLBACK")?;
    }
    done
}

fn step_to_end(
    connection: &Connection,
    statement: &mut Statement<'_>,
    effect: Effect,
) -> Result<Output, Failed> {
    match effect {
        Effect::Rows => Ok(Output::Rows(rows(statement)?)),
        Effect::Changes => {
            let before = connection.sqlite.total_changes();
            let mut rows = statement.raw_query();
            while rows.next()?.is_some() {}
            // If this statement changed nothing, `changes` still reports an earlier statement. The total also counts
            // changes by triggers and foreign keys.
            let changed = connection.sqlite.total_changes() != before;
            let rows_affected = if changed { connection.sqlite.changes() } else { 0 };
            Ok(Output::Executed(Executed { rows_affected }))
        }
    }
}

fn bind(statement: &mut Statement<'_>, params: &[SqlValue]) -> Result<(), Failed> {
    let numbers = params_of(statement)?;
    bind_as(statement, params, &numbers)
}

fn params_of(statement: &Statement<'_>) -> Result<Vec<usize>, SqlError> {
    let number = |index| {
        // To SQLite, `$1` is a name: it numbers parameters by their first use.
        let number = match statement.parameter_name(index) {
            None => Some(index),
            Some(name) => name
                .strip_prefix(['$', '?'])
                .and_then(|number| number.parse().ok()),
        };
        number
            .filter(|&number| number > 0)
            .ok_or_else(|| wrong_params("parameters are written $1, $2 and so on".to_owned()))
    };
    (1..=statement.parameter_count()).map(number).collect()
}

/// Binds `params`. For each parameter of the statement, `numbers` has the number of its value.
fn bind_as(statement: &mut Statement<'_>, params: &[SqlValue], numbers: &[usize]) -> Result<(), Failed> {
    for (index, number) in std::iter::zip(1.., numbers) {
        if let Some(value) = params.get(number - 1) {
            statement.raw_bind_parameter(index, to_sqlite(value))?;
        }
    }
    let params_used = numbers.iter().copied().max().unwrap_or(0);
    if params_used != params.len() {
        let message = format!(
            "the statement has parameters up to ${params_used}, but {} were given",
            params.len()
        );
        return Err(wrong_params(message).into());
    }
    Ok(())
}

fn wrong_params(message: String) -> SqlError {
    SqlError::Syntax { message }
}

pub(crate) fn to_sqlite(value: &SqlValue) -> ValueRef<'_> {
    match value {
        SqlValue::Null => ValueRef::Null,
        SqlValue::Boolean(value) => ValueRef::Integer((*value).into()),
        SqlValue::Integer(value) => ValueRef::Integer(*value),
        SqlValue::Real(value) => ValueRef::Real(*value),
        SqlValue::Text(text) => ValueRef::Text(text.as_bytes()),
        SqlValue::Blob(bytes) => ValueRef::Blob(bytes),
    }
}

fn rows(statement: &mut Statement<'_>) -> Result<Rows, Failed> {
    let mut rows = statement.raw_query();
    let mut begun = None;
    while let Some(row) = rows.next()? {
        // Read after the first step, which may prepare the statement again for a schema with other columns.
        let (result, booleans) = begun.get_or_insert_with(|| {
            let (columns, booleans) = columns(row.as_ref());
            (BoundedRows::new(columns), booleans)
        });
        let values = values(row, booleans, result)?;
        result.push(values)?;
    }
    drop(rows);
    let result = begun.map_or_else(|| BoundedRows::new(columns(statement).0), |(result, _)| result);
    Ok(result.finish())
}

fn values(row: &Row<'_>, booleans: &[bool], result: &mut BoundedRows) -> Result<Vec<SqlValue>, Failed> {
    let mut values = Vec::with_capacity(booleans.len());
    for (index, &boolean) in booleans.iter().enumerate() {
        let value = row.get_ref(index)?;
        result.admit(match value {
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => bytes.len(),
            _ => 0,
        })?;
        values.push(match value {
            ValueRef::Null => SqlValue::Null,
            ValueRef::Integer(value @ (0 | 1)) if boolean => SqlValue::Boolean(value == 1),
            ValueRef::Integer(value) => SqlValue::Integer(value),
            ValueRef::Real(value) => SqlValue::Real(value),
            // By a cast, SQLite accepts any bytes as text.
            ValueRef::Text(text) => SqlValue::Text(String::from_utf8_lossy(text).into_owned()),
            ValueRef::Blob(bytes) => SqlValue::Blob(Bytes::copy_from_slice(bytes)),
        });
    }
    Ok(values)
}

/// The names of a statement's columns, and which of those are declared as booleans.
fn columns(statement: &Statement<'_>) -> (Vec<String>, Vec<bool>) {
    let mut names = Vec::with_capacity(statement.column_count());
    let mut booleans = Vec::with_capacity(statement.column_count());
    for column in statement.columns() {
        names.push(column.name().to_owned());
        let declared = column.decl_type().unwrap_or_default();
        booleans.push(declared.eq_ignore_ascii_case("boolean") || declared.eq_ignore_ascii_case("bool"));
    }
    (names, booleans)
}
