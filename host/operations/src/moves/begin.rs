//! Starts and cancels moves for an operator, by writing their records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use weft_api::{BegunMove, Moves};
use weft_compose::LinkTarget;
use weft_compose::capability::{ACTOR, OUTSIDE, backend_actor, is_single_host};
use weft_compose::encoding::{RecordError, VERSION, decode, encode};
use weft_compose::migration::{BackendConfig, MigrationRecord, Step};
use weft_compose::record::ProviderRecord;
use weft_compose::rollout::RolloutRecord;
use weft_compose::{AppName, Capability, HostName, Manifest, ProviderName, key, manifest};
use weft_control_plane::deploy::{DeployError, DeployOptions};
use weft_control_plane::desired::Desired;
use weft_control_plane::events::with_event;
use weft_control_plane::view::homes::home_record;
use weft_engine::digest::Digest;
use weft_lattice::control::{CommitError, Entry, Expected, Index, ReadError, Transaction};

use super::Mover;
use super::prepare::Wanted;

/// How long to wait until this host has read what was written.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the start of a move waits while another app's move is starting.
const BEGIN_WAIT: Duration = Duration::from_secs(30);

/// The most attempts to write a change that conflicts with the leader, which records new files and advances moves.
const TRIES_MAX: usize = 5;

/// A move was not started, or not cancelled. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// The capability has no data that could be copied.
    #[error("{0} is {1}, which stores no data that could be copied: deploy without --copy")]
    Capability(ProviderName, Capability),
    /// An external provider can't list its data.
    #[error(
        "{0} is served by an external process, which can't list its data: copy the data with the store's \
        own tools"
    )]
    External(ProviderName),
    /// Each move would delete the other provider's data as stale.
    #[error(
        "{0} and {1} would use the same database, so moving one provider would delete the other's data; give each \
         provider a database of its own"
    )]
    SharedDatabase(ProviderName, String),
    /// The stores showed that the copy, or the deploy after it, would fail.
    #[error("{0} was not moved: {1}")]
    Refused(ProviderName, String),
    /// The end of a rollout writes the providers of its manifest, which would undo a move.
    #[error(
        "revision {1} of {0} is being rolled out: wait for the rollout to finish, or roll back with `weft rollout \
         abort {0}`"
    )]
    Rollout(AppName, u64),
    /// The manifest could not be deployed.
    #[error(transparent)]
    Deploy(#[from] DeployError),
    /// It is being moved to another backend.
    #[error(
        "the data of {0} is being moved to {1} already: wait for the move to finish, or cancel it with `weft \
         provider cancel`"
    )]
    Running(ProviderName, String),
    /// The provider's data is on a server that every host connects to.
    #[error(
        "{0} is on {1}, which every host connects to directly, so the provider cannot be moved to a host"
    )]
    Shared(ProviderName, String),
    /// No provider has this name.
    #[error("the provider {0} is not deployed")]
    Unknown(ProviderName),
    /// The host is not in the lattice.
    #[error("{0}")]
    UnknownHost(String),
    /// There are no other hosts.
    #[error("this host is not in a lattice, so there are no other hosts to move data to")]
    NoLattice,
    /// No host can have the data.
    #[error("the data of {0} can't be placed on the requested host: {1}")]
    NoHome(ProviderName, String),
    /// The current home is running, so the data could be copied.
    #[error(
        "{1}, the host of {0}, is running: leave out --no-copy to copy the data, or add --force to move the provider \
         without its data, which then stays unused on {1}"
    )]
    HomeAvailable(ProviderName, HostName),
    /// The current home is unreachable, so the data cannot be copied.
    #[error(
        "{1}, which has the data of {0}, can't be reached: start it again; if it is permanently lost, restore a \
         backup on {2}, or use --no-copy to move the provider to {2} without the data"
    )]
    HomeUnreachable(ProviderName, HostName, HostName),
    /// There is nothing to cancel.
    #[error("the data of {0} is not being moved, or its move can't be cancelled any more")]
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

/// The operator's options for a move.
#[derive(Debug, Clone, Copy, Default)]
pub struct MoveOptions {
    /// Whether data that the new backend has is overwritten.
    pub replace: bool,
    /// Whether the move continues without unreachable hosts.
    pub force: bool,
    /// Whether parts of a database that are not copied may stay behind.
    pub leave_behind: bool,
}

