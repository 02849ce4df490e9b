//! A middleware for WASI 0.3. It refuses the path `/forbidden`, and passes all other requests to the next handler.

wit_bindgen::generate!({
    world: "next",
    with: { "wasi:http/types@0.3.0": wasip3::http::types },
});

use wasip3::http::types::{ErrorCode, Fields, Request, Response};
use wasip3::wit_future;

wasip3::http::service::export!(Middleware);

struct Middleware;

impl wasip3::exports::http::handler::Guest for Middleware {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        if request.get_path_with_query().as_deref() != Some("/forbidden") {
            return wasi::http::handler::handle(request).await;
        }
        let (response, _) = Response::new(Fields::new(), None, wit_future::new(|| Ok(None)).1);
        response.set_status_code(403).expect("403 is a valid status");
        Ok(response)
    }
}
