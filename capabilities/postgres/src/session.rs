//! One connection: its prepared statements, how a statement runs, and how the connection is cleaned up for the pool.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use tokio::runtime::{Handle, Id};
use tokio::task::AbortHandle;
use tokio::time::{timeout, timeout_at};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage, Statement};
use weft_capabilities::sql::execution::{Effect, Output};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::{BoundedRows, Executed, SqlError, SqlValue};

use crate::bounded::Overrun;
use crate::connect::Canceller;
use crate::direct::DirectError;
use crate::notifications::ANNOUNCE_SCHEMA_CHANGE;
use crate::param::{self, Param};
use crate::plain::leaves_no_state;
use crate::pool::PooledSession;
use crate::pool_variables::{self, Probe};
use crate::pooler::PoolSettings;
use crate::prepared::{Prepared, PreparedStatements};
use crate::server::Server;
use crate::standalone::Standalone;
use crate::statement::{self, Kind};
use crate::{error, pooler, reset, script, value};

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
/// How long the announcement of a schema change may take. Hosts that miss it follow when their statements expire.
const ANNOUNCE_WAIT: Duration = Duration::from_secs(1);

/// Reads the roles that a transaction has set, and returns to those of the login until the transaction ends.
const LEAVE_ROLE: &str = "SELECT pg_catalog.format('SET LOCAL SESSION AUTHORIZATION %L; SET LOCAL ROLE %L', \
                          pg_catalog.current_setting('session_authorization'), pg_catalog.current_setting('role')); \
                          SET LOCAL SESSION AUTHORIZATION DEFAULT; SET LOCAL role TO DEFAULT";

