//! Drives migrations, which copy a provider's data to another backend or host while the provider is in use.
//!
//! The leader runs one task for each migration. The task observes how far every host is, gets the next action from the
//! state machine in [`weft_compose::migration`], and either copies data or writes the next step to the migration's
//! record. Each host applies that step in [`weft_control_plane::reconcile`], and the task waits for the hosts before it continues:
//!
//! 1. `Checking`: the new store must respond, and must be empty unless its data may be replaced.
//! 2. `Copying`: the leader copies all data and reads it back, while the hosts track the keys and objects that they write.
//! 3. `Holding`: the hosts pause writes.
//! 4. `Draining`: the hosts copy their tracked writes. SQL writes are not tracked, so the leader searches the old tables
//!    for changed rows.
//! 5. `Switched`: the provider's record names the new store, and the hosts switch to it.
//!
//! A *pass* is one attempt from `Copying` on. A new pass begins if tracked writes may have been lost, or if the pause
//! takes too long. A new pass also recreates the state in memory, so the leader may be killed at any moment.

mod begin;
mod data;
mod files;
mod hosts;
mod neighbours;
mod prepare;
mod same;
mod schema;
mod tables;
mod tracked;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_capabilities::sql::schema::Migration;
use weft_capabilities::{Backoff, BlobError, Container, KeyValueError, SqlError, TablesError, error_chain};
use weft_compose::capability::{has_backups, has_files, is_single_host};
use weft_compose::encoding::{decode, encode};
use weft_compose::migration::{
    Action, BackendConfig, MigrationRecord, Observed, PAUSE_TIMEOUT, Step, next, report_prefix,
};
use weft_compose::record::{AppRecord, ProviderRecord};
use weft_compose::{HostName, ProviderName, key};
use weft_control_plane::deploy::Deployer;
use weft_control_plane::events::with_event;
use weft_control_plane::mesh::LatticeView;
use weft_control_plane::mesh::homes::home_record;
use weft_control_plane::progress::Progress;
use weft_lattice::control::{CommitError, ControlStore, Expected, ReadError, Transaction};
use weft_lattice::envelope::Standing;
use weft_observability::step;
use weft_observability::trace::step::traced_as;

pub use self::begin::{BeginError, MigrationOptions};
use self::data::{Watched, tables_of};
use self::neighbours::Neighbours;
use self::tables::TableCopy;
pub use self::tracked::TrackedWriteCopier;
use crate::copy::keys::{Copied, Scope};
use crate::copy::{keys, objects};

/// How often the other hosts are checked while a migration waits for them.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a controller checks whether it has become the leader, which drives migrations.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure. It doubles with each one, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// How many pauses may time out before the migration fails. The limit is low, because each pause delays statements.
const TIMED_OUT_PAUSES_MAX: u32 = 3;
/// The reason that is reported when comparing the tables has timed out [`TIMED_OUT_PAUSES_MAX`] times.
const TOO_LARGE: &str = "the move must search the old tables for changed rows while SQL statements are paused, and \
    there are too many rows or changes to finish within the pause: stop writes, copy the rows with the databases' own \
    tools, then deploy without --copy";
/// The reason that is reported when checking the keys of a Redis server has timed out [`TIMED_OUT_PAUSES_MAX`] times.
const TOO_MANY_KEYS: &str = "the Redis server has evicted keys, has restarted or does not answer INFO, and there \
    are too many keys to check while writes are paused: allow the provider's user to run INFO, give the server enough \
    memory, and set its maxmemory-policy to noeviction";
/// How often a step may fail for another reason than an outage before the migration fails.
const FAILURES_MAX: u32 = 4;
/// The reason that is reported when copying a file to another host has timed out [`TIMED_OUT_PAUSES_MAX`] times.
const FILE_TOO_LARGE: &str = "the move must compare the database file while SQL statements are paused, and the \
    file is too large to finish within the pause: stop writes, run `weft provider backup`, and then `weft provider \
    restore` with --to HOST and --force";

/// The state of the migrations that this host drives, for the admin API and metrics.
#[derive(Debug, Default)]
pub struct Migrations {
    reports: Mutex<BTreeMap<ProviderName, Report>>,
    /// Held from the check of a new store until the record that claims it is written.
    beginning: tokio::sync::Mutex<()>,
}

