//! Runs the statements and the transactions of actors.
//!
//! Callers share the instance's connection, so its session is reset after each transaction, and after each statement but a plain
//! read. A write whose outcome is unknown is never repeated.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Params};
use tokio::time::{timeout, timeout_at};

use crate::exports::weft::provider::sql::{Error, Guest, Limit, ResultSet, Value};
use crate::statement::{Kind, Statement};
use crate::{Backend, connection, errors, values};

const ROWS_MAX: usize = 100_000;
const RESULT_LEN_MAX: usize = 8 << 20;
/// The time limit of a statement that has none.
const TIME_MAX: Duration = Duration::from_secs(60);
/// How long a killed statement may take to report its outcome. The host waits 2 s beyond the deadline.
const KILL_TIME_MAX: Duration = Duration::from_millis(1_500);
const KILL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the rest of a result that is too large is read. After that, the connection is closed instead.
const SKIP_TIME_MAX: Duration = Duration::from_secs(1);
/// The built-in backends have this level too.
const DEFAULT_LEVEL: &str = "SERIALIZABLE";

#[derive(Clone, Copy)]
enum Transaction {
    /// The server has not been told yet, because the isolation level must be set first.
    Announced {
        due: Instant,
        level: &'static str,
    },
    Running {
        due: Instant,
    },
}

thread_local!(static TRANSACTION: Cell<Option<Transaction>> = const { Cell::new(None) });

/// The outcome of a statement.
struct Output {
    set: ResultSet,
    changed: u64,
}

impl Output {
    fn empty() -> Self {
        let set = ResultSet {
            columns: Vec::new(),
            rows: Vec::new(),
        };
        Self { set, changed: 0 }
    }
}

/// A statement with its values.
struct Job {
    statement: Statement,
    params: Params,
    wants_rows: bool,
}

impl Job {
    fn new(text: &str, given: Vec<Value>, wants_rows: bool) -> Result<Self, Error> {
        let mut statement = Statement::read(text, given.len())?;
        let given = Vec::from_iter(given.into_iter().map(values::to_mysql));
        let params = Vec::from_iter(statement.params.iter().map(|index| given[*index].clone()));

        // A prepared statement keeps the types of its earlier parameters, so each list of types needs its own text.
        let kinds = String::from_iter(params.iter().map(values::kind));
        statement.text.insert_str(0, &format!("/* {kinds} */ "));

        Ok(Self {
            statement,
            params: params.into(),
            wants_rows,
        })
    }

    /// Runs the statement, and kills it at `due`. The outer error is the server's, and the inner error is a limit.
    async fn run(&self, connection: &mut Conn, due: Instant) -> mysql_async::Result<Result<Output, Error>> {
        let id = connection.id();
        let mut running = pin!(self.fetch(connection));
        if let Ok(ended) = timeout_at(due.into(), &mut running).await {
            return ended;
        }

        // Closing the connection would not stop the statement.
        let killed = timeout(KILL_TIME_MAX, async {
            let mut other = connection::connect().await?;
            // A kill has no effect if it comes between the statement's preparation and its start.
            loop {
                other.query_drop(format!("KILL QUERY {id}")).await?;
                if let Ok(ended) = timeout(KILL_INTERVAL, &mut running).await {
                    let _ = other.disconnect().await;
                    return ended;
                }
            }
        });
        match killed.await {
            // A killed read can succeed with a wrong value, as `SLEEP` does.
            Ok(Ok(Ok(output))) if !output.set.columns.is_empty() && !self.statement.has_returning => {
                Ok(Err(Error::DeadlineExceeded))
            }
            Ok(ended)
                if !ended
                    .as_ref()
                    .is_err_and(|error| errors::number(error).is_some_and(|number| number != 1317)) =>
            {
                ended
            }
            _ => Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()),
        }
    }

    async fn fetch(&self, connection: &mut Conn) -> mysql_async::Result<Result<Output, Error>> {
        let mut output = Output::empty();
        if self.statement.kind == Kind::Savepoint {
            return connection
                .query_drop(&self.statement.text)
                .await
                .map(|()| Ok(output));
        }

        // Only a prepared statement is certain to be one statement.
        let mut result = connection
            .exec_iter(&self.statement.text, self.params.clone())
            .await?;
        let columns = result.columns().unwrap_or_default();
        output.set.columns = columns
            .iter()
            .map(|column| column.name_str().into_owned())
            .collect();

        let mut len = 0;
        let mut exceeded = None;
        while exceeded.is_none()
            && let Some(row) = result.next().await?
        {
            output.changed += u64::from(self.statement.has_returning);
            if !self.wants_rows {
                continue;
            }

            let fields = row.unwrap().into_iter().zip(&*columns);
            let row = Vec::from_iter(fields.map(|(value, column)| values::from_mysql(value, column)));
            len += row.iter().map(values::len).sum::<usize>();
            output.set.rows.push(row);
            exceeded = exceeded_limit(output.set.rows.len(), len);
        }

        let given_up = Instant::now() + SKIP_TIME_MAX;
        while let Some(limit) = &exceeded
            && result.next().await?.is_some()
        {
            if Instant::now() > given_up {
                connection::abandon();
                return Ok(Err(Error::TooLarge(limit.clone())));
            }
        }

        result.drop_result().await?;
        if columns.is_empty() && self.statement.kind == Kind::Other {
            output.changed = connection.affected_rows();
        }
        Ok(exceeded.map_or(Ok(output), |limit| Err(Error::TooLarge(limit))))
    }
}

fn exceeded_limit(rows: usize, len: usize) -> Option<Limit> {
    let limits = [
        ("result in rows", rows, ROWS_MAX),
        ("result in bytes", len, RESULT_LEN_MAX),
    ];
    let (what, _, max) = limits.into_iter().find(|(_, used, max)| used > max)?;
    Some(Limit {
        what: what.to_owned(),
        max: max as u64,
    })
}

