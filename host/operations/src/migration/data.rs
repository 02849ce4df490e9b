//! Carries out the steps of a migration that touch data: the check of the new store, the copy, and the final comparison.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_capabilities::{BlobStore, KeyValue, Sql, SqlTables, TablesError, error_chain};
use weft_compose::ProviderName;
use weft_compose::capability::is_single_host;
use weft_compose::migration::MigrationRecord;
use weft_control_plane::copy::keys::{Scope, copy_all, copy_keys, first_in_use};
use weft_control_plane::copy::{ROUNDS_MAX, objects};
use weft_lattice::control::Index;
use weft_providers::{Backend, Gate, blob_store, key_value};

use super::same::is_same_store;
use super::tables::Included;
use super::triggers::without_triggers;
use super::{BACKOFF_MIN, DriveError, Migrator, Pass, schema, tables};

/// How long a new backend may take to respond before the migration fails.
const CHECK_WAIT: Duration = Duration::from_secs(15);
/// A round with at most this many keys is the last before writes are paused. Copying that many takes milliseconds.
const PAUSED_KEYS_MAX: usize = 200;

/// The old and the new store.
enum Stores {
    Keys(Arc<key_value::Gate>, Arc<dyn KeyValue>),
    Objects(Arc<blob_store::Gate>, Arc<dyn BlobStore>),
    Tables(Arc<dyn Sql>, Arc<dyn Sql>),
}

