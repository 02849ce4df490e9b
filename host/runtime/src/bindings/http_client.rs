//! Implements `wasi:http/outgoing-handler`, `wasi:http/client` and the import of `wasi:http/handler`.
//!
//! This module passes a guest's request to the platform's client, and converts the client's errors for the guest.
//! Without a link, every request is denied. [`linked`] handles links to actors and links with options.

mod awaited;
mod linked;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use futures::{FutureExt as _, TryFutureExt as _};
use http::{Request, Uri};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use wasmtime::component::{Linker, LinkerInstance};
use wasmtime_wasi_http::p3::bindings::http::client::HostWithStore as _;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttp, WasiHttpHooks, WasiHttpView};
use weft_compose::AllowPattern;
use weft_http::{HttpError, Options, Policy, Verdict};
use weft_observability::metrics::{Operation, Value, method_name};
use weft_observability::stats::{Part, PartKind};
use weft_observability::trace::Span;

use self::awaited::{AwaitedBody, ServerAnswer};
use super::function::begin_async;
use super::operation::{Destination, Running};
use crate::invocation::Invocation;
use crate::link::handling::within;
use crate::link::{HttpLink, HttpRoute, Import, NameIndex};
use crate::store::InstanceState;
use crate::tape::http::NewRules;

/// An import by which a guest sends requests, with its position in [`crate::link::HTTP_IMPORTS`].
#[derive(Clone, Copy)]
struct HttpImport(Import, usize);

const OUTGOING: HttpImport = HttpImport(Import::of_platform("wasi:http/outgoing-handler"), 0);
const CLIENT: HttpImport = HttpImport(Import::of_platform("wasi:http/client"), 1);
const HANDLER: HttpImport = HttpImport(Import::of_platform("wasi:http/handler"), 2);
/// Bytes of a body of WASI 0.3 that are taken from its guest at once.
const CHUNK_LEN_MAX: usize = 64 << 10;
/// The length of the longest DNS name.
const HOST_LEN_MAX: usize = 253;

type Done = Box<dyn Future<Output = Result<(), Error>> + Send>;
type Response = http::Response<WasiBody>;
type SendFuture = Box<dyn Future<Output = Result<(Response, Done), Error>> + Send>;

/// Replaces wasmtime's `send` with a version that tells the hooks which invocation sends the request.
pub(super) fn add_to_async_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    add_send(&mut linker.instance("wasi:http/client@0.3.0")?, "send", CLIENT)?;
    add_send(
        &mut linker.instance("wasi:http/handler@0.3.0")?,
        "handle",
        HANDLER,
    )
}

fn add_send(
    instance: &mut LinkerInstance<'_, InstanceState>,
    name: &str,
    import: HttpImport,
) -> wasmtime::Result<()> {
    instance.func_wrap_concurrent(name, move |accessor, (request,)| {
        Box::pin(async move {
            let (call, _held) = begin_async(accessor, &())?;
            accessor.with(|mut store| store.data_mut().hooks.sender = Some((call, import)));
            let sent = WasiHttp::send(&accessor.with_getter::<WasiHttp>(WasiHttpView::http), request).await;
            accessor.with(|mut store| store.data_mut().hooks.sender = None);
            Ok((match sent {
                Ok(response) => Ok(response),
                Err(error) => Err(error.downcast()?),
            },))
        })
    })
}

impl Policy for HttpLink {
    fn allows(&self, scheme: &str, host: &str, port: u16) -> Verdict {
        let mut matching = self
            .allow
            .iter()
            .filter(|pattern| pattern.matches(scheme, host, port))
            .peekable();
        if matching.peek().is_none() {
            Verdict::Denied
        } else if matching.any(AllowPattern::names_private) {
            Verdict::Private
        } else {
            Verdict::Public
        }
    }

    fn allows_address(&self, scheme: &str, address: IpAddr, port: u16, named: bool) -> bool {
        named || self.may_reach(scheme, (address, port).into())
    }

    fn names_host(&self, scheme: &str, host: &str, port: u16) -> bool {
        let mut named = self.allow.iter().filter(|pattern| !pattern.is_for_any_host());
        named.any(|pattern| pattern.matches(scheme, host, port))
    }

    fn speaks_h2c(&self, host: &str, port: u16) -> bool {
        let mut h2c = self.allow.iter().filter(|pattern| pattern.is_h2c());
        h2c.any(|pattern| pattern.matches("http", host, port))
    }

    fn owner(&self) -> &str {
        &self.app
    }
}

