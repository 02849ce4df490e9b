//! Bodies of requests and responses.
//!
//! Owns the limits on a request's body (length and slowness), and the link from a response's body to the guest that
//! writes it: the guest learns of its progress, and of a client that leaves.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Method, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::Error;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use weft_observability::metrics::Upload;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::invocation::Invocation;

use super::IngressLimits;
use super::streams::{OpenStream, WaitingFor, set_waiting_for};
use super::transfers::Transfer;

/// A wait at least this long is a pause, and is excluded from the rate. A deliberately slow client keeps sending.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// A request's body, with limits on length and slowness. Only time spent waiting for the client counts: an actor may
/// read as slowly as it likes.
pub struct RequestBody {
    inner: Source,
    /// Bytes that the actor's limit still allows.
    remaining: u64,
    rate: Rate,
    actor: Arc<ActorInfo>,
    /// Held until the client has sent the body.
    pub(super) stream: Option<OpenStream>,
    /// The result of a poll that the reader has not seen yet.
    peeked: Option<Box<Result<Frame<Bytes>, Error>>>,
    /// The invocation that reads the body.
    reader: Weak<Invocation>,
    /// `None` if the body is empty.
    pub(super) upload: Option<Arc<Upload>>,
    /// Held while further pieces arrive.
    transfer: Option<Transfer>,
}

/// Where a request's body comes from.
enum Source {
    /// A client's connection.
    Client(Incoming),
    /// Another host, which applies the limits to its client.
    Host(UnsyncBoxBody<Bytes, Error>),
}

/// Enforces the minimum rate and the maximum pause of a request body.
///
/// The rate applies only to a body with an announced length. Such a client already has the content and sends it as fast
/// as the network allows, unless it is trickling bytes to occupy an instance.
///
/// A body without a length is produced while it is sent. A gRPC stream of one small message per second is normal, and
/// its rate does not distinguish it from an attack. Such a body is bounded instead by the pause limit, the actor's
/// `streamTimeout`, and the limits on connections and streams.
struct Rate {
    /// 0 for no minimum.
    bytes_per_s: u64,
    grace: Duration,
    /// The maximum pause. `None` if the client's liveness is checked in another way, such as HTTP/2 pings.
    pause: Option<Duration>,
    waited: Duration,
    received: u64,
    waiting: Option<(Instant, Option<Pin<Box<Sleep>>>)>,
}

impl RequestBody {
    /// Limits a client's body for `actor`. With HTTP/2 as `version`, pings show that a silent client is alive.
    pub fn new(inner: Incoming, actor: Arc<ActorInfo>, limits: &IngressLimits, version: Version) -> Self {
        let has_length = inner.size_hint().exact().is_some();
        let pause = (version != Version::HTTP_2).then_some(limits.body_pause);
        Self::of(Source::Client(inner), actor, Rate::new(limits, has_length, pause))
    }

    /// A body from another host, which applies the limits to its client.
    pub fn of_host(
        inner: UnsyncBoxBody<Bytes, Error>,
        actor: Arc<ActorInfo>,
        limits: &IngressLimits,
    ) -> Self {
        Self {
            upload: (!inner.is_end_stream()).then(Upload::begin),
            ..Self::of(Source::Host(inner), actor, Rate::new(limits, false, None))
        }
    }

    fn of(inner: Source, actor: Arc<ActorInfo>, rate: Rate) -> Self {
        Self {
            inner,
            remaining: actor.limits.request_body_bytes,
            rate,
            actor,
            stream: None,
            peeked: None,
            reader: Weak::new(),
            upload: None,
            transfer: None,
        }
    }

    /// Whether the body comes from a client's connection to this host.
    pub(super) fn is_of_client(&self) -> bool {
        matches!(self.inner, Source::Client(..))
    }

