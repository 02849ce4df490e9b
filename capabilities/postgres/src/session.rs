//! One connection: its prepared statements, how a statement runs, and how the connection is cleaned up for the pool.

mod begin;
mod pipeline;
mod rows;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::future::poll_immediate;
use tokio::runtime::{Handle, Id};
use tokio::task::AbortHandle;
use tokio::time::{timeout, timeout_at};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};
use weft_capabilities::sql::execution::{Effect, Output, TIME_DEFAULT};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{SqlError, SqlValue};

use self::begin::SentBegin;
use crate::bounded::StreamState;
use crate::connect::Canceller;
use crate::direct::DirectError;
use crate::notifications::ANNOUNCE_SCHEMA_CHANGE;
use crate::plain::leaves_no_state;
use crate::pool::PooledSession;
use crate::pool_variables::{self, Probe};
use crate::pooler::PoolSettings;
use crate::prepared::{Prepared, PreparedStatements};
use crate::server::Server;
use crate::standalone::Standalone;
use crate::statement::{self, Kind};
use crate::{error, reset, script, value};

/// The maximum time that a cancelled statement, or the cleanup of a connection, may take. After that, the connection is
/// closed.
const END_WAIT: Duration = Duration::from_secs(5);
/// How long a cancelled statement may take to end before it is cancelled again. The server ignores a cancel request
/// that arrives before the statement has started, which can happen on a busy machine.
const CANCEL_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of attempts to clean up a connection: a late cancel request may interrupt one.
const END_TRIES: usize = 3;
/// The warning for a failed script that may have changed the schema in part, if that could not be announced.
const NOT_ANNOUNCED: &str = "failed to announce that a failed operation may have changed the schema in Postgres: run `NOTIFY weft_schema` if it did";
/// How long a session is assumed to know the same types as the database.
const NEW_SESSION_AGE: Duration = Duration::from_secs(5);
/// How long the announcement of a schema change may take. Hosts that miss it follow when their statements expire.
const ANNOUNCE_WAIT: Duration = Duration::from_secs(1);

/// Reads the roles that a transaction has set, and returns to those of the login until the transaction ends.
const LEAVE_ROLE: &str = "SELECT pg_catalog.format('SET LOCAL SESSION AUTHORIZATION %L; SET LOCAL ROLE %L', \
                          pg_catalog.current_setting('session_authorization'), pg_catalog.current_setting('role')); \
                          SET LOCAL SESSION AUTHORIZATION DEFAULT; SET LOCAL role TO DEFAULT";

/// A connection to the server.
pub(crate) struct Session {
    client: Client,
    /// Whether it leads to a [pooler](crate::pooler).
    is_pooled: bool,
    pool_settings: PoolSettings,
    /// The runtime of its task.
    pub(crate) runtime: Id,
    /// Counts the session among the open sessions of its pool.
    pub(crate) counted_in: Option<Arc<()>>,
    /// The connection's task. It ends once the client is dropped and all responses have arrived.
    driver: AbortHandle,
    stream_state: StreamState,
    canceller: Arc<Canceller>,
    statements: PreparedStatements,
    /// Whether a statement may have left something on the connection.
    needs_reset: bool,
    /// Whether it was used without a reset because the search for [stored code](crate::indirect) had found none.
    was_trusted: bool,
    /// Whether the present user has created, altered or dropped an object. Statements are then not kept, because they could
    /// be prepared for a temporary table, or for a change that is rolled back.
    has_own_schema: bool,
    /// Whether the present user has altered or dropped an object, which other sessions have yet to learn.
    must_announce: bool,
    /// Whether the present user may have made its transaction read-only. A refused write is then no sign of a failover.
    chose_read_only: bool,
    /// Whether `COMMIT` was sent with or after the last statement.
    has_sent_commit: bool,
    /// The time after which the server itself ends a statement or an idle transaction.
    time_limit: Duration,
    opened: Instant,
    used: Instant,
}

/// A statement to run.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) text: &'a str,
    pub(crate) params: &'a [SqlValue],
    pub(crate) effect: Effect,
}

