//! Runs an operator's script. Each part is sent whole with the simple query protocol. The caller resets the session
//! afterwards.

use std::pin::pin;
use std::time::Instant;

use futures::StreamExt as _;
use tokio_postgres::error::ErrorPosition;
use tokio_postgres::{Client, SimpleQueryMessage};
use weft_capabilities::sql::SqlError;
use weft_capabilities::sql::lexer::{line_at, statements};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::tables::Dialect;

/// How long a statement waits for a lock, unless the script sets it: actors' statements on that table queue behind it.
const LOCK_TIMEOUT: &str = "10s";

pub(crate) async fn run(
    client: &Client,
    script: &Script,
    is_pooled: bool,
    deadline: Instant,
) -> Result<(), SqlError> {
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
    // Outside of a transaction, a pooler would pass the settings on to other clients.
    let before = if is_pooled && !is_atomic {
        before.clone()
    } else {
        format!("{begin}; SET statement_timeout = {time_ms}; {before}; SET lock_timeout = '{LOCK_TIMEOUT}'")
    };
    let after = format!("SET SESSION AUTHORIZATION DEFAULT; RESET ALL; {after}; {commit}");
    for text in [&before, body, &after] {
        run_all(client, text).await?;
    }
    Ok(())
}

/// Runs the statements of `text`, and counts those that complete, because many errors carry no position.
async fn run_all(client: &Client, text: &str) -> Result<(), SqlError> {
    let messages = client.simple_query_raw(text).await;
    let mut messages = pin!(messages.map_err(|error| with_line(&error, text, 0))?);
    let mut completed = 0;
    while let Some(message) = messages.next().await {
        let message = message.map_err(|error| with_line(&error, text, completed))?;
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
