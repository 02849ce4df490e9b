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
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, MethodRouter, get, on};
use axum::{Router, middleware};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use weft_api::{Op, ops};
use weft_control_plane::command::ProviderProcesses;
use weft_control_plane::deploy::Deployer;
use weft_control_plane::leader::Leader;
use weft_control_plane::secret::Vault;
use weft_engine::admission::PoolSlots;
use weft_folder::{DataDir, socket_address};
use weft_ingress::shutdown::Shutdown;
use weft_mesh::serve::service::Api;
use weft_observability::init::{Scraper, TextFormat};
use weft_observability::trace::Tracer;
use weft_operations::moves::Mover;

use self::apps::uploads::Uploads;
use self::apps::{
    artifacts, changes, faults, invoke, links, placements, revisions, rollouts, schedules, verbosity, views,
};
use self::data::{backups, jobs, messages, migrations, objects, replicated, stores};
use self::members::{archive, controller, controllers, hosts};
use self::observe::{conditions, diagnostics, events, logs, profile, recordings, spy, stats, traces};
use self::security::access::{Guard, authorize};
use self::security::{confinement, policies, quotas, rights, scope, secrets, tokens};
use self::transport::problem::Problem;
use self::transport::server::Listener;
use self::transport::typed::Serves;
use self::transport::{currency, lattice, server, steps};
use crate::logs::LogBuffer;
use crate::monitoring::Monitoring;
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
    /// Moves providers' data.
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
    /// The machine, if it has started or joined its lattice with `weft lattice`.
    pub(crate) machine: Option<Arc<weft_machine::Machine>>,
    /// The schedule of `weft lattice backup`, on such a machine.
    pub(crate) lattice_backups: Option<crate::lattice_backup::LatticeBackups>,
    /// Obtains and serves automatic certificates.
    pub(crate) https: Arc<weft_https::AutomaticHttps>,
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
    let control = services.mover.control.clone();
    let mesh = status.mesh.clone();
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
        route(ops::GET_HOST, views::host),
        route(ops::LIST_HOSTS, views::hosts),
        route(ops::LIST_APPS, views::apps),
        route(ops::LIST_ACTORS, views::actors),
        route(ops::LIST_PROVIDERS, views::providers),
        route(ops::LIST_LINKS, links::list),
        route(ops::GET_EXPORTS, links::exports),
        route(ops::LIST_SUBSCRIPTIONS, views::subscriptions),
        route(ops::LIST_WATCHES, views::watches),
        route(ops::LIST_CONDITIONS, conditions::list),
        route(ops::LIST_PROBLEMS, observe::problems::list),
        route(ops::READ_LOGS, logs::read),
        route(ops::GET_DOCUMENT, async || {
            ([(CONTENT_TYPE, "application/json")], DOCUMENT.as_str()).into_response()
        }),
        route(ops::LIST_ARTIFACTS, artifacts::list),
        route(ops::COLLECT_ARTIFACTS, artifacts::collect),
        route(ops::GET_ARTIFACT, archive::component),
        route(ops::HAS_ARTIFACT, changes::has_artifact),
        route(ops::PUT_ARTIFACT, changes::put_artifact),
        route(ops::DEPLOY, changes::deploy),
        route(ops::AWAIT_APPLIED, currency::applied),
        route(ops::LIST_REVISIONS, revisions::list),
        route(ops::GET_MANIFEST, revisions::manifest),
        route(ops::ROLL_BACK, revisions::roll_back),
        route(ops::DELETE_APP, changes::delete_app),
        route(ops::PUT_LINK, changes::put_link),
        route(ops::DELETE_LINK, changes::delete_link),
        route(ops::PUT_PLACEMENT, placements::put),
        route(ops::DELETE_PLACEMENT, placements::delete),
        route(ops::LIST_SECRETS, secrets::list),
        route(ops::PUT_SECRET, secrets::put),
        route(ops::DELETE_SECRET, secrets::delete),
        route(ops::RESEAL_SECRETS, secrets::reseal),
        route(ops::LIST_POLICIES, policies::list),
        route(ops::CHANGE_POLICY, policies::change),
        route(ops::DELETE_POLICY, policies::delete),
        route(ops::LIST_QUOTAS, quotas::list),
        route(ops::PUT_QUOTA, quotas::put),
        route(ops::DELETE_QUOTA, quotas::delete),
        route(ops::BEGIN_MOVES, migrations::begin),
        route(ops::MOVE_TO_HOST, migrations::to_host),
        route(ops::CANCEL_MOVE, migrations::cancel),
        route(ops::LIST_REPLICATED_STORES, replicated::list),
        route(ops::DELETE_REPLICATED_STORE, replicated::delete),
        route(ops::LIST_BACKUPS, backups::list),
        route(ops::BEGIN_BACKUP, backups::back_up),
        route(ops::BEGIN_RESTORE, backups::restore),
        route(ops::GET_TRANSFER, backups::transfer),
        route(ops::END_TRANSFER, backups::transfer),
        route(ops::READ_TRANSFER, backups::data),
        route(ops::WRITE_TRANSFER, backups::data),
        route(ops::LIST_FILES, backups::files),
        route(ops::FETCH_FILE, backups::fetch),
        route(ops::SEND_BLOCKS, backups::send_blocks),
        route(ops::LIST_CERTIFICATES, security::https::list),
        route(ops::ENABLE_HTTPS, security::https::enable),
        route(ops::DISABLE_HTTPS, security::https::disable),
        route(ops::LIST_MEMBERS, hosts::members),
        route(ops::LIST_CONTROLLERS, controllers::list),
        route(ops::REMOVE_CONTROLLER, controllers::remove),
        route(ops::REPLACE_CONTROLLER, controllers::replace),
        route(ops::TRANSFER_LEAD, controllers::transfer),
        route(ops::RESTORE_RECORDS, controller::restore),
        route(ops::RESET_RECORDS, controller::reset),
        route(ops::LIST_RECORDS, archive::records),
        route(ops::IMPORT_RECORDS, archive::import),
        route(ops::CALL, invoke::call),
        route(ops::LIST_ROLLOUTS, rollouts::list),
        route(ops::CHANGE_ROLLOUT, rollouts::change),
        route(ops::LIST_EVENTS, events::list),
        route(ops::LIST_SCHEDULES, schedules::list),
        route(ops::RUN_SCHEDULE, schedules::run),
        route(ops::PUT_CORDON, hosts::cordon),
        route(ops::DELETE_CORDON, hosts::uncordon),
        route(ops::FORGET_HOST, hosts::forget),
        route(ops::GET_CAPACITY, hosts::capacity),
        route(ops::LIST_TOKENS, tokens::list),
        route(ops::PUT_TOKEN, tokens::put),
        route(ops::DELETE_TOKEN, tokens::delete),
        route(ops::GET_STATS, stats::read),
        route(ops::LIST_TRACES, traces::list),
        route(ops::GET_TRACE, traces::gather),
        route(ops::SPY, spy::follow),
        route(ops::LIST_RECORDINGS, recordings::list),
        route(ops::GET_RECORDING, recordings::read),
        route(ops::GET_RECORDED_ARTIFACT, recordings::artifact),
        route(ops::REHEARSE, recordings::rehearse),
        route(ops::READ_RECORDING_HERE, recordings::read_for_host),
        route(ops::READ_RECORDED_PARTS, recordings::parts),
        route(ops::REHEARSE_HERE, recordings::rehearse_for_host),
        route(ops::RECORD_ACCESS, rights::record),
        route(ops::SAMPLE_PROFILE, profile::sample),
        route(ops::ACCESS_STORE, stores::operate),
        route(ops::READ_OBJECT, objects::read),
        route(ops::WRITE_OBJECT, objects::write),
        route(ops::MIGRATE_SCHEMA, changes::migrate_schema),
        route(ops::HOLD_WRITES, changes::hold_writes),
        route(ops::END_HOLDS, changes::end_holds),
        route(ops::LIST_DEAD_MESSAGES, messages::list),
        route(ops::RETRY_MESSAGES, messages::retry),
        route(ops::LIST_JOBS, jobs::list),
        route(ops::RETRY_JOBS, jobs::retry),
        route(ops::CANCEL_JOBS, jobs::cancel),
        route(ops::LIST_FAULTS, faults::list),
        route(ops::PUT_FAULT, faults::put),
        route(ops::DELETE_FAULT, faults::delete),
        route(ops::PUT_VERBOSITY, verbosity::put),
        route(ops::DELETE_VERBOSITY, verbosity::delete),
        route(ops::GET_DIAGNOSTICS, diagnostics::read),
    ]
}

fn route<Q, B, R, H, T, Arguments>(
    Op { method, path, .. }: Op<Q, B, R>,
    handler: H,
) -> (Method, &'static str, MethodRouter<Admin>)
where
    H: Handler<T, Admin> + Serves<R, Arguments>,
    T: 'static,
{
    let handler = Arc::new(move |request, admin| handler.clone().call(request, admin).boxed());
    (method.clone(), path, method_router(method, handler))
}

/// A handler whose type is erased. axum wraps each type of handler in a dozen generic layers, and the compiler proves again for each
/// layer that the handler's future is `Send`. With a type for each route, that takes longer than all the rest of this crate.
type AnyHandler = Arc<dyn Fn(Request, Admin) -> BoxFuture<'static, Response> + Send + Sync>;

fn method_router(method: Method, handler: AnyHandler) -> MethodRouter<Admin> {
    let filter = MethodFilter::try_from(method).expect("the method is a standard method of HTTP");
    on(filter, move |State(admin): State<Admin>, request: Request| {
        handler(request, admin)
    })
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
