//! Deliveries of JetStream consumers: how one is acknowledged ([`AckHandle`]), and which ones are not settled yet
//! ([`UnsettledDeliveries`]).
//!
//! Owns the delay after which a refused delivery is returned to the server. The server could delay it itself, but
//! sometimes (seen with 2.15, for a consumer's first delivery) redelivers it only after the acknowledgement timeout.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_nats::{Message, Subject};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::jetstream::Failure;
use crate::link::{Connection, Link};

/// Acknowledges one delivery, on the current connection.
pub(crate) struct AckHandle<T> {
    link: Arc<Link<T>>,
    /// The subject of its acknowledgements, which identifies the delivery.
    pub(crate) subject: Subject,
    pub(crate) delivered: Delivered,
}

impl<T: Clone + Send + Sync + 'static> AckHandle<T> {
    /// `None` if no consumer delivered the message.
    pub(crate) fn of(link: &Arc<Link<T>>, message: &Message) -> Option<Self> {
        let subject = message.reply.clone()?;
        let delivered = Delivered::read(&subject)?;
        Some(Self {
            link: link.clone(),
            subject,
            delivered,
        })
    }

    /// Sends an acknowledgement without waiting for the server. If it is lost, the message is redelivered.
    pub(crate) async fn send(&self, word: &'static str) {
        if let Ok((connection, _)) = self.link.connection().await {
            let sent = connection.publish(self.subject.clone(), None, None, word.into());
            drop(sent.await);
        }
    }

    /// Sends an acknowledgement, and waits until the server has confirmed it.
    pub(crate) async fn send_confirmed(&self, word: &'static str) -> Result<(), Failure> {
        let confirmed = async {
            let (connection, _) = self.link.connection().await?;
            Ok(connection
                .request(self.subject.clone(), None, word.into())
                .await?)
        };
        let confirmed = self.link.within(self.link.deadline(), confirmed).await;
        confirmed.map(drop)
    }
}

/// The unsettled deliveries of one member of a group. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct UnsettledDeliveries(Arc<Shared>);

#[derive(Default)]
struct Shared {
    acks: Mutex<Acks>,
    /// Notified when a delivery is to be returned.
    told: Notify,
    /// Notified when a held delivery is settled, refused or dropped.
    freed: Notify,
}

#[derive(Default)]
struct Acks {
    held: HashSet<String>,
    /// Refused deliveries, by the time when they are to be returned.
    refused: BTreeSet<(Instant, String)>,
    /// Deliveries that are to be returned immediately.
    due: Vec<String>,
}

impl UnsettledDeliveries {
    pub(crate) fn add(&self, acks: &str) {
        self.0.acks.lock().held.insert(acks.to_owned());
    }

    pub(crate) fn remove(&self, acks: &str) {
        self.0.acks.lock().held.remove(acks);
        self.0.freed.notify_one();
    }

    /// The number of deliveries that wait for a handler, or are being handled.
    pub(crate) fn held(&self) -> usize {
        self.0.acks.lock().held.len()
    }

    /// Waits until [`Self::held`] may have fallen. Only one task may wait.
    pub(crate) async fn freed(&self) {
        self.0.freed.notified().await;
    }

    /// A delivery was dropped, and is to be returned as soon as possible.
    pub(crate) fn give_up(&self, acks: &str) {
        let mut all = self.0.acks.lock();
        all.held.remove(acks);
        all.due.push(acks.to_owned());
        drop(all);
        self.0.told.notify_one();
        self.0.freed.notify_one();
    }

    /// A delivery was refused, and is to be returned after `delay`.
    pub(crate) fn refuse(&self, acks: &str, delay: Duration) {
        let mut all = self.0.acks.lock();
        all.held.remove(acks);
        all.refused.insert((Instant::now() + delay, acks.to_owned()));
        drop(all);
        self.0.told.notify_one();
        self.0.freed.notify_one();
    }

