//! Tells whether a file has changed, without reading it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The resolution of timestamps in file systems that store only whole seconds.
const COARSE_STEP: Duration = Duration::from_secs(2);
/// Other file systems advance their timestamps at least every 10 ms.
pub const FINE_STEP: Duration = Duration::from_millis(20);

/// The size and the timestamps of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion {
    pub len: u64,
    modified: SystemTime,
    changed: (i64, i64),
}

impl FileVersion {
    /// Returns `None` if the path is not a file.
    pub fn of(file: &Path) -> Option<Self> {
        let about = file.metadata().ok().filter(|about| about.is_file())?;
        Some(Self {
            len: about.len(),
            modified: about.modified().ok()?,
            changed: (about.ctime(), about.ctime_nsec()),
        })
    }

    /// Whether each further change gives the file another version. Ask before you read the file.
    pub fn is_settled(&self) -> bool {
        let step = if self.changed.1 == 0 {
            COARSE_STEP
        } else {
            FINE_STEP
        };
        !self.modified.elapsed().is_ok_and(|age| age < step)
    }
}
