//! Frames: the messages of a stream.

use bytes::Bytes;

use super::map::{Reader, Writer, field};
use super::{EnvelopeError, FieldError, StreamId, VERSION};

/// The end of a stream that sent a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    /// The host that made the call which the stream belongs to.
    Caller,
    /// The host that was called.
    Callee,
}

impl Side {
    /// The opposite end.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::Caller => Self::Callee,
            Self::Callee => Self::Caller,
        }
    }
}

/// One message of a stream. Each end numbers its frames with data or an end of stream from 0; a gap resets the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The stream's id.
    pub stream: StreamId,
    /// The sending end.
    pub side: Side,
    /// The frame's number. Other frames carry the number of the next data or end frame.
    pub number: u64,
    /// The content.
    pub kind: FrameKind,
}

/// The content of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FrameKind {
    /// The next bytes.
    Data(Bytes),
    /// The total number of bytes that the receiver of this frame is allowed to send. Repeated as a keep-alive.
    Credit(u64),
    /// No bytes follow.
    End,
    /// The sender reads nothing more, but may still write.
    Stop,
    /// The stream is aborted in both directions, and bytes that have not arrived are lost. The text is for people.
    Reset(String),
    /// A kind that this version does not know.
    Other,
}

impl Frame {
    /// Encodes the frame. A reason that is too long is cut.
    pub fn encode(&self) -> Bytes {
        let (optional, body_len) = match &self.kind {
            FrameKind::Data(bytes) => (1, bytes.len()),
            FrameKind::Other => (0, 0),
            _ => (1, 0),
        };
        let mut out = Writer::new(4 + optional, body_len);
        out.number("n", self.number);
        out.bytes("s", &self.stream.0);
        out.number("v", VERSION);
        if let FrameKind::End = self.kind {
            out.flag("end", true);
        }
        out.flag("back", self.side == Side::Callee);
        match &self.kind {
            FrameKind::Data(bytes) => out.bytes("data", bytes),
            FrameKind::Reset(why) => out.truncated_text("reset", why),
            FrameKind::Credit(up_to) => out.number("credit", *up_to),
            FrameKind::Stop => out.flag("stop", true),
            FrameKind::End | FrameKind::Other => {}
        }
        out.finish()
    }

    /// Decodes a frame of this or another version. The data is a slice of `bytes`, not a copy.
    ///
    /// # Errors
    /// [`EnvelopeError`]; the receiver drops the frame, and the gap ends the stream when the next frame arrives.
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let mut kinds = [
            fields.bytes("data")?.map(FrameKind::Data),
            fields.number("credit")?.map(FrameKind::Credit),
            fields.text("reset")?.map(FrameKind::Reset),
            fields.flag("end")?.map(|_| FrameKind::End),
            fields.flag("stop")?.map(|_| FrameKind::Stop),
        ]
        .into_iter()
        .flatten();
        let kind = kinds.next().unwrap_or(FrameKind::Other);
        if kinds.next().is_some() {
            return Err(field("data", FieldError::Excluded("credit, reset, end or stop")));
        }
        let back = fields.required("back", fields.flag("back")?)?;
        Ok(Self {
            stream: StreamId(fields.id("s")?),
            side: if back { Side::Callee } else { Side::Caller },
            number: fields.required("n", fields.number("n")?)?,
            kind,
        })
    }
}