/// A move that has passed its checks.
struct Start<'a> {
    /// The provider as it was checked.
    record: &'a ProviderRecord,
    /// The entry of that record.
    stored: &'a Entry,
    to: BackendConfig,
    region: Option<String>,
    options: MoveOptions,
    keeps_history: bool,
}

/// The moves that one request begins.
struct Beginning {
    write: Transaction,
    moves: Vec<BegunMove>,
    /// The time in all of their records, by which the driver knows that they belong together.
    at: String,
}

impl Mover {
    /// Starts to move each provider whose store differs from the store in `manifest`. A running move to the
    /// same backend continues, and `options` apply to it from then on. `deploy` contains the components and options of
    /// the deploy that will follow. No move starts if that deploy would be rejected.
    ///
    /// # Errors
    /// [`BeginError`]; none was started.
    pub async fn begin(
        &self,
        manifest: &Manifest,
        deploy: Option<(BTreeMap<String, Digest>, DeployOptions)>,
        options: MoveOptions,
        by: &str,
    ) -> Result<Moves, BeginError> {
        let app = &manifest.app.value;
        let _alone = self.deployer.exclude_deploys(app).await?;
        let declared = manifest;
        let completed = self.deployer.complete(declared, false, by).await?;
        let manifest = &completed.manifest;
        let desired = completed.beside(self.deployer.desired().await?);
        refuse_during_rollout(&desired, app)?;

        let mut changed = Vec::new();
        let mut unchanged = Vec::new();
        let begun = async {
            for provider in manifest.providers.values() {
                let Some(wanted) = self.difference(provider, &desired).await? else {
                    continue;
                };
                self.check_actor_backends(&wanted, &desired)?;
                check_backend_keeps_its_server(&wanted, manifest, &desired)?;
                if self.is_unchanged(&wanted).await {
                    unchanged.push(wanted.record.name.to_string());
                    wanted.close().await;
                } else {
                    check_has_data(&wanted.record)?;
                    check_not_in_manifest(&wanted, manifest)?;
                    changed.push(wanted);
                }
            }

            if let Some((digests, deploy)) = &deploy {
                let planned = DeployOptions {
                    dry_run: true,
                    copied: changed.iter().map(|wanted| wanted.record.name.clone()).collect(),
                    ..deploy.clone()
                };
                self.deployer
                    .deploy_stored(declared, digests, by, planned)
                    .await?;
            }

            if !changed.is_empty() {
                self.deployer.store_secrets(&completed, by).await?;
            }
            let deploy = deploy.as_ref().map(|(_, deploy)| deploy);
            self.begin_all(&changed, deploy, options, by).await
        };
        let begun = begun.await;

        for wanted in changed {
            wanted.close().await;
        }
        Ok(Moves { unchanged, ..begun? })
    }

    /// Checks that a copy from or to the backend `actor` can work.
    fn check_actor_backends(&self, wanted: &Wanted, desired: &Desired) -> Result<(), BeginError> {
        let Wanted { record, to, .. } = wanted;
        let refused = |why: String| Err(BeginError::Refused(record.name.clone(), why));

        let has_actor = [&record.backend, &to.backend]
            .iter()
            .any(|backend| *backend == ACTOR);
        if has_actor && record.capability == Capability::Sql && !self.here(record).has_same_data(to) {
            let why = "Weft cannot copy tables from or to the backend `actor`, because it does not know that database's catalog: stop \
                the writes, copy the data with the database's own tools, and deploy without --copy";
            return refused(why.to_owned());
        }

        let Some(actor) = backend_actor(&to.backend, &to.config) else {
            return Ok(());
        };
        if !desired
            .actors
            .keys()
            .any(|name| name.app_prefix() == record.name.app_prefix() && name.name() == actor)
        {
            return refused(format!(
                "the copy runs before the deploy, and needs the actor `{actor}`: first deploy that actor with its links while the \
                 provider keeps its settings, and then repeat this command"
            ));
        }
        Ok(())
    }

