//! Notices hosts that have gone, and records them until they are back or forgotten.
//!
//! Every controller remembers the hosts that it has seen, because the host that disappears may be the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use weft_compose::capability::has_files;
use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::encoding::{VERSION, encode};
use weft_compose::placement::GoneRecord;
use weft_compose::placement::planner::is_mass_failure;
use weft_compose::{HostName, key};
use weft_lattice::envelope::Standing;
use weft_os::clock::seconds_now;

use crate::desired::Desired;
use crate::view::{Details, Member};

/// Hosts that disappear within this time count as one failure. A host that is unreachable for longer is assumed dead.
const RECENT: Duration = Duration::from_mins(5);
/// How long a host that is gone is listed.
const LISTED_FOR: Duration = Duration::from_hours(24);
/// The most actors that the record of a host names, so that it fits into a value.
const ACTORS_MAX: usize = 200;

/// The hosts that this controller has seen.
#[derive(Default)]
pub(super) struct HostTracker {
    /// The serving hosts at the last observation, or `None` before the first.
    present: Option<BTreeMap<HostName, Member>>,
    /// Hosts that disappeared recently, each with the time and with its record until the control store contains that.
    missed: BTreeMap<HostName, (Instant, Option<GoneRecord>)>,
}

impl HostTracker {
    /// Compares the `serving` hosts with the previous observation. `members` also has the hosts that are leaving.
    pub(super) fn observe(
        &mut self,
        serving: &BTreeMap<HostName, Member>,
        members: &[Member],
        desired: &Desired,
    ) {
        let before: BTreeMap<HostName, Details> = match self.present.replace(serving.clone()) {
            Some(before) => before
                .into_iter()
                .map(|(name, member)| (name, member.details))
                .collect(),
            // On the first observation, assume that every host that is in a plan or has data was running before.
            None => desired
                .plans
                .values()
                .flat_map(|plan| &plan.hosts)
                .chain(
                    desired
                        .providers
                        .values()
                        .filter(|provider| has_files(&provider.backend))
                        .filter_map(|provider| provider.host.as_ref()),
                )
                .map(|name| (name.clone(), Details::default()))
                .collect(),
        };

        for (name, details) in before.into_iter().filter(|(name, _)| !serving.contains_key(name)) {
            let placed = desired
                .placements
                .iter()
                .filter(|(_, hosts)| hosts.contains(&name));
            let is_leaving =
                |member: &Member| member.host.name == name.as_str() && member.standing == Standing::Leaving;
            let leaving = members.iter().find(|member| is_leaving(member));
            let is_orderly = leaving.map_or(details.is_stopping && !details.has_panicked, |member| {
                !member.details.has_panicked
            });

            let record = GoneRecord {
                v: VERSION,
                since: seconds_now(),
                is_orderly,
                version: details.version,
                labels: details.labels,
                actors: placed.map(|(actor, _)| actor.clone()).take(ACTORS_MAX).collect(),
            };
            self.missed.insert(name, (Instant::now(), Some(record)));
        }

        self.missed.retain(|name, (since, record)| {
            record.take_if(|_| desired.gone.contains_key(name));
            !serving.contains_key(name) && since.elapsed() < RECENT
        });
    }

    /// Whether so many hosts have gone at once that they may only be cut off. Hosts that fall silent together are declared gone
    /// up to a heartbeat apart, so suspect hosts count as soon as one host is gone.
    pub(super) fn is_mass_failure(&self) -> bool {
        let present = || self.present.iter().flat_map(BTreeMap::values);
        let suspects = present()
            .filter(|member| member.standing == Standing::Suspect)
            .count();
        !self.missed.is_empty() && is_mass_failure(self.missed.len() + suspects, present().count() - suspects)
    }

    /// Notes that the record of a host was written, so that it stays forgotten once it is deleted.
    pub(super) fn recorded(&mut self, host: &HostName) {
        if let Some((_, record)) = self.missed.get_mut(host) {
            *record = None;
        }
    }

    /// The changes that bring the records of hosts up to date.
    pub(super) fn changes(&self, desired: &Desired) -> Vec<(HostName, Change)> {
        let mut changes = Vec::new();
        let mut add = |host: &HostName, what: &str, mut change: Change| {
            change
                .summary
                .push(Sign::Changed, format!("host {host}"), vec![what.to_owned()]);
            changes.push((host.clone(), change));
        };

        for (host, (_, record)) in &self.missed {
            if let Some(record) = record.as_ref().filter(|_| !desired.gone.contains_key(host)) {
                add(
                    host,
                    "gone",
                    Change {
                        puts: vec![(key::gone(host), encode(record))],
                        ..Change::default()
                    },
                );
            }
        }

        for (host, record) in &desired.gone {
            let deleting = |deletes| Change {
                deletes,
                ..Change::default()
            };
            if self
                .present
                .as_ref()
                .is_some_and(|present| present.contains_key(host))
            {
                add(host, "back", deleting(vec![key::gone(host)]));
            } else if seconds_now().saturating_sub(record.since) > LISTED_FOR.as_secs() {
                add(
                    host,
                    "removed from the list of hosts after being offline for a day",
                    deleting(vec![key::gone(host), key::cordon(host)]),
                );
            }
        }

        changes
    }
}

#[cfg(test)]
mod tests {
    use weft_lattice::rpc::Locality;
    use weft_lattice::subject::Address;
    use weft_runtime::group::RemoteHost;

    use super::*;

    /// Observes hosts with the given standings. A host with `None` is gone.
    fn observe(tracker: &mut HostTracker, standings: &[Option<Standing>]) {
        let serving = standings.iter().zip(1..).filter_map(|(standing, number)| {
            let host = RemoteHost {
                name: format!("h{number}"),
                address: Address::new(&format!("h{number}"), 1).unwrap(),
                place: Locality {
                    region: "default".to_owned(),
                    zone: "default".to_owned(),
                },
                controller: false,
                serves: true,
                is_starting: false,
            };
            let mut member = Member::alive(host, Details::default());
            member.standing = (*standing)?;
            Some((member.host.name.parse().unwrap(), member))
        });
        tracker.observe(&serving.collect(), &[], &Desired::default());
    }

    #[test]
    fn hosts_that_fall_silent_together_count_together_although_one_is_gone_first() {
        let alive = Some(Standing::Alive);
        let suspect = Some(Standing::Suspect);
        let gone = None;
        for (last, is_mass_failure) in [(gone, true), (suspect, true), (alive, false)] {
            let mut tracker = HostTracker::default();
            let mut after = |standings: [_; 3]| {
                observe(&mut tracker, &standings);
                tracker.is_mass_failure()
            };
            assert!(!after([alive, alive, alive]));
            assert!(!after([alive, suspect, suspect]));
            assert!(after([alive, gone, suspect]));
            assert_eq!(after([alive, gone, last]), is_mass_failure, "{last:?}");
        }
    }

    #[test]
    fn a_host_is_forgotten_with_its_cordon_after_a_day() {
        let mut desired = Desired::default();
        for (name, hours) in [("old", 25), ("recent", 23)] {
            let record = GoneRecord {
                v: VERSION,
                since: seconds_now() - hours * 3_600,
                version: String::new(),
                labels: BTreeMap::new(),
                actors: Vec::new(),
                is_orderly: false,
            };
            desired.gone.insert(name.parse().unwrap(), record.into());
        }
        let changes = HostTracker::default().changes(&desired).into_iter();
        let deleted: Vec<_> = changes.flat_map(|(_, change)| change.deletes).collect();
        assert_eq!(deleted, ["gone/old", "cordon/old"]);
    }
}
