//! Keeps an actor's calls in its queue while its earlier calls use all processors.
//!
//! Guests that compute take turns, so each further one slows down all others, until all of them miss their deadlines. Guests that
//! wait do not count, and long computations leave room for short calls.
//!
//! A call may wait for a server before it computes, so the number of computing guests follows the starts with a delay. If the starts
//! only stopped and resumed, that number would swing between none and too many. Calls therefore leave the queue at the pace that the
//! threads can serve, and each computing guest slows that pace a little.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep_until, timeout};
use weft_observability::metrics::{ShedReason, nanos};

use super::Admission;

/// A guest that has computed for this long without a wait is a long computation.
const LONG: Duration = Duration::from_millis(100);
/// The short computations for each thread. The second one is ready when the first one ends.
const SHORT_PER_THREAD: u32 = 2;
/// All computations for each thread, which is also how many times longer each of them takes at most.
const ALL_PER_THREAD: u32 = 4;
/// That limit on a machine with few threads.
const ALL_MIN: u32 = 8;
/// The value of [`Processors::continued`] if all recent guests have needed more than one turn.
const CONTINUED_MAX: u32 = 256;
/// Timers are late on a busy machine, so the calls may make up for this much of earlier pauses.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);
/// A shorter wait before a computation does not count.
const DELAY_MIN: Duration = Duration::from_millis(5);
/// With one computing guest for each thread, the pause between starts matches their cost. This many more double the pause.
const DOUBLING_PER_THREAD: u32 = 8;
/// If calls wait before they compute, this many short computations for each thread may bridge the gaps between their arrivals.
const RESERVE_PER_THREAD: u32 = 16;
/// The threads must be able to finish that reserve within this time.
const RESERVE_TIME: Duration = Duration::from_millis(300);
/// [`Processors::cost_ns`] is an average over about this many calls.
const AVERAGED_CALLS: u64 = 16;
/// The shortest time after which the pace is compared with the use of the threads.
const REVIEW_MIN: Duration = Duration::from_millis(250);
/// A review makes the pace at most this many times faster.
const SPEED_UP_MAX: f64 = 8.0;
/// A longer wait before a computation counts as this long.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The guests of one actor that compute, and its calls that wait for them.
#[derive(Default)]
pub(super) struct Processors {
    /// The threads for such guests, or 0 before the first one.
    threads: AtomicU32,
    short: AtomicU32,
    all: AtomicU32,
    waiting: AtomicU32,
    /// The share of recent first turns after which their guests went on computing.
    continued: AtomicU32,
    /// The time for which a recent call has computed.
    cost_ns: AtomicU64,
    /// The time for which a recent call has waited before it computed.
    delay_ns: AtomicU64,
    /// The time for which guests have computed in the current period.
    computed_ns: AtomicU64,
    /// The first waiting call holds the lock, and the others follow in their order.
    pace: Mutex<Option<Pace>>,
    freed: Notify,
}

#[derive(Clone, Copy)]
struct Pace {
    /// When the last waiting call has started.
    started: Instant,
    /// The beginning of the current period.
    reviewed: Instant,
}

impl Processors {
    fn is_free(&self) -> bool {
        let (all, threads) = (self.all.load(SeqCst), self.threads.load(Relaxed));
        all == 0
            || all < ALL_MIN.max(ALL_PER_THREAD * threads)
                && self.short.load(SeqCst) < SHORT_PER_THREAD * threads
    }

    /// Whether the calls wait before they compute, and the computing guests may have ended by then.
    fn needs_reserve(&self) -> bool {
        let (all, threads) = (self.all.load(SeqCst), self.threads.load(Relaxed));
        self.delay() > DELAY_MIN
            && all == self.short.load(SeqCst)
            && all < RESERVE_PER_THREAD * threads
            && self.cost() * all < RESERVE_TIME * threads
    }

    fn cost(&self) -> Duration {
        Duration::from_nanos(self.cost_ns.load(Relaxed))
    }

    fn delay(&self) -> Duration {
        Duration::from_nanos(self.delay_ns.load(Relaxed))
    }

    /// The time between the starts of two waiting calls.
    fn pause(&self) -> Duration {
        let threads = self.threads.load(Relaxed).max(1);
        let doubling = DOUBLING_PER_THREAD * threads;
        let computing = self.all.load(SeqCst).min(RESERVE_PER_THREAD * threads);
        self.cost() / threads * (doubling - threads + computing) / doubling
    }

