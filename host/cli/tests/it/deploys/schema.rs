//! Schema migrations, in Postgres and in SQLite on another host than the leader.

use weft_servers::Postgres;

use crate::support::guests::SQL;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_has};

fn manifest(backend: &str) -> String {
    format!(
        "
apiVersion: weft/v1
name: books
actors:
  web: {{ component: {}, build: 'false', links: {{ weft:sql: {{ provider: db }} }} }}
providers:
  db: {{ capability: sql, migrations: ., backend: {backend} }}
",
        component(SQL)
    )
}

async fn sql(host: &Weft, statement: &str) -> String {
    host.cli(&["sql", "books", statement]).await
}

/// Checks the behaviour that all backends share. `own` is a migration with backend-specific SQL, which adds the row 2.
async fn check(lattice: &Lattice, backend: &str, own: &str) -> AppFile {
    let app = AppFile::new(&manifest(backend));
    let host = &lattice.hosts[0];
    let deploy = ["deploy", &app.arg()];
    let rows = async || sql(host, "select n from t order by n").await;
    let first =
        "BEGIN;\nCREATE TABLE t (n INTEGER PRIMARY KEY);\nINSERT INTO t VALUES (1);\nCOMMIT; -- the end";
    app.beside("1_first.sql", first);
    assert_has(
        &host.cli(&["plan", &app.arg()]).await,
        "+ migration 1_first.sql of db",
    );
    assert_has(&host.cli(&deploy).await, "+ migration 1_first.sql of db");
    lattice.settle().await;

    app.beside("2_own.sql", own);
    host.cli_fails(3, &["deploy", &app.arg(), "--expect", "0"]).await;
    assert_eq!(rows().await, "n\n1\n");
    let (one, other) = tokio::join!(host.cli(&deploy), lattice.hosts[1].cli(&deploy));
    assert_eq!((one + &other).matches("+ migration").count(), 1);
    app.beside(
        "1_first.sql",
        format!("\u{feff}{}\r\n", first.replace('\n', "\r\n")),
    );
    assert_has(&host.cli(&deploy).await, "nothing to change");

    app.write(&(manifest(backend) + "version: two"));
    app.beside("10_last.sql", "INSERT INTO t VALUES (3);\n\nSELEC 1;");
    assert_has(
        &host.cli_fails(3, &deploy).await,
        "10_last.sql failed: the statement can't be run: line 3",
    );
    app.beside("10_last.sql", "INSERT INTO t VALUES (3); ROLLBACK;");
    assert_has(&host.cli_fails(3, &deploy).await, "10_last.sql failed");
    app.beside("10_last.sql", "INSERT INTO t VALUES (3);");
    let renamed = app.beside("3_first.sql", first);
    std::fs::remove_file(renamed.with_file_name("1_first.sql")).unwrap();
    assert_has(
        &host.cli_fails(3, &deploy).await,
        "3_first.sql has already run as 1_first.sql",
    );
    std::fs::remove_file(renamed).unwrap();
    app.beside("1_first.sql", first.replace("(1)", "(0)"));
    assert_has(
        &host.cli_fails(3, &deploy).await,
        "1_first.sql was changed after it ran",
    );
    assert_eq!(rows().await, "n\n1\n2\n");
    assert_eq!(host.api("/v1/apps")["apps"][0]["revision"], 1);

    // Migrations run even though the paused rollout has not reached its first step.
    app.beside("1_first.sql", first);
    host.cli(&["deploy", &app.arg(), "--paused", "--set", "actors.web.config.a=b"])
        .await;
    assert_eq!(rows().await, "n\n1\n2\n3\n");
    host.cli(&deploy).await;
    host.cli(&["rollback", "books"]).await;
    assert_eq!(rows().await, "n\n1\n2\n3\n");
    assert_has(
        &host.cli(&["events"]).await,
        "ran 10_last.sql in default/books/db",
    );
    app
}

#[tokio::test]
async fn a_host_that_starts_with_an_app_runs_its_new_migrations() {
    let app = AppFile::new(&manifest("sqlite"));
    app.beside("1.sql", "CREATE TABLE t (n)");
    let data = Weft::app(&app, &[]).stop();
    app.beside("2.sql", "INSERT INTO t VALUES (1)");
    assert_eq!(
        sql(&Weft::up(&[app.path()], &[], &[], data), "select n from t").await,
        "n\n1\n"
    );
}

