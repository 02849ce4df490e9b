//! Follows the body of a request, so that the time and the failures of its client do not count against an actor.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use super::{NO_STATUS, RequestResult, nanos};

/// The progress of a request's body. The body's reader updates it.
#[derive(Debug)]
pub struct Upload {
    began: Instant,
    /// The time from `began` to the last piece.
    lasted_ns: AtomicU64,
    has_piece: AtomicBool,
    is_waiting: AtomicBool,
    is_broken: AtomicBool,
}

impl Upload {
    /// Begins to follow a body.
    #[must_use]
    pub fn begin() -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            lasted_ns: AtomicU64::new(0),
            has_piece: AtomicBool::new(false),
            is_waiting: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
        })
    }

    /// Notes a piece, and returns whether it is progress. The first piece is not, because it may have waited for its reader.
    pub fn note_piece(&self) -> bool {
        let is_progress = self.has_piece.swap(true, Relaxed);
        if is_progress {
            self.lasted_ns.store(nanos(self.began.elapsed()), Relaxed);
        }
        is_progress
    }

    /// Notes whether the reader waits for the client.
    pub fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Relaxed);
    }

    /// Notes that the body has broken off, or has exceeded a limit.
    pub fn set_broken(&self) {
        self.is_broken.store(true, Relaxed);
    }

    /// Whether [`Self::set_broken`] was called.
    pub fn is_broken(&self) -> bool {
        self.is_broken.load(Relaxed)
    }

    /// How long the body has kept arriving.
    pub fn lasted(&self) -> Duration {
        Duration::from_nanos(self.lasted_ns.load(Relaxed))
    }

    /// Whether the body explains why a request has failed. If it `is_late`, the request has run out of time or its client has left.
    pub fn explains(&self, is_late: bool) -> bool {
        self.is_broken() || is_late && self.is_waiting.load(Relaxed)
    }

    /// The status and the wait that [`RequestResult::of`] judges, for a request that has ended with `status` after `elapsed`.
    /// A request that has failed because of its body counts like one whose client has left at once.
    pub fn excuse(upload: Option<&Self>, status: u16, elapsed: Duration) -> (u16, Duration) {
        let waited = elapsed.saturating_sub(upload.map_or_default(Self::lasted));
        let is_late = status == NO_STATUS || status == http::StatusCode::GATEWAY_TIMEOUT;
        match upload {
            Some(upload)
                if RequestResult::of(status, waited) == RequestResult::Failed && upload.explains(is_late) =>
            {
                (NO_STATUS, Duration::ZERO)
            }
            _ => (status, waited),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_excuses_only_the_failures_that_it_explains() {
        use RequestResult::{Failed, Good, Rejected, Unanswered};
        let statuses = [200, 400, 500, 504, NO_STATUS];

        for (is_waiting, is_broken, expected) in [
            (false, false, [Good, Rejected, Failed, Failed, Failed]),
            (true, false, [Good, Rejected, Failed, Unanswered, Unanswered]),
            (false, true, [Good, Rejected, Unanswered, Unanswered, Unanswered]),
        ] {
            let upload = Upload::begin();
            upload.is_waiting.store(is_waiting, Relaxed);
            upload.is_broken.store(is_broken, Relaxed);

            let judged = statuses.map(|status| {
                let (status, waited) = Upload::excuse(Some(&upload), status, Duration::from_secs(6));
                RequestResult::of(status, waited)
            });
            assert_eq!(judged, expected);
        }
    }
}
