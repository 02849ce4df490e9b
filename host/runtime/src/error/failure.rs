//! The failure of a call as its caller gets it, in the types of `weft:calls/failures`.

use wasmtime::component::{ComponentType, Lower};

use super::{CallError, ErrorKind};

/// The record `failure`. Its message does not contain the cause, which may quote the callee's data.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    pub(crate) message: String,
    #[component(name = "may-have-run")]
    pub(crate) may_have_run: bool,
}

/// The enum `failure-kind`, in the order of its cases.
#[derive(Clone, Copy, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub(crate) enum FailureKind {
    #[component(name = "trap")]
    Trap,
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "overloaded")]
    Overloaded,
    #[component(name = "unavailable")]
    Unavailable,
}

impl Failure {
    pub(crate) fn new(callee: &str, error: &CallError) -> Self {
        let (kind, what) = match error.kind {
            ErrorKind::Deadline => (FailureKind::Timeout, "did not answer in time"),
            ErrorKind::Overloaded(_) => (FailureKind::Overloaded, "is overloaded"),
            ErrorKind::Unavailable | ErrorKind::NotFound | ErrorKind::Denied => {
                (FailureKind::Unavailable, "is not available")
            }
            ErrorKind::Trap
            | ErrorKind::CpuExhausted
            | ErrorKind::MemoryExhausted
            | ErrorKind::RefusedByGuest => (FailureKind::Trap, "failed"),
        };

        let message = match error.type_mismatch() {
            Some(mismatch) => format!("the call of {callee} failed: {mismatch}"),
            None => format!("{callee} {what}"),
        };
        Self {
            kind,
            message,
            may_have_run: error.may_have_started,
        }
    }
}
