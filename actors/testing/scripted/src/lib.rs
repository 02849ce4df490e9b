//! Runs the steps in the query parameter `steps`, which are separated by commas. Colons separate a step's arguments.
//!
//! | step | effect |
//! | --- | --- |
//! | `head:STATUS:HEADERS[:LENGTH]` | sends the head of the response, with that many further headers |
//! | `send[:LENGTH]` | begins a POST to `http://target` with the parameter `path`, after which the other steps write and read that exchange |
//! | `read[:BYTES]`, `drop` | reads the incoming body or a part of it; drops the incoming body |
//! | `write:BYTES`, `echo` | writes the next bytes of the pattern; copies the incoming body |
//! | `finish[:trailers]` | ends the outgoing body |
//! | `sleep:MS`, `compute:ROUNDS`, `trap` | waits; runs a loop; traps |
//! | `stream:MS` | computes for that time before each byte that it writes, until a write fails |
//! | `wait`, `report` | sends a GET to the URL in the parameter `observer`, and waits for its answer; a report carries what the actor saw |
//! | `answer` | responds with what the actor saw |

use std::fmt::Write as _;
use std::io::Write as _;
use std::time::{Duration, Instant};

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    Fields, FutureIncomingResponse, IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingRequest,
    OutgoingResponse, ResponseOutparam, Scheme, http_error_code,
};
use wasip2::io::streams::{InputStream, OutputStream, StreamError};
use weft_guest_support::{Target, respond, sleep};

wasip2::http::proxy::export!(Scripted);

/// The byte at position `n` of a body is `n % PERIOD`.
const PERIOD: u64 = 251;

struct Scripted;

/// The fields are dropped in their order: a stream must be dropped before its body, and a body before its request.
struct Run {
    incoming: Option<(InputStream, IncomingBody)>,
    outgoing: Option<(OutputStream, OutgoingBody)>,
    sent: Option<FutureIncomingResponse>,
    response_out: Option<ResponseOutparam>,
    read: u64,
    written: u64,
    seen: String,
}

impl Guest for Scripted {
    fn handle(request: IncomingRequest, response_out: ResponseOutparam) {
        let target = Target::of(&request);
        let mut run = Run {
            incoming: request.consume().ok().and_then(opened),
            outgoing: None,
            sent: None,
            response_out: Some(response_out),
            read: 0,
            written: 0,
            seen: described(&request.headers()),
        };
        let observer = target.text("observer").unwrap_or_default();
        for step in target.text("steps").unwrap_or_default().split(',') {
            run.step(&step.split(':').collect::<Vec<_>>(), &target, &observer);
        }
    }
}

impl Run {
    fn step(&mut self, step: &[&str], target: &Target, observer: &str) {
        let number = |text: &str| text.parse::<u64>().expect("the argument is a number");
        match step {
            ["head", status, headers, length @ ..] => {
                let response = OutgoingResponse::new(fields(number(headers), length.first()));
                let status = status.parse().expect("the status is a number");
                response.set_status_code(status).expect("the status is valid");
                self.outgoing = response
                    .body()
                    .ok()
                    .and_then(|body| Some((body.write().ok()?, body)));
                ResponseOutparam::set(self.response_out.take().expect("there is one head"), Ok(response));
            }
            ["send", length @ ..] => {
                let path = target.text("path").unwrap_or_default();
                let request = request(&Method::Post, "target", &path, fields(1, length.first()));
                self.outgoing = request
                    .body()
                    .ok()
                    .and_then(|body| Some((body.write().ok()?, body)));
                self.sent = outgoing_handler::handle(request, None).ok();
                (self.incoming, self.seen) = (None, String::new());
            }
            ["read"] => self.read(u64::MAX, false),
            ["read", len] => self.read(number(len), false),
            ["echo"] => self.read(u64::MAX, true),
            ["drop"] => self.incoming = None,
            ["write", len] => {
                let end = self.written + number(len);
                self.write(&pattern(self.written, end));
            }
            ["finish", trailers @ ..] => {
                let (stream, body) = self.outgoing.take().expect("a body is being written");
                drop(stream);
                let _ = OutgoingBody::finish(body, trailers.first().map(|_| fields(2, None)));
            }
            ["sleep", millis] => sleep(Duration::from_millis(number(millis))),
            ["compute", rounds] => (0..number(rounds)).for_each(|round| _ = std::hint::black_box(round)),
            ["stream", millis] => {
                let (stream, _) = self.outgoing.as_ref().expect("a body is being written");
                while stream.blocking_write_and_flush(b".").is_ok() {
                    let began = Instant::now();
                    while began.elapsed() < Duration::from_millis(number(millis)) {}
                }
            }
            ["wait"] => ask(observer, "wait", ""),
            ["report"] => ask(observer, "report", &self.seen),
            ["answer"] => respond(
                self.response_out.take().expect("there is one head"),
                200,
                &self.seen,
            ),
            _ => panic!("the actor was asked to trap, or does not know the step {step:?}"),
        }
    }