    /// The new backend of a provider, if the manifest gives it other settings than it is deployed with.
    pub(super) async fn difference(
        &self,
        provider: &manifest::Provider,
        desired: &Desired,
    ) -> Result<Option<Wanted>, BeginError> {
        let provider_key = key::provider(&provider.name.value);
        let Some(stored) = self.control.get(&provider_key).await? else {
            return Ok(None);
        };
        let record: ProviderRecord = decode(&provider_key, &stored.value)?;
        let to = BackendConfig {
            backend: provider.backend.value.clone(),
            config: provider.config.clone(),
            host: self.new_home(provider, &record)?,
        };
        // A provider with another capability is a different provider under the same name.
        if record.capability != provider.capability || self.here(&record) == to {
            return Ok(None);
        }

        Ok(Some(Wanted {
            region: provider.region.clone(),
            ..self.wanted(record, stored, to, desired).await
        }))
    }

    async fn begin_all(
        &self,
        changed: &[Wanted],
        deploy: Option<&DeployOptions>,
        options: MoveOptions,
        by: &str,
    ) -> Result<Moves, BeginError> {
        // Two apps must not both find the same database unused.
        let alone = tokio::time::timeout(BEGIN_WAIT, self.reports.beginning.lock()).await;
        let _alone = alone
            .map_err(|_| DeployError::refused("the move of another app is being prepared: try again"))?;

        let desired = &*self.deployer.desired().await?;
        let mut notes = Vec::new();
        for (at, wanted) in changed.iter().enumerate() {
            if options.replace && wanted.to.is_plain() {
                let why = "--replace is not allowed with `layout: plain`, because the objects in such a bucket may belong to \
                    other programs: copy into an empty prefix, without --replace";
                return Err(BeginError::Refused(wanted.record.name.clone(), why.to_owned()));
            }
            self.check_not_shared(wanted, &changed[..at], desired, options.replace)
                .await?;
        }

        // The deploy that follows repeats the warnings.
        self.deployer
            .prepare_lattice_stores(&Vec::from_iter(changed.iter().map(Wanted::after)), desired, false)
            .await?;

        let mut starts = Vec::new();
        for wanted in changed {
            let name = &wanted.record.name;
            let mut options = options;
            let mut keeps_history = false;

            if !desired
                .migrations
                .get(name)
                .is_some_and(|running| running.is_active())
            {
                let prepared = self
                    .prepare_database(wanted, desired, deploy, options.leave_behind)
                    .await?;

                if !prepared.ran.is_empty() {
                    let files = prepared.ran.join(", ");
                    notes.push(format!(
                        "the schema migrations {files} ran in the new database of {name}, before any row was copied"
                    ));
                }
                notes.extend(prepared.notes.iter().map(|note| format!("{name}: {note}")));

                (options.replace, keeps_history) =
                    (options.replace || prepared.was_empty, prepared.keeps_history);
                self.reports
                    .update(name, |report| report.pending = prepared.pending.into());
            }

            starts.push(Start {
                record: &wanted.record,
                stored: &wanted.stored,
                to: wanted.to.clone(),
                region: wanted.region.clone(),
                options,
                keeps_history,
            });
        }

        Ok(Moves {
            index: None,
            moves: until_no_conflict(|| self.start(&starts, by)).await?,
            notes,
            ..Moves::default()
        })
    }

    /// Starts to copy the data of a provider to another host.
    ///
    /// # Errors
    /// [`BeginError`]; nothing was changed.
    pub async fn begin_to_host(
        &self,
        name: &ProviderName,
        host: &HostName,
        replace: bool,
        by: &str,
    ) -> Result<Vec<BegunMove>, BeginError> {
        let app = name.app_name();
        let _alone = self.deployer.exclude_deploys(&app).await?;
        refuse_during_rollout(&*self.deployer.desired().await?, &app)?;

        let (record, stored) = self.on_one_host(name, host, false).await?;
        let from = self.here(&record);
        match from.host.clone() {
            Some(home) if home == *host => return Ok(Vec::new()),
            Some(home) if !self.is_available(&home) => {
                return Err(BeginError::HomeUnreachable(name.clone(), home, host.clone()));
            }
            _ => {}
        }

        let options = MoveOptions {
            replace,
            ..MoveOptions::default()
        };
        let to = BackendConfig {
            host: Some(host.clone()),
            ..from
        };
        let starts = [Start {
            record: &record,
            stored: &stored,
            region: None,
            to,
            options,
            keeps_history: false,
        }];
        until_no_conflict(|| self.start(&starts, by)).await
    }

