//! Key-value in a JetStream bucket.
//!
//! A key's value is the last message of a subject, as in NATS's own key-value clients ([`name`]). [`stream`] says how
//! keys are deleted, and [`list`] how they are listed. Increments and swaps read the value, and write the new one if the subject still has the
//! same last message.

mod backup;
mod expiry;
mod list;
mod markers;
mod name;
mod reminders;
mod revived;
mod scan;
mod stream;
mod watch;

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream as streams};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use weft_capabilities::Backoff;
use weft_capabilities::key_value::expiry::{Action, Expiry, TimedValue, add};
use weft_capabilities::key_value::{BatchBytes, InFlight, Scan, WatchSlots, check_value};
use weft_capabilities::{
    Bucket, Changes, KeyUpdate, KeyValue, KeyValueError, Page, Swap, Updated, Usage, Watch,
};

pub use self::backup::{BackupFile, NOTES_NAMESPACE};
use self::expiry::Due;
use self::name::Names;
use self::stream::{Last, Stream};
use crate::connect::{NatsOptions, Source};
use crate::error::OpenError;
use crate::jetstream::{self, Storage};
use crate::link::{Connection, Link};

/// How long watches have to end when the store is closed.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// The default name of the bucket.
const BUCKET_DEFAULT: &str = "weft";

/// The maximum number of requests of one batch in flight: enough to hide the latency of the server, and few enough that
/// other callers get their turns. This is also how many values of the maximum size may be read before a batch is found
/// to be too large.
const BATCH_AT_ONCE: usize = 16;
/// The number of locks for increments and swaps.
const STRIPES: usize = 64;
/// The maximum number of attempts to change a key under contention. An attempt fails only if another writer succeeded.
const TRIES_MAX: u32 = 64;
/// The bounds of the pause before another attempt.
const PAUSE_MIN: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The JetStream bucket, and its settings if it has to be created. An existing bucket keeps these settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketOptions {
    /// Its name.
    pub name: String,
    /// The number of replicas.
    pub replicas: usize,
    /// Where they are stored.
    pub storage: Storage,
    /// How long a value is stored after its last write, at least 100 ms. An existing bucket must have the same TTL.
    /// With `None`, a new bucket stores values indefinitely, and an existing bucket keeps its TTL.
    pub ttl: Option<Duration>,
    /// Its size; `None` for no limit.
    pub bytes_max: Option<u64>,
    /// The app that asks for these settings. No other app uses the bucket without asking for the same TTL.
    pub app: Option<String>,
}

impl Default for BucketOptions {
    fn default() -> Self {
        Self {
            name: BUCKET_DEFAULT.to_owned(),
            replicas: 1,
            storage: Storage::default(),
            ttl: None,
            bytes_max: None,
            app: None,
        }
    }
}

/// Reads the settings of the bucket `name` without creating it. Returns `None` if it does not exist.
///
/// # Errors
/// The server is unavailable, or the options are invalid.
pub async fn find_bucket(options: &NatsOptions, name: &str) -> Result<Option<BucketOptions>, KeyValueError> {
    let read = |connection: Connection| async move { stream::settings(&connection, name).await };
    Ok(crate::settings::read_once(options, name, read).await?)
}

/// A key-value store on NATS.
pub struct NatsKeyValue {
    link: Arc<Link<Arc<Stream>>>,
    in_flight: InFlight,
    /// The prefix of the subjects of all keys.
    prefix: String,
    /// One lock per change of a key, so that callers on this host don't make each other fail.
    stripes: [Mutex<()>; STRIPES],
    hasher: RandomState,
    /// Set when the server has denied the consumer of a listing.
    lists_subjects: AtomicBool,
    /// The file to or from which the keys are being copied.
    backup: Option<BackupFile>,
    /// Runs the tasks of watches.
    runtime: Handle,
    watch_slots: WatchSlots,
    watches: TaskTracker,
    /// Cancelled when the store is closed.
    watching: CancellationToken,
    _maintenance: AbortOnDropHandle<()>,
    _sweeper: AbortOnDropHandle<()>,
}