/// The statements that a caller runs outside a transaction.
#[derive(Clone, Copy)]
pub(crate) enum Work<'a> {
    Single(&'a Step<'a>),
    Batch(&'a [Step<'a>]),
}

impl<'a> Work<'a> {
    pub(crate) fn texts(self) -> impl Iterator<Item = &'a str> {
        let steps = match self {
            Self::Single(step) => std::slice::from_ref(step),
            Self::Batch(steps) => steps,
        };
        steps.iter().map(|step| step.text)
    }
}

/// Why a statement has no output.
pub(crate) enum Failure {
    /// The error is known, and the statement had no effect.
    Reported(SqlError),
    /// The result was refused while the server was still sending it.
    ResultRefused(SqlError),
    /// The outcome is unknown.
    Lost,
}

impl Session {
    /// For a connection whose task runs on this runtime. Only a connection to a pooler has `pool_settings`.
    pub(crate) fn new(
        client: Client,
        driver: AbortHandle,
        stream_state: StreamState,
        canceller: Canceller,
        pool_settings: Option<PoolSettings>,
    ) -> Self {
        Self {
            client,
            is_pooled: pool_settings.is_some(),
            pool_settings: pool_settings.unwrap_or_default(),
            runtime: Handle::current().id(),
            counted_in: None,
            driver,
            stream_state,
            canceller: Arc::new(canceller),
            statements: PreparedStatements::default(),
            needs_reset: false,
            was_trusted: false,
            has_own_schema: false,
            must_announce: false,
            chose_read_only: false,
            has_sent_commit: false,
            time_limit: TIME_DEFAULT,
            opened: Instant::now(),
            used: Instant::now(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed() || !self.canceller.is_current() || self.has_changed_columns()
    }

    fn has_changed_columns(&self) -> bool {
        self.is_pooled && self.stream_state.descriptions().have_changed
    }

    pub(crate) fn server(&self) -> &Server {
        self.canceller.server()
    }

    pub(crate) fn idle(&self) -> Duration {
        self.used.elapsed()
    }

    /// Whether the server responds.
    pub(crate) async fn ask(&self) -> bool {
        self.client.batch_execute("").await.is_ok()
    }

    /// Runs a command of the pool.
    pub(crate) async fn own(&self, command: &str) -> Result<(), Failure> {
        self.client
            .batch_execute(command)
            .await
            .map_err(|error| self.failure(error))
    }

    /// Raises the server's own timeouts if they would end work before `deadline`. Behind a pooler, each transaction sets them.
    pub(crate) async fn allow_until(&mut self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        if self.is_pooled || left <= self.time_limit {
            return;
        }

        // With whole minutes, the next call of the same actor needs no further command.
        let limit = Duration::from_mins(left.as_secs() / 60 + 1);
        // The caller's own statement reports a broken connection.
        if self
            .own(&crate::pooler::lasting_settings(limit, self.canceller.zone()))
            .await
            .is_ok()
        {
            self.time_limit = limit;
        }
    }

    /// Runs `LISTEN` commands. A standby refuses them, which is no reason to leave that server.
    pub(crate) async fn listen(&self, commands: &str) -> Result<(), tokio_postgres::Error> {
        self.client.batch_execute(commands).await
    }

    /// Makes the sessions of all hosts drop their prepared statements after an operation that failed. No transaction may be
    /// open. Returns whether the connection is still usable.
    async fn announce_schema_change(&mut self) -> bool {
        self.must_announce = false;
        self.canceller.count_schema_change();
        let sent = timeout(ANNOUNCE_WAIT, self.client.batch_execute(ANNOUNCE_SCHEMA_CHANGE)).await;
        let is_sent = matches!(sent, Ok(Ok(())));
        if !is_sent {
            tracing::warn!("{NOT_ANNOUNCED}");
        }
        is_sent
    }

    /// Ends a transaction behind a pooler. The reset is sent in the same message, because the pooler then gives the
    /// connection to another client. Plain statements get it too, because no announcement of stored code passes a pooler.
    async fn end_pooled(&mut self, command: &str) -> Result<(), Failure> {
        self.has_own_schema = false;
        let reset = self.pool_settings.reset();
        // A failed commit would skip the reset, so the deferred checks come first if the caller may have left state.
        if self.needs_reset && command == "COMMIT" {
            self.own(&format!("SET CONSTRAINTS ALL IMMEDIATE; {reset}; COMMIT"))
                .await?;
            self.needs_reset = false;
            return Ok(());
        }
        match script::run_counted(&self.client, &format!("{command}; {reset}")).await {
            Ok(()) => {}
            Err((error, 1..)) if command == "COMMIT" => {
                tracing::warn!(%error, "failed to reset a connection behind a pooler after a commit");
            }
            Err((error, _)) => return Err(self.failure(error)),
        }
        self.needs_reset = false;
        Ok(())
    }

    /// Ends the transaction, if there is one, and resets the connection if necessary. Returns whether it is still
    /// usable.
    async fn clear(&mut self, has_transaction: bool) -> Result<bool, Failure> {
        self.has_own_schema = false;
        if self.is_pooled {
            return self.end_pooled("ROLLBACK").await.map(|()| true);
        }
        if has_transaction {
            self.own("ROLLBACK").await?;
        }
        if self.needs_reset {
            self.time_limit = TIME_DEFAULT;
            let answers = self.client.simple_query(&reset::commands()).await;
            let answers = answers.map_err(|error| self.failure(error))?;
            let last = answers.iter().rev().find_map(|answer| match answer {
                SimpleQueryMessage::Row(row) => row.try_get(0).ok()?,
                _ => None,
            });
            if last != Some("f") {
                return Ok(false);
            }
            self.needs_reset = false;
        }
        Ok(true)
    }

    /// Runs a statement. Outside of a transaction, one whose plan is stale gets a second attempt.
    async fn run(
        &mut self,
        text: &str,
        params: &[SqlValue],
        effect: Effect,
        in_transaction: bool,
    ) -> Result<Output, Failure> {
        let step = Step { text, params, effect };
        self.statements.forget_if_rounding(text, params);
        let prepared = self.prepared(text, in_transaction).await?;
        prepared.check(params).map_err(Failure::Reported)?;

        let run = self.run_prepared(&prepared, step);
        let ran = if self.needs_reset && !in_transaction {
            // The statement may call `lastval` or `currval`, whose values even a plain `INSERT` leaves on the connection.
            // Both commands are sent before either is answered.
            futures::future::join(self.client.batch_execute("DISCARD SEQUENCES"), run)
                .await
                .1
        } else {
            run.await
        };

        match ran {
            Err(error) if error::is_stale(&error) => {
                self.statements.remove(text);
                if in_transaction {
                    return Err(Failure::Reported(SqlError::Busy));
                }

                let prepared = self.prepared(text, in_transaction).await?;
                prepared.check(params).map_err(Failure::Reported)?;
                self.run_prepared(&prepared, step)
                    .await
                    .unwrap_or_else(|error| Err(self.failure(error)))
            }
            other => other.unwrap_or_else(|error| Err(self.failure(error))),
        }
    }

    /// Prepares the statement, if an actor may run it.
    async fn prepared(&mut self, text: &str, in_transaction: bool) -> Result<Arc<Prepared>, Failure> {
        let kept = self.statements.get(text, self.canceller.schema_changes());
        if let Some(kept) =
            kept.filter(|kept| kept.statement.is_some() && (in_transaction || kept.kind != Kind::SetsLocally))
        {
            self.needs_reset |= !kept.leaves_no_state;
            return Ok(kept.clone());
        }

        let kind = statement::check(text, in_transaction).map_err(Failure::Reported)?;
        let leaves_no_state = leaves_no_state(text);
        let had_state = self.needs_reset;
        self.needs_reset |= !leaves_no_state;
        if matches!(kind, Kind::Creates | Kind::Alters) {
            self.has_own_schema = true;
            self.must_announce |= kind == Kind::Alters;
            self.statements.clear();
        }

        {
            let mut descriptions = self.stream_state.descriptions();
            descriptions.expected.clear();
            descriptions.first = None;
        }

        let unique = self.is_pooled.then(|| crate::pooler::unique_text(text));
        let statement = match self.client.prepare(unique.as_deref().unwrap_or(text)).await {
            Ok(statement) => statement,
            Err(error) if self.is_pooled && error::is_stale(&error) => {
                // A new session knows all other types.
                if self.opened.elapsed() < NEW_SESSION_AGE {
                    self.canceller.require_row_types();
                }
                self.canceller.retire();
                return Err(Failure::Reported(SqlError::Busy));
            }
            Err(error) => return Err(self.failure(error)),
        };

        let columns = statement.columns().iter();
        let formats = Vec::from_iter(columns.clone().map(|column| value::is_decoded(column.type_())));
        let prepared = Arc::new(Prepared {
            formats: formats.contains(&false).then_some(formats),
            params: statement.params().to_vec(),
            columns: columns
                .map(|column| (column.name().to_owned(), column.type_().clone()))
                .collect(),
            digest: self.stream_state.descriptions().first,
            statement: Some(statement),
            kind,
            leaves_no_state,
            standalone: Standalone::classify(text, leaves_no_state),
        });

        if !self.has_own_schema && !self.is_pooled {
            self.statements.insert(text, prepared.clone());
        } else if !self.has_own_schema && !had_state {
            self.statements.insert(
                text,
                Arc::new(Prepared {
                    statement: None,
                    ..Prepared::clone(&prepared)
                }),
            );
        }
        Ok(prepared)
    }

    fn failure(&self, error: tokio_postgres::Error) -> Failure {
        if self.has_changed_columns() {
            self.canceller.count_schema_change();
            return Failure::ResultRefused(SqlError::Busy);
        }
        if self.stream_state.has_overrun() {
            return Failure::ResultRefused(error::result_too_large());
        }
        if self.has_sent_commit && error::may_hide_answers(&error) {
            return Failure::Lost;
        }
        if let Some(refusal) = error
            .as_db_error()
            .filter(|refusal| *refusal.code() == SqlState::READ_ONLY_SQL_TRANSACTION)
        {
            if self.chose_read_only {
                error::note(refusal);
                let message = refusal.message().to_owned();
                return Failure::Reported(SqlError::Syntax { message });
            }
            self.canceller.fail_over();
        }
        match error::of_statement(error) {
            Some(error) => Failure::Reported(error),
            None => Failure::Lost,
        }
    }
}

fn lost() -> SqlError {
    SqlError::Unavailable {
        message: "the connection was lost".to_owned(),
    }
}

/// A session from the pool. When this is dropped, the session is cleaned up and returned.
pub(crate) struct Lease {
    /// `None` once the session is being returned.
    session: Option<PooledSession>,
    left: Cleanup,
    /// The commands that begin a transaction, while they wait for its first statement.
    unsent_begin: Option<&'static str>,
    /// The same commands, from then until they are answered.
    sent_begin: Option<SentBegin>,
    /// The index of the statement at which a batch has failed.
    pub(crate) failed_step: Option<usize>,
}

/// The cleanup that a session needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    Nothing,
    Transaction,
    /// Usually nothing, but there may be a transaction.
    Unknown,
    Statement,
}

impl Lease {
    pub(crate) fn new(mut session: PooledSession) -> Self {
        session.chose_read_only = false;
        Self {
            session: Some(session),
            left: Cleanup::Nothing,
            unsent_begin: None,
            sent_begin: None,
            failed_step: None,
        }
    }

