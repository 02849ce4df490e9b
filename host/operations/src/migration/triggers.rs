//! Keeps the triggers of the new database from firing for copied rows, whose effects are among the copied data already.
//!
//! Each write switches the triggers off and on again within its own transaction, so a failure or a crash never leaves them off.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::sql::tables::{Dialect, Kind, Schema, Table};
use weft_capabilities::sql::{Executed, Rows, SqlError, SqlTransaction, SqlValue};
use weft_capabilities::{Sql, SqlTables, TablesError};

/// Queries that return two statements for each trigger: the first disables the trigger, and the second enables it.
const OF_SQLITE: &str = r#"SELECT 'DROP TRIGGER "' || replace(name, '"', '""') || '"', sql
    FROM sqlite_schema WHERE type = 'trigger' ORDER BY rowid"#;
const OF_POSTGRES: &str = "SELECT format('ALTER TABLE %I DISABLE TRIGGER %I', c.relname, t.tgname),
        format('ALTER TABLE %I ENABLE %s TRIGGER %I', c.relname, CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' END, t.tgname)
    FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_class c ON c.oid = t.tgrelid
    WHERE c.relnamespace = current_schema()::regnamespace AND c.relkind = 'r' AND NOT c.relispartition
        AND NOT t.tgisinternal AND t.tgenabled IN ('O', 'A')";

/// A database whose writes fire no triggers.
struct WithoutTriggers {
    database: Arc<dyn Sql>,
    /// For each trigger, the statements that switch it off and on.
    switches: Vec<[String; 2]>,
}

/// Returns `database` such that writes outside of transactions fire none of the triggers that it has now.
///
/// # Errors
/// If the triggers cannot be read.
pub(super) async fn without_triggers(database: Arc<dyn Sql>) -> Result<Arc<dyn Sql>, TablesError> {
    let query = match database.tables().map(SqlTables::dialect) {
        Some(Dialect::Sqlite) => OF_SQLITE,
        Some(Dialect::Postgres) => OF_POSTGRES,
        None => return Ok(database),
    };
    let rows = database.query(query, Vec::new(), None).await?.rows;
    let switches = rows
        .into_iter()
        .filter_map(|row| match <[SqlValue; 2]>::try_from(row) {
            Ok([SqlValue::Text(off), SqlValue::Text(on)]) => Some([off, on]),
            _ => None,
        });
    let switches: Vec<_> = switches.collect();
    Ok(if switches.is_empty() {
        database
    } else {
        Arc::new(WithoutTriggers { database, switches })
    })
}

impl WithoutTriggers {
    fn inner(&self) -> &dyn SqlTables {
        self.database.tables().expect("the database has tables")
    }
}

impl Sql for WithoutTriggers {
    fn query<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        self.database.query(statement, params, deadline)
    }

    fn execute<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        async move {
            let mut transaction = self.database.begin(deadline).await?;
            for [off, _] in &self.switches {
                transaction.execute(off, Vec::new()).await?;
            }
            let executed = transaction.execute(statement, params).await?;
            for [_, on] in &self.switches {
                transaction.execute(on, Vec::new()).await?;
            }
            transaction.commit().await?;
            Ok(executed)
        }
        .boxed()
    }

    fn begin(&self, deadline: Option<Instant>) -> BoxFuture<'_, Result<Box<dyn SqlTransaction>, SqlError>> {
        self.database.begin(deadline)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.database.close()
    }

    fn tables(&self) -> Option<&dyn SqlTables> {
        Some(self)
    }
}

impl SqlTables for WithoutTriggers {
    fn dialect(&self) -> Dialect {
        self.inner().dialect()
    }

    fn schema(&self) -> BoxFuture<'_, Result<Schema, TablesError>> {
        self.inner().schema()
    }

    fn fence(&self) -> BoxFuture<'_, Result<(), TablesError>> {
        self.inner().fence()
    }

    fn last_number<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<Option<i64>, TablesError>> {
        self.inner().last_number(table)
    }

    fn set_last_number<'a>(&'a self, table: &'a Table, last: i64) -> BoxFuture<'a, Result<(), TablesError>> {
        self.inner().set_last_number(table, last)
    }

    fn reading(&self, kind: Kind, column: &str) -> String {
        self.inner().reading(kind, column)
    }

    fn row_id(&self) -> (&'static str, &'static str) {
        self.inner().row_id()
    }

    fn unsupported_reason(&self, value: &SqlValue) -> Option<&'static str> {
        self.inner().unsupported_reason(value)
    }

    fn overriding(&self) -> &'static str {
        self.inner().overriding()
    }
}
