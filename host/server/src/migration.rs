//! Drives migrations of providers' data to other backends.
//!
//! Owns a task for each migration, on the host that has the control store. It checks how far every host is, gets the
//! next step from the rules (weft_compose::migration), and executes it: copies data, or writes the record. What each
//! host does by that record is [`crate::reconcile`]'s. The state in memory is only what a new pass recreates, so that
//! the host may be killed at any moment: its next run continues.

mod begin;
pub(crate) mod copy;
mod hosts;
pub(crate) mod objects;
mod tables;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_capabilities::{Backoff, error_chain};
use weft_capabilities::{BlobStore, KeyValue, Sql, SqlTables, TablesError};
use weft_compose::capability::{has_files, is_single_host};
use weft_compose::migration::{Action, BackendConfig, MigrationRecord, Observed, Step, next};
use weft_compose::record::{AppRecord, LinkTarget, ProviderRecord, decode, encode};
use weft_compose::{HostName, ProviderName, key};
use weft_lattice::control::{CommitError, ControlStore, Expected, Index, ReadError, Transaction};
use weft_lattice::envelope::Standing;
use weft_runtime::provider::{Gate, blob_store, key_value};

pub(crate) use self::begin::{BeginError, MigrationOptions};
use self::copy::{Copied, Scope, copy_all, copy_keys, first_in_use};
use crate::mesh::Mesh;
use crate::mesh::homes::home_record;
use crate::reconcile::Progress;

/// How often the other hosts are checked while a migration waits for them.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long writes are paused in one try: less than a write waits for the end of a pause, so that none has to fail.
pub(crate) const PAUSE_TIMEOUT: Duration = Duration::from_secs(8);
/// How often a controller checks whether it has become the leader, which drives migrations.
const LEADER_LOOK: Duration = Duration::from_secs(1);
/// The pause after a failure. It doubles with each one, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// How long a new backend may take to respond before the migration fails.
const CHECK_WAIT: Duration = Duration::from_secs(15);
/// The most keys that are left to be copied while writes are paused: that takes some milliseconds.
const PAUSED_KEYS_MAX: usize = 200;
/// Pauses in which tables could not be compared completely, until the migration fails: each makes statements wait.
const TIMED_OUT_PAUSES_MAX: u32 = 3;
/// The reason that is reported then.
const TOO_LARGE: &str = "all rows must be compared while statements wait, and there are too many for the time that such a wait may \
                         take: copy them by the databases' own tools while nobody writes, then deploy without --copy";
/// Rounds of copying what was written meanwhile, before writes are paused however much is left.
pub(crate) const ROUNDS_MAX: usize = 20;

/// The state of the migrations that this host drives, for the admin API and metrics.
#[derive(Debug, Default)]
pub(crate) struct Migrations(Mutex<BTreeMap<ProviderName, Report>>);

/// The state of one migration.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    /// What it waits for, if anything.
    pub waiting: Option<String>,
    /// How much was copied.
    pub copied: Arc<Copied>,
}

impl Migrations {
    /// The state of a provider's migration, if this host drives it.
    pub(crate) fn report(&self, provider: &ProviderName) -> Option<Report> {
        self.with_reports(|reports| reports.get(provider).cloned())
    }

    /// Keys that all running migrations have copied.
    pub(crate) fn keys(&self) -> u64 {
        let keys = |report: &Report| report.copied.keys.load(Relaxed);
        self.with_reports(|reports| reports.values().map(keys).sum())
    }

