//! Handles a request, from its head to the head of its response.
//!
//! Owns what happens before an actor is called, in this order: refusals, the route, the revision, the forwarded headers,
//! the trace.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use futures::future::Either;
use http::header::{CONTENT_LENGTH, HOST, UPGRADE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use weft_capabilities::sql::consistency::Consistency;
use weft_observability::metrics::{HttpRequest, NO_STATUS, RequestResult, Timing, Upload, Value};
use weft_observability::trace::{Kind, Name, Span, Tracer};
use weft_observability::{ActorMetrics, HostMetrics, Outcome};
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::callee::{ActorIndex, Callee};
use weft_runtime::entry::CallEnding;
use weft_runtime::group::RemoteActor;
use weft_runtime::invocation::{Invocation, ManifestRoute};
use weft_runtime::routes::{Route, Routes};
use weft_runtime::snapshot::Snapshot;
use weft_util::budget::{Share, Shares};
use weft_web::jwt::remove_claims;
use weft_web::position;

use super::answer::{Refusal, failed, refuse};
use super::body::{IntoRequestBody, RequestBody, ResponseBody, without_forbidden_content};
use super::forward::{Sender, forward};
use super::forwarded::Peer;
use super::https::HttpsRules;
use super::invoke::{GuestTasks, answer};
use super::push::handover::Handover;
use super::push::hub::Hub;
use super::revision::Choice;
use super::streams::OpenStream;
use super::web::{Exchange, preflight_route};
use super::{IngressLimits, spin_headers};

/// The state that all requests of a host share.
pub struct Handler {
    /// The snapshot for new requests: actors, links and routes.
    pub state: Arc<ArcSwap<Snapshot>>,
    /// Limits on clients.
    pub limits: IngressLimits,
    /// Networks whose clients may name the revision that they get.
    pub previews: Vec<ipnet::IpNet>,
    /// Answers challenges, and redirects to HTTPS.
    pub https: Arc<HttpsRules>,
    /// Runs guests after their response's head.
    pub tasks: GuestTasks,
    /// Starts the spans of requests.
    pub tracer: Tracer,
    /// Receives the host's metrics.
    pub metrics: HostMetrics,
    /// Requests whose response has no head yet.
    pub active: Arc<AtomicU64>,
    /// Logs the first rejected WebSocket, because WebSocket clients do not show the reason in the response.
    pub websocket_hint: Once,
    /// The connections that the host holds.
    pub push: Arc<Hub>,
    /// Whether `weft dev` runs this host, and deploys its app after the first build.
    pub awaits_build: bool,
    /// Set once the host knows what is deployed, and serves it.
    pub is_serving: Arc<AtomicBool>,
    /// Cancelled when the host has been told to stop, although it may serve for some more time.
    pub leaving: CancellationToken,
}

const NOT_BUILT: Refusal = refuse(
    StatusCode::SERVICE_UNAVAILABLE,
    "not-built",
    "the app is served after its first successful build: the terminal of `weft dev` shows the progress",
);
const STARTING: Refusal = refuse(
    StatusCode::SERVICE_UNAVAILABLE,
    "starting",
    "this host is starting, and may not know all routes yet: try again, or use another host",
);
const NO_ROUTE: Refusal = refuse(StatusCode::NOT_FOUND, "no-route", "no route matches this request");
pub(super) const NO_WEBSOCKET: Refusal = refuse(
    StatusCode::NOT_IMPLEMENTED,
    "websocket",
    "WebSocket is not supported on this path: only a route with `push: true` accepts it",
);

/// When a request arrived that may have waited for the keys of its token. Its deadline counts from then.
#[derive(Clone, Copy)]
pub(super) struct Arrived(pub(super) Instant);

/// The route of a request, in the revision that was chosen for the request.
pub(super) struct Routed<'s> {
    pub(super) route: &'s Route,
    /// Boxed, because only requests during a rollout need a choice.
    choice: Option<Box<Choice<'s>>>,
}

