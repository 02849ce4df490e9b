//! `weft console`: serves the page in `observability/console/`, and forwards its requests to the admin API.
//!
//! The page acts with the permissions of this command. [`access`] decides which browsers may use it.

mod access;
mod drain;
mod files;

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Method, Request, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;
use weft_api::ops;
use weft_host::admin::transport::problem::Problem;
use weft_host::admin::transport::server::serve_until;
use weft_util::Signals;

use self::access::Access;
use crate::client::admin::{AdminClient, Endpoint, HostArgs, read_body};
use crate::client::lattice::LatticeConnection;
use crate::failure::{Exit, Failure};
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft console\n  weft console --nats nats://10.0.0.1:4222\n  weft console --no-open --allow-host console.example.com    behind a proxy with TLS\n\n\
        Each printed link signs in one browser. That browser gets the same permissions as this command."
)]
pub(crate) struct ConsoleArgs {
    /// Address to serve the console on, without TLS; port 0 selects a free port.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8070")]
    listen: SocketAddr,
    /// Host name that browsers may use to reach the console, in addition to IP addresses and localhost; may be
    /// repeated.
    #[arg(long, value_name = "NAME")]
    allow_host: Vec<http::uri::Authority>,
    /// Only print the link, and don't open it in a browser.
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    host: HostArgs,
}

/// The admin API that requests are forwarded to.
struct Upstream {
    endpoint: Endpoint,
    /// A connection that all reads share, because a page reads about a dozen lists for each refresh.
    for_reads: OnceCell<LatticeConnection>,
}

pub(crate) fn run(args: ConsoleArgs, output: Output) -> Result<(), Failure> {
    let client = args.host.client()?;
    // A wrong address or token fails here, not in the browser.
    client.bytes(&ops::LIST_CONDITIONS.request())?;

    let AdminClient {
        endpoint, runtime, ..
    } = client;
    let served = runtime.block_on(async {
        let unavailable = |error| {
            let text = format!(
                "failed to listen on {} ({error}): choose another address with --listen",
                args.listen
            );
            Failure::text(Exit::Environment, text)
        };

        let mut signals = Signals::new().map_err(|error| Failure::new(Exit::Failed, &error))?;
        let listener = TcpListener::bind(args.listen).await.map_err(unavailable)?;
        let address = listener.local_addr().map_err(unavailable)?;

        let access = Arc::new(Access::new(address, args.allow_host, output));
        let link = access.print_link()?;
        let _opened = (!args.no_open).then(|| open_privately(&link));

        let upstream = Arc::new(Upstream {
            endpoint,
            for_reads: OnceCell::new(),
        });
        let router = Router::new()
            .route(
                "/v1/{*path}",
                get(pass_on).post(pass_on).with_state(upstream.clone()),
            )
            .route(
                ops::DELETE_CORDON.path,
                delete(pass_on).with_state(upstream.clone()),
            )
            .route(
                ops::PUT_VERBOSITY.path,
                put(pass_on).delete(pass_on).with_state(upstream),
            )
            .route(
                "/v1/console/drain",
                post(drain::run).with_state(Arc::new(drain::Drains::new(args.host))),
            )
            .route_layer(from_fn_with_state(access.clone(), access::require_session))
            .route("/session", post(access::sign_in).with_state(access.clone()))
            .fallback(get(files::serve))
            .layer(from_fn_with_state(access, access::require_own_site));

        serve_until(listener, router, signals.next()).await;
        Ok(())
    });

    // A drain is safe to interrupt, so the command does not wait for it.
    runtime.shutdown_background();
    served
}

/// Opens `link` through a private page, because all users of the machine can read the arguments of a process. The page lasts as long
/// as the result.
fn open_privately(link: &str) -> Option<(tempfile::NamedTempFile, Child)> {
    let page = tempfile::Builder::new()
        .prefix("weft-console-")
        .suffix(".html")
        .tempfile()
        .ok()?;
    std::fs::write(
        &page,
        format!(r#"<!doctype html><meta http-equiv="refresh" content="0; url={link}">"#),
    )
    .ok()?;

    let opener = open_browser(page.path().to_str()?)?;
    Some((page, opener))
}

/// Opens `link` in a browser. Returns `None` if there is no desktop or `xdg-open` can't be started.
pub(crate) fn open_browser(link: &str) -> Option<Child> {
    std::env::var_os("DISPLAY").or_else(|| std::env::var_os("WAYLAND_DISPLAY"))?;
    let mut command = Command::new("xdg-open");
    // Ctrl-C must not end the browser.
    command.arg(link).process_group(0);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .ok()
}

/// Forwards a request to the admin API, without any of the browser's headers.
async fn pass_on(
    State(upstream): State<Arc<Upstream>>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Result<Response, Problem> {
    // NATS reports a denied publish as an error of the whole connection, so each change uses a separate connection.
    let shared = method.is_safe().then_some(&upstream.for_reads);
    let request = Request::builder().method(method).uri(uri);
    let answered = upstream
        .endpoint
        .exchange(request, body, shared, for_browser)
        .await;
    answered.map_err(unreachable)
}

fn unreachable(failure: Failure) -> Problem {
    Problem::new(StatusCode::BAD_GATEWAY, "unreachable", failure.message)
}

async fn for_browser(response: Response<Body>) -> Result<Response, Failure> {
    let kind = [(CONTENT_TYPE, "application/json")];
    Ok((response.status(), kind, read_body(response).await?).into_response())
}
