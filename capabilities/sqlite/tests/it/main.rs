//! The backend on a file, as in a host.
#![cfg(test)]

mod full;
mod group;
mod kill;
mod options;
mod stack;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use weft_capabilities::conformance::{self, SqlDialect};
use weft_capabilities::sql::execution::deadline_of;
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{Sql, SqlError, SqlValue};
use weft_sqlite::{OpenError, SqliteOptions, SqliteSql};

fn open(path: &Path) -> Result<SqliteSql, OpenError> {
    SqliteSql::open(path, SqliteOptions::default())
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let count = AtomicU32::new(0);
    let dialect = SqlDialect {
        blob: "BLOB",
        integer: "INTEGER",
        transactions_conflict: false,
    };
    let open = || -> Arc<dyn Sql> {
        let name = count.fetch_add(1, Ordering::Relaxed).to_string();
        Arc::new(open(&folder.path().join(name)).unwrap())
    };
    conformance::sql(open, dialect).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_tables_between_databases() {
    let folder = tempfile::tempdir().unwrap();
    let count = AtomicU32::new(0);
    let dialect = SqlDialect {
        blob: "BLOB",
        integer: "INTEGER",
        transactions_conflict: false,
    };
    let open = || -> Arc<dyn Sql> {
        let name = count.fetch_add(1, Ordering::Relaxed).to_string();
        Arc::new(open(&folder.path().join(name)).unwrap())
    };
    conformance::sql_tables(open, dialect).await;
}

async fn run(database: &dyn Sql, statement: &str) -> Result<u64, SqlError> {
    database
        .execute(statement, Vec::new(), None)
        .await
        .map(|executed| executed.rows_affected)
}

async fn ask(database: &dyn Sql, statement: &str) -> Result<Vec<Vec<SqlValue>>, SqlError> {
    database
        .query(statement, Vec::new(), None)
        .await
        .map(|rows| rows.rows)
}

#[tokio::test]
async fn acknowledged_sqlite_writes_survive_close_and_drop() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.sqlite");
    run(&open(&path).unwrap(), "CREATE TABLE t (i INTEGER)")
        .await
        .unwrap();
    for n in 0..4 {
        let database = open(&path).unwrap();
        assert_eq!(
            ask(&database, "SELECT count(*) FROM t").await.unwrap(),
            [[SqlValue::Integer(n)]]
        );
        run(&database, "INSERT INTO t VALUES (1)").await.unwrap();
        if n % 2 == 0 {
            Sql::close(&database).await;
        }
    }
}

#[tokio::test]
async fn other_files_pragmas_and_lasting_session_state_are_denied() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("a.sqlite")).unwrap();
    run(&database, "CREATE TABLE t (i INTEGER)").await.unwrap();
    let elsewhere = folder.path().join("b.sqlite");
    for statement in [
        format!("ATTACH DATABASE '{}' AS b", elsewhere.display()),
        "DETACH DATABASE main".to_owned(),
        format!("VACUUM INTO '{}'", elsewhere.display()),
        "PRAGMA synchronous = OFF".to_owned(),
        "PRAGMA journal_mode = DELETE".to_owned(),
        "PRAGMA writable_schema = ON".to_owned(),
        "PRAGMA foreign_keys = OFF".to_owned(),
        "SELECT load_extension('x')".to_owned(),
        "CREATE TEMP TABLE x (i INTEGER)".to_owned(),
        "CREATE VIRTUAL TABLE x USING rtree(id, a, b)".to_owned(),
        "CREATE VIRTUAL TABLE temp.x USING fts5(t)".to_owned(),
        "BEGIN".to_owned(),
    ] {
        for error in [
            ask(&database, &statement).await.err(),
            run(&database, &statement).await.err(),
        ] {
            assert!(
                matches!(error, Some(SqlError::Denied { .. } | SqlError::Syntax { .. })),
                "{statement}: {error:?}"
            );
        }
    }
    assert!(!elsewhere.exists());
    assert_eq!(ask(&database, "PRAGMA table_info(t)").await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_statement_follows_a_schema_that_changes_under_it() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("a.sqlite")).unwrap();
    run(&database, "CREATE TABLE t (a INTEGER)").await.unwrap();
    run(&database, "INSERT INTO t VALUES (1)").await.unwrap();
    for columns in 1..10 {
        for _ in 0..10 {
            assert_eq!(ask(&database, "SELECT * FROM t").await.unwrap()[0].len(), columns);
        }
        let add = format!("ALTER TABLE t ADD COLUMN b{columns} TEXT");
        if columns % 2 == 0 {
            run(&database, &add).await.unwrap();
        } else {
            let mut transaction = database.begin(None).await.unwrap();
            transaction.execute(&add, Vec::new()).await.unwrap();
            transaction.commit().await.unwrap();
        }
    }
    run(&database, "DROP TABLE t").await.unwrap();
    assert!(matches!(
        ask(&database, "SELECT * FROM t").await,
        Err(SqlError::Syntax { .. })
    ));
}

