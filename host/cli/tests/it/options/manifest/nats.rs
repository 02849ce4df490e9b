//! The options of the backends on NATS.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::KeyPair;
use serde_json::{Value, json};
use weft_servers::{Certificate, Nats, eventually, when};

use super::{app, on_server, providers, refuses_large_object, succeeds};
use crate::support::apps::component;
use crate::support::guests::MESSENGER;
use crate::support::lattice::{monitor, monitored};
use crate::support::{Weft, assert_has};

const MIB: i64 = 1 << 20;
const SECOND_NS: i64 = 1_000_000_000;

/// What the server's monitoring says about the stream with the shortest name that begins with `prefix`, or null.
fn stream(port: u16, prefix: &str) -> Value {
    let report = monitor(port, "/jsz?streams=1&consumers=1&config=1");
    let accounts = report["account_details"].as_array().into_iter().flatten();

    accounts
        .filter_map(|account| account["stream_detail"].as_array())
        .flatten()
        .filter(|stream| stream["name"].as_str().unwrap().starts_with(prefix))
        .min_by_key(|stream| stream["name"].as_str().unwrap().len())
        .cloned()
        .unwrap_or_default()
}

#[track_caller]
fn assert_storage(stream: &Value, storage: &str, bytes_max: i64) {
    assert_eq!(stream["config"]["storage"], storage, "{stream}");
    assert_eq!(stream["config"]["max_bytes"], bytes_max, "{stream}");
}

