//! Scheduled backups in a blob store.
//!
//! The backups of a provider are objects with [`names`] in a container that has the provider's name. The container
//! belongs to a scope that no app can have, so no actor that is linked to the blob store can read or delete them.

use std::io;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use weft_api::StoredBackup;
use weft_capabilities::blob_store::{CHUNK_LEN_MAX, PAGE_LEN_MAX};
use weft_capabilities::{BlobError, BlobStore, BlobWriter, Container, Listing, Object, error_chain};
use weft_compose::ProviderName;
use weft_mesh::lattice_identity::Origins;

use super::names::{self, BackupName};
use super::refused;

const EXTENSION: &str = ".tar";
/// Backups whose sizes are looked up at once.
const AT_ONCE: usize = 16;

/// The namespace and the app name under which the backups of `provider`'s app are stored. No app's name contains a dot.
pub(crate) fn scope(provider: &ProviderName) -> (String, String) {
    (
        provider.namespace().to_owned(),
        format!("{}.backups", provider.app()),
    )
}

fn failed(error: BlobError) -> io::Error {
    refused(format!(
        "the blob store for backups failed: {}",
        error_chain(&error)
    ))
}

fn container(provider: &ProviderName) -> io::Result<Container> {
    let (namespace, app) = scope(provider);
    Container::scoped(&namespace, &app, provider.name()).map_err(failed)
}

fn object(container: &Container, backup: &BackupName) -> io::Result<Object> {
    container.object(&format!("{backup}{EXTENSION}")).map_err(failed)
}

/// The names of the backups of `provider`, the oldest first. Other objects are left out, and so never deleted.
pub(super) async fn names(store: &dyn BlobStore, provider: &ProviderName) -> io::Result<Vec<BackupName>> {
    let container = &container(provider)?;
    let mut names = Vec::new();
    let mut cursor = None;
    loop {
        let listing = Listing {
            cursor: cursor.as_deref(),
            ..Listing::default()
        };
        let page = match store.list_objects(container, listing).await {
            Err(BlobError::NoSuchContainer) => break,
            page => page.map_err(failed)?,
        };
        let found = page.names.iter().filter_map(|name| name.strip_suffix(EXTENSION));
        names.extend(found.filter_map(BackupName::parse));
        cursor = page.cursor;
        if cursor.is_none() {
            break;
        }
    }
    names.sort();
    Ok(names)
}

/// Describes the backups `names` of `provider`, as the lattice with the origins `own` shows them.
pub(super) async fn describe(
    store: &dyn BlobStore,
    provider: &ProviderName,
    names: Vec<BackupName>,
    own: &Origins,
) -> io::Result<Vec<StoredBackup>> {
    let container = &container(provider)?;
    let backups = stream::iter(names).map(|name| async move {
        match store.object_info(&object(container, &name)?).await {
            // A new backup has just taken its place.
            Err(BlobError::NoSuchObject) => Ok(None),
            info => info
                .map(|info| {
                    Some(StoredBackup {
                        name: name.shown(own),
                        bytes: info.size,
                        own: name.is_of(own),
                        origin: name.origin,
                    })
                })
                .map_err(failed),
        }
    });
    let backups: Vec<_> = backups.buffered(AT_ONCE).try_collect().await?;
    Ok(backups.into_iter().flatten().collect())
}

/// Sends the bytes of a backup to `parts`, until that is closed.
pub(super) async fn download(
    store: &dyn BlobStore,
    provider: &ProviderName,
    backup: &BackupName,
    parts: mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let read = store
        .read(&object(&container(provider)?, backup)?, 0..u64::MAX)
        .await;
    let mut read = read.map_err(failed)?;
    while let Some(chunk) = read.chunks.try_next().await.map_err(failed)?
        && parts.send(chunk).await.is_ok()
    {}
    Ok(())
}

/// A backup that is being written. Unless it is committed, nothing remains of it.
pub(super) struct Upload {
    provider: ProviderName,
    name: BackupName,
    object: Object,
    writer: Box<dyn BlobWriter>,
    /// The digest of what was written.
    sum: Sha256,
}

