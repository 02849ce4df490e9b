//! Keeps the files, sockets and connections of apps from using up the file descriptors of the process.
//!
//! Counting handles does not work, because streams outlive the handles that they came from. Instead, this module
//! duplicates a descriptor. The kernel assigns the lowest free number, which is a lower bound on the number of open
//! descriptors.

use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

use super::{Share, Shares};

/// The percentage of the open-file limit up to which any app can open descriptors.
const COMMON_PERCENT: u64 = 75;
/// A further percentage, which is divided among apps.
const SPARE_PERCENT: u64 = 15;

static SPARE: LazyLock<Shares> = LazyLock::new(|| Shares::new(0, percent_of_limit(SPARE_PERCENT) as usize));

/// The permission to have one more descriptor.
#[derive(Debug)]
pub struct Descriptor(Option<Share>);

impl Descriptor {
    /// Returns `None` if descriptors are scarce and `app` has its share of the rest.
    pub fn try_take(app: &str) -> Option<Self> {
        let next = std::io::stderr().as_fd().try_clone_to_owned().ok()?;
        match u64::from(next.as_raw_fd().unsigned_abs()) {
            next if next < percent_of_limit(COMMON_PERCENT) => Some(Self(None)),
            next if next < percent_of_limit(COMMON_PERCENT + SPARE_PERCENT) => {
                Some(Self(Some(SPARE.try_take(app)?)))
            }
            _ => None,
        }
    }

    /// Whether it counts against its app's share, and must therefore be kept for as long as the descriptor is open.
    pub fn is_spare(&self) -> bool {
        self.0.is_some()
    }
}

fn percent_of_limit(percent: u64) -> u64 {
    getrlimit(Resource::Nofile)
        .current
        .unwrap_or(u64::MAX)
        .min(u32::MAX.into())
        * percent
        / 100
}
