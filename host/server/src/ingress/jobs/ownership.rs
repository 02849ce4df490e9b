//! Decides whether this host's lattice may run the jobs of a queue in Postgres, which another lattice may use too.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weft_capabilities::SqlError;
use weft_capabilities::sql::jobs::{Claimant, Jobs, JobsTable, Ownership};
use weft_capabilities::sql::tables::Dialect;
use weft_runtime::clock::seconds_now;
use weft_runtime::link::queue::QueueState;

use crate::ingress::host_lattice::HostLattice;

/// How often a worker reports that it is alive, or asks whether the other owner still is.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a worker waits for the leader to record an event. It tries again with its next report.
const EVENT_WAIT: Duration = Duration::from_secs(2);

/// A worker's knowledge of who owns its queue.
#[derive(Default)]
pub(super) struct Owner {
    /// The table of jobs that the other fields are about.
    table: Option<Arc<JobsTable>>,
    /// This lattice, or `None` if the database has no table of owners.
    claimant: Option<Claimant>,
    reported_at: Option<Instant>,
    is_own: bool,
    /// The event of a takeover, until it is recorded.
    event: Option<String>,
}

impl Owner {
    pub(super) fn claimant(&self) -> Option<&Claimant> {
        self.claimant.as_ref()
    }

    /// Reports that the worker is alive if that is due, and returns whether it may claim jobs.
    pub(super) async fn check(
        &mut self,
        jobs: &Jobs<'_>,
        queue: &QueueState,
        lattice: &dyn HostLattice,
    ) -> Result<bool, SqlError> {
        let Some(id) = lattice.id() else {
            return Ok(false);
        };
        if !self
            .table
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &jobs.table))
        {
            let previous_id = self.claimant.as_ref().map_or(&id, |known| &known.id).clone();
            self.claimant = owners_table(jobs).await?.map(|table| Claimant {
                table,
                id: previous_id.clone(),
                previous_id,
                name: lattice.name(),
                is_lasting: lattice.is_lasting(),
            });
            (self.table, self.reported_at) = (Some(jobs.table.clone()), None);
        }
        let Some(claimant) = &mut self.claimant else {
            *queue.other_owner.lock() = None;
            return Ok(true);
        };
        if claimant.id != id {
            claimant.previous_id = std::mem::replace(&mut claimant.id, id);
            self.reported_at = None;
        }
        if self.reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            let ownership = jobs.report_alive(claimant).await?;
            self.note(ownership, queue);
            if let Some(event) = &self.event
                && tokio::time::timeout(EVENT_WAIT, lattice.record_event(&queue.app, event)).await == Ok(true)
            {
                self.event = None;
            }
        }
        Ok(self.is_own)
    }

    fn note(&mut self, ownership: Ownership, queue: &QueueState) {
        let (mut other_owner, name) = (queue.other_owner.lock(), &queue.name);
        let since = other_owner.take().map_or_else(seconds_now, |(_, since)| since);
        match ownership {
            Ownership::Own => {}
            Ownership::TakenFrom(owner) => {
                let event =
                    format!("took over the {name} from {owner}, whose workers were silent for five minutes");
                tracing::warn!("{event}");
                self.event = Some(event);
            }
            Ownership::Other(owner) => *other_owner = Some((owner, since)),
        }
        (self.is_own, self.reported_at) = (other_owner.is_none(), Some(Instant::now()));
    }
}

/// The table of owners, if the database needs one and its user may have one.
async fn owners_table(jobs: &Jobs<'_>) -> Result<Option<String>, SqlError> {
    if jobs.table.dialect == Dialect::Sqlite {
        return Ok(None);
    }
    match jobs.prepare_owners().await {
        // The user can run the jobs of a table that somebody else has created, and that must keep working.
        Err(error @ SqlError::Denied { .. }) => {
            tracing::warn!(
                actor = jobs.actor,
                %error,
                "other lattices can't be kept from running the jobs of this queue, because the table of owners can't be \
                 created: let the database's user create tables, and restart the host"
            );
            Ok(None)
        }
        table => table.map(Some),
    }
}
