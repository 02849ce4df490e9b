//! Uses messaging and secrets of wasmCloud 2: `/request/SUBJECT` with a body, `/secret/KEY`.

wit_bindgen::generate!({
    path: [
        "../../../wit/compat/wasmcloud-messaging-streams.wit",
        "../../../wit/compat/wasmcloud-secrets-2.wit",
    ],
    inline: "
        package test:guest;
        world guest {
            import wasmcloud:messaging/consumer@0.3.0;
            import wasmcloud:secrets/reveal@2.1.0;
            export wasmcloud:messaging/handler@0.3.0;
        }
    ",
    world: "test:guest/guest",
    generate_all,
});

use std::error::Error;

use wasip3::http::types::{ErrorCode, Request, Response};
use wasmcloud::messaging::consumer;
use wasmcloud::messaging::types::{BrokerMessage, HandleMessageError};
use wasmcloud::secrets::{reveal::reveal, store};
use weft_async_support::{body_of, command, respond, stream_of, text_of};

wasip3::http::service::export!(Messenger);

struct Messenger;

impl wasip3::exports::http::handler::Guest for Messenger {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let (name, argument) = command(&request);
        Ok(respond(
            answer(&name, argument, text_of(body_of(request)).await).await,
        ))
    }
}

async fn answer(name: &str, argument: String, body: String) -> Result<String, Box<dyn Error>> {
    Ok(match name {
        "secret" => format!("{:?}", reveal(&store::get(argument).await?).await),
        _ => text_of(consumer::request(argument, stream_of(body), None).await?.body).await,
    })
}

export!(Messenger);

impl exports::wasmcloud::messaging::handler::Guest for Messenger {
    /// Replies with the message's own stream.
    async fn handle_message(message: BrokerMessage) -> Result<(), HandleMessageError> {
        let reply = BrokerMessage {
            subject: message.reply_to.ok_or(HandleMessageError::Reject)?,
            body: message.body,
            reply_to: None,
        };
        consumer::publish(reply)
            .await
            .map_err(|_| HandleMessageError::Retry)
    }
}
