//! Replaces the files of providers, and sets aside files whose data has moved.
//!
//! The reconciler does this between its rounds, because it alone opens and closes providers and applies the steps of
//! migrations. A file is renamed to `.before` only if its data is known to be on another host, so the runbooks may tell
//! operators to delete such files. A file that a restore or a move replaces may be the only copy, and gets the suffix
//! `.replaced-TIME` instead.

use std::fs::File;
use std::path::PathBuf;
use std::time::SystemTime;

use jiff::Timestamp;
use tempfile::TempDir;
use tokio::sync::oneshot;
use weft_capabilities::error_chain;
use weft_compose::ProviderName;
use weft_compose::capability::is_single_host;
use weft_compose::migration::Step;
use weft_compose::record::ProviderRecord;
use weft_os::files::{free_name, set_aside};
use weft_providers::data_path;
use weft_providers::files::{ReplaceError, Swap};

use super::Reconciler;
use super::abandoned::mark_as_copy;
use super::migrations::is_migrating;
use super::stores::advance_identity;
use crate::desired::Desired;

/// Asks the reconciler to put a new store into the place of a provider's store.
pub struct Replacement {
    pub provider: ProviderName,
    /// The backend that can open the new store.
    pub backend: String,
    /// The new store, verified and synced.
    pub new: PathBuf,
    /// The folder that contains the new store. It is deleted afterwards.
    pub staging: TempDir,
    /// The start time and the pass of the migration whose target is replaced. `None` for a restore.
    pub migration: Option<(String, u64)>,
    /// Whether this host was the provider's home when a restore began. It must then still be the home.
    pub was_home: bool,
    /// Receives the path at which the previous store is kept. If the receiver is gone, nothing is replaced.
    pub done: oneshot::Sender<Result<Option<PathBuf>, String>>,
}

/// Checks that the data of a provider is not being migrated.
///
/// # Errors
/// The reason for an operator.
pub fn refuse_during_migration(desired: &Desired, name: &ProviderName) -> Result<(), String> {
    if is_migrating(desired, name) {
        return Err(format!(
            "the data of {name} is being moved: wait for the move to finish, or cancel it with `weft provider \
             cancel {name}`"
        ));
    }
    Ok(())
}

impl Reconciler {
    /// Carries out a replacement, and answers it.
    pub(super) async fn replace(&mut self, replacement: Replacement) {
        let replaced = self.replace_files(&replacement).await;
        let Replacement { done, staging, .. } = replacement;
        drop(staging);
        // An error means that the transfer was cancelled meanwhile.
        done.send(replaced).ok();
    }

