//! Listeners and connections.
//!
//! Owns the accept loops and each connection's task. An accept loop only waits for the next client: a connection over
//! the limit is answered with 503 on its own task, and closed.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use http::Request;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weft_util::budget::Shares;

use super::forwarded::{Peer, TrustedProxies};
use super::handler::{Client, Handler};
use super::io::TimedIo;
use super::push::handover::{Handover, Io, Lent};
use super::streams::{Streams, until_stalled};
use super::tls::TlsAcceptor;
use super::workers::Workers;
use crate::panics;

/// The most bytes that an HTTP/1.1 connection reads at once, or buffers for a write. A large body needs fewer system calls with more.
const H1_BUFFER_MAX: usize = 256 << 10;
/// Most open streams of one HTTP/2 connection. The default of most servers.
const H2_STREAMS_MAX: u32 = 250;
/// Longest headers of an HTTP/2 request, in bytes as counted by RFC 9113.
const H2_HEADER_LIST_MAX: u32 = 64 << 10;
/// How often a silent HTTP/2 client is pinged, and how long it may take to respond.
const H2_PING_INTERVAL: Duration = Duration::from_secs(20);
const H2_PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum rate in bytes per second at which a client must read the buffered data of closed streams. Below this rate,
/// which any modem exceeds, the connection counts as idle.
const READ_RATE_MIN: u64 = 240;
/// How long a TLS handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Pause after an error of `accept` that may persist, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long the response to a connection over the limit may take.
const REFUSAL_MAX: Duration = Duration::from_secs(1);
/// How long a host reports that it has refused a connection.
const REFUSAL_REPORTED: Duration = Duration::from_secs(30);

/// The limit on connections, divided by this, is the number of further connections that a host with several apps accepts.
const CONNECTIONS_PER_SPARE: u32 = 8;

const REFUSAL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\n\
retry-after: 1\r\nconnection: close\r\ncontent-length: 92\r\n\r\n\
{\"status\":503,\"code\":\"connections\",\"detail\":\"this host has as many connections as it takes\"}";

/// The state that the accept loops of a host share.
pub struct Ingress {
    handler: Arc<Handler>,
    proxies: TrustedProxies,
    http1: http1::Builder,
    http2: http2::Builder<Tasks>,
    workers: Arc<Workers>,
    tasks: TaskTracker,
    /// Cancelled to stop accepting and to end idle connections.
    drain: CancellationToken,
    /// Cancelled to end all connections.
    abort: CancellationToken,
    connections: AtomicU32,
    last_refusal: parking_lot::Mutex<Option<Instant>>,
    /// The connections beyond the limit, by the app of their first request.
    spare: Shares,
}

/// Runs HTTP/2's streams as tasks of the host.
#[derive(Clone)]
struct Tasks(TaskTracker);

impl<F> Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn(until_stalled(future));
    }
}

impl Ingress {
    /// An ingress without listeners.
    pub fn new(
        handler: Arc<Handler>,
        proxies: TrustedProxies,
        workers: Arc<Workers>,
        tasks: TaskTracker,
        drain: CancellationToken,
        abort: CancellationToken,
    ) -> Arc<Self> {
        let mut http1 = http1::Builder::new();
        http1
            .timer(TokioTimer::new())
            // hyper's timer starts when the previous request ends. `TimedIo` limits a head from its first byte.
            .header_read_timeout(handler.limits.idle_timeout + handler.limits.head_timeout)
            .max_header_size(handler.limits.head_bytes)
            .max_buf_size(H1_BUFFER_MAX.max(handler.limits.head_bytes));

        let mut http2 = http2::Builder::new(Tasks(tasks.clone()));
        http2
            .timer(TokioTimer::new())
            .max_concurrent_streams(H2_STREAMS_MAX)
            .max_header_list_size(H2_HEADER_LIST_MAX)
            .keep_alive_interval(H2_PING_INTERVAL)
            .keep_alive_timeout(H2_PING_TIMEOUT);

        Arc::new(Self {
            spare: Shares::new(0, (handler.limits.connections / CONNECTIONS_PER_SPARE) as usize),
            handler,
            proxies,
            http1,
            http2,
            workers,
            tasks,
            drain,
            abort,
            connections: AtomicU32::new(0),
            last_refusal: parking_lot::Mutex::default(),
        })
    }