    /// Waits until a refused or dropped delivery is to be returned. Only one task may wait.
    pub(crate) async fn due(&self) {
        loop {
            let next = {
                let mut all = self.0.acks.lock();
                let now = Instant::now();
                while all.refused.first().is_some_and(|(due, _)| *due <= now) {
                    let due = all.refused.pop_first();
                    all.due.extend(due.map(|(_, acks)| acks));
                }
                if !all.due.is_empty() {
                    return;
                }
                all.refused.first().map(|(due, _)| *due)
            };
            tokio::select! {
                () = self.0.told.notified() => {}
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            }
        }
    }

    /// Returns all due deliveries to the server, for any member of the group. If this fails, the server redelivers them
    /// after their timeout.
    pub(crate) async fn give_back(&self, connection: Option<&Connection>) {
        let due = std::mem::take(&mut self.0.acks.lock().due);
        let Some(connection) = connection else { return };
        for acks in due {
            drop(connection.publish(acks.into(), None, None, "-NAK".into()).await);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        let all = self.0.acks.lock();
        all.held.is_empty() && all.refused.is_empty() && all.due.is_empty()
    }

    /// Restarts the acknowledgement timeouts of all deliveries.
    pub(crate) async fn renew(&self, connection: &Connection) {
        let held: Vec<_> = {
            let all = self.0.acks.lock();
            let refused = all.refused.iter().map(|(_, acks)| acks);
            all.held.iter().chain(refused).cloned().collect()
        };
        for acks in held {
            // If this is lost, the server redelivers the message.
            drop(connection.publish(acks.into(), None, None, "+WPI".into()).await);
        }
    }
}

/// The details of a delivery that are encoded in its acknowledgement subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delivered {
    /// The number of this attempt, from 1.
    pub(crate) attempt: u32,
    /// The message's sequence in the stream.
    pub(crate) sequence: u64,
    /// The number of this delivery among all deliveries of the consumer, from 1.
    pub(crate) number: u64,
    /// When the stream stored the message, in nanoseconds since 1970.
    pub(crate) stored_at_ns: u64,
}

impl Delivered {
    /// Reads `$JS.ACK.[DOMAIN.ACCOUNT.]STREAM.CONSUMER.DELIVERED.SEQUENCE.SEQUENCE.TIME.PENDING`. More tokens may
    /// follow the long form.
    pub(crate) fn read(acks: &str) -> Option<Self> {
        let tokens: Vec<_> = acks.split('.').collect();
        let (attempt, sequence, number, time) = match tokens[..] {
            ["$JS", "ACK", _, _, delivered, sequence, number, time, _] => (delivered, sequence, number, time),
            ["$JS", "ACK", _, _, _, _, delivered, sequence, number, time, _, ..] => {
                (delivered, sequence, number, time)
            }
            _ => return None,
        };
        Some(Self {
            attempt: attempt.parse().ok()?,
            sequence: sequence.parse().ok()?,
            number: number.parse().ok()?,
            stored_at_ns: time.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_count_is_parsed_from_the_ack_subject() {
        for (acks, delivered) in [
            ("$JS.ACK.weft.mailer.3.10.4.1700000000.0", Some((3, 10))),
            (
                "$JS.ACK.hub.ACCOUNT.weft.mailer.2.10.4.1700000000.0",
                Some((2, 10)),
            ),
            (
                "$JS.ACK._.ACCOUNT.weft.mailer.2.11.4.1700000000.0.token",
                Some((2, 11)),
            ),
            ("$JS.ACK.weft.mailer.x.10.4.1700000000.0", None),
            ("_INBOX.a.1", None),
        ] {
            let delivered = delivered.map(|(attempt, sequence)| Delivered {
                attempt,
                sequence,
                number: 4,
                stored_at_ns: 1_700_000_000,
            });
            assert_eq!(Delivered::read(acks), delivered, "{acks}");
        }
    }
}
