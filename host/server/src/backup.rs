//! Backs up, restores and moves the files of providers with the backends `redb`, `sqlite` and `fs`.
//!
//! Each of these is a [`transfer`]: a task on the host that has the files, which clients start and then poll. A task that
//! reads a store first makes a consistent copy in a staging folder beside it, and then streams the copy through a bounded
//! pipe. A task that writes a store fills a staging folder, verifies it, and asks the reconciler to swap it in. So a failure
//! at any earlier point leaves the store as it was.
//!
//! [`archive`] is the format of a backup, [`stored`] keeps scheduled backups in a blob store, [`moving`] fetches a file for
//! `weft provider move`, and [`peers`] runs transfers on other hosts. The leader's schedule is in `leader/backups.rs`.

pub mod archive;
mod blocks;
mod moving;
mod peers;
mod staging;
pub(crate) mod stored;
mod transfer;

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::{RwLock, mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use weft_api::{StoreFile, StoreFiles, Transfer, TransferStep};
use weft_capabilities::BlobStore;
use weft_compose::capability::has_files;
use weft_compose::record::ProviderRecord;
use weft_compose::{Capability, HostName, ProviderName};
use weft_observability::step;
use weft_observability::trace::step::traced;
use weft_runtime::provider::{Backend, data_path, files};

use self::archive::Header;
pub(crate) use self::peers::PeerJob;
pub(crate) use self::stored::scope;
pub use self::transfer::PART_LEN;
use self::transfer::{Job, PipeWriter, Transfers};
use crate::desired::Desired;
use crate::locks::Locks;
use crate::mesh::Mesh;
use crate::progress::Progress;
use crate::reconcile::Replacement;
use crate::shutdown::Shutdown;

/// The name of a store's copy within a staging folder.
const STAGED: &str = "data";

/// The transfers of this host. Clones share them.
#[derive(Clone)]
pub(crate) struct Backups(Arc<Shared>);

struct Shared {
    /// The folder with the files of providers.
    folder: PathBuf,
    progress: watch::Receiver<Progress>,
    mesh: Option<Arc<Mesh>>,
    replacements: mpsc::Sender<Replacement>,
    transfers: Transfers,
    /// A store must not be replaced while it is being copied.
    locks: Locks<ProviderName, RwLock<()>>,
    /// The fetch of each provider that moves to this host.
    fetches: Mutex<HashMap<ProviderName, moving::Fetch>>,
}

/// Creates the error of a transfer from a message for the operator.
fn refused(text: impl Into<String>) -> io::Error {
    io::Error::other(text.into())
}

impl Backups {
    /// Creates the transfers of the host `host`, and deletes the staging folders that an earlier run left in `folder`.
    pub(crate) fn start(
        host: &str,
        folder: PathBuf,
        progress: watch::Receiver<Progress>,
        mesh: Option<Arc<Mesh>>,
        replacements: mpsc::Sender<Replacement>,
        shutdown: &Shutdown,
    ) -> Self {
        staging::delete_leftovers(&folder);
        let backups = Self(Arc::new(Shared {
            folder,
            progress,
            mesh,
            replacements,
            transfers: Transfers::new(host, shutdown.clone()),
            locks: Locks::default(),
            fetches: Mutex::default(),
        }));
        let this = backups.clone();
        let sweep = async move {
            loop {
                tokio::time::sleep(transfer::SWEEP_INTERVAL).await;
                this.0.transfers.cancel_idle();
                this.forget_ended_moves();
            }
        };
        shutdown
            .servers
            .spawn(shutdown.end.clone().run_until_cancelled_owned(sweep));
        backups
    }

    /// The transfer `id`, which counts as in use from now on.
    pub(crate) fn job(&self, id: &str) -> Option<Arc<Job>> {
        self.0.transfers.get(id)
    }

    /// Cancels the transfer `id`, and forgets it.
    pub(crate) fn cancel(&self, id: &str) {
        self.0.transfers.remove(id);
    }

    fn desired(&self) -> Arc<Desired> {
        self.0.progress.borrow().desired.clone()
    }

    /// The record of a provider that has files, and their path on this host.
    fn record(&self, name: &ProviderName) -> io::Result<(Arc<ProviderRecord>, PathBuf)> {
        let record = self.desired().providers.get(name).cloned();
        let record = record.ok_or_else(|| refused(format!("the provider {name} is not deployed")))?;
        let path = data_path(&record, &self.0.folder).ok_or_else(|| refused(no_files(&record)))?;
        Ok((record, path))
    }

    fn is_home(&self, record: &ProviderRecord) -> bool {
        self.0
            .mesh
            .as_ref()
            .is_none_or(|mesh| mesh.homes().is_home(record) == Some(true))
    }

    /// The host that has the data of a provider, unless that is this host or unknown.
    pub(crate) fn other_home(&self, record: &ProviderRecord) -> Option<HostName> {
        let mesh = self.0.mesh.as_ref()?;
        mesh.homes()
            .home_of(record.host.as_ref())
            .filter(|home| *home != mesh.name)
    }

    /// The blob store that receives the scheduled backups of a provider, and how many backups it keeps.
    pub(crate) fn blob_store(&self, record: &ProviderRecord) -> io::Result<(Arc<dyn BlobStore>, u32)> {
        let Some(policy) = &record.backup else {
            return Err(refused(format!(
                "{} has no scheduled backups: add `backup` to the provider in the manifest",
                record.name
            )));
        };
        let guard = self.0.progress.borrow().guards.get(&policy.to).cloned();
        match guard.and_then(|guard| guard.gate).map(|gate| gate.backend()) {
            Some(Backend::BlobStore(store)) => Ok((store, policy.keep)),
            _ => Err(refused(format!(
                "the blob store {} is not open: see `weft get conditions`",
                policy.to
            ))),
        }
    }

    /// Lists the files of providers on this host.
    pub(crate) async fn files(&self) -> StoreFiles {
        let (this, desired) = (self.clone(), self.desired());
        let files = spawn_blocking(move || {
            let found = staging::stores(&this.0.folder).map(|(name, backend, path)| {
                let record = desired.providers.get(&name);
                StoreFile {
                    is_current: record
                        .is_some_and(|record| record.backend == backend && this.is_home(record)),
                    has_room_for_copy: staging::check_room(&path, staging::copy_len(&path)).is_ok(),
                    provider: name.to_string(),
                    backend: backend.to_owned(),
                }
            });
            found.collect()
        });
        StoreFiles {
            files: files.await.unwrap_or_default(),
        }
    }

    /// Makes a consistent copy of a provider's store, as [`STAGED`] in the returned folder.
    async fn copy(&self, job: &Arc<Job>) -> io::Result<(Arc<ProviderRecord>, TempDir)> {
        let name = &job.provider;
        let _copying = self.0.locks.get(name).read_owned().await;
        let (record, path) = self.record(name)?;
        let gate = self
            .0
            .progress
            .borrow()
            .guards
            .get(name)
            .and_then(|guard| guard.gate.clone());
        let Some(gate) = gate.filter(|_| self.is_home(&record) && path.exists()) else {
            return Err(refused(format!(
                "{name} is not open on this host: see `weft get conditions`"
            )));
        };
        let len = staging::copy_len(&path);
        let staging = staging::create(&path, len)?;
        job.begin(TransferStep::Copying, len);
        let reporting = job.clone();
        let progress = Arc::new(move |bytes| reporting.report(bytes));
        gate.copy_files(&path, &staging.path().join(STAGED), progress)
            .await?;
        Ok((record, staging))
    }

    /// Writes a backup of a provider's store into `pipe`.
    async fn write_archive(&self, job: &Arc<Job>, at: Timestamp, pipe: PipeWriter) -> io::Result<()> {
        let step = step!("backup", weft.provider = job.provider.as_str());
        traced(step, self.copy_and_write(job, at, pipe)).await
    }

    async fn copy_and_write(&self, job: &Arc<Job>, at: Timestamp, mut pipe: PipeWriter) -> io::Result<()> {
        let (record, staging) = self.copy(job).await?;
        let job = job.clone();
        let written = spawn_blocking(move || {
            let data = staging.path().join(STAGED);
            let header = Header::new(Some(&record.name), &record.backend, at, &data)?;
            job.begin(TransferStep::Sending, header.bytes);
            archive::write(&header, &data, &mut pipe)
        });
        written.await?
    }

    /// Starts a backup that a client downloads.
    ///
    /// # Errors
    /// If too many transfers are running.
    pub(crate) fn back_up(&self, name: &ProviderName) -> io::Result<Transfer> {
        let this = self.clone();
        self.0.transfers.start(name, TransferStep::Copying, |job| {
            let pipe = job.offer();
            async move { this.write_archive(&job, Timestamp::now(), pipe).await }
        })
    }

    /// Starts a backup to the provider's blob store. Once it is complete, the oldest backups there are deleted.
    ///
    /// # Errors
    /// If too many transfers are running, or the provider has no blob store for backups.
    pub(crate) fn back_up_to_store(&self, name: &ProviderName) -> io::Result<Transfer> {
        let (this, (store, keep)) = (self.clone(), self.blob_store(&self.record(name)?.0)?);
        self.0
            .transfers
            .start(name, TransferStep::Copying, |job| async move {
                let (at, (pipe, parts)) = (Timestamp::now(), job.pipe());
                let upload = stored::Upload::begin(&*store, &job.provider, at).await?;
                // The pipe also ends when the archive fails, so the upload is committed only after both have succeeded.
                let (upload, ()) =
                    tokio::try_join!(upload.write_all(parts), this.write_archive(&job, at, pipe))?;
                let since = this
                    .desired()
                    .backups
                    .get(&job.provider)
                    .map(|record| record.since);
                let since = since.and_then(|since| Timestamp::from_second(since.try_into().ok()?).ok());
                upload.commit(&*store, keep, since.unwrap_or(at)).await
            })
    }

    /// Starts to restore a provider's store on this host, from the scheduled `backup` or from a client's upload.
    ///
    /// # Errors
    /// If too many transfers are running, or the provider cannot be restored.
    pub(crate) fn restore(
        &self,
        name: &ProviderName,
        backup: Option<String>,
        force: bool,
    ) -> io::Result<Transfer> {
        let (this, (record, path)) = (self.clone(), self.record(name)?);
        crate::reconcile::refuse_during_migration(&self.desired(), name).map_err(refused)?;
        let was_home = self.is_home(&record);
        let stored = backup
            .map(|backup| self.blob_store(&record).map(|(store, _)| (store, backup)))
            .transpose()?;
        self.0.transfers.start(name, TransferStep::Receiving, |job| {
            let (parts, pipe) = job.reverse_pipe();
            let parts = match stored {
                Some(stored) => Some((stored, parts)),
                None => {
                    job.accept(parts);
                    None
                }
            };
            async move {
                let download = async {
                    match parts {
                        Some(((store, backup), parts)) => stored::download(&*store, &job.provider, &backup, parts).await,
                        None => Ok(()),
                    }
                };
                let (unpacking, restored) = (job.clone(), record.clone());
                let unpack = spawn_blocking(move || unpack(&unpacking, &restored, &path, force, pipe));
                let ((), staging) = tokio::try_join!(download, async { unpack.await? })?;
                let kept = this.install(&job, &record.backend, staging, None, was_home).await?;
                tracing::warn!(provider = %job.provider, kept = ?kept, "replaced the provider's data with a backup");
                job.set_kept(kept);
                Ok(())
            }
        })
    }

    /// Asks the reconciler to replace a store with the store in `staging`. Returns the path where the previous store is
    /// kept.
    async fn install(
        &self,
        job: &Job,
        backend: &str,
        staging: TempDir,
        migration: Option<(String, u64)>,
        was_home: bool,
    ) -> io::Result<Option<PathBuf>> {
        let _replacing = self.0.locks.get(&job.provider).write_owned().await;
        job.set_step(TransferStep::Replacing);
        let (done, replaced) = oneshot::channel();
        let replacement = Replacement {
            provider: job.provider.clone(),
            backend: backend.to_owned(),
            new: staging.path().join(STAGED),
            staging,
            migration,
            was_home,
            done,
        };
        let stopping = || refused("this host is stopping");
        self.0
            .replacements
            .send(replacement)
            .await
            .map_err(|_| stopping())?;
        replaced.await.map_err(|_| stopping())?.map_err(refused)
    }
}

/// Says that a provider has no files that Weft could copy.
pub(crate) fn no_files(record: &ProviderRecord) -> String {
    debug_assert!(!has_files(&record.backend));
    format!(
        "{} has the backend `{}`, and Weft backs up only `redb`, `sqlite` and `fs`: for a store on a server, use that server's \
         own backups",
        record.name, record.backend
    )
}

/// Unpacks a backup into a staging folder beside `path`, and verifies it. Blocks.
fn unpack(
    job: &Job,
    record: &ProviderRecord,
    path: &Path,
    force: bool,
    input: impl Read,
) -> io::Result<TempDir> {
    let mut staging = None;
    archive::read(input, |header| {
        check_fit(header, record, force)?;
        job.set_total(header.bytes);
        Ok(Some(
            staging
                .insert(staging::create(path, header.bytes)?)
                .path()
                .to_owned(),
        ))
    })?;
    let staging = staging.ok_or_else(|| refused("the backup is empty"))?;
    job.set_step(TransferStep::Verifying);
    let verified = files::verify(record.capability, &staging.path().join(STAGED));
    verified.map_err(|error| {
        refused(format!(
            "the backup contains no usable {} store: {error}",
            record.backend
        ))
    })?;
    staging::sync(staging.path())?;
    Ok(staging)
}

/// Checks that a backup belongs to the provider of `record`.
fn check_fit(header: &Header, record: &ProviderRecord, force: bool) -> io::Result<()> {
    let (name, backend) = (&record.name, &record.backend);
    if header.backend != *backend {
        return Err(refused(format!(
            "the backup is of a {} store, but {name} uses {backend}",
            header.backend
        )));
    }
    match &header.provider {
        Some(of) if of.app_name() != name.app_name() && record.capability != Capability::Sql => {
            Err(refused(format!(
                "the backup is of {of}, and its keys and objects are stored under the name of that app, so the actors \
                 of {} would find none of them",
                name.app_name()
            )))
        }
        Some(of) if of != name && !force => Err(refused(format!(
            "the backup is of {of}, not of {name}: add --force if that is intended"
        ))),
        _ => Ok(()),
    }
}
