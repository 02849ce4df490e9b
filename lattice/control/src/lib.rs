//! The control store of the hosts that are controllers.
//!
//! Owns the file of each controller and how several controllers agree: one redb file per host, kept equal by the raft
//! algorithm. `weft_lattice::control` has the interface, and the copies on all other hosts. Must know neither records
//! nor connections: [`Peers`] sends its messages.

pub mod member;
#[cfg(any(test, feature = "test-util"))]
pub mod power_loss;
mod store;

pub use self::member::{Member, NodeId, Role, Status};
pub use self::store::{OpenError, Peers, Store};
