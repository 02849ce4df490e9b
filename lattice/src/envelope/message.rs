//! A message that an app publishes to its subscribers.

use bytes::Bytes;

use super::map::{Reader, Writer};
use super::{EnvelopeError, TEXT_LEN_MAX, VERSION};

/// The most headers of one message.
const HEADERS_LEN_MAX: u64 = 64;
/// The maximum length of a header value, in bytes. It equals the limit for all headers together.
const HEADER_LEN_MAX: usize = 16 << 10;

/// A published message without its subjects, which the transport carries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// The payload.
    pub body: Bytes,
    /// Names and values, in order. A name may occur more than once.
    pub headers: Vec<(String, String)>,
}

impl Message {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let headers: usize = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len() + 8)
            .sum();
        let has_headers = !self.headers.is_empty();
        let mut out = Writer::new(2 + u64::from(has_headers), self.body.len() + headers);
        out.number("v", VERSION);
        out.bytes("body", &self.body);
        if has_headers {
            out.array("headers", &self.headers, |cbor, (name, value)| {
                cbor.array(2)?.str(name)?.str(value)?;
                Ok(())
            });
        }
        out.finish()
    }

    /// Decodes a message of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        Ok(Self {
            body: fields.required("body", fields.bytes("body")?)?,
            headers: fields.array("headers", HEADERS_LEN_MAX, |cbor| {
                cbor.array().ok().flatten().filter(|len| *len == 2)?;
                let name = cbor.str().ok().filter(|text| text.len() <= TEXT_LEN_MAX)?;
                let value = cbor.str().ok().filter(|text| text.len() <= HEADER_LEN_MAX)?;
                Some((name.to_owned(), value.to_owned()))
            })?,
        })
    }
}
