//! The SQL database of the actor's link `weft:sql`.
//!
//! Parameters are written `$1`, `$2` and so on, and are passed as a tuple. A row becomes a struct by the names of its
//! columns, a tuple by their order, or a single value if it has one column. A field without a column needs
//! `#[serde(default)]`. Columns of the types `json` and `jsonb` are parsed, unless their field is a string.
//!
//! ```no_run
//! use weft_sdk::sql;
//!
//! #[derive(serde::Deserialize)]
//! struct Booking {
//!     id: i64,
//!     guest: String,
//!     note: Option<String>,
//! }
//!
//! let transaction = sql::begin()?;
//! let id: i64 = transaction.query_one("INSERT INTO bookings (guest, room) VALUES ($1, $2) RETURNING id", ("Ada", 7))?;
//! transaction.execute("UPDATE rooms SET is_free = $1 WHERE id = $2", (false, 7))?;
//! transaction.commit()?;
//! let all: Vec<Booking> = sql::query("SELECT id, guest, note FROM bookings", ())?;
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```

mod array;
mod json;
mod params;
mod rows;
mod timestamps;

use serde::de::DeserializeOwned;

pub use self::array::Array;
use self::json::Outcome;
pub use self::params::{Json, Params};
use self::rows::Table;
use crate::host::weft::sql::database;
use crate::host::weft::sql::types;
pub use crate::host::weft::sql::types::Value;
use crate::host::weft::sql_batch::{batches, json_rows};
pub use crate::host::weft::sql_errors::server_errors::ServerError;
use crate::host::weft::sql_errors::server_errors::last_failure;
use crate::{ErrorKind, StoreError, host};

/// Runs a statement, and returns its rows.
pub fn query<T: DeserializeOwned>(statement: &str, params: impl Params) -> Result<Vec<T>, StoreError> {
    host::require()?;
    let outcomes = json_rows::query(statement, &params.into_values()?, false).map_err(failed)?;
    rows::convert(json::table(&outcomes)?)
}

/// Runs a statement, and returns its first row. Fails with [`ErrorKind::NotFound`] if there is no row.
pub fn query_one<T: DeserializeOwned>(statement: &str, params: impl Params) -> Result<T, StoreError> {
    required(query_optional(statement, params)?)
}

/// Runs a statement, and returns its first row, if there is one.
pub fn query_optional<T: DeserializeOwned>(
    statement: &str,
    params: impl Params,
) -> Result<Option<T>, StoreError> {
    Ok(query(statement, params)?.into_iter().next())
}

/// Runs a statement, and returns the number of changed rows.
pub fn execute(statement: &str, params: impl Params) -> Result<u64, StoreError> {
    host::require()?;
    database::execute(statement, &params.into_values()?).map_err(failed)
}

/// Begins a transaction. Durable calls that the actor makes meanwhile are part of it.
pub fn begin() -> Result<Transaction, StoreError> {
    host::require()?;
    database::begin().map(Transaction).map_err(failed)
}

/// An isolation level. SQLite is always serializable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement sees what is committed when it starts.
    ReadCommitted,
    /// All statements see the same snapshot.
    RepeatableRead,
    /// Transactions behave as if they ran one after the other.
    Serializable,
}

/// Like [`begin`], with another level than the provider's `isolation`.
pub fn begin_with(isolation: Isolation) -> Result<Transaction, StoreError> {
    let level = match isolation {
        Isolation::ReadCommitted => "READ COMMITTED",
        Isolation::RepeatableRead => "REPEATABLE READ",
        Isolation::Serializable => "SERIALIZABLE",
    };

    let transaction = begin()?;
    transaction.execute(&format!("SET TRANSACTION ISOLATION LEVEL {level}"), ())?;
    Ok(transaction)
}

/// Returns the code and the details with which Postgres has rejected the last statement that failed. They can quote the values of
/// rows.
pub fn server_error() -> Option<ServerError> {
    host::IS_PRESENT.then(|| last_failure(0)).flatten()
}

/// Statements that take effect together. Dropping the transaction rolls it back.
#[derive(Debug)]
#[must_use = "a transaction is rolled back unless it is committed"]
pub struct Transaction(database::Transaction);

impl Transaction {
    /// Like [`query`], within the transaction.
    pub fn query<T: DeserializeOwned>(
        &self,
        statement: &str,
        params: impl Params,
    ) -> Result<Vec<T>, StoreError> {
        let outcomes = json_rows::query_within(&self.0, statement, &params.into_values()?, false);
        rows::convert(json::table(&outcomes.map_err(failed)?)?)
    }

    /// Like [`query_one`], within the transaction.
    pub fn query_one<T: DeserializeOwned>(
        &self,
        statement: &str,
        params: impl Params,
    ) -> Result<T, StoreError> {
        required(self.query_optional(statement, params)?)
    }

    /// Like [`query_optional`], within the transaction.
    pub fn query_optional<T: DeserializeOwned>(
        &self,
        statement: &str,
        params: impl Params,
    ) -> Result<Option<T>, StoreError> {
        Ok(self.query(statement, params)?.into_iter().next())
    }

    /// Like [`execute`], within the transaction.
    pub fn execute(&self, statement: &str, params: impl Params) -> Result<u64, StoreError> {
        self.0.execute(statement, &params.into_values()?).map_err(failed)
    }

    /// Runs `work` after a savepoint. If `work` fails, only its own changes are undone, and the transaction can go on.
    ///
    /// The outer result is the failure of the savepoint itself, after which the transaction must not be committed.
    pub fn savepoint<T, E>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, E>,
    ) -> Result<Result<T, E>, StoreError> {
        // A name refers to its newest savepoint, so nested calls can share it.
        self.execute("SAVEPOINT weft", ())?;
        let outcome = work(self);

        if outcome.is_err() {
            self.execute("ROLLBACK TO SAVEPOINT weft", ())?;
        }
        self.execute("RELEASE SAVEPOINT weft", ())?;
        Ok(outcome)
    }

    /// Makes the changes durable and visible.
    pub fn commit(self) -> Result<(), StoreError> {
        database::Transaction::commit(self.0).map_err(failed)
    }

    /// Undoes the changes, and waits until the database has done so.
    pub fn rollback(self) -> Result<(), StoreError> {
        database::Transaction::rollback(self.0).map_err(failed)
    }
}

/// Statements that are sent together, and that run as one transaction.
///
/// ```no_run
/// let mut batch = weft_sdk::sql::Batch::new();
/// batch.execute("DELETE FROM visits WHERE path = $1", ("/",)).query("SELECT path FROM visits", ());
/// let mut outcomes = batch.run()?;
/// let (deleted, left) = (outcomes.changed(0)?, outcomes.rows::<String>(1)?);
/// # Ok::<(), weft_sdk::StoreError>(())
/// ```
#[derive(Debug, Default)]
pub struct Batch {
    statements: Vec<batches::Statement>,
    /// The first parameter that could not be converted.
    error: Option<StoreError>,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a statement whose outcome is its rows.
    pub fn query(&mut self, statement: &str, params: impl Params) -> &mut Self {
        self.add(statement, params.into_values(), true)
    }

