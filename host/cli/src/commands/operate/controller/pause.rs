//! `weft controller import --paused`: gives each app of an archive a new revision in which nothing runs.
//!
//! That revision has no actors or triggers. It keeps only the stores within the lattice, and the blob stores with their backups. The
//! archived revision stays in the history, so hosts need no notion of a pause.

use std::collections::{BTreeMap, BTreeSet};

use weft_api::StoredRecord;
use weft_compose::capability::{is_single_host, uses_lattice_servers};
use weft_compose::deploy::{self, CurrentApp};
use weft_compose::encoding::{decode, encode};
use weft_compose::key::{self, Key};
use weft_compose::{AppName, Manifest, ProviderName, ProviderRecord};

use crate::failure::{Exit, Failure};

const BY: &str = "weft controller import --paused";

/// Changes the `records` of an archive with the index `index`, and returns the archived revision of each app.
pub(super) fn pause(records: &mut Vec<StoredRecord>, index: u64) -> Result<BTreeMap<AppName, u64>, Failure> {
    let backup_targets = backup_targets(records);
    let mut changed = BTreeMap::from_iter(records.iter().map(|record| (record.key.clone(), record.clone())));
    let mut revisions = BTreeMap::new();

    for record in &*records {
        match key::parse(&record.key) {
            Some(Key::App(app)) => {
                let current = read_app(&app, &changed)?;
                revisions.extend(current.app.as_ref().map(|stored| (app, stored.record.revision)));
                pause_app(&current, &backup_targets, index, &mut changed)?;
            }
            // The keys of apps sort before these keys, so each app is still read with its rollout.
            Some(
                Key::Rollout(_)
                | Key::Canary(..)
                | Key::Migration(_)
                | Key::Plan(_)
                | Key::Fault(..)
                | Key::Verbosity(_),
            ) => drop(changed.remove(&record.key)),
            _ => {}
        }
    }

    *records = changed.into_values().collect();
    Ok(revisions)
}

fn backup_targets(records: &[StoredRecord]) -> BTreeSet<ProviderName> {
    let providers = records
        .iter()
        .filter(|record| record.key.starts_with(key::PROVIDERS));
    providers
        .filter_map(|record| {
            Some(
                decode::<ProviderRecord>(&record.key, record.value.as_bytes())
                    .ok()?
                    .backup?
                    .to,
            )
        })
        .collect()
}

fn read_app(app: &AppName, records: &BTreeMap<String, StoredRecord>) -> Result<CurrentApp, Failure> {
    let prefixes = CurrentApp::prefixes(app);
    let entries = prefixes.iter().flat_map(|prefix| {
        records
            .range(prefix.clone()..)
            .take_while(move |(key, _)| key.starts_with(prefix))
    });
    let entries = entries.map(|(key, record)| (key.as_str(), record.modified, record.value.as_bytes()));

    let (current, _) =
        CurrentApp::read(app.clone(), entries).map_err(|error| Failure::new(Exit::Input, &error))?;
    Ok(current)
}

fn pause_app(
    current: &CurrentApp,
    backup_targets: &BTreeSet<ProviderName>,
    index: u64,
    records: &mut BTreeMap<String, StoredRecord>,
) -> Result<(), Failure> {
    let Some(manifest) = current.manifest() else {
        return Ok(());
    };
    let manifest = without_work(manifest, backup_targets);

    let now = jiff::Timestamp::now().to_string();
    let change = deploy::plan(
        &manifest,
        &BTreeMap::new(),
        &BTreeMap::new(),
        current,
        &BTreeMap::new(),
        BY,
        &now,
    );
    let change = change.map_err(|faults| {
        Failure::text(Exit::Input, format!("failed to pause {}: {faults}", current.name))
    })?;

    let retained = deploy::retain(current)
        .into_iter()
        .map(|(key, record)| (key, encode(&record)));
    for (key, value) in change.puts.into_iter().chain(retained) {
        let value = String::from_utf8_lossy(&value).into_owned();
        records.insert(
            key.clone(),
            StoredRecord {
                key,
                value,
                base64: false,
                modified: index,
            },
        );
    }
    for key in &change.deletes {
        records.remove(key);
    }
    Ok(())
}

fn without_work(mut manifest: Manifest, backup_targets: &BTreeSet<ProviderName>) -> Manifest {
    manifest.actors.clear();
    manifest.triggers.clear();
    manifest.rollout = None;
    manifest.version = Some("paused".to_owned());

    manifest.providers.retain(|_, provider| {
        let backend = &provider.backend.value;
        is_single_host(backend)
            || uses_lattice_servers(backend, &provider.config)
            || backup_targets.contains(&provider.name.value)
    });
    manifest
}
