//! Counts the time in which a guest waits for the body of a response as a wait for that response's sender, and counts a
//! server's response when its body has ended.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use wasmtime_wasi_http::{Error, WasiBody};
use weft_observability::ActorMetrics;
use weft_observability::metrics::{RequestResult, Timing};
use weft_observability::stats::Part;

use crate::invocation::Invocation;

/// A response of an outside server with a good status. It is counted when it is dropped.
pub(super) struct ServerAnswer {
    metrics: Arc<ActorMetrics>,
    address: String,
    /// The time until its headers.
    took: Timing,
    has_failed: AtomicBool,
}

impl ServerAnswer {
    pub(super) fn new(metrics: Arc<ActorMetrics>, address: String, took: Timing) -> Self {
        Self {
            metrics,
            address,
            took,
            has_failed: AtomicBool::new(false),
        }
    }
}

impl Drop for ServerAnswer {
    fn drop(&mut self) {
        let result = if *self.has_failed.get_mut() {
            RequestResult::Failed
        } else {
            RequestResult::Good
        };
        self.metrics.record_server(&self.address, result, self.took);
    }
}

pub(super) struct AwaitedBody {
    body: WasiBody,
    call: Arc<Invocation>,
    sender: Part,
    answer: Option<Arc<ServerAnswer>>,
    /// Since when the next chunk has been asked for in vain.
    waiting_since: Option<Instant>,
}

impl AwaitedBody {
    pub(super) fn new(
        body: WasiBody,
        call: Arc<Invocation>,
        sender: Part,
        answer: Option<Arc<ServerAnswer>>,
    ) -> Self {
        Self {
            body,
            call,
            sender,
            answer,
            waiting_since: None,
        }
    }

    /// Counts the response as a failure of its server.
    fn fail(&mut self, how: &str) {
        if let Some(answer) = self.answer.take() {
            answer.has_failed.store(true, Relaxed);
            self.call.causes.dependency_failed(&format_args!(
                "{} {how} within the body of its response",
                answer.address
            ));
        }
    }

    fn end_wait(&mut self) {
        if let Some(began) = self.waiting_since.take() {
            self.call
                .end_further_wait(self.sender.clone(), began, began.elapsed());
        }
    }
}

impl Body for AwaitedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match polled {
            Poll::Ready(Some(Err(_))) => self.fail("broke off"),
            Poll::Ready(None) => self.answer = None,
            _ => {}
        }

        if polled.is_ready() {
            self.end_wait();
        } else if self.waiting_since.is_none() {
            let now = *self.waiting_since.insert(Instant::now());
            self.call.activity.begin_wait(now);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for AwaitedBody {
    fn drop(&mut self) {
        // A stream of events may be idle for long, so silence is a failure only while a sender waits for the guest's answer.
        let is_stalled = |since: Instant| RequestResult::is_abandoned(since.elapsed());
        if self.waiting_since.is_some_and(is_stalled) && self.call.is_awaited() {
            self.fail("stalled");
        }
        self.end_wait();
    }
}
