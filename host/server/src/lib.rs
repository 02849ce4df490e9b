//! A Weft host: one process of the mesh.
//!
//! Receives calls, and applies the desired state to what [`weft_runtime`] runs. In reading order:
//!
//! - [`host`]: the stages of a start and a stop; the only module that knows all others.
//! - [`ingress`]: HTTP requests, messages and key changes from outside.
//! - [`deploy`], [`desired`], [`reconcile`]: the desired state is written, read and applied.
//!   [`progress`]: how far the reconciler has applied it.
//! - [`leader`]: what is done once per lattice. [`events`]: what has happened. [`capacity`]: how many hosts are needed.
//! - [`secret`]: root keys and the values that they open. [`command`]: processes of external providers.
//! - [`migration`]: copies the data of providers to other backends. [`backup`]: backs up and restores their files.
//! - [`mesh`]: this host among the others of its lattice.
//! - [`status`]: addresses and readiness. [`admin`]: the admin API.
//!   [`logs`]: the latest log lines. [`monitoring`]: what is measured from time to time.
//! - [`config`], [`data`], [`stored_records`], [`shutdown`], [`panics`]: the process around it.

pub mod admin;
pub mod backup;
pub mod build;
mod capacity;
pub mod command;
mod commit_trace;
pub mod config;
mod copy;
pub mod data;
pub mod deploy;
pub mod desired;
mod events;
pub mod host;
pub mod ingress;
pub mod lattice_http;
mod lattice_identity;
mod leader;
mod locks;
pub mod logs;
pub mod mesh;
mod migration;
mod monitoring;
pub mod panics;
mod policy;
mod progress;
mod provenance;
mod reconcile;
pub mod recording;
mod schedule_state;
mod secret;
pub mod shutdown;
pub mod status;
pub mod stored_records;
mod utilization;
