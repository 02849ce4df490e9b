//! HTTP requests on a link to an actor, or on a link with options.

use std::time::Instant;

use http::{Request, StatusCode, Uri};
use http_body_util::BodyExt as _;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};
use weft_compose::injection::InjectedFailure;
use weft_http::{HttpError, Replay};
use weft_observability::metrics::{Operation, Value, method_name};
use weft_observability::stats::PartKind;
use weft_observability::trace::service_name;

use super::{HttpImport, RequestFailure, Response, attempt, denied_or_failed, describe, note_status, server};
use crate::bindings::operation::Running;
use crate::error::{CallError, ErrorKind};
use crate::invocation::Invocation;
use crate::link::fault::INJECTED;
use crate::link::handling::{Stopped, Verdict, begins_late, verdict, within};
use crate::link::hosts::HostChoice;
use crate::link::{HttpActor, HttpRoute, LinkTable, Links};

/// The links whose name the host of `uri` is, if they send requests to an actor. The host is `NAME`, `NAME.internal`, or
/// `NAME.spin.internal` as in Spin's service chaining. If such a link was deleted or denied, the result allows nothing,
/// so that the request does not reach the target of the default link.
pub(super) fn links_of_host<'a>(table: &'a LinkTable, import: HttpImport, uri: &Uri) -> Option<&'a Links> {
    let host = uri.host()?;
    let (name, domain) = host.split_once('.').unwrap_or((host, "internal"));
    let is_internal = ["internal", "spin.internal"]
        .iter()
        .any(|known| known.eq_ignore_ascii_case(domain));
    let linked = table
        .named_like(name)
        .filter(|links| links.http_routes[import.1].actor.is_some());
    linked
        .or_else(|| table.closed_http_link(name))
        .filter(|_| is_internal)
}

/// The request of one attempt.
enum Source {
    Once(Option<Request<WasiBody>>),
    Repeated(Replay),
}

impl Source {
    fn next(&mut self) -> Option<Request<WasiBody>> {
        match self {
            Self::Once(request) => request.take(),
            Self::Repeated(replay) => {
                let to_wasi = |error: weft_http::BodyError| {
                    error
                        .downcast()
                        .map_or(Error::InternalError(None), |error| *error)
                };
                Some(
                    replay
                        .request()?
                        .0
                        .map(|body| body.map_err(to_wasi).boxed_unsync()),
                )
            }
        }
    }

    fn is_repeatable(&self) -> bool {
        matches!(self, Self::Repeated(replay) if replay.is_replayable())
    }
}

/// Why an attempt has no response.
enum Failure {
    Network(HttpError),
    Actor(CallError),
}

impl Failure {
    fn may_have_started(&self) -> bool {
        match self {
            Self::Actor(error) => error.may_have_started,
            Self::Network(error) => !is_before_request(error),
        }
    }
}

fn is_before_request(error: &HttpError) -> bool {
    use HttpError::{ConnectionRefused, ConnectionTimeout, DestinationUnavailable, DnsError};
    matches!(
        error,
        DnsError(_) | ConnectionRefused | DestinationUnavailable(_) | ConnectionTimeout
    )
}

pub(super) async fn send(
    call: &Invocation,
    parent: u64,
    route: &HttpRoute,
    request: Request<WasiBody>,
    options: Option<RequestOptions>,
) -> Result<Response, Error> {
    let to = request.uri().clone();
    let method = request.method().clone();
    let is_idempotent = method.is_idempotent() || request.headers().contains_key("idempotency-key");
    let destination = route
        .actor
        .as_ref()
        .map_or_else(|| server(&to), |actor| actor.name.to_string());

    let handling = route.handling.as_deref();
    let mut attempts = handling.map(|handling| handling.attempts(&destination, call.span.fault_marks()));
    let mut source = match handling.and_then(|handling| handling.options.retries) {
        None | Some(0) => Source::Once(Some(request)),
        Some(_) => Source::Repeated(Replay::new(
            request.map(|body| body.map_err(Into::into).boxed_unsync()),
        )),
    };

    // The last failure of an attempt that may have reached its handler.
    let mut after_start = None;
    let result = loop {
        if let Some((tape, handling)) = call.active_tape().zip(handling) {
            tape.begins_attempt(&handling.options);
        }

        let is_late = handling.is_some_and(|handling| {
            begins_late(&handling.options, call.deadline(), call.actor.limits.timeout)
        });
        let begun = match &mut attempts {
            Some(attempts) => attempts.begin().await,
            None => Ok(None),
        };

        let request = source.next().ok_or(Error::ConnectionTerminated)?;
        let result = match (&route.actor, begun) {
            (Some(actor), begun) => {
                let hosts = attempts.as_mut().map(|attempts| &mut attempts.hosts);
                to_actor(call, parent, actor, request, begun, hosts)
                    .await
                    .map_err(Failure::Actor)
            }
            (None, Ok(due)) => attempt(call, parent, route, request, options, due)
                .await
                .map_err(Failure::Network),
            (None, Err(stopped)) => Err(Failure::Network(
                record_stopped(call, parent, &method, &to, stopped).await,
            )),
        };

        let mut verdict = match &result {
            Err(Failure::Actor(error)) if is_late && error.kind == ErrorKind::Deadline => Verdict::Unknown,
            result => verdict_of(result, is_idempotent),
        };
        if let Verdict::Fails { is_safe_to_retry, .. } = &mut verdict {
            *is_safe_to_retry &= source.is_repeatable();
        }

        match attempts
            .as_mut()
            .and_then(|attempts| attempts.should_retry(verdict, Some(call.deadline())))
        {
            Some(pause) => {
                // A response cannot be kept, because it holds a connection or a slot of the callee.
                let failure = result
                    .err()
                    .unwrap_or(Failure::Network(HttpError::ConnectionTerminated));
                after_start = Some(failure).filter(Failure::may_have_started).or(after_start);
                tokio::time::sleep(pause).await;
            }
            None => break result,
        }
    };

    // The guest must not take the error of the last attempt to mean that no attempt has arrived.
    let result = result.map_err(|last| after_start.filter(|_| !last.may_have_started()).unwrap_or(last));

    if matches!(&result, Err(Failure::Actor(error)) if error.kind == ErrorKind::Denied) {
        call.causes
            .note_denial(&format_args!("a request to {destination}"));
    }
    if route.actor.is_some()
        && result
            .as_ref()
            .map_or(true, |response| response.status().is_server_error())
    {
        call.count_for_rollout(&destination);
    }

    result.map_err(|failure| match failure {
        Failure::Network(error) => denied_or_failed(call, route, &to, error),
        Failure::Actor(error) => match error.kind {
            ErrorKind::Deadline => Error::HttpResponseTimeout,
            ErrorKind::Unavailable if error.may_have_started => Error::ConnectionTerminated,
            ErrorKind::Overloaded(_) | ErrorKind::Unavailable | ErrorKind::NotFound => {
                Error::DestinationUnavailable
            }
            ErrorKind::Denied if call.next_hop().is_err() => Error::LoopDetected,
            ErrorKind::Denied => Error::HttpRequestDenied,
            kind => Error::InternalError(Some(kind.to_string())),
        },
    })
}

