//! Carries the stores that copies have left from one revision of an app to the next, and across its deletion.

use super::{Change, CurrentApp};
use crate::encoding::{VERSION, encode};
use crate::journal::AbandonedRecord;
use crate::key;
use crate::manifest::Manifest;
use crate::record::AbandonedStore;

/// Returns the abandoned stores of the revision that `manifest` declares.
pub(super) fn after_deploy(
    manifest: &Manifest,
    current: &CurrentApp,
    change: &mut Change,
) -> Vec<AbandonedStore> {
    if let Some(before) = &current.abandoned_before {
        change.delete(&AbandonedRecord::key(&current.name), before.revision);
    }

    let mut stores = current.abandoned().to_vec();
    for store in &mut stores {
        let before = current.providers.get(&key::provider(&store.provider));
        if let Some(after) = manifest.providers.get(store.provider.name()) {
            store.note_deploy(before.map(|stored| &stored.record), &after.record());
        }
    }
    stores
}

/// Stores the list of an app that `change` deletes.
pub(super) fn keep_after_delete(current: &CurrentApp, change: &mut Change) {
    let Some(app) = current
        .app
        .as_ref()
        .filter(|app| !app.record.abandoned.is_empty())
    else {
        return;
    };

    // The revisions of the next app with this name are counted from the start.
    let stores = app.record.abandoned.iter().map(|store| AbandonedStore {
        revision: 0,
        ..store.clone()
    });
    let record = AbandonedRecord {
        v: VERSION,
        stores: stores.collect(),
    };
    change
        .puts
        .push((AbandonedRecord::key(&current.name), encode(&record)));
}
