//! Responses of guests: empty bodies, wrong lengths, bodies written before the head, and work that goes on after the
//! response.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use weft_servers::eventually;

use crate::support::guests::{ECHO, FAULT};
use crate::support::{AppFile, Reply, WAIT_MAX, Weft, empty, get, guest, http1, http2, request, send};

/// Sends raw `requests` and returns everything that the host sends until it closes the connection.
async fn raw(weft: &Weft, requests: &str) -> String {
    let mut stream = TcpStream::connect(weft.http).await.unwrap();
    stream.write_all(requests.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let read = stream.read_to_end(&mut answer);
    tokio::time::timeout(WAIT_MAX, read).await.unwrap().unwrap();
    String::from_utf8(answer).unwrap()
}

/// How often `text` occurs in the log.
fn times(weft: &Weft, text: &str) -> usize {
    weft.log().matches(text).count()
}

/// Starts a host that serves a guest as the actor `a` at this route.
fn served_at(guest_name: &str, route: &str) -> Weft {
    let component = guest(guest_name).display().to_string();
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1\nname: app\nactors:\n  a: {{ component: {component} }}\nroutes:\n  - {{ actor: a, {route} }}\n"
    ));
    Weft::app(&app, &[])
}

#[tokio::test]
async fn guest_may_drop_its_request_first_and_use_any_status_and_authority_that_http_can_carry() {
    let weft = Weft::start(&[FAULT], &[]);

    assert_eq!(weft.get("/drop-request").await.status, 200);
    for status in [599, 600, 999] {
        let reply = weft
            .get(&format!("/length?announce=1&write=1&status={status}"))
            .await;
        assert_eq!(reply.status, status);
    }
    for (authority, result) in [("user@a", "Ok(())\n"), ("a:", "Ok(())\n"), ("a%20b", "Err(())\n")] {
        let reply = weft.get(&format!("/authority?is={authority}")).await;
        assert_eq!(reply.text(), result, "{authority}");
    }
}

