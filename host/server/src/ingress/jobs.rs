//! Workers, which run the jobs of queues.
//!
//! Every host has one worker for each queue. The worker claims jobs only while its host runs the queue's actor, but it always
//! counts them, so that a queue whose actor runs nowhere is still reported. Each round of the worker renews its claims,
//! records the outcomes of ended attempts, and claims as many jobs as it has free slots. It then waits for a job to end, for
//! a notification, or for the next job to become due. [`attempt`] runs one job.
//!
//! A worker ends when its queue leaves the snapshot or its host drains, after its running jobs have ended.

mod attempt;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::broadcast::{self, error::RecvError};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};
use weft_capabilities::sql::jobs::{Claimed, Counts, LEASE, Release};
use weft_capabilities::{Backoff, SqlError};
use weft_compose::link_options::CONCURRENCY_DEFAULT;
use weft_remote::called_by;
use weft_runtime::clock::seconds_now;
use weft_runtime::link::queue::QueueLink;

use self::attempt::Ended;
use super::triggers::Context;

/// How often an idle worker looks for jobs. Polling finds the jobs that no notification has announced.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a claim that got nothing although a job was due, because another host is claiming that job.
const CONTENTION_PAUSE: Duration = Duration::from_millis(20);
/// How often the jobs are counted, at most.
const COUNT_INTERVAL: Duration = Duration::from_secs(15);
/// Counting a long queue takes long, so the pause after a count is at least this many times its duration.
const COUNT_PAUSE_FACTOR: u32 = 100;
/// The bounds of the pause after a failed statement.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How long statements must fail before that is a condition. A busy database or a failover causes shorter failures.
const CONDITION_AFTER: Duration = Duration::from_secs(2);

/// Starts a worker for each queue of the current snapshot that has none.
pub(crate) fn start_workers(context: &Arc<Context>) {
    for queue in context.state.load().queues.values() {
        if !queue.state.has_worker.swap(true, Relaxed) {
            let worker = Worker::new(context.clone(), queue.clone());
            context
                .tasks
                .tracker
                .spawn_on(worker.run(), &context.tasks.shared);
        }
    }
}

struct Worker {
    context: Arc<Context>,
    /// The queue in the last snapshot that had it.
    queue: Arc<QueueLink>,
    attempts: JoinSet<Ended>,
    running: HashMap<Id, Arc<Claimed>>,
    /// The attempts whose outcome is not stored yet. They keep their slots and their claims.
    ended: Vec<(Arc<Claimed>, Ended)>,
    /// Whether a job is probably due, so that a claim is worth a write.
    expects_jobs: bool,
    renew_at: Instant,
    count_at: Instant,
    notifications: Option<broadcast::Receiver<String>>,
}

impl Worker {
    fn new(context: Arc<Context>, queue: Arc<QueueLink>) -> Self {
        Self {
            context,
            queue,
            attempts: JoinSet::new(),
            running: HashMap::new(),
            ended: Vec::new(),
            expects_jobs: false,
            renew_at: Instant::now(),
            count_at: Instant::now(),
            notifications: None,
        }
    }

