//! Requests of clients that are not hosts: calls of actors, and for tools the admin API of one namespace.
//!
//! Any host accepts such a request, and routes it like a call from an actor. The name that a client declares is
//! recorded but never trusted. A client's only permission is the NATS permission to publish on a subject.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Method};
use tokio::time::Instant;
use weft_api::protocol::{ADDRESS, CONTINUATION, CONTINUATION_FUNCTION, PARTS};
use weft_compose::ActorName;
use weft_ingress::lattice_http::{request_of, response_of};
use weft_lattice::envelope::{Failure, FailureKind};
use weft_lattice::rpc::{CLIENT_CALLER, Call, CallOrigin, Invocation};
use weft_observability::Outcome;
use weft_observability::trace::{Name, Span};
use weft_runtime::call::remote::{NOT_HERE, failed, failure_of, path};
use weft_runtime::entry::{CallEnding, CallSource};
use weft_runtime::group::RemoteActor;
use weft_runtime::trace_context::wire_trace;

use crate::serve::continuation::Continuation;
use crate::serve::service::HostService;

/// How many characters of a client's declared name are recorded.
const DECLARED_LEN_MAX: usize = 64;

impl HostService {
    /// Handles a client's call of the actor that its subject names.
    pub(crate) async fn front(self: Arc<Self>, mut invocation: Invocation) -> Result<Bytes, Failure> {
        invocation.caller = format!("{CLIENT_CALLER}{}", declared(&invocation.caller));
        // Nested calls have their own share of the pool, which a client must not get by claiming to make one.
        invocation.hops = 0;
        // A client must not claim to be part of another request, or hide its calls from the error rates.
        if let Some(trace) = &mut invocation.trace {
            trace.span = None;
            trace.is_probe = false;
            trace.fault_marks = 0;
        }

        let state = self.state.load_full();
        let mesh = self.mesh.clone();
        let name = invocation.target.parse::<ActorName>().ok();
        let entry = name
            .as_ref()
            .map(|name| state.enter(name, CallSource::NatsClient));
        let entry = entry.unwrap_or_default();
        // A client must not choose the revision.
        invocation.revision = entry.canary_revision();
        let callee = entry.canary().or_else(|| state.callee(name.as_ref()?));

        let answered = match callee.map(|callee| state.other_hosts_for(callee)) {
            Some(Some(remote)) => {
                let span = self.span_of(
                    &invocation,
                    &remote.info.caller,
                    Name::function(&invocation.interface, &invocation.function),
                );
                let passed = pass(remote, &span, invocation).await;
                match &passed {
                    Ok(_) => span.end(Outcome::Ok, std::time::Instant::now()),
                    Err(failure) => failed(failure.clone()).end_span(&span),
                };
                // The actor is deployed, even if none of its hosts runs it yet.
                passed.map_err(|mut failure| {
                    if failure.detail.ends_with(NOT_HERE) {
                        failure.kind = FailureKind::Unavailable;
                    }
                    failure
                })
            }
            Some(None) => self.actor(invocation).await,
            None if state.is_initial() => Err(Failure::not_started(
                FailureKind::Unavailable,
                "the host that responded is still starting",
            )),
            None => {
                let detail = format!(
                    "no actor `{}` is deployed, according to the host that responded",
                    invocation.target
                );
                Err(Failure::not_started(FailureKind::NotFound, detail))
            }
        };

        entry.finish(CallEnding::of_reply(&answered).or_reported(weft_lattice::rpc::is_failure_reported()));
        mesh.clients.calls.count(answered.is_ok());
        answered
    }

    /// Handles a tool's request, which reaches one namespace.
    pub(crate) async fn tool(&self, invocation: Invocation) -> Result<Bytes, Failure> {
        let answered = self.ask(invocation).await;
        self.mesh.clients.admin_requests.count(answered.is_ok());
        answered
    }

