//! WebSocket-over-HTTP: the events of a WebSocket, in the bodies of requests to an actor and of its responses.

use bytes::Bytes;

use super::Malformed;

/// The media type of a body with events.
pub const MEDIA_TYPE: &str = "application/websocket-events";

/// The kind of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The client asks to connect, or the actor accepts.
    Open,
    /// A message in UTF-8.
    Text,
    /// A binary message.
    Binary,
    /// A ping.
    Ping,
    /// The answer to a ping.
    Pong,
    /// A close frame. Its content is empty, or a code of two bytes and a reason.
    Close,
    /// The connection ended without a close frame.
    Disconnect,
}

const NAMES: [(Kind, &str); 7] = [
    (Kind::Open, "OPEN"),
    (Kind::Text, "TEXT"),
    (Kind::Binary, "BINARY"),
    (Kind::Ping, "PING"),
    (Kind::Pong, "PONG"),
    (Kind::Close, "CLOSE"),
    (Kind::Disconnect, "DISCONNECT"),
];

/// Something that happens on a WebSocket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Its kind.
    pub kind: Kind,
    /// Its content, which may be empty.
    pub content: Bytes,
}

impl Event {
    /// Creates an event.
    pub fn new(kind: Kind, content: impl Into<Bytes>) -> Self {
        Self {
            kind,
            content: content.into(),
        }
    }

    /// Creates a close frame. `reason` is shortened to the 123 bytes that a frame allows.
    pub fn close(code: u16, reason: &str) -> Self {
        Self::new(
            Kind::Close,
            [
                &code.to_be_bytes(),
                &reason.as_bytes()[..reason.floor_char_boundary(123)],
            ]
            .concat(),
        )
    }

    /// The body of a request with this event.
    pub fn to_body(&self) -> Bytes {
        let (_, name) = NAMES[self.kind as usize];
        if self.content.is_empty() && !matches!(self.kind, Kind::Text | Kind::Binary) {
            return format!("{name}\r\n").into();
        }
        [
            format!("{name} {:x}\r\n", self.content.len()).as_bytes(),
            &self.content,
            b"\r\n",
        ]
        .concat()
        .into()
    }

    /// Removes the first event from `body`. Returns `None` at the end of the body.
    ///
    /// # Errors
    /// The body does not begin with an event.
    pub fn take(body: &mut Bytes) -> Result<Option<Self>, Malformed> {
        if body.is_empty() {
            return Ok(None);
        }
        Self::split(body).map(Some).ok_or(Malformed(
            "the body is not a list of WebSocket events, such as `OPEN\\r\\nTEXT 4\\r\\nm:hi\\r\\n`",
        ))
    }

    fn split(body: &mut Bytes) -> Option<Self> {
        let line = body.split_to(body.windows(2).position(|pair| pair == b"\r\n")? + 2);
        let mut words = str::from_utf8(&line).ok()?.split_ascii_whitespace();
        let name = words.next()?;
        let (kind, _) = NAMES.into_iter().find(|(_, known)| *known == name)?;
        let Some(len) = words.next() else {
            return Some(Self::new(kind, ""));
        };
        let len = usize::from_str_radix(len, 16).ok()?;
        body.get(len..)?
            .starts_with(b"\r\n")
            .then(|| Self::new(kind, body.split_to(len + 2).slice(..len)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_event_round_trips_and_a_cut_event_is_an_error(kind in 0..NAMES.len(), content: Vec<u8>, cut: prop::sample::Index) {
            let event = Event::new(NAMES[kind].0, content);
            let mut body = event.to_body();
            prop_assert!(Event::take(&mut body.slice(..=cut.index(body.len() - 1))).is_err());
            prop_assert_eq!(Event::take(&mut body), Ok(Some(event)));
            prop_assert_eq!(Event::take(&mut body), Ok(None));
        }
    }
}
