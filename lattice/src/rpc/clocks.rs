//! How late a request is, without wall clocks.
//!
//! A request carries a timestamp from its sender's clock. The difference to the receiver's clock is the transit time
//! plus an offset, which is the same for all requests from that sender. An echo bounds the offset: the receiver sends
//! its current time, the next request returns it, and that request can't have taken longer than the echo. So lateness
//! has an upper bound while the clocks run at the same speed, which is too high by at most the duration of the echo. The upper
//! bound decides whether a call may start. Only the lower bound is deducted from the call's time.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::subject::Address;

/// The age at which an offset expires, before clocks drift apart by much: 100 ppm are 6 ms in this time.
const AGE_MAX: Duration = Duration::from_secs(60);

/// From this age on, the next reply asks the sender for an echo, so that no call has to wait for one.
const AGE_RENEW: Duration = Duration::from_secs(20);

/// An echo that took at most this long renews an offset, even if the earlier echo was faster.
const PROMPT_ECHO_MS: u64 = 50;

/// The most that truncating the timestamps to whole milliseconds adds to the error of an offset.
const TRUNCATION_MS: u64 = 3;

/// Offsets to store: enough for a thousand hosts with three clocks each. Beyond, the one measured longest ago is
/// dropped.
const SENDERS_MAX: usize = 4_096;

/// A host's monotonic clock in milliseconds, for timestamps.
#[derive(Debug, Clone, Copy)]
pub struct MonotonicClock {
    origin: Instant,
    first_ms: u64,
}

impl MonotonicClock {
    /// Starts a clock at `first_ms`. The value is arbitrary: the clocks of hosts need not agree.
    pub fn starting_at(first_ms: u64) -> Self {
        Self {
            origin: Instant::now(),
            first_ms,
        }
    }

    /// The current time.
    pub fn now_ms(&self) -> u64 {
        let passed = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.first_ms.wrapping_add(passed)
    }
}

/// The result of checking a request's timestamps.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeadlineCheck {
    /// The request has this much time left. `wants_echo` tells whether the reply should ask the sender for an echo.
    Left { left: Duration, wants_echo: bool },
    /// The caller has given up.
    Late,
    /// The offset of the sender's clock is unknown or has expired: ask for an echo.
    Unknown,
}

/// The time fields of a request, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) sent: u64,
    pub(super) remaining: u64,
    pub(super) echo: Option<u64>,
    /// Whether the request was sent again at once. Any other echo includes the time in which it waited for a request.
    pub(super) is_repeated: bool,
}

struct Sender {
    /// A lower bound of the difference between the two clocks for a request with no transit time.
    base: i64,
    /// The most by which `base` is too low.
    error: u64,
    /// When it was measured.
    measured_ms: u64,
}

#[derive(Default)]
pub(super) struct Clocks(HashMap<Address, Sender>);

impl Clocks {
    /// Checks a request that arrives at `now` by the receiver's clock. One that is late by more than `late_max` is
    /// always late.
    pub(super) fn check_deadline(
        &mut self,
        from: &Address,
        times: Times,
        now: u64,
        late_max: u64,
    ) -> DeadlineCheck {
        let difference = now.wrapping_sub(times.sent).cast_signed();
        if let Some(echo) = times.echo {
            self.update_offset(from, difference, (now.wrapping_sub(echo), times.is_repeated), now);
        }
        let Some(sender) = self.0.get(from) else {
            return DeadlineCheck::Unknown;
        };
        let age = Duration::from_millis(now.saturating_sub(sender.measured_ms));
        // A negative transit time is impossible: one of the clocks stopped or jumped.
        if age > AGE_MAX || difference.wrapping_sub(sender.base) < 0 {
            return DeadlineCheck::Unknown;
        }
        // Plus one, since each of the two timestamps is truncated to a whole millisecond.
        let late = difference.wrapping_sub(sender.base).cast_unsigned() + 1;
        if late >= times.remaining || late > late_max {
            return DeadlineCheck::Late;
        }
        DeadlineCheck::Left {
            left: Duration::from_millis(times.remaining - late.saturating_sub(sender.error)),
            wants_echo: age > AGE_RENEW,
        }
    }

    fn update_offset(&mut self, from: &Address, difference: i64, (took, is_repeated): (u64, bool), now: u64) {
        // The echo is not a timestamp from this clock: it comes from an earlier run, or is forged.
        let Ok(signed) = i64::try_from(took) else { return };
        let measured = Sender {
            base: difference.wrapping_sub(signed).wrapping_sub(1),
            error: took + TRUNCATION_MS,
            measured_ms: now,
        };
        let is_prompt = is_repeated || took <= PROMPT_ECHO_MS;
        match self.0.get_mut(from) {
            // Both are lower bounds, so the higher one is better. An old one does not count, since clocks drift.
            Some(sender) => {
                let is_old = Duration::from_millis(now.saturating_sub(sender.measured_ms)) > AGE_RENEW;
                let is_tighter = measured.base.wrapping_sub(sender.base) >= 0;
                let has_jumped = difference.wrapping_sub(sender.base) < 0;
                if (is_prompt || measured.error <= sender.error) && (is_tighter || has_jumped || is_old) {
                    *sender = measured;
                }
            }
            None if is_prompt => {
                if self.0.len() >= SENDERS_MAX {
                    let oldest = self.0.iter().min_by_key(|(_, sender)| sender.measured_ms);
                    let oldest = oldest.map(|(address, _)| address.clone());
                    oldest.and_then(|address| self.0.remove(&address));
                }
                self.0.insert(from.clone(), measured);
            }
            None => {}
        }
    }

