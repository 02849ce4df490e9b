//! Tells providers how far away they are, and prepares the requests that standbys of databases may serve.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_compose::capability::{is_single_host, standbys};
use weft_compose::placement::region_of;
use weft_compose::{ActorRecord, AppName, LinkRecord, LinkTarget, ProviderRecord};
use weft_observability::metrics::CallPath;
use weft_providers::usage::peer_of;
use weft_runtime::group::{NearDatabase, RemoteActor};

use super::OpenStores;
use crate::desired::Desired;

impl OpenStores {
    /// Sets the distance of each provider, and notes whether the regions of all stores are known.
    pub(crate) fn locate_providers(&mut self, applied: &Desired, desired: &Desired) {
        let mut are_known = true;
        for (record, provider) in self.providers.values() {
            let distance = self.distance(record, desired);
            are_known &= distance.is_some() || !is_single_host(&record.backend) || self.mesh.is_none();
            are_known &= !record.uses_lattice_servers()
                || self
                    .mesh
                    .as_ref()
                    .and_then(|mesh| mesh.servers())
                    .is_none_or(|servers| servers.survey().is_some());
            provider.guard.health.set_peer(peer_of(record, distance));
            if let Some(replication) = provider.guard.replication() {
                replication.expect_database(record.database.as_deref());
            }
            let (Some(replication), Some(mesh)) = (provider.guard.replication(), &self.mesh) else {
                continue;
            };
            replication.set_regions(&mesh.place().region, record.region.as_deref());
            // The schema migrations of a deploy have run before any of its records was written.
            let mut users = desired.apps.keys().filter(|app| record.allows(app));
            if users.any(|app| newest_revision(desired, app) != newest_revision(applied, app)) {
                replication.require_present_state();
            }
        }
        self.knows_homes = are_known;
    }

    fn distance(&self, record: &ProviderRecord, desired: &Desired) -> Option<CallPath> {
        let mesh = self.mesh.as_ref()?;
        let own = mesh.place();
        if !is_single_host(&record.backend) {
            return Some(
                if *mesh.homes().regions_of(record, desired).first()? == own.region {
                    CallPath::Region
                } else {
                    CallPath::Far
                },
            );
        }
        if mesh.homes().is_home(record)? {
            return Some(CallPath::Local);
        }
        let home = mesh.homes().labels_of_home(record, desired)?;
        Some(if region_of(&home) != own.region {
            CallPath::Far
        } else if home.get("zone").map_or("default", String::as_str) == own.zone {
            CallPath::Zone
        } else {
            CallPath::Region
        })
    }

    /// The hosts of `actor` by region, if it is placed near a database with standbys.
    pub(crate) fn near_database(
        &self,
        actor: &ActorRecord,
        in_region: impl Fn(&str) -> RemoteActor,
    ) -> Option<NearDatabase> {
        let (record, provider) = self.providers.get(actor.placement.as_ref()?.near.as_ref()?)?;
        let own = self
            .mesh
            .as_ref()
            .filter(|_| record.has_standbys() && record.allows(&actor.name.app_name()))?
            .place()
            .region;
        let regions = standbys(&record.config)
            .map(|(region, _)| region)
            .chain(record.region.as_deref());
        let others = regions.filter(|region| *region != own);
        Some(NearDatabase {
            replication: provider.guard.replication()?,
            other_regions: others
                .map(|region| (region.to_owned(), Arc::new(in_region(region))))
                .collect(),
        })
    }
}

fn newest_revision(desired: &Desired, app: &AppName) -> Option<u64> {
    desired
        .apps
        .get(app)
        .map(|record| record.revision)
        .max(desired.rollouts.get(app).map(|record| record.revision))
}

/// The apps that use a database with standbys, or call an app that does, as `NAMESPACE/APP/`.
pub(crate) fn apps_with_standbys(desired: &Desired) -> BTreeSet<String> {
    let databases = desired.providers.values().filter(|record| record.has_standbys());
    let mut apps = BTreeSet::from_iter(databases.map(|record| format!("{}/", record.name.app_name())));
    let mut known = 0;
    while std::mem::replace(&mut known, apps.len()) < apps.len() {
        let of_canaries = desired
            .canaries
            .values()
            .flat_map(|canary| canary.actors.values())
            .flat_map(|(_, links)| links);
        for LinkRecord { actor, target, .. } in desired
            .links
            .values()
            .flat_map(|links| links.iter())
            .chain(of_canaries)
        {
            let reaches_one = match target {
                LinkTarget::Provider { name, .. } => desired
                    .providers
                    .get(name)
                    .is_some_and(|record| record.has_standbys()),
                LinkTarget::Actor { name } => apps.contains(name.app_prefix()),
                LinkTarget::Http { .. } | LinkTarget::Removed => false,
            };
            if reaches_one {
                apps.insert(actor.app_prefix().to_owned());
            }
        }
    }
    apps
}
