//! The lattice over NATS.
//!
//! This module wraps a [`Client`], handles its events and works around four behaviours of async-nats. async-nats queues
//! 2,048 messages while it is disconnected, so this module rejects messages instead. Its sends can block indefinitely,
//! so each send has a timeout. It leaks requests that get no reply, so replies use a separate inbox and table. It
//! panics on line breaks in header values, so no headers are sent.
//!
//! A host has a connection for each [`Role`], so that bulk data does not delay heartbeats. A request is sent on the
//! connection that receives its reply, because NATS reports "no responders" only to that connection.

mod batches;
mod messages;
mod send;
mod serve;
mod settings;

use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::{Event, StatusCode};
use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};
use weft_nats_client::{Client, Subscriber};

use self::batches::{Outbox, deliver_replies};
pub use self::messages::{NatsMessage, NatsSubscription};
use self::send::Sender;
pub use self::settings::{
    Auth, CurrentServers, NatsError, NatsSettings, Probe, Role, Tls, User, address_in, login_in, probe,
};
use super::replies::{Replies, ReplyResult, Waiting};
use super::{Handler, Served, Serving, Subscription, Transport, TransportError, check_len, subscription};
use crate::subject::Subject;

/// How long a message may wait for room in the client's queue, which empties as fast as the server reads.
const SEND_WAIT: Duration = Duration::from_secs(1);

/// How long the server has to register a subscription.
const BARRIER_WAIT: Duration = Duration::from_secs(5);

/// The end of a subject that no server accepts, because `>` must be the last token.
const INVALID_END: &str = ".>.invalid";

/// How often the round trip to the server is measured: two messages, which idle hosts hardly notice.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(30);

/// A host's connection for one role. Clones share it.
#[derive(Clone)]
pub struct NatsTransport(Arc<Inner>);

struct Inner {
    sender: Sender,
    /// `<prefix>.<random>`. The subject of a reply ends with the token of its request.
    inbox: String,
    replies: Replies,
    /// Batches of requests, once they are enabled.
    batches: OnceLock<Arc<Outbox>>,
    /// Batches of replies.
    answers: Arc<Outbox>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct Counters {
    connects: AtomicU64,
    disconnects: AtomicU64,
    slow_consumers: AtomicU64,
    server_errors: AtomicU64,
    /// The errors that [`NatsTransport::settled_server_errors`] has caused.
    marker_errors: watch::Sender<()>,
    send_timeouts: AtomicU64,
    strays: AtomicU64,
    refused: AtomicU64,
    unanswerable: AtomicU64,
    batches: AtomicU64,
    batched: AtomicU64,
    /// In nanoseconds; 0 before the first measurement.
    round_trip: AtomicU64,
    /// Why a server and this client have rejected each other since the connection was lost.
    refusal: Mutex<Option<&'static str>>,
}

/// Who can connect to a NATS server without a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exposure {
    /// The server requires a login.
    Nobody,
    /// The processes of the server's machine.
    Loopback,
    /// Everybody who can reach the server.
    Network,
}

/// Counters of one connection since the start, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NatsStats {
    /// Whether there is a connection.
    pub connected: bool,
    /// Times that a connection was made, including the first.
    pub connects: u64,
    /// Times that it was lost.
    pub disconnects: u64,
    /// Times that messages were dropped since a subscription's queue was full.
    pub slow_consumers: u64,
    /// Errors that the server reported, such as missing permissions.
    pub server_errors: u64,
    /// Messages that were not sent since the client's queue was full for too long.
    pub send_timeouts: u64,
    /// Messages that were rejected because there was no connection or the queue was full.
    pub refused: u64,
    /// Replies that no request waited for.
    pub strays: u64,
    /// Requests without a valid reply subject.
    pub unanswerable: u64,
    /// Batches that were sent.
    pub batches: u64,
    /// Requests and replies in them.
    pub batched: u64,
    /// Requests that wait for a reply.
    pub waiting: u64,
    /// The last measured round-trip time to the server.
    pub round_trip: Option<Duration>,
}

impl NatsTransport {
    /// Connects to one of the servers. A connection that is lost later is re-established automatically.
    ///
    /// # Errors
    /// If no server answers, if it rejects the connection, or if a file can't be read.
    pub async fn connect(settings: &NatsSettings) -> Result<Self, NatsError> {
        let replies = Replies::default();
        let counters = Arc::<Counters>::default();
        let events = (replies.clone(), counters.clone());
        let role = settings.role;
        let on_event = move |event: &Event| on_event(role, &events.0, &events.1, event);
        let client = Client::connect(settings.for_client()?, on_event).await;
        let client = client.map_err(|error| settings.failure(error))?;
        let inbox = format!("{}.{:016x}", settings.inbox, rand::random::<u64>());
        let replied = client.subscribe(&format!("{inbox}.*"), None).await?;
        let sender = Sender {
            client,
            counters: counters.clone(),
        };
        let answers = Arc::new(Outbox::answers(sender.clone()));
        let transport = Self(Arc::new(Inner {
            sender,
            inbox,
            replies: replies.clone(),
            batches: OnceLock::new(),
            answers: answers.clone(),
            tasks: Mutex::default(),
        }));
        transport.spawn(answers.run());
        let path = transport.path();
        transport.spawn(receive_replies(replied, replies, counters));
        transport.spawn(measure_round_trips(path));
        transport.barrier().await?;
        Ok(transport)
    }

