//! Serves the routes that have options.
//!
//! A request passes these steps in order: CORS preflight, the rate limit, the token, the route's target, and compression. Every
//! response then gets the route's own headers and the CORS headers. A route without options never gets here.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_LENGTH, LOCATION, RETRY_AFTER, VARY, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use weft_compose::RouteRecord;
use weft_compose::trigger::route::guards::LimitKey;
use weft_observability::Outcome;
use weft_observability::metrics::HttpRequest;
use weft_observability::trace::{Kind, Name};
use weft_runtime::routes::Route;
use weft_runtime::snapshot::Snapshot;
use weft_runtime::web_route::WebRoute;
use weft_web::compress::{self, Coding};
use weft_web::files::NoFile;
use weft_web::jwt::{self, Claims, Rejection};
use weft_web::{cors, paths, rate_limit};

use super::answer::{Refusal, problem, refuse};
use super::body::ResponseBody;
use super::handler::{Client, NO_WEBSOCKET, Routed, check_length, is_websocket};
use super::push;

/// Finds the route that answers a preflight request, which is the route of the request that the browser wants to send.
pub(super) fn preflight_route<'s, B>(state: &'s Snapshot, request: &mut Request<B>) -> Option<&'s Route> {
    *request.method_mut() = cors::preflight_method(request)?;
    let has_cors = |route: &&Route| {
        route
            .web
            .as_ref()
            .is_some_and(|web| web.record.options.cors.is_some())
    };
    // A preflight request has the names of the later request's headers, but not the values that a route may require.
    request.extensions_mut().insert(cors::Preflight);
    let by_names = state.routes.find(request).filter(has_cors);
    request.extensions_mut().remove::<cors::Preflight>();
    let route = by_names.or_else(|| state.routes.find(request).filter(has_cors));
    *request.method_mut() = Method::OPTIONS;
    route
}

/// One request on a route with options.
pub(super) struct Exchange<'a> {
    pub(super) client: &'a Client,
    pub(super) state: &'a Arc<Snapshot>,
    pub(super) routed: Routed<'a>,
    pub(super) web: &'a Arc<WebRoute>,
}