    /// Arranges a reset after this user if [stored code](crate::indirect) may use the session. No transaction may be open.
    pub(crate) async fn consider_indirect_code(&mut self, deadline: Instant) -> Result<(), SqlError> {
        let session = self.session.as_deref_mut().ok_or(SqlError::Closed)?;
        if session.is_pooled {
            // Every transaction ends with a reset there.
            return Ok(());
        }
        let code = session.canceller.indirect_code();
        let schema_changes = session.canceller.schema_changes();
        let uses_session = match code.known(schema_changes) {
            Some(known) => known,
            None => {
                self.left = Cleanup::Statement;
                let asked = timeout_at(deadline.into(), code.ask(&session.client, schema_changes)).await;
                let asked = asked.map_err(|_| SqlError::DeadlineExceeded)?;
                let answer = asked.map_err(|error| error::of_statement(error).unwrap_or_else(lost))?;
                self.left = Cleanup::Nothing;
                answer
            }
        };
        if std::mem::replace(&mut session.was_trusted, !uses_session) && uses_session {
            // An earlier caller may have run the code before the search found it.
            (session.needs_reset, self.left) = (true, Cleanup::Statement);
            let cleared = timeout_at(deadline.into(), session.clear(false)).await;
            if !matches!(cleared.map_err(|_| SqlError::DeadlineExceeded)?, Ok(true)) {
                return Err(lost());
            }
            self.left = Cleanup::Nothing;
        }
        session.needs_reset |= uses_session;
        Ok(())
    }

