//! Earlier revisions of apps, retained before they are replaced.

use std::collections::{BTreeMap, BTreeSet};

use weft_compose::deploy::{Change, CurrentApp, retain};
use weft_compose::encoding::{decode, encode};
use weft_compose::key::{self, Key};
use weft_compose::manifest::parse_retained;

use weft_compose::revision::{REVISIONS_MAX, RevisionRecord, manifest_of};
use weft_compose::{AppName, AppRecord, FaultKind, Manifest, ProviderName};
use weft_lattice::control::{CommitError, Entry};

use super::{Context, DeployError, Deployer, read_all, transaction};

/// A revision that can be deployed again.
pub struct Retained {
    /// Its number.
    pub revision: u64,
    /// Its manifest, with components by their digests.
    pub manifest: Manifest,
    /// See [`super::DeployOptions::digest`].
    pub digest: String,
    /// The providers that keep their current store instead of the store that the revision had.
    pub kept_stores: BTreeSet<ProviderName>,
}

impl Deployer {
    /// Retains the current revision of an app, which is about to be replaced, and forgets the oldest one. Returns a warning
    /// if it is too large.
    pub(super) async fn retain(&self, app: &AppName, by: &str) -> Result<Option<String>, DeployError> {
        let (known, _) = read_all(&*self.control, &[&key::revisions_of(app)]).await?;
        let revision_of = |entry: &Entry| match key::parse(&entry.key) {
            Some(Key::Revision(_, revision, _)) => Some(revision),
            _ => None,
        };
        let current = |current: &CurrentApp, _: &_| Ok(retain(current));
        let (records, _) = self.context.planned(app, current).await?;

        let mut kept: Vec<_> = known.iter().filter_map(revision_of).collect();
        kept.dedup();
        kept.retain(|revision| records.first().is_none_or(|(_, own)| own.revision != *revision));
        // A new app deletes all retained revisions, because a deleted app of the same name also numbered them from 1.
        let oldest = match records.first() {
            Some(_) => kept.iter().rev().nth(REVISIONS_MAX - 2).copied().unwrap_or(0),
            None => u64::MAX,
        };

        let old = known
            .iter()
            .filter(|entry| revision_of(entry).is_none_or(|revision| revision < oldest));
        let change = Change {
            puts: records
                .iter()
                .map(|(key, record)| (key.clone(), encode(record)))
                .collect(),
            deletes: old.map(|entry| entry.key.clone()).collect(),
            ..Change::default()
        };
        if change.is_empty() {
            return Ok(None);
        }

        match self.control.commit(transaction(&change, by)).await {
            Ok(_) => Ok(None),
            Err(CommitError::TooLarge { .. }) => Ok(Some(format!(
                "the replaced revision of {app} is too large to be retained: `weft rollback` can't go back to it"
            ))),
            Err(error) => Err(error.into()),
        }
    }

    /// Forgets the replaced revisions of an app that was deleted.
    pub(super) async fn forget(&self, app: &AppName, by: &str) -> Result<(), DeployError> {
        self.progress().reported.lock().warnings.remove(app);

        let (known, _) = read_all(&*self.control, &[&key::revisions_of(app)]).await?;
        let callers = self.control.get(&super::review::callers_key(app)).await?;
        let change = Change {
            deletes: known.into_iter().chain(callers).map(|entry| entry.key).collect(),
            ..Change::default()
        };
        if !change.is_empty() {
            self.control.commit(transaction(&change, by)).await?;
        }
        Ok(())
    }

    /// The manifest of a revision, or of what is deployed.
    ///
    /// # Errors
    /// If there is none.
    pub async fn manifest(&self, app: &AppName, revision: Option<u64>) -> Result<Manifest, DeployError> {
        let deployed = |current: &CurrentApp, _: &_| {
            Ok((
                current.manifest_with_hosts(),
                current.app.as_ref().map(|app| app.record.revision),
            ))
        };
        let ((deployed, current), _) = self.context.planned(app, deployed).await?;
        match deployed {
            Some(deployed) if revision.is_none_or(|revision| Some(revision) == current) => Ok(deployed),
            _ => Ok(retained(&self.context, app, revision).await?.manifest),
        }
    }

