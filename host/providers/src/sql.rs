//! Wraps a database with health checks and support for migration. Actors and other hosts use this wrapper.
//!
//! Transactions, and statements that may write, pass through the gate ([`super::gate`]). They are not tracked, because
//! the host does not know which rows a statement changes. A move asks the database instead.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{OwnedRwLockReadGuard, RwLockReadGuard};
use weft_capabilities::sql::batch::{self, BatchError, BatchResult, Statement};
use weft_capabilities::sql::changes::{Changes, LogId, LogRequest, Unlogged};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::tables::verb;
use weft_capabilities::{Executed, Rows, Sql, SqlError, SqlTransaction, SqlValue};

use super::custody::Access::{self, Reads, Writes};
use super::gate::{self, NotWritten};
use super::health::BACKEND_FAILED;
use super::reserve::Loan;
use super::statements::running::Listed;

/// Wraps a database.
pub type Gate = gate::Gate<dyn Sql, ()>;

/// The database behind a [`Gate`].
pub(super) struct Guarded(pub(super) Arc<Gate>);

impl Guarded {
    /// Rejects a statement that may add data while there is no room. A delete on a full disk gets a loan, which must last until its commit.
    fn check_room(gate: &Gate, statement: &str) -> Result<Option<Loan>, SqlError> {
        if matches!(&*verb(statement), "DELETE" | "DROP") {
            return Ok(gate.health.room_for_delete());
        }

        match gate.health.check_room() {
            Err(message) if !gate.store().only_reads(statement) => Err(SqlError::Unavailable { message }),
            _ => Ok(None),
        }
    }

    /// Waits while writes are paused. The statement counts as running until the result is dropped.
    async fn begin_write(
        &self,
        statement: &str,
    ) -> Result<(RwLockReadGuard<'_, ()>, Option<Listed>), SqlError> {
        let running = self.0.begin_write().await.map_err(not_written)?;
        self.0.check_linked(|_| true).map_err(not_written)?;
        Ok((running, self.listed(statement)))
    }

    fn listed(&self, statement: &str) -> Option<Listed> {
        self.0
            .is_tracking()
            .then(|| self.0.statements.add(statement, false))
    }

    async fn run_query(
        &self,
        statement: &str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
        is_reserved: bool,
    ) -> Result<Rows, SqlError> {
        self.check_circuit()?;
        let mut database = self.0.store();
        let mut running = None;
        if !database.only_reads(statement) {
            drop(database);
            let room = Self::check_room(&self.0, statement)?;
            running = Some((room, self.begin_write(statement).await?));
            // Get the database after the wait, because a migration may have replaced it.
            database = self.0.store();
        }
        let query = if is_reserved {
            database.query_reserved(statement, params, deadline)
        } else {
            database.query(statement, params, deadline)
        };
        let access = if running.is_some() { Writes } else { Reads };
        self.0.health.serve(access, query).await
    }

    fn check_circuit(&self) -> Result<(), SqlError> {
        if self.0.health.refuses() {
            Err(SqlError::Unavailable {
                message: BACKEND_FAILED.to_owned(),
            })
        } else {
            Ok(())
        }
    }
}

fn not_written(NotWritten(reason): NotWritten) -> SqlError {
    SqlError::Unavailable {
        message: reason.to_owned(),
    }
}

