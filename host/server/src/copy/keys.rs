//! Copies keys and values from one store to another.
//!
//! The copy compares both stores page by page. It writes only keys that differ, and deletes keys that exist only in the
//! new store. This module must not know why anything is copied.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::key_value::{BATCH_LEN_MAX, CANNOT_LIST_BUCKETS};
use weft_capabilities::{Bucket, KeyValue, KeyValueError};
use weft_runtime::provider::key_value::TrackedWrites;

/// Keys that are copied at once.
const PAGE_LEN: usize = 500;

/// The owner of the buckets or containers to copy: an app, as namespace and name, or `None` for the shared ones.
pub(crate) type Scope = Option<(String, String)>;

/// How much was copied. The numbers only rise.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    /// Keys, rows or objects that were compared.
    pub keys: AtomicU64,
    /// How many of the compared items were written or deleted.
    pub changed: AtomicU64,
    /// Bytes that were written.
    pub bytes: AtomicU64,
}

/// Makes the buckets of `scopes` in `to` equal to the buckets in `from`.
///
/// # Errors
/// The first error of either store; what was copied stays.
pub(crate) async fn copy_all(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    scopes: &[Scope],
    copied: &Copied,
) -> Result<(), KeyValueError> {
    for bucket in buckets(from, to, scopes).await? {
        copy_bucket(from, to, &bucket, copied).await?;
    }
    Ok(())
}

