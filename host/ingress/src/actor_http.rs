//! Delivers the HTTP requests of an actor to another actor, on this host or on another, without a socket.
//!
//! Such a request is a nested call: it uses the caller's snapshot, and counts towards the limit on chains of calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use tokio_util::task::AbortOnDropHandle;
use wasmtime_wasi_http::WasiBody;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use weft_observability::metrics::{HttpRequest, RequestResult, Upload};
use weft_observability::trace::{Name, Span};
use weft_runtime::actor_http::ActorHttp;
use weft_runtime::callee::Callee;
use weft_runtime::entry::{CallEnding, CallSource};
use weft_runtime::error::{CallError, ErrorKind};
use weft_runtime::invocation::Invocation;
use weft_runtime::link::hosts::HostChoice;

use super::IngressLimits;
use super::answer::problem;
use super::body::{RequestBody, ResponseBody};
use super::forward::{Sender, forward};
use super::invoke::{GuestTasks, answer};

pub struct ActorRequests {
    pub tasks: GuestTasks,
    pub limits: IngressLimits,
}

impl ActorHttp for ActorRequests {
    fn send<'a>(
        &'a self,
        caller: &'a Invocation,
        callee: Callee,
        span: &'a Span,
        request: Request<WasiBody>,
        hosts: Option<&'a mut HostChoice<'_>>,
    ) -> BoxFuture<'a, Result<Response<WasiBody>, CallError>> {
        async move {
            let name = &caller.state.info(callee).name;
            let upload = (!request.body().is_end_stream()).then(Upload::begin);
            let entry = caller
                .state
                .enter(name, CallSource::Actor(&caller.actor.name))
                .with_upload(upload.as_ref());
            let callee = entry.canary().unwrap_or(callee);
            let response = self
                .deliver(caller, callee, span, (request, upload.clone()), hosts)
                .await;

            let status = response
                .as_ref()
                .map_or(StatusCode::BAD_GATEWAY, Response::status);
            let (status, waited) = Upload::excuse(upload.as_deref(), status.as_u16(), Duration::ZERO);
            entry.finish(CallEnding::of_request(RequestResult::of(status, waited)));

            let response = response.map_err(|error| error.shown_to(caller.actor.name.app_prefix(), name));
            Ok(response?.map(|body| body.boxed_unsync()))
        }
        .boxed()
    }
}

impl ActorRequests {
    async fn deliver(
        &self,
        caller: &Invocation,
        callee: Callee,
        span: &Span,
        (mut request, upload): (Request<WasiBody>, Option<Arc<Upload>>),
        mut hosts: Option<&mut HostChoice<'_>>,
    ) -> Result<Response<ResponseBody>, CallError> {
        let info = caller.state.info(callee);
        let announced = request
            .headers()
            .get(CONTENT_LENGTH)
            .and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
        if announced.is_some_and(|len| len > info.limits.request_body_bytes) {
            let detail = "the request's body exceeds this actor's size limit";
            return Ok(problem(
                StatusCode::PAYLOAD_TOO_LARGE,
                "body-too-large",
                detail,
                None,
            ));
        }

        let is_same_app = info.name.app_prefix() == caller.actor.name.app_prefix();
        // A caller without `push` may pass on the headers of a client, which the host has not checked.
        let routes = &caller.state.routes;
        if routes.has_push(&info.name)
            && !(is_same_app && routes.has_push(&caller.actor.name))
            && let Err(refusal) = super::push::reject_forgery(request.headers_mut())
        {
            return Ok(refusal.into_response());
        }
        if !is_same_app {
            // Only the host and the callee's own app may vouch for claims.
            weft_web::jwt::remove_claims(request.headers_mut());
            crate::invoker::remove_agent_of_host(request.headers_mut());
        }

        let secure = request.uri().scheme() == Some(&http::uri::Scheme::HTTPS);
        if let Some(Ok(host)) = request
            .uri()
            .authority()
            .map(|host| HeaderValue::from_str(host.as_str()))
        {
            request.headers_mut().insert(HOST, host);
        }
        let mut request = request.map(|body| RequestBody::of_host(body, info.clone(), &self.limits));
        request.body_mut().upload.clone_from(&upload);

        let others = caller
            .state
            .hosts_for_call(callee, caller.consistency.get(), hosts.as_deref_mut())?;
        let at = match (others, callee) {
            (None, Callee::Local(at)) => at,
            (None, Callee::Remote(_)) => return Err(CallError::refused(ErrorKind::Unavailable, None)),
            (Some(remote), _) => {
                let reach = hosts.map(|hosts| hosts.reach(remote)).transpose();
                let sender = Sender {
                    name: caller.actor.name.as_str(),
                    hops: caller.next_hop()?,
                    consistency: caller.consistency.get(),
                    reach: reach.inspect_err(|error| remote.record_if_unreached(error, span))?,
                };
                let response = forward(&self.tasks, remote, span, sender, secure, request).await;
                return response.inspect_err(|error| remote.record_if_unreached(error, span));
            }
        };

        let call = caller.child(at, span, &Name::request(request.method()), None)?;
        let tasks = self.tasks.clone();
        let scheme = if secure { Scheme::Https } else { Scheme::Http };
        // The callee runs in its own task, because it must not be polled inside the caller's store.
        let answered = self.tasks.tracker.spawn(async move {
            let measured = HttpRequest::new(request.method(), secure);
            let response = answer(&tasks, &call, scheme, Box::new(request)).await?;
            let (status, _) = Upload::excuse(upload.as_deref(), response.status().as_u16(), Duration::ZERO);
            call.actor
                .metrics
                .record_http(measured, status, call.span.respond(status, Instant::now()));
            Ok(response)
        });

        AbortOnDropHandle::new(answered)
            .await
            .map_err(|error| CallError {
                source: Some(error.into()),
                ..CallError::started(ErrorKind::Unavailable)
            })?
    }
}
