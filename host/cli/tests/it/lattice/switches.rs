//! A request keeps the stores that it began with on every host that it reaches, and follows a store that has moved.
#![expect(clippy::print_stdout, reason = "a failure must show which switch was running")]

use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_servers::{Azure, Nats, Postgres, Redis, S3, eventually};

use crate::support::guests::{COUNTER, FETCH, HELLO, MESSENGER};
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_all_ok, assert_has, under_requests};

const TABLE: &str = "CREATE TABLE counts (name TEXT PRIMARY KEY, n BIGINT)";
/// The backends of keys, rows and objects. The homes differ, so that the caller and the callee each reach some on another host.
const IN_FILES: [&str; 3] = ["redb, host: h1", "sqlite, host: h2", "fs, host: h1"];
const IN_MEMORY: [&str; 3] = ["memory, host: h2", "sqlite, host: h2", "memory, host: h2"];

/// The providers are named `keys`, `rows` and `files`, each followed by `suffix`. `more` has further providers.
fn app_with([keys, rows, files]: [&str; 3], suffix: &str, more: &str) -> AppFile {
    let actor = format!(
        "{{ component: {}, limits: {{ timeout: 10m }}, links: {{ test:counter/counts: {{ actor: back }}, \
        wasi:keyvalue: {{ provider: keys{suffix} }}, weft:sql: {{ provider: rows{suffix} }}, wasi:blobstore: {{ provider: files{suffix} }} }} }}",
        component(COUNTER)
    );
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors: {{ front: {actor}, back: {actor} }}
routes: [{{ actor: front }}]
providers:
  keys{suffix}: {{ capability: key-value, backend: {keys} }}
  rows{suffix}: {{ capability: sql, backend: {rows} }}
  files{suffix}: {{ capability: blob-store, backend: {files} }}
  {more}
"
    ))
}

fn app(backends: [&str; 3]) -> AppFile {
    app_with(backends, "", "")
}

fn at(backend: &str, url: &str) -> String {
    format!("{backend}, config: {{ url: '{url}' }}")
}

/// A lattice in which `back` runs only on h2.
async fn lattice_of(hosts: usize, app: &AppFile) -> Lattice {
    let lattice = Lattice::on(
        Nats::start_with_jetstream(""),
        hosts,
        &["--body-pause", "10m"],
        &[],
    )
    .await;
    lattice.deploy(app).await;
    lattice.place("back", "h2").await;

    lattice.cli(&["sql", "app", TABLE]);
    lattice
}

fn postgres() -> Postgres {
    let server = Postgres::start();
    server.run(TABLE);
    server
}

/// Begins a request that has used its stores once, and goes on when it gets its body.
async fn begin(host: &Weft) -> TcpStream {
    let counted = || host.log().matches("has counted once").count();
    let before = counted();

    let mut stream = TcpStream::connect(host.http).await.unwrap();
    let head = b"POST /tell HTTP/1.0\r\ncontent-length: 1\r\n\r\n";
    stream.write_all(head).await.unwrap();
    eventually("the request has counted once", async || counted() > before).await;
    stream
}

/// Begins a request whose guest waits for the body before it does anything else.
async fn begin_post(host: &Weft, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(host.http).await.unwrap();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 1\r\nexpect: 100-continue\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();

    let mut interim = *b"HTTP/1.1 100 Continue\r\n\r\n";
    stream.read_exact(&mut interim).await.unwrap();
    assert!(interim.starts_with(b"HTTP/1.1 100"));
    stream
}

async fn finish(mut request: TcpStream) -> String {
    request.write_all(b"x").await.unwrap();

    let mut response = String::new();
    request.read_to_string(&mut response).await.unwrap();
    response
}

async fn assert_finishes(request: TcpStream, during: &[&str]) {
    let response = finish(request).await;
    assert!(response.ends_with("counted"), "{during:?}: {response}");
}

/// Runs a command while each host has a long request and a series of short ones. None of them may fail.
async fn switch(lattice: &Lattice, command: &[&str]) {
    let long = join_all(lattice.hosts.iter().map(begin)).await;
    let switching = async {
        lattice.hosts[0].cli(command).await;
        lattice.settle().await;
    };

    println!("{command:?}");
    assert_all_ok(&under_requests(&lattice.hosts, "/", switching).await.1);
    for request in long {
        assert_finishes(request, command).await;
    }
}

