//! Keys with their own TTL, which are messages with the header `Nats-TTL`.
//!
//! The server decides whether such a key still exists, so a host with a wrong clock cannot take a lock early. The
//! server counts in whole seconds. An increment writes a new message, and would extend the TTL each time by rounding it
//! up. Each message therefore also carries the exact time at which its key is due.

use std::time::{Duration, SystemTime};

use async_nats::HeaderMap;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;
use weft_capabilities::key_value::BatchBytes;
use weft_capabilities::key_value::expiry::{TimedValue, millis};
use weft_capabilities::{Bucket, KeyUpdate, KeyValueError, Updated, error_chain};

use super::name::Names;
use super::reminders::Reminder;
use super::stream::{Last, MARKER};
use super::{BATCH_AT_ONCE, NatsKeyValue};

/// The time of expiry of a message without a TTL.
pub(super) const FOREVER: u64 = u64::MAX;
/// The header with the time at which a host's marker for an expired key expires.
pub(super) const HIDES_UNTIL: &str = "Weft-Hides-Until";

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

    pub(super) fn at_ms(self) -> u64 {
        self.at_ms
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
        self.add_as(name, headers);
    }

    /// Gives a message the TTL that is left, and the exact time in the header `name`.
    pub(super) fn add_as(self, name: &'static str, headers: &mut HeaderMap) {
        headers.insert(name, self.at_ms.to_string());
        headers.insert("Nats-TTL", format!("{}s", millis(self.left()).div_ceil(1_000)));
    }
}

pub(super) fn now_ms() -> u64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Until when a message with these headers stays, in milliseconds since 1970. The server's short-lived marker counts as no message.
pub(super) fn stays_until_ms<'h>(header: impl Fn(&str) -> Option<&'h str>) -> u64 {
    let names = [Due::HEADER, Due::RESTORED_HEADER, HIDES_UNTIL];
    match names.into_iter().find_map(|name| Due::parse(header(name)?)) {
        Some(due) => due.at_ms,
        None if header(MARKER).is_some() && header("Nats-TTL").is_some() => 0,
        None => FOREVER,
    }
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
            self.set_expiring(until, &subject, value, due).await?;
            return Ok(Updated::Done);
        }
        let is_increment = matches!(update, KeyUpdate::Increment { .. });
        let decide = |last: Last| update.decide(key, last.value, last.due.is_some());
        self.change(&subject, is_increment, decide).await
    }

    /// Writes a value that expires at `due`, whatever the key contains.
    async fn set_expiring(
        &self,
        until: Instant,
        subject: &str,
        value: Bytes,
        due: Due,
    ) -> Result<(), KeyValueError> {
        let replaced_until_ms = if self.stream().await?.is_in_files() {
            self.last(until, subject).await?.stays_until_ms
        } else {
            0
        };

        // The write expects no sequence. The server would store that header, and a full bucket takes no value that has grown.
        if let Some(written) = self.write(until, subject, None, value, Some(due)).await? {
            self.remind(until, subject, written, due, replaced_until_ms).await;
        }
        Ok(())
    }

    /// Leaves a [reminder](super::reminders) if the value with the sequence `written` expires before the message that it has replaced.
    /// A failure is only logged, because the value is stored, and a caller that saw an error might repeat an increment.
    pub(super) async fn remind(
        &self,
        until: Instant,
        subject: &str,
        written: u64,
        due: Due,
        replaced_until_ms: u64,
    ) {
        let key = subject.strip_prefix(&self.prefix);
        let Some(reminder) = key.and_then(|key| Reminder::after_write(key, due, replaced_until_ms)) else {
            return;
        };

        let stored = async {
            let (connection, stream) = self.link.connection().await?;
            if stream.takes_reminders() {
                reminder
                    .store(&connection, &stream, &self.prefix, written)
                    .await?;
            }
            Ok(())
        };
        // The box keeps the futures of other writes small.
        if let Err(failure) = Box::pin(self.link.within(until, stored)).await {
            tracing::warn!(
                error = error_chain(&failure),
                "failed to note that a key expires, so its earlier value can return after a crash of the NATS server"
            );
        }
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
