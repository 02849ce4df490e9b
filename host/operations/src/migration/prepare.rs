//! Asks the old and the new stores whether a migration may begin, before its record is written.

use std::sync::Arc;

use tempfile::TempDir;
use weft_capabilities::{SqlTables, error_chain};
use weft_compose::capability::{OUTSIDE, is_single_host};
use weft_compose::migration::BackendConfig;
use weft_compose::record::ProviderRecord;
use weft_compose::{Capability, ProviderName};
use weft_control_plane::deploy::DeployOptions;
use weft_control_plane::desired::Desired;
use weft_control_plane::secret::opened::redacted;
use weft_lattice::control::Entry;
use weft_providers::{Backend, Provider};

use super::same::is_same_store;
use super::schema::Prepared;
use super::{BeginError, Migrator, tables_of};

/// The maximum number of items that an error lists.
const LISTED_MAX: usize = 20;

/// A provider for which a manifest has another backend, or other options.
pub(super) struct Wanted {
    /// The provider as it is deployed.
    pub record: ProviderRecord,
    /// The entry of that record.
    pub stored: Entry,
    /// Its new backend.
    pub to: BackendConfig,
    /// The new store, or why it could not be opened. A store that is kept in files is opened in a temporary folder.
    pub opened: Result<(Provider, TempDir), String>,
}

impl Wanted {
    /// The record of the provider with its new backend.
    pub(super) fn after(&self) -> ProviderRecord {
        ProviderRecord {
            backend: self.to.backend.clone(),
            config: self.to.config.clone(),
            host: self.to.host.clone(),
            has_files: false,
            ..self.record.clone()
        }
    }

    /// The new store, if it is open.
    fn store(&self) -> Option<Backend> {
        let (provider, _) = self.opened.as_ref().ok()?;
        Some(provider.guard.gate.as_ref()?.store())
    }

    /// The new store, if it is open and all hosts reach it.
    fn shared_store(&self) -> Option<Backend> {
        self.store().filter(|_| !is_single_host(&self.to.backend))
    }

    /// Closes the new store.
    pub(super) async fn close(self) {
        if let Ok((provider, _folder)) = self.opened {
            provider.close().await;
        }
    }
}

impl Migrator {
    /// Opens the new store of a provider.
    pub(super) async fn wanted(
        &self,
        record: ProviderRecord,
        stored: Entry,
        to: BackendConfig,
        desired: &Desired,
    ) -> Wanted {
        let mut wanted = Wanted {
            record,
            stored,
            to,
            opened: Err("the backend can be opened only by the hosts that use it".to_owned()),
        };
        let has_no_data = !wanted.record.capability.is_store();
        let needs_no_check =
            is_single_host(&wanted.to.backend) && wanted.record.capability != Capability::Sql;
        if !(has_no_data || needs_no_check || wanted.to.backend == OUTSIDE) {
            let open = async {
                let folder = tempfile::tempdir()
                    .map_err(|error| format!("failed to create a temporary folder: {error}"))?;
                Ok((
                    self.deployer
                        .open_in(&wanted.after(), desired, folder.path())
                        .await?,
                    folder,
                ))
            };
            wanted.opened = open.await;
        }
        wanted
    }

    /// The store that actors use through a provider, as this host has opened it.
    fn store(&self, name: &ProviderName) -> Option<Backend> {
        Some(self.progress.borrow().guards.get(name)?.gate.as_ref()?.store())
    }

    /// Returns whether the new backend is the store that the provider already uses.
    pub(super) async fn is_unchanged(&self, wanted: &Wanted) -> bool {
        let (name, from) = (&wanted.record.name, self.here(&wanted.record));
        if is_single_host(&from.backend) || is_single_host(&wanted.to.backend) {
            // The provider's name alone decides which file a host opens.
            return (&from.backend, &from.host) == (&wanted.to.backend, &wanted.to.host);
        }
        if let (Some(old), Some(new)) = (self.store(name), wanted.shared_store())
            && let Ok(is_same) = is_same_store(&old, &new, name).await
        {
            return is_same;
        }
        // A wrong "different" is safe here, because the driver asks the stores again and copies nothing until they
        // answer.
        from.has_same_data(&wanted.to)
    }

