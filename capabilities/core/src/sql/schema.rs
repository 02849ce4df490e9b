//! Schema migrations: files of SQL that run once in a database.
//!
//! Owns the table `weft_migrations`. A file's row is inserted before the file runs and completed after it, in the same
//! transaction. So of two hosts that try at once, one fails at the primary key before it has run anything, and a file that
//! commits a part of itself and then fails is known to be incomplete.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use super::{Sql, SqlError, SqlValue};

/// The digest of a file that has begun.
const INCOMPLETE: &str = "incomplete";

/// The lines by which sqlx, goose and dbmate mark a file that can't run in a transaction.
const NO_TRANSACTION: [&str; 3] = [
    "-- no-transaction",
    "-- +goose NO TRANSACTION",
    "-- migrate:up transaction:false",
];

/// A file, between statements that record it.
#[derive(Debug, Clone)]
pub struct Script {
    /// Runs first.
    pub before: String,
    /// The file. Errors name its lines.
    pub body: String,
    /// Runs last, without the settings that the file made.
    pub after: String,
    /// Whether the three must be one transaction.
    pub is_atomic: bool,
}

/// A file of SQL.
#[derive(Debug, Clone)]
pub struct Migration {
    /// The name of the file.
    pub name: String,
    /// The digest of `sql`.
    pub digest: String,
    /// Its statements.
    pub sql: String,
}

/// Why migrations did not run.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// The database does not answer.
    #[error("failed to read which migrations have run")]
    Read(#[from] SqlError),
    /// A file differs from what ran under its name.
    #[error(
        "{0} was changed after it ran: restore it, and put the change into a new file, or begin with an empty database, as `weft dev --fresh` does"
    )]
    Changed(String),
    /// A file has run under another name.
    #[error("{0} has run as {1}: give it that name again")]
    Renamed(String, String),
    /// A file failed outside of its transaction.
    #[error(
        "{0} is running, or has run in part: undo what it did, and delete its row in weft_migrations with `weft sql`"
    )]
    Incomplete(String),
    /// A name would not stay text in a statement.
    #[error("{0:?} has a quote, a backslash or a control character in its name: rename it")]
    Name(String),
    /// A file failed.
    #[error("{0} failed")]
    Failed(String, #[source] SqlError),
}

/// Those of `all` that have not run. Files that ran and are not among them are ignored, as after a rollback.
///
/// # Errors
/// [`MigrationError`], also if any of them must not run.
pub async fn pending<'m>(
    database: &dyn Sql,
    all: &'m [Migration],
) -> Result<Vec<&'m Migration>, MigrationError> {
    let rows = match database
        .query("SELECT name, digest FROM weft_migrations", Vec::new(), None)
        .await
    {
        // The table does not exist yet.
        Err(SqlError::Syntax { .. }) => Vec::new(),
        read => read?.rows,
    };
    let ran: HashMap<_, _> = rows
        .iter()
        .filter_map(|row| match &row[..] {
            [SqlValue::Text(name), SqlValue::Text(digest)] => Some((name, digest.as_str())),
            _ => None,
        })
        .collect();
    let names: HashSet<_> = all.iter().map(|migration| &migration.name).collect();
    let gone: HashMap<_, _> = ran
        .iter()
        .filter(|(name, _)| !names.contains(*name))
        .map(|(name, digest)| (*digest, *name))
        .collect();
    let mut pending = Vec::new();
    for migration in all {
        match ran.get(&migration.name) {
            None => match gone.get(migration.digest.as_str()) {
                Some(before) => {
                    return Err(MigrationError::Renamed(
                        migration.name.clone(),
                        before.to_string(),
                    ));
                }
                None => pending.push(migration),
            },
            Some(&INCOMPLETE) => return Err(MigrationError::Incomplete(migration.name.clone())),
            Some(digest) if *digest != migration.digest => {
                return Err(MigrationError::Changed(migration.name.clone()));
            }
            Some(_) => {}
        }
    }
    Ok(pending)
}

impl Migration {
    /// Runs it, and records that. `false` if somebody else has done so meanwhile.
    ///
    /// # Errors
    /// [`MigrationError`].
    pub async fn run(&self, database: &dyn Sql, deadline: Instant) -> Result<bool, MigrationError> {
        let Self { name, digest, sql } = self;
        if name
            .chars()
            .chain(digest.chars())
            .any(|c| c.is_control() || "'\\".contains(c))
        {
            return Err(MigrationError::Name(name.clone()));
        }
        let script = Script {
            before: format!(
                "CREATE TABLE IF NOT EXISTS weft_migrations (name TEXT PRIMARY KEY, digest TEXT NOT NULL, applied_at TEXT NOT NULL); \
                 INSERT INTO weft_migrations VALUES ('{name}', '{INCOMPLETE}', CAST(CURRENT_TIMESTAMP AS TEXT))"
            ),
            body: sql.clone(),
            after: format!("UPDATE weft_migrations SET digest = '{digest}' WHERE name = '{name}'"),
            is_atomic: !sql.lines().any(|line| NO_TRANSACTION.contains(&line.trim())),
        };
        let ran = database.run_script(script, deadline).await;
        let is_recorded = pending(database, std::slice::from_ref(self))
            .await
            .map(|pending| pending.is_empty());
        let failed = |error| Err(MigrationError::Failed(name.clone(), error));
        match (ran, is_recorded) {
            (Ok(()), Ok(false)) => failed(SqlError::RolledBack {
                reason: "the file has a ROLLBACK",
            }),
            (Ok(()), _) => Ok(true),
            (Err(_), Ok(true)) => Ok(false),
            (Err(error), _) => failed(error),
        }
    }
}