    /// Takes the whole body if it has at most `len_max` bytes, has arrived in one piece, and has no trailers. It never waits.
    pub(super) fn take_if_arrived(&mut self, len_max: u64) -> Option<Bytes> {
        if self.is_end_stream() {
            return Some(Bytes::new());
        }
        self.size_hint().exact().filter(|len| *len <= len_max)?;

        let polled = Pin::new(&mut *self).poll_frame(&mut Context::from_waker(Waker::noop()));
        // The client is not late while nobody waits for it.
        self.rate.waiting = None;
        self.upload.as_ref().inspect(|upload| upload.set_waiting(false));
        match polled {
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && self.is_end_stream() => frame.into_data().ok(),
            Poll::Ready(Some(frame)) => {
                self.peeked = Some(Box::new(frame));
                None
            }
            Poll::Ready(None) => Some(Bytes::new()),
            Poll::Pending => None,
        }
    }

    /// Logs that the body is cut off, and returns the error that the actor gets.
    fn cut_off(&self, why: &str) -> Error {
        if self.actor.may_log_failure() {
            tracing::warn!(
                actor = self.actor.name.as_str(),
                received = self.rate.received,
                "a request's body was cut off: its client {why}"
            );
        }
        Error::ConnectionReadTimeout
    }
}

/// The body of a request that the handler passes to an actor: a client's body, or an event of a WebSocket.
pub(super) trait IntoRequestBody {
    fn into_request_body(
        self,
        actor: Arc<ActorInfo>,
        limits: &IngressLimits,
        version: Version,
    ) -> RequestBody;
}

impl IntoRequestBody for Incoming {
    fn into_request_body(
        self,
        actor: Arc<ActorInfo>,
        limits: &IngressLimits,
        version: Version,
    ) -> RequestBody {
        RequestBody::new(self, actor, limits, version)
    }
}

impl IntoRequestBody for Bytes {
    fn into_request_body(self, actor: Arc<ActorInfo>, limits: &IngressLimits, _: Version) -> RequestBody {
        RequestBody::of_host(crate::lattice_http::whole(self), actor, limits)
    }
}

impl Rate {
    fn new(limits: &IngressLimits, has_length: bool, pause: Option<Duration>) -> Self {
        Self {
            bytes_per_s: if has_length { limits.body_rate_min } else { 0 },
            grace: limits.body_grace,
            pause,
            waited: Duration::ZERO,
            received: 0,
            waiting: None,
        }
    }

    /// The waiting time that the received bytes allow.
    fn allowed(&self) -> Duration {
        self.grace + Duration::from_millis(self.received.saturating_mul(1_000) / self.bytes_per_s.max(1))
    }

    /// Ready when the client has been silent for too long.
    fn poll_silent(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let pause = self.pause;
        let (_, timer) = self.waiting.get_or_insert_with(|| {
            let timer = pause.map(|pause| Box::pin(tokio::time::sleep(pause)));
            (Instant::now(), timer)
        });
        timer
            .as_mut()
            .map_or(Poll::Pending, |timer| timer.as_mut().poll(cx))
    }

    /// Counts a received piece. `false` if its client has been too slow.
    fn record(&mut self, len: u64) -> bool {
        let waited = self
            .waiting
            .take()
            .map_or(Duration::ZERO, |(since, _)| since.elapsed());
        if waited < PAUSE_MIN {
            self.waited += waited;
        }
        self.received = self.received.saturating_add(len);
        self.bytes_per_s == 0 || self.waited <= self.allowed()
    }
}

impl RequestBody {
    /// Names the invocation whose limits follow the progress of this body, and which is not at fault if the body fails.
    pub(super) fn set_reader(&mut self, call: &Arc<Invocation>) {
        if let Some(upload) = &self.upload {
            call.set_upload(upload);
            self.reader = Arc::downgrade(call);
        }
    }

    /// Passes the result of a poll on to those who judge the request.
    fn report(&mut self, polled: &Poll<Option<Result<Frame<Bytes>, Error>>>) {
        let Some(upload) = &self.upload else { return };
        upload.set_waiting(polled.is_pending());

        match polled {
            Poll::Pending => {}
            Poll::Ready(Some(Ok(_))) if upload.note_piece() => {
                let reader = self.reader.upgrade();
                reader.as_ref().inspect(|call| call.note_progress());
                if self.is_end_stream() {
                    self.transfer = None;
                } else if self.transfer.is_none() {
                    self.transfer = reader.map_or_else(
                        || self.is_of_client().then(Transfer::begin),
                        |call| Transfer::of(&call),
                    );
                }
            }
            Poll::Ready(Some(Ok(_))) => {}
            Poll::Ready(Some(Err(_))) => {
                upload.set_broken();
                self.reader.upgrade().inspect(|call| call.causes.excuse_body());
                self.transfer = None;
            }
            Poll::Ready(None) => self.transfer = None,
        }
    }

