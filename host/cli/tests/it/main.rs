//! End-to-end tests of the `weft` binary with real components and real connections.
//!
//! Each test starts its own host on a free port with its own data folder. The guests are built by `cargo xtask actors`,
//! which `cargo xtask test` runs first.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admin;
mod answers;
mod apps;
mod artifacts;
mod compatibility;
mod console;
mod control_plane;
mod density;
mod exchanges;
mod faults;
mod files;
mod fuzz;
mod hostile;
mod http;
mod import;
mod mesh;
mod neighbours;
mod operate;
mod overload;
mod preinitialize;
mod project;
mod proxies;
mod readers;
mod readme;
mod registries;
mod rehearsals;
mod released;
mod replay;
mod restore;
mod reuse;
mod support;
mod tutorial;
mod web;
