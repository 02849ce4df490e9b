//! Sends requests to the admin API over NATS, from any machine that can reach the lattice's NATS servers.
//!
//! A client with the NATS permissions of a host finds a controller and sends requests to it, retrying if the controller
//! stops responding. A client with permissions for only one namespace publishes to that namespace's subjects, where any
//! host responds.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, FuturesUnordered, StreamExt as _};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep, timeout};
use wasmtime_wasi_http::Error;
use weft_api::protocol::{
    ADDRESS, ANY_NAMESPACE, ANY_TARGET, CONTINUATION, CONTINUATION_FUNCTION, HOST_TARGET, PARTS, REQUEST_ID,
    is_for_another_host,
};
use weft_api::{Operation, Repeat};
use weft_control_plane::deploy::repeat::RequestId;
use weft_control_plane::view::LatticeSettings;
use weft_ingress::lattice_http::send;
use weft_lattice::envelope::{Failure as CallFailure, FailureKind, Header, HttpRequest, HttpResponse};
use weft_lattice::rpc::{Answer, Call, Candidate, Client, Locality, MonotonicClock, Targets};
use weft_lattice::stream::Streams;
use weft_lattice::subject::HOST_NAMESPACE;
use weft_lattice::subject::{Address, Subject};
use weft_lattice::transport::Transport;
use weft_lattice::transport::nats::{NatsTransport, Role};
use weft_mesh::api_call;
use weft_runtime::group::GroupClient;

use super::content::Content;
use crate::failure::{Exit, Failure};

/// How long a host may take to return its address.
const FIND_TIMEOUT: Duration = Duration::from_secs(8);
/// The interval at which the request for an address is repeated, because NATS may deliver it to a host that is
/// suspended or has lost power.
const FIND_INTERVAL: Duration = Duration::from_millis(100);
/// The number of refusals after which no host is assumed to be available. NATS chooses a host at random for each request,
/// so even one available controller among five is practically always found before that.
const REFUSALS_MAX: usize = 64;
/// How long a request of a namespace waits before the client checks whether NATS loses such requests.
const LOSS_CHECK_AFTER: Duration = Duration::from_millis(500);
/// The number of questions in that check, and how long each may take.
const LOSS_CHECK_QUESTIONS: usize = 16;
const LOSS_CHECK_WAIT: Duration = Duration::from_secs(1);
/// The size limit for a problem that is read to decide on a retry.
const PROBLEM_LEN_MAX: usize = 64 << 10;
/// How long a read waits for a controller before it goes to any host, whose records may be older.
const CONTROLLER_WAIT: Duration = Duration::from_secs(2);

/// How long a request is retried after a controller stops responding. This is several times the duration of an
/// election.
const REPEAT_MAX: Duration = Duration::from_secs(15);

/// The pause between retries.
const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// The longest request that is sent as one message, in bytes.
const REQUEST_LEN_MAX: usize = 960 << 10;
/// How long the next part of a response may take. A host waits up to 10 s for data before it sends an empty part.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which the client checks whether the NATS server has rejected a message.
const REFUSAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A connection for any number of requests. The caller closes it after reading the last response.
pub(crate) struct LatticeConnection {
    transport: NatsTransport,
    client: Client,
    rights: Rights,
    /// Whether no controller was found for the last request.
    lacks_controller: AtomicBool,
}

enum Rights {
    Host(Streams),
    Namespace(String),
}

impl LatticeConnection {
    pub(crate) async fn open(settings: &LatticeSettings, namespace: Option<&str>) -> Result<Self, Failure> {
        let failed = |error: &dyn std::error::Error| Failure::new(Exit::Unreachable, error);
        let subjects = settings.subjects.clone();

        // The inbox starts with this name, so that operators can grant permissions for it. All clients of a namespace
        // can read each other's responses. That is harmless because each of them may request the same data anyway.
        let (kind, name) = match namespace {
            Some(namespace) => {
                subjects.api_read(namespace).map_err(wrong_namespace)?;
                ("tool", format!("tool_{namespace}"))
            }
            None => ("cli", "cli".to_owned()),
        };
        let transport = NatsTransport::connect(&settings.nats(&name, Role::Calls))
            .await
            .map_err(|error| failed(&error))?;

        // Use a random number, because the process id is often identical in different containers.
        let address = Address::new(kind, rand::random::<u32>().into()).map_err(|error| failed(&error))?;
        let shared: Arc<dyn Transport> = Arc::new(transport.clone());
        let rights = match namespace {
            Some(namespace) => Rights::Namespace(namespace.to_owned()),
            None => {
                let streams = Streams::start(shared.clone(), subjects.clone(), &address).await;
                Rights::Host(streams.map_err(|error| failed(&error))?)
            }
        };

        let stamps = MonotonicClock::starting_at(0);
        let client = Client::new(shared, subjects, address, Locality::default(), stamps, 0);
        Ok(Self {
            transport,
            client,
            rights,
            lacks_controller: AtomicBool::new(false),
        })
    }

