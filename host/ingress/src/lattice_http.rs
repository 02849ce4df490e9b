//! Transfers HTTP requests and their responses between hosts.
//!
//! A short body that completes quickly is sent inline with its head, so that a simple request takes two messages. Any
//! other body is sent in pieces over the call's stream, as fast as the other side reads. The two bodies of an
//! exchange do not depend on each other. This module must not depend on how the requests are handled.

mod pieces;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::Error;
use weft_lattice::envelope::{Failure, FailureKind, Header, HttpRequest, HttpResponse};
use weft_lattice::rpc::{Answer, Call};
use weft_lattice::stream::{Duplex, Offer, Reader, Writer};
use weft_runtime::group::GroupClient;
use weft_runtime::invocation::{FrameworkRoute, ManifestRoute};

pub use self::pieces::PartialBody;
use self::pieces::{Incoming, send_body};

/// The interface of requests for actors.
pub const HTTP: &str = "weft:host/http@1.0.0";

/// A body that is transferred between hosts.
pub type HostBody = UnsyncBoxBody<Bytes, Error>;

/// A whole body.
pub fn whole(bytes: Bytes) -> HostBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// What happens to the rest of a request's body if its client leaves during the response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// The rest is dropped, because the client has broken it off.
    Cancels,
    /// The rest is delivered.
    IsIgnored,
}

/// Sends `request` to another host and returns the response. This function fills in the body and the stream of `call`.
///
/// # Errors
/// If there is no response.
pub async fn send<B>(
    reach: &GroupClient,
    call: Call,
    secure: bool,
    request: Request<B>,
) -> Result<(Response<HostBody>, Answer), Failure>
where
    B: Body<Data = Bytes, Error = Error> + Send + Unpin + 'static,
{
    exchange(
        reach,
        call,
        secure,
        request,
        (Leaving::Cancels, Duration::ZERO),
        None,
    )
    .await
}

/// Like [`send`], with a choice of what a client's leaving does. A body that is sent in pieces moves the deadline by `upload_max`,
/// because the other host follows its progress. `drain` is held until the request's body has been sent.
pub(crate) async fn exchange<B>(
    reach: &GroupClient,
    mut call: Call,
    secure: bool,
    request: Request<B>,
    (leaving, upload_max): (Leaving, Duration),
    drain: Option<TaskTrackerToken>,
) -> Result<(Response<HostBody>, Answer), Failure>
where
    B: Body<Data = Bytes, Error = Error> + Send + Unpin + 'static,
{
    let (head, body) = request.into_parts();
    let mut begun = PartialBody::of(body).await;
    let inline = begun.take_whole(
        reach
            .client
            .payload_len_max()
            .min(reach.targets.payload_len_max()),
    );
    let rest = inline.is_none().then_some(begun);
    if rest.is_some() {
        call.deadline += upload_max;
    }

    let request = HttpRequest {
        method: head.method.as_str().to_owned(),
        uri: head.uri.to_string(),
        secure,
        route: head
            .extensions
            .get()
            .map(|route: &ManifestRoute| (route.path.to_string(), route.is_stripped)),
        headers: headers_of(&head.headers),
        body: inline,
    };
    call.body = request
        .encode()
        .map_err(|error| Failure::not_started(FailureKind::Denied, error.to_string()))?;

    let (Duplex { reader, writer }, binder) = reach.streams.prepare();
    call.stream = Some(binder);
    let mut calling = std::pin::pin!(reach.client.call(&reach.targets, call));

    let mut unused = None;
    let mut upload = None;
    let answer = match rest {
        None => {
            unused = Some(writer);
            calling.await?
        }
        Some(body) => {
            let mut sending = Box::pin(send_body(writer, body));
            tokio::select! {
                biased;
                answered = &mut calling => {
                    let answer = answered?;
                    // The handler may still read, whether or not anybody reads its response.
                    let cancel = CancellationToken::new();
                    upload = (leaving == Leaving::Cancels).then(|| cancel.clone());
                    reach.streams.spawn(async move {
                        cancel.run_until_cancelled(sending).await;
                        drop(drain);
                    });
                    answer
                }
                () = &mut sending => calling.await?,
            }
        }
    };

    let response = decode_response(&answer, reader, unused, upload)?;
    Ok((response, answer))
}

/// Builds the response from the other host's `answer`, and releases the halves of the stream that its body does not need.
fn decode_response(
    answer: &Answer,
    reader: Reader,
    unused: Option<Writer>,
    upload: Option<CancellationToken>,
) -> Result<Response<HostBody>, Failure> {
    let malformed = |detail: String| Failure::started(FailureKind::Unavailable, detail);
    let head = HttpResponse::decode(&answer.body).map_err(|error| malformed(error.to_string()))?;

    let mut response = Response::new(());
    *response.status_mut() =
        StatusCode::from_u16(head.status).map_err(|error| malformed(error.to_string()))?;
    *response.headers_mut() = header_map(head.headers).map_err(malformed)?;
    if let Some(route) = head.route {
        response.extensions_mut().insert(FrameworkRoute(route.into()));
    }

    let body = match head.body {
        Some(body) => {
            match unused {
                Some(writer) => Duplex { reader, writer }.discard(),
                None => reader.discard(),
            }
            whole(body)
        }
        None => {
            unused.into_iter().for_each(Writer::finish_unused);
            let announced = response.headers().get(CONTENT_LENGTH);
            let announced = announced.and_then(|len| len.to_str().ok()?.parse().ok());
            let incoming = Incoming::new(reader).cancelling(upload, announced);
            StreamBody::new(Box::pin(incoming.frames())).boxed_unsync()
        }
    };
    Ok(response.map(|()| body))
}

