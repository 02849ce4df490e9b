//! A process is killed while it writes. All acknowledged writes must be there.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use weft_capabilities::sql::{Sql, SqlValue};
use weft_sqlite::{SqliteOptions, SqliteSql};

/// The path of the file. Only set for the process that writes.
const FILE: &str = "WEFT_SQLITE_KILL_TEST_FILE";
/// Transactions after which the process is killed.
const ANSWERS: [i64; 3] = [1, 20, 150];

fn open(path: &Path) -> SqliteSql {
    SqliteSql::open(path, SqliteOptions::default()).unwrap()
}

/// Writes two rows per transaction, and prints the number of each acknowledged one, until the process is killed.
async fn write_until_killed(path: &Path) {
    let database = open(path);
    let create = "CREATE TABLE IF NOT EXISTS t (i INTEGER PRIMARY KEY)";
    database.begin(None).await.unwrap().rollback().await.unwrap();
    Sql::execute(&database, create, Vec::new(), None).await.unwrap();
    let mut out = std::io::stdout();
    for n in 1..i64::MAX {
        let mut transaction = database.begin(None).await.unwrap();
        for half in [2 * n - 1, 2 * n] {
            let insert = "INSERT INTO t VALUES ($1)";
            transaction
                .execute(insert, vec![SqlValue::Integer(half)])
                .await
                .unwrap();
        }
        transaction.commit().await.unwrap();
        writeln!(out, "answered {n}").unwrap();
    }
}

#[tokio::test]
async fn sigkill_loses_no_acknowledged_sqlite_write() {
    if let Some(path) = std::env::var_os(FILE) {
        return write_until_killed(Path::new(&path)).await;
    }
    let folder = tempfile::tempdir().unwrap();
    for kill_after in ANSWERS {
        let path = folder.path().join(format!("{kill_after}.sqlite"));
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "kill::sigkill_loses_no_acknowledged_sqlite_write",
                "--exact",
                "--nocapture",
            ])
            .env(FILE, &path)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut answered = 0;
        for line in lines {
            if let Some(number) = line.unwrap().strip_prefix("answered ") {
                answered = number.parse().unwrap();
            }
            if answered == kill_after {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        assert!(answered >= kill_after);
        let database = open(&path);
        let rows = Sql::query(&database, "SELECT count(*), max(i) FROM t", Vec::new(), None)
            .await
            .unwrap()
            .rows;
        let [SqlValue::Integer(count), SqlValue::Integer(max)] = rows[0][..] else {
            panic!("{rows:?}")
        };
        assert_eq!(count, max, "rows are missing");
        assert_eq!(count % 2, 0, "a transaction is incomplete");
        assert!(
            count >= 2 * answered,
            "{answered} transactions were acknowledged, but there are {count} rows"
        );
    }
}
