//! A client's record of the load and health of one host that it calls.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::membership::Standing;
use crate::subject::{Address, Subject};

/// Consecutive calls without a reply after which a host is ejected.
const UNANSWERED_MAX: u32 = 2;

/// Calls are batched once this many are in flight. Fewer calls are rarely ready at the same time, so each would only
/// wait for the sending task.
const BATCH_FROM: u32 = 8;

/// A host with this load is skipped if another one has room.
const LOAD_FULL: u32 = 1_000;

/// The half-life of a reported load, which says less the older it is.
const LOAD_HALVED_MS: u64 = 100;

/// The amount that each of this client's calls in flight adds to a host's load of 0 to 1,000. Other hosts call that
/// host too.
const IN_FLIGHT_WEIGHT: u32 = 8;

/// A host that has rejected a call as overloaded counts as full for that target for at least this long.
const FULL_MIN_MS: u64 = 1_000;

/// A call that was rejected after a wait makes its host count as full for this many times that wait.
const FULL_PER_WAIT: u64 = 10;

/// The most targets for which a host counts as full.
const FULL_TARGETS_MAX: usize = 1_024;

/// An echo is dropped once the request that fetched it is this old.
const ECHO_AGE_MAX_MS: u64 = 250;

/// A lower limit on messages than this may be too low for a batch.
const BATCH_LEN_MAX: usize = 64 << 10;

pub(super) struct Peer {
    pub(super) address: Address,
    /// The subject for probes and cancels; `None` if the peer is no host.
    pub(super) control: Option<Subject>,
    in_flight: AtomicU32,
    /// The number of calls in flight that are long polls, which get a reply only when something changes.
    long_poll: AtomicU32,
    load: AtomicU32,
    unanswered: AtomicU32,
    /// When it last replied, or when a call began that it must reply to.
    silent_since_ms: AtomicU64,
    last_reply_ms: AtomicU64,
    /// When the last probe was sent.
    probed_ms: AtomicU64,
    ejected: AtomicBool,
    /// Set when the peer or the membership reports that the peer is leaving. Never cleared, because an address that
    /// leaves does not return.
    leaving: AtomicBool,
    /// The membership considers it gone, until it is seen again.
    gone: AtomicBool,
    /// Wakes the calls in flight when the host is considered gone.
    became_gone: Notify,
    /// Whether the host accepts batches.
    batches: AtomicBool,
    suspect: AtomicBool,
    /// The timestamp to return as an echo, plus one; 0 is none.
    echo: AtomicU64,
    /// When the request was sent whose reply had that timestamp.
    echo_asked_ms: AtomicU64,
    /// Wakes the calls in flight when the host is ejected.
    became_ejected: Notify,
    /// The longest message that its server accepts.
    payload_len_max: AtomicUsize,
    /// Until when the host counts as full, by target.
    full_targets: Mutex<HashMap<String, u64>>,
    /// The latest of those times, which spares other calls the lock.
    full_until_ms: AtomicU64,
}

/// Whether to choose a host, from the best to the last resort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Ready,
    Full,
    Silent,
    Leaving,
}

/// A call in flight at a peer, until this is dropped.
pub(super) struct InFlight<'p> {
    peer: &'p Peer,
    long_poll: bool,
}

impl Peer {
    pub(super) fn new(address: Address, control: Option<Subject>) -> Self {
        Self {
            address,
            control,
            in_flight: AtomicU32::new(0),
            long_poll: AtomicU32::new(0),
            load: AtomicU32::new(0),
            unanswered: AtomicU32::new(0),
            silent_since_ms: AtomicU64::new(0),
            last_reply_ms: AtomicU64::new(0),
            probed_ms: AtomicU64::new(0),
            ejected: AtomicBool::new(false),
            leaving: AtomicBool::new(false),
            gone: AtomicBool::new(false),
            became_gone: Notify::new(),
            batches: AtomicBool::new(false),
            suspect: AtomicBool::new(false),
            echo: AtomicU64::new(0),
            echo_asked_ms: AtomicU64::new(0),
            became_ejected: Notify::new(),
            payload_len_max: AtomicUsize::new(usize::MAX),
            full_targets: Mutex::default(),
            full_until_ms: AtomicU64::new(0),
        }
    }

