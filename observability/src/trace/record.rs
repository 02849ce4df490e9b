//! The stored form of a span: a fixed-size record with shared names. Only sampled, failed or slow spans allocate memory
//! for their details.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use super::Position;
use super::guest::GuestDetails;
use crate::metrics::{Operation, Outcome, Value, method_name};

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
    Operation(Operation),
    /// An event of a trigger.
    Event(Arc<str>),
    /// A name that a guest chose for its own span.
    Guest(Arc<str>),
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
            Self::Function(name) | Self::Event(name) | Self::Guest(name) => f.write_str(name),
            Self::Operation(operation) => write!(f, "{} {}", operation.capability(), operation.as_str()),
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
    /// The actor that it belongs to: for a call, the caller.
    pub actor: Arc<str>,
    pub name: Name,
    pub start: Instant,
    pub duration: Duration,
    pub outcome: Outcome,
    /// The status of the HTTP response; 0 if there is none.
    pub status: u16,
    /// Whether this span is where a request or an event entered the lattice.
    pub is_entry: bool,
    pub is_sampled: bool,
    /// Whether it makes all hosts retain the spans of its request; `None` while it is neither slow nor an error.
    pub(super) retains: Option<bool>,
    pub(crate) details: Option<Box<Details>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Details {
    pub(crate) attributes: Vec<(&'static str, Value)>,
    pub(crate) cause: String,
    /// W3C's `tracestate`.
    pub(crate) state: String,
    pub(crate) guest: Option<Box<GuestDetails>>,
}

impl SpanRecord {
    pub fn is_error(&self) -> bool {
        self.outcome.is_failure() || self.status >= 500
    }

    /// Whether it is the span of an invocation.
    pub fn is_invocation(&self) -> bool {
        !matches!(self.kind, Kind::Client | Kind::Producer) && !matches!(self.name, Name::Guest(_))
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
        let mut all = vec![("weft.actor", Value::Shared(self.actor.clone()))];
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
            Name::Operation(operation) => all.extend([
                ("weft.capability", Value::Static(operation.capability())),
                ("weft.operation", Value::Static(operation.as_str())),
            ]),
            Name::Event(_) | Name::Guest(_) => {}
        }
        if self.status != 0 {
            all.push(("http.response.status_code", Value::Int(self.status.into())));
        }
        all.extend(self.error_type().map(|kind| ("error.type", kind.as_str().into())));
        all.extend(self.cause().map(|cause| ("error.message", cause.into())));
        all.extend(
            self.details
                .iter()
                .flat_map(|details| details.attributes.iter().cloned()),
        );
        all.extend(
            self.guest()
                .iter()
                .flat_map(|guest| &guest.attributes)
                .map(|(key, value)| (key.as_str(), value.clone())),
        );
        all
    }

    pub(crate) fn guest(&self) -> Option<&GuestDetails> {
        self.details.as_ref()?.guest.as_deref()
    }

    /// How it failed, in one word.
    pub fn error_type(&self) -> Option<String> {
        self.is_error().then(|| match self.name {
            _ if self.status >= 500 => self.status.to_string(),
            Name::Operation(_) | Name::Guest(_) => "error".to_owned(),
            _ => self.outcome.as_str().to_owned(),
        })
    }
}

/// The `service.name` of an actor: its name, without the namespace `default`.
pub fn service_name(actor: &str) -> &str {
    actor.strip_prefix("default/").unwrap_or(actor)
}
