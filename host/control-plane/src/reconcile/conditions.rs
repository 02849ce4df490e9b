//! Finds the conditions that arise between the reconciler's rounds, such as an unreachable host or provider.

use std::sync::{Arc, Weak};
use std::time::UNIX_EPOCH;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use weft_api::Cause;
use weft_compose::release::Feature;
use weft_compose::{HostName, LinkTarget, ProviderName};
use weft_ingress::push::hub::Hub;
use weft_ingress::schedule_state::ScheduleState;
use weft_lattice::transport::nats::Exposure;
use weft_providers::custody::Trouble;
use weft_providers::has_data;
use weft_providers::health::HealthState;
use weft_runtime::snapshot::Snapshot;

use super::abandoned::Abandoned;
use super::{RecordingStore, link_subject, store_conditions};
use crate::command::ProviderProcesses;
use crate::condition::{Condition, ConditionKind};
use crate::desired::Desired;
use crate::mesh::{Confirmer, Mesh, seconds_now};
use crate::progress::{ConditionSource, NewestBackups, Progress};

/// The parts of a host whose faults are conditions.
pub(super) struct LiveConditions {
    pub(super) commands: Option<Arc<ProviderProcesses>>,
    pub(super) mesh: Option<Weak<Mesh>>,
    pub(super) schedules: Arc<ScheduleState>,
    pub(super) push: Arc<Hub>,
    pub(super) recordings: Arc<dyn RecordingStore>,
    pub(super) state: Arc<ArcSwap<Snapshot>>,
    /// When this host started, in seconds since 1970.
    pub(super) started: u64,
    pub(super) confirmer: Option<Arc<Confirmer>>,
    pub(super) abandoned: Abandoned,
    pub(super) newest_backups: NewestBackups,
}

impl LiveConditions {
    fn lost_home(&self, mesh: &Mesh, desired: &Desired, name: &ProviderName, home: &HostName) -> String {
        let backups = desired
            .providers
            .get(name)
            .filter(|record| record.backup.is_some())
            .map(|record| {
                let successor = mesh
                    .homes()
                    .successor(record, desired)
                    .unwrap_or_else(|| mesh.name.clone());
                store_conditions::newest_backup(record, &self.newest_backups, Some(&successor))
            });
        store_conditions::lost_home(name, home) + &backups.unwrap_or_default()
    }

    /// The condition of an open store that its home does not serve fully.
    fn store_trouble(
        &self,
        mesh: Option<&Mesh>,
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
        Some(Condition::in_app(ConditionKind::Provider, name.app_name(), name, reason).since(since))
    }
}

