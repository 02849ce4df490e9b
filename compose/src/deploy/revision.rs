//! Plans the deploy of a manifest as a whole: its records, and the start or the end of a rollout.

use std::collections::BTreeMap;

use super::{Change, Claims, CurrentApp, Stored, keep_canary_files, plan, rollout};
use crate::diff::Sign;
use crate::encoding::{RecordError, decode, encode};
use crate::fault::Faults;
use crate::key;
use crate::manifest::Manifest;
use crate::migration::Step;
use crate::name::{AppName, HostName, ProviderName};
use crate::record::AppRecord;
use crate::rollout::Phase;

/// The author of apps that `weft up` creates from component files.
pub const BY_COMPONENT: &str = "weft up COMPONENT";

/// A manifest that is to be deployed, with everything that a host has found out for it.
#[derive(Debug, Clone, Copy)]
pub struct NewRevision<'a> {
    /// The manifest.
    pub manifest: &'a Manifest,
    /// The digest of each actor's component.
    pub digests: &'a BTreeMap<String, String>,
    /// The home of each provider that needs a new one.
    pub homes: &'a BTreeMap<String, HostName>,
    /// For a retained manifest: the sha256 of the original manifest.
    pub original_digest: Option<&'a str>,
    /// Whether the revision takes over in a rollout, if it changes anything that a rollout can test.
    pub needs_rollout: bool,
    /// Whether that rollout begins paused.
    pub is_paused: bool,
    /// Whether the revision leaves stores because they are empty.
    pub leaves_empty_stores: bool,
    /// The manifest that is being rolled out, if any.
    pub canary: Option<&'a Manifest>,
    /// Whether the deploy will be made only when the moves of the app's data have finished.
    pub follows_moves: bool,
    /// The sender, as records store it.
    pub by: &'a str,
    /// The sender, for people.
    pub described_by: &'a str,
    /// The time, in RFC 3339.
    pub at: &'a str,
}

/// Why a manifest can't be deployed.
#[derive(Debug, thiserror::Error)]
pub enum RevisionError {
    /// The manifest conflicts with what is deployed.
    #[error("{0}")]
    Faults(Faults),
    /// A record is unreadable.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A rollout can't begin during a move.
    #[error(
        "the data of {0} is being moved: wait for the move to finish before a rollout, or deploy with --immediate"
    )]
    Moving(ProviderName),
    /// The change has no rollout to pause.
    #[error(
        "this change can't be paused, because rollouts cover only changed actors, links, servers and files of an app that is \
         already deployed: deploy without --paused to apply the change at once"
    )]
    NothingToPause,
}

impl NewRevision<'_> {
    /// Returns the change that deploys the manifest.
    ///
    /// # Errors
    /// [`RevisionError`]
    pub fn plan(&self, current: &CurrentApp, foreign: &Claims) -> Result<Change, RevisionError> {
        let Self {
            manifest,
            digests,
            by,
            at,
            ..
        } = *self;

        let mut change =
            plan(manifest, digests, self.homes, current, foreign, by, at).map_err(RevisionError::Faults)?;
        if let Some(digest) = self.original_digest {
            change = with_digest(change, &current.name, digest)?;
        }

        if self.needs_rollout && rollout::is_testable(current, &change) {
            // The end of a rollout would switch a provider that has moved meanwhile back to its old backend.
            let mut moves = current.migrations.values().map(|stored| &stored.record);
            if let Some(moving) = moves.find(|moving| moving.step < Step::Switched && !self.follows_moves) {
                return Err(RevisionError::Moving(moving.provider.clone()));
            }

            change = rollout::begin(
                current,
                (manifest, digests),
                change,
                (self.is_paused, self.leaves_empty_stores),
                (by, at),
            );
            // A former leader may be starting a move right now.
            let stores = current
                .providers
                .values()
                .filter(|stored| stored.record.capability.is_store());
            for key in stores.map(|stored| key::migration(&stored.record.name)) {
                let revision = current.migrations.get(&key).map(|stored| stored.revision);
                change.expects.push((key, revision));
            }
        } else if self.is_paused && !change.is_empty() {
            return Err(RevisionError::NothingToPause);
        } else {
            let rehearses = manifest
                .rollout
                .as_ref()
                .is_some_and(|rollout| rollout.rehearse.is_some());
            if change.is_empty() {
                change = self.author_change(current);
            } else if self.needs_rollout && rehearses {
                change.warnings.push(
                    "a deploy applies this change without a rehearsal, because the change starts no rollout"
                        .to_owned(),
                );
            }

            rollout::end(
                current,
                Phase::Aborted,
                "another manifest was deployed",
                &mut change,
            );
        }

        keep_canary_files(current, self.canary, at, &mut change);
        Ok(change)
    }

    /// The change for an unchanged app that was created from a component file. It sets a new author, so that the next start of
    /// the host no longer deletes the app.
    fn author_change(&self, current: &CurrentApp) -> Change {
        let mut change = Change::default();
        if let Some(Stored { revision, record }) = &current.app
            && record.by == BY_COMPONENT
            && self.by != BY_COMPONENT
        {
            let key = key::app(&current.name);
            let record = AppRecord {
                by: self.by.to_owned(),
                ..record.clone()
            };
            change.expects.push((key.clone(), Some(*revision)));
            change.puts.push((key, encode(&record)));
            let details = vec![format!("deployed by {}", self.described_by)];
            change
                .summary
                .push(Sign::Changed, format!("app {}", current.name), details);
        }
        change
    }
}

/// Sets the sha256 of the manifest in the app's record.
///
/// # Errors
/// If that record is unreadable.
pub fn with_digest(mut change: Change, app: &AppName, digest: &str) -> Result<Change, RecordError> {
    let key = key::app(app);
    for (_, value) in change.puts.iter_mut().filter(|(put, _)| *put == key) {
        let mut record: AppRecord = decode(&key, value)?;
        digest.clone_into(&mut record.manifest);
        *value = encode(&record);
    }
    Ok(change)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::parse;

    fn planned(setting: &str, current: &CurrentApp) -> Change {
        let text = format!(
            "{{ apiVersion: weft/v1, name: a, providers: {{ db: {{ capability: sql, backend: sqlite }} }},
               actors: {{ web: {{ component: 'sha256:{}', config: {{ setting: {setting} }} }} }} }}",
            "0".repeat(64)
        );
        let revision = NewRevision {
            manifest: &parse("app.yaml", &text).unwrap(),
            digests: &BTreeMap::new(),
            homes: &BTreeMap::new(),
            original_digest: None,
            needs_rollout: current.app.is_some(),
            is_paused: false,
            leaves_empty_stores: false,
            canary: None,
            follows_moves: false,
            by: "test",
            described_by: "test",
            at: "2026-01-01T00:00:00Z",
        };
        revision.plan(current, &Claims::new()).unwrap()
    }

    #[test]
    fn rollout_begins_only_if_no_move_has_begun_since_it_was_planned() {
        let app: AppName = "default/a".parse().unwrap();
        let first = planned("old", &CurrentApp::new(app.clone()));
        let entries = first
            .puts
            .iter()
            .map(|(key, value)| (key.as_str(), 1, value.as_slice()));
        let rollout = planned("new", &CurrentApp::read(app, entries).unwrap().0);
        assert!(rollout.rollout.is_some());
        assert!(
            rollout
                .expects
                .contains(&(key::migration(&"default/a/db".parse().unwrap()), None))
        );
    }
}
