//! SQL on Postgres, with a bounded pool of connections.
//!
//! Owns the pool, the sessions with their prepared statements, the cancelling of statements, and the conversion of
//! values and errors. It must not know its callers.
//!
//! A single statement is a transaction of the server, with `READ COMMITTED`. Transactions are `SERIALIZABLE` by
//! default, as with SQLite: if two conflict, one fails with [`SqlError::Busy`] and has to be retried from its
//! beginning.
//!
//! Nothing that one user of a connection does is visible to the next one.
//!
//! Read next: `session.rs` for how statements run and how sessions are cleaned up, `plain.rs` for statements that need
//! no cleanup, `standalone.rs` for statements outside transactions, `prepared.rs` for the cache of statements,
//! `pool.rs` for who gets which connection, `connect.rs` for how they are opened, `pooler.rs` for
//! what differs behind PgBouncer, `monitor.rs` for silent servers and failovers, `standby.rs` for reads on a standby.

mod address;
mod bounded;
mod changes;
mod columns;
mod connect;
pub mod direct;
mod error;
mod failover;
mod formats;
mod indirect;
mod monitor;
mod notifications;
mod param;
mod plain;
mod pool;
mod pool_variables;
mod pooler;
mod prepared;
mod probe;
mod reset;
mod script;
mod server;
mod session;
mod standalone;
mod standby;
mod statement;
mod tables;
mod target;
mod time_zone;
mod tls;
mod transaction;
mod value;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use weft_capabilities::sql::batch::{self, BatchError, BatchResult, Statement};
use weft_capabilities::sql::changes::{Changes, LogId, LogRequest, Unlogged};
use weft_capabilities::sql::consistency::{Consistency, DatabaseId};
use weft_capabilities::sql::execution::{Effect, Output, deadline_of};
use weft_capabilities::sql::replication::{AnsweredBy, Replication};
use weft_capabilities::sql::schema::Script;
use weft_capabilities::sql::tables::SqlTables;
use weft_capabilities::sql::{
    Executed, HEALTH_CHECK, Rows, Sql, SqlError, SqlTransaction, SqlValue, check_statement,
};
use weft_tls::Trust;

use crate::address::{Address, SslMode};
use crate::connect::{Connections, Connector};
pub use crate::error::OpenError;
use crate::monitor::Monitor;
use crate::notifications::{Announcer, Listener};
use crate::plain::describes_its_server;
pub use crate::plain::only_reads;
use crate::pool::Pool;
use crate::pool_variables::Probe;
use crate::server::Server;
use crate::session::{Failure, Lease, Step, Work};
use crate::standalone::MAY_WRITE_THROUGH_VIEW;
use crate::standby::{Standby, end_write};
use crate::target::Target;
pub use crate::time_zone::{OtherZone, SessionZone};
use crate::transaction::Transaction;

/// The default number of connections. It is a tenth of a server's default limit, because other hosts need connections
/// too.
const CONNECTIONS_DEFAULT: usize = 10;
/// How many sessions try a statement behind a pooler: one may know outdated columns, and the next one may lack their types.
const SESSIONS_TRIED_MAX: usize = 3;
/// The maximum time that closing waits for connections to end.
const CLOSE_WAIT: Duration = Duration::from_secs(10);

/// The isolation level of transactions, with Postgres's own names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Isolation {
    /// As if transactions ran one after the other. If two conflict, one fails with [`SqlError::Busy`].
    #[default]
    Serializable,
    /// Each transaction sees one snapshot. If two write to the same row, one fails with [`SqlError::Busy`].
    RepeatableRead,
    /// Each statement sees what is committed when it starts: data may change between a read and a write.
    ReadCommitted,
}

