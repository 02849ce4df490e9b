//! The writer thread: commits waiting writes together, and acknowledges them when they are on disk.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use redb::{Database, Durability, ReadableTable};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use weft_capabilities::KeyValueError;
use weft_capabilities::ordered::{Table, Watchers, Write, Written};

use crate::error::WriteError;
use crate::{KEYS, OpenError, Reopener, Snapshot, snapshot_of};

/// The maximum number of writes in the queue: enough for several commits.
const QUEUE_LEN_MAX: usize = 1_024;
/// The maximum number of KiB of keys and values in the queue: eight of the largest values.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// How long a write waits for room in the queue: many times what a slow disk takes to sync.
const QUEUE_WAIT: Duration = Duration::from_secs(2);
/// The maximum number of bytes in one commit, exceeded by at most one write. redb holds them in memory until the
/// commit.
const COMMIT_BYTES_MAX: usize = 16 << 20;

/// How often the writer tries to reopen a file after an error of the disk. Until then it polls the queue.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The least time between two log lines about a full disk.
const FULL_LOG_INTERVAL: Duration = Duration::from_secs(10);

type Reply = oneshot::Sender<Result<Written, KeyValueError>>;

struct Job {
    write: Write,
    reply: Reply,
    _bytes: OwnedSemaphorePermit,
}

pub(crate) struct Writer {
    /// `None` once closed. The thread ends when the queue is empty.
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
    bytes: Arc<Semaphore>,
    ended: tokio::sync::watch::Receiver<()>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub(crate) fn start(
        database: Database,
        reopener: Reopener,
        snapshot: Arc<Snapshot>,
        watchers: Watchers,
    ) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel(QUEUE_LEN_MAX);
        let (alive, ended) = tokio::sync::watch::channel(());
        let thread = std::thread::Builder::new()
            .name("redb-writer".to_owned())
            .spawn(move || {
                let mut file = OpenFile {
                    database: Some(database),
                    tried: Instant::now(),
                    reopener,
                    snapshot,
                    watchers,
                    full_logged_at: None,
                };
                serve(&mut file, queue);
                // Close the file before `close` returns: the caller may reopen it at once.
                file.snapshot.store(None);
                drop(file);
                drop(alive);
            })?;
        Ok(Self {
            jobs: Mutex::new(Some(jobs)),
            bytes: Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize)),
            ended,
            thread: Some(thread),
        })
    }

    /// Queues a write, and returns when it is on disk. If the future is dropped, a queued write still happens.
    pub(crate) async fn write(&self, write: Write) -> Result<Written, KeyValueError> {
        let jobs = self.jobs.lock().clone().ok_or(KeyValueError::Closed)?;
        let kib = u32::try_from(write.len() >> 10)
            .unwrap_or(u32::MAX)
            .clamp(1, QUEUE_KIB_MAX);
        let seat = async {
            let bytes = self.bytes.clone().acquire_many_owned(kib).await.ok()?;
            Some((bytes, jobs.reserve().await.ok()?))
        };
        let (bytes, seat) = tokio::time::timeout(QUEUE_WAIT, seat)
            .await
            .map_err(|_| KeyValueError::Overloaded)?
            .ok_or(KeyValueError::Closed)?;
        let (reply, answer) = oneshot::channel();
        seat.send(Job {
            write,
            reply,
            _bytes: bytes,
        });
        // While this sender exists, the thread can't end.
        drop(jobs);
        let lost = || {
            KeyValueError::Unavailable(
                "the store's writer thread stopped before it confirmed the \
            write"
                    .to_owned(),
            )
        };
        answer.await.unwrap_or_else(|_| Err(lost()))
    }

    pub(crate) async fn close(&self) {
        drop(self.jobs.lock().take());
        // The error is the signal: the thread has dropped its sender.
        while self.ended.clone().changed().await.is_ok() {}
    }
}

impl Drop for Writer {
    /// Waits for accepted writes, and closes the file. Hosts call [`Writer::close`] first, so that this does not block.
    fn drop(&mut self) {
        drop(self.jobs.lock().take());
        if let Some(thread) = self.thread.take() {
            // After a panic of the thread, each waiting caller got an error.
            drop(thread.join());
        }
    }
}

/// The open file. After an error of the disk, redb neither writes nor reads uncached pages until the file is reopened.
struct OpenFile {
    /// `None` while the file can't be reopened.
    database: Option<Database>,
    /// When the writer last opened the file, or tried to.
    tried: Instant,
    reopener: Reopener,
    snapshot: Arc<Snapshot>,
    watchers: Watchers,
    /// When the full disk was last logged.
    full_logged_at: Option<Instant>,
}

impl OpenFile {
    fn commit(&mut self, writes: Vec<Write>) -> Result<Vec<Result<Written, KeyValueError>>, WriteError> {
        let database = self.database.as_ref().ok_or(WriteError::Closed)?;
        let committed = commit(database, writes, &self.snapshot, &self.watchers);
        if committed.is_err() {
            self.reopen();
        }
        committed.map_err(WriteError::Storage)
    }