/// The behavior of `wasi:http` for one instance.
#[derive(Default)]
pub(crate) struct HttpHooks {
    /// The invocation that the instance serves; `None` while it is idle.
    call: Option<Arc<Invocation>>,
    /// The invocation whose request of WASI 0.3 is about to reach these hooks, and the import that it called.
    sender: Option<(Arc<Invocation>, HttpImport)>,
}

impl HttpHooks {
    /// For the instance that serves `call`.
    pub(crate) fn new(call: Arc<Invocation>) -> Self {
        Self {
            call: Some(call),
            sender: None,
        }
    }

    /// The invocation that the instance serves.
    pub(crate) fn call(&self) -> &Arc<Invocation> {
        self.call
            .as_ref()
            .expect("a guest runs only within an invocation")
    }

    /// Releases the invocation.
    pub(crate) fn end(&mut self) {
        self.call = None;
    }
}

impl WasiHttpHooks for HttpHooks {
    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        CHUNK_LEN_MAX
    }

    fn send_request(
        &mut self,
        request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _done: Done,
    ) -> SendFuture {
        let (call, import) = self
            .sender
            .take()
            .unwrap_or_else(|| (self.call().clone(), OUTGOING));

        let method = request.method();
        call.start_up
            .note_write(|| (!method.is_safe()).then(|| format!("a {method} request")));
        if call.start_up.is_refused() {
            return Box::new(std::future::ready(Err(
                wasmtime_wasi_http::Error::HttpRequestDenied,
            )));
        }

        // This marks the body as passed on. The guest's writes will be read as soon as a connection exists.
        let _ = request.body().is_end_stream();

        // The guest may select another link before the future is polled.
        let selected = call.selected.of(import.0);
        let parent = call.active_span_id();
        let tape = call.active_tape().cloned();
        let has_new_rules = call.target().links.has_new_rules;
        let rules =
            has_new_rules.then(|| new_rules(route_of(&call, (import, selected), request.uri()), &request));

        let send = move |request: Request<WasiBody>| {
            async move {
                let to = request.uri().clone();
                let route = route_of(&call, (import, selected), &to);
                let mut response = if route.actor.is_none() && route.handling.is_none() {
                    let sent = attempt(&call, parent, route, request, options, None).await;
                    sent.map_err(|error| denied_or_failed(&call, route, &to, error))?
                } else {
                    Box::pin(linked::send(&call, parent, route, request, options)).await?
                };

                let (kind, name) = match &route.actor {
                    Some(actor) => (PartKind::Actor, actor.name.as_str().into()),
                    None => (PartKind::Server, server(&to).into()),
                };
                let part = Part {
                    name: Some(name),
                    ..Part::of(kind)
                };
                let answer = response.extensions_mut().remove();
                Ok(response.map(|body| AwaitedBody::new(body, call, part, answer).boxed_unsync()))
            }
            .boxed()
        };

        let sent = match tape {
            Some(tape) => tape.send(request, rules, send),
            None => send(request),
        };
        Box::new(sent.map_ok(|response| (response, Box::new(async { Ok(()) }) as Done)))
    }
}

/// The link that a request to `to` takes through an import, while the guest has selected a name.
fn route_of<'c>(
    call: &'c Invocation,
    (import, selected): (HttpImport, NameIndex),
    to: &Uri,
) -> &'c HttpRoute {
    let table = &call.target().links;
    let links = linked::links_of_host(table, import, to).unwrap_or_else(|| table.by(selected));
    &links.http_routes[import.1]
}

fn new_rules(route: &HttpRoute, request: &Request<WasiBody>) -> NewRules {
    let (denial, timeout) = match (&route.actor, &route.allowed) {
        (Some(_), _) => (None, Error::HttpResponseTimeout),
        (None, Some(link)) => (
            weft_http::check(link, request).err().map(to_guest),
            Error::ConnectionReadTimeout,
        ),
        (None, None) => (Some(Error::HttpRequestDenied), Error::ConnectionReadTimeout),
    };
    NewRules {
        options: route
            .handling
            .as_ref()
            .map(|handling| handling.options.clone())
            .unwrap_or_default(),
        denial,
        timeout,
    }
}

