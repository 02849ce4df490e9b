//! Keeps the actors of a rollback on the stores that they use now.

use std::collections::{BTreeMap, BTreeSet};

use crate::link::{LinkKey, LinkTarget};
use crate::manifest::Manifest;
use crate::name::{ActorName, ProviderName};
use crate::platform::{Need, need};
use crate::record::LinkRecord;
use crate::trigger::Trigger;

/// Points each link of an earlier `manifest` to a store at the provider and the bucket that the link has now. Watches follow their
/// provider. Returns the providers of the links that have changed.
pub fn keep_links_to_stores<'a>(
    manifest: &mut Manifest,
    links_of: impl Fn(&ActorName) -> &'a [LinkRecord],
) -> BTreeSet<ProviderName> {
    let is_for_store =
        |key: &LinkKey| matches!(need(&key.interface), Need::Provider(capability) if capability.is_store());
    let mut kept = BTreeSet::new();
    let mut replaced = BTreeMap::new();

    for actor in manifest.actors.values_mut() {
        for (key, link) in actor.links.iter_mut().filter(|(key, _)| is_for_store(key)) {
            let is_same_link = |now: &&LinkRecord| {
                now.interface.name() == key.name() && need(&now.interface.interface) == need(&key.interface)
            };
            let now = links_of(&actor.name.value).iter().find(is_same_link);

            if let Some(LinkRecord {
                target: target @ LinkTarget::Provider { name, .. },
                ..
            }) = now
                && let LinkTarget::Provider { name: earlier, .. } = &link.target.value
                && *target != link.target.value
            {
                replaced.insert(earlier.clone(), name.clone());
                kept.insert(name.clone());
                link.target.value = target.clone();
            }
        }
    }

    for declared in &mut manifest.triggers {
        if let Trigger::Watch(watch) = &mut declared.trigger
            && let Some(now) = replaced.get(&watch.provider)
        {
            watch.provider = now.clone();
        }
    }
    kept
}
