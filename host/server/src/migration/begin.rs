//! Starts and cancels migrations for an operator, by writing their records.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use weft_api::BegunMove;
use weft_compose::capability::{OUTSIDE, is_single_host};
use weft_compose::migration::{BackendConfig, MigrationRecord, Step};
use weft_compose::record::{ProviderRecord, RecordError, VERSION, decode, encode};
use weft_compose::{Capability, HostName, Manifest, ProviderName, key, manifest};
use weft_lattice::control::{CommitError, Entry, Expected, ReadError, Transaction};

use super::Migrator;
use crate::events::with_event;
use crate::mesh::homes::home_record;

/// How long to wait until this host has read what was written.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A migration was not started, or not cancelled. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BeginError {
    /// The capability has no data that could be copied.
    #[error("{0} is {1}, which stores no data that could be copied: deploy without --copy")]
    Capability(ProviderName, Capability),
    /// An external provider can't list its data.
    #[error("{0} is served by an external process, which can't list its data: copy the data there")]
    External(ProviderName),
    /// Each migration would delete the other provider's data as stale.
    #[error(
        "{0} and {1} would use the same database, where the migration of one deletes the data of the other; give each a database \
         of its own"
    )]
    SharedDatabase(ProviderName, ProviderName),
    /// It is being migrated to another backend.
    #[error(
        "the data of {0} is being migrated to {1} already: wait for its end, or cancel it with `weft provider cancel`"
    )]
    Running(ProviderName, String),
    /// All hosts reach it.
    #[error("{0} is on {1}, which all hosts reach: there is no host to move its data to")]
    Shared(ProviderName, String),
    /// No provider has this name.
    #[error("the provider {0} is not deployed")]
    Unknown(ProviderName),
    /// The host is not there.
    #[error("{0}")]
    UnknownHost(String),
    /// There are no other hosts.
    #[error("this host is in no lattice: there are no other hosts to move data to")]
    NoLattice,
    /// No host can have the data.
    #[error("the data of {0} can't be stored as wanted: {1}")]
    NoHome(ProviderName, String),
    /// Its data can be copied.
    #[error(
        "{1}, the host of {0}, is there: leave out --no-copy to copy the data, or add --force to leave it behind"
    )]
    HomeIsThere(ProviderName, HostName),
    /// Its data can't be copied.
    #[error(
        "{1}, which has the data of {0}, can't be reached: start it again; if it is lost for good, have {2} take its place with \
         a backup or an empty store, by --no-copy"
    )]
    HomeIsAway(ProviderName, HostName, HostName),
    /// There is nothing to cancel.
    #[error("the data of {0} is not being migrated, or its migration can't be cancelled any more")]
    NotRunning(ProviderName),
    /// The control store can't be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A record in it can't be read.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The control store did not accept the change.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// What an operator decides about a migration.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MigrationOptions {
    /// Whether data that the new backend has is overwritten.
    pub replace: bool,
    /// Whether it goes on without hosts that can't be reached.
    pub force: bool,
}

impl Migrator {
    /// Starts to migrate the data of each provider whose backend is not the one in `manifest`, and returns these. A
    /// migration that runs to the same backend continues, and `options` apply to it from then on.
    ///
    /// # Errors
    /// [`BeginError`]; none was started.
    pub(crate) async fn begin(
        &self,
        manifest: &Manifest,
        options: MigrationOptions,
        by: &str,
    ) -> Result<Vec<BegunMove>, BeginError> {
        let (mut write, mut begun) = (Transaction::by(by), Vec::new());
        for wanted in manifest.providers.values() {
            let name = &wanted.name.value;
            let provider_key = key::provider(name);
            let Some(stored) = self.control.get(&provider_key).await? else {
                continue;
            };
            let record: ProviderRecord = decode(&provider_key, &stored.value)?;
            let to = BackendConfig {
                backend: wanted.backend.value.clone(),
                config: wanted.config.clone(),
                host: self.new_home(wanted, &record)?,
            };
            // One with another capability is a different provider under the same name.
            if record.capability != wanted.capability || self.here(&record).has_same_data(&to) {
                continue;
            }
            let others = manifest.providers.values().filter(|other| {
                other.name.value != *name
                    && other.capability == wanted.capability
                    && !is_single_host(&to.backend)
            });
            for other in others {
                let place = BackendConfig {
                    backend: other.backend.value.clone(),
                    config: other.config.clone(),
                    host: None,
                };
                if place.has_same_data(&to) {
                    return Err(BeginError::SharedDatabase(name.clone(), other.name.value.clone()));
                }
            }
            (write, begun) = self
                .begin_one((&record, &stored), to, options, write, begun)
                .await?;
        }
        self.commit(write, &begun).await?;
        Ok(begun)
    }

