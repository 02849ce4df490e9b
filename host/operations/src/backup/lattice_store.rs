//! Backs up and restores the stores on the lattice's NATS servers. Any host can do that.
//!
//! A backup is a copy into a `redb` or `fs` store, so it also fits a provider with that backend. A restore closes the store for all
//! hosts through its entry in the catalog, saves the present data, and copies the backup into the store. The store opens again only
//! with all data of the backup, or with all of its former data.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use weft_api::TransferStep;
use weft_capabilities::error_chain;
use weft_compose::ProviderRecord;
use weft_compose::store::StoreIdentity;
use weft_observability::step;
use weft_observability::trace::step::traced;
use weft_providers::lattice_store::{
    Admission, CatalogEntry, CatalogError, LatticeStore, NO_LATTICE, file_backend, open_file,
};
use weft_providers::{Backend, data_path, files, room};

use super::archive::{self, Header};
use super::transfer::{Job, PipeWriter};
use super::{Backups, STAGED, Unpacked, no_files, refused, scopes, staging};
use crate::copy::keys::{Copied, Scope};
use crate::copy::{is_empty, keys, objects};

/// How long the hosts get to stop their writes, after the notice that a store is closed.
const CLOSE_WAIT: Duration = Duration::from_secs(2);
/// Operations wait for a store that is closed for less than this time. Afterwards they fail until their host has checked again.
const SHORT_CLOSURE: Duration = Duration::from_secs(6);
/// How long the hosts need for that check. A host pauses for up to 3 s before it connects again, and then for up to 3 s before it
/// checks the provider's health.
const REOPEN_WAIT: Duration = Duration::from_secs(8);

fn identity(entry: CatalogEntry) -> StoreIdentity {
    StoreIdentity {
        id: entry.id,
        epoch: 1,
    }
}

impl Backups {
    /// The provider with the embedded backend that its backups have, and the path that this backend would use.
    pub(super) fn as_file(&self, record: &ProviderRecord) -> io::Result<(ProviderRecord, PathBuf)> {
        let mut as_file = record.clone();
        if record.uses_lattice_servers() {
            file_backend(record.capability).clone_into(&mut as_file.backend);
        }
        let path = data_path(&as_file, &self.0.folder).ok_or_else(|| refused(no_files(record)))?;
        Ok((as_file, path))
    }

    fn lattice_store<'a>(&'a self, record: &'a ProviderRecord) -> io::Result<LatticeStore<'a>> {
        LatticeStore::of(record, self.0.lattice.mesh.as_ref().map(|mesh| &mesh.servers))
            .ok_or_else(|| refused(NO_LATTICE))
    }

    /// The identity of the store, unless it is lost or empty.
    pub(super) async fn protected_lattice_store(
        &self,
        record: &ProviderRecord,
    ) -> io::Result<Option<StoreIdentity>> {
        let entry = entry(&self.lattice_store(record)?).await.map_err(|error| {
            refused(format!(
                "the NATS servers cannot say whether {} has data, so nothing was restored: repeat this command when \
                 `weft doctor` finds enough servers ({error})",
                record.name
            ))
        })?;

        let gate = self
            .0
            .lattice
            .progress
            .borrow()
            .guards
            .get(&record.name)
            .and_then(|guard| guard.gate.clone());
        Ok(match gate.filter(|_| entry.is_some()) {
            Some(gate)
                if is_empty(&gate.store(), &scopes(&self.desired(), &record.name)).await == Some(true) =>
            {
                None
            }
            _ => entry.map(identity),
        })
    }

    pub(super) async fn back_up_lattice_store(
        &self,
        job: &Job,
        record: &ProviderRecord,
        at: Timestamp,
        mut pipe: PipeWriter,
    ) -> io::Result<()> {
        let store = self.lattice_store(record)?;
        let before = entry(&store).await?;
        let mut copy = self.export(&store, Admission::WhileOpen, at).await?;
        if entry(&store).await? != before {
            return Err(refused("the store was restored during the backup: try again"));
        }
        copy.header.store = before.map(identity);
        job.begin(TransferStep::Sending, copy.header.bytes);
        spawn_blocking(move || archive::write(&copy.header, &copy.folder.path().join(STAGED), &mut pipe))
            .await?
    }

