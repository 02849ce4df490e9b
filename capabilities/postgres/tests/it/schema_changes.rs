//! Prepared statements follow a change of the schema, on the host that made it and on others.

use weft_capabilities::sql::execution::deadline_of;
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{Sql, SqlValue};
use weft_servers::{Postgres, eventually};

use crate::sessions::{ask, of_one_connection};
use crate::{open, run};

const INSERT: &str = "INSERT INTO readings VALUES ($1) RETURNING value::text";
const WIDEN: &str = "ALTER TABLE readings ALTER value TYPE double precision";
const EXACT: &str = "1234567.891";

fn reading() -> Vec<SqlValue> {
    vec![SqlValue::Real(1_234_567.891)]
}

async fn stores_exactly(database: &dyn Sql) -> bool {
    let stored = database.query(INSERT, reading(), None).await.unwrap();
    stored.rows == [[SqlValue::Text(EXACT.to_owned())]]
}

#[tokio::test(flavor = "multi_thread")]
async fn insert_is_not_rounded_to_the_former_type_of_its_column() {
    let server = Postgres::start();
    let (changing, other) = (open(&server.url()), of_one_connection(&server));
    let prepared_at = "SELECT prepare_time::text FROM pg_prepared_statements WHERE statement LIKE 'INSERT%'";
    let listeners = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND state = 'idle' \
                     AND pid <> pg_backend_pid()";
    for way in ["statement", "transaction", "script"] {
        run(&changing, "CREATE TABLE readings (value real)").await;
        assert!(!stores_exactly(&changing).await && !stores_exactly(&other).await);
        eventually("both hosts listen", async || {
            matches!(ask(&changing, listeners).await, SqlValue::Integer(3..))
        })
        .await;
        // A listener that has just connected drops the statements too.
        eventually("the statement stays prepared", async || {
            stores_exactly(&other).await;
            let before = other.query(prepared_at, Vec::new(), None).await.unwrap();
            stores_exactly(&other).await;
            !before.rows.is_empty() && before == other.query(prepared_at, Vec::new(), None).await.unwrap()
        })
        .await;
        match way {
            "statement" => drop(run(&changing, WIDEN).await),
            "transaction" => {
                let mut transaction = changing.begin(None).await.unwrap();
                transaction.query(INSERT, reading()).await.unwrap();
                transaction.execute(WIDEN, Vec::new()).await.unwrap();
                let stored = transaction.query(INSERT, reading()).await.unwrap();
                assert_eq!(stored.rows, [[SqlValue::Text(EXACT.to_owned())]]);
                transaction.commit().await.unwrap();
            }
            _ => {
                let script = Script {
                    before: "SELECT 1".to_owned(),
                    body: WIDEN.to_owned(),
                    after: "SELECT 1".to_owned(),
                    is_atomic: true,
                };
                changing.run_script(script, deadline_of(None)).await.unwrap();
            }
        }
        assert!(stores_exactly(&changing).await, "{way}");
        // The limit tells the notification from the expiry of the statement after 30 s.
        let follows = eventually("the other host follows", async || stores_exactly(&other).await);
        tokio::time::timeout(std::time::Duration::from_secs(15), follows)
            .await
            .expect(way);
        run(&changing, "DROP TABLE readings").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statement_for_a_temporary_table_is_not_kept_for_the_next_user() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    run(&database, "CREATE TABLE readings (value double precision)").await;
    for _ in 0..3 {
        let mut transaction = database.begin(None).await.unwrap();
        let create = "CREATE TEMP TABLE readings (value real)";
        transaction.execute(create, Vec::new()).await.unwrap();
        transaction.query(INSERT, reading()).await.unwrap();
        transaction.commit().await.unwrap();
        assert!(stores_exactly(&database).await);
    }
}
