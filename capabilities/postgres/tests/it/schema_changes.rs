//! Prepared statements follow a change of the schema, on the host that made it and on others.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;
use weft_capabilities::sql::execution::deadline_of;
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{Sql, SqlError, SqlValue};
use weft_servers::{Postgres, eventually};

use crate::sessions::{ask, of_one_connection};
use crate::{open, run};

const INSERT: &str = "INSERT INTO readings VALUES ($1) RETURNING value::text";
const WIDEN: &str = "ALTER TABLE readings ALTER value TYPE double precision";
const EXACT: &str = "1234567.891";
/// This limit tells a notification from the expiry of a statement after 30 s.
const FOLLOW_WAIT: std::time::Duration = std::time::Duration::from_secs(15);

fn reading() -> Vec<SqlValue> {
    vec![SqlValue::Real(1_234_567.891)]
}

async fn stores_exactly(database: &dyn Sql) -> bool {
    let stored = database.query(INSERT, reading(), None).await.unwrap();
    stored.rows == [[SqlValue::Text(EXACT.to_owned())]]
}

/// Relays connections to `port`. A client's `COMMIT` still reaches the server, and then the client is disconnected.
async fn disconnect_at_commits(relay: TcpListener, port: u16) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((client, _)) = relay.accept().await {
        connections.spawn(async move {
            let (mut from_server, mut to_server) =
                TcpStream::connect(("127.0.0.1", port)).await?.into_split();
            let (mut from_client, mut to_client) = client.into_split();
            let requests = async {
                let mut buffer = [0; 8192];
                loop {
                    let len = from_client.read(&mut buffer).await?;
                    to_server.write_all(&buffer[..len]).await?;
                    if len == 0 || buffer[..len].ends_with(b"COMMIT\0") {
                        return std::io::Result::Ok(0);
                    }
                }
            };
            tokio::select! {
                ended = requests => ended,
                ended = tokio::io::copy(&mut from_server, &mut to_client) => ended,
            }
        });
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

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn insert_is_not_rounded_to_the_former_type_of_its_column() {
        let server = Postgres::start();
        let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let interrupted = open(&server.url_at(relay.local_addr().unwrap().port()));
        let _relay = AbortOnDropHandle::new(
            tokio::runtime::Handle::current().spawn(disconnect_at_commits(relay, server.port())),
        );
        let changing = open(&server.url());
        let other = of_one_connection(&server);
        let prepared_at =
            "SELECT prepare_time::text FROM pg_prepared_statements WHERE statement LIKE 'INSERT%'";
        let listeners = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND state = 'idle' \
                     AND pid <> pg_backend_pid()";
        for way in ["statement", "transaction", "script", "lost connection"] {
            run(&changing, "CREATE TABLE readings (value real)").await;
            assert!(!stores_exactly(&changing).await && !stores_exactly(&other).await);
            eventually("both hosts listen", async || {
                matches!(ask(&changing, listeners).await, SqlValue::Integer(3..))
            })
            .await;
            // A listener that has just connected drops the statements too.
            eventually("the statement stays prepared", async || {
                // A value that would be rounded is prepared again each time.
                let insert = async || {
                    other
                        .query(INSERT, vec![SqlValue::Real(0.5)], None)
                        .await
                        .unwrap()
                };
                insert().await;
                let before = other.query(prepared_at, Vec::new(), None).await.unwrap();
                insert().await;
                !before.rows.is_empty() && before == other.query(prepared_at, Vec::new(), None).await.unwrap()
            })
            .await;
            match way {
                "statement" => drop(run(&changing, WIDEN).await),
                "lost connection" => {
                    let changed = interrupted.execute(WIDEN, Vec::new(), None).await;
                    assert!(matches!(changed, Err(SqlError::MayHaveCommitted)), "{changed:?}");
                    let follows = eventually("the host follows", async || stores_exactly(&changing).await);
                    tokio::time::timeout(FOLLOW_WAIT, follows).await.expect(way);
                }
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
            let follows = eventually("the other host follows", async || stores_exactly(&other).await);
            tokio::time::timeout(FOLLOW_WAIT, follows).await.expect(way);
            run(&changing, "DROP TABLE readings").await;
        }
    }
}
