//! The spans that a guest records itself.

use parking_lot::{Mutex, MutexGuard};

/// The ids of an invocation's own spans in the order of their start, and whether each has ended.
#[derive(Default)]
pub(crate) struct GuestSpans(Mutex<Vec<(u64, bool)>>);

impl GuestSpans {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<(u64, bool)>> {
        self.0.lock()
    }

    /// The running span that started last.
    pub(crate) fn innermost(&self) -> Option<u64> {
        self.lock()
            .iter()
            .rfind(|(_, has_ended)| !has_ended)
            .map(|(id, _)| *id)
    }
}
