//! Plans changes of apps: which records a deploy, a link changed at run time, or a deletion writes.
//!
//! A plan compares the app's stored records with the desired records. This module decides when a revision number rises,
//! what happens to links that were changed at run time (drift), and which routes conflict. It never accesses the store.
//! Instead it returns a [`Change`], which lists the writes and the revisions that the keys must still have at commit.
//! Every change also writes the app's own record, so only one of two concurrent changes can succeed.

mod abandoned;
mod desired;
mod files;
mod placement;
pub mod revision;
mod rollback;
pub mod rollout;
mod secret;
mod stored;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use similar::TextDiff;

pub use self::files::keep_canary_files;
pub use self::placement::{place, unplace};
pub use self::rollback::keep_links_to_stores;
pub use self::secret::{delete_secret, put_secret, reseal_secret};
pub use self::stored::retain;

use crate::diff::{Diff, Sign};
use crate::encoding::{RecordError, VERSION, decode, encode};
use crate::fault::{Collector, FaultKind, Faults, Suggestion};
use crate::journal::AbandonedRecord;
use crate::key::{self, Key};
use crate::link::{LinkKey, LinkTarget, check_target};
use crate::manifest::Manifest;
use crate::migration::MigrationRecord;
use crate::mount::key_of_files;
use crate::name::{ActorName, AppName, HostName};
use crate::record::{
    AbandonedStore, ActorRecord, AppRecord, LinkRecord, PlacementRecord, ProviderRecord, ReplacedRevision,
};
use crate::rollout::RolloutRecord;
use crate::trigger::{Trigger, TriggerKind};

/// The time limit for diffing two manifests. After it, the diff is still correct but may not be minimal.
const DIFFERENCE_TIME_MAX: Duration = Duration::from_secs(1);

/// A record and the revision that the store gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored<T> {
    /// The store's revision of the key, which is compared when the record is written.
    pub revision: u64,
    /// The record.
    pub record: T,
}

/// Records of one kind by their keys.
pub type Records<T> = BTreeMap<String, Stored<T>>;

/// Keys of route claims, and the app that each belongs to.
pub type Claims = BTreeMap<String, AppName>;

/// The stored records of one app.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentApp {
    /// The app's name.
    pub name: AppName,
    /// Its own record; None if it is not deployed.
    pub app: Option<Stored<AppRecord>>,
    /// Its actors.
    pub actors: Records<ActorRecord>,
    /// Its providers.
    pub providers: Records<ProviderRecord>,
    /// The links of its actors.
    pub links: Records<LinkRecord>,
    /// Its triggers. A route has an entry for each of its claims.
    pub triggers: Records<Trigger>,
    /// The hosts on which operators placed its actors.
    pub placements: Records<PlacementRecord>,
    /// Its last rollout.
    pub rollout: Option<Stored<RolloutRecord>>,
    /// The last move of each provider's data.
    pub migrations: Records<MigrationRecord>,
    /// Its abandoned stores, if it has been deleted.
    pub abandoned_before: Option<Stored<AbandonedRecord>>,
}

/// The writes of one transaction, and their preconditions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Change {
    /// Keys and their new values.
    pub puts: Vec<(String, Vec<u8>)>,
    /// Keys to delete.
    pub deletes: Vec<String>,
    /// The store's revisions that keys must still have; None for a key that must not exist.
    pub expects: Vec<(String, Option<u64>)>,
    /// A summary for people.
    pub summary: Diff,
    /// Warnings for the user, one sentence each.
    pub warnings: Vec<String>,
    /// The app and revision of the rollout that this change starts, or that is already in progress.
    pub rollout: Option<(AppName, u64)>,
}

impl Change {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.puts.is_empty() && self.deletes.is_empty()
    }

    fn put<T: Serialize>(&mut self, key: &str, revision: Option<u64>, record: &T) {
        self.expects.push((key.to_owned(), revision));
        self.puts.push((key.to_owned(), encode(record)));
    }

    fn delete(&mut self, key: &str, revision: u64) {
        self.expects.push((key.to_owned(), Some(revision)));
        self.deletes.push(key.to_owned());
    }
}

