//! Checks and creates the stores that a deploy or a move needs on the NATS servers of the lattice.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use weft_compose::policy::Limit;
use weft_compose::{Capability, ProviderRecord};
use weft_observability::step;
use weft_observability::trace::step::traced_as;
use weft_providers::lattice_store::{CatalogEntry, LatticeStore, NO_LATTICE, REPLICAS, reserved_bytes};

use super::{DeployError, Deployer};
use crate::desired::Desired;
use crate::view::LatticeView;

/// How long a deploy waits for JetStream if it changes none of these stores. A rollback must be possible during an outage.
const UNCHANGED_WAIT: Duration = Duration::from_secs(3);
/// How long a deploy whose streams grow waits for another such deploy, which may be running schema migrations.
const TURN_WAIT: Duration = Duration::from_secs(30);
/// How long a deploy waits to learn whether its new stores fit. A refusal takes about 2 s.
const NEW_STORES_WAIT: Duration = Duration::from_secs(5);
const MORE_ROOM: &str = "delete a store that `weft get stores` shows as unused, or give the servers more room on their disks; a \
    folder of `weft lattice init` then needs `weft lattice jetstream DIR --capacity SIZE`";

impl Deployer {
    /// Refuses streams that the servers cannot reserve, because their provider would never start. Keep the result until the
    /// records are written, so that no other deploy is promised the same room.
    pub(super) async fn reserve_room(
        &self,
        records: &[ProviderRecord],
        desired: &Desired,
    ) -> Result<Option<OwnedMutexGuard<()>>, DeployError> {
        let servers = self.context.mesh.as_ref().and_then(|mesh| mesh.servers());
        let Some((growing, servers)) = records.iter().find(|record| grows(record, desired)).zip(servers)
        else {
            return check_new_stores(self.context.mesh(), records, desired)
                .await
                .map(|()| None);
        };

        let refused = |reason: &str| DeployError::refused(format!("the provider {}: {reason}", growing.name));
        let turn = tokio::time::timeout(TURN_WAIT, servers.turn_for_room())
            .await
            .map_err(|_| {
                refused("another deploy is reserving room on the lattice's NATS servers: try again")
            })?;

        // The streams of an app that was just deployed may not exist yet.
        let desired = self.desired().await?;
        let of_rollouts = desired
            .canaries
            .values()
            .flat_map(|canary| canary.manifest.providers.values());
        let of_rollouts = Vec::from_iter(of_rollouts.map(|provider| provider.record()));
        let others = desired
            .providers
            .values()
            .map(|record| &**record)
            .chain(&of_rollouts);

        let mut wanted = BTreeMap::new();
        for record in others
            .filter(|other| other.name.app_name() != growing.name.app_name())
            .chain(records)
        {
            let needs_room = |store: &LatticeStore<'_>| {
                reserved_bytes(record) > 0 || records.contains(record) && is_new(store, &desired)
            };
            if let Some(store) = LatticeStore::of(record, Some(servers)).filter(needs_room) {
                // The dead letters have the same limit as the messages.
                let bytes: &mut u64 = wanted.entry(store.name).or_default();
                *bytes = reserved_bytes(record).saturating_mul(2).max(*bytes);
            }
        }

        let wanted = Vec::from_iter(wanted.iter().map(|(name, bytes)| (name.as_str(), *bytes)));
        match async { servers.has_room(&servers.catalog().await?, &wanted).await }.await {
            Ok(true) => Ok(Some(turn)),
            Ok(false) => Err(refused(&format!(
                "the lattice's NATS servers lack room for the app's streams, which reserve twice their `maxMiB` on each server: set a \
                 lower `maxMiB`, {MORE_ROOM}"
            ))),
            Err(reason) => Err(refused(&format!(
                "failed to check that its streams fit: {reason}"
            ))),
        }
    }

    /// Prepares the providers among `records` that use the lattice's servers, and returns warnings.
    ///
    /// # Errors
    /// The servers cannot give a new or changed provider its store.
    pub async fn prepare_lattice_stores(
        &self,
        records: &[ProviderRecord],
        desired: &Desired,
        is_dry_run: bool,
    ) -> Result<Vec<String>, DeployError> {
        let Some(first) = records.iter().find(|record| record.uses_lattice_servers()) else {
            return Ok(Vec::new());
        };

        let servers = self.context.mesh.as_ref().and_then(|mesh| mesh.servers());
        let stores = Vec::from_iter(
            records
                .iter()
                .filter_map(|record| LatticeStore::of(record, servers)),
        );
        if stores.is_empty() {
            return Err(DeployError::refused(format!(
                "the provider {}: {NO_LATTICE}",
                first.name
            )));
        }

        let step = step!("prepare stores", weft.app = first.name.app_name().as_str());
        let prepared = traced_as(step, prepare(&stores, desired, is_dry_run), Clone::clone);
        if !stores.iter().all(|store| is_unchanged(store.record, desired)) {
            return prepared.await.map_err(DeployError::refused);
        }

        let silent = |_| {
            Err(format!(
                "the store of {} was not checked, because JetStream does not answer",
                first.name
            ))
        };
        Ok(tokio::time::timeout(UNCHANGED_WAIT, prepared)
            .await
            .unwrap_or_else(silent)
            .unwrap_or_else(|reason| vec![reason]))
    }
}

