//! Runs reads on a standby, and finds the positions that a standby must have reached after a write.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use weft_capabilities::SqlError;
use weft_capabilities::sql::consistency::{PendingWrite, Position};
use weft_capabilities::sql::execution::Output;

use crate::connect::{Connections, Connector};
use crate::pool::Pool;
use crate::probe::end_of_record;
use crate::session::{Failure, Lease, Work};

/// How long a read waits for a standby to replay a write. The write needs about as long as the response that reports it.
const REPLAY_WAIT: Duration = Duration::from_millis(200);

/// The first pause between two checks of the standby. It doubles, so that a forged position causes few queries.
const REPLAY_PAUSE: Duration = Duration::from_millis(3);

/// How long a query for a position may take.
const POSITION_WAIT: Duration = Duration::from_secs(1);

/// A promoted server keeps its last replay position while it runs.
const REPLAYED: &str =
    "SELECT pg_catalog.pg_last_wal_replay_lsn() - '0/0' WHERE pg_catalog.pg_is_in_recovery()";

/// The flushed position would be too early for a transaction that has turned `synchronous_commit` off.
const INSERTED: &str = "SELECT pg_catalog.left(pg_catalog.pg_walfile_name(lsn), 8) || ' ' || (lsn - '0/0') \
    FROM pg_catalog.pg_current_wal_insert_lsn() lsn";

/// The standby of one region. Only the hosts in that region open sessions to it.
pub(crate) struct Standby {
    pub(crate) region: Arc<str>,
    connector: Arc<Connector>,
    pool: Arc<Pool>,
}

impl Standby {
    pub(crate) fn new(region: &str, connector: Connector, connections: usize) -> Self {
        let connector = Arc::new(connector);
        let pool = Pool::new(Connections::new(connector.clone()), connections);
        Self {
            region: region.into(),
            connector,
            pool,
        }
    }

    /// Runs a read once the standby has replayed the log up to `lsn`. Returns `None` if the primary has to run it.
    pub(crate) async fn read(
        &self,
        lsn: Option<u64>,
        work: Work<'_>,
        deadline: Instant,
    ) -> Option<Vec<Output>> {
        let mut lease = self.lease_at(lsn, deadline).await?;
        lease.perform(work, deadline).await.ok()
    }

    /// The session itself is asked, because a standby that has restarted can be behind its last probe.
    async fn lease_at(&self, lsn: Option<u64>, deadline: Instant) -> Option<Lease> {
        let started = Instant::now();
        // The other half of the time is left for the primary.
        let until = started + deadline.saturating_duration_since(started) / 2;
        let mut pause = REPLAY_PAUSE;
        loop {
            let mut lease = Lease::new(self.pool.get(until).await.ok()?);
            let Some(lsn) = lsn else { return Some(lease) };
            let replayed = lease
                .ask(REPLAYED, until.min(Instant::now() + POSITION_WAIT))
                .await?;
            if replayed.parse::<u64>().ok()? >= lsn {
                return Some(lease);
            }
            drop(lease);
            let left = until
                .min(started + REPLAY_WAIT)
                .checked_duration_since(Instant::now())?;
            tokio::time::sleep(pause.min(left)).await;
            pause *= 2;
        }
    }

    /// Ends the running reads, so that the primary repeats them.
    pub(crate) fn end_sessions(&self) {
        self.connector
            .servers
            .iter()
            .for_each(|server| server.detach_sessions().cancel());
    }

    /// Makes the sessions prepare their statements again. A standby gets no notification when the schema changes.
    pub(crate) fn forget_statements(&self) {
        self.connector.schema_changes.fetch_add(1, Relaxed);
    }

    pub(crate) fn close(&self) {
        self.pool.close();
    }
}

/// Ends `write` with the `outcome` of a statement or a commit on `lease`. A position that cannot be read stays unknown.
pub(crate) async fn end_write<T>(
    write: PendingWrite,
    outcome: &Result<T, Failure>,
    lease: &mut Lease,
    deadline: Instant,
) {
    let parse = |answer: String| {
        let (timeline, lsn) = answer.split_once(' ')?;
        Some(Position {
            timeline: u32::from_str_radix(timeline, 16).ok()?,
            lsn: end_of_record(lsn.parse().ok()?),
        })
    };
    match outcome {
        Ok(_) => {
            let answer = lease
                .ask(INSERTED, deadline.min(Instant::now() + POSITION_WAIT))
                .await;
            write.committed_at(answer.and_then(parse).unwrap_or(Position::UNKNOWN));
        }
        Err(Failure::ResultRefused(_) | Failure::Lost | Failure::Reported(SqlError::MayHaveCommitted)) => {
            drop(write)
        }
        Err(Failure::Reported(_)) => write.had_no_effect(),
    }
}
