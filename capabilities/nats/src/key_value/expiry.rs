//! Keys with their own TTL, which are messages with the header `Nats-TTL`.
//!
//! Only the server decides whether such a key still exists, so a host with a wrong clock cannot take a lock early. The
//! server counts in whole seconds. An increment writes a new message, and would extend the TTL each time by rounding it
//! up. Each message therefore also carries the exact time at which its key is due.

use std::time::{Duration, SystemTime};

use async_nats::HeaderMap;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::BatchBytes;
use weft_capabilities::key_value::expiry::millis;
use weft_capabilities::{Bucket, KeyUpdate, KeyValueError, Updated};

use super::name::Names;
use super::stream::Last;
use super::{BATCH_AT_ONCE, NatsKeyValue};

/// When a key expires, in milliseconds since 1970 by the clock of the host that set the TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Due(u64);

impl Due {
    pub(super) const HEADER: &str = "Weft-Expires";

    pub(super) fn after(ttl: Duration) -> Self {
        Self(now_ms().saturating_add(millis(ttl)))
    }

    pub(super) fn parse(header: &str) -> Option<Self> {
        header.trim().parse().ok().map(Self)
    }

    fn left(self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(now_ms()))
    }

    pub(super) fn add_to(self, headers: &mut HeaderMap) {
        headers.insert(Self::HEADER, self.0.to_string());
        headers.insert("Nats-TTL", format!("{}s", millis(self.left()).div_ceil(1_000)));
    }
}

fn now_ms() -> u64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

impl Last {
    /// The message as an increment sees it. A counter that is due starts again, even if the server still has it.
    pub(super) fn for_increment(self) -> Self {
        match self.due {
            Some(due) if due.left().is_zero() => Self {
                sequence: self.sequence,
                ..Self::default()
            },
            _ => self,
        }
    }
}

impl NatsKeyValue {
    /// Makes the TTL of the bucket count as the TTL of each key, so that a backup of a key expires when the key does.
    #[must_use]
    pub fn for_backup(mut self) -> Self {
        self.reports_bucket_ttl = true;
        self
    }

    async fn time_left_of(
        &self,
        until: tokio::time::Instant,
        subject: &str,
    ) -> Result<Option<Duration>, KeyValueError> {
        let own = self.last(until, subject).await?.due.map(Due::left);
        if own.is_some() || !self.reports_bucket_ttl {
            return Ok(own);
        }
        let asked = async {
            let (connection, stream) = self.link.connection().await?;
            let Some(ttl) = stream.ttl else { return Ok(None) };
            let last = crate::jetstream::stored(
                &connection,
                stream.name(),
                &serde_json::json!({ "last_by_subj": subject }),
            )
            .await?;
            let written = last.and_then(|last| last.time.parse::<jiff::Timestamp>().ok());
            Ok(written.map(|written| {
                Due(millis(ttl).saturating_add_signed(written.as_millisecond()))
                    .left()
                    .min(ttl)
            }))
        };
        Ok(self.link.within(until, asked).await?)
    }

    pub(super) async fn update(
        &self,
        bucket: &Bucket,
        key: &str,
        update: KeyUpdate,
    ) -> Result<Updated, KeyValueError> {
        let subject = Names::of(&self.prefix, bucket)?.subject(bucket, key)?;
        let until = self.link.deadline();
        let store_ttl = async { Ok(self.link.connection().await?.1.ttl) };
        update.check(self.link.within(until, store_ttl).await?)?;
        if let KeyUpdate::Set { value, ttl } = update {
            self.write(until, &subject, None, value, Some(Due::after(ttl)))
                .await?;
            return Ok(Updated::Done);
        }
        let is_increment = matches!(update, KeyUpdate::Increment { .. });
        let decide = |last: Last| update.decide(key, last.value, last.due.is_some());
        self.change(&subject, is_increment, decide).await
    }

    pub(super) async fn time_left(
        &self,
        bucket: &Bucket,
        keys: &[String],
    ) -> Result<Vec<Option<Duration>>, KeyValueError> {
        BatchBytes::of_keys(keys.len())?;
        let (names, until) = (Names::of(&self.prefix, bucket)?, self.link.deadline());
        let subjects: Vec<_> = keys
            .iter()
            .map(|key| names.subject(bucket, key))
            .collect::<Result<_, _>>()?;
        stream::iter(subjects)
            .map(|subject| async move { self.time_left_of(until, &subject).await })
            .buffered(BATCH_AT_ONCE)
            .try_collect()
            .await
    }
}