    pub(super) fn forget(&mut self, from: &Address) {
        self.0.remove(from);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LATE_MAX: u64 = 10_000;

    fn sender() -> Address {
        Address::new("h1", 1).unwrap()
    }

    fn times(sent: u64, remaining: u64, echo: Option<u64>) -> Times {
        Times {
            sent,
            remaining,
            echo,
            is_repeated: echo.is_some(),
        }
    }

    #[test]
    fn a_sender_is_asked_for_an_echo_before_its_deadlines_are_known() {
        let mut clocks = Clocks::default();
        let first = clocks.check_deadline(&sender(), times(500, 1_000, None), 90_000, LATE_MAX);
        assert_eq!(first, DeadlineCheck::Unknown);
        // The echo took 20 ms, so the request took at most that.
        let second = clocks.check_deadline(&sender(), times(510, 1_000, Some(90_000)), 90_020, LATE_MAX);
        let left = |ms| DeadlineCheck::Left {
            left: Duration::from_millis(ms),
            wants_echo: false,
        };
        assert_eq!(second, left(1_000));
        // This request arrives 400 ms later than its timestamp suggests.
        let third = clocks.check_deadline(&sender(), times(520, 1_000, None), 90_430, LATE_MAX);
        assert_eq!(third, left(1_000 - 399));
        assert_eq!(
            clocks.check_deadline(&sender(), times(530, 1_000, None), 91_520, LATE_MAX),
            DeadlineCheck::Late
        );
    }

    #[test]
    fn an_echo_is_requested_again_after_a_clock_jumped_or_the_offset_expired() {
        let mut clocks = Clocks::default();
        let known = times(510, 1_000, Some(90_000));
        assert!(matches!(
            clocks.check_deadline(&sender(), known, 90_001, LATE_MAX),
            DeadlineCheck::Left { .. }
        ));
        // The receiver was suspended for 5 s: the request seems to have been sent in the future.
        let jumped = times(5_510, 1_000, None);
        assert_eq!(
            clocks.check_deadline(&sender(), jumped, 90_002, LATE_MAX),
            DeadlineCheck::Unknown
        );
        // The sender was suspended for 5 s: its requests seem to be late until an echo shows that they are not.
        assert_eq!(
            clocks.check_deadline(&sender(), times(512, 1_000, None), 95_001, LATE_MAX),
            DeadlineCheck::Late
        );
        assert!(matches!(
            clocks.check_deadline(&sender(), times(513, 1_000, Some(95_001)), 95_002, LATE_MAX),
            DeadlineCheck::Left { .. }
        ));
        let later = times(21_510, 1_000, None);
        assert!(matches!(
            clocks.check_deadline(&sender(), later, 116_001, LATE_MAX),
            DeadlineCheck::Left { wants_echo: true, .. }
        ));
        let much_later = times(61_510, 1_000, None);
        assert_eq!(
            clocks.check_deadline(&sender(), much_later, 156_001, LATE_MAX),
            DeadlineCheck::Unknown
        );
    }

    #[test]
    fn echo_that_waited_for_a_request_does_not_replace_an_offset() {
        let mut clocks = Clocks::default();
        clocks.check_deadline(&sender(), times(0, 3_000, Some(0)), 1, LATE_MAX);
        let mut after = |now: u64| {
            let waited = Times {
                is_repeated: false,
                ..times(now, 3_000, Some(now - 2_000))
            };
            clocks.check_deadline(&sender(), waited, now, LATE_MAX)
        };
        let whole = DeadlineCheck::Left {
            left: Duration::from_secs(3),
            wants_echo: true,
        };
        assert_eq!(after(30_000), whole);
        assert_eq!(after(61_000), DeadlineCheck::Unknown);
    }

    proptest! {
        /// For any delays, a late request never starts, an accepted request gets all of its time, and a request is only
        /// rejected if it is late by no less than the echo took.
        #[test]
        fn a_late_request_is_never_accepted(
            offset in any::<u64>(),
            echo_delay in 0..5_000_u64,
            first in 0..5_000_u64,
            delays in prop::collection::vec((0..5_000_u64, 1..6_000_u64), 1..20),
        ) {
            let mut clocks = Clocks::default();
            // The receiver's clock is right, the sender's ahead by `offset`. The receiver's timestamp is sent at 0.
            let sent = echo_delay;
            let arrived = echo_delay + first;
            clocks.check_deadline(&sender(), times(offset.wrapping_add(sent), 1, Some(0)), arrived, LATE_MAX);
            for (delay, remaining) in delays {
                let sent = arrived + 7;
                let times = times(offset.wrapping_add(sent), remaining, None);
                match clocks.check_deadline(&sender(), times, sent + delay, LATE_MAX) {
                    DeadlineCheck::Left { left, .. } => {
                        let end = delay + u64::try_from(left.as_millis()).unwrap();
                        prop_assert!(delay < remaining);
                        prop_assert!((remaining..=remaining + delay.min(arrived + TRUNCATION_MS)).contains(&end));
                    }
                    DeadlineCheck::Late => prop_assert!(delay + echo_delay + first + 2 >= remaining),
                    DeadlineCheck::Unknown => prop_assert!(false, "an echo was received"),
                }
            }
        }
    }
}
