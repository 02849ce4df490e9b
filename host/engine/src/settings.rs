//! The sizes that an operator can set for the whole process.
//!
//! The command line sets them once, before any component is read or any engine is created.

use std::sync::OnceLock;

/// The default of [`artifact_len_max`]. Larger components take minutes to compile (0.6 to 1.2 s per MB).
pub const ARTIFACT_LEN_DEFAULT: u64 = 256 << 20;

static ARTIFACT_LEN_MAX: OnceLock<u64> = OnceLock::new();
static THRESHOLDS: OnceLock<Thresholds> = OnceLock::new();

/// The size limit of a component, and of the files of an actor or a route, in bytes.
pub fn artifact_len_max() -> u64 {
    ARTIFACT_LEN_MAX.get().copied().unwrap_or(ARTIFACT_LEN_DEFAULT)
}

/// Sets [`artifact_len_max`]. Only the first call has an effect.
pub fn set_artifact_len_max(len: u64) {
    ARTIFACT_LEN_MAX.get_or_init(|| len);
}

/// Decides which used instances are restored or reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// The most bytes that an invocation can change if its instance is to be restored. This also bounds the memory of
    /// an idle restored instance.
    pub changed_len_max: u64,
    /// The bytes by which a memory can grow if its instance is to be restored. `None` chooses a size for each component.
    pub reserve_len: Option<u64>,
    /// An instance that uses more memory than this is not reused, because idle instances would hold too much memory.
    pub reused_len_max: u64,
    /// Whether the whole memory of each restored instance is compared with the memory of a new instance.
    pub verifies: bool,
}

impl Thresholds {
    /// With these values, the 128 idle restored instances of a thread hold at most 1 GiB.
    pub const DEFAULT: Self = Self {
        changed_len_max: 8 << 20,
        reserve_len: None,
        reused_len_max: 64 << 20,
        verifies: false,
    };

    /// The thresholds of this process.
    pub fn get() -> &'static Self {
        THRESHOLDS.get().unwrap_or(&Self::DEFAULT)
    }

    /// Makes these the thresholds of this process. Only the first call has an effect.
    pub fn set(self) {
        THRESHOLDS.get_or_init(|| self);
    }
}
