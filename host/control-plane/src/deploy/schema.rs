//! Runs the schema migrations of a deploy, before any of its records is written.
//!
//! Migrations run on the home of a SQLite database, and on the leader for other databases. A database that is not
//! deployed yet is opened just for the migrations, so that no actor sees it without its tables.
//! [`weft_capabilities::sql::schema`] ensures that each file runs only once.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_api::{MigrateSchema, MigratedSchema, SchemaFile, SkippedFiles, ops};
use weft_capabilities::sql::jobs::JobsTable;
use weft_capabilities::sql::schema::{History, Migration, MigrationError, OWN_SCHEMA, has_tables};
use weft_capabilities::{Sql, SqlError, error_chain};
use weft_compose::encoding::VERSION;
use weft_compose::migration::Step;
use weft_compose::{AppName, Capability, HostName, ProviderName, ProviderRecord};
use weft_engine::digest::Digest;
use weft_lattice::control::Transaction;
use weft_observability::step;
use weft_observability::trace::step::{fail, traced_as};
use weft_providers::{Backend, LatticeContext, Provider, SecretValues, data_path};

use super::completion::with_secrets;
use super::places::Settings;
use super::stages::Request;
use super::{Context, DeployError, DeployOptions, Deployer};
use crate::desired::Desired;
use crate::events::with_event;
use crate::secret::opened::{Expanded, OpenSecrets, redacted};

/// Time limit for one database's migrations in a deploy. It is shorter than the request timeouts of hosts and the CLI.
pub const TIME_MAX: Duration = Duration::from_secs(150);
const SQLITE: &str = "sqlite";
/// Why schema migrations do not run in a database that is being copied: the copy would miss their changes.
const IS_BEING_COPIED: &str =
    "the provider's data is being copied: wait for the copy to finish (see `weft get providers`)";

/// Why a host has not run a provider's schema migrations.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MigrateError {
    /// A move is copying the database.
    #[error("{IS_BEING_COPIED}")]
    BeingCopied,
    /// The database is not open on this host.
    #[error("the provider is not open: see `weft get conditions`")]
    NotOpen,
    /// The home of the database has not reported yet.
    #[error("the host that stores the database is not known yet: try again")]
    NoHome,
    /// The home of the database is another host, which has not run them.
    #[error("on {home}, which stores the database: {reason}")]
    OnHome {
        home: HostName,
        reason: crate::view::PeerError,
    },
    /// The request is invalid, or the records or the database cannot be read.
    #[error("{0}")]
    Failed(String),
}

/// Why a provider could not be opened beside those that serve.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// A secret in its settings has no value.
    #[error("{0}")]
    Secret(String),
    /// Its backend has refused the settings. The text contains no secret.
    #[error("{0}")]
    Backend(String),
}

/// The summary lines and warnings that schema migrations add to the result of a deploy.
#[derive(Default)]
pub(super) struct Migrated {
    pub summary: Vec<String>,
    pub warnings: Vec<String>,
    /// Whether a file has run in a database with standbys.
    pub affects_standbys: bool,
}

