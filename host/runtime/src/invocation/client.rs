//! Follows the client of an HTTP request, which sends a body and may leave.
//!
//! The time that a client takes never counts against the actor, and neither does a failure that follows from its departure.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use weft_observability::metrics::{NO_STATUS, Outcome, Upload, Value};

use super::Invocation;

/// The time that a handler has after its client has left a response that had begun.
const GRACE: Duration = Duration::from_secs(3);

/// The state of an invocation's client.
#[derive(Default)]
pub(super) struct Client {
    upload: OnceLock<Arc<Upload>>,
    /// If the client has left without an answer, how long it has waited.
    left_after: OnceLock<Duration>,
    /// When the guest's writes have begun to fail, because the client has left.
    left_stream_at: OnceLock<Instant>,
    /// Tells the guest.
    departure: OnceLock<CancellationToken>,
}

impl Invocation {
    /// Names the body of the request.
    pub fn set_upload(&self, upload: &Arc<Upload>) {
        self.client.upload.get_or_init(|| upload.clone());
    }

    /// When the head of the response is due. The time begins again with each piece of the request's body, within `streamTimeout`.
    #[inline]
    pub fn head_due(&self) -> Instant {
        let lasted = self.client.upload.get().map_or_default(|upload| upload.lasted());
        let limits = &self.actor.limits;
        self.answer_due + lasted.min(limits.stream_timeout.saturating_sub(limits.timeout))
    }

    /// Notes that a body of the request has moved on, so that the guest gets new processor time.
    #[inline]
    pub fn note_progress(&self) {
        self.runner().cpu.renew();
    }

    /// Notes that the client has left before the head of the response, and tells the guest.
    pub fn leave_unanswered(&self) {
        self.client.left_after.get_or_init(|| self.wait_of_client());
        self.leave();
    }

    /// Notes that the client has left before the end of the response's body, and tells the guest. By default, that means nothing to a guest
    /// that has written all of that body.
    pub fn leave_stream(&self) {
        if !self.has_responded() || self.actor.limits.ignore_client_abort == Some(false) {
            self.causes.close();
            self.client.left_stream_at.get_or_init(Instant::now);
            self.leave();
        }
    }

    fn leave(&self) {
        self.span
            .set_attributes([("weft.client_left", Value::Bool(true))]);
        if self.actor.limits.ignore_client_abort.is_none() {
            self.departure().cancel();
        }
    }

    /// Whether the client has left.
    pub fn has_client_left(&self) -> bool {
        self.client.left_after.get().is_some() || self.client.left_stream_at.get().is_some()
    }

    /// Whether the client has stopped a response that it was receiving.
    pub(crate) fn is_stream_stopped(&self) -> bool {
        self.client.left_stream_at.get().is_some() && self.client.left_after.get().is_none()
    }

    /// The token that tells the guest that its client has left.
    pub(crate) fn departure(&self) -> &CancellationToken {
        self.client.departure.get_or_init(CancellationToken::new)
    }

    /// When the invocation ends, if its client has left its stream.
    pub fn end_of_grace(&self) -> Option<Instant> {
        let grace = match self.actor.limits.ignore_client_abort {
            Some(true) => return None,
            Some(false) => Duration::ZERO,
            None => GRACE,
        };
        self.client.left_stream_at.get().map(|at| *at + grace)
    }

    pub(crate) fn has_broken_upload(&self) -> bool {
        self.client.upload.get().is_some_and(|upload| upload.is_broken())
    }

    /// Whether the guest has a reason of its client's to give up what it has begun.
    pub(crate) fn is_deserted(&self) -> bool {
        self.has_client_left() || self.has_broken_upload()
    }

    fn wait_of_client(&self) -> Duration {
        Upload::excuse(
            self.client.upload.get().map(Arc::as_ref),
            NO_STATUS,
            self.arrived.elapsed(),
        )
        .1
    }

    /// How long the sender has waited in vain, if it has left without an answer. A failure that the request's body explains counts as
    /// no wait at all.
    pub(crate) fn unanswered_wait(&self, outcome: Outcome, has_failed: bool) -> Option<Duration> {
        let upload = self.client.upload.get();
        match self.client.left_after.get() {
            Some(waited) => Some(*waited),
            _ if (has_failed || outcome == Outcome::Cancelled)
                && upload.is_some_and(|upload| upload.explains(outcome == Outcome::Deadline)) =>
            {
                Some(Duration::ZERO)
            }
            None if outcome == Outcome::Cancelled && self.is_awaited() => Some(self.wait_of_client()),
            _ => None,
        }
    }
}