impl NatsKeyValue {
    /// Starts to connect. If the server is unreachable, this succeeds, and operations fail until it is reachable.
    ///
    /// The connection lives on the runtime of this call, whoever uses it.
    ///
    /// # Errors
    /// [`OpenError`]: an address, the certificates, or the bucket's name can't be used.
    pub fn open(options: &NatsOptions, bucket: BucketOptions) -> Result<Self, OpenError> {
        jetstream::check_name(&bucket.name)?;
        let source = Source::new(options)?;
        let prefix = stream::prefix(&bucket.name);

        let set_up = move |connection: Connection| {
            let bucket = bucket.clone();
            async move { Stream::find_or_create(&connection, &bucket).await.map(Arc::new) }.boxed()
        };
        let link = Arc::new(Link::start(source, Box::new(set_up), Vec::new(), options.timeout));
        let maintenance = Handle::current().spawn(markers::maintain(link.clone()));
        let sweeper = Handle::current().spawn(reminders::sweep(link.clone(), prefix.clone()));

        Ok(Self {
            link,
            _maintenance: AbortOnDropHandle::new(maintenance),
            _sweeper: AbortOnDropHandle::new(sweeper),
            in_flight: InFlight::default(),
            prefix,
            stripes: std::array::from_fn(|_| Mutex::default()),
            hasher: RandomState::new(),
            backup: None,
            lists_subjects: AtomicBool::new(false),
            runtime: Handle::current(),
            watch_slots: WatchSlots::new(watch::WATCHES_MAX),
            watches: TaskTracker::new(),
            watching: CancellationToken::new(),
        })
    }

