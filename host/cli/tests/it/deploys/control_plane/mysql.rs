//! The example `mysql` against the conformance suites, and its sessions.
//!
//! `WEFT_MYSQL_SERVER` may name MariaDB's server instead.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::conformance::{self, SqlDialect};
use weft_capabilities::{Executed, KeyValue, Rows, Sql, SqlError, SqlTransaction, SqlValue};
use weft_providers::{Backend, LatticeContext, Provider};
use weft_servers::Mysql;

use super::world::World;

/// A host that runs the actor `one`.
struct Backends(World);

impl Backends {
    async fn start(component: &Path, port: u16, of_actor: &str) -> Self {
        let mut world = World::start(&[]).await;
        world.use_component(component).await;

        let link = format!(
            "links: {{ 'wasi:sockets': {{ allow: ['tcp://localhost:{port}', 'tcp://127.0.0.1:{port}'] }} }}"
        );
        world.deploy(&format!("{link}, {of_actor}"), "").await.unwrap();
        Self(world)
    }

    async fn of(server: &Mysql) -> Self {
        Self::with(server, "").await
    }

    async fn with(server: &Mysql, of_actor: &str) -> Self {
        let authority = std::fs::read_to_string(&server.certificate.authority).unwrap();
        Self::start(
            &Mysql::backend(),
            server.port(),
            &format!("env: {{ MYSQL_CA: {authority:?} }}, {of_actor}"),
        )
        .await
    }

    fn open(&self, capability: &str, url: &str, connections: u8) -> Backend {
        let config = format!("config: {{ url: '{url}', connections: {connections} }}");
        let manifest = self.0.manifest(
            "",
            &format!(
                "providers: {{ store: {{ capability: {capability}, backend: actor, actor: one, {config} }} }}"
            ),
        );
        let host = LatticeContext {
            actors: Some(Arc::new(self.0.deployer.invoker.clone())),
            ..LatticeContext::default()
        };

        let provider =
            Provider::open_beside(&manifest.providers["store"].record(), Path::new("unused"), &host);
        provider.unwrap().guard.gate.as_ref().unwrap().store()
    }

    fn keys(&self, url: &str) -> Arc<dyn KeyValue> {
        match self.open("key-value", url, 10) {
            Backend::KeyValue(store) => store,
            _ => panic!("the provider serves keys"),
        }
    }

    fn sql(&self, url: &str, connections: u8) -> Arc<dyn Sql> {
        match self.open("sql", url, connections) {
            Backend::Sql(database) => database,
            _ => panic!("the provider serves SQL"),
        }
    }
}

/// Rewrites the suite's statements where MySQL only spells something differently.
struct InDialect<T>(T);

fn in_dialect(statement: &str) -> String {
    let replacements = [
        ("TEXT UNIQUE", "VARCHAR(9) UNIQUE"),
        (" TEXT", " LONGTEXT"),
        ("sum(i)", "CAST(sum(i) AS SIGNED)"),
        ("\"a-1\"", "`a-1`"),
    ];
    replacements
        .iter()
        .fold(statement.to_owned(), |text, (from, to)| text.replace(from, to))
}

type Outcome<'a, T> = BoxFuture<'a, Result<T, SqlError>>;

impl Sql for InDialect<Arc<dyn Sql>> {
    fn query<'a>(
        &'a self,
        text: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> Outcome<'a, Rows> {
        async move { self.0.query(&in_dialect(text), params, deadline).await }.boxed()
    }

    fn execute<'a>(
        &'a self,
        text: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> Outcome<'a, Executed> {
        async move { self.0.execute(&in_dialect(text), params, deadline).await }.boxed()
    }

    fn begin(&self, deadline: Option<Instant>) -> Outcome<'_, Box<dyn SqlTransaction>> {
        async move { Ok(Box::new(InDialect(self.0.begin(deadline).await?)) as _) }.boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.0.close()
    }
}

impl SqlTransaction for InDialect<Box<dyn SqlTransaction>> {
    fn query<'a>(&'a mut self, text: &'a str, params: Vec<SqlValue>) -> Outcome<'a, Rows> {
        async move { self.0.query(&in_dialect(text), params).await }.boxed()
    }

    fn execute<'a>(&'a mut self, text: &'a str, params: Vec<SqlValue>) -> Outcome<'a, Executed> {
        async move { self.0.execute(&in_dialect(text), params).await }.boxed()
    }

    fn commit(self: Box<Self>) -> Outcome<'static, ()> {
        self.0.commit()
    }

    fn rollback(self: Box<Self>) -> Outcome<'static, ()> {
        self.0.rollback()
    }
}

async fn row(database: &dyn Sql, statement: &str) -> Vec<SqlValue> {
    let rows = database.query(statement, Vec::new(), None).await;
    rows.unwrap_or_else(|error| panic!("{statement}: {error}"))
        .rows
        .remove(0)
}

