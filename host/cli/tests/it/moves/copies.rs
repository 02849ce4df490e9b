//! The checks that `weft deploy --copy` and `weft provider move` make before they move data.

use std::cell::Cell;

use serde_json::json;
use weft_capabilities::Sql as _;
use weft_postgres::{PostgresOptions, PostgresSql};
use weft_servers::{Nats, Postgres, Redis, S3, eventually};

use super::across_hosts::{run, store, succeeded, tables};
use crate::support::guests::{BLOB, SQL};
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_has};

fn at(backend: &str, url: &str) -> String {
    format!("{backend}, config: {{ url: '{url}' }}")
}

async fn execute(url: &str, statements: &[&str]) {
    let database = PostgresSql::open(&PostgresOptions::new(url.to_owned())).unwrap();
    for statement in statements {
        let done = database.execute(statement, Vec::new(), None).await;
        done.unwrap_or_else(|error| panic!("{statement}: {error}"));
    }
}

/// Deploys with `--copy --replace`, and asserts that the store is recognized.
async fn assert_is_not_copied(host: &Weft, app: &AppFile) {
    let output = host.try_cli(&["deploy", &app.arg(), "--copy", "--replace"]).await;
    succeeded(&output);
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "point to the same store, so nothing is copied",
    );
}

fn backend(host: &Weft) -> String {
    host.api("/v1/providers")["providers"][0]["backend"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test]
async fn keys_under_another_url_are_not_copied_into_themselves() {
    let redis = Redis::start();
    let nats = Nats::start_with_jetstream("");
    for (backend, url) in [("redis", redis.url()), ("nats", nats.url())] {
        let host = Weft::app(&store(&at(backend, &url)), &[]);
        assert_eq!(host.send("PUT", "/b/k", "kept").await.status, 200);
        assert_is_not_copied(
            &host,
            &store(&at(backend, &url.replace("127.0.0.1", "localhost"))),
        )
        .await;
        assert_eq!(host.get("/b/k").await.text(), "kept");
    }
}

/// The app `store`, or its twin `name`, with a link to the shared buckets.
fn with_shared_link(name: &str, backend: &str) -> AppFile {
    let manifest = std::fs::read_to_string(store(backend).path()).unwrap();
    let manifest = manifest.replace("provider: values", "provider: values, shared: true");
    let routes = manifest.find("routes").filter(|_| name != "store");
    AppFile::new(
        &manifest[..routes.unwrap_or(manifest.len())].replace("name: store", &format!("name: {name}")),
    )
}

#[tokio::test]
async fn shared_keys_of_another_app_are_not_replaced() {
    let redis = Redis::start();
    let host = Weft::app(&with_shared_link("store", "redb"), &[]);
    host.cli(&[
        "deploy",
        &with_shared_link("billing", &at("redis", &redis.url())).arg(),
    ])
    .await;
    let moved = with_shared_link("store", &at("redis", &redis.url()));
    let refused = host
        .cli_fails(3, &["deploy", &moved.arg(), "--copy", "--replace"])
        .await;
    assert_has(&refused, "default/billing/values would use the same database");
}

#[tokio::test]
async fn keys_pass_through_every_backend_and_replace_what_it_had() {
    let redis = Redis::start();
    let nats = Nats::start_with_jetstream("");
    let without_info = Redis::start_with(&["--rename-command", "INFO", "hidden"]);
    let on_redis = store(&at("redis", &redis.url()));
    let on_nats = store(&at("nats", &nats.url()));
    let host = Weft::app(&on_nats, &[]);
    host.send("PUT", "/tokens/revoked", "valid").await;
    host.cli(&["deploy", &on_redis.arg(), "--no-copy"]).await;
    host.send("PUT", "/b/k", "kept").await;
    // The server has evicted the index of the bucket.
    redis.cli(&["del", "weft:{default/store/b}:k"]);
    assert_has(
        &host.cli_fails(3, &["deploy", &on_nats.arg(), "--copy"]).await,
        "keys in the bucket default/store/tokens",
    );
    let output = host
        .try_cli(&["deploy", &on_nats.arg(), "--copy", "--replace"])
        .await;
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "read back and compared the values and TTLs of 1 key,",
    );
    let expiring = format!(
        "redis, config: {{ url: '{}', ttlSeconds: 3600 }}",
        without_info.url()
    );
    host.cli(&["deploy", &store(&expiring).arg(), "--copy"]).await;
    host.cli(&["deploy", &store("memory").arg(), "--copy"]).await;
    assert_eq!(host.get("/b/k").await.text(), "kept");
    assert_eq!(host.get("/tokens/revoked").await.status, 404);
}

