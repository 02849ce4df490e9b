//! Applies new options to an open embedded store, which cannot be opened a second time.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_blob::{FsBlobStore, FsOptions};
use weft_capabilities::MemoryKeyValue;
use weft_compose::record::ProviderRecord;

use super::options::{object_bytes, ttl};

/// The store of a provider, if its options can change. Clones share the store, which a restore replaces.
#[derive(Clone, Default)]
pub(super) struct Adjustable(Arc<Mutex<Option<Store>>>);

/// The references are weak, because strong references count as uses of a backend.
pub(super) enum Store {
    Memory(Weak<MemoryKeyValue>),
    Folder(Weak<FsBlobStore>),
}

impl Adjustable {
    /// Applies the options of `record` to `store`, which then also gets all later options.
    pub(super) fn set(&self, store: Store, record: &ProviderRecord) -> Result<(), String> {
        *self.0.lock() = Some(store);
        self.apply(record)
    }

    pub(super) fn apply(&self, record: &ProviderRecord) -> Result<(), String> {
        match &*self.0.lock() {
            None => {}
            Some(Store::Memory(store)) => {
                let ttl = ttl(record)?;
                store.upgrade().inspect(|store| store.set_ttl(ttl));
            }
            Some(Store::Folder(store)) => {
                let mut options = FsOptions::default();
                options.object_size_max = object_bytes(record)?.unwrap_or(options.object_size_max);
                store.upgrade().inspect(|store| store.set_options(options));
            }
        }
        Ok(())
    }
}
