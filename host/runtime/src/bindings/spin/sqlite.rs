//! Implements Spin's `sqlite` on the database that a label is linked to.
//!
//! Guests expect their own connection, but providers share connections. A handle therefore stores the per-connection
//! state of SQLite: the open transaction, and the counters, which are read inside the transaction of each write.

use std::sync::Arc;

use tokio::sync::Mutex;
use weft_capabilities::sql::last_row::LastRow;
use weft_capabilities::sql::tables::{calls, verb};
use weft_capabilities::sql::{Rows, Sql, SqlError, SqlTransaction, SqlValue};
use weft_compose::Capability;
use weft_engine::engine::Abi;
use weft_observability::metrics::Operation;
use weft_providers::statements::control::Control;

use super::wit::fermyon::spin::sqlite::{Error, QueryResult, RowResult, Value};
use super::{forms, labelled};
use crate::bindings::function::{
    Context, HeapLen, Interface, define, handle, method, plain, resource, streamed,
};
use crate::bindings::operation::{on_provider, with_statement};
use crate::invocation::Invocation;

type Connection = Arc<Mutex<Session>>;

struct Session {
    database: Arc<dyn Sql>,
    transaction: Option<Box<dyn SqlTransaction>>,
    changes: i64,
    last_row: LastRow,
}

pub(super) fn add(sqlite: &mut Interface<'_>, abi: Abi) -> wasmtime::Result<()> {
    resource::<Connection>(sqlite, "connection")?;
    for &(abi, end) in forms(abi) {
        let name = |method| format!("[method]connection.{method}{end}");
        define(
            sqlite,
            abi,
            &format!("[static]connection.open{end}"),
            handle,
            |_, call, (label,): (String,)| Ok(Box::pin(async move { open(&call, &label) })),
        )?;

        define(
            sqlite,
            abi,
            &name("changes"),
            plain,
            method!(|_, this: Connection| this.lock().await.changes.unsigned_abs()),
        )?;

        define(
            sqlite,
            abi,
            &name("last-insert-rowid"),
            plain,
            method!(|_, this: Connection| this.lock().await.last_row.get()),
        )?;

        let in_stream = |context: Context<'_>, result| {
            Ok(match result {
                Ok(QueryResult { columns, rows }) => {
                    let (rows, end) = streamed::<_, Error>(context, Ok(rows))?;
                    Ok((columns, rows, end))
                }
                Err(error) => Err(error),
            })
        };
        match abi {
            Abi::Sync => define(
                sqlite,
                abi,
                &name("execute"),
                plain,
                method!(
                    |call, this: Connection, text: String, params: Vec<Value>| execute(
                        &call, this, &text, params
                    )
                    .await
                ),
            ),
            Abi::Async => define(
                sqlite,
                abi,
                &name("execute"),
                in_stream,
                method!(
                    |call, this: Connection, text: String, params: Vec<Value>| execute(
                        &call, this, &text, params
                    )
                    .await
                ),
            ),
        }?;
    }

    Ok(())
}

fn open(call: &Invocation, label: &str) -> Result<Connection, Error> {
    let links = call.target().links.named(label);
    if let Some(message) = links.and_then(|links| links.unopened(Capability::Sql)) {
        return Err(Error::Io(message));
    }

    let link = labelled(call, "spin:sqlite", label, |links| links.sql.as_ref()).ok_or(Error::AccessDenied)?;
    Ok(Arc::new(Mutex::new(Session {
        database: link.database.clone(),
        transaction: None,
        changes: 0,
        last_row: LastRow::default(),
    })))
}

async fn execute(
    call: &Invocation,
    connection: Connection,
    statement: &str,
    params: Vec<Value>,
) -> Result<QueryResult, Error> {
    let mut session = connection.lock().await;
    let params = params.into_iter().map(SqlValue::from).collect();
    let rows = match Control::of(statement) {
        Some(control) => session.control(call, control).await.map(|()| Rows::default()),
        None => {
            let asked = session
                .last_row
                .clone()
                .scope(session.query(call, statement, params));
            let described = call.target().actor.statements.describe(statement, "sqlite");
            with_statement(call, Operation::SqlQuery, Some(described), asked).await
        }
    };
    let Rows { columns, rows, .. } = rows.map_err(|error| match error {
        SqlError::Unavailable { message } if message == weft_sqlite::DISK_FULL => Error::DatabaseFull,
        error => Error::Io(error.to_string()),
    })?;
    let rows = rows.into_iter().map(|row| RowResult {
        values: row.into_iter().map(Value::from).collect(),
    });
    Ok(QueryResult {
        columns,
        rows: rows.collect(),
    })
}

