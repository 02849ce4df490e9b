//! Copies tables from one database to another.
//!
//! The copy compares both databases by key and content. It writes only rows that differ, and deletes rows that exist
//! only in the new database. The host cannot tell which rows a statement changes, so all rows are compared again while
//! writes are paused. The earlier copy keeps that pause short. This module must not know why anything is copied.
//!
//! The table of jobs is not translated like the app's tables. It is prepared in the new database with all of its indexes,
//! and gets only the rows of the provider's app, because other apps may have jobs in the same tables.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;

use weft_capabilities::sql::jobs::{JobsTable, is_table_of_jobs};
use weft_capabilities::sql::schema::HISTORY_TABLE;
use weft_capabilities::sql::tables::{Dialect, SqlTables, Table, TablePlan, TablesError, plan};
use weft_capabilities::sql::{ConstraintKind, SqlError, SqlValue};
use weft_control_plane::copy::keys::Copied;

use super::values::check_lossless;

/// Rows that are compared at once.
const PAGE_LEN: usize = 250;

/// The parts of a database that a copy includes, besides the app's tables.
#[derive(Clone, Copy)]
pub(crate) struct Included<'a> {
    /// The app whose jobs are copied.
    pub app: &'a str,
    /// Whether the new database keeps its own history of schema migrations.
    pub keeps_history: bool,
}

/// Returns the app's tables to copy, with referenced tables first. With `keeps_history`, the table with the history of schema
/// migrations is omitted.
///
/// # Errors
/// [`TablesError::Refused`] names what can't be created in the new database.
pub(super) async fn planned(
    from: &dyn SqlTables,
    to: &dyn SqlTables,
    keeps_history: bool,
) -> Result<Vec<TablePlan>, TablesError> {
    let mut schema = from.schema().await?;
    schema
        .tables
        .retain(|table| !(is_table_of_jobs(&table.name) || keeps_history && table.name == HISTORY_TABLE));
    plan(&schema, &to.schema().await?).map_err(TablesError::Refused)
}

/// Returns a table that has rows, if any does.
///
/// # Errors
/// [`TablesError`]
pub(super) async fn first_with_rows(database: &dyn SqlTables) -> Result<Option<String>, TablesError> {
    for table in database.schema().await?.tables {
        if !database.is_empty(&table).await? {
            return Ok(Some(table.name));
        }
    }
    Ok(None)
}

/// Checks that the tables of `from` can be created in `to`, and returns a table that already has rows in `to`, if any.
///
/// # Errors
/// [`TablesError`]
pub(crate) async fn first_in_use(
    from: &dyn SqlTables,
    to: &dyn SqlTables,
    included: Included<'_>,
) -> Result<Option<String>, TablesError> {
    let planned = planned(from, to, included.keeps_history).await?;
    to.create(&planned, false).await?;
    for planned in planned.iter().filter(|planned| !planned.create) {
        if !to.is_empty(&planned.table).await? {
            return Ok(Some(planned.table.name.clone()));
        }
    }
    Ok(JobsTable::has_jobs(to, included.app)
        .await?
        .then(|| "of jobs".to_owned()))
}

/// Copies the tables of `from` to `to` while `from` is in use. Rows that temporarily violate a constraint, and tables
/// without a key, are left for [`copy_while_paused`].
///
/// # Errors
/// [`TablesError`]; what was copied stays.
pub(crate) async fn copy_while_used(
    from: &dyn SqlTables,
    to: &dyn SqlTables,
    included: Included<'_>,
    copied: &Copied,
) -> Result<(), TablesError> {
    Copy {
        included,
        from,
        to,
        copied,
        writes_paused: false,
    }
    .run()
    .await
}

/// Copies the tables of `from` to `to` while writes are paused. Both databases then contain the same rows.
///
/// # Errors
/// [`TablesError`]; what was copied stays.
pub(crate) async fn copy_while_paused(
    from: &dyn SqlTables,
    to: &dyn SqlTables,
    included: Included<'_>,
    copied: &Copied,
) -> Result<(), TablesError> {
    let copy = Copy {
        included,
        from,
        to,
        copied,
        writes_paused: true,
    };
    match copy.run().await {
        // A unique value has moved from one row to another.
        Err(error) if is_key_conflict(&error) => {
            let planned = planned(from, to, included.keeps_history).await?;
            for planned in planned.iter().rev() {
                to.clear(&planned.table).await?;
            }
            copy.run().await.map_err(|error| {
                if is_key_conflict(&error) {
                    TablesError::Refused(format!("the new database rejected some rows: {error}"))
                } else {
                    error
                }
            })
        }
        done => done,
    }
}

