//! Stops the process in stages.
//!
//! Owns the tokens that each stage cancels, and the trackers for all tasks of the host. The order is in
//! [`crate::host::Host::drain`].

use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The cancellation tokens and task trackers that coordinate a shutdown. Cheap to clone.
#[derive(Clone, Default)]
pub struct Shutdown {
    /// Tasks that a drain waits for: connections and guests.
    pub tasks: TaskTracker,
    /// Tasks that outlast a drain, so that it can be observed: the monitor and the admin API.
    pub servers: TaskTracker,
    /// First: report that this host is not ready, and keep serving, so that load balancers have time to notice.
    pub leaving: CancellationToken,
    /// Second: accept nothing new, end what is idle, and let the rest finish.
    pub drain: CancellationToken,
    /// Third, if the drain takes too long: end what has not finished.
    pub abort: CancellationToken,
    /// Last: end the servers.
    pub end: CancellationToken,
}

impl Shutdown {
    /// Runs a task without which the host can't work. If it panics, the host stops.
    pub fn spawn_essential(&self, what: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.servers.spawn(weft_ingress::panics::essential(what, task));
    }

    /// Runs a task that is dropped in the last stage of a stop.
    pub fn spawn_until_end(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.servers
            .spawn(self.end.clone().run_until_cancelled_owned(task));
    }
}

/// Signals within this time count as one. Ctrl-C reaches a whole process group, and the program that started the host
/// (npm, `timeout`) passes it on as well.
const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(500);

/// SIGTERM and SIGINT (Ctrl-C).
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    last: Option<Instant>,
}

impl Signals {
    /// Takes over both signals. Must be called before anything that their default action must not interrupt.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            last: None,
        })
    }

    /// Waits for the next signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                _ = self.terminate.recv() => "SIGTERM",
                _ = self.interrupt.recv() => "SIGINT",
            };
            if self.last.is_none_or(|last| last.elapsed() >= SIGNAL_DEBOUNCE) {
                self.last = Some(Instant::now());
                return name;
            }
        }
    }
}
