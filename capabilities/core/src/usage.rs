//! How full a store is.

const NEARLY_FULL_PERCENT: u64 = 85;

/// The size that a backend reports for its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Bytes in use.
    pub bytes: u64,
    /// The size at which it is full, if it has a limit.
    pub bytes_max: Option<u64>,
}

impl Usage {
    /// The used part of the limit in percent, if the store has a limit.
    pub fn percent(self) -> Option<u64> {
        let percent = (u128::from(self.bytes) * 100).checked_div(self.bytes_max?.into())?;
        u64::try_from(percent).ok()
    }

    /// Whether the store is so full that its operator must act.
    pub fn is_nearly_full(self) -> bool {
        self.percent() >= Some(NEARLY_FULL_PERCENT)
    }

    pub(crate) fn of_memory(bytes: usize, bytes_max: usize) -> Self {
        Self {
            bytes: bytes as u64,
            bytes_max: Some(bytes_max as u64),
        }
    }
}