fn is_key_conflict(error: &TablesError) -> bool {
    use ConstraintKind as C;
    matches!(
        error,
        TablesError::Sql(SqlError::Constraint {
            kind: C::Unique | C::ForeignKey,
            ..
        })
    )
}

struct Copy<'c> {
    from: &'c dyn SqlTables,
    to: &'c dyn SqlTables,
    copied: &'c Copied,
    /// Whether writes to the old database are paused.
    writes_paused: bool,
    included: Included<'c>,
}

/// A table as each of the two databases names it.
#[derive(Clone, Copy)]
struct Pair<'t> {
    from: &'t Table,
    to: &'t Table,
    /// If set, only the rows with this value in their second column are copied and deleted.
    only: Option<&'t SqlValue>,
}

impl<'t> Pair<'t> {
    fn whole(table: &'t Table) -> Self {
        Self {
            from: table,
            to: table,
            only: None,
        }
    }

    fn includes(self, row: &[SqlValue]) -> bool {
        self.only.is_none_or(|only| row.get(1) == Some(only))
    }
}

impl Copy<'_> {
    async fn run(&self) -> Result<(), TablesError> {
        // An interrupted copy may still be writing.
        self.to.fence().await?;
        let planned = planned(self.from, self.to, self.included.keeps_history).await?;
        self.to.create(&planned, true).await?;
        let tables: Vec<_> = planned.into_iter().map(|planned| planned.table).collect();
        // Tables that refer to others come first.
        for table in tables.iter().rev() {
            match table.key.as_slice() {
                [] if self.writes_paused => self.to.clear(table).await?,
                [] => {}
                _ => self.delete_stale(Pair::whole(table)).await?,
            }
        }
        let schema = self.to.schema().await?;
        for table in &tables {
            if self.writes_paused || !table.key.is_empty() {
                let there = schema.tables.iter().find(|there| there.name == table.name);
                self.copy_rows(
                    Pair::whole(table),
                    there.filter(|_| schema.dialect == Dialect::Postgres),
                )
                .await?;
            }
            if self.writes_paused
                && let Some(last) = self.from.last_number(table).await?
            {
                self.to.set_last_number(table, last).await?;
            }
        }
        self.copy_jobs().await
    }

    /// Copies the app's jobs, if either database has a table for them.
    async fn copy_jobs(&self) -> Result<(), TablesError> {
        let (app, from, to) = (self.included.app, self.from, self.to);
        if JobsTable::find(from, from.dialect(), app).await?.is_none()
            && !JobsTable::has_jobs(to, app).await?
        {
            return Ok(());
        }
        let (from, to) = (
            table_of_jobs(from, app, "old").await?,
            table_of_jobs(to, app, "new").await?,
        );
        let app = SqlValue::Text(app.to_owned());
        let pair = Pair {
            from: &from,
            to: &to,
            only: Some(&app),
        };
        self.delete_stale(pair).await?;
        self.copy_rows(pair, None).await
    }

    /// Deletes rows that only the new database has.
    async fn delete_stale(&self, pair: Pair<'_>) -> Result<(), TablesError> {
        let table = pair.to;
        let mut cursor: Option<Vec<SqlValue>> = None;
        loop {
            let page = self.to.page(table, cursor.as_deref(), PAGE_LEN).await?;
            let rows = page.rows.iter().filter(|row| pair.includes(row));
            let keys: Vec<_> = rows.map(|row| table.key_of(row)).collect();
            let found = self.from.find(pair.from, &keys).await?;
            let found: HashSet<_> = found.iter().map(|row| name(&table.key_of(row))).collect();
            let mut stale = keys;
            stale.retain(|key| !found.contains(&name(key)));
            self.ignore_conflicts(self.to.delete(table, &stale).await)?;
            self.copied.changed.fetch_add(stale.len() as u64, Relaxed);
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// Writes rows that the new database lacks, or that differ there. `in_postgres` is the table there, if it is in Postgres.
    async fn copy_rows(&self, pair: Pair<'_>, in_postgres: Option<&Table>) -> Result<(), TablesError> {
        let table = pair.to;
        let mut cursor: Option<Vec<SqlValue>> = None;
        loop {
            let mut page = self.from.page(pair.from, cursor.as_deref(), PAGE_LEN).await?;
            page.rows.retain(|row| pair.includes(row));
            self.copied.keys.fetch_add(page.rows.len() as u64, Relaxed);
            if !table.key.is_empty() {
                let keys: Vec<_> = page.rows.iter().map(|row| table.key_of(row)).collect();
                let known = self.to.find(table, &keys).await?;
                let known: HashMap<_, _> = known
                    .into_iter()
                    .map(|row| (name(&table.key_of(&row)), row))
                    .collect();
                page.rows
                    .retain(|row| known.get(&name(&table.key_of(row))) != Some(row));
            }
            if let Some(there) = in_postgres {
                check_lossless(table, there, &page.rows)?;
            }
            self.ignore_conflicts(self.to.write(table, &page.rows).await)?;
            self.copied.changed.fetch_add(page.rows.len() as u64, Relaxed);
            let bytes: usize = page.rows.iter().flatten().map(SqlValue::len).sum();
            self.copied.bytes.fetch_add(bytes as u64, Relaxed);
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// Ignores conflicts while the old database is in use: the final copy resolves them.
    fn ignore_conflicts(&self, done: Result<(), TablesError>) -> Result<(), TablesError> {
        match done {
            Err(error) if !self.writes_paused && is_key_conflict(&error) => Ok(()),
            done => done,
        }
    }
}

/// Prepares the table of jobs in the old or the new database, and describes it.
async fn table_of_jobs(database: &dyn SqlTables, app: &str, which: &str) -> Result<Table, TablesError> {
    let refused =
        |why: String| TablesError::Refused(format!("the table of jobs in the {which} database {why}"));
    let table = JobsTable::prepare(database, database.dialect(), app).await;
    let table = table.map_err(|error| match error {
        SqlError::Denied { .. } | SqlError::Syntax { .. } => refused(format!(
            "can't be prepared: {error}; let the database's user create tables"
        )),
        _ => error.into(),
    })?;
    table.description().ok_or_else(|| {
        refused(format!(
            "is hidden by another table of the same name: put the schema of {} first in the user's search path",
            table.qualified()
        ))
    })
}

/// A key as text, to match the rows of both databases.
fn name(key: &[SqlValue]) -> String {
    format!("{key:?}")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weft_capabilities::Sql;
    use weft_postgres::{PostgresOptions, PostgresSql};
    use weft_servers::Postgres;
    use weft_sqlite::{SqliteOptions, SqliteSql};

    use super::*;

    const INCLUDED: Included<'_> = Included {
        app: "default/shop",
        keeps_history: false,
    };

    struct Both {
        old: Arc<dyn Sql>,
        new: Arc<dyn Sql>,
        copied: Copied,
        _folder: tempfile::TempDir,
        _server: Postgres,
    }

    impl Both {
        fn start() -> Self {
            let (folder, server) = (tempfile::tempdir().unwrap(), Postgres::start());
            let old = SqliteSql::open(&folder.path().join("old"), SqliteOptions::default()).unwrap();
            let new = PostgresSql::open(&PostgresOptions::new(server.url())).unwrap();
            Self {
                old: Arc::new(old),
                new: Arc::new(new),
                copied: Copied::default(),
                _folder: folder,
                _server: server,
            }
        }

        async fn run(&self, statement: &str) {
            let done = self.old.execute(statement, Vec::new(), None).await;
            done.unwrap_or_else(|error| panic!("{statement}: {error}"));
        }

        fn tables(&self) -> (&dyn SqlTables, &dyn SqlTables) {
            (self.old.tables().unwrap(), self.new.tables().unwrap())
        }

        async fn copy(&self, writes_paused: bool) -> Result<(), TablesError> {
            let (from, to) = self.tables();
            if writes_paused {
                copy_while_paused(from, to, INCLUDED, &self.copied).await
            } else {
                copy_while_used(from, to, INCLUDED, &self.copied).await
            }
        }

        fn changed(&self) -> u64 {
            self.copied.changed.load(Relaxed)
        }

        async fn are_the_same(&self) {
            let (from, to) = self.tables();
            for planned in planned(from, to, false).await.unwrap() {
                let mut of_both = Vec::new();
                for database in [from, to] {
                    let page = database.page(&planned.table, None, 10_000).await.unwrap();
                    let mut rows: Vec<_> = page.rows.iter().map(|row| name(row)).collect();
                    rows.sort();
                    of_both.push(rows);
                }
                assert_eq!(of_both[0], of_both[1], "{}", planned.table.name);
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn copied_database_equals_the_original_whatever_changed_meanwhile() {
        let both = Both::start();
        for statement in [
            "CREATE TABLE People (Id INTEGER PRIMARY KEY, mail TEXT UNIQUE, share REAL, paid NUMERIC(10, 2), is_in BOOLEAN, face BLOB)",
            "CREATE TABLE notes (person INTEGER NOT NULL REFERENCES people (id), at TEXT, text TEXT, PRIMARY KEY (person, at))",
            "CREATE TABLE visits (person BIGINT, note VARCHAR)",
            "INSERT INTO people WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 700)
             SELECT i, 'mail-' || i, i / 7.0, i / 4.0, i % 2, CAST(i AS BLOB) FROM n",
            "INSERT INTO notes SELECT id, 'é-' || id, 'it''s \"' || id FROM people",
            "INSERT INTO visits SELECT id % 5, NULL FROM people",
        ] {
            both.run(statement).await;
        }
        both.copy(false).await.unwrap();
        assert_eq!(both.changed(), 1_400, "what has no key is left for the end");
        for statement in [
            // Unique values move from one row to another, also to one with a lower key.
            "UPDATE people SET mail = NULL WHERE id = 10",
            "UPDATE people SET mail = 'mail-10' WHERE id = 600",
            "UPDATE people SET mail = 'mail-600' WHERE id = 10",
            "DELETE FROM notes WHERE person BETWEEN 100 AND 400",
            "DELETE FROM people WHERE id BETWEEN 100 AND 400",
            "INSERT INTO people (id, mail) VALUES (-5, 'mail-101')",
            "UPDATE notes SET text = NULL WHERE person = 7",
            "DELETE FROM visits WHERE person = 1",
        ] {
            both.run(statement).await;
        }
        both.copy(true).await.unwrap();
        both.are_the_same().await;
        // Another copy only writes the table without a key.
        let before = both.changed();
        both.copy(true).await.unwrap();
        assert_eq!(both.changed() - before, 560);
        let number = "INSERT INTO people (mail) VALUES ('new') RETURNING id";
        let rows = both.new.query(number, Vec::new(), None).await.unwrap();
        assert_eq!(rows.rows, [[SqlValue::Integer(701)]], "numbers go on");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn value_that_the_new_database_refuses_is_named_with_table_and_column() {
        let both = Both::start();
        for (column, value, named) in [
            ("a INTEGER", "'x'", "not an integer"),
            ("a TEXT", "CAST(x'ff' AS TEXT)", "not UTF-8"),
            ("a TEXT", "x'00'", "not text"),
            ("a TEXT", "'a' || char(0)", "NUL"),
            ("a BLOB", "'text'", "not a blob"),
            ("a BOOLEAN", "7", "neither true nor false"),
            ("a NUMERIC", "'x'", "not a number"),
            ("a TEXT PRIMARY KEY", "NULL", "no value"),
        ] {
            both.run(&format!("CREATE TABLE t ({column})")).await;
            both.run(&format!("INSERT INTO t VALUES ({value})")).await;
            let refused = both.copy(true).await.unwrap_err();
            let TablesError::Refused(why) = &refused else {
                panic!("{column}: {refused}");
            };
            assert!(
                why.contains("the column a of the table t") && why.contains(named),
                "{why}"
            );
            both.run("DROP TABLE t").await;
            both.new.execute("DROP TABLE t", Vec::new(), None).await.unwrap();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn existing_tables_that_fit_are_filled_and_rows_in_them_are_reported() {
        let both = Both::start();
        both.run("CREATE TABLE t (id INTEGER PRIMARY KEY, at DATETIME)")
            .await;
        both.run("INSERT INTO t VALUES (1, '2024-02-29 10:00:00')").await;
        let (from, to) = both.tables();
        let refused = first_in_use(from, to, INCLUDED).await.unwrap_err();
        assert!(
            refused.to_string().contains("the type DATETIME of the column at"),
            "{refused}"
        );
        let by_hand = "CREATE TABLE t (id BIGINT PRIMARY KEY, at TEXT NOT NULL)";
        both.new.execute(by_hand, Vec::new(), None).await.unwrap();
        assert_eq!(first_in_use(from, to, INCLUDED).await.unwrap(), None);
        both.copy(true).await.unwrap();
        both.are_the_same().await;
        assert_eq!(
            first_in_use(from, to, INCLUDED).await.unwrap(),
            Some("t".to_owned())
        );
    }
}
