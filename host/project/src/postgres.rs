//! Gives tests empty Postgres databases, on a server that the user names or on a temporary one.

mod local;

use std::time::{Duration, Instant};

use url::Url;
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{Sql as _, SqlError};
use weft_postgres::{OpenError, PostgresOptions, PostgresSql};

use self::local::LocalServer;

/// The variable with the URL of the server for tests.
pub const SERVER_VARIABLE: &str = "WEFT_TEST_POSTGRES";
/// Dropping a database waits for a checkpoint.
const STATEMENT_WAIT: Duration = Duration::from_secs(60);

/// Why tests get no database.
#[derive(Debug, thiserror::Error)]
pub enum PostgresError {
    #[error("the address must have the form postgres://USER:PASSWORD@HOST:PORT/DATABASE")]
    Url,
    #[error("Postgres is not installed on this machine")]
    Missing,
    #[error("this machine's Postgres did not start: {0}")]
    Start(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Sql(#[from] SqlError),
}

/// A server for tests. A temporary server is stopped and deleted when this is dropped.
pub struct TestServer {
    url: Url,
    created: Vec<String>,
    local: Option<LocalServer>,
}

impl TestServer {
    /// Uses the server at `url`, whose user must be allowed to create databases.
    ///
    /// # Errors
    /// [`PostgresError::Url`].
    pub fn at(url: &str) -> Result<Self, PostgresError> {
        // A parameter `dbname` would lead the tests to an existing database.
        let is_plain = |url: &Url| url.has_authority() && url.query_pairs().all(|(key, _)| key != "dbname");
        Ok(Self {
            url: Url::parse(url).ok().filter(is_plain).ok_or(PostgresError::Url)?,
            created: Vec::new(),
            local: None,
        })
    }

    /// Starts this machine's `postgres` in a temporary folder.
    ///
    /// # Errors
    /// If Postgres is missing or does not start.
    pub fn start() -> Result<Self, PostgresError> {
        let local = LocalServer::start()?;
        let server = Self::at(&local.url)?;
        Ok(Self {
            local: Some(local),
            ..server
        })
    }

    /// Creates an empty database with a fresh name, and returns its URL.
    ///
    /// # Errors
    /// If the server cannot be reached, or rejects the statement.
    pub fn create_database(&mut self) -> Result<String, PostgresError> {
        let name = format!("weft_test_{:016x}", rand::random::<u64>());
        self.run(format!("CREATE DATABASE {name}"))?;

        let mut url = self.url.clone();
        url.set_path(&name);
        self.created.push(name);
        Ok(url.into())
    }

    /// Drops the databases that were created. Returns the name and the error of each database that remains.
    pub fn close(self) -> Vec<(String, PostgresError)> {
        if self.local.is_some() {
            return Vec::new();
        }

        let failure_of = |name: &String| {
            let error = self.run(format!("DROP DATABASE {name} WITH (FORCE)")).err()?;
            Some((name.clone(), error))
        };
        self.created.iter().filter_map(failure_of).collect()
    }

    fn run(&self, statement: String) -> Result<(), PostgresError> {
        let script = Script {
            before: String::new(),
            body: statement,
            after: String::new(),
            is_atomic: false,
        };

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(async {
            let server = PostgresSql::open(&PostgresOptions::new(self.url.as_str()))?;
            let ran = server.run_script(script, Instant::now() + STATEMENT_WAIT).await;
            server.close().await;
            Ok(ran?)
        })
    }
}
