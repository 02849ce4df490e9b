//! Adds the options of links, queues and injected faults to a snapshot, and reports their conditions.
//!
//! State that must outlast a snapshot, such as a circuit breaker, is taken over from the previous snapshot.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use weft_capabilities::sql::jobs::Exposure;
use weft_compose::{ActorName, ActorRecord, LinkKey, LinkRecord, LinkTarget, ProviderName};
use weft_ingress::actor_http::ActorRequests;
use weft_providers::breaker::FAILURES_TO_OPEN;
use weft_providers::{Backend, Provider};
use weft_runtime::link::fault::Fault;
use weft_runtime::link::handling::{Handling, LinkState};
use weft_runtime::link::queue::{FormerTable, QueueLink, QueueLinks, QueueName, QueueState};
use weft_runtime::snapshot::Snapshot;

use super::SideRevision;
use super::SnapshotBuilder;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;

impl SnapshotBuilder<'_> {
    /// Completes `state`, whose links lead to `providers`.
    pub(super) fn add_handling(
        &self,
        state: &mut Snapshot,
        desired: &Desired,
        providers: &HashMap<ProviderName, Arc<Provider>>,
    ) {
        let before = self.parts.invoker.state.load();
        let faults = faults(desired, &before);
        let queues = self.queues(desired, providers, &before);

        let known: HashMap<_, _> = before
            .link_states
            .iter()
            .map(|link| (identity(link), link))
            .collect();
        let mut link_states = HashMap::new();
        // No call may come to close a circuit of an ended revision, so it must not be a condition.
        let mut unreported = HashMap::new();

        for actor in state.actors_mut() {
            let name = &actor.actor.info.name;
            let revision = actor.app_revision;
            let side = self
                .side_revisions()
                .find(|side| side.number == revision && side.actors.contains_key(name));
            let records = side
                .and_then(|side| side.actors.get(name))
                .map_or(desired.links_of(name), |own| &own.links);

            let own_faults: Vec<_> = faults
                .iter()
                .filter(|fault| fault.record.actor == *name)
                .cloned()
                .collect();
            if own_faults.is_empty() && records.iter().all(|link| link.options.is_empty()) {
                continue;
            }

            let has_ended = side.is_some_and(|side| side.has_ended(desired));
            let is_in_namespace = |fault: &&Arc<Fault>| fault.record.actor.namespace() == name.namespace();
            let namespace_faults: Vec<_> = faults.iter().filter(is_in_namespace).cloned().collect();
            actor
                .links
                .add_handling(&actor.actor.component.description, records, |link, import| {
                    let is_affected = |fault: &&Arc<Fault>| {
                        let interface = &fault.record.interface;
                        interface.matches(import)
                            || link.interface.is_http() && interface.package() == "wasi:http"
                    };
                    let faults: Vec<_> = own_faults.iter().filter(is_affected).cloned().collect();
                    if faults.is_empty() && link.options.is_empty() {
                        return None;
                    }

                    let callee = callee_of(link, side, desired);
                    let callee_revision = callee
                        .and_then(|callee| desired.apps.get(&callee.name.app_name()))
                        .map(|app| app.revision);
                    let version = format!("{revision} {callee_revision:?} {:?}", link.target);
                    let new = LinkState::new(name.clone(), link.interface.clone(), version);
                    let states = if has_ended {
                        &mut unreported
                    } else {
                        &mut link_states
                    };
                    let state = states.entry(identity(&new)).or_insert_with_key(|key| {
                        known
                            .get(key)
                            .map_or_else(|| Arc::new(new), |known| Arc::clone(known))
                    });

                    Some(Arc::new(Handling {
                        options: link.options.clone(),
                        state: state.clone(),
                        idempotent: callee
                            .map(|callee| callee.idempotent.clone())
                            .unwrap_or_default()
                            .into(),
                        queue: queue_name(link, desired)
                            .filter(|_| matches!(link.target, LinkTarget::Actor { .. }))
                            .and_then(|name| queues.get(&name).cloned()),
                        faults,
                        namespace_faults: namespace_faults.clone(),
                    }))
                });

            actor.links.faults = own_faults;
        }

        state.link_states = link_states.into_values().collect();
        (state.faults, state.queues) = (faults, queues);
        state.actor_http = Some(Arc::new(ActorRequests {
            tasks: self.parts.invoker.tasks.clone(),
            limits: self.parts.invoker.limits.clone(),
        }));
    }

    /// The revisions that run beside the current ones.
    fn side_revisions(&self) -> impl Iterator<Item = &SideRevision> {
        let canaries = self
            .actors
            .rollouts()
            .canaries
            .values()
            .map(|running| &running.revision);
        canaries.chain(self.actors.rollouts().ended.iter().map(|(_, revision)| revision))
    }

    /// The queues of all links, including the links of actors on other hosts.
    fn queues(
        &self,
        desired: &Desired,
        providers: &HashMap<ProviderName, Arc<Provider>>,
        before: &Snapshot,
    ) -> BTreeMap<QueueName, Arc<QueueLink>> {
        let open = |name: &QueueName, caller: Arc<str>| {
            let provider = providers.get(&name.provider)?;
            let Backend::Sql(database) = &provider.backend else {
                return None;
            };
            let known = before.queues.get(name).map(|known| known.state.clone());
            let state = known.unwrap_or_else(|| Arc::new(QueueState::new(name.clone())));
            Some(QueueLink {
                state,
                provider: provider.clone(),
                database: database.clone(),
                caller,
                links: QueueLinks::default(),
            })
        };

        let mut queues = BTreeMap::<QueueName, QueueLink>::new();
        let mut add = |link: &LinkRecord, revision: fn(&mut QueueLinks) -> &mut Vec<_>| {
            let Some(name) = queue_name(link, desired) else {
                return;
            };
            let known = queues.remove(&name);
            if let Some(mut queue) = known.or_else(|| open(&name, link.actor.as_str().into())) {
                revision(&mut queue.links).push((link.interface.interface.clone(), link.options.clone()));
                queues.insert(name, queue);
            }
        };

        for link in desired.links.values().flat_map(|links| links.iter()) {
            add(link, |links| &mut links.current);
        }
        for link in self
            .actors
            .rollouts()
            .canaries
            .values()
            .flat_map(|running| links_of(&running.revision))
        {
            add(link, |links| &mut links.new);
        }
        for link in self
            .actors
            .rollouts()
            .ended
            .iter()
            .flat_map(|(_, revision)| links_of(revision))
        {
            add(link, |links| &mut links.ended);
        }

        // A queue that has lost its links stays until a later count finds it empty, so that its jobs are reported.
        for (name, known) in &before.queues {
            if queues.contains_key(name) {
                continue;
            }

            let mut counts = known.state.counts.lock();
            if !known.links.is_empty() {
                *counts = None;
            }
            if counts.is_none_or(|counts| !counts.is_empty()) {
                queues.extend(open(name, known.caller.clone()).map(|queue| (name.clone(), queue)));
            }
        }

        queues
            .into_iter()
            .map(|(name, queue)| (name, Arc::new(queue)))
            .collect()
    }
}

