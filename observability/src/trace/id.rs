//! Ids of requests, invocations and spans.

use std::cell::Cell;
use std::fmt;

/// Identifies an invocation. All invocations of a request share the first half, and the second half is the id of the
/// invocation's span. The root invocation's id is also the trace id, unless the request arrived with a trace context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct InvocationId(pub u128);

impl fmt::Display for InvocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A span in the call tree of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The request that started the tree.
    pub root: InvocationId,
    pub span_id: u64,
}

impl Position {
    /// The first span of a new request.
    pub(super) fn root() -> Self {
        let span_id = random();
        let root = InvocationId(u128::from(random()) << 64 | u128::from(span_id));
        Self { root, span_id }
    }

    /// Another span of the same request.
    pub(super) fn next(self) -> Self {
        Self {
            span_id: random(),
            ..self
        }
    }

    /// The id of the invocation that this is the span of.
    pub fn invocation(self) -> InvocationId {
        InvocationId(self.root.0 >> 64 << 64 | u128::from(self.span_id))
    }

    /// Reads what [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (root, span_id) = text.split_once('-')?;
        Some(Self {
            root: InvocationId(u128::from_str_radix(root, 16).ok().filter(|id| *id != 0)?),
            span_id: u64::from_str_radix(span_id, 16).ok()?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.root, self.span_id)
    }
}

/// SplitMix64, seeded by the system for each thread. Ids need to be distinct and uniform, not secret. Never zero.
fn random() -> u64 {
    thread_local!(static STATE: Cell<u64> = Cell::new(rand::random()));
    let mut bits = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(bits);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (bits ^ (bits >> 31)).max(1)
}
