//! Runs the ticks of schedules.
//!
//! A tick is claimed in the control store before its call is sent, by a write that compares the last claim. So it runs at
//! most once, whichever controllers believe that they lead, and however their clocks differ.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use weft_api::HostFacts;
use weft_capabilities::Backoff;
use weft_compose::encoding::{VERSION, decode, encode};
use weft_compose::journal::{Outcome, RUNS, RunRecord, TICKS, TickRecord};
use weft_compose::trigger::schedule::Tick;
use weft_compose::{ScheduleName, ScheduleRecord};
use weft_lattice::control::{CommitError, Expected, Transaction};

use super::{AT_ONCE, Leader, POLL_INTERVAL, logged};
use crate::deploy::DeployError;
use crate::desired::Desired;
use crate::events::{self, BY_LATTICE, with_event};

/// Limits the runs that wait for a host or a slot. Admission limits the runs that have a slot. Further ticks are
/// claimed later.
static RUNNING: Semaphore = Semaphore::const_new(10_000);
/// How long a call that has not started is sent again: longer than it takes to replace a dead host.
const START_MAX: Duration = Duration::from_secs(20);
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// A tick that lies further in the future than this was claimed by a clock that differs from this host's clock.
const AHEAD_MAX: SignedDuration = SignedDuration::from_secs(30);
/// How often a schedule with such a tick is examined again.
const AHEAD_RECHECK: SignedDuration = SignedDuration::from_secs(5);

/// The runs that this host has made, for metrics.
#[derive(Default)]
pub struct RunCounts([AtomicU64; 4]);

impl RunCounts {
    fn count(&self, outcome: Outcome) {
        self.0[outcome as usize].fetch_add(1, Relaxed);
    }

    pub fn report(&self) -> [(&'static str, u64); 3] {
        [Outcome::Ok, Outcome::Failed, Outcome::Missed]
            .map(|outcome| (outcome.into(), self.0[outcome as usize].load(Relaxed)))
    }
}

/// The schedules, each with the time at which it has to be looked at again.
type Agenda = BTreeMap<ScheduleName, (ScheduleRecord, Timestamp)>;

impl Leader {
    pub(super) async fn tick_schedules(&self) {
        let mut agenda = Agenda::new();
        let mut read_at = None;
        let mut before = Timestamp::now();

        loop {
            let desired = self
                .wait_for(|desired| !agenda.is_empty() || read_at != Some(desired.index))
                .await;

            if std::mem::replace(&mut before, Timestamp::now()) > before {
                // The clock was set back, so the agenda's times may be far too late.
                agenda.values_mut().for_each(|(_, next)| *next = Timestamp::MIN);
            }

            if self.leads() {
                if read_at != Some(desired.index) {
                    read_at = logged("read the schedules", self.update(&mut agenda, &desired).await)
                        .map(|()| desired.index);
                }

                let now = Timestamp::now();
                let mut due: Vec<_> = agenda.values_mut().filter(|(_, next)| *next <= now).collect();
                for batch in due.chunks_mut(AT_ONCE) {
                    let ticked = join_all(batch.iter().map(|entry| self.tick(&entry.0))).await;
                    for (entry, next) in batch.iter_mut().zip(ticked) {
                        entry.1 = logged("claim a scheduled run", next).unwrap_or(now);
                    }
                }
            } else {
                self.invoker.schedules.clear_blocked();
            }

            let now = Timestamp::now();
            let waits = agenda
                .values()
                .filter_map(|(_, next)| Duration::try_from(next.duration_since(now)).ok());
            let wait = waits.fold(POLL_INTERVAL, Duration::min);

            // A schedule can miss a tick only once it has a record, so a new one must get that record before the host may stop.
            let leads = self.leads();
            let is_new = |schedule: &ScheduleRecord| {
                agenda
                    .get(&schedule.name)
                    .is_none_or(|(known, _)| known != schedule)
            };
            drop(
                timeout(
                    wait,
                    self.wait_for(|desired| leads && desired.schedules().any(is_new)),
                )
                .await,
            );
        }
    }

