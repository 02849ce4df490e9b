//! Conformance suites, which the tests of every backend run.
//!
//! Each check is named after its rule, and panics if a backend breaks it.

#![expect(
    clippy::unwrap_used,
    reason = "a suite that runs in tests, where a panic is a failed check"
)]

mod blob_store;
mod expiry;
mod key_value;
mod messaging;
mod sql;
mod sql_tables;
mod watch;

pub use blob_store::{blob_store, blob_store_containers};
pub use expiry::{key_expiry, key_expiry_within_store_ttl};
pub use key_value::{key_value, key_value_buckets, key_value_expiry};
pub use messaging::messaging;
pub use sql::{SqlDialect, sql};
pub use sql_tables::sql_tables;
pub use watch::key_watches;