    async fn run(mut self) {
        let (mut backoff, mut failing_since) = (Backoff::new(RETRY_MIN, RETRY_MAX), None);
        loop {
            let is_ending = !self.follow_snapshot() || self.context.drain.is_cancelled();
            let result = called_by(self.queue.caller.clone(), self.round(is_ending)).await;
            // If an outcome can't be stored, its claim expires and another host runs the job again.
            if is_ending && self.running.is_empty() && (self.ended.is_empty() || result.is_err()) {
                return;
            }
            match result {
                Ok(wait) => {
                    backoff.reset();
                    failing_since = None;
                    *self.queue.state.error.lock() = None;
                    self.wait(wait, is_ending).await;
                }
                Err(error) => {
                    self.note_error(&error, *failing_since.get_or_insert_with(Instant::now));
                    sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Takes the queue from the current snapshot. Returns whether the snapshot still has it.
    fn follow_snapshot(&mut self) -> bool {
        let state = self.context.state.load();
        let current = state.queues.get(&self.queue.state.name);
        let Some(current) = current.filter(|current| Arc::ptr_eq(&current.state, &self.queue.state)) else {
            return false;
        };
        if !attempt::runs_here(&state, &current.state.name.actor) {
            self.notifications = None;
        } else if self.notifications.is_none() || !Arc::ptr_eq(current, &self.queue) {
            self.notifications = current.database.job_notifications();
        }
        if current.links.is_empty() && !self.queue.links.is_empty() {
            self.count_at = Instant::now();
        }
        self.queue = current.clone();
        true
    }

    /// Whether this worker runs jobs, and does not only count them.
    fn runs_jobs(&self) -> bool {
        !self.queue.links.is_empty()
            && attempt::runs_here(&self.context.state.load(), &self.queue.state.name.actor)
    }

    /// Does all work that is due. Returns how long the worker may wait afterwards.
    async fn round(&mut self, is_ending: bool) -> Result<Duration, SqlError> {
        while let Some(joined) = self.attempts.try_join_next_with_id() {
            self.note_ended(joined);
        }
        if !is_ending {
            self.queue.prepare().await?;
        }
        // A store that refuses a renewal, for example at its disk limit, may still delete the jobs that have succeeded.
        let renewed = self.renew().await;
        self.store_outcomes().await?;
        renewed?;
        if is_ending {
            return Ok(POLL_INTERVAL);
        }
        let wait = self.claim().await?;
        self.count().await?;
        Ok(wait)
    }

    async fn renew(&mut self) -> Result<(), SqlError> {
        let now = Instant::now();
        if now >= self.renew_at {
            let held = self.running.values().chain(self.ended.iter().map(|(job, _)| job));
            let ids: Vec<_> = held.map(|job| job.id.as_str()).collect();
            self.queue.jobs().renew(&ids).await?;
            self.renew_at = now + LEASE / 5;
        }
        Ok(())
    }

    async fn store_outcomes(&mut self) -> Result<(), SqlError> {
        let (jobs, counts) = (self.queue.jobs(), &self.queue.state.attempts);
        let done: Vec<_> = self
            .ended
            .iter()
            .filter(|(_, ended)| ended.is_ok())
            .map(|(job, _)| &**job)
            .collect();
        jobs.finish(&done).await?;
        counts.done.fetch_add(done.len() as u64, Relaxed);
        self.ended.retain(|(_, ended)| ended.is_err());
        while let Some((job, Err(failed))) = self.ended.last() {
            jobs.release(job, failed.release, &failed.reason).await?;
            let counter = match failed.release {
                Release::Retry(_) => &counts.failed,
                Release::Postpone(_) => &counts.postponed,
                Release::Dead => {
                    self.count_at = self.count_at.min(Instant::now() + POLL_INTERVAL);
                    &counts.dead
                }
            };
            counter.fetch_add(1, Relaxed);
            self.ended.pop();
        }
        Ok(())
    }

    /// Starts as many jobs as there are free slots. Returns the time until it should be called again.
    async fn claim(&mut self) -> Result<Duration, SqlError> {
        let queue = self.queue.clone();
        let slots = queue
            .links
            .iter()
            .filter_map(|(_, options)| options.concurrency)
            .min();
        let free = (slots.unwrap_or(CONCURRENCY_DEFAULT) as usize).saturating_sub(self.running.len());
        if free == 0 || !self.runs_jobs() {
            return Ok(POLL_INTERVAL);
        }
        if self.expects_jobs {
            let claimed = queue.jobs().claim(free).await?;
            self.expects_jobs = claimed.len() == free;
            let is_empty = claimed.is_empty();
            for job in claimed.into_iter().map(Arc::new) {
                let task =
                    self.attempts
                        .spawn(attempt::run(self.context.clone(), queue.clone(), job.clone()));
                self.running.insert(task.id(), job);
            }
            // The end of an attempt begins the next round.
            return Ok(if is_empty { CONTENTION_PAUSE } else { POLL_INTERVAL });
        }
        let due = queue.jobs().next_due().await?;
        self.expects_jobs = due == Some(Duration::ZERO);
        Ok(due.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL))
    }

    /// Counts the jobs for metrics and conditions, and removes finished jobs whose keys have expired.
    async fn count(&mut self) -> Result<(), SqlError> {
        let (begun, state) = (Instant::now(), &self.queue.state);
        if begun < self.count_at {
            return Ok(());
        }
        // A count that fails must not keep jobs waiting. A worker that only counts tries again, to report the failure.
        if self.runs_jobs() {
            self.count_at = begun + COUNT_INTERVAL;
        }
        let counts = self.queue.jobs().counts().await?;
        let needs_attention =
            |counts: Counts| counts.dead > 0 || self.queue.links.is_empty() && !counts.is_empty();
        if !state.counts.lock().replace(counts).is_some_and(needs_attention) {
            state.attention_since.store(seconds_now(), Relaxed);
        }
        let pause = begun.elapsed() * COUNT_PAUSE_FACTOR;
        // A condition should end soon after an operator has retried or cancelled the jobs on any host.
        let is_urgent = self.queue.jobs().sweep().await? || needs_attention(counts);
        self.count_at = begun + pause.max(if is_urgent { POLL_INTERVAL } else { COUNT_INTERVAL });
        Ok(())
    }

    async fn wait(&mut self, wait: Duration, is_ending: bool) {
        let actor = self.queue.state.name.actor.as_str();
        tokio::select! {
            Some(joined) = self.attempts.join_next_with_id() => self.note_ended(joined),
            () = self.queue.state.wake.notified() => self.expects_jobs = true,
            () = notified(&mut self.notifications, actor) => self.expects_jobs = true,
            () = self.context.drain.cancelled(), if !is_ending => {}
            () = sleep_until(Instant::now() + wait) => {}
        }
    }

    fn note_ended(&mut self, joined: Result<(Id, Ended), JoinError>) {
        let (id, ended) = joined.unwrap_or_else(|error| (error.id(), attempt::panicked()));
        self.ended
            .extend(self.running.remove(&id).map(|job| (job, ended)));
    }

    fn note_error(&self, error: &SqlError, failing_since: Instant) {
        let state = &self.queue.state;
        state.note_error(error);
        if failing_since.elapsed() < CONDITION_AFTER {
            return;
        }
        let mut known = state.error.lock();
        if known.is_none() {
            let (actor, provider) = (state.name.actor.as_str(), state.name.provider.as_str());
            tracing::warn!(actor, provider, %error, "failed to use the table of jobs: retrying");
        }
        let reason = match error {
            SqlError::Denied { .. } => {
                format!("{error}: let the database's user create the table, and read and write it")
            }
            _ => error.to_string(),
        };
        *known = Some((
            reason,
            known.as_ref().map_or_else(seconds_now, |(_, since)| *since),
        ));
    }
}

/// Waits until the database announces a job for `actor`, or may have done so.
async fn notified(notifications: &mut Option<broadcast::Receiver<String>>, actor: &str) {
    while let Some(receiver) = notifications {
        match receiver.recv().await {
            Ok(payload) if payload != actor => {}
            Ok(_) | Err(RecvError::Lagged(_)) => {
                // One claim answers all notifications that have arrived.
                *receiver = receiver.resubscribe();
                return;
            }
            Err(RecvError::Closed) => *notifications = None,
        }
    }
    std::future::pending().await
}
