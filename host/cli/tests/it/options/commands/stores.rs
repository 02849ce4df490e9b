//! Which data the options of `weft link put`, `weft kv`, `weft sql` and `weft blob` reach.

use std::fs::File;

use super::{run, words};
use crate::support::apps::component;
use crate::support::guests::{BLOB, KV};
use crate::support::{AppFile, Weft, assert_has, command};

#[tokio::test]
async fn link_reaches_the_keys_of_another_app_only_if_it_is_shared_and_has_their_bucket() {
    let guest = component(KV);
    let host = Weft::start(&[], &[]);
    for name in ["shop", "blog"] {
        let app = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: {name}
actors:
  web: {{ component: {guest}, links: {{ wasi:keyvalue: {{ provider: keys, bucket: all, shared: true }} }} }}
providers:
  keys: {{ capability: key-value, backend: memory, allowFrom: [blog] }}
routes: [{{ actor: web, path: /{name}, stripPrefix: true }}]
"
        ));
        host.cli(&["deploy", &app.arg()]).await;
    }
    host.send("PUT", "/shop/any/motto", "tea").await;

    for (flags, status) in [
        ("--bucket all", 404),
        ("--bucket all --shared", 200),
        ("--bucket other --shared", 404),
    ] {
        run(
            &host,
            &format!("link put blog/web wasi:keyvalue --to default/shop/keys {flags}"),
        )
        .await;
        assert_eq!(host.get("/blog/any/motto").await.status, status, "{flags}");
    }
}

/// An app with two stores of each kind.
fn stores() -> AppFile {
    let guest = component(BLOB);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: shop
actors:
  web: {{ component: {guest}, links: {{ wasi:blobstore: {{ provider: files }} }} }}
providers:
  keys: {{ capability: key-value, backend: memory }}
  spare-keys: {{ capability: key-value, backend: memory }}
  db: {{ capability: sql, backend: sqlite }}
  spare-db: {{ capability: sql, backend: sqlite }}
  files: {{ capability: blob-store, backend: fs }}
  spare-files: {{ capability: blob-store, backend: fs }}
routes: [{{ actor: web }}]
"
    ))
}

#[tokio::test]
async fn keys_are_selected_by_provider_bucket_prefix_and_limit() {
    let app = stores();
    let host = Weft::app(&app, &[]);
    for (line, printed) in [
        ("set shop a first --provider keys --bucket one", ""),
        ("set shop b1 x --provider keys --bucket one", ""),
        ("set shop b2 x --provider keys --bucket one", ""),
        ("set shop a second --provider keys --bucket two", ""),
        ("set shop a third --provider spare-keys --bucket one", ""),
        ("get shop a --provider keys --bucket two", "second"),
        ("get shop a --provider spare-keys --bucket one", "third"),
        ("delete shop a --provider keys --bucket two", ""),
        ("list shop --provider keys --bucket two", ""),
        ("get shop a --provider keys --bucket one", "first"),
        ("list shop b --provider keys --bucket one", "b1\nb2\n"),
        ("list shop --limit 2 --provider keys --bucket one", "a\nb1\n"),
    ] {
        assert_eq!(run(&host, &format!("kv {line}")).await, printed, "{line}");
    }

    let mut set = command();
    set.args(words("kv set shop a --provider keys --bucket one --data"))
        .arg(host.data.path());
    set.stdin(File::open(app.beside("value", "from stdin")).unwrap());
    assert!(set.status().unwrap().success());
    assert_eq!(
        run(&host, "kv get shop a --provider keys --bucket one").await,
        "from stdin"
    );
}

#[tokio::test]
async fn objects_and_tables_are_read_from_the_place_that_the_command_names() {
    let host = Weft::app(&stores(), &[]);
    for (container, names) in [("one", "a b1 b2"), ("two", "c")] {
        host.send("POST", &format!("/container?container={container}"), "")
            .await;
        for name in words(names) {
            host.send("PUT", &format!("/object?container={container}&name={name}"), "x")
                .await;
        }
    }

    for (line, printed) in [
        ("--provider files --container two", "c\n"),
        ("--provider files --bucket one b", "b1\nb2\n"),
        ("--provider files --bucket one --limit 2", "a\nb1\n"),
        ("--provider spare-files", ""),
    ] {
        assert_eq!(
            run(&host, &format!("blob ls shop {line}")).await,
            printed,
            "{line}"
        );
    }

    let sql = async |provider: &str, statement: &str| {
        host.cli(&["sql", "shop", statement, "--provider", provider])
            .await
    };
    sql("db", "CREATE TABLE t AS SELECT 'first' AS name").await;
    sql("spare-db", "CREATE TABLE t AS SELECT 'second' AS name").await;
    assert_has(&sql("db", "SELECT name FROM t").await, "first");
}
