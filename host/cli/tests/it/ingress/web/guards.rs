//! CORS, rate limits and the compression of an actor's responses.

use std::io::Read as _;

use weft_servers::{eventually, when};

use super::{ask, pusher};
use crate::support::guests::MIDDLEWARE;
use crate::support::{Weft, empty, guest, request, send};

const ORIGIN: (&str, &str) = ("origin", "https://app.example.com");
const ALLOWED: &str = "access-control-allow-origin";

#[tokio::test]
async fn cors_covers_preflights_and_the_errors_of_the_host() {
    let routes = "[{ actor: api, methods: [PUT], cors: { origins: ['https://*.Example.com:443/'] }, rateLimit: { requests: 3, per: 1h } }]";
    let weft = Weft::app(&pusher(routes), &[]);
    let asks = ("access-control-request-method", "PUT");
    let preflight = ask(
        &weft,
        "OPTIONS /version",
        &[ORIGIN, asks, ("access-control-request-headers", "x-a")],
    )
    .await;
    assert_eq!(
        (
            preflight.status,
            preflight.header(ALLOWED),
            preflight.header("access-control-allow-headers")
        ),
        (204, ORIGIN.1, "x-a")
    );
    for origin in [
        "https://example.com",
        "http://app.example.com",
        "https://app.example.com.other.test",
        "https://appexample.com",
        "null",
    ] {
        let refused = ask(&weft, "OPTIONS /version", &[("origin", origin), asks]).await;
        assert_eq!((refused.status, refused.header(ALLOWED)), (403, ""), "{origin}");
    }
    for (line, length, status) in [
        ("PUT /version", "0", 200),
        ("PUT /publish", "0", 500),
        ("PUT /version", "99999999999", 413),
        ("PUT /version", "0", 429),
    ] {
        let reply = ask(&weft, line, &[ORIGIN, ("content-length", length)]).await;
        assert_eq!(
            (reply.status, reply.header(ALLOWED), reply.header("vary")),
            (status, ORIGIN.1, "origin")
        );
    }
}

#[tokio::test]
async fn a_rate_limit_counts_each_client_across_deploys_and_cannot_be_bypassed() {
    let app = pusher(
        "[{ actor: api }, { actor: api, path: /a, rateLimit: { requests: 1, per: 1h, by: 'header:X-Key' } }]",
    );
    let weft = Weft::app(&app, &[]);
    // A request without the header counts for its address, which only a trusted proxy can name.
    for (header, status) in [
        (("x-key", "1"), 200),
        (("x-key", "2"), 200),
        (("x-forwarded-for", "192.0.2.1"), 200),
        (("x-forwarded-for", "192.0.2.2"), 429),
    ] {
        assert_eq!(ask(&weft, "GET /a/version", &[header]).await.status, status);
    }
    weft.cli(&["deploy", &app.arg(), "--set", "version=2"]).await;
    let limited = ask(&weft, "GET /%61/version", &[("x-key", "1")]).await;
    assert_eq!(limited.problem(), (429, "rate-limit".to_owned()));
    assert!((1..=3_600).contains(&limited.header("retry-after").parse::<u32>().unwrap()));
    for path in ["/b/../a/version", "//a/version", "/a%2fversion"] {
        assert_eq!(weft.get(path).await.problem(), (400, "ambiguous-path".to_owned()));
    }
    assert_eq!(weft.get("/b%2fc//version").await.status, 200);
}

