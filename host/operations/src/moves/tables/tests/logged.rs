//! Copies that follow a log of changed keys.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use weft_capabilities::sql::changes::{Changes, LogId, LogRequest, Unlogged};
use weft_capabilities::{Executed, Rows, SqlTransaction};

use super::*;

/// A database that counts the rows which its queries return or count.
struct Counting {
    database: Arc<dyn Sql>,
    rows: Arc<AtomicU64>,
}

impl Sql for Counting {
    fn query<'a>(
        &'a self,
        text: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        Box::pin(async move {
            let found = self.database.query(text, params, deadline).await?;
            let read = match found.rows.first().map(Vec::as_slice) {
                Some([SqlValue::Integer(count)]) if text.contains("count(") => count.unsigned_abs(),
                _ => found.rows.len() as u64,
            };
            self.rows.fetch_add(read, Relaxed);
            Ok(found)
        })
    }

    fn execute<'a>(
        &'a self,
        text: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        self.database.execute(text, params, deadline)
    }

    fn begin(&self, deadline: Option<Instant>) -> BoxFuture<'_, Result<Box<dyn SqlTransaction>, SqlError>> {
        self.database.begin(deadline)
    }

    fn change_log(&self, id: LogId, request: LogRequest) -> BoxFuture<'_, Result<Changes, SqlError>> {
        self.database.change_log(id, request)
    }

    fn count_unlogged(
        &self,
        id: LogId,
        table: String,
        key: Vec<String>,
    ) -> BoxFuture<'_, Result<Option<Unlogged>, SqlError>> {
        self.database.count_unlogged(id, table, key)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.database.close()
    }

    fn tables(&self) -> Option<&dyn SqlTables> {
        Some(self)
    }
}

impl SqlTables for Counting {
    fn dialect(&self) -> Dialect {
        self.database.tables().unwrap().dialect()
    }

    fn schema(&self) -> BoxFuture<'_, Result<Schema, TablesError>> {
        self.database.tables().unwrap().schema()
    }

    fn fence(&self) -> BoxFuture<'_, Result<(), TablesError>> {
        self.database.tables().unwrap().fence()
    }
}

impl Both {
    /// Copies the rows before the pause, with a log for every table.
    pub(super) async fn copy_with_log(&mut self) {
        self.check(true).await.unwrap();
        self.state.log.budget = 0;
        self.step(false).await.unwrap();
        assert!(self.state.tables.iter().any(TableRows::is_logged));
    }

    /// Runs statements in the old database as an actor does.
    pub(super) async fn change(&self, statements: &str) {
        for statement in statements.split(';') {
            let done = self.old.execute(statement, Vec::new(), None).await;
            done.unwrap_or_else(|error| panic!("{statement}: {error}"));
        }
    }

    pub(super) async fn finish(&mut self) {
        self.step(true).await.unwrap();
        self.assert_equal().await;
    }
}