#[tokio::test]
async fn responses_that_must_have_no_body_have_none_whatever_the_guest_writes() {
    let weft = Weft::start(&[FAULT], &[]);
    let mut over_http2 = http2(weft.http).await;
    let mut written = 0;
    for (method, status) in [
        ("HEAD", 200),
        ("HEAD", 404),
        ("GET", 304),
        ("GET", 204),
        ("GET", 205),
        ("POST", 204),
    ] {
        for guest in [
            "/length?announce=6&write=6",
            "/then-work?body=1&ms=1",
            "/then-work?ms=1",
        ] {
            let path = format!("{guest}&status={status}");
            let asked = request(method, &format!("http://weft.test{path}"));
            let response = over_http2.send_request(asked.body(empty()).unwrap()).await;
            let reply = Reply::read(response.unwrap()).await;
            assert_eq!((reply.status, reply.text()), (status, ""), "{method} {path}");

            // A body that was sent here would be read as the head of the next response.
            let answer = raw(
                &weft,
                &format!(
                    "{method} {path} HTTP/1.1\r\nhost: a\r\n\r\nGET /ok HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"
                ),
            )
            .await;
            let (first, second) = answer.split_once("\r\n\r\n").unwrap();
            assert!(first.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
            assert!(
                second.starts_with("HTTP/1.1 200 OK\r\n"),
                "{method} {path}: {answer}"
            );
            let announces = guest.contains("announce");
            if method == "HEAD" {
                let told = first.to_lowercase().contains("content-length: 6");
                assert_eq!(told, announces, "{answer}");
            }
            written += usize::from(announces) * 2;
        }
    }
    eventually("all guests have written to the end", async || {
        times(&weft, "written: true, finished: true") == written
    })
    .await;
}

#[tokio::test]
async fn guest_finishes_its_work_after_the_response_for_every_method_and_status() {
    let weft = Weft::start(&[FAULT], &[]);
    let mut count = 0;
    for method in ["GET", "HEAD"] {
        for status in [200, 202, 204, 304] {
            for body in [0, 1] {
                let path = format!("/then-work?status={status}&body={body}&ms=100");
                let reply = weft.send(method, &path, "").await;
                assert_eq!((reply.status, reply.text()), (status, ""));
                count += 1;
            }
        }
    }
    eventually("all work is done", async || {
        times(&weft, "the work is done") == count
    })
    .await;
}

/// The end of such a body is often known before its last piece is read, and then nobody polls for the end.
#[tokio::test]
async fn guest_finishes_its_work_after_a_body_that_it_streamed() {
    let weft = Weft::start(&[FAULT], &[]);
    for text in ["", "last"].repeat(5) {
        let answers = over_both(&weft, &format!("/then-work?body=1&ms=20&late={text}")).await;
        assert_eq!(answers, [Some(text.to_owned()), Some(text.to_owned())]);
    }
    eventually("all work is done", async || {
        times(&weft, "the work is done") == 20
    })
    .await;
}

#[tokio::test]
async fn response_that_differs_from_its_content_length_is_cut_and_both_are_logged() {
    let weft = Weft::start(&[FAULT], &[]);
    for (announce, write, split) in [(5, 10, 0), (5, 10, 1), (10, 5, 0), (1, 200_000, 0), (7, 0, 0)] {
        let path = format!("/length?announce={announce}&write={write}&split={split}");
        let reply = weft.try_send("GET", &path, "").await;
        assert!(reply.is_none(), "{path}: {:?}", reply.map(|reply| reply.status));
        weft.wait_for_log(&format!("announced a content-length of {announce} and wrote"))
            .await;
    }
    for told in [
        "a content-length of 5 and wrote 10 bytes",
        "a content-length of 10 and wrote 5 bytes",
    ] {
        weft.wait_for_log(told).await;
    }
}

/// The text of a response over HTTP/1.1 and over HTTP/2, or `None` where it breaks off.
async fn over_both(weft: &Weft, path: &str) -> [Option<String>; 2] {
    let over_http1 = weft.try_send("GET", path, "").await;
    let mut sender = http2(weft.http).await;
    let asked = request("GET", &format!("http://weft.test{path}"));
    let response = sender.send_request(asked.body(empty()).unwrap()).await;
    let over_http2 = match response {
        Ok(response) => response.into_body().collect().await.ok(),
        Err(_) => None,
    };
    [
        over_http1.map(|reply| reply.text().to_owned()),
        over_http2.map(|body| String::from_utf8(body.to_bytes().into()).unwrap()),
    ]
}

/// Regression test: the extra bytes came too late to abort the response, and were dropped silently.
#[tokio::test]
async fn bytes_beyond_the_announced_length_are_logged_even_if_the_response_is_complete() {
    let weft = Weft::start(&[FAULT], &[]);
    let texts = over_both(&weft, "/length?announce=5&write=10&ms=500").await;
    let whole = Some("xxxxx".to_owned());
    assert_eq!(texts, [whole.clone(), whole]);
    eventually("both are in the log", async || {
        times(&weft, "a content-length of 5 and wrote 10 bytes") == 2
    })
    .await;
}

#[tokio::test]
async fn guest_may_write_one_mebibyte_to_a_body_at_once() {
    let weft = Weft::start(&[FAULT], &[]);
    let reply = weft.get("/first-writes").await;
    let allowed: Vec<u64> = reply
        .text()
        .split_whitespace()
        .map(|len| len.parse().unwrap())
        .collect();
    assert!(
        allowed.len() == 2 && allowed.iter().all(|len| *len >= 1 << 20),
        "{allowed:?}"
    );
}

#[tokio::test]
async fn guest_may_write_an_outgoing_body_before_sending_the_request() {
    let there = Weft::start(&[ECHO], &[]);
    let to = format!("http://{}", there.http);
    let weft = Weft::start(&[FAULT], &["--allow-http", &to]);
    let path = format!("/upload?url={to}/count&kib=2048&early=1");
    let reply = weft.get(&path).await;
    let expected = "finished: true\nstatus: 200, 2097152\n";
    assert_eq!(reply.text(), expected, "{}", weft.log());
}

#[tokio::test]
async fn finished_response_is_delivered_however_its_guest_ends() {
    let weft = Weft::start(&[FAULT], &[]);
    for path in ["/then-end", "/then-end?code=0", "/then-end?code=1"] {
        let reply = weft.get(path).await;
        assert_eq!((reply.status, reply.text()), (200, "whole\n"), "{path}");
    }
    // The trap is logged nevertheless.
    weft.wait_for_log("after the answer").await;
}

/// Regression test: a slow client got only part of a finished response if the guest timed out afterwards.
#[tokio::test]
async fn finished_response_reaches_a_slow_client_after_its_guest_timed_out() {
    let weft = Weft::start(&[FAULT], &["--stream-timeout", "300ms"]);
    let stream = TcpStream::connect(weft.http).await.unwrap();
    // The client receives no more than this before it reads.
    let mut client = Builder::new(TokioExecutor::new());
    client.initial_stream_window_size(65_535);
    let (mut sender, connection) = client.handshake(TokioIo::new(stream)).await.unwrap();
    let mut connections = JoinSet::new();
    connections.spawn(connection);
    let asked = request("GET", "http://weft.test/body-first?kib=1024&finish=1&ms=60000");
    let response = sender.send_request(asked.body(empty()).unwrap()).await.unwrap();
    weft.wait_for_log("it is due after the actor's `streamTimeout`")
        .await;
    let body = response.into_body().collect().await.unwrap();
    assert_eq!(body.to_bytes().len(), 1 << 20);
}

#[tokio::test]
async fn an_unfinished_body_is_logged_and_breaks_off_if_it_was_dropped() {
    let weft = Weft::start(&[FAULT], &[]);
    let dropped = "the actor dropped the body without finishing it";
    let left = "the actor ended without finishing the body";
    let whole = Some("whole\n".to_owned());
    for (end, told, count, text) in [
        ("drop", dropped, 2, None),
        ("return", left, 2, whole.clone()),
        ("exit", left, 4, whole.clone()),
    ] {
        let texts = over_both(&weft, &format!("/unfinished?end={end}")).await;
        assert_eq!(texts, [text.clone(), text], "{end}");
        eventually(&format!("`{end}` is in the log"), async || {
            times(&weft, told) == count
        })
        .await;
        // The client has received all announced bytes.
        let texts = over_both(&weft, &format!("/unfinished?end={end}&length=1")).await;
        assert_eq!(texts, [whole.clone(), whole.clone()], "{end}");
    }
}

#[tokio::test]
async fn a_call_fails_if_its_client_gets_only_a_part_of_the_body() {
    let weft = Weft::start(&[FAULT], &[]);
    let count = async |outcome: &str| {
        let reply = crate::support::get(weft.monitor, "/metrics").await;
        let metrics = reply.text();
        let is_wanted = |line: &&str| {
            line.starts_with("weft_actor_results_total") && line.contains(&format!("\"{outcome}\""))
        };
        let values = metrics
            .lines()
            .filter(is_wanted)
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok());
        values.sum::<u32>()
    };

    let mut expected = [0, 0];
    for (method, path, fails) in [
        ("GET", "/unfinished?end=drop", true),
        ("GET", "/length?announce=9&write=3", true),
        ("GET", "/length?announce=9&write=0", true),
        ("GET", "/unfinished?end=drop&length=1", false),
        ("GET", "/unfinished?end=return", false),
        ("HEAD", "/unfinished?end=drop", false),
        ("HEAD", "/length?announce=9&write=0", false),
    ] {
        weft.try_send(method, path, "").await;
        expected[usize::from(fails)] += 1;
        eventually(&format!("{method} {path} is counted"), async || {
            [count("ok").await, count("failed").await] == expected
        })
        .await;
    }
}

