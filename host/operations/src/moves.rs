//! Drives moves, which copy a provider's data to another backend or host while the provider is in use.
//!
//! [`begin`] writes the record of a move. The leader then runs one task for it, which repeats [`Mover::advance`]: it
//! *observes* the records and the hosts, *decides* with the pure function [`decide`], and *executes* that action. An action
//! either handles [`data`], or [`writes`] the next step into the record. Each host's reconciler applies that step, and the
//! task waits for all hosts before it continues:
//!
//! 1. `Checking`: the new store must respond, and must be empty unless its data may be replaced.
//! 2. `Copying`: the leader copies all data and reads it back, while the hosts track the keys and objects that they write.
//! 3. `Holding`: the hosts pause writes.
//! 4. `Draining`: the hosts copy their [`tracked`] writes. In a database, the leader copies the rows that have changed.
//! 5. `Switched`: the provider's record names the new store, and the hosts switch to it. They resume their writes when the
//!    record of the move is deleted. The leader then does the [`cleanup`] of both databases.
//!
//! A *pass* is one attempt from `Copying` on. A new pass begins if tracked writes may have been lost, or if the pause
//! takes too long. The third pause without a switch ends the move, and the error names its [`blockers`].
//! A new leader knows nothing about the running pass and begins another, so a leader may be killed at any moment.

mod begin;
mod blockers;
mod cleanup;
mod data;
mod error;
mod files;
mod hosts;
mod neighbours;
mod prepare;
mod reports;
mod schema;
mod state;
mod tables;
mod tracked;
mod writes;

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_capabilities::{Backoff, error_chain};
use weft_compose::encoding::decode;
use weft_compose::migration::{
    Action, BackendConfig, Companion, MigrationRecord, Observed, PAUSE_TIMEOUT, Step, decide,
};
use weft_compose::record::ProviderRecord;
use weft_compose::{ProviderName, key};
use weft_control_plane::deploy::Deployer;
use weft_control_plane::progress::Progress;
use weft_control_plane::view::LatticeView;
use weft_lattice::control::{CommitError, ControlStore, Transaction};
use weft_observability::step;
use weft_observability::trace::step::traced_as;

pub use self::begin::{BeginError, MoveOptions};
use self::data::{CopyOutcome, tables_of};
use self::error::DriveError;
use self::hosts::Runs;
pub use self::reports::{MoveReports, Report};
use self::state::{Move, Participants, Pass};
pub use self::tracked::TrackedWriteCopier;
use self::writes::Stored;

/// How often the other hosts are checked while a move waits for them.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a controller checks whether it has become the leader, which drives moves.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// By this time in a pause, each host that cannot stop its writes has a condition that says why.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);
/// The pause after a failure. It doubles with each one, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// Drives moves.
#[derive(Clone)]
pub struct Mover {
    /// Stores the records of moves.
    pub control: Arc<dyn ControlStore>,
    /// The state that this host has applied.
    pub progress: watch::Receiver<Progress>,
    /// The other hosts, if this one is in a lattice.
    pub mesh: Option<Arc<dyn LatticeView>>,
    /// The state of the moves.
    pub reports: Arc<MoveReports>,
    /// Copies files between hosts.
    pub backups: crate::backup::Backups,
    /// Checks the deploy that follows a move.
    pub deployer: Deployer,
}

/// The state on which one action is decided.
struct Observation {
    /// The record of the move.
    current: Stored<MigrationRecord>,
    /// `None` if the provider was deleted.
    provider: Option<Stored<ProviderRecord>>,
    /// The other hosts that write to the old store.
    writers: Runs,
    facts: Observed,
}

impl Mover {
    /// Drives all moves until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        let mut driven: HashSet<ProviderName> = HashSet::new();
        let mut cleaning = JoinSet::new();
        cleaning.spawn(self.clone().keep_cleaning_up());