    /// Adds a statement whose outcome is the number of changed rows.
    pub fn execute(&mut self, statement: &str, params: impl Params) -> &mut Self {
        self.add(statement, params.into_values(), false)
    }

    fn add(&mut self, text: &str, params: Result<Vec<Value>, StoreError>, returns_rows: bool) -> &mut Self {
        match params {
            Ok(params) => self.statements.push(batches::Statement {
                text: text.to_owned(),
                params,
                returns_rows,
            }),
            Err(error) => drop(
                self.error
                    .get_or_insert(error.in_statement(Some(self.statements.len()))),
            ),
        }
        self
    }

    /// Runs the statements in their order. After an error other than [`ErrorKind::MayHaveCommitted`], nothing has changed.
    pub fn run(&self) -> Result<Outcomes, StoreError> {
        self.error.clone().map_or_else(host::require, Err)?;
        let outcomes = json_rows::batch(&self.statements).map_err(|failure| {
            failed(failure.cause).in_statement(failure.statement.map(|index| index as usize))
        })?;
        Ok(Outcomes(
            json::outcomes(&outcomes)?.into_iter().map(Some).collect(),
        ))
    }
}

/// The outcomes of a [`Batch`], by the index of their statement.
#[derive(Debug)]
pub struct Outcomes(Vec<Option<Outcome>>);

impl Outcomes {
    /// Takes the rows of a statement that was added with [`Batch::query`].
    pub fn rows<T: DeserializeOwned>(&mut self, index: usize) -> Result<Vec<T>, StoreError> {
        let is_rows = |outcome: &mut Outcome| matches!(outcome, Outcome::Rows(_));
        match self.0.get_mut(index).and_then(|outcome| outcome.take_if(is_rows)) {
            Some(Outcome::Rows(set)) => rows::convert(set),
            _ => Err(StoreError::other(format_args!(
                "the batch has no query at index {index}, or its rows were taken"
            ))),
        }
    }

    /// Returns the number of changed rows of a statement that was added with [`Batch::execute`].
    pub fn changed(&self, index: usize) -> Result<u64, StoreError> {
        match self.0.get(index) {
            Some(Some(Outcome::Changed(count))) => Ok(*count),
            _ => Err(StoreError::other(format_args!(
                "the batch has no `execute` at index {index}"
            ))),
        }
    }
}

fn required<T>(row: Option<T>) -> Result<T, StoreError> {
    row.ok_or_else(|| StoreError::new(ErrorKind::NotFound, "the query returned no row"))
}

fn failed(error: types::Error) -> StoreError {
    use types::Error;
    match error {
        Error::Syntax(text) => StoreError::new(ErrorKind::Syntax, text),
        Error::Constraint(violation) => {
            StoreError::new(ErrorKind::Constraint(violation.kind), violation.message)
        }
        Error::Busy => StoreError::new(
            ErrorKind::Busy,
            "the database is busy, or the transaction conflicts with another transaction (see the provider's `isolation`)",
        ),
        Error::DeadlineExceeded => StoreError::new(
            ErrorKind::DeadlineExceeded,
            "the statement did not finish in time",
        ),
        Error::TooLarge(text) => StoreError::new(ErrorKind::TooLarge, text),
        Error::Denied(text) => StoreError::new(ErrorKind::Denied, text),
        Error::Unavailable(text) => StoreError::new(ErrorKind::Unavailable, text),
        Error::MayHaveCommitted => StoreError::new(
            ErrorKind::MayHaveCommitted,
            "the connection was lost, so it is unknown whether the change was committed",
        ),
        Error::Other(text) => StoreError::other(text),
    }
}
