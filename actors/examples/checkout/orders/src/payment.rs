//! Charges the card of an order. Repeating that does no harm, because the order's id is the key of its charge.

use std::time::Duration;

use weft_sdk::http::{self, StatusCode};
use weft_sdk::{Result, config, secrets, sql};

use crate::Status;

#[derive(serde::Serialize)]
struct Charge {
    cents: u32,
    card: String,
}

pub async fn settle(id: String) -> Result<Status> {
    let (status, cents, card): (String, _, _) =
        sql::query_one("SELECT status, cents, card FROM orders WHERE id = $1", (&id,))?;
    match status.as_str() {
        "paid" => return Ok(Status::Paid),
        "declined" => return Ok(Status::Declined),
        _ => {}
    }

    let server = config::get("payments")?.ok_or("the setting `payments` is missing")?;
    let answer = http::post(format!("{server}/charges"))
        .bearer_auth(secrets::get("payment-key")?)
        .header("idempotency-key", &id)
        .json(&Charge { cents, card })
        .timeout(Duration::from_secs(4))
        .send()
        .await?;
    if answer.status() == StatusCode::PAYMENT_REQUIRED {
        return decline(&id);
    }
    if !answer.status().is_success() {
        return Err(format!("the payment API has answered {}", answer.status()).into());
    }

    sql::execute("UPDATE orders SET status = 'paid' WHERE id = $1", (&id,))?;
    Ok(Status::Paid)
}

/// Returns the order's items to the stock, once.
fn decline(id: &str) -> Result<Status> {
    let transaction = sql::begin()?;
    let decline = "UPDATE orders SET status = 'declined' WHERE id = $1 AND status = 'pending' RETURNING quantity, product";
    let reserved: Option<(u32, String)> = transaction.query_optional(decline, (id,))?;
    if let Some(items) = reserved {
        transaction.execute("UPDATE products SET stock = stock + $1 WHERE name = $2", items)?;
    }

    transaction.commit()?;
    Ok(Status::Declined)
}