impl Migrator {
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
    pub(super) async fn check(&self, record: &MigrationRecord, index: Index) -> Result<(), String> {
        let started = Instant::now();
        loop {
            let scopes = self.scopes(&record.provider);
            let checked = async {
                self.check_is_another_store(record).await?;
                self.check_is_unused(record, &scopes).await
            };
            let reason = match self.has_target(record, index).await {
                Err(reason) => reason,
                Ok(()) => match checked.await {
                    Ok(()) => {
                        self.migrations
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
                return Err(reason);
            }
            self.migrations.set_waiting(&record.provider, Some(reason));
            sleep(BACKOFF_MIN).await;
        }
    }

    /// Refuses a copy from a store into itself.
    async fn check_is_another_store(&self, record: &MigrationRecord) -> Result<(), DriveError> {
        if is_single_host(&record.from.backend) || is_single_host(&record.to.backend) {
            return Ok(());
        }
        let (from, to) = match self.stores(&record.provider)? {
            Stores::Keys(from, to) => (Backend::KeyValue(from.store()), Backend::KeyValue(to)),
            Stores::Objects(from, to) => (Backend::BlobStore(from.store()), Backend::BlobStore(to)),
            Stores::Tables(from, to) => (Backend::Sql(from), Backend::Sql(to)),
        };
        if is_same_store(&from, &to, &record.provider)
            .await
            .map_err(DriveError::Marker)?
        {
            let why = "the new settings point to the store that the provider already uses, so there is nothing to \
                copy: deploy without --copy";
            return Err(DriveError::Refused(why.to_owned()));
        }
        Ok(())
    }

    /// Checks that the new backend can store the data, and that it has no data in `scopes` unless `--replace` was
    /// given.
    async fn check_is_unused(&self, record: &MigrationRecord, scopes: &[Scope]) -> Result<(), DriveError> {
        let used = match self.stores(&record.provider)? {
            Stores::Keys(from, to) => {
                let used = first_in_use(&*from.store(), &*to, scopes).await?;
                used.map(|bucket| format!("keys in the bucket {bucket}"))
            }
            Stores::Objects(from, to) => {
                let used = objects::first_in_use(&*from.store(), &*to, scopes).await?;
                used.map(|container| format!("objects in the container {container}"))
            }
            Stores::Tables(from, to) => {
                let (from, to) = both_tables(&from, &to)?;
                let used = if self.copies_file(record).await? {
                    tables::first_with_rows(to).await?
                } else {
                    tables::first_in_use(from, to, included(record)).await?
                };
                used.map(|table| format!("rows in the table {table}"))
            }
        };
        match used {
            Some(what) if !record.replace => Err(DriveError::Refused(format!(
                "the new backend has {what} already: choose an empty store, or add --replace if nobody needs that data, which \
                 is then overwritten"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the scopes to copy, and checks any scope that was linked after the migration's initial check.
    async fn checked_scopes(&self, record: &MigrationRecord) -> Result<Vec<Scope>, DriveError> {
        let (name, scopes) = (&record.provider, self.scopes(&record.provider));
        if let Some(checked) = self.migrations.report(name).and_then(|report| report.scopes) {
            let new: Vec<_> = scopes
                .iter()
                .filter(|scope| !checked.contains(scope))
                .cloned()
                .collect();
            if !new.is_empty() && self.tracks_writes(name) {
                self.check_is_unused(record, &new).await?;
                self.migrations
                    .update(name, |report| report.scopes = Some([checked, new].concat()));
            }
        }
        Ok(scopes)
    }

    /// Copies all data. If only this host writes keys or objects, it then copies the tracked writes in rounds until few
    /// are left, which keeps the pause short.
    pub(super) async fn copy(&self, record: &MigrationRecord, pass: &mut Pass) -> Result<(), DriveError> {
        let name = &record.provider;
        // A leader of an older version may have checked this migration.
        self.check_is_another_store(record).await?;
        pass.copies_file = self.copies_file(record).await?;
        if pass.copies_file {
            let is_tracked = self.tracks_writes(name);
            self.fetch_file(record, is_tracked).await?;
            if !is_tracked {
                return Ok(());
            }
        }
        let scopes = if pass.copies_file {
            self.scopes(name)
        } else {
            self.checked_scopes(record).await?
        };
        let report = self.migrations.report(name).unwrap_or_default();
        let (from, to) = match self.stores(name)? {
            Stores::Keys(from, to) => (from, to),
            Stores::Objects(from, to) => {
                return Ok(
                    objects::copy_while_used(&from, &*to, &scopes, pass.is_alone(), &report.copied).await?,
                );
            }
            Stores::Tables(from, to) => {
                let quiet = without_triggers(to.clone()).await?;
                let (from, quiet) = both_tables(&from, &quiet)?;
                tables::copy_while_used(from, quiet, included(record), &report.copied).await?;
                let to = tables_of(&to).map_err(TablesError::Refused)?;
                if !is_single_host(&record.to.backend) {
                    // A file that passed on empty tables may still fail on the rows.
                    schema::rehearse(to, &[], &report.pending)
                        .await
                        .map_err(DriveError::Refused)?;
                }
                return Ok(());
            }
        };
        let old = from.store();
        copy_all(&*old, &*to, &scopes, &report.copied).await?;
        for _ in 0..ROUNDS_MAX {
            if !pass.is_alone() {
                break;
            }
            let tracked = from.take_tracked();
            let is_short = tracked.keys.len() <= PAUSED_KEYS_MAX;
            let copied = if tracked.overflow {
                copy_all(&*old, &*to, &scopes, &report.copied).await
            } else {
                copy_keys(&*old, &*to, &tracked).await.map(drop)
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
    pub(super) async fn drain(&self, record: &MigrationRecord, copies_file: bool) -> Result<(), DriveError> {
        let name = &record.provider;
        let Stores::Tables(from, to) = self.stores(name)? else {
            return Err(DriveError::NotYet("the old or the new backend is not open"));
        };
        let to = if copies_file {
            to
        } else {
            without_triggers(to).await?
        };
        let (from, to) = both_tables(&from, &to)?;
        // Wait for abandoned statements, which may still write. If the database is on another host, that host already
        // waited for them when it paused writes.
        if self.other_home(&record.from).is_none() {
            from.fence().await?;
        }
        if copies_file {
            return self.fetch_file(record, true).await;
        }
        let report = self.migrations.report(name).unwrap_or_default();
        Ok(tables::copy_while_paused(from, to, included(record), &report.copied).await?)
    }
}

fn included(record: &MigrationRecord) -> Included<'_> {
    Included {
        app: record.provider.app_prefix().trim_end_matches('/'),
        keeps_history: record.keeps_history,
    }
}

pub(super) fn tables_of(database: &Arc<dyn Sql>) -> Result<&dyn SqlTables, String> {
    let tables = database.tables();
    tables.ok_or_else(|| "data can't be moved to or from a database that can't list its tables".to_owned())
}

fn both_tables<'d>(
    from: &'d Arc<dyn Sql>,
    to: &'d Arc<dyn Sql>,
) -> Result<(&'d dyn SqlTables, &'d dyn SqlTables), TablesError> {
    let both = tables_of(from).and_then(|from| Ok((from, tables_of(to)?)));
    both.map_err(TablesError::Refused)
}
