//! Purges the chunks that no object uses any more.
//!
//! The chunks of a replaced or deleted object stay for a while, for reads that use them. The chunks of a cancelled
//! write are purged once they have all arrived. If a host was killed or had too many to purge, a sweep finds the rest:
//! chunks that are a day old and that no object uses. It only considers chunks that Weft wrote.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_nats::Message;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use weft_capabilities::error_chain;

use super::name::{Bucket, object_hash, read_nuid};
use crate::error::RequestError;
use crate::jetstream::{self, Failure};
use crate::link::{Connection, Link};
use crate::listing::Listing;

/// The maximum number of reports in the task's queue. Further ones are left to a sweep.
const QUEUE_LEN: usize = 1_024;
/// The maximum number of purges that wait. Further ones are left to a sweep.
const WAITING_MAX: usize = 16 << 10;
/// The pause before the chunks of a cancelled write are purged: one may still be in flight without the sender knowing.
const SETTLE: Duration = Duration::from_secs(1);
/// The maximum number of attempts to purge while the server is unreachable, and the pause between two.
const TRIES_MAX: u32 = 20;
const PAUSE: Duration = Duration::from_secs(15);
/// The maximum number of buckets that are swept: the first ones to which this host wrote.
const BUCKETS_MAX: usize = 1_024;
/// How often each bucket is swept.
const SWEEP_EVERY: Duration = Duration::from_secs(6 * 60 * 60);
/// Younger chunks may belong to an object that some host is still writing.
const AGE_MIN: Duration = Duration::from_secs(24 * 60 * 60);
/// The maximum number of objects in a bucket that is swept: the sweep holds their names in memory.
const OBJECTS_MAX: usize = 500_000;
/// The maximum number of objects whose metadata one sweep reads one by one, and the most writes that it purges.
const LOOKUPS_MAX: usize = 10_000;
/// The maximum time that closing waits for the purges of cancelled writes.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

/// Reports unused chunks to the purge task. If the task's queue is full, a later sweep finds the chunks.
pub(super) struct GarbageQueue(mpsc::Sender<Report>);

enum Report {
    Purge(Chunks, Duration),
    Seen(Bucket),
}

/// The acknowledgements of chunks that were sent. Until they arrive, the server may execute a later purge first.
pub(super) type Acknowledgements = FuturesUnordered<Acknowledgement>;

type Acknowledgement = Pin<Box<dyn Future<Output = Result<Message, RequestError>> + Send + Sync>>;

/// The chunks of one write.
struct Chunks {
    bucket: Bucket,
    nuid: String,
    /// The pending acknowledgements of the chunks in flight.
    acknowledgements: Acknowledgements,
    /// Whether a read may still use them.
    is_read: bool,
    tries: u32,
}

impl GarbageQueue {
    /// Reports the chunks of a former object. No read should use them after `grace`.
    pub(super) fn replaced(&self, bucket: &Bucket, nuid: &str, grace: Duration) {
        let chunks = Chunks {
            bucket: bucket.clone(),
            nuid: nuid.to_owned(),
            acknowledgements: Acknowledgements::new(),
            is_read: true,
            tries: 0,
        };
        self.send(Report::Purge(chunks, grace));
    }

    /// Reports chunks that never belonged to an object.
    pub(super) fn given_up(&self, bucket: &Bucket, nuid: &str, acknowledgements: Acknowledgements) {
        let chunks = Chunks {
            bucket: bucket.clone(),
            nuid: nuid.to_owned(),
            acknowledgements,
            is_read: false,
            tries: 0,
        };
        self.send(Report::Purge(chunks, SETTLE));
    }

    /// Reports that this host writes to a bucket, which is then swept.
    pub(super) fn seen(&self, bucket: &Bucket) {
        self.send(Report::Seen(bucket.clone()));
    }

    fn send(&self, report: Report) {
        if self.0.try_send(report).is_err() {
            tracing::debug!(target: "weft", "the cleanup queue for unused blob chunks is full: a later cleanup will \
                delete the chunks");
        }
    }
}

enum Job {
    Purge(Chunks),
    Sweep(Bucket),
}

/// The task that purges unused chunks.
pub(super) struct GarbageCollector {
    link: Arc<Link<()>>,
    reports: mpsc::Receiver<Report>,
    /// Pending jobs, by the time when they are due and their order.
    jobs: BTreeMap<(Instant, u64), Job>,
    count: u64,
    /// The time of each bucket's next sweep.
    buckets: HashMap<Bucket, Instant>,
}

