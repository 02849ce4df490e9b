//! The checks of a manifest that are pure functions, so that a command reports the same errors as a host.
//!
//! This crate must not know the control store. The checks that read records or ask servers are in `weft-control-plane`.

pub mod components;
pub mod dangers;
pub mod guards;
pub mod initializations;
pub mod password;
pub mod signature;
pub mod variables;