impl ConditionSource for LiveConditions {
    /// Reports lattice faults, unplaced and pending actors, failing backups, exceeded quotas, stopped provider
    /// processes, unreachable homes, and unresponsive providers with each link to them.
    fn current(&self, progress: &Progress) -> Vec<Condition> {
        let mut conditions = Vec::from_iter(self.recordings.condition());
        let mesh = self.mesh.as_ref().and_then(Weak::upgrade);
        let last_error = mesh.as_ref().and_then(|mesh| mesh.last_error());
        conditions
            .extend(last_error.map(|(kind, reason, since)| Condition::of_host(kind, reason).since(since)));
        if mesh.as_ref().and_then(|mesh| mesh.exposure()) == Some(Exposure::Network) {
            conditions.push(Condition::of_host(ConditionKind::NatsLogin, "NATS listens on the network and accepts clients without a login, so anyone who reaches it is an \
                    admin of the lattice: require a login, for which `weft lattice init` writes the configuration, or \
                    let NATS listen only on 127.0.0.1"
                    .to_owned()).since(self.started));
        }
        conditions.extend(blocked_schedules(&self.schedules, &progress.desired));
        if let Some(since) = progress.desired.plans.values().map(|plan| plan.at).max()
            && let Some(Err(reason)) = mesh.as_ref().map(|mesh| mesh.view().require(Feature::Placements))
        {
            conditions.push(Condition::of_host(ConditionKind::Placements, reason).since(since));
        }
        conditions.extend(self.unplaced(progress));
        conditions.extend(backup_conditions(progress));
        conditions.extend(super::web::conditions(&self.state.load()));
        conditions.extend(failed_loads(&self.state.load()));
        conditions.extend(self.push.failures().map(|failure| {
            Condition::in_app(
                ConditionKind::Push,
                failure.app.clone(),
                &failure.app,
                format!("push failed within the last minute: {}", failure.reason),
            )
            .since(failure.since)
        }));
        conditions.extend(super::handling::conditions(&self.state.load()));
        conditions.extend(progress.pending_hosts.iter().map(|(name, pending_hosts)| {
            let hosts: Vec<&str> = pending_hosts.hosts.iter().map(HostName::as_str).collect();
            Condition::in_app(ConditionKind::ActorPending, name.app_name(), name, format!(
                    "the actor is placed on {}, but does not run there yet: calls go to the hosts that already run \
                     the actor; if this persists, check the log of the new host",
                    hosts.join(", ")
                )).since(pending_hosts.since)
        }));
        for (namespace, quota) in &*progress.quotas {
            let refusals = quota.refusals().into_iter();
            conditions.extend(refusals.map(|(reason, since)| {
                Condition::of_object(ConditionKind::Quota, namespace, reason).since(since)
            }));
        }
        conditions.extend(self.commands.iter().flat_map(|commands| commands.conditions()));
        let unstarted = mesh
            .iter()
            .flat_map(|mesh| mesh.providers().without_host(&progress.desired));
        conditions.extend(unstarted.map(|(name, since)| {
            Condition::in_app(
                ConditionKind::Process,
                name.app_name(),
                &name,
                crate::mesh::NO_HOST_FOR_COMMAND.to_owned(),
            )
            .since(since)
        }));
        let unreachable = mesh
            .as_ref()
            .map(|mesh| mesh.unreachable_homes(&progress.desired))
            .unwrap_or_default();
        conditions.extend(unreachable.iter().filter_map(|((name, home), since)| {
            Some(Condition {
                cause: Some(Cause::Host(home.to_string())),
                ..Condition::in_app(
                    ConditionKind::LostHome,
                    name.app_name(),
                    name,
                    self.lost_home(mesh.as_ref()?, &progress.desired, name, home),
                )
                .since(*since)
            })
        }));
        let abandoned = self.abandoned.iter().filter(|(path, _)| has_data(path));
        conditions.extend(abandoned.map(|(_, condition)| condition.clone()));
        conditions.extend(progress.breaches.iter().cloned());
        for (name, guard) in &*progress.guards {
            conditions.extend(guard.health.full_since().map(|since| Condition::in_app(ConditionKind::DiskLimit, name.app_name(), name, format!(
                    "the stores of the namespace have reached their disk limit on this host, so writes that add data are \
                     rejected: an admin can raise the limit with `weft policy limit {} disk SIZE`; deleting objects frees space, \
                     but deleting keys or rows does not",
                    name.namespace()
                )).since(since)));
            if let Some(trouble) = self.store_trouble(mesh.as_deref(), progress, name) {
                conditions.push(trouble);
                continue;
            }
            let HealthState::Down { reason, since, .. } = guard.health.state() else {
                continue;
            };
            if !unreachable.keys().any(|(provider, _)| provider == name) {
                conditions.push(Condition {
                    attempts: Some(guard.health.failed_checks()),
                    ..Condition::in_app(
                        ConditionKind::ProviderDown,
                        name.app_name(),
                        name,
                        format!(
                            "the provider's backend does not answer: {}: {reason}",
                            guard.health.peer().backend_text()
                        ),
                    )
                    .since(since)
                });
            }
            let links = progress.desired.links.values().flat_map(|links| links.iter());
            let to_it = links.filter(
                |link| matches!(&link.target, LinkTarget::Provider { name: target, .. } if target == name),
            );
            conditions.extend(to_it.map(|link| {
                Condition {
                    attempts: Some(guard.health.failed_checks()),
                    cause: Some(Cause::Provider(name.to_string())),
                    ..Condition::in_app(
                        ConditionKind::LinkDown,
                        link.actor.app_name(),
                        &link.actor,
                        format!("the provider {name} does not answer: {reason}"),
                    )
                    .named(link_subject(link))
                    .since(since)
                }
            }));
        }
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
        let placements = &progress.desired.placements;
        let Some(mesh) = self.mesh.as_ref().and_then(Weak::upgrade) else {
            return Vec::new();
        };
        let unplaced = mesh.unplaced(placements).into_iter();
        let unplaced =
            unplaced.filter(|(name, _)| placements.get(name).is_some_and(|hosts| !hosts.is_empty()));
        let unmet =
            progress.desired.plans_in_effect().filter_map(|(name, plan)| {
                // The planner leaves an actor on a drained host only if no other host is eligible.
                let is_drained = |host| {
                    progress
                        .desired
                        .cordons
                        .get(host)
                        .is_some_and(|cordon| cordon.drain)
                };
                let kind = if plan.hosts.iter().all(is_drained) {
                    ConditionKind::NoEligibleHost
                } else {
                    ConditionKind::TooFewHosts
                };
                Some(Condition::in_app(kind, name.app_name(), name, format!(
                    "{}: start or uncordon a host that matches the placement, or change the placement",
                    plan.unmet.as_ref()?
                )).since(plan.at))
            });
        let conditions = unplaced.map(|(name, since)| {
            let hosts = placements.get(&name).into_iter().flat_map(|hosts| hosts.iter());
            let hosts: Vec<&str> = hosts.map(HostName::as_str).collect();
            Condition::in_app(ConditionKind::ActorUnplaced, name.app_name(), &name, format!(
                    "none of the hosts that the actor is placed on ({}) is available, so it runs nowhere: start one \
                     of those hosts, or place the actor on a host that `weft get hosts` shows",
                    hosts.join(", ")
                )).since(since)
        });
        conditions.chain(unmet).collect()
    }
}