impl<'s> Routed<'s> {
    pub(super) fn to(route: &'s Route) -> Self {
        Self { route, choice: None }
    }

    /// The random number with which the revision was chosen, if there was a choice.
    pub(super) fn draw(&self) -> Option<u32> {
        self.choice.as_ref().map(|choice| choice.draw)
    }

    /// The routes of the chosen revision.
    pub(super) fn table(&self, state: &'s Snapshot) -> &'s Routes {
        self.choice
            .as_ref()
            .and_then(|choice| choice.new_routes())
            .unwrap_or(&state.routes)
    }

    /// Keeps the request out of the counts of a rollout.
    pub(super) fn uncounted(mut self) -> Self {
        if let Some(entry) = self.choice.as_mut().and_then(|choice| choice.entry.take()) {
            entry.finish(CallEnding::Unrelated);
        }
        self
    }

    /// Counts the response for the rollout and in `metrics`.
    pub(super) fn finish(
        self,
        metrics: &ActorMetrics,
        response: &mut Response<ResponseBody>,
        (request, status, timing): Measured,
    ) {
        if let Some(choice) = self.choice {
            choice.finish(RequestResult::of(status, timing.duration), response);
        }
        metrics.record_route(name_of(self.route), request, status, timing);
    }
}

/// The measurements of a request, with the status that counts for it.
pub(super) type Measured = (HttpRequest, u16, Timing);

fn name_of(route: &Route) -> [&str; 2] {
    [route.host.as_deref().unwrap_or_default(), &route.path]
}

/// A request whose actor has been called.
struct Asked<'a> {
    route: &'a Route,
    path: Option<PathAndQuery>,
    request: HttpRequest,
    upload: Option<Arc<Upload>>,
}

impl Asked<'_> {
    fn attributes(&self) -> [(&'static str, Value); 3] {
        [
            (
                "url.path",
                self.path.as_ref().map_or("/", |path| path.path()).into(),
            ),
            ("url.scheme", Value::Static(self.request.scheme())),
            ("http.route", self.route.path.as_str().into()),
        ]
    }
}

/// Records a request when it is dropped, which happens if the client gives up. Forget it once the response exists.
struct Unanswered<'a>(&'a Asked<'a>, &'a Span, &'a ActorMetrics);

impl Drop for Unanswered<'_> {
    #[cold]
    fn drop(&mut self) {
        let Self(asked, span, metrics) = self;
        span.set_attributes(asked.attributes());
        let (status, waited) = Upload::excuse(asked.upload.as_deref(), NO_STATUS, span.started().elapsed());
        span.abandon_after(waited);
        metrics.record_route(name_of(asked.route), asked.request, status, waited.into());
    }
}

/// The state that the requests of one connection share.
pub(super) struct Client {
    pub(super) handler: Arc<Handler>,
    pub(super) peer: Peer,
    pub(super) handover: Arc<Handover>,
    /// Set if the connection exceeds the host's limit, and so needs a share of the spare connections.
    pub(super) spare: Option<(Shares, OnceLock<Share>)>,
    /// A child of [`Handler::leaving`], so that connections do not contend for one lock.
    pub(super) leaving: CancellationToken,
    /// Cancelled to close the connection after its open requests.
    pub(super) closing: CancellationToken,
}

