//! The format of `weft:http/packed-handler`, in which a small request and its response each cross the boundary of a guest once.
//!
//! `wit/deps/weft-http.wit` specifies the format. A packed response gets the same checks as a response of `wasi:http`.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, EXPECT, HOST};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use crate::body::RequestBody;

/// The longest body of a request that is packed.
const REQUEST_BODY_LEN_MAX: u64 = 16 << 10;
/// The longest body of a packed response. It stays in the host's memory until its client has read it.
const RESPONSE_BODY_LEN_MAX: usize = 1 << 20;
/// The limit of `wasi:http` on the headers of a message.
const HEAD_LEN_MAX: usize = 64 << 10;
/// Enough for the head of a browser's request.
const USUAL_LEN: usize = 1 << 10;

const TOO_MANY_HEADERS: &str = "the response has too many headers";

/// The headers that belong to one connection. A guest neither sees nor sets them.
static FORBIDDEN: [HeaderName; 9] = wasmtime_wasi_http::DEFAULT_FORBIDDEN_HEADERS;

/// Packs a request, and takes its body if that is small and has arrived. Returns `None` if its URL would be ambiguous.
pub(crate) fn request(scheme: &Scheme, request: &mut Request<RequestBody>) -> Option<Bytes> {
    let authority = match request.uri().authority() {
        Some(authority) => authority.as_str().as_bytes(),
        None => request.headers().get(HOST)?.as_bytes(),
    };
    let path = request.uri().path_and_query()?.as_str();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(byte);
    if authority.is_empty() || !authority.iter().all(is_plain) || !path.starts_with('/') || !path.is_ascii() {
        return None;
    }

    let scheme: &[u8] = if matches!(scheme, Scheme::Https) {
        b" https://"
    } else {
        b" http://"
    };
    let mut packed = Vec::with_capacity(USUAL_LEN);
    for part in [
        request.method().as_str().as_bytes(),
        scheme,
        authority,
        path.as_bytes(),
        b"\0",
    ] {
        packed.extend_from_slice(part);
    }
    for (name, value) in request
        .headers()
        .iter()
        .filter(|(name, _)| !FORBIDDEN.contains(name))
    {
        for part in [name.as_str().as_bytes(), b"\n", value.as_bytes(), b"\n"] {
            packed.extend_from_slice(part);
        }
    }

    // A read would tell such a client to send its body, which the guest may not want.
    if !request.headers().contains_key(EXPECT)
        && let Some(body) = request.body_mut().take_if_arrived(REQUEST_BODY_LEN_MAX)
    {
        packed.push(0);
        packed.extend_from_slice(&body);
    }
    Some(packed.into())
}

/// Reads a packed response.
///
/// # Errors
/// Returns what is wrong with it, without any of its bytes.
pub(crate) fn response(packed: &Bytes) -> Result<Response<HyperOutgoingBody>, &'static str> {
    let end = packed.iter().take(HEAD_LEN_MAX).position(|byte| *byte == 0);
    let end = end.ok_or("the headers of the response exceed 64 KiB")?;
    let (status, lines) = packed[..end]
        .split_at_checked(3)
        .ok_or("the response has no status")?;
    let status = StatusCode::from_bytes(status).map_err(|_| "the status of the response is invalid")?;
    let mut headers = headers(lines)?;

    let body = packed.slice(end + 1..);
    if body.len() > RESPONSE_BODY_LEN_MAX {
        return Err("the body of a packed response exceeds 1 MiB");
    }
    let lengths = headers.get_all(CONTENT_LENGTH).iter();
    let mut lengths = lengths.map(|len| len.to_str().ok()?.parse::<usize>().ok());
    let announced = lengths.next();
    // A response to HEAD announces the length of a body that it does not have.
    let is_right = |len: Option<usize>| len.is_some_and(|len| body.is_empty() || len == body.len());
    if !announced.is_none_or(is_right) || lengths.any(|len| Some(len) != announced) {
        return Err("the content-length of the response differs from the length of its body");
    }

    if announced.is_none() && !body.is_empty() {
        headers
            .try_insert(CONTENT_LENGTH, body.len().into())
            .map_err(|_| TOO_MANY_HEADERS)?;
    }
    let mut response = Response::new(Full::new(body).map_err(|never| match never {}).boxed_unsync());
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    Ok(response)
}

fn headers(lines: &[u8]) -> Result<HeaderMap, &'static str> {
    let mut headers = HeaderMap::new();
    let mut lines = lines
        .split_inclusive(|byte| *byte == b'\n')
        .map(|line| line.strip_suffix(b"\n"));

    while let Some(name) = lines.next() {
        let name = name.and_then(|name| HeaderName::from_bytes(name).ok());
        let name = name.filter(|name| !FORBIDDEN.contains(name));
        let name = name.ok_or("a header of the response has an invalid or a forbidden name")?;
        let value = lines
            .next()
            .flatten()
            .and_then(|value| HeaderValue::from_bytes(value).ok());
        let value = value.ok_or("a header of the response has a control character")?;
        headers.try_append(name, value).map_err(|_| TOO_MANY_HEADERS)?;
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn response_keeps_its_status_repeated_headers_and_zeros_in_its_body() {
        let packed =
            Bytes::from_static(b"201set-cookie\na\nSet-Cookie\nb\nx-empty\n\ncontent-length\n3\n\0a\0b");
        let response = response(&packed).unwrap();

        assert_eq!(response.status(), 201);
        assert_eq!(
            Vec::from_iter(response.headers().get_all("set-cookie")),
            ["a", "b"]
        );
        assert_eq!(response.headers()["x-empty"], "");
        let body = futures::executor::block_on(response.into_body().collect());
        assert_eq!(body.unwrap().to_bytes(), "a\0b");
    }

    #[test]
    fn response_that_wasi_http_would_refuse_is_refused() {
        let long_head = format!("200a\n{}\n\0", "x".repeat(HEAD_LEN_MAX));
        let long_body = format!("200\0{}", "x".repeat(RESPONSE_BODY_LEN_MAX + 1));

        for (packed, reason) in [
            ("20\0", "no status"),
            ("099\0", "status of the response is invalid"),
            ("200transfer-encoding\nchunked\n\0", "forbidden"),
            ("200Connection\nclose\n\0", "forbidden"),
            ("200a b\nc\n\0", "invalid"),
            ("200a\nb\rc: d\n\0", "control character"),
            ("200a\n\0", "control character"),
            ("200content-length\n2\n\0abc", "content-length"),
            ("200content-length\nmany\n\0", "content-length"),
            ("200content-length\n1\ncontent-length\n2\n\0a", "content-length"),
            (&long_head, "64 KiB"),
            (&long_body, "1 MiB"),
        ] {
            let refusal = response(&packed.to_owned().into()).err().unwrap_or_default();
            assert!(refusal.contains(reason), "{reason}: {refusal}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_cause_a_panic(packed in "(200|[0-9]{0,3})([a-c:\n\r\0 ]|content-length\n[0-3]\n){0,12}") {
            if let Ok(response) = response(&packed.into()) {
                prop_assert!(response.headers().values().all(|value| !value.as_bytes().contains(&b'\r')));
            }
        }
    }
}