    /// Accepts on `listener` until the host drains.
    pub fn serve(self: &Arc<Self>, listener: TcpListener, tls: Option<TlsAcceptor>) {
        let ingress = self.clone();
        let accept = async move {
            loop {
                let accepted = tokio::select! {
                    () = ingress.drain.cancelled() => return,
                    accepted = listener.accept() => accepted,
                };
                match accepted {
                    Ok((stream, peer)) => ingress.accept(stream, peer, tls.clone()),
                    Err(error) if is_caused_by_client(&error) => {}
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        };
        self.tasks.spawn(panics::essential("a listener", accept));
    }

    /// Connections that are open at the moment.
    pub fn connections(&self) -> u32 {
        self.connections.load(Ordering::Relaxed)
    }

    /// The limit on connections, if it has recently kept a client out.
    pub fn reached_limit(&self) -> Option<u32> {
        let refused = (*self.last_refusal.lock())?;
        (refused.elapsed() < REFUSAL_REPORTED).then_some(self.handler.limits.connections)
    }

    fn accept(self: &Arc<Self>, stream: TcpStream, peer: SocketAddr, tls: Option<TlsAcceptor>) {
        let Some(open) = Open::enter(self) else {
            self.handler.metrics.connection_refused();
            *self.last_refusal.lock() = Some(Instant::now());
            // TLS clients get no response, because that would require the handshake that the limit is meant to avoid.
            if tls.is_none() {
                self.tasks.spawn(refuse(stream));
            }
            return;
        };

        // Detach the stream from this runtime, so that the worker thread's runtime can poll it.
        let stream = match stream.into_std() {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(%peer, %error, "failed to move a connection to its thread"),
        };

        let ingress = self.clone();
        self.workers.spawn(&self.tasks, move || async move {
            let Ok(stream) = TcpStream::from_std(stream) else {
                return;
            };

            let aborted = ingress.abort.child_token();
            let serve = async {
                let handover = Arc::default();
                // Boxed, so that a held connection does not keep the memory of this future.
                Box::pin(ingress.connection(stream, peer, tls, &handover, open.is_spare)).await;
                // Held connections have a separate limit.
                drop(open);
                if let Some(held) = handover.take() {
                    held.await;
                }
            };
            aborted.run_until_cancelled(std::pin::pin!(serve)).await;
        });
    }

    async fn connection(
        self: &Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        tls: Option<TlsAcceptor>,
        handover: &Arc<Handover>,
        is_spare: bool,
    ) {
        // Otherwise, a small response may wait 40 ms for the client's acknowledgement.
        if stream.set_nodelay(true).is_err() {
            return;
        }
        let Ok(own) = stream.local_addr() else { return };
        let Some(tls) = tls else {
            let peer = Peer::new(peer, "http", own, &self.proxies);
            return self.http(stream, peer, handover.clone(), is_spare).await;
        };
        match tokio::time::timeout(HANDSHAKE_MAX, tls.accept(stream)).await {
            Ok(Ok(stream)) => {
                let peer = Peer::new(peer, "https", own, &self.proxies);
                self.http(stream, peer, handover.clone(), is_spare).await;
            }
            Ok(Err(error)) => tracing::debug!(%peer, %error, "a TLS handshake failed"),
            Err(_) => tracing::debug!(%peer, "a TLS handshake took too long"),
        }
    }

    async fn http(self: &Arc<Self>, stream: impl Io, peer: Peer, handover: Arc<Handover>, is_spare: bool) {
        let limits = &self.handler.limits;
        let streams: Arc<Streams> = Arc::default();
        let io = TimedIo::new(
            Lent::new(stream, handover.clone()),
            limits.head_timeout,
            limits.write_stall,
        );
        let mut io = io.with_streams(streams.clone(), limits.idle_timeout);

        let handler = self.handler.clone();
        // Polling a token takes its lock, so each connection uses a child token to avoid contention.
        let drain = self.drain.child_token();
        let client = Arc::new(Client {
            leaving: handler.leaving.child_token(),
            closing: drain.clone(),
            handler,
            peer,
            handover,
            spare: is_spare.then(|| (self.spare.clone(), std::sync::OnceLock::new())),
        });

        let service = service_fn(|request: Request<Incoming>| {
            client.clone().handle(streams.open(request.version()), request)
        });

        let ended = match drain.run_until_cancelled(io.speaks_http2()).await {
            None => return,
            Some(Err(error)) => Err(error.to_string()),
            Some(Ok(true)) => {
                let connection = pin!(self.http2.serve_connection(TokioIo::new(io), service));
                self.until_closed(connection, http2::Connection::graceful_shutdown, &streams, &drain)
                    .await
            }
            Some(Ok(false)) => {
                let connection = pin!(self.http1.serve_connection(TokioIo::new(io), service));
                self.until_closed(connection, http1::Connection::graceful_shutdown, &streams, &drain)
                    .await
            }
        };

        if let Err(error) = ended
            && !client.handover.is_armed()
        {
            tracing::debug!(address = client.peer.address(), error, "a connection ended early");
        }
    }

    /// Drives a connection to its end. Calls `shut_down` when the host drains, or when the connection is idle.
    async fn until_closed<C: Future<Output = hyper::Result<()>>>(
        &self,
        mut connection: Pin<&mut C>,
        shut_down: impl FnOnce(Pin<&mut C>),
        streams: &Streams,
        drain: &CancellationToken,
    ) -> Result<(), String> {
        let limits = &self.handler.limits;
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = drain.cancelled() => {
                shut_down(connection.as_mut());
                connection.await
            }
            () = streams.idle(limits.idle_timeout, READ_RATE_MIN) => {
                shut_down(connection.as_mut());
                tokio::select! {
                    ended = connection => ended,
                    // The client reads neither the GOAWAY nor the remaining data of its streams.
                    () = streams.idle(limits.write_stall, READ_RATE_MIN) => Ok(()),
                }
            }
        };
        ended.map_err(|error| error.to_string())
    }
}

/// Whether an `accept` error only means that the client disconnected first, and not that this host has a problem.
fn is_caused_by_client(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    )
}

