//! Finds the regions that the actors and providers of a manifest will have, and warns about links that will cross regions.

use std::collections::{BTreeMap, BTreeSet};

use weft_compose::capability::is_single_host;
use weft_compose::manifest::Actor;
use weft_compose::placement::Placement;
use weft_compose::{ActorName, HostName, LinkTarget, Manifest, ProviderName};

use crate::desired::Desired;
use crate::view::homes::Homes;

/// The regions of an app after its deploy.
pub(super) struct AppRegions<'a> {
    pub(super) homes: Homes<'a>,
    pub(super) manifest: &'a Manifest,
    /// The homes that the deploy has chosen so far, by the providers' names in the app.
    pub(super) new_homes: &'a BTreeMap<String, HostName>,
    pub(super) desired: &'a Desired,
}

impl AppRegions<'_> {
    /// The regions of the provider that `placement` names.
    pub(super) fn near(&self, placement: &Placement) -> Vec<String> {
        placement
            .near
            .as_ref()
            .and_then(|name| self.of_provider(name))
            .unwrap_or_default()
    }

    /// For each placed actor that uses `provider`, the regions in which it may write.
    pub(super) fn of_users(&self, provider: &ProviderName) -> Vec<BTreeSet<String>> {
        let users = self
            .manifest
            .actors
            .values()
            .filter(|actor| providers_of(actor).contains(provider));
        let regions = users
            .filter_map(|actor| actor.placement.as_ref())
            .map(|placement| {
                let mut near = self.near(placement);
                near.truncate(1);
                self.homes.regions_for(Some(placement), &near)
            });
        regions.collect()
    }

    fn of_provider(&self, name: &ProviderName) -> Option<Vec<String>> {
        let app = &self.manifest.app.value;
        let deployed = self.desired.providers.get(name);
        if name.app_name() != *app {
            return deployed
                .filter(|record| record.allows(app))
                .map(|record| self.homes.regions_of(record, self.desired));
        }
        let mut record = self.manifest.providers.get(name.name())?.record();
        if is_single_host(&record.backend) {
            record.host = match self.new_homes.get(name.name()) {
                Some(home) => Some(home.clone()),
                None => deployed
                    .filter(|deployed| is_single_host(&deployed.backend))?
                    .host
                    .clone(),
            };
        }
        Some(self.homes.regions_of(&record, self.desired))
    }

    fn of_actor(&self, placement: Option<&Placement>) -> BTreeSet<String> {
        self.homes.regions_for(
            placement,
            &placement.map(|rules| self.near(rules)).unwrap_or_default(),
        )
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let with_hosts = self.of_actor(None);
        for provider in self
            .manifest
            .providers
            .values()
            .filter(|provider| provider.region.is_some())
        {
            let name = &provider.name.value;
            let regions = self.of_provider(name).into_iter().flatten();
            warnings.extend(regions.filter(|region| !with_hosts.contains(region)).map(|region| {
                format!("{name} has a server in the region {region}, but no running host has the label region={region}")
            }));
        }

        for actor in self.manifest.actors.values() {
            let name = &actor.name.value;
            let placement = actor.placement.as_ref();
            if let Some(near) = placement
                .filter(|rules| self.near(rules).is_empty())
                .and_then(|rules| rules.near.as_ref())
            {
                warnings.push(format!(
                    "`near` has no effect on {name}, because the region of {near} is unknown: give that provider a `region`, and \
                     check its `allowFrom` if it belongs to another app"
                ));
            }

            let regions = self.of_actor(placement);
            warnings.extend(
                providers_of(actor)
                    .into_iter()
                    .filter_map(|provider| self.far_provider(actor, &regions, provider)),
            );

            let callees = actor.links.values().filter_map(|link| match &link.target.value {
                LinkTarget::Actor { name } if link.options.queue.is_none() => Some(name),
                _ => None,
            });
            warnings.extend(
                BTreeSet::from_iter(callees)
                    .into_iter()
                    .filter_map(|callee| self.far_callee(name, &regions, callee)),
            );
        }

        warnings
    }

    fn far_provider(
        &self,
        actor: &Actor,
        regions: &BTreeSet<String>,
        provider: &ProviderName,
    ) -> Option<String> {
        let of_provider = self.of_provider(provider)?;
        let primary = of_provider.first()?;
        let placement = actor.placement.as_ref();
        let near = placement.and_then(|rules| rules.near.as_ref());
        let is_served =
            |region: &&String| *region == primary || near.is_some() && of_provider.contains(region);
        let far = listed(regions.iter().filter(|region| !is_served(region)))?;
        let remedy = if near.is_none() && regions.contains(primary) {
            let is_own = provider.app_name() == self.manifest.app.value;
            format!(
                "add `placement: {{ near: {} }}` to the actor",
                if is_own {
                    provider.name()
                } else {
                    provider.as_str()
                }
            )
        } else {
            "keep the actor and its data in one region, or use that provider rarely".to_owned()
        };
        Some(format!(
            "{} runs in {far}, and each of its operations on {provider} crosses from there to {primary}: {remedy}",
            actor.name.value
        ))
    }

    /// A callee with `near` gets no warning, because one far call replaces its many far operations.
    fn far_callee(
        &self,
        caller: &ActorName,
        regions: &BTreeSet<String>,
        callee: &ActorName,
    ) -> Option<String> {
        let placement = if callee.app_name() == self.manifest.app.value {
            &self.manifest.actors.get(callee.name())?.placement
        } else {
            &self.desired.actors.get(callee)?.placement
        };
        let of_callee = self.of_actor(Some(placement.as_ref().filter(|rules| rules.near.is_none())?));
        Some(format!(
            "{caller} runs in {}, and each of its calls of {callee} crosses from there to {}: give both the same placement if a \
             request makes several such calls",
            listed(regions.difference(&of_callee))?,
            listed(of_callee.iter())?
        ))
    }
}

/// The providers that `actor` is linked to, or stores jobs in.
fn providers_of(actor: &Actor) -> BTreeSet<&ProviderName> {
    let providers = actor.links.values().filter_map(|link| match &link.target.value {
        LinkTarget::Provider { name, .. } => Some(name),
        _ => link.options.queue.as_ref(),
    });
    providers.collect()
}

fn listed<'a>(regions: impl Iterator<Item = &'a String>) -> Option<String> {
    regions.cloned().reduce(|all, next| format!("{all} and {next}"))
}