fn verdict_of(result: &Result<Response, Failure>, is_idempotent: bool) -> Verdict {
    let fails = |cause: String, is_safe_to_retry| Verdict::Fails {
        cause,
        is_safe_to_retry,
        may_be_input: false,
    };

    match result {
        Ok(response) if response.status().is_server_error() => {
            let passing = [
                StatusCode::BAD_GATEWAY,
                StatusCode::SERVICE_UNAVAILABLE,
                StatusCode::GATEWAY_TIMEOUT,
            ];
            let is_passing = passing.contains(&response.status());
            // A server that names a time does not want an earlier retry.
            let names_time = response.headers().contains_key(http::header::RETRY_AFTER);
            Verdict::Fails {
                cause: format!("the response had the status {}", response.status()),
                is_safe_to_retry: is_idempotent && is_passing && !names_time,
                // Frameworks answer an exception with 500.
                may_be_input: !is_passing,
            }
        }
        Ok(_) => Verdict::Works,
        Err(Failure::Actor(error)) => verdict(error, is_idempotent),
        Err(Failure::Network(error)) => match error {
            _ if is_before_request(error) => fails(error.to_string(), true),
            HttpError::ConnectionReadTimeout
            | HttpError::ConnectionTerminated
            | HttpError::HttpProtocolError(_) => fails(error.to_string(), is_idempotent),
            _ => Verdict::Unknown,
        },
    }
}

/// Records a request that a circuit breaker or a fault kept from the network, and returns its error.
async fn record_stopped(
    call: &Invocation,
    parent: u64,
    method: &http::Method,
    to: &Uri,
    stopped: Stopped,
) -> HttpError {
    let error = || match stopped {
        Stopped::CutOff => {
            HttpError::DestinationUnavailable("the circuit breaker of the link is open".to_owned())
        }
        Stopped::TimedOut | Stopped::Injected(InjectedFailure::Timeout) => HttpError::ConnectionReadTimeout,
        Stopped::Injected(InjectedFailure::Trap) => HttpError::ConnectionTerminated,
        Stopped::Injected(_) => HttpError::DestinationUnavailable(INJECTED.to_owned()),
    };
    let running = Running::start(call, Operation::HttpRequest)
        .under(parent)
        .waiting_for(PartKind::Server, super::server(to).into());
    describe(&running.span, method, to);
    let _ = running
        .run(async { Err::<(), _>(RequestFailure { to, error: error() }) })
        .await;
    error()
}

/// Sends a request to an actor once, within its own span.
async fn to_actor(
    call: &Invocation,
    parent: u64,
    actor: &HttpActor,
    mut request: Request<WasiBody>,
    begun: Result<Option<Instant>, Stopped>,
    hosts: Option<&mut HostChoice<'_>>,
) -> Result<Response, CallError> {
    let running = Running::start(call, Operation::HttpRequest)
        .under(parent)
        .waiting_for(PartKind::Actor, actor.name.as_str().into());
    let name = service_name(actor.name.as_str());
    call.note_callee(&actor.name, &running.span);
    running.span.inject(request.headers_mut());
    running.span.set_attributes([
        (
            "http.request.method",
            Value::Static(method_name(request.method())),
        ),
        ("peer.service", Value::from(name)),
    ]);
    let sent = async {
        let due = begun?;
        call.target().links.check_grant(actor.name.as_str())?;

        let missing = || wasmtime::format_err!("{} does not exist, or exports no HTTP handler", actor.name);
        let target = actor.callee.zip(call.state.actor_http.as_ref());
        let (callee, host) =
            target.ok_or_else(|| CallError::refused(ErrorKind::NotFound, Some(missing())))?;
        let response = within(due, host.send(call, callee, &running.span, request, hosts)).await;
        response
            .unwrap_or(Err(CallError::started(ErrorKind::Deadline)))
            .inspect(|response| running.set_status(response.status()))
    };
    let response = running.run(sent).await?;
    note_status(
        call,
        &running.span,
        &format!("the actor {name}"),
        response.status(),
    );
    Ok(response)
}
