//! Lets requests keep the providers that they began with, on every host that they reach.
//!
//! This module decides which snapshots a host keeps for that, and [`crate::view::EarlierSnapshots`] keeps them.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use weft_compose::{AppName, LinkRecord, LinkTarget, SecretName};
use weft_runtime::snapshot::Snapshot;

use super::Reconciler;
use crate::desired::Desired;
use crate::view::earlier::Kept;

/// The time within which all running hosts have applied a change, so that no further request begins with the old providers.
const SPREAD_TIME: Duration = Duration::from_secs(5);

/// A number for each app that changes with its providers, with its links to providers, and with the providers of those links.
/// All hosts derive the same number from the same records. An app with none of these has no number.
pub(super) fn fingerprints(desired: &Desired) -> HashMap<AppName, u32> {
    let mut digests = BTreeMap::<AppName, Sha256>::new();
    for (name, record) in &desired.providers {
        let digest = digests.entry(name.app_name()).or_default();
        digest.update(format!("{name} {}\n", record.revision));
    }

    for link in desired.links.values().flat_map(|links| links.iter()) {
        if let LinkTarget::Provider { name, .. } = &link.target {
            let revision = desired.providers.get(name).map_or(0, |record| record.revision);
            let digest = digests.entry(link.actor.app_name()).or_default();
            digest.update(format!(
                "{} {} {} {name} {revision}\n",
                link.actor, link.interface, link.revision
            ));
        }
    }

    let numbers = digests.into_iter().map(|(app, digest)| {
        let bytes = digest.finalize();
        (app, u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    });
    numbers.collect()
}

impl Reconciler {
    /// Keeps the serving snapshot if `next`, which is about to replace it, has other providers.
    pub(super) fn keep_earlier_providers(&mut self, applied: &Desired, desired: &Desired, next: &Snapshot) {
        let replaced = self.stores.take_replaced(desired);
        let snapshot = self.parts.invoker.state.load_full();
        self.parts
            .progress
            .borrow()
            .reported
            .lock()
            .note_replaced(&snapshot);

        let Some(mesh) = &self.parts.mesh else { return };
        let earlier = mesh.earlier_snapshots();

        let has_changed = !replaced.providers.is_empty() || next.has_other_providers_than(&snapshot);
        if has_changed && mesh.members().len() > 1 {
            let lifetimes = applied
                .actors
                .values()
                .map(|actor| actor.limits.timeout + actor.limits.stream_timeout);
            earlier.keep(Kept {
                snapshot,
                providers: replaced.providers,
                index: desired.index.of_store().0,
                until: Instant::now() + lifetimes.max().unwrap_or_default() + SPREAD_TIME,
                is_callable: true,
            });
        } else {
            earlier.note_replaced(&snapshot);
        }

        if !replaced.must_close.is_empty() {
            earlier.release(&replaced.must_close);
        }
        if revokes_permission(applied, desired) {
            earlier.refuse_calls();
        }
    }
}

/// Whether an app that remains has lost a secret, or has a link that now allows less for another reason than a new revision.
fn revokes_permission(applied: &Desired, desired: &Desired) -> bool {
    let revision = |records: &Desired, app: &AppName| records.apps.get(app).map(|app| app.revision);
    let is_narrowed = |link: &LinkRecord| {
        let app = link.actor.app_name();
        let now = desired
            .links_of(&link.actor)
            .iter()
            .find(|now| now.interface == link.interface);
        let keeps_access = now.is_some_and(|now| has_same_access(&link.target, &now.target));

        applied.allows(&app, &link.target) && !desired.allows(&app, &link.target)
            || !keeps_access && revision(applied, &app) == revision(desired, &app)
    };
    let is_deleted = |name: &SecretName| {
        !desired.secrets.contains_key(name) && desired.apps.contains_key(&name.app_name())
    };

    applied
        .links
        .values()
        .flat_map(|links| links.iter())
        .any(is_narrowed)
        || applied.secrets.keys().any(is_deleted)
}

/// Whether a link that has led to `before` allows as much with the target `now`. Another provider counts as equal.
fn has_same_access(before: &LinkTarget, now: &LinkTarget) -> bool {
    match (before, now) {
        (
            LinkTarget::Provider { bucket, shared, .. },
            LinkTarget::Provider {
                bucket: new_bucket,
                shared: new_shared,
                ..
            },
        ) => (bucket, shared) == (new_bucket, new_shared),
        (LinkTarget::Removed, _) => true,
        _ => before == now,
    }
}
