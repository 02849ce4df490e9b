//! Transfers: tasks that clients poll, and whose data passes through a bounded pipe.
//!
//! The admin API may be reached through other hosts and NATS, so no request lasts as long as a transfer. A client reads or
//! writes one part at a time, and names its offset, which makes a repeated request harmless. A transfer that nobody asks
//! for is cancelled, because its client is gone.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use weft_api::{Transfer, TransferStep};
use weft_capabilities::error_chain;
use weft_compose::ProviderName;
use weft_ingress::shutdown::Shutdown;

use super::refused;

/// The bytes of one part. A transfer holds at most three parts in memory.
pub const PART_LEN: usize = 4 << 20;
/// The most transfers that run on a host at once.
const RUNNING_MAX: usize = 16;
/// How long a transfer continues without a request for it.
const IDLE_MAX: Duration = Duration::from_secs(120);
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for the next part. It then gets an empty response, so that the client can show progress.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How long an uploaded part waits for the previous one to be written to disk.
const WRITE_WAIT: Duration = Duration::from_secs(60);

/// The transfers of a host, by their ids.
pub(super) struct Transfers {
    host: String,
    pub(super) shutdown: Shutdown,
    jobs: Mutex<HashMap<String, Arc<Job>>>,
}

/// One transfer.
pub struct Job {
    pub(super) provider: ProviderName,
    status: Mutex<Transfer>,
    last_used: Mutex<Instant>,
    cancel: CancellationToken,
    download: tokio::sync::Mutex<Option<Download>>,
    /// The pipe for a client's parts, and how many bytes it has taken.
    upload: Mutex<Option<(mpsc::Sender<Bytes>, u64)>>,
}

struct Download {
    parts: mpsc::Receiver<Bytes>,
    /// The part that was returned last, and its offset.
    last: Bytes,
    offset: u64,
}

impl Transfers {
    pub(super) fn new(host: &str, shutdown: Shutdown) -> Self {
        Self {
            host: host.to_owned(),
            shutdown,
            jobs: Mutex::default(),
        }
    }

    /// Starts the future that `work` returns as a transfer of `provider`. Cancelling the transfer drops the future.
    pub(super) fn start<F: Future<Output = io::Result<()>> + Send + 'static>(
        &self,
        provider: &ProviderName,
        step: TransferStep,
        work: impl FnOnce(Arc<Job>) -> F,
    ) -> io::Result<Transfer> {
        let mut jobs = self.jobs.lock();
        if jobs.values().filter(|job| !job.has_ended()).count() >= RUNNING_MAX {
            let text = format!("{RUNNING_MAX} backups or restores are running on this host: try again later");
            return Err(refused(text));
        }

        let status = Transfer {
            host: self.host.clone(),
            id: format!("{:032x}", rand::random::<u128>()),
            provider: provider.to_string(),
            step,
            bytes: 0,
            total: 0,
            error: None,
            kept: None,
        };
        let job = Arc::new(Job {
            provider: provider.clone(),
            status: Mutex::new(status.clone()),
            last_used: Mutex::new(Instant::now()),
            cancel: self.shutdown.drain.child_token(),
            download: tokio::sync::Mutex::default(),
            upload: Mutex::default(),
        });
        jobs.insert(status.id.clone(), job.clone());

        let work = work(job.clone());
        self.shutdown.servers.spawn(async move {
            let ended = job.cancel.run_until_cancelled(work).await;
            job.end(ended.unwrap_or_else(|| Err(cancelled()))).await;
        });

        Ok(status)
    }

    pub(super) fn get(&self, id: &str) -> Option<Arc<Job>> {
        let job = self.jobs.lock().get(id).cloned()?;
        *job.last_used.lock() = Instant::now();
        Some(job)
    }

    pub(super) fn remove(&self, id: &str) {
        self.jobs.lock().remove(id).inspect(|job| job.cancel.cancel());
    }

    pub(super) fn cancel_idle(&self) {
        let mut jobs = self.jobs.lock();
        let idle = jobs.extract_if(|_, job| job.last_used.lock().elapsed() > IDLE_MAX);
        idle.for_each(|(_, job)| job.cancel.cancel());
    }
}

fn cancelled() -> io::Error {
    refused("the transfer was cancelled, or its host is stopping")
}

impl Job {
    /// The current state.
    pub fn status(&self) -> Transfer {
        self.status.lock().clone()
    }

    fn has_ended(&self) -> bool {
        matches!(self.status.lock().step, TransferStep::Done | TransferStep::Failed)
    }

    async fn end(&self, result: io::Result<()>) {
        let error = result.err().map(|error| error_chain(&error));
        let has_failed = error.is_some();
        {
            let mut status = self.status.lock();
            if let Some(error) = &error {
                tracing::warn!(provider = status.provider, step = ?status.step, error, "a transfer of a provider's files failed");
            }
            status.step = if has_failed {
                TransferStep::Failed
            } else {
                TransferStep::Done
            };
            status.error = error;
        }
        // Closing the pipes ends the threads that are blocked on them.
        self.upload.lock().take();
        if has_failed {
            self.cancel.cancel();
            self.download.lock().await.take();
        }
    }

