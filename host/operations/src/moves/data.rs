//! Carries out the steps of a move that touch data: the check of the new store, the copy, and the final comparison.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_capabilities::blob_store::CANNOT_LIST_PLAIN;
use weft_capabilities::key_value::Losses;
use weft_capabilities::{BlobStore, Container, KeyValue, Sql, SqlTables, TablesError, error_chain};
use weft_compose::ProviderName;
use weft_compose::capability::is_single_host;
use weft_compose::migration::MigrationRecord;
use weft_control_plane::condition::ConditionKind;
use weft_lattice::control::Index;
use weft_providers::same_store::is_same_store;
use weft_providers::{Backend, Gate, blob_store, key_value};

use super::tables::{Databases, Included, Outcome, TableCopy, counted, first_with_rows, in_use};
use super::{BACKOFF_MIN, DriveError, Move, Mover, Pass, schema};
use crate::copy::keys::{self, Copied, Scope, check_all, copy_all, copy_keys, first_in_use};
use crate::copy::{ROUNDS_MAX, objects};

/// How long a new backend may take to respond before the move fails.
const CHECK_WAIT: Duration = Duration::from_secs(15);
/// A round with at most this many keys is the last before writes are paused. Copying that many takes milliseconds.
const PAUSED_KEYS_MAX: usize = 200;

/// The old and the new store.
enum Stores {
    Keys(Arc<key_value::Gate>, Arc<dyn KeyValue>),
    Objects(Arc<blob_store::Gate>, Arc<dyn BlobStore>),
    Tables(Arc<dyn Sql>, Arc<dyn Sql>),
}

/// The state from which the driver can tell, during the pause, whether the new store may have lost copied keys.
pub(super) struct Watched {
    /// The store's losses before the copy, if it tells them.
    before: Option<Losses>,
    began: Instant,
}

/// How far a copy has come.
pub(super) enum CopyOutcome {
    Complete,
    /// The copy has only created tables, which the record must name before they are filled.
    CreatedTables,
}

impl Mover {
    /// The old and the new store, as this host has opened them.
    fn stores(&self, name: &ProviderName) -> Result<Stores, DriveError> {
        let progress = self.progress.borrow();
        let from = progress.guards.get(name).and_then(|guard| guard.gate.as_ref());
        let to = progress.targets.get(name).and_then(|guard| guard.gate.as_ref());
        Ok(match (from, to) {
            (Some(Gate::KeyValue(from)), Some(Gate::KeyValue(to))) => Stores::Keys(from.clone(), to.store()),
            (Some(Gate::Sql(from)), Some(Gate::Sql(to))) => Stores::Tables(from.store(), to.store()),
            (Some(Gate::BlobStore(from)), Some(Gate::BlobStore(to))) => {
                Stores::Objects(from.clone(), to.store())
            }
            (None, _) => {
                return Err(DriveError::NotYet(
                    "the old backend is not open: `weft get conditions` says why",
                ));
            }
            _ => {
                return Err(DriveError::NotYet(
                    "the new backend could not be opened: `weft get conditions` says why",
                ));
            }
        })
    }

    /// Whether hosts track what is written, so that nothing has to be compared while writes are paused.
    pub(super) fn tracks_writes(&self, name: &ProviderName) -> bool {
        let progress = self.progress.borrow();
        let guard = progress.guards.get(name);
        guard.is_some_and(|guard| matches!(guard.gate, Some(Gate::KeyValue(_) | Gate::BlobStore(_))))
    }

    fn scopes(&self, name: &ProviderName) -> Vec<Scope> {
        crate::backup::scopes(&self.progress.borrow().desired, name)
    }

    /// Checks that the new backend responds and, unless its data may be replaced, has none yet.
    pub(super) async fn check(
        &self,
        record: &MigrationRecord,
        index: Index,
        tables: &mut TableCopy,
    ) -> Result<(), String> {
        let started = Instant::now();
        loop {
            let scopes = self.scopes(&record.provider);
            let checked = async {
                self.check_is_another_store(record).await?;
                self.check_is_unused(record, &scopes, record.replace, tables)
                    .await
            };

            let reason = match self.has_target(record, index).await {
                Err(reason) => reason,
                Ok(()) => match checked.await {
                    Ok(()) => {
                        self.reports
                            .update(&record.provider, |report| report.scopes = Some(scopes));
                        return Ok(());
                    }
                    Err(error @ DriveError::NotYet(_)) => error.to_string(),
                    Err(error) => match error.refusal() {
                        Some(reason) => return Err(reason),
                        None => format!(
                            "the old or the new store can't be checked: {}",
                            error_chain(&error)
                        ),
                    },
                },
            };

            if started.elapsed() > CHECK_WAIT {
                return Err(self.local_obstacle(&record.provider).unwrap_or(reason));
            }

            self.reports.set_waiting(&record.provider, Some(reason));
            sleep(BACKOFF_MIN).await;
        }
    }

