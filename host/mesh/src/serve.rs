//! The callee's side of calls between hosts, which belongs to the data plane.
//!
//! [`service`] handles the requests of other hosts, and `permissions` decides which interfaces they may reach. `providers` serves
//! this host's providers. `clients` serves clients that are not hosts, and [`continuation`] sends them responses that are longer than one message.

pub(crate) mod clients;
pub mod continuation;
mod permissions;
pub(crate) mod providers;
pub mod service;
