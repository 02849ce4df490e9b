//! Carries the TTL of a bucket through a backup, whose file has only a TTL for each key.
//!
//! In the file, a key gets the time that it has left, so that no restore revives it. An increment extends the bucket's TTL, but not
//! a key's own TTL. The file therefore has a *note* for each key whose time is the bucket's. A note expires just after its key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use weft_capabilities::key_value::expiry::{TTL_MAX, TimedValue, millis};
use weft_capabilities::{Bucket, KeyUpdate, KeyValue, KeyValueError};

use super::NatsKeyValue;
use super::expiry::Due;
use super::stream::Stream;
use crate::jetstream::{self, Stored, hash};
use crate::link::Connection;

/// The namespace of the notes in a backup. No app can have it.
pub const NOTES_NAMESPACE: &str = "~notes";
/// How much longer than its key a note lasts. The two are written one after the other.
const NOTE_MARGIN: Duration = Duration::from_secs(5);

/// The store in the file of a backup, and the direction in which keys are copied.
#[derive(Clone)]
pub enum BackupFile {
    /// The keys are copied from the bucket into this store.
    Written(Arc<dyn KeyValue>),
    /// The keys are copied from this store into the bucket.
    Restored(Arc<dyn KeyValue>),
}

/// The time that a key has left.
#[derive(Clone, Copy)]
pub(super) enum TimeLeft {
    Unlimited,
    Own(Duration),
    /// The rest of the bucket's TTL, and that whole TTL.
    OfBucket(Duration, Duration),
    /// The rest of a bucket's TTL, which a restore has given to the key.
    Restored(Duration),
}

impl TimeLeft {
    pub(super) fn limit(self) -> Option<Duration> {
        match self {
            Self::Unlimited => None,
            Self::Own(left) | Self::OfBucket(left, _) | Self::Restored(left) => Some(left),
        }
    }

    /// The time that a restore compares with the time in the backup. `noted` is that time, if it is a bucket's. A time of the
    /// wrong kind must never look equal, so that the key is written again.
    fn compared_with(self, noted: Option<Duration>) -> Option<Duration> {
        match (self, noted) {
            (Self::Own(left), None) | (Self::Restored(left), Some(_)) => Some(left),
            (Self::Restored(_), None) => Some(Duration::ZERO),
            // A key whose time exceeds the bucket's TTL is restored without a time.
            (Self::OfBucket(left, ttl), Some(noted)) if noted <= ttl => Some(left),
            _ => None,
        }
    }
}

fn notes() -> Bucket {
    Bucket::scoped(NOTES_NAMESPACE, "ttl", "")
}

fn note_of(bucket: &Bucket, key: &str) -> Result<String, KeyValueError> {
    Ok(hash(&format!("{}{key}", bucket.prefix()?), 16))
}

/// The time that each of `keys` has left in `file`, if that time is a bucket's.
async fn read_notes(
    file: &dyn KeyValue,
    bucket: &Bucket,
    keys: &[String],
) -> Result<Vec<Option<Duration>>, KeyValueError> {
    let names: Vec<_> = keys
        .iter()
        .map(|key| note_of(bucket, key))
        .collect::<Result<_, _>>()?;
    let of_notes = file.time_left(&notes(), &names).await?;
    let of_keys = file.time_left(bucket, keys).await?;
    // If the file has served a `redb` provider meanwhile, a key may have another TTL than its note describes.
    let describes = |(note, key): (Option<Duration>, Option<Duration>)| {
        key.filter(|key| note.is_some_and(|note| note.abs_diff(*key + NOTE_MARGIN) <= NOTE_MARGIN))
    };
    Ok(of_notes.into_iter().zip(of_keys).map(describes).collect())
}

async fn write_notes(
    file: &dyn KeyValue,
    bucket: &Bucket,
    keys: &[String],
    times: &[TimeLeft],
) -> Result<(), KeyValueError> {
    let notes = &notes();
    let mut noted = Vec::new();
    let mut outdated = Vec::new();
    for (key, time) in keys.iter().zip(times) {
        match time {
            TimeLeft::Unlimited => {}
            TimeLeft::Own(_) => outdated.push(note_of(bucket, key)?),
            TimeLeft::OfBucket(left, _) | TimeLeft::Restored(left) => {
                let name = note_of(bucket, key)?;
                let ttl = (*left + NOTE_MARGIN).min(TTL_MAX);
                let update = KeyUpdate::Set {
                    value: Bytes::new(),
                    ttl,
                };
                noted.push(async move { file.update(notes, &name, update).await });
            }
        }
    }
    try_join_all(noted).await?;
    if !outdated.is_empty() {
        file.delete_many(notes, &outdated).await?;
    }
    Ok(())
}

