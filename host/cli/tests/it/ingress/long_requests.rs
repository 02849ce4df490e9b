//! Uploads, streamed responses and clients that leave, on one host, through a second host, and through an HTTP link.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use weft_servers::eventually;

use crate::support::guests::SCRIPTED;
use crate::support::lattice::Lattice;
use crate::support::{AppFile, Weft, assert_has, guest};

/// An app whose actor `web` has the `limits` and `more`. Its route `/relay` leads to an actor that has a link to `web`.
fn app(limits: &str, more: &str) -> AppFile {
    AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: a, routes: [{{ actor: web }}, {{ actor: relay, path: /relay }}], actors: {{
           web: {{ component: {0}, limits: {{ {limits} }}, links: {{ wasi:http: {{ allow: ['http://127.0.0.1:*'] }} }}, {more} }},
           relay: {{ component: {0}, links: {{ wasi:http/outgoing-handler: {{ actor: web }} }} }} }} }}",
        guest(SCRIPTED).display()
    ))
}

/// Sends the head of a request whose body has `len` bytes.
async fn begin(weft: &Weft, steps: &str, len: usize) -> TcpStream {
    let mut client = TcpStream::connect(weft.http).await.unwrap();
    let head = format!(
        "POST /?steps={steps} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n"
    );
    client.write_all(head.as_bytes()).await.unwrap();
    client
}

async fn rest(mut client: TcpStream) -> String {
    let mut received = String::new();
    client.read_to_string(&mut received).await.unwrap();
    received
}

/// The server that the steps `wait` and `report` call.
struct Observer(TcpListener);

impl Observer {
    async fn new() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    fn with(&self, steps: &str) -> String {
        format!("{steps}&observer={}/1", self.0.local_addr().unwrap())
    }

    /// Waits for the actor's next request, which goes on when `meanwhile` has ended.
    async fn answer(&self, meanwhile: impl Future) {
        let accepted = tokio::time::timeout(Duration::from_secs(60), self.0.accept()).await;
        let (mut actor, _) = accepted
            .expect("the actor has not reached its next step")
            .unwrap();
        assert!(actor.read(&mut [0; 1_024]).await.unwrap() > 0);

        meanwhile.await;
        actor
            .write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
            .await
            .unwrap();
    }
}