impl Client {
    /// Tells the client to use a new connection, which a load balancer will give to another host.
    #[cold]
    fn ask_to_close(&self, version: Version, response: &mut Response<ResponseBody>) {
        if version >= Version::HTTP_2 {
            self.closing.cancel();
        } else if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(http::header::CONNECTION, close);
        }
    }

    /// Whether the connection may serve a request of `route`.
    fn has_share(&self, state: &Snapshot, route: &Route) -> bool {
        let Some((spare, own)) = self.spare.as_ref().filter(|(_, own)| own.get().is_none()) else {
            return true;
        };
        let app = route
            .target
            .map_or("", |target| state.info(target).name.app_prefix());
        spare.try_take(app).map(|share| own.set(share)).is_some()
    }

    /// Handles one request.
    #[expect(
        clippy::manual_async_fn,
        reason = "its future would have room for the request twice"
    )]
    pub(super) fn handle(
        self: Arc<Self>,
        stream: OpenStream,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
        async move {
            let Self { handler, peer, .. } = &*self;
            let _active = Active::enter(&handler.active);
            let state = handler.state.load_full();
            let method = request.method().clone();

            // A body may still arrive after its response, and must not be taken for the head of the next request.
            let has_body = !http_body::Body::is_end_stream(request.body());
            stream.set_unread_body(has_body);
            if has_body {
                request.extensions_mut().insert(stream.clone());
                request.extensions_mut().insert(Upload::begin());
            }

            let version = request.version();
            let finish = |mut response| {
                if self.leaving.is_cancelled() {
                    self.ask_to_close(version, &mut response);
                }
                Ok(without_forbidden_content(&method, response).map(|body| body.of_stream(stream)))
            };

            if let Some(answer) = handler.https.answer_challenge(peer, &request) {
                return finish(answer);
            }

            let routed = match handler.route(&state, peer, &mut request) {
                Ok(routed) => routed,
                Err(refusal) => return finish(handler.reject(refusal)),
            };
            let route = routed.route;

            if !self.has_share(&state, route) {
                handler.metrics.connection_refused();
                let detail = "this host has as many connections as it takes";
                let mut response =
                    refuse(StatusCode::SERVICE_UNAVAILABLE, "connections", detail).into_response();
                if request.version() < http::Version::HTTP_2 {
                    response
                        .headers_mut()
                        .insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
                }
                return finish(response);
            }

            if let (Some(target), None) = (route.target, &route.web) {
                let (mut response, measured) = handler.invoke(&state, route, target, peer, request).await;
                routed.finish(&state.info(target).metrics, &mut response, measured);
                return finish(response);
            }

            finish(match &route.web {
                // Boxed, so that routes without options do not pay for the size of this future.
                Some(web) => {
                    Box::pin(
                        Exchange {
                            client: &self,
                            state: &state,
                            routed,
                            web,
                        }
                        .respond(request),
                    )
                    .await
                }
                None => handler.reject(NO_ROUTE),
            })
        }
    }
}

