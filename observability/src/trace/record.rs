//! The stored form of a span: a fixed-size record with shared names. Only sampled, failed or slow spans allocate memory
//! for their details.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use super::guest::GuestDetails;
use super::peer::{Peer, operation_attributes};
use super::{Position, Statement};
use crate::attributes::{
    DB_OPERATION_NAME, ERROR_TYPE, HTTP_METHOD_OTHER, HTTP_REQUEST_METHOD, HTTP_ROUTE, OTHER_ERROR,
};
use crate::metrics::{Operation, Outcome, RequestResult, Value, method_name};

/// The attribute with the framework's route in the admin API, whose `http.route` is the manifest's route.
const ENDPOINT: &str = "weft.endpoint";

/// The role of a span, as in OpenTelemetry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An invocation for a caller that waits.
    Server,
    /// The caller's side of a call or an operation.
    Client,
    /// A message that is published.
    Producer,
    /// An invocation for a message or a changed key.
    Consumer,
    /// An invocation that the host itself initiates.
    Internal,
}

impl Kind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::Producer => "producer",
            Self::Consumer => "consumer",
            Self::Internal => "internal",
        }
    }
}

/// The name of a span, which identifies the work that the span covers.
#[derive(Debug, Clone)]
pub enum Name {
    /// An HTTP request with this method.
    Request(&'static str),
    /// A function, in the form `interface/function`.
    Function(Arc<str>),
    /// An operation of a capability, with the provider that served it if that is known.
    Operation(Operation, Option<Arc<Peer>>),
    /// An event of a trigger.
    Event(Arc<str>),
    /// A name that a guest chose for its own span.
    Guest(Arc<str>),
    /// A step of the control plane, such as a deploy.
    Step(Arc<str>),
}

impl Name {
    pub fn request(method: &http::Method) -> Self {
        Self::Request(method_name(method))
    }

    pub fn function(interface: &str, function: &str) -> Self {
        Self::Function([interface, function].join("/").into())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(method) => f.write_str(method),
            Self::Function(name) | Self::Event(name) | Self::Guest(name) | Self::Step(name) => {
                f.write_str(name)
            }
            Self::Operation(operation, _) => write!(f, "{} {}", operation.capability(), operation.as_str()),
        }
    }
}

/// A span that has ended.
#[derive(Debug, Clone)]
pub struct SpanRecord {
    pub at: Position,
    pub trace_id: u128,
    /// 0 if it has no parent.
    pub parent_id: u64,
    pub kind: Kind,
    /// The actor that it belongs to: for a call, the caller. For a step, this is the app, actor or provider that the
    /// step concerns, and is empty if the step names none.
    pub actor: Arc<str>,
    pub name: Name,
    pub start: Instant,
    pub duration: Duration,
    pub outcome: Outcome,
    /// The status of the HTTP response; 0 if there is none.
    pub status: u16,
    /// The revision of the actor's app, or 0 if it is unknown.
    pub revision: u32,
    /// Whether its answer reports a failure, although it ended normally.
    pub(super) has_failed: bool,
    /// Whether this span is where a request or an event entered the lattice.
    pub is_entry: bool,
    pub is_sampled: bool,
    /// Whether it makes all hosts retain the spans of its request; `None` while it is neither slow nor an error.
    pub(super) retains: Option<bool>,
    pub(super) subject: Option<Subject>,
    pub(crate) details: Option<Box<Details>>,
}

