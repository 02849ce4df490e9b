//! Control messages between hosts: cancellation of a call, or a probe of whether the host is alive.

use bytes::Bytes;

use super::map::{Reader, Writer};
use super::{EnvelopeError, InvocationId, VERSION};

/// A message to a host's control subject. Answered at once, without a guest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Control {
    /// The call to cancel; `None` in a probe.
    pub cancel: Option<InvocationId>,
    /// The call that the sender asks about. The reply says whether that call is running.
    pub ask: Option<InvocationId>,
}

/// The reply: the host is alive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ControlReply {
    /// The host's load, as in [`super::Reply::load`].
    pub load: u32,
    /// The host is draining.
    pub leaving: bool,
    /// Whether the call in [`Control::ask`] is running. `None` if nobody asked, or if the host predates the question.
    pub running: Option<bool>,
}

impl Control {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(
            1 + u64::from(self.cancel.is_some()) + u64::from(self.ask.is_some()),
            0,
        );
        out.number("v", VERSION);
        self.cancel.inspect(|id| out.bytes("cancel", &id.0));
        self.ask.inspect(|id| out.bytes("ask", &id.0));
        out.finish()
    }

    /// Decodes a message of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let cancel = fields.optional_id("cancel")?.map(InvocationId);
        let ask = fields.optional_id("ask")?.map(InvocationId);
        Ok(Self { cancel, ask })
    }
}

impl ControlReply {
    /// Encodes the reply.
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(2 + u64::from(self.leaving) + u64::from(self.running.is_some()), 0);
        out.number("v", VERSION);
        out.number("load", u64::from(self.load));
        if self.leaving {
            out.flag("leaving", true);
        }
        self.running.inspect(|running| out.flag("running", *running));
        out.finish()
    }

    /// Decodes a reply of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        Ok(Self {
            load: fields.required("load", fields.number("load")?)?,
            leaving: fields.flag("leaving")?.unwrap_or_default(),
            running: fields.flag("running")?,
        })
    }
}
