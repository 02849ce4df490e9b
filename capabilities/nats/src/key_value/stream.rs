//! The stream of a JetStream bucket.
//!
//! Deleting a key purges its subject, and JetStream does not notify consumers of a purge. If keys are watched, a
//! tombstone is therefore written first, to the subject `KEY.gone`. The server removes the tombstone after a while.
//! Tombstones need the stream setting `allow_msg_ttl`, so that setting also tells all hosts that keys may be watched.
//! Keys with their own TTL need the same setting.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_nats::HeaderMap;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;

use super::BucketOptions;
use super::expiry::Due;
use super::name::gone;
use crate::error::Reason;
use crate::jetstream::{self, API, EXPECTED, Failure, StreamInfo, code, nanos};
use crate::link::Connection;

/// The headers by which other clients mark a message that is not a value.
const OPERATION: &str = "KV-Operation";
const MARKER: &str = "Nats-Marker-Reason";

/// The header with a message's stream.
const GIVEN_BY: &str = "Nats-Stream";

/// How long a tombstone is stored for a group that does not take it.
pub(super) const MARK_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// [`MARK_AGE_MAX`] as a header for the server.
const MARK_TTL: (&str, &str) = ("Nats-TTL", "24h");
/// How often a host that deletes keys checks whether keys are watched.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The prefix of the subjects of a bucket's keys.
pub(super) fn prefix(bucket: &str) -> String {
    format!("$KV.{bucket}.")
}

/// The stream of a bucket.
pub(super) struct Stream {
    pub(super) name: String,
    /// Whether reads may go to any replica. This is true only if the stream has a single replica, because a stale
    /// replica would return old values.
    is_alone: AtomicBool,
    bytes_max: usize,
    /// How long the stream stores any value.
    pub(super) ttl: Option<Duration>,
    /// Whether keys are watched.
    is_watched: AtomicBool,
    /// When that was last checked.
    looked: Mutex<Instant>,
}

/// The last message of a subject.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Last {
    /// 0 if there is none.
    pub(super) sequence: u64,
    pub(super) value: Option<Bytes>,
    /// When the value expires, if it has its own TTL.
    pub(super) due: Option<Due>,
}

