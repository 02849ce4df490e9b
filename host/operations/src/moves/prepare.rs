//! Asks the old and the new stores whether a move may begin, before its record is written.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::timeout;
use weft_capabilities::sql::tables::Dialect;
use weft_capabilities::{TablesError, error_chain};
use weft_compose::capability::{ACTOR, OUTSIDE, is_single_host};
use weft_compose::migration::BackendConfig;
use weft_compose::record::ProviderRecord;
use weft_compose::{Capability, Manifest, ProviderName};
use weft_control_plane::deploy::DeployOptions;
use weft_control_plane::deploy::schema::open_in;
use weft_control_plane::desired::Desired;
use weft_control_plane::secret::opened::redacted;
use weft_lattice::control::Entry;
use weft_providers::same_store::is_same_store;
use weft_providers::{Backend, Provider};

use super::schema::Prepared;
use super::tables::{Databases, Included};
use super::{BeginError, Mover, tables_of};

/// How long a plan waits for the schemas of two databases.
const PREVIEW_TIME_MAX: Duration = Duration::from_secs(20);

/// A provider for which a manifest has another backend, or other options.
pub(super) struct Wanted {
    /// The provider as it is deployed.
    pub record: ProviderRecord,
    /// The entry of that record.
    pub stored: Entry,
    /// Its new backend.
    pub to: BackendConfig,
    /// The region that the manifest declares for that backend.
    pub region: Option<String>,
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
            database: None,
            ..self.record.clone()
        }
    }

    /// The new store, if it is open.
    fn store(&self) -> Option<Backend> {
        let (provider, _) = self.opened.as_ref().ok()?;
        Some(provider.guard.gate.as_ref()?.store())
    }

    /// The new store, if it is open and other providers can reach it.
    fn shared_store(&self) -> Option<Backend> {
        self.store()
            .filter(|_| !is_single_host(&self.to.backend) && !self.to.uses_lattice_servers())
    }

    /// Closes the new store.
    pub(super) async fn close(self) {
        if let Ok((provider, _folder)) = self.opened {
            provider.close().await;
        }
    }
}