impl Deployer {
    /// Runs the files that have not run yet.
    pub(super) async fn migrate_schemas(
        &self,
        request: &Request<'_>,
        homes: &BTreeMap<String, HostName>,
        options: &DeployOptions,
    ) -> Result<Migrated, DeployError> {
        let Request {
            declared: manifest,
            secrets,
            by,
            ..
        } = *request;
        let mut migrated = Migrated::default();
        for (short, provider) in manifest
            .providers
            .iter()
            .filter(|(_, provider)| provider.migrations.is_some())
        {
            let name = &provider.name.value;
            let refused = |why: &str| DeployError::refused(format!("the migrations of {name}: {why}"));
            let files = options.migrations.get(short).ok_or_else(|| {
                refused("the request does not include the migration files: use `weft deploy`")
            })?;

            if options.copied.contains(name) {
                // The files are checked against both databases when the data migration starts.
                continue;
            }

            let desired = with_secrets(self.desired().await?, secrets);
            if is_being_copied(&desired, name) {
                return Err(refused(IS_BEING_COPIED));
            }

            let record = record(name.clone(), &provider.backend.value, provider.config.clone());
            let deployed = desired.providers.get(name);
            let request = MigrateSchema {
                provider: name.to_string(),
                is_new: deployed.is_none_or(|deployed| deployed.backend != record.backend),
                files: files.clone(),
                dry_run: options.dry_run,
                skipped: options.skipped_migrations,
            };
            let done = self.migrate(&record, &desired, homes.get(short), &request).await;
            let MigratedSchema {
                ran,
                error,
                recorded,
                warnings,
                ..
            } = done.map_err(|why| refused(&why.to_string()))?;

            let warnings = warnings
                .iter()
                .map(|warning| format!("the migrations of {name}: {warning}"));
            migrated.warnings.extend(warnings);
            let recorded = recorded
                .iter()
                .map(|file| format!("+ migration {file} of {short} (recorded, not run)"));
            migrated.summary.extend(recorded);

            if !options.dry_run && (!ran.is_empty() || error.is_some()) {
                migrated.affects_standbys |= weft_compose::capability::standbys(&record.config)
                    .next()
                    .is_some();

                // The event omits the error, because readers can see events and the error may contain values from rows.
                let failed = error.as_ref().map(|_| "a migration that failed".to_owned());
                let message = format!(
                    "ran {} in {name}",
                    [&ran[..], failed.as_slice()].concat().join(", ")
                );
                tracing::info!(provider = %name, by, files = ran.join(","), ok = error.is_none(), "ran schema migrations");
                self.control
                    .commit(with_event(
                        Transaction::by(by),
                        "schema",
                        Some(&manifest.app.value),
                        &message,
                    ))
                    .await?;
            }

            match error {
                Some(error) if ran.is_empty() => return Err(refused(&error)),
                Some(error) => return Err(refused(&format!("after {} had run, {error}", ran.join(", ")))),
                None => migrated
                    .summary
                    .extend(ran.iter().map(|file| format!("+ migration {file} of {short}"))),
            }
        }

        Ok(migrated)
    }

    /// Runs migrations in the database of `record`, on the host that can open it.
    pub async fn migrate(
        &self,
        record: &ProviderRecord,
        desired: &Desired,
        new_home: Option<&HostName>,
        request: &MigrateSchema,
    ) -> Result<MigratedSchema, MigrateError> {
        let step = step!("migrate schema", weft.provider = record.name.as_str());
        let migration = self.migrate_on_its_host(record, desired, new_home, request);
        let migrated = traced_as(step.clone(), migration, ToString::to_string).await?;
        if let Some(error) = &migrated.error {
            fail(&step, error);
        }
        Ok(migrated)
    }

    async fn migrate_on_its_host(
        &self,
        record: &ProviderRecord,
        desired: &Desired,
        new_home: Option<&HostName>,
        request: &MigrateSchema,
    ) -> Result<MigratedSchema, MigrateError> {
        if record.backend != SQLITE {
            return self
                .migrate_standalone(record, desired, request)
                .await
                .map_err(MigrateError::Failed);
        }

        if let Some(mesh) = &self.context.mesh {
            let deployed = desired.providers.get(&record.name);
            let home = mesh
                .homes()
                .home_of(new_home.or(deployed.and_then(|record| record.host.as_ref())));
            let home = home.ok_or(MigrateError::NoHome)?;
            if home != *mesh.name() {
                let answer = mesh.tell(&home, &ops::MIGRATE_SCHEMA.body(request)).await;
                return answer.map_err(|reason| MigrateError::OnHome { home, reason });
            }
        }

        self.migrate_here(request).await
    }