    /// Brings the agenda up to date, and deletes what is recorded of schedules that are not deployed.
    async fn update(&self, agenda: &mut Agenda, desired: &Desired) -> Result<(), DeployError> {
        let mut before = std::mem::take(agenda);
        for schedule in desired.schedules() {
            let same = before
                .remove(&schedule.name)
                .filter(|(known, _)| known == schedule);
            agenda.insert(
                schedule.name.clone(),
                same.unwrap_or_else(|| (schedule.clone(), Timestamp::MIN)),
            );
        }
        let control = self.deployer.control();
        for prefix in [TICKS, RUNS] {
            let (mut entries, _) = events::read(control, prefix).await?;
            // A newer entry may belong to a schedule that this host has not applied yet.
            entries.retain(|entry| {
                let name = entry.key[prefix.len()..].parse::<ScheduleName>();
                entry.modified <= desired.index && name.is_ok_and(|name| !agenda.contains_key(&name))
            });
            events::delete(control, &entries).await?;
        }
        Ok(())
    }

    /// Claims and starts the tick that is due, if there is one. Returns the time of the next one.
    async fn tick(&self, schedule: &ScheduleRecord) -> Result<Timestamp, DeployError> {
        let control = self.deployer.control();
        let now = Timestamp::now();
        let timetable = schedule.timetable().map_err(DeployError::refused)?;
        let next = |last| timetable.after(last).unwrap_or(Timestamp::MAX);
        let Ok(permit) = RUNNING.try_acquire() else {
            return Ok(now);
        };

        let key = format!("{TICKS}{}", schedule.name);
        let times = format!("{} {}", schedule.every, schedule.timezone);
        let entry = control.get(&key).await?;
        let claim = |at: Timestamp| {
            let expected = entry
                .as_ref()
                .map_or(Expected::Absent, |entry| Expected::Modified(entry.modified));
            let record = TickRecord {
                v: VERSION,
                claimed: at.as_second(),
                times: times.clone(),
            };
            Transaction::by(BY_LATTICE)
                .expect(&key, expected)
                .put(&key, encode(&record))
        };

        let last = entry
            .as_ref()
            .map(|entry| decode::<TickRecord>(&key, &entry.value))
            .transpose()?;
        let Some(last) = last
            .filter(|last| last.times == times)
            .and_then(|last| Timestamp::from_second(last.claimed).ok())
        else {
            // A new schedule has missed nothing.
            control.commit(claim(now)).await?;
            return Ok(next(now));
        };

        let is_ahead = last.duration_since(now) > AHEAD_MAX;
        if is_ahead && self.others_confirm_the_clock().await {
            let message = format!(
                "schedule {} resumes: it last ran for {last}, on a clock that was ahead",
                schedule.name.name()
            );
            control
                .commit(with_event(
                    claim(now),
                    "schedule",
                    Some(&schedule.name.app_name()),
                    &message,
                ))
                .await?;
            return Ok(now);
        }
        self.invoker
            .schedules
            .set_blocked(&schedule.name, is_ahead.then_some(last));
        if is_ahead {
            return Ok(now.saturating_add(AHEAD_RECHECK).unwrap_or(now));
        }

        let Some(tick) = timetable.due(last, now) else {
            return Ok(next(last));
        };
        self.claim_and_run(schedule, tick, claim(tick.at), permit).await?;
        Ok(next(tick.at))
    }

    /// Commits the `claim` of a tick, and then starts its run in the background, unless the tick was missed.
    async fn claim_and_run(
        &self,
        schedule: &ScheduleRecord,
        tick: Tick,
        claim: Transaction,
        permit: SemaphorePermit<'static>,
    ) -> Result<(), DeployError> {
        let had_failed = self
            .last_run(&schedule.name)
            .await?
            .is_some_and(|run| run.outcome == Outcome::Failed);
        let (outcome, detail) = if tick.runs {
            (Outcome::Started, String::new())
        } else {
            (
                Outcome::Missed,
                "no controller was the leader at the scheduled time".to_owned(),
            )
        };
        let run = RunRecord {
            v: VERSION,
            at: tick.at.as_second(),
            outcome,
            detail,
        };
        let write = with_run(claim, schedule, &run, !tick.runs);

        // The task is not cancelled between the claim and the call, and a drain waits for it.
        let this = self.clone();
        let schedule = schedule.clone();
        let (claimed, result) = tokio::sync::oneshot::channel();
        self.invoker.tasks.tracker.spawn(async move {
            let control = this.deployer.control();
            let _permit = permit;
            let committed = match control.commit(write.clone()).await {
                Err(CommitError::Unconfirmed) => control.commit(write).await,
                committed => committed,
            };
            let is_claimed = committed.is_ok();
            let _ = claimed.send(committed);
            if is_claimed && tick.runs {
                // A schedule that keeps failing must not push all other events out.
                let is_news = |outcome| (outcome == Outcome::Failed) != had_failed;
                let run = this.run_schedule(&schedule, tick.at, BY_LATTICE, is_news);
                this.invoker.tasks.abort.run_until_cancelled(run).await;
            } else if is_claimed {
                this.runs.count(Outcome::Missed);
            }
        });
        result.await.unwrap_or(Err(CommitError::Closed))?;
        Ok(())
    }

