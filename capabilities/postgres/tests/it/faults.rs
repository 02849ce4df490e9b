//! Errors, and recovery from them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio_postgres::SimpleQueryMessage;
use weft_capabilities::sql::{Sql, SqlError, SqlValue};
use weft_postgres::{OpenError, PostgresOptions, PostgresSql};
use weft_servers::{Certificate, Postgres, Proxy};

use crate::{open, run};

/// The longest wait for an expected state.
const LONG: Duration = Duration::from_secs(60);

fn few(url: String, connections: usize) -> PostgresSql {
    let options = PostgresOptions {
        connections,
        ..PostgresOptions::new(url)
    };
    PostgresSql::open(&options).unwrap()
}

async fn number(database: &dyn Sql, statement: &str) -> Result<i64, SqlError> {
    let rows = database.query(statement, Vec::new(), None).await?;
    match rows.rows[0][0] {
        SqlValue::Integer(number) => Ok(number),
        ref other => panic!("{other:?}"),
    }
}

async fn retry_while_unavailable<T>(mut attempt: impl AsyncFnMut() -> Result<T, SqlError>) -> T {
    let tries = async {
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(SqlError::Unavailable { .. } | SqlError::MayHaveCommitted | SqlError::Busy) => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Err(error) => panic!("{error:?}"),
            }
        }
    };
    tokio::time::timeout(LONG, tries)
        .await
        .expect("the database stays unavailable")
}

/// Waits until no `pg_sleep` runs on the server.
async fn nothing_sleeps(admin: &PostgresSql) {
    let sleeps = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE '%pg_sleep%' \
                  AND pid <> pg_backend_pid()";
    let gone = async {
        weft_servers::eventually("no statement sleeps", async || {
            number(admin, sleeps).await.unwrap() == 0
        })
        .await;
    };
    tokio::time::timeout(LONG, gone)
        .await
        .expect("a statement still runs on the server");
}

#[tokio::test(flavor = "multi_thread")]
async fn call_waits_for_a_free_connection_until_its_deadline() {
    let server = Postgres::start();
    let database = few(server.url(), 2);
    let first = database.begin(None).await.unwrap();
    let _second = database.begin(None).await.unwrap();
    let deadline = Some(Instant::now() + Duration::from_millis(50));
    let error = database.begin(deadline).await.err().unwrap();
    assert!(matches!(error, SqlError::DeadlineExceeded), "{error:?}");
    let mut waits = Box::pin(number(&database, "SELECT 1"));
    assert!(futures::poll!(&mut waits).is_pending());
    first.rollback().await.unwrap();
    assert_eq!(waits.await.unwrap(), 1);
    let all = (0..50).map(|_| number(&database, "SELECT 2"));
    assert!(
        futures::future::join_all(all)
            .await
            .iter()
            .all(|one| matches!(one, Ok(2)))
    );
}

