//! Whether this host knows that its records are current, so that it may use the stores that they name.
//!
//! A host that starts, or that resumes after its process or machine was paused, may have been replaced in the meantime. It
//! is *unconfirmed* until it has compared its records with the leader's. A host that merely loses its connection stays
//! confirmed.
//!
//! A thread reads the clock several times a second, so a longer gap between two readings means a pause. Each operation on a
//! store reads the clock too, because after a pause the requests that have queued up may run before that thread does. The
//! wall clock is used, because the monotonic clock stands still while a machine is suspended.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use tokio::sync::watch;

/// How often the thread reads the clock.
const TICK: Duration = Duration::from_millis(200);
/// A longer gap counts as a pause. Other hosts need several seconds to find a host unreachable.
const GAP_MAX_MS: u64 = 1_000;

/// The confirmation of one host.
#[derive(Debug)]
pub struct Confirmation {
    /// The last reading of the clock, in milliseconds since 1970.
    clock_ms: AtomicU64,
    /// The number of the present run of the process between two pauses, from 1.
    stretch: AtomicU64,
    /// The last stretch in which the host was confirmed.
    confirmed: AtomicU64,
    /// Notified when either number changes.
    changes: watch::Sender<()>,
}

impl Confirmation {
    /// Creates the confirmation of a host that has just started, and the thread that looks for pauses while it exists.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start() -> std::io::Result<Arc<Self>> {
        let this = Arc::new(Self::at(now_ms()));
        let weak = Arc::downgrade(&this);
        let thread = std::thread::Builder::new().name("pause-watch".to_owned());
        thread.spawn(move || watch_clock(&weak))?;
        Ok(this)
    }

    fn at(now_ms: u64) -> Self {
        Self {
            clock_ms: AtomicU64::new(now_ms),
            stretch: AtomicU64::new(1),
            confirmed: AtomicU64::new(0),
            changes: watch::Sender::new(()),
        }
    }

    /// Whether the host was confirmed after its start and after its last pause.
    #[inline]
    pub fn is_confirmed(&self) -> bool {
        self.stretch() == self.confirmed.load(SeqCst)
    }

    /// Whether the host was confirmed at any time since its start.
    pub fn was_confirmed(&self) -> bool {
        self.confirmed.load(SeqCst) > 0
    }

    /// The number of the present stretch. Read it before asking the leader, and pass it to [`Self::confirm`].
    #[inline]
    pub fn stretch(&self) -> u64 {
        self.stretch_at(now_ms())
    }

    #[inline]
    fn stretch_at(&self, now_ms: u64) -> u64 {
        if self.clock_ms.load(SeqCst).abs_diff(now_ms) > GAP_MAX_MS {
            // The stretch changes first, because a thread that sees the new reading must also see the new stretch.
            self.stretch.fetch_add(1, SeqCst);
            self.clock_ms.store(now_ms, SeqCst);
            self.changes.send_replace(());
        }
        self.stretch.load(SeqCst)
    }

    /// Notes that the host has applied records that were current at some moment of `stretch`.
    pub fn confirm(&self, stretch: u64) {
        if self.confirmed.fetch_max(stretch, SeqCst) < stretch {
            self.changes.send_replace(());
        }
    }

    /// Waits until the host is confirmed, or until it is not.
    pub async fn until(&self, is_confirmed: bool) {
        let mut changes = self.changes.subscribe();
        while self.is_confirmed() != is_confirmed && changes.changed().await.is_ok() {}
    }
}

fn watch_clock(confirmation: &Weak<Confirmation>) {
    while let Some(confirmation) = confirmation.upgrade() {
        let now_ms = now_ms();
        confirmation.stretch_at(now_ms);
        confirmation.clock_ms.store(now_ms, SeqCst);
        drop(confirmation);
        std::thread::sleep(TICK);
    }
}

#[inline]
fn now_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs() * 1_000 + u64::from(now.subsec_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_from_before_a_pause_does_not_confirm_the_time_after_it() {
        let confirmation = Confirmation::at(10_000);
        let is_confirmed = |now_ms| confirmation.stretch_at(now_ms) == confirmation.confirmed.load(SeqCst);
        assert!(!is_confirmed(10_000), "a host starts unconfirmed");
        let before = confirmation.stretch_at(10_100);
        confirmation.confirm(before);
        assert!(is_confirmed(10_900));
        assert!(!is_confirmed(15_000), "the operation itself notices the pause");
        confirmation.confirm(before);
        assert!(!is_confirmed(15_001));
        confirmation.confirm(confirmation.stretch_at(15_002));
        assert!(is_confirmed(15_003));
        assert!(!is_confirmed(9_000), "a clock that is set back may hide a pause");
    }
}
