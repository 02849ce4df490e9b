//! How a message tells where its body ends, and how long an upload may take.

use futures::{StreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::sync::Notify;

use super::sharing::App;
use super::*;

/// Starts a server that answers with the framing headers and the body of each request.
async fn mirror() -> Server {
    Server::start(|stream| async move {
        let service = service_fn(async |request: Request<hyper::body::Incoming>| {
            let [length, encoding] = ["content-length", "transfer-encoding"].map(|name| {
                request
                    .headers()
                    .get(name)
                    .map_or("-", |value| value.to_str().unwrap())
                    .to_owned()
            });
            let body = request.into_body().collect().await.unwrap().to_bytes();

            let text = format!("{length} {encoding} {}", String::from_utf8_lossy(&body));
            Ok::<_, Infallible>(Response::new(Full::<Bytes>::from(text)))
        });
        drop(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await,
        );
    })
    .await
}

/// Sends a body of unknown length, with `pause` before each piece.
async fn streamed(
    server: &Server,
    method: &str,
    pieces: &'static [&'static str],
    pause: Duration,
    options: Options,
) -> String {
    let frames = stream::iter(pieces).then(move |piece| async move {
        tokio::time::sleep(pause).await;
        Ok::<_, Infallible>(Frame::data(Bytes::from_static(piece.as_bytes())))
    });
    let request = Request::builder().method(method).uri(server.uri("127.0.0.1"));
    let request = request.body(StreamBody::new(frames.boxed())).unwrap();
    text(client().send(&anywhere(), request, options).await.unwrap()).await
}

#[tokio::test]
async fn every_method_and_body_is_framed() {
    let server = mirror().await;
    for method in ["GET", "DELETE", "OPTIONS", "POST", "PUT", "PATCH", "SEARCH"] {
        let send = |pieces| streamed(&server, method, pieces, Duration::ZERO, Options::default());
        assert_eq!(send(&["", "a", "b"]).await, "- chunked ab", "{method}");

        let length = if method.starts_with('P') { "0" } else { "-" };
        assert_eq!(send(&[]).await, format!("{length} - "), "{method}");
    }
}

#[tokio::test]
async fn upload_that_makes_progress_may_take_longer_than_the_wait_for_the_response() {
    let options = Options {
        first_byte_timeout: Duration::from_millis(1_500),
        ..Options::default()
    };
    let sent = streamed(
        &mirror().await,
        "PUT",
        &["a"; 8],
        Duration::from_millis(250),
        options,
    )
    .await;
    assert_eq!(sent, "- chunked aaaaaaaa");
}

/// Starts a server of HTTP/2 that sends ten bytes, and then resets the stream with `NO_ERROR` unless `ends`.
async fn resetting(announced: Option<usize>, ends: bool, has_arrived: Arc<Notify>) -> Server {
    Server::start(move |stream| {
        let has_arrived = has_arrived.clone();
        async move {
            let mut connection = h2::server::handshake(stream).await.unwrap();
            let (_request, mut responder) = connection.accept().await.unwrap().unwrap();
            let answering = async {
                let mut response = Response::new(());
                response
                    .headers_mut()
                    .extend(announced.map(|len| (CONTENT_LENGTH, len.into())));
                let mut body = responder.send_response(response, false).unwrap();
                body.send_data(Bytes::from_static(b"0123456789"), false).unwrap();

                has_arrived.notified().await;
                if ends {
                    body.send_data(Bytes::new(), true).unwrap();
                } else {
                    body.send_reset(h2::Reason::NO_ERROR);
                }
            };
            drop(tokio::join!(answering, connection.accept()));
        }
    })
    .await
}

#[tokio::test]
async fn response_over_http2_is_complete_only_with_its_end_or_with_all_announced_bytes() {
    for (announced, ends, is_complete) in [
        (Some(20), false, false),
        (None, false, false),
        (Some(10), false, true),
        (None, true, true),
    ] {
        let has_arrived = Arc::new(Notify::new());
        let server = resetting(announced, ends, has_arrived.clone()).await;
        let response = send(&client(), &App("shop"), &server.uri("127.0.0.1")).await;

        let mut body = response.unwrap().into_body();
        body.frame().await.unwrap().unwrap();
        has_arrived.notify_one();
        assert_eq!(body.collect().await.is_ok(), is_complete, "{announced:?}, {ends}");
    }
}
