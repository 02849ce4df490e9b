//! The commands that remove a user's state from a connection.

use std::hash::{BuildHasher as _, RandomState};

/// Returns commands that reset a connection to its initial state like `DISCARD ALL`, but keep the client's prepared
/// statements. They are sent in one message, so they take effect completely or not at all. `RESET ALL` restores the
/// settings with which the connection was opened, including the pool's own. Settings are reset first, because a changed
/// search path could resolve to other functions. No command restores the seed of `random()`, so it gets a new one.
///
/// The last result says whether the connection is unusable. That is so if a transaction began before this message, or if
/// there is a prepared statement that the client did not prepare, which may have replaced one of the client's.
pub(crate) fn commands() -> String {
    // The standard library seeds each hasher differently, from the system's source of randomness.
    let seed = RandomState::new().hash_one(());
    format!(
        "SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; UNLISTEN *; \
         SELECT pg_catalog.pg_advisory_unlock_all(), pg_catalog.setseed({seed}::float8 / {max}::float8); \
         DISCARD SEQUENCES; DISCARD TEMP; \
         SELECT pg_catalog.now() <> pg_catalog.statement_timestamp() \
         OR EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE from_sql)",
        max = u64::MAX
    )
}
