//! The stream of a JetStream bucket.
//!
//! Deleting a key replaces its value with a marker. Unlike a purge, that is ordered with other writes. The marker never expires,
//! because a server that crashes gets replaced values back from its files unless a later message hides them (nats-server#8505).
//!
//! With the setting `subject_delete_marker_ttl`, the server replaces an expired value with a marker of its own, which hides earlier
//! values while it is in the files. That marker replaces whatever the subject has at that moment. With replicas, that includes a
//! write that was acknowledged while the marker was being replicated. A replicated stream therefore does not get that setting.
//! Where earlier values must stay hidden for longer, a host writes a marker too ([`super::reminders`]).
//!
//! A key is purged instead if the stream cannot have that setting or is full.
//! JetStream does not notify consumers of a purge. If keys may be watched, a tombstone is
//! therefore written first, to the subject `KEY.gone`. Tombstones need the setting `allow_msg_ttl`, so that setting tells all
//! hosts that keys may be watched.

use std::time::{Duration, Instant};

use async_nats::{HeaderMap, Message};
use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::json;

use super::BucketOptions;
use super::expiry::{Due, FOREVER, HIDES_UNTIL, stays_until_ms};
use super::name::gone;
use super::revived::ServerClock;
use crate::deliveries::Delivered;
use crate::error::{Reason, RequestError};
use crate::jetstream::{self, API, EXPECTED, Failure, Refusal, Storage, Stored, StreamInfo, code, nanos};
use crate::lattice::catalog;
use crate::link::Connection;
use crate::settings::StreamLimits;
use crate::walk::is_unusable;

/// The headers by which other clients mark a message that is not a value.
const OPERATION: &str = "KV-Operation";
pub(super) const MARKER: &str = "Nats-Marker-Reason";

/// The header with a message's stream.
const GIVEN_BY: &str = "Nats-Stream";
/// The header with the time at which the server stored a message.
const STORED_AT: &str = "Nats-Time-Stamp";

/// How long a tombstone is stored for a group that does not take it.
pub(super) const MARK_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long the server stores its marker for an expired value.
pub(super) const MARKER_TTL: Duration = Duration::from_secs(20);
/// How often a value is read from a replica that is behind, and the pause after each attempt.
const REPLICA_READS_MAX: usize = 8;
const REPLICA_PAUSE: Duration = Duration::from_millis(5);
/// How often a host that deletes keys reads the settings of the stream again.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The entry of a stream's metadata that names the app whose `ttlSeconds` the stream has got.
const TTL_OF: &str = "weft.ttl-of";
/// The entry of a stream's metadata that says that hosts write markers.
const MARKED: &str = "weft.markers";

/// The prefix of the subjects of a bucket's keys.
pub(super) fn prefix(bucket: &str) -> String {
    format!("$KV.{bucket}.")
}

/// The stream of a bucket.
pub(super) struct Stream {
    pub(super) name: String,
    bytes_max: usize,
    /// How long the stream stores any value.
    pub(super) ttl: Option<Duration>,
    known: Mutex<Known>,
}

/// The properties of a stream that can change.
#[derive(Clone, Copy)]
pub(super) struct Known {
    /// Whether reads may go to any replica. This is true only if the stream has a single replica, because a stale
    /// replica would return old values.
    is_alone: bool,
    allows_ttl: bool,
    can_expire: bool,
    markers: Markers,
    looked: Instant,
    clock: ServerClock,
    is_in_files: bool,
    /// When the stream was created, which tells it from a copy with other sequences.
    pub(super) created: Option<Timestamp>,
}

/// Whether a stream has the settings for markers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Markers {
    On,
    Off,
    Impossible,
}

impl Known {
    fn of(info: &StreamInfo) -> Self {
        let config = &info.config;
        Self {
            is_alone: config.is_alone(),
            allows_ttl: config.allow_msg_ttl,
            can_expire: config.can_expire_messages(),
            // In a stream with a history, an earlier value would return when the marker expires.
            markers: if config.max_msgs_per_subject != 1 || !config.can_expire_messages() {
                Markers::Impossible
            } else if config.num_replicas <= 1 && config.subject_delete_marker_ttl > 0
                || config.num_replicas > 1
                    && config.metadata.contains_key(MARKED)
                    && config.subject_delete_marker_ttl != nanos(MARKER_TTL)
            {
                Markers::On
            } else {
                Markers::Off
            },
            looked: Instant::now(),
            clock: ServerClock::of(info),
            is_in_files: config.storage != Storage::Memory.name(),
            created: info.created.parse().ok(),
        }
    }
}

