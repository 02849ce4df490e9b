//! Builds a snapshot of what the reconciler has opened and loaded: links, routes, and the revisions of rollouts.

mod addresses;
pub(super) mod handling;
mod recorders;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use weft_compose::{
    ActorName, ActorRecord, AppName, FaultKind, LinkRecord, LinkTarget, ProviderName, Trigger,
};
use weft_providers::Provider;
use weft_providers::quota::Quotas;
use weft_runtime::actor::Actor;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::call::command;
use weft_runtime::callee::Callee;
use weft_runtime::group::{Among, RemoteActor};
use weft_runtime::link::{LinkTable, Targets};
use weft_runtime::rollout::Split;
use weft_runtime::snapshot::{ActorState, Snapshot, indices, remote_indices};
use weft_runtime::start_up::StartUp;

pub(super) use self::addresses::Addresses;
use self::addresses::Destination;
use self::recorders::Recorders;
pub use self::recorders::RecordingStore;
use super::actors::{Hosts, SideRevision};
use super::scope::{Grants, allowed_links};
use super::{LoadedActors, LoadedRoutes, OpenStores, Parts, link_subject};
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::secret::opened::OpenSecrets;
use crate::view::Participation;

/// The parts that a snapshot is built from.
pub(super) struct SnapshotBuilder<'a> {
    pub parts: &'a Parts,
    pub stores: &'a OpenStores,
    pub actors: &'a LoadedActors,
    pub routes: &'a LoadedRoutes,
    pub secrets: &'a OpenSecrets,
    pub quotas: &'a Quotas,
    pub addresses: &'a Addresses,
    pub grants: &'a Grants,
    /// The fingerprints of the providers of apps, in a lattice.
    pub fingerprints: HashMap<AppName, u32>,
}