    /// Why this host cannot take the current step of a move. That condition ends with the move, so its error must repeat it.
    fn local_obstacle(&self, name: &ProviderName) -> Option<String> {
        let progress = self.progress.borrow();
        let mut conditions = progress.conditions.iter();
        let found =
            conditions.find(|found| found.kind == ConditionKind::Move && found.object == name.as_str())?;
        Some(format!("the new backend could not be opened: {}", found.reason))
    }

    /// Refuses a copy from a store into itself.
    async fn check_is_another_store(&self, record: &MigrationRecord) -> Result<(), DriveError> {
        if is_single_host(&record.from.backend)
            || is_single_host(&record.to.backend)
            || record.from.is_plain() != record.to.is_plain()
        {
            return Ok(());
        }
        let (from, to) = match self.stores(&record.provider)? {
            Stores::Keys(from, to) => (Backend::KeyValue(from.store()), Backend::KeyValue(to)),
            Stores::Objects(from, to) => (Backend::BlobStore(from.store()), Backend::BlobStore(to)),
            Stores::Tables(from, to) => (Backend::Sql(from), Backend::Sql(to)),
        };
        if is_same_store(&from, &to, &record.provider)
            .await
            .map_err(|error| DriveError::Marker(error.to_string()))?
        {
            let why = "the new settings point to the store that the provider already uses, so there is nothing to \
                copy: deploy without --copy";
            return Err(DriveError::Refused(why.to_owned()));
        }
        Ok(())
    }

    /// Checks that the new backend can store the data, and that it has no data in `scopes` unless that may be replaced.
    async fn check_is_unused(
        &self,
        record: &MigrationRecord,
        scopes: &[Scope],
        replace: bool,
        tables: &mut TableCopy,
    ) -> Result<(), DriveError> {
        let used = match self.stores(&record.provider)? {
            Stores::Keys(from, to) => {
                let used = first_in_use(&*from.store(), &*to, scopes)
                    .await
                    .map_err(keys::CopyError::from)?;
                used.map(|bucket| format!("keys in the bucket {bucket}"))
            }
            Stores::Objects(from, to) => {
                check_layouts(record, &*from.store(), scopes).await?;
                let used = objects::first_in_use(&*from.store(), &*to, scopes).await?;
                used.map(|container| format!("objects in the container {container}"))
            }
            Stores::Tables(from, to) => {
                let databases = databases(&from, &to, record)?;
                if !self.copies_file(record).await? {
                    let pending = self.reports.report(&record.provider).unwrap_or_default().pending;
                    let pending: Vec<_> = pending.iter().map(|file| file.name.as_str()).collect();
                    tables.created = databases.check(replace, &pending, &record.created).await?;
                    return Ok(());
                }

                first_with_rows(databases.to)
                    .await?
                    .map(|table| format!("rows in the table {table}"))
            }
        };

        match used {
            Some(what) if record.to.is_plain() => Err(DriveError::Refused(format!(
                "the new backend has {what} already, and with `layout: plain` they may belong to other programs: choose \
                 an empty prefix"
            ))),
            Some(what) if !replace => Err(DriveError::Refused(in_use(&what))),
            _ => Ok(()),
        }
    }

    /// Returns the scopes to copy. A scope that was linked after the initial check must be empty in the new store, because
    /// `--replace` was given and checked without it.
    async fn checked_scopes(
        &self,
        record: &MigrationRecord,
        tables: &mut TableCopy,
    ) -> Result<Vec<Scope>, DriveError> {
        let name = &record.provider;
        let scopes = self.scopes(&record.provider);
        if let Some(checked) = self.reports.report(name).and_then(|report| report.scopes) {
            let new: Vec<_> = scopes
                .iter()
                .filter(|scope| !checked.contains(scope))
                .cloned()
                .collect();
            if !new.is_empty() && self.tracks_writes(name) {
                self.check_is_unused(record, &new, false, tables).await?;
                self.reports
                    .update(name, |report| report.scopes = Some([checked, new].concat()));
            }
        }
        Ok(scopes)
    }

