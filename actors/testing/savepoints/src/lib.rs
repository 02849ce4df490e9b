//! Uses what ORMs need of Postgres: savepoints, arrays, isolation levels and the server's errors.

use axum::Router;
use axum::routing::post;
use weft_sdk::sql::{self, Array, Isolation};
use weft_sdk::{Result, StoreError};

weft_sdk::serve!(
    Router::new()
        .route("/savepoints", post(savepoints))
        .route("/arrays", post(arrays))
        .route("/levels", post(levels))
        .route("/commit", post(commit))
        .route("/read-only", post(read_only))
);

const INSERT: &str = "INSERT INTO seats VALUES ($1)";

fn server_error() -> String {
    let error = sql::server_error().map(|error| (error.code, error.constraint, error.detail));
    format!("{error:?}")
}

fn seats() -> Result<Vec<u8>, StoreError> {
    sql::query("SELECT id FROM seats ORDER BY id", ())
}

async fn savepoints() -> Result<String> {
    sql::execute("CREATE TABLE seats (id INT PRIMARY KEY)", ())?;
    let transaction = sql::begin()?;
    transaction.execute(INSERT, (1,))?;

    let refused = transaction.savepoint(|inner| {
        let inserted = inner.execute(INSERT, (2,));
        inserted
            .and_then(|_| inner.execute(INSERT, (1,)))
            .map_err(|_| server_error())
    })?;
    transaction.savepoint(|inner| inner.execute(INSERT, (3,)))??;

    transaction.commit()?;
    Ok(format!("{:?} {}", seats()?, refused.err().unwrap_or_default()))
}

async fn arrays() -> Result<String> {
    let found: Vec<u8> = sql::query("SELECT id FROM seats WHERE id = ANY($1)", (Array(&[2, 3]),))?;
    let texts = Array(&[Some("a,\"b"), None]);
    let echoed: Vec<(Vec<Option<String>>,)> = sql::query("SELECT $1::text[]", (texts,))?;
    Ok(format!("{found:?} {echoed:?}"))
}

async fn levels() -> Result<String> {
    const LEVEL: &str = "SELECT current_setting('transaction_isolation')";
    let usual: Vec<String> = sql::begin()?.query(LEVEL, ())?;
    let own: Vec<String> = sql::begin_with(Isolation::RepeatableRead)?.query(LEVEL, ())?;
    let next: Vec<String> = sql::begin()?.query(LEVEL, ())?;
    Ok([usual, own, next].concat().join(", "))
}

async fn commit() -> Result<String> {
    let transaction = sql::begin()?;
    transaction.execute(INSERT, (4,))?;
    let is_inserted = transaction.execute(INSERT, (4,)).is_ok();
    let is_committed = transaction.commit().is_ok();
    Ok(format!("{is_inserted} {is_committed} {:?}", seats()?))
}

async fn read_only() -> Result<String> {
    let transaction = sql::begin()?;
    transaction.execute("SET TRANSACTION READ ONLY", ())?;
    let is_inserted = transaction.execute(INSERT, (5,)).is_ok();
    Ok(format!("{is_inserted} {}", server_error()))
}
