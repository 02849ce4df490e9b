//! Wraps a key-value backend with health checks and support for migration. Actors and other hosts use this wrapper.
//!
//! This module decides which keys a write changes. [`super::gate`] tracks and pauses the writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::{Bucket, Changes, KeyUpdate, KeyValue, KeyValueError, Page, Swap, Updated, Watch};

use super::custody::Access::{Reads, Writes};
use super::gate::{self, NotWritten};
use super::health::BACKEND_FAILED;

/// Wraps a key-value store.
pub type Gate = gate::Gate<dyn KeyValue, (Bucket, String)>;
/// Written keys.
pub type TrackedWrites = gate::TrackedWrites<(Bucket, String)>;

impl Gate {
    /// The backend for a read.
    fn store_for_read(&self) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        if self.health.refuses() {
            Err(KeyValueError::Unavailable(BACKEND_FAILED.to_owned()))
        } else {
            Ok(self.store())
        }
    }

    /// The backend for a write of `keys`, which runs until the returned guard is dropped.
    async fn store_for_write<'k>(
        &self,
        bucket: &Bucket,
        keys: impl Iterator<Item = &'k str>,
    ) -> Result<(RunningWrite<'_>, Arc<dyn KeyValue>), KeyValueError> {
        self.store_for_read()?;
        let written = || keys.map(|key| (bucket.clone(), key.to_owned())).collect();
        let running = self
            .begin_tracked_write(written, |part| part.has_bucket(bucket))
            .await
            .map_err(|NotWritten(reason)| KeyValueError::Unavailable(reason.to_owned()))?;
        // Get the backend after the wait, because a migration may have replaced it.
        Ok((running, self.store()))
    }
}

type RunningWrite<'g> = gate::RunningWrite<'g, dyn KeyValue, (Bucket, String)>;

/// The backend behind a [`Gate`].
pub struct Guarded(pub Arc<Gate>);

type Answer<'a, T> = BoxFuture<'a, Result<T, KeyValueError>>;

