//! Keeps busy guests running while other programs use the processors.
//!
//! Busy threads have a low priority, so that they yield to this host's connections. They also yield to every other process
//! on the machine. If the whole host gets little processor time while a guest is running, other processes are the cause,
//! and the guest continues on a thread of normal priority.

use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use weft_runtime::clock::process_cpu_time;

use super::GuestFuture;

/// The running time after which a guest's progress is judged.
const WINDOW: Duration = Duration::from_millis(200);

/// Runs `guest`, and moves it to `normal` if it starves.
pub(super) async fn with_rescue<O: Send + 'static>(mut guest: GuestFuture<O>, normal: Handle) -> O {
    let (mut running, mut used) = (Duration::ZERO, Duration::ZERO);
    let finished = poll_fn(|cx| {
        let (started, used_before) = (Instant::now(), process_cpu_time());
        if let Poll::Ready(output) = guest.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        running += started.elapsed();
        used += process_cpu_time().saturating_sub(used_before);
        if running >= WINDOW && 2 * std::mem::take(&mut used) < std::mem::take(&mut running) {
            return Poll::Ready(None);
        }
        Poll::Pending
    });
    if let Some(output) = finished.await {
        return output;
    }
    match AbortOnDropHandle::new(normal.spawn(guest))
        .await
        .map_err(tokio::task::JoinError::try_into_panic)
    {
        Ok(output) => output,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The host is stopping, and drops this future too.
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A thread that sleeps within a poll gets as little processor time as a thread that is preempted.
    #[test]
    fn guest_that_gets_no_processor_time_moves_to_the_other_runtime() {
        let normal = tokio::runtime::Builder::new_multi_thread()
            .thread_name("normal")
            .build()
            .unwrap();
        let guest = Box::pin(async {
            for _ in 0..600 {
                if std::thread::current().name() == Some("normal") {
                    return true;
                }
                std::thread::sleep(Duration::from_millis(50));
                tokio::task::yield_now().await;
            }
            false
        });
        let busy = tokio::runtime::Builder::new_current_thread().build().unwrap();
        assert!(busy.block_on(with_rescue(guest, normal.handle().clone())));
    }
}
