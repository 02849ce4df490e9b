//! Lock-free counting of the slots in one share of the pool.
//!
//! Each app has a number of reserved slots and a number of used slots ([`AppShare`]). An app that uses more than it has
//! reserved takes the difference from the [`CommonSlots`]. This module must not know which calls wait (see
//! [`super::queues`]).
//!
//! All atomic operations are `SeqCst`, so that no wake-up is lost. An ending call releases its slot and then looks for
//! waiting calls. A waiting call counts itself and then looks for a slot. At least one of them sees the other.

use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering::SeqCst};

/// The number of free slots in a share that no app has reserved. It can be negative after a reservation was raised,
/// until earlier calls have ended.
pub(super) struct CommonSlots(AtomicI64);

impl CommonSlots {
    pub(super) fn new(slots: u32) -> Self {
        Self(AtomicI64::new(slots.into()))
    }

    fn take(&self) -> bool {
        let taken = self
            .0
            .try_update(SeqCst, SeqCst, |free| (free > 0).then(|| free - 1));
        taken.is_ok()
    }

    pub(super) fn give(&self, slots: i64) {
        if slots != 0 {
            self.0.fetch_add(slots, SeqCst);
        }
    }

    #[cfg(test)]
    pub(super) fn free(&self) -> i64 {
        self.0.load(SeqCst)
    }
}

/// One app's part of a share. The upper 32 bits count used slots and the lower 32 bits count reserved slots, so that
/// one load reads both. Slots beyond the reservation come from [`CommonSlots`].
#[derive(Default)]
pub(super) struct AppShare(AtomicU64);

const ONE_USED: u64 = 1 << 32;

/// Used and reserved slots.
fn halves(word: u64) -> (u32, u32) {
    ((word >> 32) as u32, word as u32)
}

fn over(used: u32, reserved: u32) -> i64 {
    used.saturating_sub(reserved).into()
}

/// The result of trying to take a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Taken {
    /// None was free.
    No,
    /// A slot was taken.
    Yes,
    /// A reserved slot was taken, and a briefly held common slot was returned. Other calls may be waiting for that
    /// slot.
    YesAndFreed,
}

impl AppShare {
    /// Takes a reserved slot. If all reserved slots are in use and `may_share` is set, takes a common slot.
    pub(super) fn take(&self, common: &CommonSlots, may_share: bool) -> Taken {
        let mut word = self.0.load(SeqCst);
        let mut holds_common = false;
        loop {
            let (used, reserved) = halves(word);
            if used >= reserved && !holds_common {
                if !may_share || !common.take() {
                    return Taken::No;
                }
                holds_common = true;
            }
            match self
                .0
                .compare_exchange_weak(word, word + ONE_USED, SeqCst, SeqCst)
            {
                // A reserved slot was released meanwhile.
                Ok(_) if holds_common && used < reserved => {
                    common.give(1);
                    return Taken::YesAndFreed;
                }
                Ok(_) => return Taken::Yes,
                Err(now) => word = now,
            }
        }
    }

    /// Releases a slot.
    pub(super) fn free(&self, common: &CommonSlots) {
        let (used, reserved) = halves(self.0.fetch_sub(ONE_USED, SeqCst));
        if used > reserved {
            common.give(1);
        }
    }

    /// Changes the reservation. Slots in use beyond it are counted as common ones.
    pub(super) fn reserve(&self, common: &CommonSlots, slots: u32) {
        let mut word = self.0.load(SeqCst);
        loop {
            let (used, before) = halves(word);
            // An increase is taken from the common slots first, so that no slot is promised twice.
            let raised = i64::from(slots.saturating_sub(before));
            common.give(-raised);
            let next = (word & !u64::from(u32::MAX)) | u64::from(slots);
            match self.0.compare_exchange_weak(word, next, SeqCst, SeqCst) {
                Ok(_) => {
                    let lowered = i64::from(before.saturating_sub(slots));
                    return common.give(lowered + over(used, before) - over(used, slots));
                }
                Err(now) => {
                    common.give(raised);
                    word = now;
                }
            }
        }
    }