    /// Copies the store into a staging folder.
    async fn export(
        &self,
        store: &LatticeStore<'_>,
        admission: Admission,
        at: Timestamp,
    ) -> io::Result<Unpacked> {
        let (as_file, path) = self.as_file(store.record)?;
        let folder = staging::create(&path, store.bytes().unwrap_or_default())?;
        let capability = as_file.capability;
        let data = folder.path().join(STAGED);
        let (file, _) = spawn_blocking(move || open_file(capability, &data)).await??;
        let (source, apps) = store
            .open(admission, folder.path(), &file, true)
            .await
            .map_err(io::Error::other)?;
        copy_and_close(source, file, apps, true).await?;
        let verified = spawn_blocking(move || {
            let data = folder.path().join(STAGED);
            files::verify(capability, &data)?;
            let header = Header::new(Some(&as_file.name), &as_file.backend, at, &data)?;

            Ok(Unpacked { header, folder })
        });
        verified.await?
    }

    /// Makes the store equal to `backup`.
    async fn import(
        &self,
        store: &LatticeStore<'_>,
        admission: Admission,
        backup: &Unpacked,
    ) -> io::Result<()> {
        let capability = store.record.capability;
        let data = backup.folder.path().join(STAGED);
        let (file, apps_in_backup) = spawn_blocking(move || open_file(capability, &data)).await??;
        let (target, mut apps) = store
            .open(admission, backup.folder.path(), &file, false)
            .await
            .map_err(io::Error::other)?;
        apps.extend(apps_in_backup);
        copy_and_close(file, target, apps, false).await
    }

    /// Replaces the data of the store. The work continues if the transfer is cancelled, because the store would stay closed.
    pub(super) async fn restore_lattice_store(
        self,
        job: Arc<Job>,
        record: Arc<ProviderRecord>,
        backup: Unpacked,
    ) -> io::Result<()> {
        job.set_step(TransferStep::Replacing);
        let (done, restored) = oneshot::channel();
        self.0.transfers.shutdown.clone().spawn_until_end(async move {
            let step = step!("restore", weft.provider = record.name.as_str());
            drop(done.send(traced(step, self.replace(&job, &record, &backup)).await));
        });
        restored
            .await
            .map_err(|_| refused("this host is stopping: run the restore again"))?
    }

    async fn replace(&self, job: &Job, record: &ProviderRecord, backup: &Unpacked) -> io::Result<()> {
        let store = self.lattice_store(record)?;
        let restore = rand::random();
        let began = Instant::now();
        let before = entry(&store).await?;
        let admission = Admission::WhileRestoring(restore);

        let id = backup
            .header
            .store
            .or(before.map(identity))
            .map_or_else(|| rand::random_range(1..=u32::MAX), |known| known.id);
        let closed = put(
            &store,
            CatalogEntry {
                id,
                restore: Some(restore),
                sequence: before.map_or(0, |entry| entry.sequence),
            },
        )
        .await?;

        let mut former = None;
        let replaced = async {
            if let Some(before) = before {
                sleep(CLOSE_WAIT).await;
                let (copy, path) = self.keep_present_data(&store, admission, before).await?;
                tracing::warn!(provider = %record.name, kept = %path.display(), "replacing the provider's data with a backup");
                job.set_kept(Some(path));
                former = Some(copy);
            }
            self.import(&store, admission, backup).await
        };

        if let Err(error) = replaced.await {
            let undone = async {
                let before = before.filter(|entry| entry.restore.is_none())?;
                if let Some(former) = &former {
                    self.import(&store, admission, former).await.ok()?;
                }
                put(
                    &store,
                    CatalogEntry {
                        sequence: closed.sequence,
                        ..before
                    },
                )
                .await
                .ok()
            };

            let state = match (undone.await, job.status().kept) {
                (Some(_), _) => "the store has its former data".to_owned(),
                (None, Some(kept)) => format!(
                    "the store stays closed until a restore succeeds, and its former data is in {kept}"
                ),
                (None, None) => "the store stays closed until a restore succeeds".to_owned(),
            };
            return Err(refused(format!("{}; {state}", error_chain(&error))));
        }

        put(
            &store,
            CatalogEntry {
                restore: None,
                ..closed
            },
        )
        .await?;

        if before.is_none_or(|entry| entry.restore.is_some()) || began.elapsed() > SHORT_CLOSURE {
            sleep(REOPEN_WAIT).await;
        }
        Ok(())
    }

