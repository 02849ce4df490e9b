//! Components for the SDK of wasmCloud 1.x. Each keeps only the branch with its name.

use wasmcloud_component::http;
use wasmcloud_component::wasi::{config, keyvalue};

struct Component;

http::export!(Component);

impl http::Server for Component {
    fn handle(_: http::IncomingRequest) -> http::Result<http::Response<impl http::OutgoingBody>> {
        wasmcloud_component::info!("a request");
        Ok(http::Response::new(
            answer().unwrap_or_else(|error| error.to_string()),
        ))
    }
}

fn answer() -> anyhow::Result<String> {
    Ok(match env!("CARGO_CRATE_NAME") {
        "key_value" => {
            let bucket = keyvalue::store::open("")?;
            bucket.set("key", b"stored")?;
            String::from_utf8(bucket.get("key")?.unwrap_or_default())?
        }
        "variables" => config::store::get("greeting")?.unwrap_or_default(),
        _ => "Hello, WASI!".to_owned(),
    })
}