#[tokio::test]
async fn error_that_a_guest_responds_with_is_logged_but_not_sent_to_the_client() {
    let weft = Weft::start(&[FAULT], &[]);
    let reply = weft.get("/error?text=no%20stock").await;
    assert_eq!(reply.problem(), (502, "refused-by-guest".to_owned()));
    assert!(!reply.text().contains("no stock"), "{}", reply.text());
    weft.wait_for_log("no stock").await;
}

#[tokio::test]
async fn errors_for_guests_reveal_no_backtrace_or_source_file_of_the_host() {
    let env = [("RUST_BACKTRACE", "full"), ("RUST_LIB_BACKTRACE", "1")];
    let weft = Weft::start_with(&[FAULT], &[], &env, Arc::new(tempfile::tempdir().unwrap()));
    for path in [
        "/outgoing?url=http://127.0.0.1:1/",
        "/outgoing?url=http://no-such-name.invalid/",
        "/upload?url=http://127.0.0.1:1/&kib=1",
    ] {
        let reply = weft.get(path).await;
        let text = reply.text();
        assert!(
            !text.contains("backtrace") && !text.contains(".rs") && text.len() < 200,
            "{text}"
        );
    }
}

#[tokio::test]
async fn cookie_headers_of_an_http2_request_are_joined() {
    let weft = Weft::start(&[ECHO], &[]);
    let mut sender = http2(weft.http).await;
    let asked = ["a=1", "b=2", "c=3"]
        .iter()
        .fold(request("GET", "http://weft.test/headers"), |asked, cookie| {
            asked.header("cookie", *cookie)
        });
    let reply = Reply::read(sender.send_request(asked.body(empty()).unwrap()).await.unwrap()).await;
    assert!(reply.text().contains("cookie: a=1; b=2; c=3"), "{}", reply.text());
}