    /// Starts to copy the data of a provider to another host.
    ///
    /// # Errors
    /// [`BeginError`]; nothing was changed.
    pub(crate) async fn begin_to_host(
        &self,
        name: &ProviderName,
        host: &HostName,
        replace: bool,
        by: &str,
    ) -> Result<Vec<BegunMove>, BeginError> {
        let (record, stored) = self.on_one_host(name, host).await?;
        let from = self.here(&record);
        match from.host.clone() {
            Some(home) if home == *host => return Ok(Vec::new()),
            Some(home) if !self.is_there(&home) => {
                return Err(BeginError::HomeIsAway(name.clone(), home, host.clone()));
            }
            _ => {}
        }
        let options = MigrationOptions {
            replace,
            force: false,
        };
        let to = BackendConfig {
            host: Some(host.clone()),
            ..from
        };
        let (write, begun) = self
            .begin_one((&record, &stored), to, options, Transaction::by(by), Vec::new())
            .await?;
        self.commit(write, &begun).await?;
        Ok(begun)
    }

    /// Has a provider use what `host` has of its data, or an empty store, without copying anything.
    ///
    /// # Errors
    /// [`BeginError`]; nothing was changed.
    pub(crate) async fn move_without_copy(
        &self,
        name: &ProviderName,
        host: &HostName,
        force: bool,
        by: &str,
    ) -> Result<(), BeginError> {
        let (record, stored) = self.on_one_host(name, host).await?;
        if let Some(home) = self.here(&record).host
            && home != *host
            && !force
            && self.is_there(&home)
        {
            return Err(BeginError::HomeIsThere(name.clone(), home));
        }
        let (migration, before) = self.stored(name).await?;
        if let Some(before) = before.filter(MigrationRecord::is_active) {
            return Err(BeginError::Running(name.clone(), before.to.backend));
        }
        let app_key = key::app(&name.app_name());
        let app = self.control.get(&app_key).await?;
        let app = app.ok_or_else(|| BeginError::Unknown(name.clone()))?;
        let moved = ProviderRecord {
            revision: record.revision + 1,
            host: Some(host.clone()),
            has_files: false,
            ..record
        };
        let (provider_key, migration_key) = (key::provider(name), key::migration(name));
        let expected = migration.map_or(Expected::Absent, |entry| Expected::Modified(entry.modified));
        let write = Transaction::by(by)
            .expect(&provider_key, Expected::Modified(stored.modified))
            .expect(&migration_key, expected)
            // As each change of an app does: of two concurrent ones, only one succeeds.
            .expect(&app_key, Expected::Modified(app.modified))
            .put(&app_key, app.value)
            .put(&provider_key, encode(&moved))
            .put(key::home(name), encode(&home_record(name, host)));
        let message = format!("{} is on {host}, without its data", name.name());
        let write = with_event(write, "provider", Some(&name.app_name()), &message);
        self.control.commit(write).await?;
        Ok(())
    }

    /// The backend of a provider, with the host that has its data.
    fn here(&self, record: &ProviderRecord) -> BackendConfig {
        let mut here = BackendConfig::of(record);
        if let (Some(mesh), true) = (&self.mesh, is_single_host(&record.backend)) {
            here.host = mesh.home_of(record.host.as_ref());
        }
        here
    }

    /// The host for the data of a provider after a deploy that copies it. It stays where it is unless the manifest names
    /// another host.
    fn new_home(
        &self,
        wanted: &manifest::Provider,
        record: &ProviderRecord,
    ) -> Result<Option<HostName>, BeginError> {
        let Some(mesh) = self
            .mesh
            .as_ref()
            .filter(|_| is_single_host(&wanted.backend.value))
        else {
            return Ok(None);
        };
        if let (Some(home), None) = (self.here(record).host, &wanted.home.host) {
            return Ok(Some(home));
        }
        let name = &wanted.name.value;
        let desired = self.progress.borrow().desired.clone();
        let before = desired.homes.get(name).map(|home| &home.host);
        let chosen = mesh.choose_home(&wanted.home, before, &mesh.homes(&desired));
        let chosen = chosen.map_err(|reason| BeginError::NoHome(name.clone(), reason))?;
        Ok(Some(chosen))
    }

