//! Tells that the memory of an instance has no new dirty page, which is cheaper than to scan it.
//!
//! A page gets its private copy in a page fault of the thread that writes to it, also if a system call does. The kernel
//! counts those for each thread. So if an invocation ran on one thread, and that had no fault since it last scanned the
//! memory, the dirty pages are the same. Only `khugepaged` makes pages writable without a fault, so this requires that
//! the process has no huge pages. What a debugger writes is not noticed.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::LazyLock;
use std::thread::ThreadId;

use crate::platform;

/// Never inlined: a caller's fiber may resume on another thread, while the compiler takes the address of a thread-local
/// for constant within a function.
#[inline(never)]
fn this_thread() -> ThreadId {
    thread_local!(static ID: ThreadId = std::thread::current().id());
    ID.with(|id| *id)
}

static ARE_CONCLUSIVE: LazyLock<bool> = LazyLock::new(|| {
    // A thread has had faults by the time it runs. A sandbox that imitates Linux may report none.
    platform::are_huge_pages_off() && platform::thread_page_faults().is_some_and(|count| count > 0)
});

/// The thread on which an invocation ran, if it was only one.
#[derive(Debug, Clone, Copy, Default)]
pub struct RanOn(Option<ThreadId>);

/// Runs all that an invocation does with its instance, and tells where it ran.
pub async fn watch_threads<F: Future>(mut work: Pin<&mut F>) -> (F::Output, RanOn) {
    let mut only = Some(this_thread());
    let output = poll_fn(|cx| {
        only = only.filter(|first| *first == this_thread());
        work.as_mut().poll(cx)
    })
    .await;
    (output, RanOn(only))
}

/// How many page faults a thread has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Faults {
    thread: ThreadId,
    count: libc::c_long,
}

impl Faults {
    /// Those of this thread, if they include all that an invocation has caused.
    pub(super) fn after(ran_on: RanOn) -> Option<Self> {
        let is_here = |thread: &ThreadId| *ARE_CONCLUSIVE && *thread == this_thread();
        Some(Self {
            thread: ran_on.0.filter(is_here)?,
            count: platform::thread_page_faults()?,
        })
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
pub(super) mod tests {
    use std::pin::pin;
    use std::task::Poll;

    use futures::FutureExt as _;

    use super::*;

    /// Of an invocation that ran on this thread.
    pub(in crate::restore) fn here() -> RanOn {
        rustix::thread::disable_transparent_huge_pages(true).unwrap();
        watch_threads(pin!(async {})).now_or_never().unwrap().1
    }

    #[test]
    fn faults_say_nothing_of_an_invocation_that_was_on_another_thread_meanwhile() {
        assert!(Faults::after(here()).is_some());
        let mut polls = [Poll::Pending, Poll::Pending, Poll::Ready(())].into_iter();
        let work = pin!(poll_fn(|_| polls.next().unwrap()));
        let mut watched = pin!(watch_threads(work));
        assert!(watched.as_mut().now_or_never().is_none());
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(watched.as_mut().now_or_never().is_none()));
        });
        let ((), ran_on) = watched.now_or_never().unwrap();
        assert_eq!(Faults::after(ran_on), None);
    }

    #[test]
    fn faults_say_nothing_of_an_invocation_that_ended_on_another_thread() {
        assert_eq!(Faults::after(std::thread::spawn(here).join().unwrap()), None);
    }
}