/// The server's process that runs a statement of the runtime `from`. A host has a runtime for each core.
async fn process_for(database: &Arc<PostgresSql>, from: &Runtime) -> i64 {
    retry_while_unavailable(async || {
        let database = database.clone();
        let ask = async move { number(&*database, "SELECT pg_backend_pid()").await };
        from.spawn(ask).await.unwrap()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_runtime_uses_its_own_connections_while_the_pool_allows_more() {
    let server = Postgres::start();
    let database = Arc::new(few(server.url(), 2));
    let [first, second, third] = [(); 3].map(|()| {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        runtime.unwrap()
    });
    let one = process_for(&database, &first).await;
    let two = process_for(&database, &second).await;
    assert_ne!(one, two);
    for _ in 0..5 {
        assert_eq!(process_for(&database, &first).await, one);
        assert_eq!(process_for(&database, &second).await, two);
    }
    assert_eq!(
        process_for(&database, &third).await,
        two,
        "at the limit, the connection that was used last is shared"
    );
    // When a runtime ends, its connections are closed, and other runtimes may open some.
    second.shutdown_background();
    let freed = async {
        weft_servers::eventually("a new connection is used", async || {
            ![one, two].contains(&process_for(&database, &third).await)
        })
        .await;
    };
    tokio::time::timeout(LONG, freed)
        .await
        .expect("the runtime gets no connection of its own");
    assert_eq!(process_for(&database, &first).await, one);
    first.shutdown_background();
    third.shutdown_background();
    database.close().await;
    assert!(matches!(
        number(&*database, "SELECT 1").await,
        Err(SqlError::Closed)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_with_a_failed_statement_cannot_be_committed() {
    let server = Postgres::start();
    let database = few(server.url(), 1);
    run(&database, "CREATE TABLE t (i INTEGER PRIMARY KEY)").await;
    let mut transaction = database.begin(None).await.unwrap();
    transaction
        .execute("INSERT INTO t VALUES (1)", Vec::new())
        .await
        .unwrap();
    // A statement that is refused on this side does not affect the transaction.
    assert!(
        transaction
            .execute("SET search_path = x", Vec::new())
            .await
            .is_err()
    );
    transaction
        .execute("INSERT INTO t VALUES (2)", Vec::new())
        .await
        .unwrap();
    let error = transaction
        .execute("INSERT INTO t VALUES (1)", Vec::new())
        .await
        .unwrap_err();
    assert!(matches!(error, SqlError::Constraint { .. }), "{error:?}");
    let error = transaction.query("SELECT 1", Vec::new()).await.unwrap_err();
    assert!(matches!(error, SqlError::RolledBack { .. }), "{error:?}");
    let error = transaction.commit().await.unwrap_err();
    assert!(matches!(error, SqlError::RolledBack { .. }), "{error:?}");
    assert_eq!(number(&database, "SELECT count(*) FROM t").await.unwrap(), 0);
}

async fn in_a_transaction(database: &dyn Sql, insert: &str, row: Vec<SqlValue>) -> Result<(), SqlError> {
    let mut transaction = database.begin(None).await?;
    transaction.execute(insert, row).await?;
    transaction.commit().await
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_calls_end_at_their_deadline_during_a_network_outage_and_recover() {
    let server = Postgres::start();
    let proxy = Proxy::to(server.port());
    let database = few(server.url_at(proxy.port()), 2);
    run(&database, "CREATE TABLE t (i INTEGER)").await;
    proxy.cut();
    for _ in 0..3 {
        let deadline = Some(Instant::now() + Duration::from_millis(50));
        let insert = Sql::execute(&database, "INSERT INTO t VALUES (1)", Vec::new(), deadline);
        let error = tokio::time::timeout(LONG, insert).await.unwrap().unwrap_err();
        let is_typed = matches!(
            error,
            SqlError::MayHaveCommitted | SqlError::DeadlineExceeded | SqlError::Unavailable { .. }
        );
        assert!(is_typed, "{error:?}");
    }
    proxy.heal();
    retry_while_unavailable(async || number(&database, "SELECT count(*) FROM t").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_password_and_missing_server_are_unavailable_with_the_reason() {
    let server = Postgres::start();
    let wrong = server.url().replace(Postgres::PASSWORD, "wrong");
    let nowhere = server.url_at(weft_servers::free_port());
    for (url, reason) in [
        (wrong, "password authentication failed"),
        (nowhere, "failed to connect"),
    ] {
        let database = open(&url);
        // The second attempt returns the error of the first one.
        for _ in 0..2 {
            let error = number(&database, "SELECT 1").await.unwrap_err();
            assert!(matches!(error, SqlError::Unavailable { .. }), "{error:?}");
            assert!(error.to_string().contains(reason), "{error}");
            assert!(!error.to_string().contains("wrong"), "{error}");
        }
    }
}

/// The URL of the database on several ports.
fn url_at_all(ports: &[u16]) -> String {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let user = Postgres::USER;
    let password = Postgres::PASSWORD;
    format!("postgres://{user}:{password}@{}/weft", hosts.join(","))
}

#[tokio::test(flavor = "multi_thread")]
async fn requires_a_trusted_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let certificate = Certificate::make(folder.path());
    let server = Postgres::start_with_tls(&certificate);
    let url = format!("{}?sslmode=require", server.url());
    let trusting = PostgresOptions {
        ca_file: Some(certificate.authority.clone()),
        ..PostgresOptions::new(url.clone())
    };
    let database = PostgresSql::open(&trusting).unwrap();
    let mine = "SELECT count(*) FROM pg_stat_ssl WHERE ssl AND pid = pg_backend_pid()";
    assert_eq!(number(&database, mine).await.unwrap(), 1);
    let deadline = Some(Instant::now() + Duration::from_millis(50));
    let error = Sql::query(&database, "SELECT pg_sleep(600)", Vec::new(), deadline)
        .await
        .unwrap_err();
    assert!(matches!(error, SqlError::DeadlineExceeded), "{error:?}");

    let error = number(&open(&url), "SELECT 1").await.unwrap_err();
    assert!(matches!(error, SqlError::Unavailable { .. }), "{error:?}");
    let plain = Postgres::start();
    let options = PostgresOptions {
        url: format!("{}?sslmode=require", plain.url()),
        ..trusting
    };
    let error = number(&PostgresSql::open(&options).unwrap(), "SELECT 1")
        .await
        .unwrap_err();
    assert!(matches!(error, SqlError::Unavailable { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_an_expired_certificate_and_accepts_a_renewed_one() {
    let folder = tempfile::tempdir().unwrap();
    let certificate = Certificate::expired(folder.path());
    let mut server = Postgres::start_with_tls(&certificate);
    let database = PostgresSql::open(&PostgresOptions {
        ca_file: Some(certificate.authority.clone()),
        ..PostgresOptions::new(format!("{}?sslmode=require", server.url()))
    })
    .unwrap();
    for _ in 0..3 {
        let error = number(&database, "SELECT 1").await.unwrap_err();
        assert!(matches!(error, SqlError::Unavailable { .. }), "{error:?}");
        assert!(error.to_string().contains("certificate expired"), "{error}");
    }
    certificate.renew();
    server.take(&certificate);
    server.restart();
    let one = retry_while_unavailable(async || number(&database, "SELECT 1").await).await;
    assert_eq!(one, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_follows_a_schema_that_changes_under_it() {
    let server = Postgres::start();
    let database = open(&server.url());
    run(&database, "CREATE TABLE t (a INTEGER)").await;
    run(&database, "INSERT INTO t VALUES (1)").await;
    for columns in 1..6 {
        for _ in 0..3 {
            let rows = Sql::query(&database, "SELECT * FROM t", Vec::new(), None)
                .await
                .unwrap();
            assert_eq!(rows.rows[0].len(), columns);
        }
        run(&database, &format!("ALTER TABLE t ADD COLUMN b{columns} TEXT")).await;
    }
}

#[tokio::test]
async fn error_for_an_invalid_postgres_url_does_not_print_it() {
    for url in [
        "http://u:secret@x",
        "postgres:///db",
        "postgres://u:secret@x:port/db",
    ] {
        let options = PostgresOptions::new(url);
        let error = PostgresSql::open(&options).err().unwrap();
        assert!(
            matches!(error, OpenError::Address | OpenError::NoHost),
            "{url}: {error:?}"
        );
        assert!(!error.to_string().contains("secret") && !format!("{options:?}").contains("secret"));
    }
}

/// Makes a server accept or refuse writes, also in existing sessions, like a promotion or a demotion.
async fn takes_writes(server: &Postgres, takes: bool) {
    let stream = TcpStream::connect(("127.0.0.1", server.port())).await.unwrap();
    let config: tokio_postgres::Config = server.url().parse().unwrap();
    let (client, connection) = config.connect_raw(stream, tokio_postgres::NoTls).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    let read_only = if takes { "off" } else { "on" };
    let setting = format!("ALTER SYSTEM SET default_transaction_read_only = {read_only}");
    for command in [setting.as_str(), "SELECT pg_reload_conf()"] {
        client.batch_execute(command).await.unwrap();
    }
    // This session receives the setting like all others.
    let is_set = async || {
        let shown = client
            .simple_query("SHOW default_transaction_read_only")
            .await
            .unwrap();
        let mut rows = shown.iter();
        rows.any(|message| matches!(message, SimpleQueryMessage::Row(row) if row.get(0) == Some(read_only)))
    };
    weft_servers::eventually("the setting is in effect", async || is_set().await).await;
    drop(client);
    tasks.join_next().await.unwrap().unwrap().unwrap();
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn slow_statement_is_cancelled_on_the_server_at_its_deadline_or_if_dropped() {
        let server = Postgres::start();
        let admin = open(&server.url());
        let database = few(server.url(), 1);
        run(&database, "CREATE TABLE t (i INTEGER)").await;
        for statement in [
            "SELECT pg_sleep(600)",
            "INSERT INTO t SELECT 1 FROM pg_sleep(600)",
        ] {
            let deadline = Some(Instant::now() + Duration::from_millis(50));
            let error = Sql::query(&database, statement, Vec::new(), deadline)
                .await
                .unwrap_err();
            assert!(matches!(error, SqlError::DeadlineExceeded), "{error:?}");
            nothing_sleeps(&admin).await;

            let left = Sql::query(&database, statement, Vec::new(), None);
            assert!(
                tokio::time::timeout(Duration::from_millis(50), left)
                    .await
                    .is_err()
            );
            nothing_sleeps(&admin).await;

            let mut transaction = database.begin(None).await.unwrap();
            let left = transaction.query(statement, Vec::new());
            assert!(
                tokio::time::timeout(Duration::from_millis(50), left)
                    .await
                    .is_err()
            );
            nothing_sleeps(&admin).await;
            let error = transaction.commit().await.unwrap_err();
            assert!(matches!(error, SqlError::RolledBack { .. }), "{error:?}");
        }
        // The only connection is usable again.
        assert_eq!(number(&database, "SELECT count(*) FROM t").await.unwrap(), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn loses_no_acknowledged_write_when_the_server_is_killed_under_load() {
        let mut server = Postgres::start();
        let database = Arc::new(few(server.url(), 4));
        run(&*database, "CREATE TABLE t (task INTEGER, n INTEGER)").await;
        let mut tasks = JoinSet::new();
        for task in 0..6 {
            let database = database.clone();
            tasks.spawn(async move {
                let mut acknowledged = Vec::new();
                let mut n = 0;
                while acknowledged.len() < 100 {
                    n += 1;
                    let row = vec![SqlValue::Integer(task), SqlValue::Integer(n)];
                    let insert = "INSERT INTO t VALUES ($1, $2)";
                    let written = match n % 2 {
                        0 => Sql::execute(&*database, insert, row, None).await.map(drop),
                        _ => in_a_transaction(&*database, insert, row).await,
                    };
                    match written {
                        Ok(()) => acknowledged.push((task, n)),
                        Err(
                            SqlError::Unavailable { .. }
                            | SqlError::MayHaveCommitted
                            | SqlError::Busy
                            | SqlError::RolledBack { .. },
                        ) => tokio::time::sleep(Duration::from_millis(1)).await,
                        Err(error) => panic!("{error:?}"),
                    }
                }
                acknowledged
            });
        }
        for _ in 0..2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            server.kill();
            server.restart();
            retry_while_unavailable(async || number(&*database, "SELECT count(*) FROM t").await).await;
        }
        let acknowledged = tokio::time::timeout(LONG, tasks.join_all()).await.unwrap();
        for (task, n) in acknowledged.into_iter().flatten() {
            let count = format!("SELECT count(*) FROM t WHERE task = {task} AND n = {n}");
            assert_eq!(number(&*database, &count).await.unwrap(), 1, "{task} {n}");
        }
    }

    /// Regression test: an attempt to connect was cancelled when its caller gave up, which happened before two silent hosts
    /// had timed out. The attempt therefore never failed, each caller started it again, and all callers were told that the
    /// database was busy.
    #[tokio::test(flavor = "multi_thread")]
    async fn hosts_that_do_not_answer_are_unavailable_with_the_reason() {
        let server = Postgres::start();
        let first = Proxy::to(server.port());
        let second = Proxy::to(server.port());
        first.cut();
        second.cut();
        let database = few(url_at_all(&[first.port(), second.port()]), 1);
        let reason = async {
            loop {
                match number(&database, "SELECT 1").await {
                    Err(SqlError::Unavailable { message }) if message.contains("did not answer") => return,
                    Err(SqlError::Unavailable { .. }) => {}
                    other => panic!("{other:?}"),
                }
            }
        };
        tokio::time::timeout(LONG, reason)
            .await
            .expect("callers never get the reason");
        second.heal();
        retry_while_unavailable(async || number(&database, "SELECT 1").await).await;
    }

    /// Regression test: when two silent hosts preceded a working host, every caller gave up before it got a connection.
    #[tokio::test(flavor = "multi_thread")]
    async fn slow_new_connection_is_used_by_the_next_caller() {
        let server = Postgres::start();
        let first = Proxy::to(server.port());
        let second = Proxy::to(server.port());
        first.cut();
        second.cut();
        let database = few(url_at_all(&[first.port(), second.port(), server.port()]), 1);
        let one = retry_while_unavailable(async || number(&database, "SELECT 1").await).await;
        assert_eq!(one, 1);
    }

    /// Regression test: the CA file was silently ignored, and the connection was not encrypted.
    #[tokio::test]
    async fn a_ca_file_without_tls_is_refused_for_a_new_configuration_and_does_not_stop_an_existing_one() {
        let server = Postgres::start();
        let options = |url: &str| PostgresOptions {
            ca_file: Some("/nowhere/ca.pem".into()),
            ..PostgresOptions::new(url)
        };
        for url in [
            server.url().as_str(),
            "postgres://u:${secret:password}@x/db?sslmode=prefer",
            "host=x sslmode=disable target_session_attrs=primary",
        ] {
            let refused = options(url).check_ca_file().unwrap_err();
            assert!(matches!(refused, OpenError::CaFileWithoutTls), "{refused:?}");
            assert!(refused.to_string().contains("sslmode=require"), "{refused}");
        }
        // A deploy does not know the values of secrets yet.
        for url in [
            "postgres://u:${secret:password}@x/db?sslmode=require",
            "${secret:url}",
        ] {
            options(url).check_ca_file().unwrap();
        }
        PostgresOptions::new(server.url()).check_ca_file().unwrap();

        let database = PostgresSql::open(&options(&server.url())).unwrap();
        assert_eq!(number(&database, "SELECT 1").await.unwrap(), 1);
        let error = PostgresSql::open(&options("postgres://x/db?sslmode=require"))
            .err()
            .unwrap();
        assert!(matches!(error, OpenError::Tls(_)), "{error:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn result_value_over_the_limit_is_refused_before_it_is_read() {
        let server = Postgres::start();
        let database = few(server.url(), 1);
        for _ in 0..3 {
            let error = number(&database, "SELECT repeat('x', 50000000)")
                .await
                .unwrap_err();
            assert!(matches!(error, SqlError::TooLarge { .. }), "{error:?}");
            assert_eq!(number(&database, "SELECT 1").await.unwrap(), 1);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn statement_without_database_permission_is_denied() {
        let server = Postgres::start();
        let admin = open(&server.url());
        run(&admin, "CREATE TABLE t (i INTEGER)").await;
        run(
            &admin,
            &format!("CREATE ROLE guest LOGIN PASSWORD '{}'", Postgres::PASSWORD),
        )
        .await;
        let guest = open(&server.url().replace("weft:", "guest:"));
        for statement in ["SELECT * FROM t", "SELECT pg_read_file('/etc/passwd')"] {
            let error = Sql::query(&guest, statement, Vec::new(), None).await.unwrap_err();
            assert!(matches!(error, SqlError::Denied { .. }), "{error:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn writes_go_to_the_primary_even_after_a_failover() {
        let first = Postgres::start();
        let second = Postgres::start();
        for server in [&first, &second] {
            run(&open(&server.url()), "CREATE TABLE t (n INTEGER)").await;
        }
        takes_writes(&first, false).await;
        let one = first.port();
        let two = second.port();
        let user = Postgres::USER;
        let password = Postgres::PASSWORD;
        let url = format!(
            "postgres://{user}:{password}@127.0.0.1:{one},127.0.0.1:{two}/weft?target_session_attrs=read-write"
        );
        let database = few(url, 2);
        run(&database, "INSERT INTO t VALUES (1)").await;

        takes_writes(&second, false).await;
        takes_writes(&first, true).await;
        retry_while_unavailable(async || {
            database
                .execute("INSERT INTO t VALUES (2)", Vec::new(), None)
                .await
        })
        .await;
        for (server, n) in [(&first, 2), (&second, 1)] {
            let sum = number(&open(&server.url()), "SELECT sum(n) FROM t").await;
            assert_eq!(sum.unwrap(), n);
        }
    }
}