/// A request that was received with a call.
pub struct IncomingRequest {
    /// The request.
    pub request: Request<HostBody>,
    /// Whether the client used TLS.
    pub secure: bool,
    /// The route of the manifest, if a client has sent the request to the other host.
    pub route: Option<ManifestRoute>,
    /// The way back for the response's body.
    pub stream: ResponseStream,
}

/// The stream of a call. It is accepted when it is first needed, so that a request that is not admitted can go to another host.
struct Halves {
    offer: Option<Offer>,
    reader: Option<Reader>,
    writer: Option<Writer>,
}

impl Halves {
    fn accepted(&mut self) -> &mut Self {
        if let Some(Ok(Duplex { reader, writer })) = self.offer.take().map(Offer::accept) {
            (self.reader, self.writer) = (Some(reader), Some(writer));
        }
        self
    }
}

/// The direction of a call's stream in which the response's body goes.
pub struct ResponseStream(Way);

enum Way {
    /// The request's body came inline.
    Alone(Option<Offer>),
    /// The request's body uses the other direction.
    Shared(Arc<Mutex<Halves>>),
}

impl ResponseStream {
    /// Accepts the stream, and returns the task that sends a body which is not sent inline.
    ///
    /// # Errors
    /// If the caller offers no stream.
    pub fn send<B>(self, body: PartialBody<B>) -> Result<impl Future<Output = ()>, Failure>
    where
        B: Body<Data = Bytes, Error = Error> + Unpin,
    {
        let (unused, writer) = match self.0 {
            Way::Alone(offer) => offer
                .and_then(|offer| offer.accept().ok())
                .map(|Duplex { reader, writer }| (reader, writer))
                .unzip(),
            Way::Shared(halves) => (None, halves.lock().accepted().writer.take()),
        };
        let detail = "the response body must be streamed, but the calling host did not offer a stream";
        let writer = writer.ok_or_else(|| Failure::started(FailureKind::Unavailable, detail))?;
        Ok(async move {
            send_body(writer, body).await;
            // The caller ends its direction when it has read the body, and this end stays open until then.
            if let Some(unused) = unused {
                unused.wait_for_end().await;
            }
        })
    }

    /// Ends the direction because the body is sent inline. The request's body can still be read.
    pub fn close(self) {
        if let Way::Shared(halves) = self.0
            && let Some(writer) = halves.lock().accepted().writer.take()
        {
            writer.finish_unused();
        }
    }
}

/// Decodes the request of a call, with its body.
///
/// # Errors
/// If it is malformed.
pub fn request_of(bytes: &Bytes, stream: Option<Offer>) -> Result<IncomingRequest, Failure> {
    let malformed = |detail: String| Failure::not_started(FailureKind::Denied, detail);
    let head = HttpRequest::decode(bytes).map_err(|error| malformed(error.to_string()))?;

    let mut request = Request::new(());
    *request.method_mut() =
        Method::from_bytes(head.method.as_bytes()).map_err(|error| malformed(error.to_string()))?;
    *request.uri_mut() = head
        .uri
        .parse::<Uri>()
        .map_err(|error| malformed(error.to_string()))?;
    *request.headers_mut() = header_map(head.headers).map_err(malformed)?;

    let (body, way) = match (head.body, stream) {
        (Some(body), stream) => (whole(body), Way::Alone(stream)),
        (None, Some(offer)) => {
            let halves = Arc::new(Mutex::new(Halves {
                offer: Some(offer),
                reader: None,
                writer: None,
            }));
            let way = Way::Shared(halves.clone());

            let frames = async move {
                let reader = halves.lock().accepted().reader.take();
                let incoming = reader.map(Incoming::new).ok_or(Error::HttpProtocolError);
                incoming.map(Incoming::frames)
            };
            let frames = stream::once(frames).try_flatten();
            (StreamBody::new(Box::pin(frames)).boxed_unsync(), way)
        }
        (None, None) => {
            return Err(malformed(
                "the HTTP message from the other host contains neither a body nor a stream for the body"
                    .to_owned(),
            ));
        }
    };

    Ok(IncomingRequest {
        request: request.map(|()| body),
        secure: head.secure,
        route: head.route.map(|(path, is_stripped)| ManifestRoute {
            path: path.into(),
            is_stripped,
        }),
        stream: ResponseStream(way),
    })
}

/// Encodes a response as the result of a call. Without `body`, the body follows over the stream.
pub fn response_of(head: &http::response::Parts, body: Option<Bytes>) -> Bytes {
    let response = HttpResponse {
        status: head.status.as_u16(),
        route: head
            .extensions
            .get()
            .map(|FrameworkRoute(route)| route.to_string()),
        headers: headers_of(&head.headers),
        body,
    };
    response.encode()
}

fn headers_of(headers: &HeaderMap) -> Vec<Header> {
    let owned = |(name, value): (&HeaderName, &HeaderValue)| {
        (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes()))
    };
    headers.iter().map(owned).collect()
}

/// Converts received headers. The error names an invalid header.
fn header_map(headers: Vec<Header>) -> Result<HeaderMap, String> {
    let mut map = HeaderMap::try_with_capacity(headers.len()).map_err(|error| error.to_string())?;
    for (name, value) in headers {
        let parsed = name
            .parse::<HeaderName>()
            .ok()
            .zip(HeaderValue::from_maybe_shared(value).ok());
        let (name, value) = parsed.ok_or_else(|| format!("the header {name:?} is not valid in HTTP"))?;
        map.try_append(name, value).map_err(|error| error.to_string())?;
    }
    Ok(map)
}
