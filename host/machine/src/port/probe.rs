//! Takes the ports of a server, and tests whether the ports of another server are open.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use weft_authority::nats_conf::Server;

use crate::error::{Error, Result};

const PROBE_TIME_MAX: Duration = Duration::from_secs(3);

/// Listens on one of the ports of `server`, which is this machine.
pub(crate) async fn listen(server: &Server, port: u16) -> Result<TcpListener> {
    let bound = match server.host.as_str() {
        "localhost" => TcpListener::bind(("127.0.0.1", port)).await,
        host if server.is_local() => TcpListener::bind((host, port)).await,
        host if host.parse::<std::net::Ipv4Addr>().is_ok() => TcpListener::bind(("0.0.0.0", port)).await,
        _ => match TcpListener::bind(("::", port)).await {
            Err(error) if error.kind() != ErrorKind::AddrInUse => TcpListener::bind(("0.0.0.0", port)).await,
            bound => bound,
        },
    };

    bound.map_err(|error| {
        Error::Machine(format!(
            "failed to listen on port {port} ({error}): stop the program that uses it; a new server can instead take other ports with \
             --address HOST:PORT"
        ))
    })
}

/// Holds all ports of a server that does not run yet, so that other servers can test them.
pub(crate) async fn hold(server: &Server) -> Result<Vec<TcpListener>> {
    join_all(server.ports().map(|port| listen(server, port)))
        .await
        .into_iter()
        .collect()
}

pub(crate) async fn is_open(server: &Server, port: u16) -> bool {
    let connected = timeout(PROBE_TIME_MAX, TcpStream::connect((server.host.as_str(), port))).await;
    matches!(connected, Ok(Ok(_)))
}

/// Names those of the `ports` of `server` that accept no connection, if there are any.
pub(crate) async fn closed(server: &Server, ports: &[u16]) -> Option<String> {
    let open = join_all(ports.iter().map(|port| is_open(server, *port))).await;
    let closed = Vec::from_iter(
        ports
            .iter()
            .zip(open)
            .filter(|(_, is_open)| !is_open)
            .map(|(port, _)| port.to_string()),
    );

    (!closed.is_empty()).then(|| format!("{} on TCP port {}", server.host, closed.join(", ")))
}