    /// The version of the server that it is connected to.
    pub fn server_version(&self) -> String {
        self.0.sender.client.current().server_info().version
    }

    /// The addresses of the configured servers, and of the servers that the cluster has announced.
    pub async fn known_servers(&self) -> Vec<String> {
        let known = tokio::time::timeout(SEND_WAIT, self.0.sender.client.servers()).await;
        known.iter().flatten().map(settings::address_of).collect()
    }

    /// Who can connect to that server without a login.
    pub fn exposure(&self) -> Exposure {
        let server = self.0.sender.client.current().server_info();
        let is_local =
            server.host == "localhost" || server.host.parse().is_ok_and(|host: IpAddr| host.is_loopback());
        match (server.auth_required, is_local) {
            (true, _) => Exposure::Nobody,
            (false, true) => Exposure::Loopback,
            (false, false) => Exposure::Network,
        }
    }

    /// Measures the round-trip time to the server.
    ///
    /// # Errors
    /// If there is no connection, or if it takes more than some seconds.
    pub async fn round_trip(&self) -> Result<Duration, TransportError> {
        self.path().round_trip().await
    }

    /// The number of errors that the server has reported, including the refusals of all earlier subscriptions.
    ///
    /// The client reports errors from a separate task, so they can arrive after a reply that the server sent later. This
    /// therefore causes one more error, which is harmless and is not counted, and waits for it.
    ///
    /// # Errors
    /// If the server does not answer.
    pub async fn settled_server_errors(&self) -> Result<u64, TransportError> {
        let Sender { client, counters } = &self.0.sender;
        let mut reported = counters.marker_errors.subscribe();
        let settled = async {
            let _invalid = client
                .subscribe(&format!("{}{INVALID_END}", self.0.inbox), None)
                .await
                .ok()?;
            reported.changed().await.ok()
        };
        match tokio::time::timeout(BARRIER_WAIT, settled).await {
            Ok(Some(())) => Ok(counters.server_errors.load(Relaxed)),
            Ok(None) => Err(TransportError::Disconnected),
            Err(_) => Err(TransportError::Timeout {
                subject: Subject::of_inbox(&self.0.inbox),
                may_have_started: false,
            }),
        }
    }

    /// Counters since the start.
    pub fn stats(&self) -> NatsStats {
        let counters = &self.0.sender.counters;
        NatsStats {
            connected: self.is_connected(),
            connects: counters.connects.load(Relaxed),
            disconnects: counters.disconnects.load(Relaxed),
            slow_consumers: counters.slow_consumers.load(Relaxed),
            server_errors: counters.server_errors.load(Relaxed),
            send_timeouts: counters.send_timeouts.load(Relaxed),
            refused: counters.refused.load(Relaxed),
            strays: counters.strays.load(Relaxed),
            unanswerable: counters.unanswerable.load(Relaxed),
            batches: counters.batches.load(Relaxed),
            batched: counters.batched.load(Relaxed),
            waiting: self.0.replies.len() as u64,
            round_trip: Some(counters.round_trip.load(Relaxed))
                .filter(|nanos| *nanos > 0)
                .map(Duration::from_nanos),
        }
    }

    /// Whether the client believes that it is connected. A silent network failure is noticed only after a delay.
    pub fn is_connected(&self) -> bool {
        self.0.sender.client.is_connected()
    }

    /// Why a running server and this client have rejected each other since the connection was lost, if they have.
    pub fn refusal(&self) -> Option<String> {
        self.0.sender.counters.refusal.lock().map(str::to_owned)
    }

    /// Sends what is queued, and ends all that this connection serves and subscribes to.
    pub async fn close(&self) {
        self.0.answers.flush().await;
        let connection = self.0.sender.client.current();
        // Messages that the server does not accept within this time are lost.
        let _ = tokio::time::timeout(SEND_WAIT, connection.flush()).await;
        self.tasks().shutdown_now();
        let _ = tokio::time::timeout(SEND_WAIT, connection.drain()).await;
    }

    /// Waits until the server has processed everything that was sent before.
    async fn barrier(&self) -> Result<(), TransportError> {
        self.path().round_trip().await.map(drop)
    }

