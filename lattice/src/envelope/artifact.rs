//! Requests between hosts about an artifact: read a part of it or of a patch, fetch it from another host, or verify the copy.

use std::fmt;

use bytes::Bytes;

use super::map::{Reader, Writer, field};
use super::{EnvelopeError, Failure, FailureKind, FieldError, VERSION};
use crate::subject::Address;

/// The sha256 of an artifact's bytes, which identifies it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ArtifactDigest(pub [u8; 32]);

impl fmt::Display for ArtifactDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sha256:")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ArtifactDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A message to a host's artifact subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArtifactRequest {
    /// The artifact.
    pub digest: ArtifactDigest,
    /// The operation.
    pub operation: ArtifactOperation,
}

/// The operation that an [`ArtifactRequest`] asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArtifactOperation {
    /// Read a part of the artifact.
    Read {
        /// The position of the first byte.
        offset: u64,
        /// The most bytes to return.
        len: u64,
    },
    /// Read a part of the patch that turns `base` into the artifact.
    ReadPatch {
        /// An artifact that the sender has.
        base: ArtifactDigest,
        /// The position of the first byte.
        offset: u64,
        /// The most bytes to return.
        len: u64,
    },
    /// Fetch the artifact, unless it is present. The sender repeats this until it is present.
    Fetch {
        /// The host that has the artifact.
        from: Address,
        /// The artifact that it replaces.
        base: Option<ArtifactDigest>,
    },
    /// The requester received all bytes, and they do not match the digest: verify the stored copy.
    Damaged,
}

/// The reply to an [`ArtifactRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArtifactReply {
    /// The reply to a read.
    Part {
        /// The size of the whole artifact, in bytes.
        size: u64,
        /// The bytes: fewer than requested at the end, or if the holder limits them.
        data: Bytes,
    },
    /// The reply to `Fetch` and `Damaged`: whether the whole artifact is present.
    Have(bool),
    /// The operation failed.
    Failed(Failure),
}

impl ArtifactRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        let fields = match self.operation {
            ArtifactOperation::ReadPatch { .. } => 5,
            ArtifactOperation::Read { .. } | ArtifactOperation::Fetch { base: Some(_), .. } => 4,
            ArtifactOperation::Fetch { base: None, .. } | ArtifactOperation::Damaged => 3,
        };
        let mut out = Writer::new(fields, 0);
        out.number("v", VERSION);

        // Keys are in the order of canonical CBOR.
        match &self.operation {
            ArtifactOperation::Read { offset, len } => {
                out.number("at", *offset);
                out.number("len", *len);
                out.bytes("sha", &self.digest.0);
            }
            ArtifactOperation::ReadPatch { base, offset, len } => {
                out.number("len", *len);
                out.bytes("sha", &self.digest.0);
                out.bytes("base", &base.0);
                out.number("skip", *offset);
            }
            ArtifactOperation::Fetch { from, base } => {
                out.bytes("sha", &self.digest.0);
                if let Some(base) = base {
                    out.bytes("base", &base.0);
                }
                out.truncated_text("from", from.as_str());
            }
            ArtifactOperation::Damaged => {
                out.flag("bad", true);
                out.bytes("sha", &self.digest.0);
            }
        }
        out.finish()
    }

    /// Decodes a request of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let digest = fields.required("sha", digest_in(&fields, "sha")?)?;
        let base = digest_in(&fields, "base")?;

        let read = (
            fields.number("at")?,
            fields.number("skip")?,
            fields.number("len")?,
        );
        let operation = match (read, fields.address("from")?, fields.flag("bad")?) {
            ((Some(offset), None, Some(len)), None, None) => ArtifactOperation::Read { offset, len },
            ((None, Some(offset), Some(len)), None, None) => ArtifactOperation::ReadPatch {
                base: fields.required("base", base)?,
                offset,
                len,
            },
            ((None, None, None), Some(from), None) => ArtifactOperation::Fetch { from, base },
            ((None, None, None), None, Some(true)) => ArtifactOperation::Damaged,
            _ => {
                return Err(field(
                    "sha",
                    FieldError::Kind(
                        "sent with either `at` and `len`, or `skip` and `len`, or `from`, or `bad`",
                    ),
                ));
            }
        };
        Ok(Self { digest, operation })
    }
}

fn digest_in(fields: &Reader<'_>, name: &'static str) -> Result<Option<ArtifactDigest>, EnvelopeError> {
    let digest = fields
        .bytes(name)?
        .map(|bytes| bytes.as_ref().try_into().map(ArtifactDigest));
    digest
        .transpose()
        .map_err(|_| field(name, FieldError::Kind("32 bytes")))
}

impl ArtifactReply {
    /// A failure. All operations are idempotent, so it always says that nothing has started.
    pub fn failed(kind: FailureKind, detail: impl Into<String>) -> Self {
        Self::Failed(Failure {
            kind,
            may_have_started: false,
            detail: detail.into(),
        })
    }

    /// Encodes the reply. A detail that is too long is cut.
    pub fn encode(&self) -> Bytes {
        let mut out = match self {
            Self::Part { data, .. } => Writer::new(3, data.len()),
            Self::Have(_) => Writer::new(2, 0),
            Self::Failed(_) => Writer::new(3, 0),
        };
        out.number("v", VERSION);
        match self {
            Self::Part { size, data } => {
                out.bytes("data", data);
                out.number("size", *size);
            }
            Self::Have(have) => out.flag("have", *have),
            Self::Failed(failure) => {
                out.truncated_text("err", failure.kind.as_str());
                out.truncated_text("detail", &failure.detail);
            }
        }
        out.finish()
    }

    /// Decodes a reply of this or another version. The data is a slice of `bytes`, not a copy.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let part = (fields.number("size")?, fields.bytes("data")?);
        match (part, fields.flag("have")?, fields.text("err")?) {
            ((Some(size), Some(data)), None, None) => Ok(Self::Part { size, data }),
            ((None, None), Some(have), None) => Ok(Self::Have(have)),
            ((None, None), None, Some(kind)) => Ok(Self::failed(
                FailureKind::from_wire(&kind),
                fields.text("detail")?.unwrap_or_default(),
            )),
            _ => Err(field(
                "v",
                FieldError::Kind("sent with either `size` and `data`, or `have`, or `err`"),
            )),
        }
    }
}
