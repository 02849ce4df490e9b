//! Chooses the homes of a manifest's new embedded stores.

use std::collections::BTreeMap;

use weft_compose::capability::is_single_host;
use weft_compose::fault::Collector;
use weft_compose::manifest::HostSelector;
use weft_compose::{FaultKind, HostName, Manifest};

use super::DeployError;
use super::regions::AppRegions;
use crate::desired::Desired;
use crate::view::LatticeView;

/// Chooses a home for each provider that needs one and has none yet. The keys are the providers' names in the app.
pub(super) async fn new_homes(
    mesh: Option<&dyn LatticeView>,
    manifest: &Manifest,
    desired: &Desired,
) -> Result<BTreeMap<String, HostName>, DeployError> {
    let mut homes = BTreeMap::new();
    let mut faults = Collector::new(manifest.file.clone());
    let Some(mesh) = mesh else {
        return Ok(homes);
    };
    let mut others = mesh.homes().counts(desired);

    // The stores that actors are placed near come first, because the other stores follow those actors.
    let placements = || {
        manifest
            .actors
            .values()
            .filter_map(|actor| actor.placement.as_ref())
    };
    let mut providers = Vec::from_iter(&manifest.providers);
    providers.sort_by_cached_key(|(_, provider)| {
        !placements().any(|rules| rules.near.as_ref() == Some(&provider.name.value))
    });

    for (short, provider) in providers {
        let before = desired.providers.get(&provider.name.value);
        let has_home = before.is_some_and(|before| is_single_host(&before.backend));
        if has_home || !is_single_host(&provider.backend.value) {
            continue;
        }

        if provider.home != HostSelector::default() || placements().next().is_some() {
            mesh.wait_for_hosts().await;
        }

        let before = desired.homes.get(&provider.name.value).map(|home| &home.host);
        let is_deployed = desired.providers.contains_key(&provider.name.value);
        let chosen = match before {
            // A deleted provider leaves its files behind, so it returns to its previous home when it is deployed
            // again.
            Some(before) if !is_deployed => Ok(before.clone()),
            _ => {
                let regions = AppRegions {
                    homes: mesh.homes(),
                    manifest,
                    new_homes: &homes,
                    desired,
                };
                mesh.homes().choose_home(
                    &provider.home,
                    before,
                    &others,
                    &regions.of_users(&provider.name.value),
                    desired,
                )
            }
        };

        match chosen {
            Ok(home) => {
                *others.entry(home.clone()).or_default() += 1;
                homes.insert(short.clone(), home);
            }
            Err(reason) => faults.push(provider.name.span, || {
                let name = &provider.name.value;
                FaultKind::Found(format!(
                    "the data of {name} can't be assigned to a host: {reason}"
                ))
            }),
        }
    }

    faults.finish(Some(homes)).map_err(DeployError::Faults)
}