    /// The revision that a rollback deploys: `revision`, or by default the previous revision. Its actors keep
    /// the stores that they use now.
    ///
    /// # Errors
    /// If it is not retained.
    pub async fn rollback_target(
        &self,
        app: &AppName,
        revision: Option<u64>,
    ) -> Result<Retained, DeployError> {
        let mut retained = retained(&self.context, app, revision).await?;
        let deployed = |current: &CurrentApp, _: &_| Ok(current.manifest());
        let (Some(current), _) = self.context.planned(app, deployed).await? else {
            return Ok(retained);
        };
        let desired = self.desired().await?;

        retained.kept_stores = weft_compose::deploy::keep_links_to_stores(&mut retained.manifest, |actor| {
            desired.links_of(actor)
        });
        retained.keep_providers(&current);
        Ok(retained)
    }
}

impl Retained {
    /// Gives each store the settings that it has in the `current` revision, and adds the providers that kept links need. Even earlier
    /// settings of the same store may name a former primary, an old password or another time zone.
    fn keep_providers(&mut self, current: &Manifest) {
        for (short, now) in current
            .providers
            .iter()
            .filter(|(_, now)| now.capability.is_store())
        {
            let name = &now.name.value;
            let is_kept = match self.manifest.providers.get(short) {
                Some(earlier) if earlier.capability == now.capability => {
                    (&earlier.backend.value, &earlier.config) != (&now.backend.value, &now.config)
                }
                Some(_) => false,
                None => self.kept_stores.contains(name),
            };
            if !is_kept {
                continue;
            }

            let mut kept = now.clone();
            if let Some(earlier) = self.manifest.providers.get(short) {
                kept.allow_from.clone_from(&earlier.allow_from);
            }
            let target = now
                .backup
                .as_ref()
                .and_then(|backup| current.providers.get_key_value(backup.value.to.name()));
            if let Some((short, target)) = target {
                self.manifest
                    .providers
                    .entry(short.clone())
                    .or_insert_with(|| target.clone());
            }
            self.manifest.providers.insert(short.clone(), kept);
            self.kept_stores.insert(name.clone());
        }
    }
}

/// A replaced revision, by default the one before the current one.
///
/// # Errors
/// If it is not retained.
async fn retained(context: &Context, app: &AppName, revision: Option<u64>) -> Result<Retained, DeployError> {
    let refused = |text: String| Err(DeployError::Refused(FaultKind::Found(text)));
    let missing = |revision: &str| DeployError::NoRevision {
        app: app.clone(),
        revision: revision.to_owned(),
    };

    let (entries, _) = context.records(&[&key::revisions_of(app)]).await?;
    let mut revisions: BTreeMap<u64, Vec<RevisionRecord>> = BTreeMap::new();
    for Entry { key, value, .. } in &entries {
        if let Some(Key::Revision(_, number, _)) = key::parse(key) {
            revisions.entry(number).or_default().push(decode(key, value)?);
        }
    }

    let deployed = context.record(&key::app(app)).await?;
    let deployed = deployed.map(|entry| decode::<AppRecord>(&entry.key, &entry.value));
    let (current, previous) = deployed
        .transpose()?
        .map_or((u64::MAX, None), |app| (app.revision, app.previous));
    // A failed deploy may have retained the current revision, which is not a rollback target.
    revisions.retain(|number, _| *number < current);

    let wanted = match revision {
        Some(revision) if revision == current => {
            return refused(format!("revision {revision} of {app} is already deployed"));
        }
        Some(revision) => revision,
        None if revisions.is_empty() => return Err(missing("earlier revision")),
        None => previous.unwrap_or(current - 1),
    };

    let found = revisions.get(&wanted);
    if found.is_none() && revision.is_none() {
        return refused(format!(
            "revision {wanted} of {app} is not retained: pass `--to` with a revision that `weft history {app}` \
             lists"
        ));
    }

    let parts = found.ok_or_else(|| missing(&format!("revision {wanted}")))?;
    let text = manifest_of(parts).ok_or_else(|| missing(&format!("complete copy of revision {wanted}")))?;
    Ok(Retained {
        revision: wanted,
        kept_stores: BTreeSet::new(),
        manifest: parse_retained("the retained manifest", &text).map_err(DeployError::Faults)?,
        digest: parts.first().map(|part| part.digest.clone()).unwrap_or_default(),
    })
}
