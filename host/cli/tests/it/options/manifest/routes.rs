//! Tests the matching of routes, and their options for CORS, tokens and push.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use weft_servers::{eventually, when};

use super::app;
use crate::ingress::web::pusher;
use crate::support::{Reply, WAIT_MAX, Weft, assert_has, empty, request, send};

/// The first bytes of the frames of a WebSocket.
const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

async fn ask(host: &Weft, method: &str, path: &str, headers: &[(&'static str, &str)]) -> Reply {
    let mut asked = request(method, path).body(empty()).unwrap();
    for (name, value) in headers {
        asked.headers_mut().insert(*name, value.parse().unwrap());
    }
    send(host.http, asked).await
}

/// The header `Authorization` with a token of an admin, in which the claim `name` has `value`.
fn bearer(key: &KeyPair, name: &str, value: &str) -> String {
    let head = json!({ "alg": "EdDSA", "kid": "k" });
    let mut claims = json!({ "iss": "first", "aud": "shop", "role": "admin", "exp": 4_102_444_800_u64 });
    claims[name] = json!(value);
    let text = [head, claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");

    let signature = key.sign(text.as_bytes()).unwrap();
    format!("Bearer {text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// A client for frames of up to 125 bytes.
struct WebSocket(TcpStream);

impl WebSocket {
    /// Sends a handshake, whose response must have `status`.
    async fn open(host: &Weft, path: &str, status: u16) -> Self {
        let mut socket = Self(TcpStream::connect(host.http).await.unwrap());
        let handshake = format!(
            "GET {path} HTTP/1.1\r\nhost: weft.test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        socket.0.write_all(handshake.as_bytes()).await.unwrap();

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(char::from(socket.byte().await));
        }
        assert_has(&head, &format!("HTTP/1.1 {status}"));
        socket
    }

    async fn byte(&mut self) -> u8 {
        timeout(WAIT_MAX, self.0.read_u8()).await.unwrap().unwrap()
    }

    async fn send(&mut self, kind: u8, content: &[u8]) {
        // A mask of zeros leaves the content as it is.
        let mut frame = vec![kind, 0x80 | u8::try_from(content.len()).unwrap(), 0, 0, 0, 0];
        frame.extend_from_slice(content);
        self.0.write_all(&frame).await.unwrap();
    }

    /// Reads a frame, which must be of this kind and begin with `start`.
    async fn receives(&mut self, kind: u8, start: &[u8]) {
        assert_eq!(self.byte().await, kind);

        let len = self.byte().await;
        let mut content = Vec::new();
        for _ in 0..len {
            content.push(self.byte().await);
        }
        assert!(content.starts_with(start), "{}", content.escape_ascii());
    }
}

#[tokio::test]
async fn host_headers_method_and_exact_path_select_a_redirect_with_its_status() {
    let methods = ["DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT"];
    let by_method =
        methods.map(|name| format!("  - {{ path: /method, methods: [{name}], redirect: /{name} }}\n"));
    let file = app(&format!(
        "
routes:
  - {{ path: /a, redirect: /any }}
  - {{ path: /a, host: '*.shop.test', redirect: /wildcard, status: 301 }}
  - {{ path: /a, host: www.shop.test, redirect: /host, status: 307 }}
  - {{ path: /a, headers: {{ X-Beta: 'yes' }}, redirect: /header, status: 303 }}
  - {{ path: /a/b, exact: true, redirect: /exact, status: 308 }}
{}",
        by_method.concat()
    ));
    let host = Weft::app(&file, &[]);

    for (path, header, expected) in [
        ("/a", ("host", "eu.shop.test"), (301, "/wildcard")),
        ("/a", ("host", "www.shop.test"), (307, "/host")),
        ("/a", ("x-beta", "yes"), (303, "/header")),
        ("/a", ("x-beta", "no"), (302, "/any")),
        ("/a/b", ("x-beta", "no"), (308, "/exact")),
        ("/a/b/c", ("x-beta", "no"), (302, "/any/b/c")),
    ] {
        let reply = ask(&host, "GET", path, &[header]).await;
        assert_eq!((reply.status, reply.header("location")), expected);
    }

    for method in methods {
        let reply = ask(&host, method, "/method", &[]).await;
        assert_eq!(reply.header("location"), format!("/{method}"));
    }
}

#[tokio::test]
async fn each_option_of_cors_changes_what_a_browser_is_told() {
    let file = pusher(
        "
  - { actor: api, path: /open, cors: { origins: '*' } }
  - actor: api
    path: /strict
    cors: { origins: 'https://a.test', credentials: true, exposeHeaders: x-total, headers: [x-a], methods: [PUT], maxAge: 2m }",
    );
    let host = Weft::app(&file, &[]);
    let origin = ("origin", "https://a.test");

    for (path, method, header, expected) in [
        ("/open", "DELETE", "x-b", (204, "600")),
        ("/strict", "PUT", "x-a", (204, "120")),
        ("/strict", "DELETE", "x-a", (403, "")),
        ("/strict", "PUT", "x-b", (403, "")),
        ("/strict", "PUT", "x-a, x-b", (403, "")),
    ] {
        let headers = [
            origin,
            ("access-control-request-method", method),
            ("access-control-request-headers", header),
        ];
        let reply = ask(&host, "OPTIONS", path, &headers).await;
        let seen = (reply.status, reply.header("access-control-max-age"));
        assert_eq!(seen, expected, "{method} {path} with {header}");
    }

    for (path, allowed, credentials, exposed) in [
        ("/open/version", "*", "", ""),
        ("/strict/version", "https://a.test", "true", "x-total"),
    ] {
        let reply = ask(&host, "PUT", path, &[origin]).await;
        assert_eq!(reply.header("access-control-allow-origin"), allowed);
        assert_eq!(reply.header("access-control-allow-credentials"), credentials);
        assert_eq!(reply.header("access-control-expose-headers"), exposed);
    }
}

#[tokio::test]
async fn token_needs_the_issuer_audience_and_claims_of_its_route_and_identifies_its_client() {
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let point = URL_SAFE_NO_PAD.encode(key.public_key_raw());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "k", "x": point }] });
    let router = axum::Router::new().fallback(move || std::future::ready(keys.to_string()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, router).await.unwrap() });

    let file = pusher(&format!(
        "
  - actor: api
    jwt: &jwt {{ issuer: [first, second], jwks: 'http://{address}/', audience: [shop, till], claims: {{ role: [admin, clerk] }} }}
  - {{ actor: api, path: /user, jwt: *jwt, rateLimit: {{ requests: 1, per: 24h, by: 'claim:sub' }} }}
  - {{ actor: api, path: /address, jwt: *jwt, rateLimit: {{ requests: 1, per: 24h, by: address }} }}"
    ));
    let host = Weft::app(&file, &[]);

    let token = bearer(&key, "sub", "ada");
    let claims = eventually("the host has the keys", async || {
        let headers = [("authorization", token.as_str())];
        let reply = ask(&host, "GET", "/header?name=weft-claims", &headers).await;
        when(reply, |reply| reply.status == 200)
    })
    .await;
    assert_eq!(claims.json()["sub"], "ada");
    assert_eq!(host.get("/version").await.status, 401);

    let stranger = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    for (path, signer, claim, value, status) in [
        ("/version", &stranger, "sub", "ada", 401),
        ("/version", &key, "iss", "second", 200),
        ("/version", &key, "iss", "third", 401),
        ("/version", &key, "aud", "till", 200),
        ("/version", &key, "aud", "bank", 401),
        ("/version", &key, "role", "clerk", 200),
        ("/version", &key, "role", "guest", 401),
        ("/user/version", &key, "sub", "ada", 200),
        ("/user/version", &key, "sub", "bob", 200),
        ("/user/version", &key, "sub", "ada", 429),
        ("/address/version", &key, "sub", "ada", 200),
        ("/address/version", &key, "sub", "bob", 429),
    ] {
        let token = bearer(signer, claim, value);
        let reply = ask(&host, "GET", path, &[("authorization", token.as_str())]).await;
        assert_eq!(reply.status, status, "{path} with {claim}={value}");
    }
}

