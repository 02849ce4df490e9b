//! Captures HTTP requests and responses for `weft spy` and for recordings. Bodies are copied as they pass, and are not delayed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use wasmtime_wasi_http::WasiBody;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use weft_runtime::record::Record;
use weft_runtime::spy::{Capture, Captured, PAYLOAD_LEN_MAX, json_of_bytes};
use weft_runtime::tape::Tape;

use super::body::RequestBody;

/// Limits on the number of headers that are shown, and on the size of each in bytes.
const HEADERS_MAX: usize = 64;
const HEADER_LEN_MAX: usize = 1_024;

/// The operators and the tape that want the request and the response of one invocation.
#[derive(Clone)]
pub(super) struct Observers {
    capture: Option<Arc<Capture>>,
    tape: Option<Arc<Tape>>,
}

impl Observers {
    pub(super) fn of(record: &Record) -> Self {
        Self {
            capture: record.capture.clone(),
            tape: record.call.tape.clone(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.capture.is_none() && self.tape.is_none()
    }

    pub(super) fn request(&self, scheme: &Scheme, observed: Request<RequestBody>) -> Request<WasiBody> {
        let observed = match &self.tape {
            Some(tape) => tape.request(matches!(scheme, Scheme::Https), observed),
            None => observed.map(WasiBody::new),
        };
        match &self.capture {
            Some(capture) => request(capture, observed).map(WasiBody::new),
            None => observed,
        }
    }

    pub(super) fn response(&self, mut observed: Response<HyperOutgoingBody>) -> Response<HyperOutgoingBody> {
        if let Some(tape) = &self.tape {
            observed = tape.response(observed);
        }
        match &self.capture {
            Some(capture) => response(capture, observed),
            None => observed,
        }
    }
}

fn request<B>(capture: &Arc<Capture>, request: Request<B>) -> Request<Tee<B>> {
    let (head, body) = request.into_parts();
    let mut captured = capture.edit();
    captured.function = format!("{} {}", head.method, head.uri.path());
    captured
        .arguments
        .insert("headers".to_owned(), headers(&head.headers));
    captured.arguments.extend(
        head.uri
            .query()
            .map(|query| ("query".to_owned(), form(query.as_bytes()))),
    );
    drop(captured);
    let body = Tee::new(body, &head.headers, capture, |captured, body| {
        captured.arguments.insert("body".to_owned(), body);
    });
    Request::from_parts(head, body)
}

fn response(capture: &Arc<Capture>, response: Response<HyperOutgoingBody>) -> Response<HyperOutgoingBody> {
    let (head, body) = response.into_parts();
    capture.edit().result =
        Some(json!({ "status": head.status.as_u16(), "headers": headers(&head.headers) }));
    let body = Tee::new(body, &head.headers, capture, |captured, body| {
        captured.result.get_or_insert_default()["body"] = body;
    });
    Response::from_parts(head, body.boxed_unsync())
}

fn headers(headers: &HeaderMap) -> Value {
    let shown = headers
        .iter()
        .filter(|(name, value)| name.as_str().len() + value.len() <= HEADER_LEN_MAX);
    shown
        .take(HEADERS_MAX)
        .map(|(name, value)| (name.as_str(), json_of_bytes(value.as_bytes())))
        .collect()
}

fn form(text: &[u8]) -> Value {
    // curl labels any body as a form by default. Parsing such a body would put secrets in field names, which are never
    // redacted.
    let fields = url::form_urlencoded::parse(text);
    let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || "_-.[]".contains(c));
    if fields.into_iter().all(|(name, _)| is_name(&name)) {
        fields.collect()
    } else {
        json_of_bytes(text)
    }
}

/// A body that copies the bytes read from it, and adds them to a capture when it is dropped.
struct Tee<B> {
    body: B,
    len: usize,
    read: Vec<u8>,
    /// `None` for a media type whose fields can't be hidden.
    decode: Option<fn(&[u8]) -> Value>,
    capture: Arc<Capture>,
    add: fn(&mut Captured, Value),
}

impl<B> Tee<B> {
    fn new(body: B, headers: &HeaderMap, capture: &Arc<Capture>, add: fn(&mut Captured, Value)) -> Self {
        let media = headers
            .get(CONTENT_TYPE)
            .and_then(|media| media.to_str().ok()?.split(';').next());
        let decode: Option<fn(&[u8]) -> Value> =
            match media.unwrap_or("text/plain").trim().to_ascii_lowercase().as_str() {
                "application/x-www-form-urlencoded" => Some(form),
                media if media == "text/plain" || media.ends_with("json") => Some(json_of_bytes),
                _ => None,
            };
        Self {
            body,
            len: 0,
            read: Vec::new(),
            decode,
            capture: capture.clone(),
            add,
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Tee<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.len += data.len();
            if self.len <= PAYLOAD_LEN_MAX {
                self.read.extend_from_slice(data);
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B> Drop for Tee<B> {
    fn drop(&mut self) {
        let body = match self.decode {
            _ if self.len == 0 => return,
            Some(decode) if self.len == self.read.len() => decode(&self.read),
            _ => format!("({} bytes)", self.len).into(),
        };
        (self.add)(&mut self.capture.edit(), body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_is_no_form_does_not_become_the_name_of_a_field() {
        assert_eq!(form(b"a=1&b%5B0%5D=x+y"), json!({ "a": "1", "b[0]": "x y" }));
        for text in ["<password>x</password>", "password: x", r#"{"password":"x"}"#] {
            assert_eq!(form(text.as_bytes()), text);
        }
    }
}
