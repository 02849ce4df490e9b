//! Traces the admin requests that change something, on each host that they pass.

use std::sync::LazyLock;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use tracing::Instrument as _;
use weft_control_plane::mesh::NAMESPACE;
use weft_observability::step;
use weft_observability::trace::step::{fail, join};

use super::problem::DETAIL;
use crate::admin::served_routes;

/// Routes that change nothing in the control plane. A call of an actor is traced as a request.
const UNTRACED: [&str; 3] = ["/v1/call", "/v1/stores", "/v1/files/blocks"];

/// Middleware that runs a request within a step. Reads are not traced, because the console repeats them constantly.
pub(crate) async fn trace(mut request: Request, next: Next) -> Response {
    let route = (!request.method().is_safe())
        .then(|| route_of(request.uri().path()))
        .flatten();
    let Some(route) = route.filter(|route| !UNTRACED.contains(route)) else {
        return next.run(request).await;
    };
    let method = request.method().as_str();
    let step = step!(
        "admin request",
        otel.name = format!("{method} {route}"),
        otel.kind = "server",
        http.request.method = method,
        http.route = route,
        http.response.status_code = tracing::field::Empty,
        weft.namespace = request
            .headers()
            .get(NAMESPACE)
            .and_then(|namespace| namespace.to_str().ok()),
    );
    join(&step, request.headers_mut());
    let response = next.run(request).instrument(step.clone()).await;
    let status = response.status();
    step.record("http.response.status_code", i64::from(status.as_u16()));
    if status.is_server_error() {
        let detail = response
            .headers()
            .get(DETAIL)
            .and_then(|detail| detail.to_str().ok());
        fail(&step, detail.unwrap_or(status.as_str()));
    }
    response
}

/// The route of `path`, in which parameters are placeholders.
fn route_of(path: &str) -> Option<&'static str> {
    static ROUTES: LazyLock<Vec<&str>> = LazyLock::new(|| served_routes().map(|route| route.path).collect());
    let has_parameter = |route: &&&str| {
        route
            .split_once('{')
            .is_some_and(|(start, _)| path.starts_with(start))
    };
    let exact = ROUTES.iter().find(|route| **route == path);
    exact.or_else(|| ROUTES.iter().find(has_parameter)).copied()
}
