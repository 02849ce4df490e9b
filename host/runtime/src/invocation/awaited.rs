//! The state of the calls that a guest awaits, as `wit/deps/weft-awaited.wit` describes them.
//!
//! [`Call::prepare`] and [`Call::collect`] each leave a [`Next`] with the invocation, which decides what the guest's next import
//! does. `call/awaited.rs` answers that import.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};
use wasmtime::{bail, ensure, format_err};
use wasmtime_wasi::p2::Pollable;
use weft_lattice::codec::Value;

use super::Invocation;
use crate::error::failure::{Failure, FailureKind};

/// The calls of one invocation that run at once. Further calls wait, because a full pool would reject them.
const RUNNING_MAX: usize = 8;
/// The calls that one invocation can have. Their handles come on top of the instance's usual limit.
pub(crate) const OPEN_MAX: usize = 400;
pub(crate) const NOT_AN_IMPORT: &str =
    "only a function of another actor can be awaited: pass the imported function itself";

/// The number of an interface among a component's imports, and the number of a function in that interface.
type Position = (usize, usize);

/// The state that the awaited calls of one invocation share.
pub(crate) struct AwaitedCalls {
    next: Mutex<Option<Next>>,
    running: Semaphore,
    open: Arc<Semaphore>,
}

/// What the guest's next import does instead of a call that blocks.
pub(crate) enum Next {
    Start {
        path: Option<String>,
        done: oneshot::Sender<wasmtime::Result<Ended>>,
    },
    Return {
        from: Position,
        result: Vec<Value>,
    },
}

/// The outcome of a call, until the guest collects it.
pub(crate) struct Ended {
    pub(crate) from: Position,
    pub(crate) result: Result<Vec<Value>, Failure>,
    /// Charges the result to the caller's memory.
    pub(crate) _held: Box<dyn Send>,
}

/// The resource `call`. Dropping it cancels the call.
pub(crate) struct Call {
    state: State,
    _open: OwnedSemaphorePermit,
}

enum State {
    Running(oneshot::Receiver<wasmtime::Result<Ended>>),
    Ended(wasmtime::Result<Ended>),
    Collected,
}

impl AwaitedCalls {
    /// Waits until fewer than [`RUNNING_MAX`] calls of `caller` run.
    pub(crate) async fn turn(caller: &Invocation) -> Option<SemaphorePermit<'_>> {
        Self::of(caller).running.acquire().await.ok()
    }

    fn of(caller: &Invocation) -> &Self {
        caller.awaited.get_or_init(|| {
            Box::new(Self {
                next: Mutex::new(None),
                running: Semaphore::new(RUNNING_MAX),
                open: Arc::new(Semaphore::new(OPEN_MAX)),
            })
        })
    }
}

impl Call {
    /// Makes the next import of `caller` start this call.
    pub(crate) fn prepare(caller: &Invocation, path: Option<String>) -> Result<Self, Failure> {
        let calls = AwaitedCalls::of(caller);
        let Ok(open) = calls.open.clone().try_acquire_owned() else {
            let message =
                format!("an invocation can await at most {OPEN_MAX} calls at once: start them in batches");
            caller.causes.dependency_failed(&message);
            return Err(Failure {
                kind: FailureKind::Overloaded,
                message,
                may_have_run: false,
            });
        };

        let (done, ended) = oneshot::channel();
        *calls.next.lock() = Some(Next::Start { path, done });
        Ok(Self {
            state: State::Running(ended),
            _open: open,
        })
    }

    /// Traps if no import has followed [`Self::prepare`].
    pub(crate) fn check_started(caller: &Invocation) -> wasmtime::Result<()> {
        ensure!(Next::take(caller).is_none(), "{NOT_AN_IMPORT}");
        Ok(())
    }

    /// Returns the call's failure, or else makes the next import of `caller` return the call's result.
    pub(crate) fn collect(&mut self, caller: &Invocation) -> wasmtime::Result<Result<(), Failure>> {
        let State::Ended(ended) = std::mem::replace(&mut self.state, State::Collected) else {
            bail!("an awaited call must be collected once, after its pollable is ready");
        };

        let Ended { from, result, .. } = ended?;
        Ok(result.map(|result| {
            *AwaitedCalls::of(caller).next.lock() = Some(Next::Return { from, result });
        }))
    }
}

impl Pollable for Call {
    fn ready<'this, 'future>(&'this mut self) -> BoxFuture<'future, ()>
    where
        'this: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            if let State::Running(ended) = &mut self.state {
                self.state = State::Ended(
                    ended
                        .await
                        .unwrap_or_else(|_| Err(format_err!("{NOT_AN_IMPORT}"))),
                );
            }
        })
    }
}

impl Next {
    /// A call that the guest has dropped before its start leaves nothing to do.
    #[inline]
    pub(crate) fn take(caller: &Invocation) -> Option<Self> {
        let next = caller.awaited.get()?.next.lock().take();
        next.filter(|next| !matches!(next, Self::Start { done, .. } if done.is_closed()))
    }
}
