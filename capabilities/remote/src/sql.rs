//! The SQL database of another host or process.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{self, BoxFuture};
use weft_capabilities::sql::batch::{self, BatchResult, Statement};
use weft_capabilities::sql::changes::{COUNT_TIME_MAX, Changes, LogId, LogRequest, Unlogged};
use weft_capabilities::sql::check_statement;
use weft_capabilities::sql::last_row::LastRow;
use weft_capabilities::sql::tables::{calls, verb};
use weft_capabilities::{Executed, Rows, Sql, SqlError, SqlTransaction, SqlValue};
use weft_lattice::envelope::FailureKind;

use crate::cbor::{Read, Write, decode, encode};
use crate::remote::{Function, NoAnswer, Remote, Run};
use crate::{BATCH, CHANGE_LOG, COUNT_UNLOGGED, SQL, WITH_LAST_ROW};

/// How long a statement without a deadline may take: the limit of the backends.
const CALL_MAX: Duration = Duration::from_secs(60);

/// How much longer than the statement's deadline the caller waits. This leaves time for the backend's own error, which
/// is more precise than a missing answer.
const GRACE: Duration = Duration::from_secs(2);

/// A SQL provider in another process.
///
/// If a statement may have run but has no answer, it fails with [`SqlError::MayHaveCommitted`]. If it certainly did not
/// start, it fails with `Unavailable`, `Busy`, `Denied` or `DeadlineExceeded`. A transaction is rolled back when the
/// run that started it ends. Closing this does not close the provider.
pub struct RemoteSql {
    remote: Remote,
    is_closed: AtomicBool,
}

/// A deadline on this side, and the time limit for the provider.
#[derive(Clone, Copy)]
struct Within {
    deadline: tokio::time::Instant,
    ms: Option<u64>,
}

impl Within {
    fn until(deadline: Option<Instant>) -> Result<Self, SqlError> {
        let now = Instant::now();
        let Some(deadline) = deadline else {
            let deadline = (now + CALL_MAX + GRACE).into();
            return Ok(Self { deadline, ms: None });
        };
        let left = deadline.saturating_duration_since(now);
        if left.is_zero() {
            return Err(SqlError::DeadlineExceeded);
        }
        // Rounded up, so that no statement ends too early.
        let ms = u64::try_from(left.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        Ok(Self {
            deadline: (deadline + GRACE).into(),
            ms: Some(ms),
        })
    }
}

impl RemoteSql {
    /// Uses the provider of `remote`.
    pub fn new(remote: Remote) -> Self {
        Self {
            remote,
            is_closed: AtomicBool::new(false),
        }
    }

    fn run(&self) -> Result<Run, SqlError> {
        if self.is_closed.load(Relaxed) {
            return Err(SqlError::Closed);
        }
        self.remote.now().map_err(|failure| not_answered(failure.into()))
    }