    /// Whether most of the nearest hosts have the same time as this host. If this host's clock were behind instead, resuming
    /// a schedule would repeat ticks.
    async fn others_confirm_the_clock(&self) -> bool {
        let Some(mesh) = &self.mesh else { return false };
        let others = mesh
            .serving_hosts()
            .unwrap_or_default()
            .into_keys()
            .filter(|name| *name != *mesh.name());
        let facts = join_all(
            others
                .take(4)
                .map(async |name| mesh.facts_of(name.as_str()).await),
        )
        .await;
        let agrees =
            |facts: &&HostFacts| i128::from(facts.clock_skew_ms.unsigned_abs()) < AHEAD_MAX.as_millis() / 2;
        2 * facts.iter().flatten().filter(agrees).count() > facts.len()
    }

    /// The time of a schedule's last tick, if this host is a controller.
    pub async fn last_tick(&self, name: &ScheduleName) -> Result<Option<Timestamp>, DeployError> {
        let Some(entry) = self.deployer.control().get(&format!("{TICKS}{name}")).await? else {
            return Ok(None);
        };
        Ok(Timestamp::from_second(decode::<TickRecord>(&entry.key, &entry.value)?.claimed).ok())
    }

    /// Forgets the last tick of a schedule if it lies in the future. The schedule then continues as if it were new.
    pub async fn resume_schedule(&self, name: &ScheduleName, by: &str) -> Result<(), DeployError> {
        if self
            .last_tick(name)
            .await?
            .is_some_and(|last| last.duration_since(Timestamp::now()) > AHEAD_MAX)
        {
            self.deployer
                .control()
                .commit(Transaction::by(by).delete(format!("{TICKS}{name}")))
                .await?;
            self.invoker.schedules.set_blocked(name, None);
        }
        Ok(())
    }

    /// The last run of a schedule, if this host is a controller.
    pub async fn last_run(&self, name: &ScheduleName) -> Result<Option<RunRecord>, DeployError> {
        let entry = self.deployer.control().get(&format!("{RUNS}{name}")).await?;
        Ok(entry.map(|entry| decode(&entry.key, &entry.value)).transpose()?)
    }

    /// Makes the call of a schedule that was due `at`, and records its result: with an event if the outcome `is_news`.
    pub async fn run_schedule(
        &self,
        schedule: &ScheduleRecord,
        at: Timestamp,
        by: &str,
        is_news: impl FnOnce(Outcome) -> bool,
    ) -> RunRecord {
        let started = Instant::now();
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let (outcome, detail) = loop {
            match self.invoker.run_schedule(&schedule.actor, &schedule.call).await {
                Ok(detail) => break (Outcome::Ok, detail),
                Err(failure) if failure.may_have_started || started.elapsed() >= START_MAX => {
                    break (Outcome::Failed, failure.detail);
                }
                Err(_) => sleep(backoff.next_pause()).await,
            }
        };

        self.runs.count(outcome);
        let name = schedule.name.as_str();
        let actor = schedule.actor.as_str();
        match outcome {
            Outcome::Ok => tracing::debug!(schedule = name, actor, %at, detail, "a schedule ran"),
            _ => tracing::warn!(schedule = name, actor, %at, detail, "a schedule failed"),
        }

        let run = RunRecord {
            v: VERSION,
            at: at.as_second(),
            outcome,
            detail,
        };
        let write = with_run(Transaction::by(by), schedule, &run, is_news(outcome));
        if let Err(error) = self.deployer.control().commit(write).await {
            tracing::warn!(schedule = name, %error, "failed to record the result of a schedule");
        }
        run
    }
}

fn with_run(write: Transaction, schedule: &ScheduleRecord, run: &RunRecord, has_event: bool) -> Transaction {
    let name = &schedule.name;
    let write = write.put(format!("{RUNS}{name}"), encode(run));
    if !has_event {
        return write;
    }
    let message = format!(
        "run of schedule {} ({}: {})",
        name.name(),
        <&str>::from(run.outcome),
        run.detail
    );
    with_event(write, "schedule", Some(&name.app_name()), &message)
}
