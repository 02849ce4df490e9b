//! The ways in which an invocation can fail.

pub(crate) mod failure;

use std::fmt;
use std::time::Instant;

use weft_compose::ActorName;
use weft_lattice::codec::CodecError;
use weft_observability::metrics::{Outcome, ShedReason, Timing};
use weft_observability::trace::Span;

/// How a call failed.
#[derive(Debug, thiserror::Error)]
#[error("{kind}")]
pub struct CallError {
    /// The error that the caller gets.
    pub kind: ErrorKind,
    /// Whether the function may have run, in part or as a whole.
    pub may_have_started: bool,
    /// The cause, which only the operator sees.
    #[source]
    pub source: Option<wasmtime::Error>,
}

/// A call has failed because the two sides have different types. The text names parts of types but no data, so the caller may see it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TypeMismatch {
    #[error("the callee did not run, because the call does not fit its interface: {0}")]
    BeforeCall(String),
    #[error("the callee ran, but its result does not fit the caller's interface: {0}")]
    InResult(CodecError),
    /// The text of either mismatch, from a recording.
    #[error("{0}")]
    Recorded(String),
}

/// The arguments or the result of a call do not fit into a message between hosts.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Oversized(pub(crate) String);

impl From<TypeMismatch> for CallError {
    fn from(mismatch: TypeMismatch) -> Self {
        let has_run = matches!(mismatch, TypeMismatch::InResult(_));
        Self {
            kind: if has_run {
                ErrorKind::Trap
            } else {
                ErrorKind::Unavailable
            },
            may_have_started: has_run,
            source: Some(mismatch.into()),
        }
    }
}

/// The typed errors of the data plane (docs/reference/errors.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The invocation was shed, because no slot became free in time.
    Overloaded(ShedReason),
    /// Not answered within its deadline.
    Deadline,
    /// The guest trapped.
    Trap,
    /// The guest used up its processor time.
    CpuExhausted,
    /// The guest requested more memory than it may use, and failed because of it.
    MemoryExhausted,
    /// The guest returned without a response, or returned an error.
    RefusedByGuest,
    /// The actor, or an actor that it called, cannot run now.
    Unavailable,
    /// Nothing is linked to the called import.
    NotFound,
    /// The call is not allowed.
    Denied,
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Overloaded(_) => "the actor is overloaded",
            Self::Deadline => "the actor did not answer in time",
            Self::Trap => "the actor failed",
            Self::CpuExhausted => "the actor used up its processor time",
            Self::MemoryExhausted => "the actor used up its memory",
            Self::RefusedByGuest => "the actor gave no answer",
            Self::Unavailable => "the actor, or one that it needs, is not available",
            Self::NotFound => "the called import is not linked",
            Self::Denied => "the call is not allowed",
        })
    }
}

impl ErrorKind {
    /// Whether the guest's own code has failed.
    pub(crate) fn is_of_guest(self) -> bool {
        matches!(
            self,
            Self::Trap | Self::CpuExhausted | Self::MemoryExhausted | Self::RefusedByGuest
        )
    }

    /// The outcome that metrics count.
    pub fn outcome(self) -> Outcome {
        match self {
            Self::Overloaded(_) => Outcome::Overloaded,
            Self::Deadline => Outcome::Deadline,
            Self::Trap => Outcome::Trap,
            Self::CpuExhausted => Outcome::Cpu,
            Self::MemoryExhausted => Outcome::Memory,
            Self::RefusedByGuest => Outcome::RefusedByGuest,
            Self::Unavailable => Outcome::Unavailable,
            Self::NotFound => Outcome::NotFound,
            Self::Denied => Outcome::Denied,
        }
    }

    /// The error's name in answers and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Overloaded(_) => "overloaded",
            Self::Deadline => "deadline",
            Self::Trap => "trap",
            Self::CpuExhausted => "cpu",
            Self::MemoryExhausted => "memory",
            Self::RefusedByGuest => "refused-by-guest",
            Self::Unavailable => "unavailable",
            Self::NotFound => "not-found",
            Self::Denied => "denied",
        }
    }
}

impl CallError {
    /// A call that was shed before it started.
    pub fn shed(reason: ShedReason) -> Self {
        Self {
            kind: ErrorKind::Overloaded(reason),
            may_have_started: false,
            source: None,
        }
    }

    /// A call that was refused before it started.
    pub fn refused(kind: ErrorKind, source: Option<wasmtime::Error>) -> Self {
        Self {
            kind,
            may_have_started: false,
            source,
        }
    }

    /// The error kind that this failure causes in the calling invocation. The caller has started, even if the callee
    /// was shed.
    pub(crate) fn for_caller(&self) -> ErrorKind {
        match self.kind {
            ErrorKind::Overloaded(_) | ErrorKind::Unavailable => ErrorKind::Unavailable,
            kind @ (ErrorKind::Deadline | ErrorKind::NotFound | ErrorKind::Denied) => kind,
            _ => ErrorKind::Trap,
        }
    }

    /// A failure after the guest may have run, without a cause to report.
    pub fn started(kind: ErrorKind) -> Self {
        Self {
            kind,
            may_have_started: true,
            source: None,
        }
    }

    /// The failure as `app` may see it. The cause of a guest's failure may quote data, so only the app of `callee` gets it.
    #[must_use]
    pub fn shown_to(mut self, app: &str, callee: &ActorName) -> Self {
        if self.kind.is_of_guest() && self.type_mismatch().is_none() && app != callee.app_prefix() {
            self.source = Some(wasmtime::format_err!(
                "the actor {callee} failed, and its log has the cause"
            ));
        }
        self
    }

    /// The difference of types that has caused the failure, if any.
    pub(crate) fn type_mismatch(&self) -> Option<&TypeMismatch> {
        self.source.as_ref()?.downcast_ref()
    }

    /// Whether the call or its result was too large for a message.
    pub(crate) fn is_oversized(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|source| source.is::<Oversized>())
    }

    /// Ends `span` with this failure and its first cause.
    pub fn end_span(&self, span: &Span) -> Timing {
        self.set_cause_of(span);
        span.end(self.kind.outcome(), Instant::now())
    }

    pub(crate) fn set_cause_of(&self, span: &Span) {
        span.set_cause(&self.cause());
    }

    /// The first cause of the failure.
    pub(crate) fn cause(&self) -> &dyn fmt::Display {
        match &self.source {
            Some(source) => source.root_cause(),
            None => &self.kind,
        }
    }

    /// The whole chain of causes for the operator, with the guest's backtrace if it has one.
    pub fn detail(&self) -> String {
        /// A heading and twenty frames.
        const LINES_MAX: usize = 21;
        let causes = self.source.iter().flat_map(wasmtime::Error::chain);
        let causes = causes.map(|cause| {
            cause
                .to_string()
                .lines()
                .take(LINES_MAX)
                .collect::<Vec<_>>()
                .join("\n")
        });
        causes.collect::<Vec<_>>().join(": ")
    }
}
