//! Forwards requests to actors that run on other hosts.
//!
//! Owns the conversion of a received request to the call that carries it, and back. The actor's limits are applied
//! where it runs; here, the call itself only enforces the deadline.

use std::sync::Arc;
use std::time::Instant;

use http::{Request, Response};
use http_body::Body as _;
use weft_capabilities::sql::consistency::Consistency;
use weft_lattice::rpc;
use weft_observability::Outcome;
use weft_observability::metrics::ShedReason;
use weft_observability::trace::Span;
use weft_runtime::call::remote::{failed, path};
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::group::{GroupClient, RemoteActor};
use weft_runtime::invocation::{Caller, FrameworkRoute};
use weft_runtime::record::Record;
use weft_runtime::standbys::RemoteWrites;
use weft_runtime::trace_context::wire_trace;

use super::body::{RequestBody, ResponseBody};
use super::invoke::GuestTasks;
use super::transfers::Transfer;
use crate::lattice_http::{HTTP, Leaving, exchange};

/// The origin of a forwarded request.
pub(crate) struct Sender<'a> {
    /// The name of the calling actor, or `http` for a client.
    pub name: &'a str,
    /// The number of calls that led to the request.
    pub hops: u8,
    /// The writes that the request must see.
    pub consistency: Option<&'a Arc<Consistency>>,
    /// The hosts that the sender's link has chosen. By default, all hosts of the actor are candidates.
    pub reach: Option<Arc<GroupClient>>,
}

impl<'a> Sender<'a> {
    /// A client of this host's listeners.
    pub(crate) fn client(consistency: Option<&'a Arc<Consistency>>) -> Self {
        Self {
            name: "http",
            hops: 0,
            consistency,
            reach: None,
        }
    }
}

/// Sends `request` to `remote`. Dropping the future tells that host that the client has left. If the actor ignores such clients, the
/// request is still delivered.
///
/// # Errors
/// [`CallError`]
pub(crate) async fn forward(
    tasks: &GuestTasks,
    remote: &RemoteActor,
    span: &Span,
    sender: Sender<'_>,
    secure: bool,
    request: Request<RequestBody>,
) -> Result<Response<ResponseBody>, CallError> {
    let reach = sender.reach.map_or_else(|| remote.reach(), Ok)?;
    let deadline = span.started() + remote.limits().timeout;
    let mut call = rpc::Call {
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
        links: remote.links,
        long_poll: false,
        stream: None,
    };

    let writes = RemoteWrites::begin(sender.consistency, &mut call);
    let drain = Some(tasks.tracker.token());
    let upload_max = remote
        .limits()
        .stream_timeout
        .saturating_sub(remote.limits().timeout);
    let answered = if remote.limits().ignore_client_abort == Some(true) {
        let sent = async move {
            exchange(
                &reach,
                call,
                secure,
                request,
                (Leaving::IsIgnored, upload_max),
                drain,
            )
            .await
        };
        let detached = tasks
            .tracker
            .spawn(tasks.abort.clone().run_until_cancelled_owned(sent));
        detached
            .await
            .ok()
            .flatten()
            .ok_or(CallError::started(ErrorKind::Unavailable))?
    } else {
        exchange(
            &reach,
            call,
            secure,
            request,
            (Leaving::Cancels, upload_max),
            drain,
        )
        .await
    };
    writes.end(answered.as_ref().map(|(_, answer)| answer));
    let (mut response, answer) = answered.map_err(failed)?;

    let route = response.extensions_mut().remove::<FrameworkRoute>();
    if let Some(FrameworkRoute(route)) = route.filter(|_| sender.hops == 0) {
        span.set_route(route);
    }
    if answer.ring == rpc::Ring::Far {
        weft_providers::usage::note_far();
    }
    span.describe(|| [("weft.call.path", path(answer.ring).as_str().into())]);

    let mut response = response.map(ResponseBody::finished);
    if sender.hops == 0 && response.body().size_hint().exact().is_none() {
        response.body_mut().transfer = Some(Transfer::begin());
    }
    Ok(response)
}

/// Sends a request that this host has shed to another host of its actor. A request that was forwarded already is rejected,
/// because its sender chooses the next host.
///
/// # Errors
/// [`CallError`]
pub(crate) async fn move_on(
    tasks: &GuestTasks,
    record: Record,
    reason: ShedReason,
    secure: bool,
    mut request: Request<RequestBody>,
) -> Result<Response<ResponseBody>, CallError> {
    let call = record.call.clone();
    let is_forwarded = matches!(call.caller, Some(Caller::Remote(_)));
    let Some(remote) = call.target().other_hosts().filter(|_| !is_forwarded) else {
        return Err(record.shed(reason));
    };

    record.move_on(reason);
    match call.activity.manifest_route() {
        Some(route) => drop(request.extensions_mut().insert(route)),
        // The other host records the server span of a request from an actor.
        None => call.span.set_internal(),
    }

    let consistency = call.consistency.get();
    let sender = call
        .caller
        .as_ref()
        .map_or(Sender::client(consistency), |caller| Sender {
            name: caller.as_str(),
            hops: call.hops,
            consistency,
            reach: None,
        });

    let response = forward(tasks, remote, &call.span, sender, secure, request).await;
    match &response {
        Ok(_) => call.span.end(Outcome::Ok, Instant::now()),
        Err(error) => error.end_span(&call.span),
    };
    response
}
