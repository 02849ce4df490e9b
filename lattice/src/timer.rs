//! The durations that follow from the interval of heartbeats, which tests can shorten together.
//!
//! A debug build divides each [`Timer`] by the number in the variable [`SPEED_VARIABLE`]. All hosts of a lattice need the
//! same speed, because a fast host would take a slow one for silent. A release build therefore ignores the variable.

use std::sync::LazyLock;
use std::time::Duration;

/// The environment variable that makes the timers of a debug build run faster.
pub const SPEED_VARIABLE: &str = "WEFT_TEST_TIMER_SPEED";

/// The highest speed. A host notices its own pause only from one second on, and it must not become suspect sooner.
const SPEED_MAX: u32 = 2;

static SPEED: LazyLock<u32> = LazyLock::new(|| parse_speed(std::env::var(SPEED_VARIABLE).ok().as_deref()));

/// A duration that keeps its ratio to the interval of heartbeats.
#[derive(Debug, Clone, Copy)]
pub struct Timer(Duration);

impl Timer {
    /// A timer that lasts `seconds` outside tests.
    pub const fn from_secs(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// A timer that lasts `millis` outside tests.
    pub const fn from_millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    /// How long the timer lasts in this process.
    #[inline]
    pub fn get(self) -> Duration {
        if cfg!(debug_assertions) {
            self.0 / *SPEED
        } else {
            self.0
        }
    }
}

fn parse_speed(text: Option<&str>) -> u32 {
    let Some(text) = text else { return 1 };
    match text.parse() {
        Ok(speed @ 1..=SPEED_MAX) => speed,
        _ => {
            tracing::warn!(
                "{SPEED_VARIABLE} is `{text}`, but must be from 1 to {SPEED_MAX}, so timers keep their length"
            );
            1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_supported_speed_shortens_the_timers() {
        assert_eq!(parse_speed(Some("2")), 2);
        for text in [
            None,
            Some(""),
            Some("0"),
            Some("1"),
            Some("3"),
            Some("-2"),
            Some("fast"),
        ] {
            assert_eq!(parse_speed(text), 1, "{text:?}");
        }
    }
}
