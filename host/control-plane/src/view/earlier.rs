//! Keeps the snapshots from before a change of providers, as long as any host runs a request that began before that change.
//!
//! A request keeps its snapshot on its own host. On other hosts, it needs the old providers in two ways. Its calls of actors name
//! the fingerprint of their providers, and run in the snapshot with that fingerprint. Its
//! calls of an embedded store reach a home that has replaced the store, and must still serve it.
//!
//! Each host reports whether it has such requests. When no host has any, the snapshots are dropped, and the reconciler closes
//! their providers.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_compose::ProviderName;
use weft_lattice::envelope::Standing;
use weft_providers::Provider;
use weft_runtime::snapshot::Snapshot;

use super::Member;

/// The most snapshots that are kept, because each holds its components.
const KEPT_MAX: usize = 16;
/// How long no host must have reported an earlier request. A call can outlive its caller, and reports are a second apart.
const QUIET_MIN: Duration = Duration::from_secs(2);

/// The snapshots of one host that requests of other hosts may still need.
#[derive(Default)]
pub struct EarlierSnapshots(Mutex<State>);

#[derive(Default)]
struct State {
    /// Oldest first.
    kept: VecDeque<Kept>,
    /// The snapshots that were replaced since the last change of providers, while requests use them.
    recent: Vec<Weak<Snapshot>>,
    /// The snapshots from before that change that requests still use, apart from those in `kept`.
    older: Vec<Weak<Snapshot>>,
    quiet_since: Option<Instant>,
}

/// The last snapshot before a change of providers.
pub(crate) struct Kept {
    pub snapshot: Arc<Snapshot>,
    /// The providers that the change has replaced or removed. A home serves them even if none of its own actors uses them.
    pub providers: Vec<Arc<Provider>>,
    /// The index of the control store that has the change.
    pub index: u64,
    /// The time by which every earlier request has reached its deadline.
    pub until: Instant,
    /// Whether calls may run in it. They may not once a permission has been revoked that its links could rely on.
    pub is_callable: bool,
}

impl EarlierSnapshots {
    /// Notes a snapshot whose successor has the same providers.
    pub(crate) fn note_replaced(&self, snapshot: &Arc<Snapshot>) {
        let mut state = self.0.lock();
        state.recent.retain(is_used);
        state.recent.push(Arc::downgrade(snapshot));
    }

    /// Keeps a snapshot whose successor has other providers. Call it before the successor serves.
    pub(crate) fn keep(&self, kept: Kept) {
        let mut state = self.0.lock();
        let recent = std::mem::take(&mut state.recent);
        state.older.extend(recent);
        state.kept.push_back(kept);
        state.quiet_since = None;

        let excess = state.kept.len().saturating_sub(KEPT_MAX);
        let _dropped = state.take_oldest(excess);
        drop(state);
    }

    /// Stops running calls in the kept snapshots.
    pub(crate) fn refuse_calls(&self) {
        for kept in &mut self.0.lock().kept {
            kept.is_callable = false;
        }
    }

    /// Lets the providers with these `names` close. Any snapshot may hold them, so only the other providers are kept.
    pub(crate) fn release(&self, names: &[ProviderName]) {
        let mut state = self.0.lock();
        let mut snapshots = Vec::new();
        for kept in &mut state.kept {
            kept.providers.retain(|provider| !names.contains(&provider.name));
            snapshots.push(std::mem::take(&mut kept.snapshot));
        }

        state.older.extend(snapshots.iter().map(Arc::downgrade));
        drop(state);
    }

    /// Drops all snapshots at once.
    pub(crate) fn clear(&self) {
        let _dropped = self.0.lock().take_oldest(usize::MAX);
    }

    /// Whether a kept snapshot has the fingerprint `links` for the app of `actor`.
    pub fn knows(&self, actor: &str, links: u32) -> bool {
        self.0.lock().kept.iter().any(|kept| kept.has(actor, links))
    }

    /// The newest snapshot with that fingerprint in which a call may run.
    pub fn callable(&self, actor: &str, links: u32) -> Option<Arc<Snapshot>> {
        let state = self.0.lock();
        let mut newest_first = state.kept.iter().rev();
        let found = newest_first.find(|kept| kept.is_callable && kept.has(actor, links))?;
        Some(found.snapshot.clone())
    }

    /// Whether this host runs a request that began before its last change of providers.
    pub fn has_requests(&self) -> bool {
        let mut state = self.0.lock();
        state.older.retain(is_used);
        !state.older.is_empty()
            || state
                .kept
                .iter()
                .any(|kept| Arc::strong_count(&kept.snapshot) > 1)
    }