impl KeyValue for Guarded {
    fn get<'a>(&'a self, bucket: &'a Bucket, key: &'a str) -> Answer<'a, Option<Bytes>> {
        async move {
            let store = self.0.store_for_read()?;
            self.0.health.serve(Reads, store.get(bucket, key)).await
        }
        .boxed()
    }

    fn set<'a>(&'a self, bucket: &'a Bucket, key: &'a str, value: Bytes) -> Answer<'a, ()> {
        async move {
            self.0.health.check_room().map_err(KeyValueError::Unavailable)?;
            let (_running, store) = self.0.store_for_write(bucket, [key].into_iter()).await?;
            self.0.health.serve(Writes, store.set(bucket, key, value)).await
        }
        .boxed()
    }

    fn delete<'a>(&'a self, bucket: &'a Bucket, key: &'a str) -> Answer<'a, ()> {
        async move {
            let (_running, store) = self.0.store_for_write(bucket, [key].into_iter()).await?;
            let _room = self.0.health.room_for_delete();
            self.0.health.serve(Writes, store.delete(bucket, key)).await
        }
        .boxed()
    }

    fn exists<'a>(&'a self, bucket: &'a Bucket, key: &'a str) -> Answer<'a, bool> {
        async move {
            let store = self.0.store_for_read()?;
            self.0.health.serve(Reads, store.exists(bucket, key)).await
        }
        .boxed()
    }

    fn list_keys<'a>(
        &'a self,
        bucket: &'a Bucket,
        cursor: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page> {
        async move {
            let store = self.0.store_for_read()?;
            self.0
                .health
                .serve(Reads, store.list_keys(bucket, cursor, limit))
                .await
        }
        .boxed()
    }

    fn increment<'a>(&'a self, bucket: &'a Bucket, key: &'a str, delta: i64) -> Answer<'a, i64> {
        async move {
            self.0.health.check_room().map_err(KeyValueError::Unavailable)?;
            let (_running, store) = self.0.store_for_write(bucket, [key].into_iter()).await?;
            self.0
                .health
                .serve(Writes, store.increment(bucket, key, delta))
                .await
        }
        .boxed()
    }

    fn compare_and_swap<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a str,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> Answer<'a, Swap> {
        async move {
            self.0.health.check_room().map_err(KeyValueError::Unavailable)?;
            let (_running, store) = self.0.store_for_write(bucket, [key].into_iter()).await?;
            self.0
                .health
                .serve(Writes, store.compare_and_swap(bucket, key, expected, new))
                .await
        }
        .boxed()
    }

    fn get_many<'a>(&'a self, bucket: &'a Bucket, keys: &'a [String]) -> Answer<'a, Vec<Option<Bytes>>> {
        async move {
            let store = self.0.store_for_read()?;
            self.0.health.serve(Reads, store.get_many(bucket, keys)).await
        }
        .boxed()
    }

    fn set_many<'a>(&'a self, bucket: &'a Bucket, entries: Vec<(String, Bytes)>) -> Answer<'a, ()> {
        async move {
            self.0.health.check_room().map_err(KeyValueError::Unavailable)?;
            let keys = entries.iter().map(|(key, _)| key.as_str());
            let (_running, store) = self.0.store_for_write(bucket, keys).await?;
            self.0.health.serve(Writes, store.set_many(bucket, entries)).await
        }
        .boxed()
    }

    fn delete_many<'a>(&'a self, bucket: &'a Bucket, keys: &'a [String]) -> Answer<'a, ()> {
        async move {
            let written = keys.iter().map(String::as_str);
            let (_running, store) = self.0.store_for_write(bucket, written).await?;
            let _room = self.0.health.room_for_delete();
            self.0.health.serve(Writes, store.delete_many(bucket, keys)).await
        }
        .boxed()
    }

    fn update<'a>(&'a self, bucket: &'a Bucket, key: &'a str, update: KeyUpdate) -> Answer<'a, Updated> {
        async move {
            if !matches!(update, KeyUpdate::DeleteIf { .. } | KeyUpdate::Expire { .. }) {
                self.0.health.check_room().map_err(KeyValueError::Unavailable)?;
            }
            let (_running, store) = self.0.store_for_write(bucket, [key].into_iter()).await?;
            self.0
                .health
                .serve(Writes, store.update(bucket, key, update))
                .await
        }
        .boxed()
    }

    fn time_left<'a>(&'a self, bucket: &'a Bucket, keys: &'a [String]) -> Answer<'a, Vec<Option<Duration>>> {
        async move {
            let store = self.0.store_for_read()?;
            self.0.health.serve(Reads, store.time_left(bucket, keys)).await
        }
        .boxed()
    }

    fn buckets<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Answer<'a, Vec<Bucket>> {
        async move {
            let store = self.0.store_for_read()?;
            self.0.health.serve(Reads, store.buckets(scope)).await
        }
        .boxed()
    }

    /// Watches the current backend. If a migration replaces the backend, the watcher must start again. The result does
    /// not affect the backend's health, because a healthy backend may not support watches.
    fn watch<'a>(&'a self, bucket: &'a Bucket, watch: Watch) -> Answer<'a, Changes> {
        async move {
            let store = self.0.store_for_read()?;
            store.watch(bucket, watch).await
        }
        .boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move { self.0.store().close().await }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use weft_capabilities::{MemoryKeyValue, conformance};

    use super::super::health::Health;
    use super::*;

    fn gate(store: Arc<dyn KeyValue>) -> Arc<Gate> {
        Gate::new(store, Health::new("default/shop/carts".parse().unwrap()))
    }

    fn memory() -> Arc<dyn KeyValue> {
        Arc::new(MemoryKeyValue::default())
    }

    #[tokio::test]
    async fn write_that_is_running_when_tracked_keys_are_taken_is_tracked_again() {
        let gate = gate(memory());
        let bucket = Bucket::scoped("default", "shop", "carts");
        let is_tracked = || {
            gate.take_tracked()
                .keys
                .contains(&(bucket.clone(), "k".to_owned()))
        };
        assert!(gate.track_writes().await);
        let (running, _) = gate.store_for_write(&bucket, ["k"].into_iter()).await.unwrap();
        assert!(is_tracked() && !is_tracked());
        drop(running);
        assert!(is_tracked());
        // Writes that end after tracking has stopped are not tracked.
        let (running, _) = gate.store_for_write(&bucket, ["k"].into_iter()).await.unwrap();
        gate.end_migration();
        drop(running);
        assert!(!is_tracked());
    }

    #[tokio::test]
    async fn key_value_store_behind_the_migration_gate_passes_the_conformance_suite() {
        conformance::key_value(|| Arc::new(Guarded(gate(memory())))).await;
        conformance::key_value_buckets(&Guarded(gate(memory()))).await;
        conformance::key_watches(|| Arc::new(Guarded(gate(memory())))).await;
    }

    #[tokio::test]
    async fn gate_tracks_every_written_key_including_batches() {
        let gate = gate(memory());
        let store = Guarded(gate.clone());
        let bucket = Bucket::shared("b");
        store.set(&bucket, "before", "1".into()).await.unwrap();
        assert!(gate.track_writes().await);
        store.set(&bucket, "a", "1".into()).await.unwrap();
        store.delete(&bucket, "b").await.unwrap();
        store.increment(&bucket, "c", 1).await.unwrap();
        store
            .compare_and_swap(&bucket, "d", None, "1".into())
            .await
            .unwrap();
        store
            .set_many(&bucket, vec![("e".to_owned(), "1".into())])
            .await
            .unwrap();
        store.delete_many(&bucket, &["f".to_owned()]).await.unwrap();
        let ttl = Duration::from_secs(60);
        store
            .update(&bucket, "g", KeyUpdate::Expire { ttl })
            .await
            .unwrap();
        store.get(&bucket, "read").await.unwrap();
        let mut tracked: Vec<_> = gate.take_tracked().keys.into_iter().map(|(_, key)| key).collect();
        tracked.sort();
        assert_eq!(tracked, ["a", "b", "c", "d", "e", "f", "g"]);
        gate.end_migration();
        store.set(&bucket, "after", "1".into()).await.unwrap();
        assert!(gate.take_tracked().keys.is_empty());
    }

    #[tokio::test]
    async fn key_write_paused_by_a_migration_goes_to_the_new_backend() {
        let old = memory();
        let new = memory();
        let gate = gate(old.clone());
        let store = Guarded(gate.clone());
        let bucket = Bucket::shared("b");
        assert!(gate.pause_writes().await);
        assert!(gate.pause_writes().await, "it may be called twice");
        let write = store.set(&bucket, "k", "v".into());
        tokio::pin!(write);
        assert!(futures::poll!(&mut write).is_pending());
        assert_eq!(store.get(&bucket, "k").await.unwrap(), None, "reads don't wait");
        gate.replace(new.clone());
        assert!(futures::poll!(&mut write).is_pending());
        gate.resume_writes();
        write.await.unwrap();
        assert!(!old.exists(&bucket, "k").await.unwrap());
        assert!(new.exists(&bucket, "k").await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn key_writes_fail_without_effect_if_a_pause_takes_too_long() {
        let gate = gate(memory());
        let store = Guarded(gate.clone());
        let bucket = Bucket::shared("b");
        assert!(gate.pause_writes().await);
        let refused = store.set(&bucket, "k", "v".into()).await.unwrap_err();
        assert!(
            matches!(&refused, KeyValueError::Unavailable(why) if why.contains("moved")),
            "{refused}"
        );
        gate.end_migration();
        assert_eq!(store.get(&bucket, "k").await.unwrap(), None);
        store.set(&bucket, "k", "v".into()).await.unwrap();
    }
}
