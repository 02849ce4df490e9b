//! The processor time of an invocation, and what a guest must do at an epoch tick.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, Instant};

use weft_observability::metrics::nanos;

use crate::engine::{EPOCH_TICK, keep_ticking};
use crate::memory::guests::image::WriteMeter;

thread_local! {
    /// Set when the guest that this thread is polling yields because it has computed for a long time.
    pub static COMPUTED_LONG: Cell<bool> = const { Cell::new(false) };
    /// When this thread last read its processor time, and the result, in nanoseconds.
    static LAST_CPU_READING: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// The action that a guest must take at an epoch tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CpuCheck {
    /// Continue, because the guest has not been computing for a whole tick yet.
    Go,
    /// Yield the thread to others, then continue.
    Yield,
    /// Stop: its processor time is used up.
    Stop,
}

/// Processor time of one invocation: the time spent in polls of its future, minus the time in which their thread waited
/// for a processor.
///
/// Read and written on the thread that polls; the atomics only make it shareable.
pub struct CpuAccount {
    budget: Duration,
    /// The processor time that a stream or a shared instance may use in addition to the budget.
    credit_ns: AtomicU64,
    /// Whether the budget begins again at the next tick.
    is_renewed: AtomicBool,
    used_ns: AtomicU64,
    poll_started_ns: AtomicU64,
    /// The time of this poll's last tick, and the thread's processor time at that tick.
    ticked_ns: AtomicU64,
    ticked_cpu_ns: AtomicU64,
    /// The time during polls in which the thread was waiting for a processor, as measured at ticks and after long polls.
    waited_ns: AtomicU64,
    exhausted: AtomicBool,
    /// The time that had been used when the running poll began.
    used_before_poll_ns: AtomicU64,
    had_long_poll: AtomicBool,
    /// Measures the writes to a large initial memory, during the polls that this account measures.
    pub writes: OnceLock<Box<parking_lot::Mutex<WriteMeter>>>,
}

impl CpuAccount {
    /// Creates an account that allows `budget`.
    pub fn new(budget: Duration) -> Self {
        Self {
            budget,
            credit_ns: AtomicU64::new(0),
            is_renewed: AtomicBool::new(false),
            used_ns: AtomicU64::new(0),
            poll_started_ns: AtomicU64::new(NOT_POLLED),
            ticked_ns: AtomicU64::new(NOT_TICKED),
            ticked_cpu_ns: AtomicU64::new(0),
            waited_ns: AtomicU64::new(0),
            exhausted: AtomicBool::new(false),
            used_before_poll_ns: AtomicU64::new(0),
            had_long_poll: AtomicBool::new(false),
            writes: OnceLock::new(),
        }
    }

    /// Time used until `now`, including a running poll.
    pub fn used_at(&self, now: Instant) -> Duration {
        let running = match self.poll_started_ns.load(Ordering::Relaxed) {
            NOT_POLLED => 0,
            started => since_start_ns(now).saturating_sub(started),
        };
        let polled = self.used_ns.load(Ordering::Relaxed).saturating_add(running);
        Duration::from_nanos(polled.saturating_sub(self.waited_ns.load(Ordering::Relaxed)))
    }

    /// The part of the budget that is left at `now`.
    pub fn left_at(&self, now: Instant) -> Duration {
        let used = self.used_at(now);
        if self.is_renewed.swap(false, Ordering::Relaxed) {
            self.credit_ns.fetch_max(nanos(used), Ordering::Relaxed);
        }
        (self.budget + Duration::from_nanos(self.credit_ns.load(Ordering::Relaxed))).saturating_sub(used)
    }

    /// Begins the budget again, because a body has made progress. Any thread may call this.
    pub fn renew(&self) {
        self.is_renewed.store(true, Ordering::Relaxed);
    }

    /// Gives a shared instance one budget from now on for a new request, and one for each of the `others` that it runs.
    pub fn share_with(&self, others: u32) {
        let credit = self.used_at(Instant::now()) + self.budget * others;
        self.credit_ns.store(nanos(credit), Ordering::Relaxed);
    }

    /// Whether the running poll began before `time`.
    pub fn runs_since(&self, time: Instant) -> bool {
        self.poll_started_ns.load(Ordering::Relaxed) <= since_start_ns(time)
    }

    /// Whether the guest has computed for longer than a tick without a pause. Many short polls do not count.
    pub fn had_long_poll(&self) -> bool {
        self.had_long_poll.load(Ordering::Relaxed)
    }

    /// Whether the budget ran out.
    pub fn is_exhausted(&self) -> bool {
        self.exhausted.load(Ordering::Relaxed)
    }

    /// Checks the account during a poll. Called at each epoch tick.
    pub fn check(&self) -> CpuCheck {
        let now = Instant::now();
        let compared = self.note_wait(since_start_ns(now));
        let used = self.used_at(now);
        if self.left_at(now).is_zero() {
            self.exhausted.store(true, Ordering::Relaxed);
            CpuCheck::Stop
        } else if !compared || used < EPOCH_TICK {
            CpuCheck::Go
        } else {
            self.had_long_poll.store(true, Ordering::Relaxed);
            COMPUTED_LONG.set(true);
            CpuCheck::Yield
        }
    }

