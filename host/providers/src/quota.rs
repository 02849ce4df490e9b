//! Limits a namespace's use of this host: messages per second, object bytes per second, and provider connections.
//!
//! An operator creates quotas as records. The reconciler passes them to this module, and each link holds the quota of
//! its namespace. An operation that exceeds a quota is rejected at once, never queued.
//!
//! Each host counts independently, and it limits the bytes written per second instead of the bytes stored. A total
//! across hosts, or across other writers, would need a request to the server for each write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use weft_capabilities::blob_store::{
    BlobError, BlobRead, BlobStore, BlobWriter, Container, ContainerInfo, Listing, Object, ObjectInfo,
    ObjectPage,
};
use weft_compose::QuotaRecord;
use weft_os::clock::unix_seconds;

/// The size of a burst: one second's worth of a rate can be used at once.
const BURST: Duration = Duration::from_secs(1);
/// How long a rejection is reported as a condition, so that an operator who looks a minute later still sees it.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(60);
const NANOS_PER_S: u128 = 1_000_000_000;

/// The quotas of this host's namespaces. Namespaces without a quota have no entry.
pub type Quotas = BTreeMap<String, Arc<Quota>>;

/// The actors of a namespace have used up its rate of messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "overloaded: the actors of the namespace {namespace} have sent as many messages as its quota allows: try again later"
)]
pub struct TooManyMessages {
    namespace: String,
}

/// The quota of one namespace, and how much of it is used.
#[derive(Debug)]
pub struct Quota {
    record: QuotaRecord,
    messages: Rate,
    object_bytes: Rate,
}

/// A rate limit that allows debt. A request can take more than is available, and later requests are rejected until the
/// debt is paid off.
#[derive(Debug)]
struct Rate {
    per_s: Option<u64>,
    begin: Instant,
    /// The time at which the debt is paid off, in nanoseconds since `begin`.
    paid_until: AtomicU64,
    refused: AtomicU64,
    /// The time of the last refusal, and of the first one in its series, in seconds since 1970.
    last_refused: AtomicU64,
    refused_since: AtomicU64,
}

impl Rate {
    fn new(per_s: Option<u64>) -> Self {
        Self {
            per_s,
            begin: Instant::now(),
            paid_until: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            last_refused: AtomicU64::new(0),
            refused_since: AtomicU64::new(0),
        }
    }

    /// Whether a new operation may start, given the current debt.
    fn is_open(&self, now: Instant) -> bool {
        if self.per_s.is_none() {
            return true;
        }
        let now = nanos(now.saturating_duration_since(self.begin));
        self.paid_until.load(Ordering::Relaxed) < now + nanos(BURST)
    }

    /// Takes `amount`, even if less is available.
    fn take(&self, amount: u64, now: Instant) {
        let Some(per_s) = self.per_s else { return };
        let now = nanos(now.saturating_duration_since(self.begin));
        let cost = u128::from(amount) * NANOS_PER_S / u128::from(per_s.max(1));
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        let after = |paid: u64| Some(paid.max(now).saturating_add(cost));
        // `after` always returns a value, so this does not fail.
        let _ = self
            .paid_until
            .try_update(Ordering::Relaxed, Ordering::Relaxed, after);
    }

    /// Takes `amount`, or counts a refusal.
    fn try_take(&self, amount: u64) -> bool {
        let now = Instant::now();
        if self.is_open(now) {
            self.take(amount, now);
            return true;
        }
        self.refused.fetch_add(1, Ordering::Relaxed);
        let now = unix_seconds(SystemTime::now());
        if self.last_refused.load(Ordering::Relaxed) + REFUSAL_SHOWN_FOR.as_secs() < now {
            self.refused_since.store(now, Ordering::Relaxed);
        }
        self.last_refused.store(now, Ordering::Relaxed);
        false
    }