    /// Locks a key for an increment or a swap.
    async fn turn(&self, until: Instant, subject: &str) -> Result<MutexGuard<'_, ()>, KeyValueError> {
        let stripe = self.hasher.hash_one(subject) as usize % STRIPES;
        timeout_at(until, self.stripes[stripe].lock())
            .await
            .map_err(|_| KeyValueError::Overloaded)
    }

    /// The last message of a subject.
    async fn last(&self, until: Instant, subject: &str) -> Result<Last, KeyValueError> {
        let _permit = self.in_flight.admit(subject.len(), until).await?;
        let read = |(connection, stream): (Connection, Arc<Stream>)| async move {
            stream.last(&connection, subject).await
        };
        Ok(self.link.read(until, read).await?)
    }

    /// Writes `value` to a subject, if its last message has the sequence `expected`. Returns the new sequence if it did.
    async fn write(
        &self,
        until: Instant,
        subject: &str,
        expected: Option<u64>,
        value: Bytes,
        due: Option<Due>,
    ) -> Result<Option<u64>, KeyValueError> {
        let _permit = self.in_flight.admit(subject.len() + value.len(), until).await?;
        let asked = async {
            let (connection, stream) = self.link.connection().await?;
            stream.write(&connection, subject, expected, value, due).await
        };
        Ok(self.link.within(until, asked).await?)
    }

    /// Deletes the key of a subject, if its last message has the sequence `expected`. Returns whether it did.
    async fn remove(
        &self,
        until: Instant,
        subject: &str,
        expected: Option<u64>,
    ) -> Result<bool, KeyValueError> {
        let _permit = self.in_flight.admit(subject.len(), until).await?;
        let asked = async {
            let (connection, stream) = self.link.connection().await?;
            stream.delete(&connection, subject, expected).await
        };
        Ok(self.link.within(until, asked).await?)
    }

    async fn get(&self, bucket: &Bucket, key: &str) -> Result<Option<Bytes>, KeyValueError> {
        let subject = Names::of(&self.prefix, bucket)?.subject(bucket, key)?;
        Ok(self.last(self.link.deadline(), &subject).await?.value)
    }

    async fn set(&self, bucket: &Bucket, key: &str, value: Bytes) -> Result<(), KeyValueError> {
        check_value(&value)?;
        let subject = Names::of(&self.prefix, bucket)?.subject(bucket, key)?;
        self.write(self.link.deadline(), &subject, None, value, None)
            .await
            .map(drop)
    }

    async fn delete(&self, bucket: &Bucket, key: &str) -> Result<(), KeyValueError> {
        let subject = Names::of(&self.prefix, bucket)?.subject(bucket, key)?;
        self.remove(self.link.deadline(), &subject, None).await.map(drop)
    }

    /// Applies the action that `decide` chooses for a key's last message. If the key changes meanwhile, `decide` is
    /// called again.
    async fn change<T>(
        &self,
        subject: &str,
        is_increment: bool,
        decide: impl Fn(Last) -> Result<(Action, T), KeyValueError>,
    ) -> Result<T, KeyValueError> {
        let until = self.link.deadline();
        let _turn = self.turn(until, subject).await?;

        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        for _ in 0..TRIES_MAX {
            let last = self.last(until, subject).await?;
            let replaced_until_ms = last.stays_until_ms;
            let last = if is_increment { last.for_increment() } else { last };
            let sequence = last.sequence;
            let due = last.due;

            let (action, outcome) = decide(last)?;
            let is_applied = match action {
                Action::Nothing => true,
                Action::Delete => self.remove(until, subject, Some(sequence)).await?,
                Action::Put(value, expiry) => {
                    let due = match expiry {
                        Expiry::Default => None,
                        Expiry::Keep => due,
                        Expiry::After(ttl) => Some(Due::after(ttl)),
                    };
                    let written = self.write(until, subject, Some(sequence), value, due).await?;
                    if let Some((written, due)) = written.zip(due) {
                        self.remind(until, subject, written, due, replaced_until_ms).await;
                    }
                    written.is_some()
                }
            };

            if is_applied {
                return Ok(outcome);
            }
            sleep(backoff.next_spread()).await;
        }

        Err(KeyValueError::Overloaded)
    }

    async fn increment(&self, bucket: &Bucket, key: &str, delta: i64) -> Result<i64, KeyValueError> {
        let subject = Names::of(&self.prefix, bucket)?.subject(bucket, key)?;
        let increment = |last: Last| {
            let sum = add(key, last.value.as_deref(), delta)?;
            Ok((Action::Put(sum.to_string().into(), Expiry::Keep), sum))
        };
        self.change(&subject, true, increment).await
    }

    async fn compare_and_swap(
        &self,
        bucket: &Bucket,
        key: &str,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> Result<Swap, KeyValueError> {
        check_value(&new)?;
        let subject = Names::of(&self.prefix, bucket)?.subject(bucket, key)?;
        let swap = |last: Last| {
            Ok(if last.value == expected {
                (Action::Put(new.clone(), Expiry::Default), Swap::Done)
            } else {
                (Action::Nothing, Swap::Changed(last.value))
            })
        };
        self.change(&subject, false, swap).await
    }

    async fn get_many(&self, bucket: &Bucket, keys: &[String]) -> Result<Vec<Option<Bytes>>, KeyValueError> {
        let mut bytes = BatchBytes::of_keys(keys.len())?;
        let names = Names::of(&self.prefix, bucket)?;
        let mut subjects = Vec::with_capacity(keys.len());
        for key in keys {
            bytes.add(key.len())?;
            subjects.push(names.subject(bucket, key)?);
        }
        let until = self.link.deadline();
        let mut found = streams::iter(subjects)
            .map(|subject| async move { self.last(until, &subject).await })
            .buffered(BATCH_AT_ONCE);
        let mut values = Vec::with_capacity(keys.len());
        while let Some(last) = found.try_next().await? {
            bytes.add(last.value.as_ref().map_or(0, Bytes::len))?;
            values.push(last.value);
        }
        Ok(values)
    }

    async fn set_many(&self, bucket: &Bucket, entries: Vec<(String, Bytes)>) -> Result<(), KeyValueError> {
        let mut bytes = BatchBytes::of_keys(entries.len())?;
        let names = Names::of(&self.prefix, bucket)?;
        // If a key occurs twice, the last value counts, and the writes have no order.
        let mut latest = HashMap::with_capacity(entries.len());
        for (key, value) in entries {
            check_value(&value)?;
            bytes.add(key.len() + value.len())?;
            latest.insert(names.subject(bucket, &key)?, value);
        }
        let until = self.link.deadline();
        streams::iter(latest)
            .map(|(subject, value)| async move { self.write(until, &subject, None, value, None).await })
            .buffer_unordered(BATCH_AT_ONCE)
            .try_for_each(|_| async { Ok(()) })
            .await
    }

    async fn delete_many(&self, bucket: &Bucket, keys: &[String]) -> Result<(), KeyValueError> {
        BatchBytes::of_keys(keys.len())?;
        let names = Names::of(&self.prefix, bucket)?;
        let subjects: Vec<_> = keys
            .iter()
            .map(|key| names.subject(bucket, key))
            .collect::<Result<_, _>>()?;
        let until = self.link.deadline();
        streams::iter(subjects)
            .map(|subject| async move { self.remove(until, &subject, None).await.map(drop) })
            .buffer_unordered(BATCH_AT_ONCE)
            .try_for_each(|()| async { Ok(()) })
            .await
    }
}

