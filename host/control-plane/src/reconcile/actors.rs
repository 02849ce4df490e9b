//! Owns the actors that are loaded on this host: the current revisions, and the revisions in [`rollouts`].
//!
//! [`placing`] decides which hosts get an actor's calls, and [`link_types`] compares the two ends of its links. A new revision
//! must pass its [`probes`], for which it may need other [`servers`].

pub(super) mod link_types;
mod placing;
mod probes;
mod rollouts;
mod servers;

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_capabilities::error_chain;
use weft_compose::ActorName;
use weft_compose::record::ActorRecord;
use weft_ingress::invoker::Invoker;
use weft_observability::trace::step::traced_as;
use weft_observability::{HostMetrics, step};
use weft_runtime::actor::Actor;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::artifact::Components;
use weft_runtime::instance::idle::ReusableSlots;

pub(super) use self::placing::Hosts;
use self::placing::PlacementTracker;
use self::rollouts::Rollouts;
pub(super) use self::rollouts::SideRevision;
use super::Parts;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::link_fit::Descriptions;
use crate::mesh::Participation;

/// The loaded actors of this host.
pub(super) struct LoadedActors {
    mesh: Option<Arc<dyn Participation>>,
    components: Arc<Components>,
    metrics: HostMetrics,
    invoker: Invoker,
    reusable_slots: ReusableSlots,
    current: BTreeMap<ActorName, (Arc<ActorRecord>, Arc<Actor>)>,
    placing: PlacementTracker,
    rollouts: Rollouts,
    /// The types of the callers on this host, and of their callees.
    descriptions: Descriptions,
}

impl LoadedActors {
    pub(super) fn new(parts: &Parts) -> Self {
        Self {
            mesh: parts.mesh.clone(),
            components: parts.components.clone(),
            metrics: parts.metrics.clone(),
            invoker: parts.invoker.clone(),
            reusable_slots: parts.reusable_slots.clone(),
            current: BTreeMap::new(),
            placing: PlacementTracker::new(),
            rollouts: Rollouts::default(),
            descriptions: Descriptions::default(),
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

    /// Waits until an actor's calls may go to other hosts, or until an actor or a revision may be unloaded.
    pub(super) async fn changed(&mut self, applied: &Desired) {
        let is_displaced = |actor: &&ActorName| !self.is_placed(applied, actor);
        let displaced: Vec<_> = self.current.keys().filter(is_displaced).cloned().collect();

        tokio::select! {
            () = self.rollouts.expired() => {}
            () = self.placing.changed(self.mesh.as_deref(), &displaced) => {}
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

            match self.load(record).await {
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

    async fn load(&self, record: &ActorRecord) -> Result<Actor, String> {
        let step = step!(
            "load actor",
            weft.actor = record.name.as_str(),
            weft.component = record.component
        );
        traced_as(step, self.new_actor(record), String::clone).await
    }

    async fn new_actor(&self, record: &ActorRecord) -> Result<Actor, String> {
        let digest = record.component.parse().map_err(|error| error_chain(&error))?;
        let files = record.files.as_deref().map(str::parse).transpose();
        let files = files.map_err(|error| error_chain(&error))?;
        let loaded = self.components.of_actor(record, digest, files).await;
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
