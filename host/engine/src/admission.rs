//! Admission control: decides whether an invocation runs at once, waits or is shed.
//!
//! An invocation needs two slots: one within its actor's concurrency limit, and one in the instance pool. The pool is
//! split into a share for root calls (calls from outside) and a share for the nested calls that they make. Each app has
//! reserved slots in both shares ([`PoolSlots`]), which a flood of calls to another app cannot take. An invocation that
//! finds no free slot waits in its actor's bounded queue, and is shed when the queue is full or the wait times out.
//! [`queues`] decides which invocation is next. A slot is acquired for one invocation, never inside a loop that reads
//! or accepts, because one actor without free slots must not block the others.
//!
//! A call whose sender waits also waits in that queue while the actor's guests use all processors ([`processors`]).
//!
//! An instance with several memories fills several slots of the pool. Its call takes all of them at once, because calls that
//! waited while holding some could block each other.
//!
//! If nothing is waiting, acquiring a slot costs two atomic additions, to the actor's count and to the app's count.
//! Releasing it costs two more. Only an app that exceeds its reservation touches a count that all apps share.

mod processors;
mod queues;
mod share;
mod slots;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;
use weft_compose::{AppName, Limits};
use weft_observability::metrics::ShedReason;

pub use self::processors::Computing;
use self::processors::Processors;
use self::queues::Answer;
use self::share::{ActorSlots, Taken};
use self::slots::AppSlots;
pub use self::slots::{AppSlotsReport, PoolSlots};
use crate::memory::guests;

/// One actor's slots and queue, which last across its revisions.
pub struct Admission {
    running: ActorSlots,
    waiting: AtomicU32,
    queue_len: AtomicU32,
    queue_wait_ms: AtomicU64,
    /// The slots of the pool that one call fills.
    weight: AtomicU32,
    /// Whether the last call that waited was shed, because no slot became free in time.
    is_stalled: AtomicBool,
    processors: Processors,
    app: Arc<AppSlots>,
    slots: PoolSlots,
}

/// The slots of one call in the instance pool, released on drop.
pub struct Permit {
    admission: Arc<Admission>,
    slots: Slots,
}

/// The slots that a call has of each share.
#[derive(Clone, Copy)]
struct Slots {
    root: u16,
    nested: u16,
}

/// The share of the pool that a slot belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Share {
    /// The share for root calls. A nested call uses it only if the nested share is full and no root call is waiting.
    Root,
    /// For nested calls only.
    Nested,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Admission { app, slots, .. } = &*self.admission;
        self.admission.give_back(self.slots);
        self.admission.running.free();
        self.admission.processors.end_call();
        let for_root = self.slots.root > 0 && slots.apps_waiting().load(SeqCst) > 0;
        if for_root || self.admission.waiting() > 0 {
            slots.serve(|queues, answers| {
                if for_root {
                    queues.serve_app(app, answers);
                    queues.serve_apps(answers);
                }
                queues.serve_actor(&self.admission, answers);
            });
        }
    }
}

impl Admission {
    /// Creates the slots and the queue of an actor of `app`. Its calls also need slots of the pool, from `slots`.
    pub fn new(limits: &Limits, app: &AppName, slots: PoolSlots) -> Arc<Self> {
        Arc::new(Self {
            running: ActorSlots::new(limits.concurrency),
            waiting: AtomicU32::new(0),
            queue_len: limits.queue_len.into(),
            queue_wait_ms: millis(limits.queue_wait).into(),
            weight: AtomicU32::new(1),
            is_stalled: AtomicBool::new(false),
            processors: Processors::default(),
            app: slots.app(app),
            slots,
        })
    }

    /// Applies the limits of a revision, each of whose instances fills `weight` slots of the pool. The calls of earlier
    /// revisions count until they end.
    pub fn configure(self: &Arc<Self>, limits: &Limits, weight: u32) {
        self.running.set_most(limits.concurrency);
        self.queue_len.store(limits.queue_len, Relaxed);
        self.queue_wait_ms.store(millis(limits.queue_wait), Relaxed);
        self.weight.store(weight, Relaxed);
        if self.waiting() > 0 {
            self.slots
                .serve(|queues, answers| queues.serve_actor(self, answers));
        }
    }

    /// Acquires a slot if one is free and no other call is waiting for it. A root call uses the root share. A nested
    /// call uses the nested share, or the root share if the nested share is full.
    pub fn try_admit(self: &Arc<Self>, is_root: bool) -> Option<Permit> {
        if self.waiting() > 0 || guests::are_full() || !self.running.take() {
            return None;
        }
        let share = if !is_root && self.take_nested() {
            Some(Share::Nested)
        } else {
            self.try_root().then_some(Share::Root)
        };
        let may_share = || self.slots.apps_waiting().load(SeqCst) == 0;
        match share.and_then(|share| self.complete(share, may_share)) {
            Some(slots) => Some(Permit {
                admission: self.clone(),
                slots,
            }),
            None => {
                self.running.free();
                // Another call may have queued in the meantime, because this call briefly held the actor's slot.
                if self.waiting() > 0 || share.is_some() {
                    self.slots.serve(|queues, answers| {
                        if share.is_some() {
                            queues.serve_app(&self.app, answers);
                            queues.serve_apps(answers);
                        }
                        queues.serve_actor(self, answers);
                    });
                }
                None
            }
        }
    }

