//! Messages between hosts, encoded as CBOR: calls, control, frames of streams, membership.
//!
//! Owns the fields, their limits and the version. Must not know the arguments of calls, which `codec` encodes.
//! `lattice/wire.md` has a test vector for each message.
//!
//! An envelope is a map with text keys, in deterministic form. A reader accepts fields in any order, ignores unknown
//! ones, and rejects unknown versions. So a change that old readers may ignore is a new field, and any other is a new
//! version.

mod artifact;
mod batch;
mod control;
mod frame;
mod http;
pub(crate) mod map;
mod membership;
mod message;

use bytes::Bytes;

pub use self::artifact::{ArtifactDigest, ArtifactOperation, ArtifactReply, ArtifactRequest};
pub use self::batch::Batch;
pub use self::control::{Control, ControlReply};
pub use self::frame::{Frame, FrameKind, Side};
pub use self::http::{Header, HttpRequest, HttpResponse, INLINE_BODY_MAX, decode_trailers, encode_trailers};
pub use self::map::FieldError;
use self::map::{Reader, Writer};
pub use self::membership::DETAILS_LEN_MAX;
pub use self::membership::{DetailsPatch, Digest, Heartbeat, Record, Standing};
pub use self::message::Message;
use crate::subject::Address;

/// The envelope version. This host writes it, and accepts no other version.
pub const VERSION: u64 = 1;

/// The maximum length of a string in an envelope, in bytes. A part of a name needs up to 63, and a trace state 512.
pub const TEXT_LEN_MAX: usize = 1024;

/// The random id of an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct InvocationId(pub [u8; 16]);

impl InvocationId {
    /// Generates an id.
    pub fn random() -> Self {
        Self(rand::random())
    }
}

/// The random id of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub [u8; 16]);

impl StreamId {
    /// Generates an id.
    pub fn random() -> Self {
        Self(rand::random())
    }
}

/// The place of a call in its trace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trace {
    /// W3C `traceparent`, or empty.
    pub parent: String,
    /// `tracestate`, or empty.
    pub state: String,
    /// The ids of the request that started the call tree, and of the caller's span.
    pub span: Option<([u8; 16], u64)>,
    /// W3C `baggage`, or empty. It is sent as bytes, because it may be longer than [`TEXT_LEN_MAX`].
    pub baggage: Bytes,
    /// Whether a probe of a rollout caused the call, instead of real traffic.
    pub is_probe: bool,
    /// The bits that identify the injected faults whose header the original request had, or 0.
    pub fault_marks: u32,
    /// Whether standbys of databases may serve the call, and which writes they must have. Empty if only primaries serve it.
    pub reads: String,
}

/// A call of one function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The call's id. The callee drops duplicates by it.
    pub id: InvocationId,
    /// The actor that is called, `namespace/app/name`.
    pub target: String,
    /// The interface, with its version: `shop:catalog/items@1.0.0`.
    pub interface: String,
    /// The function of that interface.
    pub function: String,
    /// How long the caller still waits, in milliseconds.
    pub remaining_ms: u64,
    /// When the request was sent, in milliseconds of the sending host's monotonic clock. Only comparable with other
    /// timestamps of that host.
    pub sent_ms: u64,
    /// The sending host, whose clock `sent_ms` refers to. `None` if the client is not a host.
    pub from: Option<Address>,
    /// The latest [`Reply::clock_ms`] of this callee, returned once.
    pub echo_ms: Option<u64>,
    /// The bidirectional stream that belongs to the call.
    pub stream: Option<StreamId>,
    /// The longest message that the caller's server accepts, in bytes.
    pub reply_len_max: Option<u64>,
    /// Calls between the root call and this one.
    pub hops: u8,
    /// The trace context, if the call is traced.
    pub trace: Option<Trace>,
    /// The caller: `namespace/app/name`, or the name of a trigger.
    pub caller: String,
    /// The revision of the target that the caller chose, if it knows several. It does not decide whether the call runs.
    pub revision: Option<u64>,
    /// The fingerprint of the providers that the target's app has for the caller.
    pub links: Option<u32>,
    /// The arguments, as a CBOR array.
    pub body: Bytes,
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The call's id.
    pub id: InvocationId,
    /// The results as a CBOR array, or the failure.
    pub outcome: Result<Bytes, Failure>,
    /// The load of the callee's host: 0 is idle, 1,000 full, more if calls are queued.
    pub load: u32,
    /// A timestamp of the callee's clock, which the caller returns as [`Request::echo_ms`] in its next request. If the
    /// call did not start, the callee does not know the caller's clock offset, and the caller resends this request.
    pub clock_ms: Option<u64>,
    /// Whether the callee accepts requests in a [`Batch`]. Sent with a timestamp, which every caller gets with its
    /// first reply.
    pub batches: bool,
    /// The callee is draining: choose another host.
    pub leaving: bool,
    /// The results are an error that reports a failure, such as an unavailable store, and not a business error.
    pub reports_failure: bool,
    /// The positions of the commits of the call, if its request had [`Trace::reads`].
    pub wrote: String,
}

