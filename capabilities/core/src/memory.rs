//! In-memory key-value store, for tests, caches, and data that may be lost with the process. The blob store is in
//! `memory/`.

mod blob_store;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, BoxFuture};
use tokio::time::Instant;

use crate::key_value::KeyValueError;
use crate::ordered::{Ordered, Table, Watchers, Write, Written};

pub use blob_store::MemoryBlobStore;
use parking_lot::{RwLock, RwLockReadGuard};

/// The default limit of a store's size, in bytes: a part of a small machine's memory, and enough for tests.
pub(crate) const BYTES_MAX_DEFAULT: usize = 256 << 20;
/// The memory that an entry uses in addition to its key and value: the map's slots and the headers of key and value.
const ENTRY_OVERHEAD: usize = 96;
/// The extra memory that an expiring entry uses, not counting the second copy of its key.
const DUE_OVERHEAD: usize = 96;
/// The maximum number of expired entries that one write removes: more than it adds, and few enough not to delay other
/// operations.
const EXPIRED_PER_WRITE_MAX: usize = 1_024;

/// An in-memory key-value store.
#[derive(Debug)]
pub struct MemoryKeyValue {
    map: RwLock<Map>,
    closed: AtomicBool,
    watchers: Watchers,
}

#[derive(Debug)]
struct Map {
    entries: BTreeMap<Vec<u8>, Entry>,
    bytes: usize,
    bytes_max: usize,
    /// How long after its last write a value expires; `None` for never.
    ttl: Option<Duration>,
    /// The keys of values that expire, in the order of their expiry.
    due: BTreeMap<Due, Vec<u8>>,
    /// A counter that makes each [`Due`] unique.
    count: u64,
}

/// When a value expires, and the number of its write.
type Due = (Instant, u64);

#[derive(Debug)]
struct Entry {
    value: Bytes,
    due: Option<Due>,
}

impl MemoryKeyValue {
    /// Creates an empty store that holds at most `bytes_max` bytes of keys, values and the map's overhead.
    pub fn new(bytes_max: usize) -> Self {
        let map = Map {
            entries: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            ttl: None,
            due: BTreeMap::new(),
            count: 0,
        };
        Self {
            map: RwLock::new(map),
            closed: AtomicBool::new(false),
            watchers: Watchers::default(),
        }
    }

    /// Makes values expire `ttl` after their last write.
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.map.get_mut().ttl = Some(ttl);
        self
    }

    fn map(&self) -> Result<RwLockReadGuard<'_, Map>, KeyValueError> {
        self.open()?;
        Ok(self.map.read())
    }

    fn open(&self) -> Result<(), KeyValueError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(KeyValueError::Closed);
        }
        Ok(())
    }
}

impl Default for MemoryKeyValue {
    fn default() -> Self {
        Self::new(BYTES_MAX_DEFAULT)
    }
}

impl Entry {
    fn is_there(&self, now: Instant) -> bool {
        self.due.is_none_or(|(due, _)| due > now)
    }
}

impl Map {
    fn cost(&self, key: &[u8], value: &Bytes) -> usize {
        let due = self.ttl.map_or(0, |_| key.len() + DUE_OVERHEAD);
        key.len() + value.len() + ENTRY_OVERHEAD + due
    }

    fn take(&mut self, key: &[u8]) {
        if let Some(old) = self.entries.remove(key) {
            self.bytes -= self.cost(key, &old.value);
            if let Some(due) = old.due {
                self.due.remove(&due);
            }
        }
    }

    /// Removes expired entries, at most `len_max`.
    fn remove_expired(&mut self, len_max: usize) {
        let now = Instant::now();
        for _ in 0..len_max {
            let Some((_, key)) = self.due.first_key_value().filter(|((due, _), _)| *due <= now) else {
                return;
            };
            let key = key.clone();
            self.take(&key);
        }
    }

    /// Whether `entries` would exceed the size limit. A key that occurs twice is counted twice, so this may refuse a
    /// little early, but never late.
    fn exceeds_limit(&self, entries: &[(Vec<u8>, Bytes)]) -> bool {
        let freed = |key: &Vec<u8>| {
            let old = self.entries.get(key);
            old.map_or(0, |old| self.cost(key, &old.value))
        };
        let (more, less) = entries.iter().fold((0, 0), |(more, less), (key, value)| {
            (more + self.cost(key, value), less + freed(key))
        });
        more > less && self.bytes + (more - less) > self.bytes_max
    }
}