    /// Makes the next statement begin a transaction with `commands`.
    pub(crate) fn begin(&mut self, commands: &'static str) {
        self.unsent_begin = Some(commands);
    }

    /// Sends the commands of [`Self::begin`], if there are any. This does not wait.
    async fn send_begin(&mut self, assumes_settings: bool, deadline: Instant) -> Result<(), Failure> {
        let session = self.session.as_deref_mut().ok_or(Failure::Lost)?;
        (session.used, session.has_sent_commit) = (Instant::now(), false);
        if let Some(begin) = self.unsent_begin.take() {
            self.left = Cleanup::Transaction;
            let sent = SentBegin::send(session, begin, assumes_settings, deadline).await;
            self.sent_begin = Some(sent.map_err(|_| Failure::Reported(lost()))?);
        }
        Ok(())
    }

    /// Notes how statements have ended. `before` is the cleanup that the session needed before them.
    fn settle<T>(&mut self, watched: Watched<T>, before: Cleanup) -> Result<T, Failure> {
        let session = self.session.as_deref_mut().ok_or(Failure::Lost)?;
        if let Some(answered) = watched.begin
            && let Some(begin) = self.sent_begin.take()
        {
            begin.finish(session, answered)?;
        }
        if watched.is_in_time && !matches!(watched.result, Err(Failure::ResultRefused(_) | Failure::Lost)) {
            self.left = before;
        }
        watched.result
    }

