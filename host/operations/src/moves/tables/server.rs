//! Checks the server of a new Postgres database for events that its rows do not show.

use weft_capabilities::sql::changes::{LogId, LogRequest};
use weft_capabilities::sql::tables::{Dialect, SqlTables};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::rows::is_rejection;
use super::transfer::Transfer;

/// The crash of a single process keeps the server's start time, but resets its statistics.
const RUN: &str =
    "SELECT pg_postmaster_start_time()::text, stats_reset::text FROM pg_catalog.pg_stat_archiver";

const LOGS: &str = "SELECT c.relname::text, right(t.tgname::text, 16)
    FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_class c ON c.oid = t.tgrelid
    WHERE t.tgname ~ '^weft_changes_[0-9a-f]{16}$' AND pg_table_is_visible(c.oid)";

/// Returns values that change with every crash and failover. Either event can lose rows that have been read back.
pub(super) async fn current_run(database: &dyn SqlTables) -> Result<Vec<SqlValue>, SqlError> {
    if database.dialect() == Dialect::Sqlite {
        return Ok(Vec::new());
    }
    match database.query(RUN, Vec::new(), None).await {
        // A managed service may hide these values.
        Err(error) if is_rejection(&error) => Ok(Vec::new()),
        found => Ok(found?.rows.concat()),
    }
}

/// Removes the logs of changes that a dump has brought along. A trigger whose table the dump has left out would fail every write.
pub(super) async fn remove_dumped_logs(
    database: &dyn SqlTables,
    transfers: &[Transfer],
) -> Result<(), SqlError> {
    if database.dialect() == Dialect::Sqlite {
        return Ok(());
    }

    for row in database.query(LOGS, Vec::new(), None).await?.rows {
        if let [SqlValue::Text(table), SqlValue::Text(id)] = row.as_slice()
            && transfers.iter().any(|transfer| transfer.to.table == *table)
            && let Ok(id) = u64::from_str_radix(id, 16)
        {
            database.change_log(LogId(id), LogRequest::Remove).await?;
        }
    }
    Ok(())
}
