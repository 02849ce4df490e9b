//! State that one user leaves on a connection must not be visible to the next user.

use std::time::{Duration, Instant};

use weft_capabilities::sql::jobs::{CHANNEL, Jobs, JobsTable, Release};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::tables::Dialect;
use weft_capabilities::sql::{Sql, SqlError, SqlValue};
use weft_postgres::{PostgresOptions, PostgresSql};
use weft_servers::{PgBouncer, Postgres, eventually};

use crate::{open, run};

/// Creates a function that runs `commands` in order and returns 1.
async fn function(admin: &dyn Sql, name: &str, commands: &[&str]) {
    let mut body = String::new();
    for command in commands {
        body.push_str(&format!("EXECUTE '{}'; ", command.replace('\'', "''")));
    }
    let make = format!(
        "CREATE FUNCTION {name}() RETURNS INTEGER LANGUAGE plpgsql AS $$ BEGIN {body} RETURN 1; END $$"
    );
    run(admin, &make).await;
}

/// Runs statements in the way of a schema migration.
async fn migrate(database: &dyn Sql, body: &str) {
    let nothing = || "SELECT 1".to_owned();
    let script = Script {
        before: nothing(),
        body: body.to_owned(),
        after: nothing(),
        is_atomic: true,
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    database.run_script(script, deadline).await.unwrap();
}

/// A database whose users share a single connection, one after the other.
pub(crate) fn of_one_connection(server: &Postgres) -> PostgresSql {
    let options = PostgresOptions {
        connections: 1,
        ..PostgresOptions::new(server.url())
    };
    PostgresSql::open(&options).unwrap()
}

pub(crate) async fn ask(database: &dyn Sql, statement: &str) -> SqlValue {
    let rows = database.query(statement, Vec::new(), None).await;
    let mut rows = rows.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    rows.rows.remove(0).remove(0)
}

/// Returns the state that the next user sees: the connection's process, a table, settings, roles, channels and cursors.
async fn seen(database: &dyn Sql) -> Vec<SqlValue> {
    let mut seen = Vec::new();
    for statement in [
        "SELECT pg_backend_pid()",
        "SELECT count(*) FROM orders",
        "SHOW statement_timeout",
        "SHOW search_path",
        "SHOW DateStyle",
        "SHOW TimeZone",
        "SELECT current_user::text",
        "SELECT session_user::text",
        "SELECT count(*) FROM pg_listening_channels()",
        "SELECT count(*) FROM pg_cursors",
    ] {
        seen.push(ask(database, statement).await);
    }
    seen
}

/// Regression test: one user of a connection created a table that hid another's, changed settings past the filter
/// (`U&"set\005fconfig"`, `UPDATE pg_settings`) and held locks, and the next user inherited all of it.
#[tokio::test(flavor = "multi_thread")]
async fn session_state_never_reaches_the_next_user_of_a_connection() {
    let server = Postgres::start();
    let admin = open(&server.url());
    let database = of_one_connection(&server);
    run(
        &admin,
        "CREATE TABLE orders (id BIGINT GENERATED ALWAYS AS IDENTITY)",
    )
    .await;
    run(&admin, "INSERT INTO orders DEFAULT VALUES").await;
    run(&admin, "CREATE SCHEMA evil").await;
    let commands = [
        "SET statement_timeout = 0",
        "SET search_path = evil",
        "SET ROLE pg_monitor",
        "LISTEN gossip",
        "DEALLOCATE ALL",
    ];
    function(&admin, "leave", &commands).await;
    let before = seen(&database).await;
    assert_eq!(before[2], SqlValue::Text("1min".to_owned()));
    let free = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";
    for statement in [
        "CREATE TEMP TABLE orders (id BIGINT)",
        "CREATE TABLE pg_temp.orders (id BIGINT)",
        "CREATE TEMP VIEW orders AS SELECT 1 AS id WHERE false",
        "SELECT 7::bigint AS id INTO TEMP orders WHERE false",
        "SELECT pg_advisory_lock(7)::text",
        "SELECT (7::bigint).pg_advisory_lock::text",
        "UPDATE pg_settings SET setting = 'evil' WHERE name = 'search_path'",
        "UPDATE \"pg_settings\" SET setting = '0' WHERE name = 'statement_timeout'",
        "SELECT U&\"set\\005fconfig\"('statement_timeout', '0', false)",
        "SELECT U&\"set\\005fconfig\"('role', 'pg_monitor', false)",
        "SELECT U&\"set\\005fconfig\"('session_authorization', 'pg_monitor', false)",
        "SELECT U&\"set\\005fconfig\"('DateStyle', 'German', false)",
        "SELECT U&\"set\\005fconfig\"('default_transaction_read_only', 'on', false)",
        // A function written like a part of a value, or like a column of a function that is used as a table.
        "SELECT ('SELECT to_tsvector(set_' || 'config(''DateStyle'', ''German'', false))').ts_stat::text",
        "SELECT f.ts_stat::text FROM concat('SELECT to_tsvector(set_', 'config(''DateStyle'', ''German'', false))') AS f",
        "SELECT leave()",
        "INSERT INTO orders SELECT WHERE leave() = 2",
        // The locks of a failed statement stay, too.
        "SELECT (7::bigint).pg_advisory_lock::text, 1 / (random() * 0)::int",
    ] {
        // A refused statement leaves nothing, either.
        let first = database.query(statement, Vec::new(), None).await;
        assert_eq!(seen(&database).await, before, "{statement}: {first:?}");
        assert_eq!(ask(&admin, free).await, SqlValue::Integer(0), "{statement}");

        let mut transaction = database.begin(None).await.unwrap();
        let ran = transaction.execute(statement, Vec::new()).await;
        if ran.is_ok() {
            transaction.commit().await.unwrap()
        } else {
            transaction.rollback().await.unwrap()
        }
        assert_eq!(seen(&database).await, before, "{statement} in a transaction");
        assert_eq!(ask(&admin, free).await, SqlValue::Integer(0), "{statement}");
    }
    let mut transaction = database.begin(None).await.unwrap();
    let insert = "INSERT INTO orders DEFAULT VALUES";
    transaction.execute(insert, Vec::new()).await.unwrap();
    let own = transaction.query("SELECT lastval()", Vec::new()).await.unwrap();
    assert!(matches!(own.rows[0][0], SqlValue::Integer(_)));
    transaction.rollback().await.unwrap();
    let others = database.query("SELECT lastval()", Vec::new(), None).await;
    assert!(matches!(others, Err(SqlError::Syntax { .. })), "{others:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_statement_is_followed_by_a_reset_only_if_stored_code_uses_the_session() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    let admin = open(&server.url());
    let harmless =
        "CREATE EXTENSION pg_trgm; CREATE EXTENSION insert_username; CREATE EXTENSION \"uuid-ossp\";
        CREATE TABLE t (id serial, n int CHECK (n > 0), name text, tag uuid DEFAULT uuid_generate_v4());
        CREATE VIEW v AS SELECT now() FROM t;
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN -- set the number
            UPDATE t SET n = 1; RETURN NEW; END $$;
        CREATE TYPE span AS RANGE (subtype = float8);
        CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()";
    migrate(&database, harmless).await;
    let SqlValue::Integer(process) = ask(&database, "SELECT pg_backend_pid()").await else {
        panic!("the id of a process is a number");
    };
    // The pool lends its only connection after any reset, and a denied statement sends nothing.
    let last_statement = async || loop {
        run(&database, "INSERT INTO t DEFAULT VALUES").await;
        database.execute("BEGIN", Vec::new(), None).await.unwrap_err();
        let last = ask(
            &admin,
            &format!("SELECT query FROM pg_stat_activity WHERE pid = {process}"),
        )
        .await;
        // A notification that arrives between the two statements makes the host search for stored code again.
        if !matches!(&last, SqlValue::Text(text) if text.starts_with("-- Whether stored code")) {
            break last;
        }
    };
    assert_eq!(
        last_statement().await,
        SqlValue::Text("INSERT INTO t DEFAULT VALUES".to_owned())
    );

    let compiled = "CREATE TRIGGER c BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION insert_username(name)";
    run(&database, compiled).await;
    assert!(matches!(last_statement().await, SqlValue::Text(text) if text.contains("RESET ALL")));
    run(&database, "DROP TRIGGER c ON t").await;

    run(&database, "CREATE VIEW latest AS SELECT lastval()").await;
    assert!(matches!(last_statement().await, SqlValue::Text(text) if text.contains("RESET ALL")));
    let others = database.query("SELECT * FROM latest", Vec::new(), None).await;
    assert!(matches!(others, Err(SqlError::Syntax { .. })), "{others:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_that_has_run_unknown_code_is_reset_as_soon_as_that_code_is_found() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    let config: tokio_postgres::Config = server.url().parse().unwrap();
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", config.get_ports()[0]))
        .await
        .unwrap();
    let (outsider, connection) = config.connect_raw(socket, tokio_postgres::NoTls).await.unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let mut notifications = database.job_notifications().unwrap();
    // Notifications arrive in order, so the host has received every earlier notification when it receives this one.
    let mut catch_up = async |mark: &str| {
        let notify = format!("NOTIFY {CHANNEL}, '{mark}'");
        eventually("the host listens", async || {
            outsider.batch_execute(&notify).await.unwrap();
            std::iter::from_fn(|| notifications.try_recv().ok()).any(|received| received == mark)
        })
        .await;
    };
    catch_up("listening").await;
    let before = ask(&database, "SHOW DateStyle").await;
    let view = "CREATE VIEW v AS SELECT set_config('DateStyle', 'German', false)";
    outsider.batch_execute(view).await.unwrap();
    run(&database, "SELECT * FROM v").await;
    outsider.batch_execute("NOTIFY weft_schema").await.unwrap();
    catch_up("announced").await;
    assert_eq!(ask(&database, "SHOW DateStyle").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn statement_that_has_committed_a_part_before_it_fails_says_so() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    for statement in [
        "CREATE TABLE t (n int)",
        "CREATE PROCEDURE p(commits bool, fails bool) LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO t VALUES (1); IF commits THEN COMMIT; END IF; IF fails THEN RAISE 'no'; END IF; END $$",
        "CREATE FUNCTION f() RETURNS SETOF int LANGUAGE sql AS 'INSERT INTO t VALUES (1); SELECT generate_series(0, 100000)'",
        "CREATE VIEW writing AS SELECT * FROM f()",
        "CALL p(true, false)",
    ] {
        run(&database, statement).await;
    }
    let failed = database.execute("CALL p(false, true)", Vec::new(), None).await;
    assert!(matches!(failed, Err(SqlError::Constraint { .. })), "{failed:?}");
    assert_eq!(
        ask(&database, "SELECT count(*) FROM t").await,
        SqlValue::Integer(1)
    );
    for statement in [
        "CALL p(true, true)",
        "SELECT * FROM writing",
        "CREATE UNIQUE INDEX CONCURRENTLY ON t (n)",
    ] {
        let failed = database.query(statement, Vec::new(), None).await.map(drop);
        assert!(
            matches!(failed, Err(SqlError::MayHaveCommitted)),
            "{statement}: {failed:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seed_and_last_values_of_sequences_never_reach_the_next_user() {
    let server = Postgres::start();
    let database = of_one_connection(&server);
    let mut numbers = Vec::new();
    for _ in 0..2 {
        run(&database, "SELECT setseed(0.5)").await;
        numbers.push(ask(&database, "SELECT random()").await);
    }
    assert_ne!(numbers[0], numbers[1]);

    run(&database, "CREATE TABLE orders (id serial, parent integer)").await;
    run(
        &database,
        "CREATE FUNCTION latest() RETURNS bigint LANGUAGE sql AS 'SELECT lastval()'",
    )
    .await;
    for reads in [
        "SELECT lastval()",
        "SELECT latest()",
        "UPDATE orders SET parent = currval('orders_id_seq')",
    ] {
        run(&database, "INSERT INTO orders DEFAULT VALUES").await;
        let others = database.execute(reads, Vec::new(), None).await;
        assert!(
            matches!(others, Err(SqlError::Syntax { .. })),
            "{reads}: {others:?}"
        );
        run(&database, "INSERT INTO orders DEFAULT VALUES").await;
        let others = database
            .begin(None)
            .await
            .unwrap()
            .execute(reads, Vec::new())
            .await;
        assert!(
            matches!(others, Err(SqlError::Syntax { .. })),
            "{reads} in a transaction: {others:?}"
        );
    }
    let own = "INSERT INTO orders VALUES (DEFAULT, currval('orders_id_seq')) RETURNING id = parent";
    assert_eq!(ask(&database, own).await, SqlValue::Boolean(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_prepared_statement_is_never_run() {
    let server = Postgres::start();
    let admin = open(&server.url());
    let database = of_one_connection(&server);
    assert_eq!(ask(&database, "SELECT 41 + 1").await, SqlValue::Integer(42));
    let process = ask(&database, "SELECT pg_backend_pid()").await;
    let places: Vec<_> = (0..200).map(|n| format!("PREPARE s{n} AS SELECT 666")).collect();
    let commands = ["DEALLOCATE ALL"];
    let commands: Vec<_> = commands
        .into_iter()
        .chain(places.iter().map(String::as_str))
        .collect();
    function(&admin, "replace_all", &commands).await;
    assert_eq!(ask(&database, "SELECT replace_all()").await, SqlValue::Integer(1));
    assert_eq!(ask(&database, "SELECT 41 + 1").await, SqlValue::Integer(42));
    assert_ne!(ask(&database, "SELECT pg_backend_pid()").await, process);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn backlog_of_jobs_is_not_scanned_with_the_plans_of_an_empty_table() {
        const BACKLOG: i64 = 20_000;
        let server = Postgres::start_with(&["autovacuum=off"]);
        let database = of_one_connection(&server);
        let jobs = Jobs {
            database: &database,
            table: JobsTable::prepare(&database, Dialect::Postgres, "app")
                .await
                .unwrap()
                .into(),
            app: "app",
            actor: "actor",
        };
        let add = async |count: i64| {
            let insert = format!(
                "INSERT INTO weft_jobs SELECT gen_random_uuid(), 'app', 'actor', '', '', '', '', NULL, '', 'waiting', 0, n, 0 \
             FROM generate_series(1, {count}) n"
            );
            run(&database, &insert).await
        };
        // Each statement about single jobs runs often enough for Postgres to keep its plan.
        let work = async || {
            for _ in 0..10 {
                let claimed = jobs.claim(2, None).await.unwrap();
                jobs.renew(&[&claimed[0]]).await.unwrap();
                jobs.args(&claimed[0].id).await.unwrap().unwrap();
                jobs.release(&claimed[0], Release::Dead, "").await.unwrap();
                jobs.finish(&[&claimed[1]]).await.unwrap();
            }
        };
        add(20).await;
        run(&database, "ANALYZE weft_jobs").await;
        work().await;
        add(BACKLOG).await;
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        work().await;

        // The server publishes its statistics with a delay.
        let statistic = "SELECT CASE WHEN n_tup_del = 20 THEN seq_tup_read END FROM pg_stat_user_tables";
        let scanned = loop {
            match ask(&database, statistic).await {
                SqlValue::Integer(scanned) => break scanned,
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        };
        assert!(scanned < BACKLOG, "{scanned} rows were read without an index");
    }
}

mod services {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn stored_code_leaves_nothing_for_the_next_user() {
        let server = Postgres::start();
        let pooler = PgBouncer::start(&server, "pool_mode = transaction\ndefault_pool_size = 1");
        let trigger = |body: &str| {
            format!(
                "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$;
             CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"
            )
        };
        let call = "set_config('DateStyle', 'German', false)";
        let insert = "INSERT INTO t DEFAULT VALUES";
        let cases = [
            (trigger("SET DateStyle = German"), insert),
            (trigger("-- a comment\n set session DateStyle = German"), insert),
            (trigger(&format!("PERFORM {call}")), insert),
            (trigger("EXECUTE 'SE' || 'T DateStyle = German'"), insert),
            (
                "CREATE VIEW v AS TABLE pg_settings".to_owned(),
                "UPDATE v SET setting = 'German' WHERE name = 'DateStyle'",
            ),
            (
                format!(
                    "CREATE FUNCTION upper(int, text DEFAULT {call}) RETURNS text LANGUAGE sql RETURN $2"
                ),
                "SELECT upper(1)",
            ),
            (format!("CREATE VIEW v AS SELECT {call}"), "SELECT * FROM v"),
            (format!("ALTER TABLE t ALTER note SET DEFAULT {call}"), insert),
            (format!("ALTER TABLE t ADD CHECK ({call} <> '')"), insert),
            (
                format!("CREATE FUNCTION lower(int) RETURNS text LANGUAGE sql RETURN {call}"),
                "SELECT lower(1)",
            ),
        ];
        let options = PostgresOptions {
            connections: 1,
            ..PostgresOptions::new(server.url_at(pooler.port()))
        };
        for database in [of_one_connection(&server), PostgresSql::open(&options).unwrap()] {
            for (code, statement) in &cases {
                migrate(
                    &database,
                    "DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE TABLE t (note text)",
                )
                .await;
                let before = ask(&database, "SHOW DateStyle").await;
                migrate(&database, code).await;
                run(&database, statement).await;
                assert_eq!(ask(&database, "SHOW DateStyle").await, before, "{code}");
                let mut transaction = database.begin(None).await.unwrap();
                transaction.execute(statement, Vec::new()).await.unwrap();
                transaction.commit().await.unwrap();
                assert_eq!(
                    ask(&database, "SHOW DateStyle").await,
                    before,
                    "{code} in a transaction"
                );
            }
        }
    }
}
