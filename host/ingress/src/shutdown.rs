//! Stops the process in stages.
//!
//! Owns the tokens that each stage cancels, and the trackers for all tasks of the host. The order is in
//! `Host::drain` of `weft-host`.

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
        self.servers.spawn(crate::panics::essential(what, task));
    }

    /// Runs a task that is dropped in the last stage of a stop.
    pub fn spawn_until_end(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.servers
            .spawn(self.end.clone().run_until_cancelled_owned(task));
    }
}
