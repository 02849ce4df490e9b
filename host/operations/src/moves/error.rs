//! Tells the failures of a step that may pass from those that end the move.

use weft_capabilities::{BlobError, KeyValueError, SqlError, TablesError, error_chain};
use weft_lattice::control::{CommitError, ReadError};

use crate::copy::{keys, objects};

/// A step of a move failed. It is retried.
#[derive(Debug, thiserror::Error)]
pub(super) enum DriveError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Record(#[from] weft_compose::encoding::RecordError),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error(transparent)]
    Keys(#[from] keys::CopyError),
    #[error("failed to copy tables")]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Objects(#[from] objects::CopyError),
    #[error("failed to copy the database file")]
    File(#[source] std::io::Error),
    #[error("failed to find out whether the provider's new settings point to a different store: {0}")]
    Marker(String),
    #[error("{0}")]
    NotYet(&'static str),
    #[error("{0}")]
    Refused(String),
}

impl DriveError {
    /// The reason for an operator, if the step would fail again.
    pub(super) fn refusal(&self) -> Option<String> {
        match self {
            Self::Refused(why) | Self::Tables(TablesError::Refused(why)) => Some(why.clone()),
            Self::Tables(TablesError::Sql(SqlError::Denied { what })) => {
                Some(format!("the old or the new database denies {what}"))
            }
            Self::Keys(keys::CopyError::Store(_))
            | Self::Objects(objects::CopyError::Store { .. } | objects::CopyError::TooLong) => None,
            Self::Keys(_) | Self::Objects(_) => Some(error_chain(self)),
            Self::File(error) if error.kind() == std::io::ErrorKind::StorageFull => Some(error_chain(self)),
            _ => None,
        }
    }

    /// Whether a store has answered with an error. Unlike an outage, such an error is likely to recur.
    pub(super) fn is_answer(&self) -> bool {
        use {BlobError as B, KeyValueError as K, SqlError as S};
        match self {
            // Redis answers with these codes if it is a replica, cannot save, or lacks replicas.
            Self::Keys(keys::CopyError::Store(K::Unavailable(why))) => ["READONLY", "MISCONF", "NOREPLICAS"]
                .iter()
                .any(|code| why.to_ascii_uppercase().contains(code)),
            Self::Keys(keys::CopyError::Store(error)) => !matches!(error, K::Overloaded | K::Closed),
            Self::Objects(objects::CopyError::Store { source, .. }) => {
                matches!(source, B::AccessDenied | B::Backend(_))
            }
            Self::Tables(TablesError::Sql(error)) => !matches!(
                error,
                S::Unavailable { .. } | S::Busy | S::Closed | S::MayHaveCommitted | S::RolledBack { .. }
            ),
            _ => false,
        }
    }
}
