//! Plans the records that a rollout writes.
//!
//! During a rollout, the app's records still describe the current revision. The new revision is stored separately as a
//! manifest, and promotion is an ordinary deploy of that manifest. A rollback therefore has nothing to restore, and
//! hosts that predate rollouts keep serving the current revision. The exception is new providers, which are added at
//! the start because the new revision needs them.

use std::collections::BTreeMap;

use super::{Change, Claims, CurrentApp, Stored, desired, plan_revision};
use crate::capability::is_server;
use crate::diff::Sign;
use crate::encoding::{VERSION, decode, encode};
use crate::fault::{Collector, Faults};
use crate::key::{self, Key};
use crate::manifest::{Manifest, parse_retained};
use crate::name::{ActorName, HostName, ProviderName};
use crate::record::ProviderRecord;
use crate::record::{ActorRecord, AppRecord, LinkRecord};
use crate::revision::{RevisionRecord, manifest_of, parts_of};
use crate::rollout::{Phase, RolloutRecord};
use crate::trigger::route::RouteRecord;

/// The revision that is being rolled out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    /// Its number.
    pub revision: u64,
    /// Its manifest, with components by their digests.
    pub manifest: Manifest,
    /// The sha256 of the manifest as it was deployed.
    pub digest: String,
    /// Its providers whose backend is a server. Each host checks that those servers respond.
    pub servers: Vec<ProviderRecord>,
    /// Its actors with their links.
    pub actors: BTreeMap<ActorName, (ActorRecord, Vec<LinkRecord>)>,
}

impl Canary {
    /// Reads the canary from its records, which must be in order. Returns `None` if a part is missing or if this build
    /// cannot parse the manifest.
    #[must_use]
    pub fn read(parts: &[&RevisionRecord]) -> Option<Self> {
        let first = parts.first()?;
        let manifest = parse_retained(
            "the manifest of the rollout",
            &manifest_of(parts.iter().copied())?,
        )
        .ok()?;
        Self::of(manifest, first.revision, &first.by, first.digest.clone())
    }

    /// Creates the records of a manifest whose components are named by their digests.
    #[must_use]
    pub fn of(manifest: Manifest, revision: u64, by: &str, digest: String) -> Option<Self> {
        let records = desired::actors(
            &manifest,
            &BTreeMap::new(),
            &mut Collector::new(manifest.file.clone()),
        );
        let mut actors = BTreeMap::new();
        for mut record in records.into_values() {
            record.revision = revision;
            actors.insert(record.name.clone(), (record, Vec::new()));
        }
        for link in desired::links(&manifest, by).into_values() {
            actors.get_mut(&link.actor)?.1.push(link);
        }
        let servers = manifest
            .providers
            .values()
            .filter(|provider| is_server(&provider.backend.value));
        Some(Self {
            servers: servers.map(crate::manifest::Provider::record).collect(),
            revision,
            manifest,
            digest,
            actors,
        })
    }
}

/// Whether a planned deploy changes actors, links, static files or the server of a provider, which are the parts that a
/// rollout can test.
#[must_use]
pub fn is_testable(current: &CurrentApp, deploy: &Change) -> bool {
    let changes_server = |(key, value): &(String, Vec<u8>)| {
        let Some(Stored { record: before, .. }) = current.providers.get(key) else {
            return false;
        };
        decode::<ProviderRecord>(key, value)
            .is_ok_and(|new| is_server(&new.backend) && !new.has_backend_of(before))
    };
    let changes_files = |(key, value): &(String, Vec<u8>)| {
        let before = current
            .triggers
            .get(key)
            .and_then(|stored| stored.record.as_route());
        before.is_some_and(|before| {
            decode::<RouteRecord>(key, value).is_ok_and(|new| new.options.files != before.options.files)
        })
    };
    let mut keys = deploy.puts.iter().map(|(key, _)| key).chain(&deploy.deletes);
    keys.any(|key| key.starts_with(key::ACTORS) || key.starts_with(key::LINKS))
        || deploy.puts.iter().any(changes_server)
        || deploy.puts.iter().any(changes_files)
}

/// Turns the planned `deploy` of a manifest into the start of a rollout, which replaces any rollout in progress. The
/// change is empty if the rollout in progress has the same manifest. The first revision of an app is deployed directly.
#[must_use]
pub fn begin(
    current: &CurrentApp,
    (manifest, digests): (&Manifest, &BTreeMap<String, String>),
    deploy: Change,
    (paused, leaves_empty_stores): (bool, bool),
    (by, at): (&str, &str),
) -> Change {
    let Some(app) = &current.app else { return deploy };

    let resolved = Manifest {
        providers: manifest.providers.clone(),
        ..manifest.resolved(digests)
    };
    let digest = desired::digest(&resolved);
    if let Some(active) = current.active_rollout().filter(|active| active.digest == digest) {
        return Change {
            rollout: Some((current.name.clone(), active.revision)),
            ..Change::default()
        };
    }

    let mut change = Change {
        summary: deploy.summary,
        warnings: deploy.warnings,
        rollout: Some((current.name.clone(), current.next_revision())),
        ..Change::default()
    };
    delete_parts(current, &mut change);

    let is_new = |name: &ProviderName| {
        !current.providers.contains_key(&key::provider(name)) || current.is_added_by_rollout(name)
    };
    for (key, value) in deploy.puts {
        match key::parse(&key) {
            Some(Key::Provider(name)) if is_new(&name) => {
                change.expects.push((key.clone(), current.providers.get(&key).map(|stored| stored.revision)));
                change.puts.push((key, value));
            }
            Some(Key::Provider(name)) => change.warnings.push(format!(
                "the change to the provider {name} takes effect only at the end of the rollout, because both revisions \
                 use that provider. Until then, only probes use a new server. `--immediate` applies the change now, but skips the probes and the rollout"
            )),
            _ => {}
        }
    }

    let is_left_over = |key: &String| matches!(key::parse(key), Some(Key::Provider(name)) if is_new(&name));
    change
        .deletes
        .extend(deploy.deletes.into_iter().filter(is_left_over));

    let next = AppRecord {
        revision: current.next_revision(),
        manifest: desired::digest(manifest),
        by: by.to_owned(),
        at: at.to_owned(),
        ..app.record.clone()
    };
    let parts = parts_of(&next, &resolved);
    for part in &parts {
        let key = key::canary(&current.name, part.part);
        change.deletes.retain(|deleted| *deleted != key);
        change.puts.push((key, encode(part)));
    }

    let providers = manifest
        .providers
        .values()
        .map(|provider| provider.name.value.clone());
    let record = RolloutRecord {
        v: VERSION,
        revision: next.revision,
        strategy: manifest.rollout.clone().unwrap_or_default(),
        phase: Phase::Probing,
        step: 0,
        paused,
        reason: None,
        rehearsal: Vec::new(),
        rehearsal_failure: None,
        pause_reason: None,
        leaves_empty_stores,
        digest,
        parts: parts.first().map_or(0, |part| part.parts),
        providers: providers.filter(is_new).collect(),
        by: next.by,
        at: next.at,
    };

    let what = match current.active_rollout() {
        Some(active) => format!("begins, replacing revision {}", active.revision),
        None => "begins".to_owned(),
    };
    write(current, &record, what, &mut change);
    change
}