impl Mover {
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
            region: None,
            opened: Err("the backend can be opened only by the hosts that use it".to_owned()),
        };

        let has_no_data = !wanted.record.capability.is_store();
        // No other provider can reach such a store, and on the lattice's servers it does not exist yet.
        let needs_no_check = wanted.to.uses_lattice_servers()
            || is_single_host(&wanted.to.backend) && wanted.record.capability != Capability::Sql;
        if !(has_no_data || needs_no_check || wanted.to.backend == OUTSIDE) {
            let open = async {
                let folder = tempfile::tempdir()
                    .map_err(|error| format!("failed to create a temporary folder: {error}"))?;
                Ok((
                    open_in(self.deployer.context(), &wanted.after(), desired, folder.path())
                        .await
                        .map_err(|error| error.to_string())?,
                    folder,
                ))
            };
            wanted.opened = open.await;
        }

        wanted
    }

    /// The store that actors use through a provider, as this host has opened it.
    pub(super) fn store(&self, name: &ProviderName) -> Option<Backend> {
        Some(self.progress.borrow().guards.get(name)?.gate.as_ref()?.store())
    }

    /// Returns whether the new backend is the store that the provider already uses.
    pub(super) async fn is_unchanged(&self, wanted: &Wanted) -> bool {
        let name = &wanted.record.name;
        let from = self.here(&wanted.record);
        if is_single_host(&from.backend) || is_single_host(&wanted.to.backend) {
            // The provider's name alone decides which file a host opens.
            return (&from.backend, &from.host) == (&wanted.to.backend, &wanted.to.host);
        }
        if from.uses_lattice_servers() && wanted.to.uses_lattice_servers() {
            return true;
        }
        if from.is_plain() != wanted.to.is_plain() {
            return false;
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

    /// Checks that no other provider reaches the part of the new store that is copied, because a move deletes what the
    /// old store does not contain. Keys and objects belong to their scopes, but tables are shared by all providers that use
    /// their database.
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

        let scopes = crate::backup::scopes(desired, name);
        let is_sql = wanted.record.capability == Capability::Sql;
        let touches_tables = is_sql && (replace || self.shares_a_table(wanted).await);
        let overlaps = |other: &ProviderName| {
            crate::backup::scopes(desired, other)
                .iter()
                .any(|scope| scopes.contains(scope))
        };

        let is_at_risk = |other: &&Arc<ProviderRecord>| {
            let is_near = if is_sql {
                touches_tables || other.name.app_name() == name.app_name()
            } else {
                overlaps(&other.name)
            };
            other.name != *name
                && other.capability == wanted.record.capability
                && !is_single_host(&other.backend)
                && is_near
        };

        let at_risk: Vec<_> = desired.providers.values().filter(is_at_risk).collect();
        let deployed = at_risk
            .iter()
            .filter_map(|other| Some((other.name.clone(), self.store(&other.name)?)));
        let planned = others
            .iter()
            .filter_map(|other| Some((other.record.name.clone(), other.shared_store()?)));
        let mut stores: Vec<_> = deployed.chain(planned).collect();

        let mut running = Vec::new();
        for (other, migration) in &desired.migrations {
            let record = desired.providers.get(other).filter(|record| {
                (other != name && record.capability == wanted.record.capability)
                    && (is_sql || overlaps(other))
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

        let shown = |other: &ProviderName| {
            if other.namespace() == name.namespace() {
                other.to_string()
            } else {
                "a provider of another namespace".to_owned()
            }
        };

        let answers: Vec<_> = stores.iter().map(|(other, _)| other).zip(answers).collect();
        if let Some((other, _)) = answers.iter().find(|(_, answer)| *answer == Ok(true)) {
            return Err(BeginError::SharedDatabase(name.clone(), shown(other)));
        }

        let is_unknown = |other: &&&Arc<ProviderRecord>| {
            other.backend == wanted.to.backend
                && !answers
                    .iter()
                    .any(|(asked, answer)| **asked == other.name && answer.is_ok())
        };
        match at_risk.iter().filter(|_| replace).find(is_unknown) {
            Some(other) => Err(BeginError::Refused(
                name.clone(),
                format!(
                    "--replace could delete the data of {}, because that store or the new one does not answer, so Weft cannot \
                     tell whether they are the same: try again when both answer, or copy into an empty store without --replace",
                    shown(&other.name)
                ),
            )),
            None => Ok(()),
        }
    }

    /// Whether the new database has a table that the copy would fill. A database that does not answer may have one.
    async fn shares_a_table(&self, wanted: &Wanted) -> bool {
        let (Some(Backend::Sql(from)), Some(Backend::Sql(to))) =
            (self.store(&wanted.record.name), wanted.store())
        else {
            return true;
        };
        match (tables_of(&from), tables_of(&to)) {
            (Ok(from), Ok(to)) => Databases {
                from,
                to,
                included: included(&wanted.record.name, false),
            }
            .share_a_table()
            .await
            .unwrap_or(true),
            _ => true,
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
            let databases = Databases {
                from: tables_of(&from)?,
                to: tables_of(&to)?,
                included: included(name, leave_behind),
            };
            check_time_zones(databases).await?;
            databases.check_other_parts().await.map_err(|error| match error {
                TablesError::Refused(why) => why,
                error => format!(
                    "the old or the new database can't be checked: {}",
                    error_chain(&error)
                ),
            })?;

            let mut prepared = match deploy.and_then(|deploy| {
                Some((
                    deploy.migrations.get(name.name())?.as_slice(),
                    deploy.skipped_migrations,
                ))
            }) {
                Some(files) => self.prepare_schema(wanted, desired, databases, files).await?,
                None => Prepared::default(),
            };

            prepared.notes = match self.notes_on(databases).await {
                // The check of the move decides that, because only the move sees an existing SQLite file.
                Err(TablesError::Refused(_)) => Vec::new(),
                notes => notes.map_err(|error| error_chain(&error))?,
            };
            Ok(prepared)
        };

        prepared.await.map_err(|why| refused(redacted(why, &new.secrets)))
    }

    /// Says what a copy would change in each database for which `manifest` has other settings. This changes nothing.
    pub async fn preview(&self, manifest: &Manifest) -> Vec<String> {
        let Ok(completed) = self.deployer.complete(manifest, false, "").await else {
            return Vec::new();
        };
        let manifest = &completed.manifest;
        let desired = completed.beside(self.progress.borrow().desired.clone());

        let mut all = Vec::new();
        for provider in manifest
            .providers
            .values()
            .filter(|provider| provider.capability == Capability::Sql)
        {
            let Ok(Some(wanted)) = self.difference(provider, &desired).await else {
                continue;
            };

            let found = timeout(PREVIEW_TIME_MAX, self.preview_of(&wanted)).await;
            let found = found.unwrap_or_else(|_| Err("a database did not respond".to_owned()));
            let mut notes =
                found.unwrap_or_else(|why| vec![format!("the differences cannot be listed: {why}")]);
            if provider.migrations.is_some() && wanted.record.backend != wanted.to.backend {
                notes.push("if schema migrations for the new database create the tables, their names and types apply instead, and the \
                     copy lists those before it starts".to_owned());
            }

            all.extend(
                notes
                    .iter()
                    .map(|note| format!("with --copy of {}: {note}", wanted.record.name)),
            );
            wanted.close().await;
        }
        all
    }

    async fn preview_of(&self, wanted: &Wanted) -> Result<Vec<String>, String> {
        let name = &wanted.record.name;
        let old = self.here(&wanted.record);
        if old.has_same_data(&wanted.to)
            || [&old.backend, &wanted.to.backend]
                .iter()
                .any(|backend| [OUTSIDE, ACTOR].contains(&backend.as_str()))
        {
            return Ok(Vec::new());
        }

        let (new, _) = wanted.opened.as_ref()?;
        let (Some(Backend::Sql(from)), Some(Backend::Sql(to))) = (self.store(name), wanted.store()) else {
            return Err("the provider's database is not open".to_owned());
        };
        let databases = Databases {
            from: tables_of(&from)?,
            to: tables_of(&to)?,
            included: included(name, true),
        };
        self.notes_on(databases)
            .await
            .map_err(|error| redacted(error_chain(&error), &new.secrets))
    }

    async fn notes_on(&self, databases: Databases<'_>) -> Result<Vec<String>, TablesError> {
        // SQLite moves to another host as a file, which keeps everything.
        if [databases.from.dialect(), databases.to.dialect()] == [Dialect::Sqlite; 2] {
            return Ok(Vec::new());
        }
        databases.preview().await
    }
}

/// Checks that both sessions have one time zone, because a copy passes times as text, and SQLite's times are in UTC.
async fn check_time_zones(databases: Databases<'_>) -> Result<(), String> {
    const ZONE: &str = "SELECT CASE WHEN extract(timezone FROM now()) = 0 AND extract(timezone FROM now() + interval '6 months') = 0 \
        THEN 'UTC' ELSE pg_catalog.current_setting('TimeZone') END";

    let mut zones = Vec::new();
    for database in [databases.from, databases.to] {
        let mut found = Vec::new();
        if database.dialect() == Dialect::Postgres {
            found = database
                .query(ZONE, Vec::new(), None)
                .await
                .map_err(|error| error_chain(&error))?
                .rows
                .concat();
        }
        zones.push(match found.pop() {
            Some(weft_capabilities::SqlValue::Text(zone)) => zone,
            _ => "UTC".to_owned(),
        });
    }

    if zones[0] == zones[1] {
        return Ok(());
    }
    Err(format!(
        "the old database is used in the time zone {}, and the new one would be used in {}, so the copied times could shift: give \
         both the same zone, with `timeZone` in the provider's `config` or with `ALTER DATABASE ... SET timezone`",
        zones[0], zones[1]
    ))
}

fn included(provider: &ProviderName, leave_behind: bool) -> Included<'_> {
    Included {
        app: provider.app_prefix().trim_end_matches('/'),
        keeps_history: false,
        leave_behind,
    }
}