#[tokio::test]
async fn host_is_taken_from_the_request_target_or_the_host_header_by_http_rules() {
    let weft = served_at(ECHO, "host: shop.test, path: /");
    for (head, expected) in [
        ("GET /headers HTTP/1.1\r\nhost: shop.test", "200"),
        ("GET /headers HTTP/1.1\r\nhost: SHOP.test.", "200"),
        ("GET /headers HTTP/1.1\r\nhost: shop.test.:80", "200"),
        ("GET /headers HTTP/1.1\r\nhost: other.test", "404"),
        ("GET http://shop.test/headers HTTP/1.1\r\nhost: other.test", "200"),
        ("GET http://other.test/headers HTTP/1.1\r\nhost: shop.test", "404"),
        ("GET /headers HTTP/1.0\r\nhost: shop.test", "200"),
        // HAProxy's health checks send no host; only routes for any host match them.
        ("GET /headers HTTP/1.0\r\naccept: */*", "404"),
        ("GET /headers HTTP/1.1\r\naccept: */*", "400"),
    ] {
        let answer = raw(&weft, &format!("{head}\r\nconnection: close\r\n\r\n")).await;
        assert_eq!(answer.split(' ').nth(1), Some(expected), "{head}: {answer}");
    }
    let any = Weft::start(&[ECHO], &[]);
    let answer = raw(&any, "GET /headers HTTP/1.0\r\n\r\n").await;
    assert!(answer.contains(" 200 "), "{answer}");
}

#[tokio::test]
async fn routes_match_any_percent_encoding_and_guests_get_the_path_as_sent() {
    let weft = served_at(ECHO, "path: /~me/caf%C3%A9, stripPrefix: true");
    for path in ["/~me/caf%C3%A9", "/%7Eme/caf%c3%a9", "/%7eme/caf%C3%a9"] {
        assert_eq!(weft.send("POST", path, "x").await.status, 200, "{path}");
    }
    let other = weft.get("/~me/caf%C3%A8").await;
    assert_eq!(other.problem(), (404, "no-route".to_owned()));
    // The path below the route reaches the guest unchanged.
    let reply = weft.get("/%7eme/caf%c3%a9/headers?q=%7e%c3").await;
    assert!(
        reply.text().contains("path: /headers?q=%7e%c3"),
        "{}",
        reply.text()
    );
}