    pub(super) fn used(&self) -> u32 {
        halves(self.0.load(SeqCst)).0
    }

    pub(super) fn reserved(&self) -> u32 {
        halves(self.0.load(SeqCst)).1
    }
}

/// The slots of one actor.
pub(super) struct ActorSlots {
    used: AtomicU32,
    most: AtomicU32,
}

impl ActorSlots {
    pub(super) fn new(most: u32) -> Self {
        Self {
            used: AtomicU32::new(0),
            most: most.into(),
        }
    }

    /// Changes the limit. Calls that exceed it run to their end.
    pub(super) fn set_most(&self, most: u32) {
        self.most.store(most, SeqCst);
    }

    pub(super) fn take(&self) -> bool {
        let taken = self.used.try_update(SeqCst, SeqCst, |used| {
            (used < self.most.load(SeqCst)).then(|| used + 1)
        });
        taken.is_ok()
    }

    pub(super) fn free(&self) {
        self.used.fetch_sub(1, SeqCst);
    }

    pub(super) fn is_full(&self) -> bool {
        self.used() >= self.most.load(SeqCst)
    }

    pub(super) fn used(&self) -> u32 {
        self.used.load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn app_uses_its_reserved_slots_before_common_ones() {
        let common = CommonSlots::new(10);
        let one = AppShare::default();
        let other = AppShare::default();
        one.reserve(&common, 2);
        other.reserve(&common, 5);
        let taken = (0..)
            .take_while(|_| one.take(&common, true) == Taken::Yes)
            .count();
        assert_eq!(taken, 5, "two of its own and three of all");
        let taken = (0..)
            .take_while(|_| other.take(&common, true) == Taken::Yes)
            .count();
        assert_eq!(taken, 5, "its own were kept for it");
    }

    proptest! {
        /// After any sequence of steps, the number of free common slots equals the slots that no app uses or reserves.
        #[test]
        fn number_of_free_common_slots_is_always_right(steps in prop::collection::vec((0..3usize, 0..4u32, 0..12u32), 0..200)) {
            const TOTAL: u32 = 20;
            let common = CommonSlots::new(TOTAL);
            let parts: [AppShare; 3] = Default::default();
            for (app, what, number) in steps {
                let part = &parts[app];
                match what {
                    0 | 1 => {
                        let before = (part.used() < part.reserved(), common.free() > 0);
                        let taken = part.take(&common, what == 0);
                        prop_assert_eq!(taken == Taken::Yes, before.0 || (what == 0 && before.1));
                    }
                    2 if part.used() > 0 => part.free(&common),
                    2 => {}
                    _ => part.reserve(&common, number),
                }
                let kept: i64 = parts.iter().map(|part| i64::from(part.used().max(part.reserved()))).sum();
                prop_assert_eq!(common.free(), i64::from(TOTAL) - kept);
            }
        }
    }

    mod slow {
        use super::*;

        /// Threads take and release slots while reservations change: at the end all slots are free.
        #[test]
        fn concurrent_threads_lose_no_slot() {
            const ROUNDS: usize = 20_000;
            let common = Arc::new(CommonSlots::new(8));
            let parts = Arc::new([AppShare::default(), AppShare::default()]);
            std::thread::scope(|scope| {
                for thread in 0..4 {
                    let common = common.clone();
                    let parts = parts.clone();
                    scope.spawn(move || {
                        let part = &parts[thread % 2];
                        for round in 0..ROUNDS {
                            if part.take(&common, true) != Taken::No {
                                if round % 8 == 0 {
                                    std::thread::yield_now();
                                }
                                part.free(&common);
                            }
                        }
                    });
                }
                for round in 0..ROUNDS / 10 {
                    parts[round % 2].reserve(&common, u32::try_from(round % 5).unwrap());
                }
            });
            parts.iter().for_each(|part| part.reserve(&common, 0));
            assert_eq!((parts[0].used(), parts[1].used()), (0, 0));
            assert_eq!(common.free(), 8);
        }
    }
}
