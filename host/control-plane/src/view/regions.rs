//! Finds the regions of providers, and the regions in which actors may run.

use std::collections::{BTreeMap, BTreeSet};

use weft_compose::capability::{is_single_host, standbys};
use weft_compose::placement::{Placement, has_labels, region_of};
use weft_compose::{LinkTarget, ProviderName, ProviderRecord};
use weft_providers::lattice_store::LatticeStore;

use super::homes::Homes;
use crate::desired::Desired;

impl Homes<'_> {
    /// The labels of the home of an embedded store, also if that host is gone.
    pub(crate) fn labels_of_home(
        self,
        record: &ProviderRecord,
        desired: &Desired,
    ) -> Option<BTreeMap<String, String>> {
        let home = self.home_of(record.host.as_ref())?;
        let members = self.mesh.members();
        // The details of a member have no version until they have arrived.
        let runs = members
            .iter()
            .filter(|member| member.host.name == home.as_str() && !member.details.version.is_empty());
        let member = runs.max_by_key(|member| member.is_available());
        member
            .map(|member| &member.details.labels)
            .or_else(|| Some(&desired.gone.get(&home)?.labels))
            .cloned()
    }

    /// The region of a provider, followed by those of its standbys. The result is empty if the region is unknown.
    pub fn regions_of(self, record: &ProviderRecord, desired: &Desired) -> Vec<String> {
        if is_single_host(&record.backend) {
            return Vec::from_iter(
                self.labels_of_home(record, desired)
                    .map(|labels| region_of(&labels).to_owned()),
            );
        }
        let Some(own) = record.region.as_deref() else {
            return Vec::from_iter(self.region_of_streams(record));
        };
        let others = standbys(&record.config)
            .map(|(region, _)| region)
            .filter(|region| *region != own);
        std::iter::once(own).chain(others).map(str::to_owned).collect()
    }

    /// The region of a store on the lattice's servers. Their cluster has the name of its region, unless it was set up by hand.
    fn region_of_streams(self, record: &ProviderRecord) -> Option<String> {
        let survey = LatticeStore::of(record, self.mesh.servers())
            .filter(LatticeStore::stores_data)?
            .servers
            .survey()?;
        let mut regions = self.regions_for(None, &[]);
        match &survey.cluster {
            Some(cluster) => regions.take(cluster),
            None => regions.pop_first().filter(|_| regions.is_empty()),
        }
    }

    /// The regions whose hosts match `placement`. `near` has the regions of the provider that it names.
    pub(crate) fn regions_for(self, placement: Option<&Placement>, near: &[String]) -> BTreeSet<String> {
        let members = self.mesh.members();
        let hosts = members
            .iter()
            .filter(|member| member.is_available() && !member.details.version.is_empty());
        let matching = hosts
            .map(|member| &member.details.labels)
            .filter(|labels| placement.is_none_or(|rules| has_labels(labels, &rules.host_labels)));
        let mut regions = BTreeSet::from_iter(matching.map(|labels| region_of(labels).to_owned()));
        if near.iter().any(|region| regions.contains(region)) {
            regions.retain(|region| near.contains(region));
        }
        regions
    }

    /// For each deployed actor that uses `provider`, the regions in which it may run.
    pub fn regions_of_users(self, provider: &ProviderName, desired: &Desired) -> Vec<BTreeSet<String>> {
        let users = desired.actors.values().filter(|actor| {
            let mut links = desired.links_of(&actor.name).iter();
            links.any(|link| matches!(&link.target, LinkTarget::Provider { name, .. } if name == provider))
        });
        users
            .map(|actor| self.regions_for(actor.placement.as_ref(), &[]))
            .collect()
    }
}
