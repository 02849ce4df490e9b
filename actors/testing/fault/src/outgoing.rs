//! Makes outgoing connections, to test which of them the host allows.

use std::io::{Read as _, Write as _};

use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, FutureIncomingResponse, IncomingResponse, Method, OutgoingBody, OutgoingRequest,
    Scheme,
};
use weft_guest_support::{Target, sleep};

/// The outcome of a GET to the URL in the query.
pub fn described(target: &Target) -> String {
    let Some(url) = target.text("url") else {
        return "a url is needed: /outgoing?url=http://...\n".to_owned();
    };
    match status(&url) {
        Ok(status) => format!("status: {status}\n"),
        Err(Refusal::Url) => format!("not a url: {url}\n"),
        Err(Refusal::Host(code)) => format!("denied: {code:?}\n"),
    }
}

enum Refusal {
    Url,
    Host(ErrorCode),
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::Host(code)
    }
}

/// The outcome of a POST of `kib` KiB to the URL in the query, with one KiB each `ms`, and the response. With `early=1`
/// the body is written before the request is sent; with `drop=1` the upload continues after the response's head has
/// arrived and was dropped.
pub fn uploaded(target: &Target) -> String {
    let Some(request) = target.text("url").as_deref().and_then(request) else {
        return "a url is needed: /upload?url=http://...\n".to_owned();
    };
    let _ = request.set_method(&Method::Post);
    let body = request.body().expect("it was not taken yet");
    let mut stream = body.write().expect("it was not taken yet");
    let mut write = |kib: u64| {
        for number in 0..kib {
            if let Err(error) = stream
                .write_all(&[b'x'; 1_024])
                .and_then(|()| std::io::Write::flush(&mut stream))
            {
                return format!("KiB {number} failed: {error}\n");
            }
            if target.number("ms", 0) > 0 {
                sleep(target.millis("ms", 0));
            }
        }
        String::new()
    };
    let mut left = target.number("kib", 1_024);
    let mut told = String::new();
    if target.number("early", 0) == 1 {
        told += &write(std::mem::take(&mut left));
    }
    let mut response = match outgoing_handler::handle(request, None) {
        Ok(response) => Some(response),
        Err(code) => return format!("{told}denied: {code:?}\n"),
    };
    let mut head = None;
    if target.number("drop", 0) == 1 {
        told += &write(1);
        left = left.saturating_sub(1);
        head = response
            .take()
            .map(|response| head_of(response).map(|head| head.status().to_string()));
    }
    told += &write(left);
    drop(stream);
    told += &format!("finished: {}\n", OutgoingBody::finish(body, None).is_ok());
    match head.or_else(|| response.take().map(whole_of)) {
        Some(Ok(answered)) => format!("{told}status: {answered}\n"),
        Some(Err(code)) => format!("{told}failed: {code:?}\n"),
        None => told,
    }
}

fn status(url: &str) -> Result<u16, Refusal> {
    let request = request(url).ok_or(Refusal::Url)?;
    let body = request.body().expect("it was not taken yet");
    OutgoingBody::finish(body, None)?;
    Ok(head_of(outgoing_handler::handle(request, None)?)?.status())
}

/// The status of a response, and its body.
fn whole_of(response: FutureIncomingResponse) -> Result<String, ErrorCode> {
    let response = head_of(response)?;
    let body = response.consume().expect("the body of a response is taken once");
    let mut stream = body.stream().expect("the stream of a body is taken once");
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    Ok(format!("{}, {}", response.status(), text.trim_end()))
}

fn head_of(response: FutureIncomingResponse) -> Result<IncomingResponse, ErrorCode> {
    response.subscribe().block();
    let response = response
        .get()
        .expect("it is ready, as its pollable was waited for");
    response.expect("it is taken for the first time")
}

fn request(url: &str) -> Option<OutgoingRequest> {
    let (scheme, rest) = url.split_once("://")?;
    let scheme = match scheme {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        other => Scheme::Other(other.to_owned()),
    };
    let path_start = rest.find('/').unwrap_or(rest.len());
    let (authority, path) = rest.split_at(path_start);
    let request = OutgoingRequest::new(Fields::new());
    request.set_scheme(Some(&scheme)).ok()?;
    request.set_authority(Some(authority)).ok()?;
    request
        .set_path_with_query(Some(if path.is_empty() { "/" } else { path }))
        .ok()?;
    Some(request)
}
