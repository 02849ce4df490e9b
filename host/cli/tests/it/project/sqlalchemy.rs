//! SQLAlchemy on both databases, and after its data has moved from one to the other.

use weft_servers::{Postgres, eventually};

use super::Folder;
use crate::support::{AppFile, Weft};

/// Builds the actor with an engine for `dialect`.
fn build(project: &Folder, dialect: &str) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sqlalchemy/app.py");
    project.run(&format!(
        "sed s/sqlite+weft/{dialect}+weft/ '{source}' >api/app.py; weft build"
    ));
}

fn manifest(project: &Folder, backend: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: post, routes: [{{ actor: api }}], providers: {{ db: {{ capability: sql, backend: {backend} }} }},
           actors: {{ api: {{ component: {:?}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
        project.0.path().join("build/api.wasm")
    ))
}

fn postgres(server: &Postgres) -> String {
    format!("postgres, config: {{ url: '{}' }}", server.url())
}

async fn check(weft: &Weft, method: &str, number: u32) {
    let reply = weft.send(method, &format!("/{number}"), "").await;
    let expected = format!("{number} LARGE {number} days, 0:00:01.500000");
    assert_eq!(reply.text(), expected, "{}", weft.log());
}

#[tokio::test]
#[ignore = "compiles an interpreter: `cargo xtask soak --only sdk` runs it"]
async fn uuids_enums_and_intervals_are_found_after_a_copy_to_postgres() {
    let project = Folder::empty();
    let server = Postgres::start();
    project.run("weft new . --lang python --with sql; echo SQLAlchemy >requirements.txt");
    build(&project, "sqlite");
    let weft = Weft::app(&manifest(&project, "sqlite"), &[]);
    check(&weft, "POST", 2).await;
    let moved = manifest(&project, &postgres(&server));
    weft.cli(&["deploy", &moved.arg(), "--copy"]).await;
    eventually("the actor answers", async || weft.get("/2").await.status == 200).await;
    check(&weft, "GET", 2).await;
    check(&weft, "POST", 3).await;
    assert!(server.run("SELECT count(*) FROM parcels").contains('2'));

    // An engine for Postgres uses the native types.
    build(&project, "postgresql");
    let server = Postgres::start();
    let weft = Weft::app(&manifest(&project, &postgres(&server)), &[]);
    check(&weft, "POST", 2).await;
    let types =
        server.run("SELECT concat_ws(' ', pg_typeof(id), pg_typeof(size), pg_typeof(transit)) FROM parcels");
    assert!(types.contains("uuid size interval"), "{types}");
}

#[tokio::test]
#[ignore = "compiles an interpreter: `cargo xtask soak --only sdk` runs it"]
async fn job_after_a_read_is_kept_unless_its_session_writes_or_fails() {
    let project = Folder::empty();
    project.run(&format!(
        "weft new . --lang python --with sql; echo SQLAlchemy psycopg2-binary | xargs -n1 >requirements.txt
        cp '{}/tests/sqlalchemy/jobs.py' api/app.py
        mkdir -p wit/deps; echo 'package test:jobs; interface later {{ run: func(name: string); }}' >wit/deps/jobs.wit
        sed -i 's|^world .* {{|& import test:jobs/later; export test:jobs/later;|' wit/api.wit
        sed -i 's|^    links:|&\\n      test:jobs/later: {{ actor: api, queue: sql }}|' app.yaml; weft build",
        env!("CARGO_MANIFEST_DIR")
    ));

    let server = Postgres::start();
    server.run("CREATE TABLE sent (name text); CREATE FUNCTION send(text) RETURNS void LANGUAGE sql AS 'INSERT INTO sent VALUES ($1)'");
    let app = AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: post, routes: [{{ actor: api }}], providers: {{ db: {{ capability: sql, backend: {} }} }},
           actors: {{ api: {{ component: {:?}, links: {{ weft:sql: {{ provider: db }}, test:jobs/later: {{ actor: api, queue: db }} }} }} }} }}",
        postgres(&server),
        project.0.path().join("build/api.wasm")
    ));
    let weft = Weft::app(&app, &[]);
    for ending in ["write", "rollback", "exception", "close", "lock", "open"] {
        for driver in ["psycopg2", "weft"] {
            let reply = weft.get(&format!("/{driver}/{ending}")).await;
            assert_eq!(reply.status, 200, "{}", weft.log());
        }
    }

    // Jobs run in the order in which they were stored, so no earlier job can be missing from this list.
    let sent = || server.run("SELECT '<' || string_agg(name, ' ' ORDER BY name) || '>' FROM sent");
    eventually("the last jobs have run", async || {
        sent().matches("/open").count() == 2
    })
    .await;
    let expected = "</psycopg2/close /psycopg2/lock /psycopg2/open /weft/close /weft/lock /weft/open>";
    eventually("only the kept jobs have run", async || sent().contains(expected)).await;
}
