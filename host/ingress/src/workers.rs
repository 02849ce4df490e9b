//! Threads that serve connections, one for each core.
//!
//! A connection stays on its thread, so that its buffers, timers and instances stay in one core's cache. This serves
//! more requests than work-stealing threads do (xtask/internals/adr/0002-hot-path.md). A CPU-bound guest is moved to separate
//! threads; see [`super::busy`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_engine::engine;
use weft_runtime::reclaim;

/// The threads.
pub struct Workers(Vec<Worker>);

struct Worker {
    runtime: Handle,
    connections: AtomicU32,
}

impl Workers {
    /// Starts `count` threads, which stop when `end` is cancelled.
    ///
    /// # Errors
    /// If the system cannot create a thread or an I/O driver.
    pub fn start(count: usize, end: &CancellationToken) -> io::Result<Arc<Self>> {
        let workers = (0..count).map(|number| Worker::start(number, end.clone()));
        Ok(Arc::new(Self(workers.collect::<io::Result<_>>()?)))
    }

    /// Serves a connection on the thread that has the fewest. `serve` is called on that thread.
    pub fn spawn<F>(self: &Arc<Self>, tasks: &TaskTracker, serve: impl FnOnce() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some((at, worker)) =
            std::iter::zip(0.., &self.0).min_by_key(|(_, worker)| worker.connections.load(Ordering::Relaxed))
        else {
            return;
        };
        worker.connections.fetch_add(1, Ordering::Relaxed);
        let open = Open {
            workers: self.clone(),
            at,
        };
        let task = async move {
            let _open = open;
            serve().await;
        };
        tasks.spawn_on(task, &worker.runtime);
    }
}

impl Workers {
    /// The runtime of each thread.
    pub fn runtimes(&self) -> impl Iterator<Item = Handle> {
        self.0.iter().map(|worker| worker.runtime.clone())
    }

    /// Tasks that are alive on these threads.
    pub fn alive_tasks(&self) -> usize {
        let alive = self
            .0
            .iter()
            .map(|worker| worker.runtime.metrics().num_alive_tasks());
        alive.sum()
    }
}

impl Worker {
    fn start(number: usize, end: CancellationToken) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .on_thread_park(reclaim::on_thread_park)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name(format!("weft-http-{number}"))
            .spawn(move || {
                engine::on_thread_start();
                runtime.block_on(end.cancelled());
            })?;
        Ok(Self {
            runtime: handle,
            connections: AtomicU32::new(0),
        })
    }
}

/// Counts a connection of a thread until dropped.
struct Open {
    workers: Arc<Workers>,
    at: usize,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.workers.0[self.at]
            .connections
            .fetch_sub(1, Ordering::Relaxed);
    }
}
