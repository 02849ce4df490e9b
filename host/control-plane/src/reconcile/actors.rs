//! Owns the actors that are loaded on this host: the current revisions, and the revisions in [`rollouts`].
//!
//! [`placing`] decides which hosts get an actor's calls, and [`link_types`] compares the two ends of its links. A new revision
//! must pass its [`probes`], for which it may need other [`servers`]. [`loads`] keeps compilations out of the rounds, and
//! [`takeover`] compiles the actors that this host may get next.

pub(super) mod link_types;
mod loads;
mod placing;
mod probes;
mod rollouts;
mod servers;
mod takeover;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, ready};

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use weft_capabilities::error_chain;
use weft_compose::ActorName;
use weft_compose::record::ActorRecord;
use weft_ingress::invoker::Invoker;
use weft_lattice::control::Index;
use weft_observability::trace::step::traced_as;
use weft_observability::{HostMetrics, step};
use weft_runtime::actor::Actor;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::artifact::Components;
use weft_runtime::instance::idle::ReusableSlots;

use self::loads::{Holds, Loads};
pub(super) use self::placing::Hosts;
use self::placing::PlacementTracker;
use self::rollouts::Rollouts;
pub(super) use self::rollouts::SideRevision;
use super::Parts;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::link_fit::Descriptions;
use crate::progress::Progress;
use crate::view::Participation;

/// The loaded actors of this host.
pub(super) struct LoadedActors {
    mesh: Option<Arc<dyn Participation>>,
    components: Arc<Components>,
    metrics: HostMetrics,
    invoker: Invoker,
    reusable_slots: ReusableSlots,
    current: BTreeMap<ActorName, (Arc<ActorRecord>, Arc<Actor>)>,
    loads: Loads,
    placing: PlacementTracker,
    rollouts: Rollouts,
    /// The types of the callers on this host, and of their callees.
    descriptions: Descriptions,
    _takeover: Option<AbortOnDropHandle<()>>,
}

impl LoadedActors {
    pub(super) fn new(parts: &Parts) -> Self {
        Self {
            mesh: parts.mesh.clone(),
            components: parts.components.clone(),
            metrics: parts.metrics.clone(),
            invoker: parts.invoker.clone(),
            reusable_slots: parts.invoker.reusable_slots.clone(),
            current: BTreeMap::new(),
            placing: PlacementTracker::new(),
            rollouts: Rollouts::default(),
            descriptions: Descriptions::default(),
            loads: Loads::new(
                parts.components.clone(),
                parts.mesh.as_ref().map(|mesh| mesh.name().clone()),
            ),
            _takeover: takeover::spawn(parts),
        }
    }

    /// The actors of the current revisions, each with the record that it was loaded for.
    pub(super) fn current(&self) -> &BTreeMap<ActorName, (Arc<ActorRecord>, Arc<Actor>)> {
        &self.current
    }

    pub(super) fn placing(&self) -> &PlacementTracker {
        &self.placing
    }

    pub(super) fn rollouts(&self) -> &Rollouts {
        &self.rollouts
    }

    pub(super) fn descriptions(&self) -> &Descriptions {
        &self.descriptions
    }

    /// The last index that this host serves, if the actors of a later change are still being compiled.
    pub(super) fn holds_at(&self) -> Option<Index> {
        self.loads.holds_at()
    }

    /// Whether this host is still compiling the actors with which it has started.
    pub(super) fn is_starting(&self) -> bool {
        self.loads.is_starting()
    }

    /// Waits until an actor's calls may go to other hosts, or until an actor or a revision may be loaded or unloaded.
    pub(super) async fn changed(&mut self, applied: &Desired, progress: &watch::Sender<Progress>) {
        let is_displaced = |actor: &&ActorName| !self.is_placed(applied, actor);
        let displaced: Vec<_> = self.current.keys().filter(is_displaced).cloned().collect();
        let publish = |pending| progress.send_modify(|progress| progress.pending_hosts = Arc::new(pending));

        tokio::select! {
            () = self.loads.ended() => {}
            () = self.rollouts.expired() => {}
            () = self.placing.changed(self.mesh.as_deref(), &displaced, publish) => {}
        }
    }

