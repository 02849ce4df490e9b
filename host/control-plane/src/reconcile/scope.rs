//! Links into other apps: finds those that the other app does not allow.

use std::borrow::Cow;

use weft_compose::ActorName;
use weft_compose::LinkTarget;
use weft_compose::record::LinkRecord;

use crate::desired::Desired;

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
