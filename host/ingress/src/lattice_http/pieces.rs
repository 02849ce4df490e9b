//! Writes an HTTP body to one direction of a stream, and reads it from there.
//!
//! A body is a sequence of pieces, each with a kind and a length. An error is a piece too, so it arrives after the data
//! that preceded it and leaves the other direction alone.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::{Stream, stream};
use http::HeaderMap;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use tokio_util::sync::{CancellationToken, DropGuard};
use wasmtime_wasi_http::Error;
use weft_lattice::envelope::{INLINE_BODY_MAX, decode_trailers, encode_trailers};
use weft_lattice::stream::{FRAME_DATA_MAX, Reader, StreamError, Writer};

use super::{header_map, headers_of};

/// Bytes before each piece of a body on a stream: its kind and its length.
const PIECE_HEAD_LEN: usize = 5;
/// Kind: bytes of a body.
const DATA: u8 = 0;
/// Kind: all trailers.
const TRAILERS: u8 = 1;
/// Kind: the name of the error with which the body ends.
const FAILURE: u8 = 2;
/// The longest piece, in bytes. A piece that is not data is buffered until it is complete.
const PIECE_LEN_MAX: usize = 1 << 20;
/// The longest piece of data that this host sends, which fills one frame.
const DATA_LEN_MAX: usize = FRAME_DATA_MAX - PIECE_HEAD_LEN;

/// How long to wait for a body to complete so that it can be sent inline. A guest whose response is ready writes it
/// within this time, and the delay is negligible for a slow body.
const INLINE_BODY_WAIT: Duration = Duration::from_millis(5);

/// A body whose first bytes have been read ahead, to find out whether it can be sent inline.
pub struct PartialBody<B> {
    data: Bytes,
    trailers: Option<HeaderMap>,
    /// How the body has ended, if it has.
    end: Option<Result<(), Error>>,
    rest: B,
}

impl<B> PartialBody<B>
where
    B: Body<Data = Bytes, Error = Error> + Unpin,
{
    /// Reads `body` for a few milliseconds at most, and not much more than can be sent with a head.
    pub async fn of(body: B) -> Self {
        let mut begun = Self {
            data: Bytes::new(),
            trailers: None,
            end: body.is_end_stream().then_some(Ok(())),
            rest: body,
        };
        // After the timeout, the rest of the body is streamed.
        let _ = tokio::time::timeout(INLINE_BODY_WAIT, begun.fill()).await;
        begun
    }

    async fn fill(&mut self) {
        while self.end.is_none() && self.trailers.is_none() && self.data.len() <= INLINE_BODY_MAX {
            match self.rest.frame().await.map(|frame| frame.map(Frame::into_data)) {
                None => self.end = Some(Ok(())),
                Some(Err(error)) => self.end = Some(Err(error)),
                Some(Ok(Ok(data))) if self.data.is_empty() => self.data = data,
                Some(Ok(Ok(data))) => {
                    let mut joined = BytesMut::from(std::mem::take(&mut self.data));
                    joined.extend_from_slice(&data);
                    self.data = joined.freeze();
                }
                Some(Ok(Err(frame))) => self.trailers = frame.into_trailers().ok(),
            }
        }
    }

    /// Takes the body, if it is complete and short enough to share a message of `message_len_max` bytes with its head.
    pub fn take_whole(&mut self, message_len_max: usize) -> Option<Bytes> {
        let is_short = self.data.len() <= INLINE_BODY_MAX.min(message_len_max / 2);
        let is_whole = matches!(self.end, Some(Ok(()))) && self.trailers.is_none() && is_short;
        is_whole.then(|| std::mem::take(&mut self.data))
    }
}

/// Sends a body over a stream. Drops the body as soon as the other side stops reading, even while the body is quiet.
pub(super) async fn send_body<B>(mut writer: Writer, body: PartialBody<B>)
where
    B: Body<Data = Bytes, Error = Error> + Unpin,
{
    if send_pieces(&mut writer, body).await.is_ok() {
        // A failure is ignored, because it means that the receiver has stopped reading.
        let _ = writer.finish().await;
    }
}

async fn send_pieces<B>(writer: &mut Writer, mut body: PartialBody<B>) -> Result<(), StreamError>
where
    B: Body<Data = Bytes, Error = Error> + Unpin,
{
    let mut frame = Frame::data(std::mem::take(&mut body.data));
    loop {
        match frame.into_data().map_err(Frame::into_trailers) {
            Ok(mut data) => {
                while data.has_remaining() {
                    let part = data.split_to(data.len().min(DATA_LEN_MAX));
                    writer.write(piece(DATA, &part)).await?;
                }
            }
            Err(Ok(trailers)) => {
                writer
                    .write(piece(TRAILERS, &encode_trailers(&headers_of(&trailers))))
                    .await?
            }
            Err(Err(_)) => {}
        }

        let next = match (body.trailers.take(), body.end.take()) {
            (Some(trailers), _) => Some(Ok(Frame::trailers(trailers))),
            (None, Some(end)) => end.err().map(Err),
            (None, None) => tokio::select! {
                biased;
                next = body.rest.frame() => next,
                () = writer.closed() => return Err(StreamError::Stopped),
            },
        };

        frame = match next {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return writer.write(piece(FAILURE, name_of(&error).as_bytes())).await,
            None => return Ok(()),
        };
    }
}

fn piece(kind: u8, content: &[u8]) -> Bytes {
    let mut piece = BytesMut::with_capacity(PIECE_HEAD_LEN + content.len());
    piece.put_u8(kind);
    piece.put_u32(u32::try_from(content.len()).unwrap_or(u32::MAX));
    piece.extend_from_slice(content);
    piece.freeze()
}