impl Session {
    async fn control(&mut self, call: &Invocation, control: Control) -> Result<(), SqlError> {
        let refused = |text: &str| {
            Err(SqlError::Syntax {
                message: text.to_owned(),
            })
        };
        match (control, self.transaction.take_if(|_| control != Control::Begin)) {
            (Control::Begin, _) if self.transaction.is_some() => refused("a transaction is open already"),
            (Control::Begin, _) => {
                self.transaction = Some(
                    on_provider(call, Operation::SqlBegin, call.begin_transaction(&self.database)).await?,
                );
                Ok(())
            }
            (Control::Commit, Some(open)) => on_provider(call, Operation::SqlCommit, open.commit()).await,
            (Control::Rollback, Some(open)) => {
                on_provider(call, Operation::SqlRollback, open.rollback()).await
            }
            (_, None) => refused("no transaction is open"),
        }
    }

    async fn query(
        &mut self,
        call: &Invocation,
        statement: &str,
        params: Vec<SqlValue>,
    ) -> Result<Rows, SqlError> {
        if let Some(rows) = self.counter(statement) {
            return Ok(rows);
        }

        let writes = matches!(&*verb(statement), "INSERT" | "REPLACE" | "UPDATE" | "DELETE");
        if writes && self.transaction.is_none() && calls(statement, "last_insert_rowid") {
            let what = "`last_insert_rowid()` within a statement, outside of the transaction of its INSERT,";
            return Err(SqlError::Denied {
                what: what.to_owned(),
            });
        }

        let mut own = None;
        let transaction = match &mut self.transaction {
            Some(open) => open,
            None if writes => own.insert(self.database.begin(Some(call.transaction_deadline())).await?),
            None => {
                return self
                    .database
                    .query(statement, params, Some(call.deadline()))
                    .await;
            }
        };

        let rows = transaction.query(statement, params).await?;
        if writes {
            let counters = transaction
                .query("SELECT changes(), last_insert_rowid()", Vec::new())
                .await?;
            if let Some(own) = own {
                own.commit().await?;
            }

            if let [SqlValue::Integer(changes), SqlValue::Integer(row)] = counters.rows.concat()[..] {
                self.changes = changes;
                // A row of 0 means that this transaction has inserted nothing.
                if row != 0 {
                    self.last_row.set(row);
                }
            }
        }

        Ok(rows)
    }

    /// Answers `SELECT last_insert_rowid() [AS name]` and the same for `changes()`: version 2 has no functions for them.
    fn counter(&self, statement: &str) -> Option<Rows> {
        let words: Vec<_> = statement
            .trim_end()
            .trim_end_matches(';')
            .split_whitespace()
            .take(5)
            .collect();
        let (select, function, name) = match words[..] {
            [select, function] => (select, function, function),
            [select, function, word, name] if word.eq_ignore_ascii_case("AS") => {
                (select, function, name.trim_matches(['"', '\'']))
            }
            _ => return None,
        };
        let value = match format!("{select} {function}").to_ascii_lowercase().as_str() {
            "select last_insert_rowid()" => self.last_row.get(),
            "select changes()" => self.changes,
            _ => return None,
        };
        Some(Rows {
            columns: vec![name.to_owned()],
            rows: vec![vec![SqlValue::Integer(value)]],
            ..Rows::default()
        })
    }
}

impl From<Value> for SqlValue {
    fn from(value: Value) -> Self {
        match value {
            Value::Integer(value) => Self::Integer(value),
            Value::Real(value) => Self::Real(value),
            Value::Text(value) => Self::Text(value),
            Value::Blob(value) => Self::Blob(value.into()),
            Value::Null => Self::Null,
        }
    }
}

impl From<SqlValue> for Value {
    fn from(value: SqlValue) -> Self {
        match value {
            SqlValue::Boolean(value) => Self::Integer(value.into()),
            SqlValue::Integer(value) => Self::Integer(value),
            SqlValue::Real(value) => Self::Real(value),
            SqlValue::Text(value) => Self::Text(value),
            SqlValue::Blob(value) => Self::Blob(value.into()),
            SqlValue::Null => Self::Null,
        }
    }
}

impl HeapLen for Value {
    fn heap_len(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Blob(bytes) => bytes.len(),
            _ => 0,
        }
    }
}

impl HeapLen for RowResult {
    fn heap_len(&self) -> usize {
        self.values.heap_len()
    }
}