/// The settings of the bucket `name`, if it exists.
pub(super) async fn settings(connection: &Connection, name: &str) -> Result<Option<BucketOptions>, Failure> {
    let StreamInfo { mut config, .. } = match jetstream::info(connection, &format!("KV_{name}")).await {
        Err(Failure::Refused(refusal)) if refusal.err_code == code::STREAM_NOT_FOUND => return Ok(None),
        info => info?,
    };
    let limits = StreamLimits::of(&config);
    Ok(Some(BucketOptions {
        name: name.to_owned(),
        replicas: limits.replicas,
        storage: limits.storage,
        ttl: limits.age_max,
        bytes_max: limits.bytes_max,
        app: config.metadata.remove(TTL_OF),
    }))
}

/// The last message of a subject.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Last {
    /// 0 if there is none.
    pub(super) sequence: u64,
    pub(super) value: Option<Bytes>,
    /// When the value expires, if it has its own TTL.
    pub(super) due: Option<Due>,
    /// Until when the message stays if nothing replaces it, in milliseconds since 1970. 0 if there is none.
    pub(super) stays_until_ms: u64,
}

impl Stream {
    /// The stream of a bucket. Creates it if it is missing.
    pub(super) async fn find_or_create(
        connection: &Connection,
        bucket: &BucketOptions,
    ) -> Result<Self, Reason> {
        let name = format!("KV_{}", bucket.name);
        let subjects = format!("{}>", prefix(&bucket.name));
        let info = match jetstream::info::<StreamInfo>(connection, &name).await {
            Err(Failure::Refused(refusal)) if refusal.err_code == code::STREAM_NOT_FOUND => {
                Self::create(connection, bucket, &name, &subjects).await
            }
            info => info,
        };
        let info = info.map_err(jetstream::reason)?;

        let config = &info.config;
        if config.max_msgs_per_subject < 1 || !config.subjects.contains(&subjects) {
            return Err(Reason::away(format!(
                "the stream {name} exists, but is not a key-value bucket: use another bucket name"
            )));
        }
        Self::check_max_age(bucket, &name, config)?;

        let stream = Self {
            name,
            bytes_max: usize::try_from(config.max_bytes).unwrap_or_default(),
            ttl: (config.max_age > 0).then(|| Duration::from_nanos(config.max_age)),
            known: Mutex::new(Known::of(&info)),
        };
        stream.enable_markers(connection).await;
        Ok(stream)
    }

