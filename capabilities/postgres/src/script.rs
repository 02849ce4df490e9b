//! Runs an operator's script, as whole texts by the simple protocol. The caller resets the session afterwards.

use std::time::Instant;

use tokio_postgres::Client;
use tokio_postgres::error::ErrorPosition;
use weft_capabilities::sql::SqlError;
use weft_capabilities::sql::schema::Script;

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
    let before = match is_pooled && !is_atomic {
        true => before.clone(),
        false => format!(
            "{begin}; SET statement_timeout = {time_ms}; {before}; SET lock_timeout = '{LOCK_TIMEOUT}'"
        ),
    };
    let after = format!("SET SESSION AUTHORIZATION DEFAULT; RESET ALL; {after}; {commit}");
    for text in [&before, body, &after] {
        client
            .batch_execute(text)
            .await
            .map_err(|error| with_line(&error, text))?;
    }
    Ok(())
}

fn with_line(error: &tokio_postgres::Error, text: &str) -> SqlError {
    let Some(error) = error.as_db_error() else {
        return SqlError::MayHaveCommitted;
    };
    let message = match error.position() {
        Some(ErrorPosition::Original(at)) => {
            let line = 1 + text.chars().take(*at as usize).filter(|c| *c == '\n').count();
            format!("line {line}: {}", error.message())
        }
        _ => error.message().to_owned(),
    };
    SqlError::Syntax { message }
}
