//! Copies keys and objects from one open store to another.
//!
//! Moves use it, and so do the backups of replicated stores. Everything that is written is also read back.

pub mod keys;
pub mod objects;

use weft_capabilities::sql::schema::HISTORY_TABLE;
use weft_providers::Backend;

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
