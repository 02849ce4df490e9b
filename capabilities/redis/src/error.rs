//! Converts Redis errors to `KeyValueError`.

use std::time::Duration;

use redis::{ErrorKind, RedisError};
use weft_capabilities::{KeyValueError, refusal};
use weft_tls::TlsError;

use crate::SendError;

/// Why a store can't be opened with this configuration. No message contains the password.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// There is no address.
    #[error("no Redis address is set: use redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss:// for TLS")]
    NoAddress,
    /// An address is invalid. The message omits the address, because it may contain a password.
    #[error(
        "address {n} is not a Redis address: write it as redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss:// for TLS"
    )]
    Address {
        /// Its number, from 1.
        n: usize,
    },
    /// Only some addresses use TLS.
    #[error(
        "some addresses are redis:// and some rediss://: use TLS for all servers of a store, or for none"
    )]
    MixedTls,
    /// The file of trusted certificates can't be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// There is a file of trusted certificates, but no TLS.
    #[error(
        "caFile has no effect, as redis:// is not encrypted: write the addresses with rediss://, or remove caFile"
    )]
    CaFileWithoutTls,
    /// There is a client certificate, but no TLS.
    #[error("certFile needs TLS: write the addresses with rediss://")]
    IdentityWithoutTls,
    /// The client rejects the configuration.
    #[error("the Redis addresses are invalid")]
    Client(#[source] RedisError),
}

/// How an error affects its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionImpact {
    /// Only the command failed.
    Fine,
    /// The connection must be checked.
    Suspect,
    /// The connection leads to the wrong server and must be replaced.
    Replace,
}

/// The code of an error. Redis 6 reports the error of a script's command as `ERR Error running script … -CODE …`.
fn code(error: &RedisError) -> Option<&str> {
    let of_script = error
        .detail()
        .filter(|detail| detail.starts_with("Error running script"));
    let wrapped = of_script.and_then(|detail| detail.split_once(": -")?.1.split(' ').next());
    wrapped.or(error.code())
}

pub(crate) fn judge(error: &RedisError) -> ConnectionImpact {
    match code(error) {
        // The primary has become a replica.
        Some("READONLY" | "MASTERDOWN") => ConnectionImpact::Replace,
        // The password was changed.
        Some("NOAUTH") => ConnectionImpact::Replace,
        Some(_) => ConnectionImpact::Fine,
        None if error.is_unrecoverable_error() || error.is_io_error() => ConnectionImpact::Suspect,
        None => ConnectionImpact::Fine,
    }
}

/// Whether the server has not cached the script.
pub(crate) fn is_unknown_script(error: &RedisError) -> bool {
    error.code() == Some("NOSCRIPT")
}

/// Converts the error of a command for its caller.
pub(crate) fn of_command(error: RedisError) -> KeyValueError {
    if matches!(error.code(), Some("WRONGPASS" | "NOAUTH" | "NOPERM"))
        || error.kind() == ErrorKind::AuthenticationFailed
    {
        return KeyValueError::AccessDenied;
    }
    if matches!(code(&error), Some("MISCONF" | "NOREPLICAS" | "OOM" | "READONLY")) {
        return KeyValueError::Unavailable(refusal::message(error));
    }

    // Temporary failures, reported in the server's words.
    let is_passing = matches!(
        error.code(),
        Some("BUSY" | "CLUSTERDOWN" | "LOADING" | "MASTERDOWN" | "TRYAGAIN")
    );
    if is_passing || error.is_io_error() || error.is_unrecoverable_error() || error.is_cluster_error() {
        return KeyValueError::Unavailable(error.to_string());
    }
    KeyValueError::Backend(Box::new(error))
}

/// Converts the failure to send a command for its caller. `limit` is the command's timeout.
pub(crate) fn of_sent(sent: SendError, limit: Duration) -> KeyValueError {
    match sent {
        SendError::Not(error) => error,
        SendError::Failed(error) => of_command(error),
        SendError::Unanswered => KeyValueError::Unavailable(format!(
            "the Redis server did not respond within \
            {limit:?}"
        )),
    }
}

/// The server's answer has an unexpected type.
pub(crate) fn unexpected(command: &'static str) -> KeyValueError {
    KeyValueError::Backend(format!("the server's answer to {command} has an unexpected type").into())
}
