//! Wraps a blob store with health checks and support for migration. Actors and other hosts use this wrapper.
//!
//! This module decides which containers and objects a write changes, and [`super::gate`] tracks and pauses the writes.
//! A read or write can outlast a migration, so an open object stays with the store on which it was opened.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::Mutex;
use weft_capabilities::blob_store::{
    BlobError, BlobRead, BlobStore, BlobWriter, Container, ContainerInfo, Listing, Object, ObjectInfo,
    ObjectPage, send_object,
};

use super::custody::Access::{Reads, Writes};
use super::gate::{self, NotWritten};
use super::health::BACKEND_FAILED;

/// Wraps a blob store.
pub type Gate = gate::Gate<dyn BlobStore, Written>;
/// Written containers and objects.
pub type TrackedWrites = gate::TrackedWrites<Written>;

/// The container or object that a write changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Written {
    /// A container that was created, deleted or cleared.
    Container(Container),
    /// An object that was written or deleted.
    Object(Object),
}

/// The error text for a cursor from before a migration.
const LISTING_OUTDATED: &str =
    "the blob store was moved since this listing began: list again from the beginning";

/// The store behind a [`Gate`].
pub(super) struct Guarded {
    gate: Arc<Gate>,
    /// Objects that were begun before a migration are committed one at a time.
    late_commits: Arc<Mutex<()>>,
}

type Answer<'a, T> = BoxFuture<'a, Result<T, BlobError>>;

fn not_written(NotWritten(reason): NotWritten) -> BlobError {
    BlobError::Unavailable(reason.to_owned())
}

impl Guarded {
    pub(super) fn new(gate: Arc<Gate>) -> Self {
        Self {
            gate,
            late_commits: Arc::default(),
        }
    }

    /// The store for a read.
    fn store_for_read(&self) -> Result<Arc<dyn BlobStore>, BlobError> {
        if self.gate.health.refuses() {
            Err(BlobError::Unavailable(BACKEND_FAILED.to_owned()))
        } else {
            Ok(self.gate.store())
        }
    }

    /// Begins a write of the item that `written` returns, and returns the store. The write lasts until the guard is
    /// dropped. `target` is the container, unless the write only deletes objects.
    async fn store_for_write(
        &self,
        written: impl FnOnce() -> Vec<Written>,
        target: Option<&Container>,
    ) -> Result<(RunningWrite<'_>, Arc<dyn BlobStore>), BlobError> {
        self.store_for_read()?;
        let running = self
            .gate
            .begin_tracked_write(written, |part| {
                target.is_some_and(|target| part.has_container(target))
            })
            .await
            .map_err(not_written)?;
        // Get the store after the wait, because a migration may have replaced it.
        Ok((running, self.gate.store()))
    }
}

type RunningWrite<'g> = gate::RunningWrite<'g, dyn BlobStore, Written>;

/// Runs an operation that reads.
macro_rules! reads {
    ($self:ident, |$store:ident| $read:expr) => {
        async move {
            let $store = $self.store_for_read()?;
            $self.gate.health.serve(Reads, $read).await
        }
        .boxed()
    };
}

/// Runs an operation that writes, and tracks what it changes.
macro_rules! writes {
    ($self:ident, $written:expr, $target:expr, |$store:ident| $write:expr) => {
        async move {
            let (_running, $store) = $self.store_for_write(|| $written, $target).await?;
            $self.gate.health.serve(Writes, $write).await
        }
        .boxed()
    };
}

impl BlobStore for Guarded {
    fn create_container<'a>(&'a self, container: &'a Container) -> Answer<'a, ()> {
        let written = || vec![Written::Container(container.clone())];
        writes!(self, written(), Some(container), |store| store
            .create_container(container))
    }

    fn delete_container<'a>(&'a self, container: &'a Container) -> Answer<'a, ()> {
        let written = || vec![Written::Container(container.clone())];
        writes!(self, written(), Some(container), |store| store
            .delete_container(container))
    }

