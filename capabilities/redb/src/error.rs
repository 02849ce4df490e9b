//! Errors from opening and writing a file, with messages that say what to do.

use std::io;
use std::path::{Path, PathBuf};

use redb::{DatabaseError, StorageError};
use weft_capabilities::KeyValueError;

/// Why a file could not be opened. Its contents are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process, or another provider of this one, has the file open.
    #[error(
        "{path} is open already: stop the process that uses the file, or give this provider a file of its own"
    )]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a key-value store.
    #[error("{path} is not a key-value database file: restore a backup with `weft provider restore`")]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// The file is damaged.
    #[error("{path} is damaged ({message}): restore a backup with `weft provider restore`")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// redb's description of the damage.
        message: String,
    },
    /// A newer version of Weft wrote the file.
    #[error(
        "{path} has format {found}, which is newer than this version of Weft supports: use the version that wrote the \
         file"
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// The file's format.
        found: u64,
    },
    /// An older version of redb wrote the file.
    #[error(
        "{path} has the old redb format {found}: open the file with the version that wrote it, and copy the keys \
        to a new store"
    )]
    Older {
        /// The file.
        path: PathBuf,
        /// The file's format.
        found: u8,
    },
    /// The system refused a resource: the file, its folder, a thread.
    #[error("failed to open {path}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Any other error of redb.
    #[error("failed to open {path}")]
    Failed {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<redb::Error>,
    },
}

impl OpenError {
    pub(crate) fn of(path: &Path, source: DatabaseError) -> Self {
        let path = path.to_owned();
        match source {
            DatabaseError::DatabaseAlreadyOpen => Self::Locked { path },
            DatabaseError::UpgradeRequired(found) => Self::Older { path, found },
            // redb returns this error for a file without its magic number.
            DatabaseError::Storage(StorageError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                Self::Foreign { path }
            }
            DatabaseError::Storage(StorageError::Corrupted(message)) => Self::Damaged { path, message },
            other => Self::failed(&path, other.into()),
        }
    }

    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn failed(path: &Path, source: redb::Error) -> Self {
        let path = path.to_owned();
        match source {
            redb::Error::Corrupted(message) => Self::Damaged { path, message },
            redb::Error::TableTypeMismatch { .. } => Self::Foreign { path },
            source => Self::Failed {
                path,
                source: Box::new(source),
            },
        }
    }
}

pub(crate) fn storage(error: StorageError) -> KeyValueError {
    KeyValueError::Backend(Box::new(error))
}

/// Why a write failed. The host logs this; the guest does not learn the cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// The disk reported an error.
    #[error(transparent)]
    Storage(redb::Error),
    /// The file could not be reopened yet after a disk error.
    #[error("the file is closed after a disk error and can't be reopened yet")]
    Closed,
}

impl WriteError {
    /// Whether the disk is full, or the quota of the file's owner is used up.
    pub(crate) fn is_full(&self) -> bool {
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        matches!(self, Self::Storage(redb::Error::Io(error)) if full.contains(&error.kind()))
    }
}
