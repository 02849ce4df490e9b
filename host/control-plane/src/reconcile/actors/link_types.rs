//! Learns the types at both ends of the links that start on this host, and reports the links whose ends do not fit.

use weft_compose::LinkTarget;

use super::LoadedActors;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::link_fit::{Caller, Descriptions, Target};

const REMEDY: &str = "deploy a version of one side that fits the other side";

impl LoadedActors {
    /// Describes each caller on this host, and each revision of its callees. Must be called before a snapshot is built.
    pub(crate) async fn compare_links(&mut self, desired: &Desired, found: &mut Vec<Condition>) {
        let mut links = Vec::new();
        for (name, (actor, _)) in &self.current {
            links.extend(Caller::of_actor(actor, desired.links_of(name)).map(|caller| (caller, None)));
        }

        let canaries = self.rollouts.canaries.values().map(|running| &running.revision);
        for revision in canaries {
            for own in revision.actors.values().filter(|own| own.loaded.is_some()) {
                links
                    .extend(Caller::of_actor(&own.record, &own.links).map(|caller| (caller, Some(revision))));
            }
        }
        links.retain(|(caller, _)| caller.has_types());

        let in_canary = |target: &LinkTarget| Target::in_rollout(desired, target)?.actor();
        let mut actors = Vec::new();
        for (Caller { actor, link, .. }, _) in &links {
            actors.push(*actor);
            actors.extend(Target::deployed(desired, &link.target).and_then(Target::actor));
            actors.extend(in_canary(&link.target));
        }
        let descriptions = Descriptions::of(&self.components, actors).await;

        for (caller, revision) in links {
            let name = &caller.actor.name;
            let own = in_canary(&caller.link.target)
                .filter(|callee| revision.is_some_and(|revision| revision.app == callee.name.app_name()));
            let target = own
                .map(Target::Actor)
                .or_else(|| Target::deployed(desired, &caller.link.target));

            // The snapshot reports a target that is missing, or that does not admit the caller.
            let misfits = target
                .filter(|target| target.admits(caller))
                .and_then(|target| descriptions.misfits(caller, Some(target)));
            let trouble = misfits.and_then(|misfits| {
                caller
                    .trouble(&misfits)
                    .or_else(|| descriptions.trouble_in_rollout(caller, desired))
            });

            if let Some(trouble) = trouble {
                let reason = format!("{trouble}: {REMEDY}");
                let condition = Condition::in_app(ConditionKind::Links, name.app_name(), name, reason);
                found.push(match revision {
                    Some(revision) => condition.in_revision(revision.number),
                    None => condition,
                });
            }
        }

        self.descriptions = descriptions;
    }
}
