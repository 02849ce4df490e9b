//! Single invocations that try to take more than their share.

use http_body_util::BodyExt as _;

use super::{A_WHILE, Arena, ended};
use crate::support::{empty, http1, http2, request};

#[tokio::test]
async fn endless_loops_end_at_the_cpu_limit_even_within_slow_instructions() {
    let arena = Arena::open().await;
    for path in ["/loop", "/fill", "/copy"] {
        assert_eq!(arena.problem(path).await, ended(500, "cpu"), "{path}");
    }
    arena.assert_peak_is_bounded();
}

#[tokio::test]
async fn endless_recursion_and_allocation_end_at_their_limits() {
    let arena = Arena::open().await;
    assert_eq!(arena.problem("/recursion").await, ended(500, "trap"));
    assert_eq!(arena.problem("/grows").await, ended(500, "memory"));
    // On a slow machine the deadline may come before the memory limit.
    let (status, code) = arena.problem("/memory").await;
    assert!(
        status == 500 && (code == "memory" || code == "cpu"),
        "{status} {code}"
    );
    arena.assert_peak_is_bounded();
}

#[tokio::test]
async fn guest_that_leaks_handles_is_ended_and_costs_the_host_bounded_memory() {
    let arena = Arena::open().await;
    for of in ["fields", "streams", "pollables", "requests", "big-fields"] {
        let (status, code) = arena.problem(&format!("/handles?of={of}")).await;
        assert!(
            status == 500 && (code == "trap" || code == "cpu"),
            "{of}: {status} {code}"
        );
    }
    arena.assert_peak_is_bounded();
}

#[tokio::test]
async fn requests_for_more_than_64_kib_of_random_bytes_trap() {
    let arena = Arena::open().await;
    assert_eq!(arena.problem("/random").await, ended(500, "trap"));
    assert_eq!(arena.problem("/random?len=65537").await, ended(500, "trap"));
    assert_eq!(
        arena.attack("/random?len=65536").await.text(),
        "65536 random bytes\n"
    );
}

#[tokio::test]
async fn too_many_or_malformed_headers_and_trailers_are_refused() {
    let arena = Arena::open().await;
    for path in ["/headers?n=10000", "/headers?n=1000&len=4000"] {
        assert_eq!(arena.problem(path).await, ended(500, "trap"), "{path}");
    }
    // This guest traps after it has started its response. If it is preempted in between, the head has been sent, and
    // the body breaks off instead.
    let trailers = arena.weft.try_send("GET", "/hostile/trailers?len=1048576", "");
    if let Some(reply) = arena.beside(trailers).await {
        assert_eq!(reply.problem(), ended(500, "trap"));
    }
    assert_eq!(arena.attack("/bad-headers").await.text(), "taken: [] []\n");
    assert_eq!(arena.attack("/headers?n=90").await.text(), "0 refused\n");
}

#[tokio::test]
async fn informational_and_invalid_response_statuses_are_refused() {
    let arena = Arena::open().await;
    for code in [0, 99, 1_000, 65_536] {
        let reply = arena.attack(&format!("/status?code={code}")).await;
        assert_eq!(reply.text(), "the status was refused\n", "{code}");
    }
    // After a 101, a proxy in front of the host would forward anything that follows as if it were no longer HTTP.
    for code in [100, 101, 103, 199] {
        let path = format!("/status?code={code}");
        assert_eq!(
            arena.problem(&path).await,
            ended(502, "refused-by-guest"),
            "{code}"
        );
        let mut client = http2(arena.weft.http).await;
        let sent = request("GET", &format!("http://weft.test/hostile{path}"))
            .body(empty())
            .unwrap();
        assert_eq!(client.send_request(sent).await.unwrap().status(), 502, "{code}");
    }
    for code in [200, 599, 999] {
        let reply = arena.attack(&format!("/status?code={code}")).await;
        assert_eq!((reply.status, reply.text()), (code, "twelve bytes"));
    }
}

#[tokio::test]
async fn guest_that_drops_its_response_handle_gives_502() {
    let arena = Arena::open().await;
    assert_eq!(arena.problem("/nothing").await, ended(502, "refused-by-guest"));
}

