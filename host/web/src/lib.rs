//! The HTTP features of routes, which a host provides without calling an actor.
//!
//! Each module works on the types of the `http` crate. The crate must not know about actors, snapshots or listeners.
//! `host/ingress/src/web.rs` applies the features to a request in order.

pub mod compress;
pub mod cors;
pub mod files;
mod headers;
pub mod jwt;
pub mod overrides;
pub mod paths;
pub mod position;
pub mod push;
pub mod rate_limit;

pub use headers::{ROLLOUT_COOKIE, cookie, has_token, media_type};
