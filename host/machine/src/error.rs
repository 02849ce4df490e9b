//! The errors of this crate. A server sends them to its clients, who decide by the kind whether to try again.

use std::path::Path;

use serde::{Deserialize, Serialize};
use weft_authority::nats_conf::Server;
use weft_lattice::control::{CommitError, ReadError};
use weft_util::error_chain;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Why a request about membership was not fulfilled.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Error {
    /// The request is not acceptable, and nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The same request may succeed later.
    #[error("{0}")]
    NotYet(String),
    /// The request must be sent to this server.
    #[error("only the leader at {} can answer the request", .0.short_address())]
    AskLeader(Server),
    /// The sender's key is not in the roster any more.
    #[error(
        "this member was evicted from its lattice: to join again, move its data folder away, and use a new token"
    )]
    Evicted,
    /// The sender has joined in a history that a restore or a recovery has lost.
    #[error(
        "the lattice was restored without this member: repeat `weft lattice join` with a new token, which keeps the member's data"
    )]
    Forgotten,
    /// No answer has arrived. The request may have had its effect.
    #[error("{0}")]
    Unreachable(String),
    /// A file, a key, a port or a program of the machine can't be used.
    #[error("{0}")]
    Machine(String),
}

impl Error {
    pub(crate) fn of_file(path: &Path) -> impl Fn(std::io::Error) -> Self {
        move |error| Self::Machine(format!("failed to access {}: {error}", path.display()))
    }

    pub(crate) fn of_machine(error: impl std::error::Error) -> Self {
        Self::Machine(error_chain(&error))
    }

    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::NotYet(_) | Self::AskLeader(_) | Self::Unreachable(_))
    }
}

impl From<nkeys::error::Error> for Error {
    fn from(error: nkeys::error::Error) -> Self {
        Self::Machine(format!("failed to use a key for NATS: {error}"))
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::Machine(format!("failed to issue a certificate: {error}"))
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        Self::NotYet(error_chain(&error))
    }
}

impl From<CommitError> for Error {
    fn from(error: CommitError) -> Self {
        Self::NotYet(error_chain(&error))
    }
}

/// Returns [`Error::Refused`] with a formatted message.
macro_rules! refuse {
    ($($message:tt)+) => {
        return Err($crate::Error::Refused(format!($($message)+)))
    };
}

/// Returns [`Error::NotYet`] with a formatted message.
macro_rules! not_yet {
    ($($message:tt)+) => {
        return Err($crate::Error::NotYet(format!($($message)+)))
    };
}

pub(crate) use {not_yet, refuse};
