//! In-process messaging, for tests and for a single host.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::{
    Delivery, Guarantee, INBOX, Listen, Message, Messaging, MessagingError, Refused, Scope, Subscriber,
    Subscription, matches, subscription,
};
use crate::queue::Queued as _;

/// The maximum number of subscriptions with wildcards of one backend: each message is compared with all of them.
const WILDCARDS_MAX: usize = 10_000;
/// The maximum number of all subscriptions of one backend. It is above the number of subjects that an app's connections follow.
const SUBSCRIPTIONS_MAX: usize = 200_000;
/// The maximum number of requests that wait for replies at once.
pub const REQUESTS_MAX: usize = 65_536;

/// How long a publish waits for room. A handler that publishes to its own full queue would otherwise wait for itself.
const ROOM_WAIT: Duration = Duration::from_secs(5);

/// In-memory messaging, at most once. A publish waits until each group has room. Only a subscriber without a group, such as a
/// held connection, loses messages when its queue is full.
#[derive(Default)]
pub struct MemoryMessaging(Arc<Mutex<Broker>>);

#[derive(Default)]
struct Broker {
    closed: bool,
    /// The last id given to a subscription or a request.
    next: u64,
    /// The subscriptions by their subject and id. A pattern with wildcards is listed under the empty subject.
    listeners: BTreeMap<(String, u64), Listener>,
    /// The pending requests, by the full subject of the reply.
    requests: HashMap<String, oneshot::Sender<Message>>,
    /// For the round-robin within groups.
    turn: usize,
}

struct Listener {
    pattern: String,
    group: Option<String>,
    subscriber: Subscriber,
}

/// Removes a subscription or a request on drop.
struct Guard<F: FnOnce(&mut Broker) + Send>(Weak<Mutex<Broker>>, Option<F>);

impl MemoryMessaging {
    /// Creates a backend without subscriptions.
    pub fn new() -> Self {
        Self::default()
    }

    fn open(&self) -> Result<MutexGuard<'_, Broker>, MessagingError> {
        let broker = self.0.lock();
        if broker.closed {
            return Err(MessagingError::Closed);
        }
        Ok(broker)
    }

    /// Gives the message to all groups, or to none.
    async fn publish_when_room(&self, scope: &Scope, message: Message) -> Result<(), MessagingError> {
        message.check()?;
        let full = scope.subject(&message.subject)?;
        if let Some(reply_to) = &message.reply_to {
            scope.subject(reply_to)?;
        }

        let delivery = Delivery::once(message);
        let weight = delivery.weight();
        let mut deadline = None;
        loop {
            let members = {
                let mut broker = self.open()?;
                if let Some(request) = broker.requests.remove(&full) {
                    // The requester may have given up.
                    drop(request.send(delivery.message));
                    return Ok(());
                }
                let Some(members) = broker.full_group(&full, weight) else {
                    broker.deliver(&full, &delivery.message);
                    return Ok(());
                };
                members
            };

            let rooms = members.iter().map(|member| member.wait_for_room(weight).boxed());
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + ROOM_WAIT);
            if timeout_at(deadline, future::select_all(rooms)).await.is_err() {
                return Err(MessagingError::Overloaded);
            }
        }
    }

    /// Sends a request. Returns the receiver of its reply, and a guard that removes the request.
    fn ask(
        &self,
        scope: &Scope,
        mut message: Message,
    ) -> Result<(oneshot::Receiver<Message>, impl Send + use<>), MessagingError> {
        message.check()?;
        let full = scope.subject(&message.subject)?;
        let mut broker = self.open()?;
        if broker.requests.len() >= REQUESTS_MAX {
            return Err(MessagingError::Overloaded);
        }
        let (answer, answered) = oneshot::channel();
        let name = broker.name();
        let inbox = format!("{}.{name}", scope.inbox()?);
        message.reply_to = Some(format!("{INBOX}.{name}"));
        match broker.deliver(&full, &message) {
            Delivered { heard: 0, .. } => {
                return Err(MessagingError::NoResponders {
                    subject: message.subject,
                });
            }
            Delivered { queued: 0, .. } => return Err(MessagingError::Overloaded),
            _ => broker.requests.insert(inbox.clone(), answer),
        };
        let forget = move |broker: &mut Broker| drop(broker.requests.remove(&inbox));
        Ok((answered, Guard(Arc::downgrade(&self.0), Some(forget))))
    }

    fn subscribe_now(&self, scope: &Scope, listen: Listen) -> Result<Subscription, MessagingError> {
        listen.check_group()?;
        let pattern = scope.pattern(&listen.pattern)?;
        let mut broker = self.open()?;
        let has_wildcard = pattern.contains(['*', '>']);
        if broker.listeners.len() >= SUBSCRIPTIONS_MAX
            || has_wildcard && listed_under(&broker.listeners, "").count() >= WILDCARDS_MAX
        {
            return Err(MessagingError::Overloaded);
        }
        let (subscriber, subscription) = subscription(listen.queue_len);
        let name = (
            if has_wildcard {
                String::new()
            } else {
                pattern.clone()
            },
            broker.name(),
        );
        let listener = Listener {
            pattern,
            group: listen.group,
            subscriber,
        };
        broker.listeners.insert(name.clone(), listener);
        let leave = move |broker: &mut Broker| drop(broker.listeners.remove(&name));
        Ok(subscription.until(Guard(Arc::downgrade(&self.0), Some(leave))))
    }
}

/// How many groups and single subscribers matched a message, and how many of them have it in a queue.
#[derive(Default)]
struct Delivered {
    heard: usize,
    queued: usize,
}

