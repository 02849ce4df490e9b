//! A wrapper for a client's connection that limits how long it may stall and how long it may occupy its thread.
//!
//! It covers three cases that hyper does not limit separately from the idle time between requests: a connection that
//! never sends a byte, a request head that takes too long after its first byte, and a client that does not read.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::task::coop;
use tokio::time::{Instant, Sleep};

use super::streams::Streams;

/// The first bytes of an HTTP/2 connection (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Bytes that cost one of the 128 units of a task's cooperative budget, so a connection yields after 256 KiB: copying
/// them takes about a tenth of a millisecond.
const BYTES_PER_UNIT: usize = 2 << 10;

/// How long a closing connection discards the rest of a request's body, and the longest pause of the client meanwhile.
const LINGER_MAX: Duration = Duration::from_secs(30);
const LINGER_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The longest pause before the first byte, which is short because a small body has usually arrived already.
const LINGER_FIRST_PAUSE_MAX: Duration = Duration::from_millis(500);

/// A connection that fails with `TimedOut` when the other side stalls.
pub struct TimedIo<S> {
    inner: S,
    /// How many bytes have been compared with the preface.
    compared: usize,
    /// Whether the bytes so far match the HTTP/2 preface.
    is_http2: bool,
    /// The bytes that were read to find the version, and that the next read returns.
    peeked: Vec<u8>,
    /// How long the preface may take, and each head of HTTP/1.1.
    head_timeout: Duration,
    /// Runs until the preface has arrived, or a byte that is not part of it.
    preface_timer: Option<Pin<Box<Sleep>>>,
    /// A head of HTTP/1.1 that has begun to arrive.
    head: Option<Head>,
    write_stall: Duration,
    stall_timer: Option<Pin<Box<Sleep>>>,
    streams: Option<Arc<Streams>>,
    /// Whether the client has closed its direction.
    has_ended: bool,
    /// When the lingering of a closed connection must end, and the timer of its current pause.
    linger: Option<(Instant, Pin<Box<Sleep>>)>,
}

struct Head {
    since: Instant,
    /// The count from [`Streams::progress`] when the head began. The count increases once the head is complete.
    changes: u32,
    /// Created lazily, because most heads arrive in one read.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> TimedIo<S> {
    /// Limits `inner`: the first bytes must arrive within `head_timeout`, and each write must progress within
    /// `write_stall`.
    pub fn new(inner: S, head_timeout: Duration, write_stall: Duration) -> Self {
        Self {
            inner,
            compared: 0,
            is_http2: true,
            peeked: Vec::new(),
            head_timeout,
            preface_timer: Some(Box::pin(tokio::time::sleep(head_timeout))),
            head: None,
            write_stall,
            stall_timer: None,
            streams: None,
            has_ended: false,
            linger: None,
        }
    }

    /// Also limits the time for each head, from its first byte on. The first one may take `idle_timeout` to begin:
    /// browsers and load balancers open connections before they have a request. `streams` reports when a request has
    /// arrived, and counts written bytes.
    pub(super) fn with_streams(mut self, streams: Arc<Streams>, idle_timeout: Duration) -> Self {
        self.streams = Some(streams);
        self.preface_timer = Some(Box::pin(tokio::time::sleep(idle_timeout)));
        self
    }

    /// Compares the first bytes with the preface.
    fn compare_with_preface(&mut self, received: &[u8]) {
        let rest = &PREFACE[self.compared..];
        let len = received.len().min(rest.len());
        let is_first = self.compared == 0 && len > 0;
        self.is_http2 &= received[..len] == rest[..len];
        self.compared += len;
        if self.compared == PREFACE.len() || !self.is_http2 && self.streams.is_some() {
            self.preface_timer = None;
        } else if is_first && self.streams.is_some() {
            self.preface_timer = Some(Box::pin(tokio::time::sleep(self.head_timeout)));
        }
    }