impl Handler {
    /// The route of a request, unless it can't be served at all.
    fn route<'a>(
        &self,
        state: &'a Snapshot,
        peer: &Peer,
        request: &mut Request<Incoming>,
    ) -> Result<Routed<'a>, Refusal> {
        if request.method() == Method::CONNECT {
            return Err(refuse(
                StatusCode::NOT_IMPLEMENTED,
                "connect",
                "CONNECT and tunnels are not supported",
            ));
        }
        if !normalize_host(request, &peer.own) {
            return Err(refuse(
                StatusCode::BAD_REQUEST,
                "host",
                "the request must specify exactly one valid host name",
            ));
        }
        self.https.check(peer, request)?;

        // An actor may have routes with and without `jwt`, so no route passes this header on.
        remove_claims(request.headers_mut());
        crate::invoker::remove_agent_of_host(request.headers_mut());
        if let Some(route) = preflight_route(state, request) {
            return Ok(Routed::to(route));
        }

        let routed = state
            .routes
            .find(request)
            .map(|route| self.choose(state, route, peer, request, None));
        if routed.is_none() && !self.is_serving.load(Ordering::Relaxed) {
            return Err(STARTING);
        }

        // A route with options makes the following checks itself, because its errors need CORS headers.
        if routed.as_ref().is_none_or(|routed| routed.route.web.is_none()) {
            if is_websocket(request) {
                return Err(NO_WEBSOCKET);
            }
            if let Some(target) = routed.as_ref().and_then(|routed| routed.route.target) {
                check_length(request, state.info(target))?;
            }
        }

        routed.ok_or_else(|| {
            let has_app = !state.actors().is_empty() || state.routes.all().next().is_some();
            if self.awaits_build && !has_app {
                NOT_BUILT
            } else {
                NO_ROUTE
            }
        })
    }

    /// Chooses the revision for a request that matches `route` of the current revision. `draw` repeats an earlier choice.
    pub(super) fn choose<'a, B>(
        &self,
        state: &'a Snapshot,
        route: &'a Route,
        peer: &Peer,
        request: &Request<B>,
        draw: Option<u32>,
    ) -> Routed<'a> {
        let split = match route.target {
            Some(target) => state.split(&state.info(target).name),
            None => route
                .web
                .as_ref()
                .and_then(|web| state.split_of(web.app_prefix())),
        };
        let draw = || draw.unwrap_or_else(rand::random);
        let choice = split.map(|split| Box::new(Choice::of(split, peer, &self.previews, request, draw())));
        Routed {
            route: choice.as_ref().and_then(|choice| choice.route).unwrap_or(route),
            choice,
        }
    }

    /// Counts a refusal, and returns its response.
    pub(super) fn reject(&self, refusal: Refusal) -> Response<ResponseBody> {
        self.metrics.request_rejected(refusal.code);
        if refusal.code == NO_WEBSOCKET.code {
            self.websocket_hint.call_once(|| tracing::warn!("rejected a WebSocket, because only a route with `push: true` accepts it; this is logged only once"));
        }
        refusal.into_response()
    }

    /// Calls the actor of a route with options, and counts the response.
    pub(super) async fn call<B: IntoRequestBody>(
        &self,
        state: &Arc<Snapshot>,
        routed: Routed<'_>,
        peer: &Peer,
        request: Request<B>,
    ) -> Response<ResponseBody> {
        let Some(target) = routed.route.target else {
            return self.reject(NO_ROUTE);
        };
        let (mut response, measured) = self.invoke(state, routed.route, target, peer, request).await;
        routed.finish(&state.info(target).metrics, &mut response, measured);
        response
    }

    /// Calls the actor. The request is prepared before the future is created, which keeps the future small.
    fn invoke<'a, B: IntoRequestBody>(
        &'a self,
        state: &'a Arc<Snapshot>,
        route: &'a Route,
        target: Callee,
        peer: &Peer,
        request: Request<B>,
    ) -> impl Future<Output = (Response<ResponseBody>, Measured)> + use<'a, B> {
        let (mut head, body) = request.into_parts();
        let arrived = head
            .extensions
            .remove()
            .map_or_else(Instant::now, |Arrived(at)| at);

        peer.apply(&mut head.headers);
        weft_http::join_cookies(&mut head.headers);
        let secure = peer.is_secure(&head.headers);
        route.rewrite(&mut head);
        if route.spin_headers {
            spin_headers::set(&mut head, route, peer.socket(), secure);
        }

        let consistency = consistency_of(state, route, target, &head);
        let target = RequestTarget::of(state, target, consistency.as_ref());
        let info = target.info(state);

        let mut parent = self.tracer.extract(&head.headers);
        parent.fault_marks = state.fault_marks(&info.name, &head.headers);
        let mut span = self.tracer.start(
            parent,
            Kind::Server,
            &info.caller,
            Name::request(&head.method),
            arrived,
        );
        if span.is_sampled() {
            // The guest passes these headers on, so the trace continues through it.
            span.inject(&mut head.headers);
        }

        let asked = Asked {
            route,
            path: head.uri.path_and_query().cloned(),
            request: HttpRequest::new(&head.method, secure),
            upload: head.extensions.remove(),
        };

        let of_response = consistency.clone();
        let respond = move |asked: &Asked<'_>, span: &Span, mut response: Response<ResponseBody>| {
            if let Some(positions) = of_response.and_then(|consistency| consistency.for_client()) {
                position::add_to_response(&positions, secure, response.headers_mut());
            }

            let now = Instant::now();
            let (status, waited) =
                Upload::excuse(asked.upload.as_deref(), response.status().as_u16(), now - arrived);
            let mut timing = span.respond(status, now);
            timing.duration = waited;
            span.describe(|| asked.attributes());
            (response, (asked.request, status, timing))
        };

        let mut body = body.into_request_body(info.clone(), &self.limits, head.version);
        body.stream = head.extensions.remove();
        body.upload.clone_from(&asked.upload);
        let mut request = Request::from_parts(head, body);
        let of_manifest = ManifestRoute {
            path: route.path.as_str().into(),
            is_stripped: route.strip_prefix,
        };

        match target {
            RequestTarget::Local(at) => {
                let call = Invocation::root(state.clone(), at, span);
                let request = Box::new(request);
                call.activity.set_manifest_route(of_manifest);
                if let Some(consistency) = consistency {
                    call.consistency.get_or_init(|| consistency);
                }

                Either::Left(async move {
                    let scheme = if secure { Scheme::Https } else { Scheme::Http };
                    let unanswered = Unanswered(&asked, &call.span, &call.actor.metrics);
                    let answered = answer(&self.tasks, &call, scheme, request).await;
                    std::mem::forget(unanswered);
                    respond(
                        &asked,
                        &call.span,
                        answered.unwrap_or_else(|error| failed(&error, call.id)),
                    )
                })
            }
            // Boxed, because the future is large and few requests need it.
            RequestTarget::Remote(remote) => Either::Right(Box::pin(async move {
                span.set_revision(remote.app_revision);
                request.extensions_mut().insert(of_manifest);
                let unanswered = Unanswered(&asked, &span, &remote.info.metrics);
                let sender = Sender::client(consistency.as_ref());
                let response = forwarded(&self.tasks, remote, &span, sender, secure, request).await;
                std::mem::forget(unanswered);
                respond(&asked, &span, response)
            })),
        }
    }
}

