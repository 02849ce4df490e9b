//! Opens the desired providers, and reopens those whose settings or secrets have changed.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinError;
use tracing::Instrument as _;
use weft_capabilities::error_chain;
use weft_capabilities::sql::jobs::JobsTable;
use weft_compose::capability::{LATTICE, OUTSIDE, is_single_host};
use weft_compose::migration::BackendConfig;
use weft_compose::record::ProviderRecord;
use weft_observability::step;
use weft_observability::trace::step::fail;
use weft_providers::custody::OpenFile;
use weft_providers::quota::Quotas;
use weft_providers::{Backend, MEMORY, Provider, ProviderError, SecretValues, data_path};
use weft_runtime::snapshot::Snapshot;

use super::{OpenStores, is_same_store, moves};
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::secret::opened::{Expanded, OpenSecrets, redacted};
use crate::view::ProviderLocation;

/// How long the reconciler waits for a database in [`hand_over_jobs`].
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);

/// The state of the host that providers are opened with.
pub(crate) struct Opening<'a> {
    pub desired: &'a Desired,
    pub secrets: &'a OpenSecrets,
    pub quotas: &'a Quotas,
    /// The snapshot that serves meanwhile.
    pub serving: Arc<Snapshot>,
}

impl OpenStores {
    /// Opens each desired provider. If that fails, a provider that is already open continues with its previous settings.
    pub(crate) async fn open_desired(&mut self, opening: Opening<'_>, found: &mut Vec<Condition>) {
        for (name, record) in &opening.desired.providers {
            let is_pending = is_single_host(&record.backend)
                && self
                    .mesh
                    .as_ref()
                    .is_some_and(|mesh| mesh.homes().is_home(record).is_none());
            let kind = if is_pending {
                ConditionKind::ProviderPending
            } else {
                ConditionKind::Provider
            };

            if let Err(reason) = self.ensure_open(record, &opening).await {
                found.push(Condition::in_app(kind, name.app_name(), name, reason));
            }
        }
        self.check_connections(opening.quotas, found);
    }

    /// Opens or updates one provider. The error is the reason for a condition, and contains no secret.
    async fn ensure_open(&mut self, record: &ProviderRecord, opening: &Opening<'_>) -> Result<(), String> {
        let used = opening.secrets.of_provider(record)?;
        if self.try_keep_open(opening.desired, record, &used)? {
            return Ok(());
        }
        if let Some(reason) = self.too_many_connections(record, opening.quotas) {
            return Err(reason);
        }

        let step = step!(
            "open provider",
            weft.provider = record.name.as_str(),
            weft.backend = record.backend
        );
        if let Some(provider) = self.take_target(record).or_else(|| self.reuse_retiring(record)) {
            // The store serves even if it does not take the new options.
            let applied = apply_options(&provider, record, &used);
            self.install(record, provider, used, &opening.serving).await;
            return applied;
        }

        let failed = |error: &dyn std::error::Error| {
            let reason = redacted(error_chain(error), &used);
            fail(&step, &reason);
            reason
        };
        let opened = self
            .open_provider(opening.desired, record, &used, false)
            .instrument(step.clone())
            .await;
        let provider = opened
            .map_err(|error| failed(&error))?
            .map_err(|error| failed(&error))?;

        self.install(record, provider, used, &opening.serving).await;
        Ok(())
    }

    /// Returns whether the open provider can serve `record`. If so, it has the options of `record` afterwards.
    fn try_keep_open(
        &mut self,
        desired: &Desired,
        record: &ProviderRecord,
        used: &SecretValues,
    ) -> Result<bool, String> {
        let name = &record.name;
        let Some((open, provider)) = self.providers.get_mut(name) else {
            return Ok(false);
        };

        // New secrets are applied after a move ends, because the open provider holds the move's tracked writes.
        let keeps_secrets = provider.secrets == *used || moves::is_moving(desired, name);
        let target = self.targets.get(name).map(|(target, _)| target);
        if open == record && keeps_secrets || moves::is_switch(desired, open, record, provider, target) {
            return Ok(true);
        }

        // An open file can't be opened twice, so the open store gets the new options.
        let has_same_settings =
            open.config == record.config && open.exports == record.exports && keeps_secrets;
        let stays_open = is_same_store(self.mesh.as_deref(), open, record)
            && (is_single_host(&record.backend) || has_same_settings);
        if stays_open {
            apply_options(provider, record, used)?;
            *provider = Arc::new(provider.with_revision(record.revision));
            *open = record.clone();
        }
        Ok(stays_open)
    }

    /// Puts a newly opened provider into use, and retires its predecessor.
    async fn install(
        &mut self,
        record: &ProviderRecord,
        mut provider: Provider,
        used: SecretValues,
        serving: &Snapshot,
    ) {
        provider.secrets = used;
        if let Some(path) = data_path(record, &self.provider_folder).filter(|_| !provider.is_remote()) {
            self.set_copied(path, false);
        }

        let provider = Arc::new(provider);
        let Some((old_record, old)) = self
            .providers
            .insert(record.name.clone(), (record.clone(), provider.clone()))
        else {
            return;
        };
        if old_record.backend == "postgres" && record.backend == "postgres" {
            hand_over_jobs(serving, &old, &provider).await;
        }

        // A new secret leaves the record as it is, and switches all hosts at once.
        if old_record != *record {
            self.note_replaced(&old_record, &old);
        }

        // Running invocations end on the previous one, which is then closed.
        tracing::info!(provider = %record.name, revision = record.revision, "the provider was reopened");
        self.retire((old_record, old));
    }