    async fn statement<T: Read>(
        &self,
        name: &'static str,
        statement: &str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> Result<T, SqlError> {
        let run = self.run()?;
        check_statement(statement, &params)?;
        let within = Within::until(deadline)?;
        let args = (statement, params, within.ms);
        let done = call_statement(&self.remote, &run, name, within.deadline, (statement, &args)).await;
        done.unwrap_or_else(|why| Err(not_answered(why)))
    }
}

async fn call<T: Read>(
    remote: &Remote,
    run: &Run,
    name: &'static str,
    deadline: tokio::time::Instant,
    args: &impl Write,
) -> Result<Result<T, SqlError>, NoAnswer> {
    let function = Function {
        interface: SQL,
        name,
        deadline,
        reads: false,
        args: encode(args).into(),
    };
    let (done,): (Result<T, SqlError>,) = remote.call(run, function).await?;
    Ok(done)
}

/// Like [`call`], with the caller's last inserted row if the statement changes or uses it.
async fn call_statement<T: Read>(
    remote: &Remote,
    run: &Run,
    name: &'static str,
    deadline: tokio::time::Instant,
    (statement, args): (&str, &impl Write),
) -> Result<Result<T, SqlError>, NoAnswer> {
    let needs_last_row = |_: &LastRow| {
        !run.is_external()
            && (matches!(&*verb(statement), "INSERT" | "REPLACE") || calls(statement, "last_insert_rowid"))
    };
    let Some(last_row) = LastRow::current().filter(needs_last_row) else {
        return call(remote, run, name, deadline, args).await;
    };
    call_with_last_row(remote, run, name, deadline, (&last_row, args)).await
}

async fn call_with_last_row<T: Read, E: Read + From<SqlError>>(
    remote: &Remote,
    run: &Run,
    name: &'static str,
    deadline: tokio::time::Instant,
    (last_row, args): (&LastRow, &impl Write),
) -> Result<Result<T, E>, NoAnswer> {
    let function = Function {
        interface: SQL,
        name: WITH_LAST_ROW,
        deadline,
        reads: false,
        args: encode(&(name, last_row.get(), Bytes::from(encode(args)))).into(),
    };
    let (results, id) = remote.call::<(Bytes, i64)>(run, function).await?;
    last_row.set(id);
    Ok(decode(&results).map_or(Err(SqlError::MayHaveCommitted.into()), |(done,)| done))
}

/// The error of a statement that has no answer and runs outside a transaction.
fn not_answered(why: NoAnswer) -> SqlError {
    match why {
        NoAnswer::TooLong { len_max, .. } => SqlError::TooLarge {
            what: "request",
            len_max,
        },
        NoAnswer::Failed(failure) if failure.may_have_started => SqlError::MayHaveCommitted,
        NoAnswer::Failed(failure) => match failure.kind {
            FailureKind::Overloaded => SqlError::Busy,
            FailureKind::Deadline => SqlError::DeadlineExceeded,
            FailureKind::Denied => SqlError::Denied { what: failure.detail },
            _ => SqlError::Unavailable {
                message: failure.detail,
            },
        },
    }
}

impl Sql for RemoteSql {
    fn query<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        self.statement("query", statement, params, deadline).boxed()
    }

    fn execute<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        let done = self.statement("execute", statement, params, deadline);
        done.map(|done| done.map(|rows_affected| Executed { rows_affected }))
            .boxed()
    }

    fn begin(&self, deadline: Option<Instant>) -> BoxFuture<'_, Result<Box<dyn SqlTransaction>, SqlError>> {
        async move {
            let id = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
            let run = self.run()?.in_transaction(&id);
            let within = Within::until(deadline)?;

            // From here on, dropping this future rolls the transaction back, because the provider may have started it.
            let mut transaction = RemoteTransaction {
                remote: self.remote.clone(),
                run: run.clone(),
                id,
                deadline,
                is_in_statement: false,
                is_open: true,
            };
            let args = (transaction.id.clone(), within.ms);
            let begun = call::<String>(&self.remote, &run, "begin", within.deadline, &args).await;
            let name = begun.unwrap_or_else(|why| {
                Err(match not_answered(why) {
                    // No statement has run in it.
                    SqlError::MayHaveCommitted => SqlError::Unavailable {
                        message: "the provider did not respond to the request to begin a transaction"
                            .to_owned(),
                    },
                    error => error,
                })
            })?;
            let pinned = self.remote.pinned(&run, &name);
            transaction.run = pinned.map_err(|failure| not_answered(failure.into()))?;
            Ok(Box::new(transaction) as Box<dyn SqlTransaction>)
        }
        .boxed()
    }

    fn batch(&self, statements: Vec<Statement>, deadline: Option<Instant>) -> BoxFuture<'_, BatchResult> {
        async move {
            let run = self.run()?;
            let within = Within::until(deadline)?;
            batch::check(&statements)?;
            if !run.is_external() {
                let last_row = LastRow::current().unwrap_or_default();
                let args = (&statements, within.ms);
                let answer =
                    call_with_last_row(&self.remote, &run, BATCH, within.deadline, (&last_row, &args));
                return answer.await.map_err(not_answered)?;
            }
            batch::run_one_by_one(self, statements, deadline).await
        }
        .boxed()
    }

    fn change_log(&self, id: LogId, request: LogRequest) -> BoxFuture<'_, Result<Changes, SqlError>> {
        async move {
            let run = self.run()?;
            let within = Within::until(None)?;
            let (added, receipt) = match request {
                LogRequest::Add { table, key } => (Some((table, key)), None),
                LogRequest::Read { receipt } => (None, Some(receipt)),
                LogRequest::Remove => (None, None),
            };

            let answer = call(
                &self.remote,
                &run,
                CHANGE_LOG,
                within.deadline,
                &(id.0, added, receipt),
            )
            .await;
            let (entries, versions, receipt) = answer.map_err(not_answered)??;
            Ok(Changes {
                entries,
                versions,
                receipt,
            })
        }
        .boxed()
    }

    fn count_unlogged(
        &self,
        id: LogId,
        table: String,
        key: Vec<String>,
    ) -> BoxFuture<'_, Result<Option<Unlogged>, SqlError>> {
        async move {
            let run = self.run()?;
            let within = Within::until(Some(Instant::now() + COUNT_TIME_MAX))?;

            let args = (id.0, table, key);
            let answer = call(&self.remote, &run, COUNT_UNLOGGED, within.deadline, &args).await;
            let counted: Option<_> = answer.map_err(not_answered)??;
            Ok(counted.map(|(rows, logged)| Unlogged { rows, logged }))
        }
        .boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.is_closed.store(true, Relaxed);
        future::ready(()).boxed()
    }
}

