//! Backends that go down and recover: what operators see, and what callers get meanwhile.

use serde_json::Value;
use weft_servers::{Certificate, Nats, Postgres, Redis, eventually, when};

use crate::support::apps::{Load, component, kv_app};
use crate::support::guests::{MESSENGER, SQL};
use crate::support::{AppFile, Weft, get};

const VALUES: &str = "default/store/values";

fn redis_at(url: &str) -> AppFile {
    kv_app(&format!("redis, config: {{ url: \"{url}\" }}"))
}

fn sql_app(backend: &str) -> AppFile {
    let sql = component(SQL);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: tables
actors:
  sql:
    component: {sql}
    links:
      weft:sql: {{ provider: tables }}
providers:
  tables: {{ capability: sql, backend: {backend} }}
routes:
  - actor: sql
"
    ))
}

fn postgres_at(url: &str) -> AppFile {
    sql_app(&format!("postgres, config: {{ url: \"{url}\" }}"))
}

/// The first item of `weft get KIND`.
async fn first(weft: &Weft, kind: &str) -> Value {
    let answer = weft.cli(&["get", kind, "--output", "json"]).await;
    let answer: Value = serde_json::from_str(&answer).unwrap();
    answer[kind][0].clone()
}

async fn wait_for_state(weft: &Weft, state: &str) -> Value {
    eventually(&format!("the provider is {state}"), async || {
        when(first(weft, "providers").await, |provider| {
            provider["state"] == state
        })
    })
    .await
}

async fn metric(weft: &Weft, name: &str, provider: &str) -> String {
    let text = get(weft.monitor, "/metrics").await.text().to_owned();
    let start = format!("{name}{{weft_provider=\"{provider}\"}} ");
    let line = text.lines().find_map(|line| line.strip_prefix(&start));
    line.unwrap_or_else(|| panic!("no {start}")).to_owned()
}

#[tokio::test]
async fn host_starts_with_a_wrong_redis_password_and_reports_it() {
    let server = Redis::start_with(&["--requirepass", "right"]);
    let url = format!("redis://:wrong@127.0.0.1:{}", server.port());
    let weft = Weft::app(&redis_at(&url), &[]);
    let provider = wait_for_state(&weft, "down").await;
    assert!(
        provider["reason"].as_str().unwrap().contains("password"),
        "{provider}"
    );
    assert_eq!(weft.get("/one/a").await.status, 403);
    // Deploying the correct password fixes the provider.
    let app = redis_at(&format!("redis://:right@127.0.0.1:{}", server.port()));
    weft.cli(&["deploy", app.path().to_str().unwrap()]).await;
    assert_eq!(weft.send("PUT", "/one/a", "1").await.status, 200);
    wait_for_state(&weft, "up").await;
}

#[tokio::test]
async fn expired_certificate_is_a_condition_until_it_is_renewed() {
    let folder = tempfile::tempdir().unwrap();
    let certificate = Certificate::expired(folder.path());
    let port = weft_servers::free_port();
    let mut server = Redis::start_with_tls(port, &certificate);
    let weft = Weft::app(
        &kv_app(&format!(
            "redis, config: {{ url: \"rediss://127.0.0.1:{port}\", caFile: \"{}\" }}",
            certificate.authority.display()
        )),
        &[],
    );
    let provider = wait_for_state(&weft, "down").await;
    let reason = provider["reason"].as_str().unwrap();
    assert!(reason.contains("certificate expired"), "{reason}");
    certificate.renew();
    server.restart();
    wait_for_state(&weft, "up").await;
    assert_eq!(weft.send("PUT", "/one/a", "1").await.status, 200);
}

#[tokio::test]
async fn unreachable_database_or_refused_login_is_a_condition_with_the_reason() {
    let mut server = Postgres::start();
    let weft = Weft::app(&postgres_at(&server.url()), &[]);
    let query = || weft.send("POST", "/query", "{\"sql\": \"SELECT 1 AS n\"}");
    assert_eq!(query().await.status, 200);
    wait_for_state(&weft, "up").await;
    server.kill();
    // The failed call triggers a health check: successful calls had postponed the next regular one.
    assert_ne!(query().await.status, 200);
    let provider = wait_for_state(&weft, "down").await;
    assert!(
        provider["reason"].as_str().unwrap().contains("connect"),
        "{provider}"
    );
    assert_ne!(query().await.status, 200);
    server.restart();
    wait_for_state(&weft, "up").await;
    assert_eq!(query().await.status, 200);

    let wrong = server.url().replace(Postgres::PASSWORD, "wrong");
    weft.cli(&[
        "deploy",
        postgres_at(&wrong).path().to_str().unwrap(),
        "--immediate",
    ])
    .await;
    let provider = wait_for_state(&weft, "down").await;
    assert!(
        provider["reason"]
            .as_str()
            .unwrap()
            .contains("password authentication failed"),
        "{provider}"
    );
}