/// Sends a request to the network once, within its own span below `parent`. The response's head must arrive before `due`.
async fn attempt(
    call: &Invocation,
    parent: u64,
    route: &HttpRoute,
    mut request: Request<WasiBody>,
    options: Option<RequestOptions>,
    due: Option<std::time::Instant>,
) -> Result<Response, HttpError> {
    let to = request.uri().clone();
    let mut running = Running::start(call, Operation::HttpRequest)
        .under(parent)
        .waiting_for(PartKind::Server, server(&to).into());
    // A host name cannot be longer, but a guest's URI can.
    running.destination = (to.host().unwrap_or_default().len() <= HOST_LEN_MAX).then(|| Destination::Http {
        method: method_name(request.method()),
        to: to.clone(),
        port: port(&to),
    });
    running.span.inject(request.headers_mut());
    describe(&running.span, request.method(), &to);

    let sent = within(due, send(call, route, request, options))
        .map(|sent| sent.unwrap_or(Err(HttpError::ConnectionReadTimeout)))
        .inspect(|sent| match sent {
            Ok(response) => running.set_status(response.status()),
            // The server is not at fault if the link does not allow it.
            Err(HttpError::HttpRequestDenied | HttpError::DestinationIpProhibited { .. }) => {
                running.set_status(http::StatusCode::FORBIDDEN)
            }
            Err(_) => {}
        })
        .inspect_err(|error| running.set_error_code(error.into()));

    let response = running
        .run(sent.map_err(|error| RequestFailure { to: &to, error }))
        .await;
    let mut response = response.map_err(|failure| failure.error)?;

    if let Some(took) = running.uncounted.get() {
        let answer = ServerAnswer::new(call.actor.metrics.clone(), server(&to), *took);
        response.extensions_mut().insert(Arc::new(answer));
    }
    note_status(call, &running.span, &server(&to), response.status());
    Ok(response)
}

/// Records the status with which `who` has responded.
fn note_status(call: &Invocation, span: &Span, who: &str, status: http::StatusCode) {
    span.respond(status.as_u16(), std::time::Instant::now());
    if status.is_server_error() {
        let cause = format!("{who} responded with {status}");
        span.set_cause(&cause);
        call.causes.dependency_failed(&cause);
    }
}

fn denied_or_failed(call: &Invocation, route: &HttpRoute, to: &Uri, error: HttpError) -> Error {
    log_denial(call, route, to, &error);
    to_guest(error)
}

/// A request that got no response. Its text names the server.
struct RequestFailure<'a> {
    to: &'a Uri,
    error: HttpError,
}

impl fmt::Display for RequestFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", server(self.to), self.error)
    }
}

fn port(to: &Uri) -> u16 {
    to.port_u16()
        .unwrap_or(if to.scheme_str() == Some("http") { 80 } else { 443 })
}

fn server(to: &Uri) -> String {
    format!("{}:{}", to.host().unwrap_or_default(), port(to))
}

/// Adds the attributes of OpenTelemetry's conventions to the span of a request. They are added even if the request is
/// not sampled, so that the trace of a slow request names the server. That costs little beside a network round trip.
fn describe(span: &Span, method: &http::Method, to: &Uri) {
    // A query often contains a key. A path may be a secret too, such as the address of a webhook.
    let path = if to.path() == "/" { "/" } else { "/REDACTED" };
    let query = to.query().map_or("", |_| "?REDACTED");
    let url = format!(
        "{}://{}{path}{query}",
        to.scheme_str().unwrap_or("https"),
        server(to)
    );
    let address = Value::from(to.host().unwrap_or_default());
    span.set_attributes([
        ("http.request.method", Value::Static(method_name(method))),
        ("url.full", url.as_str().into()),
        ("server.address", address.clone()),
        ("server.port", Value::Int(port(to).into())),
        ("peer.service", address),
    ]);
}

async fn send(
    call: &Invocation,
    route: &HttpRoute,
    request: Request<WasiBody>,
    options: Option<RequestOptions>,
) -> Result<Response, HttpError> {
    let Some(link) = &route.allowed else {
        return Err(HttpError::HttpRequestDenied);
    };

    // The invocation's deadline and the link's `timeout` end the wait. A shorter default would cut these settings short.
    let unlimited = std::time::Duration::from_secs(u32::MAX.into());
    let defaults = Options {
        first_byte_timeout: unlimited,
        between_bytes_timeout: unlimited,
        ..Options::default()
    };
    let given = |of: fn(&RequestOptions) -> Option<std::time::Duration>| options.as_ref().and_then(of);
    let options = Options {
        connect_timeout: given(|o| o.connect_timeout).unwrap_or(defaults.connect_timeout),
        first_byte_timeout: given(|o| o.first_byte_timeout).unwrap_or(defaults.first_byte_timeout),
        between_bytes_timeout: given(|o| o.between_bytes_timeout).unwrap_or(defaults.between_bytes_timeout),
    };

    let slot = call
        .actor
        .outgoing
        .clone()
        .try_acquire_owned()
        .map_err(|_| HttpError::ConnectionLimitReached)?;

    let response = link.client.send(link, request, options).await?;
    // The permit is held for as long as the body, which holds a connection.
    let to_guest = move |error| {
        let _held = &slot;
        to_guest(error)
    };
    Ok(response.map(|body| body.map_err(to_guest).boxed_unsync()))
}