    /// Runs migrations in a SQLite database of this host.
    ///
    /// # Errors
    /// Why the database is not available.
    pub async fn migrate_here(&self, request: &MigrateSchema) -> Result<MigratedSchema, MigrateError> {
        let name: ProviderName = request
            .provider
            .parse()
            .map_err(|error| MigrateError::Failed(error_chain(&error)))?;
        if is_being_copied(&self.progress().desired, &name) {
            return Err(MigrateError::BeingCopied);
        }
        if request.is_new {
            let record = record(name, SQLITE, BTreeMap::new());
            return self
                .migrate_standalone(&record, &Desired::default(), request)
                .await
                .map_err(MigrateError::Failed);
        }
        // Wait for the reconciler, because a host that is starting has not opened its providers yet.
        let (_, index) = self
            .control
            .range("", None, 1)
            .await
            .map_err(|error| MigrateError::Failed(error_chain(&error)))?;
        self.conditions_at(index.of_store()).await;
        let gate = self
            .progress()
            .guards
            .get(&name)
            .and_then(|guard| guard.gate.clone());
        let backend = gate.ok_or(MigrateError::NotOpen)?.backend();
        Ok(migrate(&backend, request, false).await)
    }

    /// Runs migrations in a database on a server, unless another app migrates it, and names this app in its history.
    async fn migrate_as_owner(
        &self,
        record: &ProviderRecord,
        desired: &Desired,
        database: &Arc<dyn Sql>,
        request: &MigrateSchema,
    ) -> MigratedSchema {
        let app = record.name.app_name();
        // The migration itself reports a history that cannot be read.
        let history = History::read(&**database).await.unwrap_or_default();
        if let Some(other) = other_owner(&self.context, record, desired, &history).await {
            let other = if other.namespace() == app.namespace() {
                other.as_str()
            } else {
                "an app of another namespace"
            };
            return MigratedSchema {
                error: Some(format!(
                    "{other} is deployed with this schema and migrates it, so no file has run. Use another database, remove \
                     `migrations` from this provider, or {OWN_SCHEMA}"
                )),
                ..MigratedSchema::default()
            };
        }

        let mut migrated = migrate(&Backend::Sql(database.clone()), request, true).await;
        if !request.dry_run && migrated.error.is_none() {
            let claimed = History::claim(&**database, app.as_str(), Instant::now() + TIME_MAX).await;
            migrated.error = claimed
                .err()
                .map(|error| format!("failed to record the app in the history: {}", error_chain(&error)));
        }
        migrated
    }

    /// Opens the database of `record` separately, runs the migrations, and closes it.
    async fn migrate_standalone(
        &self,
        record: &ProviderRecord,
        desired: &Desired,
        request: &MigrateSchema,
    ) -> Result<MigratedSchema, String> {
        let path = data_path(record, &self.context.clients.provider_folder);
        if request.dry_run && path.is_some_and(|path| !path.exists()) {
            return Ok(MigratedSchema {
                ran: request.files.iter().map(|file| file.name.clone()).collect(),
                error: request.files.iter().find_map(|file| file.problem.clone()),
                ..MigratedSchema::default()
            });
        }
        let provider = open_in(
            &self.context,
            record,
            desired,
            &self.context.clients.provider_folder,
        )
        .await
        .map_err(|error| error.to_string())?;
        let mut migrated = match &provider.backend {
            Backend::Sql(database) if record.backend != SQLITE => {
                self.migrate_as_owner(record, desired, database, request).await
            }
            backend => migrate(backend, request, false).await,
        };
        provider.close().await;
        migrated.error = migrated.error.map(|error| redacted(error, &provider.secrets));
        Ok(migrated)
    }
}

