//! The snapshot of everything that a host serves: actors, their links and the routes to them.
//!
//! A host builds a snapshot from the deployed records, and replaces it as a whole. An invocation and all its nested
//! calls use the snapshot that was current when the invocation arrived. No invocation therefore sees half of a change,
//! and a replaced actor or provider is closed when its last invocation ends.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, Ordering};

use weft_compose::{ActorName, AppName, AppPattern};
use weft_engine::component::description::Description;

use crate::actor::Actor;
use crate::actor_http::ActorHttp;
use crate::actor_info::ActorInfo;
use crate::artifact::lazy::LazyComponent;
use crate::callee::{ActorIndex, Callee, RemoteIndex};
use crate::group::RemoteActor;
use crate::link::LinkTable;
use crate::link::fault::Fault;
use crate::link::handling::LinkState;
use crate::link::queue::{QueueLink, QueueName};
use crate::rollout::{Revisions, Split};
use crate::routes::Routes;

/// An actor and what its imports resolve to.
pub struct ActorState {
    /// The actor.
    pub actor: Arc<Actor>,
    /// Its component in the state after its start-up with the settings in `links`, if it has a start-up.
    pub started: Option<Arc<LazyComponent>>,
    /// The revision of its app, or 0 if the actor is not deployed.
    pub app_revision: u64,
    /// Its links.
    pub links: LinkTable,
    /// This actor on other hosts, for calls that find no free slot here.
    pub elsewhere: Option<Arc<RemoteActor>>,
    /// Other apps that may call it.
    pub allow_from: Vec<AppPattern>,
}

impl ActorState {
    /// The component that its invocations instantiate.
    #[inline]
    pub fn component(&self) -> &Arc<LazyComponent> {
        self.started.as_ref().unwrap_or(&self.actor.component)
    }

    /// Whether an actor of `app` may call it.
    pub fn allows(&self, app: &AppName) -> bool {
        let own = self.actor.info.name.app_name();
        own == *app || self.allow_from.iter().any(|pattern| pattern.matches(app))
    }
}

/// One snapshot.
#[derive(Default)]
pub struct Snapshot {
    id: u64,
    actors: Vec<ActorState>,
    names: HashMap<ActorName, ActorIndex>,
    remotes: Vec<Arc<RemoteActor>>,
    remote_names: HashMap<ActorName, RemoteIndex>,
    /// The revisions of each app, keyed by `NAMESPACE/APP/`. Filled in a lattice or after a rollout.
    revisions: HashMap<String, Revisions>,
    /// The traffic split of each app with a rollout in progress, keyed by `NAMESPACE/APP/`.
    splits: HashMap<String, Split>,
    /// Which actor answers which request.
    pub routes: Routes,
    /// The injected faults of all actors, including the actors on other hosts.
    pub faults: Vec<Arc<Fault>>,
    /// The queues of all apps.
    pub queues: BTreeMap<QueueName, Arc<QueueLink>>,
    /// The state of each link with options.
    pub link_states: Vec<Arc<LinkState>>,
    /// Delivers the HTTP requests of actors to other actors.
    pub actor_http: Option<Arc<dyn ActorHttp>>,
    /// The apps whose requests may reach a database with standbys, as `NAMESPACE/APP/`.
    pub apps_with_standbys: BTreeSet<String>,
}

