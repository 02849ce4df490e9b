//! Compiles in the background what this host would need after the loss of another host, or after a rollback.
//!
//! The planner is a pure function, so each host can compute which actors it would get. No record names a successor.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use weft_capabilities::Backoff;
use weft_compose::placement::planner::{self, Compiled, Host, HostState};
use weft_compose::{ActorName, ActorRecord, HostName};
use weft_lattice::control::Index;
use weft_runtime::artifact::Components;
use weft_runtime::artifact::prepare::Needs;

use crate::desired::Desired;
use crate::progress::Progress;
use crate::reconcile::Parts;
use crate::view::Participation;
use crate::view::planning::{actors_to_plan, hosts_to_plan};

/// How often the records and the hosts are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The first and the longest pause after a failure. A compilation that fails may have taken minutes.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_hours(1);

/// Starts the task of a host that is in a lattice.
pub(super) fn spawn(parts: &Parts) -> Option<AbortOnDropHandle<()>> {
    let takeover = Takeover {
        mesh: parts.mesh.clone()?,
        components: parts.components.clone(),
        progress: parts.progress.subscribe(),
        failed: HashSet::new(),
        planned: Planned::default(),
    };
    Some(AbortOnDropHandle::new(
        parts.invoker.tasks.shared.spawn(takeover.run()),
    ))
}

struct Takeover {
    mesh: Arc<dyn Participation>,
    components: Arc<Components>,
    progress: watch::Receiver<Progress>,
    /// The preparations that have failed since the last retry.
    failed: HashSet<Needs>,
    planned: Planned,
}

/// The last result of the planner. Most commits change none of its inputs.
#[derive(Default)]
struct Planned {
    hash_of_inputs: u64,
    actors: BTreeSet<ActorName>,
}

/// The facts from which a host's future actors follow.
#[derive(PartialEq)]
struct Situation {
    index: Index,
    hosts: BTreeMap<HostName, Host>,
}

impl Takeover {
    async fn run(mut self) {
        let mut prepared_for = None;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut retry_at = None;
        loop {
            sleep(POLL_INTERVAL).await;
            if retry_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.failed.clear();
                prepared_for = None;
            }

            let Some(situation) = self.situation().filter(|now| Some(now) != prepared_for.as_ref()) else {
                continue;
            };
            prepared_for = self.prepare_for(&situation).await.then_some(situation);

            if !self.failed.is_empty() {
                retry_at.get_or_insert_with(|| Instant::now() + backoff.next_pause());
            } else if prepared_for.is_some() {
                backoff.reset();
            }
        }
    }

    /// Returns `None` while this host cannot see the others, or compiles an actor that is needed now.
    fn situation(&self) -> Option<Situation> {
        let desired = Some(self.progress.borrow())
            .filter(|progress| progress.has_started)?
            .desired
            .clone();
        let mut hosts = hosts_to_plan(&self.mesh.serving_hosts()?, &desired);
        // A passing state of one host must not make other hosts compile.
        for host in hosts.values_mut() {
            host.compiled = Compiled::Takeovers;
            if host.state == HostState::Suspect {
                host.state = HostState::Ready;
            }
        }

        let index = desired.index;
        (!self.components.is_preparing()).then_some(Situation { index, hosts })
    }

    /// Prepares one actor after another. Returns `false` if the situation has changed before the last one.
    async fn prepare_for(&mut self, situation: &Situation) -> bool {
        let desired = self.progress.borrow().desired.clone();
        let own = desired.actors.values().map(|actor| &**actor);
        let own = Vec::from_iter(own.filter(|actor| desired.is_placed(&actor.name, self.mesh.name())));
        let mut future = self.takeovers(&desired, situation);
        future.extend(own.iter().filter_map(|actor| desired.before_last_deploy(actor)));

        let mut seen = HashSet::new();
        let missing = future
            .iter()
            .filter_map(|actor| Some((actor, self.components.needs(actor).ok()?)));
        let missing = Vec::from_iter(
            missing.filter(|(_, needs)| seen.insert(*needs) && !self.components.is_prepared(*needs)),
        );
        let mut backlog = missing.len();
        self.components.set_backlog(backlog);

        for (actor, needs) in missing {
            if self.situation().as_ref() != Some(situation) {
                return false;
            }
            if self.failed.contains(&needs) {
                continue;
            }

            match self.components.prepare_in_background(actor, needs).await {
                Ok(_) => backlog -= 1,
                Err(reason) => {
                    tracing::warn!(
                        actor = actor.name.as_str(),
                        reason,
                        "failed to compile an actor in advance: retrying later"
                    );
                    self.failed.insert(needs);
                }
            }
            self.components.set_backlog(backlog);
        }

        self.components.end_backlog();
        true
    }

    /// The actors that this host would get from another host, with the revisions that are being rolled out.
    fn takeovers(&mut self, desired: &Desired, situation: &Situation) -> Vec<ActorRecord> {
        let wanted = actors_to_plan(desired, self.mesh.homes());
        let hash_of_inputs = BuildHasherDefault::<DefaultHasher>::new().hash_one((&situation.hosts, &wanted));
        if hash_of_inputs != self.planned.hash_of_inputs {
            let actors = planner::takeovers(&situation.hosts, &wanted, self.mesh.name());
            self.planned = Planned {
                hash_of_inputs,
                actors,
            };
        }

        let planned = self
            .planned
            .actors
            .iter()
            .filter(|name| !desired.manual_placements.contains_key(*name));

        let current = planned
            .clone()
            .filter_map(|name| Some(&**desired.actors.get(name)?));
        let new =
            planned.filter_map(|name| Some(&desired.canaries.get(&name.app_name())?.actors.get(name)?.0));
        current.chain(new).cloned().collect()
    }
}
