//! Opens an embedded store only if its file is the right one, and gives it up when it no longer is.
//!
//! | the file | its [`StoreRecord`](weft_compose::store::StoreRecord) | outcome |
//! | --- | --- | --- |
//! | is missing | says that it exists | withheld |
//! | has another id or a lower epoch | binds this host | withheld |
//! | was deleted or replaced while it was last open | binds this host | withheld |
//! | continues the record | binds this host | gets the next epoch, and is served |
//! | has no identity | any | gets the next identity, and is served |
//! | any | does not bind this host | gets the next identity, and is served |
//!
//! Each opening raises the epoch, so that a snapshot from before it is recognized as outdated.
//! Nothing is opened while the host is unconfirmed. The hosts of `weft dev` and `weft test` make none of these checks.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tokio::task::{JoinError, spawn_blocking};
use weft_capabilities::error_chain;
use weft_compose::capability::is_single_host;
use weft_compose::record::ProviderRecord;
use weft_compose::store::StoreIdentity;
use weft_compose::{Capability, ProviderName};
use weft_lattice::control::ControlStore;
use weft_providers::custody::{Custody, OpenFile, incomplete_marker, may_be_incomplete};
use weft_providers::{Gate, Provider, ProviderError, data_path, has_data, identity, reserve};

use super::replaced::is_abandoned;
use super::{OpenStores, is_same_store, moves};
use crate::desired::Desired;
use crate::progress::Withheld;
use crate::view::Confirmer;

/// The state of the checks on a host that makes them.
#[derive(Clone)]
pub struct StoreChecks {
    /// This host's name.
    pub host: String,
    /// `None` on a host without a lattice, which is always confirmed.
    pub confirmer: Option<Arc<Confirmer>>,
}

/// The reason why a file is not served.
enum Refusal {
    /// It has this identity, which does not continue the record.
    Outdated(StoreIdentity),
    /// It was deleted or replaced while it was last open.
    Incomplete,
    /// It could not be opened.
    Failed(ProviderError),
}

impl OpenStores {
    /// Revokes the open stores that this host must no longer serve, and then confirms the host if `desired` is current. The
    /// order matters, because waiting operations continue as soon as the host is confirmed.
    pub(crate) fn check_custody(&mut self, desired: &Desired, source: &dyn ControlStore) {
        self.withheld = Withheld::default();
        let names = self.providers.iter().filter_map(|(name, (open, provider))| {
            let custody = provider.guard.health.custody()?;
            self.must_give_up(desired, open, provider, &custody)
                .then(|| (name.clone(), custody))
        });
        for (name, custody) in names.collect::<Vec<_>>() {
            custody.revoke();
            self.replaced.must_close.push(name.clone());
            if let Some(open) = self.providers.remove(&name) {
                self.retire(open);
            }
        }
        if let Some(confirmer) = self.confirmer()
            && let Some(proof) = &*confirmer.proofs.borrow()
            && proof.store == source.origin().store
            && proof.index <= desired.index.of_store()
        {
            confirmer.confirmation.confirm(proof.stretch);
        }
    }

    pub(crate) fn confirmer(&self) -> Option<&Arc<Confirmer>> {
        self.checks.as_ref()?.confirmer.as_ref()
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmer()
            .is_none_or(|confirmer| confirmer.confirmation.is_confirmed())
    }

    /// Returns the reason if a store on a server must stay closed. Actors may have left that store while this host was stopped.
    pub(super) fn withhold_server(&mut self, record: &ProviderRecord) -> Option<String> {
        let StoreChecks { host, confirmer } = self.checks.as_ref().filter(|_| record.is_store_on_server())?;
        let confirmer = confirmer
            .as_ref()
            .filter(|confirmer| !confirmer.confirmation.was_confirmed())?;

        self.withheld.unconfirmed.insert(record.name.clone());
        Some(confirmer.explanation(host))
    }