    /// Copies all data. If only this host writes keys or objects, it then copies the tracked writes in rounds until few
    /// are left, which keeps the pause short.
    pub(super) async fn copy(
        &self,
        record: &MigrationRecord,
        state: &mut Move,
    ) -> Result<CopyOutcome, DriveError> {
        let name = &record.provider;
        let pass = &mut state.pass;

        // A stored move that an earlier release has begun may lack these checks.
        self.check_is_another_store(record).await?;
        self.check_neighbours(record, &mut state.neighbours).await?;

        pass.copies_file = self.copies_file(record).await?;
        if pass.copies_file {
            let is_tracked = self.tracks_writes(name);
            self.fetch_file(record, is_tracked).await?;
            if !is_tracked {
                pass.compared = vec!["compared the checksums of all blocks of the database file".to_owned()];
                return Ok(CopyOutcome::Complete);
            }
        }

        let scopes = if pass.copies_file {
            self.scopes(name)
        } else {
            self.checked_scopes(record, &mut state.tables).await?
        };
        let report = self.reports.report(name).unwrap_or_default();

        match self.stores(name)? {
            Stores::Keys(from, to) => {
                let before = to.losses().await;
                let began = Instant::now();
                let count =
                    copy_keys_while_used(&from, &*to, &scopes, pass.is_alone(), &report.copied).await?;
                pass.watched = (record.to.backend == "redis").then_some(Watched { before, began });
                pass.compared = vec![format!(
                    "read back and compared the values and TTLs of {}, and of all keys that were written meanwhile",
                    counted(count, "key")
                )];
            }
            Stores::Objects(from, to) => {
                if record.to.is_plain() {
                    let old = from.store();
                    objects::delete_gone(&*old, &*to, &state.containers).await?;
                    check_layouts(record, &*old, &scopes).await?;
                    state
                        .containers
                        .extend(objects::containers(&*old, &*old, &scopes).await?);
                }

                let count =
                    objects::copy_while_used(&from, &*to, &scopes, pass.is_alone(), &report.copied).await?;
                pass.compared = vec![format!(
                    "read back and compared the content of {}, and of all objects that were written meanwhile",
                    counted(count, "object")
                )];
            }
            Stores::Tables(from, to) => {
                let databases = databases(&from, &to, record)?;
                if state.tables.create(databases).await? {
                    return Ok(CopyOutcome::CreatedTables);
                }

                self.catch_up(record, state).await?;
                databases.refresh_views().await?;
                if !is_single_host(&record.to.backend) {
                    // A file that passed on empty tables may still fail on the rows.
                    schema::rehearse(databases.to, &[], &report.pending)
                        .await
                        .map_err(DriveError::Refused)?;
                }
            }
        }

        Ok(CopyOutcome::Complete)
    }

    /// Copies the rows of a database until few changes are left.
    pub(super) async fn catch_up(
        &self,
        record: &MigrationRecord,
        state: &mut Move,
    ) -> Result<(), DriveError> {
        let Stores::Tables(from, to) = self.stores(&record.provider)? else {
            return Ok(());
        };
        let databases = databases(&from, &to, record)?;
        let report = self.reports.report(&record.provider).unwrap_or_default();

        // Each unfinished run adds the log or a foreign key to the leftovers.
        loop {
            self.record_leftovers(record, state).await?;
            if state.tables.run(databases, false, &report.copied).await? == Outcome::CaughtUp {
                return Ok(());
            }
        }
    }

    /// Names the sessions that write to the old database, if it is one.
    pub(super) async fn writing_sessions(&self, name: &ProviderName) -> Vec<String> {
        let Ok(Stores::Tables(from, _)) = self.stores(name) else {
            return Vec::new();
        };
        match from.tables() {
            Some(tables) => tables.writing_sessions().await.unwrap_or_default(),
            None => Vec::new(),
        }
    }

    /// Completes the copy and its comparison while writes are paused.
    pub(super) async fn drain(&self, record: &MigrationRecord, state: &mut Move) -> Result<(), DriveError> {
        let name = &record.provider;
        let pass = &mut state.pass;

        self.check_neighbours(record, &mut state.neighbours).await?;
        let (from, to) = match self.stores(name)? {
            Stores::Tables(from, to) => (from, to),
            Stores::Keys(from, to) => return self.check_losses(record, &*from.store(), &*to, pass).await,
            Stores::Objects(..) => return Ok(()),
        };
        let databases = databases(&from, &to, record)?;

        // Wait for abandoned statements, which may still write. If the database is on another host, that host already
        // waited for them when it paused writes.
        if self.other_home(&record.from).is_none() {
            pass.awaits_writers = true;
            databases.from.fence().await?;
            pass.awaits_writers = false;
        }
        if pass.copies_file {
            return self.fetch_file(record, true).await;
        }

        let report = self.reports.report(name).unwrap_or_default();
        match state.tables.run(databases, true, &report.copied).await? {
            Outcome::CaughtUp => pass.compared = state.tables.report(),
            Outcome::Unfinished => state.note_timed_out_pause(),
        }
        Ok(())
    }

