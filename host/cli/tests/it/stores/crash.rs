//! Acknowledged writes survive `kill -9` while other writes are in progress.

use std::cell::RefCell;

use futures::future::join_all;
use serde_json::{Value, json};
use weft_servers::{Signal, eventually};

use crate::deploys::shop;
use crate::support::Weft;
use crate::support::apps::{again, kv_app};

const CLIENTS: usize = 8;

/// Lets clients write until `acknowledged_min` writes are acknowledged, kills the host during the following ones, and
/// returns the acknowledged ones. A client is called with its number and the number of its previous calls.
async fn killed_while_writing<T, W: Future<Output = Option<T>>>(
    weft: &Weft,
    acknowledged_min: usize,
    write: impl Fn(usize, usize) -> W,
) -> Vec<T> {
    let acknowledged = RefCell::new(Vec::new());
    let client = async |client: usize| {
        let mut turn = 0;
        while let Some(done) = write(client, turn).await {
            acknowledged.borrow_mut().push(done);
            turn += 1;
        }
    };
    let kill = async {
        let enough = || acknowledged.borrow().len() >= acknowledged_min;
        eventually("enough is written", async || enough()).await;
        weft.signal(Signal::KILL);
    };
    tokio::join!(join_all((0..CLIENTS).map(client)), kill);
    acknowledged.into_inner()
}

#[tokio::test]
async fn acknowledged_keys_survive_sigkill_during_writes() {
    let weft = Weft::app(&kv_app("redb"), &[]);
    let acknowledged = killed_while_writing(&weft, 200, async |client, turn| {
        let path = format!("/bucket/{client}-{turn}");
        let reply = weft.try_send("PUT", &path, format!("{client}:{turn}")).await?;
        assert_eq!(reply.status, 200, "{}", reply.text());
        Some((path, format!("{client}:{turn}")))
    })
    .await;
    let weft = again(weft.kill());
    for (path, value) in acknowledged {
        assert_eq!(weft.get(&path).await.text(), value, "{path}");
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn acknowledged_orders_survive_sigkill_and_none_is_partial() {
        let weft = shop::open(&[]).await;
        let acknowledged = killed_while_writing(&weft, 60, async |client, turn| {
            let quantity = turn % 12 + 1;
            let body = json!({
                "customer": format!("customer {client}"),
                "lines": [
                    { "product": "rug", "quantity": quantity },
                    { "product": "scarf", "quantity": 1 },
                ],
            });
            let reply = weft.try_send("POST", "/api/orders", body.to_string()).await?;
            assert_eq!(reply.status, 201, "{}", reply.text());
            Some(reply.json())
        })
        .await;
        let weft = again(weft.kill());
        for receipt in &acknowledged {
            let path = format!("/api/orders/{}", receipt["id"].as_str().unwrap());
            assert_eq!(weft.get(&path).await.json(), *receipt);
        }
        let sales = weft.get("/api/sales").await.json();
        for product in sales["sold"].as_array().unwrap() {
            assert_eq!(product["counted"], product["summed"], "{sales}");
        }
        // Orders that were stored but not acknowledged may be there too, if they are complete.
        let sold = |product: &str| {
            let mut sold = sales["sold"].as_array().unwrap().iter();
            let sold = sold.find(|sold| sold["product"] == product);
            sold.and_then(|sold| sold["counted"].as_u64()).unwrap()
        };
        let of = |receipt: &Value, line: usize| receipt["lines"][line]["quantity"].as_u64().unwrap();
        assert!(sold("rug") >= acknowledged.iter().map(|receipt| of(receipt, 0)).sum());
        assert!(sold("scarf") >= acknowledged.len() as u64);
    }
}