fn links_of(revision: &SideRevision) -> impl Iterator<Item = &LinkRecord> {
    revision.actors.values().flat_map(|actor| &actor.links)
}

fn identity(link: &LinkState) -> (ActorName, LinkKey, String) {
    (link.actor.clone(), link.link.clone(), link.version.clone())
}

fn faults(desired: &Desired, before: &Snapshot) -> Vec<Arc<Fault>> {
    let faults = desired.faults.values().map(|record| {
        let known = before.faults.iter().find(|known| known.record == *record);
        known
            .cloned()
            .unwrap_or_else(|| Arc::new(Fault::new(record.clone())))
    });
    faults.collect()
}

/// The record of the actor that a link leads to, in the revision of the link's own actor.
fn callee_of<'a>(
    link: &LinkRecord,
    side: Option<&'a SideRevision>,
    desired: &'a Desired,
) -> Option<&'a ActorRecord> {
    let LinkTarget::Actor { name } = &link.target else {
        return None;
    };
    let of_side = side
        .and_then(|side| side.actors.get(name))
        .map(|callee| -> &ActorRecord { &callee.record });
    of_side.or_else(|| desired.actors.get(name).map(|record| &**record))
}

/// The queue of a link, if the link may be used. A link that an operator has deleted keeps its queue, so that the stored
/// jobs still run.
pub fn queue_name(link: &LinkRecord, desired: &Desired) -> Option<QueueName> {
    let target = link
        .declared
        .as_ref()
        .filter(|target| desired.allows(&link.actor.app_name(), target));
    match (&link.options.queue, target) {
        (Some(provider), Some(LinkTarget::Actor { name })) => Some(QueueName {
            actor: name.clone(),
            provider: provider.clone(),
        }),
        _ => None,
    }
}

