//! Provides the instance that serves an invocation: a new one or, if the actor allows reuse, an idle one.
//!
//! Owns the step from an invocation to an instance, and what happens to the instance afterwards. Idle instances belong
//! to the thread that they served on, where their memory is in the cache. It must not know what is called.
//!
//! An instance is reused only if its invocation ended without error and it has released everything of that invocation;
//! see [`InstanceState::end`]. The next invocation sees what the guest left in its memory: docs/serving.md tells
//! authors.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;
use wasmtime::Store;
use wasmtime::component::Instance;
use wasmtime_wasi_http::p2::bindings::Proxy;
use weft_compose::Limits;

use crate::component::LoadedComponent;
use crate::component::abi::Abi;
use crate::component::lazy::ComponentGuard;
use crate::invocation::Call;
use crate::memory::guests;
use crate::state::State;
use crate::store::{InstanceState, new_store};

/// Per cent of the pool that reusable instances may take, so that idle ones leave room for running ones.
const REUSABLE_SHARE_PERCENT: u32 = 10;
/// An instance that uses more memory than this is dropped: many idle ones would hold memory that others need.
const IDLE_MEMORY_MAX: u64 = 64 << 20;
/// How often instances that were idle for too long are dropped.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// An instance and its store, during one invocation.
pub struct LiveInstance {
    /// Its store.
    pub store: Store<InstanceState>,
    instance: Option<Instance>,
    http: Option<Proxy>,
    /// The invocations that it served before the current one.
    pub(crate) served: u32,
    // Taken when the instance becomes idle for the first time.
    slot: Option<ReusableSlot>,
}

impl LiveInstance {
    /// For the target of `call`, which runs `component`: an idle instance, or a store without an instance yet.
    pub fn of(call: &Arc<Call>, component: &LoadedComponent) -> Self {
        let actor = &call.target().actor;
        let engine = component.pre.engine();
        let idle = actor.idle.as_ref().and_then(|idle| idle.take(call.state.id()));
        // An instance of an engine that was replaced is dropped here.
        if let Some(mut live) = idle.filter(|live| wasmtime::Engine::same(live.store.engine(), engine)) {
            call.actor.metrics.instance_reused();
            live.store.data_mut().begin(call.clone());
            live.store.set_epoch_deadline(1);
            return live;
        }
        Self {
            store: new_store(engine, call.clone()),
            instance: None,
            http: None,
            served: 0,
            slot: None,
        }
    }

    /// The instance, which is created unless an idle one is reused.
    ///
    /// # Errors
    /// If the pool is exhausted, or the component fails to start.
    pub async fn instantiate(&mut self, component: &LoadedComponent) -> wasmtime::Result<Instance> {
        if let Some(instance) = self.instance {
            return Ok(instance);
        }
        let instance = component.pre.instantiate_async(&mut self.store).await?;
        self.instance = Some(instance);
        Ok(instance)
    }

    /// The instance's HTTP handler, and the store to call it in.
    ///
    /// # Errors
    /// As [`instantiate`](Self::instantiate), or if it exports none.
    pub async fn http(
        &mut self,
        component: ComponentGuard,
    ) -> wasmtime::Result<(&Proxy, &mut Store<InstanceState>)> {
        let instance = self.instantiate(&component).await?;
        let Self { store, http, .. } = self;
        let http = match http {
            Some(http) => http,
            None => {
                let Some(indices) = &component.http else {
                    wasmtime::bail!("{} exports no HTTP handler", component.digest);
                };
                http.insert(indices.load(&mut *store, &instance)?)
            }
        };
        Ok((http, store))
    }

    /// Whether the guest still works on something after it has returned.
    fn has_tasks(&mut self) -> bool {
        let asked = self.store.run_concurrent(async |accessor| {
            poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).now_or_never()
        });
        !matches!(asked.now_or_never(), Some(Ok(Some(()))))
    }

    /// Makes the instance idle if its actor allows reuse and it may serve another invocation; otherwise drops it. To be
    /// called only if the invocation ended without error.
    pub fn keep(mut self) {
        if self.store.data().call().target().actor.idle.is_none() {
            return;
        }
        let call = self.store.data().call().clone();
        let Some(idle) = &call.target().actor.idle else {
            return;
        };
        self.served += 1;
        if self.slot.is_none() {
            self.slot = idle.slots.take();
        }
        let has_tasks = call.target().actor.component.description.abi == Abi::Async && self.has_tasks();
        let state = self.store.data_mut();
        let may_serve = !has_tasks
            && self.served < idle.served_max
            && self.slot.is_some()
            && state.memory.used() <= IDLE_MEMORY_MAX
            && !guests::are_full()
            && state.end();
        if may_serve {
            idle.put(self, call.state.id());
        }
    }
}

