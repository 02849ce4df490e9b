//! Decides which host handles a request to the admin API.
//!
//! Any host handles reads, because every host has a copy of the records. Changes are forwarded to the leader, so an
//! operator can use any host.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use futures::FutureExt as _;
use http_body_util::{BodyExt as _, Empty};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use wasmtime_wasi_http::Error;
use weft_api::protocol::HOST_TARGET;
use weft_api::{AnsweredBy, Operation};
use weft_ingress::lattice_http::{HostBody, send};
use weft_lattice::envelope::Failure;
use weft_lattice::rpc::Call;
use weft_mesh::serve::service::Api;
use weft_mesh::{Mesh, api_call};
use weft_runtime::group::GroupClient;

use super::forward;
use super::problem::Problem;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::member::Proofs;

/// The length of this header's value counts how often a request was forwarded. The count stops loops during an
/// election, when two controllers may each believe that the other is the leader.
pub(crate) const FORWARDED: &str = "weft-forwarded";
pub(crate) const FORWARDS_MAX: usize = 3;

/// Serves requests that other hosts, or commands on other machines, send to this host.
pub(crate) fn served(router: Router, mesh: Option<Arc<Mesh>>) -> Api {
    Arc::new(move |request: http::Request<HostBody>, caller: &str| {
        let proofs = mesh
            .as_ref()
            .map(|mesh| Proofs::of(request.headers(), &mesh.settings));
        let sender = Some(Sender::of_lattice(caller, proofs.unwrap_or_default()));
        let router = TowerToHyperService::new(router.clone());
        let request = request.map(Body::new);
        async move {
            let mut request: Request = request;
            request.extensions_mut().insert(sender);
            let answered = router.call(request).await;
            let response = answered.unwrap_or_else(|never| match never {});
            response.map(|body| body.map_err(|_| Error::HttpResponseIncomplete).boxed_unsync())
        }
        .boxed()
    })
}

/// Middleware that forwards a request to the leader or another controller if this host cannot handle it.
pub(crate) async fn forward_to_controller(
    State(admin): State<Admin>,
    request: Request,
    next: Next,
) -> Response {
    let Some(mesh) = admin.status.mesh.clone() else {
        return forward::handle_locally(&admin, request, next).await;
    };

    let answered_by = match Operation::find(request.method(), request.uri().path()) {
        Some(operation) => operation.answered_by,
        None if request.method().is_safe() => AnsweredBy::AnyHost,
        // The leader may run a later version that knows the route.
        None => AnsweredBy::Leader,
    };
    match answered_by {
        AnsweredBy::AnyHost => return next.run(request).await,
        AnsweredBy::Controller | AnsweredBy::LeaderIfReachable => {
            let (head, body) = request.into_parts();
            return match response_of(answered_by, &mesh, &head).await {
                Some(response) => response,
                None => next.run(Request::from_parts(head, body)).await,
            };
        }
        AnsweredBy::Leader | AnsweredBy::ComponentKeeper | AnsweredBy::RecordKeeper => {}
    }

    let is_component = answered_by == AnsweredBy::ComponentKeeper;
    let is_of_records = answered_by == AnsweredBy::RecordKeeper;
    // An import pushes components before records, so a controller that is waiting for records must accept components.
    let restores = mesh.controllers().status().is_some()
        && (is_of_records || is_component && mesh.records().empty_store_fault().is_some());

    // Look up the leader before the check below, because this controller may be elected during the lookup.
    let leader = if mesh.controllers().leads() || restores {
        None
    } else {
        match mesh.controllers().leader().await {
            None if is_of_records || is_component && mesh.controllers().status().is_none() => {
                mesh.controllers().empty_controller()
            }
            leader => leader,
        }
    };

    if mesh.controllers().leads() || restores {
        // An empty control store blocks changes, except for the requests that an operator uses to restore it.
        if !restores && let Some(reason) = mesh.records().settled_empty_store_fault().await {
            return Problem::new(StatusCode::SERVICE_UNAVAILABLE, "records", reason).into_response();
        }
        return forward::handle_locally(&admin, request, next).await;
    }

    forward::to_leader(&admin, &mesh, leader, request, next).await
}

/// Sends a read to the host that should answer it. Returns `None` if that is this host, or if no such host responds. This host then
/// answers from its local data.
pub(crate) async fn response_of(answered_by: AnsweredBy, mesh: &Mesh, head: &Parts) -> Option<Response> {
    if head.headers.contains_key(FORWARDED) {
        return None;
    }

    match answered_by {
        AnsweredBy::Controller => response_of_controller(mesh, head).await,
        AnsweredBy::LeaderIfReachable => response_of_leader(mesh, head).await,
        _ => None,
    }
}

/// Asks for the leader's view, such as its list of the controllers.
async fn response_of_leader(mesh: &Mesh, head: &Parts) -> Option<Response> {
    let leader = match mesh.controllers().status() {
        Some(_) if mesh.controllers().leads() => return None,
        Some(status) => mesh.host(&status.leader_name()?.parse().ok()?),
        None => mesh.wait_for_controller().await?,
    };

    let mut asked = Request::builder()
        .uri(head.uri.clone())
        .header("host", "localhost");
    // A plain host may reach a follower, which must forward once more. A controller's request is not forwarded again.
    if mesh.controllers().status().is_some() {
        asked = asked.header(FORWARDED, "+");
    }

    let asked = asked.body(Body::empty()).ok()?;
    let answered = forward_to_host(&*leader.reach()?, HOST_TARGET, mesh.name.as_str(), asked).await;
    answered.status().is_success().then_some(answered)
}

/// Asks for data that only controllers are sure to have: components, the newest records and the journal.
async fn response_of_controller(mesh: &Mesh, head: &Parts) -> Option<Response> {
    if mesh.controllers().status().is_some() {
        return None;
    }
    let reach = mesh.wait_for_controller().await?.reach()?;

    let mut asked = Request::from_parts(head.clone(), Empty::new().map_err(|never| match never {}));
    asked
        .headers_mut()
        .insert(FORWARDED, HeaderValue::from_static("+"));
    let sent = send(&reach, api_call(HOST_TARGET, mesh.name.as_str()), false, asked).await;
    sent.ok().map(|(response, _)| response.map(Body::new))
}

pub(crate) const CONTROLLER: &str = "the controller";

/// Passes a request on to another host, and returns its response.
pub(crate) async fn forward_to_host(
    reach: &GroupClient,
    target: &str,
    caller: &str,
    request: Request,
) -> Response {
    forward_to("the other host", reach, api_call(target, caller), request).await
}

/// Like [`forward_to_host`], but sends the given `call`. Error messages refer to the host as `whom`.
pub(crate) async fn forward_to(whom: &str, reach: &GroupClient, call: Call, request: Request) -> Response {
    let request = request.map(|body| Box::pin(body.map_err(|_| Error::HttpRequestDenied)));
    match send(reach, call, false, request).await {
        Ok((response, _)) => response.map(Body::new),
        Err(failure) => unanswered(whom, &failure).into_response(),
    }
}

pub(crate) fn unanswered(whom: &str, failure: &Failure) -> Problem {
    let detail = format!("{whom} did not respond: {failure}");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
        .with(|document| document.may_have_started = Some(failure.may_have_started))
}
