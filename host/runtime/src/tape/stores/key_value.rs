//! Records the operations of a key-value store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use weft_capabilities::{Bucket, KeyUpdate, KeyValue, KeyValueError, Page, Swap, Updated};
use weft_values::recording::json::{Fields, Put};

use super::{Taped, through};
use crate::tape::{Effect, current};

/// The name of the exchange in which the host gives the end of a page a numeric cursor.
const NEW_CURSOR: &str = "key-value.new-cursor";

/// Records the cursor that `remember` gives to `key`.
pub(crate) fn cursor_of_key<'a>(key: &str, remember: impl FnOnce() -> u64 + Send + 'a) -> BoxFuture<'a, u64> {
    let exchange = current().map(|tape| tape.begin(NEW_CURSOR, Effect::Reads, &Fields(&[("key", &key)])));
    through(exchange, Box::pin(async { remember() }))
}

/// Records the key that the host remembers for `cursor`, which depends on earlier invocations.
pub(crate) fn key_of_cursor<'a>(
    cursor: u64,
    recall: impl FnOnce() -> Option<String> + Send + 'a,
) -> BoxFuture<'a, Option<String>> {
    let args = [("cursor", &cursor as &dyn Put)];
    let exchange = current().map(|tape| tape.begin("key-value.cursor", Effect::Reads, &Fields(&args)));
    through(exchange, Box::pin(async { recall() }))
}

/// Whether new cursors count pages. They do only in the replay of a recording that has counted them.
pub(crate) fn counts_pages() -> bool {
    let recorded = current().and_then(|tape| {
        let calls = &tape.player()?.recorded.calls;
        Some(calls.iter().all(|call| call.name != NEW_CURSOR))
    });
    recorded.unwrap_or_default()
}

impl KeyValue for Taped<Arc<dyn KeyValue>> {
    operations! {
        KeyValueError;
        Reads "key-value.get" fn get<'a>(bucket: &'a Bucket, key: &'a str) -> Option<Bytes>;
        Reads "key-value.exists" fn exists<'a>(bucket: &'a Bucket, key: &'a str) -> bool;
        Reads "key-value.list" fn list_keys<'a>(bucket: &'a Bucket, cursor: Option<&'a str>, limit: usize) -> Page;
        Reads "key-value.get-many" fn get_many<'a>(bucket: &'a Bucket, keys: &'a [String]) -> Vec<Option<Bytes>>;
        Reads "key-value.time-left" fn time_left<'a>(bucket: &'a Bucket, keys: &'a [String]) -> Vec<Option<Duration>>;
        Writes "key-value.set" fn set<'a>(bucket: &'a Bucket, key: &'a str, value: Bytes) -> ();
        Writes "key-value.delete" fn delete<'a>(bucket: &'a Bucket, key: &'a str) -> ();
        Writes "key-value.increment" fn increment<'a>(bucket: &'a Bucket, key: &'a str, delta: i64) -> i64;
        Writes "key-value.swap" fn compare_and_swap<'a>(bucket: &'a Bucket, key: &'a str, expected: Option<Bytes>, new: Bytes) -> Swap;
        Writes "key-value.set-many" fn set_many<'a>(bucket: &'a Bucket, entries: Vec<(String, Bytes)>) -> ();
        Writes "key-value.delete-many" fn delete_many<'a>(bucket: &'a Bucket, keys: &'a [String]) -> ();
        Writes "key-value.update" fn update<'a>(bucket: &'a Bucket, key: &'a str, update: KeyUpdate) -> Updated;
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }
}
