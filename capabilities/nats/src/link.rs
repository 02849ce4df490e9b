//! The connection to NATS: connects, sets the connection up, monitors it, and reconnects.
//!
//! Owns how a connection is made, set up and monitored; `weft_capabilities::supervised` keeps it up.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_nats::message::OutboundMessage;
use async_nats::{Event, HeaderMap, Message, ServerError, Subject};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{SelectAll, select_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use weft_capabilities::supervised::{Connect, Connected, NoConnection, Supervised};
use weft_nats_client::{Client, Subscriber, Unsent};

use crate::connect::Source;
use crate::error::{Reason, RequestError};
use crate::jetstream::{API, Failure};
use crate::lattice::election::ELECTION_WAIT;
use crate::lattice::{LatticeOptions, catalog};
use crate::replies::{PendingReply, Replies};

/// The default prefix of reply subjects.
pub(crate) const INBOX: &str = "_INBOX";
/// The maximum time that the setup of a connection takes, unless operations may take longer.
const SET_UP_WAIT: Duration = Duration::from_secs(5);
/// How often the entry of a store in the catalog is read, because a notice of its change can get lost.
const CATALOG_INTERVAL: Duration = Duration::from_secs(10);

/// A connection. Cheap to clone; all clones share one socket.
#[derive(Clone)]
pub(crate) struct Connection(Arc<Inner>);

struct Inner {
    client: Client,
    api_prefix: Option<String>,
    lattice: Option<LatticeOptions>,
    timeout: Duration,
    /// Identifies this connection in reply subjects, between their root and the token of the request.
    own: String,
    replies: Replies,
    /// The number of the next inbox for several replies.
    inboxes: AtomicU64,
    /// Cancelled when the connection is unusable.
    lost: CancellationToken,
    _reader: AbortOnDropHandle<()>,
}

impl Connection {
    pub(crate) async fn make(source: &mut Source, roots: &[String]) -> Result<Self, Reason> {
        let replies = Replies::default();
        let lost = CancellationToken::new();
        let on_event = {
            let replies = replies.clone();
            let lost = lost.clone();
            move |event: &Event| match event {
                Event::Disconnected | Event::Closed => {
                    lost.cancel();
                    replies.lose();
                }
                Event::ServerError(ServerError::Other(complaint)) => {
                    tracing::warn!(%complaint, "the NATS server reports an error");
                    replies.deny(complaint);
                }
                _ => {}
            }
        };
        let client = source.connect(on_event).await?;

        let own = format!("{:032x}", rand::random::<u128>());
        let mut replied = Vec::new();
        for root in roots {
            let subscribed = client.subscribe(&format!("{root}.{own}.*"), None).await;
            replied.push(subscribed.map_err(|error| Reason::away(error.to_string()))?);
        }
        let reader = tokio::runtime::Handle::current().spawn(take(select_all(replied), replies.clone()));

        Ok(Self(Arc::new(Inner {
            client,
            api_prefix: source.api_prefix.clone(),
            lattice: source.lattice.clone(),
            timeout: source.timeout,
            own,
            replies,
            inboxes: AtomicU64::new(0),
            lost,
            _reader: AbortOnDropHandle::new(reader),
        })))
    }

    /// The options of the store, if it is on the servers of the lattice.
    pub(crate) fn lattice(&self) -> Option<&LatticeOptions> {
        self.0.lattice.as_ref()
    }

    /// How long a server may take for one reply.
    pub(crate) fn timeout(&self) -> Duration {
        self.0.timeout
    }

    /// Sends a request and waits for its reply, without a timeout.
    pub(crate) async fn request(
        &self,
        subject: impl Into<Subject>,
        headers: Option<HeaderMap>,
        payload: Bytes,
    ) -> Result<Message, RequestError> {
        self.request_from(INBOX, subject.into(), headers, payload).await
    }

    /// Like [`Connection::request`], with a reply subject that begins with `root`. That is one of the link's roots, or
    /// below one.
    pub(crate) async fn request_from(
        &self,
        root: &str,
        subject: Subject,
        headers: Option<HeaderMap>,
        payload: Bytes,
    ) -> Result<Message, RequestError> {
        self.send(root, subject, headers, payload).await?.arrived().await
    }

    /// Sends a request, and returns a handle that receives its reply. The requests of one caller are sent in order.
    pub(crate) async fn ask(
        &self,
        subject: impl Into<Subject>,
        headers: Option<HeaderMap>,
        payload: Bytes,
    ) -> Result<PendingReply, RequestError> {
        self.send(INBOX, subject.into(), headers, payload).await
    }

    async fn send(
        &self,
        root: &str,
        subject: Subject,
        headers: Option<HeaderMap>,
        payload: Bytes,
    ) -> Result<PendingReply, RequestError> {
        let inbox = format!("{root}.{}", self.0.own);
        let subject = self.routed(subject);
        let waiting = self.0.replies.enter(subject.clone(), &inbox)?;
        self.publish(subject, Some(waiting.reply.clone()), headers, payload)
            .await?;
        Ok(waiting)
    }

    /// Sends a request whose replies go to `inbox`. The handle fails if the server denies the request or the connection is lost.
    pub(crate) async fn ask_for_many(
        &self,
        subject: Subject,
        inbox: &str,
        payload: Bytes,
    ) -> Result<PendingReply, RequestError> {
        let subject = self.routed(subject);
        let waiting = self.0.replies.enter(subject.clone(), inbox)?;
        self.publish(subject, Some(inbox.into()), None, payload).await?;
        Ok(waiting)
    }

    /// Returns the subject to which a JetStream request is sent. In another domain or account, key writes also go
    /// through the API prefix.
    pub(crate) fn routed(&self, subject: Subject) -> Subject {
        match (&self.0.api_prefix, subject.strip_prefix(API)) {
            (Some(prefix), Some(rest)) => format!("{prefix}{rest}").into(),
            (Some(prefix), None) if subject.starts_with("$KV.") => format!("{prefix}.{subject}").into(),
            _ => subject,
        }
    }

    /// Whether the replies of JetStream may pass a leaf node's link, which a reply above `max_payload` disconnects.
    pub(crate) fn may_cross_leaf_link(&self) -> bool {
        let server = self.0.client.current().server_info();
        let own_prefix = server.domain.map(|domain| format!("$JS.{domain}.API"));
        !server.jetstream || self.0.api_prefix.is_some() && self.0.api_prefix != own_prefix
    }

    /// Whether JetStream runs in another region, whose replies can get lost now.
    pub(crate) fn may_lose_replies(&self) -> bool {
        let client = &self.0.client;
        client.may_lose_far_replies() && !client.current().server_info().jetstream
    }

    /// Whether the server belongs to a cluster, or has gateways.
    pub(crate) fn is_clustered(&self) -> bool {
        self.0.client.current().server_info().cluster.is_some()
    }

    /// The maximum number of bytes in a message, including its headers.
    pub(crate) fn payload_max(&self) -> usize {
        self.0.client.payload_max()
    }

    /// Sends a message, as soon as there is room for it.
    pub(crate) async fn publish(
        &self,
        subject: Subject,
        reply: Option<Subject>,
        headers: Option<HeaderMap>,
        payload: Bytes,
    ) -> Result<(), RequestError> {
        let client = &self.0.client;
        let len = payload.len();
        let message = OutboundMessage {
            subject,
            payload,
            reply,
            headers,
        };
        let sent = client.current().publish(message).await;
        sent.map_err(|unsent| match unsent {
            Unsent::TooLarge => RequestError::TooLarge {
                len,
                len_max: client.payload_max(),
            },
            Unsent::Closed => RequestError::Lost,
        })
    }

    /// Subscribes to a subject. Messages arrive from when this returns.
    pub(crate) async fn listen(
        &self,
        subject: &str,
        group: Option<&str>,
    ) -> Result<Subscriber, RequestError> {
        let heard = self.subscribe(subject, group).await?;
        // If the server denies the subscription, it says so before it returns this message.
        self.barrier(subject).await?;
        Ok(heard)
    }

    /// Subscribes to a subject, in time for the replies to later requests of this connection.
    pub(crate) async fn subscribe(
        &self,
        subject: &str,
        group: Option<&str>,
    ) -> Result<Subscriber, RequestError> {
        self.0
            .client
            .subscribe(subject, group)
            .await
            .map_err(|_| RequestError::Lost)
    }

    /// Waits until the server has processed all earlier messages. Fails if it denies access to `subject`.
    pub(crate) async fn barrier(&self, subject: &str) -> Result<(), RequestError> {
        let inbox = format!("{INBOX}.{}", self.0.own);
        let waiting = self.0.replies.enter(subject.into(), &inbox)?;
        self.publish(waiting.reply.clone(), None, None, Bytes::new())
            .await?;
        waiting.arrived().await.map(drop)
    }

    /// A subject for several replies, to subscribe to.
    pub(crate) fn inbox(&self) -> String {
        let n = self.0.inboxes.fetch_add(1, Ordering::Relaxed);
        format!("{INBOX}.{}.many.{n}", self.0.own)
    }

    /// Waits until the connection is unusable.
    pub(crate) async fn lost(&self) {
        self.0.lost.cancelled().await;
    }
}

async fn take(mut replied: SelectAll<Subscriber>, replies: Replies) {
    while let Some(message) = replied.next().await {
        replies.arrive(message);
    }
    replies.lose();
}

/// Sets up a new connection before its first use.
pub(crate) type SetUp<T> = Box<dyn Fn(Connection) -> BoxFuture<'static, Result<T, Reason>> + Send + Sync>;

/// A connection that is kept up, with the result of its setup.
pub(crate) struct Link<T> {
    supervised: Supervised<(Connection, T), Reason>,
    wake: Arc<Notify>,
    timeout: Duration,
    outage: Arc<Outage>,
}

/// Makes the operations of a store on the lattice's servers wait during the first seconds without a usable connection.
struct Outage {
    wait: Duration,
    began: Mutex<Option<Instant>>,
}

struct Connector<T> {
    source: Source,
    roots: Vec<String>,
    set_up: SetUp<T>,
    wake: Arc<Notify>,
    outage: Arc<Outage>,
}

impl<T: Clone + Send + Sync + 'static> Connect for Connector<T> {
    type Connection = (Connection, T);
    type Reason = Reason;

    const SERVER: &'static str = "NATS";

    async fn run(&mut self, mut connected: Connected<'_, (Connection, T), Reason>) -> Reason {
        let connection = match Connection::make(&mut self.source, &self.roots).await {
            Ok(connection) => connection,
            Err(reason) => return reason,
        };
        let mut was_usable = false;
        let keep_up = self.keep_up(&connection, |made| {
            was_usable = true;
            connected.publish((connection.clone(), made));
        });
        let reason = match connection.0.lost.run_until_cancelled(keep_up).await {
            Some(Err(reason)) => reason,
            None => Reason::away("the connection was lost"),
        };
        if was_usable {
            *self.outage.began.lock() = Some(Instant::now());
        }
        reason
    }
}

