//! The body of a response: limits its pauses, and returns the connection to the pool when both directions have ended.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::HttpError;
use crate::pool::{Connection, Key, Pool};

/// How long an unread response may continue after its request was sent: hyper may still have to write the last piece.
const LINGER: Duration = Duration::from_secs(5);

/// The body of a response. If it is dropped before its end, an HTTP/1.1 connection is closed, but only after the
/// request was sent completely.
pub struct ResponseBody {
    incoming: Option<Incoming>,
    between_bytes: Duration,
    /// Runs while the next piece is awaited.
    pause: Option<Pin<Box<Sleep>>>,
    exchange: Exchange,
}

/// The state of an exchange that is still needed after the response's head has arrived.
pub(crate) struct Exchange {
    /// The connection, or this exchange's stream of a shared connection.
    pub(crate) kept: Option<(Arc<Pool>, Key, Connection)>,
    /// Cancelled when the request's body has been sent.
    pub(crate) sent: CancellationToken,
    /// Owns the tasks that outlive the call.
    pub(crate) tasks: TaskTracker,
}

/// Whether `error` only replaces the end of a body. A server may reset its stream with `NO_ERROR` after all announced bytes, but
/// proxies also send that code when their own source fails.
fn is_complete_despite(error: &hyper::Error, body: &Incoming) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.and_then(h2::Error::reason) == Some(h2::Reason::NO_ERROR) && body.size_hint().exact() == Some(0)
}

impl ResponseBody {
    pub(crate) fn new(incoming: Incoming, between_bytes: Duration, exchange: Exchange) -> Self {
        let mut this = Self {
            incoming: Some(incoming),
            between_bytes,
            pause: None,
            exchange,
        };
        if this.is_end_stream() {
            this.give_back();
        }
        this
    }

    /// Returns the connection to the pool as soon as the request has been sent.
    fn give_back(&mut self) {
        self.incoming = None;
        let Some((pool, key, connection)) = self.exchange.kept.take() else {
            return;
        };
        if self.exchange.sent.is_cancelled() {
            return pool.give_back(key, connection);
        }
        let sent = self.exchange.sent.clone();
        self.spawn(async move {
            sent.cancelled().await;
            pool.give_back(key, connection);
        });
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // If there is no runtime, the host has stopped and all connections are closed.
        if let Ok(runtime) = Handle::try_current() {
            self.exchange.tasks.spawn_on(task, &runtime);
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        let incoming = self
            .incoming
            .take()
            .filter(|_| !self.exchange.sent.is_cancelled());
        let Some(mut incoming) = incoming else { return };
        // hyper closes the connection of a dropped response, which would also cut off a request that is still being
        // sent.
        let kept = self.exchange.kept.take();
        let sent = self.exchange.sent.clone();
        self.spawn(async move {
            let both_end = async {
                while let Some(Ok(_)) = incoming.frame().await {}
                sent.cancelled().await;
            };
            let late = async {
                sent.cancelled().await;
                tokio::time::sleep(LINGER).await;
            };
            tokio::select! {
                () = both_end => if let Some((pool, key, connection)) = kept {
                    pool.give_back(key, connection);
                },
                () = late => {}
            }
        });
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let Some(incoming) = &mut self.incoming else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(frame) = Pin::new(&mut *incoming).poll_frame(context) {
            let frame = match frame {
                Some(Err(error)) if is_complete_despite(&error, incoming) => None,
                frame => frame.map(|frame| frame.map_err(HttpError::from)),
            };

            self.pause = None;
            match &frame {
                Some(Err(_)) => (self.incoming, self.exchange.kept) = (None, None),
                None => self.give_back(),
                Some(Ok(_)) if self.is_end_stream() => self.give_back(),
                Some(Ok(_)) => {}
            }
            return Poll::Ready(frame);
        }
        let between_bytes = self.between_bytes;
        let pause = self
            .pause
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + between_bytes)));
        ready!(pause.as_mut().poll(context));
        (self.incoming, self.exchange.kept) = (None, None);
        Poll::Ready(Some(Err(HttpError::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming
            .as_ref()
            .map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}
