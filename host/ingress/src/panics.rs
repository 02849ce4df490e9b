//! Handles panics in the host, which are always bugs. A guest's trap is not a panic.
//!
//! Each panic is logged and counted. A panic in the task of a connection or a call ends only that connection or call. A
//! panic in an essential task or thread, which nothing restarts, drains the host and makes it exit with an error.
//! Otherwise the host would keep running without accepting connections or applying records.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::sync::LazyLock;

use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;
use weft_observability::HostMetrics;

/// Threads that the host needs: without them, guests would never be interrupted.
const ESSENTIAL_THREADS: &[&str] = &["weft-epoch"];

/// Cancelled when an essential part panics. It is static because the panic hook is global to the process.
static FATAL: LazyLock<CancellationToken> = LazyLock::new(CancellationToken::new);

/// Sets the process's panic hook. Must be called after telemetry has started, and before any other part of the host.
pub fn watch(metrics: HostMetrics) {
    std::panic::set_hook(Box::new(move |panic| {
        metrics.panicked();
        log_panic(panic);
        weft_observability::logs::queue::flush();
        let thread = std::thread::current();
        if thread
            .name()
            .is_some_and(|name| ESSENTIAL_THREADS.contains(&name))
        {
            FATAL.cancel();
        }
    }));
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let backtrace = Backtrace::capture();
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    tracing::error!(
        thread = thread.name().unwrap_or_default(),
        place = panic.location().map(ToString::to_string),
        backtrace,
        "panicked, which is a bug in weft: {}",
        panic.payload_as_str().unwrap_or("without a message")
    );
}

/// Runs a task that the host needs: if it panics, [`fatal`] returns.
pub async fn essential(what: &'static str, task: impl Future<Output = ()>) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        tracing::error!("{what} has panicked: this host must stop");
        FATAL.cancel();
    }
}

/// Waits until a part that the host needs has panicked.
pub async fn fatal() {
    FATAL.cancelled().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All cases share one test, because the panic hook is global to the process.
    #[tokio::test]
    #[expect(clippy::panic, reason = "panics are what is tested")]
    async fn host_stops_only_if_an_essential_task_panics() {
        let metrics = HostMetrics::noop();
        watch(metrics);
        let worker = std::thread::Builder::new().name("weft-http-0".to_owned());
        assert!(worker.spawn(|| panic!("a connection's")).unwrap().join().is_err());
        essential("a task that ends", async {}).await;
        assert!(fatal().now_or_never().is_none());

        essential("the reconciler", async { panic!("a defect") }).await;
        assert!(fatal().now_or_never().is_some());
    }
}
