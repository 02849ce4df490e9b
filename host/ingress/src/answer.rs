//! Responses that the host sends instead of an actor.
//!
//! These are problem documents (RFC 9457) that reveal only the kind of failure and the invocation's id, which an
//! operator can look up in the log. They contain no cause, path, address or backtrace.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::invocation::InvocationId;

use super::body::ResponseBody;

/// Seconds after which a rejected client may retry. A queue drains within its wait of one second.
const RETRY_AFTER_S: HeaderValue = HeaderValue::from_static("1");

/// Marks a response that the host has made itself.
#[derive(Clone)]
pub(super) struct Problem {
    pub(super) detail: String,
}

/// The host's own answer to a request that it does not serve.
pub(super) struct Refusal {
    status: StatusCode,
    pub(super) code: &'static str,
    detail: &'static str,
    header: Option<Box<(HeaderName, HeaderValue)>>,
}

pub(super) const fn refuse(status: StatusCode, code: &'static str, detail: &'static str) -> Refusal {
    Refusal {
        status,
        code,
        detail,
        header: None,
    }
}

impl Refusal {
    pub(super) fn with(self, name: HeaderName, value: HeaderValue) -> Self {
        Self {
            header: Some(Box::new((name, value))),
            ..self
        }
    }

    pub(super) fn into_response(self) -> Response<ResponseBody> {
        let mut response = problem(self.status, self.code, self.detail, None);
        response.headers_mut().extend(self.header.map(|header| *header));
        response
    }
}

/// A problem document for `status`; `code` is the machine-readable kind, `detail` a sentence.
pub fn problem(
    status: StatusCode,
    code: &str,
    detail: &str,
    invocation: Option<InvocationId>,
) -> Response<ResponseBody> {
    let mut document = serde_json::json!({
        "type": "about:blank",
        "title": status.canonical_reason(),
        "status": status.as_u16(),
        "code": code,
        "detail": detail,
    });
    if let Some(id) = invocation {
        document["invocation"] = id.to_string().into();
    }
    let mut response = Response::new(ResponseBody::full(Bytes::from(format!("{document}\n"))));
    *response.status_mut() = status;
    response.extensions_mut().insert(Problem {
        detail: detail.to_owned(),
    });
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_S);
    }
    response
}

/// The response to a call that failed.
pub fn failed(error: &CallError, invocation: InvocationId) -> Response<ResponseBody> {
    let status = match error.kind {
        ErrorKind::Overloaded(_) | ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::Deadline => StatusCode::GATEWAY_TIMEOUT,
        ErrorKind::Trap | ErrorKind::CpuExhausted | ErrorKind::MemoryExhausted => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
        // These errors concern a target that the actor called. The client's request was valid.
        ErrorKind::NotFound | ErrorKind::Denied => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorKind::RefusedByGuest => StatusCode::BAD_GATEWAY,
    };
    problem(
        status,
        error.kind.as_str(),
        &error.kind.to_string(),
        Some(invocation),
    )
}
