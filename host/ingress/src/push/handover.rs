//! Takes an HTTP/1.1 connection away from hyper, which frees hyper's buffers while the connection is held.
//!
//! hyper's own upgrades work only after the status 101, but event streams need the same. A handler therefore arms the
//! [`Handover`] in the poll in which it returns its response. hyper writes the response's head and then flushes the connection,
//! and that flush takes the socket.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client's connection, with or without TLS.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for S {}

type Serve = Box<dyn FnOnce(Box<dyn Io>) -> BoxFuture<'static, ()> + Send>;

/// The place where a handler and the task of its connection meet.
#[derive(Default)]
pub(crate) struct Handover {
    is_armed: AtomicBool,
    serve: Mutex<Option<Serve>>,
    taken: Mutex<Option<Box<dyn Io>>>,
}

impl Handover {
    /// Has `serve` continue the connection once the head of the current response is sent.
    pub(super) fn arm(&self, serve: Serve) {
        *self.serve.lock() = Some(serve);
        self.is_armed.store(true, Relaxed);
    }

    pub(crate) fn is_armed(&self) -> bool {
        self.is_armed.load(Relaxed)
    }

    /// Returns the future that continues the connection, if a handler has asked for that. Call it when hyper has ended.
    pub(crate) fn take(&self) -> Option<BoxFuture<'static, ()>> {
        let serve = self.serve.lock().take()?;
        // If the client has left in the meantime, its actor still has to learn that.
        Some(serve(
            self.taken
                .lock()
                .take()
                .unwrap_or_else(|| Box::new(tokio::io::empty())),
        ))
    }
}

/// A connection that hyper uses until a [`Handover`] takes it.
pub(crate) struct Lent<S> {
    inner: Option<S>,
    handover: Arc<Handover>,
}

impl<S: Io> Lent<S> {
    pub(crate) fn new(inner: S, handover: Arc<Handover>) -> Self {
        Self {
            inner: Some(inner),
            handover,
        }
    }

    fn inner(&mut self) -> io::Result<Pin<&mut S>> {
        self.inner
            .as_mut()
            .map(Pin::new)
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl<S: Io> AsyncRead for Lent<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.inner()?.poll_read(cx, buf)
    }
}

impl<S: Io> AsyncWrite for Lent<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.inner()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inner()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.inner()?.poll_flush(cx))?;
        if self.handover.is_armed()
            && let Some(inner) = self.inner.take()
        {
            *self.handover.taken.lock() = Some(Box::new(inner));
        }
        // After a handover, the error ends hyper's future.
        Poll::Ready(self.inner().map(drop))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner()?.poll_shutdown(cx)
    }
}