/// The state of one migration.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The reason why the migration is waiting, if it is.
    pub waiting: Option<String>,
    /// How much was copied.
    pub copied: Arc<Copied>,
    /// Whether all data has been copied at least once.
    was_copied: bool,
    /// The scopes in which the new backend was checked for data, unless another leader did that.
    scopes: Option<Vec<Scope>>,
    /// The schema migrations that the deploy will run after the switch, unless another leader began the migration.
    pending: Arc<[Migration]>,
}

impl Migrations {
    /// The state of a provider's migration, if this host drives it.
    pub fn report(&self, provider: &ProviderName) -> Option<Report> {
        self.with_reports(|reports| reports.get(provider).cloned())
    }

    /// Keys that all running migrations have copied.
    pub fn keys(&self) -> u64 {
        let keys = |report: &Report| report.copied.keys.load(Relaxed);
        self.with_reports(|reports| reports.values().map(keys).sum())
    }

    fn with_reports<T>(&self, run: impl FnOnce(&mut BTreeMap<ProviderName, Report>) -> T) -> T {
        run(&mut self.reports.lock())
    }

    fn update(&self, provider: &ProviderName, change: impl FnOnce(&mut Report)) {
        self.with_reports(|reports| change(reports.entry(provider.clone()).or_default()));
    }

    /// Sets what a migration waits for; `None` if it continues.
    fn set_waiting(&self, provider: &ProviderName, reason: Option<String>) {
        self.with_reports(|reports| {
            let report = reports.entry(provider.clone()).or_default();
            if report.waiting != reason {
                if let Some(reason) = &reason {
                    tracing::info!(provider = provider.as_str(), reason, "data move is waiting");
                }
                report.waiting = reason;
            }
        });
    }
}

/// Drives migrations.
#[derive(Clone)]
pub struct Migrator {
    /// Stores the records of migrations.
    pub control: Arc<dyn ControlStore>,
    /// The state that this host has applied.
    pub progress: watch::Receiver<Progress>,
    /// The other hosts, if this one is in a lattice.
    pub mesh: Option<Arc<dyn LatticeView>>,
    /// The state of the migrations.
    pub migrations: Arc<Migrations>,
    /// Copies files between hosts.
    pub backups: crate::backup::Backups,
    /// Checks the deploy that follows a migration.
    pub deployer: Deployer,
}

