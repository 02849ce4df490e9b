//! The bodies that a guest writes, for its response and for its outgoing requests.
//!
//! This module replaces wasmtime's `outgoing-body` resource of `wasi:http`. wasmtime's version counts writes instead of
//! bytes, queues too much before it applies backpressure, and ends a body as complete when its guest is gone.
//!
//! Here, the guest's stream and the reader share a [`Pipe`] that is limited in bytes, so a guest can write a body
//! before anything reads it. A body is never treated as complete if its guest dropped it unfinished, failed, or wrote
//! less than its `content-length`. This module must not know who reads the body.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context as TaskContext, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Sleep, sleep};
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceType};
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p2::types::{HostOutgoingRequest, HostOutgoingResponse};
use wasmtime_wasi_http::{Error, FieldMap};

use crate::invocation::Invocation;
use crate::store::{InstanceState, current_call};

/// The interface in the version that wasmtime links. This module reopens the linker instance with that name.
const TYPES: &str = "wasi:http/types@0.2.12";

/// Bytes of one write. A guest asks how much it may write, and writes again.
const WRITE_LEN_MAX: usize = 1 << 20;
/// Bytes that may wait before anybody reads: a guest may write its body first and send its head afterwards.
const UNREAD_LEN_MAX: usize = 2 << 20;
/// Bytes that may wait for an active reader, so that a stream keeps flowing while one chunk is on its way.
const STREAMED_LEN_MAX: usize = 256 << 10;
/// Bytes that may wait in all bodies of one invocation together, which nothing else limits.
const INVOCATION_LEN_MAX: usize = 16 << 20;
/// Bytes that an empty body can always accept despite the invocation's limit, so that other bodies cannot block it.
const SHARE_LEN_MIN: usize = 64 << 10;
/// Bytes of a request that are still accepted after its reader has left, as a socket's buffer would accept them. A server may
/// answer before it reads, and many clients report a failed write instead of that answer.
const UNWANTED_LEN_MAX: u64 = 64 << 10;
/// Shorter writes are joined while they wait.
const SHORT_LEN: usize = 16 << 10;

/// How long the last bytes of a `content-length` are held back to detect excess bytes. The reader stops reading once it
/// has the announced length.
const HOLD_MAX: Duration = Duration::from_millis(20);

type Context<'a> = StoreContextMut<'a, InstanceState>;

/// Replaces the resource in wasmtime's interface, and all functions that use it.
pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    let mut types = linker.instance(TYPES)?;
    types.resource("outgoing-body", ResourceType::host::<OutgoingBody>(), drop_body)?;
    types.func_wrap("[method]outgoing-request.body", request_body)?;
    types.func_wrap("[method]outgoing-response.body", response_body)?;
    types.func_wrap("[method]outgoing-body.write", write)?;
    types.func_wrap("[static]outgoing-body.finish", finish)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// The host's side of a guest's `outgoing-body`. Its stream and its reader share the pipe.
pub struct OutgoingBody {
    pipe: Arc<Pipe>,
    has_stream: bool,
}

impl OutgoingBody {
    /// Whether it is the body of a response.
    pub(crate) fn is_of_response(&self) -> bool {
        self.pipe.side == Side::Response
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Request,
    Response,
}

impl Side {
    fn wrong_size(self, written: u64) -> Error {
        match self {
            Self::Request => Error::HttpRequestBodySize(Some(written)),
            Self::Response => Error::HttpResponseBodySize(Some(written)),
        }
    }

    fn wrong_size_code(self, written: u64) -> ErrorCode {
        match self {
            Self::Request => ErrorCode::HttpRequestBodySize(Some(written)),
            Self::Response => ErrorCode::HttpResponseBodySize(Some(written)),
        }
    }
}

struct Pipe {
    call: Arc<Invocation>,
    side: Side,
    /// Its `content-length`.
    announced: Option<u64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    chunks: VecDeque<Bytes>,
    /// Short writes that follow the chunks.
    tail: BytesMut,
    /// The bytes in the chunks and the tail together.
    waiting: usize,
    /// Bytes that the guest has written, including dropped bytes beyond the announced length.
    written: u64,
    read: u64,
    /// Bytes that the guest was last allowed to write.
    allowed: usize,
    end: Option<End>,
    trailers: Option<HeaderMap>,
    /// Whether its head has been passed on.
    is_taken: bool,
    /// Whether somebody reads it.
    is_read: bool,
    is_reader_gone: bool,
    has_warned: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The guest called `finish`.
    Finished,
    /// The guest dropped the body without calling `finish`.
    Dropped,
    /// The guest is gone, and neither finished nor dropped it.
    Left,
}

impl Pipe {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Bytes that the guest may write now.
    fn room(&self, state: &State) -> usize {
        let max = if state.is_read {
            STREAMED_LEN_MAX
        } else {
            UNREAD_LEN_MAX
        };
        // At exactly the limit, the guest may continue. Otherwise it could not flush its last bytes.
        if state.waiting > max {
            0
        } else if self.call.unread_bytes.load(Relaxed) < INVOCATION_LEN_MAX {
            WRITE_LEN_MAX
        } else if state.waiting == 0 {
            SHARE_LEN_MIN
        } else {
            0
        }
    }

