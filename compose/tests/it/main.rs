//! Tests of the whole crate: texts are the input, and models, records and reports the output.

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
