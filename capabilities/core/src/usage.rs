//! How full a store is.

/// The size that a backend reports for its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Bytes in use.
    pub bytes: u64,
    /// The size at which it is full, if it has a limit.
    pub bytes_max: Option<u64>,
}

impl Usage {
    pub(crate) fn of_memory(bytes: usize, bytes_max: usize) -> Self {
        Self {
            bytes: bytes as u64,
            bytes_max: Some(bytes_max as u64),
        }
    }
}
