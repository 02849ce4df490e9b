//! Counts the time in which a guest waits for the body of a response as a wait for that response's sender.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use wasmtime_wasi_http::{Error, WasiBody};
use weft_observability::stats::Part;

use crate::invocation::Invocation;

pub(super) struct AwaitedBody {
    body: WasiBody,
    call: Arc<Invocation>,
    sender: Part,
    /// Since when the next chunk has been asked for in vain.
    waiting_since: Option<Instant>,
}

impl AwaitedBody {
    pub(super) fn new(body: WasiBody, call: Arc<Invocation>, sender: Part) -> Self {
        Self {
            body,
            call,
            sender,
            waiting_since: None,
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
        self.end_wait();
    }
}
