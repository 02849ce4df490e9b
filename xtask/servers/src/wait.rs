//! Waits for a state, so that tests need not guess how long something takes.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::LIMIT;

/// The pause between two checks grows with the time that has passed, because a check may start a process.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The result of one check: a `bool`, or a `Result` whose error describes what was seen instead.
pub trait Check {
    /// The value that a successful check returns.
    type Value;

    /// # Errors
    /// If the state has not been reached. The text describes the current state, and may be empty.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Check for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(String::new)
    }
}

impl<T> Check for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// Repeats `check` until it succeeds, and returns its value.
///
/// # Panics
/// After a minute, with `what` and the state that the last check saw.
pub async fn eventually<C: Check>(what: &str, mut check: impl AsyncFnMut() -> C) -> C::Value {
    let started = Instant::now();
    let deadline = started + LIMIT;
    let mut seen = String::new();
    while Instant::now() < deadline {
        match timeout_at(deadline, check()).await.map(C::into_result) {
            Ok(Ok(value)) => return value,
            Ok(Err(state)) => seen = state,
            Err(_) => break,
        }
        sleep((started.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
    panic!("timed out after {LIMIT:?} waiting until {what}\n{seen}");
}

/// Turns the observed value `seen` into the result of a check, which succeeds if `is_expected` accepts the value.
///
/// # Errors
/// If `is_expected` returns false. The error shows the observed value.
pub fn when<T: std::fmt::Debug>(seen: T, is_expected: impl FnOnce(&T) -> bool) -> Result<T, String> {
    if is_expected(&seen) {
        Ok(seen)
    } else {
        Err(format!("the last check saw {seen:?}"))
    }
}
