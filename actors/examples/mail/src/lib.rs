//! A help desk that forwards each request to its team. A request is a mail, or the body of `POST /`.

wit_bindgen::generate!({ world: "desk-actor" });

use std::io::Read as _;

use example::mail::outbox::{self, Message};
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};
use weft_guest_support::respond;

wasip2::http::proxy::export!(Desk);
export!(Desk);

struct Desk;

impl Guest for Desk {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        match text_of(&request).map(|text| forward("Request from the web".to_owned(), text)) {
            Some(Ok(id)) => respond(response_out, 200, &format!("sent {id}\n")),
            Some(Err(reason)) => respond(response_out, 502, &format!("{reason}\n")),
            None => respond(response_out, 400, "send the request as a body in UTF-8\n"),
        }
    }
}

impl exports::example::mail::inbox::Guest for Desk {
    fn receive(message: Message) -> Result<(), String> {
        forward(format!("{}: {}", message.sender, message.subject), message.text).map(drop)
    }
}

fn text_of(request: &IncomingRequest) -> Option<String> {
    let body = request.consume().ok()?;
    let mut text = String::new();
    body.stream().ok()?.read_to_string(&mut text).ok()?;
    Some(text).filter(|text| !text.is_empty())
}

fn forward(subject: String, text: String) -> Result<String, String> {
    outbox::send(&Message {
        sender: "desk@example.com".to_owned(),
        recipient: "team@example.com".to_owned(),
        subject,
        text,
    })
}
