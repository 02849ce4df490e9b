//! Reports the route that axum has matched, before its handler runs.

use std::task::{Context, Poll};

use axum::Router;
use axum::extract::{MatchedPath, Request};
use tower_service::Service;

use crate::report;

/// Makes each route of `router` report itself.
pub(super) fn reporting(router: Router) -> Router {
    // `route_layer` panics for a router without routes.
    if router.has_routes() {
        router.route_layer(tower_layer::layer_fn(Reporting))
    } else {
        router
    }
}

#[derive(Clone)]
struct Reporting<S>(S);

impl<S: Service<Request>> Service<Request> for Reporting<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> S::Future {
        if let Some(route) = request.extensions().get::<MatchedPath>() {
            report::telemetry("route", route.as_str());
        }
        self.0.call(request)
    }
}