async fn refuse(mut stream: TcpStream) {
    let _ = tokio::time::timeout(REFUSAL_MAX, async {
        stream.write_all(REFUSAL).await?;
        stream.shutdown().await
    })
    .await;
}

/// Counts a connection as open until dropped.
struct Open {
    ingress: Arc<Ingress>,
    /// Whether it exceeds the limit, which one app's clients may have used up.
    is_spare: bool,
}

impl Open {
    fn enter(ingress: &Arc<Ingress>) -> Option<Self> {
        let before = ingress.connections.fetch_add(1, Ordering::Relaxed);
        let limit = ingress.handler.limits.connections;
        let open = Self {
            ingress: ingress.clone(),
            is_spare: before >= limit,
        };
        let has_spare = || {
            before - limit < limit / CONNECTIONS_PER_SPARE && ingress.handler.state.load().has_several_apps()
        };
        (!open.is_spare || has_spare()).then_some(open)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.ingress.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use http::Response;
    use tokio::io::{AsyncReadExt as _, DuplexStream};
    use tokio::time::Instant;

    use super::super::body::ResponseBody;
    use super::*;

    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const WINDOW_UPDATE: u8 = 8;
    /// `GET http://a/`, each field by its number in HPACK's table.
    const GET: [u8; 6] = [0x82, 0x84, 0x86, 0x41, 1, b'a'];

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let head = [0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream];
        [&head[..], payload].concat()
    }