    /// Loads the current revisions that should run here, and unloads the others. `desired` follows `applied`.
    pub(super) async fn load_current(
        &mut self,
        applied: &Desired,
        desired: &Desired,
        found: &mut Vec<Condition>,
    ) {
        let reserves = desired.apps.iter().map(|(name, app)| (name.clone(), app.reserve));
        self.invoker.slots.reserve(&reserves.collect());
        let was_starting = self.is_starting();
        self.loads.begin_round();

        for (name, record) in &desired.actors {
            // An actor that is moving away still runs here until its new hosts run it, so it needs the new revision
            // too.
            if !self.is_placed(desired, name) && !self.current.contains_key(name) {
                continue;
            }
            if self
                .current
                .get(name)
                .is_some_and(|(running, _)| Arc::ptr_eq(running, record) || running == record)
            {
                continue;
            }

            // Other hosts serve an actor that only moves here, and they serve a deploy while this host is not ready.
            let holds = if self.loads.is_first_round() {
                Holds::Start
            } else if applied.actors.get(name) == Some(record)
                || was_starting && self.is_served_without_this_host(name, desired)
            {
                Holds::Nothing
            } else {
                Holds::ChangesAfter(applied.index.of_store())
            };
            let Poll::Ready(loaded) = self.load_if_prepared(record, holds).await else {
                // Forwarding keeps the calls in one revision. Without another host, the running revision stays in use.
                if self.current.contains_key(name) && self.runs_elsewhere(name, self.loads.holds_at()) {
                    self.current.remove(name);
                }
                continue;
            };
            if loaded.is_ok() && self.awaits_canary(name, desired).await {
                continue;
            }

            match loaded {
                Ok(mut actor) => {
                    if let Some((_, previous)) = self.current.get(name) {
                        actor.replace(previous);
                    }
                    self.current
                        .insert(name.clone(), (record.clone(), Arc::new(actor)));
                }
                // The running revision stays in use.
                Err(reason) => found.push(Condition::in_app(
                    ConditionKind::ActorNotLoaded,
                    name.app_name(),
                    name,
                    reason,
                )),
            }
        }

        if let Some(mesh) = &self.mesh {
            let runs_here = |name: &ActorName| self.current.contains_key(name);
            self.placing.follow((applied, desired), &**mesh, runs_here);
        }

        let is_here = |name: &ActorName| {
            desired.actors.contains_key(name)
                && (self.is_placed(desired, name) || self.placing.keeps_running(name))
        };
        let gone: Vec<_> = self
            .current
            .keys()
            .filter(|name| !is_here(name))
            .cloned()
            .collect();
        for name in &gone {
            self.current.remove(name);
        }
    }

    /// Whether an actor is no longer placed here, and only runs for hosts that do not know its new placement yet.
    pub(super) fn has_left(&self, desired: &Desired, actor: &ActorName) -> bool {
        !self.is_placed(desired, actor) && self.placing.is_served(actor)
    }

    /// Whether an actor should run on this host.
    fn is_placed(&self, desired: &Desired, actor: &ActorName) -> bool {
        let mesh = self.mesh.as_ref();
        mesh.is_none_or(|mesh| desired.is_placed(actor, mesh.name()))
    }

    /// Whether another available host gets an actor's calls, and has applied a change after `index`.
    fn runs_elsewhere(&self, actor: &ActorName, index: Option<Index>) -> bool {
        let Some(mesh) = &self.mesh else { return false };
        let hosts = self.placing.hosts(actor);

        mesh.members().iter().any(|member| {
            let name = member.host.name.as_str();
            name != mesh.name().as_str()
                && member.is_available()
                && member.host.serves
                && member.details.applied > index.unwrap_or_default().0
                && hosts
                    .as_ref()
                    .is_none_or(|hosts| hosts.iter().any(|host| host.as_str() == name))
        })
    }

    /// Whether an actor is placed on another host that has started.
    fn is_served_without_this_host(&self, actor: &ActorName, desired: &Desired) -> bool {
        self.mesh.as_ref().is_some_and(|mesh| {
            let mut hosts = mesh.serving_hosts().into_iter().flatten();
            hosts.any(|(name, member)| {
                name != *mesh.name() && member.host.serves && desired.is_placed(actor, &name)
            })
        })
    }

    /// Whether an actor that moves here during a rollout must wait for its new revision, because its old host gives up both.
    async fn awaits_canary(&mut self, actor: &ActorName, desired: &Desired) -> bool {
        if desired.canaries.is_empty()
            || self.current.contains_key(actor)
            || !desired.placements.contains_key(actor)
        {
            return false;
        }

        let canary = desired.canaries.get(&actor.app_name());
        let Some((record, _)) = canary.and_then(|canary| canary.actors.get(actor)) else {
            return false;
        };
        self.runs_elsewhere(actor, None) && self.loads.poll(record, Holds::Nothing).await.is_pending()
    }

    async fn load_if_prepared(&mut self, record: &ActorRecord, holds: Holds) -> Poll<Result<Actor, String>> {
        ready!(self.loads.poll(record, holds).await)?;
        Poll::Ready(self.load(record).await)
    }

    async fn load(&self, record: &ActorRecord) -> Result<Actor, String> {
        let step = step!(
            "load actor",
            weft.actor = record.name.as_str(),
            weft.component = record.component
        );
        traced_as(step, self.new_actor(record), String::clone).await
    }

    async fn new_actor(&self, record: &ActorRecord) -> Result<Actor, String> {
        let needs = self.components.needs(record).map_err(|error| error.to_string())?;
        let loaded = self
            .components
            .of_actor(record, needs.component, needs.files)
            .await;
        let (component, files) = loaded.map_err(|error| error_chain(&error))?;
        let metrics = self.metrics.actor(record.name.as_str());
        let info = ActorInfo::new(record.name.clone(), record.limits.clone(), metrics);
        let mut actor = Actor::new(
            info,
            record.revision,
            component,
            self.invoker.slots.clone(),
            self.reusable_slots.clone(),
        );
        actor.files = files;
        Ok(actor)
    }
}
