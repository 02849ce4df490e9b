//! Injected faults: delays and failures that an operator adds to the calls of an actor.
//!
//! A fault with a header applies to the calls that result from a request with that header. The host that receives the
//! request sets the header's mark in the request's span, and all nested calls inherit the mark, also on other hosts.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::HeaderMap;
use sha2::{Digest as _, Sha256};
use weft_capabilities::{BlobError, KeyValueError, MessagingError, SqlError};
use weft_compose::injection::{FaultRecord, InjectedFailure};
use weft_compose::platform::{Need, need};
use weft_compose::rollout::Percent;
use weft_observability::metrics::ShedReason;
use weft_os::clock::seconds_now;

use crate::error::{CallError, ErrorKind};

/// The cause of every injected failure, in logs and traces.
pub const INJECTED: &str = "this failure was injected with `weft fault`";
/// The number of bits in the mark of a header. A request with the header of another fault has all of them once in
/// 30,000 pairs of headers.
const MARK_BITS: usize = 4;

/// A fault that applies on this host.
pub struct Fault {
    /// Its record.
    pub record: Arc<FaultRecord>,
    /// The bits that a request with the fault's header sets; 0 for a fault without a header.
    mark: u32,
    /// The name of the capability whose operations are affected, if the interface is linked to a provider.
    capability: Option<String>,
    /// The number of calls that it has delayed.
    pub delayed: AtomicU64,
    /// The number of calls that it has failed.
    pub failed: AtomicU64,
}

impl Fault {
    /// Prepares a record for use.
    pub fn new(record: Arc<FaultRecord>) -> Self {
        let mark = record.header.as_ref().map_or(0, |header| {
            let digest = Sha256::digest(header.to_string());
            let mut mark = 0_u32;
            for byte in digest {
                if (mark.count_ones() as usize) < MARK_BITS {
                    mark |= 1 << (byte % 32);
                }
            }
            mark
        });
        let capability = match need(&record.interface) {
            Need::Provider(capability) => Some(capability.to_string()),
            _ => None,
        };
        Self {
            record,
            mark,
            capability,
            delayed: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    /// The fault's mark if `headers` contain the fault's header, and otherwise 0.
    pub(crate) fn mark_of(&self, headers: &HeaderMap) -> u32 {
        let is_marked = self.record.header.as_ref().is_some_and(|header| {
            let mut values = headers.get_all(&header.name).iter();
            values.any(|value| header.value.as_ref().is_none_or(|wanted| wanted == value))
        });
        if is_marked { self.mark } else { 0 }
    }

    /// Whether the fault has not ended yet.
    pub fn is_active(&self) -> bool {
        seconds_now() < self.record.until
    }

    /// Whether the fault has a header, and a call with these marks results from a request with that header.
    pub(crate) fn is_only_for(&self, marks: u32) -> bool {
        self.mark != 0 && marks & self.mark == self.mark
    }

    pub(crate) fn is_for_capability(&self, capability: &str) -> bool {
        self.capability.as_deref() == Some(capability)
    }

    /// Delays a call with these marks, and decides whether it fails.
    ///
    /// # Errors
    /// The failure that the call gets.
    pub(crate) async fn apply(&self, marks: u32) -> Result<(), InjectedFailure> {
        if marks & self.mark != self.mark || !self.is_active() {
            return Ok(());
        }
        if self.record.delay_ms > 0 {
            self.delayed.fetch_add(1, Relaxed);
            tokio::time::sleep(Duration::from_millis(self.record.delay_ms)).await;
        }
        if rand::random_range(0..Percent::ALL.0) < self.record.fail.0 {
            self.failed.fetch_add(1, Relaxed);
            return Err(self.record.failure);
        }
        Ok(())
    }
}

/// An error type that can represent an injected failure.
pub(crate) trait Injectable {
    /// The error that a real failure of this kind causes.
    fn injected(failure: InjectedFailure) -> Self;

    /// The error of an operation that the host refuses for `reason`.
    fn unavailable(reason: &'static str) -> Self;
}

impl Injectable for CallError {
    fn injected(failure: InjectedFailure) -> Self {
        let (kind, may_have_started) = match failure {
            InjectedFailure::Unavailable => (ErrorKind::Unavailable, false),
            InjectedFailure::Overloaded => (ErrorKind::Overloaded(ShedReason::QueueFull), false),
            InjectedFailure::Timeout => (ErrorKind::Deadline, true),
            InjectedFailure::Trap => (ErrorKind::Trap, true),
        };
        Self {
            kind,
            may_have_started,
            source: Some(wasmtime::Error::msg(INJECTED)),
        }
    }

    fn unavailable(reason: &'static str) -> Self {
        Self {
            source: Some(wasmtime::Error::msg(reason)),
            ..Self::injected(InjectedFailure::Unavailable)
        }
    }
}

impl Injectable for KeyValueError {
    fn injected(failure: InjectedFailure) -> Self {
        match failure {
            InjectedFailure::Overloaded => Self::Overloaded,
            _ => Self::unavailable(INJECTED),
        }
    }

    fn unavailable(reason: &'static str) -> Self {
        Self::Unavailable(reason.to_owned())
    }
}

impl Injectable for SqlError {
    fn injected(failure: InjectedFailure) -> Self {
        match failure {
            InjectedFailure::Overloaded => Self::Busy,
            InjectedFailure::Timeout => Self::DeadlineExceeded,
            InjectedFailure::Trap => Self::MayHaveCommitted,
            InjectedFailure::Unavailable => Self::unavailable(INJECTED),
        }
    }

    fn unavailable(reason: &'static str) -> Self {
        Self::Unavailable {
            message: reason.to_owned(),
        }
    }
}

impl Injectable for weft_capabilities::sql::batch::BatchError {
    fn injected(failure: InjectedFailure) -> Self {
        SqlError::injected(failure).into()
    }

    fn unavailable(reason: &'static str) -> Self {
        SqlError::unavailable(reason).into()
    }
}

impl Injectable for BlobError {
    fn injected(failure: InjectedFailure) -> Self {
        match failure {
            InjectedFailure::Overloaded => Self::Overloaded,
            _ => Self::unavailable(INJECTED),
        }
    }

    fn unavailable(reason: &'static str) -> Self {
        Self::Unavailable(reason.to_owned())
    }
}

impl Injectable for MessagingError {
    fn injected(failure: InjectedFailure) -> Self {
        match failure {
            InjectedFailure::Overloaded => Self::Overloaded,
            _ => Self::unavailable(INJECTED),
        }
    }

    fn unavailable(reason: &'static str) -> Self {
        Self::Unavailable(reason.to_owned())
    }
}
