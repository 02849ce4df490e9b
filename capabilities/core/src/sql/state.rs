//! Passes the SQLSTATE of an error to the span of the operation that this thread is polling. [`super::SqlError`] has no such code.

use std::cell::Cell;

thread_local!(static STATE: Cell<Option<[u8; 5]>> = const { Cell::new(None) });

/// Notes the code with which a server has rejected a statement.
pub fn note(code: &str) {
    STATE.set(code.as_bytes().try_into().ok());
}

/// Whether the note says that Postgres could not serialize a transaction.
pub fn is_conflict() -> bool {
    STATE.get() == Some(*b"40001")
}

/// Takes the note of this thread.
#[inline]
pub fn take() -> Option<[u8; 5]> {
    STATE.take()
}
