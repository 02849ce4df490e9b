//! A deploy refuses settings that would give wrong results, mix data or open access.

use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use weft_servers::{Nats, Postgres};

use crate::support::apps::component;
use crate::support::guests::{HELLO, KV, SQL};
use crate::support::{AppFile, WITHOUT_ROOT_KEY, Weft, assert_has, request, send, weft};

const JWT: &str = "jwt: { issuer: me, audience: shop, jwks: 'http://127.0.0.1:1' }";

/// An app whose actor `web` has the further keys `actor`.
fn app(actor: &str, rest: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: shop, actors: {{ web: {{ component: {}, {actor} }} }}, {rest} }}",
        component(HELLO)
    ))
}

/// An app on Postgres, whose provider has the further keys `provider` and the further options `config`.
fn on_postgres(name: &str, url: &str, provider: &str, config: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: {name}, providers: {{ db: {{ backend: postgres, config: {{ url: '{url}', {config} }}, {provider} }} }},
           actors: {{ sql: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
        component(SQL)
    ))
}

#[tokio::test]
async fn dangerous_settings_are_refused_with_their_remedy() {
    let host = Weft::app(&app("", ""), &[]);
    let route = |jwt: &str| format!("routes: [{{ actor: web, jwt: {{ issuer: me, {jwt} }} }}]");
    let provider = |keys: &str| format!("providers: {{ db: {{ {keys} }} }}");

    for (actor, rest, remedy) in [
        ("env: { KEY: '***' }", String::new(), "put the real value"),
        ("args: ['***']", String::new(), "put the real value"),
        (
            "env: { TZ: Asia/Tokyo }",
            String::new(),
            "name the zone in the code",
        ),
        (
            "",
            provider("backend: redis, config: { url: 'redis://:***@127.0.0.1:1' }"),
            "put the real value",
        ),
        (
            "",
            provider("backend: redis, config: { url: 'redis://127.0.0.1:1', caFile: ca.pem }"),
            "rediss",
        ),
        (
            "",
            provider(
                "backend: postgres, config: { url: 'postgres://a@127.0.0.1:1/a?sslmode=prefer&sslrootcert=ca.pem' }",
            ),
            "sslmode=verify-full",
        ),
        ("", route("jwks: 'http://127.0.0.1:1'"), "add `audience`"),
        (
            "",
            "routes: [{ path: '/a/:id', redirect: '/b/:slug' }]".to_owned(),
            "correct the name",
        ),
        (
            "",
            route("audience: shop, jwks: 'http://id.invalid'"),
            "--allow-jwks-without-tls",
        ),
    ] {
        assert_has(
            &host.cli_fails(3, &["deploy", &app(actor, &rest).arg()]).await,
            remedy,
        );
    }

    let [one, two] = ["one", "two"].map(|name| {
        format!(
            "{name}: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: {name} }} }} }}",
            component(KV)
        )
    });
    let store = "{ backend: redis, config: { url: 'redis://127.0.0.1:1' } }";
    let text = format!(
        "{{ apiVersion: weft/v1, name: shop, actors: {{ {one}, {two} }}, providers: {{ one: {store}, two: {store} }} }}"
    );
    assert_has(
        &host.cli_fails(3, &["plan", &AppFile::new(&text).arg()]).await,
        "name the same store",
    );
    let apart = text
        .replace("provider: one", "provider: one, bucket: a")
        .replace("provider: two", "provider: two, bucket: b");
    host.cli(&["plan", &AppFile::new(&apart).arg()]).await;
}

#[tokio::test]
async fn guard_covers_each_spelling_and_is_removed_only_on_request() {
    let guarded = app(
        "",
        &format!(
            "routes: [{{ actor: web }}, {{ actor: web, path: /admin, {JWT} }}, {{ actor: web, path: /Staff, {JWT} }}, {{ actor: web, path: /admin/help }}]"
        ),
    );
    let host = Weft::app(&guarded, &[]);
    for (path, status) in [
        ("/admin", 401),
        ("/Admin/users", 400),
        ("/%41dmin", 400),
        ("/admin;a=b/users", 400),
        ("/staff", 400),
        ("/x/../STAFF", 400),
        // The actor has no such pages.
        ("/admin/help/Index", 404),
        ("/Other", 404),
    ] {
        assert_eq!(
            send(
                host.http,
                request("GET", path).body(crate::support::empty()).unwrap()
            )
            .await
            .status,
            status,
            "{path}"
        );
    }

    assert_has(
        &host
            .cli_fails(3, &["deploy", &app("", "routes: [{ actor: web }]").arg()])
            .await,
        "`jwt: none`",
    );
    host.cli(&["deploy", &app("", "routes: [{ actor: web, jwt: none }]").arg()])
        .await;
    assert_eq!(host.get("/admin").await.status, 404);
    assert_has(
        &host
            .cli(&["deploy", &app("", "routes: [{ actor: web }]").arg()])
            .await,
        "nothing to change",
    );
}