/// Slots for reusable instances, over all actors of a host. An instance holds one from its first idle time to its end.
#[derive(Clone)]
pub struct ReusableSlots(Arc<Count>);

struct Count {
    used: AtomicU32,
    max: u32,
}

struct ReusableSlot(Arc<Count>);

impl ReusableSlots {
    /// The reusable instances' share of a pool with `slots`.
    pub fn of_pool(slots: u32) -> Self {
        Self(Arc::new(Count {
            used: AtomicU32::new(0),
            max: (slots / 100 * REUSABLE_SHARE_PERCENT).max(1),
        }))
    }

    /// Number of live reusable instances.
    pub fn used(&self) -> u32 {
        self.0.used.load(Ordering::Relaxed)
    }

    fn take(&self) -> Option<ReusableSlot> {
        let slot = ReusableSlot(self.0.clone());
        let before = self.0.used.fetch_add(1, Ordering::Relaxed);
        (before < self.0.max).then_some(slot)
    }
}

impl Drop for ReusableSlot {
    fn drop(&mut self) {
        self.0.used.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The idle instances of one actor.
pub struct IdleInstances {
    served_max: u32,
    idle_max: Duration,
    slots: ReusableSlots,
    shards: Box<[Shard]>,
}

/// The idle instances of the threads with one number, the longest idle first. On cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<VecDeque<Idle>>);

struct Idle {
    live: LiveInstance,
    since: Instant,
    /// The snapshot that it served in, to which the links that it holds belong.
    state: u64,
}

impl IdleInstances {
    /// For an actor with these limits; `None` unless they allow reuse.
    pub fn new(limits: &Limits, slots: ReusableSlots) -> Option<Self> {
        // A serving thread and a shared one for each core.
        let shards = 2 * std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        (limits.reuse > 1).then(|| Self {
            served_max: limits.reuse,
            idle_max: limits.reuse_idle,
            slots,
            shards: (0..shards).map(|_| Shard::default()).collect(),
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| shard.0.lock().unwrap_or_else(PoisonError::into_inner).len())
            .sum()
    }

    /// The instance that became idle last on this thread, or else one of another thread.
    fn take(&self, state: u64) -> Option<LiveInstance> {
        let own = own_shard(self.shards.len());
        let (before, from) = self.shards.split_at(own);
        from.iter().chain(before).find_map(|shard| {
            let idle = shard
                .0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .pop_back()?;
            (idle.state == state && idle.since.elapsed() <= self.idle_max).then_some(idle.live)
        })
    }

    fn put(&self, live: LiveInstance, state: u64) {
        let idle = Idle {
            live,
            since: Instant::now(),
            state,
        };
        self.shards[own_shard(self.shards.len())]
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(idle);
    }

    /// Drops those that were idle for too long at `now`, and those of other snapshots; or `all`.
    fn sweep(&self, now: Instant, state: u64, all: bool) {
        for shard in &self.shards {
            let mut idle = shard.0.lock().unwrap_or_else(PoisonError::into_inner);
            let (keep, end) = std::mem::take(&mut *idle).into_iter().partition(|idle| {
                !all && idle.state == state && now.saturating_duration_since(idle.since) <= self.idle_max
            });
            *idle = keep;
            drop(idle);
            // Dropped outside the lock, since this releases memory.
            drop::<VecDeque<_>>(end);
        }
    }
}

/// Drops idle instances and connections of all actors when their idle time is over, until `stop`.
pub async fn sweep(state: Arc<ArcSwap<State>>, stop: CancellationToken) {
    let mut every = tokio::time::interval(SWEEP_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(every.tick()).await.is_some() {
        let state = state.load_full();
        let now = Instant::now();
        let are_full = guests::are_full();
        for actor in state.actors().iter().map(|state| &state.actor) {
            actor.servers.sweep(now);
            if let Some(idle) = &actor.idle {
                idle.sweep(now, state.id(), are_full);
            }
        }
    }
}

/// The shard of this thread. Threads are numbered in the order of their first call.
fn own_shard(shards: usize) -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| number % shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reusable_instances_have_a_share_of_the_pool_and_no_more() {
        let slots = ReusableSlots::of_pool(100);
        let held: Vec<_> = std::iter::from_fn(|| slots.take()).collect();
        assert_eq!((held.len(), slots.used()), (10, 10));
        drop(held);
        assert_eq!(slots.used(), 0);
    }
}