impl Exchange<'_> {
    pub(super) async fn respond(self, mut request: Request<Incoming>) -> Response<ResponseBody> {
        let arrived = Instant::now();
        let web = self.web;
        let handler = &self.client.handler;
        let cors = web.record.options.cors.as_ref();
        let opening = web.record.options.push.and_then(|_| push::Opening::of(&request));
        let origin = cors.and_then(|cors| cors::allowed_origin(cors, request.headers()));

        let mut response = if let Some((cors, method)) = cors.zip(cors::preflight_method(&request)) {
            let answer = cors::preflight(cors, &method, request.headers()).map(|headers| {
                let mut response = empty(StatusCode::NO_CONTENT);
                *response.headers_mut() = headers;
                response
            });
            self.record(
                &request,
                arrived,
                answer.map_err(|detail| refuse(StatusCode::FORBIDDEN, "cors", detail)),
            )
        } else {
            match self.admit(&mut request, arrived).await {
                Err(refusal) => self.record(&request, arrived, Err(refusal)),
                // Boxed, because the future is large and static files do not need it.
                Ok(token_lifetime) if self.routed.route.target.is_some() => {
                    Box::pin(self.call_actor(request, token_lifetime)).await
                }
                Ok(_) => {
                    let answer = self.answer_without_actor(&request).await;
                    self.record(&request, arrived, Ok(answer))
                }
            }
        };

        if let Some(opening) = opening {
            opening.finish(handler, web, &mut response);
        }
        web.overrides
            .apply(&mut response, web.record.options.jwt.is_some());
        if let Some(cors) = cors {
            cors::apply(cors, origin, response.headers_mut());
        }
        response
    }

    /// Applies the route's guards. Returns how long the request's token stays valid, if the route needs a token.
    async fn admit(
        &self,
        request: &mut Request<Incoming>,
        now: Instant,
    ) -> Result<Option<Duration>, Refusal> {
        let options = &self.web.record.options;
        if options.push.is_none() && is_websocket(request) {
            return Err(NO_WEBSOCKET);
        }
        if self.is_detour(request) {
            let detail = "the request would reach the target of a guarded route through another route: use the path and the \
                method of the guarded route, in the same letter case, and without `..`, `;`, repeated slashes or needless escapes";
            return Err(refuse(StatusCode::BAD_REQUEST, "ambiguous-path", detail));
        }

        // Other limits come first, so that they also apply to invalid tokens.
        let needs_claims = options
            .rate_limit
            .as_ref()
            .is_some_and(|limit| matches!(limit.by, LimitKey::Claim(_)));
        if !needs_claims {
            self.count(request, None, now)?;
        }

        let claims = self.verify(request).await?;
        // Each event of a held connection has its own deadline.
        if claims.is_some() && options.push.is_none() {
            request.extensions_mut().insert(super::handler::Arrived(now));
        }
        if needs_claims {
            self.count(request, claims.as_ref(), now)?;
        }

        if let Some(target) = self.routed.route.target {
            check_length(request, self.state.info(target))?;
        }
        if self.web.speaks_grip {
            push::check_request(options, request)?;
        }

        Ok(claims.map(|claims| {
            request.headers_mut().insert(jwt::CLAIMS, claims.to_header());
            claims.remaining()
        }))
    }

    /// Whether the route's target may take the request for a request of another route of its app, which has a guard.
    fn is_detour(&self, request: &mut Request<Incoming>) -> bool {
        let own = &self.web.record;
        let routes = self.routed.table(self.state);
        let path = request.uri().path();
        let mut readings = paths::other_readings(path);
        readings.extend(
            self.web
                .files
                .as_ref()
                .and_then(|files| files.full_path(&own.path, path)),
        );

        // Files are found only under their exact names.
        let ignores_case = own.actor.is_some() && routes.may_differ_by_case(path);

        // The events of a WebSocket are POST requests. A route that lists its methods accepts them on purpose.
        let method = match request.method() {
            _ if is_websocket(request) && own.methods.is_empty() => Method::POST,
            _ if readings.is_empty() && !ignores_case => return false,
            method => method.clone(),
        };
        readings.push(path.to_owned());

        let uri = request.uri().clone();
        let methods = [method, request.method().clone()];
        let is_detour = readings.iter().any(|path| {
            let mut parts = uri.clone().into_parts();
            parts.path_and_query = path.parse().ok();
            let Ok(other) = Uri::from_parts(parts) else {
                return true;
            };
            *request.uri_mut() = other;
            methods.iter().any(|method| {
                *request.method_mut() = method.clone();
                let in_any_case = own
                    .actor
                    .as_ref()
                    .and_then(|_| routes.find_ignoring_case(request));
                let mut others = routes.find(request).into_iter().chain(in_any_case);
                others.any(|other| {
                    other
                        .web
                        .as_ref()
                        .is_some_and(|web| is_bypassed(&web.record, own))
                })
            })
        });

        let [_, method] = methods;
        (*request.uri_mut(), *request.method_mut()) = (uri, method);
        is_detour
    }

    fn count(
        &self,
        request: &Request<Incoming>,
        claims: Option<&Claims>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let (Some(limit), Some(limiter)) = (&self.web.record.options.rate_limit, &self.web.limiter) else {
            return Ok(());
        };
        let claim;
        let name = match &limit.by {
            LimitKey::Address => None,
            LimitKey::Header(name) => request.headers().get(name).map(HeaderValue::as_bytes),
            LimitKey::Claim(name) => {
                claim = claims.and_then(|claims| claims.get(name));
                claim.as_ref().map(String::as_bytes)
            }
        };
        let peer = &self.client.peer;
        let address =
            || rate_limit::Client::Address(peer.client(request.headers()).unwrap_or(peer.socket().ip()));
        limiter
            .admit(name.map_or_else(address, rate_limit::Client::Named), now)
            .map_err(|wait| {
                let seconds = (wait.as_secs_f64().ceil() as u64).max(1);
                let detail =
                    "this client has sent too many requests: try again after the time in `Retry-After`";
                refuse(StatusCode::TOO_MANY_REQUESTS, "rate-limit", detail).with(RETRY_AFTER, seconds.into())
            })
    }

    async fn verify(&self, request: &Request<Incoming>) -> Result<Option<Claims>, Refusal> {
        let options = &self.web.record.options;
        let Some(settings) = &options.jwt else {
            return Ok(None);
        };

        let in_query = || {
            jwt::in_query(request.uri()).filter(|_| options.push.is_some() && request.method() == Method::GET)
        };
        let verified = match (jwt::bearer(request.headers()).or_else(in_query), &self.web.keys) {
            (Some(token), Some(keys)) => {
                let target = self.routed.route.target;
                let wait_max = target.map_or(Duration::MAX, |target| self.state.info(target).limits.timeout);
                let verified = Box::pin(tokio::time::timeout(wait_max, jwt::verify(settings, keys, token)));
                verified.await.unwrap_or(Err(Rejection::NoKeys))
            }
            (Some(_), None) => Err(Rejection::NoKeys),
            (None, _) => Err(Rejection::Missing),
        };

        let unauthorized = |detail, challenge| {
            refuse(StatusCode::UNAUTHORIZED, "unauthorized", detail)
                .with(WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
        };
        verified.map(Some).map_err(|rejection| match rejection {
            Rejection::Missing => unauthorized(
                "this route needs one header `Authorization: Bearer TOKEN`",
                "Bearer",
            ),
            Rejection::Invalid(detail) => unauthorized(detail, "Bearer error=\"invalid_token\""),
            Rejection::NoKeys => refuse(
                StatusCode::SERVICE_UNAVAILABLE,
                "jwks",
                "the token can't be verified, because the keys of its issuer are unavailable",
            ),
        })
    }

    async fn call_actor(
        self,
        mut request: Request<Incoming>,
        token_lifetime: Option<Duration>,
    ) -> Response<ResponseBody> {
        let app = &self.web.record.app;
        let Client { handler, peer, .. } = self.client;
        let options = &self.web.record.options;
        let coding = Coding::preferred(request.headers()).filter(|_| request.method() != Method::HEAD);
        if options.compress == Some(true) {
            compress::restore_tags(request.headers_mut());
        }
        let mut response = if options.push.is_some() {
            match push::respond(self, request, token_lifetime).await {
                push::Answer::Held(response) => return response,
                push::Answer::Ordinary(response) => response,
            }
        } else {
            handler.call(self.state, self.routed, peer, request).await
        };
        if options.compress == Some(true)
            && compress::offer(&mut response)
            && let Some(coding) = coding
        {
            return compress::response(app.as_str(), coding, response)
                .await
                .map(ResponseBody::finished);
        }
        response
    }

    async fn answer_without_actor(&self, request: &Request<Incoming>) -> Response<ResponseBody> {
        let route = &self.routed.route.path;
        let uri = request.uri();
        if let Some(redirect) = &self.web.record.options.redirect {
            let mut response = empty(StatusCode::from_u16(redirect.status).unwrap_or(StatusCode::FOUND));
            let to = paths::filled(redirect, route, uri.path());
            let location = paths::location(&to, paths::below(route, uri.path()), uri.query());
            response
                .headers_mut()
                .extend(HeaderValue::try_from(location.into_bytes()).map(|location| (LOCATION, location)));
            return response;
        }

        let Some(files) = &self.web.files else {
            return problem(
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                "this host has not loaded the target of this route",
                None,
            );
        };

        match files
            .respond(route, request.method(), uri, request.headers())
            .await
        {
            Ok(mut response) => {
                if response.status() == StatusCode::OK && response.body().is_empty() {
                    // hyper leaves the length of an empty body out of a response to HEAD.
                    response.headers_mut().insert(CONTENT_LENGTH, 0.into());
                }

                // Another value of such a header leads to another route, whose file a cache must not take for this one.
                for (name, _) in &self.routed.route.headers {
                    let _ = response.headers_mut().try_append(VARY, name.clone().into());
                }
                response.map(ResponseBody::full)
            }

            Err(NoFile::Method) => refuse(
                StatusCode::METHOD_NOT_ALLOWED,
                "method",
                "static files can only be read",
            )
            .with(ALLOW, HeaderValue::from_static("GET, HEAD"))
            .into_response(),
            Err(NoFile::TooLong) => refuse(
                StatusCode::URI_TOO_LONG,
                "path-too-long",
                "the path is too long for the rules in the site's `_headers` or `_redirects`",
            )
            .into_response(),
            // The file may belong to a revision that this host is about to get, so no cache may remember that it is missing.
            Err(NoFile::Missing) => refuse(StatusCode::NOT_FOUND, "no-file", "no file has this path")
                .with(CACHE_CONTROL, HeaderValue::from_static("no-store"))
                .into_response(),
        }
    }

    /// Records the span and the metrics of a request that the host has answered itself.
    fn record(
        self,
        request: &Request<Incoming>,
        arrived: Instant,
        answer: Result<Response<ResponseBody>, Refusal>,
    ) -> Response<ResponseBody> {
        let handler = &self.client.handler;
        let route = self.routed.route;
        let mut response = answer.unwrap_or_else(|refusal| handler.reject(refusal));
        let status = response.status();

        let now = Instant::now();
        let span = handler.tracer.start(
            handler.tracer.extract(request.headers()),
            Kind::Server,
            &self.web.name,
            Name::request(request.method()),
            arrived,
        );
        let timing = span.respond(status.as_u16(), now);
        span.end(
            if status.is_server_error() {
                Outcome::Unavailable
            } else {
                Outcome::Ok
            },
            now,
        );

        let measured = HttpRequest::new(request.method(), self.client.peer.is_secure(request.headers()));
        span.describe(|| {
            [
                ("url.path", request.uri().path().into()),
                ("url.scheme", measured.scheme().into()),
                ("http.route", route.path.as_str().into()),
            ]
        });

        // Files and rejections would dilute the share of a rollout's calls that fail.
        let routed = if status.is_server_error() {
            self.routed
        } else {
            self.routed.uncounted()
        };
        routed.finish(
            &self.web.metrics,
            &mut response,
            (measured, status.as_u16(), timing),
        );
        response
    }
}

/// Whether a request on the route `own` reaches the target of `guarded` without passing an equal guard.
fn is_bypassed(guarded: &RouteRecord, own: &RouteRecord) -> bool {
    let needed = &guarded.options;
    let passed = &own.options;
    (&guarded.app, &guarded.actor) == (&own.app, &own.actor)
        && (needed.jwt.is_some() && needed.jwt != passed.jwt
            || needed.rate_limit.is_some() && needed.rate_limit != passed.rate_limit)
}

fn empty(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::full(Bytes::new()));
    *response.status_mut() = status;
    response
}
