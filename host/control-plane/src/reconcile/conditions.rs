//! Finds the conditions that arise between the reconciler's rounds, such as an unreachable host or provider.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use weft_api::Cause;
use weft_compose::{ActorName, HostName, LinkTarget, ProviderName};
use weft_ingress::push::hub::{Hub, PushFailure};
use weft_ingress::schedule_state::ScheduleState;
use weft_os::clock::seconds_now;
use weft_os::clock::unix_seconds;
use weft_providers::custody::Trouble;
use weft_providers::has_data;
use weft_providers::health::HealthState;
use weft_providers::lattice_store::LatticeStore;
use weft_runtime::snapshot::Snapshot;

use super::stores::{Abandoned, OpenStores, ServerChecks};
use super::{Parts, RecordingStore, link_subject, store_conditions};
use crate::command::ProviderProcesses;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::progress::{ConditionSource, NewestBackups, Progress};
use crate::view::{Confirmer, Participation};

/// The parts of a host whose faults are conditions.
pub(super) struct LiveConditions {
    commands: Option<Arc<ProviderProcesses>>,
    mesh: Option<Weak<dyn Participation>>,
    schedules: Arc<ScheduleState>,
    push: Arc<Hub>,
    recordings: Arc<dyn RecordingStore>,
    state: Arc<ArcSwap<Snapshot>>,
    /// When this host started, in seconds since 1970.
    started: u64,
    confirmer: Option<Arc<Confirmer>>,
    abandoned: Abandoned,
    server_checks: ServerChecks,
    newest_backups: NewestBackups,
}

impl LiveConditions {
    pub(super) fn new(parts: &Parts, stores: &OpenStores, started: u64) -> Self {
        Self {
            commands: parts.commands.clone(),
            mesh: parts.mesh.as_ref().map(Arc::downgrade),
            schedules: parts.invoker.schedules.clone(),
            push: parts.invoker.push.clone(),
            recordings: parts.recordings.clone(),
            state: parts.invoker.state.clone(),
            started,
            confirmer: stores.confirmer().cloned(),
            abandoned: stores.abandoned().clone(),
            server_checks: stores.server_checks().clone(),
            newest_backups: parts.newest_backups.clone(),
        }
    }

    fn lost_home(
        &self,
        mesh: &dyn Participation,
        desired: &Desired,
        name: &ProviderName,
        home: &HostName,
    ) -> String {
        let backups = desired
            .providers
            .get(name)
            .filter(|record| record.backup.is_some())
            .map(|record| {
                let successor = mesh
                    .homes()
                    .successor(record, desired)
                    .unwrap_or_else(|| mesh.name().clone());
                store_conditions::newest_backup(record, &self.newest_backups, Some(&successor))
            });
        store_conditions::lost_home(name, home) + &backups.unwrap_or_default()
    }

    /// The condition of an open store that its home does not serve fully.
    fn store_trouble(
        &self,
        mesh: Option<&dyn Participation>,
        progress: &Progress,
        name: &ProviderName,
    ) -> Option<Condition> {
        let custody = progress.guards.get(name)?.health.custody()?;
        let (trouble, since) = custody.trouble()?;
        let mut reason =
            store_conditions::trouble(name, &custody, trouble, mesh.zip(self.confirmer.as_deref()));
        if trouble == Trouble::Deleted && custody.file().is_some_and(|file| file.is_folder()) {
            let record = progress.desired.providers.get(name);
            reason.extend(
                record.map(|record| store_conditions::newest_backup(record, &self.newest_backups, None)),
            );
        }
        Some(of_provider(ConditionKind::Provider, name, reason).since(since))
    }

    /// The conditions of this host as a member of its lattice.
    fn of_lattice(&self, mesh: &dyn Participation, desired: &Desired) -> Vec<Condition> {
        let mut conditions = mesh.connection_conditions();
        if mesh.is_exposed() {
            let reason = "NATS listens on the network and accepts clients without a login, so anyone who reaches it is an \
                admin of the lattice: require a login, for which `weft lattice init` writes the configuration, or \
                let NATS listen only on 127.0.0.1";
            conditions
                .push(Condition::of_host(ConditionKind::NatsLogin, reason.to_owned()).since(self.started));
        }

        conditions.extend(faults_of_replicas(mesh, desired));

        for (name, since) in mesh.unstarted_providers(desired) {
            let reason = crate::view::NO_HOST_FOR_COMMAND.to_owned();
            conditions.push(of_provider(ConditionKind::Process, &name, reason).since(since));
        }

        conditions
    }

