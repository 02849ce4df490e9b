//! HTTP servers for operators, probes and metrics scrapers.
//!
//! The monitor (`/metrics`, `/live`, `/ready`) is read-only and open to every client that reaches its address. The
//! admin API (docs/reference/api.md, docs/openapi.json) listens on a unix socket that only the host's user can open, and
//! optionally on TCP, where it requires a token.
//!
//! An admin request is authenticated ([`security::access`]), checked against the sender's scope ([`scope`]), and forwarded to the
//! leader if necessary ([`lattice`]). Handlers read the state that the reconciler applied last ([`apps::views`]), write
//! records ([`changes`]) or call functions ([`invoke`]). They must not depend on how the desired state is applied.

mod apps;
mod data;
pub mod members;
mod observe;
mod security;
pub mod transport;

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwap;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::routing::{MethodFilter, MethodRouter, get, on};
use axum::{Extension, Router, middleware};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use weft_control_plane::command::ProviderProcesses;
use weft_control_plane::data::{DataDir, socket_address};
use weft_control_plane::deploy::Deployer;
use weft_control_plane::leader::Leader;
use weft_control_plane::mesh::service::Api;
use weft_control_plane::secret::Vault;
use weft_control_plane::shutdown::Shutdown;
use weft_engine::admission::PoolSlots;
use weft_observability::init::{Scraper, TextFormat};
use weft_observability::trace::Tracer;
use weft_operations::moves::Mover;

use self::apps::uploads::Uploads;
use self::apps::{
    artifacts, changes, faults, invoke, links, placements, revisions, rollouts, schedules, views,
};
use self::data::{backups, jobs, messages, migrations, stores};
use self::members::{archive, controller, controllers, hosts};
use self::observe::{conditions, diagnostics, events, logs, profile, recordings, spy, stats, traces};
use self::security::access::{Guard, authorize};
pub use self::security::member::MEMBER;
use self::security::{confinement, policies, quotas, rights, scope, secrets, tokens};
use self::transport::problem::Problem;
use self::transport::server::Listener;
use self::transport::{currency, lattice, server, steps};
use crate::logs::LogBuffer;
use crate::monitoring::Monitoring;
pub use crate::query::with_query;
use crate::status::HostStatus;

/// The OpenAPI document that `/v1/openapi.json` returns.
static DOCUMENT: LazyLock<String> = LazyLock::new(|| weft_api::document().to_string());

/// The parts of a host that the admin API reads and changes.
pub(crate) struct Services {
    /// The snapshot that new invocations use.
    pub(crate) state: Arc<ArcSwap<weft_runtime::snapshot::Snapshot>>,
    /// The slots of the instance pool, by app.
    pub(crate) pool_slots: PoolSlots,
    /// Makes changes, and knows the desired state.
    pub(crate) deployer: Deployer,
    /// Migrates providers' data.
    pub(crate) mover: Mover,
    /// Backs up and restores providers' files.
    pub(crate) backups: weft_operations::backup::Backups,
    /// Reports on rollouts and runs schedules.
    pub(crate) leader: Leader,
    /// Has the key that secrets are sealed to.
    pub(crate) vault: Arc<Vault>,
    /// Stores and rehearses recordings.
    pub(crate) recordings: Arc<weft_operations::recording::Recordings>,
    /// Starts spans and retains the recent ones.
    pub(crate) tracer: Tracer,
    /// The host's periodic measurements.
    pub(crate) monitoring: Arc<Monitoring>,
    /// The processes of external providers, in a lattice.
    pub(crate) commands: Option<Arc<ProviderProcesses>>,
}

/// The admin API could not be started. The message names the file that caused the failure.
#[derive(Debug, thiserror::Error)]
#[error("failed to {act} {}", path.display())]
pub struct AdminError {
    act: &'static str,
    path: PathBuf,
    #[source]
    source: io::Error,
}