#[tokio::test]
async fn pragma_describes_the_newest_schema_on_readers_and_in_transactions() {
    let folder = tempfile::tempdir().unwrap();
    let options = SqliteOptions {
        readers: 1,
        ..SqliteOptions::default()
    };
    let database = SqliteSql::open(&folder.path().join("a.sqlite"), options).unwrap();
    run(&database, "CREATE TABLE t (a INTEGER)").await.unwrap();
    let indexes = "PRAGMA index_list(t)";
    for count in 1..=4 {
        assert_eq!(ask(&database, "SELECT * FROM t").await.unwrap().len(), 0);
        let body = format!("CREATE INDEX i{count} ON t (a)");
        if count % 2 == 0 {
            run(&database, &body).await.unwrap();
        } else {
            let script = Script {
                before: String::new(),
                body,
                after: String::new(),
                is_atomic: true,
            };
            database.run_script(script, deadline_of(None)).await.unwrap();
        }
        assert_eq!(ask(&database, indexes).await.unwrap().len(), count);
        let mut transaction = database.begin(None).await.unwrap();
        assert_eq!(
            transaction.query(indexes, Vec::new()).await.unwrap().rows.len(),
            count
        );
    }
}

#[tokio::test]
async fn write_that_fails_midway_keeps_no_row_alone_or_in_a_transaction() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("a.sqlite")).unwrap();
    run(&database, "CREATE TABLE t (n INTEGER UNIQUE)").await.unwrap();
    let trigger = "CREATE TRIGGER odd BEFORE INSERT ON t WHEN new.n = 9 BEGIN SELECT RAISE(FAIL, 'no'); END";
    for (setup, failing) in [
        ("SELECT 1", "INSERT OR FAIL INTO t VALUES (1), (1)"),
        (
            "SELECT 1",
            "INSERT INTO t VALUES (1), (2) RETURNING zeroblob(5000000)",
        ),
        (trigger, "INSERT INTO t VALUES (1), (9)"),
    ] {
        run(&database, setup).await.unwrap();
        ask(&database, failing).await.unwrap_err();
        assert_eq!(
            ask(&database, "SELECT n FROM t").await.unwrap().len(),
            0,
            "{failing}"
        );

        let mut transaction = database.begin(None).await.unwrap();
        transaction
            .execute("INSERT INTO t VALUES (0)", Vec::new())
            .await
            .unwrap();
        transaction.query(failing, Vec::new()).await.unwrap_err();
        transaction.commit().await.unwrap();
        let kept = ask(&database, "DELETE FROM t RETURNING n").await.unwrap();
        assert_eq!(kept, [[SqlValue::Integer(0)]], "{failing}");
    }
}