    /// Ready when the head of a request takes too long.
    fn poll_head(&mut self, received: usize, is_pending: bool, cx: &mut Context<'_>) -> Poll<()> {
        let Some(streams) = self.streams.as_ref().filter(|_| !self.is_http2) else {
            return Poll::Pending;
        };
        let (changes, is_open) = streams.progress();
        // A request has arrived since then, or this is its body.
        if is_open || self.head.as_ref().is_some_and(|head| head.changes != changes) {
            self.head = None;
        }
        if received > 0 && !is_open && self.head.is_none() {
            streams.begin_head();
            self.head = Some(Head {
                since: Instant::now(),
                changes,
                timer: None,
            });
        }
        match &mut self.head {
            Some(Head { since, timer, .. }) if is_pending => {
                let until = *since + self.head_timeout;
                timer
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)))
                    .as_mut()
                    .poll(cx)
            }
            _ => Poll::Pending,
        }
    }

    fn count_written(&self, polled: &Poll<io::Result<usize>>, cx: &mut Context<'_>) {
        let Poll::Ready(Ok(len)) = *polled else {
            return;
        };
        consume_budget(len, cx);
        if let Some(streams) = &self.streams {
            streams.count_written(len);
        }
    }

    /// Returns a write's result, or an error if it has been pending for too long.
    fn limit_stall<T>(&mut self, polled: Poll<io::Result<T>>, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stall_timer = None;
            return polled;
        }
        let write_stall = self.write_stall;
        let timer = self
            .stall_timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(write_stall)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "timed out waiting for the client to read the response",
        )))
    }
}

/// Charges `bytes` to the task's cooperative budget. tokio counts operations regardless of their size, and checks other
/// sockets only every 61 polls while a task is ready. Without this charge, a fast download would block the thread's
/// other connections for hundreds of megabytes.
fn consume_budget(bytes: usize, cx: &mut Context<'_>) {
    for _ in 0..bytes / BYTES_PER_UNIT {
        match coop::poll_proceed(cx) {
            Poll::Ready(unit) => unit.made_progress(),
            Poll::Pending => return,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.peeked.is_empty() {
            let len = self.peeked.len().min(buf.remaining());
            buf.put_slice(self.peeked.drain(..len).as_slice());
            return Poll::Ready(Ok(()));
        }

        let before = buf.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(cx, buf);
        let timed_out = |why| Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)));
        let received = buf.filled().len() - before;

        // hyper drops a request that it has not polled yet when it sees the end, but an actor may ignore that its client has left.
        let is_end = received == 0 && matches!(polled, Poll::Ready(Ok(())));
        if is_end
            && !std::mem::replace(&mut self.has_ended, true)
            && self.streams.as_ref().is_some_and(|streams| streams.progress().1)
        {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        if self.preface_timer.is_some() {
            self.compare_with_preface(&buf.filled()[before..]);
        }
        if self.poll_head(received, polled.is_pending(), cx).is_ready() {
            return timed_out("timed out waiting for the request headers");
        }

        if polled.is_pending()
            && let Some(timer) = &mut self.preface_timer
        {
            ready!(timer.as_mut().poll(cx));
            return timed_out("timed out waiting for data from the client");
        }

        consume_budget(received, cx);
        polled
    }
}

impl<S: AsyncRead + Unpin> TimedIo<S> {
    /// Waits until the first bytes show whether the client speaks HTTP/2. Later reads return those bytes again.
    pub(super) async fn speaks_http2(&mut self) -> io::Result<bool> {
        let mut first = [0; PREFACE.len()];
        let mut len = 0;
        while self.is_http2 && len < first.len() {
            match self.read(&mut first[len..]).await? {
                0 => self.is_http2 = false,
                received => len += received,
            }
        }
        self.peeked = first[..len].to_vec();
        Ok(self.is_http2)
    }

