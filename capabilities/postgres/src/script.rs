//! Runs an operator's script. Each part is sent whole with the simple query protocol. The last part announces the change
//! of the schema. The caller resets the session afterwards.
//!
//! A pooler gives the server's connection to another client whenever no transaction is open. Behind a pooler, a
//! script therefore begins a new transaction in the same message that ends one, and its last message resets the connection.

use std::pin::pin;
use std::time::Instant;

use futures::StreamExt as _;
use tokio_postgres::error::{ErrorPosition, SqlState};
use tokio_postgres::{Client, SimpleQueryMessage};
use weft_capabilities::sql::SqlError;
use weft_capabilities::sql::lexer::{Piece, line_at, pieces, statements};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::tables::Dialect;

use crate::notifications::ANNOUNCE_SCHEMA_CHANGE;
use crate::pooler::{self, PoolSettings};
use crate::time_zone::SessionZone;

/// How long a statement waits for a lock, unless the script sets it: actors' statements on that table queue behind it.
const LOCK_TIMEOUT: &str = "10s";

pub(crate) async fn run(
    client: &Client,
    script: &Script,
    pool_settings: Option<&mut PoolSettings>,
    zone: SessionZone,
    deadline: Instant,
) -> Result<(), SqlError> {
    if let Some(pool_settings) = pool_settings {
        let read = pool_settings.read(client).await;
        read.map_err(|error| with_line(&error, "", 0))?;

        // The connection keeps no prepared statements.
        let reset = pool_settings.reset() + "; DEALLOCATE ALL";
        let ran = run_behind_pooler(client, script, &reset, zone, deadline).await;
        if ran.is_err() {
            // If this fails too, the connection is lost, and the pooler closes the server's.
            drop(client.batch_execute(&format!("ROLLBACK; {reset}")).await);
        }
        return ran;
    }

    let Script {
        before,
        body,
        after,
        is_atomic,
    } = script;
    let (begin, commit) = if *is_atomic { ("BEGIN", "COMMIT") } else { ("", "") };
    let time_ms = deadline
        .saturating_duration_since(Instant::now())
        .as_millis()
        .max(1);
    let lock_timeout = if is_concurrent(script) { "0" } else { LOCK_TIMEOUT };

    let before =
        format!("{begin}; SET statement_timeout = {time_ms}; {before}; SET lock_timeout = '{lock_timeout}'");
    let after =
        format!("SET SESSION AUTHORIZATION DEFAULT; RESET ALL; {after}; {ANNOUNCE_SCHEMA_CHANGE}; {commit}");

    for text in [&before, body, &after] {
        run_all(client, text).await?;
    }
    Ok(())
}

/// Whether the script is one statement with `CONCURRENTLY`. Such a statement waits for older queries without blocking actors,
/// and leaves an invalid index if it is interrupted.
fn is_concurrent(script: &Script) -> bool {
    !script.is_atomic
        && statements(&script.body, Dialect::Postgres).len() == 1
        && pieces(&script.body, Dialect::Postgres).any(|piece| piece.is("CONCURRENTLY"))
}

async fn run_behind_pooler(
    client: &Client,
    script: &Script,
    reset: &str,
    zone: SessionZone,
    deadline: Instant,
) -> Result<(), SqlError> {
    let Script { before, after, .. } = script;
    let settings = pooler::lasting_settings(deadline.saturating_duration_since(Instant::now()), zone);
    let commit = if script.is_atomic { "" } else { "COMMIT; BEGIN" };
    // The settings are committed, so that a `ROLLBACK` in the script does not undo them.
    let before =
        format!("BEGIN; {settings}; COMMIT; BEGIN; {before}; SET lock_timeout = '{LOCK_TIMEOUT}'; {commit}");
    run_all(client, &before).await?;

    let body = with_transactions_reopened(&script.body);
    let is_alone = !script.is_atomic && statements(&script.body, Dialect::Postgres).len() == 1;
    match run_counted(client, &body).await {
        Err((error, _)) if is_alone && error.code() == Some(&SqlState::ACTIVE_SQL_TRANSACTION) => {
            run_all(client, &format!("ROLLBACK; {reset}")).await?;
            run_all(client, &script.body).await?;
            run_all(client, "BEGIN").await?;
        }
        // Such a block could neither get its settings nor be cleaned up, because that needs a transaction around it.
        Err((error, _)) if error.code() == Some(&SqlState::INVALID_TRANSACTION_TERMINATION) => {
            let message = "a block or a procedure cannot commit behind a pooler: remove its COMMIT, or run this migration with a \
                url that leads directly to the server";
            return Err(SqlError::Syntax {
                message: message.to_owned(),
            });
        }
        ran => ran.map_err(|(error, completed)| with_line(&error, &body, completed))?,
    }

    // Deferred triggers still see the script's settings.
    run_all(
        client,
        &format!("SET CONSTRAINTS ALL IMMEDIATE; {reset}; {after}; {ANNOUNCE_SCHEMA_CHANGE}; COMMIT"),
    )
    .await
}

/// Inserts `BEGIN` after each statement of `text` that ends a transaction. All statements keep their lines.
fn with_transactions_reopened(text: &str) -> String {
    let mut changed = String::new();
    let mut copied = 0;
    for range in statements(text, Dialect::Postgres) {
        let mut code = pieces(&text[range.clone()], Dialect::Postgres).filter(Piece::is_code);
        let is_end = |first: Piece<'_>| {
            ["ABORT", "COMMIT", "END", "ROLLBACK"]
                .iter()
                .any(|word| first.is(word))
        };
        if code.next().is_some_and(is_end) && !code.any(|piece| piece.is("TO")) {
            changed.push_str(&text[copied..range.end]);
            // The last statement may lack its semicolon, and end with a comment.
            changed.push_str(if range.end < text.len() {
                " BEGIN;"
            } else {
                "\n; BEGIN;"
            });
            copied = range.end;
        }
    }
    changed + &text[copied..]
}

async fn run_all(client: &Client, text: &str) -> Result<(), SqlError> {
    let ran = run_counted(client, text).await;
    ran.map_err(|(error, completed)| with_line(&error, text, completed))
}

/// Runs the statements of `text`. An error comes with the number of completed ones, because many errors carry no position.
pub(crate) async fn run_counted(client: &Client, text: &str) -> Result<(), (tokio_postgres::Error, usize)> {
    let messages = client.simple_query_raw(text).await;
    count_commands(messages.map_err(|error| (error, 0))?).await
}

/// Like [`run_counted`], for commands that were already sent.
pub(crate) async fn count_commands(
    messages: tokio_postgres::SimpleQueryStream,
) -> Result<(), (tokio_postgres::Error, usize)> {
    let mut messages = pin!(messages);
    let mut completed = 0;
    while let Some(message) = messages.next().await {
        let message = message.map_err(|error| (error, completed))?;
        completed += usize::from(matches!(message, SimpleQueryMessage::CommandComplete(_)));
    }
    Ok(())
}

fn with_line(error: &tokio_postgres::Error, text: &str, completed: usize) -> SqlError {
    let Some(error) = error.as_db_error() else {
        return SqlError::MayHaveCommitted;
    };
    let message = match error.position() {
        Some(ErrorPosition::Original(at)) => {
            let line = 1 + text.chars().take(*at as usize).filter(|c| *c == '\n').count();
            format!("line {line}: {}", error.message())
        }
        _ => match statements(text, Dialect::Postgres).get(completed) {
            Some(statement) => format!("line {}: {}", line_at(text, statement.start), error.message()),
            None => error.message().to_owned(),
        },
    };
    SqlError::Syntax { message }
}