impl Isolation {
    /// The commands that begin a transaction. They first discard the values of `lastval` and `currval` that an earlier user
    /// of the connection has left. That takes a snapshot, after which a transaction could not choose another level,
    /// so it runs in a separate transaction.
    fn begin(self) -> &'static str {
        match self {
            Self::Serializable => "BEGIN; DISCARD SEQUENCES; COMMIT; BEGIN ISOLATION LEVEL SERIALIZABLE",
            Self::RepeatableRead => "BEGIN; DISCARD SEQUENCES; COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ",
            Self::ReadCommitted => "BEGIN; DISCARD SEQUENCES; COMMIT; BEGIN ISOLATION LEVEL READ COMMITTED",
        }
    }
}

/// How to connect to a database.
#[derive(Clone)]
pub struct PostgresOptions {
    /// `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, or Postgres's `key=value` form. Several hosts are tried in order,
    /// and `target_session_attrs` selects among them, as in libpq. If one refuses writes because it is read-only, as
    /// after a failover, the next one is tried first. With `sslmode=require`, the server's certificate must be valid for
    /// its name, as with `verify-full`.
    pub url: String,
    /// The maximum number of connections, at least one.
    pub connections: usize,
    /// A PEM file of trusted certificates. `None` for the system's.
    pub ca_file: Option<PathBuf>,
    /// The isolation level of transactions.
    pub isolation: Isolation,
    /// The time zone of sessions.
    pub zone: SessionZone,
    /// The address of a standby for each region that has one.
    pub standbys: BTreeMap<String, String>,
    /// The identity that `url` had when it last answered. Until `url` answers, only a standby with this identity may take over.
    pub database: Option<String>,
    /// The name that identifies the database in the positions of commits. It must be equal on all hosts.
    pub name: String,
}