/// Why a call has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", kind.as_str())]
pub struct Failure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// Whether the callee may have started the call.
    pub may_have_started: bool,
    /// A description for people, cut to [`TEXT_LEN_MAX`] bytes.
    pub detail: String,
}

/// The kinds of failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// The callee has no such actor, interface or function.
    NotFound,
    /// The callee's slots and queue are full.
    Overloaded,
    /// The deadline has passed.
    Deadline,
    /// The guest trapped or exceeded a limit.
    Trap,
    /// The caller is not allowed to make the call.
    Denied,
    /// The guest rejected the arguments.
    RefusedByGuest,
    /// A dependency is unavailable. Unknown kinds of later versions are read as this.
    Unavailable,
}

impl FailureKind {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::NotFound,
        Self::Overloaded,
        Self::Deadline,
        Self::Trap,
        Self::Denied,
        Self::RefusedByGuest,
        Self::Unavailable,
    ];

    /// The kind's name on the wire and in logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotFound => "not-found",
            Self::Overloaded => "overloaded",
            Self::Deadline => "deadline",
            Self::Trap => "trap",
            Self::Denied => "denied",
            Self::RefusedByGuest => "refused-by-guest",
            Self::Unavailable => "unavailable",
        }
    }

    fn from_wire(word: &str) -> Self {
        let known = Self::ALL.into_iter().find(|kind| kind.as_str() == word);
        known.unwrap_or(Self::Unavailable)
    }
}

/// Why bytes are not a valid envelope, or why an envelope can't be encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The envelope has an unknown version.
    #[error(
        "the message envelope has version {0}, but this host supports version {VERSION}: update whichever side \
        runs the older version"
    )]
    Version(u64),
    /// Not a map with text keys, or truncated, or followed by other bytes.
    #[error("the envelope is not a well-formed CBOR map")]
    Malformed,
    /// A field is invalid.
    #[error("the envelope's field `{field}` {problem}")]
    Field {
        /// The field's key.
        field: &'static str,
        /// The problem with the field.
        problem: FieldError,
    },
}

impl Request {
    /// Encodes the request.
    ///
    /// # Errors
    /// If a string is longer than [`TEXT_LEN_MAX`].
    pub fn encode(&self) -> Result<Bytes, EnvelopeError> {
        let trace = self.trace.as_ref();
        let state = trace
            .map(|trace| trace.state.as_str())
            .filter(|state| !state.is_empty());
        let parent = trace
            .map(|trace| trace.parent.as_str())
            .filter(|parent| !parent.is_empty());
        let (root, span) = trace.and_then(|trace| trace.span).unzip();
        let baggage = trace
            .map(|trace| &trace.baggage)
            .filter(|baggage| !baggage.is_empty());
        let is_probe = trace.is_some_and(|trace| trace.is_probe);
        let fault_marks = trace.map(|trace| trace.fault_marks).filter(|marks| *marks != 0);
        let reads = trace
            .map(|trace| trace.reads.as_str())
            .filter(|reads| !reads.is_empty());

        let optional = [
            reads.is_some(),
            baggage.is_some(),
            is_probe,
            fault_marks.is_some(),
            self.revision.is_some(),
            self.links.is_some(),
            self.from.is_some(),
            self.echo_ms.is_some(),
            self.reply_len_max.is_some(),
            self.stream.is_some(),
            parent.is_some(),
            root.is_some(),
            span.is_some(),
            state.is_some(),
        ];
        let len = 10 + optional.into_iter().map(u64::from).sum::<u64>();

        // In the order of the encoded keys: shorter ones first.
        let mut out = Writer::new(len, self.body.len());
        out.number("v", VERSION);
        out.text("by", &self.caller)?;
        out.text("fn", &self.function)?;
        out.bytes("id", &self.id.0);
        out.text("if", &self.interface)?;
        out.text("to", &self.target)?;

        self.reply_len_max.inspect(|len| out.number("max", *len));
        self.revision.inspect(|revision| out.number("rev", *revision));
        out.number("ttl", self.remaining_ms);
        out.bytes("args", &self.body);
        self.echo_ms.inspect(|echo| out.number("echo", *echo));
        if let Some(from) = &self.from {
            out.text("from", from.as_str())?;
        }

        out.number("hops", u64::from(self.hops));
        root.inspect(|root| out.bytes("root", root));
        out.number("sent", self.sent_ms);
        span.inspect(|span| out.number("span", *span));
        self.links.inspect(|links| out.number("links", u64::from(*links)));
        fault_marks.inspect(|marks| out.number("marks", u64::from(*marks)));

        if is_probe {
            out.flag("probe", true);
        }
        if let Some(reads) = reads {
            out.text("reads", reads)?;
        }
        if let Some(state) = state {
            out.text("state", state)?;
        }
        if let Some(parent) = parent {
            out.text("trace", parent)?;
        }
        if let Some(stream) = &self.stream {
            out.bytes("stream", &stream.0);
        }
        baggage.inspect(|baggage| out.bytes("baggage", baggage));

        Ok(out.finish())
    }