fn books(backend: &str, more: &str) -> String {
    format!(
        "
apiVersion: weft/v1
name: books
actors:
  web: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }}
providers:
  db: {{ capability: sql, {more} backend: {backend} }}
",
        component(SQL)
    )
}

/// Deploys an app on SQLite whose only table has the rows 1 and 2 with the same title, and changes its manifest to Postgres.
async fn before_copy(server: &Postgres) -> (Weft, AppFile) {
    let app = AppFile::new(&books("sqlite", "migrations: db,"));
    for dialect in ["sqlite", "postgres"] {
        std::fs::create_dir_all(app.path().with_file_name("db").join(dialect)).unwrap();
    }
    let first = "CREATE TABLE t (n INTEGER PRIMARY KEY AUTOINCREMENT, title TEXT); INSERT INTO t (title) VALUES ('seed');";
    app.beside("db/sqlite/1_first.sql", first);
    let host = Weft::app(&app, &[]);
    host.cli(&["sql", "books", "INSERT INTO t (title) VALUES ('seed')"])
        .await;
    app.write(&books(&at("postgres", &server.url()), "migrations: db,"));
    (host, app)
}

const FOR_POSTGRES: &str = "BEGIN; CREATE TABLE t (n BIGSERIAL PRIMARY KEY, title TEXT); INSERT INTO t (title) VALUES ('seed'); COMMIT;";