enum Event {
    Reported(Option<Report>),
    Due,
    Closing,
}

impl GarbageCollector {
    pub(super) fn new(link: Arc<Link<()>>) -> (GarbageQueue, Self) {
        let (sender, reports) = mpsc::channel(QUEUE_LEN);
        let task = Self {
            link,
            reports,
            jobs: BTreeMap::new(),
            count: 0,
            buckets: HashMap::new(),
        };
        (GarbageQueue(sender), task)
    }

    /// Runs until the store is closed or dropped.
    pub(super) async fn run(mut self, closing: CancellationToken) {
        loop {
            let due = self.jobs.first_key_value().map(|((due, _), _)| *due);
            let event = tokio::select! {
                () = closing.cancelled() => Event::Closing,
                report = self.reports.recv() => Event::Reported(report),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => Event::Due,
            };
            match event {
                Event::Reported(Some(report)) => self.take(report),
                Event::Reported(None) => return,
                Event::Due => {
                    let Some((_, job)) = self.jobs.pop_first() else {
                        continue;
                    };
                    tokio::select! {
                        () = closing.cancelled() => break,
                        () = self.work(job) => {}
                    }
                }
                Event::Closing => break,
            }
        }
        self.finish().await;
    }

    fn take(&mut self, report: Report) {
        let now = Instant::now();
        match report {
            Report::Purge(chunks, after) => self.put(now + after, Job::Purge(chunks)),
            Report::Seen(bucket) => {
                let is_known = self.buckets.contains_key(&bucket);
                let is_due = self.buckets.get(&bucket).is_none_or(|next| *next <= now);
                if is_due && (is_known || self.buckets.len() < BUCKETS_MAX) {
                    self.buckets.insert(bucket.clone(), now + SWEEP_EVERY);
                    self.put(now, Job::Sweep(bucket));
                }
            }
        }
    }

    fn put(&mut self, due: Instant, job: Job) {
        if self.jobs.len() < WAITING_MAX {
            self.count += 1;
            self.jobs.insert((due, self.count), job);
        }
    }

    async fn work(&mut self, job: Job) {
        match job {
            Job::Purge(mut chunks) => {
                let purged = self.purge_chunks(&mut chunks).await;
                chunks.tries += 1;
                // If the bucket is gone, so are its chunks.
                if let Err(Failure::RequestError(_)) = purged
                    && chunks.tries < TRIES_MAX
                {
                    self.put(Instant::now() + PAUSE, Job::Purge(chunks));
                }
            }
            Job::Sweep(bucket) => match self.sweep(&bucket).await {
                Ok(0) => {}
                Ok(count) => {
                    tracing::info!(target: "weft", bucket = bucket.name(), count, "deleted unused blob chunks");
                }
                Err(error) => {
                    let error = error_chain(&error);
                    tracing::debug!(target: "weft", bucket = bucket.name(), error, "failed to clean up the unused \
                        chunks of an object store bucket");
                    // The next write to the bucket triggers another sweep.
                    self.buckets.remove(&bucket);
                }
            },
        }
    }

    /// Purges the chunks of cancelled writes. Chunks that reads on other hosts may still use are left to a sweep.
    async fn finish(mut self) {
        while let Ok(report) = self.reports.try_recv() {
            self.take(report);
        }
        let until = Instant::now() + CLOSE_WAIT;
        for job in std::mem::take(&mut self.jobs).into_values() {
            if let Job::Purge(mut chunks) = job
                && !chunks.is_read
            {
                let purged = timeout_at(until, self.purge_chunks(&mut chunks)).await;
                if purged.is_err() {
                    return;
                }
            }
        }
    }

    async fn with<T, F>(&self, act: impl FnOnce(Connection) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let acted = async {
            let (connection, ()) = self.link.connection().await?;
            act(connection).await
        };
        self.link.within(self.link.deadline(), acted).await
    }

    async fn purge_chunks(&self, chunks: &mut Chunks) -> Result<(), Failure> {
        let arrived = async { while chunks.acknowledgements.next().await.is_some() {} };
        // Chunks that are not acknowledged by then never arrive, or are left to a sweep.
        let _ = timeout_at(self.link.deadline(), arrived).await;
        self.purge(&chunks.bucket, &chunks.nuid).await
    }

