//! The body of a request on its way to the server: frames it for HTTP/1.1, and notes its progress.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HeaderValue, TRANSFER_ENCODING};
use http::{Method, Request};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use crate::{BodyError, HttpError, RequestBody};

/// How long the head of a request waits to learn whether a body follows. A guest may write its body only after the response's head.
const BODY_WAIT: Duration = Duration::from_millis(200);
/// The most bytes that the connection gets at once, so that a large piece does not hide the progress of a slow upload.
const PIECE_LEN_MAX: usize = 64 << 10;

/// A body whose start may have been read ahead.
pub(crate) struct Upload {
    /// `None` if the body is known to be empty.
    body: Option<RequestBody>,
    ahead: Option<Frame<Bytes>>,
    progress: Progress,
}

/// When the connection last took a piece of a request.
#[derive(Clone)]
pub(crate) struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    /// Waits until the request has made no progress for `limit`.
    pub(crate) async fn stalled_for(&self, limit: Duration) {
        loop {
            let until = *self.0.lock() + limit;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

impl Upload {
    pub(crate) fn new(body: RequestBody) -> Self {
        Self {
            body: Some(body),
            ahead: None,
            progress: Progress(Arc::new(Mutex::new(Instant::now()))),
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        self.progress.clone()
    }

    /// Reads up to the first frame with content. A body that ends before that frame becomes an empty body.
    async fn read_ahead(&mut self) -> Result<(), BodyError> {
        while let Some(body) = &mut self.body {
            match body.frame().await.transpose()? {
                Some(frame) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
                Some(frame) => {
                    self.ahead = Some(frame);
                    break;
                }
                None => self.body = None,
            }
        }
        Ok(())
    }
}

/// Sets the header by which a server of HTTP/1.1 finds the end of the body. hyper would drop a GET's body of unknown length, send an empty
/// body in chunks, and omit the length of an empty POST.
pub(crate) async fn frame_for_http1(request: &mut Request<Upload>) -> Result<(), HttpError> {
    if let Some(length) = request.headers().get(CONTENT_LENGTH) {
        let lacks_body =
            request.body().is_end_stream() && length.as_bytes().iter().any(|digit| *digit > b'0');
        if lacks_body {
            let reason = "the request has a content-length, but no body";
            return Err(HttpError::RequestBody(reason.to_owned()));
        }
        return Ok(());
    }

    if request.body().size_hint().exact().is_none()
        && let Ok(Err(error)) = timeout(BODY_WAIT, request.body_mut().read_ahead()).await
    {
        // Some guests take the body of every request, and drop it unfinished if the method has none.
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return Err(HttpError::RequestBody(error.to_string()));
        }
        request.body_mut().body = None;
    }

    let expects_body = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
    let (name, value) = match request.body().size_hint().exact() {
        Some(0) if !expects_body => return Ok(()),
        Some(length) => (CONTENT_LENGTH, length.into()),
        None => (TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
    };
    request.headers_mut().insert(name, value);
    Ok(())
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut next = match (self.ahead.take(), &mut self.body) {
            (Some(frame), _) => Some(Ok(frame)),
            (None, Some(body)) => ready!(Pin::new(body).poll_frame(context)),
            (None, None) => None,
        };
        *self.progress.0.lock() = Instant::now();

        if let Some(Ok(frame)) = &mut next
            && let Some(data) = frame.data_mut().filter(|data| data.len() > PIECE_LEN_MAX)
        {
            self.ahead = Some(Frame::data(data.split_off(PIECE_LEN_MAX)));
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.ahead.is_none() && self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self
            .body
            .as_ref()
            .map_or(Some(0), |body| body.size_hint().exact());
        let ahead = self
            .ahead
            .as_ref()
            .map_or(Some(0), |frame| Some(frame.data_ref()?.len() as u64));

        rest.zip(ahead)
            .map_or_else(SizeHint::new, |(rest, ahead)| SizeHint::with_exact(rest + ahead))
    }
}