    /// Checks that no other provider uses the new store, because a migration deletes what the old store does not contain.
    /// Keys and objects belong to an app, but tables are shared by all providers that use their database.
    pub(super) async fn check_not_shared(
        &self,
        wanted: &Wanted,
        others: &[Wanted],
        desired: &Desired,
        replace: bool,
    ) -> Result<(), BeginError> {
        let (name, Some(new)) = (&wanted.record.name, wanted.shared_store()) else {
            return Ok(());
        };
        let is_at_risk = |other: &&Arc<ProviderRecord>| {
            (other.name != *name
                && other.capability == wanted.record.capability
                && !is_single_host(&other.backend))
                && (other.name.app_name() == name.app_name()
                    || replace && other.capability == Capability::Sql)
        };
        let deployed = desired.providers.values().filter(is_at_risk);
        let deployed = deployed.filter_map(|other| Some((other.name.clone(), self.store(&other.name)?)));
        let planned = others
            .iter()
            .filter_map(|other| Some((other.record.name.clone(), other.shared_store()?)));
        let mut stores: Vec<_> = deployed.chain(planned).collect();
        let mut running = Vec::new();
        for (other, migration) in &desired.migrations {
            let record = desired.providers.get(other).filter(|record| {
                (other != name && record.capability == wanted.record.capability)
                    && (other.app_name() == name.app_name() || record.capability == Capability::Sql)
            });
            if let Some(record) =
                record.filter(|_| migration.is_active() && !is_single_host(&migration.to.backend))
            {
                let target = self
                    .wanted(
                        ProviderRecord::clone(record),
                        wanted.stored.clone(),
                        migration.to.clone(),
                        desired,
                    )
                    .await;
                stores.extend(target.store().map(|store| (other.clone(), store)));
                running.push(target);
            }
        }
        let asked = stores.iter().map(|(_, store)| is_same_store(store, &new, name));
        let answers = futures::future::join_all(asked).await;
        for target in running {
            target.close().await;
        }
        match stores.iter().zip(answers).find(|(_, answer)| *answer == Ok(true)) {
            Some(((other, _), _)) if other.namespace() == name.namespace() => {
                Err(BeginError::SharedDatabase(name.clone(), other.to_string()))
            }
            Some(_) => Err(BeginError::SharedDatabase(
                name.clone(),
                "a provider of another namespace".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// Checks that a copy of a database leaves nothing behind, and prepares the schema migrations of `deploy`.
    pub(super) async fn prepare_database(
        &self,
        wanted: &Wanted,
        desired: &Desired,
        deploy: Option<&DeployOptions>,
        leave_behind: bool,
    ) -> Result<Prepared, BeginError> {
        let name = &wanted.record.name;
        if wanted.record.capability != Capability::Sql || wanted.to.backend == OUTSIDE {
            return Ok(Prepared::default());
        }
        let refused = |why: String| BeginError::Refused(name.clone(), why);
        let opened = wanted.opened.as_ref();
        let (new, _) =
            opened.map_err(|why| refused(format!("the new backend could not be opened: {why}")))?;
        let (Some(Backend::Sql(from)), Some(Backend::Sql(to))) = (self.store(name), wanted.store()) else {
            return Err(refused(
                "the provider's database is not open: see `weft get conditions`".to_owned(),
            ));
        };
        let prepared = async {
            let (from, to) = (tables_of(&from)?, tables_of(&to)?);
            if !leave_behind {
                check_nothing_stays_behind(from, to).await?;
            }
            match deploy.and_then(|deploy| {
                Some((
                    deploy.migrations.get(name.name())?.as_slice(),
                    deploy.skipped_migrations,
                ))
            }) {
                Some(files) => self.prepare_schema(wanted, desired, (from, to), files).await,
                None => Ok(Prepared::default()),
            }
        };
        prepared.await.map_err(|why| refused(redacted(why, &new.secrets)))
    }
}

async fn check_nothing_stays_behind(from: &dyn SqlTables, to: &dyn SqlTables) -> Result<(), String> {
    let unreadable =
        |which: &str, error| format!("the {which} database can't be checked: {}", error_chain(&error));
    let mut behind = from
        .not_copied()
        .await
        .map_err(|error| unreadable("old", error))?;
    if !behind.is_empty() {
        let there = to.not_copied().await.map_err(|error| unreadable("new", error))?;
        behind.retain(|part| part.is_data || !there.contains(part));
    }
    if behind.is_empty() {
        return Ok(());
    }
    let mut names: Vec<_> = behind
        .iter()
        .take(LISTED_MAX)
        .map(|part| part.description.clone())
        .collect();
    if behind.len() > LISTED_MAX {
        names.push(format!("{} more", behind.len() - LISTED_MAX));
    }
    Err(format!(
        "--copy copies only the tables of the current schema, and would leave this behind: {}. Stop writes, copy the \
         database with `pg_dump` and deploy without --copy; or add --leave-behind if the app does not need these \
         objects in the new database",
        names.join(", ")
    ))
}