    fn path(&self) -> Path {
        Path {
            inbox: self.0.inbox.clone(),
            replies: self.0.replies.clone(),
            sender: self.0.sender.clone(),
        }
    }

    fn check(&self, subject: &Subject, payload: &Bytes) -> Result<(), TransportError> {
        if !self.0.sender.is_open() {
            return Err(TransportError::Disconnected);
        }
        check_len(subject, payload, self.payload_len_max())
    }

    fn register(&self, subject: &Subject, payload: &Bytes) -> Result<Waiting, TransportError> {
        self.check(subject, payload)?;
        self.0.replies.register(subject)
    }

    async fn send(
        &self,
        subject: &Subject,
        reply: Option<String>,
        payload: Bytes,
    ) -> Result<(), TransportError> {
        let len = payload.len();
        let sent = self
            .0
            .sender
            .send(subject.as_str().to_owned(), reply, payload)
            .await;
        sent.map_err(|unsent| unsent.of(subject, len, self.payload_len_max()))
    }

    fn tasks(&self) -> Tasks<'_> {
        Tasks(self.0.tasks.lock())
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks().0;
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}

/// The tasks of a connection, which end with it.
struct Tasks<'t>(parking_lot::MutexGuard<'t, JoinSet<()>>);

impl Tasks<'_> {
    fn shutdown_now(mut self) {
        self.0.abort_all();
    }
}

fn on_event(role: Role, replies: &Replies, counters: &Counters, event: &Event) {
    let count = |counter: &AtomicU64| counter.fetch_add(1, Relaxed);
    match event {
        Event::Connected => {
            count(&counters.connects);
            *counters.refusal.lock() = None;
            info!(role = role.as_str(), "connected to the lattice");
        }
        Event::Disconnected | Event::Closed => {
            count(&counters.disconnects);
            replies.connection_lost();
            // The client reconnects without a limit, so only its owner closes it.
            if *event != Event::Closed {
                warn!(role = role.as_str(), "lost the connection to the lattice");
            }
        }
        Event::SlowConsumer(_) => {
            count(&counters.slow_consumers);
            warn!(
                role = role.as_str(),
                "messages were dropped because a subscription's queue was full"
            );
        }
        Event::ServerError(error) if is_marker(&error.to_string()) => counters.marker_errors.send_replace(()),
        Event::ServerError(error) => {
            count(&counters.server_errors);
            warn!(role = role.as_str(), %error, "the NATS server reported an error");
        }
        Event::ClientError(error) if let Some(refusal) = settings::refusal(&error.to_string()) => {
            if counters.refusal.lock().replace(refusal) != Some(refusal) {
                warn!(role = role.as_str(), %error, "failed to reconnect to NATS, because {refusal}");
            }
        }
        event => info!(role = role.as_str(), %event, "event of the NATS client"),
    }
}

/// Whether an error answers a subscription to a subject with [`INVALID_END`]. The server checks permissions first.
fn is_marker(error: &str) -> bool {
    error.contains(INVALID_END) || error.to_ascii_lowercase().contains("invalid subject")
}

/// Waits for the reply until `deadline`.
async fn replied(waiting: Waiting, subject: Subject, deadline: Instant) -> Result<Bytes, TransportError> {
    let replied = tokio::time::timeout_at(deadline, waiting).await;
    replied.unwrap_or(Err(TransportError::Timeout {
        subject,
        may_have_started: true,
    }))
}

/// The path to the server and back to this connection's own inbox.
struct Path {
    inbox: String,
    replies: Replies,
    sender: Sender,
}

impl Path {
    /// Measures the round trip. When this returns, all earlier messages have reached the server.
    async fn round_trip(&self) -> Result<Duration, TransportError> {
        let begin = Instant::now();
        let own = Subject::of_inbox(&self.inbox);
        let waiting = self.replies.register(&own)?;
        let subject = format!("{}.{}", self.inbox, waiting.token());
        let timeout = TransportError::Timeout {
            subject: own,
            may_have_started: false,
        };
        let reached = async {
            let message = send::message(subject, None, Bytes::new());
            let sent = self.sender.client.current().publish(message).await;
            sent.map_err(|_| TransportError::Disconnected)?;
            waiting.await.map(drop)
        };
        tokio::time::timeout(BARRIER_WAIT, reached)
            .await
            .unwrap_or(Err(timeout))?;
        let took = begin.elapsed();
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.sender.counters.round_trip.store(nanos.max(1), Relaxed);
        Ok(took)
    }
}

/// Measures the round trip regularly.
async fn measure_round_trips(path: Path) {
    loop {
        tokio::time::sleep(ROUND_TRIP_INTERVAL).await;
        // If it fails, the last measurement stays.
        let _ = path.round_trip().await;
    }
}

