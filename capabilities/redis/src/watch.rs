//! Watches keys by Redis's keyspace notifications: at most once, and every watch gets each change.
//!
//! Owns a connection for each watch. If it is lost, the watch ends, and the caller may start a new one. A notification
//! names the changed key but not the change, so the value is read afterwards and may be a later one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use redis::aio::{PubSubSink, PubSubStream};
use redis::{Msg, Value};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_capabilities::key_value::watch::{CHANGES_LEN_MAX, Watcher, changes};
use weft_capabilities::{Bucket, Change, Changes, KeyValueError, Watch, error_chain};

use crate::error::unexpected;
use crate::key::{Names, escaped};
use crate::pool::ConnectionPool;
use crate::servers::Servers;
use crate::{RedisKeyValue, SendError, bytes_of, error};

/// The maximum number of watches of one store: each has its own connection.
pub(crate) const WATCHES_MAX: usize = 64;
/// The maximum number of values that one watch reads at once: each may have 8 MiB.
const READ_AT_ONCE: usize = 4;
/// The most keys that wait to be read in a burst. With keys of a usual length, they take about as much memory as a full queue.
const MERGED_KEYS_MAX: usize = 100_000;
/// How often a connection is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The longest wait for the answer to that check.
const CHECK_WAIT: Duration = Duration::from_secs(1);
/// The longest wait for a connection that receives notifications.
const LISTEN_WAIT: Duration = Duration::from_secs(3);
/// The server's setting for notifications, and the flags that it needs: notifications by key (`K`), of values that are
/// set (`$`), deleted (`g`), expired (`x`) or evicted (`e`).
const SETTING: &str = "notify-keyspace-events";
const NEEDED: &str = "Kg$xe";
/// The flag that includes all of these but the first.
const ALL_KINDS: char = 'A';
/// The events that a server with the required flags sends when a value is set, gets a TTL, and expires.
const PROBE_EVENTS: [&str; 3] = ["set", "expire", "expired"];
/// How long the probe waits for those events.
const PROBE_WAIT: Duration = Duration::from_secs(1);
/// Events that change no value, or that come with another one.
const IGNORED_EVENTS: [&[u8]; 5] = [b"expire", b"persist", b"new", b"overwritten", b"type_changed"];

impl RedisKeyValue {
    pub(crate) async fn watch(&self, bucket: &Bucket, watch: Watch) -> Result<Changes, KeyValueError> {
        let names = Names::of(bucket)?;
        if self.watching.is_cancelled() {
            return Err(KeyValueError::Closed);
        }
        let slot = self.watch_slots.take()?;
        let server = self.servers.primary(&names.index()).await?;
        self.enable_notifications(&server, &names).await?;
        let channel = channel_of(&server, &names.values());
        let pattern = format!("{}{}*", escaped(&channel), escaped(&watch.prefix));
        let moved = server.moved();
        let (sink, stream) = listen(&server, &pattern).await?;
        let (watcher, changes) = changes();
        let stop = self.watching.child_token();
        let running = RunningWatch {
            servers: self.servers.clone(),
            server,
            timeout: self.timeout,
            names,
            bucket: bucket.clone(),
            channel,
            watch,
            watcher,
        };
        let task = futures::future::select(running.forward(sink, stream, stop.clone()).boxed(), moved);
        self.watches.spawn(async move {
            drop(task.await);
            drop(slot);
        });
        Ok(changes.until(stop.drop_guard()))
    }

    /// Adds the flags that the server's setting lacks. Managed servers allow no `CONFIG`: it is enough if they notify.
    async fn enable_notifications(
        &self,
        server: &ConnectionPool,
        names: &Names,
    ) -> Result<(), KeyValueError> {
        let send =
            async |command: &redis::Cmd| server.send(command, false, Instant::now() + self.timeout).await;
        let enabled = match send(redis::cmd("CONFIG").arg("GET").arg(SETTING)).await {
            Ok(answer) => match with_needed(&setting_of(answer).unwrap_or_default()) {
                Some(wanted) => send(redis::cmd("CONFIG").arg("SET").arg(SETTING).arg(wanted)).await,
                None => return Ok(()),
            },
            failed => failed,
        };
        match enabled {
            Ok(_) => Ok(()),
            Err(SendError::Failed(refused)) if matches!(refused.code(), Some("NOPERM" | "ERR")) => {
                let off = || {
                    KeyValueError::Unavailable(format!(
                        "keyspace notifications are off on the Redis server, and this user can't enable them: set \
                         {SETTING} to \"{NEEDED}\" in the server's configuration ({refused})"
                    ))
                };
                self.notifies(server, names).await?.then_some(()).ok_or_else(off)
            }
            Err(failure) => Err(error::of_sent(failure, self.timeout)),
        }
    }

    /// Tests whether the server sends notifications, by setting a probe key outside the bucket's values that expires at
    /// once.
    async fn notifies(&self, server: &ConnectionPool, names: &Names) -> Result<bool, KeyValueError> {
        let probe = names.probe();
        let (_sink, mut stream) = listen(server, &escaped(&channel_of(server, &probe))).await?;
        self.ask(server, redis::cmd("SET").arg(&probe).arg("").arg("PX").arg(1))
            .await?;
        sleep(Duration::from_millis(5)).await;
        // A server may notice an expiry only when the key is read.
        self.ask(server, redis::cmd("EXISTS").arg(&probe)).await?;
        let mut missing = PROBE_EVENTS.to_vec();
        let told = async {
            while !missing.is_empty()
                && let Some(event) = stream.next().await
            {
                missing.retain(|name| name.as_bytes() != event.get_payload_bytes());
            }
        };
        let _ = timeout(PROBE_WAIT, told).await;
        Ok(missing.is_empty())
    }
}

