//! Runs the schema migrations of a deploy, before any of its records is written.
//!
//! Owns where they run: on the home of a SQLite database, and otherwise on the leader. A database that is not deployed yet
//! is opened for this alone, so that no actor sees it without its tables. That each file runs once is up to the database
//! ([`weft_capabilities::sql::schema`]).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_api::{MigrateSchema, MigratedSchema, SchemaFile};
use weft_capabilities::error_chain;
use weft_capabilities::sql::schema::{Migration, pending};
use weft_compose::migration::Step;
use weft_compose::record::VERSION;
use weft_compose::{Capability, HostName, Manifest, ProviderName, ProviderRecord};
use weft_lattice::control::Transaction;
use weft_runtime::digest::Digest;
use weft_runtime::provider::{Backend, Provider, data_path};

use super::{DeployError, DeployOptions, Deployer};
use crate::desired::Desired;
use crate::events::with_event;
use crate::secret::Vault;
use crate::secret::opened::{Expanded, OpenSecrets, redacted};

/// How long the files of a database may take in one deploy: less than hosts and commands wait for each other.
const TIME_MAX: Duration = Duration::from_secs(150);
const SQLITE: &str = "sqlite";

/// What it takes to open a database.
#[derive(Clone)]
pub(crate) struct Databases {
    pub vault: Arc<Vault>,
    pub provider_folder: PathBuf,
}

impl Deployer {
    /// Runs the files that have not run yet, and returns a line of the summary for each.
    pub(super) async fn migrate_schemas(
        &self,
        manifest: &Manifest,
        homes: &BTreeMap<String, HostName>,
        options: &DeployOptions,
        by: &str,
    ) -> Result<Vec<String>, DeployError> {
        let mut summary = Vec::new();
        for (short, provider) in manifest
            .providers
            .iter()
            .filter(|(_, provider)| provider.migrations.is_some())
        {
            let name = &provider.name.value;
            let refused = |why: &str| DeployError::refused(format!("the migrations of {name}: {why}"));
            let files = options
                .migrations
                .get(short)
                .ok_or_else(|| refused("the request lacks their files: use `weft deploy`"))?;
            let desired = self.desired().await?;
            if desired
                .migrations
                .get(name)
                .is_some_and(|moving| moving.step < Step::Switched)
            {
                return Err(refused(
                    "its data is being copied: wait for the end, which `weft get providers` shows",
                ));
            }
            let record = record(name.clone(), &provider.backend.value, provider.config.clone());
            let MigratedSchema { ran, error } = match record.backend.as_str() {
                SQLITE => {
                    self.migrate_at_home(name, &desired, homes.get(short), files, options.dry_run)
                        .await
                }
                _ => self.migrate_apart(record, &desired, files, options.dry_run).await,
            }
            .map_err(|why| refused(&why))?;
            if !options.dry_run && (!ran.is_empty() || error.is_some()) {
                // Readers see events, and an error may have values of rows.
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
                None => summary.extend(ran.iter().map(|file| format!("+ migration {file} of {short}"))),
            }
        }
        Ok(summary)
    }

    async fn migrate_at_home(
        &self,
        name: &ProviderName,
        desired: &Desired,
        new_home: Option<&HostName>,
        files: &[SchemaFile],
        dry_run: bool,
    ) -> Result<MigratedSchema, String> {
        let deployed = desired.providers.get(name);
        let request = MigrateSchema {
            provider: name.to_string(),
            is_new: deployed.is_none_or(|record| record.backend != SQLITE),
            files: files.to_vec(),
            dry_run,
        };
        if let Some(mesh) = &self.mesh {
            let home = mesh.home_of(new_home.or(deployed.and_then(|record| record.host.as_ref())));
            let home = home.ok_or("the host with its data is not known yet: try again")?;
            if home != mesh.name {
                let answer = mesh.post(&home, "/v1/schema", &request).await;
                return answer.map_err(|why| format!("on {home}, which has its data: {why}"));
            }
        }
        self.migrate_here(&request).await
    }

    /// Runs migrations in a SQLite database of this host.
    ///
    /// # Errors
    /// Why the database is not available.
    pub(crate) async fn migrate_here(&self, request: &MigrateSchema) -> Result<MigratedSchema, String> {
        let name: ProviderName = request.provider.parse().map_err(|error| error_chain(&error))?;
        if request.is_new {
            return self
                .migrate_apart(
                    record(name, SQLITE, BTreeMap::new()),
                    &Desired::default(),
                    &request.files,
                    request.dry_run,
                )
                .await;
        }
        // A host that starts has not opened its providers yet.
        let (_, index) = self
            .control
            .range("", None, 1)
            .await
            .map_err(|error| error_chain(&error))?;
        self.conditions_at(index.of_store()).await;
        let gate = self
            .progress()
            .guards
            .get(&name)
            .and_then(|guard| guard.gate.clone());
        let backend = gate.ok_or("it is not open: see `weft get conditions`")?.backend();
        Ok(migrate(&backend, &request.files, request.dry_run).await)
    }

    /// Opens the database of `record` for the migrations alone.
    async fn migrate_apart(
        &self,
        record: ProviderRecord,
        desired: &Desired,
        files: &[SchemaFile],
        dry_run: bool,
    ) -> Result<MigratedSchema, String> {
        let Databases {
            vault,
            provider_folder,
        } = self.databases.clone();
        if dry_run && data_path(&record, &provider_folder).is_some_and(|path| !path.exists()) {
            let ran = files.iter().map(|file| file.name.clone()).collect();
            return Ok(MigratedSchema { ran, error: None });
        }
        let alone = Desired {
            providers: [(record.name.clone(), Arc::new(record.clone()))].into(),
            secrets: desired.secrets.clone(),
            ..Desired::default()
        };
        let mut secrets = OpenSecrets::new(vault);
        secrets.follow(&alone, &[]).await;
        let used = secrets.of_provider(&record)?;
        let expanded = Expanded::new(&record, &used)?;
        let opened =
            tokio::task::spawn_blocking(move || Provider::open(expanded.record(), &provider_folder)).await;
        let provider = opened
            .map_err(|error| error_chain(&error))?
            .map_err(|error| redacted(error_chain(&error), &used))?;
        let MigratedSchema { ran, error } = migrate(&provider.backend, files, dry_run).await;
        provider.close().await;
        Ok(MigratedSchema {
            ran,
            error: error.map(|error| redacted(error, &used)),
        })
    }
}

fn record(name: ProviderName, backend: &str, config: BTreeMap<String, String>) -> ProviderRecord {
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
    }
}

async fn migrate(backend: &Backend, files: &[SchemaFile], dry_run: bool) -> MigratedSchema {
    let migrations: Vec<_> = files.iter().map(migration).collect();
    let (mut ran, deadline) = (Vec::new(), Instant::now() + TIME_MAX);
    let ended = async {
        let Backend::Sql(database) = backend else {
            return Err("it is no database".to_owned());
        };
        for migration in pending(&**database, &migrations)
            .await
            .map_err(|error| error_chain(&error))?
        {
            if dry_run
                || migration
                    .run(&**database, deadline)
                    .await
                    .map_err(|error| error_chain(&error))?
            {
                ran.push(migration.name.clone());
            }
        }
        Ok(())
    };
    let error = ended.await.err();
    MigratedSchema { ran, error }
}

/// A file is the same whatever line ends git or an editor gave it.
fn migration(file: &SchemaFile) -> Migration {
    let sql = file
        .sql
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    Migration {
        name: file.name.clone(),
        digest: Digest::of(sql.trim().as_bytes()).to_string(),
        sql,
    }
}
