//! The options of Postgres, Redis and the blob stores in the cloud.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use http::{HeaderMap, Method, StatusCode, Uri};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use weft_servers::{Certificate, Nats, Postgres, Redis, eventually, free_port, when};

use super::{on_server, providers, refuses_large_object, succeeds};
use crate::support::{Weft, assert_has, full, request, send};

/// The number of connections on which the provider `name` runs three transactions that are sent at once.
async fn connections_used(host: &Weft, name: &str) -> usize {
    const PROCESS: &str = r#"[{ "sql": "SELECT pg_backend_pid()" }]"#;
    let path = format!("/{name}/transaction?commit=1&ms=100");
    let replies = join_all((0..3).map(|_| succeeds(host, "POST", &path, PROCESS))).await;

    let processes: BTreeSet<&str> = replies.iter().map(|reply| reply.text()).collect();
    processes.len()
}

#[tokio::test]
async fn postgres_gets_the_isolation_connections_and_authority_of_its_provider() {
    const ISOLATION: &str = r#"[{ "sql": "SELECT current_setting('transaction_isolation')" }]"#;
    let folder = tempfile::tempdir().unwrap();
    let files = Certificate::make(folder.path());
    let server = Postgres::start_with_tls(&files);

    let url = server.url();
    let verified = format!("{url}?sslmode=verify-full");
    let trust = format!("caFile: {}", files.authority.display());
    let variants = [
        ("plain", on_server("postgres", &url, "")),
        (
            "single",
            on_server("postgres", &url, "isolation: serializable, connections: 1"),
        ),
        (
            "repeatable",
            on_server("postgres", &url, "isolation: repeatable-read"),
        ),
        (
            "committed",
            on_server("postgres", &url, "isolation: read-committed"),
        ),
        ("trusting", on_server("postgres", &verified, &trust)),
        ("distrusting", on_server("postgres", &verified, "")),
    ];
    let host = Weft::app(&providers("sql", &variants), &[]);

    for (name, level) in [
        ("plain", "serializable"),
        ("single", "serializable"),
        ("repeatable", "repeatable read"),
        ("committed", "read committed"),
    ] {
        let reply = succeeds(&host, "POST", &format!("/{name}/transaction?commit=1"), ISOLATION).await;
        assert_eq!(reply.json()[0]["rows"][0][0], level, "{name}");
    }

    succeeds(&host, "POST", "/trusting/transaction?commit=1", ISOLATION).await;
    let refused = host
        .send("POST", "/distrusting/transaction?commit=1", ISOLATION)
        .await;
    assert_eq!(refused.status, 503);

    eventually("transactions overlap", async || {
        connections_used(&host, "plain").await > 1
    })
    .await;
    eventually("transactions take turns", async || {
        connections_used(&host, "single").await == 1
    })
    .await;
}

#[tokio::test]
async fn standby_of_the_hosts_region_serves_the_reads_of_get_requests() {
    const QUERY: &str = r#"{ "sql": "SELECT standby FROM server" }"#;
    let primary = Postgres::start();
    primary.run("CREATE VIEW server AS SELECT pg_is_in_recovery() AS standby");
    let standby = primary.start_standby(primary.port());

    let nats = Nats::start("");
    let data = Arc::new(tempfile::tempdir().unwrap());
    let host = Weft::host(
        &nats.url(),
        "us-1",
        &["--controller", "--label", "region=us"],
        data,
    );
    let keys = format!(
        "{}, region: eu, standbys: {{ us: '{}' }}",
        on_server("postgres", &primary.url(), ""),
        standby.url()
    );
    let file = providers("sql", &[("db", keys)]);
    host.cli(&["deploy", &file.arg()]).await;

    eventually("the standby answers", async || {
        let read = request("GET", "/db/query").header("x-read", "1");
        let reply = send(host.http, read.body(full(QUERY)).unwrap()).await;
        when(reply, |reply| reply.text().contains("[[true]]"))
    })
    .await;
    assert_has(
        succeeds(&host, "POST", "/db/query", QUERY).await.text(),
        "[[false]]",
    );
}