    /// Notes the end of a call, whether it has computed or not.
    #[inline]
    pub(super) fn end_call(&self) {
        if self.waiting.load(Relaxed) > 0 {
            self.fade_cost();
        }
    }

    fn fade_cost(&self) {
        self.cost_ns
            .update(Relaxed, Relaxed, |cost| cost - cost / AVERAGED_CALLS);
    }

    /// Lowers the cost if the threads were mostly idle for `period`, because calls that keep waiting do not correct it.
    fn review(&self, period: Duration) {
        let threads = self.threads.load(Relaxed).max(1);
        let computed = Duration::from_nanos(self.computed_ns.swap(0, Relaxed));

        if self.all.load(SeqCst) <= threads {
            let factor = (2 * computed).div_duration_f64(period * threads);
            let cost = self.cost().mul_f64(factor.clamp(1.0 / SPEED_UP_MAX, 1.0));
            self.cost_ns.store(nanos(cost), Relaxed);
        }
    }

    /// Whether a guest that has just woken is likely to need more than one turn.
    fn expects_computation(&self) -> bool {
        self.continued.load(Relaxed) >= CONTINUED_MAX / 4
    }

    fn note_first_turn(&self, continues: bool) {
        let own = if continues { CONTINUED_MAX } else { 0 };
        self.continued
            .update(Relaxed, Relaxed, |share| (3 * share + own) / 4);
    }

    async fn wait(&self) {
        let mut pace = self.pace.lock().await;

        let due = pace.map_or_else(Instant::now, |pace| pace.started + self.pause());
        if due > Instant::now() {
            sleep_until(due).await;
        }
        while !(self.is_free() || self.needs_reserve()) {
            self.freed.notified().await;
        }

        // Calls that compute at once are held back by their count, so the pause need not last.
        if self.delay() <= DELAY_MIN {
            self.fade_cost();
        }

        // The calls of a period must have had the time to begin their computations.
        let (now, period) = (Instant::now(), REVIEW_MIN.max(3 * self.delay()));
        let reviewed = match *pace {
            Some(Pace { reviewed, .. }) if now - reviewed < period => reviewed,
            Some(Pace { reviewed, started }) if now - started < period => {
                self.review(now - reviewed);
                now
            }
            _ => {
                self.computed_ns.store(0, Relaxed);
                now
            }
        };
        let started = due.max(now - CATCH_UP_MAX);
        *pace = Some(Pace { started, reviewed });
    }
}

/// Counts a call as waiting until it is dropped.
struct Waiting<'a>(&'a Admission);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.processors.waiting.fetch_sub(1, SeqCst);
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

impl Admission {
    /// Whether a new call need not [wait for a processor](Self::wait_for_processor). An actor without a queue never makes it wait.
    #[inline]
    pub fn has_processor(&self) -> bool {
        let processors = &self.processors;
        processors.waiting.load(Relaxed) == 0 && processors.is_free()
            || self.queue_len() == 0
            || self.queue_wait().is_zero()
    }

    /// Waits in the actor's queue until its guests leave a processor free, and for at most `wait_max`.
    ///
    /// # Errors
    /// The reason why the call was shed.
    pub async fn wait_for_processor(&self, wait_max: Duration) -> Result<(), ShedReason> {
        let has_room = |waiting: u32| (waiting < self.queue_len()).then(|| waiting + 1);
        self.waiting
            .try_update(SeqCst, SeqCst, has_room)
            .map_err(|_| ShedReason::QueueFull)?;
        self.processors.waiting.fetch_add(1, SeqCst);
        let _waiting = Waiting(self);

        let waited = timeout(self.queue_wait().min(wait_max), self.processors.wait()).await;
        self.is_stalled.store(waited.is_err(), Relaxed);
        waited.map_err(|_| ShedReason::QueueTimeout)
    }

    /// Counts a guest that has moved to the `threads` for guests that compute.
    pub fn count_computing(self: &Arc<Self>, threads: u32) -> Computing {
        self.processors.threads.store(threads, Relaxed);
        let mut computing = Computing {
            admission: self.clone(),
            streak: None,
            is_counted: false,
            total: Duration::ZERO,
            waits_since: None,
        };
        computing.wake();
        computing
    }
}

