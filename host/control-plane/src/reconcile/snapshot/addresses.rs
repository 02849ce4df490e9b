//! Keeps the addresses of actors current in all snapshots, including those that only running requests still use.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_compose::ActorName;
use weft_runtime::group::{ActorHosts, Among, HostGroup};

/// The purpose for which a snapshot calls other hosts.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Destination {
    pub actor: ActorName,
    pub app_revision: u64,
    /// [`Among::All`] if the snapshot does not have the actor itself.
    pub among: Among,
}

/// The hosts of each destination that a snapshot uses.
#[derive(Default)]
pub(crate) struct Addresses(Mutex<HashMap<Destination, Weak<ActorHosts>>>);

impl Addresses {
    /// Sends the calls of all snapshots for `destination` to `group`.
    pub(super) fn set(&self, destination: Destination, group: Arc<HostGroup>) -> Arc<ActorHosts> {
        let mut all = self.0.lock();
        let known = all.entry(destination).or_default();
        if let Some(hosts) = known.upgrade() {
            hosts.set(group);
            return hosts;
        }

        let hosts = Arc::new(ActorHosts::from(group));
        *known = Arc::downgrade(&hosts);
        hosts
    }

    /// Like [`Self::set`], but does nothing unless an earlier snapshot uses `destination`.
    pub(super) fn update(&self, destination: &Destination, group: impl FnOnce() -> Arc<HostGroup>) {
        if let Some(hosts) = self.0.lock().get(destination).and_then(Weak::upgrade) {
            hosts.set(group());
        }
    }

    /// Forgets the destinations that no snapshot uses.
    pub(super) fn forget_unused(&self) {
        self.0.lock().retain(|_, hosts| hosts.strong_count() > 0);
    }
}
