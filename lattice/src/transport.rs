//! Messages between the hosts of a lattice: requests with a reply, and publishing.
//!
//! Owns the trait for all communication between machines. A request costs two messages, and no subscription or task of
//! its own. Must not know what is in a message: it carries bytes, and no headers. There are three implementations:
//! within a process ([`memory::Hub`]), NATS ([`nats::NatsTransport`]), and for tests a network with faults
//! (`testing::sim`).
//!
//! A request is sent at most once: it is never queued while there is no connection, and never retried here.

pub mod memory;
pub mod nats;
pub(crate) mod replies;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::subject::Subject;

/// The longest message, in bytes: the default of NATS. Anything longer is sent as a stream.
pub const PAYLOAD_LEN_MAX: usize = 1 << 20;

/// The most requests of one connection that wait for replies at once, some 200 bytes each. A host can't run as many
/// calls.
pub const WAITING_MAX: usize = 65_536;

/// Why a request has no reply, or a message was not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// Nobody serves the subject. The request did not start: try another host.
    #[error("no responders on `{0}`: the process that serves this subject is down or unreachable")]
    NoResponders(Subject),
    /// There was no reply in time.
    #[error("no reply on `{subject}` in time")]
    Timeout {
        /// The subject of the request.
        subject: Subject,
        /// Whether it was sent, and so may have started or even finished.
        may_have_started: bool,
    },
    /// There is no connection. The message was not sent.
    #[error("not connected to the lattice: check that the NATS server is running")]
    Disconnected,
    /// The connection was lost during the wait for the reply, which is lost with it.
    #[error("the connection to the lattice was lost before the reply on `{0}` came")]
    ConnectionLost(Subject),
    /// Too many messages wait to be sent, or for replies. This one was not sent.
    #[error("too many requests of this host are in flight: try again later")]
    Full,
    /// The message is longer than the connection allows. It was not sent, or it is the reply.
    #[error(
        "a message of {len} bytes on `{subject}` is longer than the limit of {len_max} bytes: send it as a stream"
    )]
    TooLarge {
        /// The subject of the message.
        subject: Subject,
        /// Its length.
        len: usize,
        /// The longest that can be sent.
        len_max: usize,
        /// Whether the callee may have run, which is the case if the reply is the message that is too long.
        may_have_started: bool,
    },
}

impl TransportError {
    /// Whether the callee may have run.
    pub fn may_have_started(&self) -> bool {
        match self {
            Self::NoResponders(_) | Self::Disconnected | Self::Full => false,
            Self::ConnectionLost(_) => true,
            Self::Timeout { may_have_started, .. } | Self::TooLarge { may_have_started, .. } => {
                *may_have_started
            }
        }
    }
}

/// Answers the requests on a subject.
pub trait Handler: Send + Sync + 'static {
    /// Answers one request; with `None`, no reply is sent. The future is dropped when nobody waits for the reply any
    /// more, if that is known.
    ///
    /// A request that completes in the first poll needs no task. That poll may delay the requests behind it, so a
    /// handler yields before long computations.
    fn handle(&self, request: Bytes) -> BoxFuture<'static, Option<Bytes>>;

    /// Answers a request that arrives while [`Serving::concurrency`] others run: at once, with an error which says that
    /// it did not start.
    fn shed(&self, request: Bytes) -> Option<Bytes>;

    /// Like [`Handler::handle`], for a handler that serves a wildcard: `subject` is the one on which the request
    /// arrived.
    fn handle_on(&self, _subject: &str, request: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        self.handle(request)
    }

    /// Like [`Handler::shed`], for a wildcard.
    fn shed_on(&self, _subject: &str, request: Bytes) -> Option<Bytes> {
        self.shed(request)
    }
}

/// How a subject is served.
#[derive(Debug, Clone, Copy)]
pub struct Serving {
    /// The most requests that run at once. Further ones are shed.
    pub concurrency: usize,
}

