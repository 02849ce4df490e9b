//! Records the operations of a key-value store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::Value as Json;
use weft_capabilities::{Bucket, KeyUpdate, KeyValue, KeyValueError, Page, Swap, Updated};

use super::{Taped, through};
use crate::tape::Effect;
use crate::tape::json::{Fields, Out, Put, Take, convert, enums, structs};

impl Put for Bucket {
    fn put(&self, out: &mut Out) {
        self.name().put(out);
    }
}

structs!(Page { keys, cursor });
enums! {
    Swap { Done, Changed(value) };
    Updated { Done, Skipped, Sum(sum) };
    KeyUpdate { Set { value, ttl }, Swap { expected, new, ttl }, Increment { delta, ttl }, Expire { ttl }, DeleteIf { expected } };
    KeyValueError {
        NoSuchStore, AccessDenied, EmptyKey, TooLarge { what, len, len_max }, NotANumber { key }, OutOfRange { key },
        Full { bytes_max }, Overloaded, Closed, Unavailable(message), Backend(source)
    };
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
