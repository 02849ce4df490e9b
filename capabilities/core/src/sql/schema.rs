//! Schema migrations: files of SQL that run once in a database.
//!
//! Owns the table `weft_migrations`. A file's row is inserted before the file runs and completed after it, in the same
//! transaction. If two hosts try at once, one of them therefore violates the primary key before it has run anything. A
//! file that commits a part of itself and then fails is known to be incomplete.
//!
//! Versions up to 0.2 skipped some files that this version reads, and ran the undo part of others. A database that such a
//! version migrated is recognized by the space in `applied_at`, where this version writes a `T`. The files that the older
//! version skipped are held back in that database until an operator decides, because they may have been run by hand.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use super::jobs::is_table_of_jobs;
use super::{Sql, SqlError, SqlValue};

/// The table that records which files have run.
pub const HISTORY_TABLE: &str = "weft_migrations";

/// The placeholder that is stored as the digest of a file that has started but not finished.
const INCOMPLETE: &str = "incomplete";

/// The name of the row that has an app's name instead of a digest. No file has such a name.
const OWNER: &str = "/app";
/// The remedy if two apps migrate one schema of Postgres.
pub const OWN_SCHEMA: &str = "give this app a schema of its own: run `CREATE SCHEMA NAME AUTHORIZATION USER`, and add \
    `options=-csearch_path%3DNAME` to the parameters of its `url`";

const CREATE_HISTORY: &str = "CREATE TABLE IF NOT EXISTS weft_migrations \
    (name TEXT PRIMARY KEY, digest TEXT NOT NULL, applied_at TEXT NOT NULL);";

/// The lines by which sqlx, goose, dbmate, sql-migrate and tern mark a file that can't run in a transaction.
const NO_TRANSACTION: [&str; 5] = [
    "-- +migrate Up notransaction",
    "---- tern: disable-tx ----",
    "-- no-transaction",
    "-- +goose NO TRANSACTION",
    "-- migrate:up transaction:false",
];

/// A migration file, together with the statements that record it in the history table.
#[derive(Debug, Clone)]
pub struct Script {
    /// Runs first.
    pub before: String,
    /// The file. Errors name its lines.
    pub body: String,
    /// Runs last, without the settings that the file made.
    pub after: String,
    /// Whether `before`, `body` and `after` must run in one transaction.
    pub is_atomic: bool,
}

/// A file of SQL.
#[derive(Debug, Clone, Default)]
pub struct Migration {
    /// The name of the file.
    pub name: String,
    /// The digest of `sql`.
    pub digest: String,
    /// Its statements.
    pub sql: String,
    /// The digest that versions up to 0.2 recorded for the same file, if they read it differently.
    pub earlier_digest: Option<String>,
    /// Whether versions up to 0.2 skipped the file.
    pub was_skipped: bool,
    /// Why the file must not run, with its line and a remedy.
    pub problem: Option<String>,
}

/// Why migrations did not run.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// The database does not answer.
    #[error("failed to read which migrations have run")]
    Read(#[from] SqlError),
    /// A file differs from what ran under its name.
    #[error(
        "{0} was changed after it ran: restore the original file, and put the change into a new file; during \
         development, `weft dev --fresh` deletes all local data and runs every file again"
    )]
    Changed(String),
    /// A database that the provider has not used before has run another file under the same name.
    #[error(
        "the database has already run another file with the name {0}. If another app keeps its tables there, {OWN_SCHEMA}. \
         Otherwise, deploy the file as it was when it ran"
    )]
    OtherHistory(String),
    /// The provider's user may not read the history.
    #[error(
        "the table weft_migrations belongs to another user of the database. If another app keeps its tables there, \
         {OWN_SCHEMA}. Otherwise, make the provider's user the owner of that table"
    )]
    ForeignHistory,
    /// The tables were not made by Weft's migrations, so it is unknown which files have run.
    #[error(
        "the database has tables but no history of Weft's migrations, so another tool may have run these files already. If it has \
         run all of them, run `weft deploy --skipped-migrations record` once, on a host that was started without this manifest if \
         necessary. If they are all new, or are safe to repeat, use `--skipped-migrations run` instead. If only some are new, record the others first, and add the new files afterwards"
    )]
    NoHistory,
    /// The database was set up by a version of Weft that skipped these files.
    #[error(
        "{0} did not run, because an earlier version of Weft skipped these files: `weft deploy --skipped-migrations run` runs them, \
         and `--skipped-migrations record` records them as done if their changes were made in another way"
    )]
    Skipped(String),
    /// An earlier version of Weft did not recognize the undo section of these files.
    #[error(
        "an earlier version of Weft read {0} differently, and may have run the undo (down) section too: check the schema, repair \
         it in a new migration file, and deploy once with `--skipped-migrations record`"
    )]
    Misread(String),
    /// A file has run under another name.
    #[error("the migration {0} has already run as {1}: rename the file back to that name")]
    Renamed(String, String),
    /// A file failed outside of its transaction.
    #[error(
        "{0} is running, or has run in part: if the migration is no longer running, undo its changes, and delete its \
         row in weft_migrations with `weft sql`"
    )]
    Incomplete(String),
    /// A file's name contains characters that are unsafe in an SQL string literal.
    #[error("{0:?} has a quote, a backslash or a control character in its name: rename it")]
    Name(String),
    /// A file was not understood.
    #[error("{0}")]
    Unreadable(String),
    /// A file failed.
    #[error("{0} failed")]
    Failed(String, #[source] SqlError),
}