/// Tells an actor's admission whether one of its guests needs a processor.
pub struct Computing {
    admission: Arc<Admission>,
    /// The processor time since the guest's last wait, if it has needed more than one turn.
    streak: Option<Duration>,
    is_counted: bool,
    /// The processor time of all such streaks.
    total: Duration,
    /// When the guest has first waited, until its first streak.
    waits_since: Option<Instant>,
}

impl Computing {
    /// Notes that the guest needs a processor. An actor whose guests wait again at once keeps its concurrency, however many are ready.
    pub fn wake(&mut self) {
        if self.admission.processors.expects_computation() {
            self.count();
        }
    }

    /// Notes a turn that took the processor `time`, and whether the guest `continues` to compute.
    pub fn end_turn(&mut self, time: Duration, continues: bool) {
        let processors = &self.admission.processors;
        if self.streak.is_none() {
            processors.note_first_turn(continues);
        }

        if self.total.is_zero() && self.streak.is_none() {
            if continues {
                let waited = self.waits_since.map_or(Duration::ZERO, |since| since.elapsed());
                let own = nanos(waited.min(DELAY_MAX));
                processors
                    .delay_ns
                    .update(Relaxed, Relaxed, |delay| (3 * delay + own) / 4);
            } else {
                self.waits_since.get_or_insert_with(Instant::now);
            }
        }

        if continues || self.streak.is_some() {
            self.total += time;
            processors.computed_ns.fetch_add(nanos(time), Relaxed);
        }
        if !continues {
            return self.release();
        }

        self.count();
        let before = self.streak.unwrap_or_default();
        self.streak = Some(before + time);
        if before < LONG && before + time >= LONG {
            self.admission.processors.short.fetch_sub(1, SeqCst);
            self.admission.processors.freed.notify_one();
        }
    }

    fn count(&mut self) {
        if !std::mem::replace(&mut self.is_counted, true) {
            self.admission.processors.short.fetch_add(1, SeqCst);
            self.admission.processors.all.fetch_add(1, SeqCst);
        }
    }

    fn release(&mut self) {
        let is_short = self.streak.take().is_none_or(|streak| streak < LONG);
        if std::mem::take(&mut self.is_counted) {
            let processors = &self.admission.processors;
            processors.short.fetch_sub(is_short.into(), SeqCst);
            processors.all.fetch_sub(1, SeqCst);
            processors.freed.notify_one();
        }
    }
}

