//! Locks by name, which exist only while someone holds or awaits them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// A lock of the type `L` for each name.
pub struct Locks<N, L>(Mutex<BTreeMap<N, Weak<L>>>);

impl<N, L> Default for Locks<N, L> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<N: Ord + Clone, L: Default> Locks<N, L> {
    /// Returns the lock of `name`, without taking it.
    pub fn get(&self, name: &N) -> Arc<L> {
        let mut all = self.0.lock();
        all.retain(|_, lock| lock.strong_count() > 0);
        let lock = all.get(name).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(name.clone(), Arc::downgrade(&lock));
        lock
    }
}
