//! Sends `BEGIN` together with the first statements of its transaction.
//!
//! The client ends each statement with `Sync`, so the server would commit those statements one by one if `BEGIN` failed. No cancel
//! request may therefore be sent until `BEGIN` has been answered.

use std::pin::Pin;
use std::time::Instant;

use futures::TryStreamExt as _;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{Error, SimpleQueryMessage, SimpleQueryStream};
use weft_capabilities::sql::SqlError;

use super::{Failure, Session};
use crate::pooler;

/// The commands that begin a transaction, after they were sent.
pub(super) struct SentBegin {
    answers: Pin<Box<SimpleQueryStream>>,
    /// The number of commands up to the last `BEGIN` that have not completed.
    commands_left: usize,
    /// The first value of each row so far.
    values: Vec<String>,
}

/// Whether `BEGIN` has failed in the [assertion](pooler::PoolSettings::assertion) of a pooler's settings.
pub(super) fn is_of_other_settings(error: &Error) -> bool {
    error.code() == Some(&SqlState::DIVISION_BY_ZERO)
}

impl SentBegin {
    /// Sends `begin` without waiting. If `assumes_settings` is set, the transaction fails unless a pooler's connection has the
    /// settings that were last read.
    pub(super) async fn send(
        session: &Session,
        begin: &str,
        assumes_settings: bool,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let mut commands = session.pool_settings.reads() + begin;
        let commands_left = commands[..commands.rfind("BEGIN").unwrap_or(0)]
            .matches(';')
            .count()
            + 1;
        if assumes_settings {
            commands += &session.pool_settings.assertion();
        }
        if session.is_pooled {
            commands = pooler::with_settings(
                &commands,
                deadline.saturating_duration_since(Instant::now()),
                session.canceller.zone(),
            );
        }
        let answers = Box::pin(session.client.simple_query_raw(&commands).await?);
        Ok(Self {
            answers,
            commands_left,
            values: Vec::new(),
        })
    }

    /// Waits for the answers. This can be cancelled and called again.
    pub(super) async fn answered(&mut self) -> Result<(), Error> {
        while let Some(answer) = self.answers.try_next().await? {
            match answer {
                SimpleQueryMessage::CommandComplete(_) => {
                    self.commands_left = self.commands_left.saturating_sub(1)
                }
                SimpleQueryMessage::Row(row) => self.values.extend(row.try_get(0)?.map(str::to_owned)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Gives `session` the settings that were read, and converts the result of [`Self::answered`].
    pub(super) fn finish(self, session: &mut Session, answered: Result<(), Error>) -> Result<(), Failure> {
        session.pool_settings.update(self.values);
        let Err(error) = answered else { return Ok(()) };
        let Some(refusal) = error.as_db_error() else {
            return Err(session.failure(error));
        };
        if is_of_other_settings(&error) {
            return Err(Failure::Reported(SqlError::Busy));
        }
        // On a standby, and in a session that has ended, no statement has committed on its own.
        let commits_nothing = self.commands_left == 0
            || refusal.parsed_severity() != Some(Severity::Error)
            || [
                SqlState::FEATURE_NOT_SUPPORTED,
                SqlState::READ_ONLY_SQL_TRANSACTION,
            ]
            .contains(refusal.code());
        Err(if commits_nothing {
            session.failure(error)
        } else {
            Failure::Reported(SqlError::MayHaveCommitted)
        })
    }
}
