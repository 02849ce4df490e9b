//! Runs a guest until the head of its response, also if its client leaves meanwhile.
//!
//! A client's departure drops the future that polls the guest. A guest that has started must not stop between two of its steps, so it
//! then moves to a separate task. Requests whose clients stay need no task.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use http::header::CONTENT_LENGTH;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tokio_util::task::AbortOnDropHandle;
use weft_engine::cpu::COMPUTED_LONG;
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::invocation::Invocation;

use super::{Guest, GuestTasks, Head, response_of};

/// Where a guest runs.
pub(super) enum Stage {
    /// In the task of its client.
    Here(Guest),
    /// On the busy threads.
    Moved(Arc<Invocation>, AbortOnDropHandle<(Guest, Head)>),
}

/// A guest that has not reached the head of its response. Dropping it means that its client has left.
pub(super) struct Unanswered<'a> {
    tasks: &'a GuestTasks,
    stage: Option<Stage>,
}

impl<'a> Unanswered<'a> {
    pub(super) fn new(tasks: &'a GuestTasks, stage: Stage) -> Self {
        Self {
            tasks,
            stage: Some(stage),
        }
    }

    /// Runs the guest on the connection's thread. A guest that computes for longer than a tick is moved to the busy threads, so that it
    /// does not delay the thread's other connections. If the actor's recent calls were CPU-bound, the guest starts on the busy
    /// threads, because a single instruction can block a thread for many ticks.
    pub(super) async fn until_head(&mut self) -> Result<(Guest, Head), CallError> {
        let mut is_tried = false;
        let mut head = None;
        if let Some(Stage::Here(guest)) = &mut self.stage
            && !guest.call.actor.cpu_bound.is_likely()
        {
            is_tried = true;
            let tried = poll_fn(|cx| {
                COMPUTED_LONG.set(false);
                match guest.poll_head(cx) {
                    Poll::Ready(head) => Poll::Ready(Some(head)),
                    Poll::Pending if COMPUTED_LONG.get() => Poll::Ready(None),
                    Poll::Pending => Poll::Pending,
                }
            });
            head = tried.await;
        }

        self.stage = match (self.stage.take(), head) {
            (Some(Stage::Here(guest)), Some(head)) => return Ok((guest, head)),
            (Some(Stage::Here(guest)), None) => Some(self.move_to_busy_threads(guest, is_tried)),
            (moved, _) => moved,
        };
        let Some(Stage::Moved(_, task)) = &mut self.stage else {
            return Err(CallError::started(ErrorKind::Unavailable));
        };

        // This fails only if the host ends, or if polling panicked, which was logged then.
        let reached = task.await;
        self.stage = None;
        reached.map_err(|error| CallError {
            source: Some(error.into()),
            ..CallError::started(ErrorKind::Unavailable)
        })
    }

    fn move_to_busy_threads(&self, guest: Guest, is_tried: bool) -> Stage {
        let call = guest.call.clone();
        if is_tried {
            call.actor.cpu_bound.record(true);
        }

        let mut guest = guest.take_turns(&self.tasks.busy);
        let moved = async move {
            let head = poll_fn(|cx| guest.poll_head(cx)).await;
            if !is_tried {
                guest.call.actor.cpu_bound.record(guest.call.cpu.had_long_poll());
            }
            (guest, head)
        };
        let task = self.tasks.tracker.spawn_on(moved, self.tasks.busy.for_guest());
        Stage::Moved(call, AbortOnDropHandle::new(task))
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let Some(stage) = self.stage.take() else { return };
        let (Stage::Here(Guest { call, .. }) | Stage::Moved(call, _)) = &stage;

        // The task of a guest whose client has left is dropped only when the host stops.
        if call.actor.limits.ignore_client_abort.is_none()
            && !call.has_client_left()
            && !std::thread::panicking()
        {
            call.leave_unanswered();
            let run = self
                .tasks
                .abort
                .clone()
                .run_until_cancelled_owned(run_without_client(self.tasks.clone(), stage));
            self.tasks.tracker.spawn_on(run, &self.tasks.shared);
        }
    }
}

/// Runs a guest to its response. A body of a known length is read, so that the guest ends as usual. The writes of a stream fail.
async fn run_without_client(tasks: GuestTasks, stage: Stage) {
    let reached = Unanswered::new(&tasks, stage).until_head().await;
    if let Ok(mut response) = reached.and_then(|(guest, head)| response_of(&tasks, guest, head))
        && (response.headers().contains_key(CONTENT_LENGTH) || response.body().size_hint().exact().is_some())
    {
        while let Some(Ok(_)) = response.body_mut().frame().await {}
    }
}