    pub(crate) async fn send(
        &self,
        settings: &LatticeSettings,
        mut request: Request<Content>,
    ) -> Result<Response<Body>, Failure> {
        if !request.method().is_safe() {
            request
                .headers_mut()
                .insert(REQUEST_ID, RequestId::random().header());
        }
        if let Some(proof) = settings.proof() {
            request.headers_mut().insert(weft_api::protocol::MEMBER, proof);
        }

        let until = Instant::now() + REPEAT_MAX;
        loop {
            let request = request.clone();
            let response = match &self.rights {
                Rights::Host(streams) => send_to_controller(self, streams, settings, request).await?,
                Rights::Namespace(namespace) => {
                    send_with_namespace_rights(self, settings, namespace, request).await?
                }
            };
            if response.status() != StatusCode::SERVICE_UNAVAILABLE || Instant::now() >= until {
                return Ok(response);
            }

            let (head, body) = response.into_parts();
            let body = to_bytes(body, PROBLEM_LEN_MAX).await;
            let body = body.map_err(|error| Failure::new(Exit::Unreachable, &error))?;
            if !is_for_another_host(&body) {
                return Ok(Response::from_parts(head, body.into()));
            }

            sleep(REPEAT_INTERVAL).await;
        }
    }

    pub(crate) async fn close(self) {
        self.transport.close().await;
    }
}

fn wrong_namespace(error: impl std::fmt::Display) -> Failure {
    Failure::text(Exit::Usage, format!("--namespace: {error}"))
}

/// Whether the request has the same effect if it arrives twice.
fn is_repeatable<B>(request: &Request<B>) -> bool {
    Operation::find(request.method(), request.uri().path())
        .is_some_and(|operation| operation.repeat != Repeat::Never)
}

/// Sends a request to a controller. If that controller stops responding, retries with another controller where that is
/// safe.
async fn send_to_controller(
    connection: &LatticeConnection,
    streams: &Streams,
    settings: &LatticeSettings,
    request: Request<Content>,
) -> Result<Response<Body>, Failure> {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let is_repeatable = is_repeatable(&request);
    let mut silent_since: Option<(Instant, String)> = None;
    loop {
        let targets = controller(connection, settings, reads).await;
        let targets = match (targets, silent_since.clone()) {
            (Ok(targets), _) => targets,
            (Err(failure), None) => return Err(failure),
            (Err(_), Some((since, _))) if Instant::now() < since + REPEAT_MAX => {
                sleep(REPEAT_INTERVAL).await;
                continue;
            }
            // Report the first failure, because it says whether the change may have been made.
            (Err(_), Some((_, failure))) => return Err(Failure::text(Exit::Failed, failure)),
        };

        let reach = GroupClient {
            client: connection.client.clone(),
            streams: streams.clone(),
            targets,
            names: Default::default(),
        };
        let request = request
            .clone()
            .map(|body| body.map_err(|error| Error::InternalError(Some(error.to_string()))));

        match send(&reach, api_call(HOST_TARGET, &caller()), false, request).await {
            Ok((response, _)) => return Ok(response.map(Body::new)),
            Err(failure) => {
                let first = || (Instant::now(), failure.to_string());
                let (since, _) = silent_since.get_or_insert_with(first);
                let is_repeated = is_repeatable || !failure.may_have_started;
                if !is_repeated || Instant::now() >= *since + REPEAT_MAX {
                    return Err(Failure::text(Exit::Failed, failure.to_string()));
                }
                sleep(REPEAT_INTERVAL).await;
            }
        }
    }
}

/// The address of the first host that offers to serve on `subject`. A host that refuses does not end the search.
async fn find(
    client: &Client,
    target: &str,
    subject: Subject,
    within: Duration,
) -> Result<Bytes, CallFailure> {
    let at = client.subject_targets(subject);
    let deadline = Instant::now() + within;
    let mut asked = FuturesUnordered::new();
    let mut refusals = 0;
    loop {
        let mut question = api_call(target, &caller());
        (question.interface, question.deadline) = (ADDRESS.to_owned(), deadline);
        asked.push(client.call(&at, question));
        match timeout(FIND_INTERVAL, asked.next()).await {
            Ok(Some(Ok(answer))) => return Ok(answer.body),
            Ok(Some(Err(failure))) if refusals == REFUSALS_MAX || Instant::now() >= deadline => {
                return Err(failure);
            }
            Ok(Some(Err(_))) => refusals += 1,
            Ok(None) | Err(_) => {}
        }
    }
}

