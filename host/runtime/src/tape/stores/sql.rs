//! Records SQL statements and transactions.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use weft_capabilities::sql::batch::{BatchResult, Statement};
use weft_capabilities::{Executed, Rows, Sql, SqlError, SqlTransaction, SqlValue};

use super::{Taped, through};
use crate::tape::{Effect, Exchange};

type Answer<'a, T> = BoxFuture<'a, Result<T, SqlError>>;

/// Every other statement counts as a write.
fn is_select(statement: &str) -> bool {
    statement
        .trim_start()
        .get(..6)
        .is_some_and(|word| word.eq_ignore_ascii_case("select"))
}

impl<T> Taped<T> {
    fn statement(&self, name: &'static str, statement: &str, params: &[SqlValue]) -> Option<Exchange> {
        let effect = if is_select(statement) {
            Effect::Reads
        } else {
            Effect::Writes
        };
        self.exchange(name, effect, &[("statement", &statement), ("params", &params)])
    }
}

impl Sql for Taped<Arc<dyn Sql>> {
    fn query<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> Answer<'a, Rows> {
        through(
            self.statement("sql.query", statement, &params),
            self.inner.query(statement, params, deadline),
        )
    }

    fn execute<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> Answer<'a, Executed> {
        through(
            self.statement("sql.execute", statement, &params),
            self.inner.execute(statement, params, deadline),
        )
    }

    fn begin(&self, deadline: Option<Instant>) -> Answer<'_, Box<dyn SqlTransaction>> {
        let begun = through(
            self.exchange("sql.begin", Effect::Reads, &[]),
            self.inner.begin(deadline),
        );
        Box::pin(async {
            Ok(Box::new(Taped {
                inner: begun.await?,
                link: self.link.clone(),
            }) as _)
        })
    }

    fn batch(&self, statements: Vec<Statement>, deadline: Option<Instant>) -> BoxFuture<'_, BatchResult> {
        let only_selects = statements.iter().all(|statement| is_select(&statement.text));
        let effect = if only_selects {
            Effect::Reads
        } else {
            Effect::Writes
        };
        through(
            self.exchange("sql.batch", effect, &[("statements", &statements)]),
            self.inner.batch(statements, deadline),
        )
    }

    fn only_reads(&self, statement: &str) -> bool {
        self.inner.only_reads(statement)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }
}

impl SqlTransaction for Taped<Box<dyn SqlTransaction>> {
    fn query<'a>(&'a mut self, statement: &'a str, params: Vec<SqlValue>) -> Answer<'a, Rows> {
        through(
            self.statement("sql.transaction.query", statement, &params),
            self.inner.query(statement, params),
        )
    }

    fn execute<'a>(&'a mut self, statement: &'a str, params: Vec<SqlValue>) -> Answer<'a, Executed> {
        through(
            self.statement("sql.transaction.execute", statement, &params),
            self.inner.execute(statement, params),
        )
    }

    /// Only durable calls use this, and they are recorded as calls.
    fn execute_as_login<'a>(&'a mut self, statement: &'a str, params: Vec<SqlValue>) -> Answer<'a, Executed> {
        self.inner.execute_as_login(statement, params)
    }

    fn commit(self: Box<Self>) -> Answer<'static, ()> {
        through(
            self.exchange("sql.commit", Effect::Writes, &[]),
            self.inner.commit(),
        )
    }

    fn rollback(self: Box<Self>) -> Answer<'static, ()> {
        // New code that fails in a transaction rolls it back. The replay must go on, or it would not see that failure.
        if crate::tape::current().is_some_and(|tape| {
            tape.player()
                .is_some_and(|player| !player.expects("sql.rollback"))
        }) {
            return Box::pin(async { Ok(()) });
        }
        through(
            self.exchange("sql.rollback", Effect::Writes, &[]),
            self.inner.rollback(),
        )
    }
}
