//! WebSockets and event streams on a route with `push`.
//!
//! The host holds the connection, and delivers the messages that any actor of the app publishes to the subjects that the
//! connection follows.
//!
//! ```no_run
//! use axum::{body::Bytes, http::HeaderMap};
//! use weft_sdk::push::{Event, EventStream, Reply, WebSocket};
//! use weft_sdk::{Result, messages};
//!
//! async fn events(headers: HeaderMap) -> Result<Reply> {
//!     Ok(EventStream::new(&headers)?.subscribe("chat")?.reply())
//! }
//!
//! async fn socket(headers: HeaderMap, body: Bytes) -> Result<Reply> {
//!     let (mut socket, event) = WebSocket::new(&headers, &body)?;
//!     match event {
//!         Some(Event::Open) => socket.subscribe("chat")?,
//!         Some(Event::Text(text)) => messages::publish("chat", text)?,
//!         _ => {}
//!     }
//!     Ok(socket.reply())
//! }
//! ```

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::StoreError;
use crate::http::{Body, HeaderMap, HeaderValue, Response, StatusCode};

const EVENTS_TYPE: &str = "application/websocket-events";
const SUBJECT_LEN_MAX: usize = 255;
/// The close codes for a frame without a code, and for a broken connection.
const NO_CODE: u16 = 1005;
const BROKEN: u16 = 1006;

/// The response that tells the host what to do with a connection.
#[derive(Debug)]
pub struct Reply(Response<Vec<u8>>);

impl From<Reply> for Response<Body> {
    fn from(reply: Reply) -> Self {
        reply.0.map(Body::from)
    }
}

#[cfg(feature = "axum")]
impl axum::response::IntoResponse for Reply {
    fn into_response(self) -> axum::response::Response {
        self.0.map(Into::into)
    }
}

fn begin(request: &HeaderMap, media_type: &'static str) -> Result<Response<Vec<u8>>, StoreError> {
    if !request.contains_key("grip-sig") {
        return Err(StoreError::other(
            "the route of this request needs `push: true` in the manifest",
        ));
    }
    let mut response = Response::new(Vec::new());
    response
        .headers_mut()
        .insert("content-type", HeaderValue::from_static(media_type));
    Ok(response)
}

fn header(value: impl AsRef<[u8]>) -> Result<HeaderValue, StoreError> {
    HeaderValue::from_bytes(value.as_ref()).map_err(StoreError::conversion)
}

/// A comma or a semicolon in a user's input would add subjects or options to a header.
fn checked(subject: &str) -> Result<&str, StoreError> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"*>,;".contains(&byte);
    if subject.len() <= SUBJECT_LEN_MAX
        && subject.bytes().all(is_allowed)
        && !subject.split('.').any(str::is_empty)
    {
        return Ok(subject);
    }
    Err(StoreError::conversion(
        "a subject has up to 255 printable ASCII characters, without empty parts or any of * > , ;",
    ))
}

/// One server-sent event. The default has no type, no id and empty data.
#[derive(Debug, Clone, Copy, Default)]
pub struct Item<'a> {
    /// The data. A WebSocket gets only this field.
    pub data: &'a str,
    /// The type of the event.
    pub event: Option<&'a str>,
    /// The id, which a client sends as `Last-Event-ID` when it connects again.
    pub id: Option<&'a str>,
}

impl Item<'_> {
    /// Returns a GRIP item, to publish to a subject that connections follow with `subscribe_items`.
    pub fn encode(&self) -> Result<String, StoreError> {
        let formats = json!({
            "http-stream": { "content": self.text()? },
            "ws-message": { "content": self.data },
            "http-response": { "body": self.data },
        });
        Ok(json!({ "formats": formats }).to_string())
    }

    fn text(&self) -> Result<String, StoreError> {
        let mut text = String::new();
        for (name, value) in [("event", self.event), ("id", self.id)] {
            if value.is_some_and(|value| value.contains(['\r', '\n'])) {
                return Err(StoreError::conversion(
                    "the type and the id of an event must be single lines",
                ));
            }
            text.extend(value.map(|value| format!("{name}: {value}\n")));
        }
        text.extend(
            self.data
                .replace("\r\n", "\n")
                .split(['\r', '\n'])
                .map(|line| format!("data: {line}\n")),
        );
        Ok(text + "\n")
    }
}

/// Returns a GRIP item that closes all connections which follow its subject with `subscribe_items`.
pub fn closing(code: u16, reason: &str) -> String {
    let close = json!({ "action": "close", "code": code, "reason": reason });
    json!({ "formats": { "http-stream": close, "ws-message": close, "http-response": close } }).to_string()
}

