//! Finds out who uses the stores on the NATS servers of the lattice, and deletes a store that nobody uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_api::ReplicatedStore;
use weft_compose::ProviderRecord;
use weft_compose::text::excerpt;
use weft_lattice::control::Transaction;
use weft_providers::lattice_store::{Catalog, LatticeServers, LatticeStore};

use super::{DeployError, Deployer};
use crate::desired::Desired;
use crate::events;
use crate::view::LatticeView;

impl Deployer {
    /// The stores on the lattice's servers, with their users.
    ///
    /// # Errors
    /// This host is in no lattice, or JetStream or the controllers are unavailable.
    pub async fn replicated_stores(&self) -> Result<Vec<ReplicatedStore>, DeployError> {
        let (servers, catalog) = catalog(self.context.mesh()).await?;
        self.stores_of(servers, &catalog, &*self.desired().await?).await
    }

    /// Deletes the store `name` with its data, and returns it as it was.
    ///
    /// # Errors
    /// The store is unknown or in use, or JetStream or the controllers are unavailable.
    pub async fn delete_replicated_store(
        &self,
        name: &str,
        by: &str,
    ) -> Result<ReplicatedStore, DeployError> {
        let (servers, catalog) = catalog(self.context.mesh()).await?;
        let _no_new_users = self.store_users.try_write().map_err(|_| {
            DeployError::refused("a deploy or a move is running, and may begin to use the store: try again when it has finished")
        })?;

        let desired = self.desired().await?;
        if let Some(key) = desired.unreadable.keys().next() {
            return Err(DeployError::refused(format!(
                "the record {key} is unreadable and may use the store: see `weft get conditions`"
            )));
        }

        let mut stores = self.stores_of(servers, &catalog, &desired).await?.into_iter();
        let store = stores.find(|store| store.name == name).ok_or_else(|| {
            DeployError::refused(format!(
                "no store has the name `{}`: `weft get stores` lists the names",
                excerpt(name)
            ))
        })?;
        if let Some(user) = &store.used_by {
            return Err(DeployError::refused(format!(
                "the store was not deleted, because {user} uses it"
            )));
        }

        // The event comes first, because a deletion that fails may have deleted a part of the store.
        let event = format!("deleting the store {name} with {} bytes", store.bytes);
        let recorded = events::with_event(Transaction::by(by), "store", None, &event);
        self.control.commit(recorded).await?;

        let deleted = catalog.delete_store(name).await;
        deleted.map_err(|reason| {
            DeployError::refused(format!(
                "the store may be deleted in part, because {reason}: try again"
            ))
        })?;
        Ok(store)
    }

    async fn stores_of(
        &self,
        servers: &Arc<LatticeServers>,
        catalog: &Catalog,
        desired: &Desired,
    ) -> Result<Vec<ReplicatedStore>, DeployError> {
        let mut users = BTreeMap::new();
        for (record, user) in self.users(desired).await? {
            if let Some(store) = LatticeStore::of(&record, Some(servers)) {
                users.entry(store.name).or_insert(user);
            }
        }

        let namespaces = desired.apps.keys().map(|app| app.namespace());
        let namespaces = namespaces
            .chain(desired.policies.keys().map(String::as_str))
            .chain(["default"]);
        let prefixes = BTreeSet::from_iter(namespaces.map(|namespace| servers.prefix_of(namespace)));
        let stores = catalog.stores(&prefixes).await.map_err(DeployError::refused)?;

        let listed = stores.into_iter().map(|(name, size)| ReplicatedStore {
            used_by: users.remove(&name),
            name,
            bytes: size.bytes,
            reserved_bytes: size.reserved_bytes,
        });
        Ok(listed.collect())
    }

    /// The settings of each store that is in use, with a description of its user.
    async fn users(&self, desired: &Desired) -> Result<Vec<(ProviderRecord, String)>, DeployError> {
        let deployed = desired.providers.values();
        let mut users = Vec::from_iter(
            deployed.map(|record| ((**record).clone(), format!("the provider {}", record.name))),
        );

        for (app, canary) in &desired.canaries {
            let records = canary
                .manifest
                .providers
                .values()
                .map(|provider| provider.record());
            users.extend(records.map(|record| (record, format!("the rollout of {app}"))));
        }

        for (name, migration) in desired
            .migrations
            .iter()
            .filter(|(_, migration)| migration.is_active())
        {
            let Some(provider) = desired.providers.get(name) else {
                continue;
            };
            for side in [&migration.from, &migration.to] {
                let record = ProviderRecord {
                    backend: side.backend.clone(),
                    config: side.config.clone(),
                    ..(**provider).clone()
                };
                users.push((record, format!("the move of {name}")));
            }
        }

        // An app takes over the waiting messages and the dead letters of its former subscriptions.
        let groups = events::recorded_groups(&*self.control).await?.into_values();
        for group in groups.filter(|group| desired.apps.contains_key(&group.subscription.actor.app_name())) {
            let user = format!("a former subscription of {}", group.subscription.actor);
            users.push((group.provider, user));
        }
        Ok(users)
    }
}

async fn catalog(mesh: Option<&dyn LatticeView>) -> Result<(&Arc<LatticeServers>, Catalog), DeployError> {
    let servers = mesh.and_then(|mesh| mesh.servers()).ok_or_else(|| {
        DeployError::refused("this host is in no lattice, so it has no replicated stores: `weft get providers` lists its stores")
    })?;
    Ok((servers, servers.catalog().await.map_err(DeployError::refused)?))
}
