//! Lets requests keep the providers that they began with, on every host that they reach.
//!
//! This module decides which snapshots a host keeps for that, and [`crate::mesh::EarlierSnapshots`] keeps them.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use weft_compose::{AppName, AppPattern, LinkTarget};
use weft_runtime::snapshot::Snapshot;

use super::Reconciler;
use crate::desired::Desired;
use crate::mesh::earlier::Kept;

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
        let Some(mesh) = &self.parts.mesh else { return };
        let earlier = mesh.earlier_snapshots();
        let snapshot = self.parts.invoker.state.load_full();

        let has_changed = !replaced.providers.is_empty() || next.has_other_providers_than(&snapshot);
        if has_changed && mesh.members().len() > 1 {
            let lifetimes = applied
                .actors
                .values()
                .map(|actor| actor.limits.timeout + actor.limits.stream_timeout);
            earlier.keep(Kept {
                snapshot,
                _providers: replaced.providers,
                index: desired.index.of_store().0,
                until: Instant::now() + lifetimes.max().unwrap_or_default() + SPREAD_TIME,
                is_callable: true,
            });
        } else {
            earlier.note_replaced(&snapshot);
        }

        if replaced.must_close {
            earlier.clear();
        } else if revokes_permission(applied, desired) {
            earlier.refuse_calls();
        }
    }
}

/// Whether an actor or a provider no longer allows some app that it has allowed.
fn revokes_permission(applied: &Desired, desired: &Desired) -> bool {
    let shrinks = |before: &[AppPattern], now: Option<&Vec<AppPattern>>| {
        before
            .iter()
            .any(|pattern| now.is_none_or(|now| !now.contains(pattern)))
    };

    let of_actors = applied.actors.iter().any(|(name, before)| {
        shrinks(
            &before.allow_from,
            desired.actors.get(name).map(|now| &now.allow_from),
        )
    });
    let of_providers = applied.providers.iter().any(|(name, before)| {
        shrinks(
            &before.allow_from,
            desired.providers.get(name).map(|now| &now.allow_from),
        )
    });
    of_actors || of_providers
}