impl Sql for Guarded {
    fn query<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        self.run_query(statement, params, deadline, false).boxed()
    }

    fn query_reserved<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        self.run_query(statement, params, deadline, true).boxed()
    }

    fn execute<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        async move {
            self.check_circuit()?;
            let _room = Self::check_room(&self.0, statement)?;
            let _running = self.begin_write(statement).await?;
            let database = self.0.store();
            self.0
                .health
                .serve(Writes, database.execute(statement, params, deadline))
                .await
        }
        .boxed()
    }

    fn begin(&self, deadline: Option<Instant>) -> BoxFuture<'_, Result<Box<dyn SqlTransaction>, SqlError>> {
        async move {
            self.check_circuit()?;
            let running = self.0.begin_owned_write().await.map_err(not_written)?;
            let listed = self.0.is_tracking().then(|| self.0.statements.add("BEGIN", true));
            let database = self.0.store();
            let inner = self.0.health.serve(Reads, database.begin(deadline)).await?;
            let transaction = Transaction {
                inner,
                gate: self.0.clone(),
                _database: database,
                _running: running,
                listed,
                room: None,
            };
            Ok(Box::new(transaction) as Box<dyn SqlTransaction>)
        }
        .boxed()
    }

    fn batch(&self, statements: Vec<Statement>, deadline: Option<Instant>) -> BoxFuture<'_, BatchResult> {
        async move {
            self.check_circuit()?;
            let mut database = self.0.store();
            let mut running = None;
            if !batch::only_reads(&*database, &statements) {
                drop(database);
                let mut room = None;
                for (index, statement) in statements.iter().enumerate() {
                    let loan = Self::check_room(&self.0, &statement.text).map_err(BatchError::at(index))?;
                    room = room.or(loan);
                }
                let first = statements.first().map_or("", |statement| &statement.text);
                running = Some((room, self.begin_write(first).await?));
                database = self.0.store();
            }
            let access = if running.is_some() { Writes } else { Reads };
            let mut statement = None;
            let ran = async {
                let ran = database.batch(statements, deadline).await;
                ran.inspect_err(|failed| statement = failed.statement)
                    .map_err(|failed| failed.error)
            };
            let served = self.0.health.serve(access, ran).await;
            served.map_err(|error| BatchError { statement, error })
        }
        .boxed()
    }

    fn run_script(&self, script: Script, deadline: Instant) -> BoxFuture<'_, Result<(), SqlError>> {
        async move {
            // A script comes from a deploy, so it may also reach a database that an actor has just left.
            let running = self.0.begin_write().await.map_err(not_written)?;
            let _running = (running, self.listed(&script.body));
            let health = &self.0.health;
            // The script's own errors are for the operator, and say nothing about the backend's health.
            health.check_store(Writes, false).await?;
            let ran = self.0.store().run_script(script, deadline).await;
            health.check_store(Writes, true).await.and(ran)
        }
        .boxed()
    }

    fn job_notifications(&self) -> Option<tokio::sync::broadcast::Receiver<String>> {
        self.0.store().job_notifications()
    }

    fn announce_job(&self, actor: &str) {
        self.0.store().announce_job(actor);
    }

    fn change_log(&self, id: LogId, request: LogRequest) -> BoxFuture<'_, Result<Changes, SqlError>> {
        async move { self.0.store().change_log(id, request).await }.boxed()
    }

    fn count_unlogged(
        &self,
        id: LogId,
        table: String,
        key: Vec<String>,
    ) -> BoxFuture<'_, Result<Option<Unlogged>, SqlError>> {
        async move { self.0.store().count_unlogged(id, table, key).await }.boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move { self.0.store().close().await }.boxed()
    }
}

/// A transaction, which must end before writes are paused. Its fields are dropped in this order.
struct Transaction {
    inner: Box<dyn SqlTransaction>,
    gate: Arc<Gate>,
    /// Keeps the database open until the transaction has ended.
    _database: Arc<dyn Sql>,
    _running: OwnedRwLockReadGuard<()>,
    listed: Option<Listed>,
    room: Option<Loan>,
}

impl SqlTransaction for Transaction {
    fn query<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        async move {
            self.admit(statement)?;
            self.gate
                .health
                .serve(Reads, self.inner.query(statement, params))
                .await
        }
        .boxed()
    }

    fn execute<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        async move {
            self.admit(statement)?;
            self.gate
                .health
                .serve(Reads, self.inner.execute(statement, params))
                .await
        }
        .boxed()
    }

    fn execute_as_login<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        async move {
            self.admit(statement)?;
            let executed = self.inner.execute_as_login(statement, params);
            self.gate.health.serve(Reads, executed).await
        }
        .boxed()
    }

    fn commit(self: Box<Self>) -> BoxFuture<'static, Result<(), SqlError>> {
        self.end(Writes, |inner| inner.commit())
    }

    fn rollback(self: Box<Self>) -> BoxFuture<'static, Result<(), SqlError>> {
        self.end(Reads, |inner| inner.rollback())
    }
}