    /// The conditions of providers whose home is unreachable or whose backend does not answer, and of the links to them.
    fn of_providers(&self, mesh: Option<&dyn Participation>, progress: &Progress) -> Vec<Condition> {
        let desired = &progress.desired;
        let mut conditions = Vec::new();
        let mut homeless = BTreeSet::new();
        if let Some(mesh) = mesh {
            for ((name, home), since) in mesh.unreachable_homes(desired) {
                let reason = self.lost_home(mesh, desired, &name, &home);
                let condition = of_provider(ConditionKind::LostHome, &name, reason).since(since);
                conditions.push(condition.caused_by(Cause::Host(home.to_string())));
                homeless.insert(name);
            }
        }

        for (name, guard) in &*progress.guards {
            conditions.extend(
                guard
                    .health
                    .full_since()
                    .map(|since| disk_limit(name, desired).since(since)),
            );
            if let Some(record) = desired.providers.get(name) {
                conditions.extend(super::space::conditions(record, &guard.health));
            }

            let faults = guard
                .replication()
                .into_iter()
                .flat_map(|servers| servers.faults());
            conditions.extend(
                faults.map(|fault| {
                    of_provider(ConditionKind::Replication, name, fault.reason).since(fault.since)
                }),
            );

            if let Some(trouble) = self.store_trouble(mesh, progress, name) {
                conditions.push(trouble);
                continue;
            }

            let HealthState::Down { reason, since, .. } = guard.health.state() else {
                continue;
            };
            let attempts = Some(guard.health.failed_checks());
            if !homeless.contains(name) {
                let backend = guard.health.peer().backend_text();
                let reason = format!("the provider's backend cannot be used: {backend}: {reason}");
                conditions.push(
                    of_provider(ConditionKind::ProviderDown, name, reason)
                        .since(since)
                        .tried(attempts),
                );
            }

            let links = desired.links.values().flat_map(|links| links.iter());
            for link in links
                .filter(|link| matches!(&link.target, LinkTarget::Provider { name: to, .. } if to == name))
            {
                let reason = format!("the provider {name} cannot be used: {reason}");
                let condition =
                    of_actor(ConditionKind::LinkDown, &link.actor, reason).named(link_subject(link));
                conditions.push(
                    condition
                        .caused_by(Cause::Provider(name.to_string()))
                        .since(since)
                        .tried(attempts),
                );
            }
        }

        conditions
    }
}

impl ConditionSource for LiveConditions {
    fn current(&self, progress: &Progress) -> Vec<Condition> {
        let desired = &progress.desired;
        let state = self.state.load();
        let mesh = self.mesh.as_ref().and_then(Weak::upgrade);

        let mut conditions = Vec::from_iter(self.recordings.condition());
        conditions.extend(mesh.iter().flat_map(|mesh| self.of_lattice(&**mesh, desired)));
        conditions.extend(blocked_schedules(&self.schedules, desired));
        conditions.extend(self.unplaced(progress));
        conditions.extend(backup_conditions(progress));
        conditions.extend(super::routes::conditions(&state));
        conditions.extend(failed_loads(&state));
        conditions.extend(failed_start_ups(&state));
        conditions.extend(self.push.failures().map(|PushFailure { app, reason, since }| {
            let reason = format!("push failed within the last minute: {reason}");
            Condition::in_app(ConditionKind::Push, app.clone(), app, reason).since(since)
        }));
        conditions.extend(super::snapshot::handling::conditions(&state));

        for (name, pending) in &*progress.pending_hosts {
            let reason = format!(
                "the actor is placed on {}, but does not run there yet: calls go to the hosts that already run \
                 the actor; if this persists, check the log of the new host",
                listed(&pending.hosts)
            );
            conditions.push(of_actor(ConditionKind::ActorPending, name, reason).since(pending.since));
        }

        for (namespace, quota) in &*progress.quotas {
            for (reason, since) in quota.refusals() {
                conditions.push(Condition::of_object(ConditionKind::Quota, namespace, reason).since(since));
            }
        }

        conditions.extend(self.commands.iter().flat_map(|commands| commands.conditions()));
        conditions.extend(self.of_providers(mesh.as_deref(), progress));
        let abandoned = self.abandoned.iter().filter(|(path, _)| has_data(path));
        conditions.extend(abandoned.map(|(_, condition)| condition.clone()));
        conditions.extend(self.server_checks.values().filter_map(|check| check.condition()));
        conditions.extend(progress.breaches.iter().cloned());
        conditions
    }

    fn advice(&self, progress: &Progress, condition: &Condition) -> String {
        let lost = progress
            .withheld
            .lost
            .iter()
            .find(|name| condition.concerns(ConditionKind::is_of_provider, name.as_str()));
        let record = lost.and_then(|name| progress.desired.providers.get(name));
        let advice = record.map(|record| store_conditions::newest_backup(record, &self.newest_backups, None));
        advice.unwrap_or_default()
    }

    fn unplaced(&self, progress: &Progress) -> Vec<Condition> {
        let desired = &progress.desired;
        let Some(mesh) = self.mesh.as_ref().and_then(Weak::upgrade) else {
            return Vec::new();
        };
        let unplaced = mesh.unplaced_actors(desired).into_iter().filter_map(|(name, since)| {
            let hosts = desired.placements.get(&name).filter(|hosts| !hosts.is_empty())?;
            let reason = format!(
                "none of the hosts that the actor is placed on ({}) is available, so it runs nowhere: start one \
                 of those hosts, or place the actor on a host that `weft get hosts` shows",
                listed(hosts)
            );
            Some(of_actor(ConditionKind::ActorUnplaced, &name, reason).since(since))
        });
        let is_drained = |host| desired.cordons.get(host).is_some_and(|cordon| cordon.drain);
        let unmet = desired.plans_in_effect().filter_map(|(name, plan)| {
            let unmet = plan.unmet.as_ref()?;
            let reason = format!(
                "{unmet}: start or uncordon a host that matches the placement, or change the placement"
            );
            // The planner leaves an actor on a drained host only if no other host is eligible.
            let kind = if plan.hosts.iter().all(is_drained) {
                ConditionKind::NoEligibleHost
            } else {
                ConditionKind::TooFewHosts
            };
            Some(of_actor(kind, name, reason).since(plan.at))
        });
        unplaced.chain(unmet).collect()
    }
}

