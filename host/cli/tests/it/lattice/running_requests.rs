//! A running request keeps its revision, and follows a callee that moves.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_servers::eventually;

use crate::support::guests::RESILIENT;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft, assert_all_ok, under_requests};

pub(super) fn app(number: u32) -> AppFile {
    let actor = format!(
        "{{ component: {}, env: {{ NUMBER: '{number}' }}, limits: {{ timeout: 10m }}, links: {{ \
        test:resilient/work: {{ actor: back }}, weft:sql: {{ provider: db }}, wasi:keyvalue: {{ provider: keys }} }} }}",
        component(RESILIENT)
    );
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors: {{ front: {actor}, back: {actor} }}
providers:
  db: {{ capability: sql, backend: sqlite, host: h1 }}
  keys: {{ capability: key-value, backend: memory, host: h1 }}
routes: [{{ actor: front }}]
"
    ))
}

/// A lattice in which `back` runs only on h2.
async fn lattice_of(hosts: usize) -> Lattice {
    let lattice = Lattice::of_with(hosts, "", &["--body-pause", "10m"]).await;
    lattice.deploy(&app(1)).await;
    lattice.place("back", "h2").await;
    lattice
}

fn running_in_front(host: &Weft) -> Option<u64> {
    host.api("/v1/actors?name=front")["actors"][0]["running"].as_u64()
}

/// A request that calls `back` when its body is complete.
struct Running(TcpStream);

impl Running {
    async fn begin(host: &Weft) -> Self {
        let before = running_in_front(host);

        let mut stream = TcpStream::connect(host.http).await.unwrap();
        stream
            .write_all(b"POST /number HTTP/1.0\r\ncontent-length: 1\r\n\r\n")
            .await
            .unwrap();
        eventually("the request runs", async || running_in_front(host) > before).await;
        Self(stream)
    }

    /// Returns the body of the response.
    async fn finish(mut self) -> String {
        self.0.write_all(b"x").await.unwrap();

        let mut response = String::new();
        self.0.read_to_string(&mut response).await.unwrap();
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    }
}

#[tokio::test]
async fn request_stays_in_its_revision_during_the_first_update_and_a_rollback() {
    let lattice = lattice_of(2).await;
    let host = &lattice.hosts[0];
    let next = app(2);

    for (command, number) in [(["deploy", &next.arg()], "1"), (["rollback", "app"], "2")] {
        let request = Running::begin(host).await;
        assert_all_ok(
            &under_requests(&lattice.hosts, "/number", host.cli(&command))
                .await
                .1,
        );
        assert_eq!(request.finish().await, number);

        // An invocation ends after its response, and must not count as the next request.
        eventually("no request runs", async || running_in_front(host) == Some(0)).await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn requests_of_each_revision_reach_a_callee_that_has_moved_to_another_host_or_to_their_own() {
        for (successor, has_left) in [("h3", false), ("h3", true), ("h1", false), ("h1", true)] {
            // h1 keeps `back` for long enough that the deploy finds it there.
            let mut lattice = lattice_of(3).await;
            let runs_back =
                || lattice.hosts[0].api("/v1/actors?name=back")["actors"][0]["applied_revision"].is_u64();
            eventually("h1 has dropped the callee", async || !has_left || !runs_back()).await;
            let earlier = Running::begin(&lattice.hosts[0]).await;
            lattice.deploy(&app(2)).await;
            let later = Running::begin(&lattice.hosts[0]).await;

            lattice.place("back", successor).await;
            lattice.cli(&["actor", "unplace", "back", "--host", "h2"]);
            lattice.hosts.remove(1).stop();

            assert_eq!(
                [earlier.finish().await, later.finish().await],
                ["1", "2"],
                "{successor}, {has_left}"
            );
        }
    }
}