/// Schedules whose last tick lies in the future.
fn blocked_schedules(schedules: &ScheduleState, desired: &Desired) -> impl Iterator<Item = Condition> {
    let blocked = schedules.blocked(desired.schedules().map(|schedule| &schedule.name));
    blocked.into_iter().map(|(name, (until, since))| Condition::in_app(ConditionKind::Schedule, name.app_name(), &name, format!(
            "the schedule last ran for {until}, which is in the future on this host, and it does not run again before \
             then: check this host's clock; if that is right, a clock was ahead earlier, and `weft schedule run \
             {name}` runs the schedule now and resumes it"
        )).since(since))
}

/// Actors whose component could not be loaded for a call.
fn failed_loads(state: &Snapshot) -> impl Iterator<Item = Condition> {
    state.actors().iter().filter_map(|state| {
        let ((reason, since), name) = (state.actor.component.failure()?, &state.actor.info.name);
        Some(
            Condition::in_app(
                ConditionKind::ActorUnloadable,
                name.app_name(),
                name,
                format!(
                    "calls on this host fail, and the next call tries again to load the component: {reason}"
                ),
            )
            .since(since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()),
        )
    })
}

/// Scheduled backups that fail or are overdue. Every host reports them, because the cause may be a missing leader.
fn backup_conditions(progress: &Progress) -> impl Iterator<Item = Condition> {
    let now = seconds_now();
    progress.desired.scheduled_backups().filter_map(move |(policy, record)| {
        let last = record.last.as_ref().and_then(|last| Timestamp::from_second(last.at.try_into().ok()?).ok());
        let last = last.map_or_else(|| "there is no backup yet".to_owned(), |at| format!("the last backup was at {at}"));
        let (reason, since) = match &record.failure {
            Some(failure) => (format!("the scheduled backup is failing, and \
                {last}: {}", failure.reason), failure.since),
            None => (
                format!("the scheduled backup is overdue, and {last}: check that `weft get controllers` shows a \
                    leader, and read that host's log"),
                policy.overdue_since(record, now)?,
            ),
        };
        Some(Condition { attempts: record.failure.as_ref().map(|failure| failure.count.into()), ..Condition::in_app(ConditionKind::Backup, record.provider.app_name(), &record.provider, reason).since(since) })
    })
}