    /// Whether a write fails after its reader has left depends on timing, so a failure is not reported.
    fn write(&mut self, bytes: &[u8]) {
        self.written += bytes.len() as u64;
        if let Some((stream, _)) = &mut self.outgoing {
            let _ = stream
                .write_all(bytes)
                .and_then(|()| std::io::Write::flush(stream));
        }
    }

    /// Reads until the body has had `end` bytes.
    fn read(&mut self, end: u64, is_echo: bool) {
        if let Some(sent) = self.sent.take() {
            sent.subscribe().block();
            match sent.get().and_then(Result::ok).expect("the response is ready") {
                Ok(response) => {
                    self.seen = format!("{} {}", response.status(), described(&response.headers()));
                    self.incoming = response.consume().ok().and_then(opened);
                }
                Err(code) => self.seen = format!("{code:?}"),
            }
        }
        while let Some((stream, _)) = self.incoming.as_ref().filter(|_| self.read < end) {
            match stream.blocking_read((end - self.read).min(64 << 10)) {
                Ok(bytes) => {
                    let from = self.read;
                    self.read += bytes.len() as u64;
                    if bytes != pattern(from, self.read) && !self.seen.ends_with(" other-bytes") {
                        self.seen += " other-bytes";
                    }
                    if is_echo {
                        self.write(&bytes);
                    }
                }
                Err(StreamError::Closed) => return self.read_trailers(),
                Err(StreamError::LastOperationFailed(error)) => {
                    let _ = write!(self.seen, " {:?}", http_error_code(&error));
                    return;
                }
            }
        }
        let _ = write!(self.seen, " read={}", self.read);
    }

    fn read_trailers(&mut self) {
        let Some((stream, body)) = self.incoming.take() else {
            return;
        };
        drop(stream);
        let trailers = IncomingBody::finish(body);
        trailers.subscribe().block();
        let trailers = trailers
            .get()
            .and_then(Result::ok)
            .expect("the trailers are ready");
        let trailers = trailers.map(|trailers| trailers.as_ref().map(described));
        let _ = write!(self.seen, " read={} end={trailers:?}", self.read);
    }
}

fn opened(body: IncomingBody) -> Option<(InputStream, IncomingBody)> {
    Some((body.stream().ok()?, body))
}

fn pattern(from: u64, to: u64) -> Vec<u8> {
    (from..to)
        .map(|at| u8::try_from(at % PERIOD).unwrap_or_default())
        .collect()
}

/// `count` headers whose names begin with `x-h`, and an optional `content-length`.
fn fields(count: u64, length: Option<&&str>) -> Fields {
    let numbered = (0..count).map(|n| (format!("x-h{n}"), n.to_string().into_bytes()));
    let length = length.map(|length| ("content-length".to_owned(), length.as_bytes().to_vec()));
    Fields::from_list(&numbered.chain(length).collect::<Vec<_>>()).expect("the headers are allowed")
}

/// The number of headers that begin with `x-h` and have their value, and the names of the others.
fn described(fields: &Fields) -> String {
    let is_numbered =
        |(name, value): &(String, Vec<u8>)| name.strip_prefix("x-h").map(str::as_bytes) == Some(value);
    let (numbered, others): (Vec<_>, Vec<_>) = fields.entries().into_iter().partition(is_numbered);
    let mut names: Vec<_> = others.into_iter().map(|(name, _)| name).collect();
    names.sort();
    format!("headers={}+{}", numbered.len(), names.join("+"))
}

fn request(method: &Method, authority: &str, path: &str, headers: Fields) -> OutgoingRequest {
    let request = OutgoingRequest::new(headers);
    let set = request
        .set_method(method)
        .and(request.set_scheme(Some(&Scheme::Http)))
        .and(request.set_authority(Some(authority)))
        .and(request.set_path_with_query(Some(path)));
    set.expect("the target is valid");
    request
}

/// `observer` is `HOST:PORT/ID`.
fn ask(observer: &str, what: &str, seen: &str) {
    let (authority, id) = observer.split_once('/').expect("the observer has an id");
    let headers = Fields::from_list(&[("seen".to_owned(), seen.into())]).expect("the header is allowed");
    let request = request(&Method::Get, authority, &format!("/{id}/{what}"), headers);
    if let Ok(response) = outgoing_handler::handle(request, None) {
        response.subscribe().block();
    }
}