    fn container_info<'a>(&'a self, container: &'a Container) -> Answer<'a, ContainerInfo> {
        reads!(self, |store| store.container_info(container))
    }

    fn list_objects<'a>(&'a self, container: &'a Container, listing: Listing<'a>) -> Answer<'a, ObjectPage> {
        async move {
            let store = self.store_for_read()?;
            // A cursor is only valid for the store that returned it, so it is prefixed with that store's address.
            let prefix = format!("{:x}:", Arc::as_ptr(&store).addr());
            let cursor = match listing.cursor.map(|cursor| cursor.strip_prefix(&prefix)) {
                Some(None) => return Err(BlobError::Unavailable(LISTING_OUTDATED.to_owned())),
                own => own.flatten(),
            };
            let page = store.list_objects(container, Listing { cursor, ..listing });
            let mut page = self.gate.health.serve(Reads, page).await?;
            page.cursor = page.cursor.map(|cursor| prefix + &cursor);
            Ok(page)
        }
        .boxed()
    }

    fn clear<'a>(&'a self, container: &'a Container) -> Answer<'a, ()> {
        let written = || vec![Written::Container(container.clone())];
        writes!(self, written(), Some(container), |store| store.clear(container))
    }

    fn object_info<'a>(&'a self, object: &'a Object) -> Answer<'a, ObjectInfo> {
        reads!(self, |store| store.object_info(object))
    }

    fn read<'a>(&'a self, object: &'a Object, range: Range<u64>) -> Answer<'a, BlobRead> {
        async move {
            let store = self.store_for_read()?;
            let read = self.gate.health.serve(Reads, store.read(object, range)).await?;
            Ok(recorded(read, store, self.gate.clone()))
        }
        .boxed()
    }

    fn write<'a>(&'a self, to: Option<&'a Object>) -> Answer<'a, Box<dyn BlobWriter>> {
        async move {
            self.store_for_read()?;
            self.gate.health.check_room().map_err(BlobError::Unavailable)?;
            // Wait while writes are paused, because a write that begins before the switch would go to the old store.
            drop(self.gate.begin_write().await.map_err(not_written)?);
            let store = self.gate.store();
            let inner = self.gate.health.serve(Reads, store.write(to)).await?;
            let writer: Box<dyn BlobWriter> = Box::new(Writer {
                inner,
                store,
                gate: self.gate.clone(),
                late_commits: self.late_commits.clone(),
            });
            Ok(writer)
        }
        .boxed()
    }

    fn delete_objects<'a>(&'a self, objects: &'a [Object]) -> Answer<'a, ()> {
        let written = || objects.iter().cloned().map(Written::Object).collect();
        writes!(self, written(), None, |store| store.delete_objects(objects))
    }

    fn copy_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> Answer<'a, ()> {
        let written = || vec![Written::Object(to.clone())];
        if let Err(reason) = self.gate.health.check_room() {
            return std::future::ready(Err(BlobError::Unavailable(reason))).boxed();
        }
        writes!(self, written(), Some(to.container()), |store| store
            .copy_object(from, to))
    }

    fn move_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> Answer<'a, ()> {
        let written = move || [from, to].map(|object| Written::Object(object.clone())).to_vec();
        writes!(self, written(), Some(to.container()), |store| store
            .move_object(from, to))
    }

    fn containers<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Answer<'a, Vec<Container>> {
        reads!(self, |store| store.containers(scope))
    }

    fn is_elsewhere(&self) -> bool {
        self.gate.store().is_elsewhere()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move { self.gate.store().close().await }.boxed()
    }
}

/// Records the result of each chunk of a read. The stream holds the store, so that it is not closed before all is read.
fn recorded(read: BlobRead, store: Arc<dyn BlobStore>, gate: Arc<Gate>) -> BlobRead {
    let reading = (read.chunks, store, gate);
    let chunks = stream::unfold(reading, async |(mut chunks, store, gate)| {
        let chunk: Result<Bytes, BlobError> = chunks.next().await?;
        Some((gate.record_result(chunk), (chunks, store, gate)))
    });
    BlobRead {
        size: read.size,
        chunks: chunks.boxed(),
    }
}

