//! Shares the large windows of a host among apps.
//!
//! Credit cannot be taken back, so a stream keeps a large window until it ends. An app gets another one only while it has fewer
//! than are left. An app that is alone thus gets half of them, and each further app finds some.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::{BUFFERED_MAX, WINDOW, WINDOW_MIN};

/// The bytes by which a window grows.
const GROWTH: u64 = WINDOW - WINDOW_MIN;

/// The app that is charged for a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Owner(u64);

impl Owner {
    /// The app of a call's target, `namespace/app/name`.
    pub(crate) fn of(target: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        target
            .rsplit_once('/')
            .map_or(target, |(app, _)| app)
            .hash(&mut hasher);
        Self(hasher.finish())
    }
}

#[derive(Default)]
pub(super) struct LargeWindows {
    of_owners: HashMap<Owner, u64>,
    taken: u64,
}

impl LargeWindows {
    /// Whether `owner` gets another window.
    pub(super) fn take(&mut self, owner: Owner) -> bool {
        let left = BUFFERED_MAX / GROWTH - self.taken;
        if self.of_owners.get(&owner).copied().unwrap_or(0) >= left {
            return false;
        }
        *self.of_owners.entry(owner).or_default() += 1;
        self.taken += 1;
        true
    }

    pub(super) fn give_back(&mut self, owner: Owner) {
        self.taken -= 1;
        if let Some(rest @ 1..) = self.of_owners.remove(&owner).map(|count| count - 1) {
            self.of_owners.insert(owner, rest);
        }
    }

    pub(super) fn reserved(&self) -> u64 {
        self.taken * GROWTH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_that_takes_all_it_can_leaves_windows_for_the_next() {
        let mut windows = LargeWindows::default();
        let mut take_all = |target| (0..).take_while(|_| windows.take(Owner::of(target))).count();
        let taken = ["ns/a/web", "ns/a/api", "ns/b/web", "ns/c/web"].map(&mut take_all);
        assert_eq!(taken, [341, 0, 171, 85]);
        (0..341).for_each(|_| windows.give_back(Owner::of("ns/a/web")));
        assert_eq!((windows.reserved(), windows.of_owners.len()), (256 * GROWTH, 2));
    }
}