    /// Records how long the thread has waited for a processor since the previous tick. Returns `false` at the first
    /// tick of a poll, because the wait is then only estimated.
    fn note_wait(&self, now: u64) -> bool {
        let cpu = u64::try_from(weft_os::clock::thread_cpu_time().as_nanos()).unwrap_or_default();
        let then = self.ticked_ns.swap(now, Ordering::Relaxed);
        let cpu_then = self.ticked_cpu_ns.swap(cpu, Ordering::Relaxed);
        let (read_at, cpu_read) = LAST_CPU_READING.replace((now, cpu));
        if then == NOT_TICKED {
            // Reading the clock at each poll would be too slow. The poll has used at most what its thread has used since an
            // earlier reading, and a thread that is often preempted takes readings often.
            let started = self.poll_started_ns.load(Ordering::Relaxed);
            if read_at <= started {
                let waited = now
                    .saturating_sub(started)
                    .saturating_sub(cpu.saturating_sub(cpu_read));
                self.waited_ns.fetch_add(waited, Ordering::Relaxed);
            }
            return false;
        }
        let waited = now
            .saturating_sub(then)
            .saturating_sub(cpu.saturating_sub(cpu_then));
        self.waited_ns.fetch_add(waited, Ordering::Relaxed);
        true
    }

    /// Adds time that was measured by another account.
    pub fn add(&self, time: Duration) {
        self.used_ns.fetch_add(nanos(time), Ordering::Relaxed);
    }

    /// Starts to charge this account.
    pub fn start_poll(&self) {
        keep_ticking();
        self.poll_started_ns.store(now_ns(), Ordering::Relaxed);
        self.ticked_ns.store(NOT_TICKED, Ordering::Relaxed);
        if let Some(writes) = self.writes.get() {
            writes.lock().resume();
        }
    }

    /// Stops charging this account.
    pub fn end_poll(&self) {
        if let Some(writes) = self.writes.get() {
            writes.lock().pause();
        }

        let now = now_ns();
        let elapsed = now.saturating_sub(self.poll_started_ns.load(Ordering::Relaxed));
        if elapsed > nanos(2 * EPOCH_TICK) {
            self.note_wait(now);
        }
        self.poll_started_ns.store(NOT_POLLED, Ordering::Relaxed);
        let polled = self.used_ns.fetch_add(elapsed, Ordering::Relaxed) + elapsed;
        let used = polled.saturating_sub(self.waited_ns.load(Ordering::Relaxed));
        if used
            .saturating_sub(self.used_before_poll_ns.load(Ordering::Relaxed))
            .min(elapsed)
            > nanos(EPOCH_TICK)
        {
            self.had_long_poll.store(true, Ordering::Relaxed);
        }
        self.used_before_poll_ns.store(used, Ordering::Relaxed);
    }
}

/// No poll is running.
const NOT_POLLED: u64 = u64::MAX;
/// No epoch tick has occurred during this poll.
const NOT_TICKED: u64 = u64::MAX;

fn now_ns() -> u64 {
    since_start_ns(Instant::now())
}

fn since_start_ns(now: Instant) -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(now.saturating_duration_since(*START).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_short_polls_do_not_count_as_a_long_one() {
        let had_long_poll = |polls: u32| {
            let account = CpuAccount::new(Duration::from_secs(60));
            for _ in 0..polls {
                account.start_poll();
                let until = weft_os::clock::thread_cpu_time() + 2 * EPOCH_TICK / polls;
                while weft_os::clock::thread_cpu_time() < until {}
                account.end_poll();
            }
            account.had_long_poll()
        };
        assert!(had_long_poll(1));
        // A short poll can look long if its thread is preempted.
        assert!((0..200).any(|_| !had_long_poll(20)));
    }

    #[test]
    fn cpu_time_of_a_guest_excludes_waiting_for_a_processor() {
        let account = CpuAccount::new(Duration::from_millis(50));
        account.start_poll();
        COMPUTED_LONG.set(false);
        assert_eq!(account.check(), CpuCheck::Go);
        for _ in 0..3 {
            std::thread::sleep(Duration::from_millis(60));
            assert_ne!(account.check(), CpuCheck::Stop);
        }
        loop {
            let begin = Instant::now();
            while begin.elapsed() < 2 * EPOCH_TICK {
                std::hint::spin_loop();
            }
            if account.check() == CpuCheck::Stop {
                break;
            }
        }
        assert!(COMPUTED_LONG.get());
    }

    #[test]
    fn short_polls_that_are_preempted_do_not_use_up_the_budget() {
        let account = CpuAccount::new(Duration::from_millis(100));
        for round in 0..10 {
            account.start_poll();
            std::thread::sleep(Duration::from_millis(40));
            if round % 2 == 1 {
                assert_ne!(account.check(), CpuCheck::Stop);
            }
            account.end_poll();
        }
    }

    #[test]
    fn cpu_limit_is_enforced_within_a_single_poll() {
        let account = CpuAccount::new(Duration::from_millis(5));
        account.start_poll();
        assert_eq!(account.check(), CpuCheck::Go);
        while account.check() != CpuCheck::Stop {
            std::hint::spin_loop();
        }
        account.end_poll();
        assert!(account.is_exhausted());
        assert!(account.used_at(Instant::now()) >= Duration::from_millis(5));
    }
}