/// Refuses new stores of keys or objects for which the servers would create no stream. If the servers do not answer, the
/// deploy goes ahead, and the provider has a condition until they do.
async fn check_new_stores(
    mesh: Option<&dyn LatticeView>,
    records: &[ProviderRecord],
    desired: &Desired,
) -> Result<(), DeployError> {
    let servers = mesh.and_then(|mesh| mesh.servers());
    let stores = records
        .iter()
        .filter_map(|record| LatticeStore::of(record, servers));
    let new = Vec::from_iter(stores.filter(|store| is_new(store, desired)));
    let Some(LatticeStore { record, servers, .. }) = new.first() else {
        return Ok(());
    };

    let wanted = Vec::from_iter(new.iter().map(|store| (store.name.as_str(), 0)));
    let has_room = async {
        let _turn = servers.turn_for_room().await;
        servers.has_room(&servers.catalog().await?, &wanted).await
    };
    if tokio::time::timeout(NEW_STORES_WAIT, has_room).await != Ok(Ok(false)) {
        return Ok(());
    }

    Err(DeployError::refused(format!(
        "the provider {}: the lattice's NATS servers lack room for a new store, because `jetstream` providers have reserved all \
         of it: lower their `maxMiB`, {MORE_ROOM}",
        record.name
    )))
}

fn is_new(store: &LatticeStore<'_>, desired: &Desired) -> bool {
    store.stores_data() && deployed(store.record, desired).is_none()
}

/// The deployed record that has the same store as `record`.
pub(super) fn deployed<'d>(record: &ProviderRecord, desired: &'d Desired) -> Option<&'d ProviderRecord> {
    let deployed = desired.providers.get(&record.name)?;
    (deployed.uses_lattice_servers()
        && (deployed.capability, &deployed.backend) == (record.capability, &record.backend))
        .then_some(deployed)
}

fn is_unchanged(record: &ProviderRecord, desired: &Desired) -> bool {
    deployed(record, desired).is_some_and(|deployed| deployed.config == record.config)
}

async fn prepare(
    stores: &[LatticeStore<'_>],
    desired: &Desired,
    is_dry_run: bool,
) -> Result<Vec<String>, String> {
    let Some(first) = stores.first() else {
        return Ok(Vec::new());
    };
    let unavailable = |reason| format!("the provider {} has no `url`, and {reason}", first.record.name);
    let catalog = first.servers.catalog().await.map_err(unavailable)?;

    for store in stores.iter().filter(|store| !is_unchanged(store.record, desired)) {
        check(store, stores, desired)
            .await
            .map_err(|reason| format!("the provider {}: {reason}", store.record.name))?;
    }

    if !is_dry_run {
        // A deployed store without an entry is lost, and must not start empty. The entry of a stream only lets it be listed.
        for store in stores
            .iter()
            .filter(|store| store.stores_data() && deployed(store.record, desired).is_none())
        {
            // An existing entry stays.
            catalog
                .put(
                    &store.name,
                    CatalogEntry {
                        id: rand::random_range(1..=u32::MAX),
                        restore: None,
                        sequence: 0,
                    },
                )
                .await
                .map_err(unavailable)?;
        }

        let deployed = desired
            .providers
            .values()
            .filter_map(|record| Some(LatticeStore::of(record, Some(first.servers))?.name));
        let names = Vec::from_iter(stores.iter().map(|store| store.name.clone()).chain(deployed));
        catalog.replicate(&names).await.map_err(unavailable)?;
    }

    let unreplicated = stores
        .iter()
        .filter(|store| store.stores_data() && catalog.replicas < REPLICAS);
    let weakness = match catalog.replicas {
        2 => "is unavailable while either of its two NATS servers is down: add a third server",
        _ => "is not replicated, because only one NATS server runs JetStream: it is lost with one disk",
    };
    let warning = |store: &LatticeStore<'_>| format!("the data of {} {weakness}", store.record.name);
    let mut warnings = Vec::from_iter(unreplicated.map(warning));

    let shrinking = stores.iter().filter(|store| shrinks(store.record, desired));
    for store in shrinking {
        if catalog.bytes_of(&store.name).await > Some(reserved_bytes(store.record)) {
            warnings.push(format!(
                "provider {}: the stream has more than `maxMiB` of waiting messages, so its limit falls only to its present size, and \
                 takes full effect when a host next opens the provider",
                store.record.name
            ));
        }
    }

    Ok(warnings)
}

/// Whether the provider reserves less than it does now.
fn shrinks(record: &ProviderRecord, desired: &Desired) -> bool {
    reserved_bytes(record) < deployed(record, desired).map_or(0, reserved_bytes)
}

/// Whether the provider reserves more than it does now.
fn grows(record: &ProviderRecord, desired: &Desired) -> bool {
    reserved_bytes(record) > deployed(record, desired).map_or(0, reserved_bytes)
}

async fn check(
    store: &LatticeStore<'_>,
    of_app: &[LatticeStore<'_>],
    desired: &Desired,
) -> Result<(), String> {
    let record = store.record;
    // JetStream reserves the whole size of a stream, which other namespaces then lack.
    let others = desired.providers.values().filter(|other| {
        other.name.namespace() == record.name.namespace() && other.name.app() != record.name.app()
    });
    let reserved = of_app
        .iter()
        .map(|store| store.record)
        .chain(others.map(|other| &**other))
        .map(reserved_bytes)
        .fold(0, u64::saturating_add);
    let limit = desired
        .policies
        .get(record.name.namespace())
        .and_then(|policy| policy.limits.get(&Limit::Disk));
    match limit {
        Some(&limit) if grows(record, desired) && reserved > limit => Err(format!(
            "the streams of the namespace would reserve {}, which exceeds its disk limit of {}: set a lower `maxMiB`",
            Limit::Disk.text(reserved),
            Limit::Disk.text(limit)
        )),
        _ if record.capability == Capability::KeyValue => {
            store.check_ttl().await.map_err(|error| error.to_string())
        }
        _ => Ok(()),
    }
}