/// A step of a migration failed. It is retried.
#[derive(Debug, thiserror::Error)]
enum DriveError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Record(#[from] weft_compose::encoding::RecordError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error(transparent)]
    Keys(#[from] keys::CopyError),
    #[error("failed to copy tables")]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Objects(#[from] objects::CopyError),
    #[error("failed to copy the database file")]
    File(#[source] std::io::Error),
    #[error("failed to find out whether the provider's new settings point to a different store: {0}")]
    Marker(String),
    #[error("{0}")]
    NotYet(&'static str),
    #[error("{0}")]
    Refused(String),
}

impl DriveError {
    /// The reason for an operator, if the step would fail again.
    fn refusal(&self) -> Option<String> {
        match self {
            Self::Refused(why) | Self::Tables(TablesError::Refused(why)) => Some(why.clone()),
            Self::Keys(keys::CopyError::Store(_))
            | Self::Objects(objects::CopyError::Store { .. } | objects::CopyError::TooLong) => None,
            Self::Keys(_) | Self::Objects(_) => Some(error_chain(self)),
            Self::File(error) if error.kind() == std::io::ErrorKind::StorageFull => Some(error_chain(self)),
            _ => None,
        }
    }

    /// Whether a store has answered with an error. Unlike an outage, such an error is likely to recur.
    fn is_answer(&self) -> bool {
        use {BlobError as B, KeyValueError as K, SqlError as S};
        match self {
            // Redis answers with these codes if it is a replica, cannot save, or lacks replicas.
            Self::Keys(keys::CopyError::Store(K::Unavailable(why))) => ["READONLY", "MISCONF", "NOREPLICAS"]
                .iter()
                .any(|code| why.to_ascii_uppercase().contains(code)),
            Self::Keys(keys::CopyError::Store(error)) => !matches!(error, K::Overloaded | K::Closed),
            Self::Objects(objects::CopyError::Store { source, .. }) => {
                matches!(source, B::AccessDenied | B::Backend(_))
            }
            Self::Tables(TablesError::Sql(error)) => !matches!(
                error,
                S::Unavailable { .. } | S::Busy | S::Closed | S::MayHaveCommitted | S::RolledBack { .. }
            ),
            _ => false,
        }
    }
}

/// The driver's in-memory state for the current pass of a migration.
#[derive(Default)]
struct Pass {
    /// When the migration was started, which distinguishes it from others of the same provider.
    started_at: String,
    /// The number of the pass, and the host processes that were writing to the old backend when it began.
    began: Option<(u64, Runs)>,
    copied: bool,
    /// Whether the store is copied as a file.
    copies_file: bool,
    /// Whether all data was compared while writes were paused.
    drained: bool,
    /// Whether the pause has to end without a switch.
    pause_ended: bool,
    /// Pauses that were too short to compare everything, in this pass and earlier ones.
    timed_out_pauses: u32,
    /// Steps that a store has answered with an error, in this pass and earlier ones.
    failures: u32,
    /// The copy of a database, which continues in the next pass.
    tables: TableCopy,
    /// Set if the new key-value store may lose keys.
    watched: Option<Watched>,
    /// The other providers that are known not to use the new store.
    neighbours: Neighbours,
    /// The containers that this pass and earlier ones have copied into a bucket that cannot list them.
    containers: HashSet<Container>,
    /// Whether the last step has only created tables, which the record must name before they are filled.
    has_only_created: bool,
    /// Says what this pass has compared, and how the stores differ.
    compared: Vec<String>,
    /// Why the data can't be migrated.
    refused: Option<String>,
    checked: Option<Result<(), String>>,
    paused_since: Option<Instant>,
    /// The address of the target host, if that is another host. A restart changes the address, and loses the copied
    /// data if the backend has no files.
    target: Option<String>,
    /// Hosts that shut down cleanly. The migration does not wait for them, because the next pass copies their writes.
    left: BTreeSet<HostName>,
}

impl Pass {
    /// Whether only this host writes to the old backend.
    fn is_alone(&self) -> bool {
        self.began.as_ref().is_some_and(|(_, runs)| runs.is_empty())
    }

    /// Whether a step has succeeded. If it never will, this remembers the reason.
    fn succeeded(&mut self, done: Result<(), DriveError>) -> Result<bool, DriveError> {
        let Err(error) = done else {
            return Ok(true);
        };
        self.failures += u32::from(error.is_answer());
        let repeated = || (self.failures >= FAILURES_MAX).then(|| error_chain(&error));
        self.refused = Some(error.refusal().or_else(repeated).ok_or(error)?);
        Ok(false)
    }

    /// Notes that a pause was too short.
    fn timed_out(&mut self) {
        self.pause_ended = true;
        self.timed_out_pauses += 1;
        let reason = match self.tables.conflict() {
            _ if self.watched.is_some() => TOO_MANY_KEYS,
            _ if self.copies_file => FILE_TOO_LARGE,
            Some(conflict) => conflict,
            None => TOO_LARGE,
        };
        self.refused = (self.timed_out_pauses >= TIMED_OUT_PAUSES_MAX).then(|| reason.to_owned());
    }
}

/// Hosts that write to the old backend directly, as names and addresses.
type Runs = BTreeSet<(String, String)>;

impl Migrator {
    /// Drives all migrations until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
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
                        // Stop when this host loses leadership, because two drivers would overwrite each other's
                        // copies.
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
                () = sleep(LEADER_POLL_INTERVAL), if !leads => {}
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
                // A concurrent change was committed first, so retry immediately.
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
            // A new migration of this provider has started, so the observations of the previous migration do not apply.
            *pass = Pass {
                started_at: record.at.clone(),
                tables: TableCopy::new(record.created.clone()),
                neighbours: self.neighbours(name),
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
        // This host is listed for the next leader, but is never among its own runs.
        let own = self.mesh.as_ref().map(|mesh| mesh.name());
        let is_missing = |host: &&HostName| {
            own != Some(*host)
                && !runs.iter().any(|(name, _)| name == host.as_str())
                && !pass.left.contains(*host)
        };
        // A former leader of an older version can start a migration beside a rollout.
        let (_, rollout) = self.rollout_of::<DriveError>(&name.app_name()).await?;
        let beside_rollout = rollout.map(|revision| {
            format!("revision {revision} is being rolled out, which would undo the move: try again after the rollout")
        });
        let seen = Observed {
            provider: provider.as_ref().map(BackendConfig::of),
            same_runs: pass.began.as_ref() == Some(&(record.pass, runs.clone()))
                && pass.target == self.run_of_target(&record),
            missing: record.hosts.iter().filter(is_missing).cloned().collect(),
            applied: self.is_applied(entry.modified).await,
            checked: pass.checked.clone(),
            copied: pass.copied,
            drained: pass.drained || self.tracks_writes(name) && pass.watched.is_none(),
            refused: pass.refused.clone().or(beside_rollout),
            paused_too_long: is_paused && (pass.pause_ended || paused_since.elapsed() > PAUSE_TIMEOUT),
        };
        let mut write =
            Transaction::by(record.by.clone()).expect(&migration_key, Expected::Modified(entry.modified));
        let step = |action| {
            step!(
                "migration step",
                weft.provider = name.as_str(),
                weft.action = action,
                weft.pass = record.pass
            )
        };
        let action = match self.with_companions(&record, next(&record, &seen)) {
            Action::Copy if record.created != pass.tables.created => Action::Put(record.clone()),
            action => action,
        };
        let put = match action {
            Action::Wait(reason) => {
                // Waits while writes are paused are too short to report.
                let reason = (!is_paused).then_some(reason);
                self.migrations.set_waiting(name, reason);
                let _ = timeout(POLL_INTERVAL, self.progress.changed()).await;
                return Ok(true);
            }
            Action::Check => {
                let checked = self.check(&record, entry.modified, &mut pass.tables);
                pass.checked = Some(traced_as(step("check"), checked, Clone::clone).await);
                return Ok(true);
            }
            Action::Copy => {
                self.migrations.set_waiting(name, None);
                let copied = traced_as(step("copy"), self.copy(&record, pass), ToString::to_string).await;
                pass.copied = pass.succeeded(copied)? && !std::mem::take(&mut pass.has_only_created);
                self.migrations
                    .update(name, |report| report.was_copied |= pass.copied);
                return Ok(true);
            }
            Action::Drain => {
                let left = PAUSE_TIMEOUT.saturating_sub(paused_since.elapsed());
                let drained = self.drain(&record, pass);
                match timeout(left, traced_as(step("drain"), drained, ToString::to_string)).await {
                    Ok(drained) => match pass.succeeded(drained) {
                        Ok(drained) => pass.drained = drained,
                        Err(error) => {
                            self.migrations.set_waiting(name, Some(error_chain(&error)));
                            pass.pause_ended = true;
                        }
                    },
                    Err(_) => pass.timed_out(),
                }
                return Ok(true);
            }
            Action::End => {
                self.control.commit(write.delete(&migration_key)).await?;
                let moved = seen.provider.as_ref() == Some(&record.to);
                tracing::info!(provider = name.as_str(), moved, "data move finished");
                return Ok(false);
            }
            Action::Put(mut put) => {
                put.created.clone_from(&pass.tables.created);
                if put.pass != record.pass {
                    let names = runs.iter().filter_map(|(name, _)| name.parse().ok());
                    // If this host is cut off, it keeps writing to a shared backend, so the next leader must wait for it.
                    let own = own.filter(|_| !is_single_host(&record.from.backend));
                    put.hosts.extend(names.chain(own.cloned()));
                    put.hosts.retain(|host| !pass.left.contains(host));
                }
                put
            }
            Action::Switch(put) => {
                let (Some(stored), Some(provider)) = (&stored, provider) else {
                    return Ok(true);
                };
                let prefix = report_prefix(name.as_str(), provider.revision);
                for line in &pass.compared {
                    write = with_event(
                        write,
                        "provider",
                        Some(&name.app_name()),
                        &format!("{prefix}{line}"),
                    );
                }
                let switched = ProviderRecord {
                    revision: provider.revision + 1,
                    backend: put.to.backend.clone(),
                    config: put.to.config.clone(),
                    host: put.to.host.clone(),
                    has_files: has_files(&put.to.backend),
                    region: put.region.clone(),
                    database: None,
                    backup: provider
                        .backup
                        .clone()
                        .filter(|_| has_backups(provider.capability, &put.to.backend, &put.to.config)),
                    ..provider
                };
                // Rewrite the app's record, like every change of an app, so that only one of two concurrent changes
                // succeeds.
                let app_key = key::app(&name.app_name());
                let app = self
                    .control
                    .get(&app_key)
                    .await?
                    .ok_or(DriveError::NotYet("the provider's app has been deleted"))?;
                let mut of_app = decode::<AppRecord>(&app_key, &app.value)?;
                if (&put.from.backend, &put.from.config) != (&put.to.backend, &put.to.config) {
                    of_app.copied.insert(name.clone());
                }
                write = write
                    .expect(&app_key, Expected::Modified(app.modified))
                    .put(&app_key, encode(&of_app))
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
            // Wait first, because the cause of the new pass may persist.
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
                "move of {} to {}{host} ({})",
                name.name(),
                put.to.backend,
                put.step
            );
            write = with_event(write, "provider", Some(&name.app_name()), &message);
        }
        self.control
            .commit(write.put(&migration_key, encode(&put)))
            .await?;
        tracing::info!(provider = name.as_str(), step = %put.step, pass = put.pass, reason = put.reason, "data move reached its next step");
        if begins {
            *pass = Pass {
                started_at: record.at.clone(),
                began: Some((put.pass, runs)),
                target: self.run_of_target(&record),
                left: std::mem::take(&mut pass.left),
                timed_out_pauses: pass.timed_out_pauses,
                failures: pass.failures,
                neighbours: std::mem::take(&mut pass.neighbours),
                containers: std::mem::take(&mut pass.containers),
                tables: std::mem::take(&mut pass.tables),
                ..Pass::default()
            };
        }
        if put.step == Step::Switched {
            pass.paused_since = None;
        }
        Ok(true)
    }

    /// Delays a step until the other migrations of the same deploy have caught up. No migration copies before all are
    /// checked, and none switches before all are copied, so that one rejected migration stops the whole deploy.
    fn with_companions(&self, record: &MigrationRecord, action: Action) -> Action {
        let pauses = matches!(&action, Action::Put(put) if put.step == Step::Holding);
        if !pauses && action != Action::Copy {
            return action;
        }
        let desired = self.progress.borrow().desired.clone();
        let others = desired.migrations.values().filter(|other| {
            other.provider != record.provider
                && other.provider.app_name() == record.provider.app_name()
                && other.at == record.at
        });
        let mut awaited = None;
        for other in others {
            let name = &other.provider;
            let was_copied = || {
                self.migrations
                    .report(name)
                    .is_some_and(|report| report.was_copied)
            };
            match other.step {
                Step::Failed => {
                    let why = other.reason.as_deref().unwrap_or_default();
                    return Action::Put(
                        record.failed(&format!("the move of {name} in the same deploy failed: {why}")),
                    );
                }
                Step::Checking => {
                    awaited = Some(format!(
                        "{name}, which moves in the same deploy, is being \
                    checked"
                    ))
                }
                Step::Copying if pauses && !was_copied() => {
                    awaited = Some(format!(
                        "{name}, which moves in the \
                    same deploy, is being copied"
                    ))
                }
                _ => {}
            }
        }
        awaited.map_or(action, Action::Wait)
    }

    /// The home of the backend `of`, unless that is this host.
    fn other_home(&self, of: &BackendConfig) -> Option<HostName> {
        let mesh = self.mesh.as_ref().filter(|_| is_single_host(&of.backend))?;
        mesh.homes()
            .home_of(of.host.as_ref())
            .filter(|home| *home != *mesh.name())
    }

    /// The address of the target host, if that is another host and is running.
    fn run_of_target(&self, record: &MigrationRecord) -> Option<String> {
        let home = self.other_home(&record.to)?;
        let members = self.mesh.as_ref()?.members();
        let mut there = members.iter().filter(|member| member.standing != Standing::Gone);
        let target = there.find(|member| member.host.name == home.as_str())?;
        Some(target.host.address.to_string())
    }

    /// Returns the other hosts that write to the old backend directly. This host is omitted, because the pass ends if
    /// this host stops. Adds hosts that are shutting down to `left`.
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
}