/// The channel with the events of a key.
fn channel_of(server: &ConnectionPool, key: &str) -> String {
    format!("__keyspace@{}__:{key}", server.database())
}

/// Subscribes on a separate connection.
async fn listen(server: &ConnectionPool, pattern: &str) -> Result<(PubSubSink, PubSubStream), KeyValueError> {
    let listening = async {
        let (mut sink, stream) = server.listening().await?.split();
        sink.psubscribe(pattern).await?;
        Ok((sink, stream))
    };
    let listening = timeout(LISTEN_WAIT, listening).await;
    let late = |_| error::of_sent(SendError::Unanswered, LISTEN_WAIT);
    listening.map_err(late)?.map_err(error::of_command)
}

/// The value in the answer to `CONFIG GET`.
fn setting_of(answer: Value) -> Result<String, KeyValueError> {
    let value = match answer {
        Value::Array(pair) => pair.into_iter().nth(1),
        Value::Map(pairs) => pairs.into_iter().next().map(|(_, value)| value),
        _ => None,
    };
    match value {
        Some(Value::BulkString(text)) => Ok(String::from_utf8_lossy_owned(text)),
        Some(Value::SimpleString(text)) => Ok(text),
        _ => Err(unexpected("CONFIG GET")),
    }
}

/// The value that the setting needs: its current flags and the missing ones. `None` if none is missing.
fn with_needed(current: &str) -> Option<String> {
    let is_set = |kind: &char| current.contains(*kind) || *kind != 'K' && current.contains(ALL_KINDS);
    let missing: String = NEEDED.chars().filter(|kind| !is_set(kind)).collect();
    (!missing.is_empty()).then(|| format!("{current}{missing}"))
}

/// A running watch.
struct RunningWatch {
    servers: Arc<Servers>,
    /// The server that stored the bucket when the watch began.
    server: Arc<ConnectionPool>,
    timeout: Duration,
    names: Names,
    bucket: Bucket,
    /// The prefix of the channels of the bucket's keys.
    channel: String,
    watch: Watch,
    watcher: Watcher,
}

type Reading<'e> = FuturesOrdered<BoxFuture<'e, Result<Change, KeyValueError>>>;

impl RunningWatch {
    /// Forwards changes until the watch is dropped or stopped, the connection is lost, the bucket moves to another node, or a
    /// value can't be read.
    async fn forward(self, mut sink: PubSubSink, mut stream: PubSubStream, stop: CancellationToken) {
        let mut check = interval(CHECK_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reading = Reading::new();
        // The client's own queue has no bound, so it is always drained.
        let mut changed = VecDeque::new();
        // In a burst, each key waits only once, because its latest value is read.
        let mut merged = std::collections::BTreeSet::<String>::new();

        loop {
            while reading.len() < READ_AT_ONCE
                && let Some(key) = changed.pop_front().or_else(|| merged.pop_first())
            {
                reading.push_back(self.read(key).boxed());
            }

            tokio::select! {
                () = stop.cancelled() => return,
                () = self.watcher.receiver_dropped() => return,
                notified = stream.next() => match notified {
                    Some(notified) => match self.key(&notified) {
                        Some(key) if merged.len() >= MERGED_KEYS_MAX && !merged.contains(&key) => self.watcher.count_dropped(),
                        Some(key) if changed.len() >= CHANGES_LEN_MAX || !merged.is_empty() => drop(merged.insert(key)),
                        key => changed.extend(key),
                    },
                    None => return,
                },
                Some(read) = reading.next() => match read {
                    Ok(change) => drop(self.watcher.offer(change)),
                    // Another client stored something else than a string under this name.
                    Err(error @ KeyValueError::Backend(_)) => {
                        let error = error_chain(&error);
                        tracing::debug!(error, bucket = %self.bucket, "skipped a changed key whose Redis type is not \
                            string");
                    }
                    Err(error) => {
                        let error = error_chain(&error);
                        tracing::warn!(error, bucket = %self.bucket, "failed to read a changed key, so the watch on \
                            the bucket ends");
                        return;
                    }
                },
                _ = check.tick() => match timeout(CHECK_WAIT, sink.ping::<Value>()).await {
                    Ok(Ok(_)) if self.is_at_its_server().await => {}
                    _ => return,
                },
            }
        }
    }

    async fn is_at_its_server(&self) -> bool {
        let current = self.servers.primary(&self.names.index()).await;
        current.is_ok_and(|current| Arc::ptr_eq(&current, &self.server))
    }

    /// The key of a notification, if this watch covers it.
    fn key(&self, notified: &Msg) -> Option<String> {
        let key = notified.get_channel_name().strip_prefix(&self.channel)?;
        let is_watched = key.starts_with(&self.watch.prefix) && (self.watch.takes)(key);
        (is_watched && !IGNORED_EVENTS.contains(&notified.get_payload_bytes())).then(|| key.to_owned())
    }

    async fn read(&self, key: String) -> Result<Change, KeyValueError> {
        let mut get = redis::cmd("GET");
        let stored = self.names.value(&self.bucket, &key)?;
        let read = self
            .servers
            .send(&stored, get.arg(&stored), Instant::now() + self.timeout)
            .await;
        let value = bytes_of(
            read.map_err(|failure| error::of_sent(failure, self.timeout))?,
            "GET",
        )?;
        Ok(Change::once(key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_that_are_set_stay_set() {
        for (current, wanted) in [
            ("", Some("Kg$xe")),
            ("KA", None),
            ("AKE", None),
            ("AE", Some("AEK")),
            ("Ex", Some("ExKg$e")),
            ("gxe$K", None),
        ] {
            assert_eq!(with_needed(current).as_deref(), wanted, "{current}");
        }
    }
}
