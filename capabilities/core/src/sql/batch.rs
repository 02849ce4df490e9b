//! Batches: lists of statements that run as one transaction, and that a backend may send together.

use std::time::Instant;

use super::execution::{Effect, Output, deadline_of};
use super::{PARAMS_BYTES_MAX, RESULT_BYTES_MAX, Sql, SqlError, SqlValue, check_statement};

/// The maximum number of statements in a batch.
pub const STATEMENTS_MAX: usize = 1_000;
/// The name of [`STATEMENTS_MAX`] in errors.
pub const STATEMENTS_LIMIT: &str = "number of statements in a batch";
/// The name that errors give to the limit on the size of a batch's SQL and parameters.
pub const BYTES_LIMIT: &str = "batch in bytes";

/// One statement of a batch.
#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// Its text.
    pub text: String,
    /// Its parameters.
    pub params: Vec<SqlValue>,
    /// The output that the caller wants.
    pub effect: Effect,
}

/// Why a batch failed. It had no effect unless its error says so.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct BatchError {
    /// The index of the statement that failed. `None` if the batch failed as a whole, for example in its commit.
    pub statement: Option<usize>,
    /// The error.
    pub error: SqlError,
}

/// The outputs of all statements of a batch, in their order.
pub type BatchResult = Result<Vec<Output>, BatchError>;

impl BatchError {
    /// Returns a function that attributes an error to the statement with this index.
    pub fn at(index: usize) -> impl Fn(SqlError) -> Self {
        move |error| Self {
            statement: Some(index),
            error,
        }
    }
}

impl From<SqlError> for BatchError {
    fn from(error: SqlError) -> Self {
        Self {
            statement: None,
            error,
        }
    }
}

/// Checks a batch against the limits.
///
/// # Errors
/// [`SqlError::TooLarge`].
pub fn check(statements: &[Statement]) -> Result<(), BatchError> {
    let too_large = |what, len_max| Err(SqlError::TooLarge { what, len_max }.into());
    if statements.len() > STATEMENTS_MAX {
        return too_large(STATEMENTS_LIMIT, STATEMENTS_MAX);
    }
    let mut bytes = 0;
    for (index, Statement { text, params, .. }) in statements.iter().enumerate() {
        check_statement(text, params).map_err(BatchError::at(index))?;
        bytes += text.len() + params.iter().map(SqlValue::len).sum::<usize>();
    }
    if bytes > PARAMS_BYTES_MAX {
        return too_large(BYTES_LIMIT, PARAMS_BYTES_MAX);
    }
    Ok(())
}

/// Collects the outputs of a batch, which together have the size limit of one result.
#[derive(Debug, Default)]
pub struct Outputs {
    all: Vec<Output>,
    bytes: usize,
}

impl Outputs {
    /// Adds the output of the next statement.
    ///
    /// # Errors
    /// [`SqlError::TooLarge`].
    pub fn push(&mut self, output: Output) -> Result<(), SqlError> {
        if let Output::Rows(result) = &output {
            self.bytes += result.rows.iter().flatten().map(SqlValue::len).sum::<usize>();
            self.bytes += result.columns.iter().map(String::len).sum::<usize>();
        }
        // The backend has checked a single result.
        if self.bytes > RESULT_BYTES_MAX && !self.all.is_empty() {
            return Err(SqlError::TooLarge {
                what: "result in bytes",
                len_max: RESULT_BYTES_MAX,
            });
        }
        self.all.push(output);
        Ok(())
    }

    /// The number of outputs.
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// The outputs.
    pub fn finish(self) -> Vec<Output> {
        self.all
    }
}

/// Whether a batch certainly changes nothing in `database`.
pub fn only_reads(database: &(impl Sql + ?Sized), statements: &[Statement]) -> bool {
    statements
        .iter()
        .all(|statement| statement.effect == Effect::Rows && database.only_reads(&statement.text))
}

/// Runs a batch with the other functions of [`Sql`]. A batch that only reads needs no transaction.
///
/// # Errors
/// [`BatchError`].
pub async fn run_one_by_one(
    database: &(impl Sql + ?Sized),
    statements: Vec<Statement>,
    deadline: Option<Instant>,
) -> BatchResult {
    check(&statements)?;
    let deadline = Some(deadline_of(deadline));
    let mut transaction = if only_reads(database, &statements) {
        None
    } else {
        Some(database.begin(deadline).await?)
    };
    let mut outputs = Outputs::default();
    for (index, Statement { text, params, effect }) in statements.into_iter().enumerate() {
        let output = match (&mut transaction, effect) {
            (None, _) => database.query(&text, params, deadline).await.map(Output::Rows),
            (Some(open), Effect::Rows) => open.query(&text, params).await.map(Output::Rows),
            (Some(open), Effect::Changes) => open.execute(&text, params).await.map(Output::Executed),
        };
        output
            .and_then(|output| outputs.push(output))
            .map_err(BatchError::at(index))?;
    }
    if let Some(transaction) = transaction {
        transaction.commit().await?;
    }
    Ok(outputs.finish())
}