    /// The start of the current series of refusals, if there was one within the last minute.
    fn refused_since(&self) -> Option<u64> {
        let shown_until = self.last_refused.load(Ordering::Relaxed) + REFUSAL_SHOWN_FOR.as_secs();
        (shown_until >= unix_seconds(SystemTime::now())).then(|| self.refused_since.load(Ordering::Relaxed))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Quota {
    /// Creates a quota from `record`, with nothing used yet.
    pub fn new(record: QuotaRecord) -> Arc<Self> {
        Arc::new(Self {
            messages: Rate::new(record.messages_per_s),
            object_bytes: Rate::new(record.object_bytes_per_s),
            record,
        })
    }

    /// Builds the quotas for `records`. An unchanged quota is taken from `before`, and keeps its usage.
    pub fn follow(before: &Quotas, records: &BTreeMap<String, Arc<QuotaRecord>>) -> Quotas {
        let each = records.iter().map(|(namespace, record)| {
            let known = before.get(namespace).filter(|known| known.record == **record);
            let quota = known.cloned().unwrap_or_else(|| Self::new((**record).clone()));
            (namespace.clone(), quota)
        });
        each.collect()
    }

    /// The operator's settings.
    pub fn record(&self) -> &QuotaRecord {
        &self.record
    }

    /// Counts one message.
    ///
    /// # Errors
    /// If the quota is used up; in one sentence for the guest.
    pub fn try_message(&self) -> Result<(), TooManyMessages> {
        if self.messages.try_take(1) {
            return Ok(());
        }
        Err(TooManyMessages {
            namespace: self.record.namespace.to_string(),
        })
    }

    /// Wraps `store` so that writes are limited by the quota.
    pub fn limit(self: &Arc<Self>, store: Arc<dyn BlobStore>) -> Arc<dyn BlobStore> {
        match self.record.object_bytes_per_s {
            Some(_) => Arc::new(Limited {
                store,
                quota: self.clone(),
            }),
            None => store,
        }
    }

    /// Describes each limit that rejected operations within the last minute, with the Unix time of the first rejection.
    pub fn refusals(&self) -> Vec<(String, u64)> {
        let rates = [
            (&self.messages, "send", "messages"),
            (&self.object_bytes, "write", "bytes of objects"),
        ];
        let refusals = rates.into_iter().filter_map(|(rate, verb, what)| {
            let since = rate.refused_since()?;
            let per_s = rate.per_s?;
            let reason = format!(
                "the namespace's actors may {verb} {per_s} {what} a second on each host, and were refused for \
                 exceeding that within the last minute; raise the quota with `weft quota put`"
            );
            Some((reason, since))
        });
        refusals.collect()
    }

    /// The refused operations since the quota was set, by what it limits.
    pub fn refused_counts(&self) -> [(&'static str, u64); 2] {
        [
            ("messages", self.messages.refused.load(Ordering::Relaxed)),
            ("object-bytes", self.object_bytes.refused.load(Ordering::Relaxed)),
        ]
    }
}

/// A blob store whose writes are limited by a quota.
struct Limited {
    store: Arc<dyn BlobStore>,
    quota: Arc<Quota>,
}

impl Limited {
    /// Starts a write, of which `len` bytes are already known.
    fn begin(&self, len: u64) -> Result<(), BlobError> {
        if self.quota.object_bytes.try_take(len) {
            Ok(())
        } else {
            Err(BlobError::Overloaded)
        }
    }
}

/// A write that counts against the quota. It is never truncated. If it exceeds the quota, later writes are rejected.
struct Counted {
    writer: Box<dyn BlobWriter>,
    quota: Arc<Quota>,
}

impl BlobWriter for Counted {
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BlobError>> {
        self.quota.object_bytes.take(chunk.len() as u64, Instant::now());
        self.writer.write(chunk)
    }

    fn commit<'a>(self: Box<Self>, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        self.writer.commit(to)
    }
}

impl BlobStore for Limited {
    fn create_container<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>> {
        self.store.create_container(container)
    }

    fn delete_container<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>> {
        self.store.delete_container(container)
    }

    fn container_info<'a>(
        &'a self,
        container: &'a Container,
    ) -> BoxFuture<'a, Result<ContainerInfo, BlobError>> {
        self.store.container_info(container)
    }