/// Finds a controller, or for reads any host.
async fn controller(
    connection: &LatticeConnection,
    settings: &LatticeSettings,
    reads: bool,
) -> Result<Targets, Failure> {
    let LatticeConnection {
        client,
        lacks_controller,
        ..
    } = connection;
    let failed = |error: &dyn std::error::Error| Failure::new(Exit::Unreachable, error);

    let within = if !reads {
        FIND_TIMEOUT
    } else if lacks_controller.load(Relaxed) {
        3 * FIND_INTERVAL
    } else {
        CONTROLLER_WAIT
    };
    let mut found = find(client, HOST_TARGET, settings.subjects.controller(), within).await;
    lacks_controller.store(found.is_err(), Relaxed);

    if found.is_err() && reads {
        // Every host has all records, and any host takes requests on the subjects of namespaces.
        let any = settings
            .subjects
            .api_read(ANY_NAMESPACE)
            .map_err(|error| failed(&error))?;
        found = find(client, ANY_TARGET, any, FIND_TIMEOUT).await.or(found);
    }

    let lattice = &settings.lattice;
    let found = found.map_err(|failure: CallFailure| {
        if !connection.transport.is_connected() {
            let text = "the connection to NATS is lost, so the state of the hosts is unknown: check the NATS server";
            return Failure::text(Exit::Unreachable, text);
        }
        Failure::text(
            Exit::Unreachable,
            format!(
                "no controller answers in the lattice `{lattice}` ({failure}). If the controllers are \
                 just starting, try again. Otherwise check --lattice, and that a host runs with `weft host --controller`"
            ),
        )
    })?;

    let address = String::from_utf8_lossy(&found).into_owned();
    let address = Address::parse(&address).map_err(|error| failed(&error))?;
    let candidate = Candidate {
        address,
        place: Locality::default(),
        revision: 0,
    };
    client
        .targets(HOST_NAMESPACE, &[candidate], Vec::new())
        .map_err(|error| failed(&error))
}

/// Sends a request to any host, using only the permissions for `namespace`. These permissions allow one message for the
/// request and one for the response, so a long or streaming response is fetched part by part.
async fn send_with_namespace_rights(
    LatticeConnection {
        transport, client, ..
    }: &LatticeConnection,
    settings: &LatticeSettings,
    namespace: &str,
    mut request: Request<Content>,
) -> Result<Response<Body>, Failure> {
    let failed = |error: &dyn std::error::Error| Failure::new(Exit::Unreachable, error);
    let writes = !matches!(*request.method(), Method::GET | Method::HEAD);
    let reads = settings.subjects.api_read(namespace).map_err(wrong_namespace)?;
    let subject = if writes {
        settings.subjects.api_write(namespace).map_err(wrong_namespace)?
    } else {
        reads.clone()
    };

    request.headers_mut().insert(PARTS, HeaderValue::from_static("1"));
    let target = format!("{namespace}/weft/api");
    let is_repeatable = is_repeatable(&request);
    let body = encoded(request).await?;

    let asking = client.subject_targets(subject.clone());
    let answered = tokio::select! {
        answered = call_any_host(client, &asking, &target, body, is_repeatable) => answered,
        () = refused(transport, transport.stats().server_errors) => {
            let text = format!(
                "the NATS server does not let this user publish to `{subject}`: the user needs that permission{}",
                if writes { " to make changes" } else { "" }
            );
            return Err(Failure::text(Exit::Failed, text));
        }
    };

    let answer = answered.map_err(|failure| {
        let exit = match (failure.kind, failure.may_have_started) {
            (FailureKind::Unavailable, false) => Exit::Unreachable,
            _ => Exit::Failed,
        };
        Failure::text(
            exit,
            format!("the request for the namespace `{namespace}` got no answer over NATS: {failure}"),
        )
    })?;

    let HttpResponse {
        status,
        headers,
        body,
        ..
    } = HttpResponse::decode(&answer.body).map_err(|error| failed(&error))?;
    let parts = ResponseParts {
        asking: client.subject_targets(reads),
        client: client.clone(),
        target,
        first: Some(body.unwrap_or_default()),
        rest: rest_of(&headers),
    };

    let parts = stream::try_unfold(parts, |mut parts| async move {
        let part = parts.next().await;
        part.map(|part| part.map(|part| (part, parts)))
    });
    Response::builder()
        .status(status)
        .body(Body::from_stream(parts))
        .map_err(|error| failed(&error))
}