/// Writes the next state of the rollout in progress. `what` says what has changed.
#[must_use]
pub fn update(current: &CurrentApp, record: &RolloutRecord, what: String) -> Change {
    let mut change = Change::default();
    write(current, record, what, &mut change);
    change
}

/// Plans the deploy that promotes the revision being rolled out. `why` appears in the summary.
///
/// # Errors
/// Fails for the same reasons as [`super::plan`].
pub fn promote(
    (current, foreign): (&CurrentApp, &Claims),
    manifest: &Manifest,
    homes: &BTreeMap<String, HostName>,
    why: &str,
) -> Result<Change, Faults> {
    let Some(active) = current.active_rollout() else {
        return Ok(Change::default());
    };
    let author = (active.by.as_str(), active.at.as_str());
    let mut change = plan_revision(
        active.revision,
        manifest,
        &BTreeMap::new(),
        homes,
        current,
        foreign,
        author,
    )?;
    // The changes were already reported when the rollout started.
    change.summary.0.clear();
    end(current, Phase::Promoted, why, &mut change);
    Ok(change)
}

/// Rolls back the rollout in progress. Deletes the providers that it added unless they are `in_use`, but not their
/// data.
#[must_use]
pub fn undo(
    current: &CurrentApp,
    phase: Phase,
    reason: &str,
    in_use: impl Fn(&ProviderName) -> bool,
) -> Change {
    let mut change = Change::default();
    for (key, provider) in &current.providers {
        if current.is_added_by_rollout(&provider.record.name) && !in_use(&provider.record.name) {
            change.delete(key, provider.revision);
        }
    }
    end(current, phase, reason, &mut change);
    change
}

/// Adds the end of the rollout in progress to `change`, if there is one.
pub fn end(current: &CurrentApp, phase: Phase, reason: &str, change: &mut Change) {
    let Some(active) = current.active_rollout() else {
        return;
    };
    let record = RolloutRecord {
        phase,
        paused: false,
        pause_reason: None,
        reason: (phase != Phase::Promoted).then(|| reason.to_owned()),
        ..active.clone()
    };
    delete_parts(current, change);
    write(current, &record, format!("{phase}: {reason}"), change);
}

/// Adds the deletion of all records of rollouts to `change`.
pub(super) fn delete(current: &CurrentApp, change: &mut Change) {
    delete_parts(current, change);
    if let Some(stored) = &current.rollout {
        change.delete(&key::rollout(&current.name), stored.revision);
    }
}

fn delete_parts(current: &CurrentApp, change: &mut Change) {
    let parts = current.active_rollout().map_or(0, |active| active.parts);
    change
        .deletes
        .extend((0..parts).map(|part| key::canary(&current.name, part)));
}

fn write(current: &CurrentApp, record: &RolloutRecord, what: String, change: &mut Change) {
    let before = current.rollout.as_ref().map(|stored| stored.revision);
    change.put(&key::rollout(&current.name), before, record);
    let app_key = key::app(&current.name);
    if let Some(app) = &current.app
        && !change.puts.iter().any(|(key, _)| *key == app_key)
    {
        change.put(&app_key, Some(app.revision), &app.record);
    }
    change.summary.push(
        Sign::Changed,
        format!("rollout of revision {}", record.revision),
        vec![what],
    );
}

impl CurrentApp {
    /// The rollout in progress.
    #[must_use]
    pub fn active_rollout(&self) -> Option<&RolloutRecord> {
        self.rollout
            .as_ref()
            .map(|stored| &stored.record)
            .filter(|record| record.is_active())
    }

    /// The number that the next revision gets.
    #[must_use]
    pub fn next_revision(&self) -> u64 {
        let deployed = self.app.as_ref().map(|app| app.record.revision);
        let tried = self.rollout.as_ref().map(|rollout| rollout.record.revision);
        deployed.max(tried).unwrap_or_default() + 1
    }

    /// Whether `provider` exists only in the revision that is being rolled out.
    pub(super) fn is_added_by_rollout(&self, provider: &ProviderName) -> bool {
        self.active_rollout()
            .is_some_and(|active| active.providers.contains(provider))
    }
}