/// Opens a separate instance of the provider `record`, with its files in `folder`. The caller must close it.
pub async fn open_in(
    context: &Context,
    record: &ProviderRecord,
    desired: &Desired,
    folder: &Path,
) -> Result<Provider, OpenError> {
    let used = secrets_of(context, record, desired)
        .await
        .map_err(OpenError::Secret)?;
    let deployed = desired.providers.get(&record.name);
    let record = &ProviderRecord {
        database: deployed.and_then(|deployed| deployed.database.clone()),
        ..record.clone()
    };
    let expanded = Expanded::new(record, &used).map_err(OpenError::Secret)?;
    let folder = folder.to_owned();
    let lattice = lattice_context(context);
    let opened =
        tokio::task::spawn_blocking(move || Provider::open_beside(expanded.record(), &folder, &lattice))
            .await;
    let mut provider = opened
        .map_err(|error| OpenError::Backend(error_chain(&error)))?
        .map_err(|error| OpenError::Backend(redacted(error_chain(&error), &used)))?;
    provider.secrets = used;
    Ok(provider)
}

pub(crate) fn lattice_context(context: &Context) -> LatticeContext {
    LatticeContext {
        actors: Some(context.backend_actors.clone()),
        ..context
            .mesh
            .clone()
            .map(|mesh| mesh.context())
            .unwrap_or_default()
    }
}

/// The values of the secrets to which the configuration of `record` refers.
pub(crate) async fn secrets_of(
    context: &Context,
    record: &ProviderRecord,
    desired: &Desired,
) -> Result<SecretValues, String> {
    let alone = Desired {
        providers: [(record.name.clone(), Arc::new(record.clone()))].into(),
        secrets: desired.secrets.clone(),
        ..Desired::default()
    };
    let mut secrets = OpenSecrets::new(context.clients.vault.clone());
    secrets.follow(&alone, &[]).await;
    secrets.of_provider(record)
}

fn is_being_copied(desired: &Desired, name: &ProviderName) -> bool {
    desired
        .migrations
        .get(name)
        .is_some_and(|moving| moving.step < Step::Switched)
}

pub(super) fn record(name: ProviderName, backend: &str, config: BTreeMap<String, String>) -> ProviderRecord {
    ProviderRecord {
        v: VERSION,
        name,
        revision: 0,
        capability: Capability::Sql,
        backend: backend.to_owned(),
        config,
        allow_from: Vec::new(),
        command: None,
        host: None,
        has_files: false,
        database: None,
        region: None,
        backup: None,
        exports: Default::default(),
    }
}

/// `may_be_shared` says whether other apps can use the database too.
async fn migrate(backend: &Backend, request: &MigrateSchema, may_be_shared: bool) -> MigratedSchema {
    let mut done = MigratedSchema::default();
    done.error = match backend {
        Backend::Sql(database) => run_files(&**database, request, &mut done)
            .await
            .err()
            .map(|error| {
                error_chain(&if may_be_shared {
                    allow_for_other_apps(error, request)
                } else {
                    error
                })
            }),
        _ => Some("the provider is not an SQL database".to_owned()),
    };
    done
}

/// Replaces an error that another app's history may have caused, on a server that several apps can share.
fn allow_for_other_apps(error: MigrationError, request: &MigrateSchema) -> MigrationError {
    match error {
        MigrationError::Changed(name) if request.is_new => MigrationError::OtherHistory(name),
        MigrationError::Read(SqlError::Denied { .. }) => MigrationError::ForeignHistory,
        error => error,
    }
}

