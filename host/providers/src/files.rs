//! Copies and replaces the files of a provider that stores its data on this host, while actors use the provider.
//!
//! Each backend makes a consistent copy in its own way: redb reads one transaction, SQLite uses its backup API, and a folder
//! is mirrored by hard links. The copy has the same form as the provider's own file or folder, so it can take that place.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::OwnedRwLockWriteGuard;
use tokio::task::spawn_blocking;
use weft_compose::Capability;
use weft_compose::record::ProviderRecord;
use weft_compose::store::StoreIdentity;
use weft_os::files::rename_with_log;

use super::custody::{Custody, OpenFile, Trouble};
use super::{Backend, Gate, LatticeContext, Provider, open};

/// How long writes wait while the mirror of a folder is completed. Together with the wait for running writes, this is
/// shorter than the timeout of a paused write.
const MIRROR_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Receives the bytes that were copied so far. An error stops the copy.
pub type CopyProgress = Arc<dyn Fn(u64) -> io::Result<()> + Send + Sync>;

impl Gate {
    /// Copies the store in `path`, which this gate wraps, to the new file or folder `to` on the same file system. The
    /// copy is a point-in-time copy that contains every write that was acknowledged before this call. A file that
    /// was deleted while it is open can still be copied.
    ///
    /// # Errors
    /// The error of the backend, or of `progress`.
    pub async fn copy_files(&self, path: &Path, to: &Path, progress: CopyProgress) -> io::Result<()> {
        let path = path.to_owned();
        let to = to.to_owned();

        let custody = self.custody();
        if let Some(custody) = &custody {
            let is_home = custody.wait_for_home().await;
            is_home.map_err(|trouble| io::Error::other(trouble.as_str()))?;
        }

        let is_deleted = || {
            custody
                .as_ref()
                .and_then(|custody| custody.file())
                .is_some_and(OpenFile::is_deleted)
        };

        match self.store() {
            Backend::Sql(database) if is_deleted() => {
                spawn_blocking(move || database.copy_to(&to, &*progress)).await?
            }
            Backend::KeyValue(store) => spawn_blocking(move || store.copy_to(&to, &*progress)).await?,
            Backend::Sql(_) => spawn_blocking(move || weft_sqlite::copy(&path, &to, &*progress)).await?,
            Backend::BlobStore(_) | Backend::Messaging(_) | Backend::Custom(_) => {
                let mirror = |until: Option<Instant>| {
                    let path = path.clone();
                    let to = to.clone();
                    let progress = progress.clone();
                    let check = move || match until {
                        Some(until) if Instant::now() > until => Err(io::Error::other(
                            "the folder has too many objects to finish the copy while writes are paused: \
                             use an object store such as S3",
                        )),
                        _ => progress(0),
                    };
                    spawn_blocking(move || weft_blob::fs::mirror(&path, &to, &check))
                };

                mirror(None).await??;
                let _held = self.hold_writes().await?;
                mirror(Some(Instant::now() + MIRROR_PAUSE_MAX)).await??;

                if is_deleted() {
                    return Err(io::Error::other(Trouble::Deleted.as_str()));
                }
                Ok(())
            }
        }
    }

    fn custody(&self) -> Option<Arc<Custody>> {
        match self {
            Self::KeyValue(gate) => gate.health.custody(),
            Self::Sql(gate) => gate.health.custody(),
            Self::BlobStore(gate) => gate.health.custody(),
        }
    }

    /// [`crate::gate::Gate::hold_writes`].
    ///
    /// # Errors
    /// Running writes did not end in time.
    pub async fn hold_writes(&self) -> io::Result<OwnedRwLockWriteGuard<()>> {
        let held = match self {
            Self::KeyValue(gate) => gate.hold_writes().await,
            Self::Sql(gate) => gate.hold_writes().await,
            Self::BlobStore(gate) => gate.hold_writes().await,
        };
        held.ok_or_else(|| {
            io::Error::other("running writes or transactions did not finish in time: try again")
        })
    }
}

