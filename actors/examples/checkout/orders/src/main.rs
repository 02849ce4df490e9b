//! Stores orders. An order and the job that settles it are committed before its card is charged.

mod payment;

use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router, extract::Path, http::StatusCode, routing::get};
use exports::app::checkout::orders::{self, Order, Status};
use exports::app::checkout::settlements;
use weft_sdk::{Result, block_on, jobs, sql};

weft_sdk::bindings!({ path: "../wit/orders.wit", world: "orders-actor" });
weft_sdk::serve!(start: || Router::new().route("/orders/{id}", get(show)));

/// By then, most requests have settled their orders themselves.
const SETTLEMENT_DELAY: Duration = Duration::from_secs(5);

#[derive(serde::Deserialize, serde::Serialize)]
struct Receipt {
    product: String,
    quantity: u32,
    cents: u32,
    status: String,
}

async fn show(Path(id): Path<String>) -> Result<Response> {
    let receipt: Option<Receipt> = sql::query_optional(
        "SELECT product, quantity, cents, status FROM orders WHERE id = $1",
        (id,),
    )?;
    Ok(receipt.map(Json).ok_or(StatusCode::NOT_FOUND).into_response())
}

struct Actor;
export!(Actor);

impl orders::Guest for Actor {
    fn price(product: String) -> Result<u32, String> {
        let cents = sql::query_optional("SELECT cents FROM products WHERE name = $1", (product,))?;
        cents.ok_or_else(|| "no such product".to_owned())
    }

    fn place(order: Order) -> Result<Status, String> {
        store(&order)?;

        Ok(block_on(payment::settle(order.id)).unwrap_or_else(|error| {
            log::warn!("the payment is left to its job: {error}");
            Status::Pending
        }))
    }
}

impl settlements::Guest for Actor {
    fn settle(id: String) {
        if let Err(error) = block_on(payment::settle(id)) {
            jobs::fail(error);
        }
    }
}

/// Stores an order and reserves its items, unless an earlier request has done so.
fn store(order: &Order) -> Result<(), String> {
    let values = (
        &order.id,
        &order.product,
        order.quantity,
        order.cents,
        &order.card,
    );
    let transaction = sql::begin()?;

    let insert = "INSERT INTO orders (id, product, quantity, cents, card) VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";
    if transaction.execute(insert, values)? == 0 {
        let same = "SELECT id FROM orders WHERE (id, product, quantity, cents, card) = ($1, $2, $3, $4, $5)";
        let earlier: Option<String> = transaction.query_optional(same, values)?;
        return earlier
            .map(drop)
            .ok_or_else(|| "another order has this id".to_owned());
    }

    let reserve = "UPDATE products SET stock = stock - $1 WHERE name = $2 AND stock >= $1";
    if transaction.execute(reserve, (order.quantity, &order.product))? == 0 {
        return Err("sold out".to_owned());
    }

    let later = jobs::Options::new().delay(SETTLEMENT_DELAY);
    later.schedule(|| app::checkout::settlements::settle(&order.id))?;
    Ok(transaction.commit()?)
}