    async fn purge(&self, bucket: &Bucket, nuid: &str) -> Result<(), Failure> {
        self.with(async |connection: Connection| bucket.purge(&connection, nuid).await)
            .await
    }

    /// Purges unused chunks. Returns the number of their writes.
    async fn sweep(&self, bucket: &Bucket) -> Result<usize, Failure> {
        let (chunks, metas) = (bucket.all_chunks(), bucket.metas());
        let nuid = |subject: &str| Some(subject.strip_prefix(&chunks)?.to_owned());
        let nuids = self.subjects(bucket, &chunks, nuid).await?;
        let now = SystemTime::now();
        let is_old = |nuid: &String| {
            let began = read_nuid(nuid).map(|(began, _)| began);
            began.is_some_and(|began| now.duration_since(began).unwrap_or_default() > AGE_MIN)
        };
        if !nuids.iter().any(is_old) {
            return Ok(0);
        }
        // Objects are listed after the chunks, so that every object that uses one of them is included.
        let objects = self
            .subjects(bucket, &metas, |subject| bucket.object(subject))
            .await?;
        let (mut used, unclear) = users(&nuids, objects);
        if unclear.len() > LOOKUPS_MAX {
            return Err(Failure::Unreadable(
                "the cleanup would have to read the metadata of too many objects".into(),
            ));
        }
        for object in &unclear {
            let last = self
                .with(async |connection: Connection| bucket.last(&connection, object).await)
                .await?;
            used.extend(last.found.map(|found| found.meta.nuid));
        }
        let waste = nuids.iter().filter(|nuid| is_old(nuid) && !used.contains(*nuid));
        let mut count = 0;
        for nuid in waste.take(LOOKUPS_MAX) {
            self.purge(bucket, nuid).await?;
            count += 1;
        }
        Ok(count)
    }

    /// Lists the stream's subjects with the prefix `begin`.
    async fn subjects(
        &self,
        bucket: &Bucket,
        begin: &str,
        name: impl Fn(&str) -> Option<String>,
    ) -> Result<Vec<String>, Failure> {
        let mut names = Listing::new(None, OBJECTS_MAX);
        let (stream, filter) = (&bucket.stream(), &format!("{begin}>"));
        loop {
            let offset = names.offset();
            let (total, subjects) = self
                .with(async move |connection: Connection| {
                    jetstream::subjects(&connection, stream, filter, offset).await
                })
                .await?;
            if names.take(total, subjects.into_keys(), &name) {
                break;
            }
        }
        match names.finish() {
            (names, false) => Ok(names),
            (_, true) => Err(Failure::Unreadable(
                "the bucket has too many objects to be cleaned up".into(),
            )),
        }
    }
}

/// The `nuids` that are certainly in use, judged by their names, and the objects whose metadata has to be read: those
/// that were written more than once, have no chunks, or were written or renamed by another client.
fn users(nuids: &[String], objects: Vec<String>) -> (HashSet<String>, Vec<String>) {
    let mut by_object: HashMap<&str, Vec<&String>> = HashMap::new();
    for nuid in nuids {
        if let Some((_, object)) = read_nuid(nuid) {
            by_object.entry(object).or_default().push(nuid);
        }
    }
    let (mut used, mut unclear) = (HashSet::new(), Vec::new());
    for object in objects {
        match by_object.get(&*object_hash(&object)).map(Vec::as_slice) {
            Some([nuid]) => {
                used.insert((*nuid).clone());
            }
            _ => unclear.push(object),
        }
    }
    (used, unclear)
}

#[cfg(test)]
mod tests {
    use super::super::name::nuid;
    use super::*;

    #[test]
    fn sweep_reads_metadata_only_of_objects_with_ambiguous_chunks() {
        let now = SystemTime::now();
        let [once, twice, again, gone] = ["once", "twice", "twice", "gone"].map(|name| nuid(name, now));
        let nuids = [
            once.clone(),
            twice,
            again,
            gone,
            "S4B1Q8ZXWMJ9N3FV0QDZ2K".to_owned(),
        ];
        let objects = ["once", "twice", "empty", "of-another-client"].map(str::to_owned);
        let (used, unclear) = users(&nuids, objects.to_vec());
        assert_eq!(used, HashSet::from([once]));
        assert_eq!(unclear, ["twice", "empty", "of-another-client"]);
    }
}
