//! Copies keys and objects from one open store to another.
//!
//! The leader's [`migration`](weft_operations::migration) copies everything, and each host's reconciler copies what was written there
//! in the meantime. Both read back what they have written.

pub mod keys;
pub mod objects;

use std::time::Duration;

use weft_capabilities::sql::schema::HISTORY_TABLE;
use weft_providers::Backend;

/// The longest pause of writes. It is shorter than the time for which a paused write waits, so that no write fails.
pub const PAUSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The maximum number of rounds that copy tracked writes. After that, writes are paused regardless of how much is left.
pub const ROUNDS_MAX: usize = 20;

/// Whether a store has no key or object in `scopes`, or no row apart from the history of schema migrations. Returns `None`
/// if the store does not answer.
pub async fn is_empty(store: &Backend, scopes: &[keys::Scope]) -> Option<bool> {
    Some(match store {
        Backend::KeyValue(store) => keys::first_in_use(&**store, &**store, scopes)
            .await
            .ok()?
            .is_none(),
        Backend::BlobStore(store) => objects::first_in_use(&**store, &**store, scopes)
            .await
            .ok()?
            .is_none(),
        Backend::Sql(database) => {
            let database = database.tables()?;
            for table in database.schema().await.ok()?.tables {
                if table.name != HISTORY_TABLE && !database.is_empty(&table).await.ok()? {
                    return Some(false);
                }
            }
            true
        }
        Backend::Messaging(_) | Backend::Custom(_) => true,
    })
}