/// A connection to the lattice.
pub trait Transport: Send + Sync + 'static {
    /// Sends `payload` to one of the servers of `subject`, and returns the reply after at most `timeout`.
    ///
    /// Dropping the future abandons the reply, and stops the callee's work if the callee can notice that.
    fn request(
        &self,
        subject: &Subject,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Allows requests of [`Transport::request_in_batch`] to share messages. Replies to them may arrive below
    /// `answers`, this host's subject for that. Does nothing in transports whose messages cost little.
    fn batch(&self, _answers: Subject) -> BoxFuture<'static, Result<(), TransportError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Like [`Transport::request`], to a host that accepts batches: the request may share a message with others to
    /// `subject` that are ready to be sent at the same time.
    fn request_in_batch(
        &self,
        subject: &Subject,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.request(subject, payload, timeout)
    }

    /// Serves `subject`, which may be a wildcard, until the returned value is dropped. Several servers of one subject
    /// share its requests. Requests arrive as soon as this returns.
    ///
    /// After the drop no new request arrives, and one in transit may be lost: to lose none, notify the callers first.
    /// Running requests are completed.
    fn serve(
        &self,
        subject: Subject,
        serving: Serving,
        handler: Arc<dyn Handler>,
    ) -> BoxFuture<'static, Result<Served, TransportError>>;

    /// Sends `payload` to all subscribers of `subject`, if there are any. A subscriber with a full queue misses it.
    fn publish(&self, subject: &Subject, payload: Bytes) -> BoxFuture<'static, Result<(), TransportError>>;

    /// Subscribes to `subject`, which may be a wildcard ([`Subject::is_wildcard`]), with a queue of at most `queue_len`
    /// messages.
    fn subscribe(
        &self,
        subject: Subject,
        queue_len: usize,
    ) -> BoxFuture<'static, Result<Subscription, TransportError>>;

    /// The longest message that can be sent, in bytes.
    fn payload_len_max(&self) -> usize;

    /// Whether a request can reach another region now, and yet lose its reply, because a server of this region restarts.
    fn may_lose_far_replies(&self) -> bool {
        false
    }
}

pub(crate) fn check_len(subject: &Subject, payload: &Bytes, len_max: usize) -> Result<(), TransportError> {
    if payload.len() <= len_max {
        return Ok(());
    }
    Err(TransportError::TooLarge {
        subject: subject.clone(),
        len: payload.len(),
        len_max,
        may_have_started: false,
    })
}

/// Serves a subject until this is dropped.
pub struct Served {
    guard: Box<dyn Send + Sync>,
    /// Requests a graceful end, and tells when that is reached.
    finish: Option<(CancellationToken, CancellationToken)>,
}

impl Served {
    /// Serving ends when `guard` is dropped. For implementations of [`Transport`].
    pub fn new(guard: impl Send + Sync + 'static) -> Self {
        Self {
            guard: Box::new(guard),
            finish: None,
        }
    }

    /// Like [`Served::new`], for transports that can end gracefully: `finish` is cancelled to request that, and `ended`
    /// when all requests that arrived are answered.
    pub(crate) fn with_end(
        guard: impl Send + Sync + 'static,
        finish: CancellationToken,
        ended: CancellationToken,
    ) -> Self {
        Self {
            guard: Box::new(guard),
            finish: Some((finish, ended)),
        }
    }

    /// Stops serving. Returns when all requests that arrived are answered, which takes some tenths of a second, or
    /// immediately if the transport can't tell. If requests are rare, a request that arrives just as the subscription
    /// ends may be lost.
    pub async fn finish(self) {
        let Some((finish, ended)) = self.finish else {
            return;
        };
        finish.cancel();
        ended.cancelled().await;
        drop(self.guard);
    }
}

/// The messages of a subject, until this is dropped.
pub struct Subscription {
    queue: mpsc::Receiver<Bytes>,
    lost: Arc<AtomicU64>,
}

/// The sending end of a [`Subscription`]. For implementations of [`Transport`].
pub struct Subscriber {
    queue: mpsc::Sender<Bytes>,
    lost: Arc<AtomicU64>,
}

/// A subscription with room for `queue_len` messages (at least one), and its sending end.
pub fn subscription(queue_len: usize) -> (Subscriber, Subscription) {
    let (sender, queue) = mpsc::channel(queue_len.max(1));
    let lost = Arc::<AtomicU64>::default();
    let subscriber = Subscriber {
        queue: sender,
        lost: lost.clone(),
    };
    (subscriber, Subscription { queue, lost })
}

impl Subscriber {
    /// Queues a message, or drops it without room. Returns whether the subscription exists.
    pub fn send(&self, message: Bytes) -> bool {
        match self.queue.try_send(message) {
            Ok(()) => true,
            Err(mpsc::error::TrySendError::Full(_)) => {
                self.lost.fetch_add(1, Ordering::Relaxed);
                true
            }
            Err(mpsc::error::TrySendError::Closed(_)) => false,
        }
    }

    /// Waits until the subscription is dropped.
    pub(crate) async fn closed(&self) {
        self.queue.closed().await;
    }

    /// Whether the subscription still exists.
    pub fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }
}

impl Subscription {
    /// Returns the next message, or `None` once the connection is permanently closed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Bytes> {
        self.queue.recv().await
    }

    /// Messages that were dropped because the queue was full.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Served")
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subscription")
    }
}
