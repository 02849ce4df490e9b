//! Drives rollouts. The leader polls every host for the new revision's probes and call counts, and then advances,
//! promotes or rolls back the revision.
//!
//! A step is timed on the leader's clock alone, so no clocks are compared. A new leader restarts the current step.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};
use weft_api::{Rehearsal, Rollout, RolloutHost, RolloutQuery, Rollouts, ops};
use weft_compose::rollout::{Counts, Phase, RolloutRecord};
use weft_compose::{ActorName, AppName, HostName};
use weft_lattice::control::CommitError;
use weft_observability::step;
use weft_observability::trace::step::{fail, traced};

use super::evidence::Evidence;
use super::{AT_ONCE, Leader, POLL_INTERVAL, logged};
use crate::deploy::DeployError;
use crate::deploy::rollouts::Transition;
use crate::desired::Desired;
use crate::events::BY_LATTICE;
use crate::progress::Progress;

/// How long a rollout waits for hosts: large components take minutes to fetch and compile.
const WAIT_MAX: Duration = Duration::from_mins(10);
/// The shortest pause before hosts are asked again. Most have probed a small revision by then.
const POLL_MIN: Duration = Duration::from_millis(50);
const LOADING: &str = "the host is fetching and compiling components";

impl Leader {
    pub(super) async fn drive_rollouts(&self) {
        let mut seen = BTreeMap::<AppName, (Arc<RolloutRecord>, Instant)>::new();
        let control = self.deployer.control();
        let mut evidence = BTreeMap::<AppName, Evidence>::new();

        loop {
            let youngest = seen.values().map(|(_, since)| since.elapsed()).min();
            sleep(youngest.unwrap_or_default().clamp(POLL_MIN, POLL_INTERVAL)).await;
            self.wait_for(|desired| {
                !evidence.is_empty() || desired.rollouts.values().any(|record| record.is_active())
            })
            .await;

            if !self.leads() {
                seen.clear();
                evidence.clear();
                sleep(POLL_INTERVAL).await;
                continue;
            }

            let progress = self.deployer.progress();
            let records = &progress.desired.rollouts;
            seen.retain(|app, (record, _)| records.get(app) == Some(record));

            let has_ended = |app: &AppName, of: &mut Evidence| {
                !records
                    .get(app)
                    .is_some_and(|record| record.is_active() && of.is_of(record))
            };
            for (app, ended) in evidence.extract_if(.., has_ended).collect::<Vec<_>>() {
                logged(
                    "delete the counts of a rollout",
                    ended.delete(control, &app).await,
                );
            }

            let mut decided = Vec::new();
            for ((app, record), rollout) in records.iter().zip(self.rollouts(&progress, true).await) {
                if !record.is_active() {
                    continue;
                }

                let (_, since) = seen
                    .entry(app.clone())
                    .or_insert_with(|| (record.clone(), Instant::now()));
                let evidence = match evidence.entry(app.clone()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(Evidence::read(control, app, record).await),
                };

                let mut absent = evidence.left_during_rehearsal(record, &rollout.hosts);
                absent.extend(self.mesh.iter().flat_map(|mesh| mesh.silent_hosts()));
                let next = decide(
                    record,
                    &rollout.hosts,
                    &absent,
                    evidence.add(&rollout.hosts),
                    since.elapsed(),
                );

                if next.is_none() {
                    logged(
                        "store the counts of a rollout",
                        evidence.store(control, app).await,
                    );
                }
                decided.extend(next.map(|next| ((app, &**record), next)));
            }

            // Apply the decisions only after all are made, because the counts become stale while a change is applied.
            for batch in decided.chunks(AT_ONCE) {
                let advanced = batch
                    .iter()
                    .map(|(rollout, (transition, why))| self.advance(*rollout, transition, why));
                for (((app, _), _), result) in batch.iter().zip(join_all(advanced).await) {
                    if logged("advance a rollout", result).is_some() {
                        seen.remove(*app);
                    }
                }
            }
        }
    }

    async fn advance(
        &self,
        rollout: (&AppName, &RolloutRecord),
        transition: &Transition,
        why: &str,
    ) -> Result<(), DeployError> {
        let (app, record) = rollout;
        let step = step!(
            "rollout step",
            weft.app = app.as_str(),
            weft.revision = record.revision,
            weft.reason = why
        );
        if matches!(transition, Transition::Undo(Phase::Failed)) {
            fail(&step, &format!("the revision was rolled back: {why}"));
        }
        traced(step, self.commit_transition(rollout, transition, why)).await
    }

    async fn commit_transition(
        &self,
        rollout: (&AppName, &RolloutRecord),
        transition: &Transition,
        why: &str,
    ) -> Result<(), DeployError> {
        match self
            .deployer
            .advance_rollout(rollout, transition, why, BY_LATTICE)
            .await
        {
            // Trying again would not help.
            Err(
                error @ (DeployError::Faults(_)
                | DeployError::LeavesData(_)
                | DeployError::Commit(CommitError::TooLarge { .. })),
            ) => {
                let why = weft_compose::text::one_line(
                    &format!("the new revision can't be promoted: {error}"),
                    1_000,
                );
                self.deployer
                    .advance_rollout(rollout, &Transition::Undo(Phase::Failed), &why, BY_LATTICE)
                    .await
                    .map(drop)
            }
            advanced => advanced.map(drop),
        }
    }

