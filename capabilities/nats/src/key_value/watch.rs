//! Watches keys by a consumer of the bucket's stream: at least once, and one member of a group gets each change.
//!
//! Owns the consumer, which its group shares, and pulls from it on the current connection. If that is lost, the watch
//! ends, and the caller may start a new one, which continues where this one stopped. The stream has only the last value
//! of each key, so earlier ones may be skipped. A deleted key leaves a marker or a tombstone ([`super::stream`]).
//! After a tombstone, the deletion is notified once the key is gone.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use async_nats::Message;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use weft_capabilities::key_value::watch::{Settle, Watcher, changes};
use weft_capabilities::{Bucket, Change, Changes, KeyValueError, Watch};

use super::NatsKeyValue;
use super::name::{Named, Names};
use super::stream::{MARK_AGE_MAX, MARKER, Stream, has_value};
use crate::deliveries::{AckHandle, Delivered, UnsettledDeliveries};
use crate::forward::{Event, Forwarder, Upkeep};
use crate::jetstream::{Failure, hash, nanos};
use crate::link::{Connection, Link};
use crate::pull::Pull;

/// The maximum number of watches of one store.
pub(super) const WATCHES_MAX: usize = 256;
/// The maximum number of changes of a member besides those in its queue: each may have 8 MiB.
const AHEAD_MAX: usize = 16;
/// The maximum number of unsettled changes of a group, over all its members.
const UNSETTLED_MAX: usize = 1_000;
/// How often a change is delivered before it is given up: with the pauses in between, for some two minutes.
const DELIVERIES_MAX: u32 = 8;
/// The acknowledgement timeout. The host extends it while a change is being handled.
const ACK_WAIT: Duration = Duration::from_secs(30);
/// The pause before a tombstone's key is checked again, because the key's deletion may still be in progress.
const GONE_PAUSE: Duration = Duration::from_millis(100);
/// How long a change may have waited on this host without a check for a later change, which costs one read.
const FRESH_FOR: Duration = Duration::from_millis(50);

impl NatsKeyValue {
    pub(super) async fn watch(&self, bucket: &Bucket, watch: Watch) -> Result<Changes, KeyValueError> {
        let names = Names::of(&self.prefix, bucket)?;
        let slot = self.watch_slots.take()?;
        let watch_member = WatchMember {
            link: self.link.clone(),
            consumer: consumer(&watch, &names.filter_all()),
            names,
            watch,
            unsettled: UnsettledDeliveries::default(),
        };
        let joined = self.link.within(self.link.deadline(), watch_member.join()).await;
        let member = joined?;
        let (watcher, changes) = changes();
        let stop = self.watching.child_token();
        let task = watch_member.forward(member, watcher, stop.clone(), self.watching.clone());
        let task = async move {
            task.await;
            drop(slot);
        };
        self.watches.spawn_on(task, &self.runtime);
        Ok(changes.until(stop.drop_guard()))
    }
}

/// The name of a group's consumer: the same on each host, and different for other keys.
fn consumer(watch: &Watch, filter: &str) -> String {
    let text = format!("{}\n{filter}\n{}", watch.group, watch.prefix);
    format!("weft-watch-{}", hash(&text, 16))
}

/// A member of a group.
struct WatchMember {
    link: Arc<Link<Arc<Stream>>>,
    names: Names,
    consumer: String,
    watch: Watch,
    unsettled: UnsettledDeliveries,
}

/// A member's subscription on one connection.
struct Member {
    stream: Arc<Stream>,
    pull: Pull,
}

impl WatchMember {
    /// Creates the consumer if it is missing, and subscribes. Changes arrive from when this returns.
    async fn join(&self) -> Result<Member, Failure> {
        let (connection, stream) = self.link.connection().await?;
        stream.allow_message_ttl(&connection).await?;
        let config = json!({
            "name": self.consumer,
            "durable_name": self.consumer,
            "filter_subject": self.names.filter_all(),
            "deliver_policy": "new",
            "ack_policy": "explicit",
            "ack_wait": nanos(ACK_WAIT),
            // The client counts the attempts, because the server would drop the change silently.
            "max_deliver": -1,
            "max_ack_pending": UNSETTLED_MAX,
            // Tombstones are not stored for longer.
            "inactive_threshold": nanos(MARK_AGE_MAX),
        });
        let pull = Pull::begin(connection, stream.name(), &self.consumer, &config, AHEAD_MAX).await?;
        Ok(Member { stream, pull })
    }

    /// Forwards changes until the watch ends or the connection is lost. Then extends the timeouts of unsettled changes
    /// until they are settled.
    async fn forward(
        self,
        Member { stream, mut pull }: Member,
        watcher: Watcher,
        stop: CancellationToken,
        closing: CancellationToken,
    ) {
        let mut upkeep = Upkeep::new(self.link.clone(), self.unsettled.clone(), ACK_WAIT);
        {
            let mut forwarder = Forwarder::<_, Change, _>::new(&mut upkeep, &watcher);
            while let Event::Pulled(message) = forwarder.next(&mut pull, pending(), &stop).await {
                forwarder.extend(self.change(&stream, &pull.connection, message).await);
            }
        }
        drop(watcher);
        // Return the pulled messages to the server, so that other members of the group get them.
        for acks in pull.last().await.into_iter().filter_map(|message| message.reply) {
            self.unsettled.give_up(&acks);
        }
        upkeep.finish(&closing).await;
    }