#[tokio::test]
async fn password_is_sealed_once_and_a_printed_manifest_deploys_as_it_was() {
    let server = Postgres::start();
    let shop = on_postgres("shop", &server.url(), "", "");
    let host = Weft::app(&shop, &[]);
    host.cli(&["sql", "shop", "SELECT 1"]).await;

    let printed = AppFile::new(&host.cli(&["get", "app", "shop", "--manifest"]).await);
    assert_has(&host.cli(&["deploy", &shop.arg()]).await, "nothing to change");
    host.cli(&["deploy", &printed.arg()]).await;
    host.cli(&["sql", "shop", "SELECT 1"]).await;

    let archive = shop.path().with_file_name("export.tar");
    host.cli(&["controller", "export", archive.to_str().unwrap()])
        .await;
    let exported = String::from_utf8_lossy_owned(std::fs::read(archive).unwrap());
    assert!(exported.contains("manifest-password-1") && !exported.contains("manifest-password-2"));
    assert!(!exported.contains(&format!(":{}@", Postgres::PASSWORD)));
}

#[tokio::test]
async fn no_export_has_the_password_of_a_variable() {
    let shop = app(
        "env: { DATABASE_URL: 'mysql://a:sesame@db/a', API_TOKEN: simsim }",
        "",
    );
    let host = Weft::app(&shop, &[]);
    assert_has(&host.cli(&["deploy", &shop.arg()]).await, "nothing to change");

    let archive = shop.path().with_file_name("export.tar");
    host.cli(&["controller", "export", archive.to_str().unwrap()])
        .await;
    let exported = String::from_utf8_lossy_owned(std::fs::read(archive).unwrap());
    assert!(
        exported.contains("mysql://a:${secret:")
            && !exported.contains("sesame")
            && !exported.contains("simsim")
    );
}

#[tokio::test]
async fn migrations_run_only_on_a_schema_that_is_theirs() {
    let server = Postgres::start();
    server.run("CREATE TABLE products (price int); INSERT INTO products VALUES (4900)");
    let [shop, preview] = ["shop", "preview"].map(|name| {
        let app = on_postgres(name, &server.url(), "migrations: .", "");
        app.beside("1_cents.sql", "UPDATE products SET price = price * 100");
        app
    });
    let host = Weft::app(&app("", ""), &[]);

    assert_has(
        &host.cli_fails(3, &["deploy", &shop.arg()]).await,
        "--skipped-migrations record",
    );
    host.cli(&["deploy", &shop.arg(), "--skipped-migrations", "record"])
        .await;
    preview.beside("2_free.sql", "UPDATE products SET price = 0");
    assert_has(
        &host.cli_fails(3, &["deploy", &preview.arg()]).await,
        "default/shop is deployed with this schema",
    );

    // A history from before it named its app is protected too.
    server.run("DELETE FROM weft_migrations WHERE name = '/app'");
    assert_has(
        &host.cli_fails(3, &["deploy", &preview.arg()]).await,
        "default/shop is deployed with this schema",
    );
    assert_has(&server.run("SELECT price FROM products"), "4900");

    host.cli(&["delete", "app", "shop"]).await;
    assert_has(
        &host.cli(&["deploy", &preview.arg()]).await,
        "+ migration 2_free.sql",
    );
}