impl Snapshot {
    /// Creates a snapshot of `actors`, and of `remotes` on other hosts. The indices in links and routes refer to their
    /// order; see [`indices`].
    pub fn new(actors: Vec<ActorState>, remotes: Vec<Arc<RemoteActor>>, routes: Routes) -> Self {
        let names = indices(actors.iter().map(|state| &state.actor.info.name));
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            actors,
            names,
            remote_names: remote_indices(remotes.iter().map(|remote| &remote.info.name)),
            remotes,
            revisions: HashMap::new(),
            splits: HashMap::new(),
            routes,
            ..Self::default()
        }
    }

    /// The marks of the faults whose header is among the `headers` of a request to `actor`. Only the faults of its
    /// namespace count, because the marks of many faults add up to the marks of others.
    #[inline]
    pub fn fault_marks(&self, actor: &ActorName, headers: &http::HeaderMap) -> u32 {
        self.faults
            .iter()
            .filter(|fault| fault.record.actor.namespace() == actor.namespace())
            .fold(0, |marks, fault| marks | fault.mark_of(headers))
    }

    /// The indices that [`Snapshot::add_actors`] gives to actors with these names.
    pub fn next_indices<'a>(
        &self,
        names: impl Iterator<Item = &'a ActorName>,
    ) -> HashMap<ActorName, ActorIndex> {
        let free = (0..).skip(self.actors.len()).map(ActorIndex);
        names.cloned().zip(free).collect()
    }

    /// The actors that get new calls. Ended revisions are left out, which remain only for the calls of other hosts.
    pub fn serving_actors(&self) -> impl Iterator<Item = &ActorState> {
        let current = self.names.len();
        let is_canary = |state: &&ActorState| {
            let split = self.split(&state.actor.info.name);
            split.is_some_and(|split| split.revision == state.app_revision)
        };
        let others = self.actors.iter().skip(current);
        self.actors.iter().take(current).chain(others.filter(is_canary))
    }

    /// Adds the actors of a revision other than the current revision.
    pub fn add_actors(&mut self, actors: Vec<ActorState>) {
        self.actors.extend(actors);
    }

    /// Adds an actor that runs on other hosts, for a revision other than the current revision.
    pub fn add_remote(&mut self, remote: Arc<RemoteActor>) -> RemoteIndex {
        let index = RemoteIndex(u32::try_from(self.remotes.len()).unwrap_or(u32::MAX));
        self.remotes.push(remote);
        index
    }

    /// The revisions of an app, to be filled in.
    pub fn revisions_mut(&mut self, app: &AppName) -> &mut Revisions {
        self.revisions.entry(format!("{app}/")).or_default()
    }

    /// The revisions of the app of the actor `name`.
    pub fn revisions_of(&self, name: &str) -> Option<&Revisions> {
        self.revisions.get(&name[..=name.rfind('/')?])
    }

    /// Whether an app of `before` still exists here, but has other providers or other links to them.
    pub fn has_other_providers_than(&self, before: &Self) -> bool {
        before.revisions.iter().any(|(app, before)| {
            let now = self.revisions.get(app);
            before.links.is_some() && now.is_some_and(|now| now.links != before.links)
        })
    }

    /// Splits the calls of an app between two revisions.
    pub fn set_split(&mut self, app: &AppName, split: Split) {
        self.splits.insert(format!("{app}/"), split);
    }

    /// The names of the actors whose jobs this host is running.
    pub fn actors_with_running_jobs(&self) -> Vec<String> {
        let working = self
            .queues
            .iter()
            .filter(|(_, queue)| queue.state.is_working.load(Relaxed));
        let mut actors: Vec<_> = working.map(|(name, _)| name.actor.to_string()).collect();
        actors.dedup();
        actors
    }

    /// How the calls of an actor's app are split, during a rollout.
    #[inline]
    pub fn split(&self, actor: &ActorName) -> Option<&Split> {
        if self.splits.is_empty() {
            return None;
        }
        self.split_of(actor.app_prefix())
    }

    /// Like [`Self::split`], for the app with the prefix `NAMESPACE/APP/`.
    pub fn split_of(&self, app_prefix: &str) -> Option<&Split> {
        self.splits.get(app_prefix)
    }

    /// Finds an actor in the revision of its app that another host has chosen. If that revision is older and no longer
    /// runs here, the current revision is used instead.
    pub fn find_revision(&self, name: &str, revision: Option<u64>) -> Option<ActorIndex> {
        let known = revision.and_then(|wanted| Some((wanted, self.revisions_of(name)?)));
        let Some((wanted, revisions)) = known else {
            return self.find(name);
        };
        match revisions.others.get(&wanted) {
            Some(actors) => actors.get(name).copied(),
            None => self.find(name).filter(|_| wanted <= revisions.current),
        }
    }

    /// Whether another host names a revision of the app of the actor `name` that this snapshot does not have yet.
    pub fn is_behind(&self, name: &str, revision: Option<u64>) -> bool {
        self.revisions_of(name)
            .zip(revision)
            .is_some_and(|(known, wanted)| wanted > known.current && !known.others.contains_key(&wanted))
    }

    /// The name, limits and metrics of an actor.
    #[inline]
    pub fn info(&self, callee: Callee) -> &Arc<ActorInfo> {
        match callee {
            Callee::Local(at) => &self.actor(at).actor.info,
            Callee::Remote(at) => &self.remote(at).info,
        }
    }

    /// The imports and exports of an actor, if this host knows them.
    pub fn description(&self, callee: Callee) -> Option<&Description> {
        match callee {
            Callee::Local(at) => Some(&self.actor(at).actor.component.description),
            Callee::Remote(at) => self.remote(at).description.as_deref(),
        }
    }

    /// An ID that is unique among the snapshots of this process.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether this is the empty snapshot of a host that has not applied any records.
    pub fn is_initial(&self) -> bool {
        self.id == 0
    }

    /// The actor at an index of this snapshot.
    pub fn actor(&self, index: ActorIndex) -> &ActorState {
        &self.actors[index.0 as usize]
    }

    /// The actor at an index of this snapshot that runs on other hosts.
    pub fn remote(&self, index: RemoteIndex) -> &Arc<RemoteActor> {
        &self.remotes[index.0 as usize]
    }

    /// Finds the target for calls to the actor `name`. An actor that has moved is called on its new hosts, although it
    /// still runs here for hosts that have not learned of the move.
    pub fn callee(&self, name: &ActorName) -> Option<Callee> {
        let there = self.remote_names.get(name).copied().map(Callee::Remote);
        there.or_else(|| self.find(name).map(Callee::Local))
    }

    /// The actor with this name that is called on other hosts.
    pub fn find_remote(&self, name: &ActorName) -> Option<&Arc<RemoteActor>> {
        self.remote_names.get(name).map(|index| self.remote(*index))
    }

    /// The index of the actor with this name. The string does not have to be a valid name.
    pub fn find(&self, name: &(impl Borrow<str> + ?Sized)) -> Option<ActorIndex> {
        self.names.get(name.borrow()).copied()
    }

    /// All actors that are called on other hosts.
    pub fn remotes(&self) -> &[Arc<RemoteActor>] {
        &self.remotes
    }

    /// Like [`Self::actors`], to complete the actors' links.
    pub fn actors_mut(&mut self) -> &mut [ActorState] {
        &mut self.actors
    }

    /// Whether its actors, here or on other hosts, belong to more than one app.
    pub fn has_several_apps(&self) -> bool {
        let mut apps = self
            .names
            .keys()
            .chain(self.remote_names.keys())
            .map(ActorName::app_prefix);
        apps.next().is_some_and(|first| apps.any(|app| app != first))
    }

    /// All actors that run here, of all revisions.
    pub fn actors(&self) -> &[ActorState] {
        &self.actors
    }
}