    /// Reads up to the next frame of a kind, and returns its stream.
    async fn next(connection: &mut DuplexStream, wanted: u8) -> u8 {
        loop {
            let mut head = [0; 9];
            connection.read_exact(&mut head).await.unwrap();
            let len = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            connection.read_exact(&mut vec![0; len as usize]).await.unwrap();
            if head[3] == wanted {
                return head[8];
            }
        }
    }

    /// Without the reset, a client that answers pings but grants no flow-control window holds one instance per stream
    /// until the response times out. Five such connections can take all slots of an actor.
    #[tokio::test(start_paused = true)]
    async fn a_stream_whose_client_reads_nothing_is_reset_and_others_of_its_connection_continue() {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let tasks = TaskTracker::new();
        let service = service_fn(|_: Request<Incoming>| async {
            let body = ResponseBody::full(Bytes::from_static(&[b'x'; 100]));
            Ok::<_, Infallible>(Response::new(body))
        });
        let builder = http2::Builder::new(Tasks(tasks.clone()));
        tasks.spawn(async move { drop(builder.serve_connection(TokioIo::new(near), service).await) });
        let started = Instant::now();
        let opening = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            // No window for any stream.
            frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]),
            frame(HEADERS, 5, 1, &GET),
            frame(HEADERS, 5, 3, &GET),
        ];
        far.write_all(&opening.concat()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(30)).await;
        far.write_all(&frame(WINDOW_UPDATE, 0, 3, &[0, 0, 0, 100]))
            .await
            .unwrap();
        assert_eq!(next(&mut far, DATA).await, 3);
        assert_eq!(next(&mut far, RESET).await, 1);
        let lasted = started.elapsed();
        assert!(
            (Duration::from_secs(60)..Duration::from_secs(65)).contains(&lasted),
            "{lasted:?}"
        );
        let more = [
            frame(HEADERS, 5, 5, &GET),
            frame(WINDOW_UPDATE, 0, 5, &[0, 0, 0, 100]),
        ];
        far.write_all(&more.concat()).await.unwrap();
        assert_eq!(next(&mut far, DATA).await, 5);
        drop(far);
        tasks.close();
        tasks.wait().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_idle_when_its_streams_have_ended_and_the_client_has_read_them() {
        const SECOND: Duration = Duration::from_secs(1);
        let streams: Arc<Streams> = Arc::default();
        let started = Instant::now();
        let client = async {
            let stream = streams.open(http::Version::HTTP_2);
            tokio::time::sleep(5 * SECOND).await;
            drop(stream);
            // A slow client is not an idle one.
            for _ in 0..10 {
                tokio::time::sleep(SECOND / 2).await;
                streams.count_written(500);
            }
        };
        tokio::join!(client, streams.idle(SECOND, 240));
        let lasted = started.elapsed();
        assert!((10 * SECOND..13 * SECOND).contains(&lasted), "{lasted:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_begins_with_the_end_of_the_last_request_and_ends_with_the_next_head() {
        const LIMIT: Duration = Duration::from_secs(60);

        for version in [http::Version::HTTP_11, http::Version::HTTP_2] {
            let streams: Arc<Streams> = Arc::default();
            let started = Instant::now();
            let client = async {
                tokio::time::sleep(LIMIT / 4).await;
                drop(streams.open(version));
            };
            tokio::join!(client, streams.idle(LIMIT, 240));
            assert_eq!(started.elapsed(), LIMIT + LIMIT / 4);

            streams.begin_head();
            assert!(
                tokio::time::timeout(3 * LIMIT, streams.idle(LIMIT, 240))
                    .await
                    .is_err()
            );
        }
    }

    #[test]
    fn response_for_refused_connections_has_the_right_content_length() {
        let text = std::str::from_utf8(REFUSAL).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(
            head.contains(&format!("content-length: {}", body.len())),
            "{} bytes",
            body.len()
        );
    }
}