impl<T> Connector<T> {
    /// Sets the connection up, and again whenever that is requested.
    async fn keep_up(
        &self,
        connection: &Connection,
        mut publish: impl FnMut(T),
    ) -> Result<Infallible, Reason> {
        let mut notices = None;
        loop {
            publish(self.set_up_in_time(connection, &mut notices).await?);
            tokio::select! {
                () = self.wake.notified() => {}
                Some(reason) = next_objection(connection, notices.as_mut()) => return Err(reason),
            }
        }
    }

    /// Repeats an unanswered setup with longer waits until the timeout, because JetStream drops requests during an election.
    async fn set_up_in_time(
        &self,
        connection: &Connection,
        notices: &mut Option<Subscriber>,
    ) -> Result<T, Reason> {
        let limit = SET_UP_WAIT.max(connection.timeout()) + self.outage.wait;
        let until = Instant::now() + limit;
        let mut wait = SET_UP_WAIT + self.outage.wait;

        while Instant::now() < until {
            if let Ok(done) = timeout(wait, self.set_up_once(connection, notices)).await {
                return done;
            }
            wait = wait.saturating_mul(2);
        }
        Err(Reason::away(format!(
            "the NATS server did not answer within {limit:?}"
        )))
    }

    async fn set_up_once(
        &self,
        connection: &Connection,
        notices: &mut Option<Subscriber>,
    ) -> Result<T, Reason> {
        if let Some(store) = connection.lattice() {
            if notices.is_none() {
                let listening = connection.listen(&catalog::notices(&store.name), None).await;
                *notices = Some(listening.map_err(|error| catalog::reason(error.into()))?);
            }

            let objection = catalog::objection(connection, store).await;
            objection.map_err(catalog::reason)?.map_or(Ok(()), Err)?;
        }
        (self.set_up)(connection.clone()).await
    }
}