    /// Returns the rollouts in `progress`, in order. An active rollout includes this host's report or, with
    /// `all_hosts`, every host's report. Any host may call this.
    pub async fn rollouts(&self, progress: &Progress, all_hosts: bool) -> Vec<Rollout> {
        let records = &progress.desired.rollouts;
        let others = if all_hosts && records.values().any(|record| record.is_active()) {
            self.ask_others().await
        } else {
            Some(Vec::new())
        };

        let waiting = |host: &str, reason: &str| RolloutHost {
            host: host.to_owned(),
            waiting: Some(reason.to_owned()),
            ..RolloutHost::default()
        };

        let hosts = |app: &AppName, record: &RolloutRecord| {
            let mut own = match progress.canaries.get(app) {
                Some(status) => status.report(&self.host),
                None => waiting(
                    &self.host,
                    "the host's version of Weft can't read the manifest: update the host",
                ),
            };

            // The leader stores a failed rehearsal a moment before it ends the rollout.
            own.failed = own.failed.or_else(|| record.rehearsal_failure.clone());
            if others.is_none() {
                own.waiting = Some("the host does not see the other hosts".to_owned());
            } else if let Some(actor) = self.without_host(&progress.desired, app) {
                own.waiting = Some(format!("no available host can run {}", actor.name()));
            }

            let others = others.iter().flatten().map(|(host, answer)| {
                let Some(answer) = answer else {
                    return waiting(host.as_str(), "the host does not answer");
                };

                let same = answer
                    .rollouts
                    .iter()
                    .find(|one| one.app == app.as_str() && one.revision == record.revision);
                let report = same.and_then(|same| same.hosts.first().cloned());
                let mut report = report.unwrap_or_else(|| waiting(host.as_str(), LOADING));

                // It may not know yet of an actor that is placed there.
                if answer.index < progress.desired.index.of_store().0 {
                    report.waiting.get_or_insert_with(|| LOADING.to_owned());
                }
                report
            });

            [own].into_iter().chain(others).collect()
        };

        let rollouts = records.iter().map(|(app, record)| Rollout {
            app: app.to_string(),
            revision: record.revision,
            phase: record.phase,
            paused: record.paused,
            percent: record.share().as_f64(),
            reason: record.reason.clone(),
            pause_reason: record.pause_reason.clone(),
            rehearsal: record.rehearsal.clone(),
            by: record.by.clone(),
            at: record.at.clone(),
            hosts: if record.is_active() {
                hosts(app, record)
            } else {
                Vec::new()
            },
        });
        rollouts.collect()
    }

    /// Returns an actor of a new revision that no host can probe. An actor whose placement changes is skipped, because
    /// the new placement may fix the problem.
    fn without_host<'d>(&self, desired: &'d Desired, app: &AppName) -> Option<&'d ActorName> {
        let mesh = self.mesh.as_ref()?;
        let members = mesh.members();
        let can_probe = |host: &HostName| {
            let mut runs = members
                .iter()
                .filter(|member| member.host.name == host.as_str() && member.is_available());
            mesh.homes().is_available(host) && !runs.any(|member| member.details.compiles_at_start())
        };

        let mut actors = desired.canaries.get(app)?.actors.iter();
        let (name, _) = actors.find(|(name, (record, _))| {
            desired
                .actors
                .get(*name)
                .is_none_or(|current| current.placement == record.placement)
                && desired
                    .placements
                    .get(*name)
                    .is_some_and(|hosts| !hosts.iter().any(can_probe))
        })?;
        Some(name)
    }

    /// The responses of the other hosts that have started, or `None` while this host cannot trust its member list.
    async fn ask_others(&self) -> Option<Vec<(HostName, Option<Rollouts>)>> {
        let Some(mesh) = &self.mesh else {
            return Some(Vec::new());
        };
        let mut others = mesh.serving_hosts()?;
        others.retain(|name, member| name != mesh.name() && !member.details.compiles_at_start());
        let asked = stream::iter(others.into_keys()).map(|host| async move {
            let answer = mesh
                .ask(
                    &host,
                    &ops::LIST_ROLLOUTS.query(&RolloutQuery {
                        active: true,
                        ..Default::default()
                    }),
                )
                .await;
            (host, answer)
        });
        Some(asked.buffered(AT_ONCE).collect().await)
    }
}

