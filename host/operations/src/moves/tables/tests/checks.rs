//! The checks before and after a copy, and the differences that it names.

use std::cell::Cell;

use super::*;

/// Opens `url` with further settings.
fn with_settings(url: &str, settings: &str) -> Arc<dyn Sql> {
    let mark = if url.contains('?') { '&' } else { '?' };
    let options = PostgresOptions::new(format!("{url}{mark}options={settings}"));
    Arc::new(PostgresSql::open(&options).unwrap())
}

/// Opens the database at `url` as the user `app`.
fn as_app(url: &str) -> Arc<dyn Sql> {
    with_settings(url, "-crole%3Dapp")
}

impl Both {
    /// Copies the table `users` with a log, while a client inserts, changes and deletes some of its rows.
    async fn copy_while_written(&mut self) -> Result<u64, String> {
        self.check(true).await?;
        self.state.log.budget = 0;

        let old = self.old.clone();
        let is_over = Cell::new(false);
        let writing = async {
            for turn in (0_u32..).take_while(|_| !is_over.get()) {
                let statement = match turn % 3 {
                    0 => format!("INSERT INTO users VALUES ('late{turn}', 0)"),
                    1 => format!("UPDATE users SET n = n + 1 WHERE mail = 'ada{turn}@example.com'"),
                    _ => format!("DELETE FROM users WHERE mail = 'ada{turn}@example.com'"),
                };
                old.execute(&statement, Vec::new(), None).await.unwrap();
            }
        };
        let copying = async {
            let copied = self.step(false).await;
            is_over.set(true);
            copied
        };

        tokio::join!(copying, writing).0?;
        assert!(self.state.tables[0].is_logged());
        self.step(true).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn different_meanings_of_statements_are_named_before_the_move() {
    let place = Place::start();
    let table = "CREATE TABLE t (id BIGINT PRIMARY KEY)";
    for (dialects, note) in [
        (UP, "write ILIKE and NULLS FIRST"),
        (DOWN, "write GLOB and NULLS LAST"),
    ] {
        let notes = place.both(dialects, table, "").await.preview().await;
        assert!(notes.contains(note), "{notes}");
    }

    let mut both = place.both(ACROSS, table, "").await;
    assert_eq!(both.preview().await, "");

    place
        .server
        .run("CREATE SCHEMA extensions; CREATE EXTENSION citext SCHEMA extensions");
    place.server.run("ALTER DATABASE weft SET app.key = 'hidden'");
    place
        .server
        .run("CREATE DATABASE english TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'");
    both.old = with_settings(&both.urls[0], "-csearch_path%3Dpublic,extensions");
    both.new = with_settings(&both.urls[1].replace("/new", "/english"), "");

    let notes = both.preview().await;
    for note in [
        "extensions (with citext)",
        "in the new one: app.key",
        "by the locale en-US instead of",
    ] {
        assert!(notes.contains(note), "{notes}");
    }
    assert!(!notes.contains("hidden"), "{notes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn database_that_refuses_writes_is_copied_without_a_log() {
    let place = Place::start();
    let schema = "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 50)";
    let mut both = place.both(ACROSS, schema, "").await;
    both.old = with_settings(&both.urls[0], "-cdefault_transaction_read_only%3Don");

    both.check(false).await.unwrap();
    both.state.log.budget = 0;
    both.step(false).await.unwrap();
    both.finish().await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_that_a_scan_skips_fail_the_copy_while_a_client_writes() {
        // As after a change of the server's image, the index was built under other rules than the column has now.
        let resorted = "UPDATE pg_attribute SET attcollation = (SELECT oid FROM pg_collation WHERE collname = 'en-US-x-icu')
                WHERE attname = 'mail' AND attrelid IN ('shop.users'::regclass, 'shop.users_pkey'::regclass);
            UPDATE pg_index SET indcollation = (SELECT oid::text::oidvector FROM pg_collation WHERE collname = 'en-US-x-icu')
                WHERE indexrelid = 'shop.users_pkey'::regclass";
        let prepare = "DROP SCHEMA IF EXISTS shop CASCADE; CREATE SCHEMA shop; CREATE EXTENSION citext";
        let place = Place::start();

        // The scan finds both of these neighbours, but a lookup misses one.
        let swapped = format!(
            "DELETE FROM shop.users; INSERT INTO shop.users SELECT 'ada' || lpad(n::text, 5, '0'), 0 FROM generate_series(1, 25000) n;
            INSERT INTO shop.users VALUES ('ada12345B', 0), ('ada12345a', 0); {resorted}"
        );
        for (key, fault, is_whole) in [
            ("text COLLATE \"C\"", &*swapped, false),
            ("text", "", true),
            ("citext", "", false),
            ("text COLLATE \"C\"", resorted, false),
        ] {
            let schema = format!(
                "{prepare}; CREATE TABLE shop.users (mail {key} PRIMARY KEY, n int);
                INSERT INTO shop.users SELECT 'ada' || n || '@example.com', 0 FROM generate_series(1, 25000) n;
                INSERT INTO shop.users SELECT 'Zoe' || n || '@example.com', 0 FROM generate_series(1, 10) n; ANALYZE shop.users; {fault}"
            );
            let mut both = place.both(ACROSS, &schema, prepare).await;
            both.old = with_settings(&both.urls[0], "-csearch_path%3Dshop");
            both.new = with_settings(&both.urls[1], "-csearch_path%3Dshop");

            match both.copy_while_written().await {
                Ok(_) if is_whole => both.assert_equal().await,
                Err(why) if !is_whole => assert!(why.contains("Run REINDEX"), "{key}: {why}"),
                copied => panic!("{key}: {copied:?}"),
            }
        }
    }

    /// A view whose function misses its table.
    const UNFOUND: &str = "CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql SET search_path = ''
            AS 'BEGIN RETURN (SELECT count(*) FROM t); END';
        CREATE MATERIALIZED VIEW totals AS SELECT total(), count(*) FROM t WITH NO DATA; ALTER MATERIALIZED VIEW totals OWNER TO app";

    #[tokio::test(flavor = "multi_thread")]
    async fn whatever_would_fail_at_the_end_is_refused_at_the_start() {
        let schema = "CREATE TABLE t (id serial PRIMARY KEY); CREATE MATERIALIZED VIEW sums AS SELECT count(*) FROM t;
            ALTER MATERIALIZED VIEW sums OWNER TO app; GRANT ALL ON SCHEMA public TO app; GRANT ALL ON t, t_id_seq TO app";
        let place = Place::start();
        place.server.run("CREATE ROLE app");

        for (in_old, in_new, named) in [
            (
                "REVOKE SELECT ON t FROM app",
                "",
                "the table t of the old database",
            ),
            ("REVOKE ALL ON t_id_seq FROM app", "", "t_id_seq"),
            (
                "",
                "REVOKE DELETE ON t FROM app",
                "the table t of the new database",
            ),
            ("", "REVOKE UPDATE ON t_id_seq FROM app", "t_id_seq"),
            ("", "ALTER MATERIALIZED VIEW sums OWNER TO CURRENT_USER", "sums"),
            (
                "SELECT setval('t_id_seq', 500)",
                "ALTER SEQUENCE t_id_seq MAXVALUE 9",
                "cannot continue at 500",
            ),
            ("", UNFOUND, "ALTER FUNCTION"),
            ("", "", ""),
        ] {
            let old = format!("{schema}; INSERT INTO t DEFAULT VALUES; {in_old}");
            let mut both = place.both(ACROSS, &old, &format!("{schema}; {in_new}")).await;
            both.old = as_app(&both.urls[0]);
            both.new = as_app(&both.urls[1]);

            if named.is_empty() {
                both.copy().await.unwrap();
                continue;
            }
            let why = both.check(false).await.expect_err(named);
            assert!(why.contains(named), "{in_old}{in_new}: {why}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn column_with_an_unchanged_expression_may_be_computed_differently() {
        let schema = |words: &str| {
            format!(
                "CREATE TEXT SEARCH CONFIGURATION words (COPY = {words});
                CREATE TABLE posts (id int PRIMARY KEY, body text, search tsvector GENERATED ALWAYS AS (to_tsvector('words', body)) STORED);"
            )
        };
        let place = Place::start();
        let old = schema("english") + "INSERT INTO posts VALUES (1, 'We added pages')";

        let mut both = place.both(ACROSS, &old, &schema("simple")).await;
        both.copy().await.unwrap();
        let found = "SELECT id FROM posts WHERE search @@ to_tsquery('words', 'added')";
        assert_eq!(rows(&*both.new, found).await, [[SqlValue::Integer(1)]]);

        let changed = schema("simple").replace(", body))", ", left(body, 2)))");
        let why = place.both(ACROSS, &old, &changed).await.copy().await.unwrap_err();
        assert!(why.contains("search"), "{why}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn year_of_daily_partitions_is_copied() {
        let columns: String = (0..38).map(|n| format!("column_{n} text, ")).collect();
        let days: String = (1..=365)
            .map(|day| format!("CREATE TABLE events_{day} PARTITION OF events FOR VALUES IN ({day});"))
            .collect();
        let schema = format!(
            "CREATE TABLE events (id bigint, day int, {columns} PRIMARY KEY (id, day)) PARTITION BY LIST (day);
            {days} INSERT INTO events VALUES (1, 365)"
        );

        let place = Place::start();
        let mut both = place.both(ACROSS, &schema, "").await;
        both.copy().await.unwrap();
        assert_eq!(
            rows(&*both.new, "SELECT id FROM events").await,
            [[SqlValue::Integer(1)]]
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn name_that_is_too_long_for_postgres_is_named_with_its_limit() {
        let schema = format!("CREATE TABLE {} (id INTEGER PRIMARY KEY)", "t".repeat(64));
        let place = Place::start();
        let why = place.both(UP, &schema, "").await.check(false).await.unwrap_err();
        assert!(why.contains("63 bytes"), "{why}");
    }
}
