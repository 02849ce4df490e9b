//! Loads the new revision of a rollout beside the current revision on this host, and starts its probes.
//!
//! Hosts learn at different moments that a rollout has ended, and running calls continue. The replaced or aborted
//! revision therefore stays loaded for a while, for calls from other hosts that name it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use weft_compose::deploy::rollout::Canary;
use weft_compose::{ActorName, ActorRecord, AppName, LinkRecord, ProviderRecord};
use weft_runtime::actor::Actor;
use weft_runtime::provider::SecretValues;

use super::placing::Hosts;
use super::probes::probe;
use super::{NewCondition, Reconciler, servers};
use crate::desired::Desired;
use crate::progress::CanaryStatus;

/// How long a revision that has ended stays beyond the longest timeout of its actors: by then all hosts know of its end.
const ENDED_GRACE: Duration = Duration::from_secs(5);
/// The maximum number of ended revisions that stay loaded for one app, because each holds its components.
const ENDED_MAX: usize = 8;

/// The revisions that run beside the current ones.
#[derive(Default)]
pub(super) struct Rollouts {
    pub(super) canaries: BTreeMap<AppName, RunningCanary>,
    /// Each with the time until which it stays, oldest first.
    pub(super) ended: Vec<(Instant, SideRevision)>,
}

/// A revision that is being rolled out.
pub(super) struct RunningCanary {
    pub(super) canary: Arc<Canary>,
    pub(super) revision: SideRevision,
    pub(super) status: Arc<CanaryStatus>,
    /// Whether all its actors that are placed here are loaded.
    is_loaded: bool,
    probes: Option<AbortOnDropHandle<()>>,
    /// The task that checks its new servers, with the secrets that it uses.
    servers: Option<(Vec<SecretValues>, AbortOnDropHandle<()>)>,
}

/// A revision of an app that is not the current one.
pub(super) struct SideRevision {
    pub(super) app: AppName,
    pub(super) number: u64,
    pub(super) actors: BTreeMap<ActorName, SideActor>,
}

pub(super) struct SideActor {
    pub(super) record: ActorRecord,
    pub(super) links: Vec<LinkRecord>,
    /// The hosts that get its calls.
    pub(super) hosts: Hosts,
    /// `None` if it does not run here.
    pub(super) loaded: Option<Arc<Actor>>,
}

impl Rollouts {
    /// The records of their actors.
    pub(super) fn records(&self) -> Vec<&ActorRecord> {
        let canaries = self.canaries.values().map(|running| &running.revision);
        let all = canaries.chain(self.ended.iter().map(|(_, revision)| revision));
        all.flat_map(|revision| revision.actors.values())
            .map(|actor| &actor.record)
            .collect()
    }

    pub(super) fn statuses(&self) -> BTreeMap<AppName, Arc<CanaryStatus>> {
        self.canaries
            .iter()
            .map(|(app, running)| (app.clone(), running.status.clone()))
            .collect()
    }

    /// Waits until the time of an ended revision is over.
    pub(super) async fn expired(&self) {
        match self.ended.iter().map(|(until, _)| *until).min() {
            Some(until) => tokio::time::sleep_until(until).await,
            None => std::future::pending().await,
        }
    }

    fn retain(&mut self, revision: SideRevision) {
        let mut of_app = (0..self.ended.len()).filter(|at| self.ended[*at].1.app == revision.app);
        if let Some(oldest) = of_app.nth_back(ENDED_MAX - 1) {
            self.ended.remove(oldest);
        }
        let longest = revision
            .actors
            .values()
            .map(|actor| actor.record.limits.timeout)
            .max();
        self.ended.push((
            Instant::now() + longest.unwrap_or_default() + ENDED_GRACE,
            revision,
        ));
    }
}

impl Reconciler {
    /// Notes which rollouts have begun and ended. Must be called before the current actors are replaced.
    pub(super) fn follow_rollouts(&mut self, desired: &Desired) {
        let now = Instant::now();
        self.rollouts
            .ended
            .retain(|(until, revision)| *until > now && desired.rollouts.contains_key(&revision.app));
        let ended = self.rollouts.canaries.extract_if(.., |app, running| {
            desired.canaries.get(app) != Some(&running.canary)
        });
        for (app, running) in ended.collect::<Vec<_>>() {
            let Some(current) = desired.apps.get(&app).filter(|_| self.mesh.is_some()) else {
                continue;
            };
            if let Some(replaced) = self
                .applied_revision(&app)
                .filter(|applied| applied.number != current.revision)
            {
                self.rollouts.retain(replaced);
            }
            if running.revision.number != current.revision {
                self.rollouts.retain(running.revision);
            }
        }
        for (app, canary) in &desired.canaries {
            let Some(record) = desired.rollouts.get(app) else {
                continue;
            };
            let actors = canary.actors.iter().map(|(name, (record, links))| {
                (
                    name.clone(),
                    SideActor {
                        record: record.clone(),
                        links: links.clone(),
                        hosts: None,
                        loaded: None,
                    },
                )
            });
            self.rollouts
                .canaries
                .entry(app.clone())
                .or_insert_with(|| RunningCanary {
                    canary: canary.clone(),
                    revision: SideRevision {
                        app: app.clone(),
                        number: canary.revision,
                        actors: actors.collect(),
                    },
                    status: CanaryStatus::new(&record.strategy),
                    is_loaded: false,
                    probes: None,
                    servers: None,
                });
        }
    }