impl Table for Map {
    type Error = KeyValueError;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        let entry = self
            .entries
            .get(key)
            .filter(|entry| entry.is_there(Instant::now()));
        Ok(entry.map(|entry| entry.value.clone()))
    }

    fn set(&mut self, entries: &[(Vec<u8>, Bytes)]) -> Result<(), KeyValueError> {
        self.remove_expired(EXPIRED_PER_WRITE_MAX);
        if self.exceeds_limit(entries) {
            self.remove_expired(usize::MAX);
        }
        if self.exceeds_limit(entries) {
            return Err(KeyValueError::Full {
                bytes_max: self.bytes_max,
            });
        }
        let due = self.ttl.and_then(|ttl| Instant::now().checked_add(ttl));
        for (key, value) in entries {
            self.take(key);
            self.bytes += self.cost(key, value);
            // A value may be a slice of a much larger message: a copy does not keep that in memory.
            let value = Bytes::copy_from_slice(value);
            self.count += 1;
            let due = due.map(|due| (due, self.count));
            if let Some(due) = due {
                self.due.insert(due, key.clone());
            }
            self.entries.insert(key.clone(), Entry { value, due });
        }
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<bool, KeyValueError> {
        let was_there = self.get(key)?.is_some();
        self.take(key);
        Ok(was_there)
    }
}

impl Ordered for MemoryKeyValue {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, KeyValueError> {
        self.map()?.get(key)
    }

    fn scan(
        &self,
        after: &[u8],
        before: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), KeyValueError> {
        let map = self.map()?;
        // A cursor after the bucket's last key makes an empty range, on which `range` would panic.
        if after < before {
            let range = (Bound::Excluded(after), Bound::Excluded(before));
            let now = Instant::now();
            let found = map.entries.range::<[u8], _>(range);
            found
                .filter(|(_, entry)| entry.is_there(now))
                .all(|(key, _)| visit(key));
        }
        Ok(())
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Written, KeyValueError>> {
        future::lazy(move |_| {
            let mut map = self.map.write();
            self.open()?;
            let mut effects = self.watchers.effects();
            let written = write.apply(&mut *map, &mut effects)?;
            // Still under the lock, so that changes are notified in the order of the writes.
            self.watchers.tell(effects);
            Ok(written)
        })
        .boxed()
    }

    fn watchers(&self) -> &Watchers {
        &self.watchers
    }

    fn size(&self) -> Option<crate::Usage> {
        let map = self.map().ok()?;
        Some(crate::Usage::of_memory(map.bytes, map.bytes_max))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.closed.store(true, Ordering::Release);
        future::ready(()).boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::conformance;
    use crate::key_value::{Bucket, KeyValue};

    #[tokio::test]
    async fn passes_the_conformance_suite() {
        conformance::key_value(|| Arc::new(MemoryKeyValue::default())).await;
        conformance::key_value_buckets(&MemoryKeyValue::default()).await;
        conformance::key_watches(|| Arc::new(MemoryKeyValue::default())).await;
    }

    #[tokio::test]
    async fn expires_values_after_their_ttl() {
        let open = |ttl| MemoryKeyValue::default().with_ttl(ttl);
        let (long, short) = (Duration::from_secs(3_600), Duration::from_secs(1));
        conformance::key_value(|| Arc::new(open(long))).await;
        conformance::key_value_expiry(&open(short), short).await;
    }

    #[tokio::test(start_paused = true)]
    async fn expired_and_overwritten_values_free_their_memory() {
        let ttl = Duration::from_secs(60);
        let store = MemoryKeyValue::new(10_000).with_ttl(ttl);
        let bucket = Bucket::shared("b");
        for round in 0..10 {
            for n in 0..20 {
                let key = format!("{round}-{n}");
                for _ in 0..5 {
                    store.set(&bucket, &key, vec![0; 100].into()).await.unwrap();
                }
            }
            tokio::time::advance(ttl).await;
        }
        let map = store.map().unwrap();
        assert_eq!(map.entries.len(), map.due.len());
    }

    #[tokio::test]
    async fn batch_over_the_memory_limit_is_refused_as_a_whole() {
        let store = MemoryKeyValue::new(1_000);
        let bucket = Bucket::shared("b");
        let value = Bytes::from(vec![0; 400]);
        let both = vec![("a".to_owned(), value.clone()), ("b".to_owned(), value.clone())];
        assert!(matches!(
            store.set_many(&bucket, both).await,
            Err(KeyValueError::Full { bytes_max: 1_000 })
        ));
        assert!(!store.exists(&bucket, "a").await.unwrap());
        for _ in 0..100 {
            store.set(&bucket, "a", value.clone()).await.unwrap();
            store.delete(&bucket, "a").await.unwrap();
            store.set(&bucket, "b", value.clone()).await.unwrap();
            store.delete(&bucket, "b").await.unwrap();
        }
    }
}