struct RemoteTransaction {
    remote: Remote,
    run: Run,
    id: Bytes,
    deadline: Option<Instant>,
    /// Set during a statement, so that it stays set if the statement's future is dropped.
    is_in_statement: bool,
    /// Whether the provider may still have the transaction open.
    is_open: bool,
}

const LOST: SqlError = SqlError::RolledBack {
    reason: "the connection to its provider was lost",
};

impl RemoteTransaction {
    fn check(&mut self) -> Result<Within, SqlError> {
        let reason = if self.is_in_statement {
            "a statement's caller left"
        } else if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            "its time was up"
        } else if self.is_open {
            return Within::until(self.deadline);
        } else {
            return Err(LOST);
        };
        self.end();
        Err(SqlError::RolledBack { reason })
    }

    /// Rolls the transaction back, unless it has already ended.
    fn end(&mut self) {
        if std::mem::take(&mut self.is_open) {
            self.remote
                .end(self.run.clone(), SQL, "rollback", self.id.clone());
        }
    }

    async fn statement<T: Read>(
        &mut self,
        name: &'static str,
        statement: &str,
        params: Vec<SqlValue>,
    ) -> Result<T, SqlError> {
        let within = self.check()?;
        check_statement(statement, &params)?;
        self.is_in_statement = true;
        let args = (&self.id, statement, params);
        let done = call_statement(&self.remote, &self.run, name, within.deadline, (statement, &args)).await;
        self.is_in_statement = false;
        done.unwrap_or_else(|why| {
            Err(match not_answered(why) {
                // The statement's changes are undone with the transaction.
                SqlError::MayHaveCommitted => {
                    self.end();
                    LOST
                }
                error => error,
            })
        })
    }
}

impl SqlTransaction for RemoteTransaction {
    fn query<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        self.statement("query-in", statement, params).boxed()
    }

    fn execute<'a>(
        &'a mut self,
        statement: &'a str,
        params: Vec<SqlValue>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        let done = self.statement("execute-in", statement, params);
        done.map(|done| done.map(|rows_affected| Executed { rows_affected }))
            .boxed()
    }

    fn commit(mut self: Box<Self>) -> BoxFuture<'static, Result<(), SqlError>> {
        async move {
            let within = self.check()?;
            let args = (self.id.clone(),);
            let done = call(&self.remote, &self.run, "commit", within.deadline, &args).await;
            // If the commit did not start, dropping the handle rolls the transaction back.
            let done = done.map_err(not_answered);
            self.is_open = matches!(done, Err(ref error) if !matches!(error, SqlError::MayHaveCommitted));
            done.unwrap_or_else(Err)
        }
        .boxed()
    }

    fn rollback(mut self: Box<Self>) -> BoxFuture<'static, Result<(), SqlError>> {
        async move {
            let within = match self.check() {
                Ok(within) => within,
                // It is already rolled back.
                Err(SqlError::RolledBack { .. }) => return Ok(()),
                Err(error) => return Err(error),
            };
            let args = (self.id.clone(),);
            let done = call(&self.remote, &self.run, "rollback", within.deadline, &args).await;
            // Without an answer, dropping the handle tries once more. If that fails, the provider's idle timeout rolls
            // the transaction back.
            self.is_open = done.is_err();
            done.unwrap_or(Ok(()))
        }
        .boxed()
    }
}

impl Drop for RemoteTransaction {
    fn drop(&mut self) {
        self.end();
    }
}
