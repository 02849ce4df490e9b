//! The state of a route that needs more than a call of its actor. `host/ingress/src/web.rs` serves such a route.

use std::sync::Arc;

use weft_compose::RouteRecord;
use weft_observability::ActorMetrics;
use weft_web::files::FileServer;
use weft_web::jwt::KeySet;
use weft_web::overrides::Overrides;
use weft_web::rate_limit::Limiter;

/// A route with options, or a route whose actor has another route that must not be bypassed.
pub struct WebRoute {
    /// The route as it was deployed.
    pub record: RouteRecord,
    /// The [name](RouteRecord::target_name) of its target.
    pub name: Arc<str>,
    /// The metrics of its target.
    pub metrics: Arc<ActorMetrics>,
    /// Its static files; `None` if it has none, or if they could not be loaded.
    pub files: Option<FileServer>,
    /// Its `responseHeaders`.
    pub overrides: Overrides,
    /// The counts of its rate limit, which outlive the snapshot.
    pub limiter: Option<Arc<Limiter>>,
    /// The keys that verify its tokens, which outlive the snapshot.
    pub keys: Option<Arc<KeySet>>,
    /// Whether any route of its actor has `push`, so that the actor trusts the headers and events of GRIP.
    pub speaks_grip: bool,
}

impl WebRoute {
    /// The prefix `NAMESPACE/APP/` of the names in the route's app.
    pub fn app_prefix(&self) -> &str {
        self.name.trim_end_matches(|c| c != '/')
    }
}
