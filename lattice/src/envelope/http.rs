//! Heads of HTTP requests and responses between hosts. They are the arguments and the result of a call. A short body
//! that is complete is sent with the head, any other over the call's stream.

use bytes::Bytes;
use minicbor::Decoder;

use super::map::{FieldError, Reader, Writer, field};
use super::{EnvelopeError, VERSION};

/// The longest body that is sent with the head.
pub const INLINE_BODY_MAX: usize = 64 << 10;

/// The most headers that a receiver accepts, which is more than a client can send.
const HEADERS_MAX: u64 = 16_384;

/// A header: its name, and its value, which need not be UTF-8.
pub type Header = (String, Bytes);

/// The head of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpRequest {
    /// The method.
    pub method: String,
    /// The request target, with scheme and authority if it has them.
    pub uri: String,
    /// Whether the client used TLS.
    pub secure: bool,
    /// The path of the manifest's route, and whether it was stripped from `uri`.
    pub route: Option<(String, bool)>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The body, if it is sent with the head and not on the stream.
    pub body: Option<Bytes>,
}

/// The head of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status.
    pub status: u16,
    /// The route that the actor's framework has matched.
    pub route: Option<String>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The body, if it is sent with the head and not on the stream.
    pub body: Option<Bytes>,
}

impl HttpRequest {
    /// Encodes the head.
    ///
    /// # Errors
    /// If the method is too long.
    pub fn encode(&self) -> Result<Bytes, EnvelopeError> {
        let optional = [
            self.secure,
            self.body.is_some(),
            self.route.is_some(),
            self.route.is_some(),
        ];
        let len = 4 + optional.into_iter().map(u64::from).sum::<u64>();
        let mut out = Writer::new(len, self.body.as_ref().map_or(0, Bytes::len));
        out.number("v", VERSION);
        out.bytes("uri", self.uri.as_bytes());
        out.text("method", &self.method)?;
        headers(&mut out, &self.headers);
        if self.secure {
            out.flag("secure", true);
        }
        if let Some((path, is_stripped)) = &self.route {
            out.truncated_text("route", path);
            out.flag("stripped", *is_stripped);
        }
        self.body.as_ref().inspect(|body| out.bytes("body", body));
        Ok(out.finish())
    }

    /// Decodes the head of a request of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let uri = fields.required("uri", fields.bytes("uri")?)?;
        Ok(Self {
            method: fields.required("method", fields.text("method")?)?,
            uri: String::from_utf8(uri.to_vec()).map_err(|_| field("uri", FieldError::Kind("a URI")))?,
            secure: fields.flag("secure")?.unwrap_or_default(),
            route: fields.text("route")?.zip(fields.flag("stripped")?),
            headers: fields.array("headers", HEADERS_MAX, header)?,
            body: fields.bytes("body")?,
        })
    }
}

impl HttpResponse {
    /// Encodes the head.
    pub fn encode(&self) -> Bytes {
        let len = 3 + u64::from(self.body.is_some()) + u64::from(self.route.is_some());
        let mut out = Writer::new(len, self.body.as_ref().map_or(0, Bytes::len));
        out.number("v", VERSION);
        out.number("status", u64::from(self.status));
        if let Some(route) = &self.route {
            out.truncated_text("route", route);
        }
        headers(&mut out, &self.headers);
        self.body.as_ref().inspect(|body| out.bytes("body", body));
        out.finish()
    }

    /// Decodes the head of a response of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        Ok(Self {
            status: fields.required("status", fields.number("status")?)?,
            route: fields.text("route")?,
            headers: fields.array("headers", HEADERS_MAX, header)?,
            body: fields.bytes("body")?,
        })
    }
}

/// Encodes trailers, which follow the body on a stream.
pub fn encode_trailers(trailers: &[Header]) -> Bytes {
    let mut out = Writer::new(2, 0);
    out.number("v", VERSION);
    headers(&mut out, trailers);
    out.finish()
}

/// Decodes trailers.
///
/// # Errors
/// [`EnvelopeError`]
pub fn decode_trailers(bytes: &Bytes) -> Result<Vec<Header>, EnvelopeError> {
    Reader::new(bytes)?.array("headers", HEADERS_MAX, header)
}

fn headers(out: &mut Writer, headers: &[Header]) {
    out.array("headers", headers, |cbor, (name, value)| {
        cbor.array(2)?.str(name)?.bytes(value).map(drop)
    });
}

fn header(cbor: &mut Decoder<'_>) -> Option<Header> {
    if cbor.array().ok()?? != 2 {
        return None;
    }
    Some((
        cbor.str().ok()?.to_owned(),
        Bytes::copy_from_slice(cbor.bytes().ok()?),
    ))
}
