//! A provider gets the settings that it asks for, or its deploy says why it does not.

use weft_servers::{Nats, eventually};

use crate::support::apps::component;
use crate::support::guests::{BLOB, KV};
use crate::support::{AppFile, Weft, assert_has};

/// The app `name` with a key-value store. Only the app `served` has a route.
fn store(name: &str, backend: &str, config: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: {name}, routes: [{}],
           actors: {{ kv: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: values }} }} }} }},
           providers: {{ values: {{ capability: key-value, backend: {backend}, config: {{ {config} }} }} }} }}",
        if name == "served" { "{ actor: kv }" } else { "" },
        component(KV)
    ))
}

async fn warnings(host: &Weft, app: &AppFile) -> String {
    let output = host.try_cli(&["deploy", &app.arg()]).await;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{said}");
    said
}

#[tokio::test]
async fn bucket_that_would_lose_the_data_of_a_new_provider_is_refused() {
    let server = Nats::start_with_jetstream("");
    let on_nats = |name, more: &str| store(name, "nats", &format!("url: '{}', {more}", server.url()));
    let host = Weft::app(&on_nats("served", "ttlSeconds: 60, storage: memory"), &[]);
    eventually("the bucket exists", async || {
        host.send("PUT", "/b/k", "v").await.status == 200
    })
    .await;
    for (more, reason) in [
        (
            "storage: memory",
            "deletes values after 60s, because default/served has asked for that",
        ),
        ("ttlSeconds: 60", "is stored in memory instead of files"),
        (
            "ttlSeconds: 60, storage: memory, replicas: 3",
            "has `replicas: 1` instead of 3",
        ),
        (
            "ttlSeconds: 5, storage: memory",
            "was not created with a TTL of 5s",
        ),
    ] {
        assert_has(
            &host
                .cli_fails(3, &["deploy", &on_nats("orders", more).arg()])
                .await,
            reason,
        );
    }
    let limited = on_nats("orders", "ttlSeconds: 60, storage: memory, maxBytes: 1MiB");
    assert_has(&warnings(&host, &limited).await, "has no limit of its size");
    host.cli(&["deploy", &on_nats("orders", "bucket: orders").arg()])
        .await;
    assert_has(
        &warnings(&host, &on_nats("served", "storage: memory")).await,
        "deletes values after 60s",
    );
}

#[tokio::test]
async fn bucket_that_a_deploy_could_not_check_is_a_condition() {
    let mut server = Nats::start_with_jetstream("");
    let on_nats = |app, options| store(app, "nats", &format!("url: '{}', {options}", server.url()));
    let first = on_nats("served", "");
    let second = on_nats("orders", "replicas: 3");
    let host = Weft::app(&first, &[]);
    assert_eq!(host.send("PUT", "/b/k", "v").await.status, 200);
    server.kill();
    drop(host.try_cli(&["deploy", &second.arg()]).await);
    server.restart();
    let conditions = host
        .cli_until(&["get", "conditions"], "`replicas: 1` instead of 3")
        .await;
    assert_has(&conditions, "bucket of default/orders/");
}

#[tokio::test]
async fn subjects_of_a_publisher_that_another_stream_stores_are_a_condition() {
    let server = Nats::start_with_jetstream("");
    let app = |name: &str, stream: &str, target: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: {name},
               actors: {{ sender: {{ component: {}, links: {{ wasmcloud:messaging: {{ provider: {target} }}, wasi:keyvalue: {{ provider: keys }} }} }} }},
               providers: {{ keys: {{ capability: key-value, backend: memory }},
                            events: {{ capability: messaging, backend: jetstream, allowFrom: [default/guest],
                                        config: {{ url: '{}', stream: {stream} }} }} }} }}",
            component(crate::support::guests::MESSENGER),
            server.url()
        ))
    };
    let host = Weft::app(&app("owner", "first", "events"), &[]);
    drop(
        host.try_cli(&["deploy", &app("guest", "second", "default/owner/events").arg()])
            .await,
    );
    host.cli_until(
        &["get", "conditions"],
        "another stream stores some of these subjects",
    )
    .await;
}