impl CurrentApp {
    /// An app that is not deployed.
    pub fn new(name: AppName) -> Self {
        Self {
            name,
            app: None,
            actors: BTreeMap::new(),
            providers: BTreeMap::new(),
            links: BTreeMap::new(),
            triggers: BTreeMap::new(),
            placements: BTreeMap::new(),
            rollout: None,
            migrations: BTreeMap::new(),
            abandoned_before: None,
        }
    }

    /// The stores that copies have left, also if the app has been deleted since.
    pub fn abandoned(&self) -> &[AbandonedStore] {
        match (&self.app, &self.abandoned_before) {
            (Some(app), _) => &app.record.abandoned,
            (None, Some(before)) => &before.record.stores,
            (None, None) => &[],
        }
    }

    /// The prefixes of all keys that a change of `app` has to read.
    pub fn prefixes(app: &AppName) -> Vec<String> {
        let own = [
            key::ACTORS,
            key::PROVIDERS,
            key::LINKS,
            key::PLACEMENTS,
            key::MIGRATIONS,
        ];
        let own = own.into_iter().map(|kind| key::of(kind, app));
        let triggers = TriggerKind::ALL.iter().map(|kind| kind.keys_of(app));
        [key::app(app), key::rollout(app), AbandonedRecord::key(app)]
            .into_iter()
            .chain(own)
            .chain(triggers)
            .collect()
    }

    /// Collects an app's records, and other apps' route claims, from entries of the store (key, revision, value).
    ///
    /// The entries must include all of [`CurrentApp::prefixes`]; others are ignored.
    ///
    /// # Errors
    /// A record of the app, or a route of any app, can't be decoded. The caller must not write anything then.
    pub fn read<'a>(
        name: AppName,
        entries: impl IntoIterator<Item = (&'a str, u64, &'a [u8])>,
    ) -> Result<(Self, Claims), RecordError> {
        let mut current = Self::new(name);
        let mut foreign = Claims::new();
        let abandoned_key = AbandonedRecord::key(&current.name);

        for (key, revision, value) in entries {
            match key::parse(key) {
                None if key == abandoned_key => {
                    let record = decode(key, value)?;
                    current.abandoned_before = Some(Stored { revision, record });
                }
                Some(Key::App(app)) if app == current.name => {
                    current.app = Some(Stored {
                        revision,
                        record: decode(key, value)?,
                    });
                }
                Some(Key::Rollout(app)) if app == current.name => {
                    let record = decode(key, value)?;
                    current.rollout = Some(Stored { revision, record });
                }
                Some(Key::Actor(actor)) if actor.app_name() == current.name => {
                    insert_decoded(&mut current.actors, key, revision, value)?;
                }
                Some(Key::Provider(provider)) if provider.app_name() == current.name => {
                    insert_decoded(&mut current.providers, key, revision, value)?;
                }
                Some(Key::Link(actor, _)) if actor.app_name() == current.name => {
                    insert_decoded(&mut current.links, key, revision, value)?;
                }
                Some(Key::Placement(actor, _)) if actor.app_name() == current.name => {
                    insert_decoded(&mut current.placements, key, revision, value)?;
                }
                Some(Key::Migration(provider)) if provider.app_name() == current.name => {
                    insert_decoded(&mut current.migrations, key, revision, value)?;
                }
                Some(Key::Trigger(kind, app)) if app.as_ref().is_none_or(|app| *app == current.name) => {
                    let record = kind.decode(key, value)?;
                    if record.app() == current.name {
                        current
                            .triggers
                            .insert(key.to_owned(), Stored { revision, record });
                    } else {
                        foreign.insert(key.to_owned(), record.app());
                    }
                }
                _ => {}
            }
        }

        Ok((current, foreign))
    }

    fn actor(&self, name: &ActorName) -> Result<&ActorRecord, FaultKind> {
        let found = self.actors.get(&key::actor(name));
        found
            .map(|stored| &stored.record)
            .ok_or_else(|| FaultKind::UnknownActor {
                app: self.name.to_string(),
                actor: name.name().to_owned(),
                near: Suggestion::of(
                    name.name(),
                    self.actors.values().map(|actor| actor.record.name.name()),
                ),
            })
    }

    /// Checks that a target in this app exists, and that it fits the interface.
    fn check(&self, link: &LinkKey, target: &LinkTarget) -> Result<(), FaultKind> {
        let mut serves = None;
        match target {
            LinkTarget::Actor { name } if name.app_name() == self.name => {
                self.actor(name)?;
            }
            LinkTarget::Provider { name, .. } if name.app_name() == self.name => {
                let found = self.providers.get(&key::provider(name));
                let known = || {
                    self.providers
                        .values()
                        .map(|provider| provider.record.name.name())
                };
                let provider = found.ok_or_else(|| FaultKind::UnknownProvider {
                    app: self.name.to_string(),
                    provider: name.name().to_owned(),
                    near: Suggestion::of(name.name(), known()),
                })?;
                serves = Some((provider.record.capability, provider.record.backend.as_str()));
            }
            _ => {}
        }
        check_target(&link.interface, target, serves)
    }

    fn deployed(&self) -> Result<&Stored<AppRecord>, FaultKind> {
        self.app
            .as_ref()
            .ok_or_else(|| FaultKind::NotDeployed(self.name.to_string()))
    }
}

