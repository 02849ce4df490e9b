//! Asks a store whether it has data of an app.

use futures::TryStreamExt as _;
use weft_capabilities::blob_store::Listing;
use weft_capabilities::sql::schema::may_have_rows;
use weft_capabilities::{BlobStore, KeyValue};

use crate::Backend;

/// Whether `store` has data of the app `scope`, or shared data, in the bucket or container `only` or else in any. Returns `None` if
/// the store does not say.
pub async fn has_data(store: &Backend, scope: Option<(&str, &str)>, only: Option<&str>) -> Option<bool> {
    let is_reached = |name: &str| only.is_none_or(|only| only == name);

    match store {
        Backend::KeyValue(store) => has_keys(&**store, scope, is_reached).await,
        Backend::BlobStore(store) => has_objects(&**store, scope, is_reached).await,
        Backend::Sql(database) => may_have_rows(&**database).await.ok(),
        _ => None,
    }
}

async fn has_keys(
    store: &dyn KeyValue,
    scope: Option<(&str, &str)>,
    is_reached: impl Fn(&str) -> bool,
) -> Option<bool> {
    let mut scan = store.scan(scope);
    while let Some(found) = scan.try_next().await.ok()? {
        if !is_reached(found.bucket.name()) {
            continue;
        }
        // A scan also finds keys that have expired.
        for key in &found.keys {
            if store.exists(&found.bucket, key).await.ok()? {
                return Some(true);
            }
        }
    }
    Some(false)
}

async fn has_objects(
    store: &dyn BlobStore,
    scope: Option<(&str, &str)>,
    is_reached: impl Fn(&str) -> bool,
) -> Option<bool> {
    for container in store.containers(scope).await.ok()? {
        let first = Listing {
            limit: 1,
            ..Listing::default()
        };
        if is_reached(container.name()) && !store.list_objects(&container, first).await.ok()?.names.is_empty()
        {
            return Some(true);
        }
    }
    Some(false)
}
