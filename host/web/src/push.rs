//! The formats of push, without any I/O.
//!
//! [`websocket`] is spoken with clients. [`events`] and [`grip`] are spoken with actors: they are WebSocket-over-HTTP and the
//! Generic Realtime Intermediary Protocol, as Pushpin defines them.

pub mod events;
pub mod grip;
pub mod websocket;

/// An actor's response or a published message does not follow the protocol.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);
