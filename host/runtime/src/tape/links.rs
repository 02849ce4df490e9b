//! Records how a link has treated a call, so that a replay can apply the options of another link to that call.

use serde_json::Value as Json;
use weft_compose::LinkOptions;
use weft_values::recording::json::Take;

use super::{Exchange, POLLED, Stop, Tape};
use crate::error::CallError;

/// The retries of a call for which its caller waits.
fn retries_of(options: &LinkOptions) -> u32 {
    options
        .retries
        .filter(|_| options.queue.is_none())
        .unwrap_or_default()
}

// The functions that use the thread-local are not inlined, because their caller's fiber may resume on another thread.
impl Tape {
    /// Notes that the exchange which is being polled begins an attempt through a link with `options`.
    #[inline(never)]
    pub(crate) fn begins_attempt(&self, options: &LinkOptions) {
        let mut log = self.log.lock();
        if let Some(handled) = POLLED.get().and_then(|at| log.restart(at)) {
            handled.attempts += 1;
            (handled.timeout_ms, handled.retries) = (options.timeout_ms, retries_of(options));
        }
    }

    /// Notes that the exchange which is being polled returns `error` as the `err` of its function.
    #[inline(never)]
    pub(crate) fn returns_failure(&self, error: &CallError) {
        let mut log = self.log.lock();
        if let Some(handled) = POLLED.get().and_then(|at| log.handled(at)) {
            handled.returned = Some(error.kind.outcome().as_str().to_owned());
        }
    }
}

impl Exchange {
    /// In a replay, the failure that the original's link has returned as the `err` of the function.
    pub(crate) fn returned_failure(&self) -> Option<CallError> {
        let kind = self.recorded()?.handled.as_ref()?.returned.as_deref()?;
        Take::take(&Json::from(kind))
    }

    /// Whether the recorded call exceeds the timeout in `options`. `has_failed` says whether the original's link saw a failure.
    /// Stops the replay and returns `None` if the options would lead to an attempt or a result that was not recorded.
    pub(crate) fn times_out(&self, options: &LinkOptions, has_failed: bool) -> Option<bool> {
        let player = self.tape.player()?;
        let call = self.recorded()?;
        // Recordings of Weft 0.3 have neither times nor attempts.
        let Some(duration_us) = call.duration_us else {
            return Some(false);
        };
        let before = call.handled.clone().unwrap_or_default();
        let [old_us, new_us] =
            [before.timeout_ms, options.timeout_ms].map(|ms| ms.unwrap_or(u64::MAX).saturating_mul(1_000));
        let unknown = if before.attempts > retries_of(options) + 1 {
            "a call succeeded or ended only after more retries than its link now makes"
        } else if has_failed && retries_of(options) > before.retries {
            "a call failed, and its link now makes further retries, whose results are unknown"
        } else if has_failed && old_us <= duration_us && old_us < new_us {
            "a call reached the timeout of its link, which is now longer, so its result is unknown"
        } else {
            return Some(new_us < duration_us && new_us < old_us);
        };
        player.stop(Stop::because(unknown));
        None
    }
}
