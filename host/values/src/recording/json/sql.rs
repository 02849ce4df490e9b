//! The recorded forms of statements, rows and the errors of databases.

use std::time::Instant;

use futures::future::BoxFuture;
use serde_json::Value as Json;
use weft_capabilities::sql::ConstraintKind;
use weft_capabilities::sql::batch::{BatchError, Statement};
use weft_capabilities::sql::execution::{self, Output};
use weft_capabilities::sql::server_error::ServerError;
use weft_capabilities::{Executed, Rows, Sql, SqlError, SqlTransaction, SqlValue};

use super::{Fields, Out, Put, Take, convert, enums, structs};

structs!(Rows { columns, types, rows } Executed { rows_affected });
structs!(Statement { text, params, effect } BatchError { statement, error });
structs!(ServerError {
    code,
    message,
    detail,
    hint,
    schema,
    table,
    column,
    constraint
});
enums! {
    execution::Effect { Rows, Changes };
    Output { Rows(rows), Executed(executed) };
    ConstraintKind { Unique, NotNull, ForeignKey, Check, Other };
    SqlError {
        Syntax { message }, Constraint { kind, message }, Busy, DeadlineExceeded, TooLarge { what, len_max }, Denied { what },
        RolledBack { reason }, Closed, Unavailable { message }, MayHaveCommitted, Backend { source }
    };
}
convert! {
    impl for SqlValue:
        |this, out| match this {
            Self::Null => ().put(out),
            Self::Boolean(value) => value.put(out),
            Self::Integer(value) => value.put(out),
            Self::Text(value) => value.put(out),
            Self::Real(value) => out.object([("real", value)]),
            Self::Blob(value) => out.object([("blob", value)]),
        },
        |json| match json {
            Json::Null => Some(Self::Null),
            Json::Bool(value) => Some(Self::Boolean(*value)),
            Json::Number(value) => value.as_i64().map(Self::Integer),
            Json::String(value) => Some(Self::Text(value.clone())),
            _ => Take::take(&json["real"]).map(Self::Real).or_else(|| Take::take(&json["blob"]).map(Self::Blob)),
        };
}

convert! {
    impl for Box<dyn SqlTransaction>: |_, out| ().put(out), |_| Some(Box::new(NoDatabase));
}

type Answer<'a, T> = BoxFuture<'a, Result<T, SqlError>>;

/// Stands in for a database and its transactions in a replay.
pub struct NoDatabase;

fn closed<T>() -> Answer<'static, T> {
    Box::pin(async { Err(SqlError::Closed) })
}

impl Sql for NoDatabase {
    fn query<'a>(&'a self, _: &'a str, _: Vec<SqlValue>, _: Option<Instant>) -> Answer<'a, Rows> {
        closed()
    }

    fn execute<'a>(&'a self, _: &'a str, _: Vec<SqlValue>, _: Option<Instant>) -> Answer<'a, Executed> {
        closed()
    }

    fn begin(&self, _: Option<Instant>) -> Answer<'_, Box<dyn SqlTransaction>> {
        closed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

impl SqlTransaction for NoDatabase {
    fn query<'a>(&'a mut self, _: &'a str, _: Vec<SqlValue>) -> Answer<'a, Rows> {
        closed()
    }

    fn execute<'a>(&'a mut self, _: &'a str, _: Vec<SqlValue>) -> Answer<'a, Executed> {
        closed()
    }

    fn commit(self: Box<Self>) -> Answer<'static, ()> {
        closed()
    }

    fn rollback(self: Box<Self>) -> Answer<'static, ()> {
        closed()
    }
}
