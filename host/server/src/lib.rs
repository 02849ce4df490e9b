//! A Weft host: one process of the mesh.
//!
//! This crate assembles the data plane ([`weft_ingress`]), the control plane ([`weft_control_plane`]) and the operations on
//! data ([`weft_operations`]).
//!
//! - [`host`]: the stages of a start and a stop. This is the only module that knows all others.
//! - [`admin`]: the admin API. [`status`]: addresses and readiness. [`logs`]: the latest log lines.
//! - `monitoring`: what is measured from time to time. `capacity`: how many hosts are needed.

pub mod admin;
mod capacity;
pub mod host;
mod lattice_backup;
pub mod logs;
mod monitoring;
pub mod status;