/// Logs how to allow a denied request. The guest only learns that it was denied.
fn log_denial(call: &Invocation, route: &HttpRoute, to: &Uri, error: &HttpError) {
    let address = match error {
        HttpError::HttpRequestDenied => None,
        HttpError::DestinationIpProhibited(address) => *address,
        _ => return,
    };
    call.causes
        .note_denial(&format_args!("a request to {}", server(to)));
    if !call.actor.may_log_failure() {
        return;
    }
    // Without the user name and password that the URI may contain.
    let scheme = to.scheme_str().unwrap_or("?");
    let host = to.host().unwrap_or("?");
    let port = to.port_u16().map_or_else(String::new, |port| format!(":{port}"));
    let missing = missing(to, address);
    let first = missing.first().map_or("URL", String::as_str);
    let listed: Vec<_> = missing.iter().map(|pattern| format!("\"{pattern}\"")).collect();
    let key = route.key.as_deref().unwrap_or("wasi:http/outgoing-handler");
    let _entered = call.span.enter();
    tracing::warn!(
        actor = call.actor.name.as_str(),
        invocation = %call.id,
        "an outgoing request to {scheme}://{host}{port} was denied ({error}); allow it with a link of \
         {key}: {{ allow: [{}] }}, added to any existing entries, \
         or `weft up --allow-http {first}`",
        listed.join(", ")
    );
}

/// The patterns that a link needs to allow a request to `uri`. `address` is the resolved address, if that address was
/// denied. A private address needs its own pattern.
fn missing(uri: &Uri, address: Option<IpAddr>) -> Vec<String> {
    let (Some(scheme), Some(host)) = (uri.scheme_str(), uri.host()) else {
        return Vec::new();
    };
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    let is_local = name == "localhost" || name.ends_with(".localhost");
    let address = address.or(is_local.then_some(IpAddr::from([127, 0, 0, 1])));
    let address = address.map(|address| match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    });
    let hosts = [Some(name), address].into_iter().flatten();
    let mut missing: Vec<_> = hosts
        .filter_map(|host| AllowPattern::to(scheme, &host, uri.port_u16()))
        .map(|pattern| pattern.to_string())
        .collect();
    missing.dedup();
    missing
}

fn to_guest(error: HttpError) -> Error {
    match error {
        HttpError::HttpRequestDenied => Error::HttpRequestDenied,
        HttpError::DestinationIpProhibited(_) => Error::DestinationIpProhibited,
        HttpError::HttpRequestMethodInvalid => Error::HttpRequestMethodInvalid,
        HttpError::HttpRequestUriInvalid => Error::HttpRequestUriInvalid,
        HttpError::HttpRequestUriTooLong => Error::HttpRequestUriTooLong,
        HttpError::HttpRequestHeaderSectionSize => Error::HttpRequestHeaderSectionSize(None),
        HttpError::DnsError(_) => Error::DnsError {
            rcode: None,
            info_code: None,
        },
        HttpError::ConnectionRefused => Error::ConnectionRefused,
        HttpError::DestinationUnavailable(_) => Error::DestinationUnavailable,
        HttpError::ConnectionTimeout => Error::ConnectionTimeout,
        HttpError::ConnectionReadTimeout => Error::ConnectionReadTimeout,
        HttpError::ConnectionTerminated => Error::ConnectionTerminated,
        HttpError::ConnectionLimitReached => Error::ConnectionLimitReached,
        HttpError::TlsCertificateError(_) => Error::TlsCertificateError,
        HttpError::TlsProtocolError(_) => Error::TlsProtocolError,
        HttpError::TlsAlertReceived(message) => Error::TlsAlertReceived {
            alert_id: None,
            alert_message: Some(message),
        },
        HttpError::HttpResponseHeaderSectionSize => Error::HttpResponseHeaderSectionSize(None),
        HttpError::HttpProtocolError(_) => Error::HttpProtocolError,
        HttpError::ConfigurationError(_) => Error::ConfigurationError,
        HttpError::RequestBody(_) | HttpError::Internal(_) => Error::InternalError(None),
    }
}
