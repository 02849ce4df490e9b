//! The options of tokens, policies and quotas.

use std::process::Output;

use serde_json::json;
use weft_servers::eventually;

use super::{json_of, run, words};
use crate::support::apps::kv_app;
use crate::support::{Weft, assert_has, command};

fn by_token(host: &Weft, token: &str, line: &str) -> Output {
    let mut client = command();
    client
        .args(words(line))
        .args(["--server", host.ready["admin_tcp"].as_str().unwrap()]);
    client.env("WEFT_TOKEN", token.trim()).output().unwrap()
}

#[tokio::test]
async fn token_has_only_the_permissions_and_the_lifetime_that_it_was_given() {
    let host = Weft::app(&kv_app("memory"), &["--admin", "127.0.0.1:0"]);
    let brief = run(&host, "token create brief --role reader --expires 1s").await;

    let lines = [
        "get messages default/store/kv --payloads",
        "kv list store --bucket one",
        "kv set store a b --bucket one",
        "quota put team --connections 1",
    ];
    for (flags, expected) in [
        ("a --role reader", [false, false, false, false]),
        (
            "b --role reader --payloads --expires 1h",
            [true, false, false, false],
        ),
        ("c --role reader --stores", [false, true, false, false]),
        ("d --role deployer:default --stores", [false, true, true, false]),
        ("e --role admin", [true, true, true, true]),
    ] {
        let token = run(&host, &format!("token create {flags}")).await;
        let allowed = lines.map(|line| by_token(&host, &token, line).status.success());
        assert_eq!(allowed, expected, "{flags}");
    }

    eventually("the token is refused", async || {
        !by_token(&host, &brief, "get apps").status.success()
    })
    .await;
    assert_has(
        &String::from_utf8_lossy(&by_token(&host, &brief, "get apps").stderr),
        "expired",
    );
}

#[tokio::test]
async fn each_limit_and_rule_of_a_namespace_is_stored_under_its_own_name() {
    let host = Weft::start(&[], &[]);
    for change in [
        "limit team apps none",
        "limit team schedules 2",
        "limit team slots 3",
        "limit team memory 4MiB",
        "limit team disk 5MiB",
        "revoke team backend *",
        "allow team backend memory redb",
    ] {
        run(&host, &format!("policy {change}")).await;
    }

    let policy = json_of(&host, "get policies team").await["policies"][0].clone();
    assert_eq!(
        policy["limits"],
        json!({ "schedules": 2, "slots": 3, "memory": 4 << 20, "disk": 5 << 20 })
    );
    assert_eq!(policy["rules"]["backend"], json!(["memory", "redb"]));

    run(&host, "quota put team --messages-per-s 7").await;
    assert_eq!(
        json_of(&host, "get quotas").await["quotas"][0]["messages_per_s"],
        7
    );
}
