//! Copies keys and objects from one open store to another.
//!
//! The leader's [`migration`](crate::migration) copies everything, and each host's reconciler copies what was written there
//! in the meantime.

pub(crate) mod keys;
pub(crate) mod objects;

use std::time::Duration;

/// The longest pause of writes. It is shorter than the time for which a paused write waits, so that no write fails.
pub(crate) const PAUSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The maximum number of rounds that copy tracked writes. After that, writes are paused regardless of how much is left.
pub(crate) const ROUNDS_MAX: usize = 20;