impl Stream {
    /// The stream of a bucket. Creates it if it is missing.
    pub(super) async fn find_or_create(
        connection: &Connection,
        bucket: &BucketOptions,
    ) -> Result<Self, Reason> {
        let name = format!("KV_{}", bucket.name);
        let subjects = format!("{}>", prefix(&bucket.name));
        let info = jetstream::ask(connection, &format!("STREAM.INFO.{name}"), &json!({})).await;
        let info: StreamInfo = match info {
            Err(Failure::Refused(refusal)) if refusal.err_code == code::STREAM_NOT_FOUND => {
                // The settings of all NATS clients.
                let config = json!({
                    "name": name,
                    "subjects": [subjects],
                    "max_msgs_per_subject": 1,
                    "storage": bucket.storage.name(),
                    "num_replicas": bucket.replicas,
                    "discard": "new",
                    "max_consumers": -1,
                    "max_msgs": -1,
                    "max_bytes": jetstream::limit(bucket.bytes_max),
                    "max_msg_size": -1,
                    "max_age": bucket.ttl.map_or(0, nanos),
                    "allow_rollup_hdrs": true,
                    "deny_delete": true,
                    "allow_direct": true,
                });
                tracing::info!(bucket = bucket.name, "creating a JetStream bucket");
                jetstream::create_stream(connection, &name, &config).await
            }
            info => info,
        }
        .map_err(jetstream::reason)?;
        let config = info.config;
        if config.max_msgs_per_subject < 1 || !config.subjects.contains(&subjects) {
            return Err(Reason::away(format!(
                "the stream {name} exists, but is not a key-value bucket: use another bucket name"
            )));
        }
        if let Some(ttl) = bucket.ttl
            && config.max_age != nanos(ttl)
        {
            let keeps = match config.max_age {
                0 => "indefinitely".to_owned(),
                age => format!("for {:?}", Duration::from_nanos(age)),
            };
            return Err(Reason::away(format!(
                "the bucket {} exists and keeps values {keeps}, not for {ttl:?}: choose another bucket, or change the \
                 max age of its stream {name}; NATS then deletes all values older than that age",
                bucket.name
            )));
        }
        Ok(Self {
            name,
            is_alone: AtomicBool::new(config.is_alone()),
            bytes_max: usize::try_from(config.max_bytes).unwrap_or_default(),
            ttl: (config.max_age > 0).then(|| Duration::from_nanos(config.max_age)),
            is_watched: AtomicBool::new(config.allow_msg_ttl),
            looked: Mutex::new(Instant::now()),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Makes the stream accept tombstones and other messages with a TTL.
    pub(super) async fn allow_message_ttl(&self, connection: &Connection) -> Result<(), Failure> {
        /// An update needs the whole configuration.
        #[derive(serde::Deserialize)]
        struct Config {
            config: serde_json::Map<String, serde_json::Value>,
        }
        if self.is_watched.load(Ordering::Relaxed) {
            return Ok(());
        }
        let name = &self.name;
        let told = jetstream::ask(connection, &format!("STREAM.INFO.{name}"), &json!({})).await?;
        let Config { mut config } = told;
        config.insert("allow_msg_ttl".to_owned(), true.into());
        let changed: StreamInfo =
            jetstream::ask(connection, &format!("STREAM.UPDATE.{name}"), &config).await?;
        if !changed.config.allow_msg_ttl {
            return Err(Failure::TooOld);
        }
        self.is_watched.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether keys are watched, as far as this host knows. Asks the server if the last check is too old.
    async fn is_watched(&self, connection: &Connection) -> bool {
        if self.is_watched.load(Ordering::Relaxed) {
            return true;
        }
        {
            let mut looked = self.looked.lock();
            if looked.elapsed() < CHECK_INTERVAL {
                return false;
            }
            *looked = Instant::now();
        }
        let info = jetstream::ask(connection, &format!("STREAM.INFO.{}", self.name), &json!({})).await;
        let config = info.ok().map(|info: StreamInfo| info.config);
        if let Some(config) = &config {
            self.is_alone.store(config.is_alone(), Ordering::Relaxed);
        }
        let is_watched = config.is_some_and(|config| config.allow_msg_ttl);
        self.is_watched.store(is_watched, Ordering::Relaxed);
        is_watched
    }

    /// The last message of `subject`.
    pub(super) async fn last(&self, connection: &Connection, subject: &str) -> Result<Last, Failure> {
        if !self.is_alone.load(Ordering::Relaxed) {
            return self.last_at_leader(connection, subject).await;
        }
        let question = format!("{API}.DIRECT.GET.{}.{subject}", self.name);
        let answer = connection.request(question, None, Bytes::new()).await?;
        match jetstream::direct(answer)? {
            Some((sequence, headers, payload)) if is_of(&headers, &self.name) => Ok(Last {
                sequence,
                value: has_value(&headers).then_some(payload),
                due: headers.get(Due::HEADER).and_then(|due| Due::parse(due.as_str())),
            }),
            // A mirror of the bucket may answer, too. It still has deleted keys, and may lack new values.
            _ => self.last_at_leader(connection, subject).await,
        }
    }

    async fn last_at_leader(&self, connection: &Connection, subject: &str) -> Result<Last, Failure> {
        let question = json!({ "last_by_subj": subject });
        let Some(message) = jetstream::stored(connection, &self.name, &question).await? else {
            return Ok(Last::default());
        };
        let is_marker = message.headers.lines().any(|line| {
            let (name, value) = line.split_once(':').unwrap_or_default();
            is_marker(name, value.trim())
        });
        let due = message
            .headers
            .lines()
            .find_map(|line| Due::parse(line.strip_prefix(Due::HEADER)?.strip_prefix(':')?));
        Ok(Last {
            due,
            sequence: message.sequence,
            value: (!is_marker).then_some(message.payload),
        })
    }

    /// Writes `value` to `subject`, if its last message has the sequence `expected`. Returns whether it did.
    pub(super) async fn write(
        &self,
        connection: &Connection,
        subject: &str,
        expected: Option<u64>,
        value: Bytes,
        due: Option<Due>,
    ) -> Result<bool, Failure> {
        let mut headers = None;
        if let Some(sequence) = expected {
            headers
                .get_or_insert_with(HeaderMap::new)
                .insert(EXPECTED, sequence.to_string());
        }
        if let Some(due) = due {
            self.allow_message_ttl(connection).await?;
            due.add_to(headers.get_or_insert_with(HeaderMap::new));
        }
        match jetstream::publish(connection, subject.to_owned(), headers, value).await {
            Ok(_) => Ok(true),
            Err(Failure::Refused(refusal)) if code::is_conflict(refusal.err_code) => Ok(false),
            Err(Failure::Refused(refusal))
                if refusal.err_code == code::STORE_FAILED && self.bytes_max > 0 =>
            {
                Err(Failure::Full {
                    bytes_max: self.bytes_max,
                })
            }
            Err(failure) => Err(failure),
        }
    }

    /// Removes all messages of `subject`. If keys are watched, writes a tombstone before.
    pub(super) async fn purge(&self, connection: &Connection, subject: &str) -> Result<(), Failure> {
        let marked = if self.is_watched(connection).await {
            Some(self.mark(connection, subject).await?)
        } else {
            None
        };
        // Values that were written after the tombstone stay, and are notified after it.
        jetstream::purge(connection, &self.name, subject, marked.flatten()).await
    }

    /// Removes the message `sequence` of `subject`, unless it was replaced or removed. Returns whether it did.
    pub(super) async fn purge_one(
        &self,
        connection: &Connection,
        subject: &str,
        sequence: u64,
    ) -> Result<bool, Failure> {
        if self.is_watched(connection).await {
            self.mark(connection, subject).await?;
        }
        Ok(jetstream::purge_counted(connection, &self.name, subject, Some(sequence + 1)).await? > 0)
    }

    /// Writes a tombstone for the key of `subject`, and returns its sequence. Returns `None` if the stream is full and
    /// rejects the tombstone.
    async fn mark(&self, connection: &Connection, subject: &str) -> Result<Option<u64>, Failure> {
        let mut headers = HeaderMap::new();
        headers.insert(OPERATION, "DEL");
        headers.insert(MARK_TTL.0, MARK_TTL.1);
        match jetstream::publish(connection, gone(subject), Some(headers), Bytes::new()).await {
            Ok(sequence) => Ok(Some(sequence)),
            Err(Failure::Refused(refusal)) => {
                tracing::debug!(%refusal, "a key is deleted without a tombstone, so watches are not notified");
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Lists the subjects that match `filter`: their number, and those from index `offset` on that fit in a response.
    pub(super) async fn subjects(
        &self,
        connection: &Connection,
        filter: &str,
        offset: usize,
    ) -> Result<(usize, HashMap<String, u64>), Failure> {
        jetstream::subjects(connection, &self.name, filter, offset).await
    }
}

/// Whether a message is from the stream `name`, and not from a mirror.
fn is_of(headers: &HeaderMap, name: &str) -> bool {
    headers.get(GIVEN_BY).is_some_and(|by| by.as_str() == name)
}

/// Whether a message with these headers is a value.
pub(super) fn has_value(headers: &HeaderMap) -> bool {
    let is = |name| {
        headers
            .get(name)
            .is_some_and(|value| is_marker(name, value.as_str()))
    };
    !is(OPERATION) && !is(MARKER)
}

/// Whether a header marks its message as something other than a value.
fn is_marker(name: &str, value: &str) -> bool {
    name == MARKER || (name == OPERATION && value != "PUT")
}
