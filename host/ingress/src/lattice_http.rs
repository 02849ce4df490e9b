//! Transfers HTTP requests and their responses between hosts.
//!
//! A short body that completes quickly is sent inline with its head, so that a simple request takes two messages. Any
//! other body is sent in pieces over the call's stream, as fast as the other side reads. This module must not depend on
//! how the requests are handled.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::stream;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::{Body, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use wasmtime_wasi_http::Error;
use weft_lattice::envelope::{
    Failure, FailureKind, Header, HttpRequest, HttpResponse, INLINE_BODY_MAX, decode_trailers,
    encode_trailers,
};
use weft_lattice::rpc::Answer;
use weft_lattice::stream::{Duplex, Offer, Reader, StreamError, Writer};
use weft_runtime::group::GroupClient;

/// The interface of requests for actors.
pub const HTTP: &str = "weft:host/http@1.0.0";

/// Bytes before each piece of a body on a stream: its kind and its length.
const PIECE_HEAD_LEN: usize = 5;
/// Kind: bytes of a body.
const DATA: u8 = 0;
/// Kind: all trailers.
const TRAILERS: u8 = 1;
/// Longest piece, in bytes. Each is buffered until it is complete.
const PIECE_LEN_MAX: usize = 1 << 20;

/// How long to wait for a body to complete so that it can be sent inline. A guest whose response is ready writes it
/// within this time, and the delay is negligible for a slow body.
const INLINE_BODY_WAIT: Duration = Duration::from_millis(5);

/// A body that is transferred between hosts.
pub type HostBody = UnsyncBoxBody<Bytes, Error>;

/// A whole body.
pub fn whole(bytes: Bytes) -> HostBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// Sends `request` to another host and returns the response. This function fills in the body and the stream of `call`.
///
/// # Errors
/// If there is no response.
pub async fn send<B>(
    reach: &GroupClient,
    mut call: weft_lattice::rpc::Call,
    secure: bool,
    request: Request<B>,
) -> Result<(Response<HostBody>, Answer), Failure>
where
    B: Body<Data = Bytes, Error = Error> + Send + Unpin + 'static,
{
    let (head, body) = request.into_parts();
    let full = |error: StreamError| Failure::not_started(FailureKind::Overloaded, error.to_string());
    let (stream, binder) = reach.streams.prepare().map_err(full)?;
    let mut begun = PartialBody::of(body).await.map_err(|error| cut_short(&error))?;
    let complete = begun.take_whole();
    let rest = complete.is_none().then_some(begun);
    let request = HttpRequest {
        method: head.method.as_str().to_owned(),
        uri: head.uri.to_string(),
        secure,
        headers: headers_of(&head.headers),
        body: complete,
    };
    call.body = request
        .encode()
        .map_err(|error| Failure::not_started(FailureKind::Denied, error.to_string()))?;
    call.stream = Some(binder);
    let Duplex { reader, writer } = stream;
    let mut writer = Some(writer);
    let answered = {
        let calling = reach.client.call(&reach.targets, call);
        match (rest, writer.take()) {
            (Some(body), Some(own)) => {
                // The response may arrive before the request body ends, and the client may even wait for it. The rest
                // of the request body is then sent while the response is read.
                let mut sending = Box::pin(send_body(own, body));
                let mut calling = std::pin::pin!(calling);
                tokio::select! {
                    biased;
                    answered = &mut calling => answered.map(|answer| (answer, Some(sending))),
                    () = &mut sending => calling.await.map(|answer| (answer, None)),
                }
            }
            (_, own) => {
                writer = own;
                calling.await.map(|answer| (answer, None))
            }
        }
    };
    let (answer, sending) = answered?;
    let malformed = |detail: String| Failure::started(FailureKind::Unavailable, detail);
    let head = HttpResponse::decode(&answer.body).map_err(|error| malformed(error.to_string()))?;
    let mut response = Response::new(());
    *response.status_mut() =
        StatusCode::from_u16(head.status).map_err(|error| malformed(error.to_string()))?;
    *response.headers_mut() = header_map(head.headers);
    let body = match head.body {
        Some(body) => {
            if let Some(writer) = writer {
                Duplex { reader, writer }.discard();
            }
            whole(body)
        }
        None => received(reader, writer, sending),
    };
    Ok((response.map(|()| body), answer))
}

/// A request that was received with a call.
pub struct IncomingRequest {
    /// The request.
    pub request: Request<HostBody>,
    /// Whether the client used TLS.
    pub secure: bool,
    /// For the response's body, if the request's body is read from the same stream.
    pub writer: Option<Writer>,
    /// The stream for the response's body, if the request's body does not use it.
    pub stream: Option<Offer>,
}

