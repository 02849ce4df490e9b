//! Forwards changes to the leader.
//!
//! The first host that receives a change gives it a request id, unless it has one. If the leader stops responding, that
//! host resends the change to the next leader with the same id. The leader uses the id to apply the change only once.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep};
use weft_api::protocol::is_for_another_host;
use weft_api::protocol::{HOST_TARGET, REQUEST_ID};
use weft_api::{AnsweredBy, Changed, Operation, Repeat};
use weft_control_plane::deploy::repeat::{RequestId, with_id};
use weft_ingress::lattice_http::send;
use weft_lattice::envelope::{Failure, FailureKind};
use weft_mesh::{Mesh, api_call, reach_soon};
use weft_runtime::group::HostGroup;

use super::body;
use super::lattice::{CONTROLLER, FORWARDED, FORWARDS_MAX, forward_to, unanswered};
use super::problem::Problem;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::revocation;
use crate::admin::security::scope::Scope;

/// How long a change is retried after the leader stops responding. This covers several elections.
const REPEAT_MAX: Duration = Duration::from_secs(15);
/// The pause between retries.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// Whether requests to this route are deduplicated by request id, so that they are safe to resend.
fn is_deduplicated(request: &Request) -> bool {
    Operation::find(request.method(), request.uri().path())
        .is_some_and(|operation| operation.repeat == Repeat::ById)
}

/// Handles a change on this host, which is the leader or a single host. A duplicate gets the result of the original.
pub(crate) async fn handle_locally(admin: &Admin, request: Request, next: Next) -> Response {
    let control = &*admin.services.mover.control;
    if let Err(problem) = revocation::check_on_leader(control, request.headers()).await {
        return problem.into_response();
    }
    let id = RequestId::of(request.headers());
    let Some(id) = id.filter(|_| is_deduplicated(&request)) else {
        return next.run(request).await;
    };
    let scope = match Scope::of(request.headers()) {
        Ok(scope) => scope,
        Err(problem) => return problem.into_response(),
    };
    match admin.services.deployer.previous_result(id).await {
        Ok(None) => {}
        Ok(Some(deployed)) => return Json(Changed::from(scope.shown(deployed))).into_response(),
        Err(error) => return Problem::of_change(&error.into(), "").into_response(),
    }
    with_id(id, next.run(request)).await
}

/// Forwards a change to `leader`, and retries with the next leader if there is no response.
pub(crate) async fn to_leader(
    admin: &Admin,
    mesh: &Mesh,
    mut leader: Option<Arc<HostGroup>>,
    mut request: Request,
    next: Next,
) -> Response {
    let passed = request
        .headers()
        .get(FORWARDED)
        .map_or(0, |value| value.as_bytes().len());
    if passed >= FORWARDS_MAX {
        return no_controller(mesh);
    }
    if let Ok(value) = HeaderValue::from_str(&"+".repeat(passed + 1)) {
        request.headers_mut().insert(FORWARDED, value);
    }

    let sender = request.extensions().get::<Option<Sender>>().cloned().flatten();
    if let Some(sender) = &sender {
        sender.add_proofs(request.headers_mut(), &mesh.settings);
    }
    let caller = format!("{} at {}", sender.as_ref().map_or("?", Sender::as_str), mesh.name);

    let operation = Operation::find(request.method(), request.uri().path());
    let is_streamed = operation.is_some_and(|operation| operation.answered_by != AnsweredBy::Leader);
    if passed > 0 || is_streamed {
        let Some(reach) = reach(leader).await else {
            return no_controller(mesh);
        };
        return forward_to(CONTROLLER, &reach, api_call(HOST_TARGET, &caller), request).await;
    }

    let is_deduplicated = is_deduplicated(&request);
    let (mut head, body) = request.into_parts();
    if is_deduplicated && RequestId::of(&head.headers).is_none() {
        head.headers.insert(REQUEST_ID, RequestId::random().header());
    }
    let body = match body::read(body, body::JSON_LEN_MAX).await {
        Ok(body) => Bytes::from(body),
        Err(problem) => return problem.into_response(),
    };

    let mut silent: Option<(Instant, Failure)> = None;
    loop {
        if let Some(reach) = reach(leader.take()).await {
            let request = request_of(&head, &body).map(|body| body.map_err(|never| match never {}));
            match send(&reach, api_call(HOST_TARGET, &caller), false, request).await {
                Ok((response, _)) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    let (head, problem) = response.map(Body::new).into_parts();
                    let problem = body::read(problem, body::JSON_LEN_MAX).await.unwrap_or_default();
                    if !is_for_another_host(&problem) {
                        return Response::from_parts(head, problem.into());
                    }
                    let since = silent.as_ref().map_or_else(Instant::now, |(since, _)| *since);
                    let failure = Failure::not_started(FailureKind::Unavailable, "the leader is stopping");
                    silent = Some((since, failure));
                }
                Ok((response, _)) => return response.map(Body::new),
                Err(failure) if failure.may_have_started && !is_deduplicated => {
                    return unanswered(CONTROLLER, &failure).into_response();
                }
                Err(failure) => {
                    let since = silent.as_ref().map_or_else(Instant::now, |(since, _)| *since);
                    silent = Some((since, failure));
                }
            }
        }

        match &silent {
            None => return no_controller(mesh),
            Some((since, failure)) if since.elapsed() >= REPEAT_MAX => {
                return unanswered(CONTROLLER, failure).into_response();
            }
            Some((_, failure)) => {
                tracing::debug!(%failure, "a controller did not respond: sending the change to the next one");
            }
        }

        sleep(REPEAT_INTERVAL).await;
        leader = mesh.controllers().leader().await;
        if mesh.controllers().leads() {
            return handle_locally(admin, request_of(&head, &body).map(Body::new), next).await;
        }
    }
}

type Whole = http_body_util::Full<Bytes>;

fn request_of(head: &Parts, body: &Bytes) -> http::Request<Whole> {
    http::Request::from_parts(head.clone(), Whole::new(body.clone()))
}

async fn reach(leader: Option<Arc<HostGroup>>) -> Option<Arc<weft_runtime::group::GroupClient>> {
    reach_soon(leader.as_deref()?).await
}

fn no_controller(mesh: &Mesh) -> Response {
    let detail = mesh.fault().unwrap_or_else(|| {
        "no controller can be reached, and changes need a controller: try again when a controller is \
         available"
            .to_owned()
    });
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no-controller", detail).into_response()
}
