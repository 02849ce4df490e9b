//! Secrets: stored by operators, read by actors and providers, rotated under load, and never disclosed elsewhere.

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use serde_json::Value;
use weft_observability::test_collector::TestCollector;
use weft_servers::{Postgres, Redis, eventually, when};

use crate::support::apps::{Load, again, component};
use crate::support::guests::{KV, SECRET, SQL};
use crate::support::{AppFile, Weft, command};

/// Runs `weft secret put` against a host, with the value on stdin.
pub(crate) async fn put(weft: &Weft, name: &str, value: impl AsRef<[u8]>) -> std::process::Output {
    put_by(name, value, &["--data", weft.data.path().to_str().unwrap()]).await
}

/// Like [`put`], with `args` that say how to reach the host.
pub(crate) async fn put_by(name: &str, value: impl AsRef<[u8]>, args: &[&str]) -> std::process::Output {
    let mut command = command();
    command.args(["secret", "put", name]).args(args);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let value = value.as_ref().to_vec();
    let run = tokio::task::spawn_blocking(move || {
        let mut child = command.spawn().unwrap();
        // The command may fail before it has read stdin.
        let _ = child.stdin.take().unwrap().write_all(&value);
        child.wait_with_output().unwrap()
    });
    run.await.unwrap()
}

async fn must_put(weft: &Weft, name: &str, value: impl AsRef<[u8]>) -> String {
    let output = put(weft, name, value).await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    format!("{}{error}", String::from_utf8_lossy(&output.stdout))
}

/// An app with the guest `secret`, served at `/`.
pub(crate) fn secret_app(reuse: u32) -> AppFile {
    let guest = component(SECRET);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: safe
actors:
  reader:
    component: {guest}
    limits: {{ reuse: {reuse} }}
    secrets:
      password: secret:db-password
      token: env:WEFT_SECRET_TOKEN
      certificate: file:tls/cert
  bare: {{ component: {guest} }}
routes:
  - {{ actor: reader, path: / }}
  - {{ actor: bare, path: /bare, stripPrefix: true }}
"
    ))
}

/// The content of all files in a folder and its subfolders, concatenated.
fn contents(folder: &Path) -> Vec<u8> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap().flatten() {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            all.extend(contents(&entry.path()));
        } else if kind.is_file() {
            all.extend(std::fs::read(entry.path()).unwrap());
        }
    }
    all
}

fn has(bytes: &[u8], value: &str) -> bool {
    bytes
        .windows(value.len())
        .any(|window| window == value.as_bytes())
}

#[tokio::test]
async fn actor_reads_its_secrets_and_the_next_invocation_sees_new_values() {
    let files = tempfile::tempdir().unwrap();
    std::fs::create_dir(files.path().join("tls")).unwrap();
    std::fs::write(files.path().join("tls/cert"), b"\xff\x00\n").unwrap();
    let app = secret_app(1_000);
    let weft = Weft::up(
        &[],
        &["--secret-files", files.path().to_str().unwrap()],
        &[("WEFT_SECRET_TOKEN", "from the environment")],
        Arc::new(tempfile::tempdir().unwrap()),
    );
    weft.wait_for_log("created the root key").await;
    must_put(&weft, "safe/db-password", "hunter2\n").await;
    weft.cli(&["deploy", app.path().to_str().unwrap()]).await;

    assert_eq!(weft.get("/password").await.text(), "string: hunter2");
    assert_eq!(weft.get("/token").await.text(), "string: from the environment");
    assert_eq!(weft.get("/certificate").await.text(), "bytes: ff000a");
    for path in ["/other", "/db-password", "/bare/password"] {
        let denied = weft.get(path).await;
        assert_eq!((denied.status, denied.text()), (404, "not-found"), "{path}");
    }

    // The reused instance already has the old value and a handle to it.
    assert_eq!(weft.get("/password?held=yes").await.text(), "held");
    must_put(&weft, "db-password", "hunter3").await;
    assert_eq!(weft.get("/password").await.text(), "string: hunter3");

    // The host reads the file again periodically.
    std::fs::write(files.path().join("tls/cert"), "renewed\n").unwrap();
    eventually("the new file is used", async || {
        when(weft.get("/certificate").await, |reply| {
            reply.text() == "string: renewed"
        })
    })
    .await;

    // After a restart the host opens the values that it sealed before.
    let weft = again(weft.stop());
    assert_eq!(weft.get("/password").await.text(), "string: hunter3");
    let missing = weft.get("/token").await;
    assert_eq!(missing.status, 502);
    assert!(
        missing.text().contains("`token` has no value"),
        "{}",
        missing.text()
    );
    weft.wait_for_log("WEFT_SECRET_TOKEN is not set").await;
}