impl SnapshotBuilder<'_> {
    /// Links everything that is open and loaded. The providers in `replaced` take the place of those with the same names.
    pub(super) fn build(
        &self,
        desired: &Desired,
        replaced: &BTreeMap<ProviderName, Arc<Provider>>,
        found: &mut Vec<Condition>,
    ) -> Snapshot {
        self.addresses.forget_unused();
        let remote = |record: &ActorRecord, here: Option<&Actor>| {
            let name = &record.name;
            self.remote(
                (record, app_revision(desired, name)),
                here,
                self.actors.placing().hosts(name),
                // Calls name the revision, so that a request stays in it on other hosts.
                desired.apps.get(&name.app_name()).map(|app| app.revision),
            )
        };
        let elsewhere = desired.actors.iter().filter(|(name, _)| {
            !self.actors.current().contains_key(*name) || self.actors.has_left(desired, name)
        });
        let remotes: BTreeMap<_, _> = elsewhere
            .filter_map(|(name, record)| Some((name, remote(record, None)?)))
            .collect();
        let index = indices(self.actors.current().keys());
        let remote_index = remote_indices(remotes.keys().copied());

        let actors = self
            .actors
            .current()
            .iter()
            .filter(|(name, _)| !remote_index.contains_key(*name))
            .map(|(name, (_, actor))| (name.clone(), (index[name], &actor.component.description)))
            .collect();
        let providers = self
            .stores
            .in_use()
            .iter()
            .map(|(name, (_, provider))| (name.clone(), provider.clone()))
            .chain(replaced.clone())
            .collect();
        let targets = Targets {
            http: &self.parts.http,
            providers: &providers,
            deployed: &desired.providers,
            actors: &actors,
            remotes: &remote_index,
            quotas: self.quotas,
        };

        let recorders = Recorders::new(self, desired);
        let states = self.actors.current().iter().map(|(name, (record, actor))| {
            let links = desired.links_of(name);
            let state = ActorState {
                elsewhere: remote(record, Some(actor)),
                ..self.linked(desired, (record, links), actor, &targets, found)
            };
            recorders.add_to(state, record, links, &targets)
        });
        let states = states.collect();
        let routes = self.routes.table(
            desired,
            desired.triggers.values().map(|trigger| &**trigger),
            &callees(&targets),
            found,
        );

        let mut state = Snapshot::new(states, remotes.into_values().collect(), routes);
        self.add_rollouts(&mut state, desired, &targets, found);
        state.apps_with_standbys = super::stores::apps_with_standbys(desired);
        self.add_handling(&mut state, desired, &providers);
        state
    }

    /// Adds the revisions that are being rolled out or have just ended.
    fn add_rollouts(
        &self,
        state: &mut Snapshot,
        desired: &Desired,
        current: &Targets<'_>,
        found: &mut Vec<Condition>,
    ) {
        for (app, record) in &desired.apps {
            // Other hosts may know of a rollout before this one does.
            if self.parts.mesh.is_some() || desired.rollouts.contains_key(app) {
                let revisions = state.revisions_mut(app);
                revisions.current = record.revision;
                revisions.links = self.fingerprints.get(app).copied();
            }
        }

        for (_, revision) in &self.actors.rollouts().ended {
            // Discard the conditions, because anything that an ended revision lacks was removed on purpose.
            let first = state.actors().len();
            self.add_revision(state, desired, revision, current, &mut Vec::new());

            // An app that has lost its permission must not keep it by naming an earlier revision.
            for added in &mut state.actors_mut()[first..] {
                let now = desired.actors.get(&added.actor.info.name);
                added.allow_from = now.map(|now| now.allow_from.clone()).unwrap_or_default();
            }
        }

        for (app, running) in &self.actors.rollouts().canaries {
            let Some(record) = desired.rollouts.get(app) else {
                continue;
            };

            let mut faults = Vec::new();
            let callees = self.add_revision(state, desired, &running.revision, current, &mut faults);

            let declared = || {
                running
                    .canary
                    .manifest
                    .triggers
                    .iter()
                    .map(|declared| &declared.trigger)
            };
            let changed = desired
                .triggers
                .values()
                .map(|trigger| &**trigger)
                .filter(|trigger| {
                    !matches!(trigger, Trigger::Route(_))
                        && trigger.actor().is_some_and(|actor| callees.contains_key(actor))
                        && !declared().any(|own| own == *trigger)
                });

            let split = Split {
                revision: record.revision,
                share: record.share(),
                affinity: record.strategy.affinity.clone(),
                routes: self.routes.table(desired, declared(), &callees, &mut faults),
                changed_triggers: changed.filter_map(|trigger| trigger.actor().cloned()).collect(),
                callees,
                stats: running.status.stats.clone(),
            };
            state.set_split(app, split);

            running
                .status
                .set_missing(faults.first().map(|fault| fault.reason.clone()));
            found.extend(faults.into_iter().map(|fault| fault.in_revision(record.revision)));
        }
    }

    /// Adds the actors of a revision, linked to each other and to the `current` actors of other apps. Returns the added
    /// actors.
    fn add_revision(
        &self,
        state: &mut Snapshot,
        desired: &Desired,
        revision: &SideRevision,
        current: &Targets<'_>,
        found: &mut Vec<Condition>,
    ) -> HashMap<ActorName, Callee> {
        let here = || {
            revision
                .actors
                .values()
                .filter_map(|own| Some((own, own.loaded.as_ref()?)))
        };
        let index = state.next_indices(here().map(|(own, _)| &own.record.name));

        let mut actors = HashMap::new();
        let mut remotes = HashMap::new();
        for (name, own) in &revision.actors {
            // The new hosts of an actor may not have a revision that has ended.
            if let Some(actor) = own
                .loaded
                .as_ref()
                .filter(|_| revision.has_ended(desired) || !self.actors.has_left(desired, name))
            {
                actors.insert(name.clone(), (index[name], &actor.component.description));
            } else if let Some(remote) = self.remote(
                (&own.record, revision.number),
                None,
                own.hosts.clone(),
                Some(revision.number),
            ) {
                remotes.insert(name.clone(), state.add_remote(remote));
            }
        }

        let callees = callees(&Targets {
            actors: &actors,
            remotes: &remotes,
            ..*current
        });

        for link in revision.actors.values().flat_map(|own| &own.links) {
            if let LinkTarget::Actor { name } = &link.target
                && name.app_name() != revision.app
            {
                actors.extend(current.actors.get(name).map(|actor| (name.clone(), *actor)));
                remotes.extend(current.remotes.get(name).map(|at| (name.clone(), *at)));
            }
        }

        let targets = Targets {
            actors: &actors,
            remotes: &remotes,
            ..*current
        };
        let recorders = Recorders::new(self, desired);
        let states = here().map(|(own, actor)| {
            let state = ActorState {
                elsewhere: self.remote(
                    (&own.record, revision.number),
                    Some(actor),
                    own.hosts.clone(),
                    Some(revision.number),
                ),
                app_revision: revision.number,
                ..self.linked(desired, (&own.record, &own.links), actor, &targets, found)
            };
            recorders.add_to(state, &own.record, &own.links, &targets)
        });

        state.add_actors(states.collect());
        state
            .revisions_mut(&revision.app)
            .others
            .insert(revision.number, index);
        callees
    }

    /// An actor with its links and secrets.
    fn linked(
        &self,
        desired: &Desired,
        (record, links): (&ActorRecord, &[LinkRecord]),
        actor: &Arc<Actor>,
        targets: &Targets<'_>,
        found: &mut Vec<Condition>,
    ) -> ActorState {
        let name = &record.name;
        let failed = |kind, reason| Condition::in_app(kind, name.app_name(), name, reason);

        let (open, denied) = allowed_links(desired, name, links);
        for link in &denied {
            let target = link.target.name().unwrap_or_default();
            let reason = FaultKind::not_allowed(name, target).to_string();
            found.push(failed(ConditionKind::Link, reason).named(link_subject(link)));
        }

        let (mut links, faults) = LinkTable::resolve(
            name,
            &actor.component.description,
            record.config.clone(),
            &open,
            targets,
        );
        links.deny(&denied);
        links.grants = self.grants.of(&open);
        found.extend(
            faults
                .into_iter()
                .map(|fault| failed(ConditionKind::Links, fault)),
        );

        let faults = self.secrets.add_to(&mut links, record);
        found.extend(
            faults
                .into_iter()
                .map(|fault| failed(ConditionKind::ActorLacksSecret, fault)),
        );

        links.args = command::arguments(record, &actor.component.description);
        let missing = links.secrets.values().filter_map(|value| value.as_ref().err());
        found.extend(missing.map(|fault| failed(ConditionKind::Secrets, fault.clone())));

        let start_up = StartUp {
            record,
            component: &actor.component,
            files: actor.files.as_ref(),
            links: &links,
            metrics: &actor.info.metrics,
            replayed: None,
        };
        ActorState {
            started: start_up.component(&self.parts.components, || self.secrets.used_by(record)),
            actor: actor.clone(),
            app_revision: app_revision(desired, name),
            links,
            elsewhere: None,
            allow_from: record.allow_from.clone(),
        }
    }

    /// Returns the handle for calling an actor on other hosts. `here` is the local actor, if this host runs it too. Outside a
    /// lattice, only an actor that could not be loaded has a handle, whose calls fail as unavailable.
    fn remote(
        &self,
        (record, app_revision): (&ActorRecord, u64),
        here: Option<&Actor>,
        hosts: Hosts,
        revision: Option<u64>,
    ) -> Option<Arc<RemoteActor>> {
        let name = &record.name;
        let mesh = self.parts.mesh.as_ref();
        if mesh.is_none() && here.is_some() {
            return None;
        }

        let destination = |among| Destination {
            actor: name.clone(),
            app_revision,
            among,
        };
        let group =
            |mesh: &Arc<dyn Participation>, among| mesh.group_in(name.namespace(), hosts.clone(), among);
        // A snapshot from before the actor moved to this host reaches it over the lattice. An ended revision stays loaded
        // even if its actor was just leaving this host, so no later snapshot would update that address otherwise.
        if let Some(mesh) = mesh
            && here.is_some()
            && (hosts.as_ref().is_none_or(|hosts| hosts.contains(mesh.name()))
                || self.actors.rollouts().has_ended(&name.app_name(), app_revision))
        {
            self.addresses
                .update(&destination(Among::All), || group(mesh, Among::All));
        }

        let info = || {
            ActorInfo::new(
                name.clone(),
                record.limits.clone(),
                self.parts.metrics.actor(name.as_str()),
            )
        };
        let info = here.map_or_else(info, |actor| actor.info.clone());
        let handle = |purpose: Among, among: Among| RemoteActor {
            hosts: mesh.map_or_else(Arc::default, |mesh| {
                self.addresses.set(destination(purpose), group(mesh, among))
            }),
            idempotent: record.idempotent.clone().into(),
            description: self.actors.descriptions().get(record).cloned(),
            info: info.clone(),
            revision,
            links: self.fingerprints.get(&name.app_name()).copied(),
            app_revision,
            near: None,
        };
        let in_region =
            |region: &str| handle(Among::Region(region.to_owned()), Among::Region(region.to_owned()));
        let purpose = if here.is_some() { Among::Others } else { Among::All };
        Some(Arc::new(RemoteActor {
            near: self.stores.near_database(record, in_region),
            ..handle(purpose, Among::Others)
        }))
    }
}

fn callees(targets: &Targets<'_>) -> HashMap<ActorName, Callee> {
    let here = targets
        .actors
        .iter()
        .map(|(name, (at, _))| (name.clone(), Callee::Local(*at)));
    let there = targets
        .remotes
        .iter()
        .map(|(name, at)| (name.clone(), Callee::Remote(*at)));
    here.chain(there).collect()
}

/// The current revision of the app of `actor`.
fn app_revision(desired: &Desired, actor: &ActorName) -> u64 {
    desired.apps.get(&actor.app_name()).map_or(0, |app| app.revision)
}
