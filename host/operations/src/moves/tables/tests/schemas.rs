//! Copies of the schemas that tools write.

use weft_capabilities::sql::changes::LogRequest;

use super::*;

impl Both {
    pub(super) async fn preview(&self) -> String {
        let databases = databases(&*self.old, &*self.new, self.leave_behind);
        databases.preview().await.unwrap().join("\n")
    }

    /// Does the work that follows a move, and compares the schemas.
    async fn assert_equal_dumps(&self) {
        self.old
            .change_log(self.state.log.id, LogRequest::Remove)
            .await
            .unwrap();
        for statement in self.state.leftovers().validations {
            run(&*self.new, &statement).await;
        }
        assert_eq!(
            Postgres::dump_schema(&self.urls[1]),
            Postgres::dump_schema(&self.urls[0])
        );
    }
}

async fn text(database: &dyn Sql, query: &str) -> String {
    match rows(database, query).await.concat().as_slice() {
        [SqlValue::Text(text)] => text.clone(),
        other => panic!("{query}: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_mean_the_same_on_postgres_or_their_names_are_listed() {
    let schema = "CREATE TABLE visits (id INTEGER PRIMARY KEY, cents INTEGER, starts DATETIME, ownerId TEXT, user TEXT);
        CREATE TABLE [Album] (id INTEGER PRIMARY KEY, price REAL); INSERT INTO Album VALUES (7, 1.5)";
    let place = Place::start();
    let mut both = place
        .both(
            UP,
            schema,
            "CREATE TABLE \"Album\" (id integer PRIMARY KEY, price real)",
        )
        .await;

    let notes = both.preview().await;
    for part in [
        "casts them: visits.cents\n",
        "+00`: visits.starts\n",
        "within quotes: visits.ownerId\n",
        "in double quotes: visits.user, Album\n",
        "unlike `double precision`: Album.price\n",
        "the numbering of the column id of the table Album",
    ] {
        assert!(notes.contains(part), "{part}: {notes}");
    }

    both.copy().await.unwrap();
    let params = vec![
        SqlValue::Boolean(true),
        SqlValue::Text("2024-03-01T10:30:00+02:00".to_owned()),
    ];
    both.new
        .execute("INSERT INTO visits (cents, starts) VALUES ($1, $2)", params, None)
        .await
        .unwrap();
    assert_eq!(
        text(&*both.new, "SELECT cents || ' ' || starts FROM visits").await,
        "1 2024-03-01 08:30:00+00"
    );
    assert_eq!(
        text(
            &*both.new,
            "INSERT INTO \"Album\" DEFAULT VALUES RETURNING id::text"
        )
        .await,
        "8"
    );

    both.old = std::mem::replace(&mut both.new, place.open(Dialect::Sqlite, "").await);
    assert!(both.preview().await.contains("has given them: visits.starts"));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn postgres_schemas_are_reproduced_with_their_rows() {
        let place = Place::start();
        let mut cases = vec![
            (
                "CREATE EXTENSION citext; CREATE EXTENSION pgcrypto;
                CREATE TABLE t (mail citext PRIMARY KEY, salt text DEFAULT gen_salt('md5')); INSERT INTO t VALUES ('kim')",
                "UPDATE t SET mail = 'Kim'",
            ),
            (
                "CREATE TABLE teams (id int PRIMARY KEY); CREATE TABLE early (id int NOT NULL, year int NOT NULL, team int);
                CREATE TABLE t (id serial, year int, team int REFERENCES teams ON DELETE CASCADE, PRIMARY KEY (id, year)) PARTITION BY LIST (year);
                CREATE INDEX by_team ON t (team); ALTER TABLE t ATTACH PARTITION early FOR VALUES IN (1);
                CREATE TABLE rest PARTITION OF t DEFAULT PARTITION BY HASH (id);
                CREATE TABLE leaf PARTITION OF rest FOR VALUES WITH (MODULUS 1, REMAINDER 0);
                CREATE TABLE notes (id int PRIMARY KEY, year int NOT NULL, FOREIGN KEY (id, year) REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE);
                INSERT INTO teams VALUES (1), (2); INSERT INTO t (year, team) VALUES (1, 1), (2, 2), (1, 2); INSERT INTO notes SELECT id, year FROM t",
                "UPDATE t SET year = 5 WHERE id = 1; DELETE FROM teams WHERE id = 2",
            ),
            (
                "CREATE TABLE t (id serial PRIMARY KEY, n int CHECK (n > 0), m int); CREATE TABLE heir (own text, CHECK (n > 1)) INHERITS (t);
                ALTER TABLE heir ALTER n SET DEFAULT 5; INSERT INTO t VALUES (1, 1, 0); INSERT INTO heir VALUES (1, 2, 0, 'a'), (2, 2, 1, 'b');
                ALTER TABLE t ADD CHECK (m > 0) NOT VALID",
                "DELETE FROM ONLY t",
            ),
            (
                "CREATE TABLE guests (id int PRIMARY KEY, team int NOT NULL); CREATE TABLE teams (id int PRIMARY KEY, leader int NOT NULL);
                CREATE TABLE leaders (id int PRIMARY KEY, team int NOT NULL REFERENCES teams ON DELETE CASCADE);
                INSERT INTO teams VALUES (1, 1), (2, 2); INSERT INTO leaders TABLE teams; INSERT INTO guests VALUES (1, 1);
                ALTER TABLE teams ADD FOREIGN KEY (leader) REFERENCES leaders ON DELETE CASCADE; ALTER TABLE guests ADD FOREIGN KEY (team) REFERENCES teams",
                "INSERT INTO leaders VALUES (3, 1); UPDATE teams SET leader = 3 WHERE id = 1; DELETE FROM leaders WHERE id < 3",
            ),
            (
                "CREATE TABLE t (id int PRIMARY KEY, n int, place int UNIQUE DEFERRABLE); INSERT INTO t VALUES (1, -5, 1), (2, 1, 2), (3, 1, 3);
                ALTER TABLE t ADD CHECK (n > 0) NOT VALID, ADD FOREIGN KEY (n) REFERENCES t NOT VALID",
                "UPDATE t SET place = 5 - place WHERE id > 1",
            ),
            (
                "CREATE TABLE billing_subscriptionplan_allowed_regions (id int PRIMARY KEY, subscriptionplan_id int NOT NULL, n int CONSTRAINT given NOT NULL)",
                "INSERT INTO billing_subscriptionplan_allowed_regions VALUES (1, 1, 1)",
            ),
        ];
        if place.server.run("SHOW server_version_num").as_str() >= "180000" {
            cases.push((
                "CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n > 0) NOT ENFORCED REFERENCES t NOT ENFORCED, m int, k int NOT NULL NO INHERIT);
                INSERT INTO t VALUES (1, -5, NULL, 1); ALTER TABLE t ADD NOT NULL m NOT VALID",
                "INSERT INTO t VALUES (2, -7, 1, 1)",
            ));
        }

        for (schema, change) in cases {
            println!("{schema}");
            let mut both = place.both(ACROSS, schema, "").await;
            both.copy_with_log().await;

            both.change(change).await;
            both.finish().await;
            both.assert_equal_dumps().await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn dumped_schema_gets_its_rows_without_its_rules_and_fills_its_views() {
        let schema = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE audit (n int); INSERT INTO t VALUES (1, 1), (2, 2);
            CREATE RULE added AS ON INSERT TO t DO ALSO INSERT INTO audit VALUES (1);
            CREATE RULE changed AS ON UPDATE TO t DO ALSO INSERT INTO audit VALUES (2);
            CREATE RULE deleted AS ON DELETE TO t DO ALSO INSERT INTO audit VALUES (3);
            CREATE TABLE parts (n int) PARTITION BY LIST (n); CREATE TABLE part PARTITION OF parts DEFAULT;
            CREATE FUNCTION grow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := NEW.n + 1; RETURN NEW; END';
            CREATE TRIGGER grow BEFORE INSERT ON parts FOR EACH ROW EXECUTE FUNCTION grow(); INSERT INTO parts VALUES (1);
            CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM t; CREATE VIEW shown AS TABLE total; CREATE MATERIALIZED VIEW again AS TABLE shown";
        let place = Place::start();
        let mut both = place.both(ACROSS, schema, "").await;
        let why = both.check(false).await.unwrap_err();
        assert!(
            why.contains("`pg_dump --schema-only") && why.contains("all rows are still copied"),
            "{why}"
        );

        run(&*both.new, &Postgres::dump_schema(&both.urls[0])).await;
        both.copy_with_log().await;
        databases(&*both.old, &*both.new, false)
            .refresh_views()
            .await
            .unwrap();
        assert_eq!(text(&*both.new, "SELECT sum::text FROM again").await, "3");

        both.change("UPDATE t SET n = 5; DELETE FROM t WHERE id = 1")
            .await;
        both.finish().await;
        both.assert_equal_dumps().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn refusal_names_every_part_and_says_which_parts_hold_rows() {
        let views: String = (0..100)
            .map(|n| format!("CREATE VIEW report_{n}_ AS SELECT 1;"))
            .collect();
        let schema = format!(
            "{views} CREATE TABLE t (n int) PARTITION BY LIST (n); CREATE SCHEMA far; CREATE TABLE far.part PARTITION OF t DEFAULT"
        );
        let place = Place::start();
        let mut both = place.both(ACROSS, &schema, "").await;

        let why = both.check(false).await.unwrap_err();
        assert!(
            why.contains("cannot copy: the rows of the table t that are stored in far.part."),
            "{why}"
        );

        both.leave_behind = true;
        both.copy().await.unwrap();
        assert!(both.state.report().iter().all(|line| line.len() < 800));
        for told in [why, both.preview().await, both.state.report().concat()] {
            assert!(
                (0..100).all(|n| told.contains(&format!("report_{n}_"))) && told.contains("far.part"),
                "{told}"
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn full_text_index_that_the_copy_would_not_fill_is_named() {
        let table = "CREATE TABLE t (id INTEGER PRIMARY KEY, words TEXT);";
        let new = format!("{table} CREATE VIRTUAL TABLE search USING fts5(words, content = t)");
        let place = Place::start();

        let why = place.both(DOWN, table, &new).await.copy().await.unwrap_err();
        assert!(why.contains("full-text index search"), "{why}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn times_keep_their_instant_in_every_form() {
        let place = Place::start();
        for (old, new, values, expected) in [
            (
                "DATETIME",
                None,
                ["'2024-03-01T10:30:00+02:00'", "'2024-03-01 10:30'"],
                "2024-03-01 08:30:00+00,2024-03-01 10:30:00+00",
            ),
            (
                "DATETIME",
                None,
                ["1709289000123", "'2024-03-01 10:30:00'"],
                "1709289000123,1709289000000",
            ),
            (
                "DATETIME",
                None,
                ["'2024-03-01 10:30:00.123456789'", "NULL"],
                "2024-03-01 10:30:00.123456789",
            ),
            ("DATE", None, ["'2024-03-01 10:30'", "NULL"], "2024-03-01 10:30"),
            (
                "DATETIME",
                Some("timestamp(3)"),
                ["1709289000123", "0"],
                "2024-03-01 10:30:00.123,1970-01-01 00:00:00",
            ),
            (
                "INTEGER",
                Some("timestamptz"),
                ["1709289000", "NULL"],
                "2024-03-01 10:30:00+00",
            ),
        ] {
            let table = |of_type| format!("CREATE TABLE t (id BIGINT PRIMARY KEY, at {of_type});");
            let schema = format!(
                "{} INSERT INTO t VALUES (1, {}), (2, {})",
                table(old),
                values[0],
                values[1]
            );
            let mut both = place.both(UP, &schema, &new.map(table).unwrap_or_default()).await;
            assert!(both.preview().await.contains("t.at"));

            both.copy().await.unwrap();
            assert_eq!(
                text(&*both.new, "SELECT string_agg(at::text, ',' ORDER BY id) FROM t").await,
                expected
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn time_columns_that_prisma_has_not_written_yet_take_its_milliseconds() {
        let schema = r#"CREATE TABLE t ("made" DATETIME, "added" DATETIME DEFAULT CURRENT_TIMESTAMP, "deleted" DATETIME);
            INSERT INTO t (made) VALUES (1709289000123)"#;
        let place = Place::start();
        let mut both = place.both(UP, schema, "").await;
        both.copy().await.unwrap();

        let changed = "UPDATE t SET added = made, deleted = made RETURNING (added + deleted)::text";
        assert_eq!(text(&*both.new, changed).await, "3418578000246");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn default_for_the_current_time_keeps_its_form() {
        let defaults = [
            "INTEGER DEFAULT (cast(unixepoch('subsecond') * 1000 as integer))",
            "INTEGER DEFAULT (CAST(strftime('%s', 'now') AS INT) * 1000)",
            "INTEGER DEFAULT (cast((julianday('now') - 2440587.5) * 86400000 as integer))",
            "INTEGER DEFAULT (unixepoch('now'))",
            "DATETIME DEFAULT (unixepoch())",
            "TEXT DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now'))",
            "TEXT DEFAULT (datetime('now', 'subsec'))",
            "TEXT DEFAULT CURRENT_TIMESTAMP",
            "TEXT DEFAULT CURRENT_DATE",
            "TEXT DEFAULT (time('now'))",
        ];
        let columns: Vec<_> = defaults
            .iter()
            .enumerate()
            .map(|(at, rest)| format!("c{at} {rest}"))
            .collect();
        let place = Place::start();
        let mut both = place
            .both(UP, &format!("CREATE TABLE t ({})", columns.join(", ")), "")
            .await;

        let form = async |database: &dyn Sql| {
            let row = rows(database, "INSERT INTO t DEFAULT VALUES RETURNING *").await;
            format!("{row:?}").replace(|c: char| c.is_ascii_digit(), "0")
        };
        both.copy().await.unwrap();
        let expected = form(&*both.old).await;
        assert_eq!(form(&*both.new).await, expected);

        both.old = std::mem::replace(&mut both.new, place.open(Dialect::Sqlite, "").await);
        both.copy().await.unwrap();
        assert_eq!(form(&*both.new).await, expected);
    }
}