/// What the app was doing within a span.
#[derive(Debug, Clone)]
pub(super) enum Subject {
    /// The route that the app's framework has matched, such as `/articles/:slug`.
    Route(Arc<str>),
    Statement(Arc<Statement>),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Details {
    pub(crate) attributes: Vec<(&'static str, Value)>,
    /// The attributes of a step, whose names come from the SDK.
    pub(crate) of_step: Vec<(String, Value)>,
    pub(crate) cause: String,
    /// The class of an operation's error, such as an SQLSTATE.
    pub(crate) error_code: Option<Value>,
    pub(crate) exception: Option<Box<Exception>>,
    /// W3C's `tracestate`.
    pub(crate) state: String,
    pub(crate) guest: Option<Box<GuestDetails>>,
}

/// An exception that a guest has reported.
#[derive(Debug, Clone)]
pub struct Exception {
    /// The name of its class.
    pub kind: String,
    pub message: String,
    pub is_uncaught: bool,
    pub at: Instant,
}

impl SpanRecord {
    pub fn is_error(&self) -> bool {
        self.outcome.is_failure() || self.has_failed_status() || self.has_failed
    }

    /// Whether its response has a 4xx status.
    pub(super) fn is_rejected(&self) -> bool {
        RequestResult::of(self.status, Duration::ZERO) == RequestResult::Rejected
    }

    /// Whether it is an outgoing HTTP request with a 4xx status. OpenTelemetry's conventions mark such a span as an
    /// error, although it is not a failure of the server.
    pub(crate) fn is_client_error(&self) -> bool {
        matches!(self.name, Name::Operation(..)) && self.is_rejected()
    }

    /// Whether it is a step of the control plane.
    pub fn is_step(&self) -> bool {
        matches!(self.name, Name::Step(_))
    }

    /// The span's name by OpenTelemetry's conventions, such as `GET /orders` or `get shop/goods`.
    pub(crate) fn conventional_name(&self) -> String {
        let attribute = |wanted| {
            let mut all = self.details.iter().flat_map(|details| &details.attributes);
            all.find(|(key, _)| *key == wanted)
                .map(|(_, value)| value.to_string())
        };
        let http = |method: &str| method.replace(HTTP_METHOD_OTHER, "HTTP");
        if let Some(Subject::Statement(statement)) = &self.subject
            && let Some(summary) = &statement.summary
        {
            return summary.to_string();
        }
        let route = self.framework_route().map(str::to_owned);
        match (&self.name, route.or_else(|| attribute(HTTP_ROUTE))) {
            (Name::Request(method), Some(route)) => format!("{} {route}", http(method)),
            (Name::Request(method), None) => http(method),
            (Name::Operation(Operation::HttpRequest, _), _) => {
                http(&attribute(HTTP_REQUEST_METHOD).unwrap_or_else(|| HTTP_METHOD_OTHER.to_owned()))
            }
            (Name::Operation(operation, Some(peer)), _) => {
                format!("{} {}", operation.as_str(), service_name(&peer.provider))
            }
            (name, _) => name.to_string(),
        }
    }

    fn framework_route(&self) -> Option<&str> {
        match &self.subject {
            Some(Subject::Route(route)) => Some(route),
            _ => None,
        }
    }

    /// Like [`Self::attributes`], but `http.route` is the framework's route, and `weft.route` is the manifest's route.
    pub(crate) fn exported_attributes(&self) -> Vec<(&str, Value)> {
        let mut all = self.attributes();
        for (key, _) in all.iter_mut().filter(|_| self.framework_route().is_some()) {
            *key = match *key {
                HTTP_ROUTE => "weft.route",
                ENDPOINT => HTTP_ROUTE,
                other => other,
            };
        }
        all
    }

    /// Whether it is the span of an invocation.
    pub fn is_invocation(&self) -> bool {
        !matches!(self.kind, Kind::Client | Kind::Producer)
            && !matches!(self.name, Name::Guest(_) | Name::Step(_))
    }

    /// Why it failed, if that is known.
    pub fn cause(&self) -> Option<&str> {
        Some(self.details.as_ref()?.cause.as_str()).filter(|cause| !cause.is_empty())
    }

    /// Converts the start time to wall-clock time, given simultaneous readings of both clocks.
    pub fn started_at(&self, (monotonic, wall): (Instant, SystemTime)) -> SystemTime {
        wall.checked_sub(monotonic.saturating_duration_since(self.start))
            .unwrap_or(wall)
    }

    /// All attributes, by OpenTelemetry's conventions.
    pub fn attributes(&self) -> Vec<(&str, Value)> {
        let mut all = Vec::new();
        if !self.is_step() {
            all.push(("weft.actor", Value::Shared(self.actor.clone())));
        }
        if self.is_invocation() {
            all.push((
                "faas.invocation_id",
                self.at.invocation().to_string().as_str().into(),
            ));
        }

        match &self.name {
            Name::Request(method) => all.extend([
                ("http.request.method", Value::Static(method)),
                ("faas.trigger", Value::Static("http")),
            ]),
            Name::Function(name) => {
                let (interface, function) = name.rsplit_once('/').unwrap_or_default();
                all.extend([
                    ("rpc.system.name", Value::Static("weft")),
                    ("rpc.service", interface.into()),
                    ("rpc.method", function.into()),
                ]);
            }
            Name::Operation(operation, peer) => all.extend(operation_attributes(*operation, peer.as_deref())),
            Name::Step(_) => {
                let of_step = self.details.iter().flat_map(|details| &details.of_step);
                all.extend(of_step.map(|(key, value)| (key.as_str(), value.clone())));
            }
            Name::Event(_) | Name::Guest(_) => {}
        }

        match &self.subject {
            Some(Subject::Route(route)) => all.push((ENDPOINT, Value::Shared(route.clone()))),
            Some(Subject::Statement(statement)) => all.extend(statement.attributes()),
            None => {}
        }
        if self.status != 0 {
            all.push(("http.response.status_code", Value::Int(self.status.into())));
        }

        all.extend(self.error_type().map(|kind| (ERROR_TYPE, kind)));
        all.extend(self.cause().map(|cause| ("error.message", cause.into())));

        all.extend(
            self.details
                .iter()
                .flat_map(|details| details.attributes.iter().cloned()),
        );

        if let Some(Subject::Statement(statement)) = &self.subject
            && let Some(verb) = statement.verb()
            && let Some((_, name)) = all.iter_mut().find(|(key, _)| *key == DB_OPERATION_NAME)
        {
            *name = verb.into();
        }

        let of_host = all.len();
        for (key, value) in self.guest().iter().flat_map(|guest| &guest.attributes) {
            let is_route = key == HTTP_ROUTE && self.framework_route().is_some();
            if !is_route && all[..of_host].iter().all(|(own, _)| own != key) {
                all.push((key.as_str(), value.clone()));
            }
        }

        all
    }

    pub(crate) fn guest(&self) -> Option<&GuestDetails> {
        self.details.as_ref()?.guest.as_deref()
    }

    fn has_failed_status(&self) -> bool {
        RequestResult::of(self.status, Duration::ZERO) == RequestResult::Failed
    }

    /// The exception that explains its failure. OpenTelemetry asks not to record those that an app has handled.
    pub(crate) fn exception(&self) -> Option<&Exception> {
        self.details
            .as_ref()?
            .exception
            .as_deref()
            .filter(|_| self.is_error())
    }

    /// The value of `error.type`: the most exact class of its failure that is known.
    fn error_type(&self) -> Option<Value> {
        if self.has_failed_status() || self.is_client_error() {
            return Some(self.status.to_string().as_str().into());
        }
        if !self.is_error() {
            return None;
        }

        let code = self
            .details
            .as_ref()
            .and_then(|details| details.error_code.clone());
        let exception = self
            .exception()
            .filter(|_| matches!(self.outcome, Outcome::Ok | Outcome::Trap));
        let of_outcome = match self.name {
            Name::Operation(..) => error_of_operation(self.outcome),
            Name::Guest(_) => OTHER_ERROR,
            _ if self.outcome == Outcome::Ok => OTHER_ERROR,
            _ => self.outcome.as_str(),
        };
        Some(
            code.or_else(|| Some(exception?.kind.as_str().into()))
                .unwrap_or(Value::Static(of_outcome)),
        )
    }

    /// How it failed, in the one word of the admin API.
    pub fn failure(&self) -> Option<String> {
        self.is_error().then(|| match self.name {
            _ if self.has_failed_status() => self.status.to_string(),
            Name::Operation(..) | Name::Guest(_) => "error".to_owned(),
            _ if self.outcome == Outcome::Ok => "error".to_owned(),
            _ => self.outcome.as_str().to_owned(),
        })
    }
}

/// The `error.type` of a failed operation whose backend has given no code.
pub fn error_of_operation(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Deadline | Outcome::Cancelled => "timeout",
        _ => OTHER_ERROR,
    }
}

/// The `service.name` of an actor: its name, without the namespace `default`.
pub fn service_name(actor: &str) -> &str {
    actor.trim_prefix("default/")
}