    /// Discards what the client still sends. Closing a socket with unread data would reset the connection, and the client
    /// would lose the part of the response that it has not read yet (RFC 9112, section 9.6).
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (end, pause) = self.linger.get_or_insert_with(|| {
            (
                Instant::now() + LINGER_MAX,
                Box::pin(tokio::time::sleep(LINGER_FIRST_PAUSE_MAX)),
            )
        });
        let mut discarded = [0; 8 << 10];
        while pause.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            if ready!(Pin::new(&mut self.inner).poll_read(cx, &mut buffer)).is_err()
                || buffer.filled().is_empty()
                || Instant::now() > *end
            {
                break;
            }
            pause.as_mut().reset(Instant::now() + LINGER_PAUSE_MAX);
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimedIo<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.count_written(&polled, cx);
        self.limit_stall(polled, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.count_written(&polled, cx);
        self.limit_stall(polled, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_flush(cx);
        self.limit_stall(polled, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            let polled = Pin::new(&mut self.inner).poll_shutdown(cx);
            ready!(self.limit_stall(polled, cx))?;
        }
        if self
            .streams
            .as_ref()
            .is_some_and(|streams| streams.has_unread_body())
        {
            ready!(self.poll_linger(cx));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn connection_that_is_always_ready_yields_after_256_kib() {
        let mut chunk = vec![0; 64 << 10];
        for operation in ["read", "write", "write_vectored"] {
            let endless = tokio::io::join(tokio::io::repeat(0), tokio::io::sink());
            let mut io = TimedIo::new(endless, SECOND, SECOND);
            // Renews the budget.
            tokio::task::yield_now().await;
            let at_once = std::iter::from_fn(|| match operation {
                "read" => io.read(&mut chunk).now_or_never(),
                "write" => io.write(&chunk).now_or_never(),
                _ => io.write_vectored(&[io::IoSlice::new(&chunk)]).now_or_never(),
            });
            assert_eq!(
                at_once.map(Result::unwrap).sum::<usize>(),
                256 << 10,
                "{operation}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_sends_nothing_is_disconnected() {
        let (near, _far) = tokio::io::duplex(64);
        let error = TimedIo::new(near, SECOND, SECOND).read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_sends_its_preface_byte_by_byte_is_disconnected() {
        let (near, mut far) = tokio::io::duplex(64);
        let drip = async {
            for _ in 0..20 {
                tokio::time::sleep(SECOND / 4).await;
                let _ = far.write_u8(b'P').await;
            }
        };
        let mut io = TimedIo::new(near, SECOND, SECOND);
        let mut buffer = [0; PREFACE.len()];
        let (read, ()) = tokio::join!(io.read_exact(&mut buffer), drip);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    /// Browsers and load balancers open connections in advance. The head timeout must not close those connections.
    #[tokio::test(start_paused = true)]
    async fn a_connection_that_is_opened_ahead_has_the_idle_timeout_until_its_first_byte() {
        // `P` starts both the HTTP/2 preface and a POST. `G` starts a GET.
        for (first, rest) in [(b'P', None), (b'P', Some(b'O')), (b'G', None)] {
            let (near, mut far) = tokio::io::duplex(64);
            let mut io = TimedIo::new(near, SECOND, SECOND).with_streams(Arc::default(), 100 * SECOND);
            assert!(tokio::time::timeout(50 * SECOND, io.read_u8()).await.is_err());
            for byte in [Some(first), rest].into_iter().flatten() {
                far.write_u8(byte).await.unwrap();
                assert_eq!(io.read_u8().await.unwrap(), byte);
            }
            // From there on, the head has its own timeout.
            let error = tokio::time::timeout(2 * SECOND, io.read_u8()).await.unwrap();
            assert_eq!(error.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
        let (near, _far) = tokio::io::duplex(64);
        let mut io = TimedIo::new(near, SECOND, SECOND).with_streams(Arc::default(), 100 * SECOND);
        let error = tokio::time::timeout(101 * SECOND, io.read_u8()).await.unwrap();
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_may_be_idle_for_longer_than_a_request_head_may_take() {
        let (near, mut far) = tokio::io::duplex(64);
        let streams: Arc<Streams> = Arc::default();
        let mut io = TimedIo::new(near, SECOND, SECOND).with_streams(streams.clone(), SECOND);
        let mut buffer = [0; 18];
        for _ in 0..3 {
            far.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
            io.read_exact(&mut buffer).await.unwrap();
            let request = streams.open(http::Version::HTTP_11);
            assert!(tokio::time::timeout(10 * SECOND, io.read_u8()).await.is_err());
            drop(request);
            assert!(tokio::time::timeout(100 * SECOND, io.read_u8()).await.is_err());
        }
        let drip = async {
            for _ in 0..20 {
                tokio::time::sleep(SECOND / 4).await;
                let _ = far.write_u8(b'G').await;
            }
        };
        let (read, ()) = tokio::join!(io.read_exact(&mut buffer), drip);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_stops_reading_is_disconnected_and_a_slow_one_is_not() {
        let (near, mut far) = tokio::io::duplex(8);
        let mut io = TimedIo::new(near, SECOND, SECOND);
        let slow = async {
            let mut buffer = [0; 4];
            for _ in 0..4 {
                tokio::time::sleep(SECOND / 2).await;
                far.read_exact(&mut buffer).await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(io.write_all(&[0; 20]), slow);
        written.unwrap();
        assert_eq!(
            io.write_all(&[0; 20]).await.unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
    }
}
