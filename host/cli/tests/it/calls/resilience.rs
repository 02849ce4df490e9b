//! Failures of actors on other hosts: the shop without its recommender, HTTP between actors, and injected faults.

use serde_json::{Value, json};
use weft_servers::{Signal, eventually, when};

use super::http_links;
use super::link_options::{Work, text};
use crate::deploys::shop;
use crate::support::guests::{BROKEN_RECOMMENDER, MIDDLEWARE};
use crate::support::lattice::{Lattice, ORDER};
use crate::support::{AppFile, Weft, assert_has, empty, request, send};

/// Starts the shop on three hosts. Only h3 runs the recommender, with these limits. Its link has this `timeout`.
async fn shop_with(recommender: &str, limits: &str, timeout: &str) -> Lattice {
    let lattice = Lattice::of(3).await;
    let component = format!("{recommender}.wasm\n    limits: {{ {limits} }}");
    lattice
        .deploy(&AppFile::new(
            &shop::manifest("pricing")
                .replace("recommender.wasm", &component)
                .replace("timeout: 200ms", &format!("timeout: {timeout}")),
        ))
        .await;
    for (actor, host) in [("storefront", "h1"), ("orders", "h2"), ("recommender", "h3")] {
        lattice.place(actor, host).await;
    }
    assert_eq!(lattice.hosts[0].send("POST", "/api/seed", "").await.status, 200);
    sell(&lattice.hosts[0], "towel").await;
    eventually("the recommender answers", async || {
        when(cart(&lattice.hosts[0], "towel").await, |cart| {
            cart["note"].is_null()
        })
    })
    .await;
    lattice
}

/// Prices a cart with one product, which must succeed.
async fn cart(host: &Weft, product: &str) -> Value {
    let lines = json!({ "lines": [{ "product": product, "quantity": 1 }] });
    let reply = host.send("POST", "/api/cart", lines.to_string()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert!(reply.json()["quote"]["total_cents"].as_u64().unwrap() > 0);
    reply.json()
}

/// Prices a cart and places an order, which must both succeed. Returns why the cart has no recommendations.
async fn sell(host: &Weft, product: &str) -> String {
    let cart = cart(host, product).await;
    assert_eq!(host.send("POST", "/api/orders", ORDER).await.status, 201);
    cart["note"].as_str().unwrap_or_default().to_owned()
}

/// Sells until the recommender's failure is of the kind `kind`. On a busy machine, any call can time out first.
async fn sell_until(host: &Weft, product: &str, kind: &str) {
    eventually(kind, async || {
        when(sell(host, product).await, |note| note.starts_with(kind))
    })
    .await;
}

#[tokio::test]
async fn shop_keeps_selling_while_the_recommender_traps() {
    // On a busy machine, a short timeout would open the circuit.
    let lattice = shop_with(BROKEN_RECOMMENDER, "", "5s").await;
    let front = &lattice.hosts[0];
    // One product's traps must not cut off the recommendations for the other products.
    for _ in 0..12 {
        sell_until(front, "rug", "trap").await;
    }
    assert!(!lattice.cli(&["get", "conditions"]).contains("has cut off"));
    eventually("recommendations return", async || {
        cart(front, "towel").await["recommended"] == json!(["hammock"])
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn shop_keeps_selling_while_the_recommender_hangs() {
        let lattice = shop_with(BROKEN_RECOMMENDER, "timeout: 1h, cpuTime: 10m", "200ms").await;
        for product in ["scarf", "yarn"] {
            sell_until(&lattice.hosts[0], product, "timeout").await;
            lattice.hosts[2].wait_until_idle().await;
        }
        lattice.hosts[2].freeze();
        sell_until(&lattice.hosts[0], "towel", "timeout").await;
    }

    #[tokio::test]
    async fn shop_keeps_selling_while_the_recommender_is_overloaded() {
        let lattice = shop_with(
            BROKEN_RECOMMENDER,
            "timeout: 1h, concurrency: 1, queue: 0",
            "200ms",
        )
        .await;
        let occupy = async {
            // The call is refused if a sale holds the only slot at that moment.
            let call = [
                "call",
                "recommender",
                "shop:api/recommendations.recommend",
                r#"["scarf"]"#,
            ];
            while String::from_utf8_lossy(&lattice.hosts[2].try_cli(&call).await.stderr)
                .contains("overloaded")
            {}
        };
        let sold = async {
            sell_until(&lattice.hosts[0], "towel", "overloaded").await;
            lattice.hosts[2].signal(Signal::KILL);
        };
        tokio::join!(occupy, sold);
    }

    #[tokio::test]
    async fn shop_keeps_selling_while_the_recommender_has_no_host() {
        let mut lattice = shop_with("recommender", "", "200ms").await;
        let recommends = async |front: &Weft| cart(front, "towel").await["recommended"] == json!(["rug"]);
        eventually("the best seller is recommended", async || {
            recommends(&lattice.hosts[0]).await
        })
        .await;
        let data = lattice.hosts.remove(2).kill();
        sell_until(&lattice.hosts[0], "towel", "unavailable").await;
        let _back = Weft::host(&lattice.nats.url(), "h3", &[], data);
        eventually("recommendations return", async || {
            recommends(&lattice.hosts[0]).await
        })
        .await;
    }

    #[tokio::test]
    async fn actor_streams_requests_to_an_actor_on_another_host() {
        let lattice = Lattice::of(2).await;
        lattice
            .deploy(&http_links::app(
                MIDDLEWARE,
                "wasi:http/handler: { actor: service }",
            ))
            .await;
        lattice.place("front", "h1").await;
        lattice.place("service", "h2").await;
        for body in ["short".to_owned(), "abcdefgh".repeat(500_000)] {
            assert!(
                lattice.hosts[0].send("POST", "/shout", body.clone()).await.text() == body.to_uppercase()
            );
        }
        lattice.place("echo", "h2").await;
        lattice.cli(&["link", "put", "front", "wasi:http/handler", "--to", "echo"]);
        lattice.settle().await;
        assert_eq!(lattice.hosts[0].send("POST", "/", "same").await.text(), "same");
    }

    #[tokio::test]
    async fn header_of_a_fault_and_keys_that_expire_work_across_hosts() {
        let lattice = Lattice::of(3).await;
        lattice
            .deploy(
                &Work {
                    keys: "redb",
                    ..Work::with("onFailure: error")
                }
                .file(),
            )
            .await;
        lattice.place("front", "h2").await;
        lattice.place("back", "h3").await;
        let entry = &lattice.hosts[0];
        assert_eq!(text(entry, "/kv/set-if-absent?key=lock&ttl=600000").await, "true");
        assert_eq!(
            text(entry, "/kv/set-if-absent?key=lock&ttl=600000").await,
            "false"
        );
        assert!(
            text(entry, "/kv/time-left?key=lock")
                .await
                .parse::<u64>()
                .unwrap()
                <= 600_000
        );

        lattice.cli(&[
            "fault",
            "back",
            "wasi:keyvalue",
            "--fail",
            "100%",
            "--header",
            "x-chaos",
        ]);
        lattice.settle_with(1).await;
        let path = "/call/typed?how=flaky-0-k";
        let marked = send(
            entry.http,
            request("GET", path).header("x-chaos", "1").body(empty()).unwrap(),
        )
        .await;
        assert_has(marked.text(), "FailureKind::Trap");
        assert_eq!(text(entry, path).await, "Ok(42)");
    }
}
