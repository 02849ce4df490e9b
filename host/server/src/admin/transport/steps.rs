//! Traces the admin requests that change something, on each host that they pass.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use tracing::Instrument as _;
use weft_api::Operation;
use weft_api::protocol::DETAIL;
use weft_mesh::NAMESPACE;
use weft_observability::step;
use weft_observability::trace::step::{fail, join};

/// Middleware that runs a request within a step.
pub(crate) async fn trace(mut request: Request, next: Next) -> Response {
    let operation = Operation::find(request.method(), request.uri().path());
    let Some(route) = operation
        .filter(|operation| operation.is_traced)
        .map(|operation| operation.path)
    else {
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