#[tokio::test]
async fn secrets_are_listed_without_values_and_a_missing_one_is_a_condition() {
    let app = secret_app(1);
    let weft = Weft::up(&[], &[], &[], Arc::new(tempfile::tempdir().unwrap()));
    let refused = put(&weft, "db-password", "x").await;
    assert_eq!(refused.status.code(), Some(3));
    let error = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        error.contains("include its app, as in shop/db-password"),
        "{error}"
    );

    let deployed = weft.try_cli(&["deploy", app.path().to_str().unwrap()]).await;
    let told = String::from_utf8_lossy(&deployed.stderr).into_owned();
    assert!(deployed.status.success(), "{told}");
    assert!(
        told.contains("the secret default/safe/db-password does not exist: create it with `weft secret put default/safe/db-password`"),
        "{told}"
    );
    assert!(told.contains("no folder for secret files"), "{told}");
    assert_eq!(weft.get("/password").await.status, 502);

    must_put(&weft, "safe/db-password", "one").await;
    must_put(&weft, "db-password", "two").await;
    assert_eq!(weft.get("/password").await.text(), "string: two");
    let listed: Value =
        serde_json::from_str(&weft.cli(&["secret", "list", "--output", "json"]).await).unwrap();
    let secret = &listed["secrets"][0];
    assert_eq!(secret["name"], "default/safe/db-password");
    assert_eq!(secret["version"], 2);
    assert_eq!(secret["used_by"][0], "default/safe/reader");
    let table = weft.cli(&["get", "secrets"]).await;
    assert!(table.starts_with("NAME") && !table.contains("two"), "{table}");

    let deleted = weft.cli(&["secret", "delete", "db-password"]).await;
    assert!(deleted.contains("- secret default/safe/db-password"), "{deleted}");
    assert_eq!(weft.get("/password").await.status, 502);
    let gone = weft.try_cli(&["secret", "delete", "safe/db-password"]).await;
    assert_eq!(gone.status.code(), Some(3));
}

#[tokio::test]
async fn new_root_key_is_loaded_at_run_time_and_replaces_the_old_after_resealing() {
    let app = secret_app(1);
    let data = Arc::new(tempfile::tempdir().unwrap());
    let weft = Weft::up(&[], &[], &[], data.clone());
    must_put(&weft, "safe/db-password", "kept").await;
    weft.try_cli(&["deploy", app.path().to_str().unwrap()]).await;
    let before = weft.cli(&["secret", "key", "show", "--output", "json"]).await;
    let before: Value = serde_json::from_str(&before).unwrap();

    let file = data.path().join("root.key");
    weft.cli(&["secret", "key", "new"]).await;
    let after = weft.cli(&["secret", "key", "show", "--output", "json"]).await;
    let after: Value = serde_json::from_str(&after).unwrap();
    assert_eq!(after["keys"].as_array().unwrap().len(), 2);
    assert_ne!(after["public"], before["public"]);
    let resealed = weft.cli(&["secret", "reseal"]).await;
    let new = after["keys"][1].as_str().unwrap();
    assert!(
        resealed.contains(&format!("~ secret default/safe/db-password (key {new})")),
        "{resealed}"
    );
    assert!(
        weft.cli(&["secret", "reseal"])
            .await
            .contains("nothing to change")
    );
    assert_eq!(weft.get("/password").await.text(), "string: kept");

    // All secrets have been resealed, so the old root key is no longer needed.
    let data = weft.stop();
    let text = std::fs::read_to_string(&file).unwrap();
    let newest = text.lines().last().unwrap();
    std::fs::write(&file, format!("{newest}\n")).unwrap();
    let weft = again(data);
    assert_eq!(weft.get("/password").await.text(), "string: kept");

    // Without a matching root key the secret can't be opened, and the error says what to do.
    let data = weft.stop();
    std::fs::remove_file(&file).unwrap();
    let weft = again(data);
    let closed = weft.get("/password").await;
    assert_eq!(closed.status, 502);
    weft.wait_for_log(&format!("sealed to the root key {new}")).await;
    // The host recovers without a restart when the right file is back.
    std::fs::write(&file, text).unwrap();
    weft.wait_for_log("opened a secret").await;
    eventually("the secret is opened", async || {
        weft.get("/password").await.status == 200
    })
    .await;
    assert_eq!(weft.get("/password").await.text(), "string: kept");
}

