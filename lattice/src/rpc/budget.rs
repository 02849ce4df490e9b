//! The retry budget: a tenth of the calls may be retried, so that retries don't overload a host that is in trouble.

use std::sync::atomic::{AtomicU32, Ordering};

/// The cost of a retry. Each call adds 1 to the budget.
const RETRY: u32 = 10;

/// The maximum budget: a hundred retries at once, for a burst of calls that fail at the same host.
const SAVED_MAX: u32 = 100 * RETRY;

/// The initial budget of a client, which has made few calls.
const SAVED_FIRST: u32 = 10 * RETRY;

pub(super) struct RetryBudget(AtomicU32);

impl RetryBudget {
    pub(super) fn new() -> Self {
        Self(AtomicU32::new(SAVED_FIRST))
    }

    pub(super) fn called(&self) {
        let more = |saved| (saved < SAVED_MAX).then(|| saved + 1);
        // An error means that the budget is full already.
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, more);
    }

    /// Whether one more retry is allowed. If so, it is charged.
    pub(super) fn try_retry(&self) -> bool {
        let less = |saved: u32| saved.checked_sub(RETRY);
        self.0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, less)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_call_in_ten_may_be_retried_once_the_first_ten_are_used_up() {
        let budget = RetryBudget::new();
        assert_eq!((0..100).filter(|_| budget.try_retry()).count(), 10);
        let retries = (0..1_000).filter(|_| {
            budget.called();
            budget.try_retry()
        });
        assert_eq!(retries.count(), 100);
    }
}