#[tokio::test]
async fn only_a_new_provider_gets_the_time_zone_of_its_database() {
    let server = Postgres::start();
    server.run("ALTER DATABASE weft SET timezone = 'Asia/Tokyo'");
    let host = Weft::app(&on_postgres("new", &server.url(), "", ""), &[]);
    let zone = async |app| host.cli(&["sql", app, "SHOW TimeZone"]).await;
    assert_has(&zone("new").await, "Asia/Tokyo");

    // A provider that has been on SQLite has used UTC, like one whose record has no zone.
    let old = on_postgres("old", &server.url(), "", "");
    host.cli(&[
        "deploy",
        &old.arg(),
        "--set",
        "providers.db.backend=sqlite",
        "--set",
        "providers.db.config=null",
    ])
    .await;
    assert_has(
        &host.cli_fails(3, &["deploy", &old.arg()]).await,
        "`timeZone: utc`",
    );
    host.cli(&[
        "deploy",
        &on_postgres("old", &server.url(), "", "timeZone: utc").arg(),
    ])
    .await;
    host.cli(&["deploy", &old.arg(), "--set", "version=2"]).await;
    assert_has(&zone("old").await, "UTC");
}

#[tokio::test]
async fn host_refuses_an_open_admin_port_and_a_lattice_without_a_root_key_refuses_a_password() {
    let data = tempfile::tempdir().unwrap();
    let refused = weft(&[
        "up",
        "--admin",
        "0.0.0.0:0",
        "--data",
        data.path().to_str().unwrap(),
    ]);
    assert_has(
        &String::from_utf8_lossy(&refused.stderr),
        "--allow-admin-without-tls",
    );

    let nats = Nats::start("");
    let host = Weft::host_with(
        &nats.url(),
        "a",
        &["--controller"],
        &[WITHOUT_ROOT_KEY],
        Arc::new(data),
    );
    let shop = on_postgres("shop", "postgres://a:sesame@127.0.0.1:1/a", "", "");
    assert_has(
        &host.cli_fails(3, &["deploy", &shop.arg()]).await,
        "weft secret key new",
    );
}

#[tokio::test]
async fn advice_is_printed_once() {
    let host = Weft::app(&app("", ""), &[]);
    let shop = app("", "routes: [{ path: /a, redirect: /b, compress: true }]");
    let warnings = async |version| {
        String::from_utf8(
            host.try_cli(&["deploy", &shop.arg(), "--set", version])
                .await
                .stderr,
        )
        .unwrap()
    };

    assert_has(&warnings("version=1").await, "`compress` has no effect");
    assert_eq!(warnings("version=2").await, "");
}

#[tokio::test]
async fn password_that_cannot_be_sealed_is_refused() {
    let host = Weft::app(&app("", ""), &[]);
    for setting in ["config: { api-key: sesame }", "args: ['postgres://a:sesame@db']"] {
        let refused = host.cli_fails(3, &["deploy", &app(setting, "").arg()]).await;
        assert_has(&refused, "pass that value with `secrets` or `env`");
    }
}

/// Relays to `nats` on loopback, but describes it to each client as a server that listens on all addresses.
async fn as_if_on_the_network(nats: u16, listener: TcpListener) {
    let mut relays = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let (mut requests, mut to_client) = client.into_split();
        let (answers, mut to_server) = TcpStream::connect(("127.0.0.1", nats))
            .await
            .unwrap()
            .into_split();
        relays.spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await.map(drop) });

        relays.spawn(async move {
            let mut lines = BufReader::new(answers).split(b'\n');
            while let Some(mut line) = lines.next_segment().await? {
                if line.starts_with(b"INFO ") {
                    line = String::from_utf8_lossy(&line)
                        .replace(r#""host":"127.0.0.1""#, r#""host":"0.0.0.0""#)
                        .into();
                }
                line.push(b'\n');
                to_client.write_all(&line).await?;
            }
            Ok(())
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn host_joins_open_nats_on_the_network_only_with_the_flag() {
    let nats = Nats::start("");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("nats://{}", listener.local_addr().unwrap());
    let mut relay = JoinSet::new();
    relay.spawn(as_if_on_the_network(nats.port(), listener));

    let data = tempfile::tempdir().unwrap();
    let folder = data.path().to_str().unwrap();
    let refused = weft(&[
        "host",
        "--nats",
        &url,
        "--name",
        "a",
        "--data",
        folder,
        "--http",
        "127.0.0.1:0",
    ]);
    assert!(!refused.status.success());
    assert_has(
        &String::from_utf8_lossy(&refused.stderr),
        "--allow-nats-without-login",
    );

    let host = Weft::host(&url, "a", &["--allow-nats-without-login"], data.into());
    host.cli_until(&["get", "conditions"], "accepts clients without a login")
        .await;
}
