//! Stores the outcomes of a worker's attempts.
//!
//! An outcome that the database refuses is retried on its own, so it never holds up other jobs. Its job keeps its lease
//! meanwhile. If the worker gives up, the lease expires, and the job runs again.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;
use weft_capabilities::SqlError;
use weft_capabilities::sql::jobs::{Claimed, Jobs, Release};
use weft_runtime::link::queue::AttemptCounts;

use super::attempt::Ended;
use super::leases::Leases;

/// How often the database may reject an outcome before the worker gives it up.
const REJECTIONS_MAX: u32 = 3;
/// The pause before an outcome is stored again grows by this much with each failure, up to the maximum.
const RETRY_STEP: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// The number of waiting outcomes from which the worker claims no more jobs.
const WAITING_MAX: usize = 256;

/// The outcomes that are not stored yet.
#[derive(Default)]
pub(super) struct Outcomes(Vec<Outcome>);

struct Outcome {
    job: Arc<Claimed>,
    ended: Ended,
    failures: u32,
    rejections: u32,
    retry_at: Instant,
}

impl Outcomes {
    pub(super) fn push(&mut self, job: Arc<Claimed>, ended: Ended) {
        self.0.push(Outcome {
            job,
            ended,
            failures: 0,
            rejections: 0,
            retry_at: Instant::now(),
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= WAITING_MAX
    }

    /// Whether a job is about to be recorded as dead.
    pub(super) fn has_dead(&self) -> bool {
        let is_dead = |ended: &Ended| {
            ended
                .as_ref()
                .is_err_and(|failed| failed.release == Release::Dead)
        };
        self.0.iter().any(|outcome| is_dead(&outcome.ended))
    }

    /// Stores the outcomes that are due. New successes share one statement.
    ///
    /// # Errors
    /// The last error of the database.
    pub(super) async fn store(
        &mut self,
        jobs: &Jobs<'_>,
        leases: &Leases,
        counts: &AttemptCounts,
    ) -> Result<(), SqlError> {
        let now = Instant::now();
        let is_new_success = |outcome: &mut Outcome| outcome.ended.is_ok() && outcome.failures == 0;
        let mut batches = vec![Vec::from_iter(self.0.extract_if(.., is_new_success))];
        let others = self.0.extract_if(.., |outcome| outcome.retry_at <= now);
        batches.extend(others.map(|outcome| vec![outcome]));
        let mut result = Ok(());
        for batch in batches {
            // The other outcomes would wait just as long for a database that does not answer.
            if result.as_ref().is_err_and(|error| !is_rejection(error)) {
                self.0.extend(batch);
                continue;
            }
            match store_batch(jobs, &batch).await {
                Ok(()) => batch.iter().for_each(|outcome| outcome.stored(leases, counts)),
                Err(error) => {
                    let left = batch
                        .into_iter()
                        .filter_map(|outcome| outcome.failed(&error, leases));
                    self.0.extend(left);
                    result = Err(error);
                }
            }
        }
        result
    }
}

/// Stores any number of successes, or one failure.
async fn store_batch(jobs: &Jobs<'_>, batch: &[Outcome]) -> Result<(), SqlError> {
    let [
        Outcome {
            job,
            ended: Err(failed),
            rejections,
            ..
        },
    ] = batch
    else {
        return jobs
            .finish(&Vec::from_iter(batch.iter().map(|outcome| &*outcome.job)))
            .await;
    };
    let reason = match rejections {
        0 => failed.reason.clone(),
        // The database's encoding may lack a character of the reason.
        1 => ascii(&failed.reason),
        _ => "unknown: the database refused to store the reason".to_owned(),
    };
    jobs.release(job, failed.release, &reason).await
}

impl Outcome {
    fn stored(&self, leases: &Leases, counts: &AttemptCounts) {
        leases.remove(&self.job);
        let counter = match self.ended.as_ref().map_err(|failed| failed.release) {
            Ok(()) => &counts.done,
            Err(Release::Retry(_)) => &counts.failed,
            Err(Release::Postpone(_)) => &counts.postponed,
            Err(Release::Dead) => &counts.dead,
        };
        counter.fetch_add(1, Relaxed);
    }

    /// Returns the outcome if it should be stored again later.
    fn failed(mut self, error: &SqlError, leases: &Leases) -> Option<Self> {
        self.rejections += u32::from(is_rejection(error));
        if self.rejections >= REJECTIONS_MAX {
            tracing::warn!(job = self.job.id, %error, "failed to store the outcome of a job: the job will run again");
            leases.remove(&self.job);
            return None;
        }
        self.retry_at = Instant::now() + (RETRY_STEP * self.failures).min(RETRY_MAX);
        self.failures = self.failures.saturating_add(1);
        Some(self)
    }
}

/// Whether the database has refused the statement itself, so that waiting does not help.
fn is_rejection(error: &SqlError) -> bool {
    matches!(
        error,
        SqlError::Syntax { .. }
            | SqlError::Constraint { .. }
            | SqlError::TooLarge { .. }
            | SqlError::Denied { .. }
            | SqlError::Backend { .. }
    )
}

/// Writes the characters outside of ASCII as escapes, such as `\u{20ac}`.
fn ascii(text: &str) -> String {
    let escaped = text.chars().map(|c| {
        if c.is_ascii() {
            c.to_string()
        } else {
            c.escape_unicode().to_string()
        }
    });
    escaped.collect()
}