impl PostgresOptions {
    /// The defaults, for a database.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            connections: CONNECTIONS_DEFAULT,
            ca_file: None,
            isolation: Isolation::default(),
            zone: SessionZone::default(),
            standbys: BTreeMap::new(),
            database: None,
            name: String::new(),
        }
    }

    /// Checks the address without connecting.
    ///
    /// # Errors
    /// Any [`OpenError`] that does not depend on the files of a host.
    pub fn check_address(&self) -> Result<(), OpenError> {
        match self.addresses() {
            Err(OpenError::Tls(_)) => Ok(()),
            read => read.map(drop),
        }
    }

    /// Describes the parameters of the addresses that have no effect.
    pub fn ineffective_parameters(&self) -> Vec<&'static str> {
        let addresses = self
            .addresses()
            .into_iter()
            .flat_map(|(own, standbys)| standbys.into_iter().chain([own]));
        let mut all = Vec::new();
        for address in addresses {
            all.extend(address.ineffective);
            if address.root_file.is_some() && self.ca_file.is_some() {
                all.push("`sslrootcert` has no effect, because `caFile` replaces it");
            }
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Describes a parameter that asks for TLS or for a verified server, but would not get that.
    pub fn unmet_tls(&self) -> Option<&'static str> {
        let (own, standbys) = self.addresses().ok()?;
        standbys
            .into_iter()
            .chain([own])
            .find_map(|address| address.unmet_tls)
    }

    /// Reads the provider's own address, and those of its standbys.
    fn addresses(&self) -> Result<(Address, Vec<Address>), OpenError> {
        let mut own = Address::of_provider(&self.url)?;
        let mut standbys = Vec::new();
        for url in self.standbys.values() {
            let mut address = Address::of_provider(url)?;
            if address.hosts().count() > 1 {
                return Err(OpenError::SeveralStandbys);
            }
            address.target = Target::Standby;
            standbys.push(address);
            own.target = match own.target {
                Target::Any => Target::Primary,
                target if target.writes() => target,
                _ => return Err(OpenError::NoPrimary),
            };
        }
        Ok((own, standbys))
    }

    /// The servers of `address`, which trust `ca_file` if they verify certificates.
    fn servers(&self, address: &Address) -> Result<Vec<Server>, OpenError> {
        let file = self
            .ca_file
            .as_deref()
            .filter(|_| address.ssl_mode >= SslMode::VerifyCa);
        Server::all_of(address, file.map(Trust::only).transpose()?)
    }

    /// Rejects [`PostgresOptions::ca_file`] if the connection would not be encrypted, because the file would have no
    /// effect. Call this for new configurations. [`PostgresSql::open`] only logs the problem, so that a host can still
    /// start with its existing configurations. An address that can't be parsed is ignored.
    ///
    /// # Errors
    /// [`OpenError::CaFileWithoutTls`].
    pub fn check_ca_file(&self) -> Result<(), OpenError> {
        let is_plain = |address: Address| address.ssl_mode < SslMode::VerifyCa;
        if self.ca_file.is_some() && Address::of_provider(&self.url).is_ok_and(is_plain) {
            Err(OpenError::CaFileWithoutTls)
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for PostgresOptions {
    /// Omits the address, which contains the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresOptions")
            .field("connections", &self.connections)
            .field("ca_file", &self.ca_file)
            .field("isolation", &self.isolation)
            .finish_non_exhaustive()
    }
}

/// An SQL database on Postgres.
pub struct PostgresSql {
    pool: Arc<Pool>,
    /// One further connection for the leases and notifications of jobs. It is opened at its first use.
    reserved: Arc<Pool>,
    connector: Arc<Connector>,
    tasks: TaskTracker,
    isolation: Isolation,
    listener: Listener,
    announcer: Arc<Announcer>,
    monitor: Arc<Monitor>,
    probes: AbortOnDropHandle<()>,
    /// Identifies the database in the positions of commits, if it has standbys.
    id: Option<DatabaseId>,
}

impl PostgresSql {
    /// Reads the address. The first statement connects, so this succeeds even if the server is unreachable.
    ///
    /// A connection lives on the runtime of the caller for whom it is opened.
    ///
    /// # Errors
    /// [`OpenError`]: the address or the certificates can't be read.
    pub fn open(options: &PostgresOptions) -> Result<Self, OpenError> {
        let tasks = TaskTracker::new();
        let (address, of_standbys) = options.addresses()?;
        if let Err(unused) = options.check_ca_file() {
            tracing::warn!("{unused}");
        }

        let connections = options.connections.max(1);
        let mut servers = options.servers(&address)?;
        let mut standbys = Vec::new();
        for (region, address) in options.standbys.keys().zip(&of_standbys) {
            // The primary's pool uses a standby after its promotion.
            servers.extend(options.servers(address)?);
            let connector = Connector::new(address, options.servers(address)?, false, tasks.clone())
                .in_zone(options.zone);
            standbys.push(Standby::new(region, connector, connections));
        }

        let connector =
            Arc::new(Connector::new(&address, servers, false, tasks.clone()).in_zone(options.zone));
        let [pool, reserved] =
            [connections, 1].map(|len| Pool::new(Connections::new(connector.clone()), len));
        let monitor = Monitor::new(connector.clone(), [pool.clone(), reserved.clone()], standbys);
        monitor.expect_database(options.database.as_deref());

        let digest = Sha256::digest(&options.name);
        let id = DatabaseId(u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]));
        Ok(Self {
            pool,
            reserved,
            probes: AbortOnDropHandle::new(connector.spawn(monitor.clone().run())),
            monitor,
            id: (!options.standbys.is_empty()).then_some(id),
            connector,
            tasks,
            isolation: options.isolation,
            listener: Listener::default(),
            announcer: Arc::default(),
        })
    }

    async fn lease(&self, deadline: Instant) -> Result<Lease, SqlError> {
        self.lease_from(&self.pool, deadline).await
    }

    async fn lease_from(&self, pool: &Arc<Pool>, deadline: Instant) -> Result<Lease, SqlError> {
        self.monitor.note_use_of_primary();
        self.monitor.check_primary()?;
        let session = pool.get(deadline).await;
        // A pool whose sessions wait for a silent server is not merely busy.
        session
            .map(Lease::new)
            .map_err(|error| self.monitor.check_primary().err().unwrap_or(error))
    }

    /// The request whose statement is being sent, if the database has standbys.
    fn request(&self) -> Option<(DatabaseId, Arc<Consistency>)> {
        Some((self.id?, Consistency::current()?))
    }

    /// Runs a read on the standby of this region. Returns `None` if the primary has to run it.
    async fn read_on_standby(&self, work: Work<'_>, deadline: Instant) -> Option<Vec<Output>> {
        let (id, request) = self
            .request()
            .filter(|(_, request)| request.allows_standbys() && !work.texts().any(describes_its_server))?;
        let read = async {
            let (standby, timeline) = self.monitor.usable_standby()?;
            let lsn = match request.required(id) {
                Some(position) if position.timeline != timeline => return None,
                position => position.map(|position| position.lsn),
            };
            standby.read(lsn, work, deadline).await
        };
        let output = read.await;
        match output {
            Some(_) => AnsweredBy::Standby.note(),
            None => request.give_up_standby(id),
        }
        output
    }

    /// Refuses a script whose code would read a variable whose value a reset loses.
    async fn check_variables(&self, script: &Script, deadline: Instant) -> Result<(), SqlError> {
        let names = pool_variables::named_in(&script.body);
        let mut probe = Probe::NoneIsSet;
        for _ in (0..pool_variables::PROBES_MAX).filter(|_| !names.is_empty()) {
            probe = self.lease(deadline).await?.probe(&names, deadline).await?;
            if !matches!(probe, Probe::Unclear(_)) {
                break;
            }
        }
        probe.into_result()
    }

    async fn run(
        &self,
        pool: &Arc<Pool>,
        text: &str,
        params: Vec<SqlValue>,
        effect: Effect,
        deadline: Option<Instant>,
    ) -> Result<Output, SqlError> {
        check_statement(text, &params)?;
        let step = Step {
            text,
            params: &params,
            effect,
        };
        let outputs = self
            .perform(pool, Work::Single(&step), deadline_of(deadline))
            .await;
        outputs
            .map_err(|failed| failed.error)?
            .pop()
            .ok_or(SqlError::MayHaveCommitted)
    }

    async fn perform(&self, pool: &Arc<Pool>, work: Work<'_>, deadline: Instant) -> BatchResult {
        let request = self.request();
        let is_read = request.is_some() && work.texts().all(only_reads);
        if is_read && let Some(outputs) = Box::pin(self.read_on_standby(work, deadline)).await {
            return Ok(outputs);
        }

        let mut sessions_tried = 0;
        loop {
            let mut lease = self.lease_from(pool, deadline).await?;
            let write = request
                .clone()
                .filter(|_| !is_read || lease.has_writing_views())
                .map(|(id, request)| request.begin_write(id));

            if !work.texts().eq([HEALTH_CHECK]) {
                self.listener.start(&self.connector);
            }
            let ran = lease.perform(work, deadline).await;
            if let Some(write) = write {
                end_write(write, &ran, &mut lease, deadline).await;
            }

            let failure = match ran {
                Ok(outputs) => return Ok(outputs),
                Err(failure) => failure,
            };
            let statement = lease.failed_step;
            let is_retired = lease.is_retired();
            drop(lease);

            let error = match failure {
                Failure::Reported(error) => error,
                Failure::ResultRefused(error) if !Box::pin(may_have_written(pool, work, deadline)).await => {
                    error
                }
                Failure::ResultRefused(_) | Failure::Lost => return Err(SqlError::MayHaveCommitted.into()),
            };

            sessions_tried += 1;
            if !(matches!(error, SqlError::Busy) && is_retired && sessions_tried < SESSIONS_TRIED_MAX) {
                return Err(BatchError { statement, error });
            }
        }
    }
}