    /// Takes the open target of a move if `record` now names it. That happens on a host that did not write to the
    /// old backend directly.
    fn take_target(&mut self, record: &ProviderRecord) -> Option<Provider> {
        let (target, _) = self.targets.get(&record.name)?;
        if BackendConfig::of(target) != BackendConfig::of(record) {
            return None;
        }
        let (_, provider) = self.targets.remove(&record.name)?;
        Some(provider.with_revision(record.revision))
    }

    /// Takes the retiring provider that has the files of `record` open, if there is one: a file can't be opened twice.
    fn reuse_retiring(&mut self, record: &ProviderRecord) -> Option<Provider> {
        if !is_single_host(&record.backend) {
            return None;
        }
        // A store in memory starts empty, unless other hosts may still call its predecessor, which has the same name.
        let is_called = |(kept, _): &(ProviderRecord, _)| is_same_store(self.mesh.as_deref(), kept, record);
        if record.backend == MEMORY && !self.kept_for_others.iter().any(is_called) {
            return None;
        }

        let (at, provider) = self
            .retiring
            .iter()
            .enumerate()
            .find_map(|(at, (open, provider))| {
                let custody = provider.guard.health.custody();
                let is_unfit = custody.is_some_and(|custody| {
                    custody.is_revoked() || custody.file().is_some_and(OpenFile::is_deleted)
                });
                let has_its_files = is_same_store(self.mesh.as_deref(), open, record) && !is_unfit;
                Some((at, provider.reopen(record).filter(|_| has_its_files)?))
            })?;
        self.retiring.swap_remove(at);
        Some(match &self.mesh {
            Some(mesh) if provider.provided.is_none() && !provider.is_remote() => {
                provider.served_by(|backend| mesh.provided(backend))
            }
            _ => provider,
        })
    }

    /// Opens a provider's backend on this host, or connects to the provider remotely. With `is_target`, opens the
    /// target store of the provider's move.
    pub(super) async fn open_provider(
        &mut self,
        desired: &Desired,
        record: &ProviderRecord,
        used: &SecretValues,
        is_target: bool,
    ) -> Result<Result<Provider, ProviderError>, JoinError> {
        let pinned = is_single_host(&record.backend);
        match &self.mesh.clone() {
            None if record.backend == OUTSIDE => Ok(Err(ProviderError::no_lattice(record))),
            Some(mesh) if record.backend == OUTSIDE && !record.capability.is_store() => Ok(mesh
                .external(&record.name)
                .map(|external| Provider::external(record, external))
                .map_err(|reason| ProviderError::refused(record, reason))),

            Some(mesh) if record.backend == LATTICE => {
                let messaging = Backend::Messaging(Arc::new(mesh.clone().lattice_messaging(&record.name)));
                Ok(Ok(Provider::from_backend(record, messaging)))
            }

            Some(mesh) if pinned && mesh.homes().is_home(record).is_none() => {
                let reason = "waiting for this controller to join the other controllers, to learn which host stores \
                    the provider's data";
                Ok(Err(ProviderError::refused(record, reason.to_owned())))
            }
            Some(mesh)
                if record.backend == OUTSIDE || pinned && mesh.homes().is_home(record) == Some(false) =>
            {
                let at = if pinned {
                    ProviderLocation::Host(record.host.clone())
                } else {
                    ProviderLocation::External
                };
                let used = mesh.use_provider(record, at, is_target);
                let used = used.map_err(|reason| ProviderError::refused(record, reason));
                Ok(used.and_then(|(remote, held)| Provider::remote(record, remote, held)))
            }

            mesh => {
                let wanted = match Expanded::new(record, used) {
                    Ok(wanted) => wanted,
                    Err(reason) => return Ok(Err(ProviderError::refused(record, reason))),
                };

                if let Some(reason) = self.withhold_server(record) {
                    return Ok(Err(ProviderError::refused(record, reason)));
                }

                let folder = self.provider_folder.clone();
                let opened = if pinned {
                    self.open_store(desired, wanted.record()).await?
                } else {
                    let lattice = self.lattice_context();
                    tokio::task::spawn_blocking(move || {
                        Provider::open_beside(wanted.record(), &folder, &lattice)
                    })
                    .await?
                };

                Ok(opened.map(|provider| match mesh {
                    Some(mesh) if pinned => provider.served_by(|backend| mesh.provided(backend)),
                    _ => provider,
                }))
            }
        }
    }
}

/// Applies the options of `record` to its open embedded store.
fn apply_options(provider: &Provider, record: &ProviderRecord, used: &SecretValues) -> Result<(), String> {
    let applied = provider.apply_options(Expanded::new(record, used)?.record());
    applied.map_err(|error| redacted(error_chain(&error), used))
}

/// Lets a Postgres provider that is reopened with another user keep its jobs. This must happen before the `new` provider is
/// used, because that would create a second table.
async fn hand_over_jobs(state: &Snapshot, old: &Provider, new: &Provider) {
    let (Backend::Sql(from), Backend::Sql(to)) = (&old.backend, &new.backend) else {
        return;
    };
    if state.queues.keys().any(|queue| queue.provider == new.name) {
        let app = new.name.app_name();
        let handed =
            tokio::time::timeout(HAND_OVER_WAIT, JobsTable::hand_over(&**from, &**to, app.as_str())).await;
        if !matches!(handed, Ok(Ok(()))) {
            tracing::info!(
                provider = new.name.as_str(),
                "failed to check that the provider's new settings can use its table of jobs"
            );
        }
    }
}
