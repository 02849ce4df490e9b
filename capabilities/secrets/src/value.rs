//! The value of a secret: its memory is cleared after the last use, and no formatting prints it.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

use zeroize::Zeroizing;

/// The maximum number of bytes of a value: enough for a chain of certificates. A sealed value is a record in the
/// control store's log.
pub const SECRET_LEN_MAX: usize = 64 << 10;

/// The value of a secret. Clones share it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<Zeroizing<Vec<u8>>>);

/// A value has more than [`SECRET_LEN_MAX`] bytes.
#[derive(Debug, thiserror::Error)]
#[error("the secret's value has more than {} KiB", SECRET_LEN_MAX >> 10)]
pub struct TooLong;

impl Secret {
    /// Wraps a value without changes.
    ///
    /// # Errors
    /// [`TooLong`]
    pub fn new(bytes: Vec<u8>) -> Result<Self, TooLong> {
        let bytes = Zeroizing::new(bytes);
        if bytes.len() > SECRET_LEN_MAX {
            return Err(TooLong);
        }
        Ok(Self(Arc::new(bytes)))
    }

    /// Wraps a value that was typed or read from a file, without a line break at the end of text.
    ///
    /// # Errors
    /// [`TooLong`]
    pub(crate) fn from_text(mut bytes: Vec<u8>) -> Result<Self, TooLong> {
        if std::str::from_utf8(&bytes).is_ok() && bytes.last() == Some(&b'\n') {
            bytes.pop();
            if bytes.last() == Some(&b'\r') {
                bytes.pop();
            }
        }
        Self::new(bytes)
    }

    /// Reads a value, without a line break at the end of text.
    ///
    /// # Errors
    /// The stream can't be read, or the value is too long.
    pub fn read(from: impl Read) -> io::Result<Self> {
        // The full capacity, because a growing vector leaves copies in memory.
        let mut bytes = Zeroizing::new(Vec::with_capacity(SECRET_LEN_MAX + 3));
        from.take(SECRET_LEN_MAX as u64 + 3).read_to_end(&mut bytes)?;
        let taken = std::mem::take(&mut *bytes);
        Self::from_text(taken).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// The value. The caller must keep it out of logs, errors and traces.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }

    /// The value, if it is text.
    pub fn reveal_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()
    }

    /// Replaces the value in `text`, for errors of libraries that may repeat their input.
    pub fn redact(&self, text: &str) -> String {
        match self.reveal_text() {
            Some(value) if !value.is_empty() => text.replace(value, "***"),
            _ => text.to_owned(),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(***)")
    }
}
