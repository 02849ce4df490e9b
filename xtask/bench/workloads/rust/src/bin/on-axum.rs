//! A hello on the SDK and axum.

use axum::{Router, routing::get};

weft_sdk::serve!(Router::new().route("/plain", get(async || "Hello\n")));