#[tokio::test]
async fn websockets_have_the_limits_and_pings_of_their_route() {
    let file = pusher(
        "
  - { actor: api, path: /plain, push: { ping: 1h } }
  - { actor: api, path: /single, push: { connections: 1, ping: 1h } }
  - { actor: api, path: /small, push: { messageSize: 4B, subjects: 1, ping: 1h } }
  - { actor: api, path: /pinged, push: { ping: 1s } }
  - { actor: api, path: /off, push: false }",
    );
    let host = Weft::app(&file, &[]);

    let _held = WebSocket::open(&host, "/single", 101).await;
    WebSocket::open(&host, "/single", 503).await;
    WebSocket::open(&host, "/off", 501).await;

    let mut plain = WebSocket::open(&host, "/plain?follow=a,b", 101).await;
    plain.send(TEXT, b"12345").await;
    plain.receives(TEXT, b"12345").await;

    let mut small = WebSocket::open(&host, "/small?follow=a", 101).await;
    small.send(TEXT, b"1234").await;
    small.receives(TEXT, b"1234").await;
    small.send(TEXT, b"12345").await;
    small.receives(CLOSE, &1009_u16.to_be_bytes()).await;

    let mut greedy = WebSocket::open(&host, "/small?follow=a,b", 101).await;
    greedy.receives(CLOSE, &1011_u16.to_be_bytes()).await;

    // If both routes had the same interval, the older connection would get a ping before its echo.
    let mut pinged = WebSocket::open(&host, "/pinged", 101).await;
    pinged.receives(PING, b"").await;
    pinged.send(PONG, b"").await;
    pinged.receives(PING, b"").await;
    plain.send(TEXT, b"later").await;
    plain.receives(TEXT, b"later").await;
}
