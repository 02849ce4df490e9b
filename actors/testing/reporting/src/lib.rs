//! The actor in Rust for the suite that all SDKs pass. `host/cli/tests/reports` and `host/cli/tests/rules` have its twins in other languages.

weft_sdk::bindings!({ path: "../reports-wit", world: "api-actor" });

use std::time::Duration;

use weft_sdk::http::{self, Body, Request, Response};

struct Actor;
export!(Actor);

fn number(card: &str) -> weft_sdk::Result<u32> {
    Err(format!("no card {card}"))? // charge fails here
}

impl exports::test::reports::charges::Guest for Actor {
    fn charge(card: String) -> Result<u32, String> {
        if card == "declined" {
            return Err(card);
        }
        Ok(number(&card)?)
    }

    fn count(card: String) -> u32 {
        panic!("no card {card}") // count fails here
    }
}

weft_sdk::serve!(handle);

async fn handle(mut request: Request<Body>) -> weft_sdk::Result<Response<&'static str>> {
    let text = request.body_mut().str_contents().await?.to_owned();
    match request.uri().path() {
        "/log" => {
            log::debug!("detail");
            log::info!("routine {text}");
            tracing::warn!("unusual");
            let _span = tracing::info_span!("order", order = 7).entered();
            tracing::error!(paid = true, "wrong ledger");
        }
        "/print" => eprintln!("{text}"),
        "/crash" => Err(format!("no card {text}"))?, // the request fails here
        "/later" => {
            let delay = Duration::from_millis(text.parse()?);
            let work = async move {
                weft_sdk::time::sleep(delay).await;
                println!("fired after {text}");
            };
            weft_sdk::task::spawn(work).detach();
        }
        "/request" => weft_sdk::task::spawn(async move { http::get(text).send().await.is_ok() }).detach(),
        "/wait" => {
            // A host blames a server only for the time after the request was sent, which can be late on a busy machine.
            let sent = http::get(text).timeout(Duration::from_secs(2)).send().await;
            if sent.is_err_and(|error| error.is_timeout()) {
                return Ok(Response::new("timeout"));
            }
        }
        _ => {}
    }
    Ok(Response::new("done"))
}