    fn with_reports<T>(&self, run: impl FnOnce(&mut BTreeMap<ProviderName, Report>) -> T) -> T {
        run(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets what a migration waits for; `None` if it continues.
    fn set_waiting(&self, provider: &ProviderName, reason: Option<String>) {
        self.with_reports(|reports| {
            let report = reports.entry(provider.clone()).or_default();
            if report.waiting != reason {
                if let Some(reason) = &reason {
                    tracing::info!(provider = provider.as_str(), reason, "data migration is waiting");
                }
                report.waiting = reason;
            }
        });
    }
}

/// Drives migrations.
#[derive(Clone)]
pub(crate) struct Migrator {
    /// Stores the records of migrations.
    pub control: Arc<dyn ControlStore>,
    /// What this host has applied.
    pub progress: watch::Receiver<Progress>,
    /// The other hosts, if this one is in a lattice.
    pub mesh: Option<Arc<Mesh>>,
    /// The state of the migrations.
    pub migrations: Arc<Migrations>,
    /// Copies files between hosts.
    pub backups: crate::backup::Backups,
}

/// A step of a migration failed. It is retried.
#[derive(Debug, thiserror::Error)]
enum DriveError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Record(#[from] weft_compose::record::RecordError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error("failed to copy")]
    Copy(#[from] weft_capabilities::KeyValueError),
    #[error("failed to copy")]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Objects(#[from] objects::CopyError),
    #[error("{0}")]
    NotYet(&'static str),
}

/// What the driver knows of a migration's current pass.
#[derive(Default)]
struct Pass {
    /// When the migration was started, which distinguishes it from others of the same provider.
    started_at: String,
    /// The number of the pass, and the runs of hosts that it began with.
    began: Option<(u64, Runs)>,
    copied: bool,
    /// Whether all was compared while writes were paused.
    drained: bool,
    /// Whether the pause has to end without a switch.
    pause_ended: bool,
    /// Pauses that were too short to compare everything, in this pass and earlier ones.
    timed_out_pauses: u32,
    /// Why the data can't be migrated.
    refused: Option<String>,
    checked: Option<Result<(), String>>,
    paused_since: Option<Instant>,
    /// The run of the host that gets the data, if it is another one: without files, a restart loses what was copied.
    target: Option<String>,
    /// Hosts that have left regularly: a pass that ended for that reason tracked the writes that they acknowledged.
    left: BTreeSet<HostName>,
}

impl Pass {
    /// Whether only this host writes to the old backend.
    fn is_alone(&self) -> bool {
        self.began.as_ref().is_some_and(|(_, runs)| runs.is_empty())
    }
}

/// Hosts that write to the old backend directly, as names and addresses.
type Runs = BTreeSet<(String, String)>;

impl Migrator {
    /// Drives all migrations until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut driven = JoinSet::new();
        let mut active: HashSet<ProviderName> = HashSet::new();
        loop {
            let desired = self.progress.borrow_and_update().desired.clone();
            let leads = self.leads();
            for (name, record) in &desired.migrations {
                if leads && record.is_active() && active.insert(name.clone()) {
                    let (migrator, name) = (self.clone(), name.clone());
                    driven.spawn(async move {
                        let own = migrator.clone();
                        let lost = async {
                            while own.leads() {
                                sleep(POLL_INTERVAL).await;
                            }
                        };
                        // Another controller drives it then, and two would undo each other's copies.
                        tokio::select! {
                            () = migrator.drive(&name) => {}
                            () = lost => {}
                        }
                        // This host's copy of the records may show it as running for a moment.
                        sleep(BACKOFF_MIN).await;
                        name
                    });
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = self.progress.changed() => if changed.is_err() { return },
                () = sleep(LEADER_LOOK), if !leads => {}
                Some(ended) = driven.join_next() => if let Ok(name) = ended {
                    self.migrations.with_reports(|reports| reports.remove(&name));
                    active.remove(&name);
                },
            }
        }
    }

    /// Whether this host drives the migrations of the lattice.
    fn leads(&self) -> bool {
        self.mesh.as_ref().is_none_or(|mesh| mesh.leads())
    }

    /// Drives one migration until it ends, or another controller leads.
    async fn drive(mut self, name: &ProviderName) {
        let (mut pass, mut backoff) = (Pass::default(), Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
        loop {
            if !self.leads() {
                return;
            }
            match self.drive_once(name, &mut pass).await {
                Ok(false) => return,
                Ok(true) => backoff.reset(),
                // Another change came between.
                Err(DriveError::Commit(CommitError::Conflict { .. })) => {}
                Err(error) => {
                    self.migrations.set_waiting(name, Some(error_chain(&error)));
                    sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Executes one step. `false` if the migration has ended.
    async fn drive_once(&mut self, name: &ProviderName, pass: &mut Pass) -> Result<bool, DriveError> {
        let migration_key = key::migration(name);
        let Some(entry) = self.control.get(&migration_key).await? else {
            return Ok(false);
        };
        let record: MigrationRecord = decode(&migration_key, &entry.value)?;
        if !record.is_active() {
            return Ok(false);
        }
        if pass.started_at != record.at {
            // Another migration of the same provider, started since then: nothing that was observed is about it.
            *pass = Pass {
                started_at: record.at.clone(),
                ..Pass::default()
            };
        }
        let provider_key = key::provider(name);
        let stored = self.control.get(&provider_key).await?;
        let provider: Option<ProviderRecord> = match &stored {
            Some(stored) => Some(decode(&provider_key, &stored.value)?),
            None => None,
        };
        let runs = self.runs(&record, &mut pass.left);
        let is_paused = matches!(record.step, Step::Holding | Step::Draining | Step::Switched);
        let paused_since = *pass.paused_since.get_or_insert_with(Instant::now);
        if !is_paused {
            pass.paused_since = None;
        }
        let is_missing = |host: &&HostName| {
            !runs.iter().any(|(name, _)| name == host.as_str()) && !pass.left.contains(*host)
        };
        let seen = Observed {
            provider: provider.as_ref().map(BackendConfig::of),
            same_runs: pass.began.as_ref() == Some(&(record.pass, runs.clone()))
                && pass.target == self.run_of_target(&record),
            missing: record.hosts.iter().filter(is_missing).cloned().collect(),
            applied: self.is_applied(entry.modified).await,
            checked: pass.checked.clone(),
            copied: pass.copied,
            drained: pass.drained || self.tracks_writes(name),
            refused: pass.refused.clone(),
            paused_too_long: is_paused && (pass.pause_ended || paused_since.elapsed() > PAUSE_TIMEOUT),
        };
        let mut write =
            Transaction::by(record.by.clone()).expect(&migration_key, Expected::Modified(entry.modified));
        let put = match next(&record, &seen) {
            Action::Wait(reason) => {
                // Waits while writes are paused are too short to report.
                let reason = (!is_paused).then_some(reason);
                self.migrations.set_waiting(name, reason);
                let _ = timeout(POLL_INTERVAL, self.progress.changed()).await;
                return Ok(true);
            }
            Action::Check => {
                pass.checked = Some(self.check(&record, entry.modified).await);
                return Ok(true);
            }
            Action::Copy => {
                self.migrations.set_waiting(name, None);
                let copied = self.copy(&record, pass).await;
                pass.copied = check_refused(copied, &mut pass.refused)?;
                return Ok(true);
            }
            Action::Drain => {
                let left = PAUSE_TIMEOUT.saturating_sub(paused_since.elapsed());
                match timeout(left, self.drain(&record)).await {
                    Ok(drained) => match check_refused(drained, &mut pass.refused) {
                        Ok(drained) => pass.drained = drained,
                        Err(error) => {
                            self.migrations.set_waiting(name, Some(error_chain(&error)));
                            pass.pause_ended = true;
                        }
                    },
                    Err(_) => {
                        pass.pause_ended = true;
                        pass.timed_out_pauses += 1;
                        pass.refused =
                            (pass.timed_out_pauses >= TIMED_OUT_PAUSES_MAX).then(|| TOO_LARGE.to_owned());
                    }
                }
                return Ok(true);
            }
            Action::End => {
                self.control.commit(write.delete(&migration_key)).await?;
                let moved = seen.provider.as_ref() == Some(&record.to);
                tracing::info!(provider = name.as_str(), moved, "data migration finished");
                return Ok(false);
            }
            Action::Put(mut put) => {
                if put.pass != record.pass {
                    let names = runs.iter().filter_map(|(name, _)| name.parse().ok());
                    put.hosts.extend(names);
                    put.hosts.retain(|host| !pass.left.contains(host));
                }
                put
            }
            Action::Switch(put) => {
                let (Some(stored), Some(provider)) = (&stored, provider) else {
                    return Ok(true);
                };
                let switched = ProviderRecord {
                    revision: provider.revision + 1,
                    backend: put.to.backend.clone(),
                    config: put.to.config.clone(),
                    host: put.to.host.clone(),
                    has_files: has_files(&put.to.backend),
                    backup: provider.backup.clone().filter(|_| has_files(&put.to.backend)),
                    ..provider
                };
                // As each change of an app does: of two concurrent ones, only one succeeds.
                let app_key = key::app(&name.app_name());
                let app = self
                    .control
                    .get(&app_key)
                    .await?
                    .ok_or(DriveError::NotYet("its app is gone"))?;
                decode::<AppRecord>(&app_key, &app.value)?;
                write = write
                    .expect(&app_key, Expected::Modified(app.modified))
                    .put(&app_key, app.value)
                    .expect(&provider_key, Expected::Modified(stored.modified))
                    .put(&provider_key, encode(&switched));
                if let Some(host) = &put.to.host {
                    write = write.put(key::home(name), encode(&home_record(name, host)));
                }
                put
            }
        };
        let begins = put.pass != record.pass;
        if begins && record.step != Step::Checking {
            // Waits first, as the reason for the new pass may last.
            sleep(BACKOFF_MIN).await;
        }
        if matches!(put.step, Step::Switched | Step::Failed) && put.step != record.step {
            let host = put
                .to
                .host
                .as_ref()
                .map(|host| format!(" on {host}"))
                .unwrap_or_default();
            let message = format!(
                "migration of {} to {}{host} ({})",
                name.name(),
                put.to.backend,
                put.step
            );
            write = crate::events::with_event(write, "provider", Some(&name.app_name()), &message);
        }
        self.control
            .commit(write.put(&migration_key, encode(&put)))
            .await?;
        tracing::info!(provider = name.as_str(), step = %put.step, pass = put.pass, reason = put.reason, "data migration reached its next step");
        if begins {
            *pass = Pass {
                started_at: record.at.clone(),
                began: Some((put.pass, runs)),
                target: self.run_of_target(&record),
                left: std::mem::take(&mut pass.left),
                timed_out_pauses: pass.timed_out_pauses,
                ..Pass::default()
            };
        }
        if put.step == Step::Switched {
            pass.paused_since = None;
        }
        Ok(true)
    }

    /// The host with the data of a backend, if it is another one.
    fn other_home(&self, of: &BackendConfig) -> Option<HostName> {
        let mesh = self.mesh.as_ref().filter(|_| is_single_host(&of.backend))?;
        mesh.home_of(of.host.as_ref()).filter(|home| *home != mesh.name)
    }

    /// The address of the host that gets the data, if it is another one that is there.
    fn run_of_target(&self, record: &MigrationRecord) -> Option<String> {
        let home = self.other_home(&record.to)?;
        let members = self.mesh.as_ref()?.members();
        let mut there = members.iter().filter(|member| member.standing != Standing::Gone);
        let target = there.find(|member| member.host.name == home.as_str())?;
        Some(target.host.address.to_string())
    }

    /// The other hosts that write to the old backend directly. This one drives the migration, and so lives as long as
    /// the pass. Adds hosts to `left` that report that they leave.
    fn runs(&self, record: &MigrationRecord, left: &mut BTreeSet<HostName>) -> Runs {
        let home = self.other_home(&record.from);
        let Some(mesh) = self
            .mesh
            .as_ref()
            .filter(|_| home.is_some() || !is_single_host(&record.from.backend))
        else {
            return Runs::new();
        };
        let own = mesh.address();
        let members = mesh.members();
        let others = members.iter().filter(|member| {
            Some(member.host.address.as_str()) != own.as_deref()
                && member.standing != Standing::Gone
                && home.as_ref().is_none_or(|home| member.host.name == home.as_str())
        });
        for member in others.clone() {
            if let Ok(name) = member.host.name.parse::<HostName>() {
                match member.standing {
                    Standing::Leaving => left.insert(name),
                    _ => left.remove(&name),
                };
            }
        }
        others
            .map(|member| (member.host.name.clone(), member.host.address.to_string()))
            .collect()
    }

    /// The old and the new store, as this host has opened them.
    fn stores(&self, name: &ProviderName) -> Option<Stores> {
        let progress = self.progress.borrow();
        let from = progress.guards.get(name)?.gate.as_ref()?;
        let to = progress.targets.get(name)?.gate.as_ref()?;
        Some(match (from, to) {
            (Gate::KeyValue(from), Gate::KeyValue(to)) => Stores::Keys(from.clone(), to.store()),
            (Gate::Sql(from), Gate::Sql(to)) => Stores::Tables(from.store(), to.store()),
            (Gate::BlobStore(from), Gate::BlobStore(to)) => Stores::Objects(from.clone(), to.store()),
            _ => return None,
        })
    }

    /// Whether hosts track what is written, so that nothing has to be compared while writes are paused.
    fn tracks_writes(&self, name: &ProviderName) -> bool {
        let progress = self.progress.borrow();
        let guard = progress.guards.get(name);
        guard.is_some_and(|guard| matches!(guard.gate, Some(Gate::KeyValue(_) | Gate::BlobStore(_))))
    }

    /// The owners of the provider's keys or containers: its own app, and the apps that are linked to it.
    fn scopes(&self, name: &ProviderName) -> Vec<Scope> {
        let desired = self.progress.borrow().desired.clone();
        let links = desired.links.values().flat_map(|links| links.iter());
        let linked = links.filter_map(|link| match &link.target {
            LinkTarget::Provider {
                name: target, shared, ..
            } if target == name => {
                let (namespace, app) = (link.actor.namespace().to_owned(), link.actor.app().to_owned());
                Some((!shared).then_some((namespace, app)))
            }
            _ => None,
        });
        let own = Some((name.namespace().to_owned(), name.app().to_owned()));
        let scopes: BTreeSet<Scope> = linked.chain([own]).collect();
        scopes.into_iter().collect()
    }

    /// Checks that the new backend responds and, unless its data may be replaced, has none yet.
    async fn check(&self, record: &MigrationRecord, index: Index) -> Result<(), String> {
        let started = Instant::now();
        loop {
            let found = match self.has_target(record, index).await {
                Ok(()) => self.find_existing_data(record).await,
                Err(reason) => Err((false, reason)),
            };
            match found {
                Ok(Some(what)) if !record.replace => {
                    return Err(format!(
                        "the new backend has {what} already: delete them, or migrate with --replace"
                    ));
                }
                Ok(_) => return Ok(()),
                Err((true, reason)) => return Err(reason),
                Err((false, reason)) if started.elapsed() > CHECK_WAIT => return Err(reason),
                Err((false, reason)) => {
                    self.migrations.set_waiting(&record.provider, Some(reason));
                    sleep(BACKOFF_MIN).await;
                }
            }
        }
    }

    /// The data that the new backend has already, if any. If it can't be checked: whether that is final, and why.
    async fn find_existing_data(&self, record: &MigrationRecord) -> Result<Option<String>, (bool, String)> {
        let stores = self.stores(&record.provider).ok_or_else(|| {
            let why = "the new backend could not be opened: `weft get conditions` says why";
            (false, why.to_owned())
        })?;
        let failed = |error: &dyn std::error::Error| format!("it can't be checked: {}", error_chain(error));
        match stores {
            Stores::Keys(from, to) => {
                let used = first_in_use(&*from.store(), &*to, &self.scopes(&record.provider)).await;
                let used = used.map_err(|error| (false, failed(&error)))?;
                Ok(used.map(|bucket| format!("keys in the bucket {bucket}")))
            }
            Stores::Objects(from, to) => {
                let used = objects::first_in_use(&*from.store(), &*to, &self.scopes(&record.provider)).await;
                let used = used.map_err(|error| (false, failed(&error)))?;
                Ok(used.map(|container| format!("objects in the container {container}")))
            }
            Stores::Tables(from, to) => {
                let (from, to) = (tables_of(&from), tables_of(&to));
                let (from, to) = (from.map_err(|why| (true, why))?, to.map_err(|why| (true, why))?);
                match tables::first_in_use(from, to).await {
                    Ok(used) => Ok(used.map(|table| format!("rows in the table {table}"))),
                    Err(TablesError::Refused(why)) => Err((true, why)),
                    Err(error) => Err((false, failed(&error))),
                }
            }
        }
    }

    /// Copies everything. For keys and objects, then also copies what was written meanwhile, as long as that gets less:
    /// if only this host writes, little is left to copy while writes are paused.
    async fn copy(&self, record: &MigrationRecord, pass: &Pass) -> Result<(), DriveError> {
        let name = &record.provider;
        let stores = self.stores(name);
        let stores = stores.ok_or(DriveError::NotYet("a backend is not open"))?;
        let report = self.migrations.report(name).unwrap_or_default();
        let (from, to) = match stores {
            Stores::Keys(from, to) => (from, to),
            Stores::Objects(from, to) => {
                let (scopes, is_alone) = (self.scopes(name), pass.is_alone());
                let copied = &report.copied;
                return Ok(objects::copy_while_used(&from, &*to, &scopes, is_alone, copied).await?);
            }
            Stores::Tables(from, to) => {
                let (from, to) = (tables_of(&from), tables_of(&to));
                let (from, to) = (
                    from.map_err(TablesError::Refused)?,
                    to.map_err(TablesError::Refused)?,
                );
                return Ok(tables::copy_while_used(from, to, &report.copied).await?);
            }
        };
        let old = from.store();
        copy_all(&*old, &*to, &self.scopes(name), &report.copied).await?;
        let is_alone = pass.is_alone();
        for _ in 0..ROUNDS_MAX {
            if !is_alone {
                break;
            }
            let tracked = from.take_tracked();
            let is_short = tracked.keys.len() <= PAUSED_KEYS_MAX;
            let copied = match tracked.overflow {
                true => copy_all(&*old, &*to, &self.scopes(name), &report.copied).await,
                false => copy_keys(&*old, &*to, &tracked).await.map(drop),
            };
            if let Err(error) = copied {
                from.restore_tracked(tracked);
                return Err(error.into());
            }
            if is_short && !tracked.overflow {
                break;
            }
        }
        Ok(())
    }

    /// Compares everything while writes are paused, and copies what differs.
    async fn drain(&self, record: &MigrationRecord) -> Result<(), DriveError> {
        let name = &record.provider;
        let Some(Stores::Tables(from, to)) = self.stores(name) else {
            return Err(DriveError::NotYet("a backend is not open"));
        };
        let report = self.migrations.report(name).unwrap_or_default();
        let (from, to) = (tables_of(&from), tables_of(&to));
        let (from, to) = (
            from.map_err(TablesError::Refused)?,
            to.map_err(TablesError::Refused)?,
        );
        // Another host with the database has done that when it paused writes.
        let is_fenced = self.other_home(&record.from).is_some();
        Ok(tables::copy_while_paused(from, to, &report.copied, is_fenced).await?)
    }
}

/// The old and the new store.
enum Stores {
    Keys(Arc<key_value::Gate>, Arc<dyn KeyValue>),
    Objects(Arc<blob_store::Gate>, Arc<dyn BlobStore>),
    Tables(Arc<dyn Sql>, Arc<dyn Sql>),
}

fn tables_of(database: &Arc<dyn Sql>) -> Result<&dyn SqlTables, String> {
    let tables = database.tables();
    tables.ok_or_else(|| "data can't be migrated to or from a database that can't list its tables".to_owned())
}

/// Whether the copy was made. If the new backend will never accept it, sets `refused` to the reason.
fn check_refused(copied: Result<(), DriveError>, refused: &mut Option<String>) -> Result<bool, DriveError> {
    match copied {
        Ok(()) => Ok(true),
        Err(DriveError::Tables(TablesError::Refused(why))) => {
            *refused = Some(why);
            Ok(false)
        }
        Err(DriveError::Objects(error @ objects::CopyError::Refused { .. })) => {
            *refused = Some(error.to_string());
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
