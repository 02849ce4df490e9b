//! The descriptions of components that may run only on other hosts.
//!
//! Links are compared wherever their ends run. A host therefore asks other hosts for a description, which is much smaller than
//! its component, and needs no compiler.

use std::sync::Arc;

use weft_engine::component::description::Description;
use weft_engine::digest::Digest;

use super::Components;

/// The number of cached descriptions at which those that nothing uses are dropped. Most have a few kilobytes.
const CACHED_MAX: usize = 4_096;

impl Components {
    /// The description of a component, if this host has it without loading or fetching anything.
    pub fn known_description(&self, digest: Digest) -> Option<Arc<Description>> {
        let cached = self.descriptions.lock().get(&digest).cloned();
        cached.or_else(|| {
            let in_use = self.slot(digest).try_lock().ok().and_then(|slot| slot.upgrade());
            let description = in_use
                .map(|component| component.description.clone())
                .or_else(|| self.described(digest))?;
            Some(self.cache_description(digest, description))
        })
    }

    /// The description of a component, if this host has it or another host sends it soon.
    pub async fn description(&self, digest: Digest) -> Option<Arc<Description>> {
        match self.known_description(digest) {
            Some(known) => Some(known),
            None => Some(self.cache_description(digest, self.fetch.get()?.describe(digest).await?)),
        }
    }

    fn cache_description(&self, digest: Digest, description: Description) -> Arc<Description> {
        let mut cached = self.descriptions.lock();
        if cached.len() >= CACHED_MAX {
            cached.retain(|_, description| Arc::strong_count(description) > 1);
        }
        cached
            .entry(digest)
            .or_insert_with(|| Arc::new(description))
            .clone()
    }
}