#[tokio::test]
async fn files_that_an_earlier_version_skipped_or_misread_need_a_decision() {
    let text = "-- Up\nCREATE TABLE t (n);\n-- Down\nDROP TABLE t;";
    let digest = weft_engine::digest::Digest::of(text.as_bytes());
    for (action, rows) in [("run", "n\n1\n2\n"), ("record", "n\n2\n")] {
        let app = AppFile::new(&manifest("sqlite"));
        let host = Weft::app(&app, &[]);
        // This is what version 0.2 left after it had run the file and its user had created the table again.
        for statement in [
            "CREATE TABLE weft_migrations (name TEXT PRIMARY KEY, digest TEXT NOT NULL, applied_at TEXT NOT NULL)",
            &format!(
                "INSERT INTO weft_migrations VALUES ('1.sql', '{digest}', CAST(CURRENT_TIMESTAMP AS TEXT))"
            ),
            "CREATE TABLE t (n)",
        ] {
            sql(&host, statement).await;
        }
        let in_folder = |name: &str, text: &str| {
            std::fs::create_dir(app.path().with_file_name(name)).unwrap();
            app.beside(&format!("{name}/migration.sql"), text);
        };
        app.beside("1.sql", text);
        in_folder("2_skipped", "INSERT INTO t VALUES (1)");
        assert_has(
            &host.cli_fails(3, &["deploy", &app.arg()]).await,
            "2_skipped/migration.sql did not run",
        );
        assert_eq!(sql(&host, "select count(*) as n from t").await, "n\n0\n");

        host.cli(&["deploy", &app.arg(), "--skipped-migrations", action])
            .await;
        if action == "run" {
            assert_has(
                &host.cli_fails(3, &["deploy", &app.arg()]).await,
                "read 1.sql differently",
            );
            host.cli(&["deploy", &app.arg(), "--skipped-migrations", "record"])
                .await;
        }
        in_folder("3_later", "INSERT INTO t VALUES (2)");
        host.cli(&["deploy", &app.arg()]).await;
        assert_eq!(sql(&host, "select n from t order by n").await, rows);
    }
}

#[tokio::test]
async fn failed_statement_is_named_with_its_line_in_both_databases() {
    let server = Postgres::start();
    let postgres = format!("postgres, config: {{ url: '{}' }}", server.url());
    for (backend, denied) in [
        ("sqlite", "PRAGMA writable_schema = ON"),
        (&postgres, "SET no_such_setting = 1"),
    ] {
        let app = AppFile::new(&manifest(backend));
        let host = Weft::app(&app, &[]);
        for statement in [denied, "INSERT INTO t VALUES (NULL)", "\\copy t from x"] {
            app.beside(
                "1.sql",
                format!("CREATE TABLE t (n TEXT NOT NULL);; -- ;\nSELECT ';\n';\n\n{statement};"),
            );
            assert_has(&host.cli_fails(3, &["deploy", &app.arg()]).await, "line 5: ");
        }
    }
}