    fn must_give_up(
        &self,
        desired: &Desired,
        open: &ProviderRecord,
        provider: &Provider,
        custody: &Custody,
    ) -> bool {
        let Some(record) = desired.providers.get(&open.name) else {
            return false;
        };
        let target = self.targets.get(&open.name).map(|(target, _)| target);
        if moves::is_switch(desired, open, record, provider, target) {
            return false;
        }
        let mesh = self.mesh.as_deref();
        if is_single_host(&record.backend)
            && mesh.is_some_and(|mesh| mesh.homes().is_home(record) == Some(false))
        {
            // After a plain deploy of another backend, running requests finish on this store.
            let is_moving = provider.guard.gate.as_ref().is_some_and(Gate::is_migrating);
            return open.backend == record.backend || is_moving || is_abandoned(desired, open);
        }
        let Some(file) = custody.file().filter(|_| is_same_store(mesh, open, record)) else {
            return false;
        };
        let is_outdated = self.binding(desired, record).zip(file.identity);
        // `weft provider move --no-copy` accepts whatever the host has now.
        let is_given_up = !record.has_files && record.revision != open.revision && file.is_deleted();
        is_given_up || is_outdated.is_some_and(|(recorded, own)| !own.continues(recorded))
    }

    /// The identity that this host's file of `record` must continue.
    fn binding(&self, desired: &Desired, record: &ProviderRecord) -> Option<StoreIdentity> {
        let known = desired.stores.get(&record.name)?;
        let checks = self.checks.as_ref()?;
        known.binds(record, &checks.host).then_some(known.identity)
    }

    /// Opens the embedded store of `record` on this host, with its custody.
    pub(super) async fn open_store(
        &mut self,
        desired: &Desired,
        record: &ProviderRecord,
    ) -> Result<Result<Provider, ProviderError>, JoinError> {
        let name = &record.name;
        let folder = self.provider_folder.clone();
        let path = data_path(record, &folder);
        let opened = record.clone();
        let refused = |reason| Ok(Err(ProviderError::refused(record, reason)));

        if path.as_deref().is_some_and(|path| self.has_open_file(path)) {
            self.withheld.waits_for_close = true;
            self.replaced.must_close.push(name.clone());
            return refused("the previous store on this host is still being read".to_owned());
        }

        let Some(checks) = &self.checks else {
            return spawn_blocking(move || Provider::open(&opened, &folder)).await;
        };
        if let Some(confirmer) = checks.confirmer.as_ref().filter(|_| !self.is_confirmed()) {
            self.withheld.unconfirmed.insert(name.clone());
            return refused(confirmer.explanation(&checks.host));
        }

        let confirmation = checks
            .confirmer
            .as_ref()
            .map(|confirmer| confirmer.confirmation.clone());
        let Some(path) = path else {
            let provider = spawn_blocking(move || Provider::open(&opened, &folder)).await?;
            return Ok(provider.inspect(|provider| {
                provider
                    .guard
                    .health
                    .set_custody(Some(Custody::new(confirmation, None)))
            }));
        };

        if record.has_files && !has_data(&path) {
            self.withheld.lost.insert(name.clone());
            return refused(self.missing_file(record, &path));
        }

        let binding = self.binding(desired, record);
        let recorded = desired.stores.get(name).map(|known| known.identity);
        let shown = path.clone();
        let open = move || {
            let _room = reserve::borrow_for_opening(&folder);
            let (provider, file) = open_file(&opened, &folder, &path, binding, recorded)?;
            provider
                .guard
                .health
                .set_custody(Some(Custody::new(confirmation, Some(file))));
            Ok(provider)
        };

        match spawn_blocking(open).await? {
            Ok(provider) => Ok(Ok(provider)),
            Err(Refusal::Failed(error)) => Ok(Err(error)),
            Err(Refusal::Incomplete) => {
                self.withheld.lost.insert(name.clone());
                refused(format!(
                    "{} may lack acknowledged writes, because it was deleted or replaced while it was last open: put the \
                     right file back if you have it, or restore a backup with `weft provider restore {name} --from FILE`; \
                     to serve the file that is there, delete {}",
                    shown.display(),
                    incomplete_marker(&shown).display()
                ))
            }
            Err(Refusal::Outdated(found)) => {
                self.withheld.lost.insert(name.clone());
                let expected = binding.map(|binding| binding.to_string()).unwrap_or_default();
                refused(format!(
                    "{} is not the provider's current data, because it is {found}, and the records expect {expected}. If the \
                     disk comes from an older snapshot, put the current file back, or restore a backup with `weft \
                     provider restore {name} --from FILE`. To serve this file as it is, which is also right after a restore \
                     by Weft 0.3, {}",
                    shown.display(),
                    self.how_to_accept(name)
                ))
            }
        }
    }

