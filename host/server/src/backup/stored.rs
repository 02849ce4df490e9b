//! Scheduled backups in a blob store.
//!
//! The backups of a provider are the objects `TIME.tar` of a container that has the provider's name. The container belongs
//! to a scope that no app can have, so no actor that is linked to the blob store can read or delete them.

use std::io;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use tokio::sync::mpsc;
use weft_api::StoredBackup;
use weft_capabilities::blob_store::{CHUNK_LEN_MAX, PAGE_LEN_MAX};
use weft_capabilities::{BlobError, BlobStore, BlobWriter, Container, Listing, Object, error_chain};
use weft_compose::ProviderName;

use super::refused;

const EXTENSION: &str = ".tar";
/// Backups whose sizes are looked up at once.
const AT_ONCE: usize = 16;
/// How long the backups of an earlier store are protected from rotation, which gives an operator time to notice missing
/// data.
const INHERITED_FOR: jiff::SignedDuration = jiff::SignedDuration::from_hours(14 * 24);

/// The namespace and the app name under which the backups of `provider`'s app are stored. No app's name contains a dot.
pub(crate) fn scope(provider: &ProviderName) -> (String, String) {
    (
        provider.namespace().to_owned(),
        format!("{}.backups", provider.app()),
    )
}

/// The name of the backup that begins at a time. Names sort like their times.
fn name_at(time: Timestamp) -> String {
    time.strftime("%Y%m%dT%H%M%SZ").to_string()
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

fn object(container: &Container, backup: &str) -> io::Result<Object> {
    container.object(&format!("{backup}{EXTENSION}")).map_err(failed)
}

/// The names of the backups in `container`, the oldest first. Other objects are left out, and so never deleted.
async fn names(store: &dyn BlobStore, container: &Container) -> io::Result<Vec<String>> {
    let (mut names, mut cursor) = (Vec::new(), None);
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
        names.extend(
            found
                .filter(|name| name.parse::<Timestamp>().is_ok())
                .map(str::to_owned),
        );
        cursor = page.cursor;
        if cursor.is_none() {
            break;
        }
    }
    names.sort();
    Ok(names)
}

/// Lists the backups of `provider`, the oldest first.
pub(crate) async fn list(store: &dyn BlobStore, provider: &ProviderName) -> io::Result<Vec<StoredBackup>> {
    let container = &container(provider)?;
    let backups = stream::iter(names(store, container).await?).map(|name| async move {
        match store.object_info(&object(container, &name)?).await {
            // A new backup has just taken its place.
            Err(BlobError::NoSuchObject) => Ok(None),
            info => info
                .map(|info| {
                    Some(StoredBackup {
                        name,
                        bytes: info.size,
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
    backup: &str,
    parts: mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let read = store
        .read(&object(&container(provider)?, backup)?, 0..u64::MAX)
        .await;
    let mut read = read.map_err(|error| match error {
        BlobError::NoSuchObject | BlobError::NoSuchContainer => refused(format!(
            "{provider} has no backup `{backup}`: `weft provider backups {provider}` lists its backups"
        )),
        error => failed(error),
    })?;
    while let Some(chunk) = read.chunks.try_next().await.map_err(failed)?
        && parts.send(chunk).await.is_ok()
    {}
    Ok(())
}

/// A backup that is being written. Unless it is committed, nothing remains of it.
pub(super) struct Upload {
    name: String,
    object: Object,
    writer: Box<dyn BlobWriter>,
}

impl Upload {
    pub(super) async fn begin(
        store: &dyn BlobStore,
        provider: &ProviderName,
        at: Timestamp,
    ) -> io::Result<Self> {
        let (container, name) = (container(provider)?, name_at(at));
        match store.create_container(&container).await {
            Ok(()) | Err(BlobError::ContainerExists) => {}
            Err(error) => return Err(failed(error)),
        }
        let object = object(&container, &name)?;
        // Without a name, the writer stages the object. Copying a large store may take longer than an upload may pause.
        let writer = store.write(None).await.map_err(failed)?;
        Ok(Self { name, object, writer })
    }

    pub(super) async fn write_all(mut self, mut parts: mpsc::Receiver<Bytes>) -> io::Result<Self> {
        while let Some(mut part) = parts.recv().await {
            while !part.is_empty() {
                let chunk = part.split_to(part.len().min(CHUNK_LEN_MAX));
                self.writer.write(chunk).await.map_err(failed)?;
            }
        }
        Ok(self)
    }

    /// Completes the backup, and then deletes the oldest ones until `keep` are left. `since` is when the schedule began for
    /// this store. Backups from before then stay for [`INHERITED_FOR`], because the store may have started empty.
    pub(super) async fn commit(self, store: &dyn BlobStore, keep: u32, since: Timestamp) -> io::Result<()> {
        self.writer.commit(&self.object).await.map_err(failed)?;
        let container = self.object.container();
        // The new backup stays even if a clock that was ahead has given later names to others.
        let mut others = names(store, container).await?;
        let (is_young, first) = (
            Timestamp::now().duration_since(since) < INHERITED_FOR,
            name_at(since),
        );
        others.retain(|name| *name != self.name && !(is_young && *name < first));
        others.truncate((others.len() + 1).saturating_sub(keep as usize));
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

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use weft_capabilities::MemoryBlobStore;

    use super::*;

    #[tokio::test]
    async fn backups_of_a_new_store_do_not_push_out_those_of_the_lost_one() {
        let (store, provider) = (MemoryBlobStore::default(), "default/shop/db".parse().unwrap());
        let days_ago = |days: i64| Timestamp::now() - SignedDuration::from_hours(days * 24);
        let back_up = async |at, since| {
            let upload = Upload::begin(&store, &provider, at).await.unwrap();
            upload.commit(&store, 1, since).await.unwrap();
            names(&store, &container(&provider).unwrap()).await.unwrap()
        };
        let (good, empty, newest) = (days_ago(20), days_ago(2), days_ago(1));
        back_up(good, days_ago(30)).await;
        back_up(empty, days_ago(3)).await;
        assert_eq!(back_up(newest, days_ago(3)).await, [good, newest].map(name_at));
        assert_eq!(back_up(newest, days_ago(15)).await, [name_at(newest)]);
    }
}
