//! The client of the admin API, and the transports by which it reaches a host.

pub(crate) mod admin;
pub(crate) mod applied;
pub(crate) mod content;
pub(crate) mod lattice;
pub(crate) mod lattice_args;
pub(crate) mod member;
mod tcp;