fn due(within_ms: Option<u64>) -> Instant {
    Instant::now() + within_ms.map_or(TIME_MAX, Duration::from_millis)
}

fn run_alone(job: &Job, due: Instant) -> Result<Output, Error> {
    let Statement {
        kind,
        needs_transaction,
        has_returning,
        ..
    } = job.statement;
    if needs_transaction || matches!(kind, Kind::Temporary | Kind::Savepoint | Kind::Isolation(_)) {
        return Err(Error::Denied(
            "a statement that depends on other statements, outside a transaction (use a transaction),"
                .to_owned(),
        ));
    }

    // A write whose rows are too many must have no effect.
    if has_returning {
        TRANSACTION.set(Some(Transaction::Announced {
            due,
            level: DEFAULT_LEVEL,
        }));
        let output = run_in_transaction(job).inspect_err(|_| roll_back())?;
        return commit().map(|()| output);
    }

    let ended = if kind == Kind::PlainRead {
        connection::run_repeatable(async |connection| job.run(connection, due).await)
    } else {
        connection::check().map_err(errors::unavailable)?;
        run_until_no_deadlock(job, due)
    };

    if Instant::now() >= due {
        // A late `KILL` must not hit the next caller's statement.
        connection::close();
    } else if kind != Kind::PlainRead {
        connection::reset();
    }
    ended.map_err(|error| errors::of_statement(error, kind != Kind::PlainRead))?
}

/// A deadlock has undone the whole statement, which can therefore run again.
fn run_until_no_deadlock(job: &Job, due: Instant) -> mysql_async::Result<Result<Output, Error>> {
    loop {
        match connection::run(async |connection| job.run(connection, due).await) {
            Err(error)
                if errors::number(&error) == Some(errors::DEADLOCK)
                    && job.statement.kind == Kind::Other
                    && Instant::now() < due => {}
            ended => return ended,
        }
    }
}

fn ended() -> Error {
    Error::RolledBack("an earlier statement has failed".to_owned())
}

fn run_in_transaction(job: &Job) -> Result<Output, Error> {
    let due = match (TRANSACTION.get().ok_or_else(ended)?, job.statement.kind) {
        (_, Kind::Schema) => {
            return Err(Error::Denied(
                "a change of the schema within a transaction, which MySQL would commit,".to_owned(),
            ));
        }
        (Transaction::Announced { due, .. }, Kind::Isolation(level)) => {
            TRANSACTION.set(Some(Transaction::Announced { due, level }));
            return Ok(Output::empty());
        }
        (Transaction::Running { .. }, Kind::Isolation(_)) => {
            return Err(Error::Denied(
                "an isolation level after the first statement".to_owned(),
            ));
        }
        (Transaction::Announced { due, level }, _) => {
            connection::begin(level)
                .map_err(errors::unavailable)
                .inspect_err(|_| roll_back())?;
            TRANSACTION.set(Some(Transaction::Running { due }));
            due
        }
        (Transaction::Running { due }, _) => due,
    };

    let ended = connection::run(async |connection| job.run(connection, due).await);
    let result = ended.unwrap_or_else(|error| Err(errors::of_statement(error, false)));
    if Instant::now() >= due {
        connection::close();
    }

    // After a deadlock, the server has ended the transaction, and would commit each further statement alone.
    let can_continue = match &result {
        Ok(_) | Err(Error::Constraint(_) | Error::Syntax(_) | Error::Denied(_)) => true,
        Err(Error::TooLarge(_)) => !job.statement.has_returning,
        Err(_) => false,
    };
    if !can_continue || !connection::is_open() {
        roll_back();
        return result.and(Err(Error::DeadlineExceeded));
    }
    result
}

fn commit() -> Result<(), Error> {
    if let Transaction::Announced { .. } = TRANSACTION.take().ok_or_else(ended)? {
        return Ok(());
    }

    let committed = connection::run(async |connection| connection.query_drop("COMMIT").await);
    connection::reset();
    committed.map_err(|error| match errors::of_statement(error, true) {
        // The server may report a failure of its replication after it has committed.
        Error::Failed(_) | Error::DeadlineExceeded => Error::MayHaveCommitted,
        error => error,
    })
}

fn roll_back() {
    if let Some(Transaction::Running { .. }) = TRANSACTION.take() {
        connection::reset();
    }
}

impl Guest for Backend {
    fn query(statement: String, params: Vec<Value>, within: Option<u64>) -> Result<ResultSet, Error> {
        Ok(run_alone(&Job::new(&statement, params, true)?, due(within))?.set)
    }

    fn execute(statement: String, params: Vec<Value>, within: Option<u64>) -> Result<u64, Error> {
        Ok(run_alone(&Job::new(&statement, params, false)?, due(within))?.changed)
    }

    fn begin(_: Vec<u8>, within: Option<u64>) -> Result<String, Error> {
        TRANSACTION.set(Some(Transaction::Announced {
            due: due(within),
            level: DEFAULT_LEVEL,
        }));
        Ok(String::new())
    }

    fn query_in(_: Vec<u8>, statement: String, params: Vec<Value>) -> Result<ResultSet, Error> {
        Ok(run_in_transaction(&Job::new(&statement, params, true)?)?.set)
    }

    fn execute_in(_: Vec<u8>, statement: String, params: Vec<Value>) -> Result<u64, Error> {
        Ok(run_in_transaction(&Job::new(&statement, params, false)?)?.changed)
    }

    fn commit(_: Vec<u8>) -> Result<(), Error> {
        commit()
    }

    fn rollback(_: Vec<u8>) -> Result<(), Error> {
        roll_back();
        Ok(())
    }
}
