//! Misuse of stores, databases, configuration and connections.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::{Arena, ended};

/// A server that answers each request with `ok`, except those for `/never`, which it never answers.
struct Server {
    address: SocketAddr,
    _accepting: JoinSet<()>,
}

impl Server {
    async fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                connections.spawn(async move {
                    let mut request = [0; 4 << 10];
                    let len = stream.read(&mut request).await.unwrap_or(0);
                    if request[..len].starts_with(b"GET /never ") {
                        // Waits until the client disconnects.
                        let _ = stream.read(&mut request).await;
                    }
                    let answer = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok";
                    let _ = stream.write_all(answer).await;
                });
            }
        });
        Self {
            address,
            _accepting: accepting,
        }
    }
}

#[tokio::test]
async fn key_value_store_limits_value_sizes_key_counts_and_names() {
    let mut arena = Arena::open().await;
    // The larger value exceeds the guest's memory of 64 MiB; the store refuses the smaller one.
    assert_eq!(
        arena.problem("/kv-large?len=100000000").await,
        ended(500, "memory")
    );
    let reply = arena.attack("/kv-large?len=20000000").await;
    assert!(reply.text().contains("too large"), "{}", reply.text());
    let reply = arena.attack("/kv-keys?n=20000").await;
    assert!(
        reply.status == 504 || reply.status == 500 || reply.text() == "20000 keys\n",
        "{}",
        reply.text()
    );
    let reply = arena.attack("/kv-names").await;
    assert_eq!(reply.text(), "refused kept kept kept kept kept kept refused\n");
    arena.assert_peak_is_bounded();
    assert!(
        !arena.weft.final_log().contains('\u{1b}'),
        "an escape reached the log"
    );
}

#[tokio::test]
async fn configuration_lookup_of_a_megabyte_long_key_finds_nothing() {
    let arena = Arena::open().await;
    assert_eq!(arena.attack("/config-large").await.text(), "None\n");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn endless_statement_ends_with_its_call_and_results_are_size_limited() {
        let arena = Arena::open().await;
        let reply = arena.attack("/sql-forever").await;
        assert!(
            reply.status == 504 || reply.text().contains("DeadlineExceeded"),
            "{} {}",
            reply.status,
            reply.text()
        );
        let reply = arena.attack("/sql-large").await;
        assert!(reply.text().contains("too large"), "{}", reply.text());
        arena.assert_peak_is_bounded();
    }

    #[tokio::test]
    async fn outgoing_requests_end_with_their_guest_and_cannot_use_up_all_connections() {
        let server = Server::start().await;
        let address = server.address;
        let links = format!(", wasi:http/outgoing-handler: {{ allow: [\"http://{address}\"] }}");
        let arena = Arena::with(&links, &[]).await;
        let few = arena
            .attack(&format!("/fetches?url=http://{address}/&n=50"))
            .await;
        assert_eq!(few.text(), "50 answered, 0 failed, 0 refused \n");
        let (status, code) = arena
            .problem(&format!("/fetches?url=http://{address}/&n=5000"))
            .await;
        assert!(
            status == 500 && (code == "trap" || code == "cpu"),
            "{status} {code}"
        );
        // These are more than the requests that one actor may have in progress: those over its share fail, and the others
        // time out.
        let (status, code) = arena
            .problem(&format!("/fetches?url=http://{address}/never&n=700"))
            .await;
        assert!(
            matches!((status, code.as_str()), (504, "deadline") | (500, "cpu")),
            "{status} {code}"
        );
        arena.assert_peak_is_bounded();
    }
}
