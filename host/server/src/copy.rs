//! Copies keys and objects from one open store to another.
//!
//! The leader's [`migration`](crate::migration) copies everything, and each host's reconciler copies what was written there
//! in the meantime.

pub(crate) mod keys;
pub(crate) mod objects;

use std::time::Duration;

/// How long writes are paused in one try: less than a write waits for the end of a pause, so that none has to fail.
pub(crate) const PAUSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Rounds of copying what was written meanwhile, before writes are paused however much is left.
pub(crate) const ROUNDS_MAX: usize = 20;
