//! Outgoing HTTP requests are limited to the addresses that a link allows.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::support::apps::component;
use crate::support::guests::FETCH;
use crate::support::{AppFile, Weft, guest};

/// A server on the loopback interface that echoes the request's head and body; `/away` redirects to the address where
/// clouds serve credentials. Stops on drop.
pub(crate) struct EchoServer {
    pub(crate) address: SocketAddr,
    _accepting: JoinSet<()>,
}

impl EchoServer {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                connections.spawn(async move {
                    let mut request = [0; 16 << 10];
                    let len = stream.read(&mut request).await.unwrap_or(0);
                    let seen = String::from_utf8_lossy(&request[..len]);
                    let head = if seen.starts_with("GET /away ") {
                        "302 Found\r\nlocation: http://169.254.169.254/latest"
                    } else {
                        "200 OK"
                    };
                    let answer = format!(
                        "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{seen}"
                    );
                    let _ = stream.write_all(answer.as_bytes()).await;
                });
            }
        });
        Self {
            address,
            _accepting: accepting,
        }
    }
}

/// An app with an actor that has no HTTP link, and one actor for each entry of `allowed`, at `/0`, `/1` and so on.
fn app(allowed: &[String]) -> AppFile {
    let fetch = component(FETCH);
    let mut actors = format!("  none:\n    component: {fetch}\n");
    let mut routes = "  - { actor: none, path: /none, stripPrefix: true }\n".to_owned();
    for (number, allow) in allowed.iter().enumerate() {
        actors.push_str(&format!(
            "  to-{number}:\n    component: {fetch}\n    links:\n      wasi:http/outgoing-handler: {{ allow: [\"{allow}\"] }}\n"
        ));
        routes.push_str(&format!(
            "  - {{ actor: to-{number}, path: /{number}, stripPrefix: true }}\n"
        ));
    }
    AppFile::new(&format!(
        "apiVersion: weft/v1\nname: fetch\nactors:\n{actors}routes:\n{routes}"
    ))
}

#[tokio::test]
async fn outgoing_requests_reach_only_destinations_that_the_link_allows() {
    let server = EchoServer::start().await;
    let there = server.address;
    let port = server.address.port();
    let other = EchoServer::start().await;
    let app = app(&[
        format!("http://{there}"),
        format!("http://localhost:{port}"),
        format!("http://*:{port}"),
        format!("http://127.0.0.0/8:{port}"),
        format!("https://{there}"),
    ]);
    let weft = Weft::app(&app, &[]);
    let fetch = async |at: &str, url: &str| {
        let reply = weft.get(&format!("/{at}/?url={url}")).await;
        (reply.status, reply.text().trim_end().to_owned())
    };
    let denied = (502, "HttpRequestDenied".to_owned());
    let prohibited = (502, "DestinationIpProhibited".to_owned());
    let url = format!("http://{there}/hello");

    assert_eq!(fetch("none", &url).await, denied);
    let (status, text) = fetch("0", &url).await;
    assert_eq!(status, 200, "{text}");
    assert!(text.starts_with("200\n\nGET /hello HTTP/1.1\r\n"), "{text}");
    assert_eq!(fetch("3", &url).await.0, 200, "its range was named");

    // A different port, scheme or host name of an allowed address is denied.
    assert_eq!(fetch("0", &format!("http://{}/", other.address)).await, denied);
    assert_eq!(fetch("0", &format!("https://{there}/")).await, denied);
    assert_eq!(fetch("4", &url).await, denied);
    assert_eq!(fetch("0", &format!("http://localhost:{port}/")).await, denied);

    // Names and mapped addresses that lead to the loopback interface, which only an explicit address allows.
    assert_eq!(fetch("1", &format!("http://localhost:{port}/")).await, prohibited);
    assert_eq!(fetch("2", &url).await, prohibited);
    assert_eq!(fetch("2", &format!("http://localhost:{port}/")).await, prohibited);
    assert_eq!(
        fetch("2", &format!("http://[::ffff:127.0.0.1]:{port}/")).await,
        prohibited
    );

    // The guest gets a redirect as a plain response: the host does not follow it, and the guest may not request its
    // target.
    let (status, text) = fetch("0", &format!("http://{there}/away")).await;
    assert!(status == 200 && text.starts_with("302\n"), "{status} {text}");
    assert_eq!(fetch("0", "http://169.254.169.254/latest").await, denied);

    weft.wait_for_log("allow it with a link of wasi:http/outgoing-handler")
        .await;
}

#[tokio::test]
async fn outgoing_request_sends_its_body_and_continues_the_trace() {
    let server = EchoServer::start().await;
    let weft = Weft::app(&app(&[format!("http://{}", server.address)]), &[]);
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let path = format!("/0/?method=POST&url=http://{}/there", server.address);
    let sent = crate::support::request("POST", &path)
        .header("traceparent", parent)
        .body(crate::support::full("a body"))
        .unwrap();
    let reply = crate::support::send(weft.http, sent).await;
    let text = reply.text();
    assert!(text.contains("POST /there HTTP/1.1"), "{text}");
    assert!(text.contains(&format!("traceparent: {parent}")), "{text}");
}

#[tokio::test]
async fn span_of_an_outgoing_request_names_the_server_and_hides_the_path_and_the_query() {
    let server = EchoServer::start().await;
    let there = format!("http://{}", server.address);
    let weft = Weft::app(&app(std::slice::from_ref(&there)), &[]);
    assert_eq!(weft.get(&format!("/0/?url={there}/prices?key")).await.status, 200);
    // The request's span ends after its response has been sent.
    let listed = async || {
        weft.api("/v1/traces")["traces"][0]["root_id"]
            .as_str()
            .map(str::to_owned)
            .ok_or("no trace".to_owned())
    };
    let id = weft_servers::eventually("the request is listed", listed).await;
    let trace = weft.api(&format!("/v1/trace?id={id}"));
    let attributes = &trace["spans"][1]["attributes"];
    for (key, expected) in [
        ("http.request.method", "GET"),
        ("url.full", &format!("{there}/REDACTED?REDACTED")),
        ("server.address", "127.0.0.1"),
        ("server.port", &server.address.port().to_string()),
        ("http.response.status_code", "200"),
    ] {
        assert_eq!(attributes[key], expected, "{key} in {trace}");
    }
}

#[tokio::test]
async fn bare_component_may_send_requests_to_hosts_given_by_allow_http() {
    let server = EchoServer::start().await;
    let allowed = format!("http://{}", server.address);
    let url = format!("/?url=http://{}/", server.address);
    let data = std::sync::Arc::new(tempfile::tempdir().unwrap());
    let weft = Weft::up(&[guest(FETCH)], &["--allow-http", &allowed], &[], data);
    assert!(weft.get(&url).await.text().starts_with("200\n"));
    // `--allow-http` applies only to the run that it was given to.
    let weft = Weft::up(&[guest(FETCH)], &[], &[], weft.stop());
    assert_eq!(weft.get(&url).await.text(), "HttpRequestDenied\n");
}
