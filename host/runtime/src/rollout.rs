//! Revisions of an app that run beside its current one, and the choice between them.
//!
//! A snapshot has their actors too, linked to each other. So the revision is chosen once, where a call enters the app, and
//! holds for all its nested calls. Owns that choice and the counts of the new revision's calls. It must not know who
//! decides on the share.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use weft_compose::ActorName;
use weft_compose::rollout::{Affinity, Counts, Percent};

use crate::callee::{ActorIndex, Callee};
use crate::routes::Routes;

/// A call whose caller leaves after this long has failed: it may hang, and proxies give up before its deadline.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);

/// The revisions of an app that other hosts may call.
#[derive(Default)]
pub struct Revisions {
    /// The number of the current one.
    pub current: u64,
    /// The actors of the others that run here, by the number of the revision.
    pub others: HashMap<u64, HashMap<ActorName, ActorIndex>>,
}

/// Sends a share of an app's calls to the revision that is being rolled out.
pub struct Split {
    /// The number of that revision.
    pub revision: u64,
    /// Its share.
    pub share: Percent,
    /// What keeps an HTTP client with one revision.
    pub affinity: Affinity,
    /// Its actors.
    pub callees: HashMap<ActorName, Callee>,
    /// Its routes.
    pub routes: Routes,
    /// Actors whose subscriptions, watches or schedules it changes. It gets none of their events, which it may not handle.
    pub changed_triggers: HashSet<ActorName>,
    /// Its calls so far.
    pub stats: Arc<CanaryStats>,
}

impl Split {
    /// Whether the new revision gets a call. All hosts choose alike for the same `client`, and a client that it got stays
    /// with it at the next steps. Without a client, the choice is random.
    pub fn takes(&self, client: Option<&[u8]>) -> bool {
        let draw = client.map_or_else(rand::random, |client| {
            // With the revision, so that the same clients are not the first ones of each rollout.
            let hash = Sha256::new()
                .chain_update(self.revision.to_be_bytes())
                .chain_update(client)
                .finalize();
            u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
        });
        self.stats.is_ready.load(Relaxed) && draw % u32::from(Percent::ALL.0) < u32::from(self.share.0)
    }

    /// The new revision of an actor, if it gets a call.
    pub fn choose(&self, actor: &ActorName) -> Option<Callee> {
        self.callees.get(actor).copied().filter(|_| self.takes(None))
    }

    /// The same for a message, a changed key or a tick.
    pub fn choose_for_event(&self, actor: &ActorName) -> Option<Callee> {
        self.choose(actor)
            .filter(|_| !self.changed_triggers.contains(actor))
    }
}

/// Counts the calls that this host gives to a new revision.
#[derive(Debug, Default)]
pub struct CanaryStats {
    slow_after: Option<Duration>,
    is_ready: AtomicBool,
    running: AtomicU64,
    calls: AtomicU64,
    errors: AtomicU64,
    slow: AtomicU64,
}

impl CanaryStats {
    /// For a revision whose calls are slow after `slow_after`.
    pub fn new(slow_after: Option<Duration>) -> Arc<Self> {
        Arc::new(Self {
            slow_after,
            ..Self::default()
        })
    }

    /// Lets the revision get calls: it has passed its probes on this host.
    pub fn set_ready(&self) {
        self.is_ready.store(true, Relaxed);
    }

    /// Begins to count a call.
    pub fn begin(&self) -> CanaryCall<'_> {
        self.running.fetch_add(1, Relaxed);
        CanaryCall {
            stats: self,
            started: Instant::now(),
            failed: None,
        }
    }

    /// Counts a call as failed that was counted as good at the head of its response.
    pub fn broke_off(&self) {
        self.errors.fetch_add(1, Relaxed);
    }

    /// The calls that have ended.
    pub fn counts(&self) -> Counts {
        Counts {
            errors: self.errors.load(Relaxed),
            slow: self.slow.load(Relaxed),
            calls: self.calls.load(Relaxed),
        }
    }

    /// The number of calls that have not ended.
    pub fn running(&self) -> u64 {
        self.running.load(Relaxed)
    }
}

/// A call of a new revision. If it is dropped because its caller left, it counts only if it has taken long.
pub struct CanaryCall<'a> {
    stats: &'a CanaryStats,
    started: Instant,
    failed: Option<bool>,
}

impl CanaryCall<'_> {
    /// Counts the call.
    pub fn end(mut self, failed: bool) {
        self.failed = Some(failed);
    }
}

impl Drop for CanaryCall<'_> {
    fn drop(&mut self) {
        let stats = self.stats;
        let failed = self
            .failed
            .or((self.started.elapsed() > ABANDONED_AFTER).then_some(true));
        let is_slow = stats
            .slow_after
            .is_some_and(|bound| self.started.elapsed() > bound);
        stats
            .calls
            .fetch_add(u64::from(is_slow || failed.is_some()), Relaxed);
        stats.errors.fetch_add(u64::from(failed == Some(true)), Relaxed);
        stats.slow.fetch_add(u64::from(is_slow), Relaxed);
        stats.running.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_takes_its_share_of_the_clients_and_keeps_those_of_the_last() {
        let stats = CanaryStats::new(None);
        let taken = |share| {
            let split = Split {
                revision: 2,
                share: Percent(share),
                affinity: Affinity::Cookie,
                callees: HashMap::new(),
                routes: Routes::default(),
                changed_triggers: HashSet::new(),
                stats: stats.clone(),
            };
            let clients = (0..20_000_u32).filter(|client| split.takes(Some(&client.to_be_bytes())));
            clients.collect::<HashSet<_>>()
        };
        assert!(taken(10_000).is_empty(), "it is not probed yet");
        stats.set_ready();
        assert_eq!((taken(0).len(), taken(10_000).len()), (0, 20_000));
        assert!((150..250).contains(&taken(100).len()));
        assert!((1_850..2_150).contains(&taken(1_000).len()));
        assert!(taken(100).is_subset(&taken(1_000)));
    }
}
