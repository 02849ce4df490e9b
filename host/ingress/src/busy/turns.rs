//! Schedules guests that compute: turns rotate among actors, and among the guests of each actor.
//!
//! Owns the queue. A turn is one poll of a guest, which the engine interrupts after a millisecond or two, so that no
//! turn has to be revoked. Admission limits how many guests wait.

use std::collections::{HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use weft_engine::admission::Computing;
use weft_engine::cpu::COMPUTED_LONG;
use weft_os::clock::thread_cpu_time;

use super::GuestFuture;

/// Allows as many turns at once as there are threads for them.
pub(super) struct Turns {
    /// The number of free turns, or [`CONTENDED`]. While no guest waits, a turn is taken and given back without the lock.
    free: AtomicUsize,
    /// The last [`GuestId`] that was given out.
    last_id: AtomicU64,
    queue: Mutex<Queue>,
}

/// Says that the queue counts the free turns, because guests are waiting or the queue is locked.
const CONTENDED: usize = usize::MAX;

#[derive(Default)]
struct Queue {
    free: usize,
    /// The actors whose guests wait for a turn; the first is next.
    actors: VecDeque<Waiting>,
    /// Guests that have been given a turn and have not started it yet.
    granted: HashSet<GuestId>,
}

/// The guests of one actor that wait for a turn; the first is next. Never empty.
struct Waiting {
    actor: u64,
    guests: VecDeque<(GuestId, Waker)>,
}

/// Identifies a guest in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct GuestId(u64);

impl Queue {
    /// Whether the guest `guest_id` of `actor` may compute now. If not, `waker` is called when it may.
    fn enter(&mut self, actor: u64, guest_id: GuestId, waker: &Waker) -> bool {
        if self.granted.remove(&guest_id) {
            return true;
        }
        let at = self.actors.iter().position(|waiting| waiting.actor == actor);
        if let Some((_, old)) = at.and_then(|at| {
            self.actors[at]
                .guests
                .iter_mut()
                .find(|(own, _)| *own == guest_id)
        }) {
            old.clone_from(waker);
            return false;
        }
        if self.free > 0 && self.actors.is_empty() {
            self.free -= 1;
            return true;
        }
        let guest = (guest_id, waker.clone());
        match at {
            Some(at) => self.actors[at].guests.push_back(guest),
            None => self.actors.push_back(Waiting {
                actor,
                guests: VecDeque::from([guest]),
            }),
        }
        false
    }

    /// Ends a turn, and returns the waker of the guest that gets the next one. Its actor goes to the end of the queue.
    fn give_back(&mut self) -> Option<Waker> {
        let Some(mut first) = self.actors.pop_front() else {
            self.free += 1;
            return None;
        };
        let next = first.guests.pop_front();
        if !first.guests.is_empty() {
            self.actors.push_back(first);
        }
        let (guest_id, waker) = next?;
        self.granted.insert(guest_id);
        Some(waker)
    }

    /// Removes a guest from the queue. If it had been given a turn, returns the waker of the guest that gets it.
    fn leave(&mut self, guest_id: GuestId) -> Option<Waker> {
        if self.granted.remove(&guest_id) {
            return self.give_back();
        }
        for waiting in &mut self.actors {
            waiting.guests.retain(|(own, _)| *own != guest_id);
        }
        self.actors.retain(|waiting| !waiting.guests.is_empty());
        None
    }
}

impl Turns {
    pub(super) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self {
            free: AtomicUsize::new(count.max(1)),
            last_id: AtomicU64::new(0),
            queue: Mutex::default(),
        })
    }

    /// Changes the number of free turns without the lock, if that is possible.
    fn try_add(&self, turns: isize) -> bool {
        let added = |free: usize| free.checked_add_signed(turns).filter(|_| free != CONTENDED);
        self.free.try_update(AcqRel, Acquire, added).is_ok()
    }

    fn with_queue<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock();
        match self.free.swap(CONTENDED, AcqRel) {
            CONTENDED => {}
            free => queue.free = free,
        }
        let result = change(&mut queue);
        if queue.actors.is_empty() {
            self.free.store(queue.free, Release);
        }
        result
    }
}

/// A guest that is polled only during its turn.
pub(super) struct InTurn<O> {
    guest: GuestFuture<O>,
    turns: Arc<Turns>,
    actor: u64,
    guest_id: GuestId,
    /// Whether the queue knows the guest.
    is_queued: bool,
    computing: Option<Computing>,
}

impl<O> InTurn<O> {
    pub(super) fn new(guest: GuestFuture<O>, turns: Arc<Turns>, actor: u64) -> Self {
        let guest_id = GuestId(turns.last_id.fetch_add(1, Relaxed) + 1);
        Self {
            is_queued: false,
            computing: None,
            guest,
            turns,
            actor,
            guest_id,
        }
    }

