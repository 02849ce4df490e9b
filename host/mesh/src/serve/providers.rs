//! Connects this host to remote providers, and serves this host's providers to other hosts.
//!
//! A provider with an embedded backend is called at its home. An external provider is called on its
//! NATS subject. Locations are updated whenever the member list changes. This module must not know what a backend does.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use weft_compose::record::ProviderRecord;
use weft_compose::{HostName, ProviderName};
use weft_control_plane::desired::Desired;
use weft_control_plane::view::{ProviderLocation, ServedProvider, store_name};
use weft_lattice::envelope::Standing;
use weft_lattice::subject::Address;
use weft_providers::RemoteUse;
use weft_remote::{External, Remote};
use weft_runtime::bindings::operation::current_trace;

use crate::Mesh;

/// The providers that this host uses or serves.
#[derive(Default)]
pub(crate) struct Providers {
    /// The remote providers that this host uses. An entry is removed after its `RemoteUse` is dropped.
    used: Mutex<Vec<(Weak<RemoteUse>, Remote, ProviderLocation)>>,
    /// The providers that this host serves, by full name, with `None` for those that it knows and does not serve.
    served: ArcSwap<HashMap<String, Option<ServedProvider>>>,
}

/// The providers that this host uses on other hosts, and those that it serves to them.
#[derive(Clone, Copy)]
pub struct SharedProviders<'a> {
    pub(crate) mesh: &'a Mesh,
}

impl SharedProviders<'_> {
    /// The providers that no running host starts, each with the Unix time at which that was first seen.
    pub(crate) fn without_host(self, desired: &Desired) -> BTreeMap<ProviderName, u64> {
        let unstarted = desired.providers.values().filter(|record| {
            record
                .command
                .as_ref()
                .is_some_and(|command| self.mesh.view().has_no_host(command))
        });
        self.mesh
            .faults
            .unstarted
            .update(unstarted.map(|record| record.name.clone()))
    }

    /// Connects to a remote provider or, with `is_target`, to the target store of the provider's migration.
    ///
    /// # Errors
    /// Returns a message if this host has not joined yet.
    pub(crate) fn use_provider(
        self,
        record: &ProviderRecord,
        at: ProviderLocation,
        is_target: bool,
    ) -> Result<(Remote, Arc<RemoteUse>), String> {
        let joined = self
            .mesh
            .joined
            .load_full()
            .ok_or("the provider is on another host, and this host has not joined the lattice yet")?;

        let name = &record.name;
        let store = store_name(name.name(), &record.backend);
        // The records of Weft 0.1 name no home.
        let names_store = is_target || matches!(&at, ProviderLocation::Host(Some(_)));
        let own = if names_store { &store } else { name.name() };

        let parts = [name.namespace(), name.app(), own];
        let remote = Remote::new(
            joined.client().clone(),
            parts,
            self.mesh.name.as_str(),
            current_trace,
        );

        let held = Arc::new(RemoteUse);
        self.update_provider_location(&remote, &at);
        let entry = (Arc::downgrade(&held), remote.clone(), at);
        self.mesh.providers.used.lock().push(entry);
        Ok((remote, held))
    }

    /// Creates a client for the processes of a custom or messaging provider.
    ///
    /// # Errors
    /// Returns a message if this host has not joined yet.
    pub(crate) fn external(self, name: &ProviderName) -> Result<External, String> {
        let joined = self
            .mesh
            .joined
            .load_full()
            .ok_or("this host has not joined the lattice yet")?;
        let parts = [name.namespace(), name.app(), name.name()];
        External::new(
            joined.client().clone(),
            self.mesh.settings.subjects.clone(),
            parts,
            self.mesh.name.as_str(),
        )
        .map_err(|error| error.to_string())
    }

    /// Updates the locations of the providers that this host uses.
    pub(crate) fn update_provider_locations(self) {
        let mut used = self.mesh.providers.used.lock();
        used.retain(|(held, ..)| held.strong_count() > 0);
        for (_, remote, at) in &*used {
            self.update_provider_location(remote, at);
        }
    }

    fn update_provider_location(self, remote: &Remote, at: &ProviderLocation) {
        let placed = match at {
            ProviderLocation::External => remote.set_external(&self.mesh.settings.subjects),
            ProviderLocation::Host(host) => {
                let home = self.mesh.homes().home_of(host.as_ref());
                let members = self.mesh.members();
                let home = home.as_ref().map_or("the controller", HostName::as_str);
                // A host that has restarted is listed twice until its previous run is gone.
                let runs = members.iter().filter(|member| member.host.name == home);
                match runs.min_by_key(|member| member.standing != Standing::Alive) {
                    Some(member) => remote.set_host(&member.host.address),
                    None => {
                        remote.set_unavailable(format!(
                            "the host that stores the provider's data, {home}, can't be \
                            reached"
                        ));
                        Ok(())
                    }
                }
            }
        };
        if let Err(error) = placed {
            remote.set_unavailable(error.to_string());
        }
    }

    /// Serves these providers to other hosts, and stops serving all others.
    pub(crate) fn serve_providers(self, providers: HashMap<String, Option<ServedProvider>>) {
        self.mesh.providers.served.store(Arc::new(providers));
    }

    /// A provider of this host.
    pub(crate) fn served_provider(self, name: &str) -> Option<ServedProvider> {
        self.mesh.providers.served.load().get(name)?.clone()
    }

    /// Whether this host has applied a record with that provider, whether or not it serves the provider.
    pub(crate) fn knows(self, name: &str) -> bool {
        self.mesh.providers.served.load().contains_key(name)
    }

    /// Releases what providers hold for a host that has gone.
    pub(crate) fn provider_user_gone(self, peer: &Address) {
        for served in self.mesh.providers.served.load().values().flatten() {
            served.provided.peer_gone(peer);
        }
    }
}