    /// Acquires a slot, waiting for one if necessary.
    ///
    /// Dropping the future removes the call from the queue.
    ///
    /// # Errors
    /// The reason why the call was shed. It has not started.
    pub async fn admit(self: &Arc<Self>, is_root: bool) -> Result<Permit, ShedReason> {
        self.admit_within(is_root, Duration::MAX).await
    }

    /// Like [`Self::admit`], but waits for at most `wait_max`.
    ///
    /// # Errors
    /// The reason why the call was shed.
    pub async fn admit_within(
        self: &Arc<Self>,
        is_root: bool,
        wait_max: Duration,
    ) -> Result<Permit, ShedReason> {
        if let Some(permit) = self.try_admit(is_root) {
            return Ok(permit);
        }
        // Do not queue while memory is short, because a waiting call keeps its request in memory.
        if guests::are_full() {
            return Err(ShedReason::MemoryFull);
        }
        let queued = QueuedCall::enter(self, is_root).ok_or(if !is_root && !self.running.is_full() {
            ShedReason::PoolFull
        } else {
            ShedReason::QueueFull
        })?;
        let wait = self.queue_wait().min(wait_max);
        let answer = tokio::time::timeout(wait, queued).await;
        self.is_stalled.store(answer.is_err(), Relaxed);
        answer.unwrap_or(Err(ShedReason::QueueTimeout))
    }

    /// Whether another call would probably be shed, at once or after its wait. Another host may have free slots.
    pub fn is_full(self: &Arc<Self>) -> bool {
        let is_stalled = self.is_stalled.load(Relaxed);
        if !is_stalled && self.waiting() < self.queue_len() {
            return guests::are_full();
        }
        let is_full = !self.has_processor() || self.try_admit(true).is_none();
        if is_stalled && !is_full {
            self.is_stalled.store(false, Relaxed);
        }
        is_full
    }

    fn queue_len(&self) -> u32 {
        self.queue_len.load(Relaxed)
    }

    fn queue_wait(&self) -> Duration {
        Duration::from_millis(self.queue_wait_ms.load(Relaxed))
    }

    /// Number of waiting calls.
    pub fn waiting(&self) -> u32 {
        self.waiting.load(SeqCst)
    }

    /// Number of running calls.
    pub fn running(&self) -> u32 {
        self.running.used()
    }

    /// Adds the further slots that a call fills to its `first` one, or gives that back without a notification. The only call of
    /// an app runs anyway, because the app might never get that many slots.
    fn complete(&self, first: Share, may_share: impl Fn() -> bool) -> Option<Slots> {
        let mut slots = Slots {
            root: (first == Share::Root).into(),
            nested: (first == Share::Nested).into(),
        };
        for _ in 1..self.weight.load(Relaxed) {
            if self.take_root(may_share()) != Taken::No {
                slots.root += 1;
            } else if self.take_nested() {
                slots.nested += 1;
            } else if self.app.root.used() + self.app.nested.used() == u32::from(slots.root + slots.nested) {
                break;
            } else {
                self.give_back(slots);
                return None;
            }
        }
        Some(slots)
    }

    fn give_back(&self, slots: Slots) {
        (0..slots.root).for_each(|_| self.app.root.free(self.slots.root()));
        (0..slots.nested).for_each(|_| self.app.nested.free(self.slots.nested()));
    }

    /// Acquires a slot of the root share, unless a root call waits for one.
    fn try_root(&self) -> bool {
        if self.app.waiting.load(SeqCst) > 0 {
            return false;
        }
        let taken = self.take_root(self.slots.apps_waiting().load(SeqCst) == 0);
        if taken == Taken::YesAndFreed {
            self.slots.serve(|queues, answers| queues.serve_apps(answers));
        }
        taken != Taken::No
    }

    fn take_root(&self, may_share: bool) -> Taken {
        self.app.root.take(self.slots.root(), may_share)
    }

    /// Acquires a slot of the nested share. Calls never wait for these slots, so freeing one needs no notification.
    fn take_nested(&self) -> bool {
        self.app.nested.take(self.slots.nested(), true) != Taken::No
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A call's position in the queue of its actor, and the channel for the outcome.
struct QueuedCall<'a> {
    admission: &'a Arc<Admission>,
    is_root: bool,
    ticket: u64,
    answered: oneshot::Receiver<Answer>,
}

impl<'a> QueuedCall<'a> {
    /// Joins the queue, or returns `None` if it is full. That check takes no lock, because most calls of a flood end
    /// there.
    fn enter(admission: &'a Arc<Admission>, is_root: bool) -> Option<Self> {
        if admission.waiting() >= admission.queue_len() {
            return None;
        }
        let queued = admission
            .slots
            .serve(|queues, answers| queues.enter(admission, is_root, answers));
        queued.map(|(ticket, answered)| Self {
            admission,
            is_root,
            ticket,
            answered,
        })
    }
}

impl Future for QueuedCall<'_> {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        // The queue holds the sender until it has answered, so the channel never closes without an answer.
        let answered = Pin::new(&mut self.answered).poll(cx);
        answered.map(|answer| answer.unwrap_or(Err(ShedReason::QueueTimeout)))
    }
}

impl Drop for QueuedCall<'_> {
    fn drop(&mut self) {
        if self.answered.is_terminated() {
            return;
        }
        let Self {
            admission,
            is_root,
            ticket,
            ..
        } = *self;
        // If a slot was sent in the meantime, dropping the channel releases it.
        admission
            .slots
            .serve(|queues, _| queues.leave(admission, ticket, is_root));
    }
}