/// The files that have run in a database.
#[derive(Debug, Default)]
pub struct History {
    /// The digest of each file, by its name.
    digests: HashMap<String, String>,
    /// Whether a version up to 0.2 may have deployed this database.
    is_of_earlier_version: bool,
    has_table: bool,
    /// The app whose files these are, if that was recorded.
    owner: Option<String>,
    /// Whether the database has tables although no file has run. Only [`Self::read_with_tables`] finds that out.
    lacks_origin: bool,
}

/// The decision for each migration file of a deploy.
#[derive(Debug, Default)]
pub struct Plan<'m> {
    /// Files that have to run, in their order.
    pub pending: Vec<&'m Migration>,
    /// Files that an earlier version skipped, and that run only if an operator confirms it.
    pub held: Vec<&'m Migration>,
    /// Files that an earlier version read differently when it ran them.
    pub misread: Vec<&'m Migration>,
}

/// Returns whether a database has any table or view of the app. Weft's own tables and those of extensions do not count.
///
/// # Errors
/// If the database does not answer.
pub async fn has_tables(database: &dyn Sql) -> Result<bool, SqlError> {
    const OF_SQLITE: &str = "SELECT tbl_name FROM sqlite_schema WHERE substr(tbl_name, 1, 7) <> 'sqlite_'";
    const OF_POSTGRES: &str = "SELECT CAST(tablename AS TEXT) FROM pg_catalog.pg_tables WHERE schemaname = current_schema() \
        AND tablename NOT IN (SELECT c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_depend d ON d.objid = c.oid \
        AND d.classid = CAST('pg_catalog.pg_class' AS regclass) AND d.deptype = 'e')";
    let tables = match database.query(OF_SQLITE, Vec::new(), None).await {
        Err(SqlError::Syntax { .. }) => database.query(OF_POSTGRES, Vec::new(), None).await,
        read => read,
    };
    let is_own = |name: &SqlValue| matches!(name, SqlValue::Text(name) if name == HISTORY_TABLE || is_table_of_jobs(name));
    Ok(!tables?.rows.iter().flatten().all(is_own))
}