async fn run(database: &dyn Sql, statement: &str) {
    let ran = database.execute(statement, Vec::new(), None).await;
    ran.unwrap_or_else(|error| panic!("{statement}: {error}"));
}

mod services {
    use weft_servers::Redis;

    use super::*;
    use crate::support::assert_has;

    #[test]
    fn the_example_passes_its_unit_tests() {
        let tested = std::process::Command::new("cargo")
            .args(["test", "--quiet", "--locked", "--lib"])
            .current_dir(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../../actors/examples/mysql"
            ))
            .env(
                "CARGO_TARGET_DIR",
                concat!(env!("CARGO_TARGET_TMPDIR"), "/../guest-tests"),
            )
            .output()
            .unwrap();
        assert!(tested.status.success(), "{tested:?}");
    }

    #[tokio::test]
    async fn keys_pass_the_conformance_suites() {
        let server = Mysql::start();
        let backends = Backends::of(&server).await;
        let open = || backends.keys(&server.new_url());

        conformance::key_value(open).await;
        conformance::key_value_buckets(&*open()).await;
        conformance::key_expiry(&*open()).await;
    }

    #[tokio::test]
    #[ignore = "it needs a backend for Redis, whose component `WEFT_BACKEND` names"]
    async fn another_backend_passes_the_suite_for_keys() {
        let redis = Redis::start();
        let component = std::env::var("WEFT_BACKEND").unwrap();
        let backends = Backends::start(component.as_ref(), redis.port(), "").await;
        let open = || {
            redis.cli(&["flushall"]);
            backends.keys(&redis.url())
        };

        conformance::key_value(open).await;
        conformance::key_value_buckets(&*open()).await;
    }

    #[tokio::test]
    async fn sql_passes_the_conformance_suite_where_the_dialect_allows() {
        let server = Mysql::start();
        let backends = Backends::of(&server).await;
        let dialect = SqlDialect {
            blob: "BLOB",
            integer: "BIGINT",
            transactions_conflict: true,
        };

        let mut skipped = vec![
            // Neither server has `UPDATE ... RETURNING` or deferred keys.
            "a_write_whose_result_is_too_large_has_no_effect",
            "batches_are_atomic",
            // A statement whose caller has left runs until its deadline.
            "a_dropped_query_stops",
        ];
        // Only MariaDB has `DELETE ... RETURNING`.
        skipped.extend((!server.is_mariadb).then_some("rows_affected_are_counted"));
        conformance::sql_except(
            || Arc::new(InDialect(backends.sql(&server.new_url(), 10))),
            dialect,
            &skipped,
        )
        .await;
    }

    #[tokio::test]
    async fn nothing_of_a_session_reaches_the_next_caller() {
        let server = Mysql::start();
        let backends = Backends::of(&server).await;
        let database = &*backends.sql(&server.new_url(), 1);
        run(database, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)").await;
        let connection = row(database, "SELECT CONNECTION_ID()").await;

        run(database, "INSERT INTO t VALUES (NULLIF(@of_write := 1, 1))").await;
        row(database, "SELECT @own := 1, GET_LOCK('name', 0)").await;
        let mut transaction = database.begin(None).await.unwrap();
        transaction
            .execute("CREATE TEMPORARY TABLE scratch (i INT)", Vec::new())
            .await
            .unwrap();
        transaction.commit().await.unwrap();

        let mut transaction = database.begin(None).await.unwrap();
        let left = "SELECT coalesce(@own, @of_write, IS_USED_LOCK('name')), LAST_INSERT_ID(), @@time_zone";
        let left = transaction.query(left, Vec::new()).await.unwrap().rows;
        assert_eq!(
            left,
            [[
                SqlValue::Null,
                SqlValue::Integer(0),
                SqlValue::Text("+00:00".to_owned())
            ]]
        );
        assert!(
            transaction
                .query("SELECT * FROM scratch", Vec::new())
                .await
                .is_err()
        );
        assert!(matches!(
            transaction.execute("DROP TABLE t", Vec::new()).await,
            Err(SqlError::Denied { .. })
        ));
        transaction.rollback().await.unwrap();
        assert_eq!(row(database, "SELECT CONNECTION_ID()").await, connection);
    }

    #[tokio::test]
    async fn values_are_exact_and_a_deadlock_ends_its_transaction() {
        let server = Mysql::start();
        let backends = Backends::of(&server).await;
        let database = &*backends.sql(&server.new_url(), 2);

        run(database, "CREATE TABLE v (a DECIMAL(30,2), b BIGINT UNSIGNED, c DATE, d DATETIME(6), e TIME, f JSON, g FLOAT)").await;
        let texts = [
            "1234567890123456789012.50",
            "18446744073709551615",
            "2026-03-01",
            "2026-03-01 12:00:00.000250",
            "-100:00:01",
            "[1]",
        ];
        let mut values = Vec::from(texts.map(|text| SqlValue::Text(text.to_owned())));
        values.push(SqlValue::Real(0.1));
        database
            .execute("INSERT INTO v VALUES (?, ?, ?, ?, ?, ?, ?)", values.clone(), None)
            .await
            .unwrap();
        assert_eq!(row(database, "SELECT * FROM v").await, values);

        // Each transaction has read the row that both then write.
        let mut both = [
            database.begin(None).await.unwrap(),
            database.begin(None).await.unwrap(),
        ];
        for transaction in &mut both {
            transaction.query("SELECT a FROM v", Vec::new()).await.unwrap();
        }
        let writes = both
            .iter_mut()
            .map(|transaction| transaction.execute("UPDATE v SET g = g + 1", Vec::new()));
        let written = futures::future::join_all(writes).await;
        let loser = written
            .iter()
            .position(|result| matches!(result, Err(SqlError::Busy)))
            .unwrap();
        assert_eq!(written[1 - loser].as_ref().unwrap().rows_affected, 1);
        assert!(matches!(
            both[loser].execute("DELETE FROM v", Vec::new()).await,
            Err(SqlError::RolledBack { .. })
        ));
    }

    #[tokio::test]
    async fn a_blocked_write_is_stopped_before_the_timeout_of_its_backend() {
        let server = Mysql::start();
        let backends = Backends::with(&server, "limits: { timeout: 4s }").await;
        let database = &*backends.sql(&server.new_url(), 2);
        run(database, "CREATE TABLE t AS SELECT 1 AS n").await;

        let mut holder = database.begin(None).await.unwrap();
        holder.execute("UPDATE t SET n = 2", Vec::new()).await.unwrap();
        let blocked = database.execute("UPDATE t SET n = 3", Vec::new(), None).await;
        assert!(matches!(blocked, Err(SqlError::DeadlineExceeded)), "{blocked:?}");

        holder.commit().await.unwrap();
        assert_eq!(
            row(database, "SELECT n FROM t FOR UPDATE").await,
            [SqlValue::Integer(2)]
        );
    }

    #[tokio::test]
    async fn statements_are_judged_by_their_meaning_and_an_endless_result_is_too_large() {
        let server = Mysql::start();
        let backends = Backends::of(&server).await;
        let database = &*backends.sql(&server.new_url(), 1);
        run(database, "CREATE TABLE t AS WITH RECURSIVE s (n) AS (SELECT 1 UNION SELECT n + 1 FROM s WHERE n < 999) SELECT * FROM s").await;

        run(database, "UPDATE t SET n = LAST_INSERT_ID(n)").await;
        let stale = database
            .execute("UPDATE t SET n = last_insert_id ( )", Vec::new(), None)
            .await;
        assert!(matches!(stale, Err(SqlError::Denied { .. })), "{stale:?}");
        if !server.is_mariadb {
            run(
                database,
                "CREATE TABLE j (d JSON, INDEX ((json_value(d, '$.id' RETURNING UNSIGNED))))",
            )
            .await;
        }

        let endless = database
            .query("SELECT repeat('x', 100000) FROM t a, t b", Vec::new(), None)
            .await;
        assert!(matches!(endless, Err(SqlError::TooLarge { .. })), "{endless:?}");
        assert_eq!(
            row(database, "SELECT count(*) FROM t").await,
            [SqlValue::Integer(999)]
        );
    }

    #[tokio::test]
    async fn a_server_with_an_unknown_certificate_gets_no_statement() {
        let server = Mysql::start();
        let backends = Backends::start(&Mysql::backend(), server.port(), "").await;

        for query in [
            "",
            "?ssl-mode=PREFERRED",
            "?ssl-mode=REQUIRED",
            "?sslMode=VERIFY_IDENTITY",
        ] {
            let refused = backends
                .sql(&(server.new_url() + query), 1)
                .query("SELECT 1", Vec::new(), None)
                .await;
            assert_has(&refused.unwrap_err().to_string(), "UnknownIssuer");
        }
    }

    #[tokio::test]
    async fn a_connection_to_a_former_primary_is_not_used_again() {
        let mut server = Mysql::start();
        server.restart_read_only();
        let backends = Backends::of(&server).await;
        let database = &*backends.sql(&(server.new_url() + "?ssl-mode=REQUIRED"), 1);

        let before = row(database, "SELECT connection_id()").await;
        assert_eq!(row(database, "SELECT connection_id()").await, before);

        let refused = database.execute("CREATE TABLE t (n INT)", Vec::new(), None).await;
        assert!(
            matches!(refused, Err(SqlError::Unavailable { .. })),
            "{refused:?}"
        );
        assert_ne!(row(database, "SELECT connection_id()").await, before);
    }
}