/// Maps the names of local actors to their indices, which follow the order of `names`.
pub fn indices<'a>(names: impl Iterator<Item = &'a ActorName>) -> HashMap<ActorName, ActorIndex> {
    std::iter::zip(names, 0..)
        .map(|(name, index)| (name.clone(), ActorIndex(index)))
        .collect()
}

/// Maps the names of remote actors to their indices, which follow the order of `names`.
pub fn remote_indices<'a>(names: impl Iterator<Item = &'a ActorName>) -> HashMap<ActorName, RemoteIndex> {
    std::iter::zip(names, 0..)
        .map(|(name, index)| (name.clone(), RemoteIndex(index)))
        .collect()
}

#[cfg(test)]
mod tests {
    use weft_compose::injection::{FaultHeader, FaultRecord, InjectedFailure};
    use weft_compose::rollout::Percent;

    use super::*;

    #[test]
    fn fault_marks_only_the_requests_of_its_own_namespace() {
        let name = |name: &str| name.parse::<ActorName>().unwrap();
        let record = FaultRecord {
            v: 1,
            actor: name("team/shop/api"),
            interface: "wasi:keyvalue".parse().unwrap(),
            fail: Percent::ALL,
            failure: InjectedFailure::Trap,
            delay_ms: 0,
            header: Some(FaultHeader {
                name: "host".to_owned(),
                value: None,
            }),
            since: 0,
            until: u64::MAX,
            by: String::new(),
        };
        let snapshot = Snapshot {
            faults: vec![Arc::new(Fault::new(Arc::new(record)))],
            ..Snapshot::default()
        };
        let headers = http::HeaderMap::from_iter([(http::header::HOST, "a".parse().unwrap())]);
        assert_ne!(snapshot.fault_marks(&name("team/blog/web"), &headers), 0);
        assert_eq!(snapshot.fault_marks(&name("other/shop/api"), &headers), 0);
    }
}
