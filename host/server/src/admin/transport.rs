//! How requests reach the host that answers them, and what all handlers share.

pub(super) mod body;
pub mod currency;
pub mod forward;
pub mod lattice;
pub(super) mod lines;
pub mod names;
pub(super) mod other_hosts;
pub mod problem;
pub mod server;
pub(super) mod steps;
pub(crate) mod typed;
