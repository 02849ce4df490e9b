//! The recorded form of a failed call between actors.

use serde_json::Value as Json;
use weft_observability::metrics::ShedReason;
use weft_values::recording::json::{Out, Put, Take};

use crate::error::{CallError, ErrorKind};

const KINDS: [ErrorKind; 9] = [
    ErrorKind::Overloaded(ShedReason::QueueFull),
    ErrorKind::Deadline,
    ErrorKind::Trap,
    ErrorKind::CpuExhausted,
    ErrorKind::MemoryExhausted,
    ErrorKind::RefusedByGuest,
    ErrorKind::Unavailable,
    ErrorKind::NotFound,
    ErrorKind::Denied,
];

// The cause is left out, because it can contain the data of another app.
impl Put for CallError {
    fn put(&self, out: &mut Out) {
        self.kind.outcome().as_str().put(out);
    }
}

impl Take for CallError {
    fn take(json: &Json) -> Option<Self> {
        let kind = KINDS.into_iter().find(|kind| json == kind.outcome().as_str());
        kind.map(Self::started)
    }
}
