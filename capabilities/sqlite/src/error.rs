//! Converts SQLite errors to `SqlError`.

use std::io;
use std::path::{Path, PathBuf};

use rusqlite::{Error, ErrorCode, ffi};
use weft_capabilities::sql::{ConstraintKind, RESULT_BYTES_MAX, SqlError};

/// Why a file could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file is not a database, or is damaged.
    #[error(
        "{path} is not a SQLite database, or is damaged: set another path, or restore the file from a backup"
    )]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// Another process has locked it.
    #[error("{path} is locked by another process: end that process, or give this provider a file of its own")]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// The file's folder does not support a write-ahead log.
    #[error(
        "SQLite can't use a write-ahead log for {path}: its folder must be writable and on a local file system"
    )]
    NoLog {
        /// The file.
        path: PathBuf,
    },
    /// Any other error of SQLite.
    #[error("failed to open {path}")]
    Sqlite {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Error,
    },
    /// The system refused to sync the folder or to start threads.
    #[error("failed to open {path}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl OpenError {
    pub(crate) fn of(path: &Path, source: Error) -> Self {
        let path = path.to_owned();
        match source.sqlite_error_code() {
            Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => Self::Foreign { path },
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => Self::Locked { path },
            _ => Self::Sqlite { path, source },
        }
    }

    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source,
        }
    }
}

/// The error message of a statement on a full disk. Hosts compare this exact string, also when it arrives from another
/// host, so it must stay the same across versions.
pub const DISK_FULL: &str = "its disk is full: nothing was written, and what is there can be read";

/// Converts the error of a statement. If the statement was stopped, the connection knows why.
pub(crate) fn of_statement(error: Error) -> SqlError {
    let message = error.to_string();
    match &error {
        Error::SqliteFailure(code, _) | Error::SqlInputError { error: code, .. } => match code.code {
            ErrorCode::ConstraintViolation => SqlError::Constraint {
                kind: constraint(code.extended_code.get(), &message),
                message,
            },
            ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => SqlError::Busy,
            ErrorCode::DiskFull => SqlError::Unavailable {
                message: DISK_FULL.to_owned(),
            },
            ErrorCode::AuthorizationForStatementDenied => SqlError::Denied { what: message },
            ErrorCode::TooBig => SqlError::TooLarge {
                what: "value in bytes",
                len_max: RESULT_BYTES_MAX,
            },
            // Postgres has the same kind for a value that does not fit its type.
            ErrorCode::TypeMismatch => unfit_value(message),
            ErrorCode::Unknown if matches!(&*message, "integer overflow" | "malformed JSON") => {
                unfit_value(message)
            }
            ErrorCode::ParameterOutOfRange | ErrorCode::Unknown => SqlError::Syntax { message },
            _ => SqlError::Backend {
                source: Box::new(error),
            },
        },
        Error::Empty => SqlError::Syntax {
            message: "the statement is empty".to_owned(),
        },
        Error::MultipleStatement => SqlError::Syntax {
            message: "the SQL contains more than one statement; run each separately".to_owned(),
        },
        Error::NulError(_) => SqlError::Syntax {
            message: "the statement contains a NUL byte".to_owned(),
        },
        _ => SqlError::Backend {
            source: Box::new(error),
        },
    }
}

fn unfit_value(message: String) -> SqlError {
    SqlError::Constraint {
        kind: ConstraintKind::Check,
        message,
    }
}

fn constraint(extended_code: i32, message: &str) -> ConstraintKind {
    match extended_code {
        // SQLite enforces `RESTRICT` with an internal trigger.
        ffi::SQLITE_CONSTRAINT_TRIGGER if message == "FOREIGN KEY constraint failed" => {
            ConstraintKind::ForeignKey
        }
        ffi::SQLITE_CONSTRAINT_UNIQUE | ffi::SQLITE_CONSTRAINT_PRIMARYKEY | ffi::SQLITE_CONSTRAINT_ROWID => {
            ConstraintKind::Unique
        }
        ffi::SQLITE_CONSTRAINT_NOTNULL => ConstraintKind::NotNull,
        ffi::SQLITE_CONSTRAINT_FOREIGNKEY => ConstraintKind::ForeignKey,
        ffi::SQLITE_CONSTRAINT_CHECK | ffi::SQLITE_CONSTRAINT_DATATYPE => ConstraintKind::Check,
        _ => ConstraintKind::Other,
    }
}