/// Returns a unified diff from the deployed manifest to `manifest`, with secrets hidden. `digests` maps each actor to
/// the digest of its component.
#[must_use]
pub fn difference(current: &CurrentApp, manifest: &Manifest, digests: &BTreeMap<String, String>) -> String {
    let before = current.manifest_with_hosts();
    let before = before.map_or_else(String::new, |before| before.without_secrets().to_yaml());
    let mut after = manifest.resolved(digests);
    for (name, provider) in &mut after.providers {
        let wanted = manifest.providers.get(name).map(|provider| provider.home.clone());
        let wanted = wanted.unwrap_or_default();
        // Data stays where it is, unless the manifest names another host.
        provider.home = match wanted.host {
            Some(_) => wanted,
            None => current.home_of(provider).unwrap_or(wanted),
        };
    }
    let after = after.without_secrets().to_yaml();
    let lines = TextDiff::configure()
        .timeout(DIFFERENCE_TIME_MAX)
        .diff_lines(&before, &after);
    lines.unified_diff().context_radius(3).to_string()
}

fn insert_decoded<T: DeserializeOwned>(
    records: &mut Records<T>,
    key: &str,
    revision: u64,
    value: &[u8],
) -> Result<(), RecordError> {
    records.insert(
        key.to_owned(),
        Stored {
            revision,
            record: decode(key, value)?,
        },
    );
    Ok(())
}

/// Plans a deploy: what to write so that the stored records match the manifest.
///
/// `current` contains the app's stored records. `digests` maps each actor's short name to `sha256:…`, and may omit
/// actors whose manifest already gives a digest. `homes` maps the short name of each new provider to the host that will
/// store its data. `foreign` contains the route claims of other apps. `by` identifies the user who deploys, and `at` is
/// the time in RFC 3339 format.
///
/// Deploying an unchanged manifest gives an empty change, which preserves links that were changed at run time. Any
/// other deploy resets those links.
///
/// # Errors
/// Another app already claims one of the routes, or an actor has no component.
pub fn plan(
    manifest: &Manifest,
    digests: &BTreeMap<String, String>,
    homes: &BTreeMap<String, HostName>,
    current: &CurrentApp,
    foreign: &Claims,
    by: &str,
    at: &str,
) -> Result<Change, Faults> {
    plan_revision(
        current.next_revision(),
        manifest,
        digests,
        homes,
        current,
        foreign,
        (by, at),
    )
}

