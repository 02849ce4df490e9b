//! An actor with its own telemetry. `host/cli/tests/telemetry` has its twins in other languages.
//!
//! `/items/ID` records a span around a statement, and three metrics. `/chain/ID` also sends the request to the linked actor.

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use tracing::Instrument as _;
use weft_sdk::{http, sql};

weft_sdk::serve!(
    Router::new()
        .route("/items/{id}", get(item))
        .route("/chain/{id}", get(chain))
);

fn span(id: u32) -> tracing::Span {
    tracing::info_span!(
        "load item",
        item = id,
        price = 1.5,
        is_cached = true,
        shelf = "north"
    )
}

fn load() -> weft_sdk::Result<String> {
    let name: String = sql::query_one("SELECT 'rust' AS name", ())?;
    tracing::info!(monotonic_counter.items = 2, shelf = "north");
    tracing::info!(histogram.price = 1.5);
    tracing::info!(gauge.stock = 9);
    Ok(name)
}

async fn item(Path(id): Path<u32>) -> weft_sdk::Result<String> {
    span(id).in_scope(load)
}

async fn chain(Path(id): Path<u32>) -> weft_sdk::Result<String> {
    let both = async {
        let name = load()?;
        let next = http::get(format!("http://next/chain/{id}")).send().await?;
        Ok(format!("{name} {}", next.text().await?))
    };
    both.instrument(span(id)).await
}