/// Decodes the request of a call, with its body.
///
/// # Errors
/// If it is malformed, or there is no room for another stream.
pub fn request_of(bytes: &Bytes, stream: Option<Offer>) -> Result<IncomingRequest, Failure> {
    let malformed = |detail: String| Failure::not_started(FailureKind::Denied, detail);
    let full = |error: StreamError| Failure::not_started(FailureKind::Overloaded, error.to_string());
    let head = HttpRequest::decode(bytes).map_err(|error| malformed(error.to_string()))?;
    let mut request = Request::new(());
    *request.method_mut() =
        Method::from_bytes(head.method.as_bytes()).map_err(|error| malformed(error.to_string()))?;
    *request.uri_mut() = head
        .uri
        .parse::<Uri>()
        .map_err(|error| malformed(error.to_string()))?;
    *request.headers_mut() = header_map(head.headers);
    let (body, writer, stream) = match (head.body, stream) {
        (Some(body), stream) => (whole(body), None, stream),
        (None, Some(offer)) => {
            let Duplex { reader, writer } = offer.accept().map_err(full)?;
            let body = received(reader, None, None::<std::future::Pending<()>>);
            (body, Some(writer), None)
        }
        (None, None) => {
            return Err(malformed(
                "the HTTP message from the other host contains neither a body nor a stream for the body"
                    .to_owned(),
            ));
        }
    };
    Ok(IncomingRequest {
        request: request.map(|()| body),
        secure: head.secure,
        writer,
        stream,
    })
}

/// Encodes a response as the result of a call. Without `body`, the body follows over the stream.
pub fn response_of(head: &http::response::Parts, body: Option<Bytes>) -> Bytes {
    let response = HttpResponse {
        status: head.status.as_u16(),
        headers: headers_of(&head.headers),
        body,
    };
    response.encode()
}

/// A body whose first bytes have been read ahead, to find out whether it can be sent inline.
pub struct PartialBody<B> {
    data: Bytes,
    trailers: Option<HeaderMap>,
    ended: bool,
    rest: B,
}

impl<B> PartialBody<B>
where
    B: Body<Data = Bytes, Error = Error> + Unpin,
{
    /// Reads `body` for [`INLINE_BODY_WAIT`] at most, and not much more than can be sent with a head.
    ///
    /// # Errors
    /// If the body broke off.
    pub async fn of(body: B) -> Result<Self, Error> {
        let mut begun = Self {
            data: Bytes::new(),
            trailers: None,
            ended: body.is_end_stream(),
            rest: body,
        };
        match tokio::time::timeout(INLINE_BODY_WAIT, begun.fill()).await {
            Ok(Err(error)) => Err(error),
            // After the timeout, the rest of the body is streamed.
            Ok(Ok(())) | Err(_) => Ok(begun),
        }
    }

    async fn fill(&mut self) -> Result<(), Error> {
        while !self.ended && self.trailers.is_none() && self.data.len() <= INLINE_BODY_MAX {
            match self.rest.frame().await.transpose()?.map(Frame::into_data) {
                None => self.ended = true,
                Some(Ok(data)) if self.data.is_empty() => self.data = data,
                Some(Ok(data)) => {
                    let mut joined = BytesMut::from(std::mem::take(&mut self.data));
                    joined.extend_from_slice(&data);
                    self.data = joined.freeze();
                }
                Some(Err(frame)) => self.trailers = frame.into_trailers().ok(),
            }
        }
        Ok(())
    }

    /// Takes the body, if it is complete and short enough to be sent with its head.
    pub fn take_whole(&mut self) -> Option<Bytes> {
        let whole = self.ended && self.trailers.is_none() && self.data.len() <= INLINE_BODY_MAX;
        whole.then(|| std::mem::take(&mut self.data))
    }
}

fn cut_short(error: &Error) -> Failure {
    Failure::not_started(
        FailureKind::RefusedByGuest,
        format!("the request body was interrupted: {error}"),
    )
}

/// Sends a whole body over a stream. If the body breaks off, resets the stream, so that the body is never taken for
/// complete.
pub async fn send_body<B>(mut writer: Writer, mut body: PartialBody<B>)
where
    B: Body<Data = Bytes, Error = Error> + Unpin,
{
    if send_piece(&mut writer, DATA, std::mem::take(&mut body.data))
        .await
        .is_err()
    {
        return;
    }
    loop {
        let frame = match (body.trailers.take(), body.ended) {
            (Some(trailers), _) => Frame::trailers(trailers),
            (None, true) => break,
            (None, false) => match body.rest.frame().await {
                None => break,
                Some(Ok(frame)) => frame,
                Some(Err(error)) => return writer.reset(&format!("the HTTP body was interrupted: {error}")),
            },
        };
        let (kind, data) = match frame.into_data() {
            Ok(data) => (DATA, data),
            Err(frame) => match frame.into_trailers() {
                Ok(trailers) => (TRAILERS, encode_trailers(&headers_of(&trailers))),
                Err(_) => continue,
            },
        };
        if send_piece(&mut writer, kind, data).await.is_err() {
            return;
        }
    }
    // A failure is ignored, because it means that the receiver has stopped reading.
    let _ = writer.finish().await;
}

