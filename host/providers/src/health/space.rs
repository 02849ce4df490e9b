//! Whether a store is nearly full, and whether its server refuses writes.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_capabilities::Usage;
use weft_os::clock::seconds_now;

/// A successful write ends a refusal only after this time without another refusal, because a full store still deletes.
const REFUSAL_MIN: Duration = Duration::from_secs(5);
/// A refusal is forgotten after this time without another refusal, because only a write can show that it has ended.
const REFUSAL_MAX: Duration = Duration::from_secs(300);

/// The state of the room of a store, as this host has seen it.
#[derive(Default)]
pub struct Space {
    /// Whether `refusal` is set, so that a successful write takes no lock.
    is_refused: AtomicBool,
    refusal: Mutex<Option<Refusal>>,
    shortage: Mutex<Option<Shortage>>,
}

/// Writes that the backend has refused recently.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// The reason of the last refusal.
    pub reason: String,
    /// The time of the first refusal, in seconds since 1970.
    pub since: u64,
    last: Instant,
}

/// A store that is nearly full.
#[derive(Debug, Clone, Copy)]
pub struct Shortage {
    /// The last measurement.
    pub usage: Usage,
    /// The time of the first such measurement, in seconds since 1970.
    pub since: u64,
}

impl Space {
    /// The current refusal of writes.
    pub fn refusal(&self) -> Option<Refusal> {
        let refusal = self.refusal.lock().clone();
        refusal.filter(|refusal| refusal.last.elapsed() < REFUSAL_MAX)
    }

    /// The current shortage of room.
    pub fn shortage(&self) -> Option<Shortage> {
        *self.shortage.lock()
    }

    /// Sets the usage of a store that is nearly full, or `None` if the store has enough room.
    pub fn set_shortage(&self, usage: Option<Usage>) {
        let mut shortage = self.shortage.lock();
        let since = shortage.map_or_else(seconds_now, |shortage| shortage.since);
        *shortage = usage.map(|usage| Shortage { usage, since });
    }

    pub(super) fn note_refusal(&self, reason: String) {
        let since = self.refusal().map_or_else(seconds_now, |refusal| refusal.since);
        let last = Instant::now();

        let mut refusal = self.refusal.lock();
        *refusal = Some(Refusal { reason, since, last });
        self.is_refused.store(true, Relaxed);
    }

    pub(crate) fn note_write(&self) {
        if !self.is_refused.load(Relaxed) {
            return;
        }

        let mut refusal = self.refusal.lock();
        refusal.take_if(|refusal| refusal.last.elapsed() >= REFUSAL_MIN);
        self.is_refused.store(refusal.is_some(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusal_ends_with_a_later_write_or_is_forgotten() {
        let space = Space::default();
        space.note_refusal("full".to_owned());
        space.note_write();
        assert!(space.refusal().is_some());

        advance(REFUSAL_MIN).await;
        assert!(space.refusal().is_some());
        space.note_write();
        assert!(space.refusal().is_none());

        space.note_refusal("full".to_owned());
        advance(REFUSAL_MAX).await;
        assert!(space.refusal().is_none());
    }
}