    /// Begins a step that handles about `total` bytes.
    pub(super) fn begin(&self, step: TransferStep, total: u64) {
        self.set_step(step);
        let mut status = self.status.lock();
        (status.bytes, status.total) = (0, total);
    }

    pub(super) fn set_step(&self, step: TransferStep) {
        let mut status = self.status.lock();
        // A thread of a cancelled transfer may still run for a moment.
        if status.step != TransferStep::Failed {
            status.step = step;
        }
    }

    pub(super) fn set_total(&self, total: u64) {
        self.status.lock().total = total;
    }

    pub(super) fn set_kept(&self, path: Option<PathBuf>) {
        self.status.lock().kept = path.map(|path| path.display().to_string());
    }

    /// Sets the bytes that the current step has handled.
    ///
    /// # Errors
    /// If the transfer was cancelled.
    pub(super) fn report(&self, bytes: u64) -> io::Result<()> {
        self.status.lock().bytes = bytes;
        if self.cancel.is_cancelled() {
            Err(cancelled())
        } else {
            Ok(())
        }
    }

    /// Creates a pipe from a thread to a task.
    pub(super) fn pipe(self: &Arc<Self>) -> (PipeWriter, mpsc::Receiver<Bytes>) {
        let (parts, received) = mpsc::channel(1);
        let writer = PipeWriter {
            job: self.clone(),
            parts,
            buffer: Vec::new(),
            written: 0,
        };
        (writer, received)
    }

    /// Creates a pipe from a task to a thread.
    pub(super) fn reverse_pipe(self: &Arc<Self>) -> (mpsc::Sender<Bytes>, PipeReader) {
        let (sender, parts) = mpsc::channel(1);
        let reader = PipeReader {
            job: self.clone(),
            parts,
            rest: Bytes::new(),
            received: 0,
        };
        (sender, reader)
    }

    /// Creates the pipe whose parts a client downloads. Call it before the transfer starts.
    pub(super) fn offer(self: &Arc<Self>) -> PipeWriter {
        let (writer, parts) = self.pipe();
        if let Ok(mut download) = self.download.try_lock() {
            *download = Some(Download {
                parts,
                last: Bytes::new(),
                offset: 0,
            });
        }
        writer
    }

    /// Directs the parts that a client uploads to `parts`.
    pub(super) fn accept(&self, parts: mpsc::Sender<Bytes>) {
        *self.upload.lock() = Some((parts, 0));
    }

    /// Returns the part at `offset` to a client. It is empty if none is ready, or the transfer has ended.
    ///
    /// # Errors
    /// If `offset` is not the offset of the last part or the next part.
    pub async fn read_part(&self, offset: u64) -> io::Result<Bytes> {
        let mut download = self.download.lock().await;
        let Some(download) = download.as_mut() else {
            return Ok(Bytes::new());
        };
        if offset == download.offset + download.last.len() as u64 {
            let Ok(Some(part)) = timeout(READ_WAIT, download.parts.recv()).await else {
                return Ok(Bytes::new());
            };
            (download.offset, download.last) = (offset, part);
        }
        (offset == download.offset)
            .then(|| download.last.clone())
            .ok_or_else(|| out_of_order(offset))
    }

    /// Takes a client's part at `offset`. A part that was taken before is ignored, and so is one after the transfer's end.
    ///
    /// # Errors
    /// If an earlier part is missing, or the disk does not keep up.
    pub async fn write_part(&self, offset: u64, part: Bytes) -> io::Result<()> {
        let Some((parts, _)) = self.upload.lock().clone() else {
            return Ok(());
        };
        let room = timeout(WRITE_WAIT, parts.reserve()).await;
        let room =
            room.map_err(|_| refused("the host's disk was too slow to write the uploaded data in time"))?;
        if let (Ok(room), Some((_, taken))) = (room, self.upload.lock().as_mut()) {
            let end = offset.saturating_add(part.len() as u64);
            if offset == *taken {
                *taken = end;
                room.send(part);
            } else if end > *taken {
                return Err(out_of_order(offset));
            }
        }
        Ok(())
    }
}

fn out_of_order(offset: u64) -> io::Error {
    refused(format!(
        "the chunk at offset {offset} is out of order: start the transfer again"
    ))
}

/// The end of a pipe that a thread writes to. It blocks while the pipe is full.
pub(super) struct PipeWriter {
    job: Arc<Job>,
    parts: mpsc::Sender<Bytes>,
    buffer: Vec<u8>,
    written: u64,
}

impl Write for PipeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == PART_LEN {
            self.flush()?;
        }
        let len = bytes.len().min(PART_LEN - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.written += self.buffer.len() as u64;
            let part = std::mem::take(&mut self.buffer).into();
            self.parts.blocking_send(part).map_err(|_| cancelled())?;
        }
        self.job.report(self.written)
    }
}

/// The end of a pipe that a thread reads from. It blocks while the pipe is empty.
pub(super) struct PipeReader {
    job: Arc<Job>,
    parts: mpsc::Receiver<Bytes>,
    rest: Bytes,
    received: u64,
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(part) = self.parts.blocking_recv() else {
                return Ok(0);
            };
            self.received += part.len() as u64;
            self.job.report(self.received)?;
            self.rest = part;
        }
        let len = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}
