//! The monotonic clock of guests.
//!
//! All instances of a host read the same clock. A reading that a start-up has stored therefore agrees with later readings, and
//! generators that seed themselves from the clock get another seed in each request.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use crate::component::preinitialize::actor::WALL_TIME_MAX;
use wasmtime_wasi::HostMonotonicClock;
use weft_observability::metrics::nanos;

/// A build reads 0, and an initialization reads at most [`WALL_TIME_MAX`]. Their results outlive a host, so each host begins there.
static OF_HOST: LazyLock<MonotonicClock> = LazyLock::new(|| MonotonicClock::starting_at(WALL_TIME_MAX));

/// A clock that runs from a given reading.
#[derive(Clone, Copy)]
pub struct MonotonicClock {
    began: Instant,
    start: Duration,
}

impl MonotonicClock {
    /// The clock of all invocations that are not replays.
    pub fn of_host() -> Self {
        *OF_HOST
    }

    /// A clock that reads `start` now.
    pub fn starting_at(start: Duration) -> Self {
        Self {
            began: Instant::now(),
            start,
        }
    }
}

impl HostMonotonicClock for MonotonicClock {
    fn resolution(&self) -> u64 {
        1
    }

    fn now(&self) -> u64 {
        nanos(self.start.saturating_add(self.began.elapsed()))
    }
}
