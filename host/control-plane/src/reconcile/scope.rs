//! Links into other apps: finds those that the other app does not allow, and revokes them for running requests too.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_compose::ActorName;
use weft_compose::LinkTarget;
use weft_compose::record::LinkRecord;
use weft_runtime::link::grant::Grant;

use crate::desired::Desired;

/// The permissions that any snapshot relies on, by the link and the name of its target.
#[derive(Default)]
pub(super) struct Grants(Mutex<HashMap<(String, String), Weak<Grant>>>);

impl Grants {
    /// Returns the permissions of those `links` that lead into other apps.
    pub(super) fn of(&self, links: &[LinkRecord]) -> Vec<Arc<Grant>> {
        let foreign = links.iter().filter_map(|link| {
            let target = link
                .target
                .name()
                .filter(|name| !name.starts_with(link.actor.app_prefix()))?;
            Some((link, (link_subject(link), target.to_owned())))
        });

        let shared = |(link, key)| {
            let mut all = self.0.lock();
            let known = all.entry(key).or_default();
            let grant = known.upgrade().unwrap_or_else(|| Arc::new(Grant::of(link)));
            *known = Arc::downgrade(&grant);
            grant
        };
        foreign.map(shared).collect()
    }

    /// Applies the `allowFrom` of `desired` to all snapshots, and forgets the permissions that none of them uses.
    pub(super) fn update(&self, desired: &Desired) {
        self.0.lock().retain(|_, grant| {
            let update = |grant: Arc<Grant>| grant.set_revoked(!desired.allows(&grant.app, &grant.target));
            grant.upgrade().map(update).is_some()
        });
    }
}

/// Returns an actor's effective links, and the links that are denied because the target's app does not allow the
/// actor's app. A denied link is replaced with a removed link, so that a less specific link is not used instead.
pub(super) fn allowed_links<'d>(
    desired: &Desired,
    actor: &ActorName,
    links: &'d [LinkRecord],
) -> (Cow<'d, [LinkRecord]>, Vec<&'d LinkRecord>) {
    let app = actor.app_name();
    let is_denied = |link: &&LinkRecord| !desired.allows(&app, &link.target);
    let denied: Vec<_> = links.iter().filter(is_denied).collect();
    if denied.is_empty() {
        return (links.into(), denied);
    }
    let open = links.iter().map(|link| LinkRecord {
        target: if is_denied(&link) {
            LinkTarget::Removed
        } else {
            link.target.clone()
        },
        ..link.clone()
    });
    (open.collect::<Vec<_>>().into(), denied)
}

/// The name of a link in conditions.
pub fn link_subject(link: &LinkRecord) -> String {
    format!("link {} {}", link.actor, link.interface)
}
