//! The work that an invocation does after its response is complete.
//!
//! Programs often forget to clear a timeout. An invocation that waits for nothing but timers therefore returns its slot, and takes a
//! new slot when a timer is due. Meanwhile its instance still occupies the pool and memory, so the host *displaces* it if a new
//! invocation needs those.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use wasmtime_wasi::I32Exit;
use weft_engine::admission::Permit;
use weft_engine::memory::guests;
use weft_observability::metrics::{DroppedWork, nanos};

use super::Invocation;

/// The most invocations of one actor that wait for timers. By default, as many can run, so they need at most as much memory again.
const WAITING_MAX: usize = 1_000;
/// The pause before an invocation whose timer is due asks an overloaded actor for a slot again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Tells an invocation that it is displaced. The invocation drops the inner sender after its instance.
type Displace = oneshot::Sender<oneshot::Sender<()>>;
/// When the timer of an invocation is due, and a number that makes the key unique.
type Key = (Instant, u64);
type Waits = HashMap<Arc<str>, BTreeMap<Key, Displace>>;

/// The waiting invocations of each actor. The pool and the memory belong to the whole process.
static WAITING: std::sync::LazyLock<Mutex<Waits>> = std::sync::LazyLock::new(Mutex::default);

/// The state of one invocation after its response.
#[derive(Default)]
pub(crate) struct AfterResponse {
    has_finished_body: AtomicBool,
    /// When its current wait without a slot began.
    waits_since: Mutex<Option<Instant>>,
    /// The length of its earlier waits without a slot.
    waited_ns: AtomicU64,
    slot: Mutex<Slot>,
}

/// What an invocation releases after its instance is gone.
#[derive(Default)]
struct Slot {
    permit: Option<Permit>,
    /// Wakes the invocation that has displaced this one.
    successor: Option<oneshot::Sender<()>>,
}

/// Releases the slot of a request on drop. It must outlive the request's instance.
pub struct HeldSlot(Arc<Invocation>);

impl Drop for HeldSlot {
    fn drop(&mut self) {
        let slot = std::mem::take(&mut *self.0.after_response.slot.lock());
        drop(slot);
    }
}

/// An entry of [`WAITING`], which is removed on drop.
struct Entry<'a> {
    actor: &'a Arc<str>,
    key: Key,
}

impl<'a> Entry<'a> {
    fn new(actor: &'a Arc<str>, due: Instant, displace: Displace) -> Self {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let key = (due, NUMBER.fetch_add(1, Relaxed));

        let mut waiting = WAITING.lock();
        let own = waiting.entry(actor.clone()).or_default();
        own.insert(key, displace);

        // An invocation is also displaced when its sender is dropped.
        if own.len() > WAITING_MAX {
            own.pop_last();
        } else if !guests::have_room() {
            take_least_urgent(&mut waiting);
        }
        Self { actor, key }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut waiting = WAITING.lock();
        let Some(own) = waiting.get_mut(self.actor) else {
            return;
        };

        own.remove(&self.key);
        if own.is_empty() {
            waiting.remove(self.actor);
        }
    }
}

/// Takes the latest timer of the actor with the most timers, because that timer is the most likely to be forgotten.
fn take_least_urgent(waiting: &mut Waits) -> Option<Displace> {
    let (_, displace) = waiting.values_mut().max_by_key(|own| own.len())?.pop_last()?;
    Some(displace)
}

/// Ends one waiting invocation, and waits until its instance has left the pool. Returns `false` if no invocation is waiting.
pub(crate) async fn displace_one() -> bool {
    let Some(displace) = take_least_urgent(&mut WAITING.lock()) else {
        return false;
    };

    let (successor, is_gone) = oneshot::channel();
    let _ = displace.send(successor);
    let _ = is_gone.await;
    true
}

impl Invocation {
    /// Keeps the slot of a request, so that the request can return the slot while it waits for a timer.
    pub fn hold(self: &Arc<Self>, permit: Permit) -> HeldSlot {
        self.after_response.slot.lock().permit = Some(permit);
        HeldSlot(self.clone())
    }

    /// Notes that the guest has finished the body of its response.
    pub(crate) fn note_finished_body(&self) {
        self.after_response.has_finished_body.store(true, Relaxed);
    }

    /// Whether the guest has given the head of its response, and has finished the body.
    #[inline]
    pub(crate) fn has_responded(&self) -> bool {
        self.after_response.has_finished_body.load(Relaxed) && self.stream_end.get().is_some()
    }

    /// Waits until `due` without a slot.
    ///
    /// # Errors
    /// An exit with the status 0, if the invocation must end without its timer.
    pub(crate) async fn wait_without_slot(&self, due: Instant) -> wasmtime::Result<()> {
        let state = &self.after_response;
        if due >= self.deadline() {
            self.drop_work(DroppedWork::Timer, "it is due after the actor's `streamTimeout`");
            return Err(I32Exit(0).into());
        }
        let Some(permit) = state.slot.lock().permit.take() else {
            return Ok(());
        };

        let (displace, displaced) = oneshot::channel();
        let _entry = Entry::new(&self.actor.caller, due, displace);
        *state.waits_since.lock() = Some(Instant::now());
        drop(permit);

        tokio::select! {
            permit = self.admit_at(due) => {
                state.waited_ns.store(nanos(self.time_without_slot(Instant::now())), Relaxed);
                *state.waits_since.lock() = None;
                state.slot.lock().permit = Some(permit);
                Ok(())
            }
            successor = displaced => {
                state.slot.lock().successor = successor.ok();
                self.drop_work(DroppedWork::Timer, "too many invocations are waiting for timers");
                Err(I32Exit(0).into())
            }
        }
    }

    /// How long the invocation has waited without a slot until `now`. No client has felt that time.
    #[inline]
    pub(crate) fn time_without_slot(&self, now: Instant) -> Duration {
        let state = &self.after_response;
        let current = state
            .waits_since
            .lock()
            .map(|since| now.saturating_duration_since(since));
        Duration::from_nanos(state.waited_ns.load(Relaxed)) + current.unwrap_or_default()
    }

    /// The deadline of the invocation ends the attempts.
    async fn admit_at(&self, due: Instant) -> Permit {
        tokio::time::sleep_until(due.into()).await;
        loop {
            match self.target().actor.admission.admit(true).await {
                Ok(permit) => return permit,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Counts the work that is lost because the invocation has failed or was cancelled.
    pub(crate) fn note_interrupted_work(&self) {
        if self.after_response.waits_since.lock().is_some() {
            self.drop_work(DroppedWork::Timer, "its invocation was ended");
        } else if self.has_responded() {
            self.drop_work(DroppedWork::Cut, "its invocation was ended after the response");
        }
    }

    /// Counts dropped work. Each `reason` is logged once, because a forgotten timer repeats it in every request.
    pub(crate) fn drop_work(&self, kind: DroppedWork, reason: &str) {
        if self.actor.is_replayed {
            return;
        }
        self.actor.note_dropped_work(kind);
        self.span
            .describe(|| [("weft.dropped_work", kind.as_str().into())]);

        let what = match kind {
            DroppedWork::Timer => "a timer will not fire",
            DroppedWork::Cut => "running work was cut",
        };
        let message = format!("{what}, because {reason}: use a job for work that must not be lost");
        if self.actor.is_first_time(&message) && self.actor.may_log_failure() {
            tracing::warn!(actor = self.actor.name.as_str(), invocation = %self.id, "{message}");
        }
    }
}
