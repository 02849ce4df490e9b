//! The bounded queue of spans or log lines, and the task that sends them in batches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Client, Export, Source};
use crate::InitError;
use crate::environment::Environment;

/// A batch ends at this size, well below the 4 MiB that a gRPC receiver accepts.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// The pauses in seconds before a batch is sent again: together, time for a receiver to restart.
const RETRY_PAUSES_S: [u64; 4] = [1, 2, 4, 8];
/// The pause after a batch was dropped, so that a receiver that rejects everything cannot cause a busy loop.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// The longest queue that can be configured: gigabytes.
const LEN_MAX: usize = 1 << 24;

/// A span or a log line.
pub(crate) trait Item: Sized + Send + Sync + 'static {
    /// The name of its signal.
    const SIGNAL: &str;
    /// The name of its batch processor in environment variables.
    const PROCESSOR: &str;

    /// Its approximate size in a request.
    fn bytes(&self) -> usize;

    fn export(batch: &[Self], source: &Source) -> Export;
}

#[derive(Clone, Copy)]
pub(crate) struct QueueSettings {
    len: usize,
    batch_len: usize,
    delay: Duration,
}

impl Default for QueueSettings {
    fn default() -> Self {
        // The delay is short because service maps wait only a few seconds to pair a call's spans from two hosts.
        Self {
            len: 2_048,
            batch_len: 512,
            delay: Duration::from_secs(1),
        }
    }
}

impl QueueSettings {
    pub(super) fn read(processor: &str, environment: Environment<'_>) -> Result<Self, InitError> {
        let (default, name) = (Self::default(), |end| format!("OTEL_{processor}_{end}"));
        let len = environment.number(&name("MAX_QUEUE_SIZE"), 1..=LEN_MAX, default.len)?;
        let batch_len = environment.number(&name("MAX_EXPORT_BATCH_SIZE"), 1..=LEN_MAX, default.batch_len)?;
        Ok(Self {
            len,
            batch_len: batch_len.min(len),
            delay: environment.millis(&name("SCHEDULE_DELAY"), default.delay)?,
        })
    }
}

pub(crate) struct Queue<T> {
    settings: QueueSettings,
    items: Mutex<VecDeque<T>>,
    /// Notified when the first item arrives, and when a batch becomes full.
    grown: Notify,
    exported: AtomicU64,
    dropped: AtomicU64,
}

impl<T: Item> Queue<T> {
    pub(crate) fn new(settings: QueueSettings) -> Arc<Self> {
        Arc::new(Self {
            settings,
            items: Mutex::default(),
            grown: Notify::new(),
            exported: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
        })
    }

    /// Adds an item, which is only made if there is room. Each thread may exceed the limit by one.
    pub(crate) fn push(&self, item: impl FnOnce() -> T) {
        if self.len() >= self.settings.len {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        let item = item();
        let mut items = self.items.lock();
        items.push_back(item);
        if items.len() == 1 || items.len() == self.settings.batch_len {
            self.grown.notify_one();
        }
    }

    pub(super) fn counts(&self) -> [(&'static str, u64); 2] {
        [
            ("exported", self.exported.load(Relaxed)),
            ("dropped", self.dropped.load(Relaxed)),
        ]
    }

    /// Sends batches until `stop`, and then what is left.
    pub(super) async fn export(
        self: Arc<Self>,
        mut client: Client,
        source: Arc<Source>,
        stop: CancellationToken,
    ) {
        let pause = async |time| stop.run_until_cancelled(sleep(time)).await.is_some();
        loop {
            stop.run_until_cancelled(self.due()).await;
            let batch = self.take_batch();
            if batch.is_empty() {
                return;
            }
            let mut sent = client.send(T::export(&batch, &source)).await;
            for seconds in RETRY_PAUSES_S {
                if !sent.as_ref().is_err_and(|error| error.is_temporary)
                    || !pause(Duration::from_secs(seconds)).await
                {
                    break;
                }
                sent = client.send(T::export(&batch, &source)).await;
            }
            let len = batch.len() as u64;
            let dropped = sent.as_ref().map_or(len, |rejected| len.min(*rejected));
            self.dropped.fetch_add(dropped, Relaxed);
            self.exported.fetch_add(len - dropped, Relaxed);
            if sent.is_err() && !pause(FAILURE_PAUSE).await {
                return;
            }
        }
    }

    fn len(&self) -> usize {
        self.items.lock().len()
    }

    /// Waits until a batch is full, or its first item has waited long enough.
    async fn due(&self) {
        self.wait_for(1).await;
        let _ = timeout(self.settings.delay, self.wait_for(self.settings.batch_len)).await;
    }

    async fn wait_for(&self, len: usize) {
        while self.len() < len {
            self.grown.notified().await;
        }
    }

    fn take_batch(&self) -> Vec<T> {
        let (mut items, mut batch, mut bytes) = (self.items.lock(), Vec::new(), 0);
        while batch.len() < self.settings.batch_len
            && bytes < BATCH_BYTES_MAX
            && let Some(item) = items.pop_front()
        {
            bytes += item.bytes();
            batch.push(item);
        }
        batch
    }
}
