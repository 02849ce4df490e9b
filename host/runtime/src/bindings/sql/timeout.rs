//! Implements `weft:sql-timeout`, which shortens the time of an invocation's next statement.

use std::time::{Duration, Instant};

use wasmtime::component::LinkerInstance;
use weft_capabilities::sql::SqlError;

use super::Context;
use crate::invocation::Invocation;
use crate::store::{InstanceState, current_call};

pub(in crate::bindings) fn add(instance: &mut LinkerInstance<'_, InstanceState>) -> wasmtime::Result<()> {
    instance.func_wrap("set-next", |mut context: Context<'_>, (timeout_ms,): (u64,)| {
        let deadline = Instant::now().checked_add(Duration::from_millis(timeout_ms));
        *current_call(&mut context).next_sql_deadline.lock() = deadline;
        Ok(())
    })
}

/// Takes the deadline of the operation that starts now. It is never after `latest`.
pub(super) fn take_deadline(call: &Invocation, latest: Instant) -> Instant {
    call.next_sql_deadline
        .lock()
        .take()
        .map_or(latest, |own| own.min(latest))
}

/// Runs a statement of a transaction until its timeout. Dropping the statement cancels it, and ends the transaction.
pub(super) async fn within_transaction<T>(
    call: &Invocation,
    statement: impl Future<Output = Result<T, SqlError>>,
) -> Result<T, SqlError> {
    let Some(deadline) = call.next_sql_deadline.lock().take() else {
        return statement.await;
    };
    // Boxing keeps the timer out of the future of every statement.
    let timed = Box::pin(tokio::time::timeout_at(deadline.into(), statement));
    timed.await.unwrap_or_else(|_| {
        call.allows_unrecorded("a statement of a transaction was cancelled at its timeout");
        Err(SqlError::DeadlineExceeded)
    })
}
