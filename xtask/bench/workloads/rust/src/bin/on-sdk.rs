//! A hello on the SDK, with its logger and its subscriber.

use weft_sdk::http::{Body, Request, Response};

async fn hello(_: Request<Body>) -> weft_sdk::Result<Response<Body>> {
    Ok(Response::new("Hello\n".into()))
}

weft_sdk::serve!(hello);