/// Switches from each set of backends with homes to `shared`, and back.
async fn switch_every_pair(lattice: &Lattice, shared: [&str; 3]) {
    for backends in [shared, IN_MEMORY, shared, IN_FILES] {
        println!("to {backends:?}");
        switch(lattice, &["deploy", &app(backends).arg(), "--no-copy"]).await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn no_request_fails_when_a_deploy_swaps_a_backend_with_a_home_and_one_without() {
        let redis = Redis::start();
        let postgres = postgres();
        let nats = Nats::start_with_jetstream("");
        let rows = at("postgres", &postgres.url());
        let own_nats = at("nats", &nats.url());
        let lattice = lattice_of(2, &app(IN_FILES)).await;

        switch_every_pair(&lattice, [&at("redis", &redis.url()), &rows, &own_nats]).await;
        switch_every_pair(&lattice, [&own_nats, &rows, "nats"]).await;
        switch_every_pair(&lattice, ["nats", &rows, "nats"]).await;

        for host in &lattice.hosts {
            assert!(!host.log().contains("its data is lost"), "{}", host.log());
        }
    }

    #[tokio::test]
    async fn no_request_fails_during_a_rollback_a_new_link_or_a_new_name_of_a_provider() {
        let redis = Redis::start();
        let postgres = postgres();
        let shared = [
            &*at("redis", &redis.url()),
            &*at("postgres", &postgres.url()),
            "nats",
        ];
        let lattice = lattice_of(2, &app(IN_FILES)).await;

        switch(&lattice, &["deploy", &app(shared).arg(), "--no-copy"]).await;
        switch(&lattice, &["rollback", "app"]).await;

        let spare = "spare: { capability: key-value, backend: redb, host: h2 }";
        switch(
            &lattice,
            &["deploy", &app_with(IN_FILES, "", spare).arg(), "--no-copy"],
        )
        .await;

        // Each link changes separately, so only the requests from before both changes count in one store.
        let long = join_all(lattice.hosts.iter().map(begin)).await;
        for actor in ["front", "back"] {
            lattice.cli(&["link", "put", actor, "wasi:keyvalue", "--to", "spare"]);
        }
        lattice.settle().await;
        for request in long {
            assert_finishes(request, &["link", "put"]).await;
        }

        switch(
            &lattice,
            &["deploy", &app_with(shared, "-renamed", "").arg(), "--no-copy"],
        )
        .await;
        switch(&lattice, &["deploy", &app(IN_FILES).arg(), "--no-copy"]).await;
    }

    #[tokio::test]
    async fn running_request_keeps_no_permission_that_was_revoked() {
        let redis = Redis::start();
        let lattice = lattice_of(2, &app(IN_FILES)).await;
        let owner = |allowed: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: owner, actors: {{ hello: {{ component: {} }} }},
                   providers: {{ shared: {{ capability: key-value, backend: {}, allowFrom: [{allowed}] }} }} }}",
                component(HELLO),
                at("redis", &redis.url())
            ))
        };

        let request = begin(&lattice.hosts[0]).await;
        lattice.cli(&["link", "delete", "back", "wasi:keyvalue"]);
        lattice.settle_with(9).await;
        assert_has(&finish(request).await, "in the callee");

        lattice.cli(&["deploy", &owner("default/app").arg()]);
        for actor in ["front", "back"] {
            lattice.cli(&[
                "link",
                "put",
                actor,
                "wasi:keyvalue",
                "--to",
                "default/owner/shared",
            ]);
        }
        lattice.settle().await;

        let request = begin(&lattice.hosts[0]).await;
        lattice.cli(&["deploy", &owner("").arg(), "--break-callers"]);
        lattice.settle_with(9).await;
        assert_has(&finish(request).await, "no longer lists this app");
    }

    #[tokio::test]
    async fn running_request_keeps_no_http_link_whose_permission_was_revoked() {
        let lattice = Lattice::of(1).await;
        let owner = |allowed: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: owner, actors: {{ hello: {{ component: {}, allowFrom: [{allowed}] }} }} }}",
                component(HELLO)
            ))
        };
        let caller = AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: app, routes: [{{ actor: front }}], actors: {{ front: {{ component: {},
               limits: {{ timeout: 10m }}, links: {{ wasi:http/outgoing-handler: {{ actor: default/owner/hello }} }} }} }} }}",
            component(FETCH)
        ));
        lattice.deploy(&owner("default/app")).await;
        lattice.deploy(&caller).await;

        let path = "/?url=http://hello/";
        assert_has(&finish(begin_post(&lattice.hosts[0], path).await).await, "Hello");

        let request = begin_post(&lattice.hosts[0], path).await;
        lattice.cli(&["deploy", &owner("").arg(), "--break-callers"]);
        lattice.settle_with(9).await;
        assert_has(&finish(request).await, "HttpRequestDenied");
    }

    #[tokio::test]
    async fn message_of_a_running_request_reaches_the_subscribers_of_a_replaced_or_renamed_provider() {
        let post = |name: &str, backend: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: post, routes: [{{ actor: both }}],
                   actors: {{ both: {{ component: {}, limits: {{ timeout: 10m }},
                     links: {{ wasmcloud:messaging: {{ provider: {name} }}, wasi:keyvalue: {{ provider: counts }} }} }} }},
                   providers: {{ {name}: {{ capability: messaging, backend: {backend} }}, counts: {{ capability: key-value, backend: memory }} }},
                   subscriptions: [{{ provider: {name}, subject: orders.*, actor: both }}] }}",
                component(MESSENGER)
            ))
        };
        let lattice = Lattice::on(Nats::start_with_jetstream(""), 2, &["--body-pause", "10m"], &[]).await;
        lattice.deploy(&post("events", "lattice")).await;

        let successors = [
            ("events", "jetstream"),
            ("events", "lattice"),
            ("renamed", "jetstream"),
        ];
        for (count, (name, backend)) in (1..).zip(successors) {
            let request = begin_post(&lattice.hosts[1], "/publish/orders.created").await;
            lattice.deploy(&post(name, backend)).await;
            lattice.settle().await;
            assert_has(&finish(request).await, "published");

            eventually(
                &format!("{name} on {backend} has delivered the message"),
                async || lattice.hosts[0].get("/heard/x").await.text() == format!("{count} orders.created"),
            )
            .await;
        }
    }

    #[tokio::test]
    async fn refused_copy_back_into_a_replaced_file_lets_its_requests_finish() {
        let redis = Redis::start();
        let lattice = lattice_of(2, &app(IN_FILES)).await;

        let request = begin(&lattice.hosts[1]).await;
        lattice.cli(&[
            "deploy",
            &app([&at("redis", &redis.url()), IN_FILES[1], IN_FILES[2]]).arg(),
            "--no-copy",
        ]);
        lattice.settle().await;
        let refused = lattice.hosts[0]
            .cli_fails(3, &["deploy", &app(IN_FILES).arg(), "--copy"])
            .await;

        assert_has(&refused, "running requests still use the previous store");
        assert_finishes(request, &["a refused copy"]).await;
    }

    #[tokio::test]
    async fn copy_back_into_a_replaced_file_lets_the_requests_of_other_stores_finish() {
        let redis = Redis::start();
        let other = |backend: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: other, actors: {{ hello: {{ component: {} }} }},
                   providers: {{ keys: {{ capability: key-value, backend: {backend} }} }} }}",
                component(HELLO)
            ))
        };
        let lattice = lattice_of(2, &app(IN_FILES)).await;
        lattice.deploy(&other(IN_FILES[0])).await;

        let request = begin(&lattice.hosts[1]).await;
        lattice.cli(&[
            "deploy",
            &app([&at("redis", &redis.url()), IN_FILES[1], IN_FILES[2]]).arg(),
            "--no-copy",
        ]);
        lattice.settle().await;
        lattice.deploy(&other(&at("redis", &redis.url()))).await;
        let back = other(IN_FILES[0]);
        lattice.hosts[0]
            .cli(&["deploy", &back.arg(), "--copy", "--replace"])
            .await;

        assert_finishes(request, &["the copy of another app"]).await;
    }

    #[tokio::test]
    async fn running_request_follows_its_stores_through_two_copies() {
        let redis = Redis::start();
        let postgres = Postgres::start();
        let shared = [
            &*at("redis", &redis.url()),
            &*at("postgres", &postgres.url()),
            "nats",
        ];
        let lattice = lattice_of(2, &app(IN_FILES)).await;

        let long = join_all(lattice.hosts.iter().map(begin)).await;
        switch(&lattice, &["deploy", &app(shared).arg(), "--copy"]).await;
        switch(&lattice, &["deploy", &app(IN_FILES).arg(), "--copy", "--replace"]).await;

        for request in long {
            assert_finishes(request, &["both copies"]).await;
        }
    }

    #[tokio::test]
    async fn running_request_follows_its_stores_when_their_home_is_drained_and_stopped() {
        let on_third = app(["redb, host: h3", "sqlite, host: h3", "fs, host: h3"]);
        let mut lattice = lattice_of(3, &on_third).await;
        let long = join_all(lattice.hosts[..2].iter().map(begin)).await;

        let drain = ["drain", "h3", "--move-data"];
        assert_all_ok(
            &under_requests(&lattice.hosts[..2], "/", lattice.hosts[0].cli(&drain))
                .await
                .1,
        );
        lattice.hosts.remove(2).stop();

        for request in long {
            assert_finishes(request, &drain).await;
        }
    }
}

mod services {
    use super::*;

    #[tokio::test]
    async fn no_request_fails_when_a_deploy_swaps_local_objects_and_those_in_a_cloud() {
        let s3 = S3::start();
        let azure = Azure::start();
        let on_s3 = format!(
            "s3, config: {{ bucket: {}, endpoint: '{}', accessKeyId: {}, secretAccessKey: {} }}",
            S3::BUCKET,
            s3.url(),
            S3::ID,
            S3::KEY
        );
        let on_azure = format!(
            "azure, config: {{ bucket: {}, endpoint: '{}', account: {}, accessKey: '{}' }}",
            Azure::CONTAINER,
            azure.url(),
            Azure::ACCOUNT,
            Azure::KEY
        );
        let lattice = lattice_of(2, &app(IN_FILES)).await;

        for files in [on_s3, on_azure] {
            switch_every_pair(&lattice, ["nats", IN_FILES[1], &files]).await;
        }
    }
}