    /// Drops the snapshots that no host needs any more.
    pub fn drop_unneeded(&self, members: &[Member]) {
        let Some(index) = self.0.lock().kept.back().map(|kept| kept.index) else {
            return;
        };
        let mut running = members
            .iter()
            .filter(|member| member.standing != Standing::Gone && !member.is_lost());
        let is_needed = self.has_requests()
            || running.any(|Member { details, .. }| {
                details.has_earlier_requests || details.starting_at.unwrap_or(details.applied) < index
            });

        let now = Instant::now();
        let mut state = self.0.lock();
        state.quiet_since = (!is_needed).then(|| state.quiet_since.unwrap_or(now));
        let is_quiet = state.quiet_since.is_some_and(|since| now - since >= QUIET_MIN);

        let unneeded = state
            .kept
            .iter()
            .take_while(|kept| is_quiet || kept.until <= now)
            .count();
        let _dropped = state.take_oldest(unneeded);
        drop(state);
    }
}

impl State {
    /// The caller drops the result outside the lock, because that may unload components.
    fn take_oldest(&mut self, count: usize) -> Vec<Kept> {
        let taken: Vec<_> = self.kept.drain(..count.min(self.kept.len())).collect();
        self.older
            .extend(taken.iter().map(|kept| Arc::downgrade(&kept.snapshot)));
        taken
    }
}

impl Kept {
    fn has(&self, actor: &str, links: u32) -> bool {
        let revisions = self.snapshot.revisions_of(actor);
        revisions.is_some_and(|revisions| revisions.links == Some(links))
    }
}

fn is_used(snapshot: &Weak<Snapshot>) -> bool {
    snapshot.strong_count() > 0
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;
    use weft_lattice::rpc::Locality;
    use weft_lattice::subject::Address;
    use weft_runtime::group::RemoteHost;

    use super::super::Details;
    use super::*;

    const ACTOR: &str = "default/shop/web";

    fn kept(links: u32) -> Kept {
        let mut snapshot = Snapshot::default();
        snapshot.revisions_mut(&"default/shop".parse().unwrap()).links = Some(links);
        Kept {
            snapshot: Arc::new(snapshot),
            providers: Vec::new(),
            index: 7,
            until: Instant::now() + Duration::from_secs(60),
            is_callable: true,
        }
    }

    fn member(applied: u64, has_earlier_requests: bool) -> Member {
        let host = RemoteHost {
            name: "b".to_owned(),
            address: Address::new("b", 1).unwrap(),
            place: Locality::default(),
            controller: false,
            serves: true,
            is_starting: false,
        };
        let details = Details {
            applied,
            has_earlier_requests,
            ..Details::default()
        };
        Member::alive(host, details)
    }

    /// Whether the snapshot is still kept after `seconds` of such reports.
    async fn is_kept_after(earlier: &EarlierSnapshots, member: Member, seconds: u32) -> bool {
        for _ in 0..seconds {
            earlier.drop_unneeded(std::slice::from_ref(&member));
            advance(Duration::from_secs(1)).await;
        }
        earlier.knows(ACTOR, 1)
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_is_kept_exactly_while_some_host_may_run_an_earlier_request() {
        let earlier = EarlierSnapshots::default();
        let oldest = Arc::new(Snapshot::default());
        earlier.note_replaced(&oldest);
        earlier.keep(kept(1));

        assert!(is_kept_after(&earlier, member(7, false), 5).await);
        drop(oldest);
        let call = earlier.callable(ACTOR, 1).unwrap();
        assert!(is_kept_after(&earlier, member(7, false), 5).await);
        drop(call);

        assert!(!earlier.has_requests());
        assert!(is_kept_after(&earlier, member(6, false), 5).await);
        assert!(is_kept_after(&earlier, member(7, true), 5).await);
        assert!(!is_kept_after(&earlier, member(7, false), 3).await);
    }

    #[tokio::test(start_paused = true)]
    async fn snapshots_are_limited_in_number_and_in_time() {
        let earlier = EarlierSnapshots::default();
        for links in 0..=KEPT_MAX as u32 {
            earlier.keep(kept(links));
        }

        assert!(!earlier.knows(ACTOR, 0));
        assert!(is_kept_after(&earlier, member(7, true), 60).await);
        assert!(!is_kept_after(&earlier, member(7, true), 1).await);
    }

    #[tokio::test]
    async fn no_call_runs_in_a_snapshot_from_before_a_revocation() {
        let earlier = EarlierSnapshots::default();
        earlier.keep(kept(1));
        earlier.refuse_calls();
        earlier.keep(kept(2));

        assert!(earlier.knows(ACTOR, 1) && earlier.callable(ACTOR, 1).is_none());
        assert!(earlier.callable(ACTOR, 2).is_some());
    }
}