/// Serves `/metrics`, `/live` and `/ready` until the host has drained, so that clients can observe the drain.
pub(crate) fn serve_monitor(
    listener: TcpListener,
    scraper: Scraper,
    status: Arc<HostStatus>,
    shutdown: &Shutdown,
) {
    let ready = move || async move {
        match status.readiness() {
            Ok(()) => (StatusCode::OK, "ready\n"),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
        }
    };
    let metrics = move |headers: HeaderMap| async move {
        let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
        let format = TextFormat::accepted(accept.unwrap_or_default());
        let text = tokio::task::spawn_blocking(move || scraper.render(format))
            .await
            .unwrap_or_default();
        ([(CONTENT_TYPE, format.content_type())], text)
    };
    let router = Router::new()
        .route("/live", get(|| async { "live\n" }))
        .route("/ready", get(ready))
        .route("/metrics", get(metrics));
    server::serve(Listener::Tcp(listener), router, shutdown);
}

/// Serves the admin API on the data folder's socket, and on `tcp` with the token in the data folder.
///
/// The returned [`Api`] serves the same routes to other hosts.
///
/// # Errors
/// [`AdminError`] if the socket or the token can't be made.
pub(crate) fn serve_admin(
    data: &DataDir,
    tcp: Option<(TcpListener, Option<TlsAcceptor>)>,
    status: Arc<HostStatus>,
    services: Arc<Services>,
    logs: LogBuffer,
    shutdown: &Shutdown,
) -> Result<Api, AdminError> {
    let (control, mesh) = (services.mover.control.clone(), status.mesh.clone());
    let uploads = Uploads::default();
    shutdown
        .servers
        .spawn(uploads.clone().sweep(shutdown.end.clone()));
    let admin = Admin {
        status,
        services,
        uploads,
        confinement: confinement::Confinement::default(),
        logs,
        shutdown: shutdown.clone(),
        pushes: Arc::new(Semaphore::new(changes::PUSHES_MAX)),
    };
    let router = router().with_state(admin.clone());
    let router = router.layer(middleware::from_fn_with_state(admin.clone(), currency::qualify));
    let router = router.layer(middleware::from_fn_with_state(
        admin,
        lattice::forward_to_controller,
    ));
    let router = router.layer(middleware::from_fn(steps::trace));
    let router = router.layer(middleware::from_fn(scope::check));
    let router = router
        .clone()
        .layer(Extension(observe::problems::OwnRoutes(router)));

    let socket = data.admin_socket();
    let failed = |act| {
        let path = socket.clone();
        move |source| AdminError { act, path, source }
    };
    // A killed host leaves its socket behind. Removing it is safe because this host holds the data folder's lock.
    let _ = std::fs::remove_file(&socket);
    let (_folder, address) = socket_address(&socket).map_err(failed("listen on"))?;
    let unix = UnixListener::bind(&address).map_err(failed("listen on"))?;
    std::fs::set_permissions(&socket, std::fs::Permissions::from_mode(0o600)).map_err(failed("protect"))?;
    server::serve(Listener::Unix(unix), router.clone(), shutdown);

    if let Some((tcp, tls)) = tcp {
        let path = data.path().join("admin.token");
        let token = data.admin_token().map_err(|source| AdminError {
            act: "create the admin token file",
            path,
            source,
        })?;
        let guard = Arc::new(Guard {
            token,
            control,
            mesh: mesh.clone(),
            is_encrypted: tls.is_some(),
        });
        let over_tcp = router
            .clone()
            .layer(middleware::from_fn_with_state(guard, authorize));
        let listener = match tls {
            Some(tls) => Listener::Tls(tcp, tls),
            None => Listener::Tcp(tcp),
        };
        server::serve(listener, over_tcp, shutdown);
    }
    Ok(lattice::served(router, mesh))
}

/// The state that the handlers of the admin API share.
#[derive(Clone)]
pub(crate) struct Admin {
    status: Arc<HostStatus>,
    services: Arc<Services>,
    logs: LogBuffer,
    shutdown: Shutdown,
    pushes: Arc<Semaphore>,
    uploads: Uploads,
    confinement: confinement::Confinement,
}