/// The buckets of both stores, if the new one can list its own.
async fn buckets(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    scopes: &[Scope],
) -> Result<HashSet<Bucket>, KeyValueError> {
    let mut buckets = HashSet::new();
    for scope in scopes {
        let scope = borrowed(scope);
        buckets.extend(from.buckets(scope).await?);
        // If the new store cannot list buckets, assume that it contains only buckets that were copied from the old
        // store.
        match to.buckets(scope).await {
            Ok(found) => buckets.extend(found),
            Err(KeyValueError::Unavailable(why)) if why.starts_with(CANNOT_LIST_BUCKETS) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(buckets)
}

/// A bucket of `scopes` that has a key in `to`, if any.
///
/// # Errors
/// The first error of either store.
pub(crate) async fn first_in_use(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    scopes: &[Scope],
) -> Result<Option<Bucket>, KeyValueError> {
    for bucket in buckets(from, to, scopes).await? {
        if !to.list_keys(&bucket, None, 1).await?.keys.is_empty() {
            return Ok(Some(bucket));
        }
    }
    Ok(None)
}

pub(crate) fn borrowed(scope: &Scope) -> Option<(&str, &str)> {
    scope
        .as_ref()
        .map(|(namespace, app)| (namespace.as_str(), app.as_str()))
}

/// Goes through both listings in parallel: each page of the old store, with the keys of the new one in the same range.
async fn copy_bucket(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    bucket: &Bucket,
    copied: &Copied,
) -> Result<(), KeyValueError> {
    let mut cursor: Option<String> = None;
    loop {
        let page = from.list_keys(bucket, cursor.as_deref(), PAGE_LEN).await?;
        let until = page.cursor.clone();
        make_equal(from, to, bucket, &page.keys, copied).await?;
        let range = (cursor.as_deref(), until.as_deref());
        delete_stale(from, to, bucket, range, &page.keys, copied).await?;
        cursor = until;
        if cursor.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// Deletes the keys in a range that exist only in the new store. `known` lists the old store's keys in that range.
async fn delete_stale(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    bucket: &Bucket,
    (after, until): (Option<&str>, Option<&str>),
    known: &[String],
    copied: &Copied,
) -> Result<(), KeyValueError> {
    let known: BTreeSet<&str> = known.iter().map(String::as_str).collect();
    let mut cursor = after.map(str::to_owned);
    loop {
        let mut page = to.list_keys(bucket, cursor.as_deref(), PAGE_LEN).await?;
        let count = page.keys.len();
        page.keys
            .retain(|key| until.is_none_or(|until| key.as_str() <= until));
        let is_over = page.keys.len() < count || page.cursor.is_none();
        page.keys.retain(|key| !known.contains(key.as_str()));
        // A key that the old store got after its page was read is not stale, so the old store is checked again.
        make_equal(from, to, bucket, &page.keys, copied).await?;
        cursor = page.cursor;
        if is_over {
            return Ok(());
        }
    }
}

/// Copies the tracked keys.
///
/// # Errors
/// The first error of either store.
pub(crate) async fn copy_keys(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    tracked: &TrackedWrites,
) -> Result<Copied, KeyValueError> {
    let mut of: HashMap<&Bucket, Vec<String>> = HashMap::new();
    for (bucket, key) in &tracked.keys {
        of.entry(bucket).or_default().push(key.clone());
    }
    let copied = Copied::default();
    for (bucket, keys) in of {
        make_equal(from, to, bucket, &keys, &copied).await?;
    }
    Ok(copied)
}

/// Makes `keys` in the new store equal to those in the old one, batch by batch.
async fn make_equal(
    from: &dyn KeyValue,
    to: &dyn KeyValue,
    bucket: &Bucket,
    keys: &[String],
    copied: &Copied,
) -> Result<(), KeyValueError> {
    for keys in keys.chunks(PAGE_LEN.min(BATCH_LEN_MAX)) {
        let (old, new) = (values(from, bucket, keys).await?, values(to, bucket, keys).await?);
        let (mut set, mut deleted) = (Vec::new(), Vec::new());
        for ((key, old), new) in keys.iter().zip(old).zip(new) {
            match old {
                Some(value) if new.as_ref() != Some(&value) => set.push((key.clone(), value)),
                None if new.is_some() => deleted.push(key.clone()),
                _ => {}
            }
        }
        copied.keys.fetch_add(keys.len() as u64, Relaxed);
        copied
            .changed
            .fetch_add((set.len() + deleted.len()) as u64, Relaxed);
        let bytes: usize = set.iter().map(|(_, value)| value.len()).sum();
        copied.bytes.fetch_add(bytes as u64, Relaxed);
        write(to, bucket, set).await?;
        if !deleted.is_empty() {
            to.delete_many(bucket, &deleted).await?;
        }
    }
    Ok(())
}

/// The values of keys, in as many batches as necessary.
fn values<'a>(
    store: &'a dyn KeyValue,
    bucket: &'a Bucket,
    keys: &'a [String],
) -> BoxFuture<'a, Result<Vec<Option<Bytes>>, KeyValueError>> {
    async move {
        match (store.get_many(bucket, keys).await, keys) {
            (Err(KeyValueError::TooLarge { .. }), [key]) => Ok(vec![store.get(bucket, key).await?]),
            (Err(KeyValueError::TooLarge { .. }), _) => {
                let (first, second) = keys.split_at(keys.len() / 2);
                let mut all = values(store, bucket, first).await?;
                all.extend(values(store, bucket, second).await?);
                Ok(all)
            }
            (answer, _) => answer,
        }
    }
    .boxed()
}

fn write<'a>(
    to: &'a dyn KeyValue,
    bucket: &'a Bucket,
    mut entries: Vec<(String, Bytes)>,
) -> BoxFuture<'a, Result<(), KeyValueError>> {
    async move {
        if entries.is_empty() {
            return Ok(());
        }
        if entries.len() == 1
            && let Some((key, value)) = entries.pop()
        {
            return to.set(bucket, &key, value).await;
        }
        match to.set_many(bucket, entries.clone()).await {
            Err(KeyValueError::TooLarge { .. }) => {
                let second = entries.split_off(entries.len() / 2);
                write(to, bucket, entries).await?;
                write(to, bucket, second).await
            }
            done => done,
        }
    }
    .boxed()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use weft_capabilities::MemoryKeyValue;

    use super::*;

    const SCOPE: Option<(&str, &str)> = Some(("default", "shop"));

    fn scopes() -> Vec<Scope> {
        vec![Some(("default".to_owned(), "shop".to_owned()))]
    }

    async fn all(store: &dyn KeyValue) -> BTreeMap<(String, String), Bytes> {
        let mut all = BTreeMap::new();
        for bucket in store.buckets(SCOPE).await.unwrap() {
            for key in store.list_keys(&bucket, None, 1_000).await.unwrap().keys {
                let value = store.get(&bucket, &key).await.unwrap().unwrap();
                all.insert((bucket.to_string(), key), value);
            }
        }
        all
    }

    fn entries() -> impl Strategy<Value = BTreeMap<(String, String), u8>> {
        proptest::collection::btree_map(("[ab]", "[a-d]{1,2}"), any::<u8>(), 0..20)
    }

    proptest! {
        #[test]
        fn copied_key_value_store_equals_the_original_whatever_it_had_before(old in entries(), new in entries()) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async {
                let (from, to) = (MemoryKeyValue::default(), MemoryKeyValue::default());
                for (store, entries) in [(&from, &old), (&to, &new)] {
                    for ((bucket, key), value) in entries {
                        let bucket = Bucket::scoped("default", "shop", bucket);
                        store.set(&bucket, key, vec![*value].into()).await.unwrap();
                    }
                }
                let other = Bucket::scoped("default", "other", "a");
                to.set(&other, "k", "theirs".into()).await.unwrap();
                let copied = Copied::default();
                copy_all(&from, &to, &scopes(), &copied).await.unwrap();
                assert_eq!(all(&from).await, all(&to).await);
                assert_eq!(to.get(&other, "k").await.unwrap().unwrap(), "theirs");
                // The second copy has nothing to write.
                let before = copied.changed.load(Relaxed);
                copy_all(&from, &to, &scopes(), &copied).await.unwrap();
                assert_eq!(copied.changed.load(Relaxed), before);
            });
        }
    }

    #[tokio::test]
    async fn values_too_large_for_one_batch_and_keys_of_many_pages_are_copied() {
        let (from, to) = (MemoryKeyValue::default(), MemoryKeyValue::default());
        let bucket = Bucket::scoped("default", "shop", "a");
        for n in 0..5 {
            let value = Bytes::from(vec![n; 7 << 20]);
            from.set(&bucket, &format!("large-{n}"), value).await.unwrap();
        }
        for n in 0..1_234 {
            from.set(&bucket, &format!("small-{n:04}"), "v".into())
                .await
                .unwrap();
            to.set(&bucket, &format!("stale-{n:04}"), "v".into())
                .await
                .unwrap();
        }
        let copied = Copied::default();
        copy_all(&from, &to, &scopes(), &copied).await.unwrap();
        let left = to.list_keys(&bucket, Some("small-1233"), 10).await.unwrap();
        assert!(left.keys.is_empty(), "{left:?}");
        assert_eq!(to.get(&bucket, "large-4").await.unwrap().unwrap().len(), 7 << 20);
        assert_eq!(copied.changed.load(Relaxed), 5 + 1_234 + 1_234);
        assert_eq!(first_in_use(&from, &to, &scopes()).await.unwrap(), Some(bucket));
    }
}