/// The beginning of a stream of server-sent events.
#[derive(Debug)]
pub struct EventStream(Response<Vec<u8>>);

impl EventStream {
    /// Begins the response to the request with these headers. Fails if the request's route lacks `push`.
    pub fn new(request: &HeaderMap) -> Result<Self, StoreError> {
        let mut response = begin(request, "text/event-stream")?;
        response
            .headers_mut()
            .insert("grip-hold", HeaderValue::from_static("stream"));
        // Some browsers and proxies report a stream as open only after its first byte.
        response.body_mut().extend(b":\n");
        Ok(Self(response))
    }

    /// Makes each message of `subject` the data of an event.
    pub fn subscribe(self, subject: &str) -> Result<Self, StoreError> {
        self.channel(checked(subject)?)
    }

    /// Like [`subscribe`](Self::subscribe), for a subject whose messages come from [`Item::encode`] or [`closing`].
    pub fn subscribe_items(self, subject: &str) -> Result<Self, StoreError> {
        self.channel(&format!("{}; format=grip", checked(subject)?))
    }

    fn channel(mut self, channel: &str) -> Result<Self, StoreError> {
        self.0.headers_mut().append("grip-channel", header(channel)?);
        Ok(self)
    }

    /// Sends an event before all published ones.
    pub fn send(mut self, item: Item<'_>) -> Result<Self, StoreError> {
        self.0.body_mut().extend(item.text()?.bytes());
        Ok(self)
    }

    /// Returns the response that makes the host hold the connection.
    pub fn reply(self) -> Reply {
        Reply(self.0)
    }
}

/// An event of a WebSocket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A client wants to connect. Respond with a status such as 401 to reject it.
    Open,
    /// The client has sent a text message.
    Text(String),
    /// The client has sent a binary message.
    Binary(Vec<u8>),
    /// The connection has ended.
    Close {
        /// The close code. It is 1005 if the frame had no code, and 1006 if the connection broke.
        code: u16,
        /// The reason that the client gave.
        reason: String,
    },
}

impl Event {
    fn parse(body: &[u8]) -> Option<Self> {
        let (line, rest) = body.split_at(body.iter().position(|byte| *byte == b'\n')? + 1);
        let content = rest.trim_suffix(b"\r\n");
        let (code, reason) = content
            .split_first_chunk()
            .map_or((NO_CODE, content), |(code, reason)| {
                (u16::from_be_bytes(*code), reason)
            });
        let close = |code| Self::Close {
            code,
            reason: String::from_utf8_lossy(reason).into_owned(),
        };
        match line.split(u8::is_ascii_whitespace).next()? {
            b"OPEN" => Some(Self::Open),
            b"TEXT" => String::from_utf8(content.to_vec()).ok().map(Self::Text),
            b"BINARY" => Some(Self::Binary(content.to_vec())),
            b"CLOSE" => Some(close(code)),
            b"DISCONNECT" => Some(close(BROKEN)),
            _ => None,
        }
    }
}

/// The answer to one event of a WebSocket. The host sends each event as a POST request to the WebSocket's URL.
#[derive(Debug)]
pub struct WebSocket {
    id: String,
    response: Response<Vec<u8>>,
}

impl WebSocket {
    /// Reads a request, and returns its event. Without an event, the request does not belong to a WebSocket, and
    /// [`reply`](Self::reply) has the status 426. Fails if the request's route lacks `push`.
    pub fn new(request: &HeaderMap, body: &[u8]) -> Result<(Self, Option<Event>), StoreError> {
        let mut response = begin(request, EVENTS_TYPE)?;
        let is_event = request
            .get("content-type")
            .is_some_and(|kind| kind == EVENTS_TYPE);
        let event = is_event.then(|| Event::parse(body)).flatten();
        let headers = response.headers_mut();
        headers.insert("sec-websocket-extensions", HeaderValue::from_static("grip"));
        if let Some(state) = request.get("meta-state") {
            headers.insert("set-meta-state", state.clone());
        }
        match event {
            Some(Event::Open) => response.body_mut().extend(b"OPEN\r\n"),
            None => *response.status_mut() = StatusCode::UPGRADE_REQUIRED,
            Some(_) => {}
        }
        let id = request.get("connection-id").and_then(|id| id.to_str().ok());
        let id = id.unwrap_or_default().to_owned();
        Ok((Self { id, response }, event))
    }