    /// Whether the transaction has sent nothing yet.
    pub(crate) fn is_before_begin(&self) -> bool {
        self.unsent_begin.is_some()
    }

    /// Notes that a statement asks for a read-only transaction.
    pub(crate) fn note_read_only(&mut self) {
        if let Some(session) = self.session.as_deref_mut() {
            session.chose_read_only = true;
        }
    }

    /// Whether a transaction is open, and the server is ready for its next statement.
    pub(crate) fn awaits_statement(&self) -> bool {
        self.left == Cleanup::Transaction && !self.is_retired()
    }

    /// Runs a command of the pool that ends a transaction.
    pub(crate) async fn own(&mut self, command: &str, deadline: Instant) -> Result<(), Failure> {
        let Some(session) = self.session.as_deref_mut() else {
            return Err(Failure::Lost);
        };
        if self.unsent_begin.take().is_some() {
            return Ok(());
        }
        self.left = Cleanup::Statement;
        session.has_sent_commit = command == "COMMIT";
        let done = async {
            if session.is_pooled {
                session.end_pooled(command).await
            } else {
                session.own(command).await
            }
        };
        match timeout_at(deadline.into(), done).await {
            Ok(done) => {
                self.left = Cleanup::Transaction;
                done
            }
            Err(_) => Err(Failure::Lost),
        }
    }

