//! Sends calls to the region that can serve them, and carries the positions of commits between hosts.
//!
//! An actor that is placed `near` a database with standbys runs in all regions of that database. Each host decides for each call
//! whether it stays, by its own probes of the servers. Calls therefore follow a failover without a change of any record.

use std::sync::Arc;

use weft_capabilities::sql::consistency::{Consistency, PendingWrite};
use weft_lattice::envelope::Failure;
use weft_lattice::rpc::{Answer, Call};

use crate::callee::Callee;
use crate::group::{NearDatabase, RemoteActor};
use crate::snapshot::Snapshot;

impl Snapshot {
    /// The hosts beside the primary, if a call of `callee` needs a primary in another region.
    #[inline]
    pub fn beside_primary(
        &self,
        callee: Callee,
        consistency: Option<&Arc<Consistency>>,
    ) -> Option<&Arc<RemoteActor>> {
        let remote = match callee {
            Callee::Local(at) => self.actor(at).elsewhere.as_ref()?,
            Callee::Remote(at) => self.remote(at),
        };
        let NearDatabase {
            replication,
            other_regions,
        } = remote.near.as_ref()?;
        if consistency.is_some_and(|request| request.allows_standbys()) && replication.has_usable_standby() {
            return None;
        }
        let there = other_regions.get(&*replication.primary_region()?)?;
        there.hosts.reach().map(|_| there)
    }
}

/// The writes of a call to another host.
pub struct RemoteWrites(Option<PendingWrite>);

impl RemoteWrites {
    /// Gives `call` the positions that its reads must see.
    pub fn begin(consistency: Option<&Arc<Consistency>>, call: &mut Call) -> Self {
        Self(consistency.map(|consistency| {
            call.trace.get_or_insert_default().reads = consistency.for_callee();
            consistency.clone().begin_call()
        }))
    }

    /// Takes over the positions of the call's commits. They are unknown if the call has failed after its start.
    pub fn end(self, outcome: Result<&Answer, &Failure>) {
        match (self.0, outcome) {
            (Some(write), Ok(answer)) => write.answered_with(&answer.wrote),
            (Some(write), Err(failure)) if !failure.may_have_started => write.had_no_effect(),
            _ => {}
        }
    }
}
