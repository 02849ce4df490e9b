//! Servers that are slow or short of connections, or that refuse writes.

use std::time::{Duration, Instant};

use futures::future::join_all;
use weft_capabilities::conformance;
use weft_capabilities::refusal::REFUSES_WRITES;
use weft_capabilities::sql::{Sql, SqlValue};
use weft_servers::{Postgres, Proxy, eventually};

use crate::{open, run};

#[tokio::test(flavor = "multi_thread")]
async fn pool_that_cannot_grow_waits_for_its_own_connections() {
    let server = Postgres::start();
    server.run("CREATE ROLE app LOGIN PASSWORD 'app' CONNECTION LIMIT 3");
    let database = open(&format!(
        "postgres://app:app@127.0.0.1:{}/postgres",
        server.port()
    ));

    let queries = (0..30).map(|_| database.query("SELECT pg_sleep(0.05)::text", Vec::new(), None));
    for answer in join_all(queries).await {
        answer.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_server_refuses_writes_and_answers_reads() {
    let server = Postgres::start();
    server.run("CREATE TABLE t (n int); ALTER DATABASE weft SET default_transaction_read_only = on");
    let database = open(&server.url());

    for _ in 0..20 {
        let refused = database
            .execute("INSERT INTO t VALUES (1)", Vec::new(), None)
            .await
            .unwrap_err();
        assert!(refused.to_string().contains(REFUSES_WRITES), "{refused}");
        database.query("SELECT n FROM t", Vec::new(), None).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn timeouts_of_the_server_cover_the_deadline_of_the_caller() {
    let server = Postgres::start();
    let database = crate::sessions::of_one_connection(&server);
    let limits = "SELECT min(setting::bigint) FROM pg_settings \
                  WHERE name IN ('statement_timeout', 'idle_in_transaction_session_timeout')";

    for _ in 0..3 {
        let deadline = Instant::now() + Duration::from_secs(290);
        let found = database.query(limits, Vec::new(), Some(deadline)).await.unwrap();
        assert_eq!(found.rows, [[SqlValue::Integer(300_000)]]);

        // The connection is reset after such a statement.
        run(&database, "SELECT (1::bigint).pg_advisory_lock::text").await;
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_server_gets_the_whole_timeout() {
        let server = Postgres::start();
        let proxy = Proxy::to(server.port());
        let timeout_s = conformance::SLOW_TIMEOUT.as_secs();
        let database = open(&format!(
            "{}?connect_timeout={timeout_s}",
            server.url_at(proxy.port())
        ));
        conformance::slow_sql(&database, || proxy.cut(), || proxy.heal()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn idle_connections_are_given_back() {
        let server = Postgres::start();
        let database = open(&server.url());
        let sessions = || {
            let count =
                server.run("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'");
            count.trim().parse::<u32>().unwrap()
        };

        join_all((0..6).map(|_| database.query("SELECT pg_sleep(0.5)::text", Vec::new(), None))).await;
        assert!(sessions() > 6);

        // One connection listens for changes of the schema, and one counts.
        eventually("the idle connections are closed", async || sessions() <= 2).await;
    }
}
