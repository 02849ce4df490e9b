//! Echoes the request body, using the last release candidate of WASI 0.3.

use wasip3::http::types::{ErrorCode, Fields, Request, Response};

wasip3::http::service::export!(Candidate);

struct Candidate;

impl wasip3::exports::http::handler::Guest for Candidate {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        wasip3::clocks::monotonic_clock::wait_for(1_000).await;
        let (body, trailers) = Request::consume_body(request, wasip3::wit_future::new(|| Ok(())).1);
        Ok(Response::new(Fields::new(), Some(body), trailers).0)
    }
}