fn plan_revision(
    revision: u64,
    manifest: &Manifest,
    digests: &BTreeMap<String, String>,
    homes: &BTreeMap<String, HostName>,
    current: &CurrentApp,
    foreign: &Claims,
    (by, at): (&str, &str),
) -> Result<Change, Faults> {
    let mut faults = Collector::new(manifest.file.clone());
    for declared in &manifest.triggers {
        let Trigger::Route(route) = &declared.trigger else {
            continue;
        };
        let taken = route
            .claims()
            .find_map(|claim| foreign.get(&claim.key()).map(|app| (claim, app)));
        if let Some((claim, app)) = taken {
            let claim = claim.to_string();
            let app = app.to_string();
            faults.push(declared.actor, || FaultKind::RouteTaken { claim, app });
        }
    }

    let actors = desired::actors(manifest, digests, &mut faults);
    faults.finish(Some(()))?;

    let mut change = Change {
        warnings: other_home_warnings(manifest, current),
        ..Change::default()
    };

    let before = current.app.as_ref();
    let replaced = replaced(current, &actors);
    let triggers = desired::triggers(manifest, digests);
    let replaced_files = files::replaced(current, &triggers, at);

    merge(&current.actors, actors, revision, &mut change);
    merge(
        &current.providers,
        desired::providers(manifest, &current.providers, homes),
        revision,
        &mut change,
    );
    merge(&current.triggers, triggers, revision, &mut change);

    // Placements are made by operators, and stay as long as the actor exists.
    let mut placements = current.placements.clone();
    let has_actor = |record: &PlacementRecord| manifest.actors.contains_key(record.actor.name());
    placements.retain(|_, placement| has_actor(&placement.record));
    let placements = placements.into_iter().map(|(key, stored)| (key, stored.record));
    merge(&current.placements, placements.collect(), revision, &mut change);

    let links = desired::links(manifest, by);
    let digest = desired::digest(manifest);
    let same_links = || {
        let declared = current
            .links
            .iter()
            .filter(|(_, link)| link.record.declared.is_some());
        let declared = declared.map(|(key, link)| (key, &link.record.declared));
        declared.eq(links.iter().map(|(key, link)| (key, &link.declared)))
    };
    if change.is_empty() && before.is_some_and(|app| app.record.manifest == digest) && same_links() {
        return Ok(Change::default());
    }

    merge(&current.links, links, revision, &mut change);

    let abandoned = abandoned::after_deploy(manifest, current, &mut change);
    let app = AppRecord {
        v: VERSION,
        namespace: current.name.namespace().to_owned(),
        name: current.name.app().to_owned(),
        revision,
        version: manifest.version.clone(),
        description: manifest.description.clone(),
        reserve: manifest.reserve,
        protect_callers: manifest.protect_callers,
        record: manifest.record,
        record_since: before
            .and_then(|app| app.record.record_since.clone())
            .or_else(|| manifest.record.map(|_| at.to_owned())),
        manifest: digest,
        by: by.to_owned(),
        at: at.to_owned(),
        before: replaced,
        replaced_files,
        copied: std::collections::BTreeSet::new(),
        abandoned,
        previous: before
            .map(|app| app.record.revision)
            .filter(|previous| previous + 1 != revision),
        rollout: manifest.rollout.clone(),
    };

    change.put(&key::app(&current.name), before.map(|app| app.revision), &app);
    let sign = if before.is_some() {
        Sign::Changed
    } else {
        Sign::Added
    };
    let line = (
        sign,
        format!("app {}", current.name),
        vec![format!("revision {revision}")],
    );
    change.summary.push(line.0, line.1, line.2);
    Ok(change)
}

