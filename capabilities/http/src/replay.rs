//! A request that can be sent more than once.
//!
//! Owns its head, and buffers the start of its body. The client decides whether it may be sent again.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Uri};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{BodyError, RequestBody};

/// The maximum number of bytes of a body that are buffered for a retry. Most requests fit completely.
const REPLAY_LEN_MAX: usize = 64 << 10;

/// A request whose body is buffered up to 64 KiB, so that it can be sent again.
pub struct Replay {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    source: Arc<Mutex<Source>>,
}

struct Source {
    body: RequestBody,
    taken: VecDeque<Piece>,
    len: usize,
    /// The body exceeded the buffer, so its start is lost.
    is_lost: bool,
    /// The current attempt. Earlier ones can't read any more.
    attempt: u32,
}

/// A copy of a frame, since [`Frame`] can't be cloned.
#[derive(Clone)]
enum Piece {
    Data(Bytes),
    Trailers(HeaderMap),
}

/// The body of one attempt.
struct Attempt {
    source: Arc<Mutex<Source>>,
    number: u32,
    /// How many of the buffered pieces this attempt has read.
    at: usize,
    /// hyper drops a body when all of it has been sent.
    _sent: DropGuard,
}

impl Replay {
    /// Takes over a request.
    pub fn new(request: Request<RequestBody>) -> Self {
        let (head, body) = request.into_parts();
        let source = Source {
            body,
            taken: VecDeque::new(),
            len: 0,
            is_lost: false,
            attempt: 0,
        };
        Self {
            method: head.method,
            uri: head.uri,
            headers: head.headers,
            source: Arc::new(Mutex::new(source)),
        }
    }

    /// Whether sending the request twice has the same effect as sending it once (RFC 9110, section 9.2.2).
    pub fn is_idempotent(&self) -> bool {
        self.method.is_idempotent()
    }

    /// Whether the request can be sent from its start.
    pub fn is_replayable(&self) -> bool {
        !self.source.lock().is_lost
    }

    /// Returns the request from its start, and a token that is cancelled when its body was sent or dropped. Returns
    /// `None` if the start of the body is lost.
    pub fn request(&self) -> Option<(Request<RequestBody>, CancellationToken)> {
        let mut source = self.source.lock();
        if source.is_lost {
            return None;
        }
        source.attempt += 1;
        let sent = CancellationToken::new();
        let body = Attempt {
            source: self.source.clone(),
            number: source.attempt,
            at: 0,
            _sent: sent.clone().drop_guard(),
        };
        let mut request = Request::new(body.boxed_unsync());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        Some((request, sent))
    }
}

impl Source {
    fn remember(&mut self, frame: &Frame<Bytes>) {
        let piece = match (frame.data_ref(), frame.trailers_ref()) {
            (Some(data), _) => Piece::Data(data.clone()),
            (None, Some(trailers)) => Piece::Trailers(trailers.clone()),
            (None, None) => return,
        };
        self.len += frame.data_ref().map_or(0, Bytes::len);
        if self.is_lost || self.len > REPLAY_LEN_MAX {
            self.is_lost = true;
            self.taken = VecDeque::new();
        } else {
            self.taken.push_back(piece);
        }
    }
}

impl Body for Attempt {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let mut source = this.source.lock();
        if source.attempt != this.number {
            return Poll::Ready(Some(Err("the request is being sent again".into())));
        }
        if let Some(piece) = source.taken.get(this.at).cloned() {
            this.at += 1;
            return Poll::Ready(Some(Ok(match piece {
                Piece::Data(data) => Frame::data(data),
                Piece::Trailers(trailers) => Frame::trailers(trailers),
            })));
        }
        let frame = ready!(Pin::new(&mut source.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            source.remember(frame);
            this.at = source.taken.len();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let source = self.source.lock();
        self.at >= source.taken.len() && source.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let source = self.source.lock();
        let again = source.taken.iter().skip(self.at).map(|piece| match piece {
            Piece::Data(data) => data.len() as u64,
            Piece::Trailers(_) => 0,
        });
        let again: u64 = again.sum();
        let rest = source.body.size_hint();
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower() + again);
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper + again);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{Full, StreamBody};

    use super::*;

    fn replay(pieces: Vec<usize>) -> Replay {
        let frames = pieces
            .into_iter()
            .map(|len| Ok(Frame::data(Bytes::from(vec![b'a'; len]))));
        let body = StreamBody::new(futures::stream::iter(frames)).boxed_unsync();
        Replay::new(Request::post("http://a/").body(body).unwrap())
    }

    async fn len_of(request: Option<(Request<RequestBody>, CancellationToken)>) -> usize {
        let body = request.unwrap().0.into_body();
        body.collect().await.unwrap().to_bytes().len()
    }

    #[tokio::test]
    async fn short_request_body_is_replayed_from_its_start() {
        let replay = replay(vec![10, 20, 30]);
        let (mut first, _) = replay.request().unwrap();
        first.body_mut().frame().await.unwrap().unwrap();
        assert_eq!(len_of(replay.request()).await, 60);
        assert!(
            first.body_mut().frame().await.unwrap().is_err(),
            "it was given up"
        );
        assert_eq!(len_of(replay.request()).await, 60);
    }

    #[tokio::test]
    async fn request_body_over_the_replay_limit_is_not_resent() {
        let replay = replay(vec![REPLAY_LEN_MAX, 1]);
        assert_eq!(len_of(replay.request()).await, REPLAY_LEN_MAX + 1);
        assert!(replay.request().is_none());
    }

    #[tokio::test]
    async fn replayed_body_keeps_its_known_length() {
        let body = Full::new(Bytes::from_static(b"four")).map_err(|never| match never {});
        let replay = Replay::new(Request::put("http://a/").body(body.boxed_unsync()).unwrap());
        for _ in 0..2 {
            let (request, sent) = replay.request().unwrap();
            assert_eq!(request.body().size_hint().exact(), Some(4));
            assert!(!sent.is_cancelled());
            request.into_body().collect().await.unwrap();
            assert!(sent.is_cancelled());
        }
    }
}
