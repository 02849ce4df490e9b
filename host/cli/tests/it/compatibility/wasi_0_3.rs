//! WASI 0.3 handlers and callees, with a separate instance for each invocation.

use bytes::Bytes;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};

use super::{ask, greeter, manifest, serve, service};
use crate::support::guests::{CALLEE, CANDIDATE, HELLO, SERVICE};
use crate::support::{AppFile, Weft, assert_has, get, guest, http1, request};

#[tokio::test]
async fn second_engine_is_made_for_the_first_such_component_and_after_a_restart() {
    let mut weft = Weft::start(&[HELLO], &[]);
    weft.cli(&["delete", "app", HELLO]).await;
    assert!(!weft.final_log().contains("engine for WASI 0.3"));

    // The first engine is in use again when the second engine is made.
    let weft = Weft::up(&[guest(HELLO)], &[], &[], weft.data.clone());
    weft.cli(&["delete", "app", HELLO]).await;
    weft.cli(&["deploy", &AppFile::new(&service("", "")).arg()]).await;
    weft.wait_for_log("engine for WASI 0.3").await;
    let weft = Weft::up(&[], &[], &[], weft.stop());
    for _ in 0..2 {
        assert_eq!(ask(&weft, "/count", "").await, "1");
    }
    assert_has(&ask(&weft, "/head", "").await, "Some(Scheme::Http) Some(");
    assert_eq!(weft.send("HEAD", "/count", "").await.status, 200);
    ask(&weft, "/later", "").await;
    weft.wait_for_log("work after the response").await;
    weft.wait_until_idle().await;
    // An invocation is counted just after its instance is gone.
    weft_servers::eventually("five invocations are counted", async || {
        let counted = r#"weft_invocation_count_total{weft_outcome="ok",weft_actor="default/app/web"} 5"#;
        get(weft.monitor, "/metrics").await.text().contains(counted)
    })
    .await;
}

#[tokio::test]
async fn bodies_stream_both_ways_and_a_trap_cuts_the_response() {
    for limits in ["", "limits: { reuse: 9, instanceConcurrency: 4 }"] {
        let weft = serve(&service(limits, ""));
        let (pieces, mut sent) = tokio::sync::mpsc::channel(1);
        let body = StreamBody::new(futures::stream::poll_fn(move |cx| sent.poll_recv(cx)));
        let send = async |text| pieces.send(Ok(Frame::data(Bytes::from(text)))).await.unwrap();
        let mut connection = http1(weft.http).await;
        let mut response = connection
            .sender
            .send_request(
                request("POST", "/shout")
                    .body(crate::support::Body::new(body))
                    .unwrap(),
            )
            .await
            .unwrap();
        for (piece, answer) in [("one", "ONE"), ("two", "TWO")] {
            send(piece).await;
            assert_eq!(
                response.frame().await.unwrap().unwrap().into_data().unwrap(),
                answer
            );
        }
        send("!").await;
        assert!(response.frame().await.unwrap().is_err());
        weft.wait_until_idle().await;
        assert_eq!(ask(&weft, "/shout", &"x".repeat(2 << 20)).await.len(), 2 << 20);
    }
}

#[tokio::test]
async fn calls_reach_either_version_run_at_once_and_end_with_their_caller() {
    let callee = format!(
        "  old: {{ component: {}, links: {{ test:call: {{ actor: web }} }} }}",
        guest(CALLEE).display()
    );
    for app in [
        service("", ""),
        manifest(SERVICE, "links: { test:call: { actor: old } }", &callee),
    ] {
        let weft = serve(&app);
        assert_eq!(ask(&weft, "/call/hi", "").await, "hi [1, 2]");
        assert_eq!(ask(&weft, "/call-many/2", "").await, "[2, 2, 2]");
        assert_eq!(ask(&weft, "/call-deep/31", "").await, "31");
        assert_eq!(weft.get("/call-deep/40").await.problem().1, "denied");
        tokio::select! {
            reply = weft.get("/call-many/600000") => panic!("{reply:?}"),
            () = weft.wait_until_live(4) => {}
        }
        weft.wait_until_idle().await;
    }
}