    /// The revision of an app that the last round has applied.
    fn applied_revision(&self, app: &AppName) -> Option<SideRevision> {
        let applied = self.progress.borrow().desired.clone();
        let of_app = applied.actors.iter().filter(|(name, _)| name.app_name() == *app);
        let actors = of_app.map(|(name, record)| {
            let actor = SideActor {
                record: ActorRecord::clone(record),
                links: applied.links_of(name).to_vec(),
                hosts: self.placing.hosts(name),
                loaded: self.actors.get(name).map(|(_, actor)| actor.clone()),
            };
            (name.clone(), actor)
        });
        Some(SideRevision {
            app: app.clone(),
            number: applied.apps.get(app)?.revision,
            actors: actors.collect(),
        })
    }

    /// Loads the actors of new revisions wherever the current ones run.
    pub(super) async fn load_canaries(&mut self, desired: &Desired, found: &mut Vec<NewCondition>) {
        let mut canaries = std::mem::take(&mut self.rollouts.canaries);
        for (app, running) in &mut canaries {
            running.is_loaded = true;
            for (name, actor) in &mut running.revision.actors {
                actor.hosts = if desired.actors.contains_key(name) {
                    self.placing.hosts(name)
                } else {
                    desired.placements.get(name).cloned()
                };
                if !self.actors.contains_key(name) && !self.is_placed(desired, name) {
                    actor.loaded = None;
                } else if actor.loaded.is_none() {
                    match self.load(&actor.record).await {
                        Ok(loaded) => {
                            actor.loaded = Some(Arc::new(loaded));
                            // It may have been placed here after the others were probed.
                            running.probes = None;
                        }
                        Err(reason) => {
                            running.is_loaded = false;
                            running.probes = None;
                            running.status.set_waiting(format!("{}: {reason}", name.name()));
                            let subject = format!("actor {name} in revision {}", running.canary.revision);
                            found.push(NewCondition::of(app.clone(), subject, reason));
                        }
                    }
                }
            }
        }
        self.rollouts.canaries = canaries;
    }

    /// Starts to check the servers that new revisions use and the current ones do not.
    pub(super) fn check_new_servers(&mut self, desired: &Desired) {
        for (app, running) in &mut self.rollouts.canaries {
            let is_new = |new: &&ProviderRecord| {
                let is_added = desired
                    .rollouts
                    .get(app)
                    .is_some_and(|rollout| rollout.providers.contains(&new.name));
                let current = desired.providers.get(&new.name);
                is_added
                    || current.is_none_or(|current| {
                        (&current.backend, &current.config) != (&new.backend, &new.config)
                    })
            };
            let new: Vec<_> = running.canary.servers.iter().filter(is_new).cloned().collect();
            match new
                .iter()
                .map(|record| self.secrets.of_provider(record))
                .collect::<Result<Vec<_>, _>>()
            {
                Ok(secrets)
                    if new.is_empty()
                        || running.servers.as_ref().is_some_and(|(used, _)| *used == secrets) => {}
                Ok(secrets) => {
                    running.status.lock().untried =
                        Some("connecting to the new revision's servers".to_owned());
                    // Backends for objects clean their folder when they are opened, so they must not share the current one.
                    let folder = self.provider_folder.join("_rollouts");
                    let check = servers::check(
                        new.into_iter().zip(secrets.clone()).collect(),
                        folder,
                        running.status.clone(),
                    );
                    running.servers = Some((
                        secrets,
                        AbortOnDropHandle::new(self.invoker.tasks.shared.spawn(check)),
                    ));
                }
                Err(reason) => {
                    running.servers = None;
                    running.status.lock().untried = Some(reason);
                }
            }
        }
    }

    /// Starts the probes of new revisions. The current snapshot must have them.
    pub(super) fn probe_canaries(&mut self) {
        for running in self
            .rollouts
            .canaries
            .values_mut()
            .filter(|running| running.is_loaded)
        {
            running.probes.get_or_insert_with(|| {
                running
                    .status
                    .set_waiting("the new revision's probes are running".to_owned());
                let probes = probe(
                    self.invoker.clone(),
                    running.canary.clone(),
                    running.status.clone(),
                );
                AbortOnDropHandle::new(self.invoker.tasks.shared.spawn(probes))
            });
        }
    }
}
