//! Reports the problems that need a person and have no alert of their own, so that one general alert covers them all.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::timeout;
use weft_api::problems::GENERAL_ALERT;
use weft_compose::encoding::decode;
use weft_compose::journal::{Outcome, RUNS, RunRecord};
use weft_compose::{ActorName, AppName, ScheduleName, SubscriptionRecord};
use weft_control_plane::events;
use weft_control_plane::groups::OpenGroup;
use weft_control_plane::progress::Progress;
use weft_control_plane::view::LatticeView as _;
use weft_observability::metrics::Readings;
use weft_observability::metrics::catalog::PROBLEM_ACTIVE;

use super::Monitoring;

/// The subscriptions that are asked for dead messages at once, and the time for all of them.
const SUBSCRIPTIONS_AT_ONCE: usize = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The work in the background that has failed. Only the leader looks for it.
#[derive(Clone, Default)]
pub(super) struct FailedWork {
    schedules: BTreeSet<ScheduleName>,
    /// The actors that have dead messages.
    subscribers: BTreeSet<ActorName>,
}

impl Monitoring {
    /// Updates `failed`. A read that fails leaves what is known. Brokers are asked only in a round, or about known dead messages.
    pub(super) async fn find_failed_work(&self, failed: &mut FailedWork, is_round: bool) {
        if self.status.mesh.as_ref().is_some_and(|mesh| !mesh.leads()) {
            *failed = FailedWork::default();
            return;
        }
        let progress = self.deployer.progress();

        let deployed = BTreeSet::from_iter(progress.desired.schedules().map(|schedule| &schedule.name));
        failed.schedules.retain(|name| deployed.contains(name));
        if !deployed.is_empty() {
            let read = timeout(READ_TIMEOUT, events::read(self.deployer.control(), RUNS)).await;
            for entry in read
                .ok()
                .and_then(Result::ok)
                .map(|(entries, _)| entries)
                .unwrap_or_default()
            {
                let name = entry.key[RUNS.len()..]
                    .parse()
                    .ok()
                    .filter(|name| deployed.contains(name));
                match (
                    name,
                    decode::<RunRecord>(&entry.key, &entry.value).map(|run| run.outcome),
                ) {
                    (Some(name), Ok(Outcome::Failed)) => drop(failed.schedules.insert(name)),
                    // The next run of a failing schedule does not end the alert by starting.
                    (Some(name), Ok(Outcome::Ok | Outcome::Missed)) => drop(failed.schedules.remove(&name)),
                    _ => {}
                }
            }
        }

        let is_due = |record: &&SubscriptionRecord| is_round || failed.subscribers.contains(&record.actor);
        let due = Vec::from_iter(progress.desired.subscriptions().filter(is_due).cloned());
        if let Ok(found) = timeout(READ_TIMEOUT, with_dead_messages(due, &progress)).await {
            failed.subscribers = found;
        }
    }

    pub(super) fn report_attention(&self, progress: &Progress, failed: &FailedWork, out: &mut Readings) {
        let mut all = BTreeSet::<(&str, String, Option<AppName>)>::new();

        for condition in progress.all_conditions() {
            if condition.cause.is_none() && condition.kind.alerts().contains(&GENERAL_ALERT) {
                all.insert((condition.kind.label(), condition.subject, condition.app));
            }
        }
        for name in &failed.schedules {
            all.insert(("schedule", format!("schedule {name}"), Some(name.app_name())));
        }
        for actor in &failed.subscribers {
            all.insert(("messages", format!("messages of {actor}"), Some(actor.app_name())));
        }
        for (app, rollout) in &progress.desired.rollouts {
            if rollout.paused && rollout.pause_reason.is_some() {
                all.insert(("rollout", format!("rollout of {app}"), Some(app.clone())));
            }
        }

        let skew = self.measured.lock().clock_skew;
        let of_host = [
            ("connections", self.status.ingress.reached_limit().is_some()),
            ("telemetry", !self.exports.errors().is_empty()),
            (
                "clock",
                skew.is_some_and(|skew| skew.as_millis() > super::findings::SKEW_MAX_MS.into()),
            ),
            (
                "nats",
                self.nats_facts()
                    .is_some_and(|nats| !super::findings::check_nats(&nats).is_empty()),
            ),
        ];
        for (kind, _) in of_host.into_iter().filter(|(_, is_active)| *is_active) {
            all.insert((kind, format!("{kind} of {}", self.status.host_id), None));
        }

        for (kind, subject, app) in &all {
            out.add(
                &PROBLEM_ACTIVE,
                [*kind, subject, app.as_ref().map_or("", AppName::as_str)],
                1,
            );
        }
    }
}

async fn with_dead_messages(
    subscriptions: Vec<SubscriptionRecord>,
    progress: &Progress,
) -> BTreeSet<ActorName> {
    let ask = |record: SubscriptionRecord| async move {
        let group = OpenGroup::deployed(&record, progress).ok()?;
        let first = group
            .broker
            .dead_letters()?
            .next(&group.scope, &group.listen, 1)
            .await;
        first.ok()?.map(|_| record.actor)
    };
    let answers = stream::iter(subscriptions)
        .map(ask)
        .buffer_unordered(SUBSCRIPTIONS_AT_ONCE);
    answers.filter_map(std::future::ready).collect().await
}