/// The most recent revision whose components differ from the components of `actors`.
fn replaced(current: &CurrentApp, actors: &BTreeMap<String, ActorRecord>) -> Option<ReplacedRevision> {
    fn components<'r>(actors: impl Iterator<Item = &'r ActorRecord>) -> BTreeMap<String, String> {
        let named = actors.flat_map(|actor| {
            let name = actor.name.name();
            [name.to_owned(), key_of_files(name)]
                .into_iter()
                .zip(actor.artifacts().cloned())
        });
        named.collect()
    }
    let app = &current.app.as_ref()?.record;
    let was = components(current.actors.values().map(|stored| &stored.record));
    if was == components(actors.values()) {
        app.before.clone()
    } else {
        Some(ReplacedRevision {
            revision: app.revision,
            components: was,
        })
    }
}

/// Links an import of an actor to another target, until the next deploy that changes the app. A link that changes to
/// another provider keeps its bucket, if `target` names none.
///
/// The caller checks targets of other apps, and that a target actor exports what is imported.
///
/// # Errors
/// The app or the actor is not deployed, or the target does not exist or does not fit the interface.
pub fn put_link(
    current: &CurrentApp,
    actor: &ActorName,
    interface: &LinkKey,
    target: LinkTarget,
    by: &str,
) -> Result<Change, FaultKind> {
    current.deployed()?;
    current.actor(actor)?;
    current.check(interface, &target)?;

    let link = current.links.get(&key::link(actor, interface));
    let target = keep_bucket(target, link.map(|link| &link.record));
    if link.is_some_and(|link| link.record.target == target) {
        return Ok(Change::default());
    }

    let link = link
        .map(|link| link.record.clone())
        .unwrap_or_else(|| LinkRecord {
            v: VERSION,
            actor: actor.clone(),
            interface: interface.clone(),
            revision: 0,
            target: target.clone(),
            declared: None,
            options: crate::link::options::LinkOptions::default(),
            by: String::new(),
        });
    link.options
        .check_new_target(&target, link.declared.as_ref().unwrap_or(&link.target))?;

    write_link(
        current,
        LinkRecord {
            target,
            by: by.to_owned(),
            ..link
        },
    )
}

/// If the new target specifies no bucket, gives it the link's current or declared bucket. The actor then sees the same
/// bucket after the link is switched to another store.
fn keep_bucket(target: LinkTarget, link: Option<&LinkRecord>) -> LinkTarget {
    let LinkTarget::Provider {
        name,
        bucket: None,
        shared,
    } = target
    else {
        return target;
    };
    let known = link
        .into_iter()
        .flat_map(|link| [Some(&link.target), link.declared.as_ref()]);
    let bucket = known.flatten().find_map(|target| match target {
        LinkTarget::Provider { bucket, .. } => Some(bucket.clone()),
        _ => None,
    });
    LinkTarget::Provider {
        name,
        bucket: bucket.flatten(),
        shared,
    }
}

/// Deletes the link of an import, until the next deploy that changes the app.
///
/// # Errors
/// The app or the actor is not deployed, or there is no such link.
pub fn delete_link(
    current: &CurrentApp,
    actor: &ActorName,
    interface: &LinkKey,
    by: &str,
) -> Result<Change, FaultKind> {
    let app = current.deployed()?;
    current.actor(actor)?;

    let link_key = key::link(actor, interface);
    let link = current
        .links
        .get(&link_key)
        .filter(|link| link.record.target != LinkTarget::Removed);
    let link = link.ok_or_else(|| FaultKind::UnknownLink {
        actor: actor.to_string(),
        interface: interface.to_string(),
    })?;

    if link.record.declared.is_some() {
        // The declared target stays in the record: a deploy of the same manifest is no change, and any other restores
        // the link.
        return write_link(
            current,
            LinkRecord {
                target: LinkTarget::Removed,
                by: by.to_owned(),
                ..link.record.clone()
            },
        );
    }

    let mut change = Change::default();
    change.delete(&link_key, link.revision);
    change
        .summary
        .push(Sign::Removed, link.record.label(&link_key), Vec::new());
    change.put(&key::app(&current.name), Some(app.revision), &app.record);
    Ok(change)
}