/// Sends data or trailers in pieces.
async fn send_piece(writer: &mut Writer, kind: u8, mut data: Bytes) -> Result<(), StreamError> {
    while data.has_remaining() {
        let part = data.split_to(data.len().min(PIECE_LEN_MAX));
        let mut piece = BytesMut::with_capacity(PIECE_HEAD_LEN + part.len());
        piece.put_u8(kind);
        piece.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
        piece.extend_from_slice(&part);
        writer.write(piece.freeze()).await?;
    }
    Ok(())
}

/// A body that is being received.
struct Incoming<F> {
    reader: Reader,
    buffer: BytesMut,
    /// Held until the end of the body: dropping it would reset the stream.
    writer: Option<Writer>,
    /// Sends the rest of the body in the other direction.
    sending: Option<F>,
    over: bool,
}

/// The body that arrives over a stream. Dropping it early resets the stream, which ends the guest that writes it.
fn received<F>(reader: Reader, writer: Option<Writer>, sending: Option<F>) -> HostBody
where
    F: Future<Output = ()> + Send + Unpin + 'static,
{
    let incoming = Incoming {
        reader,
        buffer: BytesMut::new(),
        writer,
        sending,
        over: false,
    };
    let frames = stream::unfold(incoming, |mut incoming| async move {
        let frame = incoming.next().await?;
        Some((frame, incoming))
    });
    // One allocation for each body, which is large or of unknown length.
    UnsyncBoxBody::new(StreamBody::new(Box::pin(frames)))
}

impl<F: Future<Output = ()> + Unpin> Incoming<F> {
    async fn next(&mut self) -> Option<Result<Frame<Bytes>, Error>> {
        loop {
            if self.over {
                return None;
            }
            match self.piece() {
                Ok(Some(frame)) => return Some(Ok(frame)),
                Ok(None) => {}
                Err(error) => return self.broken(error),
            }
            let read = self.reader.read();
            let read = match &mut self.sending {
                None => read.await,
                Some(sending) => {
                    tokio::select! {
                        read = read => read,
                        () = sending => {
                            self.sending = None;
                            continue;
                        }
                    }
                }
            };
            match read {
                Ok(Some(data)) => self.buffer.extend_from_slice(&data),
                Ok(None) if self.buffer.is_empty() => {
                    self.over = true;
                    if let Some(writer) = self.writer.take() {
                        // There is nothing to send in this direction, but both must be finished.
                        let _ = writer.finish().await;
                    }
                }
                Ok(None) => {
                    return self.broken(
                        "the body stream from the other host ended in the middle of \
                    a frame"
                            .into(),
                    );
                }
                Err(error) => return self.broken(error.to_string()),
            }
        }
    }

    /// The next piece, if it has arrived completely.
    fn piece(&mut self) -> Result<Option<Frame<Bytes>>, String> {
        let Some(head) = self.buffer.first_chunk::<PIECE_HEAD_LEN>() else {
            return Ok(None);
        };
        let [kind, len @ ..] = *head;
        let len = u32::from_be_bytes(len) as usize;
        if len > PIECE_LEN_MAX {
            return Err(format!(
                "the body stream from the other host contains a frame of {len} bytes, but frames are \
                limited to {PIECE_LEN_MAX} bytes"
            ));
        }
        if self.buffer.len() < PIECE_HEAD_LEN + len {
            return Ok(None);
        }
        self.buffer.advance(PIECE_HEAD_LEN);
        let piece = self.buffer.split_to(len).freeze();
        match kind {
            DATA => Ok(Some(Frame::data(piece))),
            TRAILERS => {
                let trailers = decode_trailers(&piece).map_err(|error| error.to_string())?;
                Ok(Some(Frame::trailers(header_map(trailers))))
            }
            kind => Err(format!(
                "the body stream from the other host contains a frame of unknown type {kind}; check \
                that the hosts run compatible versions"
            )),
        }
    }

    fn broken(&mut self, why: String) -> Option<Result<Frame<Bytes>, Error>> {
        self.over = true;
        tracing::debug!(why, "an HTTP body from another host was interrupted");
        Some(Err(Error::HttpResponseIncomplete))
    }
}

fn headers_of(headers: &HeaderMap) -> Vec<Header> {
    let owned = |(name, value): (&HeaderName, &HeaderValue)| {
        (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes()))
    };
    headers.iter().map(owned).collect()
}

/// Converts received headers. Invalid ones are left out: another version of the other side might not check them.
fn header_map(headers: Vec<Header>) -> HeaderMap {
    let parsed = |(name, value): Header| {
        let name = name.parse::<HeaderName>().ok()?;
        Some((name, HeaderValue::from_maybe_shared(value).ok()?))
    };
    let mut map = HeaderMap::with_capacity(headers.len());
    for (name, value) in headers.into_iter().filter_map(parsed) {
        map.append(name, value);
    }
    map
}
