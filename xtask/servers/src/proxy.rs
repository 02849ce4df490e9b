//! A TCP proxy that can delay traffic, or block it without closing connections, like a broken network.

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// A proxy for a local port. Its connections are closed when it is dropped.
pub struct Proxy {
    port: u16,
    open: watch::Sender<bool>,
    resets: watch::Sender<()>,
    accepts: AbortHandle,
    _tasks: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy for `port`.
    pub async fn to(port: u16) -> Self {
        Self::with_delay(port, Duration::ZERO).await
    }

    /// Starts a proxy that delays the bytes of each direction.
    pub async fn with_delay(port: u16, delay: Duration) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let own = listener.local_addr().unwrap().port();
        let (open, is_open) = watch::channel(true);
        let (resets, reset) = watch::channel(());
        let mut tasks = JoinSet::new();
        let accepts = tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                // Earlier resets don't apply to this connection.
                let mut reset = reset.clone();
                reset.mark_unchanged();
                connections.spawn(connect(client, port, delay, is_open.clone(), reset));
            }
        });
        Self {
            port: own,
            open,
            resets,
            accepts,
            _tasks: tasks,
        }
    }

    /// The port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Blocks all traffic. Connections stay open.
    pub fn cut(&self) {
        self.open.send_replace(false);
    }

    /// Closes all connections. New ones are accepted.
    pub fn reset(&self) {
        self.resets.send_replace(());
    }

    /// Resumes traffic, starting with the bytes that were held back.
    pub fn heal(&self) {
        self.open.send_replace(true);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepts.abort();
    }
}

async fn connect(
    client: TcpStream,
    port: u16,
    delay: Duration,
    mut is_open: watch::Receiver<bool>,
    mut reset: watch::Receiver<()>,
) {
    // While traffic is blocked, the proxy accepts connections, but does not connect to the server.
    if is_open.wait_for(|open| *open).await.is_err() {
        return;
    }
    let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else {
        return;
    };
    drop(client.set_nodelay(true));
    drop(server.set_nodelay(true));
    let (client_reads, client_writes) = client.into_split();
    let (server_reads, server_writes) = server.into_split();
    tokio::select! {
        () = pass(client_reads, server_writes, delay, is_open.clone()) => {}
        () = pass(server_reads, client_writes, delay, is_open) => {}
        _ = reset.changed() => {}
    }
}

async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
    mut is_open: watch::Receiver<bool>,
) {
    // Without a delay, a blocked proxy must soon block its sender.
    let (sender, mut chunks) = mpsc::channel(if delay.is_zero() { 1 } else { 1_024 });
    let read = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(room) = sender.reserve().await {
            let len = from.read(&mut buffer).await.unwrap_or_default();
            room.send((Instant::now() + delay, buffer[..len].to_vec()));
        }
    };
    let write = async {
        while let Some((due, chunk)) = chunks.recv().await {
            if !delay.is_zero() {
                sleep_until(due).await;
            }
            if is_open.wait_for(|open| *open).await.is_err()
                || chunk.is_empty()
                || to.write_all(&chunk).await.is_err()
            {
                return;
            }
        }
    };
    tokio::select! {
        () = read => {}
        () = write => {}
    }
}
