//! The error of stores, and the error that a handler returns.

use std::error::Error as StdError;
use std::fmt;
use std::panic::Location;

pub use crate::host::weft::sql::types::Constraint;
use crate::report;

/// The `err` that a caller gets instead of the text of an error, which may quote the callee's data.
const FIXED_TEXT: &str = "trap: the actor failed";

/// The result of a handler.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kind of a [`StoreError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The database has rejected the statement, for example because a table does not exist.
    Syntax,
    /// The statement would violate a constraint.
    Constraint(Constraint),
    /// Another transaction is in the way. Repeating the whole transaction may work.
    Busy,
    /// The operation did not finish in time.
    DeadlineExceeded,
    /// A statement, a value or a result exceeds a limit.
    TooLarge,
    /// The actor's link does not allow the operation.
    Denied,
    /// The store cannot be reached, or the actor has no link to it.
    Unavailable,
    /// The connection was lost during a commit. Read the data before you repeat the change.
    MayHaveCommitted,
    /// The row or the secret does not exist.
    NotFound,
    /// A value does not fit the type in which it is sent or received.
    Conversion,
    /// Any other failure.
    Other,
}

/// The failure of a store, a broker or another service of the host.
#[derive(Debug, Clone)]
pub struct StoreError {
    kind: ErrorKind,
    message: String,
    statement: Option<usize>,
}

impl StoreError {
    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self {
            kind,
            message: message.to_string(),
            statement: None,
        }
    }

    pub(crate) fn other(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Other, message)
    }

    pub(crate) fn conversion(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Conversion, message)
    }

    pub(crate) fn in_statement(self, statement: Option<usize>) -> Self {
        Self { statement, ..self }
    }

    /// Returns the kind of failure.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the index of the statement at which a batch has failed.
    pub fn statement(&self) -> Option<usize> {
        self.statement
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(index) = self.statement {
            write!(f, "the statement at index {index} of the batch failed: ")?;
        }
        f.write_str(&self.message)
    }
}

impl StdError for StoreError {}

/// Any error that the actor does not handle. `?` converts all errors to this type, and notes its own file and line.
///
/// The host logs the error, and counts the call as failed. An HTTP client gets the status 500. In a function with the WIT
/// result `result<T, string>`, `?` converts the error to a fixed text for the caller.
///
/// ```
/// fn price(text: &str) -> weft_sdk::Result<u32> {
///     Ok(text.parse()?)
/// }
///
/// fn quote(text: String) -> Result<u32, String> {
///     Ok(price(&text)?)
/// }
///
/// assert_eq!(quote("4242 4242".into()).unwrap_err(), "trap: the actor failed");
/// ```
pub struct Error {
    source: Box<dyn StdError + Send + Sync>,
    type_name: &'static str,
    place: &'static Location<'static>,
}

impl Error {
    /// Returns the original error, if it has the type `E`.
    pub fn downcast_ref<E: StdError + 'static>(&self) -> Option<&E> {
        self.source.downcast_ref()
    }

    /// Tells the host that the invocation has failed with this error.
    pub(crate) fn report(&self) {
        report::uncaught(self.type_name, &self.to_string(), Some(self.place));
    }

    /// Reports the error of a start-up, and ends the invocation with it.
    pub(crate) fn abort(&self) -> ! {
        self.report();
        std::process::abort()
    }
}

impl<E: Into<Box<dyn StdError + Send + Sync>>> From<E> for Error {
    #[track_caller]
    fn from(error: E) -> Self {
        let full_name = std::any::type_name::<E>();
        Self {
            source: error.into(),
            type_name: full_name.trim_prefix("weft_sdk::error::"),
            place: Location::caller(),
        }
    }
}

/// Shows the error with all of its causes.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.source)?;
        std::iter::successors(self.source.source(), |cause| (*cause).source())
            .try_for_each(|cause| write!(f, ": {cause}"))
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}: {self}", self.type_name, self.place)
    }
}

/// Reports the error to the host, and returns a fixed text for the caller.
impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.report();
        FIXED_TEXT.to_owned()
    }
}

/// Reports the error to the host, and returns a fixed text for the caller.
impl From<StoreError> for String {
    #[track_caller]
    fn from(error: StoreError) -> Self {
        Self::from(Error::from(error))
    }
}

/// Reports the error to the host, and responds with the status 500.
#[cfg(feature = "axum")]
impl axum::response::IntoResponse for Error {
    fn into_response(self) -> axum::response::Response {
        self.report();
        (
            crate::http::StatusCode::INTERNAL_SERVER_ERROR,
            crate::http::server::FAILURE_TEXT,
        )
            .into_response()
    }
}
