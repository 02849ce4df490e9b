//! Decides on which database `weft test` tests a provider that uses Postgres.

use std::collections::HashMap;
use std::path::Path;

use weft_capabilities::error_chain;
use weft_compose::manifest::Provider;
use weft_project::app::generate::embedded_provider;
use weft_project::app::schema_files;
use weft_project::postgres::{PostgresError, SERVER_VARIABLE, TestServer};
use weft_project::substitute::{Misread, misread};

use super::Project;
use super::host::read_env;
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

/// The options that describe how an app uses its database, and not where that database is.
const KEPT_OPTIONS: [&str; 2] = ["connections", "isolation"];

/// The databases of one run. Dropping this drops them.
pub(super) struct Databases<'p> {
    project: &'p Project,
    server: Option<TestServer>,
    /// The URL that replaces each URL of the manifest. Providers that share a database also share it in tests.
    urls: HashMap<Option<String>, String>,
}

impl<'p> Databases<'p> {
    pub(super) fn new(project: &'p Project) -> Self {
        Self {
            project,
            server: None,
            urls: HashMap::new(),
        }
    }

    /// Points `provider` at an empty Postgres database. Returns `false` if the provider must use SQLite instead.
    pub(super) fn replace(&mut self, provider: &mut Provider) -> Result<bool, Failure> {
        let migrations = provider
            .migrations
            .as_ref()
            .map(|folder| self.project.path(&folder.value));
        if migrations.as_deref().is_some_and(schema_files::has_sqlite_folder) {
            return Ok(false);
        }

        let name = provider.name.value.name();
        let failed = |error: PostgresError| {
            let text = format!(
                "failed to create a database for the tests of {name}: {}; {SERVER_VARIABLE} must name a server and a user \
                 who may create databases",
                error_chain(&error)
            );
            Failure::text(Exit::Environment, text)
        };
        let server = match (self.server.take(), named_server(self.project)?) {
            (Some(server), _) => server,
            (None, Some(url)) => TestServer::at(&url).map_err(failed)?,
            (None, None) => match TestServer::start() {
                Ok(server) => server,
                Err(reason) => return allow_sqlite(migrations.as_deref(), &reason).map(|()| false),
            },
        };
        let server = self.server.insert(server);

        let original = provider.config.get("url").cloned();
        let url = match self.urls.get(&original) {
            Some(url) => url.clone(),
            None => server.create_database().map_err(failed)?,
        };
        self.urls.insert(original, url.clone());
        print_stderr(&format!(
            "weft: {name} uses an empty Postgres database; `--keep {name}` uses the real database"
        ));

        provider
            .config
            .retain(|key, _| KEPT_OPTIONS.contains(&key.as_str()));
        provider.config.insert("url".to_owned(), url);
        *provider = Provider {
            backend: provider.backend.clone(),
            config: std::mem::take(&mut provider.config),
            migrations: provider.migrations.take(),
            ..embedded_provider(provider.name.value.clone(), provider.capability)
        };
        Ok(true)
    }
}

impl Drop for Databases<'_> {
    fn drop(&mut self) {
        for (name, error) in self.server.take().into_iter().flat_map(TestServer::close) {
            print_stderr(&format!(
                "weft: warning: failed to drop the database {name} of the tests: {}",
                error_chain(&error)
            ));
        }
    }
}

fn named_server(project: &Project) -> Result<Option<String>, Failure> {
    let url = std::env::var(SERVER_VARIABLE)
        .ok()
        .or(read_env(project)?.remove(SERVER_VARIABLE));
    Ok(url.filter(|url| !url.is_empty()))
}

/// Says why there is no Postgres. Fails if SQLite would misread the migrations in `folder`.
fn allow_sqlite(folder: Option<&Path>, reason: &PostgresError) -> Result<(), Failure> {
    let advice = format!(
        "{reason}; to test on Postgres, install it, or set {SERVER_VARIABLE} to the URL of a server for tests"
    );

    if let Some(folder) = folder {
        for file in schema_files::read(folder, "postgres")? {
            if let Some(Misread { line, text }) = misread(&file.sql) {
                let text = format!(
                    "SQLite cannot replace Postgres in tests, because it would misread `{text}` in line {line} of {}\n{advice}",
                    file.name
                );
                return Err(Failure::text(Exit::Environment, text));
            }
        }
    }

    print_stderr(&format!("weft: warning: {advice}"));
    Ok(())
}