/// Waits until the catalog forbids the use of the store. Returns `None` if the store is not on the lattice's servers.
async fn next_objection(connection: &Connection, notices: Option<&mut Subscriber>) -> Option<Reason> {
    let (store, notices) = connection.lattice().zip(notices)?;
    while !matches!(timeout(CATALOG_INTERVAL, notices.next()).await, Ok(None)) {
        if let Ok(Some(reason)) = catalog::objection(connection, store).await {
            return Some(reason);
        }
    }
    None
}

impl<T: Clone + Send + Sync + 'static> Link<T> {
    /// Starts to connect. The keeper and the connection live on the runtime of this call. `timeout` applies to each
    /// operation. Reply subjects begin with [`INBOX`] or one of `roots`.
    pub(crate) fn start(source: Source, set_up: SetUp<T>, mut roots: Vec<String>, timeout: Duration) -> Self {
        let wake = Arc::new(Notify::new());
        roots.push(INBOX.to_owned());
        let wait = source.lattice.as_ref().map_or(Duration::ZERO, |_| ELECTION_WAIT);
        let outage = Arc::new(Outage {
            wait,
            began: Mutex::default(),
        });
        let connector = Connector {
            source,
            roots,
            set_up,
            wake: wake.clone(),
            outage: outage.clone(),
        };
        Self {
            supervised: Supervised::start(connector, true),
            wake,
            timeout: timeout + wait,
            outage,
        }
    }

    /// The deadline of an operation that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// The connection. Waits only for the first attempt to connect, and at the beginning of an [`Outage`].
    pub(crate) async fn connection(&self) -> Result<(Connection, T), RequestError> {
        let connection = self.supervised.connection().await;
        if !self.outage.wait.is_zero() {
            let began = match &connection {
                Ok((connection, _)) => connection.0.lost.is_cancelled().then(Instant::now),
                Err(_) => *self.outage.began.lock(),
            };
            if let Some(began) = began
                && let Ok(Some(next)) = timeout_at(began + self.outage.wait, self.up()).await
            {
                return Ok(next);
            }
        }
        connection.map_err(|none| match none {
            NoConnection::Down(reason) => RequestError::Not(reason),
            NoConnection::Closed => RequestError::Closed,
        })
    }

    /// Waits until there is a connection; `None` if the link is closed.
    pub(crate) async fn up(&self) -> Option<(Connection, T)> {
        let is_usable = |(connection, _): &(Connection, T)| !connection.0.lost.is_cancelled();
        self.supervised.up(is_usable).await
    }

    /// Runs an operation on the connection, until `until`.
    pub(crate) async fn within<R>(
        &self,
        until: Instant,
        act: impl Future<Output = Result<R, Failure>>,
    ) -> Result<R, Failure> {
        let acted = timeout_at(until, act).await;
        let acted = acted.unwrap_or(Err(RequestError::Late(self.timeout).into()));
        if let Err(Failure::RequestError(
            RequestError::NoResponders | RequestError::NoLeader | RequestError::Late(_),
        )) = acted
        {
            // The stream may be gone: repeats the setup.
            self.wake.notify_one();
        }
        acted
    }

    /// Like [`Self::within`], for an operation that changes nothing. It is repeated once if its connection is lost.
    pub(crate) async fn read<R, F: Future<Output = Result<R, Failure>>>(
        &self,
        until: Instant,
        read: impl Fn((Connection, T)) -> F,
    ) -> Result<R, Failure> {
        let attempt = || async { read(self.connection().await?).await };
        match self.within(until, attempt()).await {
            Err(failure) => self.reconnect_after(failure, until).await?,
            done => return done,
        }
        // The box keeps the future of the usual read small.
        Box::pin(self.within(until, attempt())).await
    }

    /// Waits for a new connection if `failure` is the loss of a connection. Otherwise, or after `until`, returns `failure`.
    pub(crate) async fn reconnect_after(&self, failure: Failure, until: Instant) -> Result<(), Failure> {
        let is_lost = matches!(failure, Failure::RequestError(RequestError::Lost));
        if is_lost && matches!(timeout_at(until, self.up()).await, Ok(Some(_))) {
            Ok(())
        } else {
            Err(failure)
        }
    }

    pub(crate) fn refuse(&self) {
        self.supervised.refuse();
    }

    pub(crate) fn close(&self) {
        self.supervised.close();
    }
}
