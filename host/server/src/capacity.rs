//! Computes how many hosts each region needs. Weft does not start or stop hosts; an autoscaler does.

use std::collections::BTreeMap;

use weft_api::RegionCapacity;
use weft_compose::placement::Placement;
use weft_control_plane::desired::Desired;
use weft_control_plane::view::Member;

use crate::status::HostStatus;

/// The properties of a host that affect capacity.
struct Host {
    region: String,
    utilization: u8,
    is_controller: bool,
}

/// The hosts that each region needs at a utilization of `target` percent. `None` while this host does not see the others.
pub(crate) fn of_regions(
    status: &HostStatus,
    desired: &Desired,
    target: u8,
) -> Option<BTreeMap<String, RegionCapacity>> {
    let Some(mesh) = &status.mesh else {
        let own = Host {
            region: "default".to_owned(),
            utilization: status.utilization.percent(),
            is_controller: true,
        };
        return Some(wanted([own], [], target));
    };

    let host = |member: Member| Host {
        region: member.host.place.region,
        // The details of a new host may not have arrived. Assume the target, so that it counts as needed.
        utilization: member.details.utilization.unwrap_or(target),
        is_controller: member.host.controller,
    };
    let placements = || {
        desired
            .actors
            .values()
            .filter_map(|actor| actor.placement.as_ref())
    };
    let mut regions = wanted(
        mesh.serving_hosts()?.into_values().map(host),
        placements(),
        target,
    );

    let before = mesh.hosts_before_losses(desired).into_iter().map(host);
    for (name, before) in wanted(before, [], target) {
        let region = regions.entry(name).or_default();
        region.wanted = region.wanted.max(before.wanted);
        region.minimum = region.minimum.max(before.minimum);
        region.utilization_percent = region.utilization_percent.max(before.utilization_percent);
    }

    Some(regions)
}

fn wanted<'a>(
    hosts: impl IntoIterator<Item = Host>,
    placements: impl IntoIterator<Item = &'a Placement>,
    target: u8,
) -> BTreeMap<String, RegionCapacity> {
    let mut regions = BTreeMap::<String, RegionCapacity>::new();
    for host in hosts {
        let region = regions.entry(host.region).or_default();
        region.hosts += 1;
        region.utilization_percent += u64::from(host.utilization);
        region.minimum += u64::from(host.is_controller);
    }

    let present: Vec<String> = regions.keys().cloned().collect();
    for placement in placements {
        // A placement without a region is divided evenly among the regions.
        let names = placement
            .host_labels
            .get("region")
            .map_or(&present[..], std::slice::from_ref);
        for name in names {
            let region = regions.entry(name.clone()).or_default();
            region.minimum = region
                .minimum
                .max(placement.hosts.unwrap_or(1).div_ceil(names.len()) as u64);
        }
    }

    for region in regions.values_mut() {
        region.minimum = region.minimum.max(1);
        region.wanted = region
            .utilization_percent
            .div_ceil(target.max(1).into())
            .max(region.minimum);
        region.utilization_percent /= region.hosts.max(1);
    }

    regions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_wants_hosts_for_its_load_its_placements_and_its_controllers() {
        let hosts = [("busy", 90, false), ("idle", 10, false), ("voters", 0, true)].repeat(3);
        let hosts = hosts
            .into_iter()
            .map(|(region, utilization, is_controller)| Host {
                region: region.to_owned(),
                utilization,
                is_controller,
            });
        let pinned = Placement {
            hosts: Some(2),
            host_labels: [("region".to_owned(), "empty".to_owned())].into(),
            ..Placement::default()
        };
        let regions = wanted(hosts, [&pinned], 70);
        let found: Vec<_> = regions
            .iter()
            .map(|(name, region)| (name.as_str(), region.utilization_percent, region.wanted))
            .collect();
        assert_eq!(
            found,
            [
                ("busy", 90, 4),
                ("empty", 0, 2),
                ("idle", 10, 1),
                ("voters", 0, 3)
            ]
        );
    }
}