    fn end(&self, end: End, trailers: Option<HeaderMap>) {
        let reader = {
            let mut state = self.lock();
            if state.end.is_some() {
                return;
            }
            (state.end, state.trailers) = (Some(end), trailers);
            if self.side == Side::Response
                && (end == End::Finished || end == End::Dropped && self.call.has_client_left())
            {
                self.call.note_finished_body();
            }
            if let Some(why) = self.why_broken(&state) {
                self.call.causes.set_broken_body(Some(why));
            }
            state.reader.take()
        };
        wake(reader);
    }

    /// Says why a response that has just ended is incomplete, unless its client has left before.
    fn why_broken(&self, state: &State) -> Option<String> {
        if self.side == Side::Request || state.is_reader_gone {
            return None;
        }

        let written = state.written;
        match self.announced {
            Some(announced) if announced != written => Some(format!(
                "the actor announced a content-length of {announced} and wrote {written} bytes"
            )),
            None if state.end == Some(End::Dropped) => Some(format!(
                "the body of the response broke off after {written} bytes"
            )),
            _ => None,
        }
    }

    /// Whether a response's reader has all bytes of the announced length. Over HTTP/1.1 the response is then complete and
    /// the reader is dropped, so it is complete over HTTP/2 too, whatever the guest does afterwards.
    fn is_delivered(&self, state: &State) -> bool {
        self.side == Side::Response && self.announced == Some(state.read)
    }

    /// Whether the body has ended, or the reader left before it received the whole body. If the reader did receive the
    /// announced length, the stream stays open, so that excess bytes are detected.
    fn is_closed(&self, state: &State) -> bool {
        let stays_open = match self.side {
            Side::Request => state.written < UNWANTED_LEN_MAX,
            Side::Response => self.is_delivered(state) && state.written == state.read,
        };
        state.end.is_some() || state.is_reader_gone && !stays_open
    }

    /// Logs that a guest wrote more than it announced. The reader already has the announced length, so it cannot report
    /// this.
    fn log_excess(&self, announced: u64, written: u64) {
        if self.call.actor.may_log_failure() {
            tracing::warn!(
                actor = self.call.actor.name.as_str(),
                invocation = %self.call.id,
                "the end of an HTTP response was not sent: the actor announced a content-length of {announced} and \
                 wrote {written} bytes"
            );
        }
    }

    /// Logs that a guest ended without finishing its response, which may be truncated.
    fn log_left(&self) {
        if self.call.actor.may_log_failure() {
            tracing::warn!(
                actor = self.call.actor.name.as_str(),
                invocation = %self.call.id,
                "a response may be truncated: the actor ended without finishing the body"
            );
        }
    }

    /// Logs why a guest is blocked, if it has not passed on the head, so that nothing can read the body.
    fn log_unread(&self, state: &mut State) {
        if state.is_taken
            || std::mem::replace(&mut state.has_warned, true)
            || !self.call.actor.may_log_failure()
        {
            return;
        }
        tracing::warn!(
            actor = self.call.actor.name.as_str(),
            invocation = %self.call.id,
            written = state.written,
            "an actor is blocked writing an HTTP body that nobody reads yet: the actor must call {} before it writes \
             more than {} MiB",
            match self.side {
                Side::Request => "outgoing-handler.handle",
                Side::Response => "response-outparam.set",
            },
            UNREAD_LEN_MAX >> 20,
        );
    }
}

/// Wakes a task. To be called without holding the lock.
fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl State {
    fn push(&mut self, bytes: Bytes) {
        self.waiting += bytes.len();
        self.written += bytes.len() as u64;
        if bytes.len() < SHORT_LEN && !self.chunks.is_empty() {
            self.tail.extend_from_slice(&bytes);
            if self.tail.len() >= SHORT_LEN {
                self.chunks.push_back(self.tail.split().freeze());
            }
            return;
        }
        if !self.tail.is_empty() {
            self.chunks.push_back(self.tail.split().freeze());
        }
        self.chunks.push_back(bytes);
    }

    fn next_len(&self) -> usize {
        self.chunks.front().map_or(self.tail.len(), Bytes::len)
    }

    fn pop(&mut self) -> Bytes {
        let next = self.chunks.pop_front();
        let next = next.unwrap_or_else(|| self.tail.split().freeze());
        self.waiting -= next.len();
        self.read += next.len() as u64;
        next
    }
}

impl Drop for OutgoingBody {
    fn drop(&mut self) {
        self.pipe.end(End::Left, None);
    }
}

/// The stream that the guest writes to.
struct BodyStream(Arc<Pipe>);

#[wasmtime_wasi::async_trait]
impl Pollable for BodyStream {
    async fn ready(&mut self) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if state.is_reader_gone || state.end.is_some() || self.0.room(&state) > 0 {
                return Poll::Ready(());
            }
            state.writer = Some(context.waker().clone());
            self.0.log_unread(&mut state);
            Poll::Pending
        })
        .await;
    }
}

