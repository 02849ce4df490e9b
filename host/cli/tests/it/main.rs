//! End-to-end tests of the `weft` binary with real components and real connections.
//!
//! Each test starts its own host on a free port with its own data folder. The guests are built by `cargo xtask actors`,
//! which `cargo xtask test` runs first.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admin;
mod calls;
mod compatibility;
mod deploys;
mod ingress;
mod isolation;
mod jobs;
mod lattice;
mod messaging;
mod moves;
mod operations;
mod project;
mod providers;
mod recordings;
mod released;
mod security;
mod stores;
mod support;
mod telemetry;
