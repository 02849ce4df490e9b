//! The gate wraps a backend that can be migrated. It checks the circuit breaker in [`Health`], and tracks and pauses
//! writes.
//!
//! During a migration to another backend (`weft_compose::migration`), the gate records which keys are written, so that
//! they can be copied again. Each running write holds a read lock, and the migration pauses writes for the switch by
//! taking the write lock. A paused write continues on the backend that is current when the pause ends, so a call that
//! began before the switch still writes to the right backend.
//!
//! This module must not know a backend's operations. [`super::key_value`], [`super::sql`] and [`super::blob_store`] do.

use std::collections::HashSet;
use std::fmt;
use std::hash::Hash;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};
use tokio::time::timeout;

use super::emptiness::{LeftParts, Part};
use super::health::{BackendError, Health, StoreError};
use super::statements::running::Running;

/// The timeout of a paused write. It covers the longest pause, and is shorter than a request's deadline.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for running writes to end; new writes are paused meanwhile.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
/// The most keys that are tracked: some tens of MB. If there are more, everything is copied again.
const TRACKED_KEYS_MAX: usize = 200_000;
/// The error text of a write that was paused for too long.
const WRITES_PAUSED: &str =
    "the provider's data is being moved, and the write waited too long; nothing was written";
/// The error text of a write to an empty store that its actor has left.
const STORE_LEFT: &str = "the link is being changed to another store, or was changed after this request began; nothing was written";

/// The keys that were written since they were last taken.
#[derive(Debug)]
pub struct TrackedWrites<K> {
    /// The written keys.
    pub keys: HashSet<K>,
    /// Whether there were too many to track.
    pub overflow: bool,
}

impl<K> Default for TrackedWrites<K> {
    fn default() -> Self {
        Self {
            keys: HashSet::new(),
            overflow: false,
        }
    }
}