/// Checks that `path` is an undamaged store of `capability`. Blocks while it reads the whole store.
///
/// # Errors
/// A description of the damage.
pub fn verify(capability: Capability, path: &Path) -> io::Result<()> {
    match capability {
        Capability::KeyValue => weft_redb::verify(path),
        Capability::Sql => weft_sqlite::verify(path),
        _ if path.join("objects").is_dir() => Ok(()),
        _ => Err(io::Error::other("the blob store has no `objects` folder")),
    }
}

/// The renames that put a new store into the place of a provider's store.
#[derive(Debug, Clone)]
pub struct Swap {
    /// The provider's file or folder.
    pub path: PathBuf,
    /// The new store, complete and synced.
    pub new: PathBuf,
    /// The name that the previous store gets.
    pub previous: PathBuf,
    /// The identity that the new store has, if any.
    pub identity: Option<StoreIdentity>,
}

impl Swap {
    /// Renames the stores, which must be closed. Returns whether there was a previous store. Blocks.
    ///
    /// # Errors
    /// If a rename fails. The previous store is then back in its place.
    pub fn run(&self) -> io::Result<bool> {
        let has_previous = self.path.exists();
        if has_previous {
            rename_with_log(&self.path, &self.previous)?;
        } else {
            // SQLite would apply the log of a lost database to the new one.
            weft_os::files::rename_log(&self.path, &self.previous)?;
        }
        let renamed = rename_with_log(&self.new, &self.path);
        if renamed.is_err() && has_previous && !self.path.exists() {
            rename_with_log(&self.previous, &self.path)?;
        }
        renamed.map(|()| has_previous)
    }
}

/// Why the files of an open provider were not replaced.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// The provider is open and has its previous data.
    #[error(transparent)]
    Unchanged(io::Error),
    /// The provider is closed, and has to be opened again.
    #[error("failed to reopen the provider's store")]
    Closed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl Provider {
    /// Closes the backend, runs `swap`, and opens the backend of `record` below `folder` again. Writes wait meanwhile, and
    /// reads fail for that moment. The future must run to its end. Returns whether there was a previous store.
    ///
    /// # Errors
    /// [`ReplaceError`]
    pub async fn replace_files(
        &self,
        record: &ProviderRecord,
        folder: &Path,
        swap: Swap,
    ) -> Result<bool, ReplaceError> {
        let unsupported = || ReplaceError::Unchanged(io::ErrorKind::Unsupported.into());
        let gate = self.guard.gate.as_ref().ok_or_else(unsupported)?;
        let _held = gate.hold_writes().await.map_err(ReplaceError::Unchanged)?;

        let custody = gate.custody();
        let set_file = |file| {
            self.guard
                .health
                .set_custody(custody.as_ref().map(|custody| custody.with_file(file)))
        };

        // The renames below are no deletion.
        set_file(None);
        gate.store().close().await;

        let record = record.clone();
        let folder = folder.to_owned();
        let adjustable = self.adjustable.clone();
        let previous_identity = custody.as_ref().and_then(|custody| custody.file()?.identity);
        let reopened = spawn_blocking(move || {
            let swapped = swap.run();
            if !swap.path.exists() {
                // Opening would create an empty store.
                return Err(swapped
                    .err()
                    .unwrap_or_else(|| io::ErrorKind::NotFound.into())
                    .into());
            }

            let backend = open(&record, &folder, &LatticeContext::default(), &adjustable)?;
            let identity = if swapped.is_ok() {
                swap.identity
            } else {
                previous_identity
            };
            Ok((
                swapped,
                backend,
                OpenFile::of(record.capability, &swap.path, identity)?,
            ))
        });

        let reopened = reopened
            .await
            .map_err(|error| ReplaceError::Closed(error.into()))?;
        let (swapped, backend, file) = reopened.map_err(ReplaceError::Closed)?;

        set_file(Some(file));
        match (gate, backend) {
            (Gate::KeyValue(gate), Backend::KeyValue(store)) => drop(gate.replace(store)),
            (Gate::Sql(gate), Backend::Sql(database)) => drop(gate.replace(database)),
            (Gate::BlobStore(gate), Backend::BlobStore(store)) => drop(gate.replace(store)),
            _ => {
                return Err(ReplaceError::Closed(
                    "the reopened store is of a different kind (key-value, SQL or blob) \
                than the provider"
                        .into(),
                ));
            }
        }

        swapped.map_err(ReplaceError::Unchanged)
    }
}