/// The number of rows that the pause reads in both databases, after the same few changes in tables of `len` rows.
async fn rows_read_in_pause(place: &Place, dialects: [Dialect; 2], len: u32) -> u64 {
    let schema = format!(
        "CREATE TABLE teams (id BIGINT PRIMARY KEY, place BIGINT NOT NULL UNIQUE);
        CREATE TABLE people (id BIGINT PRIMARY KEY, team BIGINT NOT NULL REFERENCES teams ON DELETE CASCADE ON UPDATE CASCADE);
        CREATE TABLE notes (id BIGINT PRIMARY KEY, person BIGINT REFERENCES people ON DELETE CASCADE);
        INSERT INTO teams VALUES (1, 1), (2, 2), (3, 3), (4, 4);
        INSERT INTO people {} SELECT i, CASE WHEN i < 5 THEN i ELSE 1 END FROM n;
        INSERT INTO notes SELECT id, 3 FROM people",
        numbers(len)
    );
    let mut both = place.both(dialects, &schema, "").await;
    both.copy_with_log().await;

    // Nearly all rows depend on the team that swaps its place, and on the person whose former team is deleted.
    both.change(
        "UPDATE teams SET place = 0 WHERE id = 1; UPDATE teams SET place = 1 WHERE id = 2; UPDATE teams SET place = 2 WHERE id = 1;
        UPDATE people SET team = 2 WHERE id = 3; DELETE FROM teams WHERE id = 3; UPDATE teams SET id = 9 WHERE id = 4;
        DELETE FROM people WHERE id = 50; INSERT INTO notes VALUES (0, 7)",
    ).await;

    let rows = Arc::new(AtomicU64::new(0));
    for database in [&mut both.old, &mut both.new] {
        *database = Arc::new(Counting {
            database: database.clone(),
            rows: rows.clone(),
        });
    }
    both.step(true).await.unwrap();

    let read = rows.load(Relaxed);
    both.assert_equal().await;
    read
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_reads_the_same_rows_whatever_the_size_of_the_tables() {
    let place = Place::start();
    for dialects in [UP, ACROSS] {
        let small = rows_read_in_pause(&place, dialects, 200).await;
        assert!(small < 100, "{small}");
        assert_eq!(rows_read_in_pause(&place, dialects, 2_100).await, small);
    }
}

const TANGLED: &str = "
    CREATE TABLE a (id BIGINT PRIMARY KEY, u BIGINT NOT NULL UNIQUE, mail TEXT UNIQUE, p BIGINT REFERENCES a ON DELETE SET NULL ON UPDATE CASCADE);
    CREATE TABLE b (id BIGINT PRIMARY KEY, u BIGINT NOT NULL UNIQUE CHECK (u < 100),
        mail TEXT REFERENCES a (mail) ON DELETE SET NULL ON UPDATE CASCADE, p BIGINT NOT NULL REFERENCES a ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE c (id BIGINT, u BIGINT, mail TEXT, p BIGINT NOT NULL REFERENCES b ON DELETE CASCADE ON UPDATE CASCADE, PRIMARY KEY (id, p));
    CREATE TABLE d (id BIGINT, u BIGINT UNIQUE, mail TEXT, p BIGINT REFERENCES b ON DELETE CASCADE ON UPDATE SET NULL);
    CREATE TABLE e (id BIGINT PRIMARY KEY, u BIGINT UNIQUE, mail TEXT, p BIGINT REFERENCES d (u) ON DELETE CASCADE ON UPDATE CASCADE)";

/// Changes the tables of [`TANGLED`], unless a constraint forbids that.
async fn change_randomly(database: &dyn Sql, random: &mut StdRng) {
    let table = ["a", "a", "b", "b", "c", "d", "e"].choose(random).unwrap();
    let [id, one, other] = [(); 3].map(|()| random.random_range(0..14));
    let statement = match random.random_range(0..14) {
        0 => format!("DELETE FROM {table} WHERE id = {id}"),
        1 => format!("UPDATE {table} SET id = {one} WHERE id = {id}"),
        2..5 => format!("UPDATE {table} SET u = {one} WHERE id = {id}"),
        5 | 6 => format!("UPDATE {table} SET mail = 'm{one}' WHERE id = {id}"),
        7 | 8 => format!("UPDATE {table} SET p = {one} WHERE id = {id}"),
        9 => format!("INSERT INTO {table} (id, u) VALUES ({id}, {one})"),
        _ => format!("INSERT INTO {table} (id, u, p) VALUES ({id}, {one}, {other})"),
    };

    match database.execute(&statement, Vec::new(), None).await {
        Ok(_) | Err(SqlError::Constraint { .. }) => {}
        Err(error) => panic!("{statement}: {error}"),
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn random_changes_of_related_rows_arrive_with_and_without_the_log() {
        let seeds = std::env::var("WEFT_COPY_SEEDS").map_or(6, |seeds| seeds.parse().unwrap());
        let place = Place::start();
        for (seed, dialects) in (0..seeds).zip([UP, ACROSS, DOWN].into_iter().cycle()) {
            println!("seed {seed}");
            let mut random = StdRng::seed_from_u64(seed);
            let mut both = place.both(dialects, TANGLED, "").await;
            both.check(false).await.unwrap();
            both.state.log.budget = [0, 0, 0, 15, u64::MAX][seed as usize % 5];

            let old = both.old.clone();
            for _ in 0..3 {
                let is_over = Cell::new(false);
                let copying = async {
                    both.step(false).await.unwrap();
                    is_over.set(true);
                };
                let writing = async {
                    while !is_over.get() {
                        change_randomly(&*old, &mut random).await;
                    }
                };
                tokio::join!(copying, writing);

                for _ in 0..200 {
                    change_randomly(&*old, &mut random).await;
                }
                both.finish().await;
                for _ in 0..100 {
                    change_randomly(&*old, &mut random).await;
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn change_that_bypasses_a_trigger_is_copied() {
        let schema =
            "CREATE TABLE t (id BIGINT PRIMARY KEY, u BIGINT UNIQUE); INSERT INTO t VALUES (1, 1), (2, 2)";
        let mut place = Place::start();
        for (dialects, change) in [
            (UP, "INSERT OR REPLACE INTO t VALUES (3, 1)"),
            (UP, "DELETE FROM t"),
            (
                UP,
                "ALTER TABLE t RENAME TO s; UPDATE s SET u = -u; ALTER TABLE s RENAME TO t",
            ),
            (ACROSS, "TRUNCATE t; INSERT INTO t VALUES (3, 1)"),
            (
                ACROSS,
                "ALTER TABLE t DISABLE TRIGGER ALL; UPDATE t SET u = -u; ALTER TABLE t ENABLE TRIGGER ALL",
            ),
            (
                ACROSS,
                "ALTER TABLE t RENAME id TO k; UPDATE t SET u = -u; ALTER TABLE t RENAME k TO id",
            ),
            (ACROSS, "ALTER TABLE t ALTER u TYPE bigint USING -u"),
        ] {
            let mut both = place.both(dialects, schema, "").await;
            // SQLite would reuse this prepared statement.
            both.change("DELETE FROM t; INSERT INTO t VALUES (1, 1), (2, 2)")
                .await;
            both.copy_with_log().await;

            both.change(change).await;
            both.finish().await;
        }

        // A script of SQLite uses another connection.
        let mut both = place.both(UP, schema, "").await;
        both.copy_with_log().await;
        run(&*both.old, "UPDATE t SET u = -u").await;
        both.finish().await;

        // A crash of Postgres empties the log.
        let mut both = place.both(DOWN, schema, "").await;
        both.copy_with_log().await;
        both.change("UPDATE t SET u = -u").await;
        place.server.restart();
        both.old = Arc::new(PostgresSql::open(&PostgresOptions::new(&both.urls[0])).unwrap());
        both.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_that_the_new_server_loses_in_a_crash_are_copied_again() {
        let mut place = Place::start();
        let old = "CREATE TABLE t (id BIGINT PRIMARY KEY); INSERT INTO t VALUES (1)";
        let mut both = place
            .both(UP, old, "CREATE UNLOGGED TABLE t (id bigint PRIMARY KEY)")
            .await;
        both.copy_with_log().await;

        place.server.restart();
        both.new = Arc::new(PostgresSql::open(&PostgresOptions::new(&both.urls[1])).unwrap());
        assert!(rows(&*both.new, "TABLE t").await.is_empty());
        both.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn log_that_a_dump_has_brought_along_is_removed_from_the_new_database() {
        let place = Place::start();
        let mut both = place
            .both(ACROSS, "CREATE TABLE t (id int PRIMARY KEY)", "")
            .await;
        let before = Postgres::dump_schema(&both.urls[0]);
        let request = LogRequest::Add {
            table: "t".to_owned(),
            key: vec!["id".to_owned()],
        };
        both.old.change_log(LogId(7), request).await.unwrap();
        run(&*both.new, &Postgres::dump_schema(&both.urls[0])).await;

        both.copy().await.unwrap();
        assert_eq!(Postgres::dump_schema(&both.urls[1]), before);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn keys_of_every_type_are_logged_whatever_the_writers_settings() {
        let place = Place::start();
        for (dialects, of_type, [one, other]) in [
            (ACROSS, "timestamptz", ["'2024-03-01 10:30+02'", "'2024-01-03'"]),
            (ACROSS, "interval", ["'-1 day 2 hours'", "'1 year'"]),
            (ACROSS, "bytea", ["'\\x00ff'", "''"]),
            (ACROSS, "numeric", ["1.50", "7"]),
            (ACROSS, "real", ["0.1", "1e20"]),
            (ACROSS, "char(4)", ["'a'", "'{\"}'"]),
            (ACROSS, "inet", ["'10.0.0.1'", "'::1'"]),
            (ACROSS, "boolean", ["TRUE", "FALSE"]),
            (UP, "BOOLEAN", ["TRUE", "FALSE"]),
            (UP, "REAL", ["2", "0.1"]),
            (UP, "BLOB", ["x'00ff'", "x''"]),
            (UP, "TEXT", ["'é'", "''"]),
            (FILES, "TEXT COLLATE NOCASE", ["'kim'", "'Kim'"]),
        ] {
            let (computed, end) = if dialects == FILES {
                ("g AS (n + 1),", "WITHOUT ROWID")
            } else {
                ("", "")
            };
            let schema = format!(
                "CREATE TABLE t (n BIGINT, {computed} \"k's\" {of_type}, PRIMARY KEY (\"k's\", n)) {end}; INSERT INTO t VALUES (1, {one}), (2, {other})"
            );
            let mut both = place.both(dialects, &schema, "").await;
            both.copy_with_log().await;

            let change = format!("DELETE FROM t WHERE n = 2; UPDATE t SET \"k's\" = {other}");
            if dialects == ACROSS {
                let settings = "SET DateStyle = 'SQL, DMY'; SET TimeZone = 'Asia/Tokyo'; SET IntervalStyle = sql_standard; SET bytea_output = escape";
                run(&*both.old, &format!("{settings}; {change}")).await;
            } else {
                both.change(&change).await;
            }
            both.finish().await;
            assert!(both.state.tables[0].is_logged(), "{of_type}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn entry_that_is_committed_after_a_later_entry_is_copied() {
        let place = Place::start();
        let mut both = place
            .both(ACROSS, "CREATE TABLE t (id serial PRIMARY KEY)", "")
            .await;
        let before = Postgres::dump_schema(&both.urls[0]);
        both.copy_with_log().await;

        let mut early = both.old.begin(None).await.unwrap();
        early
            .execute("INSERT INTO t DEFAULT VALUES", Vec::new())
            .await
            .unwrap();
        both.change("INSERT INTO t DEFAULT VALUES").await;
        both.step(false).await.unwrap();
        assert_eq!(
            early.query("SELECT lastval()", Vec::new()).await.unwrap().rows,
            [[SqlValue::Integer(1)]]
        );
        early.commit().await.unwrap();
        both.finish().await;

        assert_ne!(Postgres::dump_schema(&both.urls[0]), before);
        both.old
            .change_log(both.state.log.id, LogRequest::Remove)
            .await
            .unwrap();
        assert_eq!(
            both.urls.map(|url| Postgres::dump_schema(&url)),
            [before.as_str(); 2]
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn large_table_is_logged_or_named_and_is_never_rescanned_in_the_pause() {
        let schema = format!(
            "CREATE TABLE small (id INTEGER PRIMARY KEY); CREATE TABLE keyed (id INTEGER PRIMARY KEY); CREATE TABLE bare (id INTEGER);
            INSERT INTO keyed {} SELECT i FROM n; INSERT INTO bare SELECT id FROM keyed",
            numbers(20_100)
        );
        let place = Place::start();
        let mut both = place.both(UP, &schema, "").await;
        let notes = both.preview().await;
        assert!(
            notes.ends_with("after 8 s: bare (it needs a primary key that is not deferrable)"),
            "{notes}"
        );

        both.check(false).await.unwrap();
        both.step(false).await.unwrap();
        assert_eq!(
            Vec::from_iter(both.state.tables.iter().map(TableRows::is_logged)),
            [false, true, false]
        );

        run(&*both.old, "DELETE FROM keyed WHERE id = 5").await;
        let paused = both
            .state
            .run(databases(&*both.old, &*both.new, false), true, &both.copied)
            .await;
        assert_eq!(paused.unwrap(), Outcome::Unfinished);
        both.step(false).await.unwrap();
        both.finish().await;
    }
}
