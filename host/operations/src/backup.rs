//! Backs up, restores and moves the files of providers with the backends `redb`, `sqlite` and `fs`.
//!
//! Each of these is a [`transfer`]: a task on the host that has the files, which clients start and then poll. A task that
//! reads a store first makes a consistent copy in a staging folder beside it, and then streams the copy through a bounded
//! pipe. The copy of a backup must pass the checks of a restore. A task that writes a store fills a staging folder, verifies it, and asks the reconciler to swap it in. So a failure
//! at any earlier point leaves the store as it was.
//!
//! [`archive`] is the format of a backup, [`stored`] keeps scheduled backups in a blob store, [`moving`] fetches a file for
//! `weft provider move`, and [`peers`] runs transfers on other hosts. The leader runs the [`schedule`].
//! [`lattice_store`] turns a store on the lattice's NATS servers into such files and back.
//!
//! [`lattice_archive`] is the format in which a whole lattice is exported or backed up, and [`lattice`] writes such a backup.

pub mod archive;
mod blocks;
mod lattice;
pub mod lattice_archive;
pub mod lattice_records;
mod lattice_store;
mod moving;
mod names;
mod newest;
mod peers;
mod schedule;
mod staging;
mod stored;
mod transfer;

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::{RwLock, mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use weft_api::{StoreFile, StoreFiles, StoredBackups, Transfer, TransferStep};
use weft_capabilities::BlobStore;
use weft_compose::capability::has_files;
use weft_compose::record::ProviderRecord;
use weft_compose::store::StoreIdentity;
use weft_compose::{Capability, HostName, LinkTarget, ProviderName};
use weft_control_plane::desired::Desired;
use weft_control_plane::progress::NewestBackups;
use weft_control_plane::reconcile::Replacement;
use weft_ingress::shutdown::Shutdown;
use weft_mesh::lattice_identity::{LatticeIdentity, Origins};
use weft_observability::step;
use weft_observability::trace::step::traced;
use weft_providers::{Backend, data_path, files, has_data, identity, room};
use weft_util::Locks;

use self::archive::Header;
pub use self::lattice::LatticeBackup;
use self::names::BackupName;
pub(crate) use self::peers::PeerJob;
pub use self::transfer::PART_LEN;
use self::transfer::{Job, PipeWriter, Transfers};
use crate::copy::keys::Scope;

/// The name of a store's copy within a staging folder.
const STAGED: &str = "data";
/// How long a restore waits until the leader has recorded the new epoch.
const RECORD_WAIT: Duration = Duration::from_secs(5);
/// How long a backup waits for this host to learn the origins of its lattice.
const ORIGINS_WAIT: Duration = Duration::from_secs(5);

/// The transfers of this host. Clones share them.
#[derive(Clone)]
pub struct Backups(Arc<Shared>);

struct Shared {
    /// The folder with the files of providers.
    folder: PathBuf,
    lattice: LatticeIdentity,
    replacements: mpsc::Sender<Replacement>,
    transfers: Transfers,
    /// A store must not be replaced while it is being copied.
    locks: Locks<ProviderName, RwLock<()>>,
    /// The fetch of each provider that moves to this host.
    fetches: Mutex<HashMap<ProviderName, moving::Fetch>>,
}

/// Creates the error of a transfer from a message for the operator.
fn refused(text: impl std::fmt::Display) -> io::Error {
    io::Error::other(text.to_string())
}

impl Backups {
    /// Creates the transfers of the host `host`, and deletes the staging folders that an earlier run left in `folder`.
    pub fn start(
        host: &str,
        folder: PathBuf,
        lattice: LatticeIdentity,
        newest: NewestBackups,
        replacements: mpsc::Sender<Replacement>,
        shutdown: &Shutdown,
    ) -> Self {
        staging::delete_leftovers(&folder);
        let backups = Self(Arc::new(Shared {
            folder,
            lattice,
            replacements,
            transfers: Transfers::new(host, shutdown.clone()),
            locks: Locks::default(),
            fetches: Mutex::default(),
        }));
        shutdown.spawn_until_end(backups.clone().follow_newest(newest));
        let this = backups.clone();
        let sweep = async move {
            loop {
                sleep(transfer::SWEEP_INTERVAL).await;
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
    pub fn job(&self, id: &str) -> Option<Arc<Job>> {
        self.0.transfers.get(id)
    }

    /// Cancels the transfer `id`, and forgets it.
    pub fn cancel(&self, id: &str) {
        self.0.transfers.remove(id);
    }

    fn desired(&self) -> Arc<Desired> {
        self.0.lattice.progress.borrow().desired.clone()
    }

    fn deployed(&self, name: &ProviderName) -> io::Result<Arc<ProviderRecord>> {
        let record = self.desired().providers.get(name).cloned();
        record.ok_or_else(|| refused(format!("the provider {name} is not deployed")))
    }

    /// The record of a provider that has files, and their path on this host.
    fn record(&self, name: &ProviderName) -> io::Result<(Arc<ProviderRecord>, PathBuf)> {
        let record = self.deployed(name)?;
        let path = data_path(&record, &self.0.folder).ok_or_else(|| refused(no_files(&record)))?;
        Ok((record, path))
    }

    fn is_home(&self, record: &ProviderRecord) -> bool {
        self.0
            .lattice
            .mesh
            .as_ref()
            .is_none_or(|mesh| mesh.homes().is_home(record) == Some(true))
    }

    /// The host that has the data of a provider, unless that is this host or unknown.
    pub fn other_home(&self, record: &ProviderRecord) -> Option<HostName> {
        let mesh = self
            .0
            .lattice
            .mesh
            .as_ref()
            .filter(|_| !record.uses_lattice_servers())?;
        mesh.homes()
            .home_of(record.host.as_ref())
            .filter(|home| *home != mesh.name)
    }

    /// The blob store that receives the scheduled backups of a provider, and how many backups it keeps.
    pub fn blob_store(&self, record: &ProviderRecord) -> io::Result<(Arc<dyn BlobStore>, u32)> {
        let Some(policy) = &record.backup else {
            return Err(refused(format!(
                "{} has no scheduled backups: add `backup` to the provider in the manifest",
                record.name
            )));
        };
        Ok((self.open_blob_store(&policy.to)?, policy.keep))
    }

    fn open_blob_store(&self, name: &ProviderName) -> io::Result<Arc<dyn BlobStore>> {
        let guard = self.0.lattice.progress.borrow().guards.get(name).cloned();
        match guard.and_then(|guard| guard.gate).map(|gate| gate.backend()) {
            Some(Backend::BlobStore(store)) => Ok(store),
            _ => Err(refused(format!(
                "the blob store {name} is not open: see `weft get conditions`"
            ))),
        }
    }

    /// The origins of this lattice's backups, for reading them.
    fn known_origins(&self) -> io::Result<Origins> {
        let origins = self.0.lattice.origins();
        origins.ok_or_else(|| refused("this host does not know the id of its lattice yet: try again"))
    }

    /// The origins of this lattice's backups, once it is certain that no twin writes the present series.
    async fn settled_origins(&self) -> io::Result<Origins> {
        let deadline = Instant::now() + ORIGINS_WAIT;
        while self.0.lattice.is_settling() {
            if Instant::now() >= deadline {
                return Err(refused(
                    "this host has not reached the leader since its machine was restarted or its data folder was copied: try again",
                ));
            }
            sleep(ORIGINS_WAIT / 50).await;
        }
        self.known_origins()
    }

    /// When the schedule of a provider's backups began for its present store.
    fn scheduled_since(&self, name: &ProviderName) -> Option<Timestamp> {
        Timestamp::from_second(self.desired().backups.get(name)?.since.try_into().ok()?).ok()
    }

    /// The identity of a provider's store, if it is open on this host.
    fn open_identity(&self, name: &ProviderName) -> Option<StoreIdentity> {
        self.0
            .lattice
            .progress
            .borrow()
            .guards
            .get(name)?
            .health
            .custody()?
            .file()?
            .identity
    }

    /// Lists the scheduled backups of a provider, whichever lattice wrote them.
    ///
    /// # Errors
    /// If the provider has no blob store for backups, or that store fails.
    pub async fn list(&self, record: &ProviderRecord) -> io::Result<StoredBackups> {
        let (store, _) = self.blob_store(record)?;
        let own = self.known_origins()?;
        let all = stored::names(&*store, &record.name).await?;

        let newest = names::newest(&all, &own, &self.0.lattice.earlier_origins());
        Ok(StoredBackups {
            newest: newest.map(|newest| newest.shown(&own)),
            backups: stored::describe(&*store, &record.name, all, &own).await?,
        })
    }

    /// Lists the files of providers on this host.
    pub async fn files(&self) -> StoreFiles {
        let this = self.clone();
        let desired = self.desired();
        let files = spawn_blocking(move || {
            let found = staging::stores(&this.0.folder).map(|(name, backend, path)| {
                let record = desired.providers.get(&name);
                StoreFile {
                    is_current: record
                        .is_some_and(|record| record.backend == backend && this.is_home(record)),
                    has_room_for_copy: room::folder_for_move(&path).is_ok(),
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

    /// Makes a consistent copy of a provider's store, as [`STAGED`] in the folder that `stage` creates for the store's path.
    async fn copy(
        &self,
        job: &Arc<Job>,
        stage: fn(&Path) -> io::Result<TempDir>,
    ) -> io::Result<(Arc<ProviderRecord>, TempDir)> {
        let name = &job.provider;
        let _copying = self.0.locks.get(name).read_owned().await;
        let (record, path) = self.record(name)?;

        let gate = self
            .0
            .lattice
            .progress
            .borrow()
            .guards
            .get(name)
            .and_then(|guard| guard.gate.clone());
        let Some(gate) = gate.filter(|_| self.is_home(&record)) else {
            return Err(refused(format!(
                "{name} is not open on this host: see `weft get conditions`"
            )));
        };

        let staging = stage(&path)?;
        job.begin(TransferStep::Copying, room::copy_len(&path));
        let reporting = job.clone();
        let progress = Arc::new(move |bytes| reporting.report(bytes));
        let copy = staging.path().join(STAGED);
        gate.copy_files(&path, &copy, progress).await?;

        // SQLite copies the identity with the file's header.
        if let Some(own) = self
            .open_identity(name)
            .filter(|_| record.capability != Capability::Sql)
        {
            let capability = record.capability;
            spawn_blocking(move || identity::write(capability, &copy, own)).await??;
        }

        Ok((record, staging))
    }

    /// Writes a backup of a provider's store into `pipe`.
    async fn write_archive(&self, job: &Arc<Job>, at: Timestamp, pipe: PipeWriter) -> io::Result<()> {
        let step = step!("backup", weft.provider = job.provider.as_str());
        traced(step, self.copy_and_write(job, at, pipe)).await
    }

    async fn copy_and_write(&self, job: &Arc<Job>, at: Timestamp, mut pipe: PipeWriter) -> io::Result<()> {
        let record = self.deployed(&job.provider)?;
        if record.uses_lattice_servers() {
            return self.back_up_lattice_store(job, &record, at, pipe).await;
        }
        let stage = |path: &Path| staging::create(path, room::copy_len(path));
        let (record, staging) = self.copy(job, stage).await?;
        let store = self.open_identity(&job.provider);
        let job = job.clone();
        let written = spawn_blocking(move || {
            let data = staging.path().join(STAGED);
            files::verify(record.capability, &data).map_err(|error| {
                refused(format!(
                    "the store is damaged, so a backup of it could not be restored ({error}): the earlier backups are kept; \
                     save what the store can still read, and then restore one of them"
                ))
            })?;
            let mut header = Header::new(Some(&record.name), &record.backend, at, &data)?;
            header.store = store;
            job.begin(TransferStep::Sending, header.bytes);
            archive::write(&header, &data, &mut pipe)
        });
        written.await?
    }

    /// Starts a backup that a client downloads.
    ///
    /// # Errors
    /// If too many transfers are running.
    pub fn back_up(&self, name: &ProviderName) -> io::Result<Transfer> {
        let this = self.clone();
        self.0.transfers.start(name, TransferStep::Copying, |job| {
            let pipe = job.offer();
            async move { this.write_archive(&job, Timestamp::now(), pipe).await }
        })
    }

    /// Starts a backup to the provider's blob store. Once it is verified, this lattice's oldest backups there are deleted.
    ///
    /// # Errors
    /// If too many transfers are running, or the provider has no blob store for backups.
    pub fn back_up_to_store(&self, name: &ProviderName) -> io::Result<Transfer> {
        let this = self.clone();
        let (store, keep) = self.blob_store(&*self.deployed(name)?)?;
        self.0
            .transfers
            .start(name, TransferStep::Copying, |job| async move {
                let own = this.settled_origins().await?;
                let at = Timestamp::now();
                let (pipe, parts) = job.pipe();
                let name = BackupName::new(at, &own.present);
                let name = name.ok_or_else(|| refused("the clock of this host is wrong"))?;
                let upload = stored::Upload::begin(&*store, &job.provider, name).await?;
                // The pipe also ends when the archive fails, so the upload is committed only after both have succeeded.
                let (upload, ()) =
                    tokio::try_join!(upload.write_all(parts), this.write_archive(&job, at, pipe))?;
                let since = this.scheduled_since(&job.provider);
                upload.commit(&*store, &own, keep, since.unwrap_or(at)).await
            })
    }

    /// Starts to restore a provider's store on this host, from the scheduled `backup` or from a client's upload.
    ///
    /// # Errors
    /// If too many transfers are running, or the provider cannot be restored.
    pub fn restore(&self, name: &ProviderName, backup: Option<String>, force: bool) -> io::Result<Transfer> {
        let this = self.clone();
        let record = self.deployed(name)?;
        let (as_file, path) = self.as_file(&record)?;
        weft_control_plane::reconcile::refuse_during_move(&self.desired(), name).map_err(refused)?;

        let was_home = self.is_home(&record);
        let is_stored = backup.is_some();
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
                        Some(((store, backup), parts)) => this.download(&*store, &job.provider, &backup, parts).await,
                        None => Ok(()),
                    }
                };

                let unpacking = job.clone();
                let protected = if is_stored && !force {
                    this.protected_store(&record, &path).await?
                } else {
                    None
                };
                let fit = Fit { force, protected };
                let unpack = spawn_blocking(move || unpack(&unpacking, &as_file, &path, fit, pipe));
                let ((), backup) = tokio::try_join!(download, async { unpack.await? })?;

                if record.uses_lattice_servers() {
                    return this.restore_lattice_store(job, record, backup).await;
                }

                let kept = this.install(&job, &record.backend, backup.folder, None, was_home).await?;
                tracing::warn!(provider = %job.provider, kept = ?kept, "replaced the provider's data with a backup");
                job.set_kept(kept);

                if was_home {
                    this.wait_until_recorded(&job.provider).await;
                }
                Ok(())
            }
        })
    }

    /// Sends the bytes of the scheduled backup that an operator has named to `parts`.
    async fn download(
        &self,
        store: &dyn BlobStore,
        name: &ProviderName,
        backup: &str,
        parts: mpsc::Sender<bytes::Bytes>,
    ) -> io::Result<()> {
        stored::download(store, name, &self.find(store, name, backup).await?, parts).await
    }

    /// The scheduled backup that an operator means by `backup`.
    async fn find(&self, store: &dyn BlobStore, name: &ProviderName, backup: &str) -> io::Result<BackupName> {
        let all = stored::names(store, name).await?;
        let found = names::find(&all, backup, &self.known_origins()?, self.scheduled_since(name));
        found.cloned().ok_or_else(|| {
            refused(format!(
                "{name} has no backup `{backup}`: `weft provider backups {name}` lists its backups"
            ))
        })
    }

    /// The name of the scheduled `backup` with its origin.
    pub async fn full_name(&self, record: &ProviderRecord, backup: &str) -> Option<String> {
        let (store, _) = self.blob_store(record).ok()?;
        Some(self.find(&*store, &record.name, backup).await.ok()?.to_string())
    }

    /// The identity of the store at `path`, if a restore would replace data in it. A store that can't be searched counts as
    /// one with data.
    async fn protected_store(
        &self,
        record: &ProviderRecord,
        path: &Path,
    ) -> io::Result<Option<StoreIdentity>> {
        if record.uses_lattice_servers() {
            return self.protected_lattice_store(record).await;
        }
        let name = &record.name;
        let desired = self.desired();
        let guard = self.0.lattice.progress.borrow().guards.get(name).cloned();
        let has_data = match guard
            .and_then(|guard| guard.gate)
            .filter(|_| self.is_home(record))
        {
            Some(gate) => crate::copy::is_empty(&gate.store(), &scopes(&desired, name)).await != Some(true),
            None => has_data(path),
        };
        let recorded = desired.stores.get(name).map(|known| known.identity);
        Ok(self.open_identity(name).or(recorded).filter(|_| has_data))
    }

    /// Waits briefly until the records have the identity of a store that was just replaced. From then on, the replaced file
    /// is recognized as outdated.
    async fn wait_until_recorded(&self, name: &ProviderName) {
        let mut progress = self.0.lattice.progress.clone();
        let is_recorded = progress.wait_for(|progress| {
            let Some(guard) = progress.guards.get(name) else {
                return false;
            };
            let own = guard
                .health
                .custody()
                .and_then(|custody| custody.file()?.identity);
            own.is_none() || own == progress.desired.stores.get(name).map(|known| known.identity)
        });
        drop(tokio::time::timeout(RECORD_WAIT, is_recorded).await);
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

/// The owners of the provider's keys or containers: its own app, the apps that are linked to it, and the backups that it
/// stores.
pub(crate) fn scopes(desired: &Desired, name: &ProviderName) -> Vec<Scope> {
    let links = desired.links.values().flat_map(|links| links.iter());
    let linked = links.filter_map(|link| match &link.target {
        LinkTarget::Provider {
            name: target, shared, ..
        } if target == name => {
            let namespace = link.actor.namespace().to_owned();
            let app = link.actor.app().to_owned();
            Some((!shared).then_some((namespace, app)))
        }
        _ => None,
    });
    let own = Some((name.namespace().to_owned(), name.app().to_owned()));
    let mut backups = desired
        .providers
        .values()
        .filter_map(|provider| provider.backup.as_ref());
    let backups = backups
        .any(|backup| backup.to == *name)
        .then(|| Some(stored::scope(name)));
    let scopes: BTreeSet<Scope> = linked.chain([own]).chain(backups).collect();
    scopes.into_iter().collect()
}

/// Says that a provider has no files that Weft could copy.
pub fn no_files(record: &ProviderRecord) -> String {
    debug_assert!(!has_files(&record.backend));
    format!(
        "{} has the backend `{}`, and Weft backs up only `redb`, `sqlite` and `fs`, and keys and objects on the \
         lattice's NATS servers: for a store on another server, use that server's \
         own backups",
        record.name, record.backend
    )
}

/// The facts that decide whether a backup may replace a store.
#[derive(Clone, Copy)]
struct Fit {
    /// Whether the operator accepts the backup of another provider.
    force: bool,
    /// The store that only a backup of its own may replace.
    protected: Option<StoreIdentity>,
}

/// A backup whose data is [`STAGED`] in a staging folder.
struct Unpacked {
    header: Header,
    folder: TempDir,
}

/// Unpacks a backup into a staging folder beside `path`, and verifies it. Blocks.
fn unpack(
    job: &Job,
    record: &ProviderRecord,
    path: &Path,
    fit: Fit,
    input: impl Read,
) -> io::Result<Unpacked> {
    let mut staging = None;
    let header = archive::read(input, |header| {
        check_fit(header, record, fit)?;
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
    Ok(Unpacked {
        header,
        folder: staging,
    })
}

/// Checks that a backup belongs to the provider of `record`.
fn check_fit(header: &Header, record: &ProviderRecord, Fit { force, protected }: Fit) -> io::Result<()> {
    let name = &record.name;
    let backend = &record.backend;
    if header.backend != *backend {
        return Err(refused(format!(
            "the backup is of a {} store, but {name} uses {backend}",
            header.backend
        )));
    }
    if let Some((of, own)) = header.store.zip(protected).filter(|(of, own)| of.id != own.id) {
        return Err(refused(format!(
            "the backup is of another store with the same name ({of}), and would replace the data of {name} ({own}): check \
             its origin with `weft provider backups {name}`, and add --force if that is intended"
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