impl OutputStream for BodyStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let pipe = &*self.0;
        let mut state = pipe.lock();
        if pipe.is_closed(&state) {
            return Err(StreamError::Closed);
        }

        let Some(allowed) = state.allowed.checked_sub(bytes.len()) else {
            return Err(StreamError::trap(
                "a write is larger than what check-write allowed",
            ));
        };
        if bytes.is_empty() {
            return Ok(());
        }

        state.allowed = allowed;
        let written = state.written + bytes.len() as u64;
        let Some(announced) = pipe.announced.filter(|announced| written > *announced) else {
            if state.is_reader_gone {
                state.written = written;
                return Ok(());
            }

            // Counted before the bytes can be read, which subtracts them again.
            pipe.call.unread_bytes.fetch_add(bytes.len(), Relaxed);
            state.push(bytes);
            let reader = state.reader.take();
            drop(state);
            wake(reader);
            return Ok(());
        };

        // The reader fails when it sees this, unless it has the announced length already.
        let is_late = state.written == announced && pipe.is_delivered(&state);
        state.written = written;
        let reader = state.reader.take();
        drop(state);
        wake(reader);

        if is_late {
            pipe.log_excess(announced, written);
        }
        let error = wasmtime::format_err!(pipe.side.wrong_size_code(written));
        Err(StreamError::LastOperationFailed(error))
    }

    /// Written bytes are passed on at once, so that there is nothing to flush.
    fn flush(&mut self) -> StreamResult<()> {
        if self.0.is_closed(&self.0.lock()) {
            Err(StreamError::Closed)
        } else {
            Ok(())
        }
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let mut state = self.0.lock();
        if self.0.is_closed(&state) {
            return Err(StreamError::Closed);
        }
        state.allowed = self.0.room(&state);
        Ok(state.allowed)
    }
}

/// The reader of a body.
struct Reader {
    pipe: Arc<Pipe>,
    hold: Option<Pin<Box<Sleep>>>,
}

impl Reader {
    /// Whether to hold back the last bytes of the announced length for a moment.
    fn holds(&mut self, state: &State, context: &mut TaskContext<'_>) -> bool {
        let is_last = self.pipe.announced == Some(state.read + state.next_len() as u64);
        let hold = || Box::pin(sleep(HOLD_MAX));
        is_last
            && state.end.is_none()
            && self
                .hold
                .get_or_insert_with(hold)
                .as_mut()
                .poll(context)
                .is_pending()
    }
}

impl Body for Reader {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let this = self.get_mut();
        let pipe = this.pipe.clone();
        let mut state = pipe.lock();
        (state.is_taken, state.is_read) = (true, true);

        let failed = |error| Poll::Ready(Some(Err(error)));
        let is_delivered = pipe.is_delivered(&state);
        if !is_delivered && pipe.announced.is_some_and(|announced| state.written > announced) {
            return failed(pipe.side.wrong_size(state.written));
        }

        if state.waiting > 0 {
            if this.holds(&state, context) {
                state.reader = Some(context.waker().clone());
                return Poll::Pending;
            }

            let next = state.pop();
            let writer = state.writer.take();
            drop(state);
            pipe.call.unread_bytes.fetch_sub(next.len(), Relaxed);
            wake(writer);
            return Poll::Ready(Some(Ok(Frame::data(next))));
        }

