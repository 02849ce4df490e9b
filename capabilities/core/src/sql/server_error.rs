//! Passes a server's own description of an error to the operation that this thread is polling.
//!
//! [`super::SqlError`] cannot carry that description, because external providers construct and match all of its variants.

use std::cell::RefCell;
use std::sync::Arc;

thread_local!(static NOTED: RefCell<Option<Arc<ServerError>>> = const { RefCell::new(None) });

/// The fields with which Postgres has rejected a statement. They can quote the values of rows, so no log or span may show
/// more than the code.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ServerError {
    /// The SQLSTATE, such as `23505`.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// The secondary message.
    pub detail: Option<String>,
    /// The server's advice.
    pub hint: Option<String>,
    /// The schema of the affected object.
    pub schema: Option<String>,
    /// The affected table.
    pub table: Option<String>,
    /// The affected column.
    pub column: Option<String>,
    /// The violated constraint.
    pub constraint: Option<String>,
}

impl ServerError {
    /// Makes this the note of the current thread.
    pub fn note(self) {
        NOTED.set(Some(Arc::new(self)));
    }

    /// Takes the note of the current thread.
    #[inline]
    pub fn take() -> Option<Arc<Self>> {
        NOTED.take()
    }

    /// Whether the note of the current thread says that Postgres could not serialize a transaction.
    pub fn is_conflict_noted() -> bool {
        NOTED.with_borrow(|noted| noted.as_ref().is_some_and(|error| error.code == "40001"))
    }

    /// Whether the error concerns the statement. Other errors describe the server, and can name its files and addresses.
    pub fn concerns_statement(&self) -> bool {
        const OF_SERVER: [&str; 7] = ["08", "28", "53", "57P", "58", "F0", "XX"];
        !OF_SERVER.iter().any(|class| self.code.starts_with(class))
    }
}
