//! Statements outside transactions: an error means that nothing has changed, unless the error says otherwise.

use weft_capabilities::sql::{Sql, SqlError, SqlValue};
use weft_servers::Postgres;

use crate::sessions::{ask, of_one_connection};
use crate::{open, run};

#[tokio::test(flavor = "multi_thread")]
async fn insert_of_values_gets_no_transaction_and_admits_an_unknown_outcome() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    run(&database, "CREATE TABLE t (n integer)").await;
    // The server shows the last command of each connection.
    let commits = "SELECT count(*) FROM pg_stat_activity WHERE query = 'COMMIT'";
    let watcher = open(&server.url());
    ask(&database, "INSERT INTO t VALUES (1) RETURNING n").await;
    assert_eq!(ask(&watcher, commits).await, SqlValue::Integer(0));
    ask(&database, "UPDATE t SET n = 2 RETURNING n").await;
    assert_eq!(ask(&watcher, commits).await, SqlValue::Integer(1));

    let large = "INSERT INTO t VALUES (1), (2) RETURNING repeat('x', 5000000)";
    let error = database.query(large, Vec::new(), None).await.unwrap_err();
    assert!(matches!(error, SqlError::MayHaveCommitted), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn write_with_a_result_is_repeated_after_another_program_has_added_a_column() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    run(&database, "CREATE TABLE t AS SELECT 0 AS n").await;
    let add = "CREATE FUNCTION add() RETURNS void LANGUAGE sql AS 'ALTER TABLE t ADD m integer'";
    run(&database, add).await;
    let update = "UPDATE t SET n = n + 1 RETURNING *";
    assert_eq!(ask(&database, update).await, SqlValue::Integer(1));
    // Weft does not see a change of the schema within a function.
    run(&open(&server.url()), "SELECT add()").await;
    let rows = database.query(update, Vec::new(), None).await.unwrap().rows;
    assert_eq!(rows, [[SqlValue::Integer(2), SqlValue::Null]]);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn nested_write_whose_result_is_refused_changes_nothing() {
        let server = Postgres::start();
        let database = open(&server.url());
        for statement in [
            "CREATE TABLE outbox AS SELECT repeat('x', 3000000) AS body FROM generate_series(1, 3)",
            "CREATE FUNCTION take() RETURNS SETOF text LANGUAGE sql AS 'DELETE FROM outbox RETURNING body'",
        ] {
            run(&database, statement).await;
        }
        for write in [
            "WITH taken AS (DELETE FROM outbox RETURNING body) SELECT * FROM taken",
            "SELECT take()",
            "DELETE FROM outbox RETURNING repeat(body, 4)",
        ] {
            let error = database.query(write, Vec::new(), None).await.unwrap_err();
            assert!(matches!(error, SqlError::TooLarge { .. }), "{write}: {error:?}");
            let left = ask(
                &database,
                "SELECT count(*) FROM (SELECT FROM outbox FOR UPDATE) locked",
            )
            .await;
            assert_eq!(left, SqlValue::Integer(3), "{write}");
        }
    }
}
