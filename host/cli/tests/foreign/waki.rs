//! Components for waki. Each keeps only the branch with its name.

use waki::{Client, ErrorCode, Request, Response, handler};

#[handler]
fn handle(request: Request) -> Result<Response, ErrorCode> {
    let body = match env!("CARGO_CRATE_NAME") {
        "echo" => request.body(),
        _ => Client::new()
            .post(&std::env::var("TARGET_URL").unwrap_or_default())
            .body("relayed")
            .send()
            .and_then(Response::body),
    };
    Response::builder()
        .body(body.unwrap_or_else(|error| error.to_string().into()))
        .build()
}
