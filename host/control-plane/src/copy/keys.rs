//! Copies keys and values from one store to another.
//!
//! The copy compares both stores page by page. It writes only keys that differ, and deletes keys that exist only in the
//! new store. A key with its own TTL keeps the time that it has left. This module must not know why anything is copied.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::expiry::TTL_LIMIT;
use weft_capabilities::key_value::{BATCH_LEN_MAX, CANNOT_LIST_BUCKETS};
use weft_capabilities::{Bucket, KeyUpdate, KeyValue, KeyValueError};
use weft_providers::key_value::TrackedWrites;

/// Keys that are copied at once.
const PAGE_LEN: usize = 500;
/// Keys with a TTL that are written at once. Each takes its own write.
const EXPIRING_AT_ONCE: usize = 64;
/// How much the times that a key has left in the two stores may differ, because the stores are read one after the other.
const TTL_TOLERANCE: Duration = Duration::from_secs(1);

/// The owner of the buckets or containers to copy: an app, as namespace and name, or `None` for the shared ones.
pub type Scope = Option<(String, String)>;

/// How much was copied. The numbers only rise.
#[derive(Debug, Default)]
pub struct Copied {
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
pub async fn copy_all(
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
pub async fn first_in_use(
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
pub async fn copy_keys(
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
        // The TTLs are read first. A key that expired between the two reads would otherwise be copied without its TTL.
        let ttls = ttls(from, bucket, keys)
            .await?
            .into_iter()
            .zip(ttls(to, bucket, keys).await?);
        let (old, new) = (values(from, bucket, keys).await?, values(to, bucket, keys).await?);
        let (mut set, mut expiring, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for (((key, old), new), ttls) in keys.iter().zip(old).zip(new).zip(ttls) {
            let is_same_ttl = match ttls {
                (Some(old), Some(new)) => old.abs_diff(new) <= TTL_TOLERANCE,
                (old, new) => old == new,
            };
            match (old, ttls.0) {
                (Some(value), _) if is_same_ttl && new.as_ref() == Some(&value) => {}
                (Some(value), Some(ttl)) => expiring.push((key.clone(), value, ttl)),
                (Some(value), None) => set.push((key.clone(), value)),
                (None, _) if new.is_some() => deleted.push(key.clone()),
                (None, _) => {}
            }
        }
        copied.keys.fetch_add(keys.len() as u64, Relaxed);
        copied
            .changed
            .fetch_add((set.len() + expiring.len() + deleted.len()) as u64, Relaxed);
        let written = set
            .iter()
            .map(|(_, value)| value)
            .chain(expiring.iter().map(|(_, value, _)| value));
        let bytes: usize = written.map(Bytes::len).sum();
        copied.bytes.fetch_add(bytes as u64, Relaxed);
        write(to, bucket, set).await?;
        stream::iter(expiring)
            .map(|(key, value, ttl)| write_expiring(to, bucket, key, value, ttl))
            .buffer_unordered(EXPIRING_AT_ONCE)
            .try_collect::<()>()
            .await?;
        if !deleted.is_empty() {
            to.delete_many(bucket, &deleted).await?;
        }
    }
    Ok(())
}

/// The time that each key has left. No key has a TTL in a store that can't expire keys.
async fn ttls(
    store: &dyn KeyValue,
    bucket: &Bucket,
    keys: &[String],
) -> Result<Vec<Option<Duration>>, KeyValueError> {
    match store.time_left(bucket, keys).await {
        Err(error) if error.is_cannot_expire() => Ok(vec![None; keys.len()]),
        left => left,
    }
}

async fn write_expiring(
    to: &dyn KeyValue,
    bucket: &Bucket,
    key: String,
    value: Bytes,
    ttl: Duration,
) -> Result<(), KeyValueError> {
    let update = KeyUpdate::Set {
        value: value.clone(),
        ttl,
    };
    match to.update(bucket, &key, update).await {
        // The new provider's `ttlSeconds` is shorter, and limits this key like all others.
        Err(KeyValueError::TooLarge { what: TTL_LIMIT, .. }) => to.set(bucket, &key, value).await,
        updated => updated.map(drop),
    }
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

    #[tokio::test(start_paused = true)]
    async fn copied_keys_keep_the_time_that_they_have_left() {
        let (minute, bucket) = (Duration::from_secs(60), Bucket::scoped("default", "shop", "a"));
        let (from, to) = (
            MemoryKeyValue::default(),
            MemoryKeyValue::default().with_ttl(minute * 60),
        );
        let set = async |store: &MemoryKeyValue, key, ttl| {
            store
                .update(
                    &bucket,
                    key,
                    KeyUpdate::Set {
                        value: "v".into(),
                        ttl,
                    },
                )
                .await
                .unwrap()
        };
        let keys = ["new", "renewed", "permanent", "longer", "expired"].map(str::to_owned);
        for (key, minutes) in [("new", 10), ("renewed", 20), ("longer", 100), ("expired", 1)] {
            set(&from, key, minute * minutes).await;
        }
        from.set(&bucket, "permanent", "v".into()).await.unwrap();
        for key in ["renewed", "permanent", "expired"] {
            set(&to, key, minute * 5).await;
        }
        tokio::time::advance(minute * 2).await;
        copy_all(&from, &to, &scopes(), &Copied::default()).await.unwrap();
        assert_eq!(all(&from).await, all(&to).await);
        let left = to.time_left(&bucket, &keys).await.unwrap();
        assert_eq!(left, [Some(minute * 8), Some(minute * 18), None, None, None]);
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
