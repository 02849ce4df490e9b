//! Converts the members of the lattice and the desired state to the input of the planner.

use std::collections::BTreeMap;

use weft_compose::placement::Placement;
use weft_compose::placement::planner::{Compiled, Host, HostState, Wanted};
use weft_compose::{ActorName, HostName};
use weft_lattice::envelope::Standing;

use super::Member;
use super::homes::Homes;
use crate::desired::Desired;

/// Converts the serving hosts to the planner's input.
pub fn hosts_to_plan(serving: &BTreeMap<HostName, Member>, desired: &Desired) -> BTreeMap<HostName, Host> {
    let hosts = serving.iter().map(|(name, member)| {
        let state = match desired.cordons.get(name) {
            _ if member.details.is_stopping => HostState::Drained,
            Some(cordon) if cordon.drain => HostState::Drained,
            Some(_) => HostState::Cordoned,
            None if member.standing == Standing::Alive => HostState::Ready,
            None => HostState::Suspect,
        };
        let compiled = match &member.details {
            details if details.compiles_at_start() => Compiled::Nothing,
            details if details.lacks_takeovers => Compiled::OwnActors,
            _ => Compiled::Takeovers,
        };
        (
            name.clone(),
            Host {
                labels: member.details.labels.clone(),
                state,
                compiled,
            },
        )
    });
    hosts.collect()
}

/// The actors with a placement. A revision that is being rolled out runs where the current one does, except for its new
/// actors.
pub fn actors_to_plan<'a>(desired: &'a Desired, homes: Homes<'_>) -> Vec<Wanted<'a>> {
    let of_canaries = desired
        .canaries
        .values()
        .flat_map(|canary| canary.actors.values());
    let new = of_canaries
        .map(|(record, _)| record)
        .filter(|record| !desired.actors.contains_key(&record.name));
    let all = desired.actors.values().map(|record| &**record).chain(new);
    all.filter_map(|record| {
        let placement = record.placement.as_ref()?;
        let near = placement
            .near
            .as_ref()
            .and_then(|name| desired.providers.get(name));
        let regions = near
            .filter(|near| near.allows(&record.name.app_name()))
            .map(|near| homes.regions_of(near, desired));
        Some(wanted(
            desired,
            &record.name,
            placement,
            regions.unwrap_or_default(),
        ))
    })
    .collect()
}

pub(crate) fn wanted<'a>(
    desired: &'a Desired,
    actor: &'a ActorName,
    placement: &'a Placement,
    regions: Vec<String>,
) -> Wanted<'a> {
    let current = desired
        .plans
        .get(actor)
        .map(|plan| (&plan.hosts, plan.unmet.as_deref()));
    Wanted {
        actor,
        placement,
        regions,
        current,
    }
}