#[tokio::test]
async fn only_complete_and_compressible_responses_are_compressed() {
    let weft = Weft::app(&pusher("[{ actor: api, compress: true }]"), &[]);
    let respond = async |headers: &str| {
        let line = format!(
            "GET /respond?body=abcd&times=10000&headers={}",
            headers.replace('|', "%7C")
        );
        ask(&weft, &line, &[("accept-encoding", "gzip")]).await
    };
    for headers in [
        "content-type:Application/JSON|etag:%221%22",
        "content-type:text/css|content-length:40000|etag:%221%22",
    ] {
        // On a busy machine, a response can take as long as a stream.
        let reply = eventually("the response is compressed", async || {
            when(respond(headers).await, |reply| {
                reply.header("content-encoding") == "gzip"
            })
        })
        .await;
        let mut text = String::new();
        flate2::read::GzDecoder::new(&reply.body[..])
            .read_to_string(&mut text)
            .unwrap();
        assert_eq!(
            (text, reply.header("etag"), reply.header("vary")),
            ("abcd".repeat(10_000), "W/\"1\"", "accept-encoding")
        );
    }
    for headers in [
        "content-type:image/png",
        "content-type:text/event-stream",
        "content-type:text/css|content-encoding:br",
        "content-type:text/css|cache-control:no-transform",
    ] {
        assert_eq!(respond(headers).await.text(), "abcd".repeat(10_000), "{headers}");
    }
}

#[tokio::test]
async fn another_method_or_the_short_path_of_a_file_does_not_bypass_a_guard() {
    let app = pusher(
        "
  - { actor: api, push: true }
  - { actor: api, path: /read, methods: [GET], rateLimit: &limit { requests: 1, per: 1h } }
  - { actor: api, path: /write, methods: [POST], rateLimit: *limit }
  - { files: dist, path: /site }
  - { files: dist, path: /site/report.html, rateLimit: *limit }",
    );
    app.beside("dist/report.html", "");
    let weft = Weft::app(&app, &[]);
    for status in [200, 429] {
        assert_eq!(ask(&weft, "HEAD /read/version", &[]).await.status, status);
    }
    for (line, upgrade) in [("GET /write/version", "websocket"), ("GET /site/report", "")] {
        assert_eq!(
            ask(&weft, line, &[("upgrade", upgrade)]).await.problem(),
            (400, "ambiguous-path".to_owned())
        );
    }
    assert_eq!(ask(&weft, "HEAD /write/version", &[]).await.status, 200);
}

#[tokio::test]
async fn a_client_cannot_pose_as_the_host_through_a_middleware() {
    let app = pusher("[{ actor: api, path: /live, push: true }, { actor: front }]");
    let front = format!(
        "actors:\n  front: {{ component: {}, links: {{ wasi:http/handler: {{ actor: api }} }} }}",
        guest(MIDDLEWARE).display()
    );
    app.write(
        &std::fs::read_to_string(app.path())
            .unwrap()
            .replace("actors:", &front),
    );
    let weft = Weft::app(&app, &[]);
    for (name, seen) in [
        ("x-note", "forged"),
        ("meta-state", ""),
        ("grip-sig", ""),
        ("weft-claims", ""),
    ] {
        assert_eq!(
            ask(&weft, &format!("GET /header?name={name}"), &[(name, "forged")])
                .await
                .text(),
            seen
        );
    }
}

#[tokio::test]
async fn requests_without_tls_are_redirected_unless_a_trusted_proxy_had_tls() {
    let flags = ["--redirect-http", "--trusted-proxy", "127.0.0.1/32"];
    let weft = Weft::app(&pusher("[{ actor: api }]"), &flags);
    let host = ("host", "shop.example:8080");
    for (line, header, status, location) in [
        (
            "POST /version?a=%20",
            ("x-forwarded-proto", "http"),
            308,
            "https://shop.example/version?a=%20",
        ),
        (
            "GET /version",
            ("x-forwarded-host", "www.example"),
            308,
            "https://www.example/version",
        ),
        (
            "GET /version",
            ("x-forwarded-host", "a/@b"),
            308,
            "https://shop.example/version",
        ),
        ("GET /version", ("x-forwarded-proto", "https"), 200, ""),
        (
            "GET /.well-known/acme-challenge/version",
            ("accept", "*/*"),
            200,
            "",
        ),
    ] {
        let (method, path) = line.split_once(' ').unwrap();
        let mut asked = request(method, path)
            .header(header.0, header.1)
            .body(empty())
            .unwrap();
        asked.headers_mut().insert(host.0, host.1.parse().unwrap());
        let reply = send(weft.http, asked).await;
        assert_eq!(
            (reply.status, reply.header("location")),
            (status, location),
            "{line} {header:?}"
        );
    }
}