async fn receive_replies(mut replied: Subscriber, replies: Replies, counters: Arc<Counters>) {
    while let Some(message) = replied.next().await {
        let token = message
            .subject
            .rsplit_once('.')
            .and_then(|(_, token)| token.parse().ok());
        let arrived = match message.status {
            Some(StatusCode::NO_RESPONDERS) => ReplyResult::NoResponders,
            _ => ReplyResult::Reply(message.payload),
        };
        if !token.is_some_and(|token| replies.deliver(token, arrived)) {
            counters.strays.fetch_add(1, Relaxed);
        }
    }
}

impl Transport for NatsTransport {
    fn request(
        &self,
        subject: &Subject,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let waiting = match self.register(subject, &payload) {
            Ok(waiting) => waiting,
            Err(error) => return future::err(error).boxed(),
        };
        let transport = self.clone();
        let subject = subject.clone();
        async move {
            let deadline = Instant::now() + timeout;
            let reply = format!("{}.{}", transport.0.inbox, waiting.token());
            transport.send(&subject, Some(reply), payload).await?;
            replied(waiting, subject, deadline).await
        }
        .boxed()
    }

    fn batch(&self, answers: Subject) -> BoxFuture<'static, Result<(), TransportError>> {
        let transport = self.clone();
        async move {
            transport.check(&answers, &Bytes::new())?;
            let inner = &transport.0;
            let answered = inner
                .sender
                .client
                .subscribe(answers.below().as_str(), None)
                .await;
            let answered = answered.map_err(|_| TransportError::Disconnected)?;
            transport.barrier().await?;
            let replies = inner.replies.clone();
            let counters = inner.sender.counters.clone();
            let outbox = Arc::new(Outbox::requests(inner.sender.clone(), answers, replies.clone()));
            if inner.batches.set(outbox.clone()).is_ok() {
                transport.spawn(deliver_replies(answered, replies, counters));
                transport.spawn(outbox.run());
            }
            Ok(())
        }
        .boxed()
    }

    fn request_in_batch(
        &self,
        subject: &Subject,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let Some(batches) = self
            .0
            .batches
            .get()
            .filter(|batches| batches.accepts(payload.len()))
        else {
            return self.request(subject, payload, timeout);
        };
        let waiting = match self.register(subject, &payload) {
            Ok(waiting) => waiting,
            Err(error) => return future::err(error).boxed(),
        };
        let batches = batches.clone();
        let subject = subject.clone();
        async move {
            let deadline = Instant::now() + timeout;
            batches.enqueue(&subject, waiting.token(), payload)?;
            replied(waiting, subject, deadline).await
        }
        .boxed()
    }

    fn serve(
        &self,
        subject: Subject,
        serving: Serving,
        handler: Arc<dyn Handler>,
    ) -> BoxFuture<'static, Result<Served, TransportError>> {
        let transport = self.clone();
        async move {
            transport.check(&subject, &Bytes::new())?;
            let requests = transport
                .0
                .sender
                .client
                .subscribe(subject.as_str(), subject.queue_group());
            let requests = requests.await.map_err(|_| TransportError::Disconnected)?;
            transport.barrier().await?;
            let (task, serving) = serve::begin(&transport, requests, serving, handler);
            transport.spawn(task);
            Ok(serving)
        }
        .boxed()
    }

    fn publish(&self, subject: &Subject, payload: Bytes) -> BoxFuture<'static, Result<(), TransportError>> {
        if let Err(error) = self.check(subject, &payload) {
            return future::err(error).boxed();
        }
        let transport = self.clone();
        let subject = subject.clone();
        async move { transport.send(&subject, None, payload).await }.boxed()
    }

    fn subscribe(
        &self,
        subject: Subject,
        queue_len: usize,
    ) -> BoxFuture<'static, Result<Subscription, TransportError>> {
        let transport = self.clone();
        async move {
            transport.check(&subject, &Bytes::new())?;
            let messages = transport.0.sender.client.subscribe(subject.as_str(), None).await;
            let mut messages = messages.map_err(|_| TransportError::Disconnected)?;
            transport.barrier().await?;
            let (subscriber, subscription) = subscription(queue_len);
            transport.spawn(async move {
                loop {
                    tokio::select! {
                        biased;
                        () = subscriber.closed() => return,
                        message = messages.next() => {
                            let Some(message) = message else { return };
                            subscriber.send(message.payload);
                        }
                    }
                }
            });
            Ok(subscription)
        }
        .boxed()
    }

    fn payload_len_max(&self) -> usize {
        self.0.sender.client.payload_max()
    }

    fn may_lose_far_replies(&self) -> bool {
        self.0.sender.client.may_lose_far_replies()
    }
}