impl NatsKeyValue {
    /// Prepares the store for a copy to or from `file`, in which the TTL of the bucket counts as the TTL of each key.
    #[must_use]
    pub fn for_backup(mut self, file: BackupFile) -> Self {
        self.backup = Some(file);
        self
    }

    /// Whether `key` is being restored, and its time in the backup comes from a bucket's TTL.
    pub(super) async fn restores_bucket_ttl(
        &self,
        bucket: &Bucket,
        key: &str,
    ) -> Result<bool, KeyValueError> {
        match &self.backup {
            Some(BackupFile::Restored(file)) => {
                Ok(read_notes(&**file, bucket, &[key.to_owned()]).await? != [None])
            }
            _ => Ok(false),
        }
    }

    /// Writes the notes of a backup. In a restore, gives `values` the times that are compared with those in the backup.
    pub(super) async fn note_times(
        &self,
        bucket: &Bucket,
        keys: &[String],
        times: &[TimeLeft],
        values: &mut [TimedValue],
    ) -> Result<(), KeyValueError> {
        match &self.backup {
            None => {}
            Some(BackupFile::Written(file)) => write_notes(&**file, bucket, keys, times).await?,
            Some(BackupFile::Restored(file)) => {
                let noted = times.iter().zip(read_notes(&**file, bucket, keys).await?);
                for (timed, (time, noted)) in values.iter_mut().zip(noted) {
                    let compared = time.compared_with(noted);
                    if compared != time.limit() {
                        *timed = TimedValue::new(timed.value.take(), compared);
                    }
                }
            }
        }
        Ok(())
    }

    /// The value of a subject with its time. The TTL of the bucket counts only in a backup or a restore.
    pub(super) async fn read_timed(&self, subject: &str) -> Result<(Option<Bytes>, TimeLeft), KeyValueError> {
        // Each key has its own deadline, because a copy from another region takes many round trips.
        let until = self.link.deadline();
        if self.backup.is_none() {
            let last = self.last(until, subject).await?;
            let time = last
                .due
                .map_or(TimeLeft::Unlimited, |due| TimeLeft::Own(due.left()));
            return Ok((last.value, time));
        }

        // Only this reply says when the message was stored.
        let read = |(connection, stream): (Connection, Arc<Stream>)| async move {
            let question = serde_json::json!({ "last_by_subj": subject });
            let last = jetstream::stored(&connection, stream.name(), &question).await?;
            let timed = last.map(|last| (stream.value_of(&last), time_left_of(&last, stream.ttl)));
            Ok(timed.unwrap_or((None, TimeLeft::Unlimited)))
        };
        Ok(self.link.read(until, read).await?)
    }
}

fn time_left_of(message: &Stored, bucket_ttl: Option<Duration>) -> TimeLeft {
    if let Some(own) = Due::find(&message.headers, Due::HEADER) {
        return TimeLeft::Own(own.left());
    }
    if let Some(restored) = Due::find(&message.headers, Due::RESTORED_HEADER) {
        return TimeLeft::Restored(restored.left());
    }

    let written = message.time.parse::<jiff::Timestamp>().ok();
    bucket_ttl
        .zip(written)
        .map_or(TimeLeft::Unlimited, |(ttl, written)| {
            let due = Due::at(millis(ttl).saturating_add_signed(written.as_millisecond()));
            TimeLeft::OfBucket(due.left().min(ttl), ttl)
        })
}

#[cfg(test)]
mod tests {
    use super::TimeLeft::{OfBucket, Own, Restored, Unlimited};
    use super::*;

    #[test]
    fn only_a_time_of_the_same_kind_looks_equal_to_the_time_in_a_backup() {
        let [minute, hour, day] = [60, 3_600, 86_400].map(Duration::from_secs);
        for (present, noted, compared) in [
            (Unlimited, Some(minute), None),
            (Own(minute), None, Some(minute)),
            (Own(minute), Some(minute), None),
            (Restored(minute), Some(minute), Some(minute)),
            (Restored(minute), None, Some(Duration::ZERO)),
            (OfBucket(minute, hour), Some(minute), Some(minute)),
            (OfBucket(minute, hour), None, None),
            (OfBucket(hour, hour), Some(day), None),
        ] {
            assert_eq!(present.compared_with(noted), compared);
        }
    }
}