/// Deletes an app's own records, and nothing that it links to. An app that does not exist gives an empty change.
pub fn delete_app(current: &CurrentApp) -> Change {
    let mut change = Change::default();
    merge(&current.links, BTreeMap::new(), 0, &mut change);
    merge(&current.triggers, BTreeMap::new(), 0, &mut change);
    merge(&current.actors, BTreeMap::new(), 0, &mut change);
    merge(&current.providers, BTreeMap::new(), 0, &mut change);
    merge(&current.placements, BTreeMap::new(), 0, &mut change);
    rollout::delete(current, &mut change);
    abandoned::keep_after_delete(current, &mut change);
    if let Some(app) = &current.app {
        change.delete(&key::app(&current.name), app.revision);
        change
            .summary
            .push(Sign::Removed, format!("app {}", current.name), Vec::new());
    }
    change
}

fn write_link(current: &CurrentApp, mut link: LinkRecord) -> Result<Change, FaultKind> {
    let app = current.deployed()?;
    let link_key = key::link(&link.actor, &link.interface);
    let before = current.links.get(&link_key);
    link.revision = app.record.revision.max(link.revision + 1);
    let mut change = Change::default();
    change.put(&link_key, before.map(|link| link.revision), &link);
    change.put(&key::app(&current.name), Some(app.revision), &app.record);
    let sign = if before.is_some() {
        Sign::Changed
    } else {
        Sign::Added
    };
    let details = before.map_or_else(Vec::new, |before| link.changes(&before.record));
    change.summary.push(sign, link.label(&link_key), details);
    Ok(change)
}

/// A record that a deploy writes if it differs from the stored one.
trait Record: Serialize + Clone + PartialEq {
    /// Copies from `current` the fields that do not count as a change: the revision and the author.
    fn copy_metadata(&mut self, current: &Self);

    /// Sets the revision to at least `least`, and higher than the revision of `before`.
    fn raise_revision(&mut self, least: u64, before: Option<&Self>);

    /// Its name in summaries.
    fn label(&self, key: &str) -> String;

    /// Lists the differences from `before`, for summaries.
    fn changes(&self, before: &Self) -> Vec<String>;
}

/// Adds the writes to `change` that turn the current records into the desired ones.
fn merge<T: Record>(
    current: &Records<T>,
    desired: BTreeMap<String, T>,
    app_revision: u64,
    change: &mut Change,
) {
    for (key, stored) in current.iter().filter(|(key, _)| !desired.contains_key(*key)) {
        change.delete(key, stored.revision);
        change
            .summary
            .push(Sign::Removed, stored.record.label(key), Vec::new());
    }
    for (key, mut record) in desired {
        let Some(before) = current.get(&key) else {
            record.raise_revision(app_revision, None);
            change.put(&key, None, &record);
            change.summary.push(Sign::Added, record.label(&key), Vec::new());
            continue;
        };
        let mut settled = record.clone();
        settled.copy_metadata(&before.record);
        if settled != before.record {
            record.raise_revision(app_revision, Some(&before.record));
            change.put(&key, Some(before.revision), &record);
            change
                .summary
                .push(Sign::Changed, record.label(&key), record.changes(&before.record));
        }
    }
}

/// Returns a warning for each provider whose data is not on the host that the manifest specifies.
fn other_home_warnings(manifest: &Manifest, current: &CurrentApp) -> Vec<String> {
    let warnings = manifest.providers.values().filter_map(|wanted| {
        let name = &wanted.name.value;
        let was = &current.providers.get(&key::provider(name))?.record;
        let host = wanted.home.host.as_ref()?;
        let home = was.host.as_ref().filter(|_| was.backend == wanted.backend.value)?;

        (host != home).then(|| {
            format!(
                "the data of {name} stays on {home}, although the manifest specifies the host {host}: to move the \
                 data, run `weft provider move {name} --to {host}`"
            )
        })
    });
    warnings.collect()
}
