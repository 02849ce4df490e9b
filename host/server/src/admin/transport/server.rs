//! Listeners and connections of the monitor, the admin API and the console.
//!
//! Owns their limits in number and time. A server keeps running while the host drains, so that the drain can be
//! observed, and stops last.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::{Accept, TlsAcceptor};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use weft_ingress::io::TimedIo;
use weft_ingress::panics;
use weft_ingress::shutdown::Shutdown;

use crate::admin::security::access::Sender;

/// Connections of one server: operators, probes and scrapers are few. Each reader that follows the log holds one.
const CONNECTIONS_MAX: usize = 64;
/// How long a client may take to send a request's whole head, and how long an idle connection stays open.
const HEAD_MAX: Duration = Duration::from_secs(30);
/// How long a TLS handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Longest head of a request, in bytes.
const HEAD_LEN_MAX: usize = 64 << 10;
/// How long a client may leave a response unread.
const WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// How long a response may continue once the server stops; a host waits twice as long for all servers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after an error of `accept`, such as too many open files.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);

const REFUSAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

pub(crate) enum Listener {
    Tcp(TcpListener),
    Tls(TcpListener, TlsAcceptor),
    Unix(UnixListener),
}

type Stream = Either<TcpStream, UnixStream>;

impl Listener {
    /// Accepts the next client, and identifies it if the kernel can.
    async fn accept(&self) -> io::Result<(Stream, Option<Sender>)> {
        match self {
            Self::Tcp(listener) | Self::Tls(listener, _) => {
                let (stream, _) = listener.accept().await?;
                // If this fails because the client has gone, the next read fails too.
                let _ = stream.set_nodelay(true);
                Ok((Either::Left(stream), None))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let sender = Sender::peer(stream.peer_cred()?);
                Ok((Either::Right(stream), Some(sender)))
            }
        }
    }
}

/// Serves `router` outside of a host, until `stop` is done.
pub async fn serve_until(listener: TcpListener, router: Router, stop: impl Future) {
    let shutdown = Shutdown::default();
    serve(Listener::Tcp(listener), router, &shutdown);
    stop.await;
    shutdown.end.cancel();
    shutdown.servers.close();
    shutdown.servers.wait().await;
}

/// Serves `router` until the host stops.
pub(crate) fn serve(listener: Listener, router: Router, shutdown: &Shutdown) {
    let servers = shutdown.servers.clone();
    let end = shutdown.end.clone();
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));

    let accept = async move {
        loop {
            let accepted = tokio::select! {
                () = end.cancelled() => return,
                accepted = listener.accept() => accepted,
            };

            match accepted {
                Ok((stream, sender)) => match permits.clone().try_acquire_owned() {
                    Ok(permit) => {
                        let router = router.clone().layer(Extension(sender));
                        match &listener {
                            Listener::Tls(_, tls) => {
                                servers.spawn(encrypted(tls.accept(stream), router, end.clone(), permit))
                            }
                            _ => servers.spawn(connection(stream, router, end.clone(), permit)),
                        };
                    }
                    Err(_) => refuse(&stream),
                },
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection to the monitor or admin API");
                    tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                }
            }
        }
    };

    shutdown.servers.spawn(panics::essential(
        "the listener of the monitor or admin API",
        accept,
    ));
}

async fn encrypted(
    handshake: Accept<Stream>,
    router: Router,
    end: CancellationToken,
    permit: OwnedSemaphorePermit,
) {
    match end
        .run_until_cancelled(tokio::time::timeout(HANDSHAKE_MAX, handshake))
        .await
    {
        Some(Ok(Ok(stream))) => connection(stream, router, end, permit).await,
        Some(Ok(Err(error))) => tracing::debug!(%error, "a TLS handshake with the admin API failed"),
        Some(Err(_)) | None => {}
    }
}

async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    end: CancellationToken,
    _permit: OwnedSemaphorePermit,
) {
    let io = TokioIo::new(TimedIo::new(stream, HEAD_MAX, WRITE_STALL_MAX));
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_MAX)
            .max_buf_size(HEAD_LEN_MAX)
            .serve_connection(io, TowerToHyperService::new(router))
    );
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = end.cancelled() => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(SHUTDOWN_TIMEOUT, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection to the monitor or admin API ended early");
    }
}

/// Sends the refusal as far as it fits into the socket's buffer: the accept loop must not wait for a client.
fn refuse(stream: &Stream) {
    let _ = match stream {
        Either::Left(stream) => stream.try_write(REFUSAL),
        Either::Right(stream) => stream.try_write(REFUSAL),
    };
}