/// Sends a request to a subject that all hosts share. While a NATS server hangs, the other servers still send it a share of
/// such requests. A request that is safe to repeat is therefore sent again for as long as requests get lost.
async fn call_any_host(
    client: &Client,
    hosts: &Targets,
    target: &str,
    body: Bytes,
    is_repeatable: bool,
) -> Result<Answer, CallFailure> {
    let attempt = || {
        let body = body.clone();
        client.call(
            hosts,
            Call {
                body,
                ..api_call(target, &caller())
            },
        )
    };

    let is_answered = async |_| {
        let mut question = api_call(target, &caller());
        (question.interface, question.deadline) = (ADDRESS.to_owned(), Instant::now() + LOSS_CHECK_WAIT);
        client.call(hosts, question).await.is_ok()
    };
    let loses_requests = async || {
        sleep(LOSS_CHECK_AFTER).await;
        let answered = join_all((0..LOSS_CHECK_QUESTIONS).map(is_answered)).await;
        answered.contains(&true) && answered.contains(&false)
    };

    let mut attempts = FuturesUnordered::from_iter([attempt()]);
    let until = Instant::now() + REPEAT_MAX;
    loop {
        tokio::select! {
            Some(answered) = attempts.next() => match answered {
                // A host that is starting or stopping has refused the request.
                Err(failure) if !failure.may_have_started && failure.detail.contains("this host") && Instant::now() < until => {
                    sleep(REPEAT_INTERVAL).await;
                    attempts.push(attempt());
                }
                answered => return answered,
            },
            is_lossy = loses_requests(), if is_repeatable && Instant::now() < until => {
                attempts.extend(is_lossy.then(attempt));
            }
        }
    }
}

/// A response that arrives in parts.
struct ResponseParts {
    client: Client,
    asking: Targets,
    target: String,
    first: Option<Bytes>,
    /// The reference by which the host finds the rest. `None` after the last part.
    rest: Option<Bytes>,
}

impl ResponseParts {
    async fn next(&mut self) -> Result<Option<Bytes>, Box<dyn std::error::Error + Send + Sync>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let Some(rest) = self.rest.take() else {
            return Ok(None);
        };
        let mut asked = api_call(&self.target, &caller());
        asked.function = CONTINUATION_FUNCTION.to_owned();
        asked.body = rest;
        asked.deadline = tokio::time::Instant::now() + PART_TIMEOUT;
        let answered = self.client.call(&self.asking, asked).await;
        let answer = answered.map_err(|failure| failure.to_string())?;
        let HttpResponse { headers, body, .. } = HttpResponse::decode(&answer.body)?;
        self.rest = rest_of(&headers);
        Ok(Some(body.unwrap_or_default()))
    }
}

fn rest_of(headers: &[Header]) -> Option<Bytes> {
    let rest = headers.iter().find(|(name, _)| name == CONTINUATION);
    rest.map(|(_, value)| value.clone())
}

/// Encodes the request as the arguments of a call.
async fn encoded(request: Request<Content>) -> Result<Bytes, Failure> {
    let (head, body) = request.into_parts();
    if body.len() > REQUEST_LEN_MAX as u64 {
        let text = format!(
            "the request is {} bytes long, but requests with --namespace are limited to {REQUEST_LEN_MAX} bytes",
            body.len()
        );
        return Err(Failure::text(Exit::Input, text));
    }
    let body = body
        .collect()
        .await
        .map_err(|error| Failure::new(Exit::Input, &error))?
        .to_bytes();

    let headers = head
        .headers
        .iter()
        .map(|(name, value)| (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes())));
    let request = HttpRequest {
        method: head.method.as_str().to_owned(),
        uri: head.uri.to_string(),
        secure: false,
        route: None,
        headers: headers.collect(),
        body: Some(body),
    };
    let encoded = request.encode();
    encoded.map_err(|error| Failure::new(Exit::Failed, &error))
}

/// Waits until the NATS server has rejected a message. The server drops a message that the user may not publish, and
/// reports that as an error of the connection, not as a reply.
async fn refused(transport: &NatsTransport, errors_before: u64) {
    while transport.stats().server_errors == errors_before {
        tokio::time::sleep(REFUSAL_POLL_INTERVAL).await;
    }
}

/// The name of the caller in records and logs.
fn caller() -> String {
    let user = rustix::process::getuid().as_raw();
    format!("uid:{user} by NATS")
}