fn kv_with_secrets(server: &Redis) -> AppFile {
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: store
actors:
  kv:
    component: {}
    links:
      wasi:keyvalue: {{ provider: values }}
providers:
  values:
    capability: key-value
    backend: redis
    config: {{ url: \"redis://weft:${{secret:redis-password}}@127.0.0.1:{}\" }}
routes:
  - actor: kv
",
        component(KV),
        server.port()
    ))
}

/// Redis accepts several passwords for one user, so a valid one exists at all times.
#[tokio::test]
async fn redis_password_is_rotated_under_load_without_failed_calls() {
    // Passwords with characters that have a meaning in a URL.
    let first = "p@ss:w/rd?#1";
    let second = "an%ther o&e";
    let server = Redis::start();
    let allowed = server.cli(&[
        "acl",
        "setuser",
        "weft",
        "on",
        &format!(">{first}"),
        "~*",
        "+@all",
    ]);
    assert_eq!(allowed.trim(), "OK");
    let app = kv_with_secrets(&server);
    let weft = Weft::up(&[], &[], &[], Arc::new(tempfile::tempdir().unwrap()));
    must_put(&weft, "store/redis-password", first).await;
    weft.cli(&["deploy", app.path().to_str().unwrap()]).await;
    assert_eq!(weft.send("PUT", "/one/a", "1").await.status, 200);

    let visit = async |client: usize, turn: usize| {
        let key = format!("/one/{client}");
        let written = weft.send("PUT", &key, turn.to_string()).await;
        assert_eq!(written.status, 200, "{}", written.text());
        let read = weft.get(&key).await;
        assert_eq!((read.status, read.text()), (200, &*turn.to_string()));
    };
    Load::during(8, visit, async |load| {
        load.more(100).await;
        server.cli(&["acl", "setuser", "weft", &format!(">{second}")]);
        must_put(&weft, "redis-password", second).await;
        load.more(100).await;
        server.cli(&["acl", "setuser", "weft", &format!("<{first}")]);
        load.more(100).await;
    })
    .await;
    // A connection that still used the old password could not reconnect.
    server.cli(&["client", "kill", "user", "weft"]);
    eventually("the new password is used", async || {
        weft.get("/one/a").await.status == 200
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn postgres_role_and_password_are_rotated_under_load_without_failed_calls() {
        let server = Postgres::start();
        let sql = component(SQL);
        let app = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: tables
actors:
  sql:
    component: {sql}
    links:
      weft:sql: {{ provider: tables }}
providers:
  tables:
    capability: sql
    backend: postgres
    config: {{ url: \"${{secret:address}}\", connections: 4 }}
routes:
  - actor: sql
"
        ));
        let weft = Weft::up(&[], &[], &[], Arc::new(tempfile::tempdir().unwrap()));
        must_put(&weft, "tables/address", server.url()).await;
        weft.cli(&["deploy", app.path().to_str().unwrap()]).await;
        let execute = async |statement: &str| {
            let body = serde_json::json!({ "sql": statement }).to_string();
            let done = weft.send("POST", "/execute", body).await;
            assert_eq!(done.status, 200, "{statement}: {}", done.text());
        };
        execute("CREATE TABLE t (n BIGINT)").await;
        execute("CREATE ROLE next LOGIN PASSWORD 'new' SUPERUSER").await;
        let visit = async |_: usize, _: usize| execute("INSERT INTO t VALUES (1)").await;
        Load::during(6, visit, async |load| {
            load.more(50).await;
            let next = format!("postgres://next:new@127.0.0.1:{}/weft", server.port());
            must_put(&weft, "address", next).await;
            load.more(50).await;
        })
        .await;
        let body = serde_json::json!({ "sql": "SELECT current_user" }).to_string();
        let user = weft.send("POST", "/query", body).await;
        assert!(user.text().contains("next"), "{}", user.text());
    }

    #[tokio::test]
    async fn secret_values_appear_in_no_log_response_metric_or_file() {
        let right = "s3cret-right-9f2";
        let wrong = "s3cret-wrong-7c1";
        let typed = "s3cret-typed-5d0";
        let server = Redis::start();
        server.cli(&[
            "acl",
            "setuser",
            "weft",
            "on",
            &format!(">{right}"),
            "~*",
            "+@all",
        ]);
        let app = kv_with_secrets(&server);
        let clear = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: clear
providers:
  values: {{ capability: key-value, backend: redis, config: {{ url: \"redis://weft:{typed}@127.0.0.1:1\" }} }}
  odd: {{ capability: key-value, backend: redis, config: {{ url: \"redis://h\", deployment: \"${{secret:odd}}\" }} }}
"
        ));
        let collector = TestCollector::start().await.unwrap();
        let endpoint = collector.endpoint();
        let env = [
            ("WEFT_LOG", "trace"),
            ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
            ("OTEL_BSP_SCHEDULE_DELAY", "100"),
            ("OTEL_TRACES_SAMPLER", "always_on"),
        ];
        let mut weft = Weft::up(&[], &[], &env, Arc::new(tempfile::tempdir().unwrap()));
        let mut said = String::new();
        said += &must_put(&weft, "store/redis-password", right).await;
        said += &must_put(&weft, "clear/odd", wrong).await;
        said += &weft.cli(&["deploy", app.path().to_str().unwrap()]).await;
        let deployed = weft.try_cli(&["deploy", clear.path().to_str().unwrap()]).await;
        said += &String::from_utf8_lossy(&deployed.stdout);
        said += &String::from_utf8_lossy(&deployed.stderr);
        assert!(said.contains("deployment is"), "{said}");
        assert_eq!(weft.send("PUT", "/one/a", "1").await.status, 200);

        said += &must_put(&weft, "redis-password", wrong).await;
        let failed = eventually("the wrong password is used", async || {
            when(weft.get("/one/a").await, |reply| reply.status == 403)
        })
        .await;
        assert_eq!((failed.status, failed.text()), (403, "access-denied\n"));
        for kind in [
            "apps",
            "actors",
            "providers",
            "links",
            "hosts",
            "conditions",
            "secrets",
        ] {
            for output in ["text", "json"] {
                said += &weft.cli(&["get", kind, "--output", output]).await;
            }
        }
        let metrics = crate::support::get(weft.monitor, "/metrics").await;
        assert!(
            metrics.text().contains("weft_secret_count 3"),
            "{}",
            metrics.text()
        );
        said += metrics.text();
        said += &weft.cli(&["logs"]).await;
        // On shutdown the host exports the spans that it still holds.
        said += &weft.final_log();
        let data = weft.data.clone();
        let spans = collector.spans();
        assert!(
            spans.iter().any(|span| span.name.starts_with("GET /")),
            "the calls were not traced: {spans:?}"
        );
        said.extend(spans.iter().map(|span| span.raw.as_str()));
        said += &format!("{:?}", collector.lines());
        for value in [right, wrong] {
            assert!(!said.contains(value), "{value} is told");
        }
        // A password in clear text in the manifest is sealed, and never shown.
        assert!(!said.contains(typed), "{typed} is told");
        assert!(
            said.contains("redis://weft:${secret:manifest-password-1}@127.0.0.1:1"),
            "{said}"
        );
        assert!(said.contains("${secret:redis-password}"), "{said}");
        let disk = contents(data.path());
        assert!(
            has(&disk, "db-password") || has(&disk, "redis-password"),
            "the files were not read"
        );
        for value in [right, wrong, typed] {
            assert!(!has(&disk, value), "{value} is on disk in clear");
        }
    }
}