        match (state.end, pipe.side) {
            (None, _) => {
                state.reader = Some(context.waker().clone());
                Poll::Pending
            }
            (Some(End::Dropped | End::Left), _) if is_delivered => Poll::Ready(None),
            (Some(End::Dropped), _) | (Some(End::Left), Side::Request) => failed(Error::HttpProtocolError),
            (Some(End::Finished | End::Left), _)
                if pipe.announced.is_some_and(|announced| announced != state.read) =>
            {
                failed(pipe.side.wrong_size(state.read))
            }
            (Some(End::Left), Side::Response) if pipe.call.is_failed() => {
                failed(Error::HttpResponseIncomplete)
            }
            // Other servers accept a guest that returns without finishing, so existing components rely on that.
            (Some(End::Left), Side::Response) => {
                drop(state);
                pipe.log_left();
                Poll::Ready(None)
            }
            (Some(End::Finished), _) => Poll::Ready(
                state
                    .trailers
                    .take()
                    .map(|trailers| Ok(Frame::trailers(trailers))),
            ),
        }
    }

    /// Also records that the head has been passed on: a waiting guest then knows that somebody will read.
    fn is_end_stream(&self) -> bool {
        let mut state = self.pipe.lock();
        state.is_taken = true;
        let is_whole = self
            .pipe
            .announced
            .is_none_or(|announced| announced == state.read);
        state.end == Some(End::Finished) && state.waiting == 0 && state.trailers.is_none() && is_whole
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let (waiting, writer) = {
            let mut state = self.pipe.lock();
            if self.pipe.side == Side::Response && !state.is_taken {
                self.pipe.call.causes.set_broken_body(None);
            }
            state.is_reader_gone = true;
            state.chunks.clear();
            state.tail = BytesMut::new();
            (std::mem::take(&mut state.waiting), state.writer.take())
        };
        self.pipe.call.unread_bytes.fetch_sub(waiting, Relaxed);
        wake(writer);
    }
}

/// Creates a body whose head has `fields`, and its reader; `None` if they announce an invalid length.
fn pipe(call: Arc<Invocation>, side: Side, fields: &HeaderMap) -> Option<(OutgoingBody, Reader)> {
    let announced = match fields.get(CONTENT_LENGTH) {
        Some(len) => Some(len.to_str().ok()?.parse().ok()?),
        None => None,
    };
    let pipe = Arc::new(Pipe {
        call,
        side,
        announced,
        state: Mutex::default(),
    });
    let reader = Reader {
        pipe: pipe.clone(),
        hold: None,
    };
    let body = OutgoingBody {
        pipe,
        has_stream: false,
    };
    Some((body, reader))
}

type Made<T> = wasmtime::Result<(Result<Resource<T>, ()>,)>;

fn request_body(
    mut context: Context<'_>,
    (request,): (Resource<HostOutgoingRequest>,),
) -> Made<OutgoingBody> {
    let call = current_call(&mut context);
    let table = context.data_mut().table();
    let request = table.get_mut(&request)?;
    let made = match request.body {
        None => pipe(call, Side::Request, &request.headers),
        Some(_) => None,
    };
    let Some((body, reader)) = made else {
        return Ok((Err(()),));
    };
    request.body = Some(reader.boxed_unsync());
    Ok((Ok(table.push(body)?),))
}

fn response_body(
    mut context: Context<'_>,
    (response,): (Resource<HostOutgoingResponse>,),
) -> Made<OutgoingBody> {
    let call = current_call(&mut context);
    let table = context.data_mut().table();
    let response = table.get_mut(&response)?;
    let made = match response.body {
        None => pipe(call, Side::Response, &response.headers),
        Some(_) => None,
    };
    let Some((body, reader)) = made else {
        return Ok((Err(()),));
    };
    response.body = Some(reader.boxed_unsync());
    Ok((Ok(table.push(body)?),))
}

fn write(mut context: Context<'_>, (body,): (Resource<OutgoingBody>,)) -> Made<DynOutputStream> {
    let table = context.data_mut().table();
    let known = table.get_mut(&body)?;
    if std::mem::replace(&mut known.has_stream, true) {
        return Ok((Err(()),));
    }
    let stream: DynOutputStream = Box::new(BodyStream(known.pipe.clone()));
    // The stream is not a child of the body, because existing components finish a body while its stream is still open.
    Ok((Ok(table.push(stream)?),))
}

fn finish(
    mut context: Context<'_>,
    (body, trailers): (Resource<OutgoingBody>, Option<Resource<FieldMap>>),
) -> wasmtime::Result<(Result<(), ErrorCode>,)> {
    let table = context.data_mut().table();
    let body = table.delete(body)?;
    let trailers = trailers.map(|trailers| table.delete(trailers)).transpose()?;
    body.pipe.end(End::Finished, trailers.map(HeaderMap::from));
    let written = body.pipe.lock().written;
    // A response to HEAD announces the length of a body that it does not have.
    let is_wrong = written > 0 && body.pipe.announced.is_some_and(|announced| announced != written);
    Ok((if is_wrong {
        Err(body.pipe.side.wrong_size_code(written))
    } else {
        Ok(())
    },))
}

fn drop_body(mut context: Context<'_>, rep: u32) -> wasmtime::Result<()> {
    let body = context
        .data_mut()
        .table()
        .delete(Resource::<OutgoingBody>::new_own(rep))?;
    body.pipe.end(End::Dropped, None);
    Ok(())
}