        loop {
            let desired = self.progress.borrow_and_update().desired.clone();
            let leads = self.leads();
            for (name, record) in &desired.migrations {
                if leads && record.is_active() && driven.insert(name.clone()) {
                    tasks.spawn(self.clone().drive_while_leading(name.clone()));
                }
            }

            tokio::select! {
                () = stop.cancelled() => return,
                changed = self.progress.changed() => if changed.is_err() { return },
                () = sleep(LEADER_POLL_INTERVAL), if !leads => {}
                Some(ended) = tasks.join_next() => if let Ok(name) = ended {
                    self.reports.remove(&name);
                    driven.remove(&name);
                },
            }
        }
    }

    /// Whether this host drives the moves of the lattice.
    fn leads(&self) -> bool {
        self.mesh.as_ref().is_none_or(|mesh| mesh.leads())
    }

    /// Drives one move, and stops even within a step if this host loses the lead. Two drivers would overwrite each other's copies.
    async fn drive_while_leading(self, name: ProviderName) -> ProviderName {
        let lost = async {
            while self.leads() {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = self.clone().drive(&name) => {}
            () = lost => {}
        }

        // This host's copy of the records may show the move as running for a moment.
        sleep(BACKOFF_MIN).await;
        name
    }

    async fn drive(mut self, name: &ProviderName) {
        let mut state = Move::default();
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);

        while self.leads() {
            match self.advance(name, &mut state).await {
                Ok(ControlFlow::Break(())) => return,
                Ok(ControlFlow::Continue(())) => backoff.reset(),
                // A concurrent change was committed first, so retry immediately.
                Err(DriveError::Commit(CommitError::Conflict { .. })) => {}
                Err(error) => {
                    self.reports.set_waiting(name, Some(error_chain(&error)));
                    sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Takes one action, or breaks if the move has ended.
    async fn advance(
        &mut self,
        name: &ProviderName,
        state: &mut Move,
    ) -> Result<ControlFlow<()>, DriveError> {
        let stored = self.read::<MigrationRecord>(&key::migration(name)).await?;
        let Some(current) = stored.filter(|stored| stored.record.is_active()) else {
            return Ok(ControlFlow::Break(()));
        };

        // The observations of an earlier move of this provider do not apply to this move.
        if state.started_at != current.record.at {
            *state = Move::new(&current.record, self.neighbours(name));
            self.reports.update(name, |report| report.log = None);
            self.reports.needs_cleanup.notify_one();
        }

        let seen = self.observe(current, state).await?;
        let action = decide(&seen.current.record, &seen.facts);
        self.execute(action, &seen, state).await
    }

    async fn observe(
        &self,
        current: Stored<MigrationRecord>,
        state: &mut Move,
    ) -> Result<Observation, DriveError> {
        let record = &current.record;
        let name = &record.provider;
        let provider = self.read::<ProviderRecord>(&key::provider(name)).await?;
        let writers = self.runs(record, &mut state.left);

        let pass = &mut state.pass;
        let paused_since = pass.paused_since.unwrap_or_else(Instant::now);
        pass.paused_since = record.step.pauses_writes().then_some(paused_since);

        // A stored move that an earlier release has begun may run beside a rollout.
        let (_, rollout) = self.rollout_of::<DriveError>(&name.app_name()).await?;
        let beside_rollout = rollout.map(|revision| {
            format!("revision {revision} is being rolled out, which would undo the move: try again after the rollout")
        });

        let facts = Observed {
            provider: provider.as_ref().map(|stored| BackendConfig::of(&stored.record)),
            same_runs: pass.participants == Some(self.participants(record, &writers)),
            missing: self.missing_hosts(record, &writers, &state.left),
            writing_hosts: self.writing_hosts(record, &writers, &state.left),
            applied: self.is_applied(current.modified).await,
            checked: pass.checked.clone(),
            created: state.tables.created.clone(),
            copied: pass.copied,
            // A host applies `Draining` by copying its tracked writes. The leader then has work only if the new store may
            // have lost keys.
            drained: pass.drained || self.tracks_writes(name) && pass.watched.is_none(),
            refused: pass.refused.clone().or(beside_rollout),
            paused_too_long: record.step.pauses_writes()
                && (pass.pause_ended.is_some() || paused_since.elapsed() > PAUSE_TIMEOUT),
            companions: self.companions(record),
        };
        Ok(Observation {
            current,
            provider,
            writers,
            facts,
        })
    }

    async fn execute(
        &mut self,
        action: Action,
        seen: &Observation,
        state: &mut Move,
    ) -> Result<ControlFlow<()>, DriveError> {
        let record = &seen.current.record;
        let name = &record.provider;

        match action {
            Action::Wait(reason) => {
                // Waits while writes are paused are too short to report.
                self.reports
                    .set_waiting(name, (!record.step.pauses_writes()).then_some(reason));

                let is_blocked = state
                    .pass
                    .paused_since
                    .is_some_and(|since| since.elapsed() > BLOCKED_AFTER);
                if is_blocked
                    && record.step == Step::Holding
                    && !std::mem::replace(&mut state.pass.has_asked_hosts, true)
                {
                    self.note_blockers(&seen.current, state).await;
                }

                let _ = timeout(POLL_INTERVAL, self.progress.changed()).await;
            }
            Action::Check => {
                let checked = self.check(record, seen.current.modified, &mut state.tables);
                state.pass.checked = Some(traced_as(span(record, "check"), checked, Clone::clone).await);
            }
            Action::Copy => {
                self.until_ended(&seen.current, self.copy_while_used(record, state).boxed())
                    .await?
            }
            Action::Drain => self.drain_within_pause(record, state).await,
            Action::Put(next) if next.pass != record.pass => self.begin_pass(seen, &next, state).await?,
            Action::Put(next) if next.step == Step::Holding && state.recorded.log.is_some() => {
                self.until_ended(
                    &seen.current,
                    self.pause_when_caught_up(seen, &next, state).boxed(),
                )
                .await?;
            }
            Action::Put(next) => {
                self.commit_step(writes::step(&seen.current, &next), &next)
                    .await?
            }
            Action::Switch(next) => self.switch(seen, &next, &mut state.pass).await?,
            Action::End => {
                // The deploy that follows should find both databases in order. Writes are paused, so this cannot wait for the lock.
                let has_leftovers = state.recorded != Default::default();
                let app = name.app_name();
                let _no_deploys = has_leftovers.then(|| self.deployer.exclude_deploys(&app).now_or_never());

                self.control.commit(writes::end(&seen.current)).await?;
                let moved = seen.facts.provider.as_ref() == Some(&record.to);
                tracing::info!(provider = name.as_str(), moved, "data move finished");

                if has_leftovers {
                    self.wait_for_cleanup(name).await;
                }
                return Ok(ControlFlow::Break(()));
            }
        }

        Ok(ControlFlow::Continue(()))
    }

    async fn begin_pass(
        &self,
        seen: &Observation,
        next: &MigrationRecord,
        state: &mut Move,
    ) -> Result<(), DriveError> {
        if seen.current.record.step.pauses_writes() {
            self.note_blockers(&seen.current, state).await;
            state.count_failed_pause();
            if state.pass.refused.is_some() {
                return Ok(());
            }
        }

        if seen.current.record.step != Step::Checking {
            // Wait first, because the cause of the new pass may persist.
            sleep(BACKOFF_MIN).await;
        }

        self.commit_step(writes::step(&seen.current, next), next).await?;
        state.pass = Pass::new(self.participants(next, &seen.writers));
        Ok(())
    }

    async fn copy_while_used(&self, record: &MigrationRecord, state: &mut Move) -> Result<(), DriveError> {
        let name = &record.provider;
        self.reports.set_waiting(name, None);

        match traced_as(
            span(record, "copy"),
            self.copy(record, state),
            ToString::to_string,
        )
        .await
        {
            Ok(CopyOutcome::Complete) => {
                state.pass.copied = true;
                self.reports.update(name, |report| report.was_copied = true);
            }
            Ok(CopyOutcome::CreatedTables) => {}
            Err(error) => state.note_failure(error)?,
        }
        Ok(())
    }

    /// Runs a long step, and drops it if the move is cancelled meanwhile.
    async fn until_ended(
        &self,
        current: &Stored<MigrationRecord>,
        step: BoxFuture<'_, Result<(), DriveError>>,
    ) -> Result<(), DriveError> {
        let has_ended = |progress: &Progress| {
            let now = progress.desired.migrations.get(&current.record.provider);
            progress.desired.index >= current.modified
                && !now.is_some_and(|now| now.is_active() && now.at == current.record.at)
        };
        let mut progress = self.progress.clone();
        tokio::select! {
            done = step => done,
            Ok(_) = progress.wait_for(has_ended) => Ok(()),
        }
    }

    /// Begins the pause. The log has grown while views were refreshed or other moves were awaited, so the copy catches up first.
    async fn pause_when_caught_up(
        &self,
        seen: &Observation,
        next: &MigrationRecord,
        state: &mut Move,
    ) -> Result<(), DriveError> {
        let record = &seen.current.record;
        match traced_as(
            span(record, "catch up"),
            self.catch_up(record, state),
            ToString::to_string,
        )
        .await
        {
            Ok(()) => self.commit_step(writes::step(&seen.current, next), next).await,
            Err(error) => state.note_failure(error),
        }
    }

    /// Completes the copy. Writes are waiting, so a failure ends the pause instead of being retried.
    async fn drain_within_pause(&self, record: &MigrationRecord, state: &mut Move) {
        let paused = state.pass.paused_since.map(|since| since.elapsed());
        let time_left = PAUSE_TIMEOUT.saturating_sub(paused.unwrap_or_default());

        let drained = traced_as(
            span(record, "drain"),
            self.drain(record, state),
            ToString::to_string,
        );
        match timeout(time_left, drained).await {
            Ok(Ok(())) => state.pass.drained = state.pass.pause_ended.is_none(),
            Ok(Err(error)) => {
                if let Err(error) = state.note_failure(error) {
                    let why = error_chain(&error);
                    state.pass.pause_ended =
                        Some(format!("the move could not switch within three pauses: {why}"));
                    self.reports.set_waiting(&record.provider, Some(why));
                }
            }
            Err(_) => state.note_timed_out_pause(),
        }
    }

    async fn switch(
        &self,
        seen: &Observation,
        next: &MigrationRecord,
        pass: &mut Pass,
    ) -> Result<(), DriveError> {
        let app = self.read(&key::app(&next.provider.app_name())).await?;
        let (Some(provider), Some(app)) = (&seen.provider, app) else {
            return Err(DriveError::NotYet("the provider's app has been deleted"));
        };

        let write = writes::switch(&seen.current, next, provider, app, &pass.compared);
        self.commit_step(write, next).await?;

        // The hosts get the time of a whole pause to apply the switch.
        pass.paused_since = None;
        Ok(())
    }

    async fn commit_step(&self, write: Transaction, next: &MigrationRecord) -> Result<(), DriveError> {
        self.control.commit(write).await?;
        tracing::info!(provider = next.provider.as_str(), step = %next.step, pass = next.pass, reason = next.reason, "data move reached its next step");
        Ok(())
    }

    async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Stored<T>>, DriveError> {
        let Some(entry) = self.control.get(key).await? else {
            return Ok(None);
        };
        Ok(Some(Stored {
            record: decode(key, &entry.value)?,
            modified: entry.modified,
        }))
    }

    fn participants(&self, record: &MigrationRecord, writers: &Runs) -> Participants {
        Participants {
            pass: record.pass,
            writers: writers.clone(),
            target: self.run_of_target(record),
        }
    }

    /// The other moves that the same deploy began.
    fn companions(&self, record: &MigrationRecord) -> Vec<Companion> {
        let desired = self.progress.borrow().desired.clone();
        let others = desired.migrations.values().filter(|other| {
            other.provider != record.provider
                && other.provider.app_name() == record.provider.app_name()
                && other.at == record.at
        });

        let companions = others.map(|other| Companion {
            record: MigrationRecord::clone(other),
            was_copied: self
                .reports
                .report(&other.provider)
                .is_some_and(|report| report.was_copied),
        });
        companions.collect()
    }
}

fn span(record: &MigrationRecord, action: &str) -> tracing::Span {
    step!(
        "migration step",
        weft.provider = record.provider.as_str(),
        weft.action = action,
        weft.pass = record.pass
    )
}