#[tokio::test]
async fn redis_is_reached_with_the_certificate_and_deployment_of_its_provider() {
    let folder = tempfile::tempdir().unwrap();
    let files = Certificate::make(folder.path());
    let combined = folder.path().join("combined.pem");
    let parts = [&files.certificate, &files.key].map(|path| std::fs::read_to_string(path).unwrap());
    std::fs::write(&combined, parts.concat()).unwrap();

    let port = free_port();
    let server = Redis::start_with_tls(port, &files);
    let authority = files.authority.to_str().unwrap();
    server.cli(&[
        "config",
        "set",
        "tls-ca-cert-file",
        authority,
        "tls-auth-clients",
        "yes",
    ]);
    let sentinel = Redis::start_sentinel(
        "shop",
        server.port(),
        "sentinel down-after-milliseconds shop 600000\nuser default off\nuser guard on >word +@all &*",
    );

    let tls = format!("rediss://127.0.0.1:{port}");
    let by_tls = |options: &str| on_server("redis", &tls, &format!("caFile: {authority}, {options}"));
    let pair = format!(
        "certFile: {}, certKeyFile: {}",
        files.certificate.display(),
        files.key.display()
    );
    let service = "deployment: sentinel, service: shop, sentinelPassword: word";
    let variants = [
        ("pair", by_tls(&pair)),
        ("combined", by_tls(&format!("certFile: {}", combined.display()))),
        ("anonymous", by_tls("")),
        (
            "sentinel",
            on_server(
                "redis",
                &sentinel.url(),
                &format!("{service}, sentinelUser: guard"),
            ),
        ),
        ("default-user", on_server("redis", &sentinel.url(), service)),
        ("server", on_server("redis", &server.url(), "deployment: server")),
        (
            "cluster",
            on_server("redis", &server.url(), "deployment: cluster"),
        ),
    ];
    let host = Weft::app(&providers("key-value", &variants), &[]);

    for name in ["pair", "combined", "sentinel", "server"] {
        succeeds(&host, "PUT", &format!("/{name}/b/k"), "v").await;
    }

    // The client of a cluster asks for slots, which a single server does not have.
    for name in ["anonymous", "default-user", "cluster"] {
        let reply = host.send("PUT", &format!("/{name}/b/k"), "v").await;
        assert_ne!(reply.status, 200, "{name}");
    }
}

#[tokio::test]
async fn operations_on_a_silent_server_end_at_the_timeout_of_their_provider() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    let variants = [
        (
            "nats",
            on_server("nats", &format!("nats://{address}"), "timeoutMs: 23"),
        ),
        (
            "redis",
            on_server("redis", &format!("redis://{address}"), "timeoutMs: 34"),
        ),
    ];
    let host = Weft::app(&providers("key-value", &variants), &[]);

    for (path, reason) in [("/nats/b/k", "within 23ms"), ("/redis/b/k", "within 34ms")] {
        assert_eq!(host.get(path).await.status, 500);
        host.wait_for_log(reason).await;
    }
}

#[tokio::test]
async fn requests_to_a_cloud_have_the_bucket_layout_and_login_of_their_provider() {
    // The server has only empty buckets, and notes each request.
    let requests = Arc::new(Mutex::new(Vec::<String>::new()));
    let noted = requests.clone();
    let router = axum::Router::new().fallback(move |method: Method, uri: Uri, headers: HeaderMap| {
        noted.lock().push(format!("{} {headers:?}", uri.path()));
        let status = if method == Method::GET {
            StatusCode::OK
        } else {
            StatusCode::NOT_FOUND
        };
        // With a listing that it cannot read, a provider would fail its health checks and refuse all calls.
        let listing = if headers.contains_key("x-ms-version") {
            "<EnumerationResults><Blobs/></EnumerationResults>"
        } else {
            "<ListBucketResult/>"
        };
        std::future::ready((status, listing))
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, router).await.unwrap() });

    let cloud = |backend: &str, options: &str| {
        format!("backend: {backend}, config: {{ endpoint: '{endpoint}', {options} }}")
    };
    let s3 = |options: &str| {
        cloud(
            "s3",
            &format!("accessKeyId: own, secretAccessKey: key, {options}"),
        )
    };
    let tuned =
        "bucket: two, region: eu-north-1, sessionToken: brief, prefix: team, layout: plain, objectMiB: 1";
    let variants = [
        ("usual", s3("bucket: one, layout: weft, addressing: path")),
        ("tuned", s3(tuned)),
        (
            "azure",
            cloud(
                "azure",
                "bucket: three, account: shop, accessKey: a2V5, layout: plain",
            ),
        ),
    ];
    let file = providers("blob-store", &variants);

    // The keys of a provider take precedence over the identity of its host.
    let identity = [
        ("AWS_ACCESS_KEY_ID", "host"),
        ("AWS_SECRET_ACCESS_KEY", "host"),
        ("IDENTITY_ENDPOINT", endpoint.as_str()),
    ];
    let host = Weft::up(
        &[file.path()],
        &[],
        &identity,
        Arc::new(tempfile::tempdir().unwrap()),
    );

    for (name, path, login) in [
        ("usual", "/one/shared/c/container ", "Credential=own/"),
        ("usual", "/one/shared/c/container ", "/us-east-1/s3/"),
        ("tuned", "/two/team/c/o ", "/eu-north-1/s3/"),
        ("tuned", "/two/team/c/o ", r#""x-amz-security-token": "brief""#),
        ("azure", "/three/c/o ", "SharedKey shop:"),
    ] {
        let seen = eventually(&format!("the server is asked for {path}"), async || {
            host.get(&format!("/{name}/info?container=c&name=o")).await;
            let all = requests.lock().clone();
            let found = all.iter().find(|line| line.starts_with(path)).cloned();
            found.ok_or_else(|| all.join("\n"))
        })
        .await;
        assert_has(&seen, login);
    }

    refuses_large_object(&host, "tuned").await;
}