    /// Finds out whether a pooler sets one of these [variables](pool_variables).
    pub(crate) async fn probe(
        mut self,
        names: &BTreeSet<String>,
        deadline: Instant,
    ) -> Result<Probe, SqlError> {
        let Some(session) = self.session.as_deref().filter(|session| session.is_pooled) else {
            return Ok(Probe::NoneIsSet);
        };
        self.left = Cleanup::Statement;
        let probe = timeout_at(deadline.into(), pool_variables::probe(&session.client, names)).await;
        let probe = probe.map_err(|_| SqlError::DeadlineExceeded)?;
        let probe = probe.map_err(|error| error::of_statement(error).unwrap_or_else(lost))?;
        if !matches!(probe, Probe::Unclear(_)) {
            self.left = Cleanup::Nothing;
        }
        Ok(probe)
    }

    /// Runs an operator's script, and cancels it at `deadline`.
    pub(crate) async fn run_script(mut self, script: &Script, deadline: Instant) -> Result<(), SqlError> {
        let session = self.session.as_deref_mut().ok_or(SqlError::Closed)?;
        (self.left, session.needs_reset, session.must_announce) = (Cleanup::Statement, true, true);
        session.time_limit = TIME_DEFAULT;
        let ran = timeout_at(
            deadline.into(),
            script::run(
                &session.client,
                script,
                session.is_pooled.then_some(&mut session.pool_settings),
                session.canceller.zone(),
                deadline,
            ),
        )
        .await;
        let ran = ran.map_err(|_| SqlError::DeadlineExceeded)?;
        match ran {
            Ok(()) => self.committed(),
            Err(_) => self.left = Cleanup::Transaction,
        }
        ran
    }

    /// Commits the open transaction. A change of the schema is announced in that transaction, so both take effect or neither.
    pub(crate) async fn commit(&mut self, deadline: Instant) -> Result<(), Failure> {
        if self.session.as_ref().is_some_and(|session| session.must_announce) {
            self.run_in_transaction(ANNOUNCE_SCHEMA_CHANGE, deadline).await?;
        }
        let done = self.own("COMMIT", deadline).await;
        match done {
            Ok(()) => self.committed(),
            Err(Failure::Reported(_)) => self.ended(),
            Err(_) => {}
        }
        done
    }

    /// Reports that the user's statements are committed. This host follows a change of the schema without a notification.
    fn committed(&mut self) {
        if let Some(session) = self.session.as_deref_mut()
            && std::mem::take(&mut session.must_announce)
        {
            session.canceller.count_schema_change();
        }
        self.ended();
    }

    /// Makes the open transaction continue with the role of the login. Returns the command that restores the present
    /// role, unless no statement can have changed the role.
    pub(crate) async fn leave_role(&mut self, deadline: Instant) -> Result<Option<String>, Failure> {
        if self.is_before_begin() || !self.session.as_ref().is_some_and(|session| session.needs_reset) {
            return Ok(None);
        }
        self.run_in_transaction(LEAVE_ROLE, deadline).await
    }

    /// Runs commands of the pool within the open transaction, and returns the first value of their results.
    pub(crate) async fn run_in_transaction(
        &mut self,
        commands: &str,
        deadline: Instant,
    ) -> Result<Option<String>, Failure> {
        let session = self.session.as_deref().ok_or(Failure::Lost)?;
        self.left = Cleanup::Statement;
        let answers = timeout_at(deadline.into(), session.client.simple_query(commands)).await;
        let answers = answers.map_err(|_| Failure::Lost)?;
        self.left = Cleanup::Transaction;
        let answers = answers.map_err(|error| session.failure(error))?;
        Ok(answers.iter().find_map(|answer| match answer {
            SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
            _ => None,
        }))
    }

    /// Runs a query of the pool outside a transaction, and returns its first value.
    pub(crate) async fn ask(&mut self, query: &str, deadline: Instant) -> Option<String> {
        if self.left != Cleanup::Nothing {
            return None;
        }
        let answer = self.run_in_transaction(query, deadline).await.ok()?;
        self.ended();
        answer
    }

    /// Reports that the transaction has ended.
    pub(crate) fn ended(&mut self) {
        self.left = Cleanup::Nothing;
    }

    pub(crate) fn has_writing_views(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| session.server().has_writing_views.load(Relaxed))
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.session.as_ref().is_none_or(|session| session.is_closed())
    }