    /// Writes a backup of the closed store into this host's data folder. Returns its unpacked form and its path.
    async fn keep_present_data(
        &self,
        store: &LatticeStore<'_>,
        admission: Admission,
        entry: CatalogEntry,
    ) -> io::Result<(Unpacked, PathBuf)> {
        let now = Timestamp::now();
        let path = self
            .as_file(store.record)?
            .1
            .with_extension(format!("replaced-{}.tar", now.strftime("%Y%m%dT%H%M%SZ")));
        let mut copy = self.export(store, admission, now).await?;
        copy.header.store = Some(identity(entry));
        let written = spawn_blocking(move || {
            let draft = copy.folder.path().join("kept");
            room::check(copy.folder.path(), copy.header.bytes)?;
            let file = File::create_new(&draft)?;
            archive::write(
                &copy.header,
                &copy.folder.path().join(STAGED),
                &mut BufWriter::new(&file),
            )?;
            file.sync_all()?;
            std::fs::rename(draft, &path)?;
            weft_os::files::sync_folder(&path)?;
            Ok((copy, path))
        });
        written.await?
    }
}

/// Each access to the catalog has a new connection, because a server may fail during a long copy.
async fn entry(store: &LatticeStore<'_>) -> io::Result<Option<CatalogEntry>> {
    store
        .servers
        .catalog()
        .await
        .map_err(refused)?
        .entry(&store.name)
        .await
        .map_err(refused)
}

async fn put(store: &LatticeStore<'_>, entry: CatalogEntry) -> io::Result<CatalogEntry> {
    let stored = async { store.servers.catalog().await?.put(&store.name, entry).await };
    let stored = stored.await.map_err(|reason| {
        if reason == CatalogError::Full && entry.restore.is_some() {
            return refused(format!("nothing was changed, because {reason}"));
        }
        refused(format!(
            "{reason}; the store may stay closed until a restore succeeds"
        ))
    })?;
    stored.ok_or_else(|| refused("another restore of this store has begun"))
}

/// Makes the data of `apps` and the shared data in `to` equal to the data in `from`.
async fn copy_and_close(
    from: Backend,
    to: Backend,
    apps: BTreeSet<(String, String)>,
    is_backup: bool,
) -> io::Result<()> {
    let scopes: Vec<Scope> = apps.into_iter().map(Some).chain([None]).collect();
    let copied = match (&from, &to) {
        (Backend::KeyValue(from), Backend::KeyValue(to)) => {
            keys::copy_all(&**from, &**to, &scopes, &Copied::default())
                .await
                .map(drop)
                .map_err(io::Error::other)
        }
        (Backend::BlobStore(from), Backend::BlobStore(to)) if is_backup => {
            objects::back_up(&**from, &**to, &scopes)
                .await
                .map_err(io::Error::other)
        }
        (Backend::BlobStore(from), Backend::BlobStore(to)) => objects::restore(&**from, &**to, &scopes)
            .await
            .map_err(io::Error::other),
        _ => Err(io::ErrorKind::Unsupported.into()),
    };
    tokio::join!(from.close(), to.close());
    copied
}