/// The name of an error in `wasi:http`, followed by its size if it has one.
fn name_of(error: &Error) -> String {
    let (name, size) = match error {
        Error::HttpRequestBodySize(size) => ("HTTP-request-body-size", *size),
        Error::HttpResponseBodySize(size) => ("HTTP-response-body-size", *size),
        Error::HttpResponseIncomplete => ("HTTP-response-incomplete", None),
        Error::ConnectionReadTimeout => ("connection-read-timeout", None),
        Error::ConnectionTerminated => ("connection-terminated", None),
        _ => ("HTTP-protocol-error", None),
    };
    size.map_or_else(|| name.to_owned(), |size| format!("{name} {size}"))
}

fn error_named(text: &str) -> Error {
    let (name, size) = text.split_once(' ').unwrap_or((text, ""));
    match name {
        "HTTP-request-body-size" => Error::HttpRequestBodySize(size.parse().ok()),
        "HTTP-response-body-size" => Error::HttpResponseBodySize(size.parse().ok()),
        "HTTP-response-incomplete" => Error::HttpResponseIncomplete,
        "connection-read-timeout" => Error::ConnectionReadTimeout,
        "connection-terminated" => Error::ConnectionTerminated,
        _ => Error::HttpProtocolError,
    }
}

/// A body that is being received. Dropping it early tells the other side to stop writing.
pub(super) struct Incoming {
    reader: Reader,
    /// The received bytes that have not been looked at.
    received: Bytes,
    /// The beginning of the next piece, unless that is data and its head is complete.
    buffer: BytesMut,
    /// The bytes that the current piece of data still has.
    data_left: usize,
    /// Cancels the body in the other direction if this one is dropped before its end.
    cancel: Option<DropGuard>,
    /// The bytes that the announced length still promises. hyper drops a body after them, without polling for its end.
    announced_left: Option<u64>,
}

impl Incoming {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            received: Bytes::new(),
            buffer: BytesMut::new(),
            data_left: 0,
            cancel: None,
            announced_left: None,
        }
    }

    /// Makes the body cancel `other` if it is dropped before its end, or before its `announced` length.
    pub(super) fn cancelling(self, other: Option<CancellationToken>, announced: Option<u64>) -> Self {
        Self {
            cancel: other
                .filter(|_| announced != Some(0))
                .map(CancellationToken::drop_guard),
            announced_left: announced,
            ..self
        }
    }

    pub(super) fn frames(self) -> impl Stream<Item = Result<Frame<Bytes>, Error>> {
        stream::try_unfold(self, async |mut incoming| {
            let next = incoming.next().await;
            let is_last = match &next {
                Ok(Some(frame)) => {
                    let len = frame.data_ref().map_or(0, Bytes::len) as u64;
                    incoming.announced_left = incoming.announced_left.map(|left| left.saturating_sub(len));
                    frame.is_trailers() || incoming.announced_left == Some(0)
                }
                Ok(None) => true,
                Err(_) => false,
            };
            if let Some(cancel) = incoming.cancel.take_if(|_| is_last) {
                cancel.disarm();
            }
            Ok(next?.map(|frame| (frame, incoming)))
        })
    }

    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, Error> {
        loop {
            if let Some(frame) = self.parse()? {
                return Ok(Some(frame));
            }
            match self.reader.read().await {
                Ok(Some(received)) => self.received = received,
                Ok(None) if self.buffer.is_empty() && self.data_left == 0 => return Ok(None),
                Ok(None) => return Err(broken("the stream ended in the middle of a piece")),
                Err(error) => return Err(broken(&error.to_string())),
            }
        }
    }

    /// The next frame in the received bytes. Returns `None` when they are used up.
    fn parse(&mut self) -> Result<Option<Frame<Bytes>>, Error> {
        while self.data_left == 0 {
            if !self.fill_buffer(PIECE_HEAD_LEN) {
                return Ok(None);
            }

            let mut head = &self.buffer[..];
            let kind = head.get_u8();
            let len = head.get_u32() as usize;
            if kind == DATA {
                self.buffer.clear();
                self.data_left = len;
                continue;
            }

            if len > PIECE_LEN_MAX {
                return Err(broken("a piece is longer than its limit"));
            }
            if !self.fill_buffer(PIECE_HEAD_LEN + len) {
                return Ok(None);
            }

            let content = self.buffer.split().freeze().split_off(PIECE_HEAD_LEN);
            return match kind {
                TRAILERS => {
                    let trailers = decode_trailers(&content).map_err(|error| error.to_string());
                    let trailers = trailers.and_then(header_map).map_err(|why| broken(&why))?;
                    Ok(Some(Frame::trailers(trailers)))
                }
                FAILURE => Err(error_named(&String::from_utf8_lossy(&content))),
                _ => Err(broken(
                    "a piece has an unknown kind: check that the hosts run compatible versions",
                )),
            };
        }

        let data = self.received.split_to(self.received.len().min(self.data_left));
        self.data_left -= data.len();
        Ok((!data.is_empty()).then(|| Frame::data(data)))
    }

    /// Moves received bytes to the buffer until it has `len` bytes. Returns whether it has.
    fn fill_buffer(&mut self, len: usize) -> bool {
        let missing = len.saturating_sub(self.buffer.len()).min(self.received.len());
        self.buffer.extend_from_slice(&self.received.split_to(missing));
        self.buffer.len() >= len
    }
}

fn broken(why: &str) -> Error {
    tracing::debug!(why, "an HTTP body from another host was interrupted");
    Error::HttpResponseIncomplete
}
