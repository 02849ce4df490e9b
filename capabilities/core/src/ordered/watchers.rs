//! The watches of a store in this process.
//!
//! This module keeps the list of watches. A backend records a write's changes ([`Effects`]), and notifies the watches
//! when they are durable, in order. It must not know the kinds of writes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::key_value::watch::{Watcher, changes};
use crate::key_value::{Bucket, Change, Changes, KeyValueError, Watch};

/// The maximum number of watches of one store: each change is compared with all of them.
pub const WATCHES_MAX: usize = 256;

/// The watches of a store. Clones share one list.
#[derive(Debug, Clone, Default)]
pub struct Watchers(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The number of watches, which writers read without taking the lock.
    len: AtomicUsize,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    closed: bool,
    next: u64,
    listeners: BTreeMap<u64, Listener>,
}

struct Listener {
    /// The prefix of the watched stored keys: the bucket's prefix followed by the watch's prefix.
    prefix: String,
    /// The length of the bucket's part of the prefix.
    bucket_len: usize,
    group: String,
    watcher: Watcher,
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Listener({:?}, {})", self.prefix, self.group)
    }
}

/// The changes of a write; not recorded if the store has no watches.
#[derive(Debug, Default)]
pub struct Effects(Option<Vec<(Vec<u8>, Option<Bytes>)>>);

impl Effects {
    /// Records the new value of a stored key; `None` if it was deleted.
    pub fn note(&mut self, key: &[u8], value: Option<&Bytes>) {
        if let Some(effects) = &mut self.0 {
            effects.push((key.to_vec(), value.cloned()));
        }
    }
}

/// Ends a watch when it is dropped.
struct Guard(Weak<Shared>, u64);

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade() {
            let mut table = shared.lock();
            table.listeners.remove(&self.1);
            shared.len.store(table.listeners.len(), Ordering::Release);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }
}

impl Watchers {
    /// Starts a watch on a bucket.
    ///
    /// # Errors
    /// The bucket's name is invalid, the store is closed, or it has [`WATCHES_MAX`] watches.
    pub fn begin(&self, bucket: &Bucket, watch: &Watch) -> Result<Changes, KeyValueError> {
        let bucket = bucket.prefix()?;
        let mut table = self.0.lock();
        if table.closed {
            return Err(KeyValueError::Closed);
        }
        if table.listeners.len() >= WATCHES_MAX {
            let full = format!("the limit of {WATCHES_MAX} watches is reached");
            return Err(KeyValueError::Unavailable(full));
        }
        let (watcher, changes) = changes();
        let listener = Listener {
            prefix: format!("{bucket}{}", watch.prefix),
            bucket_len: bucket.len(),
            group: watch.group.clone(),
            watcher,
        };
        let id = table.next;
        table.next += 1;
        table.listeners.insert(id, listener);
        self.0.len.store(table.listeners.len(), Ordering::Release);
        Ok(changes.until(Guard(Arc::downgrade(&self.0), id)))
    }

    /// A recorder for the changes of one write. Without watches it records nothing.
    pub fn effects(&self) -> Effects {
        let is_watched = self.0.len.load(Ordering::Acquire) > 0;
        Effects(is_watched.then(Vec::new))
    }

    /// Notifies the watches of durable changes. A full queue merges changes by their keys, so a write never waits.
    pub fn tell(&self, effects: Effects) {
        let Some(effects) = effects.0.filter(|effects| !effects.is_empty()) else {
            return;
        };
        let table = self.0.lock();
        for (stored, value) in &effects {
            table.tell(stored, value.as_ref());
        }
    }

    /// Ends all watches, and refuses new ones.
    pub fn end(&self) {
        let mut table = self.0.lock();
        table.closed = true;
        table.listeners.clear();
        self.0.len.store(0, Ordering::Release);
    }
}

impl Table {
    fn tell(&self, stored: &[u8], value: Option<&Bytes>) {
        let mut groups: BTreeMap<(&str, &str), Vec<&Listener>> = BTreeMap::new();
        let heard = |listener: &&Listener| stored.starts_with(listener.prefix.as_bytes());
        for listener in self.listeners.values().filter(heard) {
            let group = (listener.group.as_str(), listener.prefix.as_str());
            groups.entry(group).or_default().push(listener);
        }
        for members in groups.into_values() {
            // All changes of a key go to the same member, which keeps them in order.
            let member = members[turn(stored) % members.len()];
            let Ok(key) = std::str::from_utf8(&stored[member.bucket_len..]) else {
                continue;
            };
            // A value may be a slice of a much larger message: a copy does not keep that in memory.
            let value = value.map(|value| Bytes::copy_from_slice(value));
            member.watcher.offer(Change::once(key, value));
        }
    }
}

/// A hash that selects the member of a group for a key.
fn turn(stored: &[u8]) -> usize {
    let mut hasher = DefaultHasher::new();
    stored.hash(&mut hasher);
    usize::try_from(hasher.finish() >> 32).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn changes_are_not_recorded_without_watchers() {
        let watchers = Watchers::default();
        let bucket = Bucket::shared("b");
        let mut effects = watchers.effects();
        effects.note(b"k", None);
        assert!(effects.0.is_none());
        let watched = watchers.begin(&bucket, &Watch::new("", "g")).unwrap();
        assert!(watchers.effects().0.is_some());
        drop(watched);
        assert!(watchers.effects().0.is_none() && watchers.0.lock().listeners.is_empty());
    }

    #[tokio::test]
    async fn number_of_watches_is_limited() {
        let watchers = Watchers::default();
        let bucket = Bucket::shared("b");
        let begin = || watchers.begin(&bucket, &Watch::new("", "g"));
        let all: Vec<_> = (1..WATCHES_MAX).map(|_| begin().unwrap()).collect();
        drop(all);
        let _last = begin().unwrap();
        let others: Vec<_> = (1..WATCHES_MAX).map(|_| begin().unwrap()).collect();
        assert!(matches!(begin(), Err(KeyValueError::Unavailable(_))));
        drop(others);
        watchers.end();
        assert!(matches!(begin(), Err(KeyValueError::Closed)));
    }

    #[tokio::test]
    async fn full_queue_keeps_the_last_change_of_each_key_in_order() {
        const KEYS: usize = 3 * crate::key_value::watch::CHANGES_LEN_MAX;
        let watchers = Watchers::default();
        let bucket = Bucket::shared("b");
        let mut watched = watchers.begin(&bucket, &Watch::new("", "g")).unwrap();

        let mut seen = BTreeMap::new();
        for round in 1..=5 {
            let mut effects = watchers.effects();
            for key in 0..KEYS {
                effects.note(
                    &bucket.key(&key.to_string()).unwrap(),
                    Some(&Bytes::from(vec![round])),
                );
            }
            watchers.tell(effects);
            // This makes room in the queue, which a later change must not use to overtake an earlier one.
            let change = watched.next().await.unwrap();
            seen.insert(change.key, change.value);
        }

        watchers.end();
        while let Some(change) = watched.next().await {
            assert!(seen.insert(change.key, change.value.clone()).flatten() < change.value);
        }
        assert_eq!((seen.len(), watched.dropped()), (KEYS, 0));
        assert!(seen.values().all(|value| value.as_deref() == Some(&[5][..])));
    }
}
