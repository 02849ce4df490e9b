//! An app stays on the store that has its data.

use weft_servers::Postgres;

use super::generated::app;
use crate::support::{Weft, assert_has};

async fn orders(host: &Weft) -> String {
    host.cli(&["sql", "tables", "SELECT count(*) AS orders FROM orders"])
        .await
}

/// Runs a command that must succeed, and returns its warnings.
async fn warnings(host: &Weft, args: &[&str]) -> String {
    let output = host.try_cli(args).await;
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test]
async fn old_settings_return_to_a_copied_store_only_on_request() {
    let server = Postgres::start();
    let old = app(None);
    let new = app(Some(&server.url()));
    let host = Weft::app(&old, &[]);
    host.cli(&["sql", "tables", "CREATE TABLE orders (ownerId TEXT)"])
        .await;
    host.cli(&["deploy", &old.arg(), "--set", "actors.sql.env.RELEASE=two"])
        .await;

    assert_has(&warnings(&host, &["plan", &new.arg()]).await, "orders.ownerId");
    assert_has(
        &warnings(&host, &["deploy", &new.arg(), "--copy"]).await,
        "orders.ownerId",
    );
    server.run("INSERT INTO orders VALUES ('after')");

    for command in ["plan", "deploy"] {
        assert_has(
            &host.cli_fails(3, &[command, &old.arg()]).await,
            "would return to the sqlite store",
        );
    }
    assert_has(
        &host.cli(&["rollback", "tables", "--to", "1"]).await,
        "db keeps its current store",
    );
    assert_eq!(orders(&host).await, "orders\n1\n");

    let host = Weft::up(&[old.path()], &[], &[], host.stop());
    assert_eq!(orders(&host).await, "orders\n1\n");
    assert_eq!(host.api("/v1/conditions")["conditions"][0]["kind"], "manifest");
    assert_has(
        &warnings(&host, &["deploy", &new.arg(), "--copy"]).await,
        "--copy moves nothing",
    );
    assert_eq!(host.api("/v1/conditions")["conditions"], serde_json::json!([]));

    host.cli(&["deploy", &old.arg(), "--no-copy"]).await;
    assert_eq!(orders(&host).await, "orders\n0\n");
    host.cli(&["deploy", &old.arg(), "--set", "actors.sql.env.RELEASE=three"])
        .await;

    // Undoing the return protects the later writes again.
    host.cli(&["deploy", &new.arg()]).await;
    host.cli_fails(3, &["deploy", &old.arg()]).await;
    host.cli(&["deploy", &old.arg(), "--no-copy"]).await;
    host.cli(&["rollback", "tables"]).await;
    assert_eq!(orders(&host).await, "orders\n0\n");
    host.cli(&["deploy", &new.arg()]).await;
    host.cli_fails(3, &["deploy", &old.arg()]).await;
    assert_eq!(orders(&host).await, "orders\n1\n");

    // The data outlives the app, and so does its protection.
    for _ in 0..2 {
        host.cli(&["delete", "app", "tables"]).await;
        host.cli_fails(3, &["deploy", &old.arg()]).await;
        host.cli(&["deploy", &new.arg()]).await;
        host.cli_fails(3, &["deploy", &old.arg()]).await;
    }
    host.cli(&["delete", "app", "tables"]).await;
    host.cli(&["deploy", &old.arg(), "--no-copy"]).await;
    host.cli(&["deploy", &new.arg()]).await;
    host.cli_fails(3, &["deploy", &old.arg()]).await;
    assert_eq!(orders(&host).await, "orders\n1\n");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn store_whose_address_is_a_secret_moves_through_a_second_secret() {
        let server = Postgres::start();
        let first = server.url();
        let second = server.create_database("second");
        server.run("CREATE TABLE orders (id int); INSERT INTO orders VALUES (1)");
        let old = app(Some("${secret:old}"));
        let new = app(Some("${secret:new}"));
        let host = Weft::app(&app(None), &[]);
        let put = async |name: &str, value: &str| {
            let file = old.beside("value", value);
            warnings(
                &host,
                &["secret", "put", name, "--from-file", file.to_str().unwrap()],
            )
            .await
        };

        put("tables/old", &first).await;
        host.cli(&["deploy", &old.arg()]).await;
        assert_eq!(
            put("tables/old", &first.replace("127.0.0.1", "localhost")).await,
            ""
        );
        let file = old.beside("other", &second);
        let switch = [
            "secret",
            "put",
            "tables/old",
            "--from-file",
            file.to_str().unwrap(),
        ];
        assert_has(
            &host.cli_fails(3, &switch).await,
            "would no longer reach its data in default/tables/db",
        );

        put("tables/new", &second).await;
        host.cli(&["deploy", &new.arg(), "--copy"]).await;
        host.cli_fails(3, &["deploy", &old.arg()]).await;

        // The old settings now reach the current store.
        put("tables/old", &second).await;
        host.cli(&["deploy", &old.arg()]).await;
        assert_eq!(orders(&host).await, "orders\n1\n");
    }
}
