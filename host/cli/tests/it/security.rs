//! Secrets, tokens, policies and secured lattices.

mod members;
mod policies;
pub(crate) mod secrets;
mod secrets_across_hosts;
pub(crate) mod secured;
mod signatures;
mod tokens;