    async fn replace_files(&mut self, replacement: &Replacement) -> Result<Option<PathBuf>, String> {
        let (name, is_target) = (&replacement.provider, replacement.migration.is_some());
        let desired = self.desired().await.map_err(|error| error_chain(&error))?;
        let changed =
            || format!("the provider {name} was changed during the transfer, so its data was not replaced");
        let record = desired
            .providers
            .get(name)
            .filter(|record| record.backend == replacement.backend);
        let record = record.ok_or_else(changed)?;
        let path = data_path(record, &self.provider_folder).ok_or_else(changed)?;
        match &replacement.migration {
            None if replacement.was_home
                && self
                    .mesh
                    .as_ref()
                    .is_some_and(|mesh| mesh.homes().is_home(record) == Some(false)) =>
            {
                return Err(format!(
                    "{name} moved to another host during the restore, so its data was not replaced: run the \
                     restore again"
                ));
            }
            None => refuse_during_migration(&desired, name)?,
            Some((at, pass)) => {
                let migration = desired
                    .migrations
                    .get(name)
                    .filter(|now| (&now.at, now.pass) == (at, *pass));
                migration
                    .filter(|now| now.step < Step::Switched)
                    .ok_or_else(changed)?;
            }
        }
        let has_file = |(open, provider): &&(ProviderRecord, std::sync::Arc<weft_providers::Provider>)| {
            !provider.is_remote() && data_path(open, &self.provider_folder).as_ref() == Some(&path)
        };
        let open = if is_target {
            self.targets.get(name)
        } else {
            self.providers.get(name)
        };
        let open = open.filter(has_file).cloned();
        let mut others = self
            .retiring
            .iter()
            .chain(self.targets.values().filter(|_| !is_target));
        if others.any(|other| has_file(&other)) || is_target && open.is_none() {
            return Err(format!(
                "the store of {name} is being opened or closed: try again"
            ));
        }
        if replacement.done.is_closed() {
            return Err("the transfer was cancelled".to_owned());
        }
        let is_disposable = is_target && self.copied_files.contains(&path);
        let previous = if is_disposable {
            replacement.staging.path().join("previous")
        } else {
            let suffix = format!("replaced-{}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
            free_name(&path.with_added_extension(suffix))
        };
        let identity = match &self.checks {
            Some(_) => {
                let recorded = desired.stores.get(name).map(|known| known.identity);
                // The empty file that a move replaces has a random id, unless the store has a record.
                let custody = open
                    .as_ref()
                    .filter(|_| !is_target || recorded.is_some())
                    .and_then(|(_, provider)| provider.guard.health.custody());
                let known = recorded
                    .into_iter()
                    .chain(custody.and_then(|custody| custody.file()?.identity));
                let (capability, new) = (record.capability, replacement.new.clone());
                let advanced =
                    tokio::task::spawn_blocking(move || advance_identity(capability, &new, known)).await;
                let advanced = advanced.unwrap_or_else(|error| Err(error.into()));
                Some(advanced.map_err(|error| {
                    format!(
                        "failed to give the new store its identity: {}",
                        error_chain(&error)
                    )
                })?)
            }
            None => None,
        };
        let swap = Swap {
            identity,
            path: path.clone(),
            new: replacement.new.clone(),
            previous: previous.clone(),
        };
        let had_previous = match open {
            Some((open, provider)) => provider.replace_files(&open, &self.provider_folder, swap).await,
            None => swap.run().map_err(ReplaceError::Unchanged),
        };
        if let Err(ReplaceError::Closed(_)) = &had_previous {
            // The next round opens it again, or reports a condition.
            drop(if is_target {
                self.targets.remove(name)
            } else {
                self.providers.remove(name)
            });
        }
        let had_previous = had_previous.map_err(|error| error_chain(&error))?;
        self.set_copied(path.clone(), is_target);
        if !is_target && !replacement.was_home {
            // Nothing has written to the restored store, so it is not abandoned if it is never served.
            mark_as_copy(&path, true);
        }
        Ok((had_previous && !is_disposable).then_some(previous))
    }

    /// Notes whether the data of the store at `path` is also in another store.
    pub(super) fn set_copied(&mut self, path: PathBuf, is_copied: bool) {
        mark_as_copy(&path, is_copied);
        if is_copied {
            self.copied_files.insert(path);
        } else {
            self.copied_files.remove(&path);
        }
    }

    /// Handles the files of a provider that this host has closed, if the provider's data is on another host now. `written`
    /// is when the file was last written before it was closed.
    pub(super) fn leave_files(
        &mut self,
        closed: &ProviderRecord,
        desired: &Desired,
        written: Option<SystemTime>,
    ) {
        let Some(path) = data_path(closed, &self.provider_folder).filter(|path| path.exists()) else {
            return;
        };
        let is_copied = self.copied_files.remove(&path);
        let has_moved = desired.providers.get(&closed.name).is_some_and(|wanted| {
            let mesh = self.mesh.as_ref();
            is_single_host(&wanted.backend)
                && mesh.is_some_and(|mesh| mesh.homes().is_home(wanted) == Some(false))
        });
        if !has_moved {
            return;
        }
        let (provider, shown) = (closed.name.as_str(), path.display());
        if !is_copied {
            // Closing has written to the file, but the condition of an abandoned file should name the last write of an actor.
            if let Some(written) = written {
                drop(File::open(&path).and_then(|file| file.set_modified(written)));
            }
            return;
        }
        match set_aside(&path) {
            Ok(kept) => {
                mark_as_copy(&path, false);
                tracing::info!(provider, path = %kept.display(), "renamed the provider's old data file, because its \
                    data has moved to another host")
            }
            Err(error) => {
                tracing::warn!(path = %shown, %error, "failed to rename the files of a provider that has moved")
            }
        }
    }
}
