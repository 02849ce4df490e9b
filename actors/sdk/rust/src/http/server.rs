//! Answers an incoming request of `wasi:http` with a handler.

use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use wstd::http::server::Responder;

use super::{Body, Method, Request, Response, StatusCode, remove_connection_headers};
use crate::Error;
use crate::report::{self, Fields};

pub(crate) const FAILURE_TEXT: &str = "Internal Server Error\n";

/// Answers HTTP requests. This is an axum `Router`, or an async function from a [`Request`] to a result with a [`Response`].
///
/// A unit test can call a handler without a host:
///
/// ```
/// use axum::{Router, routing::get};
/// use weft_sdk::http::{Handler, Request};
///
/// let router = Router::new().route("/ping", get(async || "pong"));
/// weft_sdk::block_on(async {
///     let mut response = router.respond(Request::get("/ping").body(().into())?).await;
///     assert_eq!(response.body_mut().str_contents().await?, "pong");
///     weft_sdk::Result::<()>::Ok(())
/// })
/// .unwrap();
/// ```
pub trait Handler {
    /// Returns the response to `request`.
    fn respond(self, request: Request<Body>) -> impl Future<Output = Response<Body>>;
}

impl<F, Fut, B, E> Handler for F
where
    F: FnOnce(Request<Body>) -> Fut,
    Fut: Future<Output = Result<Response<B>, E>>,
    B: Into<Body>,
    E: Into<Error>,
{
    async fn respond(self, request: Request<Body>) -> Response<Body> {
        match self(request).await {
            Ok(response) => response.map(Into::into),
            Err(error) => {
                error.into().report();
                with_status(StatusCode::INTERNAL_SERVER_ERROR, FAILURE_TEXT)
            }
        }
    }
}

#[cfg(feature = "axum")]
impl Handler for axum::Router {
    async fn respond(self, mut request: Request<Body>) -> Response<Body> {
        // `wasi:http` moves this header into the URL, but extractors and middleware look for the header.
        if let Some(host) = request
            .uri()
            .authority()
            .and_then(|host| host.as_str().parse().ok())
        {
            request
                .headers_mut()
                .entry(axum::http::header::HOST)
                .or_insert(host);
        }
        // Code for servers expects only the path and the query in the URL.
        if let Some(target) = request.uri().path_and_query() {
            *request.uri_mut() = target.clone().into();
        }
        let request = request.map(|body| axum::body::Body::new(body.into_boxed_body()));
        let Ok(response) = tower_service::Service::call(&mut super::route::reporting(self), request).await;
        response.map(Body::from_http_body)
    }
}

fn with_status(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response
}

/// Runs `handler`, and sends its response.
pub fn respond(handler: impl Handler, request: IncomingRequest, out: ResponseOutparam) {
    wstd::runtime::block_on(async {
        let request = wstd::http::request::try_from_incoming(request);
        let is_head = request
            .as_ref()
            .is_ok_and(|request| request.method() == Method::HEAD);
        let mut response = match request {
            Ok(request) => handler.respond(request).await,
            Err(_) => with_status(StatusCode::BAD_REQUEST, "Bad Request\n"),
        };
        remove_connection_headers(response.headers_mut());
        // These responses announce the length of a body that they do not have, which `wasi:http` reports as an error.
        let has_no_body = is_head || response.status() == StatusCode::NOT_MODIFIED;
        if let Err(error) = Responder::new(out).respond(response).await
            && !has_no_body
        {
            let message = format!("the body of the response was not sent completely: {error:#}");
            report::log("warn", None, &message, Fields::new());
        }
    });
}
