//! Tests of the whole crate. They pass in YAML, and check the resulting models, records and reports.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad;
mod deploys;
mod docs;
mod fuzz;
mod good;
mod lifecycle;
mod migration;
mod planner;
mod records;
mod revisions;
mod routes;