/// Reports open circuits, injected faults, queues that can't be used, are exposed or have another owner, and jobs that are dead or have no link.
pub(crate) fn conditions(state: &Snapshot) -> Vec<Condition> {
    let mut found = Vec::new();
    for link in &state.link_states {
        found.extend(link.breaker.open_circuits(Instant::now()).into_iter().map(|open| {
            let reason = format!(
                "the circuit breaker has cut off {} after {FAILURES_TO_OPEN} failures in a row ({}): calls go to other hosts or fail at once, and \
                 resume automatically when a trial call succeeds; `weft get traces --actor {}` shows the calls",
                open.destination, open.cause, link.actor
            );
            let condition = Condition::in_app(ConditionKind::Circuit, link.actor.app_name(), &link.actor, reason);
            condition.named(format!("circuit {} {}", link.actor, link.link)).since(open.since)
        }));
    }

    for record in state
        .faults
        .iter()
        .filter(|fault| fault.is_active())
        .map(|fault| &fault.record)
    {
        let until = i64::try_from(record.until)
            .ok()
            .and_then(|until| jiff::Timestamp::from_second(until).ok());
        let reason = format!(
            "a fault is injected until {}: {}; to end it now, run `weft fault {} {} --stop`",
            until.unwrap_or_default(),
            record.effect(),
            record.actor,
            record.interface
        );
        let condition = Condition::in_app(
            ConditionKind::Fault,
            record.actor.app_name(),
            &record.actor,
            reason,
        );
        found.push(condition.named(record.subject()).since(record.since));
    }

    for link in state.queues.values() {
        found.extend(queue_conditions(link));
    }
    found
}

fn queue_conditions(link: &QueueLink) -> Vec<Condition> {
    let queue = &link.state;
    let counts = queue.counts.lock().unwrap_or_default();
    let app = &queue.app;
    let actor = &queue.name.actor;
    let mut found = Vec::new();
    let condition = |reason, since| {
        let condition = Condition::in_app(ConditionKind::Queue, app.clone(), actor, reason);
        condition.named(queue.name.to_string()).since(since)
    };

    if let Some((error, since)) = queue.error.lock().clone() {
        let reason = format!("jobs do not run, because the table of jobs can't be used: {error}");
        found.push(condition(reason, since));
    }

    if let Some((owner, since)) = queue.other_owner.lock().clone() {
        let reason = format!(
            "this lattice runs none of these jobs, because the workers of {owner} use the same database and run them: give \
             each lattice a database of its own; if the other lattice has stopped, or was this lattice before a recovery, \
             this one takes the queue over after five minutes"
        );
        found.push(condition(reason, since));
    }

    if let Some((remedy, since)) = queue.unguarded.lock().clone() {
        let reason = format!(
            "these jobs run, but another lattice on the same database could run them too, because the database's user can't \
             use the table of owners: as an admin of the database, run `{remedy}`"
        );
        found.push(condition(reason, since));
    }

    if let Some((
        Exposure {
            roles,
            revoke,
            accept,
        },
        since,
    )) = queue.exposure.lock().clone()
    {
        let reason = format!(
            "default privileges give {roles} access to these jobs and their arguments: if no app stores jobs through that \
             access, run `{revoke}` as an admin of the database; if the access is intended, run `{accept}`"
        );
        found.push(condition(reason, since));
    }

    if let Some(FormerTable {
        name,
        successor,
        since,
    }) = queue.former_table.lock().clone()
    {
        let reason = format!(
            "the app now stores its jobs in {successor}, and any jobs that it stored in {name} with another database user do \
             not run: as an admin of the database, run `WITH moved AS (DELETE FROM {name} WHERE app = '{app}' RETURNING *) \
             INSERT INTO {successor} SELECT * FROM moved ON CONFLICT DO NOTHING` once nothing uses the other user, and then \
             `COMMENT ON TABLE {name} IS 'Jobs of:'`"
        );
        found.push(condition(reason, since));
    }

    if link.links.is_empty() && !counts.is_empty() {
        let reason = format!(
            "stored jobs do not run, because no link with this queue leads to their actor any more: deploy the link again, \
             restore this app in the target's `allowFrom` if it was removed, \
             or list the jobs with `weft get jobs {actor}` and delete them with `weft jobs cancel`"
        );
        found.push(condition(reason, queue.attention_since.load(Relaxed)));
    } else if counts.dead > 0 {
        let reason = format!(
            "some jobs are dead, because they failed too often: `weft get jobs {actor} --dead --payloads` shows why, \
             if you are an admin or may see payloads; after you have \
             fixed the cause, run `weft jobs retry {actor} --dead`"
        );
        found.push(condition(reason, queue.attention_since.load(Relaxed)));
    }
    found
}
