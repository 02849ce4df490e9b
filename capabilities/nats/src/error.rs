//! NATS errors, and their conversion to the errors of the capability traits.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use weft_capabilities::{BlobError, KeyValueError};
use weft_tls::TlsError;

use crate::jetstream::NAME_LEN_MAX;

/// Why a backend can't be opened with this configuration. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// There is no address.
    #[error("no NATS address is set: use nats://HOST:PORT, or tls://HOST:PORT for TLS")]
    NoAddress,
    /// An address is invalid. The message omits the address, because it may contain a password.
    #[error(
        "address {n} is not a NATS address: write it as nats://USER:PASSWORD@HOST:PORT, or tls:// for TLS"
    )]
    Address {
        /// Its number, from 1.
        n: usize,
    },
    /// The file of trusted certificates can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The folder for buffered objects can't be used.
    #[error("failed to open the folder {folder}: it must be writable by this user")]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The name is invalid for a bucket or stream of JetStream.
    #[error(
        "`{0}` is not a valid JetStream bucket or stream name: use 1 to {NAME_LEN_MAX} letters, digits, `-` and `_`"
    )]
    Name(String),
    /// The JetStream domain or API prefix is not a valid subject.
    #[error(
        "`{0}` is not a valid JetStream API prefix: use a subject of at most 80 bytes, without spaces or wildcards"
    )]
    ApiPrefix(String),
}

/// Why there is no usable connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reason {
    Denied,
    Away(Arc<str>),
}

impl Reason {
    pub(crate) fn away(text: impl Into<Arc<str>>) -> Self {
        Self::Away(text.into())
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Denied => "the server refuses the user, or the user lacks a permission",
            Self::Away(text) => text,
        })
    }
}

/// Why a request has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestError {
    /// The backend was closed.
    Closed,
    /// There was no connection.
    Not(Reason),
    /// The connection was lost before the answer.
    Lost,
    /// Nobody subscribes to the subject.
    NoResponders,
    /// The lattice's JetStream has not elected a leader in time. A write has not started.
    NoLeader,
    /// The server denies this request to the user.
    Denied,
    /// It is larger than the server allows.
    TooLarge { len: usize, len_max: usize },
    /// The timeout has passed.
    Late(Duration),
}

impl RequestError {
    /// The text for `Unavailable`. The traits have their own errors for the other kinds.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Closed => "the NATS connection was closed".to_owned(),
            Self::Not(reason) => reason.to_string(),
            Self::Lost => "the connection was lost before the NATS server responded".to_owned(),
            Self::NoResponders => "JetStream does not respond: is it enabled on this server?".to_owned(),
            Self::NoLeader => "the lattice's JetStream has no leader, is off, or cannot be reached: most of its NATS servers must run, and for \
                the first election, the servers of all other regions too".to_owned(),
Self::Denied => Reason::Denied.to_string(),
            Self::TooLarge { len, len_max } => {
                format!("the message has {len} bytes, but the NATS server accepts at most {len_max}")
            }
            Self::Late(limit) => format!("the NATS server did not respond within {limit:?}"),
        }
    }
}

impl From<RequestError> for KeyValueError {
    fn from(unanswered: RequestError) -> Self {
        match unanswered {
            RequestError::Closed => Self::Closed,
            RequestError::Denied | RequestError::Not(Reason::Denied) => Self::AccessDenied,
            RequestError::TooLarge { len, len_max } => Self::TooLarge {
                what: "value for this server",
                len,
                len_max,
            },
            other => Self::Unavailable(other.text()),
        }
    }
}

impl From<RequestError> for BlobError {
    fn from(unanswered: RequestError) -> Self {
        match unanswered {
            RequestError::Closed => Self::Closed,
            RequestError::Denied | RequestError::Not(Reason::Denied) => Self::AccessDenied,
            RequestError::TooLarge { len, len_max } => Self::TooLarge {
                what: "message for this server",
                len: len as u64,
                len_max: len_max as u64,
            },
            other => Self::Unavailable(other.text()),
        }
    }
}