fn of_actor(kind: ConditionKind, name: &ActorName, reason: String) -> Condition {
    Condition::in_app(kind, name.app_name(), name, reason)
}

fn of_provider(kind: ConditionKind, name: &ProviderName, reason: String) -> Condition {
    Condition::in_app(kind, name.app_name(), name, reason)
}

fn listed(hosts: &BTreeSet<HostName>) -> String {
    Vec::from_iter(hosts.iter().map(HostName::as_str)).join(", ")
}

/// The missing and lagging replicas of the stores on the lattice's servers.
fn faults_of_replicas(mesh: &dyn Participation, desired: &Desired) -> Vec<Condition> {
    let Some(survey) = mesh.servers().and_then(|servers| servers.survey()) else {
        return Vec::new();
    };
    let stores = desired
        .providers
        .values()
        .filter_map(|record| LatticeStore::of(record, mesh.servers()));
    let conditions = stores.filter(LatticeStore::stores_data).filter_map(|store| {
let faults = survey.faults(&store.name);
let reason = format!("{}, and the store works only with a majority of its replicas: start that server, or replace it as the runbook \
             WeftReplicationFault says", Vec::from_iter(faults.keys().cloned()).join(", and "));
Some(of_provider(ConditionKind::Replication, &store.record.name, reason).since(faults.into_values().min()?)) });
    conditions.collect()
}

fn disk_limit(name: &ProviderName, desired: &Desired) -> Condition {
    let (place, deleting) = if desired
        .providers
        .get(name)
        .is_some_and(|record| record.uses_lattice_servers())
    {
        ("the NATS servers", "deleting keys or objects frees space")
    } else {
        (
            "this host",
            "deleting objects frees space, but deleting keys or rows does not",
        )
    };
    let reason = format!(
        "the stores of the namespace have reached their disk limit on {place}, so writes that add data are \
         rejected: an admin can raise the limit with `weft policy limit {} disk SIZE`; {deleting}",
        name.namespace()
    );
    of_provider(ConditionKind::DiskLimit, name, reason)
}

/// Schedules whose last tick lies in the future.
fn blocked_schedules(schedules: &ScheduleState, desired: &Desired) -> impl Iterator<Item = Condition> {
    let blocked = schedules.blocked(desired.schedules().map(|schedule| &schedule.name));
    blocked.into_iter().map(|(name, (until, since))| {
        let reason = format!(
            "the schedule last ran for {until}, which is in the future on this host, and it does not run again before \
             then: check this host's clock; if that is right, a clock was ahead earlier, and `weft schedule run \
             {name}` runs the schedule now and resumes it"
        );
        Condition::in_app(ConditionKind::Schedule, name.app_name(), &name, reason).since(since)
    })
}

/// Actors whose component could not be loaded for a call.
fn failed_loads(state: &Snapshot) -> impl Iterator<Item = Condition> {
    state.serving_actors().filter_map(|state| {
        let (reason, since) = state
            .component()
            .failure()
            .or_else(|| state.actor.component.failure())?;
        let reason =
            format!("calls on this host fail, and the next call tries again to load the component: {reason}");
        Some(
            of_actor(ConditionKind::ActorUnloadable, &state.actor.info.name, reason)
                .since(unix_seconds(since)),
        )
    })
}

/// Actors whose start-up fails with the settings that they have got since their deploy.
fn failed_start_ups(state: &Snapshot) -> impl Iterator<Item = Condition> {
    state.serving_actors().filter_map(|state| {
        let since = state.component().start_up()?.failed_at()?;
        // The cause is the guest's own text, which readers of conditions may not see.
        let reason = "the actor's start-up fails with its present secrets, so calls on this host fail: see the cause in `weft logs`, \
            and correct the secret that has changed";
        let condition = of_actor(ConditionKind::ActorUnloadable, &state.actor.info.name, reason.to_owned());
        Some(condition.since(unix_seconds(since)))
    })
}

/// Scheduled backups that fail or are overdue. Every host reports them, because the cause may be a missing leader.
fn backup_conditions(progress: &Progress) -> impl Iterator<Item = Condition> {
    let now = seconds_now();
    progress
        .desired
        .scheduled_backups()
        .filter_map(move |(policy, record)| {
            let fault = crate::condition::backup_fault(policy, record, now)?;
            Some(Condition {
                attempts: fault.attempts,
                ..of_provider(ConditionKind::Backup, &record.provider, fault.reason).since(fault.since)
            })
        })
}
