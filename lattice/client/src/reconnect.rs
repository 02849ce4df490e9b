//! Chooses the server to reconnect to.
//!
//! A server that hangs still accepts TCP connections. async-nats tries the servers in random order, so it would often wait
//! for that server until its timeout, although another server is running.

use std::time::Duration;

use async_nats::{ReconnectToServer, Server, ServerAddr, ServerInfo};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rand::seq::IndexedRandom as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a server may take to greet: a round trip to another continent, several times over.
pub(crate) const GREETING_WAIT: Duration = Duration::from_secs(1);

/// Returns a server that responds, or `None` to let async-nats try all servers in turn. `last` describes the server of the
/// connection that was lost.
pub(crate) async fn choose(
    pool: Vec<Server>,
    last: ServerInfo,
    is_tls_first: bool,
) -> Option<ReconnectToServer> {
    if last.server_id.is_empty() || pool.len() < 2 {
        return None;
    }
    // A server that greets and then rejects the connection must not be chosen again and again.
    let candidates = pool.into_iter().filter(|server| server.failed_attempts == 0);
    let (silent, greeting): (Vec<_>, Vec<_>) =
        candidates.partition(|server| is_tls_first || server.addr.is_websocket());
    let mut greetings: FuturesUnordered<_> = greeting.into_iter().map(|server| greets(server.addr)).collect();
    let delay = Some(Duration::ZERO);
    while let Some(greeted) = greetings.next().await {
        if let Some(addr) = greeted {
            return Some(ReconnectToServer { addr, delay });
        }
    }
    // These servers wait for the client to speak first. A server that was never used is not the one that was just lost.
    let unused: Vec<_> = silent.into_iter().filter(|server| !server.did_connect).collect();
    let addr = unused.choose(&mut rand::rng())?.addr.clone();
    Some(ReconnectToServer { addr, delay })
}

async fn greets(server: ServerAddr) -> Option<ServerAddr> {
    let greeting = async {
        let mut stream = TcpStream::connect((server.host(), server.port())).await?;
        stream.read_u8().await
    };
    timeout(GREETING_WAIT, greeting).await.ok()?.ok().map(|_| server)
}