    /// Checks every key again, unless the new store says that it has lost none. The hosts have copied their tracked
    /// writes, so a difference is a loss, or an expiry that cannot be told from a loss.
    async fn check_losses(
        &self,
        record: &MigrationRecord,
        from: &dyn KeyValue,
        to: &dyn KeyValue,
        pass: &Pass,
    ) -> Result<(), DriveError> {
        let Some(Watched { before, began }) = &pass.watched else {
            return Ok(());
        };
        if before.is_some() && *before == to.losses().await {
            return Ok(());
        }
        let checked = check_all(from, to, &self.scopes(&record.provider)).await;
        let ttl = record.to.config.get("ttlSeconds");
        let ttl = ttl
            .and_then(|seconds| seconds.parse().ok())
            .map(Duration::from_secs);
        match checked {
            Err(keys::CopyError::Differs { bucket, key, .. })
                if before.is_none() && ttl.is_some_and(|ttl| began.elapsed() > ttl) =>
            {
                Err(DriveError::Refused(format!(
                    "the key {key:?} in the bucket {bucket} has expired or was evicted in the new backend, and the Redis \
                     server does not say which: allow the provider's user to run INFO, and copy again"
                )))
            }
            checked => Ok(checked?),
        }
    }
}

/// Copies all keys, and returns their number. If this host `is_alone`, it then copies the tracked writes in rounds until few are left.
async fn copy_keys_while_used(
    from: &key_value::Gate,
    to: &dyn KeyValue,
    scopes: &[Scope],
    is_alone: bool,
    copied: &Copied,
) -> Result<u64, keys::CopyError> {
    let old = from.store();
    let count = copy_all(&*old, to, scopes, copied).await?;
    for _ in (0..ROUNDS_MAX).filter(|_| is_alone) {
        let tracked = from.take_tracked();
        let is_short = tracked.keys.len() <= PAUSED_KEYS_MAX && !tracked.overflow;
        let done = if tracked.overflow {
            copy_all(&*old, to, scopes, copied).await.map(drop)
        } else {
            copy_keys(&*old, to, &tracked).await
        };
        done.inspect_err(|_| from.restore_tracked(tracked))?;
        if is_short {
            break;
        }
    }
    Ok(count)
}

/// Checks that a bucket with `layout: plain` is no source, and that each container gets a separate folder in such a bucket.
async fn check_layouts(
    record: &MigrationRecord,
    from: &dyn BlobStore,
    scopes: &[Scope],
) -> Result<(), DriveError> {
    let refused = |why: String| Err(DriveError::Refused(why));
    if record.from.is_plain() {
        return refused(format!(
            "{CANNOT_LIST_PLAIN}: copy the objects with the service's own tools, and deploy without --copy"
        ));
    }
    if !record.to.is_plain() {
        return Ok(());
    }

    let containers = objects::containers(from, from, scopes).await?;
    let folder = |container: &Container| {
        format!("{}/", container.name().trim_matches('/'))
            .trim_start_matches('/')
            .to_owned()
    };
    let mut folders: Vec<_> = containers
        .iter()
        .map(|container| (folder(container), container))
        .collect();
    folders.sort_by(|one, other| one.0.cmp(&other.0));

    if let Some(private) = containers.iter().find(|container| container.scope().is_some()) {
        return refused(format!(
            "the container {private} belongs to an app, and `layout: plain` stores only shared containers: choose the usual layout"
        ));
    }

    match folders.windows(2).find(|pair| pair[1].0.starts_with(&pair[0].0)) {
        Some(pair) => refused(format!(
            "with `layout: plain`, the folder of the container {} would be inside the folder of the container {}: choose the \
             usual layout",
            pair[1].1, pair[0].1
        )),
        None => Ok(()),
    }
}

pub(super) fn tables_of(database: &Arc<dyn Sql>) -> Result<&dyn SqlTables, String> {
    let tables = database.tables();
    tables.ok_or_else(|| "data can't be moved to or from a database that can't list its tables".to_owned())
}

fn databases<'d>(
    from: &'d Arc<dyn Sql>,
    to: &'d Arc<dyn Sql>,
    record: &'d MigrationRecord,
) -> Result<Databases<'d>, TablesError> {
    Ok(Databases {
        from: tables_of(from).map_err(TablesError::Refused)?,
        to: tables_of(to).map_err(TablesError::Refused)?,
        included: Included {
            app: record.provider.app_prefix().trim_end_matches('/'),
            keeps_history: record.keeps_history,
            leave_behind: record.leave_behind,
        },
    })
}