    fn reopen(&mut self) {
        let was_open = self.database.is_some();
        self.tried = Instant::now();
        self.snapshot.store(None);
        drop(self.database.take());
        let opened = (self.reopener.open)().and_then(|database| {
            let snapshot = snapshot_of(&database);
            let snapshot = snapshot.map_err(|source| OpenError::failed(&self.reopener.path, source))?;
            Ok((database, snapshot))
        });
        match opened {
            Ok((database, snapshot)) => {
                self.snapshot.store(Some(Arc::new(snapshot)));
                self.database = Some(database);
                if !was_open {
                    tracing::info!(path = %self.reopener.path.display(), "reopened the key-value store");
                }
            }
            Err(error) if was_open => tracing::error!(
                error = &error as &dyn std::error::Error,
                "failed to reopen the key-value store after a disk error; retrying every second"
            ),
            Err(_) => {}
        }
    }

    /// Logs that the disk is full. Returns the size of the file, since that can't grow.
    fn log_full(&mut self) -> usize {
        if self
            .full_logged_at
            .is_none_or(|told| told.elapsed() >= FULL_LOG_INTERVAL)
        {
            self.full_logged_at = Some(Instant::now());
            tracing::warn!(
                path = %self.reopener.path.display(),
                "the disk of the key-value store is full: reads continue, writes fail until there is room"
            );
        }
        let len = std::fs::metadata(&self.reopener.path).map_or(0, |file| file.len());
        usize::try_from(len).unwrap_or(usize::MAX)
    }

    /// Returns the next write; `None` when the queue is closed and empty. Meanwhile it tries to reopen a closed file.
    fn next(&mut self, queue: &mut mpsc::Receiver<Job>) -> Option<Job> {
        while self.database.is_none() {
            if self.tried.elapsed() >= REOPEN_INTERVAL {
                self.reopen();
            }
            match queue.try_recv() {
                Ok(job) => return Some(job),
                Err(mpsc::error::TryRecvError::Disconnected) => return None,
                Err(mpsc::error::TryRecvError::Empty) => std::thread::sleep(QUEUE_POLL_INTERVAL),
            }
        }
        queue.blocking_recv()
    }
}

fn serve(file: &mut OpenFile, mut queue: mpsc::Receiver<Job>) {
    while let Some(first) = file.next(&mut queue) {
        let mut bytes = first.write.len();
        let mut batch = vec![first];
        while bytes < COMMIT_BYTES_MAX && batch.len() < QUEUE_LEN_MAX {
            let Ok(job) = queue.try_recv() else { break };
            bytes += job.write.len();
            batch.push(job);
        }
        let (writes, replies): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|job| (job.write, (job.reply, job._bytes)))
            .unzip();
        match file.commit(writes) {
            Ok(answers) => {
                for ((reply, _), answer) in replies.into_iter().zip(answers) {
                    // The caller may have given up.
                    drop(reply.send(answer));
                }
            }
            Err(error) if error.is_full() => {
                let bytes_max = file.log_full();
                for (reply, _) in replies {
                    drop(reply.send(Err(KeyValueError::Full { bytes_max })));
                }
            }
            Err(error) => {
                let error = Arc::new(error);
                for (reply, _) in replies {
                    drop(reply.send(Err(KeyValueError::Backend(Box::new(error.clone())))));
                }
            }
        }
    }
}

/// Commits `writes` in their order, and notifies the watches. If it fails, none of the writes is acknowledged, visible
/// to reads, or notified.
fn commit(
    database: &Database,
    writes: Vec<Write>,
    snapshot: &Snapshot,
    watchers: &Watchers,
) -> Result<Vec<Result<Written, KeyValueError>>, redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(Durability::Immediate)?;
    // Makes recovery after a crash independent of the file's size.
    transaction.set_quick_repair(true);
    let mut answers = Vec::with_capacity(writes.len());
    let mut effects = watchers.effects();
    {
        let mut table = Open(transaction.open_table(KEYS)?);
        for write in writes {
            answers.push(match write.apply(&mut table, &mut effects) {
                Ok(written) => Ok(written),
                Err(Failed::Refused(error)) => Err(error),
                Err(Failed::Storage(error)) => return Err(error.into()),
            });
        }
    }
    transaction.commit()?;
    snapshot.store(Some(Arc::new(snapshot_of(database)?)));
    watchers.tell(effects);
    Ok(answers)
}

struct Open<'t>(redb::Table<'t, &'static [u8], &'static [u8]>);

enum Failed {
    /// Refuses this write only.
    Refused(KeyValueError),
    /// The file failed, and so does the whole transaction.
    Storage(redb::StorageError),
}

impl From<KeyValueError> for Failed {
    fn from(error: KeyValueError) -> Self {
        Self::Refused(error)
    }
}

impl Table for Open<'_> {
    type Error = Failed;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failed> {
        let value = self.0.get(key).map_err(Failed::Storage)?;
        Ok(value.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn set(&mut self, entries: &[(Vec<u8>, Bytes)]) -> Result<(), Failed> {
        for (key, value) in entries {
            self.0
                .insert(key.as_slice(), &value[..])
                .map_err(Failed::Storage)?;
        }
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<bool, Failed> {
        let removed = self.0.remove(key).map_err(Failed::Storage)?;
        Ok(removed.is_some())
    }
}