    /// Returns the id of the connection.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the value that [`set_state`](Self::set_state) has stored for this connection.
    pub fn state<T: DeserializeOwned>(&self) -> Result<Option<T>, StoreError> {
        let json = self.response.headers().get("set-meta-state");
        json.map_or(Ok(None), |json| serde_json::from_slice(json.as_bytes()))
            .map_err(StoreError::conversion)
    }

    /// Stores a small value, which the host keeps for the later events of this connection.
    pub fn set_state(&mut self, state: &(impl Serialize + ?Sized)) -> Result<(), StoreError> {
        let json = serde_json::to_string(state).map_err(StoreError::conversion)?;
        // The value of a header must be printable ASCII.
        let escape = |unit: u16| match u8::try_from(unit) {
            Ok(byte @ ..0x7f) => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        let ascii = String::from_iter(json.encode_utf16().map(escape));
        self.response
            .headers_mut()
            .insert("set-meta-state", header(ascii)?);
        Ok(())
    }

    /// Accepts the connection with a subprotocol that the client has offered.
    pub fn set_protocol(&mut self, protocol: &str) -> Result<(), StoreError> {
        self.response
            .headers_mut()
            .insert("sec-websocket-protocol", header(protocol)?);
        Ok(())
    }

    /// Sends a text message.
    pub fn send(&mut self, text: &str) {
        self.add("TEXT", b"m:", text.as_bytes());
    }

    /// Sends a binary message.
    pub fn send_binary(&mut self, bytes: &[u8]) {
        self.add("BINARY", b"m:", bytes);
    }

    /// Delivers the messages of `subject` to the connection.
    pub fn subscribe(&mut self, subject: &str) -> Result<(), StoreError> {
        self.control(&json!({ "type": "subscribe", "channel": checked(subject)? }));
        Ok(())
    }

    /// Like [`subscribe`](Self::subscribe), for a subject whose messages come from [`Item::encode`] or [`closing`].
    pub fn subscribe_items(&mut self, subject: &str) -> Result<(), StoreError> {
        self.control(&json!({ "type": "subscribe", "channel": checked(subject)?, "format": "grip" }));
        Ok(())
    }

    /// Stops delivering the messages of `subject`.
    pub fn unsubscribe(&mut self, subject: &str) {
        self.control(&json!({ "type": "unsubscribe", "channel": subject }));
    }

    /// Closes the connection.
    pub fn close(&mut self, code: u16, reason: &str) {
        self.add("CLOSE", &code.to_be_bytes(), reason.as_bytes());
    }

    /// Returns the response that accepts the connection, and that carries out the calls of the other methods.
    pub fn reply(self) -> Reply {
        if self.response.status() == StatusCode::OK {
            return Reply(self.response);
        }
        let mut response = Response::new(b"Open a WebSocket here.\n".into());
        *response.status_mut() = self.response.status();
        Reply(response)
    }

    fn control(&mut self, message: &serde_json::Value) {
        self.add("TEXT", b"c:", message.to_string().as_bytes());
    }

    fn add(&mut self, kind: &str, prefix: &[u8], content: &[u8]) {
        let line = format!("{kind} {:x}\r\n", prefix.len() + content.len());
        self.response
            .body_mut()
            .extend([line.as_bytes(), prefix, content, b"\r\n"].concat());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_event_is_read() {
        let close = |code, reason: &str| Event::Close {
            code,
            reason: reason.into(),
        };
        for (body, event) in [
            (&b"OPEN\r\n"[..], Event::Open),
            (b"TEXT 4\r\na\r\nb\r\n", Event::Text("a\r\nb".into())),
            (b"TEXT 0\r\n\r\n", Event::Text(String::new())),
            (b"BINARY 1\r\n\xff\r\n", Event::Binary(vec![255])),
            (b"CLOSE 5\r\n\x03\xe8bye\r\n", close(1000, "bye")),
            (b"CLOSE\r\n", close(NO_CODE, "")),
            (b"DISCONNECT\r\n", close(BROKEN, "")),
        ] {
            assert_eq!(Event::parse(body), Some(event));
        }
    }

    #[test]
    fn a_users_text_adds_no_subject_and_no_field() {
        for subject in ["a, b", "a;format=grip", "a.*", "a..b", "", "é"] {
            assert!(checked(subject).is_err(), "{subject}");
        }
        let item = Item {
            data: "a\revent: b",
            ..Item::default()
        };
        assert_eq!(item.text().unwrap(), "data: a\ndata: event: b\n\n");
        assert!(
            Item {
                id: Some("1\n"),
                ..item
            }
            .text()
            .is_err()
        );
    }
}