    /// Decodes a request of this or another version. The body is a slice of `bytes`, not a copy.
    ///
    /// # Errors
    /// [`EnvelopeError`]; no part of the bytes can be trusted then.
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let state = fields.text("state")?.unwrap_or_default();
        let parent = fields.text("trace")?.unwrap_or_default();
        let span = fields.optional_id("root")?.zip(fields.number("span")?);
        let baggage = fields.bytes("baggage")?.unwrap_or_default();
        let is_probe = fields.flag("probe")?.unwrap_or_default();
        let fault_marks = fields.number("marks")?.unwrap_or_default();
        let reads = fields.text("reads")?.unwrap_or_default();

        let is_traced = !parent.is_empty()
            || span.is_some()
            || !baggage.is_empty()
            || is_probe
            || fault_marks != 0
            || !reads.is_empty();

        Ok(Self {
            id: InvocationId(fields.id("id")?),
            target: fields.required("to", fields.text("to")?)?,
            interface: fields.required("if", fields.text("if")?)?,
            function: fields.required("fn", fields.text("fn")?)?,
            remaining_ms: fields.required("ttl", fields.number("ttl")?)?,
            sent_ms: fields.required("sent", fields.number("sent")?)?,
            from: fields.address("from")?,
            echo_ms: fields.number("echo")?,
            reply_len_max: fields.number("max")?,
            stream: fields.optional_id("stream")?.map(StreamId),
            hops: fields.required("hops", fields.number("hops")?)?,
            trace: is_traced.then_some(Trace {
                parent,
                state,
                span,
                baggage,
                is_probe,
                fault_marks,
                reads,
            }),
            caller: fields.required("by", fields.text("by")?)?,
            revision: fields.number("rev")?,
            links: fields.number("links")?,
            body: fields.required("args", fields.bytes("args")?)?,
        })
    }
}

impl Reply {
    /// Encodes the reply. A detail that is too long is cut.
    pub fn encode(&self) -> Bytes {
        let optional = [
            self.clock_ms.is_some(),
            self.batches,
            self.leaving,
            self.reports_failure,
            !self.wrote.is_empty(),
        ];
        let optional = optional.into_iter().map(u64::from).sum::<u64>();
        let (fields, body_len) = match &self.outcome {
            Ok(body) => (4, body.len()),
            Err(_) => (6, 0),
        };

        let mut out = Writer::new(fields + optional, body_len);
        out.number("v", VERSION);
        out.bytes("id", &self.id.0);
        if let Ok(body) = &self.outcome {
            out.bytes("ok", body);
        }
        self.clock_ms.inspect(|stamp| out.number("clk", *stamp));
        if let Err(failure) = &self.outcome {
            out.truncated_text("err", failure.kind.as_str());
        }

        out.number("load", u64::from(self.load));
        if self.batches {
            out.flag("batch", true);
        }
        if !self.wrote.is_empty() {
            out.truncated_text("wrote", &self.wrote);
        }
        if let Err(failure) = &self.outcome {
            out.truncated_text("detail", &failure.detail);
        }
        if self.reports_failure {
            out.flag("failed", true);
        }
        if self.leaving {
            out.flag("leaving", true);
        }
        if let Err(failure) = &self.outcome {
            out.flag("started", failure.may_have_started);
        }

        out.finish()
    }

    /// Decodes a reply of this or another version. The body is a slice of `bytes`, not a copy.
    ///
    /// # Errors
    /// [`EnvelopeError`]; it is unknown then whether the call started.
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let outcome = match (fields.bytes("ok")?, fields.text("err")?) {
            (Some(body), None) => Ok(body),
            (None, Some(kind)) => Err(Failure {
                kind: FailureKind::from_wire(&kind),
                // If unknown, it may have started.
                may_have_started: fields.flag("started")?.unwrap_or(true),
                detail: fields.text("detail")?.unwrap_or_default(),
            }),
            (None, None) => return Err(map::field("ok", FieldError::Missing)),
            (Some(_), Some(_)) => return Err(map::field("err", FieldError::Excluded("ok"))),
        };
        Ok(Self {
            id: InvocationId(fields.id("id")?),
            outcome,
            load: fields.required("load", fields.number("load")?)?,
            clock_ms: fields.number("clk")?,
            batches: fields.flag("batch")?.unwrap_or_default(),
            leaving: fields.flag("leaving")?.unwrap_or_default(),
            reports_failure: fields.flag("failed")?.unwrap_or_default(),
            wrote: fields.text("wrote")?.unwrap_or_default(),
        })
    }
}