/// An object that is being written. Only its commit counts as a running write, because the object is invisible until
/// then.
struct Writer {
    inner: Box<dyn BlobWriter>,
    /// The store on which it was begun, held until it has ended.
    store: Arc<dyn BlobStore>,
    gate: Arc<Gate>,
    late_commits: Arc<Mutex<()>>,
}

impl BlobWriter for Writer {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BlobError>> {
        async move {
            self.gate.health.check_room().map_err(BlobError::Unavailable)?;
            self.gate.record_result(self.inner.write(chunk).await)
        }
        .boxed()
    }

    fn commit<'a>(self: Box<Self>, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        async move {
            let Self {
                inner,
                store,
                gate,
                late_commits,
            } = *self;
            let written = || vec![Written::Object(to.clone())];
            let _running = gate
                .begin_tracked_write(written, |part| part.has_container(to.container()))
                .await
                .map_err(not_written)?;
            let current = gate.store();
            if Arc::ptr_eq(&store, &current) || store.is_elsewhere() {
                return gate.health.serve(Writes, inner.commit(to)).await;
            }
            // Commit one object at a time, so that the object that is sent is the object that was just committed.
            let _turn = late_commits.lock().await;
            gate.health
                .serve(Writes, commit_late(inner, &*store, &*current, to))
                .await
        }
        .boxed()
    }
}

