//! Keys with their own TTL, which are messages with the header `Nats-TTL`.
//!
//! The server decides whether such a key still exists, so a host with a wrong clock cannot take a lock early. The
//! server counts in whole seconds. An increment writes a new message, and would extend the TTL each time by rounding it
//! up. Each message therefore also carries the exact time at which its key is due.

use std::time::{Duration, SystemTime};

use async_nats::HeaderMap;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::key_value::BatchBytes;
use weft_capabilities::key_value::expiry::{TimedValue, millis};
use weft_capabilities::{Bucket, KeyUpdate, KeyValueError, Updated};

use super::name::Names;
use super::stream::Last;
use super::{BATCH_AT_ONCE, NatsKeyValue};

/// When a key expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Due {
    /// Milliseconds since 1970, by the clock of the host that set the TTL.
    at_ms: u64,
    /// Whether the key has its own TTL. Otherwise a restore has given it the rest of the bucket's TTL.
    is_own: bool,
}

impl Due {
    pub(super) const HEADER: &str = "Weft-Expires";
    /// The header of a restored key that has the rest of the bucket's TTL. Only backups read it.
    pub(super) const RESTORED_HEADER: &str = "Weft-Restored-Until";

    pub(super) fn after(ttl: Duration) -> Self {
        Self::at(now_ms().saturating_add(millis(ttl)))
    }

    pub(super) fn at(at_ms: u64) -> Self {
        Self { at_ms, is_own: true }
    }

    pub(super) fn parse(header: &str) -> Option<Self> {
        header.trim().parse().ok().map(Self::at)
    }

    /// Reads the header `name` from the text of a message's headers.
    pub(super) fn find(headers: &str, name: &str) -> Option<Self> {
        headers
            .lines()
            .find_map(|line| Self::parse(line.strip_prefix(name)?.strip_prefix(':')?))
    }

    pub(super) fn left(self) -> Duration {
        Duration::from_millis(self.at_ms.saturating_sub(now_ms()))
    }

    pub(super) fn add_to(self, headers: &mut HeaderMap) {
        let name = if self.is_own {
            Self::HEADER
        } else {
            Self::RESTORED_HEADER
        };
        headers.insert(name, self.at_ms.to_string());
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
            let due = Due {
                is_own: !self.restores_bucket_ttl(bucket, key).await?,
                ..Due::after(ttl)
            };
            self.write(until, &subject, None, value, Some(due)).await?;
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
        let names = Names::of(&self.prefix, bucket)?;
        let until = self.link.deadline();
        let subjects: Vec<_> = keys
            .iter()
            .map(|key| names.subject(bucket, key))
            .collect::<Result<_, _>>()?;
        stream::iter(subjects)
            .map(|subject| async move { Ok(self.last(until, &subject).await?.due.map(Due::left)) })
            .buffered(BATCH_AT_ONCE)
            .try_collect()
            .await
    }

    /// Takes each value and its time from one message.
    pub(super) async fn get_with_time_left(
        &self,
        bucket: &Bucket,
        keys: &[String],
    ) -> Result<Vec<TimedValue>, KeyValueError> {
        let mut bytes = BatchBytes::of_keys(keys.len())?;
        let names = Names::of(&self.prefix, bucket)?;
        let subjects: Vec<_> = keys
            .iter()
            .map(|key| names.subject(bucket, key))
            .collect::<Result<_, _>>()?;

        let mut found = stream::iter(subjects)
            .map(|subject| async move { self.read_timed(&subject).await })
            .buffered(BATCH_AT_ONCE);
        let mut values = Vec::new();
        let mut times = Vec::new();
        while let Some((value, time)) = found.try_next().await? {
            if keys.len() > 1 {
                bytes.add(value.as_ref().map_or(0, Bytes::len))?;
            }
            values.push(TimedValue::new(value, time.limit()));
            times.push(time);
        }

        self.note_times(bucket, keys, &times, &mut values).await?;
        Ok(values)
    }
}
