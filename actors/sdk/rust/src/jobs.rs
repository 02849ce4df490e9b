//! Controls durable calls, which are the calls of functions without a result on a link with `queue`.
//!
//! ```no_run
//! use std::time::Duration;
//! use weft_sdk::jobs::Options;
//! # fn send_receipt(_: u32) {}
//!
//! Options::new().delay(Duration::from_secs(60)).key("receipt-7").schedule(|| send_receipt(7))?;
//! # Ok::<(), weft_sdk::StoreError>(())
//! ```

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use crate::host::weft::calls::jobs;
pub use crate::host::weft::calls::jobs::Job;
use crate::{StoreError, host};

/// The options of one job.
#[derive(Debug, Clone)]
#[must_use = "options apply only within `schedule`"]
pub struct Options(jobs::Options);

impl Default for Options {
    fn default() -> Self {
        Self::new()
    }
}

impl Options {
    /// Returns the options of a job that runs at once.
    pub fn new() -> Self {
        Self(jobs::Options {
            delay_ms: None,
            at_ms: None,
            key: None,
        })
    }

    /// Makes the job wait for `delay`.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.0.delay_ms = Some(host::millis(delay));
        self
    }

    /// Makes the job wait until `time`.
    pub fn at(mut self, time: impl Into<SystemTime>) -> Self {
        let since_epoch = time.into().duration_since(SystemTime::UNIX_EPOCH);
        self.0.at_ms = Some(host::millis(since_epoch.unwrap_or_default()));
        self
    }

    /// Drops the job if its queue has a job with this key that is unfinished, is dead, or has finished within 24 hours.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.0.key = Some(key.into());
        self
    }

    /// Gives these options to the first durable call that `call` makes.
    pub fn schedule<T>(&self, call: impl FnOnce() -> T) -> Result<T, StoreError> {
        host::require()?;
        jobs::set_next(&self.0).map_err(StoreError::other)?;
        let result = call();
        // If `call` has made no durable call, its options must not reach a later one.
        jobs::set_next(&Self::new().0).map_err(StoreError::other)?;
        Ok(result)
    }
}

/// Returns the job that this invocation runs, or `None` in an ordinary call.
pub fn current() -> Option<Job> {
    host::IS_PRESENT.then(jobs::current).flatten()
}

/// Makes the current attempt count as failed when its function returns, so that the host repeats the job.
///
/// In an ordinary call, this function does nothing. A panic also fails an attempt.
pub fn fail(reason: impl Display) {
    if host::IS_PRESENT {
        jobs::fail(&reason.to_string());
    }
}