/// Returns whether a database may have rows of the app, including its jobs. On Postgres, that is judged by the size of the tables in
/// all schemas, because a policy can hide rows from a query.
///
/// # Errors
/// If the database does not answer, or is neither SQLite nor Postgres.
pub async fn may_have_rows(database: &dyn Sql) -> Result<bool, SqlError> {
    const OF_SQLITE: &str =
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND substr(name, 1, 7) <> 'sqlite_'";
    const OF_POSTGRES: &str = "SELECT CAST(c.relname AS TEXT) FROM pg_catalog.pg_class c \
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
        WHERE c.relkind = 'r' AND n.nspname !~ '^(pg_|information_schema$)' AND pg_catalog.has_table_privilege(c.oid, 'SELECT') \
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend WHERE objid = c.oid AND deptype = 'e') AND pg_catalog.pg_relation_size(c.oid) > 0";

    let names = |rows: super::Rows| {
        rows.rows.into_iter().flatten().filter_map(|name| match name {
            SqlValue::Text(name) if name != HISTORY_TABLE => Some(name),
            _ => None,
        })
    };
    let tables = match database.query(OF_SQLITE, Vec::new(), None).await {
        Err(SqlError::Syntax { .. }) => {
            return Ok(names(database.query(OF_POSTGRES, Vec::new(), None).await?)
                .next()
                .is_some());
        }
        read => read?,
    };

    for table in names(tables) {
        let first = format!("SELECT 1 FROM \"{}\" LIMIT 1", table.replace('"', "\"\""));
        if !database.query(&first, Vec::new(), None).await?.rows.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The statement that adds a row to the history.
fn insertion(name: &str, digest: &str) -> String {
    format!(
        "INSERT INTO weft_migrations VALUES ('{name}', '{digest}', replace(CAST(CURRENT_TIMESTAMP AS TEXT), ' ', 'T'))"
    )
}

/// A script that runs `before`, and adds `rows` to the history.
fn bookkeeping<'a>(before: String, rows: impl IntoIterator<Item = (&'a str, &'a str)>) -> Script {
    Script {
        before,
        body: rows
            .into_iter()
            .map(|(name, digest)| insertion(name, digest) + ";\n")
            .collect(),
        after: "SELECT 1".to_owned(),
        is_atomic: true,
    }
}

impl History {
    /// Reads the history of a database.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn read(database: &dyn Sql) -> Result<Self, SqlError> {
        let read = database.query(
            "SELECT name, digest, applied_at FROM weft_migrations",
            Vec::new(),
            None,
        );
        let rows = match read.await {
            // The table does not exist yet.
            Err(SqlError::Syntax { .. }) => return Ok(Self::default()),
            read => read?.rows,
        };

        let mut history = Self {
            has_table: true,
            ..Self::default()
        };
        for row in rows {
            if let Ok([SqlValue::Text(name), SqlValue::Text(digest), at]) = <[SqlValue; 3]>::try_from(row) {
                if name == OWNER {
                    history.owner = Some(digest);
                    continue;
                }
                history.is_of_earlier_version |= !matches!(at, SqlValue::Text(at) if at.contains('T'));
                history.digests.insert(name, digest);
            }
        }
        Ok(history)
    }

    /// Like [`Self::read`], but also finds out whether the database has tables that its history does not explain.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn read_with_tables(database: &dyn Sql) -> Result<Self, SqlError> {
        let mut history = Self::read(database).await?;
        if history.digests.is_empty() {
            history.lacks_origin = has_tables(database).await?;
        }
        Ok(history)
    }

    /// Whether the database has tables, although no file has run in it. An operator must then say whether the files are new.
    pub fn lacks_origin(&self) -> bool {
        self.lacks_origin
    }

    /// The app whose files have run, if the history names it.
    pub fn owner(&self) -> Option<&str> {
        self.owner.as_deref()
    }

    /// Names `app` as the owner of a history that exists.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn claim(database: &dyn Sql, app: &str, deadline: Instant) -> Result<(), SqlError> {
        let history = Self::read(database).await?;
        if !history.has_table || history.owner() == Some(app) {
            return Ok(());
        }

        let forget = format!("DELETE FROM weft_migrations WHERE name = '{OWNER}'");
        database
            .run_script(bookkeeping(forget, [(OWNER, app)]), deadline)
            .await
    }

    /// Begins the history of a database with all `files`, without running them. A part of them would let the rest run later, so
    /// this is one transaction.
    ///
    /// # Errors
    /// [`MigrationError`].
    pub async fn begin_with(
        &self,
        database: &dyn Sql,
        files: &[&Migration],
        deadline: Instant,
    ) -> Result<(), MigrationError> {
        files.iter().try_for_each(|file| file.check_name())?;

        let create = if self.has_table {
            "SELECT 1"
        } else {
            CREATE_HISTORY
        };
        let rows = files
            .iter()
            .map(|file| (file.name.as_str(), file.digest.as_str()));
        let recorded = database
            .run_script(bookkeeping(create.to_owned(), rows), deadline)
            .await;
        recorded.map_err(|error| MigrationError::Failed("recording the files".to_owned(), error))
    }

    /// The names of the files that have run.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.digests.keys().map(String::as_str)
    }

    /// Whether a file of this name has run.
    pub fn contains(&self, name: &str) -> bool {
        self.digests.contains_key(name)
    }

    /// Decides which files of `all` have to run. A file that has run but is missing from `all` is ignored, because that
    /// is normal after a rollback. If `is_confirmed`, no file is held back.
    ///
    /// # Errors
    /// [`MigrationError`] if any of the files must not run.
    pub fn plan<'m>(&self, all: &'m [Migration], is_confirmed: bool) -> Result<Plan<'m>, MigrationError> {
        let names: HashSet<_> = all.iter().map(|migration| &migration.name).collect();
        let gone = self.digests.iter().filter(|(name, _)| !names.contains(name));
        let gone: HashMap<_, _> = gone.map(|(name, digest)| (digest, name)).collect();
        let was_confirmed = all
            .iter()
            .any(|file| file.was_skipped && self.contains(&file.name));
        let holds = self.is_of_earlier_version && !is_confirmed && !was_confirmed;
        let mut plan = Plan::default();
        for file in all {
            let name = || file.name.clone();
            let mut digests = std::iter::once(&file.digest).chain(&file.earlier_digest);
            match self.digests.get(&file.name) {
                None if holds && file.was_skipped => plan.held.push(file),
                None => match (&file.problem, digests.find_map(|digest| gone.get(digest))) {
                    (Some(problem), _) => return Err(MigrationError::Unreadable(problem.clone())),
                    (None, Some(before)) => return Err(MigrationError::Renamed(name(), (*before).clone())),
                    (None, None) => plan.pending.push(file),
                },
                Some(digest) if digest == INCOMPLETE => return Err(MigrationError::Incomplete(name())),
                Some(digest) if *digest == file.digest => {}
                Some(digest) if Some(digest) == file.earlier_digest.as_ref() => plan.misread.push(file),
                Some(_) => return Err(MigrationError::Changed(name())),
            }
        }
        Ok(plan)
    }
}

