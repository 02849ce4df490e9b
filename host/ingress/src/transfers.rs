//! Counts the uploads and the streamed responses that would be cut if this host stopped.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use weft_runtime::invocation::{Caller, Invocation};

static RUNNING: AtomicU64 = AtomicU64::new(0);

/// The number of uploads and streamed responses that this host serves or forwards.
pub fn running() -> u64 {
    RUNNING.load(Relaxed)
}

/// Counts one body until it is dropped.
pub(crate) struct Transfer(());

impl Transfer {
    pub(crate) fn begin() -> Self {
        RUNNING.fetch_add(1, Relaxed);
        Self(())
    }

    /// Counts a body of `call`, unless its caller is on this host and has been counted itself.
    pub(crate) fn of(call: &Invocation) -> Option<Self> {
        (!matches!(call.caller, Some(Caller::Actor(_)))).then(Self::begin)
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Relaxed);
    }
}
