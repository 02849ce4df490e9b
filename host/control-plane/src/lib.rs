//! The control plane of a host: it changes the records of a lattice, and applies them to what [`weft_runtime`] runs.
//!
//! This crate must not know the mesh, the admin API, backups, moves or recordings. In reading order:
//!
//! - [`deploy`], [`desired`], [`reconcile`]: the desired state is written, read and applied. [`progress`] says how far the
//!   reconciler has applied it, a [`condition`] says what it has not reached, and [`policy`] checks
//!   it against the rules of namespaces. [`link_fit`] compares the two ends of a link.
//! - [`leader`]: the work that runs once for each lattice. [`events`] records what has happened.
//! - [`view`]: what this host knows about the others of its lattice.
//! - [`secret`]: root keys and the values that they open. [`command`]: the processes of external providers.
//! - [`config`]: the process around it.

pub mod command;
pub mod commit_trace;
pub mod condition;
pub mod config;
pub mod deploy;
pub mod desired;
pub mod events;
pub mod groups;
pub mod leader;
pub mod link_fit;
pub mod policy;
pub mod progress;
pub mod reconcile;
pub mod secret;
pub mod view;
