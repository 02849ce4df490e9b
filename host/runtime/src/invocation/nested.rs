//! Calls to other actors that run while their caller continues: awaited calls, and calls through an `async func`.
//!
//! wasmtime panics if one store's event loop is polled inside another store's event loop. The caller's
//! [`Metered`](super::Metered) future therefore polls these calls after it has polled the caller's store. Unlike
//! spawned tasks, the calls stay on the caller's thread, move with the caller if they compute for a long time, and end
//! with the caller.

use std::pin::pin;
use std::sync::OnceLock;
use std::task::{Context, Poll};

use futures::StreamExt as _;
use futures::future::{BoxFuture, Either, select};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Invocation;

/// The calls that were started during the current poll.
#[derive(Default)]
pub(super) struct NewCalls(OnceLock<Mutex<Vec<BoxFuture<'static, ()>>>>);

/// The running calls. Each occupies one of the caller's handles, which limits their number.
#[derive(Default)]
pub(super) struct NestedCalls(Option<FuturesUnordered<BoxFuture<'static, ()>>>);

impl Invocation {
    /// Runs `call` outside the guest's event loop. Call this from inside that loop. Dropping the future cancels the
    /// call.
    pub(crate) async fn outside<T: Send + 'static>(
        &self,
        call: BoxFuture<'static, wasmtime::Result<T>>,
    ) -> wasmtime::Result<T> {
        let (done, result) = oneshot::channel();
        self.start_outside(call, done);
        result.await?
    }

    /// Runs `call` from the guest's next wait on, and sends its result to `done`. Dropping the receiver cancels the call.
    pub(crate) fn start_outside<T: Send + 'static>(
        &self,
        call: BoxFuture<'static, T>,
        mut done: oneshot::Sender<T>,
    ) {
        let run = async move {
            let result = match select(pin!(done.closed()), call).await {
                Either::Left(_) => return,
                Either::Right((result, _)) => result,
            };
            let _ = done.send(result);
        };
        let new = self.runner().new_calls.0.get_or_init(Mutex::default);
        new.lock().push(Box::pin(run));
    }
}

impl NestedCalls {
    /// Polls the nested calls. Call this after each poll of the caller.
    #[inline]
    pub(super) fn poll(&mut self, new: &NewCalls, has_ended: bool, cx: &mut Context<'_>) {
        let Some(new) = new.0.get() else { return };
        let running = self.0.get_or_insert_default();
        running.extend(new.lock().drain(..));
        if has_ended {
            running.clear();
        }
        while let Poll::Ready(Some(())) = running.poll_next_unpin(cx) {}
    }
}
