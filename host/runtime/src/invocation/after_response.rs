//! The work that an invocation does after its response is complete.
//!
//! Programs often forget to clear a timeout. An invocation that waits for nothing but timers therefore returns its slot, and takes a
//! new slot when a timer is due. Meanwhile another invocation can [displace](waiting) it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wasmtime_wasi::I32Exit;
use weft_engine::admission::Permit;
use weft_engine::memory::waiting::{self, Displaced};
use weft_observability::metrics::{DroppedWork, nanos};

use super::Invocation;

/// The pause before an invocation whose timer is due asks an overloaded actor for a slot again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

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

/// The slot that an invocation releases after its instance is gone.
#[derive(Default)]
struct Slot {
    permit: Option<Permit>,
    displaced: Option<Displaced>,
}

/// Releases the slot of a request on drop. It must outlive the request's instance.
pub struct HeldSlot(Arc<Invocation>);

impl Drop for HeldSlot {
    fn drop(&mut self) {
        let slot = std::mem::take(&mut *self.0.after_response.slot.lock());
        drop(slot);
    }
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

        *state.waits_since.lock() = Some(Instant::now());

        match waiting::unless_displaced(&self.actor.caller, due, self.admit_at(due, permit)).await {
            Ok(permit) => {
                state
                    .waited_ns
                    .store(nanos(self.time_without_slot(Instant::now())), Relaxed);
                *state.waits_since.lock() = None;
                state.slot.lock().permit = Some(permit);
                Ok(())
            }
            Err(displaced) => {
                state.slot.lock().displaced = Some(displaced);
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

    /// Returns `permit`, and takes a new slot at `due`. The deadline of the invocation ends the attempts.
    async fn admit_at(&self, due: Instant, permit: Permit) -> Permit {
        drop(permit);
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