impl Drop for Computing {
    fn drop(&mut self) {
        self.release();

        // While calls wait, the end of each call fades the average, so that calls which never compute count too.
        let processors = &self.admission.processors;
        if processors.waiting.load(Relaxed) == 0 {
            processors.fade_cost();
        }
        let own = nanos(self.total.min(LONG));
        processors.cost_ns.fetch_add(own / AVERAGED_CALLS, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;
    use tokio::task::JoinSet;
    use tokio::time::sleep;
    use weft_compose::Limits;

    use super::*;
    use crate::admission::PoolSlots;

    const THREADS: u32 = 2;
    const TURN: Duration = Duration::from_millis(1);

    fn admission(queue_len: u32) -> Arc<Admission> {
        let limits = Limits {
            queue_len,
            ..Limits::default()
        };
        Admission::new(
            &limits,
            &"default/shop".parse().unwrap(),
            PoolSlots::of_pool(1_000),
        )
    }

    fn guests(admission: &Arc<Admission>, count: u32, time: Duration, continues: bool) -> Vec<Computing> {
        let mut all = Vec::from_iter((0..count).map(|_| admission.count_computing(THREADS)));
        all.iter_mut().for_each(|guest| guest.end_turn(time, continues));
        all
    }

    #[test]
    fn only_guests_that_compute_use_up_the_processors() {
        for (count, time, continues, has_processor) in [
            (3, TURN, true, true),
            (4, TURN, true, false),
            (500, TURN, false, true),
            (7, LONG, true, true),
            (8, LONG, true, false),
        ] {
            let admission = admission(10);
            let running = guests(&admission, count, time, continues);
            assert_eq!(
                admission.has_processor(),
                has_processor,
                "{count} guests after {time:?}"
            );

            drop(running);
            assert!(admission.has_processor());
        }
    }

    #[test]
    fn guests_that_are_ready_count_only_if_the_recent_ones_went_on_computing() {
        for (continues, has_processor) in [(false, true), (true, false)] {
            let admission = admission(10);
            drop(guests(&admission, 10, TURN, continues));

            let _ready = Vec::from_iter((0..500).map(|_| admission.count_computing(THREADS)));
            assert_eq!(admission.has_processor(), has_processor);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn call_waits_in_the_queue_and_is_shed_by_its_limits() {
        let admission = admission(1);
        let mut running = guests(&admission, 4, TURN, true);
        let wait = || admission.wait_for_processor(Duration::MAX);
        assert_eq!(
            tokio::join!(wait(), wait()),
            (Err(ShedReason::QueueTimeout), Err(ShedReason::QueueFull))
        );
        assert!(admission.is_full());

        let end_one = async {
            assert_eq!(admission.waiting(), 1);
            running.pop();
        };
        assert_eq!(tokio::join!(wait(), end_one).0, Ok(()));
        assert_eq!(admission.waiting(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn queue_does_not_empty_at_once_when_calls_wait_before_they_compute() {
        let admission = admission(1_000);
        drop(guests(&admission, 50, LONG, true));

        let waits = (0..100).map(|_| admission.wait_for_processor(LONG));
        let started = futures::future::join_all(waits)
            .await
            .into_iter()
            .flatten()
            .count();
        assert!((2..=5).contains(&started), "{started}");
    }

    #[tokio::test(start_paused = true)]
    async fn burst_of_calls_that_only_wait_starts_in_time_after_long_computations() {
        let admission = admission(1_000);
        drop(guests(&admission, 50, LONG, true));

        let waits = (0..500).map(|_| admission.wait_for_processor(Duration::MAX));
        assert!(futures::future::join_all(waits).await.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn burst_of_calls_that_only_wait_starts_in_time_beside_a_few_computations() {
        let admission = admission(1_000);
        drop(guests(&admission, 50, 50 * TURN, true));
        let computations = async {
            loop {
                drop(guests(&admission, 1, 10 * TURN, true));
                sleep(100 * TURN).await;
            }
        };

        let waits = (0..300).map(|_| admission.wait_for_processor(Duration::MAX));
        tokio::select! {
            started = futures::future::join_all(waits) => assert!(started.iter().all(Result::is_ok)),
            () = computations => {}
        }
    }

    /// Waits for `delay`, and then computes for `turns` on the simulated `threads`. Returns whether it was admitted.
    async fn call(admission: Arc<Admission>, threads: Arc<Semaphore>, delay: Duration, turns: u32) -> bool {
        if !admission.has_processor() && admission.wait_for_processor(Duration::MAX).await.is_err() {
            return false;
        }
        let _permit = admission.admit(true).await.unwrap();
        let mut computing = admission.count_computing(THREADS);
        if !delay.is_zero() {
            computing.end_turn(Duration::ZERO, false);
            sleep(delay).await;
            computing.wake();
        }

        for left in (0..turns).rev() {
            let _thread = threads.acquire().await;
            sleep(TURN).await;
            computing.end_turn(TURN, left > 0);
        }
        true
    }

    #[tokio::test(start_paused = true)]
    async fn most_of_the_capacity_is_served_in_time_at_three_times_that_load() {
        const MEASURED: Duration = Duration::from_secs(4);

        for (delay_ms, turns) in [(0, 30), (20, 10), (100, 10), (100, 30), (300, 30), (100, 80)] {
            let (admission, threads) = (admission(1_000), Arc::new(Semaphore::new(THREADS as usize)));
            let (began, per_call) = (Instant::now(), turns * TURN / THREADS);
            let mut calls = JoinSet::new();

            for at in (0..)
                .map(|number| number * per_call / 3)
                .take_while(|at| *at < 2 * MEASURED)
            {
                sleep_until(began + at).await;
                let call = call(
                    admission.clone(),
                    threads.clone(),
                    Duration::from_millis(delay_ms),
                    turns,
                );
                calls.spawn(async move {
                    let is_served = timeout(Duration::from_secs(2), call).await == Ok(true);
                    is_served && (MEASURED..2 * MEASURED).contains(&began.elapsed())
                });
            }

            let served = calls
                .join_all()
                .await
                .into_iter()
                .filter(|served| *served)
                .count();
            let share = served as f64 / MEASURED.div_duration_f64(per_call);
            assert!(share >= 0.8, "{share} after {delay_ms} ms with {turns} turns");
        }
    }
}