/// A connection to the server.
pub(crate) struct Session {
    client: Client,
    /// Whether it leads to a [`pooler`].
    is_pooled: bool,
    pool_settings: PoolSettings,
    /// The runtime of its task.
    pub(crate) runtime: Id,
    /// The connection's task. It ends once the client is dropped and all responses have arrived.
    driver: AbortHandle,
    overrun: Overrun,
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
    used: Instant,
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
        overrun: Overrun,
        canceller: Canceller,
        pool_settings: Option<PoolSettings>,
    ) -> Self {
        Self {
            client,
            is_pooled: pool_settings.is_some(),
            pool_settings: pool_settings.unwrap_or_default(),
            runtime: Handle::current().id(),
            driver,
            overrun,
            canceller: Arc::new(canceller),
            statements: PreparedStatements::default(),
            needs_reset: false,
            was_trusted: false,
            has_own_schema: false,
            must_announce: false,
            used: Instant::now(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed() || !self.canceller.is_current()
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
        let (statement, kind) = self.prepared(text, in_transaction).await?;
        let run = self.run_prepared(&statement, params, effect, kind);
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
                let (statement, kind) = self.prepared(text, in_transaction).await?;
                self.run_prepared(&statement, params, effect, kind)
                    .await
                    .unwrap_or_else(|error| Err(self.failure(error)))
            }
            other => other.unwrap_or_else(|error| Err(self.failure(error))),
        }
    }

    /// Prepares the statement, if an actor may run it.
    async fn prepared(&mut self, text: &str, in_transaction: bool) -> Result<(Statement, Kind), Failure> {
        let kept = self.statements.get(text, self.canceller.schema_changes());
        if let Some(kept) = kept.filter(|kept| in_transaction || kept.kind != Kind::SetsLocally) {
            self.needs_reset |= !kept.leaves_no_state;
            return Ok((kept.statement.clone(), kept.kind));
        }
        let kind = statement::check(text, in_transaction).map_err(Failure::Reported)?;
        let leaves_no_state = leaves_no_state(text);
        self.needs_reset |= !leaves_no_state;
        if matches!(kind, Kind::Creates | Kind::Alters) {
            self.has_own_schema = true;
            self.must_announce |= kind == Kind::Alters;
            self.statements.clear();
        }
        let statement = match self.client.prepare(text).await {
            Ok(statement) => statement,
            Err(error) if self.is_pooled && error::is_stale(&error) => {
                self.canceller.retire();
                return Err(Failure::Reported(SqlError::Busy));
            }
            Err(error) => return Err(self.failure(error)),
        };
        if !self.is_pooled && !self.has_own_schema {
            let prepared = Prepared {
                statement: statement.clone(),
                kind,
                leaves_no_state,
                standalone: Standalone::classify(text, leaves_no_state),
            };
            self.statements.insert(text, prepared);
        }
        Ok((statement, kind))
    }

    async fn run_prepared(
        &self,
        statement: &Statement,
        params: &[SqlValue],
        effect: Effect,
        kind: Kind,
    ) -> Result<Result<Output, Failure>, tokio_postgres::Error> {
        let columns = statement.columns();
        let checked = param::check(statement, params).and_then(|()| match effect {
            Effect::Changes => Ok(()),
            Effect::Rows => columns
                .iter()
                .try_for_each(|column| value::check(column.name(), column.type_())),
        });
        if let Err(error) = checked {
            return Ok(Err(Failure::Reported(error)));
        }
        let stream = self.client.query_raw(statement, params.iter().map(Param)).await?;
        let mut stream = pin!(stream);
        if effect == Effect::Changes {
            while stream.try_next().await?.is_some() {}
            let rows_affected = match kind {
                Kind::Reads | Kind::SetsLocally => 0,
                Kind::MayWrite | Kind::Creates | Kind::Alters => stream.rows_affected().unwrap_or(0),
            };
            return Ok(Ok(Output::Executed(Executed { rows_affected })));
        }
        let types = columns.iter().map(|column| value::name(column.type_()));
        let mut rows = BoundedRows::new(columns.iter().map(|column| column.name().to_owned()).collect())
            .with_types(types.collect());
        while let Some(row) = stream.try_next().await? {
            let mut values = Vec::with_capacity(columns.len());
            for (n, column) in columns.iter().enumerate() {
                let value = match row.try_get(n)? {
                    value::Raw(None) => rows.admit(0).map(|()| SqlValue::Null),
                    value::Raw(Some(raw)) => rows
                        .admit(raw.len())
                        .and_then(|()| value::read(column.type_(), raw)),
                };
                match value {
                    Ok(value) => values.push(value),
                    Err(error) => return Ok(Err(Failure::ResultRefused(error))),
                }
            }
            if let Err(error) = rows.push(values) {
                return Ok(Err(Failure::ResultRefused(error)));
            }
        }
        Ok(Ok(Output::Rows(rows.finish())))
    }

    fn failure(&self, error: tokio_postgres::Error) -> Failure {
        if self.overrun.happened() {
            return Failure::ResultRefused(error::result_too_large());
        }
        if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) {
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
    pub(crate) fn new(session: PooledSession) -> Self {
        Self {
            session: Some(session),
            left: Cleanup::Nothing,
        }
    }

    /// Arranges a reset after this user if [stored code](crate::indirect) may use the session. No transaction may be open.
    pub(crate) async fn consider_indirect_code(&mut self, deadline: Instant) -> Result<(), SqlError> {
        let session = self.session.as_deref_mut().ok_or(SqlError::Closed)?;
        if session.is_pooled {
            // Every transaction ends with a reset there.
            return Ok(());
        }
        let (code, schema_changes) = (
            session.canceller.indirect_code(),
            session.canceller.schema_changes(),
        );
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

    /// Runs a command of the pool that begins or ends a transaction.
    pub(crate) async fn own(&mut self, command: &str, deadline: Instant) -> Result<(), Failure> {
        let Some(session) = self.session.as_deref_mut() else {
            return Err(Failure::Lost);
        };
        self.left = Cleanup::Statement;
        let done = async {
            match (session.is_pooled, command.starts_with("BEGIN")) {
                (false, _) => session.own(command).await,
                (true, true) => {
                    let begin =
                        pooler::with_settings(command, deadline.saturating_duration_since(Instant::now()));
                    let begun = session.pool_settings.read_before(&session.client, &begin).await;
                    begun.map_err(|error| session.failure(error))
                }
                (true, false) => session.end_pooled(command).await,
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
        let ran = timeout_at(
            deadline.into(),
            script::run(
                &session.client,
                script,
                session.is_pooled.then_some(&mut session.pool_settings),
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
        if !self.session.as_ref().is_some_and(|session| session.needs_reset) {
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
        if session.overrun.happened() {
            return Err(error::result_too_large().into());
        }
        if !matches!(result, Err(DirectError::Other(_))) {
            self.left = Cleanup::Unknown;
        }
        result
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
        let begin = needs_transaction.then(|| {
            if !session.needs_reset && leaves_no_state(text) {
                "BEGIN"
            } else {
                "BEGIN; DISCARD SEQUENCES"
            }
        });
        let mut ran = match begin {
            Some(begin) => self.run_and_commit(begin, text, params, effect, deadline).await,
            None => match self.run(text, params, effect, deadline).await {
                Err(Failure::ResultRefused(_)) if standalone != Standalone::Reads => Err(Failure::Lost),
                Err(Failure::Reported(
                    error @ (SqlError::Constraint { .. } | SqlError::DeadlineExceeded | SqlError::Busy),
                )) if standalone == Standalone::CommitsInParts => {
                    tracing::warn!(%error, "a statement with CONCURRENTLY has failed, and may have left an invalid index");
                    Err(Failure::Lost)
                }
                ran => ran,
            },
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

    /// Runs a statement in a transaction that starts with `begin`, and commits it after its result has been read.
    async fn run_and_commit(
        &mut self,
        begin: &str,
        text: &str,
        params: &[SqlValue],
        effect: Effect,
        deadline: Instant,
    ) -> Result<Output, Failure> {
        let is_kept = |lease: &Self| {
            let session = lease.session.as_ref();
            session.is_some_and(|session| session.statements.standalone(text).is_some())
        };
        let ran = async {
            let was_kept = is_kept(self);
            self.own(begin, deadline).await?;
            match self.run(text, params, effect, deadline).await {
                // The statement was dropped from the cache because it does not fit the schema, so it is prepared again.
                Err(Failure::Reported(SqlError::Busy)) if was_kept && !is_kept(self) => {
                    self.own(&format!("ROLLBACK; {begin}"), deadline).await?;
                    self.run(text, params, effect, deadline).await
                }
                ran => ran,
            }
        };
        let output = ran.await.map_err(|failure| match failure {
            Failure::Lost if Instant::now() >= deadline => Failure::Reported(SqlError::DeadlineExceeded),
            Failure::Lost => Failure::Reported(SqlError::Unavailable {
                message: "the connection was lost".to_owned(),
            }),
            known => known,
        })?;
        self.commit(deadline).await?;
        Ok(output)
    }

    /// Runs a statement until `deadline`, and cancels it then.
    pub(crate) async fn run(
        &mut self,
        text: &str,
        params: &[SqlValue],
        effect: Effect,
        deadline: Instant,
    ) -> Result<Output, Failure> {
        let Some(session) = self.session.as_deref_mut() else {
            return Err(Failure::Lost);
        };
        let before = self.left;
        self.left = Cleanup::Statement;
        session.used = Instant::now();
        let canceller = session.canceller.clone();
        let mut run = pin!(session.run(text, params, effect, before == Cleanup::Transaction));
        let result = match timeout_at(deadline.into(), &mut run).await {
            Ok(result) => {
                if !matches!(result, Err(Failure::ResultRefused(_) | Failure::Lost)) {
                    self.left = before;
                }
                return result;
            }
            // It may have succeeded meanwhile. Then the answer says so.
            Err(_) => {
                let stopped = async {
                    loop {
                        // Wait for both the statement and the cancel request, because a late cancel request would hit
                        // the next statement.
                        let ended = timeout(CANCEL_INTERVAL, &mut run);
                        if let ((), Ok(result)) = tokio::join!(canceller.cancel(), ended) {
                            return result;
                        }
                    }
                };
                timeout(END_WAIT, stopped).await
            }
        };
        result.unwrap_or(Err(Failure::Lost))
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
        canceller.spawn(clean_up_and_return(session, self.left));
    }
}

/// Cleans up a session and returns it to the pool, or closes it. Nobody waits for this unless they need its place in
/// the pool.
async fn clean_up_and_return(mut session: PooledSession, mut left: Cleanup) {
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
