//! The database on which `weft test` tests an app that uses Postgres.

use weft_servers::Postgres;

use super::{APP, Folder};
use crate::support::assert_has;
use crate::support::guests::HELLO;

const ORDER: &str =
    r#"weft test weft sql app "INSERT INTO orders (total) VALUES (5) RETURNING 'order ' || id AS made""#;

fn project() -> Folder {
    let project = Folder::of(HELLO);
    let provider = "providers:\n  db: { capability: sql, backend: postgres, config: { url: '${secret:url}' }, migrations: migrations }";
    project.write("app.yaml", &APP.replace("providers:", provider));
    project.write(
        "migrations/1.sql",
        "CREATE TABLE orders (\nid SERIAL PRIMARY KEY, total INTEGER);",
    );
    project
}

#[test]
fn each_run_creates_and_drops_its_own_database_on_the_named_server() {
    let project = project();
    let postgres = Postgres::start();
    project.write(".env", &format!("WEFT_TEST_POSTGRES={}", postgres.url()));

    assert_has(&project.run(ORDER), "order 1");
    assert_has(&project.run(ORDER), "order 1");
    assert_has(
        &project.fails("weft test false"),
        "db uses an empty Postgres database",
    );
    assert_has(
        &project.fails(&format!(
            "WEFT_TEST_POSTGRES='{}?dbname=weft' {ORDER}",
            postgres.url()
        )),
        "must have the form",
    );

    assert_eq!(
        postgres.run("SELECT count(*) FROM pg_database WHERE datname LIKE 'weft_test%'"),
        "0"
    );
    assert_eq!(
        postgres.run("SELECT count(*) FROM pg_tables WHERE tablename = 'orders'"),
        "0"
    );
}

#[test]
fn postgres_of_the_machine_is_started_and_leaves_nothing_behind() {
    let programs = weft_servers::program("postgres", "postgres").with_file_name("");
    let output = project().run(&format!(
        "chmod 755 .; mkdir -m 755 tmp; PATH={programs:?}:$PATH TMPDIR=$PWD/tmp {ORDER}; rmdir tmp"
    ));
    assert_has(&output, "order 1");
}

#[test]
fn sqlite_replaces_postgres_only_for_migrations_that_it_understands() {
    let project = project();
    project.run("mkdir broken; touch broken/initdb broken/postgres");
    let without_server = format!("PATH=$PWD/broken:$PATH {ORDER}");

    let refusal = project.fails(&without_server);
    assert_has(&refusal, "misread `id SERIAL` in line 2 of 1.sql");
    assert_has(&refusal, "set WEFT_TEST_POSTGRES");

    project.run("sed -i s/SERIAL/INTEGER/ migrations/1.sql");
    assert_has(&project.run(&without_server), "order 1");

    project.run("cd migrations; mkdir SQLite; mv 1.sql SQLite/");
    assert_has(
        &project.run(&format!("WEFT_TEST_POSTGRES=unused {ORDER}")),
        "db uses sqlite instead of postgres",
    );
}