impl Upload {
    pub(super) async fn begin(
        store: &dyn BlobStore,
        provider: &ProviderName,
        name: BackupName,
    ) -> io::Result<Self> {
        let container = container(provider)?;
        match store.create_container(&container).await {
            Ok(()) | Err(BlobError::ContainerExists) => {}
            Err(error) => return Err(failed(error)),
        }
        let object = object(&container, &name)?;
        // Without a name, the writer stages the object. Copying a large store may take longer than an upload may pause.
        let writer = store.write(None).await.map_err(failed)?;
        Ok(Self {
            provider: provider.clone(),
            name,
            object,
            writer,
            sum: Sha256::new(),
        })
    }

    pub(super) async fn write_all(mut self, mut parts: mpsc::Receiver<Bytes>) -> io::Result<Self> {
        while let Some(mut part) = parts.recv().await {
            self.sum.update(&part);
            while !part.is_empty() {
                let chunk = part.split_to(part.len().min(CHUNK_LEN_MAX));
                self.writer.write(chunk).await.map_err(failed)?;
            }
        }
        Ok(self)
    }

    /// Completes the backup, reads it back, and only then deletes this lattice's oldest backups until `keep` are left.
    /// `since` is when the schedule began for this store.
    pub(super) async fn commit(
        self,
        store: &dyn BlobStore,
        own: &Origins,
        keep: u32,
        since: Timestamp,
    ) -> io::Result<()> {
        self.writer.commit(&self.object).await.map_err(failed)?;
        if let Err(error) = read_back(store, &self.object, self.sum).await {
            // If this fails too, a restore rejects the object by its checksum.
            drop(store.delete_objects(std::slice::from_ref(&self.object)).await);
            return Err(error);
        }
        let container = self.object.container();
        let others = names::surplus(names(store, &self.provider).await?, &self.name, own, keep, since);
        for names in others.chunks(PAGE_LEN_MAX) {
            let objects = names.iter().map(|name| object(container, name));
            store
                .delete_objects(&objects.collect::<io::Result<Vec<_>>>()?)
                .await
                .map_err(failed)?;
        }
        Ok(())
    }
}

/// Checks that the blob store returns the bytes whose digest is `written`.
async fn read_back(store: &dyn BlobStore, object: &Object, written: Sha256) -> io::Result<()> {
    let mut read = store.read(object, 0..u64::MAX).await.map_err(failed)?;
    let mut sum = Sha256::new();
    while let Some(chunk) = read.chunks.try_next().await.map_err(failed)? {
        sum.update(&chunk);
    }
    if sum.finalize() != written.finalize() {
        return Err(refused(
            "the blob store returned other bytes than were written to it: check that store and its disk",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use weft_capabilities::MemoryBlobStore;

    use super::*;

    #[tokio::test]
    async fn backups_of_a_new_store_do_not_push_out_those_of_the_lost_one() {
        let store = MemoryBlobStore::default();
        let provider = "default/shop/db".parse().unwrap();
        let days_ago = |days: i64| Timestamp::now() - SignedDuration::from_hours(days * 24);
        let name_at = |at| BackupName::new(at, "123456789").unwrap();
        let own = Origins {
            present: "123456789".to_owned(),
            ended: Vec::new(),
        };
        let back_up = async |at, since| {
            let upload = Upload::begin(&store, &provider, name_at(at)).await.unwrap();
            upload.commit(&store, &own, 1, since).await.unwrap();
            names(&store, &provider).await.unwrap()
        };
        let good = days_ago(20);
        let empty = days_ago(2);
        let newest = days_ago(1);
        back_up(good, days_ago(30)).await;
        back_up(empty, days_ago(3)).await;
        assert_eq!(back_up(newest, days_ago(3)).await, [good, newest].map(name_at));
        assert_eq!(back_up(newest, days_ago(15)).await, [name_at(newest)]);
    }
}