/// Whether queries that the server has committed may have changed something, because a view has called a function.
async fn may_have_written(pool: &Arc<Pool>, work: Work<'_>, deadline: Instant) -> bool {
    let params = [SqlValue::Text(Vec::from_iter(work.texts()).join(" "))];
    let Ok(mut lease) = pool.get(deadline).await.map(Lease::new) else {
        return true;
    };
    let answer = lease
        .run_alone(MAY_WRITE_THROUGH_VIEW, &params, Effect::Rows, deadline)
        .await;
    !answer.is_ok_and(|answer| answer.rows().rows == [[SqlValue::Boolean(false)]])
}

impl Sql for PostgresSql {
    fn query<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        async move {
            let output = self
                .run(&self.pool, statement, params, Effect::Rows, deadline)
                .await?;
            Ok(output.rows())
        }
        .boxed()
    }

    fn execute<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Executed, SqlError>> {
        async move {
            let output = self
                .run(&self.pool, statement, params, Effect::Changes, deadline)
                .await?;
            Ok(output.executed())
        }
        .boxed()
    }

    fn begin(&self, deadline: Option<Instant>) -> BoxFuture<'_, Result<Box<dyn SqlTransaction>, SqlError>> {
        async move {
            let deadline = deadline_of(deadline);
            let lease = self.lease(deadline).await?;
            self.listener.start(&self.connector);
            let transaction = Transaction::begin(lease, self, deadline).await?;
            Ok(Box::new(transaction) as Box<dyn SqlTransaction>)
        }
        .boxed()
    }

    fn batch(&self, statements: Vec<Statement>, deadline: Option<Instant>) -> BoxFuture<'_, BatchResult> {
        async move {
            batch::check(&statements)?;
            if statements.is_empty() {
                return Ok(Vec::new());
            }
            let steps = Vec::from_iter(statements.iter().map(|statement| Step {
                text: &statement.text,
                params: &statement.params,
                effect: statement.effect,
            }));
            self.perform(&self.pool, Work::Batch(&steps), deadline_of(deadline))
                .await
        }
        .boxed()
    }

    fn run_script(&self, script: Script, deadline: Instant) -> BoxFuture<'_, Result<(), SqlError>> {
        async move {
            self.check_variables(&script, deadline).await?;
            self.lease(deadline).await?.run_script(&script, deadline).await
        }
        .boxed()
    }

    fn change_log(&self, id: LogId, request: LogRequest) -> BoxFuture<'_, Result<Changes, SqlError>> {
        changes::perform(self, id, request).boxed()
    }

    fn count_unlogged(
        &self,
        id: LogId,
        table: String,
        key: Vec<String>,
    ) -> BoxFuture<'_, Result<Option<Unlogged>, SqlError>> {
        async move { changes::count(self, &id.name(), &table, &key).await }.boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move {
            self.listener.close();
            self.probes.abort();
            self.monitor.standbys.iter().for_each(Standby::close);
            self.pool.close();
            self.reserved.close();
            self.tasks.close();
            if tokio::time::timeout(CLOSE_WAIT, self.tasks.wait()).await.is_err() {
                tracing::warn!("some connections to Postgres were still busy when the pool was closed");
            }
        }
        .boxed()
    }

    fn job_notifications(&self) -> Option<tokio::sync::broadcast::Receiver<String>> {
        Some(self.listener.subscribe(&self.connector))
    }

    fn announce_job(&self, actor: &str) {
        self.announcer.announce(actor, &self.connector, &self.reserved);
    }

    fn query_reserved<'a>(
        &'a self,
        statement: &'a str,
        params: Vec<SqlValue>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Rows, SqlError>> {
        async move {
            let ran = self.run(&self.reserved, statement, params.clone(), Effect::Rows, deadline);
            match ran.await {
                // The server may allow no further connection.
                Err(SqlError::Unavailable { .. } | SqlError::Busy) => {
                    self.query(statement, params, deadline).await
                }
                ran => ran.map(Output::rows),
            }
        }
        .boxed()
    }

    fn replication(&self) -> Option<Arc<dyn Replication>> {
        Some(self.monitor.clone())
    }

    fn tables(&self) -> Option<&dyn SqlTables> {
        Some(self)
    }
}