    /// Counts a call in flight. During a long poll, silence is normal.
    pub(super) fn begin(&self, now_ms: u64, long_poll: bool) -> InFlight<'_> {
        let long_polls = self.long_poll.fetch_add(u32::from(long_poll), Relaxed);
        if self.in_flight.fetch_add(1, Relaxed) <= long_polls {
            self.silent_since_ms.store(now_ms, Relaxed);
        }
        InFlight {
            peer: self,
            long_poll,
        }
    }

    /// Records a reply.
    pub(super) fn record_reply(&self, load: u32, leaving: bool, now_ms: u64) {
        self.load.store(load, Relaxed);
        self.last_reply_ms.store(now_ms, Relaxed);
        self.silent_since_ms.store(now_ms, Relaxed);
        self.unanswered.store(0, Relaxed);
        if self.ejected.load(Relaxed) {
            self.ejected.store(false, Relaxed);
        }
        if leaving {
            self.leaving.store(true, Relaxed);
        }
    }

    /// Records that the request sent at `sent_ms` got no reply. Returns whether that ejected the peer.
    pub(super) fn record_timeout(&self, sent_ms: u64) -> bool {
        // It answered another request since: it is only slow with this one.
        if self.silent_since_ms.load(Relaxed) > sent_ms {
            return false;
        }
        self.unanswered.fetch_add(1, Relaxed) + 1 >= UNANSWERED_MAX && self.eject()
    }

    /// Ejects the peer until it replies. Returns whether that is new.
    pub(super) fn eject(&self) -> bool {
        let is_new = !self.ejected.swap(true, Relaxed);
        self.became_ejected.notify_waiters();
        is_new
    }

    /// Completes when the peer is ejected.
    pub(super) async fn until_ejected(&self) {
        let ejected = self.became_ejected.notified();
        if !self.is_ejected() {
            ejected.await;
        }
    }

    /// Records that the peer has rejected a call of `target` as overloaded, which was sent at `sent_ms`.
    pub(super) fn record_full(&self, target: &str, sent_ms: u64, now_ms: u64) {
        let until = now_ms + FULL_MIN_MS.max(now_ms.saturating_sub(sent_ms) * FULL_PER_WAIT);
        let mut targets = self.full_targets.lock();
        if let Some(known) = targets.get_mut(target) {
            *known = until;
        } else {
            targets.retain(|_, until| *until > now_ms);
            if targets.len() < FULL_TARGETS_MAX {
                targets.insert(target.to_owned(), until);
            }
        }
        self.full_until_ms.fetch_max(until, Relaxed);
    }

    /// Records that the peer has run a call of `target`.
    pub(super) fn record_room(&self, target: &str, now_ms: u64) {
        if now_ms < self.full_until_ms.load(Relaxed) {
            self.full_targets.lock().remove(target);
        }
    }

    /// Until when the peer counts as full for `target`, if it does.
    pub(super) fn full_until(&self, target: &str, now_ms: u64) -> Option<u64> {
        if now_ms >= self.full_until_ms.load(Relaxed) {
            return None;
        }
        self.full_targets
            .lock()
            .get(target)
            .copied()
            .filter(|until| *until > now_ms)
    }

    pub(super) fn payload_len_max(&self) -> usize {
        self.payload_len_max.load(Relaxed)
    }

    pub(super) fn set_payload_len_max(&self, len: usize) {
        self.payload_len_max.store(len, Relaxed);
    }

    pub(super) fn is_ejected(&self) -> bool {
        self.ejected.load(Relaxed)
    }

    /// Applies its status in the membership.
    pub(super) fn set_standing(&self, standing: Standing) {
        self.suspect.store(standing == Standing::Suspect, Relaxed);
        self.gone.store(standing == Standing::Gone, Relaxed);
        if standing == Standing::Gone {
            self.became_gone.notify_waiters();
        }
        if standing == Standing::Leaving {
            self.leaving.store(true, Relaxed);
        }
    }

    /// Completes if the peer is considered gone after this call.
    pub(super) fn until_gone(&self) -> Notified<'_> {
        self.became_gone.notified()
    }

    pub(super) fn is_gone(&self) -> bool {
        self.gone.load(Relaxed)
    }

    pub(super) fn set_batches(&self) {
        self.batches.store(true, Relaxed);
    }

    /// Whether to send a call that has begun in a batch. Each side sizes its batches by its own limit on messages.
    pub(super) fn should_batch(&self, own_len_max: usize) -> bool {
        let fits = || {
            let other = self.payload_len_max();
            other == own_len_max || other.min(own_len_max) >= BATCH_LEN_MAX
        };
        self.batches.load(Relaxed) && self.in_flight.load(Relaxed) >= BATCH_FROM && fits()
    }

    /// For how long calls in flight have waited without any reply from the peer. `None` if there are none but long
    /// polls.
    pub(super) fn silent_ms(&self, now_ms: u64) -> Option<u64> {
        let expects_reply = self.in_flight.load(Relaxed) > self.long_poll.load(Relaxed);
        expects_reply.then(|| now_ms.saturating_sub(self.silent_since_ms.load(Relaxed)))
    }

    pub(super) fn last_probe_ms(&self, now_ms: u64) -> u64 {
        // Only a race can make the last probe later than now.
        self.probed_ms.load(Relaxed).min(now_ms)
    }

    pub(super) fn record_probe(&self, now_ms: u64) -> bool {
        self.probed_ms.store(now_ms, Relaxed);
        true
    }

    fn load_at(&self, now_ms: u64) -> u32 {
        let halvings = now_ms.saturating_sub(self.last_reply_ms.load(Relaxed)) / LOAD_HALVED_MS;
        let halvings = u32::try_from(halvings).unwrap_or(u32::MAX);
        self.load.load(Relaxed).checked_shr(halvings).unwrap_or(0)
    }

    /// Whether the peer is leaving or gone.
    pub(super) fn has_left(&self) -> bool {
        self.leaving.load(Relaxed) || self.gone.load(Relaxed)
    }

    pub(super) fn health(&self, now_ms: u64) -> Health {
        if self.has_left() {
            Health::Leaving
        } else if self.ejected.load(Relaxed) || self.suspect.load(Relaxed) {
            Health::Silent
        } else if self.load_at(now_ms) >= LOAD_FULL {
            Health::Full
        } else {
            Health::Ready
        }
    }

    /// The peer's load, for comparison with others.
    pub(super) fn score(&self, now_ms: u64) -> u32 {
        let mine = self.in_flight.load(Relaxed).saturating_mul(IN_FLIGHT_WEIGHT);
        mine.saturating_add(self.load_at(now_ms))
    }

    /// Stores the timestamp that the peer wants back with the next request.
    pub(super) fn set_echo(&self, stamp_ms: u64, asked_ms: u64) {
        self.echo_asked_ms.store(asked_ms, Relaxed);
        self.echo.store(stamp_ms.wrapping_add(1), Relaxed);
    }

    /// The timestamp to send as an echo, once.
    pub(super) fn take_echo(&self, now_ms: u64) -> Option<u64> {
        // Usually there is none, and a load is cheaper than a swap.
        if self.echo.load(Relaxed) == 0 {
            return None;
        }
        let is_fresh = now_ms.saturating_sub(self.echo_asked_ms.load(Relaxed)) <= ECHO_AGE_MAX_MS;
        self.echo.swap(0, Relaxed).checked_sub(1).filter(|_| is_fresh)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.peer.in_flight.fetch_sub(1, Relaxed);
        self.peer.long_poll.fetch_sub(u32::from(self.long_poll), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> Peer {
        Peer::new(Address::new("h1", 1).unwrap(), None)
    }

    #[test]
    fn a_host_considered_gone_is_chosen_again_when_it_is_alive() {
        let peer = peer();
        for (standing, health) in [
            (Standing::Suspect, Health::Silent),
            (Standing::Gone, Health::Leaving),
            (Standing::Alive, Health::Ready),
        ] {
            peer.set_standing(standing);
            assert_eq!(peer.health(0), health, "{standing:?}");
        }
    }

    #[test]
    fn a_host_that_leaves_is_not_chosen_again() {
        let peer = peer();
        peer.set_standing(Standing::Leaving);
        peer.set_standing(Standing::Alive);
        assert_eq!(peer.health(0), Health::Leaving);
        let peer = self::peer();
        peer.record_reply(0, true, 0);
        peer.set_standing(Standing::Alive);
        assert_eq!(peer.health(0), Health::Leaving);
    }

    #[test]
    fn a_long_poll_does_not_make_a_host_count_as_silent() {
        let peer = peer();
        let long_poll = peer.begin(0, true);
        assert_eq!(peer.silent_ms(1_000), None);
        let call = peer.begin(1_000, false);
        assert_eq!(peer.silent_ms(1_250), Some(250));
        drop(call);
        assert_eq!(peer.silent_ms(2_000), None);
        drop(long_poll);
        assert_eq!(peer.silent_ms(3_000), None);
    }
}