impl Migration {
    /// Whether the file runs in a transaction.
    pub fn is_atomic(&self) -> bool {
        !self.sql.lines().any(|line| NO_TRANSACTION.contains(&line.trim()))
    }

    /// Checks that the name and the digest can stand in a string literal.
    fn check_name(&self) -> Result<(), MigrationError> {
        let mut letters = self.name.chars().chain(self.digest.chars());
        if letters.any(|c| c.is_control() || "'\\".contains(c)) {
            return Err(MigrationError::Name(self.name.clone()));
        }
        Ok(())
    }

    /// Records that the file has run, without running it.
    ///
    /// # Errors
    /// [`MigrationError`].
    pub async fn record(&self, database: &dyn Sql, deadline: Instant) -> Result<(), MigrationError> {
        let params = [&self.digest, &self.name].map(|text| SqlValue::Text(text.clone()));
        let update = "UPDATE weft_migrations SET digest = $1 WHERE name = $2";
        if History::read(database).await?.contains(&self.name) {
            let updated = database.execute(update, params.into(), Some(deadline)).await;
            return updated
                .map(drop)
                .map_err(|error| MigrationError::Failed(self.name.clone(), error));
        }
        let empty = Self {
            sql: String::new(),
            ..self.clone()
        };
        empty.run(database, deadline).await.map(drop)
    }

    /// Runs the file and records it in the history. Returns `false` if another host has done so in the meantime.
    ///
    /// # Errors
    /// [`MigrationError`].
    pub async fn run(&self, database: &dyn Sql, deadline: Instant) -> Result<bool, MigrationError> {
        let Self {
            name, digest, sql, ..
        } = self;
        self.check_name()?;

        // Postgres would create a second table if a file has added a schema to the start of the search path.
        let has_table = History::read(database).await?.has_table;
        let create = if has_table { "" } else { CREATE_HISTORY };
        let script = Script {
            before: format!("{create} {}", insertion(name, INCOMPLETE)),
            body: sql.clone(),
            after: format!("UPDATE weft_migrations SET digest = '{digest}' WHERE name = '{name}'"),
            is_atomic: self.is_atomic(),
        };
        let ran = database.run_script(script, deadline).await;
        let history = History::read(database).await;
        let is_recorded = history.map(|history| history.digests.get(name) == Some(digest));
        let failed = |error| Err(MigrationError::Failed(name.clone(), error));
        match (ran, is_recorded) {
            (Ok(()), Ok(false)) => failed(SqlError::RolledBack {
                reason: "the migration file contains a ROLLBACK",
            }),
            (Ok(()), _) => Ok(true),
            (Err(_), Ok(true)) => Ok(false),
            (Err(error), _) => failed(error),
        }
    }
}