impl Transaction {
    /// Notes the next statement, and checks that it may run and that there is room for it.
    fn admit(&mut self, statement: &str) -> Result<(), SqlError> {
        if let Some(listed) = &self.listed {
            listed.set_text(statement);
        }

        if self.gate.is_left(|_| true) && !self.gate.store().only_reads(statement) {
            self.gate.check_linked(|_| true).map_err(not_written)?;
        }

        let loan = Guarded::check_room(&self.gate, statement)?;
        self.room = self.room.take().or(loan);
        Ok(())
    }

    /// Commits or rolls back, and holds the gate until that is done.
    fn end(
        self,
        access: Access,
        end: impl FnOnce(Box<dyn SqlTransaction>) -> BoxFuture<'static, Result<(), SqlError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<(), SqlError>> {
        let Self {
            inner,
            gate,
            _database,
            _running,
            listed,
            room,
        } = self;
        async move {
            let done = gate.health.serve(access, async move { end(inner).await }).await;
            drop((_database, _running, listed, room));
            done
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use weft_capabilities::conformance::{self, SqlDialect};
    use weft_sqlite::{SqliteOptions, SqliteSql};

    use super::super::health::Health;
    use super::*;

    fn open(path: &Path) -> Arc<dyn Sql> {
        Arc::new(SqliteSql::open(path, SqliteOptions::default()).unwrap())
    }

    fn gate(database: Arc<dyn Sql>) -> Arc<Gate> {
        Gate::new(database, Health::new("default/shop/ledger".parse().unwrap()))
    }

    async fn count(database: &dyn Sql) -> SqlValue {
        let rows = database.query("SELECT count(*) FROM t", Vec::new(), None).await;
        rows.unwrap().rows[0][0].clone()
    }

    async fn run(database: &dyn Sql, statement: &str) {
        database.execute(statement, Vec::new(), None).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn database_behind_the_migration_gate_passes_the_conformance_suite() {
        let folder = tempfile::tempdir().unwrap();
        let count = std::sync::atomic::AtomicU32::new(0);
        let open = || -> Arc<dyn Sql> {
            let name = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            Arc::new(Guarded(gate(open(&folder.path().join(name.to_string())))))
        };
        let dialect = SqlDialect {
            blob: "BLOB",
            integer: "INTEGER",
            transactions_conflict: false,
        };
        conformance::sql(open, dialect).await;
    }

    #[tokio::test]
    async fn pausing_a_database_waits_for_transactions_and_paused_writes_go_to_the_new_one() {
        let folder = tempfile::tempdir().unwrap();
        let old = open(&folder.path().join("old"));
        let new = open(&folder.path().join("new"));
        for database in [&old, &new] {
            run(&**database, "CREATE TABLE t (i INTEGER)").await;
        }
        let gate = gate(old.clone());
        let database = Guarded(gate.clone());
        let mut begun = database.begin(None).await.unwrap();
        let pause = gate.pause_writes();
        tokio::pin!(pause);
        assert!(futures::poll!(&mut pause).is_pending());
        let waits = database.execute("INSERT INTO t VALUES (1)", Vec::new(), None);
        let inserted = database.query("INSERT INTO t VALUES (2) RETURNING i", Vec::new(), None);
        let begins = database.begin(None);
        tokio::pin!(waits, inserted, begins);
        begun
            .execute("INSERT INTO t VALUES (0)", Vec::new())
            .await
            .unwrap();
        begun.commit().await.unwrap();
        assert!(pause.await);
        assert!(futures::poll!(&mut waits).is_pending());
        assert!(futures::poll!(&mut inserted).is_pending());
        assert!(futures::poll!(&mut begins).is_pending());
        assert_eq!(count(&database).await, SqlValue::Integer(1), "reads don't wait");
        gate.replace(new.clone());
        gate.resume_writes();
        waits.await.unwrap();
        inserted.await.unwrap();
        begins.await.unwrap().rollback().await.unwrap();
        assert_eq!(count(&*old).await, SqlValue::Integer(1));
        assert_eq!(count(&*new).await, SqlValue::Integer(2));
    }
}