#[tokio::test]
async fn rows_arrive_unchanged_in_tables_with_triggers_quoted_names_and_dates() {
    let server = Postgres::start();
    let app = AppFile::new(&books("sqlite", "migrations: db,"));
    let tables = r#"CREATE TABLE "Sum" ("Id" INTEGER PRIMARY KEY, total BIGINT); INSERT INTO "Sum" VALUES (1, 0);
        CREATE TABLE entries (amount BIGINT, day DATE);"#;
    let add = r#"UPDATE "Sum" SET total = total + new.amount;"#;
    for (dialect, trigger) in [
        (
            "sqlite",
            format!("CREATE TRIGGER added AFTER INSERT ON entries BEGIN {add} END;"),
        ),
        (
            "postgres",
            format!(
                "CREATE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {add} RETURN new; END $$;
                 CREATE TRIGGER added AFTER INSERT ON entries FOR EACH ROW EXECUTE FUNCTION add();"
            ),
        ),
    ] {
        std::fs::create_dir_all(app.path().with_file_name("db").join(dialect)).unwrap();
        app.beside(&format!("db/{dialect}/1_first.sql"), format!("{tables}{trigger}"));
    }
    let host = Weft::app(&app, &[]);
    let copy = ["deploy", &app.arg(), "--copy", "--replace", "--leave-behind"];
    let sql = async |statement: &str| host.cli(&["sql", "books", statement]).await;
    sql("INSERT INTO entries VALUES (100, '2024-01-02 23:30:00')").await;
    app.write(&books(&at("postgres", &server.url()), "migrations: db,"));
    assert_has(&host.cli_fails(3, &copy).await, "would lose its time of day");
    sql("UPDATE entries SET day = '2024-01-02'").await;
    for (backend, total) in [(at("postgres", &server.url()), 100), ("sqlite".to_owned(), 101)] {
        app.write(&books(&backend, "migrations: db,"));
        host.cli(&copy).await;
        assert_eq!(
            sql(r#"SELECT total FROM "Sum" WHERE "Id" = 1"#).await,
            format!("total\n{total}\n")
        );
        // The trigger works again.
        sql("INSERT INTO entries VALUES (1, '2024-01-03')").await;
        assert_eq!(
            sql(r#"SELECT total FROM "Sum""#).await,
            format!("total\n{}\n", total + 1)
        );
    }
}

#[tokio::test]
async fn any_sqlite_database_moves_to_another_host_under_writes() {
    let lattice = Lattice::of(3).await;
    lattice.deploy(&tables("sqlite, host: h2")).await;
    let host = &lattice.hosts[0];
    let execute = async |sql: &str| {
        let reply = host
            .send("POST", "/execute", json!({ "sql": sql }).to_string())
            .await;
        assert_eq!(reply.status, 200, "{sql}: {}", reply.text());
    };
    for statement in [
        "CREATE TABLE tree (id INTEGER PRIMARY KEY, parent REFERENCES tree, twice AS (id * 2))",
        "CREATE TABLE log (id)",
        "CREATE VIRTUAL TABLE words USING fts5(text)",
        "INSERT INTO words VALUES ('some words')",
        "CREATE INDEX children ON tree (parent) WHERE parent IS NOT NULL",
        "CREATE VIEW counts AS SELECT (SELECT count(*) FROM tree) AS nodes, count(*) AS logged FROM log",
        "CREATE TRIGGER logged AFTER INSERT ON tree BEGIN INSERT INTO log VALUES (new.id); END",
    ] {
        execute(statement).await;
    }
    let written = Cell::new(0);
    let is_over = Cell::new(false);
    let writing = async {
        while !is_over.get() {
            execute("INSERT INTO tree (parent) SELECT max(id) FROM tree").await;
            written.set(written.get() + 1);
        }
    };
    let moving = async {
        // Between two other hosts, to the leader, from the leader, and back to a host that had the data before.
        for to in ["h3", "h1", "h2"] {
            let wanted = written.get() + 20;
            eventually("more is written", async || written.get() >= wanted).await;
            succeeded(&run(&lattice, &["provider", "move", "tables", "--to", to]).await);
        }
        is_over.set(true);
    };
    tokio::join!(writing, moving);
    let counts = json!({ "sql": "SELECT *, (SELECT count(*) FROM words('words')) FROM counts" });
    let counts = host.send("POST", "/query", counts.to_string()).await;
    assert_eq!(counts.json()["rows"], json!([[written.get(), written.get(), 1]]));
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn database_under_another_url_is_not_copied_into_itself() {
        let server = Postgres::start();
        let url = server.url();
        execute(
            &url,
            &["CREATE TABLE log (line TEXT)", "INSERT INTO log VALUES ('kept')"],
        )
        .await;
        let host = Weft::app(&tables(&at("postgres", &url)), &[]);
        for other in [
            format!("{url}?sslmode=disable"),
            url.replace("127.0.0.1", "localhost"),
        ] {
            assert_is_not_copied(&host, &tables(&at("postgres", &other))).await;
            assert_eq!(
                host.cli(&["sql", "tables", "SELECT line FROM log"]).await,
                "line\nkept\n"
            );
        }
        let markers = "SELECT count(*) AS n FROM pg_tables WHERE tablename LIKE 'weft_marker%'";
        assert_eq!(host.cli(&["sql", "tables", markers]).await, "n\n0\n");
    }

    #[tokio::test]
    async fn key_that_the_new_store_rejects_or_evicts_ends_the_copy_and_is_named() {
        let nats = Nats::start_with_jetstream("max_payload: 200000");
        let redis = ["noeviction", "allkeys-random"]
            .map(|policy| Redis::start_with(&["--maxmemory", "3000000", "--maxmemory-policy", policy]));
        let host = Weft::app(&store("memory"), &[]);
        for n in 0..20 {
            assert_eq!(
                host.send("PUT", &format!("/b/large-{n}"), vec![b'x'; 250_000])
                    .await
                    .status,
                200
            );
        }
        for target in [
            at("nats", &nats.url()),
            at("redis", &redis[0].url()),
            at("redis", &redis[1].url()),
        ] {
            let refused = host
                .cli_fails(3, &["deploy", &store(&target).arg(), "--copy"])
                .await;
            assert_has(&refused, "the key \"large-");
            assert_eq!(backend(&host), "memory");
        }
    }

    #[tokio::test]
    async fn last_inserted_row_belongs_to_its_invocation_on_every_host() {
        let lattice = Lattice::of(2).await;
        lattice.deploy(&tables("sqlite, host: h2")).await;
        for host in &lattice.hosts {
            let send = async |path: &str, body: serde_json::Value| {
                host.send("POST", path, body.to_string()).await.json()
            };
            send(
                "/execute",
                json!({ "sql": "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, earlier INTEGER)" }),
            )
            .await;
            let insert = json!({ "sql": "INSERT INTO t (earlier) VALUES (last_insert_rowid()) RETURNING id - earlier, earlier" });
            let twice = send("/transaction?commit=1", json!([insert, insert])).await;
            assert_eq!(twice[1]["rows"][0][0], 1, "{twice}");
            assert_eq!(send("/query", insert).await["rows"][0][1], 0);
        }
    }

    #[tokio::test]
    async fn copy_to_another_dialect_uses_that_dialects_migrations() {
        for name in ["1_first.sql", "1_under_another_name.sql"] {
            let server = Postgres::start();
            let (host, app) = before_copy(&server).await;
            app.beside(&format!("db/postgres/{name}"), FOR_POSTGRES);
            host.cli(&["deploy", &app.arg(), "--copy"]).await;
            assert_eq!(backend(&host), "postgres");
            app.beside("db/postgres/2_next.sql", "INSERT INTO t (title) VALUES ('next')");
            assert_has(&host.cli(&["deploy", &app.arg()]).await, "+ migration 2_next.sql");
            assert_eq!(
                host.cli(&["sql", "books", "SELECT n FROM t ORDER BY n"]).await,
                "n\n1\n2\n3\n"
            );
        }
    }

    #[tokio::test]
    async fn new_file_does_not_run_on_empty_tables_because_an_old_one_has_no_counterpart() {
        let server = Postgres::start();
        let (host, app) = before_copy(&server).await;
        let in_postgres = std::fs::read_to_string(app.path()).unwrap();
        app.beside("db/sqlite/2_index.sql", "CREATE INDEX titles ON t (title)");
        app.write(&books("sqlite", "migrations: db,"));
        host.cli(&["deploy", &app.arg()]).await;
        app.write(&in_postgres);
        app.beside("db/postgres/1_first.sql", FOR_POSTGRES);
        app.beside("db/postgres/3_titles.sql", "UPDATE t SET title = 'changed'");
        let copy = ["deploy", &app.arg(), "--copy"];
        assert_has(
            &host.cli_fails(3, &copy).await,
            "cannot tell whether 3_titles.sql is new",
        );
        app.beside("db/postgres/2_index.sql", "SELECT 1;");
        host.cli(&copy).await;
        assert_eq!(
            host.cli(&["sql", "books", "SELECT DISTINCT title FROM t"]).await,
            "title\nchanged\n"
        );
    }

    #[tokio::test]
    async fn only_one_of_two_apps_is_copied_into_the_same_tables() {
        let server = Postgres::start();
        let app = |name: &str, backend: &str| {
            AppFile::new(&books(backend, "").replace("name: books", &format!("name: {name}")))
        };
        let host = Weft::app(&app("a", "sqlite"), &[]);
        host.cli(&["deploy", &app("b", "sqlite").arg()]).await;
        for name in ["a", "b"] {
            host.cli(&["sql", name, "CREATE TABLE t (name TEXT PRIMARY KEY)"])
                .await;
            host.cli(&["sql", name, &format!("INSERT INTO t VALUES ('{name}')")])
                .await;
        }
        let copy = async |name| {
            host.try_cli(&[
                "deploy",
                &app(name, &at("postgres", &server.url())).arg(),
                "--copy",
            ])
            .await
        };
        let (a, b) = tokio::join!(copy("a"), copy("b"));
        assert_ne!(a.status.success(), b.status.success());
        for name in ["a", "b"] {
            assert_eq!(
                host.cli(&["sql", name, "SELECT name FROM t"]).await,
                format!("name\n{name}\n")
            );
        }
    }

    #[tokio::test]
    async fn deploy_that_would_be_refused_switches_no_provider() {
        let server = Postgres::start();
        let (host, app) = before_copy(&server).await;
        app.beside("db/postgres/1_first.sql", FOR_POSTGRES);
        let copy = ["deploy", &app.arg(), "--copy", "--replace"];
        let manifest = std::fs::read_to_string(app.path()).unwrap();
        host.cli(&["deploy", &store("memory").arg()]).await;
        app.write(&format!("{manifest}routes: [{{ actor: web }}]"));
        assert_has(&host.cli_fails(3, &copy).await, "default/store");
        assert_eq!(backend(&host), "sqlite");
        app.write(&manifest);
        // The first file fails on any database, and the second only on these rows.
        for (text, reason) in [
            ("\nSELEC 1", "line 2"),
            ("CREATE UNIQUE INDEX ON t (title)", "unique"),
        ] {
            app.beside("db/postgres/2_next.sql", text);
            let refused = host.cli_fails(3, &copy).await;
            assert_has(&refused, "2_next.sql failed");
            assert_has(&refused, reason);
            assert_eq!(backend(&host), "sqlite");
        }
        app.beside("db/postgres/2_next.sql", "UPDATE t SET title = 'changed'");
        host.cli(&copy).await;
        assert_eq!(
            host.cli(&["sql", "books", "SELECT title FROM t"]).await,
            "title\nchanged\nchanged\n"
        );
    }

    #[tokio::test]
    async fn refusal_of_one_provider_stops_the_others_of_the_same_deploy() {
        let postgres = Postgres::start();
        let redis = Redis::start();
        let manifest = |tables: &str, keys: &str| {
            format!(
                "{}  cache: {{ capability: key-value, backend: {keys} }}\n",
                books(tables, "")
            )
        };
        let app = AppFile::new(&manifest("sqlite", "redb"));
        let host = Weft::app(&app, &[]);
        for statement in [
            "CREATE TABLE t (n INTEGER PRIMARY KEY, m INTEGER)",
            "INSERT INTO t VALUES (1, 'no number')",
        ] {
            host.cli(&["sql", "books", statement]).await;
        }
        app.write(&manifest(
            &at("postgres", &postgres.url()),
            &at("redis", &redis.url()),
        ));
        assert_has(
            &host.cli_fails(3, &["deploy", &app.arg(), "--copy"]).await,
            "not an integer",
        );
        assert_eq!(backend(&host), "redb");
    }

    #[tokio::test]
    async fn data_does_not_move_during_a_rollout() {
        let lattice = Lattice::of(2).await;
        let host = &lattice.hosts[0];
        let app = store("redb, host: h2");
        lattice.deploy(&app).await;
        host.cli(&["deploy", &app.arg(), "--paused", "--set", "actors.kv.config.a=b"])
            .await;
        for refused in [
            &["provider", "move", "values", "--to", "h1"][..],
            &["deploy", &store("memory").arg(), "--copy"],
        ] {
            assert_has(&host.cli_fails(3, refused).await, "is being rolled out");
        }
        host.cli(&["rollout", "abort", "store"]).await;
        host.cli(&["provider", "move", "values", "--to", "h1"]).await;
    }

    #[tokio::test]
    async fn copy_that_would_leave_parts_of_postgres_behind_is_refused_with_their_names() {
        let server = Postgres::start();
        let parts = [
            ("CREATE TABLE t (n BIGINT PRIMARY KEY)", ""),
            ("INSERT INTO t VALUES (1)", ""),
            ("CREATE SCHEMA audit", ""),
            ("CREATE TABLE audit.log (line TEXT)", "the table audit.log"),
            ("CREATE SEQUENCE invoices", "the sequence invoices"),
            (
                "CREATE TABLE audit.parts (n BIGINT) PARTITION BY RANGE (n)",
                "the partitioned table audit.parts",
            ),
            ("CREATE TYPE mood AS ENUM ('good')", "the type mood"),
            (
                "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'",
                "the function one",
            ),
            (
                "CREATE PUBLICATION changes FOR ALL TABLES",
                "the publication changes",
            ),
            ("CREATE PUBLICATION nothing", "the publication nothing"),
            (
                "CREATE CAST (uuid AS bytea) WITH INOUT AS IMPLICIT",
                "the cast from uuid to bytea",
            ),
            ("CREATE COLLATION bytes FROM \"C\"", "the collation bytes"),
            (
                "CREATE TEXT SEARCH CONFIGURATION words (COPY = english)",
                "the text search configuration words",
            ),
            (
                "CREATE FUNCTION notice() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
                "the function notice",
            ),
            (
                "CREATE EVENT TRIGGER dropped ON sql_drop EXECUTE FUNCTION notice()",
                "the event trigger dropped",
            ),
        ];
        execute(&server.url(), &parts.map(|(statement, _)| statement)).await;
        let host = Weft::app(&tables(&at("postgres", &server.url())), &[]);
        let in_file = tables("sqlite");
        let refused = host.cli_fails(3, &["deploy", &in_file.arg(), "--copy"]).await;
        parts.iter().for_each(|(_, name)| assert_has(&refused, name));
        assert_eq!(backend(&host), "postgres");
        host.cli(&["deploy", &in_file.arg(), "--copy", "--leave-behind"])
            .await;
        assert_eq!(backend(&host), "sqlite");
        assert_eq!(host.cli(&["sql", "tables", "SELECT n FROM t"]).await, "n\n1\n");
    }

    #[tokio::test]
    async fn database_of_another_app_is_not_replaced() {
        let server = Postgres::start();
        execute(
            &server.url(),
            &["CREATE TABLE t (n BIGINT)", "INSERT INTO t VALUES (1)"],
        )
        .await;
        let host = Weft::app(&tables("sqlite"), &[]);
        host.cli(&["sql", "tables", "CREATE TABLE t (n INTEGER)"]).await;
        host.cli(&[
            "deploy",
            &AppFile::new(&books(&at("postgres", &server.url()), "")).arg(),
        ])
        .await;
        let same = tables(&at("postgres", &format!("{}?sslmode=disable", server.url())));
        let refused = host
            .cli_fails(3, &["deploy", &same.arg(), "--copy", "--replace"])
            .await;
        assert_has(&refused, "default/books/db would use the same database");
        assert_eq!(host.cli(&["sql", "books", "SELECT n FROM t"]).await, "n\n1\n");
    }
}

mod services {
    use super::*;

    #[tokio::test]
    async fn objects_under_another_url_are_not_copied_into_themselves() {
        let s3 = S3::start();
        let objects = |url: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: objects, routes: [{{ actor: blob }}],
               actors: {{ blob: {{ component: {}, links: {{ wasi:blobstore: {{ provider: objects }} }} }} }},
               providers: {{ objects: {{ capability: blob-store, backend: {} }} }} }}",
                component(BLOB),
                format_args!(
                    "s3, config: {{ bucket: {}, endpoint: '{url}', accessKeyId: {}, secretAccessKey: {} }}",
                    S3::BUCKET,
                    S3::ID,
                    S3::KEY
                )
            ))
        };
        let host = Weft::app(&objects(&s3.url()), &[]);
        host.send("POST", "/container?container=c", "").await;
        assert_eq!(
            host.send("PUT", "/object?container=c&name=o", "kept")
                .await
                .status,
            200
        );
        let port = weft_servers::free_port();
        let _same_bucket = s3.also_at(port);
        assert_is_not_copied(&host, &objects(&format!("http://127.0.0.1:{port}"))).await;
        assert_eq!(host.get("/object?container=c&name=o").await.text(), "kept");
    }

    #[tokio::test]
    async fn objects_are_copied_into_an_empty_plain_bucket_and_never_replace_its_objects() {
        let s3 = S3::start();
        let objects = |backend: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: objects, routes: [{{ actor: blob }}],
               actors: {{ blob: {{ component: {}, links: {{ wasi:blobstore: {{ provider: objects, shared: true }} }} }} }},
               providers: {{ objects: {{ capability: blob-store, backend: {backend} }} }} }}",
                component(BLOB)
            ))
        };
        let plain = objects(&format!(
            "s3, config: {{ bucket: {}, endpoint: '{}', accessKeyId: {}, secretAccessKey: {}, layout: plain }}",
            S3::BUCKET,
            s3.url(),
            S3::ID,
            S3::KEY
        ));
        let host = Weft::app(&objects("fs"), &[]);
        host.send("POST", "/container?container=c", "").await;
        host.send("PUT", "/object?container=c&name=o", "kept").await;
        assert_has(
            &host
                .cli_fails(3, &["deploy", &plain.arg(), "--copy", "--replace"])
                .await,
            "--replace is not allowed",
        );
        host.cli(&["deploy", &plain.arg(), "--copy"]).await;
        assert_eq!(host.get("/object?container=c&name=o").await.text(), "kept");
        host.cli(&["deploy", &objects("fs").arg(), "--no-copy"]).await;
        assert_has(
            &host.cli_fails(3, &["deploy", &plain.arg(), "--copy"]).await,
            "may belong to other programs",
        );
    }
}