    fn poll_within_limits(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Some(peeked) = self.peeked.take() {
            return Poll::Ready(Some(*peeked));
        }

        let polled = match &mut self.inner {
            // hyper ends a body of announced length only when its connection is polled again, and fails it if that has closed.
            Source::Client(body) if body.is_end_stream() => Poll::Ready(None),
            Source::Client(body) => Pin::new(body).poll_frame(cx).map_err(Error::Hyper),
            Source::Host(body) => Pin::new(body).poll_frame(cx),
        };

        if (matches!(polled, Poll::Ready(None)) || self.is_end_stream())
            && let Some(stream) = self.stream.take()
        {
            stream.set_unread_body(false);
        }

        let Poll::Ready(frame) = polled else {
            ready!(self.rate.poll_silent(cx));
            let error = self.cut_off("sent nothing for longer than --body-pause");
            return Poll::Ready(Some(Err(error)));
        };
        let Some(frame) = frame else {
            return Poll::Ready(None);
        };

        let frame = frame?;
        let len = frame.data_ref().map_or(0, Bytes::len) as u64;
        if !self.rate.record(len) {
            return Poll::Ready(Some(Err(self.cut_off("sent less than --body-rate"))));
        }

        match self.remaining.checked_sub(len) {
            Some(remaining) => {
                self.remaining = remaining;
                Poll::Ready(Some(Ok(frame)))
            }
            None => Poll::Ready(Some(Err(Error::HttpRequestBodySize(None)))),
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let polled = self.poll_within_limits(cx);
        self.report(&polled);
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            _ if self.peeked.is_some() => false,
            Source::Client(body) => body.is_end_stream(),
            Source::Host(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            _ if self.peeked.is_some() => SizeHint::default(),
            Source::Client(body) => body.size_hint(),
            Source::Host(body) => body.size_hint(),
        }
    }
}

/// A response's body. While it is sent, it is linked to the guest that writes it.
pub struct ResponseBody {
    inner: HyperOutgoingBody,
    guest: Option<Writer>,
    /// Held while the body is sent.
    stream: Option<OpenStream>,
    /// The error with which the body ends at the next poll.
    failure: Option<Box<Error>>,
    /// Held while more of the body may come.
    pub(super) transfer: Option<Transfer>,
}

/// The guest that writes the body, or wrote it.
struct Writer {
    call: Arc<Invocation>,
    /// Tells the guest's task if the body is dropped before its end.
    cancel: Option<CancellationToken>,
    announced: Option<u64>,
    /// Remaining bytes, if the response announced its length. In that case hyper drops the body without polling for its
    /// end.
    remaining: Option<u64>,
}

impl ResponseBody {
    /// A body that no guest of this host writes.
    pub fn finished(inner: HyperOutgoingBody) -> Self {
        Self {
            inner,
            guest: None,
            stream: None,
            failure: None,
            transfer: None,
        }
    }

    /// A body that the guest of `call` writes or has written, of `announced` bytes if that is known. Dropping it before
    /// its end means that the client has left, which `cancel` tells a guest that still runs.
    pub(crate) fn of_guest(
        inner: HyperOutgoingBody,
        call: Arc<Invocation>,
        cancel: Option<CancellationToken>,
        announced: Option<u64>,
    ) -> Self {
        Self {
            transfer: cancel.as_ref().and_then(|_| Transfer::of(&call)),
            inner,
            guest: Some(Writer {
                call,
                cancel,
                announced,
                remaining: announced,
            }),
            stream: None,
            failure: None,
        }
    }

    /// Attaches `stream`, so that the stream counts as open until the body is dropped.
    pub(super) fn of_stream(mut self, stream: OpenStream) -> Self {
        self.stream.replace(stream);
        self
    }