#[tokio::test]
async fn scheme_is_taken_from_trusted_proxies_only() {
    for (args, expected) in [
        (&["--trusted-proxy", "127.0.0.0/8"][..], "https"),
        (&[][..], "http"),
    ] {
        let weft = Weft::start(&[ECHO], args);
        let asked = request("GET", "/headers").header("x-forwarded-proto", "https");
        let reply = send(weft.http, asked.body(empty()).unwrap()).await;
        assert!(
            reply.text().contains(&format!("scheme: {expected}\n")),
            "{}",
            reply.text()
        );
    }
}

#[tokio::test]
async fn a_body_that_is_finished_while_its_stream_is_open_is_delivered() {
    let weft = Weft::start(&[FAULT], &[]);
    for length in [0, 1, 0] {
        let reply = weft.get(&format!("/unfinished?end=finish&length={length}")).await;
        assert_eq!((reply.status, reply.text()), (200, "whole\n"));
    }
    weft.wait_for_log("a write after the end fails: true").await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn request_body_may_pause_up_to_the_pause_limit() {
        for (pause, served) in [("30s", true), ("1s", false)] {
            let mut weft = Weft::start(&[ECHO], &["--body-pause", pause]);
            let mut stream = TcpStream::connect(weft.http).await.unwrap();
            let head = b"POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 10\r\n\r\nfirst";
            stream.write_all(head).await.unwrap();
            tokio::time::sleep(Duration::from_secs(3)).await;
            // The host may have closed the connection already.
            let _ = stream.write_all(b"later").await;
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer).await;
            let answer = String::from_utf8_lossy(&answer);
            assert_eq!(answer.contains("later"), served, "{answer}");
            assert_eq!(
                weft.final_log().contains("--body-pause"),
                !served,
                "{}",
                weft.log()
            );
        }
    }

    #[tokio::test]
    async fn guest_may_write_a_body_before_its_head_and_a_full_buffer_is_explained() {
        let weft = Weft::start(&[FAULT], &["--timeout", "6s"]);
        for finish in [0, 1] {
            let reply = weft.get(&format!("/body-first?kib=2048&finish={finish}")).await;
            assert_eq!((reply.status, reply.body.len()), (200, 2 << 20), "{}", weft.log());
        }
        let late = weft.get("/body-first?kib=8192").await;
        assert_eq!(late.problem(), (504, "deadline".to_owned()));
        weft.wait_for_log("response-outparam.set").await;
    }

    #[tokio::test]
    async fn ignore_client_abort_decides_whether_a_guest_finishes_or_is_cancelled() {
        let component = guest(FAULT).display().to_string();
        let app = AppFile::new(&format!(
            "
apiVersion: weft/v1
name: leave
actors:
  ends: {{ component: {component}, limits: {{ ignoreClientAbort: false }} }}
  stays: {{ component: {component}, limits: {{ ignoreClientAbort: true }} }}
routes:
  - {{ actor: ends, path: /ends, stripPrefix: true }}
  - {{ actor: stays, path: /stays, stripPrefix: true }}
"
        ));
        let weft = Weft::app(&app, &[]);
        for (name, ms) in [("ends", 25_000), ("stays", 5_000)] {
            let mut connection = http1(weft.http).await;
            // The client disconnects while the guest sleeps, before there is any response.
            let asked = request("GET", &format!("/{name}/sleep?ms={ms}"));
            let answer = connection.sender.send_request(asked.body(empty()).unwrap());
            let _ = tokio::time::timeout(Duration::from_millis(200), answer).await;
            weft.wait_until_live(1).await;
            drop(connection);
            weft.wait_until_idle().await;
        }
        let metrics = get(weft.monitor, "/metrics").await;
        let ended = |actor: &str, outcome: &str| {
            metrics.text().lines().any(|line| {
                line.starts_with("weft_invocation_duration")
                    && line.contains(&format!("leave/{actor}\""))
                    && line.contains(&format!("weft_outcome=\"{outcome}\""))
            })
        };
        assert!(ended("ends", "cancelled"), "{}", metrics.text());
        assert!(
            ended("stays", "ok") && !ended("stays", "cancelled"),
            "{}",
            metrics.text()
        );
    }
}
