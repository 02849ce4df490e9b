//! Keeps a host that is told to stop serving until other hosts have taken the actors that only it runs.
//!
//! The host announces that it stops, and the leader then plans as if the host were drained. The reconciler ends an actor here
//! once the other hosts have had time to learn of its replacement.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{Instant, sleep};
use weft_compose::placement::planner::{self, HostState};
use weft_compose::{ActorName, HostName};
use weft_control_plane::desired::Desired;
use weft_control_plane::progress::Progress;
use weft_control_plane::view::Member;
use weft_control_plane::view::planning::{actors_to_plan, hosts_to_plan};
use weft_runtime::snapshot::Snapshot;

use crate::Mesh;

/// How long it takes until this host knows that another host stops too: a heartbeat and a digest.
const NOTICE_MAX: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The other hosts of each actor that ran here when the host began to wait.
type Companions = BTreeMap<ActorName, BTreeSet<HostName>>;

impl Mesh {
    /// Announces that this host stops. Returns when no actor needs it any more, or when no other host can take its actors.
    pub async fn hand_over_actors(&self, progress: impl Fn() -> Progress, state: &ArcSwap<Snapshot>) {
        self.is_stopping.send_replace(true);
        let began = Instant::now();

        let Progress {
            desired,
            pending_hosts,
            ..
        } = progress();
        let companions = desired.plans_in_effect().map(|(actor, plan)| {
            let mut others = plan.hosts.clone();
            // An actor that is already moving away needs this host until its callers know the new hosts.
            if !others.remove(&self.name) {
                others.clear();
            }

            // A host that is still compiling the actor counts as a successor.
            if let Some(pending) = pending_hosts.get(actor) {
                others = &others - &pending.hosts;
            }

            (actor.clone(), others)
        });
        let mut companions: Companions = companions.collect();

        loop {
            companions.retain(|actor, _| state.load().find(actor).is_some());

            let is_informed = began.elapsed() > NOTICE_MAX;
            // A host that has just joined cannot tell yet whether another host can take its actors.
            let may_be_replaced = self.is_new() && !self.was_first()
                || self.can_replan()
                    && self.awaits_replacement(&companions, &progress().desired, is_informed);
            let is_needed_by_all = !state.load().actors().is_empty() && self.are_others_starting();
            if (companions.is_empty() || !may_be_replaced)
                && !is_needed_by_all
                && !self.runs_displaced_actor(&progress().desired, &state.load())
            {
                return;
            }

            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether this host still runs an actor that an operator has placed on other running hosts. Its callers may not know
    /// these hosts yet, or the hosts may still be compiling it.
    fn runs_displaced_actor(&self, desired: &Desired, state: &Snapshot) -> bool {
        let serving = self.serving_hosts().unwrap_or_default();
        let stays = |host: &HostName| {
            serving
                .get(host)
                .is_some_and(|member| !member.details.is_stopping)
        };

        desired.manual_placements.keys().any(|actor| {
            let hosts = desired.placements.get(actor);
            state.find(actor).is_some()
                && hosts.is_some_and(|hosts| !hosts.contains(&self.name) && hosts.iter().any(stays))
        })
    }

    /// Whether all other hosts are still compiling the actors with which they start.
    fn are_others_starting(&self) -> bool {
        let mut others = self.serving_hosts().unwrap_or_default();
        others.retain(|name, member| *name != self.name && !member.details.is_stopping);

        let is_starting = |member: &Member| !member.host.serves && member.details.pending_components > 0;
        !others.is_empty() && others.values().all(is_starting)
    }

    /// Whether there probably is a leader that can act on the announcement.
    fn can_replan(&self) -> bool {
        let members = self.members();
        let controllers = || {
            members
                .iter()
                .filter(|member| member.is_available() && member.details.is_member)
        };
        let voters = controllers().filter_map(|member| member.details.voters).max();
        voters.is_some_and(|voters| controllers().count() > voters / 2)
    }

    /// Whether another host will take an actor that would otherwise run nowhere. Until this host `is_informed`, any other host
    /// of the actor may be stopping too.
    fn awaits_replacement(&self, companions: &Companions, desired: &Desired, is_informed: bool) -> bool {
        let Some(serving) = self.serving_hosts() else {
            return false;
        };
        let mut hosts = hosts_to_plan(&serving, desired);
        if let Some(own) = hosts.get_mut(&self.name) {
            own.state = HostState::Drained;
        }
        let stays = |host: &HostName| {
            *host != self.name
                && serving
                    .get(host)
                    .is_some_and(|member| !member.details.is_stopping)
        };
        let choices = planner::plan(&hosts, &actors_to_plan(desired, self.homes()), false).into_iter();
        let choices: BTreeMap<_, _> = choices.map(|choice| (choice.actor, choice.hosts)).collect();
        companions.iter().any(|(actor, others)| {
            let next = choices
                .get(actor)
                .or_else(|| Some(&desired.plans.get(actor)?.hosts));
            let has_successor = next.is_some_and(|next| next.difference(others).any(stays));
            has_successor && !(is_informed && others.iter().any(stays))
        })
    }
}