async fn requests(weft: &Weft, outcome: &str) -> f64 {
    let series = format!(r#"weft_http_results_total{{weft_outcome="{outcome}",weft_actor="default/a/web""#);
    weft.metric(&series).await.unwrap_or_default()
}

async fn has_failed_call(weft: &Weft) -> bool {
    let series = r#"weft_actor_results_total{weft_outcome="failed",weft_actor="default/a/web""#;
    weft.metric(series).await.unwrap() > 0.0
}

/// Closes `client`, and waits until `front` has noticed that.
async fn leave(front: &Weft, client: TcpStream) {
    let before = requests(front, "unanswered").await;
    drop(client);
    eventually("the request is counted", async || {
        requests(front, "unanswered").await > before
    })
    .await;
}

async fn handler_runs_to_its_end(front: &Weft, back: &Weft) {
    let observer = Observer::new().await;
    for steps in [
        "wait,report,answer",
        "compute:50000000,wait,report,trap",
        "wait,head:200:0,stream:1,report",
    ] {
        let client = begin(front, &observer.with(steps), 0).await;
        observer.answer(leave(front, client)).await;
        observer.answer(async {}).await;
        back.wait_until_idle().await;
    }
    assert!(!has_failed_call(back).await);
}

async fn stopped_stream_fails_its_writes_and_ends(front: &Weft, back: &Weft) {
    let observer = Observer::new().await;
    for last in ["trap", "sleep:600000"] {
        let mut client = begin(
            front,
            &observer.with(&format!("head:200:0,stream:1,report,{last}")),
            0,
        )
        .await;
        client.read_exact(&mut [0; 300]).await.unwrap();
        drop(client);

        observer.answer(async {}).await;
        back.wait_until_idle().await;
    }
    assert!(!has_failed_call(back).await);
}

async fn broken_upload_is_no_failure(front: &Weft, back: &Weft) {
    let mut client = begin(front, "read,trap", 1_000).await;
    client.write_u8(0).await.unwrap();
    back.wait_until_live(1).await;
    leave(front, client).await;

    back.wait_until_idle().await;
    assert!(!has_failed_call(back).await);
    assert_eq!(requests(front, "failed").await, 0.0);
}

/// The actor's `timeout` must be 2 s.
async fn upload_lasts_while_it_moves(front: &Weft) {
    let mut steady = begin(front, "read,answer", 40).await;
    let mut stalled = begin(front, "read,answer", 40).await;
    stalled.write_u8(0).await.unwrap();
    for byte in 0..40 {
        steady.write_u8(byte).await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }

    assert_has(&rest(steady).await, "read=40 end=Ok");
    assert_has(&rest(stalled).await, "HTTP/1.1 504");
}

#[tokio::test]
async fn handler_runs_to_its_end_after_its_client_has_left() {
    let weft = Weft::app(&app("", ""), &[]);
    handler_runs_to_its_end(&weft, &weft).await;
    broken_upload_is_no_failure(&weft, &weft).await;
}

#[tokio::test]
async fn request_in_the_queue_is_dropped_with_its_client() {
    let mut weft = Weft::app(&app("concurrency: 1, queueWait: 20s", ""), &[]);
    let observer = Observer::new().await;
    let first = begin(&weft, &observer.with("wait,answer"), 0).await;

    let queue_and_leave = async {
        let second = begin(&weft, "unknown-step", 0).await;
        let is_queued = async || weft.api("/v1/stats").to_string().contains(r#""queued":1"#);
        eventually("the request waits", is_queued).await;
        leave(&weft, second).await;
    };
    observer.answer(queue_and_leave).await;

    assert_has(&rest(first).await, "200 OK");
    assert!(!weft.final_log().contains("does not know the step"));
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn stopped_stream_has_a_moment_to_clean_up() {
        let weft = Weft::app(&app("", ""), &[]);
        stopped_stream_fails_its_writes_and_ends(&weft, &weft).await;
    }

    #[tokio::test]
    async fn limits_begin_again_when_a_body_moves_and_stream_timeout_ends_it() {
        let weft = Weft::app(&app("timeout: 2s, cpuTime: 200ms, streamTimeout: 6s", ""), &[]);
        upload_lasts_while_it_moves(&weft).await;

        let streamed = rest(begin(&weft, "head:200:0,stream:10", 0).await).await;
        assert!(streamed.matches('.').count() > 60, "{streamed}");
        assert!(!weft.log().contains("processor time"));

        rest(begin(&weft, "head:200:0,stream:600000", 0).await).await;
        weft.wait_for_log("processor time").await;

        let mut endless = begin(&weft, "read,answer", 10_000_000).await;
        let (mut answer, mut body) = endless.split();
        let send = async {
            loop {
                drop(body.write_all(&[0; 1_000]).await);
                sleep(Duration::from_millis(100)).await;
            }
        };
        let mut status = [0; 12];
        tokio::select! {
            read = answer.read_exact(&mut status) => assert!(read.is_ok()),
            () = send => {}
        }
        assert_eq!(&status, b"HTTP/1.1 504");
    }

    #[tokio::test]
    async fn callee_of_a_link_runs_to_its_end_after_its_caller_has_gone() {
        let weft = Weft::app(&app("", ""), &[]);
        let observer = Observer::new().await;
        let address = observer.0.local_addr().unwrap();
        let path = format!("/%3Fsteps%3Dwait,report,answer%26observer%3D{address}/1");
        let relayed = weft
            .get(&format!(
                "/relay?steps=send:0,finish,sleep:2000,answer&path={path}"
            ))
            .await;

        assert_eq!(relayed.status, 200);
        observer.answer(async {}).await;
        observer.answer(async {}).await;
    }

    #[tokio::test]
    async fn the_same_holds_through_another_host_and_a_drain_counts_the_streams() {
        let lattice = Lattice::of(2).await;
        let (back, front) = (&lattice.hosts[0], &lattice.hosts[1]);
        let place = async |limits| {
            lattice.deploy(&app(limits, "placement: { hosts: 1 }")).await;
            lattice.place("a/web", "h1").await;
        };

        place("").await;
        handler_runs_to_its_end(front, back).await;
        stopped_stream_fails_its_writes_and_ends(front, back).await;
        broken_upload_is_no_failure(front, back).await;
        place("timeout: 2s").await;
        upload_lasts_while_it_moves(front).await;

        let mut stream = begin(front, "head:200:0,write:1,sleep:600000", 0).await;
        stream.read_u8().await.unwrap();
        assert_has(&back.cli(&["drain", "h2"]).await, "still serves 1 stream.");
        drop(stream);
        back.cli_until(&["drain", "h2"], "h2 can be stopped").await;
    }

    #[tokio::test]
    async fn app_whose_clients_leave_early_is_a_problem() {
        let weft = Weft::app(&app("", ""), &[]);
        for count in 1..=25 {
            let client = begin(&weft, "sleep:25000,answer", 0).await;
            weft.wait_until_live(count).await;
            leave(&weft, client).await;
        }

        assert_eq!(
            (requests(&weft, "ok").await, requests(&weft, "failed").await),
            (0.0, 0.0)
        );
        let is_shown = async || {
            weft.api("/v1/problems")
                .to_string()
                .contains("leave without an answer")
        };
        eventually("the problem is shown", is_shown).await;
    }

    #[tokio::test]
    async fn calls_wait_in_the_queue_while_their_actor_uses_all_processors() {
        let weft = Weft::app(&app("", ""), &[]);
        let running_max = 8.max(4 * std::thread::available_parallelism().unwrap().get());

        let endless = (0..3 * running_max).map(|_| weft.get("/?steps=compute:1000000000000"));
        let mut replies = futures::stream::FuturesUnordered::from_iter(endless);
        for _ in 0..2 * running_max {
            let reply = futures::StreamExt::next(&mut replies).await.unwrap();
            assert_eq!(reply.problem(), (503, "overloaded".to_owned()));
        }
    }
}