    /// Makes `host` the provider's home without copying data. The provider uses the files that are already on `host`,
    /// or an empty store.
    ///
    /// # Errors
    /// [`BeginError`]; nothing was changed.
    pub async fn move_without_copy(
        &self,
        name: &ProviderName,
        host: &HostName,
        force: bool,
        by: &str,
    ) -> Result<Index, BeginError> {
        until_no_conflict(|| self.try_move_without_copy(name, host, force, by)).await
    }

    async fn try_move_without_copy(
        &self,
        name: &ProviderName,
        host: &HostName,
        force: bool,
        by: &str,
    ) -> Result<Index, BeginError> {
        let (record, stored) = self.on_one_host(name, host, force).await?;
        if let Some(home) = self.here(&record).host
            && home != *host
            && !force
            && self.is_available(&home)
        {
            return Err(BeginError::HomeAvailable(name.clone(), home));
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

        let provider_key = key::provider(name);
        let migration_key = key::migration(name);
        let expected = migration.map_or(Expected::Absent, |entry| Expected::Modified(entry.modified));
        let write = Transaction::by(by)
            .expect(&provider_key, Expected::Modified(stored.modified))
            .expect(&migration_key, expected)
            // Rewrite the app's record, like every change of an app, so that only one of two concurrent changes
            // succeeds.
            .expect(&app_key, Expected::Modified(app.modified))
            .put(&app_key, app.value)
            .put(&provider_key, encode(&moved))
            // Restart the backup schedule, which protects the backups of the previous store for a while.
            .delete(key::backup(name))
            .put(key::home(name), encode(&home_record(name, host)));

        let message = format!("{} moved to {host} without copying its data", name.name());
        let write = with_event(write, "provider", Some(&name.app_name()), &message);
        Ok(self.control.commit(write).await?)
    }

    /// The backend of a provider, with the host that has its data.
    pub(super) fn here(&self, record: &ProviderRecord) -> BackendConfig {
        let mut here = BackendConfig::of(record);
        if let (Some(mesh), true) = (&self.mesh, is_single_host(&record.backend)) {
            here.host = mesh.homes().home_of(record.host.as_ref());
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
        let chosen = mesh.homes().choose_home(
            &wanted.home,
            before,
            &mesh.homes().counts(&desired),
            &mesh.homes().regions_of_users(name, &desired),
            &desired,
        );
        let chosen = chosen.map_err(|reason| BeginError::NoHome(name.clone(), reason.to_string()))?;
        Ok(Some(chosen))
    }

    /// Reads the record and the entry of a provider that is about to move to `host`.
    ///
    /// # Errors
    /// If the provider's backend is not embedded, or if `host` cannot be its home.
    async fn on_one_host(
        &self,
        name: &ProviderName,
        host: &HostName,
        force: bool,
    ) -> Result<(ProviderRecord, Entry), BeginError> {
        let provider_key = key::provider(name);
        let stored = self.control.get(&provider_key).await?;
        let stored = stored.ok_or_else(|| BeginError::Unknown(name.clone()))?;
        let record: ProviderRecord = decode(&provider_key, &stored.value)?;
        if !is_single_host(&record.backend) {
            return Err(BeginError::Shared(name.clone(), record.backend));
        }
        let mesh = self.mesh.as_ref().ok_or(BeginError::NoLattice)?;
        if !self.is_available(host) {
            return Err(BeginError::UnknownHost(mesh.homes().unknown_host_message(host)));
        }
        let fits = mesh
            .homes()
            .check_place(&record, host, &*self.deployer.desired().await?, force);
        fits.map_err(|reason| BeginError::NoHome(name.clone(), reason.to_string()))?;
        Ok((record, stored))
    }

    fn is_available(&self, host: &HostName) -> bool {
        self.mesh
            .as_ref()
            .is_some_and(|mesh| mesh.homes().is_available(host))
    }

    /// Returns the condition that the app's rollout is unchanged, and the revision that is being rolled out, if any.
    pub(super) async fn rollout_of<E>(&self, app: &AppName) -> Result<(Expected, Option<u64>), E>
    where
        E: From<ReadError> + From<RecordError>,
    {
        let rollout_key = key::rollout(app);
        let Some(entry) = self.control.get(&rollout_key).await? else {
            return Ok((Expected::Absent, None));
        };
        let rollout: RolloutRecord = decode(&rollout_key, &entry.value)?;
        Ok((
            Expected::Modified(entry.modified),
            rollout.is_active().then_some(rollout.revision),
        ))
    }

    /// Writes the records of moves in one transaction.
    async fn start(&self, starts: &[Start<'_>], by: &str) -> Result<Vec<BegunMove>, BeginError> {
        let mut write = Transaction::by(by);
        if let Some(start) = starts.first() {
            // The lock of the app keeps only this host from starting a rollout, and another host may have become the leader.
            let app = start.record.name.app_name();
            let (unchanged, active) = self.rollout_of::<BeginError>(&app).await?;
            if let Some(revision) = active {
                return Err(BeginError::Rollout(app, revision));
            }
            write = write.expect(key::rollout(&app), unchanged);
        }
        let mut beginning = Beginning {
            write,
            moves: Vec::new(),
            at: Timestamp::now().to_string(),
        };
        for start in starts {
            beginning = self.begin_one(start, beginning).await?;
        }
        self.commit(beginning).await
    }

    /// Returns the provider's record, and the commit that the record must still be at when the move begins.
    ///
    /// The leader may have recorded the provider's new files during the checks, which leaves the checks valid. After any
    /// other change, this returns the checked record, so the commit fails.
    async fn checked_provider(&self, start: &Start<'_>) -> Result<(ProviderRecord, Index), BeginError> {
        let provider_key = key::provider(&start.record.name);
        if let Some(entry) = self.control.get(&provider_key).await? {
            let record: ProviderRecord = decode(&provider_key, &entry.value)?;
            let with_files = ProviderRecord {
                host: self.here(start.record).host,
                has_files: true,
                ..start.record.clone()
            };
            if record == with_files {
                return Ok((record, entry.modified));
            }
        }
        Ok((start.record.clone(), start.stored.modified))
    }

    /// Adds the start of a move to `beginning`.
    async fn begin_one(
        &self,
        start: &Start<'_>,
        Beginning {
            mut write,
            mut moves,
            at,
        }: Beginning,
    ) -> Result<Beginning, BeginError> {
        let (record, modified) = &self.checked_provider(start).await?;
        let to = start.to.clone();
        let options = start.options;
        let name = &record.name;
        let from = BackendConfig::of(record);
        check_has_data(record)?;

        let (entry, before) = self.stored(name).await?;
        // A failed attempt may have created tables there, which must not be taken for an operator's.
        let earlier = before.as_ref().filter(|before| before.to.has_same_data(&to));
        let created = earlier.map(|before| before.created.clone()).unwrap_or_default();

        let migration = match before.filter(MigrationRecord::is_active) {
            Some(before) if before.to == to => MigrationRecord {
                replace: before.replace || options.replace,
                force: before.force || options.force,
                leave_behind: before.leave_behind || options.leave_behind,
                ..before
            },
            Some(before) => return Err(BeginError::Running(name.clone(), before.to.backend)),
            None => MigrationRecord {
                v: VERSION,
                provider: name.clone(),
                from,
                to,
                region: start.region.clone(),
                step: Step::Checking,
                pass: 0,
                hosts: BTreeSet::new(),
                replace: options.replace,
                force: options.force,
                reason: None,
                by: write.by.clone(),
                at: at.clone(),
                keeps_history: start.keeps_history,
                leave_behind: options.leave_behind,
                created,
            },
        };

        let migration_key = key::migration(name);
        let expected = entry.map_or(Expected::Absent, |entry| Expected::Modified(entry.modified));
        write = write
            .expect(key::provider(name), Expected::Modified(*modified))
            .expect(&migration_key, expected)
            .put(&migration_key, encode(&migration));

        moves.push(BegunMove {
            provider: name.to_string(),
            to: migration.to.backend,
            to_host: migration.to.host.map(|host| host.to_string()),
            revision: record.revision,
        });
        Ok(Beginning { write, moves, at })
    }

    /// Writes the moves that have begun, if there are any.
    async fn commit(&self, Beginning { write, moves, .. }: Beginning) -> Result<Vec<BegunMove>, BeginError> {
        if !moves.is_empty() {
            let index = self.control.commit(write).await?;
            // Later requests must see the move.
            let mut progress = self.progress.clone();
            let known = progress.wait_for(|progress| progress.desired.index >= index);
            let _ = tokio::time::timeout(READ_TIMEOUT, known).await;
        }
        Ok(moves)
    }

    /// Cancels a move. The provider keeps its old store, and the data that was already copied stays in the new
    /// backend.
    ///
    /// # Errors
    /// [`BeginError`]; the move continues.
    pub async fn cancel(&self, name: &ProviderName, by: &str) -> Result<(), BeginError> {
        until_no_conflict(|| self.try_cancel(name, by)).await
    }

    async fn try_cancel(&self, name: &ProviderName, by: &str) -> Result<(), BeginError> {
        let (entry, record) = self.stored(name).await?;
        let (Some(entry), Some(record)) = (entry, record.filter(|record| record.step < Step::Switched))
        else {
            return Err(BeginError::NotRunning(name.clone()));
        };
        let failed = MigrationRecord {
            step: Step::Failed,
            reason: Some(format!("{} cancelled it", weft_api::describe_sender(by))),
            ..record
        };
        let migration_key = key::migration(name);
        let write = Transaction::by(by)
            .expect(&migration_key, Expected::Modified(entry.modified))
            .put(&migration_key, encode(&failed));
        let message = format!("move of {} (cancelled)", name.name());
        let write = with_event(write, "provider", Some(&name.app_name()), &message);
        self.control.commit(write).await?;
        Ok(())
    }

    /// The record of a move, decoded, with its entry.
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

/// Repeats `attempt` after a conflict. Each attempt must read the records that it depends on.
async fn until_no_conflict<T, F>(attempt: impl Fn() -> F) -> Result<T, BeginError>
where
    F: Future<Output = Result<T, BeginError>>,
{
    let mut tries = 1;
    loop {
        match attempt().await {
            Err(BeginError::Commit(CommitError::Conflict { .. })) if tries < TRIES_MAX => tries += 1,
            result => return result,
        }
    }
}

fn refuse_during_rollout(desired: &Desired, app: &AppName) -> Result<(), BeginError> {
    match desired.rollouts.get(app).filter(|rollout| rollout.is_active()) {
        Some(rollout) => Err(BeginError::Rollout(app.clone(), rollout.revision)),
        None => Ok(()),
    }
}

/// Checks that the manifest does not take from a backend the servers that it has used for the copy.
fn check_backend_keeps_its_server(
    wanted: &Wanted,
    manifest: &Manifest,
    desired: &Desired,
) -> Result<(), BeginError> {
    let Some(actor) =
        backend_actor(&wanted.to.backend, &wanted.to.config).and_then(|actor| manifest.actors.get(actor))
    else {
        return Ok(());
    };

    let allows_any = |target: &LinkTarget| matches!(target, LinkTarget::Http { allow } if !allow.is_empty());
    let did_allow = desired
        .links_of(&actor.name.value)
        .iter()
        .any(|link| allows_any(&link.target));
    if did_allow && !actor.links.values().any(|link| allows_any(&link.target.value)) {
        let why = format!(
            "the manifest allows {} no server, so the new store would be unreachable after the copy: keep its entry in `allow`",
            actor.name.value
        );
        return Err(BeginError::Refused(wanted.record.name.clone(), why));
    }
    Ok(())
}

/// Checks that a provider has data that Weft can list.
fn check_has_data(record: &ProviderRecord) -> Result<(), BeginError> {
    if !record.capability.is_store() {
        return Err(BeginError::Capability(record.name.clone(), record.capability));
    }
    if record.backend == OUTSIDE {
        return Err(BeginError::External(record.name.clone()));
    }
    Ok(())
}

/// Checks that no other provider of the manifest has the new settings. A provider that is not deployed yet cannot be asked.
fn check_not_in_manifest(wanted: &Wanted, manifest: &Manifest) -> Result<(), BeginError> {
    let name = &wanted.record.name;
    let twin = manifest.providers.values().find(|other| {
        let place = BackendConfig {
            backend: other.backend.value.clone(),
            config: other.config.clone(),
            host: None,
        };
        other.name.value != *name
            && other.capability == wanted.record.capability
            && place.has_same_data(&wanted.to)
    });
    match twin.filter(|_| !is_single_host(&wanted.to.backend) && !wanted.to.uses_lattice_servers()) {
        Some(other) => Err(BeginError::SharedDatabase(
            name.clone(),
            other.name.value.to_string(),
        )),
        None => Ok(()),
    }
}