    /// Lends the client for statements of any kind. The session is reset after its use.
    pub(crate) async fn with_client<T>(
        &mut self,
        run: impl AsyncFnOnce(&Client) -> Result<T, DirectError>,
    ) -> Result<T, DirectError> {
        let session = self.session.as_deref_mut().ok_or(SqlError::Closed)?;
        (self.left, session.needs_reset, session.used) = (Cleanup::Statement, true, Instant::now());
        let result = run(&session.client).await;
        if session.stream_state.has_overrun() {
            return Err(error::result_too_large().into());
        }
        if !matches!(result, Err(DirectError::Other(_))) {
            self.left = Cleanup::Unknown;
        }
        result
    }

    /// Runs `work` in its own transaction.
    pub(crate) async fn perform(
        &mut self,
        work: Work<'_>,
        deadline: Instant,
    ) -> Result<Vec<Output>, Failure> {
        match work {
            Work::Single(step) => Ok(vec![
                self.run_alone(step.text, step.params, step.effect, deadline)
                    .await?,
            ]),
            Work::Batch(steps) => {
                self.consider_indirect_code(deadline)
                    .await
                    .map_err(Failure::Reported)?;
                Box::pin(self.run_and_commit(steps, true, deadline)).await
            }
        }
    }

    /// Runs a statement in its own transaction.
    pub(crate) async fn run_alone(
        &mut self,
        text: &str,
        params: &[SqlValue],
        effect: Effect,
        deadline: Instant,
    ) -> Result<Output, Failure> {
        self.consider_indirect_code(deadline)
            .await
            .map_err(Failure::Reported)?;
        let session = self.session.as_deref().ok_or(Failure::Lost)?;

        // A statement that alters the schema is never kept.
        let (standalone, alters) = match session.statements.standalone(text) {
            Some(known) => (known, false),
            None => {
                let kind = statement::check(text, false).map_err(Failure::Reported)?;
                (
                    Standalone::classify(text, leaves_no_state(text)),
                    kind == Kind::Alters,
                )
            }
        };

        let is_pooled = session.is_pooled;
        let needs_transaction = is_pooled
            || standalone == Standalone::Calls
            || alters && standalone != Standalone::CommitsInParts
            || standalone == Standalone::CommitsAfterResult && effect == Effect::Rows;

        let mut ran = if needs_transaction {
            let ran = Box::pin(self.run_and_commit(&[Step { text, params, effect }], false, deadline)).await;
            ran.and_then(|mut outputs| outputs.pop().ok_or(Failure::Lost))
        } else {
            match self.run(text, params, effect, deadline).await {
                Err(Failure::ResultRefused(_)) if standalone != Standalone::Reads => Err(Failure::Lost),
                Err(Failure::Reported(
                    error @ (SqlError::Constraint { .. } | SqlError::DeadlineExceeded | SqlError::Busy),
                )) if standalone == Standalone::CommitsInParts => {
                    tracing::warn!(%error, "a statement with CONCURRENTLY has failed, and may have left an invalid index");
                    Err(Failure::Lost)
                }
                ran => ran,
            }
        };

        if !is_pooled
            && matches!(&ran, Err(Failure::Reported(SqlError::Syntax { message })) if message == error::COMMITS_ITSELF)
            && standalone == Standalone::Calls
        {
            self.own("ROLLBACK", deadline).await?;
            self.ended();
            ran = self
                .run(text, params, effect, deadline)
                .await
                .map_err(|_| Failure::Lost);
            if ran.is_err() {
                self.left = Cleanup::Statement;
            }
        }

        // A statement that succeeded as its deadline passed has left a cancel request, which needs a cleanup.
        if ran.is_ok() && self.left == Cleanup::Nothing {
            self.committed();
        }
        ran
    }

    /// Runs a statement until `deadline`, and cancels it then.
    pub(crate) async fn run(
        &mut self,
        text: &str,
        params: &[SqlValue],
        effect: Effect,
        deadline: Instant,
    ) -> Result<Output, Failure> {
        self.send_begin(false, deadline).await?;
        let before = std::mem::replace(&mut self.left, Cleanup::Statement);
        let session = self.session.as_deref_mut().ok_or(Failure::Lost)?;
        let canceller = session.canceller.clone();
        let watched = {
            let run = pin!(session.run(text, params, effect, before == Cleanup::Transaction));
            watch(&mut self.sent_begin, &canceller, run, deadline).await
        };
        self.settle(watched, before)
    }
}