    /// A provider whose data is on one host, and its entry.
    ///
    /// # Errors
    /// If it is another one, or if `host` can't have its data.
    async fn on_one_host(
        &self,
        name: &ProviderName,
        host: &HostName,
    ) -> Result<(ProviderRecord, Entry), BeginError> {
        let provider_key = key::provider(name);
        let stored = self.control.get(&provider_key).await?;
        let stored = stored.ok_or_else(|| BeginError::Unknown(name.clone()))?;
        let record: ProviderRecord = decode(&provider_key, &stored.value)?;
        if !is_single_host(&record.backend) {
            return Err(BeginError::Shared(name.clone(), record.backend));
        }
        let mesh = self.mesh.as_ref().ok_or(BeginError::NoLattice)?;
        if !self.is_there(host) {
            return Err(BeginError::UnknownHost(mesh.not_there(host)));
        }
        let known = mesh.check_home_is_known(host);
        known.map_err(|reason| BeginError::NoHome(name.clone(), reason))?;
        Ok((record, stored))
    }

    fn is_there(&self, host: &HostName) -> bool {
        self.mesh.as_ref().is_some_and(|mesh| mesh.is_there(host))
    }

    /// Adds the start of a migration to `write` and `begun`.
    async fn begin_one(
        &self,
        (record, stored): (&ProviderRecord, &Entry),
        to: BackendConfig,
        options: MigrationOptions,
        mut write: Transaction,
        mut begun: Vec<BegunMove>,
    ) -> Result<(Transaction, Vec<BegunMove>), BeginError> {
        let (name, from) = (&record.name, BackendConfig::of(record));
        if record.capability == Capability::Messaging {
            return Err(BeginError::Capability(name.clone(), record.capability));
        }
        if from.backend == OUTSIDE {
            return Err(BeginError::External(name.clone()));
        }
        let (entry, before) = self.stored(name).await?;
        let migration = match before.filter(MigrationRecord::is_active) {
            Some(before) if before.to == to => MigrationRecord {
                replace: before.replace || options.replace,
                force: before.force || options.force,
                ..before
            },
            Some(before) => return Err(BeginError::Running(name.clone(), before.to.backend)),
            None => MigrationRecord {
                v: VERSION,
                provider: name.clone(),
                from,
                to,
                step: Step::Checking,
                pass: 0,
                hosts: BTreeSet::new(),
                replace: options.replace,
                force: options.force,
                reason: None,
                by: write.by.clone(),
                at: Timestamp::now().to_string(),
            },
        };
        let migration_key = key::migration(name);
        let expected = entry.map_or(Expected::Absent, |entry| Expected::Modified(entry.modified));
        write = write
            .expect(key::provider(name), Expected::Modified(stored.modified))
            .expect(&migration_key, expected)
            .put(&migration_key, encode(&migration));
        begun.push(BegunMove {
            provider: name.to_string(),
            to: migration.to.backend,
            to_host: migration.to.host.map(|host| host.to_string()),
            revision: record.revision,
        });
        Ok((write, begun))
    }

    /// Writes the migrations that have begun, if there are any.
    async fn commit(&self, write: Transaction, begun: &[BegunMove]) -> Result<(), BeginError> {
        if !begun.is_empty() {
            let index = self.control.commit(write).await?;
            // Later requests must see the migration.
            let mut progress = self.progress.clone();
            let known = progress.wait_for(|progress| progress.desired.index >= index);
            let _ = tokio::time::timeout(READ_TIMEOUT, known).await;
        }
        Ok(())
    }

    /// Cancels a migration: the provider stays where it is. What was copied stays in the new backend.
    ///
    /// # Errors
    /// [`BeginError`]; the migration continues.
    pub(crate) async fn cancel(&self, name: &ProviderName, by: &str) -> Result<(), BeginError> {
        let (entry, record) = self.stored(name).await?;
        let (Some(entry), Some(record)) = (entry, record.filter(|record| record.step < Step::Switched))
        else {
            return Err(BeginError::NotRunning(name.clone()));
        };
        let failed = MigrationRecord {
            step: Step::Failed,
            reason: Some(format!("{by} cancelled it")),
            ..record
        };
        let migration_key = key::migration(name);
        let write = Transaction::by(by)
            .expect(&migration_key, Expected::Modified(entry.modified))
            .put(&migration_key, encode(&failed));
        let message = format!("migration of {} (cancelled)", name.name());
        let write = with_event(write, "provider", Some(&name.app_name()), &message);
        self.control.commit(write).await?;
        Ok(())
    }

    /// The record of a migration, decoded, with its entry.
    async fn stored(
        &self,
        name: &ProviderName,
    ) -> Result<(Option<Entry>, Option<MigrationRecord>), BeginError> {
        let migration_key = key::migration(name);
        let entry = self.control.get(&migration_key).await?;
        let record = match &entry {
            Some(entry) => Some(decode(&migration_key, &entry.value)?),
            None => None,
        };
        Ok((entry, record))
    }
}