/// The writes that a request must see, if it may reach a database with standbys.
fn consistency_of(
    state: &Snapshot,
    route: &Route,
    target: Callee,
    head: &http::request::Parts,
) -> Option<Arc<Consistency>> {
    let apps = &state.apps_with_standbys;
    (!apps.is_empty() && apps.contains(state.info(target).name.app_prefix())).then(|| {
        // A held connection would never get the messages between the state of a standby and its subscription.
        let may_be_held = route
            .web
            .as_ref()
            .is_some_and(|web| web.record.options.push.is_some());
        let only_reads = matches!(head.method, Method::GET | Method::HEAD) && !may_be_held;
        Consistency::new(only_reads, position::of_request(&head.headers))
    })
}

pub(super) fn is_websocket<B>(request: &Request<B>) -> bool {
    request
        .headers()
        .get(UPGRADE)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Rejects a request that announces a longer body than the actor accepts.
pub(super) fn check_length<B>(request: &Request<B>, info: &ActorInfo) -> Result<(), Refusal> {
    let announced = request
        .headers()
        .get(CONTENT_LENGTH)
        .and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
    if announced.is_some_and(|len| len > info.limits.request_body_bytes) {
        return Err(refuse(
            StatusCode::PAYLOAD_TOO_LARGE,
            "body-too-large",
            "the request's body exceeds this actor's size limit",
        ));
    }
    Ok(())
}

async fn forwarded(
    tasks: &GuestTasks,
    remote: &RemoteActor,
    span: &Span,
    sender: Sender<'_>,
    secure: bool,
    request: Request<RequestBody>,
) -> Response<ResponseBody> {
    match forward(tasks, remote, span, sender, secure, request).await {
        Ok(response) => {
            span.end(Outcome::Ok, Instant::now());
            response
        }
        Err(error) => {
            remote.record_if_unreached(&error, span);
            error.end_span(span);
            let _entered = span.enter();
            tracing::debug!(
                actor = remote.info.name.as_str(),
                error = error.detail(),
                "a request could not be forwarded"
            );
            failed(&error, span.at().root)
        }
    }
}

/// Determines the host that a request is for: afterwards, its target and its `Host` header name one host, and nothing
/// else. With two hosts, or one with a user or a path in it, a request could be routed to one actor and read by it as
/// meant for another (RFC 9112, section 3.2). `false` if it does not name exactly one.
fn normalize_host<B>(request: &mut Request<B>, own: &Authority) -> bool {
    let mut named = request.headers().get_all(HOST).iter();
    let host = named.next().cloned();
    let another = named.next().is_some();
    let is_old = request.version() <= Version::HTTP_10;
    let host = host.filter(|host| !(host.is_empty() && is_old));
    let target = request.uri().authority().cloned();

    match (target, host) {
        _ if another => false,
        (None, Some(host)) => is_host(host.as_bytes()),
        // HTTP/1.0 has no `Host`: the request is for the address at which it arrived.
        (None, None) if is_old => {
            let mut parts = request.uri().clone().into_parts();
            (parts.scheme, parts.authority) = (Some(http::uri::Scheme::HTTP), Some(own.clone()));
            Uri::from_parts(parts).map(|uri| *request.uri_mut() = uri).is_ok()
        }
        (None, None) => false,
        (Some(target), None) => is_host(target.as_str().as_bytes()),
        // In HTTP/2, a request with two that differ is malformed (RFC 9113, section 8.3.1).
        (Some(target), Some(host)) if request.version() == Version::HTTP_2 => {
            is_host(target.as_str().as_bytes())
                && host.as_bytes().eq_ignore_ascii_case(target.as_str().as_bytes())
        }
        // An absolute target takes precedence, and the header is set to match.
        (Some(target), Some(host)) => {
            let same = HeaderValue::from_str(target.as_str());
            is_host(target.as_str().as_bytes())
                && is_host(host.as_bytes())
                && same.map(|same| request.headers_mut().insert(HOST, same)).is_ok()
        }
    }
}

/// Whether `text` contains only characters that are valid in a host name or address with a port.
pub(super) fn is_host(text: &[u8]) -> bool {
    let fits = |b: &u8| b.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(b);
    !text.is_empty() && text.iter().all(fits)
}

/// Where a request is handled.
pub(super) enum RequestTarget<'a> {
    /// An actor on this host.
    Local(ActorIndex),
    /// An actor on other hosts.
    Remote(&'a RemoteActor),
}

impl<'a> RequestTarget<'a> {
    /// Prefers this host, unless the request needs a primary in another region, or the local actor's queue is full.
    pub(super) fn of(state: &'a Snapshot, callee: Callee, consistency: Option<&Arc<Consistency>>) -> Self {
        if let Some(there) = state.beside_primary(callee, consistency) {
            return Self::Remote(there);
        }
        match callee {
            Callee::Remote(at) => Self::Remote(state.remote(at)),
            Callee::Local(at) => state
                .other_hosts_for(callee)
                .map_or(Self::Local(at), |there| Self::Remote(there)),
        }
    }

    fn info<'s>(&self, state: &'s Snapshot) -> &'s Arc<ActorInfo>
    where
        'a: 's,
    {
        match self {
            Self::Local(at) => &state.actor(*at).actor.info,
            Self::Remote(remote) => &remote.info,
        }
    }
}

/// Counts a request as active until dropped.
struct Active<'a>(&'a AtomicU64);

impl<'a> Active<'a> {
    fn enter(active: &'a AtomicU64) -> Self {
        active.fetch_add(1, Ordering::Relaxed);
        Self(active)
    }
}

impl Drop for Active<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size matters because the future is moved for each request, and every waiting request holds one.
    #[test]
    fn future_of_a_request_stays_small() {
        fn size_of_result<A, B, C, R>(_: fn(A, B, C) -> R) -> usize {
            size_of::<R>()
        }
        let size = size_of_result(Client::handle);
        assert!(size <= 1_536, "{size} bytes: box what is large and rare");
    }
}