#[tokio::test]
async fn guest_that_reads_a_body_byte_by_byte_slows_no_other_actor() {
    let arena = Arena::open().await;
    let small = arena.weft.send("POST", "/hostile/byte-by-byte", vec![0; 1_000]);
    assert_eq!(arena.beside(small).await.text(), "1000 bytes\n");
    // The response comes before the body has been read, so the client may be cut off while it sends.
    let large = arena
        .weft
        .try_send("POST", "/hostile/byte-by-byte", vec![0; 64 << 20]);
    if let Some(reply) = arena.beside(large).await {
        // Each piece renews the processor time, so the limit on the whole upload may come first.
        let limits = [ended(500, "cpu"), ended(504, "deadline")];
        assert!(limits.contains(&reply.problem()), "{}", reply.text());
    }
    arena.assert_peak_is_bounded();
}

#[tokio::test]
async fn actor_that_calls_itself_endlessly_stops_at_the_chain_limit() {
    let arena = Arena::open().await;
    assert_eq!(arena.problem("/calls-deep").await, ended(500, "denied"));
    assert_eq!(arena.attack("/calls-deep?n=10").await.text(), "10\n");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn timers_and_poll_lists_are_limited() {
        let arena = Arena::with("", &["--drain-timeout", "1s"]).await;
        assert_eq!(arena.problem("/timers?n=4096").await, ended(500, "trap"));
        assert_eq!(arena.problem("/poll-one").await, ended(500, "trap"));
        assert_eq!(arena.problem("/timers?n=500").await, ended(504, "deadline"));
        arena.assert_peak_is_bounded();
    }

    #[tokio::test]
    async fn endless_response_bodies_end_with_their_client_or_deadline() {
        let arena = Arena::open().await;
        for path in ["/endless-body", "/stalled-body"] {
            let leaves = async {
                let mut connection = http1(arena.weft.http).await;
                let sent = request("GET", &format!("/hostile{path}")).body(empty()).unwrap();
                let response = connection.sender.send_request(sent).await.unwrap();
                let body = tokio::time::timeout(A_WHILE, response.into_body().collect()).await;
                assert!(
                    body.is_err() || body.is_ok_and(|body| body.is_err()),
                    "{path} ended well"
                );
            };
            arena.beside(leaves).await;
        }
        for path in ["/stalled-body", "/trap-mid-body"] {
            let cut = arena
                .beside(arena.weft.try_send("GET", &format!("/hostile{path}"), ""))
                .await;
            assert!(cut.is_none(), "{path}: a body that was cut looked whole");
        }
        arena.assert_peak_is_bounded();
    }

    #[tokio::test]
    async fn long_and_excessive_log_lines_are_cut_and_the_log_stays_readable() {
        let mut arena = Arena::open().await;
        let reply = arena.attack("/log-line").await;
        assert!(
            reply.status == 200 || reply.problem() == ended(500, "cpu"),
            "{}",
            reply.text()
        );
        arena.weft.wait_for_log("log cut: this invocation").await;
        assert_eq!(arena.problem("/log-flood").await, ended(500, "cpu"));
        arena.assert_peak_is_bounded();
        let longest = arena.weft.final_log().lines().map(str::len).max().unwrap_or(0);
        assert!(longest < 64 << 10, "a line of {longest} bytes");
    }

    #[tokio::test]
    async fn response_body_matches_its_content_length_or_is_cut() {
        let arena = Arena::open().await;
        for length in ["abc", "-1", "12,12", "99999999999999999999"] {
            let reply = arena.attack(&format!("/status?code=200&length={length}")).await;
            assert_eq!(reply.text(), "the length was refused\n", "{length}");
        }
        let whole = arena.attack("/status?code=200&length=12").await;
        assert_eq!(whole.text(), "twelve bytes");
        let empty = arena.attack("/status?code=204&length=12").await;
        assert_eq!(
            (empty.status, empty.header("content-length"), empty.text()),
            (204, "", "")
        );
        // A longer body is cut at the announced length. A shorter one must not look complete.
        let path = "/hostile/status?code=200&length=20";
        let short = arena.beside(arena.weft.try_send("GET", path, "")).await;
        assert!(short.is_none(), "{short:?}");
    }
}
