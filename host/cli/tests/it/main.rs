//! End-to-end tests of the `weft` binary with real components and real connections.
//!
//! Each module tests one feature, and its submodules `slow`, `services`, `languages`, `browser` and `kernel` belong to those suites. Each
//! test starts its own hosts, on free ports and with their own data folders. `cargo xtask test` builds the guests first.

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
mod options;
mod project;
mod providers;
mod recordings;
mod released;
mod security;
mod stores;
mod support;
mod telemetry;
