//! Limits HTTP/2 streams whose client does not read, and connections without streams.
//!
//! Over HTTP/1.1, [`super::io`] closes a connection whose client does not read.
//! Over HTTP/2, a client can answer pings while granting a stream no flow-control window. The body and its guest would
//! then wait until the response times out. Only the stalled stream is reset, because a proxy may use the connection for
//! other clients too.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use http::Version;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep};

/// How long a client may take to receive one piece of a stream, of some 64 KiB. A minute, as in other servers: on a
/// slow line, many streams share the bandwidth.
const PIECE_MAX: Duration = Duration::from_secs(60);

/// The party that a stream is waiting for.
#[derive(Debug, Clone, Copy)]
pub(super) enum WaitingFor {
    /// The guest, which writes the next piece of the body.
    Guest,
    /// The client, which receives the current piece.
    Client,
}

thread_local! {
    /// The party that the last body polled on this thread is waiting for.
    static WAITING_FOR: Cell<Option<WaitingFor>> = const { Cell::new(None) };
}

/// Called by a body whenever it is polled.
pub(super) fn set_waiting_for(other: WaitingFor) {
    WAITING_FOR.set(Some(other));
}

/// Runs the task of a stream to its end, or until its client has received nothing for [`PIECE_MAX`]. Hyper resets a
/// stream whose task is dropped.
pub(super) fn until_stalled(stream: impl Future) -> impl Future<Output = ()> {
    // Box the future here, because an `async fn` would reserve space for it twice.
    let mut stream = Box::pin(stream);
    let mut stall: Option<Pin<Box<Sleep>>> = None;
    poll_fn(move |cx| {
        WAITING_FOR.set(None);
        if stream.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        match WAITING_FOR.take() {
            Some(WaitingFor::Client) => stall = Some(Box::pin(sleep(PIECE_MAX))),
            Some(WaitingFor::Guest) => stall = None,
            None => {}
        }
        match &mut stall {
            Some(stall) => stall.as_mut().poll(cx),
            None => Poll::Pending,
        }
    })
}

/// The streams of one connection.
#[derive(Default)]
pub struct Streams {
    open: AtomicU32,
    /// How many streams were opened or closed.
    changes: AtomicU32,
    /// Bytes that were written to the client.
    written: AtomicU64,
    last_closed: Mutex<Option<Instant>>,
    is_http1: AtomicBool,
    is_head_arriving: AtomicBool,
    /// Whether the body of the last request has not been read to its end.
    has_unread_body: AtomicBool,
}

impl Streams {
    /// Registers a request. Its stream is open until the returned value is dropped. HTTP/1.1 has one at a time.
    pub(super) fn open(self: &Arc<Self>, version: Version) -> OpenStream {
        if version != Version::HTTP_2 {
            self.is_http1.store(true, Relaxed);
            self.is_head_arriving.store(false, Relaxed);
        }
        OpenStream::of(self)
    }

    /// How many streams were opened or closed, and whether one is open.
    pub(super) fn progress(&self) -> (u32, bool) {
        (self.changes.load(Relaxed), self.open.load(Relaxed) > 0)
    }

    /// Whether a client of HTTP/1.1 may still be sending a body.
    pub(super) fn has_unread_body(&self) -> bool {
        self.is_http1.load(Relaxed) && self.has_unread_body.load(Relaxed)
    }

    /// Counts bytes that were written to the client.
    pub(super) fn count_written(&self, len: usize) {
        self.written.fetch_add(len as u64, Relaxed);
    }

    /// Notes that the head of an HTTP/1.1 request has begun to arrive.
    pub(super) fn begin_head(&self) {
        self.is_head_arriving.store(true, Relaxed);
    }

    /// Waits until no stream has been open for `limit`, and the client has read the remaining data of earlier streams
    /// at less than `bytes_per_s`.
    pub(super) async fn idle(&self, limit: Duration, bytes_per_s: u64) {
        let mut since = Instant::now();
        loop {
            let written = self.written.load(Relaxed);
            sleep(limit.saturating_sub(since.elapsed())).await;

            let is_busy = self.open.load(Relaxed) > 0 || self.is_head_arriving.load(Relaxed);
            let received = self.written.load(Relaxed).saturating_sub(written);
            let is_reading = received >= bytes_per_s.saturating_mul(limit.as_secs()).max(1);
            since = match *self.last_closed.lock() {
                Some(closed) if closed > since => closed,
                _ if is_busy || is_reading => Instant::now(),
                _ => return,
            };
        }
    }
}

/// An open stream.
pub struct OpenStream(Arc<Streams>);

impl OpenStream {
    fn of(streams: &Arc<Streams>) -> Self {
        streams.open.fetch_add(1, Relaxed);
        streams.changes.fetch_add(1, Relaxed);
        Self(streams.clone())
    }

    pub(super) fn set_unread_body(&self, is_unread: bool) {
        self.0.has_unread_body.store(is_unread, Relaxed);
    }
}

/// The stream stays open until all clones are dropped.
impl Clone for OpenStream {
    fn clone(&self) -> Self {
        Self::of(&self.0)
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        *self.0.last_closed.lock() = Some(Instant::now());
        self.0.open.fetch_sub(1, Relaxed);
        self.0.changes.fetch_add(1, Relaxed);
    }
}