impl Broker {
    fn name(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// The members of a group in which no queue has room for a message of this weight on the subject `full`.
    fn full_group(&self, full: &str, weight: usize) -> Option<Vec<Subscriber>> {
        let listeners = || listeners_of(&self.listeners, full);
        let mut blocked =
            listeners().filter(|listener| listener.group.is_some() && listener.subscriber.is_full(weight));

        blocked.find_map(|blocked| {
            let members = listeners().filter(|listener| listener.group == blocked.group);
            let members = Vec::from_iter(members.map(|member| member.subscriber.clone()));
            members
                .iter()
                .all(|member| member.is_full(weight))
                .then_some(members)
        })
    }

    fn deliver(&mut self, full: &str, message: &Message) -> Delivered {
        let mut delivered = Delivered::default();
        let mut groups: BTreeMap<&str, Vec<&Subscriber>> = BTreeMap::new();
        for listener in listeners_of(&self.listeners, full) {
            match &listener.group {
                Some(group) => groups.entry(group).or_default().push(&listener.subscriber),
                None => delivered.count(&[&listener.subscriber], message),
            }
        }
        self.turn = self.turn.wrapping_add(1);
        for members in groups.values_mut() {
            let turn = self.turn % members.len();
            members.rotate_left(turn);
            delivered.count(members, message);
        }
        delivered
    }
}

fn listeners_of<'l>(
    listeners: &'l BTreeMap<(String, u64), Listener>,
    full: &'l str,
) -> impl Iterator<Item = &'l Listener> {
    listed_under(listeners, "")
        .filter(move |listener| matches(&listener.pattern, full))
        .chain(listed_under(listeners, full))
}

fn listed_under<'l>(
    listeners: &'l BTreeMap<(String, u64), Listener>,
    subject: &str,
) -> impl Iterator<Item = &'l Listener> {
    listeners
        .range((subject.to_owned(), 0)..=(subject.to_owned(), u64::MAX))
        .map(|(_, listener)| listener)
}

impl Delivered {
    /// Queues a message for the first of `members` that has room.
    fn count(&mut self, members: &[&Subscriber], message: &Message) {
        self.heard += 1;
        let mut delivery = Delivery::once(message.clone());
        for member in members {
            match member.try_send(delivery) {
                Ok(()) => {
                    self.queued += 1;
                    return;
                }
                Err(Refused::Full(refused) | Refused::Gone(refused)) => delivery = *refused,
            }
        }
        if let Some(first) = members.first() {
            first.count_dropped();
        }
    }
}

impl Messaging for MemoryMessaging {
    fn guarantee(&self) -> Guarantee {
        Guarantee::AtMostOnce
    }

    fn publish<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
    ) -> BoxFuture<'a, Result<(), MessagingError>> {
        self.publish_when_room(scope, message).boxed()
    }

    fn request<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Message, MessagingError>> {
        async move {
            let subject = message.subject.clone();
            let (answered, _waits) = self.ask(scope, message)?;
            match tokio::time::timeout(timeout, answered).await {
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(_)) => Err(MessagingError::Closed),
                Err(_) => Err(MessagingError::Timeout { subject }),
            }
        }
        .boxed()
    }

    fn subscribe<'a>(
        &'a self,
        scope: &'a Scope,
        listen: Listen,
    ) -> BoxFuture<'a, Result<Subscription, MessagingError>> {
        future::ready(self.subscribe_now(scope, listen)).boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<(), MessagingError>> {
        future::ready(self.open().map(drop)).boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        let mut broker = self.0.lock();
        broker.closed = true;
        broker.listeners.clear();
        broker.requests.clear();
        future::ready(()).boxed()
    }
}

impl<F: FnOnce(&mut Broker) + Send> Drop for Guard<F> {
    fn drop(&mut self) {
        if let (Some(broker), Some(leave)) = (self.0.upgrade(), self.1.take()) {
            leave(&mut broker.lock());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dropped_subscribers_and_requests_are_removed_from_the_broker() {
        let broker = MemoryMessaging::new();
        let scope = Scope::shared();
        let listens = broker.subscribe(&scope, Listen::to("a")).await.unwrap();
        let asks = broker.request(&scope, Message::new("a", "?"), Duration::from_secs(60));
        assert!(asks.now_or_never().is_none());
        assert!(broker.0.lock().requests.is_empty());
        drop(listens);
        assert!(broker.0.lock().listeners.is_empty());
    }

    #[tokio::test]
    async fn message_skips_group_members_with_a_full_queue() {
        let broker = MemoryMessaging::new();
        let scope = Scope::shared();
        let listen = |queue_len| Listen::to("a").in_group("g").with_queue(queue_len);
        let _narrow = broker.subscribe(&scope, listen(1)).await.unwrap();
        let wide = broker.subscribe(&scope, listen(20)).await.unwrap();
        for _ in 0..20 {
            broker.publish(&scope, Message::new("a", "")).await.unwrap();
        }
        assert_eq!(wide.dropped(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn publish_waits_for_room_in_each_group_or_reaches_none() {
        let broker = MemoryMessaging::new();
        let scope = Scope::shared();
        let listen = |group, len| broker.subscribe(&scope, Listen::to("a").in_group(group).with_queue(len));
        let mut narrow = listen("narrow", 1).await.unwrap();
        let mut wide = listen("wide", 9).await.unwrap();
        let publish = |body| broker.publish(&scope, Message::new("a", body));

        publish("first").await.unwrap();
        assert!(matches!(
            publish("refused").await,
            Err(MessagingError::Overloaded)
        ));
        let (published, _) = tokio::join!(publish("second"), narrow.next());
        published.unwrap();

        assert_eq!(narrow.next().await.unwrap().message.body, "second");
        for body in ["first", "second"] {
            assert_eq!(wide.next().await.unwrap().message.body, body);
        }
        assert_eq!(narrow.dropped() + wide.dropped(), 0);
    }
}
