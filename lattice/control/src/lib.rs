//! The control store on controllers: one redb file per controller, replicated with Raft (raft-rs).
//!
//! [`Store`] is the entry point. `weft_lattice::control` defines its interface and the read-only copies on all other
//! hosts. This crate does not interpret records, and it has no network code: [`Peers`] sends its messages.

pub mod member;
#[cfg(any(test, feature = "test-util"))]
pub mod power_loss;
mod store;

pub use self::member::{Member, NodeId, Role, Status};
pub use self::store::{OpenError, Peers, Store};
