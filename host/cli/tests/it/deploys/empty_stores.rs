//! A change may leave an empty store without a flag, but no acknowledged write stays behind in that store.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use weft_servers::{Redis, Signal, eventually};

use crate::support::apps::component;
use crate::support::guests::{BLOB, KV, SQL};
use crate::support::lattice::{Lattice, hosts_of};
use crate::support::{AppFile, Weft, assert_has};

/// An app whose actor has the `link`. The provider `one` has the `backend`.
fn app(link: &str, backend: &str, more: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: shop, routes: [{{ actor: web }}],
           actors: {{ web: {{ component: {}, links: {{ wasi:keyvalue: {{ {link} }} }} }} }},
           providers: {{ one: {{ backend: {backend} }}, two: {{ backend: redb }} }}, {more} }}",
        component(KV)
    ))
}

fn on_redis(redis: &Redis, database: u32) -> String {
    format!("redis, config: {{ url: '{}/{database}' }}", redis.url())
}

/// Begins a request on `host` before `change`, and lets it write afterwards. Returns the response.
async fn write_across(host: &Weft, change: impl Future) -> String {
    let mut stream = TcpStream::connect(host.http).await.unwrap();
    let head = "PUT /default/key HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 4\r\n\r\nla";
    host.wait_until_idle().await;
    stream.write_all(head.as_bytes()).await.unwrap();
    host.wait_until_live(1).await;

    change.await;
    stream.write_all(b"te").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Holds the writes through `links` to the store `one`, as the host that makes a change does. No links end the hold.
async fn hold(host: &Weft, id: u32, links: &[&str]) {
    assert_has(&try_to_hold(host, id, links).await, "HTTP/1.1 200");
}

async fn try_to_hold(host: &Weft, id: u32, links: &[&str]) -> String {
    let body = serde_json::json!({ "id": id, "provider": "default/shop/one", "links": links, "index": 0 })
        .to_string();
    let request = format!(
        "POST /v1/providers/hold HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );

    let mut stream = UnixStream::connect(host.data.path().join("admin.sock"))
        .await
        .unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn blob_store_with_an_empty_container_is_not_empty() {
    let on = |provider: &str| {
        AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: shop, routes: [{{ actor: web }}],
               actors: {{ web: {{ component: {}, links: {{ wasi:blobstore: {{ provider: {provider} }} }} }} }},
               providers: {{ one: {{ backend: fs }}, two: {{ backend: fs }} }} }}",
            component(BLOB)
        ))
    };
    let host = Weft::app(&on("one"), &[]);

    host.send("POST", "/container?container=c", "").await;
    assert_has(
        &host.cli_fails(3, &["deploy", &on("two").arg()]).await,
        "The old store has data",
    );
    host.send("DELETE", "/container?container=c", "").await;
    host.cli(&["deploy", &on("two").arg()]).await;
}

#[tokio::test]
async fn request_from_before_the_change_cannot_write_to_the_store_that_was_left() {
    let redis = Redis::start();
    let first = app("provider: one", "redb", "");
    let host = Weft::app(&first, &[]);

    for next in [
        app("provider: two", "redb", ""),
        app("provider: one, bucket: other", "redb", ""),
        app("provider: one, shared: true", "redb", ""),
        app("provider: one", &on_redis(&redis, 0), ""),
    ] {
        let response = write_across(&host, host.cli(&["deploy", &next.arg()])).await;
        assert_has(&response, "nothing was written");

        // Each store takes writes as soon as a link leads to it.
        for back in [Some(&first), None] {
            assert_eq!(host.send("PUT", "/default/key", "new").await.status, 200);
            assert_eq!(host.send("DELETE", "/default/key", "").await.status, 200);
            if let Some(back) = back {
                host.cli(&["deploy", &back.arg()]).await;
            }
        }
    }
}

#[tokio::test]
async fn rollout_is_promoted_only_while_the_store_that_it_leaves_is_empty() {
    let host = Weft::app(&app("provider: one", "redb", ""), &[]);
    let with_steps = app("provider: two", "redb", "rollout: { steps: [50%] }");
    assert_has(
        &host.cli_fails(3, &["deploy", &with_steps.arg()]).await,
        "both revisions get calls",
    );

    let next = app("provider: two", "redb", "");
    host.cli(&["deploy", &next.arg(), "--paused"]).await;
    assert_eq!(host.send("PUT", "/default/key", "kept").await.status, 200);
    assert_has(
        &host.cli_fails(3, &["rollout", "promote", "shop"]).await,
        "The old store has data",
    );
    host.cli(&["rollout", "resume", "shop"]).await;
    host.cli_until(&["get", "rollouts"], "failed").await;
    assert_eq!(host.get("/default/key").await.text(), "kept");

    assert_eq!(host.send("DELETE", "/default/key", "").await.status, 200);
    host.cli(&["deploy", &next.arg(), "--paused"]).await;
    host.cli(&["rollout", "promote", "shop"]).await;
}

