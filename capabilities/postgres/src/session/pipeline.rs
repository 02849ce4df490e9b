//! Runs statements as one transaction. The session sends all known statements before it reads an answer.
//!
//! After an error, the server refuses the rest of the transaction. One cancel request therefore ends all statements, and `COMMIT`
//! can travel with them, unless the host may still refuse a result.

use std::sync::Arc;
use std::time::Instant;

use futures::future::{maybe_done, poll_immediate};
use weft_capabilities::sql::batch::Outputs;
use weft_capabilities::sql::execution::{Effect, Output};
use weft_capabilities::sql::{SqlError, SqlValue};

use super::{Cleanup, Failure, Lease, Session, Step, lost};
use crate::plain::leaves_no_state;
use crate::prepared::Prepared;
use crate::standalone::Standalone;
use crate::{error, script, statement};

/// The state of the commit that may travel with the last statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Commit {
    NotSent,
    Sent,
    /// The server has committed, or has rolled back because it could not.
    Ended,
}

/// One attempt to run statements.
struct Attempt<'a> {
    steps: &'a [Step<'a>],
    may_send_commit: bool,
    is_repeated: bool,
    /// Whether it has failed only because of something that the session had remembered.
    is_outdated: bool,
    commit: Commit,
    outputs: Outputs,
}

impl Session {
    /// Returns how `text` runs outside a transaction, and whether it is plain.
    fn classify(&self, text: &str) -> Result<(Standalone, bool), SqlError> {
        if let Some(kept) = self.statements.peek(text) {
            return Ok((kept.standalone, kept.leaves_no_state));
        }
        statement::check(text, true)?;
        let is_plain = leaves_no_state(text);
        Ok((Standalone::classify(text, is_plain), is_plain))
    }