    /// Creates the stream `name` for a bucket, with the settings that all NATS clients use.
    async fn create(
        connection: &Connection,
        bucket: &BucketOptions,
        name: &str,
        subjects: &str,
    ) -> Result<StreamInfo, Failure> {
        let mut config = json!({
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
        if let Some(app) = bucket.app.as_ref().filter(|_| bucket.ttl.is_some()) {
            config["metadata"] = json!({ TTL_OF: app });
        }
        catalog::place(connection, &mut config).await?;

        tracing::info!(bucket = bucket.name, "creating a JetStream bucket");
        jetstream::create_stream(connection, name, &config).await
    }

    /// Rejects the stream `name` if its max age differs from the bucket's TTL, or if another app has set that age.
    fn check_max_age(
        bucket: &BucketOptions,
        name: &str,
        config: &jetstream::StreamConfig,
    ) -> Result<(), Reason> {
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

        if let (None, Some(app), Some(other)) = (bucket.ttl, &bucket.app, config.metadata.get(TTL_OF))
            && config.max_age > 0
            && other != app
        {
            return Err(Reason::away(format!(
                "the bucket {} deletes values after {:?}, because {other} has asked for that: choose another `bucket`. \
                 Existing values do not move to the new bucket",
                bucket.name,
                Duration::from_nanos(config.max_age)
            )));
        }

        Ok(())
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Gives the stream the settings for markers, unless it has them. A bucket that an earlier release has created may lack them.
    async fn enable_markers(&self, connection: &Connection) {
        if self.known.lock().markers != Markers::Off {
            return;
        }
        match jetstream::update(connection, &self.name, set_markers).await {
            Ok(info) => *self.known.lock() = Known::of(&info),
            Err(
                failure @ (Failure::Refused(Refusal {
                    code: ..=403 | 405..500,
                    ..
                })
                | Failure::RequestError(RequestError::Denied)),
            ) => {
                tracing::warn!(
                    stream = self.name,
                    error = %failure,
                    "failed to enable delete markers, so a deleted key can return after a crash of the NATS server"
                );
                self.known.lock().markers = Markers::Impossible;
            }
            // The next check tries again. A server answers 404 while it does not know a new replicated stream yet.
            Err(_) => {}
        }
    }

    /// Makes the stream accept tombstones and other messages with a TTL.
    pub(super) async fn allow_message_ttl(&self, connection: &Connection) -> Result<(), Failure> {
        self.enable_markers(connection).await;
        if self.known.lock().allows_ttl {
            return Ok(());
        }
        let allow =
            |config: &mut serde_json::Map<_, _>| drop(config.insert("allow_msg_ttl".to_owned(), true.into()));
        let allows_ttl = jetstream::update(connection, &self.name, allow)
            .await?
            .config
            .allow_msg_ttl;
        self.known.lock().allows_ttl = allows_ttl;
        allows_ttl.then_some(()).ok_or(Failure::TooOld)
    }

    /// The properties of the stream. Asks the server if the last check is too old.
    pub(super) async fn current(&self, connection: &Connection) -> Known {
        let before = {
            let mut known = self.known.lock();
            if known.looked.elapsed() < CHECK_INTERVAL {
                return *known;
            }
            known.looked = Instant::now();
            known.markers
        };
        if let Ok(info) = jetstream::info(connection, &self.name).await {
            let mut known = Known::of(&info);
            if (before, known.markers) == (Markers::Impossible, Markers::Off) {
                // The server would refuse the change again.
                known.markers = Markers::Impossible;
            }
            *self.known.lock() = known;
            self.enable_markers(connection).await;
        }
        *self.known.lock()
    }

    /// Whether each delete leaves a marker.
    pub(super) fn has_markers(&self) -> bool {
        self.known.lock().markers == Markers::On
    }

    /// Whether the stream is stored in files, from which a crash can revive replaced messages.
    pub(super) fn is_in_files(&self) -> bool {
        self.known.lock().is_in_files
    }

    /// Whether the stream needs [reminders](super::reminders).
    pub(super) fn takes_reminders(&self) -> bool {
        self.is_in_files() && self.has_markers()
    }

    /// When the stream was created, as of the last check.
    pub(super) fn created(&self) -> Option<Timestamp> {
        self.known.lock().created
    }

    /// Whether the stream may contain markers that a host or the server has written.
    pub(super) fn may_have_markers(&self) -> bool {
        self.known.lock().can_expire
    }

    /// The payload of a message, unless the message is a marker or [revived](super::revived).
    pub(super) fn value_of(&self, message: &Stored) -> Option<Bytes> {
        let is_marker = message.headers.lines().any(|line| {
            let (name, value) = line.split_once(':').unwrap_or_default();
            is_marker(name, value.trim())
        });
        let is_absent = is_marker || self.clock().is_revived_at_leader(message);
        (!is_absent).then(|| message.payload.clone())
    }

    /// Whether a message that a consumer has delivered is a value, and is not revived.
    pub(super) fn is_live(&self, message: &Message) -> bool {
        let stored_at = || {
            let delivered = Delivered::read(message.reply.as_deref()?)?;
            Timestamp::from_nanosecond(delivered.stored_at_ns.into()).ok()
        };
        let headers = message.headers.as_ref();
        headers.is_none_or(|headers| has_value(headers) && !self.clock().is_revived(headers, stored_at))
    }

    fn clock(&self) -> ServerClock {
        self.known.lock().clock
    }

    /// The last message of `subject`.
    pub(super) async fn last(&self, connection: &Connection, subject: &str) -> Result<Last, Failure> {
        // On the lattice's servers, a deploy can add replicas at any moment.
        if self.known.lock().is_alone && connection.lattice().is_none() {
            match self.last_at_replica(connection, subject).await? {
                Some((last, true)) => return Ok(last),
                // A mirror of the bucket may answer, too. It still has deleted keys, and may lack new values.
                Some((_, false)) => {}
                None => return self.last_at_leader(connection, subject).await,
            }
        }
        if connection.may_cross_leaf_link() {
            match self.last_confirmed(connection, subject).await {
                Ok(Some(last)) => return Ok(last),
                Err(failure) if !is_unusable(&failure) => return Err(failure),
                _ => {}
            }
        }
        self.last_at_leader(connection, subject).await
    }

    /// The message that any replica or mirror has, and whether it is from the stream itself.
    async fn last_at_replica(
        &self,
        connection: &Connection,
        subject: &str,
    ) -> Result<Option<(Last, bool)>, Failure> {
        let question = format!("{API}.DIRECT.GET.{}.{subject}", self.name);
        let answer = connection.request(question, None, Bytes::new()).await?;
        Ok(jetstream::direct(answer)?.map(|(sequence, headers, payload)| {
            let stored_at = || headers.get(STORED_AT)?.as_str().parse().ok();
            let is_live = has_value(&headers) && !self.clock().is_revived(&headers, stored_at);
            let due = headers.get(Due::HEADER).and_then(|due| Due::parse(due.as_str()));

            let last = Last {
                sequence,
                value: is_live.then_some(payload),
                due: due.filter(|_| is_live),
                stays_until_ms: stays_until_ms(|name| Some(headers.get(name)?.as_str())),
            };
            (last, is_of(&headers, &self.name))
        }))
    }

    /// Reads the message from any replica, and asks the leader at the same time whether it is the last one. The leader would
    /// send a large value in a reply that a leaf node's link cannot carry. Returns `None` if the replicas stay behind.
    async fn last_confirmed(&self, connection: &Connection, subject: &str) -> Result<Option<Last>, Failure> {
        for _ in 0..REPLICA_READS_MAX {
            let copy = self.last_at_replica(connection, subject);
            match tokio::try_join!(copy, jetstream::last_sequence(connection, subject))? {
                (_, Some(0)) => return Ok(Some(Last::default())),
                (Some((copy, _)), Some(last)) if copy.sequence >= last => return Ok(Some(copy)),
                _ => tokio::time::sleep(REPLICA_PAUSE).await,
            }
        }
        Ok(None)
    }

    async fn last_at_leader(&self, connection: &Connection, subject: &str) -> Result<Last, Failure> {
        let question = json!({ "last_by_subj": subject });
        let Some(message) = jetstream::stored(connection, &self.name, &question).await? else {
            return Ok(Last::default());
        };

        let value = self.value_of(&message);
        Ok(Last {
            due: Due::find(&message.headers, Due::HEADER).filter(|_| value.is_some()),
            stays_until_ms: stays_until_ms(|name| message.header(name)),
            sequence: message.sequence,
            value,
        })
    }

    /// Writes `value` to `subject`, if its last message has the sequence `expected`. Returns the new sequence if it did.
    pub(super) async fn write(
        &self,
        connection: &Connection,
        subject: &str,
        expected: Option<u64>,
        value: Bytes,
        due: Option<Due>,
    ) -> Result<Option<u64>, Failure> {
        let mut headers = None;
        if let Some(sequence) = expected {
            headers
                .get_or_insert_with(HeaderMap::new)
                .insert(EXPECTED, sequence.to_string());
        }
        if let Some(due) = due {
            if !self.known.lock().can_expire {
                return Err(Failure::TooOld);
            }
            self.allow_message_ttl(connection).await?;
            due.add_to(headers.get_or_insert_with(HeaderMap::new));
        }

        match jetstream::publish(connection, subject.to_owned(), headers, value).await {
            Ok(sequence) => Ok(Some(sequence)),
            Err(Failure::Refused(refusal)) if code::is_conflict(refusal.err_code) => Ok(None),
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

    /// Writes the marker of an expired key, if the last message of `subject` has the sequence `expected`. Returns whether it did.
    pub(super) async fn mark_expired(
        &self,
        connection: &Connection,
        subject: &str,
        expected: u64,
        until_ms: u64,
    ) -> Result<bool, Failure> {
        let mut headers = marker(None);
        // Watches skip a marker with this header, as they skip the server's markers.
        headers.insert(MARKER, "MaxAge");
        headers.insert(EXPECTED, expected.to_string());
        if until_ms != FOREVER {
            Due::at(until_ms).add_as(HIDES_UNTIL, &mut headers);
        }

        match jetstream::publish(connection, subject.to_owned(), Some(headers), Bytes::new()).await {
            Err(Failure::Refused(refusal)) if code::is_conflict(refusal.err_code) => Ok(false),
            marked => marked.map(|_| true),
        }
    }

    /// Deletes the key of `subject`, if its last message has the sequence `expected`. Returns whether it did.
    pub(super) async fn delete(
        &self,
        connection: &Connection,
        subject: &str,
        expected: Option<u64>,
    ) -> Result<bool, Failure> {
        let mut known = self.current(connection).await;
        // An earlier attempt to enable markers may have failed.
        if known.markers == Markers::Off {
            self.enable_markers(connection).await;
            known = *self.known.lock();
        }

        if known.markers == Markers::On {
            let mut headers = marker(None);
            if let Some(sequence) = expected {
                headers.insert(EXPECTED, sequence.to_string());
            }

            match jetstream::publish(connection, subject.to_owned(), Some(headers), Bytes::new()).await {
                Err(Failure::Refused(refusal)) if code::is_conflict(refusal.err_code) => return Ok(false),
                Err(Failure::Refused(refusal)) if refusal.means_full() => {}
                marked => return marked.map(|_| true),
            }
        }

        let tombstone = if known.allows_ttl {
            self.write_tombstone(connection, subject).await?
        } else {
            None
        };

        // Values that were written after the tombstone stay, and are notified after it.
        let before = expected.map(|sequence| sequence + 1).or(tombstone);
        let purged = jetstream::purge_counted(connection, &self.name, subject, before).await?;
        Ok(purged > 0 || expected.is_none())
    }

    /// Writes a tombstone for the key of `subject`, and returns its sequence. Returns `None` if the stream is full and
    /// rejects the tombstone.
    async fn write_tombstone(&self, connection: &Connection, subject: &str) -> Result<Option<u64>, Failure> {
        match jetstream::publish(
            connection,
            gone(subject),
            Some(marker(Some(MARK_AGE_MAX))),
            Bytes::new(),
        )
        .await
        {
            Ok(sequence) => Ok(Some(sequence)),
            Err(Failure::Refused(refusal)) => {
                tracing::debug!(%refusal, "a key is deleted without a tombstone, so watches are not notified");
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Changes the settings of a stream for markers. A `subject_delete_marker_ttl` that an operator has chosen stays.
fn set_markers(config: &mut serde_json::Map<String, serde_json::Value>) {
    const SETTING: &str = "subject_delete_marker_ttl";
    let number = |key| {
        config
            .get(key)
            .and_then(serde_json::Value::as_u64)
            .unwrap_or_default()
    };
    let ttl = number(SETTING);
    let is_replicated = number("num_replicas") > 1;
    if ttl == 0 || ttl == nanos(MARKER_TTL) {
        let ttl = if is_replicated { 0 } else { nanos(MARKER_TTL) };
        config.insert(SETTING.to_owned(), ttl.into());
    }
    config.insert("allow_msg_ttl".to_owned(), true.into());
    if let Some(entries) = config
        .get_mut("metadata")
        .and_then(serde_json::Value::as_object_mut)
    {
        entries.insert(MARKED.to_owned(), "true".into());
    }
}

/// The headers of a marker or a tombstone that expires after `ttl`, or never.
pub(super) fn marker(ttl: Option<Duration>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(OPERATION, "DEL");
    if let Some(ttl) = ttl {
        headers.insert("Nats-TTL", format!("{}s", ttl.as_secs()));
    }
    headers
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