impl Admin {
    /// Refuses requests that a draining host would not finish.
    fn refuse_when_draining(&self) -> Result<(), Problem> {
        if self.shutdown.drain.is_cancelled() {
            let detail = "this host is draining: use another host, or restart this host";
            return Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "draining", detail));
        }
        Ok(())
    }
}

/// A route that is served.
#[derive(Debug)]
pub struct ServedRoute {
    /// Its method.
    pub method: Method,
    /// Its path, in the document's notation.
    pub path: &'static str,
}

/// All routes, for tests that compare them with the API's description.
pub fn served_routes() -> impl Iterator<Item = ServedRoute> {
    routes()
        .into_iter()
        .map(|(method, path, _)| ServedRoute { method, path })
}

/// All routes of the admin API.
fn routes() -> Vec<(Method, &'static str, MethodRouter<Admin>)> {
    vec![
        route(Method::GET, "/v1/host", views::host),
        route(Method::GET, "/v1/hosts", views::hosts),
        route(Method::GET, "/v1/apps", views::apps),
        route(Method::GET, "/v1/actors", views::actors),
        route(Method::GET, "/v1/providers", views::providers),
        route(Method::GET, "/v1/links", links::list),
        route(Method::GET, "/v1/exports", links::exports),
        route(Method::GET, "/v1/subscriptions", views::subscriptions),
        route(Method::GET, "/v1/watches", views::watches),
        route(Method::GET, "/v1/conditions", conditions::list),
        route(Method::GET, "/v1/problems", observe::problems::list),
        route(Method::GET, "/v1/logs", logs::read),
        route(Method::GET, "/v1/openapi.json", async || {
            ([(CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
        }),
        route(Method::GET, "/v1/artifacts", artifacts::list),
        route(Method::POST, "/v1/artifacts/gc", artifacts::collect),
        route(Method::GET, "/v1/artifacts/{digest}", archive::component),
        route(Method::HEAD, "/v1/artifacts/{digest}", changes::has_artifact),
        route(Method::PUT, "/v1/artifacts/{digest}", changes::put_artifact),
        route(Method::POST, "/v1/deploy", changes::deploy),
        route(Method::GET, "/v1/applied", currency::applied),
        route(Method::GET, "/v1/revisions", revisions::list),
        route(Method::GET, "/v1/manifest", revisions::manifest),
        route(Method::POST, "/v1/rollback", revisions::roll_back),
        route(Method::DELETE, "/v1/apps/{namespace}/{app}", changes::delete_app),
        route(Method::PUT, "/v1/links", changes::put_link),
        route(Method::DELETE, "/v1/links", changes::delete_link),
        route(Method::PUT, "/v1/placements", placements::put),
        route(Method::DELETE, "/v1/placements", placements::delete),
        route(Method::GET, "/v1/secrets", secrets::list),
        route(Method::PUT, "/v1/secrets", secrets::put),
        route(Method::DELETE, "/v1/secrets", secrets::delete),
        route(Method::POST, "/v1/secrets/reseal", secrets::reseal),
        route(Method::GET, "/v1/policies", policies::list),
        route(Method::POST, "/v1/policies", policies::change),
        route(Method::DELETE, "/v1/policies", policies::delete),
        route(Method::GET, "/v1/quotas", quotas::list),
        route(Method::PUT, "/v1/quotas", quotas::put),
        route(Method::DELETE, "/v1/quotas", quotas::delete),
        route(Method::POST, "/v1/moves", migrations::begin),
        route(Method::POST, "/v1/providers/move", migrations::to_host),
        route(Method::DELETE, "/v1/moves", migrations::cancel),
        route(Method::GET, "/v1/backups", backups::list),
        route(Method::POST, "/v1/backups", backups::back_up),
        route(Method::POST, "/v1/restores", backups::restore),
        route(Method::GET, "/v1/transfer", backups::transfer),
        route(Method::DELETE, "/v1/transfer", backups::transfer),
        route(Method::GET, "/v1/transfer/data", backups::data),
        route(Method::PUT, "/v1/transfer/data", backups::data),
        route(Method::GET, "/v1/files", backups::files),
        route(Method::POST, "/v1/files/fetch", backups::fetch),
        route(Method::POST, "/v1/files/blocks", backups::send_blocks),
        route(Method::GET, "/v1/controllers", controllers::list),
        route(Method::POST, "/v1/controllers/remove", controllers::remove),
        route(Method::POST, "/v1/controllers/replace", controllers::replace),
        route(Method::POST, "/v1/controllers/transfer", controllers::transfer),
        route(Method::POST, "/v1/controller/restore", controller::restore),
        route(Method::POST, "/v1/controller/reset", controller::reset),
        route(Method::GET, "/v1/controller/records", archive::records),
        route(Method::POST, "/v1/controller/import", archive::import),
        route(Method::POST, "/v1/call", invoke::call),
        route(Method::GET, "/v1/rollouts", rollouts::list),
        route(Method::POST, "/v1/rollouts", rollouts::change),
        route(Method::GET, "/v1/events", events::list),
        route(Method::GET, "/v1/schedules", schedules::list),
        route(Method::POST, "/v1/schedules/run", schedules::run),
        route(Method::PUT, "/v1/cordons", hosts::cordon),
        route(Method::DELETE, "/v1/cordons", hosts::uncordon),
        route(Method::DELETE, "/v1/hosts", hosts::forget),
        route(Method::GET, "/v1/capacity", hosts::capacity),
        route(Method::GET, "/v1/tokens", tokens::list),
        route(Method::PUT, "/v1/tokens", tokens::put),
        route(Method::DELETE, "/v1/tokens", tokens::delete),
        route(Method::GET, "/v1/stats", stats::read),
        route(Method::GET, "/v1/traces", traces::list),
        route(Method::GET, "/v1/trace", traces::gather),
        route(Method::GET, "/v1/spy", spy::follow),
        route(Method::GET, "/v1/recordings", recordings::list),
        route(Method::GET, "/v1/recording", recordings::read),
        route(Method::GET, "/v1/recording/artifact", recordings::artifact),
        route(Method::POST, "/v1/rehearse", recordings::rehearse),
        route(Method::POST, "/v1/recordings/read", recordings::read_for_host),
        route(Method::POST, "/v1/recordings/parts", recordings::parts),
        route(
            Method::POST,
            "/v1/recordings/rehearse",
            recordings::rehearse_for_host,
        ),
        route(Method::POST, "/v1/events/access", rights::record),
        route(Method::GET, "/v1/profile", profile::sample),
        route(Method::POST, "/v1/stores", stores::operate),
        route(Method::POST, "/v1/schema", changes::migrate_schema),
        route(Method::GET, "/v1/messages/dead", messages::list),
        route(Method::POST, "/v1/messages/retry", messages::retry),
        route(Method::GET, "/v1/jobs", jobs::list),
        route(Method::POST, "/v1/jobs/retry", jobs::retry),
        route(Method::POST, "/v1/jobs/cancel", jobs::cancel),
        route(Method::GET, "/v1/faults", faults::list),
        route(Method::PUT, "/v1/faults", faults::put),
        route(Method::DELETE, "/v1/faults", faults::delete),
        route(Method::GET, "/v1/diagnostics", diagnostics::read),
    ]
}

fn route<H, T>(method: Method, path: &'static str, handler: H) -> (Method, &'static str, MethodRouter<Admin>)
where
    H: Handler<T, Admin>,
    T: 'static,
{
    let filter = MethodFilter::try_from(method.clone()).expect("the method is a standard method of HTTP");
    (method, path, on(filter, handler))
}

fn router() -> Router<Admin> {
    let router = routes()
        .into_iter()
        .fold(Router::new(), |router, (_, path, route)| {
            router.route(path, route)
        });
    router
        .fallback(async || {
            let detail = "there is nothing here: /v1/openapi.json lists all routes";
            Problem::new(StatusCode::NOT_FOUND, "no-route", detail)
        })
        .method_not_allowed_fallback(async || {
            let detail = "this path does not support this HTTP method: /v1/openapi.json lists all routes";
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method", detail)
        })
        // Each route limits its body itself; see `body`.
        .layer(DefaultBodyLimit::disable())
}