    /// Returns the statements of the first `steps` that can be sent together. Only the first one may need to be prepared, because a
    /// statement can depend on the effects of those before it.
    async fn next_statements(&mut self, steps: &[Step<'_>]) -> Result<Vec<Arc<Prepared>>, Failure> {
        let mut statements = Vec::with_capacity(steps.len());
        for step in steps {
            // Behind a pooler, a description is valid only for the initial search path and role. Only a new one shows whether
            // a blob still goes into a column of bytes.
            let has_blob = || step.params.iter().any(|param| matches!(param, SqlValue::Blob(_)));
            let is_valid = !(self.is_pooled && (self.needs_reset || has_blob()));
            self.statements.forget_if_rounding(step.text, step.params);
            let kept = self.statements.get(step.text, self.canceller.schema_changes());
            let prepared = match kept.filter(|kept| is_valid && kept.check(step.params).is_ok()) {
                Some(kept) => kept.clone(),
                None if statements.is_empty() => {
                    let prepared = self.prepared(step.text, true).await?;
                    prepared.check(step.params).map_err(Failure::Reported)?;
                    prepared
                }
                None => break,
            };
            self.needs_reset |= !prepared.leaves_no_state;
            statements.push(prepared);
        }
        Ok(statements)
    }

    async fn run_all(&mut self, attempt: &mut Attempt<'_>) -> Result<(), Failure> {
        while attempt.outputs.count() < attempt.steps.len() {
            let steps = &attempt.steps[attempt.outputs.count()..];
            let mut together = steps;
            if attempt.is_repeated && self.needs_reset {
                // An earlier statement may have changed the search path.
                self.statements.remove(steps[0].text);
                together = &steps[..1];
            }
            let statements = self.next_statements(together).await?;
            // Behind a pooler, a named statement must be closed before the commit, and a caller's state must be removed.
            let must_clean_up = self.is_pooled && (self.needs_reset || statements[0].statement.is_some());
            if attempt.may_send_commit
                && statements.len() == steps.len()
                && !must_clean_up
                && !self.must_announce
            {
                (attempt.commit, self.has_sent_commit) = (Commit::Sent, true);
            }
            match self.exchange(steps, &statements, attempt).await {
                Ok(done) => done?,
                Err(error) if error::is_stale(&error) => {
                    self.statements.clear();
                    attempt.is_outdated = true;
                    return Err(Failure::Reported(SqlError::Busy));
                }
                Err(error) => return Err(self.failure(error)),
            }
        }
        Ok(())
    }

    /// Takes one round trip.
    async fn exchange(
        &self,
        steps: &[Step<'_>],
        statements: &[Arc<Prepared>],
        attempt: &mut Attempt<'_>,
    ) -> Result<Result<(), Failure>, tokio_postgres::Error> {
        self.stream_state.descriptions().expected.clear();
        let mut sent = Vec::with_capacity(statements.len());
        for (step, prepared) in steps.iter().zip(statements) {
            // The first poll sends the statement.
            let mut running = Box::pin(maybe_done(self.run_prepared(prepared, *step)));
            poll_immediate(&mut running).await;
            sent.push(running);
        }

        // The empty query fails after an error. The transaction then stays open, so that a pooler keeps its connection for the cleanup.
        let mut commit = None;
        if attempt.commit == Commit::Sent {
            let reset = if self.is_pooled {
                self.pool_settings.reset()
            } else {
                String::new()
            };
            commit = Some(
                self.client
                    .simple_query_raw(&format!("SELECT; COMMIT; {reset}"))
                    .await?,
            );
        }

        for mut running in sent {
            running.as_mut().await;
            let output = running.as_mut().take_output().unwrap_or(Ok(Err(Failure::Lost)))?;
            if let Err(failure) =
                output.and_then(|output| attempt.outputs.push(output).map_err(Failure::ResultRefused))
            {
                return Ok(Err(failure));
            }
        }

        let Some(commit) = commit else { return Ok(Ok(())) };
        let committed = script::count_commands(commit).await;
        if !matches!(committed, Err((_, 0))) {
            attempt.commit = Commit::Ended;
        }

        match committed {
            Ok(()) => {}
            Err((error, 2..)) => {
                tracing::warn!(%error, "failed to reset a connection behind a pooler after a commit")
            }
            Err((error, _)) => return Ok(Err(self.failure(error))),
        }
        Ok(Ok(()))
    }
}

impl Lease {
    /// Runs `steps` in a transaction, and commits it.
    pub(super) async fn run_and_commit(
        &mut self,
        steps: &[Step<'_>],
        is_batch: bool,
        deadline: Instant,
    ) -> Result<Vec<Output>, Failure> {
        let session = self.session.as_deref().ok_or(Failure::Lost)?;
        let mut only_reads = true;
        let mut is_plain = !session.needs_reset;
        for (index, step) in steps.iter().enumerate() {
            let classified = session
                .classify(step.text)
                .inspect_err(|_| self.failed_step = Some(index));
            let (standalone, leaves_no_state) = classified.map_err(Failure::Reported)?;
            only_reads &= standalone == Standalone::Reads;
            is_plain &= leaves_no_state;
        }

        let begin = match (is_batch, is_plain) {
            (false, true) => "BEGIN",
            (false, false) => "BEGIN; DISCARD SEQUENCES",
            (true, true) => "BEGIN ISOLATION LEVEL READ COMMITTED",
            (true, false) => "BEGIN ISOLATION LEVEL READ COMMITTED; DISCARD SEQUENCES",
        };

        let new_attempt = |may_send_commit| Attempt {
            steps,
            may_send_commit,
            commit: Commit::NotSent,
            is_repeated: false,
            is_outdated: false,
            outputs: Outputs::default(),
        };
        let mut attempt =
            new_attempt(only_reads || is_batch && steps.iter().all(|step| step.effect == Effect::Changes));
        let mut ran = self.attempt(begin, &mut attempt, deadline).await;

        if attempt.is_outdated && ran.is_err() {
            attempt = Attempt {
                is_repeated: true,
                ..new_attempt(false)
            };
            ran = self.own("ROLLBACK", deadline).await;
            if ran.is_ok() {
                ran = self.attempt(begin, &mut attempt, deadline).await;
            }
        }

        self.failed_step = Some(attempt.outputs.count()).filter(|index| *index < steps.len());
        if attempt.commit == Commit::Ended && self.left == Cleanup::Transaction {
            self.ended();
        }

        match (ran, attempt.commit) {
            (Ok(()), Commit::NotSent) => self.commit(deadline).await?,
            (Ok(()), _) => {}
            (Err(Failure::Lost), Commit::NotSent) if Instant::now() >= deadline => {
                return Err(Failure::Reported(SqlError::DeadlineExceeded));
            }
            (Err(Failure::Lost), Commit::NotSent) => return Err(Failure::Reported(lost())),
            (Err(Failure::ResultRefused(error)), Commit::NotSent) => return Err(Failure::Reported(error)),
            (Err(Failure::ResultRefused(_)), _) if !only_reads => return Err(Failure::Lost),
            // As after a refused result, the caller finds out whether a view may have written.
            (Err(Failure::Lost), _) if only_reads => return Err(Failure::ResultRefused(lost())),
            // An interrupt has hit a request whose answer the client does not read to its end, such as a preparation.
            (Err(Failure::Reported(SqlError::RolledBack { .. })), _) => {
                return Err(Failure::Reported(SqlError::DeadlineExceeded));
            }
            (Err(failure), _) => return Err(failure),
        }
        Ok(attempt.outputs.finish())
    }

    async fn attempt(
        &mut self,
        begin: &'static str,
        attempt: &mut Attempt<'_>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        self.begin(begin);
        let assumes_settings = attempt.may_send_commit;
        self.send_begin(assumes_settings, deadline).await?;
        let before = std::mem::replace(&mut self.left, Cleanup::Statement);
        let session = self.session.as_deref_mut().ok_or(Failure::Lost)?;
        let canceller = session.canceller.clone();
        let watched = super::watch(
            &mut self.sent_begin,
            &canceller,
            session.run_all(attempt),
            deadline,
        )
        .await;
        attempt.is_outdated |=
            matches!(&watched.begin, Some(Err(error)) if super::begin::is_of_other_settings(error));
        self.settle(watched, before)
    }
}
