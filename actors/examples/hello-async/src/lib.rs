//! The smallest actor for WASI 0.3.

use wasip3::http::types::{ErrorCode, Request, Response};
use weft_async_support::{stream_of, streamed};

wasip3::http::service::export!(Hello);

struct Hello;

impl wasip3::exports::http::handler::Guest for Hello {
    async fn handle(_: Request) -> Result<Response, ErrorCode> {
        Ok(streamed(stream_of("Hello from Weft\n")))
    }
}
