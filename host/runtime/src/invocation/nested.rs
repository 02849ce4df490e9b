//! Calls to other actors that run while their caller continues: those through an `async func`.
//!
//! wasmtime 48 panics if one store's event loop is polled within another's. These calls are therefore polled beside the
//! caller's store, by its [`Metered`](super::Metered) future. Unlike tasks, they stay on the caller's thread, move with it
//! if they compute for long, and end with it.

use std::pin::pin;
use std::sync::OnceLock;
use std::task::{Context, Poll};

use futures::StreamExt as _;
use futures::future::{BoxFuture, Either, select};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Call;

/// The calls that were started during the current poll.
#[derive(Default)]
pub(super) struct NewCalls(OnceLock<Mutex<Vec<BoxFuture<'static, ()>>>>);

/// The calls that run. Each takes one of the caller's handles, which bounds them.
#[derive(Default)]
pub(super) struct NestedCalls(Option<FuturesUnordered<BoxFuture<'static, ()>>>);

impl Call {
    /// Runs `call` outside of the guest's event loop, from which this is called. Dropping the future ends it.
    pub(crate) async fn outside<T: Send + 'static>(
        &self,
        call: BoxFuture<'static, wasmtime::Result<T>>,
    ) -> wasmtime::Result<T> {
        let (mut done, result) = oneshot::channel();
        let run = async move {
            let result = match select(pin!(done.closed()), call).await {
                Either::Left(_) => return,
                Either::Right((result, _)) => result,
            };
            let _ = done.send(result);
        };
        let new = self.runner().new_calls.0.get_or_init(Mutex::default);
        new.lock().push(Box::pin(run));
        result.await?
    }
}

impl NestedCalls {
    /// To be called after each poll of the caller.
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
