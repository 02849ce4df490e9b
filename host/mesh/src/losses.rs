//! Remembers what a region looked like before some of its hosts became unreachable.
//!
//! An unreachable host may still be serving, so its load is unknown and not zero. Figures for autoscalers use this memory,
//! so that they do not fall during a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use weft_control_plane::view::Member;
use weft_lattice::envelope::Standing;

/// How long a loss is remembered if its hosts do not return.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);

/// The regions that have unreachable hosts, by name.
#[derive(Default)]
pub(crate) struct Losses(BTreeMap<String, Loss>);

struct Loss {
    since: Instant,
    /// The hosts of the region just before the first of them became unreachable.
    before: Vec<Member>,
    unreachable: BTreeSet<String>,
}

impl Losses {
    /// Compares two consecutive member lists. A host that announced that it leaves is not a loss.
    pub(crate) fn update(&mut self, before: &[Member], now: &[Member]) {
        let heard = now.iter().filter(|member| member.standing != Standing::Suspect);
        let heard: BTreeSet<&str> = heard.map(|member| member.host.name.as_str()).collect();
        let alive = || before.iter().filter(|member| member.standing == Standing::Alive);
        for lost in alive().filter(|member| !heard.contains(member.host.name.as_str())) {
            let region = &lost.host.place.region;
            let loss = self.0.entry(region.clone()).or_insert_with(|| Loss {
                since: Instant::now(),
                before: alive()
                    .filter(|member| member.host.place.region == *region)
                    .cloned()
                    .collect(),
                unreachable: BTreeSet::new(),
            });
            loss.unreachable.insert(lost.host.name.clone());
        }
        self.0.retain(|_, loss| {
            loss.unreachable.retain(|name| !heard.contains(name.as_str()));
            !loss.unreachable.is_empty() && loss.since.elapsed() < REMEMBERED_FOR
        });
    }

    pub(crate) fn retain(&mut self, may_return: impl Fn(&str) -> bool) {
        self.0.retain(|_, loss| {
            loss.unreachable.retain(|name| may_return(name));
            !loss.unreachable.is_empty()
        });
    }

    /// The hosts that are unreachable, each with the time since the first loss in its region.
    pub(crate) fn unreachable(&self) -> Vec<(Member, Duration)> {
        let of = |loss: &Loss| {
            let lost = loss
                .before
                .iter()
                .filter(|member| loss.unreachable.contains(&member.host.name));
            lost.map(|member| (member.clone(), loss.since.elapsed()))
                .collect::<Vec<_>>()
        };
        self.0.values().flat_map(of).collect()
    }

    /// The hosts that the regions with a loss had before it. Hosts for which `is_expected` is true are no loss.
    pub(crate) fn hosts_before(&self, is_expected: impl Fn(&str) -> bool) -> Vec<Member> {
        let losses = self
            .0
            .values()
            .filter(|loss| !loss.unreachable.iter().all(|name| is_expected(name)));
        losses.flat_map(|loss| loss.before.clone()).collect()
    }
}