/// How statements have ended.
struct Watched<T> {
    /// The answer to the `BEGIN` that was sent with them.
    begin: Option<Result<(), tokio_postgres::Error>>,
    result: Result<T, Failure>,
    is_in_time: bool,
}

/// Runs statements until `deadline`, and cancels them then.
async fn watch<T>(
    sent_begin: &mut Option<SentBegin>,
    canceller: &Canceller,
    run: impl Future<Output = Result<T, Failure>>,
    deadline: Instant,
) -> Watched<T> {
    let mut run = pin!(run);
    let mut begin = None;

    if let Some(sent) = sent_begin {
        // The first poll sends the statements.
        let early = poll_immediate(&mut run).await;
        begin = timeout_at((deadline + CANCEL_INTERVAL).into(), sent.answered())
            .await
            .ok();
        if early.is_some() || !matches!(begin, Some(Ok(()))) {
            return Watched {
                is_in_time: begin.is_some(),
                begin,
                result: early.unwrap_or(Err(Failure::Lost)),
            };
        }
    }

    if let Ok(result) = timeout_at(deadline.into(), &mut run).await {
        return Watched {
            begin,
            result,
            is_in_time: true,
        };
    }

    // They may have succeeded meanwhile. Then the answer says so.
    let stopped = async {
        loop {
            // Wait for both the statement and the cancel request, because a late cancel request would hit the next statement.
            let ended = timeout(CANCEL_INTERVAL, &mut run);
            if let ((), Ok(result)) = tokio::join!(canceller.cancel(), ended) {
                return result;
            }
        }
    };

    let result = Box::pin(timeout(END_WAIT, stopped))
        .await
        .unwrap_or(Err(Failure::Lost));
    Watched {
        begin,
        result,
        is_in_time: false,
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(session) = self.session.take() else {
            return;
        };
        if session.must_announce {
            // The change may have been committed, although its caller got an error.
            session.canceller.count_schema_change();
        } else if self.left == Cleanup::Nothing && !session.needs_reset {
            return session.return_to_pool();
        }
        let canceller = session.canceller.clone();
        canceller.spawn(clean_up_and_return(session, self.left, self.sent_begin.take()));
    }
}

/// Cleans up a session and returns it to the pool, or closes it. Nobody waits for this unless they need its place in
/// the pool.
async fn clean_up_and_return(mut session: PooledSession, mut left: Cleanup, begin: Option<SentBegin>) {
    if let Some(mut begin) = begin
        && timeout(END_WAIT, begin.answered()).await.is_err()
    {
        // A cancel request could still hit `BEGIN`.
        return session.driver.abort();
    }

    for _ in 0..END_TRIES {
        if session.is_closed() {
            break;
        }
        if left == Cleanup::Statement {
            session.canceller.cancel().await;
            // It may have left a prepared statement. A pooler closes the connection of a client that leaves in a transaction.
            if session.is_pooled {
                break;
            }
        }

        let cleared = async {
            // A `ROLLBACK` without a transaction would be a warning in the server's log.
            if left == Cleanup::Unknown {
                let _ = session.own("BEGIN").await;
            }
            session.clear(left != Cleanup::Nothing).await
        };
        match timeout(END_WAIT, cleared).await {
            Ok(Ok(true)) => {
                if session.must_announce && !session.announce_schema_change().await {
                    break;
                }
                return session.return_to_pool();
            }
            // The cancel request was late.
            Ok(Err(Failure::Reported(SqlError::DeadlineExceeded))) if left != Cleanup::Nothing => {
                left = Cleanup::Transaction;
            }
            _ => break,
        }
    }

    if session.must_announce {
        tracing::warn!("{NOT_ANNOUNCED}");
    }
    // No more answers are expected.
    session.driver.abort();
}