    /// The change of a message, if this watch covers it. Otherwise settles the message.
    async fn change(&self, stream: &Stream, connection: &Connection, message: Message) -> Option<Change> {
        let ack = AckHandle::of(&self.link, &message)?;
        let Delivered {
            attempt, sequence, ..
        } = ack.delivered;
        self.unsettled.add(&ack.subject);
        let mut delivery = PendingDelivery {
            ack,
            unsettled: self.unsettled.clone(),
            is_settled: false,
            link: self.link.clone(),
            subject: message.subject.to_string(),
            arrived: Instant::now(),
        };

        let named = self.names.read(&message.subject);
        let is_watched = |key: &str| key.starts_with(&self.watch.prefix);
        // An expiry is not notified. It shows as a marker of the server, or as a value that a crash has revived.
        let is_expiry = message.headers.as_ref().is_some_and(|headers| {
            headers.get(MARKER).is_some() || has_value(headers) && !stream.is_live(&message)
        });

        let (key, value) = match named.filter(|_| !is_expiry) {
            Some(Named::Key(key)) if is_watched(&key) => {
                let headers = message.headers.unwrap_or_default();
                (key, has_value(&headers).then_some(message.payload))
            }
            Some(Named::Tombstone(key, subject)) if is_watched(&key) => {
                let last = async { stream.last(connection, &subject).await };
                let last = self.link.within(self.link.deadline(), last).await;
                delivery.subject = subject;
                match last {
                    Ok(last) if last.sequence == 0 => (key, None),
                    // The key was set again, and that write has its own notification.
                    Ok(last) if last.sequence > sequence => {
                        delivery.settle("+ACK").await;
                        return None;
                    }
                    // Its deletion may be in progress, or have failed.
                    _ if attempt < DELIVERIES_MAX => {
                        delivery.refuse(GONE_PAUSE * attempt);
                        return None;
                    }
                    _ => {
                        delivery.settle("+TERM").await;
                        return None;
                    }
                }
            }
            _ => {
                delivery.settle("+ACK").await;
                return None;
            }
        };

        if attempt > DELIVERIES_MAX {
            tracing::warn!(
                key,
                consumer = self.consumer,
                "dropped the notification of a changed key after too many delivery attempts"
            );
            delivery.settle("+TERM").await;
            return None;
        }

        Some(Change::kept(key, value, attempt, delivery))
    }
}

/// A delivery that is not settled yet. If it is dropped, another member of the group gets it at once.
struct PendingDelivery {
    ack: AckHandle<Arc<Stream>>,
    unsettled: UnsettledDeliveries,
    /// Whether it was acknowledged or refused.
    is_settled: bool,
    link: Arc<Link<Arc<Stream>>>,
    /// The subject of the key.
    subject: String,
    arrived: Instant,
}

impl PendingDelivery {
    /// Acknowledges it without waiting for the server. If that is lost, the change is redelivered.
    async fn settle(&mut self, word: &'static str) {
        self.is_settled = true;
        self.ack.send(word).await;
    }

    /// Acknowledges it, and waits until the server has confirmed that.
    async fn settle_confirmed(&mut self, word: &'static str) -> Result<(), KeyValueError> {
        self.is_settled = true;
        Ok(self.ack.send_confirmed(word).await?)
    }

    /// Asks for the change to be redelivered after `delay`.
    fn refuse(&mut self, delay: Duration) {
        self.is_settled = true;
        self.unsettled.refuse(&self.ack.subject, delay);
    }
}

impl Drop for PendingDelivery {
    fn drop(&mut self) {
        if self.is_settled {
            self.unsettled.remove(&self.ack.subject)
        } else {
            self.unsettled.give_up(&self.ack.subject)
        }
    }
}

impl Settle for PendingDelivery {
    fn is_retried_on_failure(&self) -> bool {
        self.ack.delivered.attempt < DELIVERIES_MAX
    }

    /// The server forgets a pending change when its key is written again, and gives the later change to any member.
    fn is_outdated(&self) -> BoxFuture<'_, bool> {
        async move {
            let Delivered {
                attempt, sequence, ..
            } = self.ack.delivered;
            if attempt == 1 && self.arrived.elapsed() < FRESH_FOR {
                return false;
            }

            let read = |(connection, stream): (Connection, Arc<Stream>)| async move {
                stream.last(&connection, &self.subject).await
            };
            // A change is delivered at least once, so it is not skipped in doubt.
            let last = self.link.read(self.link.deadline(), read).await;
            last.is_ok_and(|last| last.sequence > sequence)
        }
        .boxed()
    }

    fn ack(mut self: Box<Self>) -> BoxFuture<'static, Result<(), KeyValueError>> {
        async move { self.settle_confirmed("+ACK").await }.boxed()
    }

    fn nak(mut self: Box<Self>, delay: Duration) -> BoxFuture<'static, Result<(), KeyValueError>> {
        async move {
            if self.is_retried_on_failure() {
                self.refuse(delay);
                return Ok(());
            }
            self.settle_confirmed("+TERM").await
        }
        .boxed()
    }
}