    fn missing_file(&self, record: &ProviderRecord, path: &Path) -> String {
        let path = path.display();
        let name = &record.name;
        let place = match (&self.mesh, &record.host) {
            (Some(mesh), _) => format!(" on {}", mesh.name()),
            (None, Some(host))
                if self
                    .checks
                    .as_ref()
                    .is_some_and(|checks| checks.host != host.as_str()) =>
            {
                return format!(
                    "the provider's data is on the host {host}, but this host is not in a lattice"
                );
            }
            (None, _) => String::new(),
        };
        format!(
            "the provider's data is missing{place} ({path}), and the host does not create an empty store automatically: put \
             the file back, or restore a backup with `weft provider restore {name} --from FILE`; if the data exists nowhere \
             and you want an empty store, {}",
            self.how_to_accept(name)
        )
    }

    /// How an operator makes this host serve whatever it has for a provider.
    fn how_to_accept(&self, name: &ProviderName) -> String {
        match &self.mesh {
            Some(mesh) => format!("run `weft provider move {name} --to {} --no-copy`", mesh.name()),
            None => format!(
                "run `weft delete app {}` and deploy the app again",
                name.app_name()
            ),
        }
    }
}

/// Gives the closed store at `path` the identity that follows both `known` and its own. Blocks.
pub(super) fn advance_identity(
    capability: Capability,
    path: &Path,
    known: impl IntoIterator<Item = StoreIdentity>,
) -> io::Result<StoreIdentity> {
    let own = has_data(path)
        .then(|| identity::read(capability, path))
        .transpose()?
        .flatten();
    let next = StoreIdentity::after(known.into_iter().chain(own), rand::random());
    identity::write(capability, path, next)?;
    Ok(next)
}

/// Checks or sets the identity of the store at `path`, and opens it. Blocks.
fn open_file(
    record: &ProviderRecord,
    folder: &Path,
    path: &Path,
    binding: Option<StoreIdentity>,
    recorded: Option<StoreIdentity>,
) -> Result<(Provider, OpenFile), Refusal> {
    let found = match binding {
        Some(_) => identity::read(record.capability, path),
        None => Ok(None),
    };
    let identity = match (&found, binding) {
        (Ok(Some(found)), Some(binding)) if !found.continues(binding) => {
            return Err(Refusal::Outdated(*found));
        }
        (Ok(found), Some(_)) if may_be_incomplete(path, *found) => return Err(Refusal::Incomplete),
        (Ok(Some(found)), _) => {
            identity::write(record.capability, path, found.reopened()).map(|()| Some(found.reopened()))
        }
        (Ok(None), _) => advance_identity(record.capability, path, recorded).map(Some),
        (Err(_), _) => Ok(None),
    };

    // If the file is damaged, the backend explains that best.
    let provider = Provider::open(record, folder).map_err(Refusal::Failed)?;
    let unreadable = |error: io::Error| {
        let reason = format!(
            "failed to read the identity of {}: {}",
            path.display(),
            error_chain(&error)
        );
        Refusal::Failed(ProviderError::refused(record, reason))
    };

    let found = found.map_err(unreadable)?;
    // A store on a full disk must still be readable, so that it can be moved away.
    let identity = identity.unwrap_or_else(|error| {
        let path = path.display();
        let error = error_chain(&error);
        tracing::warn!(%path, error, "failed to give a store its identity: the host tries again at its next start");
        found
    });

    Ok((
        provider,
        OpenFile::of(record.capability, path, identity).map_err(unreadable)?,
    ))
}
