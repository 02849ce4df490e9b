//! Finds out whether the database has code that a [plain](crate::plain) statement could run, and that uses the session.
//!
//! A plain statement can run code indirectly: a trigger, a view, a default, a check, a policy, or an overload of a known
//! function. If any such code of the database may use the session, every connection is reset after every user. Most
//! databases have none, and their plain statements need no reset.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_postgres::{Client, SimpleQueryMessage};

/// How long an answer is used. This limits the effect of a change of the schema that was not announced.
const ANSWER_LIFE: Duration = Duration::from_secs(30);
/// How much longer other callers use an expired answer while one caller renews it.
const RENEWAL_WAIT: Duration = Duration::from_secs(10);

/// The latest answer for one database, which all of its sessions share.
#[derive(Default)]
pub(crate) struct IndirectCode(Mutex<Option<Answer>>);

#[derive(Clone, Copy)]
struct Answer {
    uses_session: bool,
    /// The number of schema changes that the host knew when it asked.
    schema_changes: u64,
    asked: Instant,
    is_being_renewed: bool,
}

impl IndirectCode {
    /// Whether indirect code may use the session after `schema_changes` changes. `None` if the caller has to ask.
    pub(crate) fn known(&self, schema_changes: u64) -> Option<bool> {
        let mut answer = self.0.lock();
        let answer = answer
            .as_mut()
            .filter(|answer| answer.schema_changes == schema_changes)?;
        let age = answer.asked.elapsed();
        let is_valid = age < ANSWER_LIFE
            || std::mem::replace(&mut answer.is_being_renewed, true) && age < ANSWER_LIFE + RENEWAL_WAIT;
        is_valid.then_some(answer.uses_session)
    }

    /// Asks the server outside a transaction. A server that rejects the query counts as a "yes".
    pub(crate) async fn ask(
        &self,
        client: &Client,
        schema_changes: u64,
    ) -> Result<bool, tokio_postgres::Error> {
        let asked = Instant::now();
        let uses_session = match client.simple_query(include_str!("indirect.sql")).await {
            Ok(answers) => !answers
                .iter()
                .any(|answer| matches!(answer, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("f"))))),
            // Class 42 covers missing rights and unknown objects, and class 0A covers unsupported features.
            Err(error) if error.code().is_some_and(|code| ["42", "0A"].iter().any(|class| code.code().starts_with(class))) => true,
            Err(error) => return Err(error),
        };
        let before = self.0.lock().replace(Answer {
            uses_session,
            schema_changes,
            asked,
            is_being_renewed: false,
        });
        if uses_session && !before.is_some_and(|before| before.uses_session) {
            tracing::info!(
                "stored code in Postgres may use the session, so connections are reset after every caller"
            );
        }
        Ok(uses_session)
    }
}
