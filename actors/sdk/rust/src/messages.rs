//! The broker of the actor's link `wasmcloud:messaging`.
//!
//! ```no_run
//! use std::time::Duration;
//! use weft_sdk::messages;
//!
//! messages::publish_json("orders.new", &[7])?;
//! let cents: u32 = messages::request_json("prices", "rug", Duration::from_secs(1))?;
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```
//!
//! To receive messages, run `weft wit add wasmcloud:messaging/handler`, and implement that export.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::host::wasmcloud::messaging::consumer::{self, BrokerMessage};
use crate::{StoreError, host};

/// Publishes a message.
pub fn publish(subject: &str, body: impl AsRef<[u8]>) -> Result<(), StoreError> {
    host::require()?;
    let message = BrokerMessage {
        subject: subject.to_owned(),
        body: body.as_ref().to_vec(),
        reply_to: None,
    };
    consumer::publish(&message).map_err(StoreError::other)
}

/// Like [`publish`], with a body in JSON.
pub fn publish_json(subject: &str, body: &(impl Serialize + ?Sized)) -> Result<(), StoreError> {
    publish(subject, serde_json::to_vec(body).map_err(StoreError::conversion)?)
}

/// Publishes a message, and returns the body of the first reply.
pub fn request(subject: &str, body: impl AsRef<[u8]>, timeout: Duration) -> Result<Vec<u8>, StoreError> {
    host::require()?;
    let timeout_ms = host::millis(timeout).try_into().unwrap_or(u32::MAX);
    Ok(consumer::request(subject, body.as_ref(), timeout_ms)
        .map_err(StoreError::other)?
        .body)
}

/// Like [`request`], with both bodies in JSON.
pub fn request_json<T: DeserializeOwned>(
    subject: &str,
    body: &(impl Serialize + ?Sized),
    timeout: Duration,
) -> Result<T, StoreError> {
    let reply = request(
        subject,
        serde_json::to_vec(body).map_err(StoreError::conversion)?,
        timeout,
    )?;
    serde_json::from_slice(&reply)
        .map_err(|error| StoreError::conversion(format_args!("the reply is not the expected JSON: {error}")))
}