#[tokio::test]
async fn left_database_takes_migrations_and_needs_a_flag_while_another_actor_uses_it() {
    let file = AppFile::new("");
    let deploy = |one: &str, two: &str| {
        let actor = |provider| {
            format!(
                "{{ component: {}, links: {{ weft:sql: {{ provider: {provider} }} }} }}",
                component(SQL)
            )
        };
        file.write(&format!(
            "{{ apiVersion: weft/v1, name: shop, actors: {{ one: {}, two: {} }},
               providers: {{ old: {{ backend: sqlite, migrations: migrations }}, new: {{ backend: sqlite }} }} }}",
            actor(one),
            actor(two)
        ));
        file.arg()
    };
    std::fs::create_dir(file.path().with_file_name("migrations")).unwrap();
    file.beside("migrations/0001_a.sql", "CREATE TABLE a (id INTEGER);");
    deploy("old", "old");
    let host = Weft::app(&file, &[]);

    assert_has(
        &host.cli_fails(3, &["deploy", &deploy("new", "old")]).await,
        "another link or a queue still uses it",
    );
    host.cli(&["deploy", &deploy("new", "new")]).await;
    file.beside("migrations/0002_b.sql", "CREATE TABLE b (id INTEGER);");
    assert_has(&host.cli(&["deploy", &deploy("old", "old")]).await, "0002_b.sql");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn host_refuses_writes_until_it_learns_the_outcome_of_the_change_that_paused_them() {
        let host = Weft::app(&app("provider: one", "redb", ""), &[]);
        hold(&host, 1, &["default/shop/web default"]).await;
        hold(&host, 2, &[]).await;

        let refused = host.send("PUT", "/default/key", "late").await;
        assert_has(refused.text(), "nothing was written");
        assert_eq!(host.get("/default/key").await.status, 404);
        let failed =
            r#"weft_provider_duration_seconds_count{weft_provider="default/shop/one",weft_outcome="failed""#;
        assert_eq!(host.metric(failed).await, Some(1.0));

        hold(&host, 1, &[]).await;
        let is_written = async || host.send("PUT", "/default/key", "kept").await.status == 200;
        eventually("the store takes writes again", is_written).await;
    }

    #[tokio::test]
    async fn host_that_hears_nothing_resumes_its_writes_only_after_the_leader_has_answered() {
        let redis = Redis::start();
        let lattice = Lattice::of(2).await;
        let (leader, other) = (&lattice.hosts[0], &lattice.hosts[1]);
        lattice
            .deploy(&app("provider: one", &on_redis(&redis, 0), ""))
            .await;
        let is_written = async || other.send("PUT", "/default/key", "kept").await.status == 200;

        hold(other, 1, &["default/shop/web default"]).await;
        leader.freeze();
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(25) {
            assert!(!is_written().await);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }

        leader.signal(Signal::CONT);
        eventually("the store takes writes again", is_written).await;
    }

    #[tokio::test]
    async fn host_that_starts_without_a_controller_does_not_write_to_a_store_that_was_left_meanwhile() {
        for flags in [&[][..], &["--copy"]] {
            let redis = Redis::start();
            let on = |database| app("provider: one", &on_redis(&redis, database), "");
            let mut lattice = Lattice::of(2).await;
            lattice.deploy(&on(0)).await;
            let data = lattice.hosts.pop().unwrap().stop();
            let leader = &lattice.hosts[0];
            eventually("the host has left", async || hosts_of(leader).await.len() == 1).await;

            let next = on(1);
            leader.cli(&[&["deploy", &next.arg()], flags].concat()).await;
            leader.freeze();
            let other = Weft::host(&lattice.nats.url(), "h2", &[], data);
            other.cli_until(&["get", "conditions"], "trust-records").await;
            assert_ne!(other.send("PUT", "/default/key", "lost").await.status, 200);
            assert_has(&try_to_hold(&other, 1, &["any"]).await, "it is starting");

            leader.signal(Signal::CONT);
            let is_written = async || other.send("PUT", "/default/key", "kept").await.status == 200;
            eventually("the new store takes writes", is_written).await;
            assert_eq!(leader.get("/default/key").await.text(), "kept");
        }
    }

    #[tokio::test]
    async fn lost_host_keeps_an_empty_store_in_use_although_the_leader_has_restarted() {
        let redis = Redis::start();
        let on = |database| app("provider: one", &on_redis(&redis, database), "");
        let mut lattice = Lattice::of(2).await;
        lattice.deploy(&on(0)).await;
        lattice.hosts[1].freeze();
        lattice.hosts[0].cli_until(&["get", "hosts"], "gone").await;

        let data = lattice.hosts.remove(0).stop();
        let leader = Weft::host(&lattice.nats.url(), "h1", &["--controller"], data);
        let next = on(1);
        let deploy = ["deploy", &next.arg()];
        assert_has(&leader.cli_fails(3, &deploy).await, "h2 has fallen silent");

        leader.cli(&["delete", "host", "h2"]).await;
        leader.cli(&deploy).await;
    }

    #[tokio::test]
    async fn first_write_on_another_host_is_refused_or_kept_whenever_it_comes() {
        let redis = Redis::start();
        let on = |database| app("provider: one", &on_redis(&redis, database), "");
        let lattice = Lattice::of(2).await;
        let (leader, other) = (&lattice.hosts[0], &lattice.hosts[1]);
        lattice.deploy(&on(0)).await;

        let response = write_across(other, leader.cli(&["deploy", &on(1).arg()])).await;
        assert_has(&response, "nothing was written");

        for round in 2..12 {
            let next = on(round);
            let write = async {
                tokio::time::sleep(Duration::from_millis(12 * u64::from(round - 2))).await;
                other.send("PUT", "/default/key", "first").await
            };
            let deploy = ["deploy", &next.arg()];
            let (deployed, written) = tokio::join!(leader.try_cli(&deploy), write);

            let is_read = leader.get("/default/key").await.status == 200;
            assert_eq!(written.status == 200, is_read, "round {round}: {deployed:?}");
            assert_eq!(leader.send("DELETE", "/default/key", "").await.status, 200);
        }

        other.freeze();
        let is_gone = async || hosts_of(leader).await.len() == 1;
        eventually("the other host is gone", is_gone).await;
        assert_has(
            &leader.cli_fails(3, &["deploy", &on(12).arg()]).await,
            "h2 has fallen silent",
        );
    }
}