    async fn ask(&self, invocation: Invocation) -> Result<Bytes, Failure> {
        let refused = |kind, detail: String| Failure::not_started(kind, detail);
        if invocation.interface == ADDRESS {
            return self.address();
        }

        let starting = || refused(FailureKind::Unavailable, "this host is still starting".to_owned());
        let api = self.api.get().ok_or_else(starting)?;
        // The lattice has compared the target with the subject.
        let namespace = invocation.target.split('/').next().unwrap_or_default();
        if invocation.function == CONTINUATION_FUNCTION {
            return self.rest(namespace, &invocation).await;
        }

        let mut request = request_of(&invocation.body, None)?.request;
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        if reads != (invocation.origin == CallOrigin::ApiRead) {
            let detail = format!(
                "{} {} is not a {}: send the request to the subject api.{}.{namespace}",
                request.method(),
                cut(request.uri().path()),
                if reads { "write" } else { "read" },
                if reads { "read" } else { "write" },
            );
            return Err(refused(FailureKind::Denied, detail));
        }

        let scope = HeaderValue::from_str(namespace)
            .map_err(|_| refused(FailureKind::Denied, "the namespace is invalid".to_owned()))?;
        request.headers_mut().insert(NAMESPACE, scope);
        let takes_parts = request.headers_mut().remove(PARTS).is_some();

        // The verified namespace comes first, because the end of the string may be truncated.
        let caller = format!("tool:{namespace} as {}", declared(&invocation.caller));
        let (mut head, body) = api(request, &caller).await.into_parts();

        let failed = |kind, detail| Failure {
            kind,
            may_have_started: !reads,
            detail,
        };
        let mut rest = Continuation::of(body);
        let len_max = crate::serve::continuation::part_len_max(&invocation);
        let part = rest.part(len_max).await;
        let part = part.map_err(|error| {
            let detail = format!("the response was interrupted: {error}");
            failed(FailureKind::Unavailable, detail)
        })?;

        if !rest.is_over() && !takes_parts {
            let detail = format!(
                "the response exceeds the message limit of {len_max} bytes, or is a stream: use a `weft` CLI of the \
                 host's version (which fetches responses in chunks), or request a single item by name, or use the \
                 NATS credentials of a host"
            );
            return Err(failed(FailureKind::Unavailable, detail));
        }

        if !rest.is_over() {
            let name = self
                .mesh
                .clients
                .continuations
                .store(namespace, rest)
                .ok_or_else(|| {
                    let detail = "the host is holding too many large responses that clients have not finished \
                        reading: try again";
                    failed(FailureKind::Overloaded, detail.to_owned())
                })?;
            head.headers
                .insert(CONTINUATION, self.mesh.continuation_header(&name));
        }

        Ok(response_of(&head, Some(part)))
    }
}

/// Forwards a call and keeps its id. The caller's name tells the next host that the call comes from a client.
async fn pass(remote: &RemoteActor, span: &Span, invocation: Invocation) -> Result<Bytes, Failure> {
    let reach = remote.reach().map_err(|error| failure_of(&error))?;
    let call = Call {
        idempotent: remote.is_idempotent(&invocation.interface, &invocation.function),
        revision: remote.revision,
        links: None,
        long_poll: false,
        target: invocation.target,
        interface: invocation.interface,
        function: invocation.function,
        body: invocation.body,
        deadline: invocation.deadline.min(Instant::now() + remote.limits().timeout),
        hops: invocation.hops,
        trace: Some(wire_trace(span)),
        caller: invocation.caller,
        stream: None,
    };
    let called = reach.client.call_as(&reach.targets, call, invocation.id);
    let answer = called.await?;
    if answer.reports_failure {
        weft_lattice::rpc::report_failure();
    }
    span.describe(|| [("weft.call.path", path(answer.ring).as_str().into())]);
    Ok(answer.body)
}

/// Truncates a client's declared name and removes its control characters.
fn declared(caller: &str) -> String {
    let printed = caller.chars().filter(|c| !c.is_control());
    printed.take(DECLARED_LEN_MAX).collect()
}

fn cut(text: &str) -> String {
    text.chars().take(DECLARED_LEN_MAX).collect()
}

/// The header that names the namespace.
pub const NAMESPACE: &str = "weft-namespace";