#[test]
fn options_that_can_never_work_are_rejected_without_a_host() {
    for (provider, is_valid) in [
        ("key-value, backend: redis", false),
        ("key-value, backend: redis, config: { url: '127.0.0.1:1' }", false),
        (
            "key-value, backend: redis, config: { url: 'redis://a/cache' }",
            false,
        ),
        (
            "key-value, backend: redis, config: { url: 'redis://a', deployment: sentinel }",
            false,
        ),
        (
            "key-value, backend: redis, config: { url: '${secret:url}', caFile: /missing }",
            true,
        ),
        (
            "key-value, backend: nats, config: { url: 'a:4222', bucket: 'a b' }",
            false,
        ),
        (
            "key-value, backend: nats, config: { url: 'a:4222', creds: /missing }",
            true,
        ),
        (
            "sql, backend: postgres, config: { url: 'postgres://u@a/b?sslmode=yes' }",
            false,
        ),
        (
            "sql, backend: postgres, config: { url: 'postgres://u:${secret:password}@a/b' }",
            true,
        ),
        ("blob-store, backend: s3", false),
        ("messaging, backend: jetstream", true),
        ("messaging, backend: jetstream, config: { stream: own }", false),
    ] {
        let app = crate::support::AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: a, providers: {{ p: {{ capability: {provider} }} }} }}"
        ));
        let output = crate::support::weft(&["validate", &app.arg()]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_valid, "{provider}: {said}");
        assert_eq!(said.contains("no host can open"), !is_valid, "{provider}: {said}");
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn new_options_apply_to_open_embedded_stores() {
        let host = Weft::app(&store("served", "memory", ""), &[]);
        host.send("PUT", "/b/permanent", "v").await;
        host.cli(&["deploy", &store("served", "memory", "ttlSeconds: 1").arg()])
            .await;
        assert_eq!(host.send("PUT", "/b/expiring", "v").await.status, 200);
        eventually("the new value expires", async || {
            host.get("/b/expiring").await.status == 404
        })
        .await;
        assert_eq!(host.get("/b/permanent").await.text(), "v");

        host.cli(&["deploy", &store("cached", "redb", "").arg()]).await;
        assert_has(
            &warnings(&host, &store("cached", "redb", "cacheMiB: 64")).await,
            "when its host restarts",
        );

        for (limit_mib, is_stored) in [(1, false), (3, true), (1, false)] {
            let objects = AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: served, routes: [{{ actor: blob }}],
               actors: {{ blob: {{ component: {}, links: {{ wasi:blobstore: {{ provider: objects }} }} }} }},
               providers: {{ objects: {{ capability: blob-store, backend: fs, config: {{ objectMiB: {limit_mib} }} }} }} }}",
                component(BLOB)
            ));
            host.cli(&["deploy", &objects.arg()]).await;
            host.send("POST", "/container?container=c", "").await;
            let written = host.send("POST", "/fill?container=c&name=o&mib=2", "").await;
            assert_eq!(written.status == 200, is_stored, "{}", written.text());
        }
    }
}

#[tokio::test]
async fn changed_limits_of_an_existing_stream_or_container_are_reported() {
    let server = Nats::start_with_jetstream("");
    let app = |events: &str, files: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: served, routes: [{{ actor: blob }}],
               actors: {{ blob: {{ component: {blob}, links: {{ wasi:blobstore: {{ provider: files }} }} }} }},
               providers: {{ events: {{ capability: messaging, backend: jetstream, config: {{ url: '{url}', {events} }} }},
                             files: {{ capability: blob-store, backend: nats, config: {{ url: '{url}', {files} }} }} }} }}",
            blob = component(BLOB),
            url = server.url(),
        ))
    };
    let first = app("maxMiB: 16", "");
    let host = Weft::app(&first, &[]);
    assert_eq!(host.send("POST", "/container?container=c", "").await.status, 200);
    assert!(!warnings(&host, &first).await.contains("instead of"));

    let changed = app("maxMiB: 64, maxAgeHours: 720, replicas: 3", "maxBytes: 1MiB");
    let said = warnings(&host, &changed).await;
    for difference in [
        "the stream weft has `replicas: 1` instead of `replicas: 3`",
        "a limit of 16MiB instead of `maxMiB: 64`",
        "an age limit of 168h instead of `maxAgeHours: 720`",
        "the container c has no limit of its size instead of `maxBytes: 1MiB`",
    ] {
        assert_has(&said, difference);
    }
    assert!(!warnings(&host, &changed).await.contains("instead of"));
    host.cli_until(&["get", "conditions"], "instead of `replicas: 3`")
        .await;
}