    fn list_objects<'a>(
        &'a self,
        container: &'a Container,
        listing: Listing<'a>,
    ) -> BoxFuture<'a, Result<ObjectPage, BlobError>> {
        self.store.list_objects(container, listing)
    }

    fn clear<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>> {
        self.store.clear(container)
    }

    fn object_info<'a>(&'a self, object: &'a Object) -> BoxFuture<'a, Result<ObjectInfo, BlobError>> {
        self.store.object_info(object)
    }

    fn read<'a>(
        &'a self,
        object: &'a Object,
        range: std::ops::Range<u64>,
    ) -> BoxFuture<'a, Result<BlobRead, BlobError>> {
        self.store.read(object, range)
    }

    fn write<'a>(&'a self, to: Option<&'a Object>) -> BoxFuture<'a, Result<Box<dyn BlobWriter>, BlobError>> {
        async move {
            self.begin(0)?;
            let writer: Box<dyn BlobWriter> = Box::new(Counted {
                writer: self.store.write(to).await?,
                quota: self.quota.clone(),
            });
            Ok(writer)
        }
        .boxed()
    }

    fn delete_objects<'a>(&'a self, objects: &'a [Object]) -> BoxFuture<'a, Result<(), BlobError>> {
        self.store.delete_objects(objects)
    }

    fn copy_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        async move {
            // A copy counts as many bytes as the object has.
            let size = self.store.object_info(from).await?.size;
            self.begin(size)?;
            self.store.copy_object(from, to).await
        }
        .boxed()
    }

    fn move_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>> {
        self.store.move_object(from, to)
    }

    fn containers<'a>(
        &'a self,
        scope: Option<(&'a str, &'a str)>,
    ) -> BoxFuture<'a, Result<Vec<Container>, BlobError>> {
        self.store.containers(scope)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.store.close()
    }
}

#[cfg(test)]
mod tests {
    use weft_capabilities::MemoryBlobStore;
    use weft_compose::encoding::VERSION;

    use super::*;

    fn quota(messages_per_s: Option<u64>, object_bytes_per_s: Option<u64>) -> Arc<Quota> {
        Quota::new(QuotaRecord {
            v: VERSION,
            namespace: "press".to_owned(),
            messages_per_s,
            object_bytes_per_s,
            connections: None,
            by: "someone".to_owned(),
        })
    }

    #[test]
    fn rate_limit_allows_one_second_of_burst() {
        let rate = Rate::new(Some(10));
        let at = |ms: u64| rate.begin + Duration::from_millis(ms);
        let taken = |now: Instant| {
            let mut taken = 0;
            while rate.is_open(now) {
                rate.take(1, now);
                taken += 1;
            }
            taken
        };
        assert_eq!(taken(at(0)), 10);
        assert_eq!(taken(at(50)), 1, "a tenth of a second is begun");
        assert_eq!(taken(at(100)), 0);
        assert_eq!(taken(at(500)), 4);
        // Unused capacity does not accumulate.
        assert_eq!(taken(at(60_000)), 10);
        rate.take(1_000, at(60_000));
        assert!(
            !rate.is_open(at(150_000)) && rate.is_open(at(162_000)),
            "a debt is paid"
        );
    }

    #[test]
    fn refusals_by_a_quota_are_counted_and_reported() {
        let free = quota(None, None);
        assert!((0..100_000).all(|_| free.try_message().is_ok()));
        let tight = quota(Some(2), None);
        let refused = (0..100).filter(|_| tight.try_message().is_err()).count();
        assert!(refused > 90, "{refused}");
        assert_eq!(tight.refused_counts()[0], ("messages", refused as u64));
        let told = tight.refusals();
        assert!(
            told.len() == 1 && told[0].0.contains("2 messages a second"),
            "{told:?}"
        );
    }

    #[tokio::test]
    async fn object_over_the_quota_is_finished_and_delays_the_next() {
        let quota = quota(None, Some(1_000));
        let store = quota.limit(Arc::new(MemoryBlobStore::default()));
        let container = Container::scoped("press", "news", "c").unwrap();
        store.create_container(&container).await.unwrap();
        let object = container.object("o").unwrap();
        let mut writer = store.write(None).await.unwrap();
        for _ in 0..5 {
            writer.write(Bytes::from(vec![0; 1_000])).await.unwrap();
        }
        writer.commit(&object).await.unwrap();
        assert!(matches!(store.write(None).await, Err(BlobError::Overloaded)));
        let copied = store.copy_object(&object, &container.object("p").unwrap()).await;
        assert!(matches!(copied, Err(BlobError::Overloaded)));
        assert_eq!(quota.refused_counts()[1], ("object-bytes", 2));
        assert_eq!(store.object_info(&object).await.unwrap().size, 5_000);
    }

    #[test]
    fn unchanged_quota_keeps_its_usage() {
        let record = |messages| {
            Arc::new(QuotaRecord {
                messages_per_s: Some(messages),
                ..quota(None, None).record.clone()
            })
        };
        let records = |messages| BTreeMap::from([("press".to_owned(), record(messages))]);
        let first = Quota::follow(&Quotas::new(), &records(1));
        let same = Quota::follow(&first, &records(1));
        assert!(Arc::ptr_eq(&first["press"], &same["press"]));
        let other = Quota::follow(&first, &records(2));
        assert!(!Arc::ptr_eq(&first["press"], &other["press"]));
    }
}