    /// Tells the actor's admission when the guest needs a processor.
    pub(super) fn counted_as(mut self, computing: Computing) -> Self {
        self.computing = Some(computing);
        self
    }
}

/// Ends the turn, even if the poll panics.
struct Turn<'a>(&'a Turns);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.0.try_add(1) {
            return;
        }
        let next = self.0.with_queue(Queue::give_back);
        // Wake the guest after releasing the lock, because the guest may need the lock at once.
        if let Some(next) = next {
            next.wake();
        }
    }
}

impl<O> Future for InTurn<O> {
    type Output = O;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<O> {
        let this = &mut *self;
        this.computing.iter_mut().for_each(Computing::wake);
        if this.is_queued || !this.turns.try_add(-1) {
            this.is_queued = !this
                .turns
                .with_queue(|queue| queue.enter(this.actor, this.guest_id, cx.waker()));
        }
        if this.is_queued {
            return Poll::Pending;
        }

        let (_turn, began) = (Turn(&this.turns), thread_cpu_time());
        COMPUTED_LONG.set(false);
        let polled = this.guest.as_mut().poll(cx);
        if let Some(computing) = &mut this.computing {
            computing.end_turn(
                thread_cpu_time().saturating_sub(began),
                polled.is_pending() && COMPUTED_LONG.get(),
            );
        }
        polled
    }
}

impl<O> Drop for InTurn<O> {
    fn drop(&mut self) {
        if self.is_queued
            && let Some(next) = self.turns.with_queue(|queue| queue.leave(self.guest_id))
        {
            next.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Simulates `flood` guests of actor 0 and one guest of actor 1, all always runnable. Returns each actor's share of
    /// `rounds`.
    fn turns_beside(flood: u64, rounds: usize) -> [usize; 2] {
        let mut queue = Queue {
            free: 1,
            ..Queue::default()
        };
        let actor = |guest_id: GuestId| u64::from(guest_id.0 == flood);
        let mut running = GuestId(0);
        for guest_id in (0..=flood).map(GuestId) {
            assert_eq!(
                queue.enter(actor(guest_id), guest_id, Waker::noop()),
                guest_id == running
            );
        }
        let mut had = [0; 2];
        for _ in 0..rounds {
            had[usize::from(running.0 == flood)] += 1;
            queue.give_back();
            let next = *queue.granted.iter().next().unwrap();
            queue.enter(actor(running), running, Waker::noop());
            assert!(queue.enter(actor(next), next, Waker::noop()));
            running = next;
        }
        had
    }

    #[test]
    fn busy_guests_get_turns_by_actor_and_not_by_number() {
        let [flood, one] = turns_beside(64, 300);
        assert!(one >= 99, "{one} beside {flood}");
    }

    #[test]
    fn guests_on_many_threads_never_exceed_or_lose_the_turns() {
        let turns = Turns::new(2);
        let running = Arc::new(AtomicUsize::new(0));
        let run = |actor| {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            for _ in 0..300 {
                let running = running.clone();
                let guest = Box::pin(async move {
                    assert!(running.fetch_add(1, Relaxed) < 2);
                    std::thread::sleep(std::time::Duration::from_micros(1));
                    running.fetch_sub(1, Relaxed);
                });
                runtime.block_on(InTurn::new(guest, turns.clone(), actor));
            }
        };
        std::thread::scope(|scope| (0..5).for_each(|actor| drop(scope.spawn(move || run(actor)))));
        assert_eq!(turns.free.load(Relaxed), 2);
        // A guest that need not wait takes no lock.
        let _locked = turns.queue.lock();
        run(0);
    }

    proptest! {
        #[test]
        fn number_of_turns_for_busy_guests_is_always_right(
            count in 1_usize..4,
            steps in prop::collection::vec((0_u8..3, 0_u64..3, 0_u64..8), 0..200),
        ) {
            let mut queue = Queue { free: count, ..Queue::default() };
            let mut running = Vec::new();
            for (step, actor, guest_id) in steps {
                // An id belongs to one actor.
                let guest_id = GuestId(guest_id + 8 * actor);
                match step {
                    0 if !running.contains(&guest_id) => {
                        if queue.enter(actor, guest_id, Waker::noop()) {
                            running.push(guest_id);
                        }
                    }
                    1 if !running.contains(&guest_id) => drop(queue.leave(guest_id)),
                    _ => {
                        if running.pop().is_some() {
                            queue.give_back();
                        }
                    }
                }
                prop_assert_eq!(queue.free + queue.granted.len() + running.len(), count);
                prop_assert!(queue.free == 0 || queue.actors.is_empty(), "someone waits for a turn that is free");
            }
        }
    }
}
