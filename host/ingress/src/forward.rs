//! Forwards requests to actors that run on other hosts.
//!
//! Owns the conversion of a received request to the call that carries it, and back. The actor's limits are applied
//! where it runs; here, the call itself only enforces the deadline.

use http::{Request, Response};
use weft_lattice::rpc;
use weft_observability::trace::Span;
use weft_runtime::call::remote::{failed, path};
use weft_runtime::error::CallError;
use weft_runtime::group::RemoteActor;
use weft_runtime::trace_context::wire_trace;

use super::body::{RequestBody, ResponseBody};
use crate::lattice_http::{HTTP, send};

/// The origin of a forwarded request.
pub(crate) struct Sender<'a> {
    /// The name of the calling actor, or `http` for a client.
    pub name: &'a str,
    /// The number of calls that led to the request.
    pub hops: u8,
}

impl Sender<'_> {
    /// A client of this host's listeners.
    pub(crate) const CLIENT: Self = Self {
        name: "http",
        hops: 0,
    };
}

/// Sends `request` to `remote`. Dropping the future ends the guest there: hyper does so when the client disconnects.
///
/// # Errors
/// [`CallError`]
pub(crate) async fn forward(
    remote: &RemoteActor,
    span: &Span,
    sender: Sender<'_>,
    secure: bool,
    request: Request<RequestBody>,
) -> Result<Response<ResponseBody>, CallError> {
    let reach = remote.reach()?;
    let deadline = span.started() + remote.limits().timeout;
    let call = rpc::Call {
        target: remote.info.name.as_str().to_owned(),
        interface: HTTP.to_owned(),
        function: "handle".to_owned(),
        body: bytes::Bytes::new(),
        deadline: deadline.into(),
        hops: sender.hops,
        trace: Some(wire_trace(span)),
        caller: sender.name.to_owned(),
        // An actor may not be idempotent even if the HTTP method is (RFC 9110, section 9.2.2).
        idempotent: false,
        revision: remote.revision,
        long_poll: false,
        stream: None,
    };
    let (response, answer) = send(&reach, call, secure, request).await.map_err(failed)?;
    span.describe(|| [("weft.call.path", path(answer.ring).as_str().into())]);
    Ok(response.map(ResponseBody::finished))
}
