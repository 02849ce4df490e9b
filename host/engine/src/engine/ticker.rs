//! Advances the epoch of all engines, which lets a host interrupt its guests.
//!
//! The ticker has a thread of its own, because the guests that it must interrupt would delay a tokio task. The thread sleeps
//! while no guest runs, and ends when the last engine is dropped.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;
use wasmtime::EngineWeak;

use super::{EPOCH_TICK, EngineError};
use crate::profiler;

/// The ticker falls asleep after this many ticks without a guest, or at most twice as many.
const QUIET_TICKS: u32 = 10;
/// The interval of the ticks while the ticker sleeps. They also interrupt a guest that has not announced itself.
const SLEEPING_TICK: Duration = Duration::from_millis(100);

/// A guest has run since the ticker last looked.
const ACTIVE: u8 = 0;
const QUIET: u8 = 1;
const ASLEEP: u8 = 2;

static TICKER: Ticker = Ticker::new();

struct Ticker {
    state: AtomicU8,
    /// The engines, and the thread that runs while there are any.
    running: Mutex<(Vec<EngineWeak>, Option<Thread>)>,
}

/// Keeps the ticker awake. Call this before a guest runs, and whenever it notices a tick. Under load, this only reads one byte.
#[inline]
pub fn keep_ticking() {
    TICKER.keep_awake();
}

/// Lets the ticker advance the epoch of `engine` until that is dropped.
pub(super) fn add(engine: &wasmtime::Engine) -> Result<(), EngineError> {
    let (engines, thread) = &mut *TICKER.running.lock();
    if thread.is_none() {
        let spawned = std::thread::Builder::new()
            .name("weft-epoch".to_owned())
            .spawn(|| TICKER.run());
        *thread = Some(
            spawned
                .map_err(|error| EngineError(error.into()))?
                .thread()
                .clone(),
        );
    }
    engines.push(engine.weak());
    Ok(())
}

impl Ticker {
    const fn new() -> Self {
        Self {
            state: AtomicU8::new(QUIET),
            running: Mutex::new((Vec::new(), None)),
        }
    }

    #[inline]
    fn keep_awake(&self) {
        if self.state.load(Relaxed) != ACTIVE {
            self.wake();
        }
    }

    #[cold]
    fn wake(&self) {
        if self.state.swap(ACTIVE, Relaxed) == ASLEEP
            && let Some(thread) = &self.running.lock().1
        {
            thread.unpark();
        }
    }

    fn run(&self) {
        let mut ticks = 0_u32;
        while self.tick() {
            ticks = ticks.wrapping_add(1);
            if self.is_asleep_after(ticks) {
                std::thread::park_timeout(SLEEPING_TICK);
            }
            // A guest that has just woken the ticker gets a whole tick too.
            std::thread::sleep(EPOCH_TICK);
        }
    }

    /// Moves one step towards sleep after every [`QUIET_TICKS`].
    fn is_asleep_after(&self, ticks: u32) -> bool {
        if ticks.is_multiple_of(QUIET_TICKS) {
            let _ = self
                .state
                .try_update(Relaxed, Relaxed, |state| Some(ASLEEP.min(state + 1)));
        }
        self.state.load(Relaxed) == ASLEEP
    }

    /// Advances each epoch, and returns whether any engine is left.
    fn tick(&self) -> bool {
        profiler::tick();
        let (engines, thread) = &mut *self.running.lock();
        engines.retain(|engine| engine.upgrade().map(|engine| engine.increment_epoch()).is_some());
        thread.take_if(|_| engines.is_empty());
        !engines.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticker_sleeps_only_while_no_guest_runs() {
        let ticker = Ticker::new();
        for ticks in 1..=10 * QUIET_TICKS {
            ticker.keep_awake();
            assert!(!ticker.is_asleep_after(ticks));
        }
        let awake = (1..).take_while(|ticks| !ticker.is_asleep_after(*ticks));
        assert!(awake.count() < 2 * QUIET_TICKS as usize);
        ticker.keep_awake();
        assert!(!ticker.is_asleep_after(1));
    }
}
