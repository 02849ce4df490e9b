//! Chooses between an app's current revision and the other revisions that run next to it.
//!
//! A snapshot contains the actors of all these revisions, and each revision's actors are linked to each other. The
//! revision is therefore chosen once, where a call enters the app, and applies to all nested calls. This module also
//! counts the calls of the new revision. It must not know who sets the traffic share.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use weft_compose::ActorName;
use weft_compose::rollout::{Affinity, Counts, Percent};
use weft_observability::metrics::{NO_STATUS, RequestResult, Upload};

use crate::callee::{ActorIndex, Callee};
use crate::routes::Routes;

/// The revisions of an app that other hosts may call.
#[derive(Default)]
pub struct Revisions {
    /// The number of the current revision.
    pub current: u64,
    /// The fingerprint of the app's providers and of its links to providers, if it has any.
    pub links: Option<u32>,
    /// The local actors of the other revisions, by revision number.
    pub others: HashMap<u64, HashMap<ActorName, ActorIndex>>,
}

/// Sends a share of an app's calls to the revision that is being rolled out.
pub struct Split {
    /// The number of the new revision.
    pub revision: u64,
    /// The share of calls that the new revision gets.
    pub share: Percent,
    /// The setting that keeps an HTTP client on one revision.
    pub affinity: Affinity,
    /// The actors of the new revision.
    pub callees: HashMap<ActorName, Callee>,
    /// The routes of the new revision.
    pub routes: Routes,
    /// Actors whose subscriptions, watches or schedules differ in the new revision. The new revision gets none of their
    /// events, because it may be unable to handle them.
    pub changed_triggers: HashSet<ActorName>,
    /// The statistics of the new revision's calls.
    pub stats: Arc<CanaryStats>,
}

impl Split {
    /// Whether the new revision gets a call. All hosts make the same choice for the same `client`, and a client stays
    /// on the new revision in later steps. Without a client, the choice is random.
    pub fn takes(&self, client: Option<&[u8]>) -> bool {
        let draw = client.map_or_else(rand::random, |client| {
            // Hash the revision too, so that each rollout starts with different clients.
            let hash = Sha256::new()
                .chain_update(self.revision.to_be_bytes())
                .chain_update(client)
                .finalize();
            u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
        });
        self.stats.is_ready.load(Relaxed) && draw % u32::from(Percent::ALL.0) < u32::from(self.share.0)
    }

    /// The new revision of an actor, if it gets a call.
    pub(crate) fn choose(&self, actor: &ActorName) -> Option<Callee> {
        self.callees.get(actor).copied().filter(|_| self.takes(None))
    }

    /// Like [`Self::choose`], but for a message, a changed key or a tick of a schedule.
    pub fn choose_for_event(&self, actor: &ActorName) -> Option<Callee> {
        self.choose(actor)
            .filter(|_| !self.changed_triggers.contains(actor))
    }
}

/// Counts the calls that this host gives to a new revision, and for comparison those of the current revision.
#[derive(Debug, Default)]
pub struct CanaryStats {
    slow_after: Option<Duration>,
    is_ready: AtomicBool,
    new: Counters,
    current: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    running: AtomicU64,
    calls: AtomicU64,
    errors: AtomicU64,
    slow: AtomicU64,
}

impl Counters {
    fn counts(&self) -> Counts {
        Counts {
            errors: self.errors.load(Relaxed),
            slow: self.slow.load(Relaxed),
            calls: self.calls.load(Relaxed),
        }
    }
}

impl CanaryStats {
    /// Creates the counters. A call counts as slow after `slow_after`.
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

    /// Begins to count a call of the new revision, or of the current revision.
    pub(crate) fn begin(&self, is_new: bool) -> CanaryCall<'_> {
        let counters = if is_new { &self.new } else { &self.current };
        counters.running.fetch_add(1, Relaxed);
        CanaryCall {
            counters,
            slow_after: self.slow_after,
            started: Instant::now(),
            failed: None,
            upload: None,
        }
    }

    /// Counts a failure for a call whose answer counts as successful, for example because its body broke off later.
    pub fn add_error(&self, is_new: bool) {
        let counters = if is_new { &self.new } else { &self.current };
        counters.errors.fetch_add(1, Relaxed);
    }

    /// The calls of the new revision that have ended.
    pub fn counts(&self) -> Counts {
        self.new.counts()
    }

    /// The calls of the current revision that have ended since the rollout began.
    pub fn baseline(&self) -> Counts {
        self.current.counts()
    }

    /// The number of calls that have not ended.
    pub fn running(&self) -> u64 {
        self.new.running.load(Relaxed)
    }
}

/// A call during a rollout. If its caller leaves early, it is counted only if that is a failure.
pub(crate) struct CanaryCall<'a> {
    counters: &'a Counters,
    slow_after: Option<Duration>,
    started: Instant,
    failed: Option<bool>,
    pub(crate) upload: Option<Arc<Upload>>,
}

impl CanaryCall<'_> {
    /// Ends the call without counting it, however long it has taken.
    pub(crate) fn discard(mut self) {
        self.upload = None;
        self.counters.running.fetch_sub(1, Relaxed);
        std::mem::forget(self);
    }

    /// Counts the call.
    pub(crate) fn end(mut self, failed: bool) {
        self.failed = Some(failed);
    }
}

impl Drop for CanaryCall<'_> {
    fn drop(&mut self) {
        let stats = self.counters;
        let (_, waited) = Upload::excuse(self.upload.as_deref(), NO_STATUS, self.started.elapsed());
        let failed = self
            .failed
            .or(RequestResult::is_abandoned(waited).then_some(true));

        let sending = self.upload.as_ref().map_or_default(|upload| upload.lasted());
        let is_slow = self
            .slow_after
            .is_some_and(|bound| self.started.elapsed() > bound + sending);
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
