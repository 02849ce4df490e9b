//! Detects that an instance's memory has no new dirty pages, so that a restore can skip the more expensive scan.
//!
//! A page gets its private copy during a page fault of the thread that writes to it, even if a system call does the
//! writing. The kernel counts page faults for each thread. The set of dirty pages is therefore unchanged if:
//!
//! - the whole invocation ran on one thread, which [`watch_threads`] observes,
//! - that thread also made the previous scan of this memory, and
//! - the thread's fault count has not changed since that scan.
//!
//! Comparing two [`Faults`] values checks the last two conditions. An unrelated page fault only causes a needless scan.
//!
//! `khugepaged` can make pages writable without a fault, so the shortcut is used only if transparent huge pages are
//! disabled for the process. Writes by a debugger are not detected.

use std::future::poll_fn;
use std::pin::Pin;
use std::thread::ThreadId;

use weft_os::platform;

/// Returns the ID of the current thread. It must not be inlined: the compiler assumes that the address of a
/// thread-local is constant within a function, but the caller's fiber may resume on another thread.
#[inline(never)]
fn this_thread() -> ThreadId {
    thread_local!(static ID: ThreadId = std::thread::current().id());
    ID.with(|id| *id)
}

/// The thread on which an invocation ran, or `None` if it ran on several threads.
#[derive(Debug, Clone, Copy, Default)]
pub struct InvocationThread(Option<ThreadId>);

/// Runs `work` and reports which thread polled it. `work` must include all that the invocation does with its instance.
pub async fn watch_threads<F: Future>(mut work: Pin<&mut F>) -> (F::Output, InvocationThread) {
    let mut only = Some(this_thread());
    let output = poll_fn(|cx| {
        only = only.filter(|first| *first == this_thread());
        work.as_mut().poll(cx)
    })
    .await;
    (output, InvocationThread(only))
}

/// A thread and its page fault count at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Faults {
    thread: ThreadId,
    count: libc::c_long,
}

impl Faults {
    /// Reads the current thread's count. Returns `None` if the count could miss a write by the invocation.
    pub(super) fn after(ran_on: InvocationThread) -> Option<Self> {
        let is_here = |thread: &ThreadId| platform::counts_page_faults() && *thread == this_thread();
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

    /// Returns the `InvocationThread` of an invocation that ran on this thread.
    pub(in crate::restore) fn here() -> InvocationThread {
        rustix::thread::disable_transparent_huge_pages(true).unwrap();
        watch_threads(pin!(async {})).now_or_never().unwrap().1
    }

    mod kernel {
        use super::*;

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
}