/// Commits an object that was begun on `store`, whose data has been migrated to `current` since.
async fn commit_late(
    writer: Box<dyn BlobWriter>,
    store: &dyn BlobStore,
    current: &dyn BlobStore,
    to: &Object,
) -> Result<(), BlobError> {
    current.container_info(to.container()).await?;
    match store.create_container(to.container()).await {
        Ok(()) | Err(BlobError::ContainerExists) => {}
        Err(error) => return Err(error),
    }
    writer.commit(to).await?;
    let (sent, _) = send_object(store, current, to).await?;
    sent.commit(to).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::{TryStreamExt as _, future};
    use weft_capabilities::{MemoryBlobStore, conformance};

    use super::super::health::Health;
    use super::*;

    fn memory() -> Arc<dyn BlobStore> {
        Arc::new(MemoryBlobStore::default())
    }

    fn gate(store: Arc<dyn BlobStore>) -> Arc<Gate> {
        Gate::new(store, Health::new("default/shop/pictures".parse().unwrap()))
    }

    fn container() -> Container {
        Container::scoped("default", "shop", "pictures").unwrap()
    }

    async fn put(store: &dyn BlobStore, name: &str, bytes: &'static str) -> Result<(), BlobError> {
        let mut writer = store.write(None).await?;
        writer.write(bytes.into()).await?;
        writer.commit(&container().object(name)?).await
    }

    async fn get(store: &dyn BlobStore, name: &str) -> Result<Vec<u8>, BlobError> {
        let read = store.read(&container().object(name)?, 0..u64::MAX).await?;
        let chunks: Vec<Bytes> = read.chunks.try_collect().await?;
        Ok(chunks.concat())
    }

    /// Two stores with the container, and a gate for the first.
    async fn two() -> (Arc<dyn BlobStore>, Arc<dyn BlobStore>, Arc<Gate>) {
        let old = memory();
        let new = memory();
        for store in [&old, &new] {
            store.create_container(&container()).await.unwrap();
        }
        (old.clone(), new, gate(old))
    }

    #[tokio::test]
    async fn blob_store_behind_the_migration_gate_passes_the_conformance_suite() {
        conformance::blob_store(|| Arc::new(Guarded::new(gate(memory()))), usize::MAX).await;
        conformance::blob_store_containers(&Guarded::new(gate(memory())), usize::MAX).await;
    }

    #[tokio::test]
    async fn gate_tracks_every_written_deleted_copied_and_moved_object() {
        let gate = gate(memory());
        let store = Guarded::new(gate.clone());
        let object = |name: &str| container().object(name).unwrap();
        assert!(gate.track_writes().await);
        store.create_container(&container()).await.unwrap();
        let tracked = || gate.take_tracked().keys;
        assert_eq!(tracked(), [Written::Container(container())].into());
        put(&store, "a", "1").await.unwrap();
        store.copy_object(&object("a"), &object("b")).await.unwrap();
        store.move_object(&object("a"), &object("c")).await.unwrap();
        store.delete_objects(&[object("d")]).await.unwrap();
        get(&store, "b").await.unwrap();
        let given_up = store.write(Some(&object("e"))).await.unwrap();
        drop(given_up);
        let four = ["a", "b", "c", "d"].map(|name| Written::Object(object(name)));
        assert_eq!(tracked(), four.into());
        store.clear(&container()).await.unwrap();
        assert_eq!(tracked(), [Written::Container(container())].into());
        store.delete_container(&container()).await.unwrap();
        assert_eq!(tracked(), [Written::Container(container())].into());
    }

    #[tokio::test]
    async fn pausing_writes_does_not_wait_for_open_objects_but_their_commits_wait() {
        let (old, new, gate) = two().await;
        let store = Guarded::new(gate.clone());
        let object = container().object("o").unwrap();
        let mut begun = store.write(Some(&object)).await.unwrap();
        begun.write("one, ".into()).await.unwrap();
        assert!(gate.pause_writes().await);
        begun.write("two".into()).await.unwrap();
        let commit = begun.commit(&object);
        let begins = put(&store, "later", "3");
        tokio::pin!(commit, begins);
        assert!(futures::poll!(&mut commit).is_pending());
        assert!(futures::poll!(&mut begins).is_pending());
        assert!(
            matches!(get(&store, "o").await, Err(BlobError::NoSuchObject)),
            "reads don't wait"
        );
        gate.replace(new.clone());
        gate.resume_writes();
        commit.await.unwrap();
        begins.await.unwrap();
        assert_eq!(get(&*new, "o").await.unwrap(), b"one, two");
        assert_eq!(get(&*new, "later").await.unwrap(), b"3");
        assert!(
            get(&*old, "later").await.is_err(),
            "it was begun on the old store"
        );
        assert_eq!(get(&store, "o").await.unwrap(), b"one, two");
    }

    #[tokio::test]
    async fn object_started_before_a_migration_is_committed_to_the_new_store() {
        let (_, new, gate) = two().await;
        let store = Guarded::new(gate.clone());
        let made = Container::shared("made").unwrap();
        let gone = container().object("o").unwrap();
        let [mut to_made, mut to_gone] = [store.write(None).await.unwrap(), store.write(None).await.unwrap()];
        to_made.write("1".into()).await.unwrap();
        to_gone.write("2".into()).await.unwrap();
        gate.replace(new.clone());
        store.create_container(&made).await.unwrap();
        store.delete_container(&container()).await.unwrap();
        to_made.commit(&made.object("o").unwrap()).await.unwrap();
        let refused = to_gone.commit(&gone).await;
        assert!(matches!(refused, Err(BlobError::NoSuchContainer)), "{refused:?}");
        assert_eq!(new.object_info(&made.object("o").unwrap()).await.unwrap().size, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn object_writes_fail_without_effect_if_a_pause_takes_too_long() {
        let (old, _, gate) = two().await;
        let store = Guarded::new(gate.clone());
        let object = container().object("o").unwrap();
        let begun = store.write(None).await.unwrap();
        assert!(gate.pause_writes().await);
        for refused in [begun.commit(&object).await, put(&store, "o", "1").await] {
            assert!(
                matches!(&refused, Err(BlobError::Unavailable(why)) if why.contains("moved")),
                "{refused:?}"
            );
        }
        gate.end_migration();
        assert!(get(&*old, "o").await.is_err());
        put(&store, "o", "1").await.unwrap();
    }

    #[tokio::test]
    async fn old_blob_store_is_closed_after_its_open_reads_and_writes_end() {
        let (old, new, gate) = two().await;
        let store = Guarded::new(gate.clone());
        put(&store, "o", "1").await.unwrap();
        let read = store.read(&container().object("o").unwrap(), 0..1).await.unwrap();
        let writer = store.write(None).await.unwrap();
        drop(gate.replace(new));
        assert_eq!(Arc::strong_count(&old), 3);
        drop(read);
        assert_eq!(Arc::strong_count(&old), 2);
        drop(writer);
        assert_eq!(Arc::strong_count(&old), 1);
    }

    #[tokio::test]
    async fn listing_interrupted_by_a_migration_must_be_restarted() {
        let (old, new, gate) = two().await;
        let store = Guarded::new(gate.clone());
        for name in ["a", "b", "c"] {
            put(&*old, name, "1").await.unwrap();
            put(&*new, name, "1").await.unwrap();
        }
        let first = Listing {
            limit: 1,
            ..Listing::default()
        };
        let page = store.list_objects(&container(), first).await.unwrap();
        let next = Listing {
            cursor: page.cursor.as_deref(),
            ..Listing::default()
        };
        let rest = store.list_objects(&container(), next).await.unwrap();
        assert_eq!(rest.names, ["b", "c"]);
        gate.replace(new);
        let overtaken = store.list_objects(&container(), next).await;
        assert!(
            matches!(&overtaken, Err(BlobError::Unavailable(why)) if why.contains("list again")),
            "{overtaken:?}"
        );
    }

    /// A writer that fails like a broken disk. Its error contains details that guests must not see.
    struct BrokenWriter;

    fn disk_failure() -> BlobError {
        BlobError::Unavailable("/srv/pictures: Input/output error".to_owned())
    }

    impl BlobWriter for BrokenWriter {
        fn write(&mut self, _: Bytes) -> BoxFuture<'_, Result<(), BlobError>> {
            future::err(disk_failure()).boxed()
        }

        fn commit<'a>(self: Box<Self>, _: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
            future::err(disk_failure()).boxed()
        }
    }

    /// The text of a failure for the guest, if the failure also triggered a health check.
    async fn guest_text<T>(gate: &Gate, result: Result<T, BlobError>) -> Option<String> {
        let is_checked = Cell::new(false);
        let probe = || {
            is_checked.set(true);
            future::ready(Ok::<(), BlobError>(()))
        };
        let mut monitor = pin!(gate.health.clone().monitor(None, probe));
        assert!(futures::poll!(monitor.as_mut()).is_pending());
        let failure = result.err()?;
        is_checked.get().then(|| failure.to_string())
    }

    #[tokio::test]
    async fn stream_failures_are_recorded_and_their_cause_is_hidden_from_guests() {
        let (store, _, gate) = two().await;
        let object = container().object("o").unwrap();
        let writer = || {
            Box::new(Writer {
                inner: Box::new(BrokenWriter),
                store: store.clone(),
                gate: gate.clone(),
                late_commits: Arc::default(),
            })
        };
        let expected = Some(format!("the store is unavailable: {BACKEND_FAILED}"));
        let written = writer().write("1".into()).await;
        assert_eq!(guest_text(&gate, written).await, expected);
        let committed = writer().commit(&object).await;
        assert_eq!(guest_text(&gate, committed).await, expected);

        let chunks = stream::iter([Ok(Bytes::from("1")), Err(disk_failure())]);
        let broken = BlobRead {
            size: 2,
            chunks: chunks.boxed(),
        };
        let mut read = recorded(broken, store.clone(), gate.clone());
        let first = read.chunks.next().await.unwrap();
        assert_eq!(guest_text(&gate, first).await, None);
        let second = read.chunks.next().await.unwrap();
        assert_eq!(guest_text(&gate, second).await, expected);
        assert!(read.chunks.next().await.is_none());
    }
}