#[tokio::test]
async fn longest_chain_of_calls_fits_on_the_stack_of_a_wasi_0_2_caller() {
    let component = guest(SERVICE);
    for options in ["", ", timeout: 20s, retries: 1"] {
        let links = format!("links: {{ test:call: {{ actor: new{options} }} }}");
        let others = format!(
            "  old: {{ component: {}, {links} }}\n  new: {{ component: {}, {links} }}",
            guest(CALLEE).display(),
            component.display()
        );
        let weft = serve(&manifest(
            SERVICE,
            "links: { test:call: { actor: old } }",
            &others,
        ));
        assert_eq!(ask(&weft, "/call-deep/31", "").await, "31");
        assert_eq!(weft.get("/call-deep/40").await.problem().1, "denied");
    }
}

#[tokio::test]
async fn requests_and_connections_reach_only_what_is_allowed() {
    let server = Weft::start(&[CANDIDATE], &[]);
    let port = greeter();
    let other = greeter();
    let weft = serve(&service(
        "",
        &format!(
            "wasi:http/client: {{ allow: ['http://{}'] }}, wasi:sockets: {{ allow: ['tcp://localhost:{port}', 'tcp://127.0.0.1:{port}'] }}",
            server.http
        ),
    ));
    for (path, answer) in [
        (format!("/fetch/{}/", server.http), "ping"),
        (
            format!("/fetch/127.0.0.1:{port}/"),
            "ErrorCode::HttpRequestDenied",
        ),
        (format!("/tcp/localhost:{port}"), "hello"),
        (format!("/tcp/localhost:{other}"), "ErrorCode::AccessDenied"),
        (format!("/tcp/{}", server.http), "ErrorCode::AccessDenied"),
        (format!("/tcp/other.localhost:{port}"), "ErrorCode::AccessDenied"),
    ] {
        assert_eq!(ask(&weft, &path, "").await, answer, "{path}");
    }
    weft.wait_for_log(&format!("tcp://127.0.0.1:{other}")).await;
}

#[tokio::test]
async fn logged_denial_of_a_connection_fails_the_request_and_a_logged_outage_does_not() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let link = format!("wasi:sockets: {{ allow: ['tcp://{closed}'] }}");
    let denied = format!("127.0.0.1:{}", greeter());

    for (limits, link) in [("", &link[..]), ("limits: { reuse: 9 }", &link), ("", "")] {
        let weft = serve(&service(limits, link));
        let series = r#"weft_actor_results_total{weft_outcome="failed",weft_actor="default/app/web""#;
        if !link.is_empty() {
            assert_eq!(ask(&weft, &format!("/try-tcp/{closed}"), "").await, "recovered");
        }

        for target in [&denied, "other.localhost:1"] {
            assert_eq!(ask(&weft, &format!("/try-tcp/{target}"), "").await, "recovered");
        }
        weft.wait_until_idle().await;
        let has_failed = async || weft.metric(series).await == Some(2.0);
        weft_servers::eventually("only the denied requests have failed", has_failed).await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn last_release_candidate_is_served() {
        let body = "x".repeat(3 << 20);
        assert!(ask(&Weft::start(&[CANDIDATE], &[]), "/", &body).await == body);
    }

    #[tokio::test]
    async fn a_body_that_is_ready_with_its_head_is_sent_with_its_length() {
        let weft = Weft::start(&[crate::support::guests::HELLO_ASYNC], &[]);
        // On a busy machine, a single request may run long enough to be treated as a stream.
        weft_servers::eventually("a response has a length", async || {
            let reply = weft.get("/").await;
            assert_eq!(reply.text(), "Hello from Weft\n");
            reply.headers.get("content-length").is_some_and(|len| len == "16")
        })
        .await;
    }

    #[tokio::test]
    async fn limits_and_failures_end_an_invocation_as_in_wasi_0_2() {
        for sharing in ["", "reuse: 9, instanceConcurrency: 4"] {
            let weft = serve(&service(
                &format!("limits: {{ cpuTime: 100ms, memory: 8MiB, timeout: 3s, {sharing} }}"),
                "",
            ));
            for (path, code) in [
                ("/refuse", "refused-by-guest"),
                ("/trap", "trap"),
                ("/burn", "cpu"),
                ("/hoard", "memory"),
                ("/call-burn", "trap"),
                ("/call-many/600000", "deadline"),
            ] {
                assert_eq!(weft.get(path).await.problem().1, code, "{path} {sharing}");
            }
            weft.wait_until_idle().await;
        }
    }
}