/// Decides the next transition of a rollout that has been in its current state for `elapsed`, and gives the reason.
fn decide(
    record: &RolloutRecord,
    hosts: &[RolloutHost],
    absent_hosts: &[String],
    [counts, baseline]: [Counts; 2],
    elapsed: Duration,
) -> Option<(Transition, String)> {
    let fail = |reason| Some((Transition::Undo(Phase::Failed), reason));
    if let Some(reason) = &record.rehearsal_failure {
        return fail(reason.clone());
    }
    if let Some(reason) = hosts
        .iter()
        .find(|host| host.failed.is_some())
        .and_then(RolloutHost::obstacle)
    {
        return fail(reason);
    }

    if record.awaits_rehearsal() && hosts.iter().all(|host| host.obstacle().is_none()) {
        // The report is stored before the rollout continues or ends, so that it outlasts the rollout.
        return Some(report_rehearsal(record, hosts, absent_hosts));
    }

    let duration = if record.phase == Phase::Probing {
        Duration::ZERO
    } else {
        record.strategy.each
    };
    let is_over = elapsed >= duration && !record.paused;

    // The calls of a silent host are missing from the counts.
    let waiting = hosts.iter().find_map(RolloutHost::obstacle);
    if let Some(reason) = record
        .strategy
        .exceeded(counts, baseline, is_over && waiting.is_none())
    {
        return fail(format!("at {}, {reason}", record.share()));
    }

    if !is_over {
        return None;
    }

    // Calls that hang are counted only at their deadline.
    let running = hosts.iter().map(|host| host.running).fold(0, u64::saturating_add);
    let hanging =
        || (running > counts.calls).then(|| "most calls to the new revision have not finished".to_owned());
    match waiting.or_else(hanging) {
        Some(reason) if elapsed >= duration + WAIT_MAX => {
            return fail(format!("after {} minutes, {reason}", WAIT_MAX.as_secs() / 60));
        }
        Some(_) => return None,
        None => {}
    }

    Some(pass_step(record, counts, baseline))
}

/// Returns the transition that stores the merged rehearsals of `hosts` in the rollout's record, and its reason.
fn report_rehearsal(
    record: &RolloutRecord,
    hosts: &[RolloutHost],
    absent_hosts: &[String],
) -> (Transition, String) {
    let all = hosts
        .iter()
        .filter_map(|host| host.rehearsal.clone())
        .fold(Rehearsal::default(), Rehearsal::merged)
        .without(absent_hosts);

    let pause_reason = all.lack_of_evidence();
    let next = RolloutRecord {
        paused: record.paused || pause_reason.is_some(),
        pause_reason,
        rehearsal: all.lines(),
        rehearsal_failure: all.failure(),
        ..record.clone()
    };

    let why = match &next.pause_reason {
        Some(reason) => format!("is paused, because {reason}"),
        None => next.rehearsal[0].clone(),
    };
    (Transition::Update(Box::new(next)), why)
}

/// Returns the transition that follows a step which the new revision has passed, and its reason.
fn pass_step(record: &RolloutRecord, counts: Counts, baseline: Counts) -> (Transition, String) {
    let passed = match record.phase {
        Phase::Probing => "the new revision's probes have passed".to_owned(),
        _ if baseline.errors > 0 => format!(
            "{} of {} calls failed, against {} of {} in the current revision",
            counts.errors, counts.calls, baseline.errors, baseline.calls
        ),
        _ => format!("{} of {} calls failed", counts.errors, counts.calls),
    };

    match record.advanced() {
        Some(next) => {
            let why = format!("gets {}: {passed}", next.share());
            (Transition::Update(Box::new(next)), why)
        }
        None => (Transition::Promote, passed),
    }
}

#[cfg(test)]
mod tests {
    use weft_compose::rollout::{Percent, Strategy};

    use super::*;

    #[test]
    fn a_step_ends_when_its_time_is_over_and_all_hosts_have_results() {
        let strategy = Strategy {
            steps: vec![Percent(100)],
            ..Strategy::default()
        };
        let each = strategy.each;
        let decided = |paused, other: &RolloutHost, elapsed| {
            let record = RolloutRecord {
                v: 1,
                revision: 2,
                strategy: strategy.clone(),
                phase: Phase::Progressing,
                step: 0,
                paused,
                reason: None,
                rehearsal: Vec::new(),
                rehearsal_failure: None,
                pause_reason: None,
                leaves_empty_stores: false,
                digest: String::new(),
                parts: 1,
                providers: Vec::new(),
                by: String::new(),
                at: String::new(),
            };
            let hosts = [RolloutHost::default(), other.clone()];
            decide(&record, &hosts, &[], Evidence::default().add(&hosts), elapsed)
                .map(|(transition, _)| transition)
        };
        let good = RolloutHost {
            calls: 20,
            ..RolloutHost::default()
        };
        let failed = Some(Transition::Undo(Phase::Failed));
        assert_eq!(decided(false, &good, each / 2), None);
        assert_eq!(decided(false, &good, each), Some(Transition::Promote));
        assert_eq!(decided(true, &good, each + WAIT_MAX), None);
        assert_eq!(
            decided(
                true,
                &RolloutHost {
                    errors: 10,
                    ..good.clone()
                },
                Duration::ZERO
            ),
            failed
        );
        for late in [
            RolloutHost {
                running: 21,
                ..good.clone()
            },
            RolloutHost {
                waiting: Some("silent".to_owned()),
                ..good
            },
        ] {
            assert_eq!(decided(false, &late, each), None);
            assert_eq!(decided(false, &late, each + WAIT_MAX), failed);
        }
    }
}