    /// Registers `body_failed` to be called if the body ends with an error, unless the request's `upload` has broken off.
    pub(super) fn on_error(&mut self, upload: Option<Arc<Upload>>, body_failed: impl Fn() + Send + 'static) {
        let inner = std::mem::take(&mut self.inner).map_err(move |error| {
            if !upload.as_ref().is_some_and(|upload| upload.is_broken()) {
                body_failed();
            }
            error
        });
        self.inner = inner.boxed_unsync();
    }

    /// A body from the host itself.
    pub fn full(bytes: Bytes) -> Self {
        Self::finished(Full::new(bytes).map_err(|never| match never {}).boxed_unsync())
    }

    /// Unlinks the guest: once its response has ended, it continues to its end, within its limits.
    fn detach_guest(&mut self) {
        self.guest = None;
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // hyper drops a body that says it has ended without polling for the end. The client has not left in that case.
        if let Some(Writer {
            call,
            cancel: Some(cancel),
            ..
        }) = &self.guest
            && !(self.inner.is_end_stream() || self.inner.size_hint().exact() == Some(0))
        {
            call.leave_stream();
            cancel.cancel();
        }
    }
}

impl Writer {
    /// Logs why a client gets an incomplete response, unless that is logged as the guest's failure.
    fn log_incomplete(&self, error: &Error) {
        let why = match (error, self.announced) {
            (Error::HttpResponseBodySize(Some(written)), Some(announced)) => {
                format!("the actor announced a content-length of {announced} and wrote {written} bytes")
            }
            (Error::HttpProtocolError, _) => "the actor dropped the body without finishing it".to_owned(),
            _ => return,
        };
        if !self.call.is_failed() && self.call.actor.may_log_failure() {
            tracing::warn!(
                actor = self.call.actor.name.as_str(),
                invocation = %self.call.id,
                "the response of an actor was cut off: {why}"
            );
        }
    }
}

/// Whether a response may have content, whatever its actor wrote (RFC 9110, sections 6.4.1 and 15.3.6).
pub(crate) fn may_have_content(method: &Method, status: StatusCode) -> bool {
    let without = [
        StatusCode::NO_CONTENT,
        StatusCode::RESET_CONTENT,
        StatusCode::NOT_MODIFIED,
    ];
    *method != Method::HEAD && !without.contains(&status)
}

/// Removes the content of a response that may not have any: over HTTP/2 it would be sent, and clients reset the stream.
pub(crate) fn without_forbidden_content(
    method: &Method,
    mut response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    if may_have_content(method, response.status()) || response.body().is_end_stream() {
        return response;
    }
    if let Some(len) = response.body().size_hint().exact() {
        let headers = response.headers_mut();
        headers.entry(CONTENT_LENGTH).or_insert(len.into());
    }
    response.map(|_| ResponseBody::full(Bytes::new()))
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Some(error) = self.failure.take() {
            return Poll::Ready(Some(Err(*error)));
        }

        set_waiting_for(WaitingFor::Guest);
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        set_waiting_for(WaitingFor::Client);

        if let Some(Err(error)) = frame {
            self.guest.as_ref().inspect(|guest| guest.log_incomplete(&error));
            // The client has not left, so the guest's call must end as a failure and not as a cancellation.
            self.detach_guest();

            // hyper would close the connection without sending the head and the data that it has buffered.
            self.failure = Some(Box::new(error));
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let Some(guest) = &mut self.guest else {
            return Poll::Ready(frame);
        };
        match &frame {
            None => self.detach_guest(),
            Some(Ok(frame)) => {
                let len = frame.data_ref().map_or(0, Bytes::len) as u64;
                guest.call.note_progress();
                guest.remaining = guest.remaining.map(|remaining| remaining.saturating_sub(len));
                if frame.is_trailers() || guest.remaining == Some(0) {
                    self.detach_guest();
                }
            }
            Some(Err(_)) => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.failure.is_none() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;
    use http::Request;
    use http_body_util::StreamBody;
    use hyper::client::conn::{http1, http2};
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::server::conn::auto::Builder;
    use tokio_util::task::TaskTracker;
    use weft_compose::Limits;
    use weft_observability::HostMetrics;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn rate(has_length: bool, pause: Option<Duration>) -> Rate {
        let limits = IngressLimits {
            body_rate_min: 100,
            body_grace: 5 * SECOND,
            ..IngressLimits::default()
        };
        Rate::new(&limits, has_length, pause)
    }

    /// Waits for the client for `time`. Returns whether it was silent for too long.
    async fn wait(rate: &mut Rate, time: Duration) -> bool {
        let silent = std::future::poll_fn(|cx| rate.poll_silent(cx));
        tokio::time::timeout(time, silent).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn client_below_the_minimum_rate_is_disconnected_after_a_grace_period() {
        let mut rate = rate(true, None);
        let mut sent = 0;
        // Send one byte a second, like a slow-body attack.
        loop {
            assert!(!wait(&mut rate, SECOND).await);
            sent += 1;
            if !rate.record(1) {
                break;
            }
        }
        assert_eq!(sent, 6);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_above_the_minimum_rate_is_never_cut_off() {
        let mut rate = rate(true, None);
        for _ in 0..1_000 {
            assert!(!wait(&mut rate, SECOND).await);
            assert!(rate.record(100));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_of_a_body_have_their_own_limit_and_do_not_count_for_the_rate() {
        for has_length in [true, false] {
            let mut rate = rate(has_length, Some(60 * SECOND));
            for _ in 0..100 {
                assert!(!wait(&mut rate, 59 * SECOND).await);
                assert!(rate.record(1));
            }
            assert!(wait(&mut rate, 61 * SECOND).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_that_the_actor_does_not_read_does_not_count_for_the_rate() {
        let mut rate = rate(true, Some(60 * SECOND));
        tokio::time::sleep(3_600 * SECOND).await;
        assert!(!wait(&mut rate, SECOND).await);
        assert!(rate.record(1));
    }

    /// Sends 20 messages of 50 bytes, one a second, and returns the length that the actor reads, or `cut off`.
    async fn read_of_slow_messages(version: Version, has_length: bool) -> Bytes {
        let (near, far) = tokio::io::duplex(1 << 16);
        let tasks = TaskTracker::new();
        let name = "default/app/actor".parse().unwrap();
        let metrics = HostMetrics::noop().actor("default/app/actor");
        let actor = ActorInfo::new(name, Limits::default(), metrics);
        let service = service_fn(move |request: Request<Incoming>| {
            let actor = actor.clone();
            let version = request.version();
            let limits = IngressLimits::default();
            let body = RequestBody::new(request.into_body(), actor, &limits, version);
            async move {
                let text = match body.collect().await {
                    Ok(read) => read.to_bytes().len().to_string(),
                    Err(_) => "cut off".to_owned(),
                };
                Ok::<_, Infallible>(Response::new(ResponseBody::full(text.into())))
            }
        });
        let builder = Builder::new(TokioExecutor::new());
        tasks.spawn(async move { drop(builder.serve_connection(TokioIo::new(near), service).await) });

        let messages = stream::unfold(0, async |sent| {
            if sent == 20 {
                return None;
            }
            tokio::time::sleep(SECOND).await;
            let message = Frame::data(Bytes::from_static(&[b'x'; 50]));
            Some((Ok::<_, Infallible>(message), sent + 1))
        });
        let mut request = Request::post("http://weft.test/");
        if has_length {
            request = request.header(CONTENT_LENGTH, "1000");
        }
        let request = request.body(StreamBody::new(messages).boxed_unsync()).unwrap();
        let io = TokioIo::new(far);
        let response = if version == Version::HTTP_2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
            tasks.spawn(async move { drop(connection.await) });
            sender.send_request(request).await
        } else {
            let (mut sender, connection) = http1::handshake(io).await.unwrap();
            tasks.spawn(async move { drop(connection.await) });
            sender.send_request(request).await
        };
        response.unwrap().into_body().collect().await.unwrap().to_bytes()
    }

    /// The minimum rate must not cut off live streams of small messages, such as gRPC streams.
    #[tokio::test(start_paused = true)]
    async fn minimum_rate_applies_to_bodies_with_content_length_but_not_to_streams() {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let stream = read_of_slow_messages(version, false).await;
            assert_eq!(stream, "1000", "{version:?}");
            let announced = read_of_slow_messages(version, true).await;
            assert_eq!(announced, "cut off", "{version:?}");
        }
    }
}