/// A claim of NATS about `subject`.
fn signed(issuer: &KeyPair, subject: &KeyPair, nats: &Value) -> String {
    let head = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let claim = json!({
        "jti": subject.public_key(), "iat": 1_700_000_000, "name": "weft",
        "iss": issuer.public_key(), "sub": subject.public_key(), "nats": nats,
    });
    let text = [head, claim]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");

    let signature = issuer.sign(text.as_bytes()).unwrap();
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// A server that requires credentials, and the text of a file that it accepts.
fn server_with_credentials() -> (Nats, String) {
    let operator = KeyPair::new_operator();
    let account = KeyPair::new_account();
    let limits = json!({ "subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1,
        "wildcards": true, "conn": -1, "leaf": -1 });
    let of_account = json!({ "type": "account", "version": 2, "limits": limits });
    let server = Nats::start(&format!(
        "operator: {}\nresolver: MEMORY\nresolver_preload {{ {}: {} }}",
        signed(&operator, &operator, &json!({ "type": "operator", "version": 2 })),
        account.public_key(),
        signed(&operator, &account, &of_account)
    ));

    let user = KeyPair::new_user();
    let of_user = json!({ "type": "user", "version": 2, "subs": -1, "data": -1, "payload": -1 });
    let credentials = format!(
        "-----BEGIN NATS USER JWT-----\n{}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
        signed(&account, &user, &of_user),
        user.seed().unwrap()
    );
    (server, credentials)
}

#[tokio::test]
async fn bucket_of_keys_is_created_where_and_how_its_provider_says() {
    let (port, monitoring) = monitored();
    let server = Nats::start_with_jetstream_options("domain: hub", &monitoring);
    let variants = [
        ("plain", ""),
        (
            "tuned",
            "bucket: tuned, storage: memory, maxBytes: 8MiB, domain: hub",
        ),
        (
            "prefixed",
            "bucket: prefixed, storage: file, apiPrefix: $JS.hub.API",
        ),
        ("other-domain", "domain: other"),
        ("other-prefix", "apiPrefix: other.API"),
        ("replicated", "bucket: replicated, replicas: 3"),
    ]
    .map(|(name, options)| (name, on_server("nats", &server.url(), options)));
    let host = Weft::app(&providers("key-value", &variants), &[]);

    for name in ["plain", "tuned", "prefixed"] {
        succeeds(&host, "PUT", &format!("/{name}/b/k"), "v").await;
    }
    assert_storage(&stream(port, "KV_weft"), "file", -1);
    assert_storage(&stream(port, "KV_tuned"), "memory", 8 * MIB);
    assert_storage(&stream(port, "KV_prefixed"), "file", -1);

    // A single server has no other domain or account, and cannot keep three replicas.
    for name in ["other-domain", "other-prefix", "replicated"] {
        let reply = host.send("PUT", &format!("/{name}/b/k"), "v").await;
        assert_eq!(reply.status, 500, "{name}");
    }
}

#[tokio::test]
async fn objects_in_nats_and_in_files_have_the_storage_and_limits_of_their_provider() {
    let (port, monitoring) = monitored();
    let server = Nats::start_with_jetstream(&monitoring);
    let on_nats = |options: &str| on_server("nats", &server.url(), &format!("timeoutMs: 60000, {options}"));
    let variants = [
        ("plain", on_nats("")),
        (
            "tuned",
            on_nats("prefix: tuned, storage: memory, maxBytes: 8MiB, objectMiB: 1"),
        ),
        ("replicated", on_nats("prefix: replicated, replicas: 3")),
        ("files", "backend: fs".to_owned()),
        ("small", "backend: fs, config: { objectMiB: 1 }".to_owned()),
    ];
    let host = Weft::app(&providers("blob-store", &variants), &[]);

    for name in ["plain", "tuned", "files", "small"] {
        succeeds(&host, "POST", &format!("/{name}/container?container=c"), "").await;
    }
    assert_storage(&stream(port, "OBJ_weft-c-"), "file", -1);
    assert_storage(&stream(port, "OBJ_tuned-c-"), "memory", 8 * MIB);

    for (unlimited, limited) in [("plain", "tuned"), ("files", "small")] {
        succeeds(
            &host,
            "POST",
            &format!("/{unlimited}/fill?container=c&name=o&mib=2"),
            "",
        )
        .await;
        refuses_large_object(&host, limited).await;
    }

    let reply = host.send("POST", "/replicated/container?container=c", "").await;
    assert_eq!(reply.status, 500, "a single server cannot keep three replicas");
}

#[tokio::test]
async fn stream_and_its_consumers_have_the_options_of_their_provider() {
    let (port, monitoring) = monitored();
    let server = Nats::start_with_jetstream(&monitoring);
    let options = "stream: orders, subjects: 'orders.* bills.*', storage: memory, maxMiB: 8, maxAgeHours: 2, \
                   maxDeliver: 1, ackWaitMs: 77000";
    let file = app(&format!(
        "
actors:
  post:
    component: {}
    links: {{ wasmcloud:messaging: {{ provider: events, shared: true }}, wasi:keyvalue: {{ provider: counts }} }}
providers:
  counts: {{ capability: key-value, backend: memory }}
  events: {{ capability: messaging, {} }}
routes: [{{ actor: post }}]
subscriptions: [{{ provider: events, subject: bills.*, actor: post, shared: true }}]",
        component(MESSENGER),
        on_server("jetstream", &server.url(), options)
    ));
    let host = Weft::app(&file, &[]);

    let orders = eventually("the stream has a consumer", async || {
        when(stream(port, "orders"), |found| {
            found["consumer_detail"][0].is_object()
        })
    })
    .await;
    assert_storage(&orders, "memory", 8 * MIB);
    assert_has(&orders["config"]["subjects"].to_string(), "orders.*");
    assert_eq!(orders["config"]["max_age"], 7_200 * SECOND_NS);
    assert_eq!(orders["consumer_detail"][0]["config"]["ack_wait"], 77 * SECOND_NS);

    succeeds(&host, "POST", "/publish/bills.new", "fail").await;
    host.cli_until(&["logs"], "moved to the dead letters attempts=1 ")
        .await;
}

#[tokio::test]
async fn stream_asks_the_server_for_the_replicas_of_its_provider() {
    let server = Nats::start_with_jetstream("");
    let keys = on_server("jetstream", &server.url(), "subjects: a, maxMiB: 8, replicas: 3");
    let host = Weft::app(&providers("messaging", &[("events", keys)]), &[]);

    assert_eq!(
        host.send("POST", "/events/publish?subject=a", "").await.status,
        500
    );
    host.cli_until(&["get", "conditions"], "replicas > 1").await;
}

#[tokio::test]
async fn provider_logs_in_with_a_token_over_tls_an_nkey_or_a_credentials_file() {
    let folder = tempfile::tempdir().unwrap();
    let files = Certificate::make(folder.path());
    let by_token = Nats::start(&format!(
        "tls {{ cert_file: {:?}, key_file: {:?} }}\nauthorization {{ token: word }}",
        files.certificate, files.key
    ));
    let tls = format!("tls://127.0.0.1:{}", by_token.port());
    let trust = format!("caFile: {}", files.authority.display());

    let user = KeyPair::new_user();
    let by_nkey = Nats::start(&format!(
        "authorization {{ users: [{{ nkey: {} }}] }}",
        user.public_key()
    ));

    let (by_file, credentials) = server_with_credentials();
    let path = folder.path().join("user.creds");
    std::fs::write(&path, credentials).unwrap();

    let variants = [
        ("token", on_server("nats", &tls, &format!("{trust}, token: word"))),
        (
            "nkey",
            on_server("nats", &by_nkey.url(), &format!("nkey: {}", user.seed().unwrap())),
        ),
        (
            "creds",
            on_server("nats", &by_file.url(), &format!("creds: {}", path.display())),
        ),
        ("anonymous", on_server("nats", &tls, &trust)),
        ("distrusting", on_server("nats", &tls, "token: word")),
    ];
    let host = Weft::app(&providers("messaging", &variants), &[]);

    for name in ["token", "nkey", "creds"] {
        succeeds(&host, "POST", &format!("/{name}/publish?subject=a"), "").await;
    }
    for name in ["anonymous", "distrusting"] {
        let reply = host.send("POST", &format!("/{name}/publish?subject=a"), "").await;
        assert_eq!(reply.status, 500, "{name}");
    }
}