async fn run_files(
    database: &dyn Sql,
    request: &MigrateSchema,
    done: &mut MigratedSchema,
) -> Result<(), MigrationError> {
    let migrations: Vec<_> = request.files.iter().map(migration).collect();
    let deadline = Instant::now() + TIME_MAX;

    let history = History::read_with_tables(database).await?;
    if request.is_new {
        done.was_empty = !has_tables(database).await? && !has_jobs(database, request).await?;
    }
    let plan = history.plan(&migrations, request.skipped == Some(SkippedFiles::Run))?;

    match request.skipped {
        _ if !history.lacks_origin() || plan.pending.is_empty() => {}
        None => return Err(MigrationError::NoHistory),
        Some(SkippedFiles::Run) => {}
        Some(SkippedFiles::Record) => {
            if !request.dry_run {
                history.begin_with(database, &plan.pending, deadline).await?;
            }
            done.recorded = plan.pending.iter().map(|file| file.name.clone()).collect();
            return Ok(());
        }
    }

    if request.skipped == Some(SkippedFiles::Record) {
        for migration in plan.held.iter().chain(&plan.misread) {
            if !request.dry_run {
                migration.record(database, deadline).await?;
            }
            done.recorded.push(migration.name.clone());
        }
    } else if !plan.held.is_empty() {
        return Err(MigrationError::Skipped(names(&plan.held)));
    } else if !plan.misread.is_empty() && request.skipped.is_none() {
        return Err(MigrationError::Misread(names(&plan.misread)));
    }

    // Earlier versions of Weft ran Postgrator's undo files as ordinary migrations.
    let undone = history
        .names()
        .filter(|name| name.contains(".undo.") && migrations.iter().all(|file| file.name != *name));
    done.warnings.extend(undone.min().map(|name| {
        format!(
            "an earlier version of Weft ran {name}, which undoes a migration: check the schema and repair it in a new \
             migration file; to clear this warning, delete the row for {name} from weft_migrations with `weft sql`"
        )
    }));

    for migration in plan.pending {
        if request.dry_run || migration.run(database, deadline).await? {
            done.ran.push(migration.name.clone());
        }
    }

    Ok(())
}

/// Whether the database contains jobs of the app that `request` is about.
async fn has_jobs(database: &dyn Sql, request: &MigrateSchema) -> Result<bool, SqlError> {
    match (database.tables(), request.provider.parse::<ProviderName>()) {
        (Some(tables), Ok(provider)) => JobsTable::has_jobs(tables, provider.app_name().as_str()).await,
        _ => Ok(false),
    }
}

fn names(files: &[&Migration]) -> String {
    Vec::from_iter(files.iter().map(|file| file.name.as_str())).join(", ")
}

/// Converts `file` to a migration. The digest ignores line endings, which git or an editor may change.
pub fn migration(file: &SchemaFile) -> Migration {
    let sql = file.sql.trim_start_matches('\u{feff}').to_owned();
    let with_line_feeds = sql.replace("\r\n", "\n").replace('\r', "\n");
    Migration {
        name: file.name.clone(),
        digest: Digest::of(with_line_feeds.trim().as_bytes()).to_string(),
        earlier_digest: file.earlier_digest.clone(),
        was_skipped: file.was_skipped,
        problem: file.problem.clone(),
        sql,
    }
}

/// Another deployed app that migrates the database of `record`. A copy of that database has the same history, and does not count.
async fn other_owner(
    context: &Context,
    record: &ProviderRecord,
    desired: &Desired,
    history: &History,
) -> Option<AppName> {
    let own = Settings {
        record,
        secrets: desired,
    };
    let deployed = desired.providers.get(&record.name);
    let is_used_already = match deployed {
        Some(record) => {
            own.has_place_of(
                context,
                Settings {
                    record,
                    secrets: desired,
                },
            )
            .await
        }
        None => false,
    };
    // A history without a name belongs to the apps that were there first.
    let may_own = |app: &AppName| match history.owner() {
        Some(owner) => owner == app.as_str(),
        None => !is_used_already && history.names().next().is_some(),
    };

    for other in desired
        .providers
        .values()
        .filter(|other| other.backend == record.backend)
    {
        let app = other.name.app_name();
        if app == record.name.app_name() || !may_own(&app) {
            continue;
        }

        let other = Settings {
            record: other,
            secrets: desired,
        };
        if own.has_place_of(context, other).await
            || history.owner().is_some() && other.reaches(context, own).await != Some(false)
        {
            return Some(app);
        }
    }
    None
}
