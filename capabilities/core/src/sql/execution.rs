//! Helpers that SQL backends share to execute statements: the requested kind of output, deadlines, and transactions
//! that run every statement through one function.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Executed, Rows, SqlError, SqlTransaction, SqlValue};

/// The time limit of a statement or a transaction whose caller has no deadline: both hold a connection.
pub const TIME_DEFAULT: Duration = Duration::from_secs(60);

/// The deadline of a statement or a transaction: the caller's, or else [`TIME_DEFAULT`] from now.
pub fn deadline_of(deadline: Option<Instant>) -> Instant {
    deadline.unwrap_or_else(|| Instant::now() + TIME_DEFAULT)
}

/// The output that the caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The rows, for `query`.
    Rows,
    /// The number of changed rows, for `execute`.
    Changes,
}

/// The output of a statement.
#[derive(Debug, PartialEq)]
pub enum Output {
    /// The output for [`Effect::Rows`].
    Rows(Rows),
    /// The output for [`Effect::Changes`].
    Executed(Executed),
}

impl Output {
    /// The rows; none if the statement has only an effect.
    pub fn rows(self) -> Rows {
        match self {
            Self::Rows(rows) => rows,
            Self::Executed(_) => Rows::default(),
        }
    }

    /// The number of changed rows.
    pub fn executed(self) -> Executed {
        match self {
            Self::Executed(executed) => executed,
            Self::Rows(_) => Executed { rows_affected: 0 },
        }
    }
}

/// The reason why a transaction ended without a request from its caller. The caller's handle shares this value with the
/// code that ends the transaction. Only the first reason is kept.
#[derive(Debug, Clone, Default)]
pub struct EndReason(Arc<OnceLock<&'static str>>);

impl EndReason {
    /// The transaction's deadline passed.
    pub const TIME_UP: &'static str = "its time was up";
    /// A statement failed, and the server accepts no further statements in the transaction.
    pub const FAILED: &'static str = "a statement failed";
    /// The caller dropped the future of a statement.
    pub const LEFT: &'static str = "a statement's caller left";

    /// Sets the reason, unless there is one.
    pub fn set(&self, reason: &'static str) {
        self.0.get_or_init(|| reason);
    }

    /// Whether the transaction has ended for a known reason.
    pub fn is_set(&self) -> bool {
        self.0.get().is_some()
    }

    /// The error of later statements.
    pub fn error(&self) -> SqlError {
        let reason = self.0.get().copied().unwrap_or(Self::LEFT);
        SqlError::RolledBack { reason }
    }
}

/// A transaction that runs all statements by one function. Dropping it rolls it back.
pub trait Execute: Send + Sized + 'static {
    /// Runs a statement.
    fn run(
        &mut self,
        statement: &str,
        params: Vec<SqlValue>,
        effect: Effect,
    ) -> impl Future<Output = Result<Output, SqlError>> + Send;

    /// See [`SqlTransaction::execute_as_login`].
    fn run_as_login(
        &mut self,
        statement: &str,
        params: Vec<SqlValue>,
    ) -> impl Future<Output = Result<Output, SqlError>> + Send {
        self.run(statement, params, Effect::Changes)
    }

    /// Commits the transaction.
    fn commit(self) -> impl Future<Output = Result<(), SqlError>> + Send;

    /// Rolls the transaction back. Succeeds if the transaction was already rolled back.
    fn rollback(self) -> impl Future<Output = Result<(), SqlError>> + Send;
}

impl<T: Execute> SqlTransaction for T {
    fn query<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        let run = self.run(statement, params, Effect::Rows);
        run.map(|output| output.map(Output::rows)).boxed()
    }

    fn execute<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        let run = self.run(statement, params, Effect::Changes);
        run.map(|output| output.map(Output::executed)).boxed()
    }

    fn execute_as_login<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        let run = self.run_as_login(statement, params);
        run.map(|output| output.map(Output::executed)).boxed()
    }

    fn commit(self: Box<Self>) -> BoxFuture<'static, Result<(), SqlError>> {
        Execute::commit(*self).boxed()
    }

    fn rollback(self: Box<Self>) -> BoxFuture<'static, Result<(), SqlError>> {
        Execute::rollback(*self).boxed()
    }
}
