//! An actor with the SDK for Rust uses savepoints, arrays, isolation levels and the server's errors.

use weft_servers::Postgres;

use crate::recordings::replay::{assert_all_same, recorded};
use crate::support::apps::component;
use crate::support::guests::SAVEPOINTS;
use crate::support::{AppFile, Weft, assert_has};

fn app(backend: &str) -> AppFile {
    let guest = component(SAVEPOINTS);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: theatre
record: 100%
actors:
  web: {{ component: {guest}, links: {{ weft:sql: {{ provider: db }} }} }}
providers:
  db: {{ capability: sql, backend: {backend} }}
routes: [{{ actor: web }}]
"
    ))
}

fn on(server: &Postgres, options: &str) -> AppFile {
    app(&format!(
        "postgres, config: {{ url: '{}', {options} }}",
        server.url()
    ))
}

async fn post(weft: &Weft, path: &str) -> String {
    let reply = weft.send("POST", path, "").await;
    assert_eq!(reply.status, 200, "{path}: {}", weft.log());
    reply.text().to_owned()
}

#[tokio::test]
async fn postgres_behaves_as_its_own_clients_know_it() {
    let server = Postgres::start();
    let mut weft = Weft::app(&on(&server, "isolation: read-committed"), &[]);

    for (path, expected) in [
        (
            "/savepoints",
            r#"[1, 3] Some(("23505", Some("seats_pkey"), Some("Key (id)=(1) already exists.")))"#,
        ),
        ("/arrays", r#"[3] [([Some("a,\"b"), None],)]"#),
        ("/levels", "read committed, repeatable read, read committed"),
        ("/commit", "false false [1, 3]"),
        ("/read-only", r#"false Some(("25006", None, None))"#),
    ] {
        assert_eq!(post(&weft, path).await, expected);
    }
    assert!(!weft.final_log().contains("(id)=(1)"), "{}", weft.log());
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn failed_statement_is_replayed_with_and_without_an_error_of_the_server() {
        let server = Postgres::start();
        for app in [on(&server, ""), app("sqlite")] {
            let weft = Weft::app(&app, &[]);
            post(&weft, "/savepoints").await;
            recorded(&weft, 1).await;

            let data = weft.stop();
            assert_eq!(assert_all_same(&data.path().join("recordings")).len(), 1);
        }
    }

    /// Returns all output of a deploy that succeeds.
    async fn deploy(weft: &Weft, app: &AppFile, flags: &[&str]) -> String {
        let output = weft.try_cli(&[&["deploy", &app.arg()], flags].concat()).await;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{text}");
        text
    }

    #[tokio::test]
    async fn deploy_explains_an_isolation_level_that_may_surprise() {
        let server = Postgres::start();
        let weft = Weft::start(&[], &[]);
        assert!(!deploy(&weft, &app("sqlite"), &[]).await.contains("isolation"));
        assert_eq!(post(&weft, "/savepoints").await, "[1, 3] None");

        let weaker = on(&server, "isolation: read-committed");
        assert_has(
            &deploy(&weft, &weaker, &["--copy"]).await,
            "can miss a concurrent change",
        );
        assert!(!deploy(&weft, &weaker, &[]).await.contains("isolation"));

        assert!(!deploy(&weft, &on(&server, ""), &[]).await.contains("isolation"));
        assert_eq!(
            post(&weft, "/levels").await,
            "serializable, repeatable read, serializable"
        );
    }
}
