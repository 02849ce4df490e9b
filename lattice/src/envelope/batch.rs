//! Several requests to one host, or several replies to one host, in one message.

use bytes::Bytes;

use super::EnvelopeError;
use super::VERSION;
use super::map::{Reader, Writer};

/// The most parts that a reader accepts. Writers have a lower limit.
const PARTS_MAX: u64 = 256;

/// The most bytes that a part takes besides its payload: its number, two lengths and an array header.
const PART_OVERHEAD: usize = 16;

/// Requests that were ready at the same time, or the replies to such requests. The sender of the requests gives each
/// part a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Numbers and encoded envelopes.
    pub parts: Vec<(u64, Bytes)>,
}

impl Batch {
    /// Encodes the batch.
    pub fn encode(&self) -> Bytes {
        let len: usize = self
            .parts
            .iter()
            .map(|(_, payload)| payload.len() + PART_OVERHEAD)
            .sum();
        let mut out = Writer::new(2, len);
        out.number("v", VERSION);
        out.array("all", &self.parts, |cbor, (number, payload)| {
            cbor.array(2)?.u64(*number)?.bytes(payload)?;
            Ok(())
        });
        out.finish()
    }

    /// Decodes a batch of this or another version. The parts are slices of `bytes`, not copies.
    ///
    /// # Errors
    /// [`EnvelopeError`]; none of the parts can be trusted then.
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let parts = Reader::new(bytes)?.array("all", PARTS_MAX, |cbor| {
            cbor.array().ok().flatten().filter(|len| *len == 2)?;
            let number = cbor.u64().ok()?;
            Some((number, bytes.slice_ref(cbor.bytes().ok()?)))
        })?;
        Ok(Self { parts })
    }
}