/// A write has not begun, for this reason.
#[derive(Debug)]
pub(crate) struct NotWritten(pub &'static str);

/// Wraps one backend, which can be replaced. `K` identifies the item that a write changes.
pub struct Gate<S: ?Sized, K> {
    store: ArcSwap<Arc<S>>,
    pub(super) health: Arc<Health>,
    /// Each running write holds a read lock.
    writes: Arc<RwLock<()>>,
    /// Present while writes are paused.
    pause: Mutex<Option<OwnedRwLockWriteGuard<()>>>,
    is_tracking: AtomicBool,
    tracked_writes: Mutex<TrackedWrites<K>>,
    left: ArcSwap<Vec<Weak<LeftParts>>>,
    /// The running statements of a database, while it is being moved.
    pub(super) statements: Arc<Running>,
}

impl<S: ?Sized, K: Eq + Hash> Gate<S, K> {
    /// Creates a gate for `store`.
    pub fn new(store: Arc<S>, health: Arc<Health>) -> Arc<Self> {
        Arc::new(Self {
            store: ArcSwap::from_pointee(store),
            health,
            writes: Arc::default(),
            pause: Mutex::default(),
            is_tracking: AtomicBool::new(false),
            tracked_writes: Mutex::new(TrackedWrites::default()),
            left: ArcSwap::default(),
            statements: Arc::default(),
        })
    }

    /// The current backend, for copying its data and for health checks.
    pub fn store(&self) -> Arc<S> {
        Arc::clone(&self.store.load())
    }

    /// Replaces the backend and returns the old backend. Reads that are running finish on the old backend.
    pub fn replace(&self, store: Arc<S>) -> Arc<S> {
        Arc::unwrap_or_clone(self.store.swap(Arc::new(store)))
    }

    /// Starts to track writes, with an empty set. When it returns, every untracked write has ended.
    ///
    /// Returns `false` if running writes did not end in time.
    pub async fn track_writes(&self) -> bool {
        let _all_ended = if self.is_paused() {
            None
        } else {
            match timeout(DRAIN_TIMEOUT, self.writes.write()).await {
                Ok(ended) => Some(ended),
                Err(_) => return false,
            }
        };
        *self.tracked_writes.lock() = TrackedWrites::default();
        self.track_new_writes();
        true
    }

    /// Starts to track writes without waiting for running ones.
    pub(super) fn track_new_writes(&self) {
        self.is_tracking.store(true, Relaxed);
    }

    /// Whether a migration is tracking or pausing writes.
    pub fn is_migrating(&self) -> bool {
        self.is_tracking.load(Relaxed) || self.is_paused()
    }

    /// Takes the tracked keys, and leaves none.
    pub fn take_tracked(&self) -> TrackedWrites<K> {
        std::mem::take(&mut *self.tracked_writes.lock())
    }

    /// Adds keys that could not be copied back to the tracked keys.
    pub fn restore_tracked(&self, not_copied: TrackedWrites<K>) {
        let mut tracked = self.tracked_writes.lock();
        tracked.keys.extend(not_copied.keys);
        tracked.overflow |= not_copied.overflow;
    }

    /// Pauses writes, and returns when running ones have ended. If they do not end in time, it returns `false` and
    /// pauses none.
    pub async fn pause_writes(&self) -> bool {
        if self.pause.lock().is_some() {
            return true;
        }
        let Ok(pause) = timeout(DRAIN_TIMEOUT, self.writes.clone().write_owned()).await else {
            return false;
        };
        *self.pause.lock() = Some(pause);
        true
    }

    /// Waits for running writes, and makes new ones wait until the returned guard is dropped. Unlike
    /// [`Self::pause_writes`], this is independent of migrations. `None` if running writes did not end in time.
    pub async fn hold_writes(&self) -> Option<OwnedRwLockWriteGuard<()>> {
        timeout(DRAIN_TIMEOUT, self.writes.clone().write_owned())
            .await
            .ok()
    }

    /// Lets `left` refuse writes until it is dropped. Call it while writes are [held](Self::hold_writes).
    pub fn watch_left(&self, left: &Arc<LeftParts>) {
        let earlier = self.left.load();
        let live = earlier
            .iter()
            .filter(|earlier| earlier.strong_count() > 0)
            .cloned();
        self.left
            .store(Arc::new(live.chain([Arc::downgrade(left)]).collect()));
    }

    /// Whether a write would go to a [left part](LeftParts). `has_it` says whether a part contains what is written.
    pub(super) fn is_left(&self, has_it: impl Fn(&Part) -> bool) -> bool {
        let left = self.left.load();
        left.iter()
            .filter_map(Weak::upgrade)
            .any(|left| left.refuses(&has_it))
    }

    /// Refuses a write that has begun if it [goes to a left part](Self::is_left), and counts it as a failed operation.
    pub(super) fn check_linked(&self, has_it: impl Fn(&Part) -> bool) -> Result<(), NotWritten> {
        if self.is_left(has_it) {
            self.health.count(true, Duration::ZERO);
            return Err(NotWritten(STORE_LEFT));
        }
        Ok(())
    }

    /// Whether writes are paused.
    pub fn is_paused(&self) -> bool {
        self.pause.lock().is_some()
    }

    /// Resumes writes; they are still tracked.
    pub fn resume_writes(&self) {
        self.pause.lock().take();
    }

    /// Resumes writes, and stops tracking them.
    pub fn end_migration(&self) {
        self.is_tracking.store(false, Relaxed);
        self.take_tracked();
        self.resume_writes();
    }

    /// Records the result of an operation for the backend's health, and removes details that guests must not see.
    pub(super) fn record_result<T, E: StoreError>(&self, result: Result<T, E>) -> Result<T, E> {
        self.health.note_if_full(&result);
        self.health.record(&result);
        result.map_err(BackendError::for_guest)
    }

    /// Begins a write, which runs until the returned guard is dropped. Waits while writes are paused.
    pub(super) async fn begin_write(&self) -> Result<RwLockReadGuard<'_, ()>, NotWritten> {
        if let Ok(running) = self.writes.try_read() {
            return Ok(running);
        }
        timeout(PAUSE_TIMEOUT, self.writes.read())
            .await
            .map_err(|_| NotWritten(WRITES_PAUSED))
    }

    /// Like [`Self::begin_write`], for writes that outlive a call.
    pub(super) async fn begin_owned_write(&self) -> Result<OwnedRwLockReadGuard<()>, NotWritten> {
        timeout(PAUSE_TIMEOUT, self.writes.clone().read_owned())
            .await
            .map_err(|_| NotWritten(WRITES_PAUSED))
    }

    /// Whether writes are tracked.
    pub(super) fn is_tracking(&self) -> bool {
        self.is_tracking.load(Relaxed)
    }

    /// Adds keys to the tracked ones.
    pub(super) fn track(&self, keys: impl Iterator<Item = K>) {
        let mut tracked = self.tracked_writes.lock();
        for key in keys {
            if tracked.keys.len() < TRACKED_KEYS_MAX {
                tracked.keys.insert(key);
            } else {
                tracked.overflow = true;
            }
        }
    }
}

impl<S: ?Sized, K: Eq + Hash + Clone> Gate<S, K> {
    /// Begins a write of the keys that `keys` returns, and tracks them if writes are tracked.
    pub(super) async fn begin_tracked_write(
        &self,
        keys: impl FnOnce() -> Vec<K>,
        has_them: impl Fn(&Part) -> bool,
    ) -> Result<RunningWrite<'_, S, K>, NotWritten> {
        let running = self.begin_write().await?;
        self.check_linked(has_them)?;

        let keys = if self.is_tracking() { keys() } else { Vec::new() };
        self.track(keys.iter().cloned());
        Ok(RunningWrite {
            gate: self,
            keys,
            _running: running,
        })
    }
}

/// A running write. Its keys are tracked when it begins, and again just before it is acknowledged. If the migration
/// took the keys in between, it may have copied their values from before this write.
pub(super) struct RunningWrite<'g, S: ?Sized, K: Eq + Hash> {
    gate: &'g Gate<S, K>,
    /// The tracked keys.
    keys: Vec<K>,
    _running: RwLockReadGuard<'g, ()>,
}

impl<S: ?Sized, K: Eq + Hash> Drop for RunningWrite<'_, S, K> {
    fn drop(&mut self) {
        if !self.keys.is_empty() && self.gate.is_tracking() {
            self.gate.track(std::mem::take(&mut self.keys).into_iter());
        }
    }
}

impl<S: ?Sized, K: Eq + Hash> fmt::Debug for Gate<S, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate")
            .field("health", &self.health)
            .field("is_paused", &self.is_paused())
            .finish_non_exhaustive()
    }
}