#[tokio::test]
async fn violation_of_a_deferred_key_leaves_no_transaction_open() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("a.sqlite")).unwrap();
    let create = "CREATE TABLE t (id INTEGER PRIMARY KEY, parent REFERENCES t DEFERRABLE INITIALLY DEFERRED)";
    run(&database, create).await.unwrap();
    let orphan = ask(&database, "INSERT INTO t VALUES (1, 7) RETURNING id").await;
    assert!(matches!(orphan, Err(SqlError::Constraint { .. })), "{orphan:?}");
    run(&database, "INSERT INTO t VALUES (2, 2)").await.unwrap();
    assert_eq!(
        ask(&database, "SELECT id FROM t").await.unwrap(),
        [[SqlValue::Integer(2)]]
    );
}

#[test]
fn says_what_is_wrong_with_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let foreign = folder.path().join("foreign");
    fs::write(&foreign, "redb".repeat(1_000)).unwrap();
    assert!(matches!(open(&foreign), Err(OpenError::Foreign { .. })));
    assert!(matches!(
        open(&folder.path().join("no/such/folder")),
        Err(OpenError::Sqlite { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_object_is_denied_in_every_spelling() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("db")).unwrap();
    for statement in [
        "CREATE TABLE t (n)",
        "ALTER TABLE t RENAME TO orders",
        "ALTER TABLE orders RENAME n TO m",
    ] {
        database.execute(statement, Vec::new(), None).await.unwrap();
    }
    for statement in [
        "CREATE TABLE temp.orders (m)",
        "CREATE VIEW \"TEMP\".v AS SELECT 1",
        "CREATE TRIGGER temp.g BEFORE INSERT ON orders BEGIN SELECT RAISE(IGNORE); END",
        "CREATE VIRTUAL TABLE temp.words USING fts5(text)",
    ] {
        let denied = database.execute(statement, Vec::new(), None).await;
        assert!(
            matches!(denied, Err(SqlError::Denied { .. })),
            "{statement}: {denied:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_of_one_caller_never_reach_another() {
    use weft_capabilities::sql::last_row::LastRow;
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("db")).unwrap();
    database
        .execute("CREATE TABLE t (n)", Vec::new(), None)
        .await
        .unwrap();
    let insert = "INSERT INTO t VALUES (\"last_insert_rowid\"()) RETURNING n";
    let callers = [LastRow::default(), LastRow::default()];
    for (caller, earlier) in [(0, 0), (1, 0), (0, 1), (1, 2)] {
        let found = callers[caller]
            .scope(database.query(insert, Vec::new(), None))
            .await;
        assert_eq!(found.unwrap().rows, [[SqlValue::Integer(earlier)]]);
    }
    for statement in [
        insert,
        "SELECT changes()",
        "INSERT INTO t VALUES (total_changes())",
    ] {
        let denied = database.execute(statement, Vec::new(), None).await;
        assert!(matches!(denied, Err(SqlError::Denied { .. })), "{statement}");
    }
    let mut transaction = database.begin(None).await.unwrap();
    assert!(transaction.query("SELECT changes()", Vec::new()).await.is_err());
    let found = callers[0].scope(transaction.query(insert, Vec::new())).await;
    assert_eq!(found.unwrap().rows, [[SqlValue::Integer(3)]]);
    let found = transaction.query("SELECT changes()", Vec::new()).await;
    assert_eq!(found.unwrap().rows, [[SqlValue::Integer(1)]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_of_changes_exclude_those_of_earlier_callers_also_in_triggers() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("db")).unwrap();
    for statement in [
        "CREATE TABLE t (n)",
        "CREATE TABLE seen (last, total)",
        "CREATE TRIGGER look BEFORE DELETE ON t BEGIN INSERT INTO seen VALUES (changes(), total_changes()); END",
        "INSERT INTO t VALUES (1), (2), (3), (4)",
        "DELETE FROM t WHERE n >= 3",
    ] {
        database.execute(statement, Vec::new(), None).await.unwrap();
    }
    let seen = database.query("SELECT * FROM seen", Vec::new(), None).await;
    assert_eq!(
        seen.unwrap().rows,
        [[0, 0], [0, 1]].map(|row| row.map(SqlValue::Integer))
    );
    let stored = database
        .execute("CREATE TABLE b AS SELECT changes()", Vec::new(), None)
        .await;
    assert!(matches!(stored, Err(SqlError::Denied { .. })), "{stored:?}");
    let mut transaction = database.begin(None).await.unwrap();
    for (write, counts) in [
        ("UPDATE t SET n = n", [2, 2]),
        ("INSERT INTO t VALUES (4)", [1, 3]),
    ] {
        transaction.execute(write, Vec::new()).await.unwrap();
        let found = transaction
            .query("SELECT changes(), total_changes()", Vec::new())
            .await;
        assert_eq!(found.unwrap().rows, [counts.map(SqlValue::Integer)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_row_id_is_that_of_the_transaction_and_an_error_outside() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(&folder.path().join("db")).unwrap();
    for statement in [
        "CREATE TABLE t (n)",
        "INSERT INTO t VALUES ('last_insert_rowid()')",
    ] {
        database.execute(statement, Vec::new(), None).await.unwrap();
    }
    for read in [
        "SELECT Last_Insert_RowId ()",
        "WITH a AS (SELECT 'insert') SELECT last_insert_rowid() FROM a",
    ] {
        let error = database.query(read, Vec::new(), None).await.unwrap_err();
        assert!(error.to_string().contains("RETURNING"), "{error}");
    }
    database
        .query("SELECT 'last_insert_rowid()'", Vec::new(), None)
        .await
        .unwrap();
    let mut transaction = database.begin(None).await.unwrap();
    for (statement, id) in [("UPDATE t SET n = 1", 0), ("INSERT INTO t VALUES (2)", 2)] {
        transaction.execute(statement, Vec::new()).await.unwrap();
        let found = transaction
            .query("SELECT last_insert_rowid()", Vec::new())
            .await
            .unwrap();
        assert_eq!(found.rows, [[SqlValue::Integer(id)]]);
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn too_deeply_nested_statement_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let database = open(&folder.path().join("a.sqlite")).unwrap();
        let nest = |open: &str, middle: &str, close: &str, depth: usize| {
            format!("SELECT {}{middle}{}", open.repeat(depth), close.repeat(depth))
        };
        for depth in [50, 190, 2_000] {
            for statement in [
                nest("(", "1", ")", depth),
                nest("-", "1", "", depth),
                nest("(SELECT ", "1", ")", depth),
                nest("* FROM (SELECT ", "1", ")", depth),
                nest("1 UNION ALL SELECT ", "1", "", depth),
                nest("abs(", "1", ")", depth),
            ] {
                // The statement may be refused or not, but the process must survive.
                drop(ask(&database, &statement).await);
            }
        }
        run(&database, "CREATE VIEW v0 AS SELECT 1 AS a").await.unwrap();
        let mut views = 0;
        for view in 1..2_500 {
            let create = format!("CREATE VIEW v{view} AS SELECT a FROM v{}", view - 1);
            if run(&database, &create).await.is_err() {
                break;
            }
            views = view;
            if view % 250 == 0 {
                drop(ask(&database, &format!("SELECT a FROM v{view}")).await);
            }
        }
        drop(ask(&database, &format!("SELECT a FROM v{views}")).await);
        assert!(views < 2_499, "the number of nested views is unlimited");
        assert_eq!(
            ask(&database, "SELECT 1").await.unwrap(),
            [[SqlValue::Integer(1)]]
        );
    }

    #[tokio::test]
    async fn long_query_moves_off_its_callers_thread() {
        let folder = tempfile::tempdir().unwrap();
        let database = open(&folder.path().join("a.sqlite")).unwrap();
        // Short at first, because of its parameter, and so prepared; long at last.
        let count = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < $1) SELECT count(*) FROM n";
        for to in [10, 10, 3_000_000] {
            let mut query = Box::pin(Sql::query(&database, count, vec![SqlValue::Integer(to)], None));
            let at_once = futures::poll!(&mut query).is_ready();
            assert!(
                !at_once || to == 10,
                "the long read ran on its caller's thread to the end"
            );
            if !at_once {
                assert_eq!(query.await.unwrap().rows, [[SqlValue::Integer(to)]]);
            }
        }
    }
}