#[tokio::test]
async fn full_text_search_works_in_sqlite_and_other_virtual_tables_are_denied() {
    let app = AppFile::new(&manifest("sqlite"));
    app.beside(
        "1.sql",
        "CREATE TABLE notes (text TEXT); CREATE VIRTUAL TABLE words USING fts5(text);
         CREATE TRIGGER indexed AFTER INSERT ON notes BEGIN INSERT INTO words VALUES (new.text); END;",
    );
    let host = Weft::app(&app, &[]);
    sql(&host, "INSERT INTO notes VALUES ('warp and weft'), ('a loom')").await;
    // Repeat the query, because only a repeated read may run on the caller's stack.
    for _ in 0..10 {
        let found = sql(
            &host,
            "SELECT text FROM words WHERE words MATCH 'weft' ORDER BY rank",
        )
        .await;
        assert_eq!(found, "text\nwarp and weft\n");
    }
    app.beside("2.sql", "\nCREATE VIRTUAL TABLE pages USING dbstat;");
    let refused = host.cli_fails(3, &["deploy", &app.arg()]).await;
    assert_has(
        &refused,
        "line 2: `CREATE VIRTUAL TABLE pages USING dbstat;` is not authorized",
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn sqlite_migrations_run_once_at_home_and_replace_a_table_without_losing_rows() {
        let mut lattice = Lattice::of(2).await;
        let own = "PRAGMA foreign_keys = OFF; PRAGMA optimize;
        CREATE TABLE child (n REFERENCES t ON DELETE CASCADE); INSERT INTO child VALUES (1);
        ALTER TABLE child ADD COLUMN m INTEGER NOT NULL DEFAULT 1 CHECK (m > 0);
        CREATE TEMP TABLE old AS SELECT * FROM t; CREATE TABLE new (n INTEGER PRIMARY KEY); INSERT INTO new SELECT * FROM old;
        DROP TABLE t; ALTER TABLE new RENAME TO t;
        CREATE TRIGGER noted AFTER INSERT ON t BEGIN SELECT ';'; END; INSERT INTO t VALUES (2)";
        let app = check(&lattice, "sqlite, host: h2", own).await;
        assert_eq!(sql(&lattice.hosts[0], "select n from child").await, "n\n1\n");
        for (text, reason) in [
            ("DELETE FROM t", "rows of child refer"),
            ("ATTACH ':memory:' AS other", "not authorized"),
        ] {
            app.beside("11.sql", text);
            assert_has(
                &lattice.hosts[0].cli_fails(3, &["deploy", &app.arg()]).await,
                reason,
            );
        }
        lattice.hosts.remove(1).stop();
        assert_has(
            &lattice.hosts[0].cli_fails(3, &["deploy", &app.arg()]).await,
            "on h2, which stores the database",
        );
        assert!(
            !lattice.hosts[0]
                .data
                .path()
                .join("providers/default/books")
                .exists()
        );
    }

    #[tokio::test]
    async fn postgres_migrations_run_once_with_what_actors_may_not_use() {
        let server = Postgres::start();
        let lattice = Lattice::of(2).await;
        let own = "SET search_path = ''; DO $$ BEGIN INSERT INTO public.t VALUES (2); PERFORM pg_sleep(0.5); END $$";
        let app = check(
            &lattice,
            &format!("postgres, config: {{ url: '{}' }}", server.url()),
            own,
        )
        .await;
        app.beside("11.sql", "-- no-transaction\nCREATE INDEX CONCURRENTLY ON t (n);");
        app.beside("12.sql", "INSERT INTO t VALUES (4); COMMIT; SELECT 1 / 0");
        for reason in [
            "after 11.sql had run, 12.sql failed",
            "12.sql is running, or has run in part",
        ] {
            assert_has(
                &lattice.hosts[0].cli_fails(3, &["deploy", &app.arg()]).await,
                reason,
            );
        }
    }
}

#[tokio::test]
async fn history_in_postgres_survives_a_new_schema_and_a_second_app() {
    let server = Postgres::start();
    let backend = format!("postgres, config: {{ url: '{}' }}", server.url());
    let app = AppFile::new(&manifest(&backend));
    app.beside("1_init.sql", "CREATE TABLE t (n INTEGER)");
    // The default search path begins with the schema that has the user's name.
    app.beside("2_schema.sql", "CREATE SCHEMA AUTHORIZATION CURRENT_USER");
    app.beside("3_row.sql", "INSERT INTO t VALUES (1)");
    let host = Weft::app(&app, &[]);

    host.cli(&["deploy", &app.arg()]).await;
    assert_eq!(server.run("SELECT count(*) FROM public.t").trim(), "1");
    assert_eq!(
        server
            .run("SELECT count(*) FROM pg_tables WHERE tablename = 'weft_migrations'")
            .trim(),
        "1"
    );

    let second = AppFile::new(&manifest(&backend).replace("name: books", "name: films"));
    second.beside("1_init.sql", "CREATE TABLE films (n INTEGER)");
    let refused = host.try_cli(&["deploy", &second.arg()]).await;
    assert!(!refused.status.success());
    assert_has(
        &String::from_utf8_lossy(&refused.stderr),
        "give this app a schema of its own",
    );
}
