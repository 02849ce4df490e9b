//! Retains the spans of requests that failed or were slow, and exports those that were not sampled.
//!
//! The host where a request entered decides whether to retain it. Each host then moves that request's spans from the
//! ring of recent spans to the ring of retained spans. It repeats this several times, because cancelled calls end later
//! than their caller.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{InvocationId, Tracer};

/// The maximum number of requests retained per actor and second. In an outage, further failures would look alike.
const PER_SECOND_MAX: u32 = 10;
/// Actors share this many such budgets, by the hash of their name.
const BUDGETS: usize = 32;
/// The time between two searches of the ring: well below what the ring holds under full load.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
/// How often the spans of a request are searched for.
const SEARCHES: u8 = 10;
/// The maximum number of requests searched for at once. It suffices for 100 hosts with several failing actors each.
const WANTED_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Retention {
    state: Mutex<State>,
    requested: Notify,
}

#[derive(Default)]
struct State {
    /// When the current second of each budget began, and what was used of it.
    budgets: [Option<(Instant, u32)>; BUDGETS],
    /// The requests to retain, each with its number of remaining searches.
    wanted: BTreeMap<InvocationId, u8>,
    /// Requests of this host that the others have not been notified of.
    unannounced: Vec<InvocationId>,
    /// Requests that were skipped, and that were retained.
    counts: [u64; 2],
}

impl Retention {
    /// Whether another request of `actor` is retained.
    pub(super) fn admit(&self, actor: &str, now: Instant) -> bool {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(actor);
        let mut state = self.state.lock();
        let budget = &mut state.budgets[hash as usize % BUDGETS];
        budget.take_if(|(since, _)| now.saturating_duration_since(*since).as_secs() > 0);
        let (_, used) = budget.get_or_insert((now, 0));
        let is_admitted = *used < PER_SECOND_MAX;
        *used += u32::from(is_admitted);
        state.counts[usize::from(is_admitted)] += 1;
        is_admitted
    }

    pub(super) fn request(&self, root: InvocationId, is_own: bool) {
        let mut state = self.state.lock();
        if state.wanted.len() < WANTED_MAX && state.wanted.insert(root, SEARCHES).is_none() && is_own {
            state.unannounced.push(root);
        }
        self.requested.notify_one();
    }
}

impl Tracer {
    /// Retains the spans of a request that another host has announced.
    pub fn retain(self, root: InvocationId) {
        if let Some(recorder) = self.0 {
            recorder.retention.request(root, false);
        }
    }

    /// Retains spans until it is dropped. `announce` notifies the other hosts of requests that entered here.
    pub async fn run<F: Future<Output = ()>>(self, announce: impl Fn(Vec<InvocationId>) -> F) {
        let Some(recorder) = self.0 else { return };
        loop {
            recorder.retention.requested.notified().await;
            while self.search() {
                let roots = std::mem::take(&mut recorder.retention.state.lock().unannounced);
                if !roots.is_empty() {
                    announce(roots).await;
                }
                tokio::time::sleep(SEARCH_INTERVAL).await;
            }
        }
    }

    /// Moves the spans of wanted requests to the retained ring. Returns whether any request was wanted.
    pub(crate) fn search(self) -> bool {
        let Some(recorder) = self.0 else { return false };
        let mut roots = Vec::new();
        recorder.retention.state.lock().wanted.retain(|root, searches| {
            roots.push(*root);
            *searches -= 1;
            *searches > 0
        });
        recorder.recent.extract(&roots, |span| {
            if let Some((_, queue)) = recorder.export.as_ref().filter(|_| !span.is_sampled) {
                queue.push(|| span.clone());
            }
            recorder.retained.push(span.clone());
        });
        !roots.is_empty()
    }

    /// The numbers of failed and slow requests that were skipped, and that were retained.
    pub(crate) fn retention_counts(self) -> [u64; 2] {
        self.0
            .map_or([0; 2], |recorder| recorder.retention.state.lock().counts)
    }
}