impl KeyValue for NatsKeyValue {
    fn get<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Option<Bytes>, KeyValueError>> {
        self.get(bucket, key).boxed()
    }

    fn set<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a str,
        value: Bytes,
    ) -> BoxFuture<'a, Result<(), KeyValueError>> {
        self.set(bucket, key, value).boxed()
    }

    fn delete<'a>(&'a self, bucket: &'a Bucket, key: &'a str) -> BoxFuture<'a, Result<(), KeyValueError>> {
        self.delete(bucket, key).boxed()
    }

    fn exists<'a>(&'a self, bucket: &'a Bucket, key: &'a str) -> BoxFuture<'a, Result<bool, KeyValueError>> {
        async move { Ok(self.get(bucket, key).await?.is_some()) }.boxed()
    }

    fn list_keys<'a>(
        &'a self,
        bucket: &'a Bucket,
        cursor: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Page, KeyValueError>> {
        self.list_keys(bucket, cursor, limit).boxed()
    }

    fn increment<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a str,
        delta: i64,
    ) -> BoxFuture<'a, Result<i64, KeyValueError>> {
        self.increment(bucket, key, delta).boxed()
    }

    fn compare_and_swap<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a str,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> BoxFuture<'a, Result<Swap, KeyValueError>> {
        self.compare_and_swap(bucket, key, expected, new).boxed()
    }

    fn get_many<'a>(
        &'a self,
        bucket: &'a Bucket,
        keys: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<Bytes>>, KeyValueError>> {
        self.get_many(bucket, keys).boxed()
    }

    fn set_many<'a>(
        &'a self,
        bucket: &'a Bucket,
        entries: Vec<(String, Bytes)>,
    ) -> BoxFuture<'a, Result<(), KeyValueError>> {
        self.set_many(bucket, entries).boxed()
    }

    fn delete_many<'a>(
        &'a self,
        bucket: &'a Bucket,
        keys: &'a [String],
    ) -> BoxFuture<'a, Result<(), KeyValueError>> {
        self.delete_many(bucket, keys).boxed()
    }

    fn update<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a str,
        update: KeyUpdate,
    ) -> BoxFuture<'a, Result<Updated, KeyValueError>> {
        self.update(bucket, key, update).boxed()
    }

    fn time_left<'a>(
        &'a self,
        bucket: &'a Bucket,
        keys: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<Duration>>, KeyValueError>> {
        self.time_left(bucket, keys).boxed()
    }

    fn get_with_time_left<'a>(
        &'a self,
        bucket: &'a Bucket,
        keys: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<TimedValue>, KeyValueError>> {
        self.get_with_time_left(bucket, keys).boxed()
    }

    fn buckets<'a>(
        &'a self,
        scope: Option<(&'a str, &'a str)>,
    ) -> BoxFuture<'a, Result<Vec<Bucket>, KeyValueError>> {
        self.list_buckets(scope).boxed()
    }

    fn scan<'a>(&'a self, scope: Option<(&'a str, &'a str)>) -> Scan<'a> {
        self.scan_keys(scope)
    }

    fn watch<'a>(
        &'a self,
        bucket: &'a Bucket,
        watch: Watch,
    ) -> BoxFuture<'a, Result<Changes, KeyValueError>> {
        self.watch(bucket, watch).boxed()
    }

    fn usage(&self) -> BoxFuture<'_, Option<Usage>> {
        let asked = async {
            let (connection, stream) = self.link.connection().await?;
            crate::jetstream::usage(&connection, &stream.name).await
        };
        self.link
            .within(self.link.deadline(), asked)
            .map(Result::ok)
            .boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async move {
            self.watching.cancel();
            self.watches.close();
            // A watch whose receiver takes no changes may not end in time.
            drop(timeout(CLOSE_WAIT, self.watches.wait()).await);
            self.link.refuse();
            // The wait is bounded, because each operation in flight has a timeout.
            self.in_flight.drained().await;
            self.link.close();
        }
        .boxed()
    }
}