/// Regression test: an open provider kept its old connection until the next start, whatever address was deployed.
#[tokio::test]
async fn provider_switches_to_a_changed_address_without_failed_calls() {
    let one = Redis::start();
    let two = Redis::start();
    let apps = [redis_at(&one.url()), redis_at(&two.url())];
    let weft = Weft::app(&apps[0], &[]);
    let write = async |client: usize, turn: usize| {
        let reply = weft.send("PUT", &format!("/one/{client}-{turn}"), "v").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    Load::during(4, write, async |load| {
        for app in apps.iter().rev().chain(&apps) {
            load.more(50).await;
            weft.cli(&["deploy", app.path().to_str().unwrap(), "--no-copy"])
                .await;
        }
        load.more(50).await;
    })
    .await;
    assert_eq!(weft.send("PUT", "/one/last", "v").await.status, 200);
    assert_eq!(two.cli(&["get", "weft:{default/store/one}:v:last"]).trim(), "v");
    // Connections that nothing uses any more are closed.
    let clients = || one.cli(&["client", "list"]).matches(" addr=").count();
    eventually("the old server has no client but this", async || clients() == 1).await;
}

#[tokio::test]
async fn changing_the_backend_under_load_fails_no_call() {
    let redis = Redis::start();
    let postgres = Postgres::start();
    let redb = kv_app("redb");
    let on_redis = redis_at(&redis.url());
    let sqlite = sql_app("sqlite");
    let on_postgres = postgres_at(&postgres.url());
    let weft = Weft::app(&redb, &[]);
    let write = async |client: usize, turn: usize| {
        let reply = weft.send("PUT", &format!("/one/{client}-{turn}"), "v").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    Load::during(4, write, async |load| {
        for app in [&on_redis, &redb, &on_redis] {
            load.more(30).await;
            weft.cli(&["deploy", app.path().to_str().unwrap(), "--no-copy"])
                .await;
        }
        load.more(30).await;
    })
    .await;
    drop(weft);
    let weft = Weft::app(&sqlite, &[]);
    let query = async |_: usize, _: usize| {
        let reply = weft.send("POST", "/query", "{\"sql\": \"SELECT 1 AS n\"}").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    Load::during(4, query, async |load| {
        for app in [&on_postgres, &sqlite, &on_postgres] {
            load.more(30).await;
            weft.cli(&["deploy", app.path().to_str().unwrap(), "--no-copy"])
                .await;
        }
        load.more(30).await;
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn store_with_an_unreachable_server_has_a_condition_until_it_recovers() {
        let mut server = Redis::start();
        let mut weft = Weft::app(&redis_at(&server.url()), &[]);
        wait_for_state(&weft, "up").await;
        assert_eq!(metric(&weft, "weft_provider_up", VALUES).await, "1");
        assert_eq!(first(&weft, "apps").await["conditions"], 0);

        // Only the health check can notice the failure, because no call is made.
        server.kill();
        let provider = wait_for_state(&weft, "down").await;
        assert_ne!(provider["reason"], Value::Null);
        assert!(provider["since"].as_u64().unwrap() > 1_600_000_000, "{provider}");
        let link = first(&weft, "links").await;
        assert!(link["condition"].as_str().unwrap().contains(VALUES), "{link}");
        // One condition for the provider and one for its link.
        assert_eq!(first(&weft, "apps").await["conditions"], 2);
        let listed = weft.cli(&["get", "conditions"]).await;
        assert!(listed.contains("link default/store/kv wasi:keyvalue"), "{listed}");
        let table = weft.cli(&["get", "providers"]).await;
        assert!(table.contains("down since"), "{table}");
        for _ in 0..3 {
            let refused = weft.get("/one/a").await;
            assert_eq!(refused.status, 500);
            assert!(refused.text().contains("unavailable"), "{}", refused.text());
        }
        assert_eq!(metric(&weft, "weft_provider_up", VALUES).await, "0");
        assert_eq!(metric(&weft, "weft_provider_circuit_open", VALUES).await, "1");
        assert_eq!(metric(&weft, "weft_provider_refused_total", VALUES).await, "3");

        server.restart();
        wait_for_state(&weft, "up").await;
        assert_eq!(weft.send("PUT", "/one/a", "1").await.status, 200);
        assert_eq!(metric(&weft, "weft_provider_circuit_open", VALUES).await, "0");
        assert_eq!(metric(&weft, "weft_provider_downs_total", VALUES).await, "1");
        assert_eq!(first(&weft, "apps").await["conditions"], 0);
        let log = weft.final_log();
        assert_eq!(log.matches("the provider does not answer").count(), 1, "{log}");
        assert_eq!(log.matches("the provider answers again").count(), 1, "{log}");
    }

    /// Regression test: messaging providers had no health checks and were reported as `up` while their server was down.
    #[tokio::test]
    async fn unreachable_nats_or_refused_login_is_a_condition_until_it_recovers() {
        let guest = component(MESSENGER);
        for backend in ["nats", "jetstream"] {
            let mut server = Nats::start_with_jetstream("authorization { user: weft, password: secret }");
            let port = server.port();
            let with_password = |password: &str| {
                AppFile::new(&format!(
                    "
apiVersion: weft/v1
name: post
actors:
  sender: {{ component: {guest}, links: {{ wasmcloud:messaging: {{ provider: events }}, wasi:keyvalue: {{ provider: words }} }} }}
providers:
  words: {{ capability: key-value, backend: memory }}
  events: {{ capability: messaging, backend: {backend}, config: {{ url: \"nats://weft:{password}@127.0.0.1:{port}\" }} }}
routes:
  - {{ actor: sender }}
"
                ))
            };
            let app = with_password("secret");
            let weft = Weft::app(&app, &[]);
            let publish = || weft.send("POST", "/publish/orders.created", "one");
            wait_for_state(&weft, "up").await;
            assert_eq!(publish().await.status, 200, "{backend}: {}", weft.log());

            server.kill();
            // The failed call triggers a health check.
            assert_ne!(publish().await.status, 200, "{backend}");
            let provider = wait_for_state(&weft, "down").await;
            assert_ne!(provider["reason"], Value::Null, "{backend}");
            let conditions = weft.cli(&["get", "conditions"]).await;
            for of in [
                "provider default/post/events",
                "link default/post/sender wasmcloud:messaging",
            ] {
                assert!(conditions.contains(of), "{backend}: {conditions}");
            }
            let events = "default/post/events";
            let refusals = async || {
                metric(&weft, "weft_provider_refused_total", events)
                    .await
                    .parse::<u64>()
                    .unwrap()
            };
            let before = refusals().await;
            let refused = publish().await;
            assert!(
                refused.text().contains("unavailable"),
                "{backend}: {}",
                refused.text()
            );
            assert!(
                refusals().await > before,
                "{backend}: the call did not fail at once"
            );
            assert_eq!(metric(&weft, "weft_provider_up", events).await, "0", "{backend}");
            assert_eq!(
                metric(&weft, "weft_provider_circuit_open", events).await,
                "1",
                "{backend}"
            );

            server.restart();
            wait_for_state(&weft, "up").await;
            assert_eq!(publish().await.status, 200, "{backend}: {}", weft.log());
            assert_eq!(first(&weft, "apps").await["conditions"], 0, "{backend}");

            weft.cli(&[
                "deploy",
                with_password("wrong").path().to_str().unwrap(),
                "--immediate",
            ])
            .await;
            let provider = wait_for_state(&weft, "down").await;
            let reason = provider["reason"].as_str().unwrap();
            assert!(reason.contains("refuses the user"), "{backend}: {reason}");
            weft.cli(&["deploy", app.path().to_str().unwrap()]).await;
            wait_for_state(&weft, "up").await;
            assert_eq!(publish().await.status, 200, "{backend}: {}", weft.log());
        }
    }
}

#[tokio::test]
async fn server_that_refuses_writes_has_a_condition_and_stays_up() {
    let server = Redis::start();
    let weft = Weft::app(&redis_at(&server.url()), &[]);
    assert_eq!(weft.send("PUT", "/default/k", "v").await.status, 200);

    server.cli(&["config", "set", "maxmemory", "1"]);
    for _ in 0..20 {
        let refused = weft.send("PUT", "/default/other", "v").await;
        assert!(refused.text().contains("refuses writes"), "{}", refused.text());
        assert_eq!(weft.get("/default/k").await.text(), "v");
    }
    assert_eq!(weft.send("DELETE", "/default/k", "").await.status, 200);

    let said = weft
        .cli_until(&["get", "conditions"], &format!("writes to {VALUES}"))
        .await;
    assert!(
        said.contains("OOM") && said.contains("raise the server's `maxmemory`"),
        "{said}"
    );
    wait_for_state(&weft, "up").await;
}
