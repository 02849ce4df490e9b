//! Implements `wasmcloud:messaging` on the provider that the actor is linked to.
//!
//! This module contains version 0.2.0 and the parts that all versions share: the link, the quota, and the trace context
//! that the host adds to a message. wasmCloud 1.x ([`resources`]) and wasmCloud 2 ([`streams`]) define different
//! packages as version 0.3.0. [`handler`] delivers messages.

pub mod handler;
mod resources;
mod streams;

use std::time::{Duration, Instant};

use wasmtime::component::{ComponentType, Lift, Linker, Lower};
use weft_capabilities::messaging::{HEADERS_LEN_MAX, Message, MessagingError};
use weft_compose::Capability;
use weft_observability::baggage_of;
use weft_observability::metrics::Operation;
use weft_observability::stats::Handover;
use weft_observability::trace::{Parent, Position, Span};

use super::function::Interface;
use super::operation::Running;
use crate::invocation::Invocation;
use crate::link::{Import, Links, MessagingLink};
use crate::store::{InstanceState, current_call};
use crate::trace_context::{context_of, wire_trace};

const CONSUMED: Import = Import::of_platform("wasmcloud:messaging/consumer");

/// The interface that an actor imports to send messages.
const CONSUMER: &str = "wasmcloud:messaging/consumer";
/// How long a request without a timeout waits, as in wasmCloud.
const REPLY_WAIT: Duration = Duration::from_secs(10);

/// The header of the W3C's trace context.
const TRACEPARENT: &str = "traceparent";
/// The header with vendor-specific trace context.
const TRACESTATE: &str = "tracestate";
/// The header of the W3C's baggage.
const BAGGAGE: &str = "baggage";
/// The size of all headers up to which baggage is added. It is well below the limit for the headers of a message.
const HEADERS_BYTES_WITH_BAGGAGE_MAX: usize = 12 << 10;
/// The header with the ids of the publisher's request and span, sampled or not.
const SPAN: &str = "x-weft-span";

/// A message as guests see it.
#[derive(Debug, Clone, ComponentType, Lift, Lower)]
#[component(record)]
pub struct BrokerMessage {
    /// Its subject.
    pub subject: String,
    /// Its content.
    pub body: Vec<u8>,
    /// The subject for a reply.
    #[component(name = "reply-to")]
    pub reply_to: Option<String>,
}

impl From<Message> for BrokerMessage {
    fn from(message: Message) -> Self {
        Self {
            subject: message.subject,
            body: message.body.into(),
            reply_to: message.reply_to,
        }
    }
}

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    let mut consumer = linker.instance(&format!("{CONSUMER}@0.2.0"))?;
    consumer.func_wrap_async("publish", |mut context, (message,): (BrokerMessage,)| {
        let call = current_call(&mut context);
        let message = Message {
            reply_to: message.reply_to,
            ..Message::new(message.subject, message.body)
        };
        Box::new(async move {
            Ok((publish(&call, call.links(CONSUMED), message)
                .await
                .map_err(|error| error.to_string()),))
        })
    })?;
    consumer.func_wrap_async(
        "request",
        |mut context, (subject, body, timeout_ms): (String, Vec<u8>, u32)| {
            let call = current_call(&mut context);
            Box::new(async move {
                let reply = request(
                    &call,
                    call.links(CONSUMED),
                    Message::new(subject, body),
                    Some(timeout_ms),
                )
                .await;
                Ok((reply.map(BrokerMessage::from).map_err(|error| error.to_string()),))
            })
        },
    )
}

/// Adds an interface of version 0.3.0. The two packages of that name share only `types`, where one of them has no function.
pub(super) fn add(interface: &mut Interface<'_>, name: &str) -> wasmtime::Result<()> {
    match name {
        "consumer" => streams::add(interface),
        _ => resources::add(interface, name),
    }
}

/// Why a message was not sent. The guest learns that a backend failed, but only the operator sees the details.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("nothing is linked to {CONSUMER}")]
    Unlinked,
    #[error(
        "denied: {CONSUMER} is linked to another app's provider, whose `allowFrom` does not list this app"
    )]
    Denied,
    #[error("{0}")]
    Quota(String),
    #[error(transparent)]
    Backend(#[from] MessagingError),
}

async fn publish(call: &Invocation, links: &Links, message: Message) -> Result<(), SendError> {
    send(
        call,
        Operation::MessagingPublish,
        links,
        message,
        |link, message| link.broker.publish(&link.scope, message),
    )
    .await
}

async fn request(
    call: &Invocation,
    links: &Links,
    message: Message,
    timeout_ms: Option<u32>,
) -> Result<Message, SendError> {
    send(
        call,
        Operation::MessagingRequest,
        links,
        message,
        |link, message| {
            link.broker
                .request(&link.scope, message, timeout(call, timeout_ms))
        },
    )
    .await
}

/// The time to wait for a reply. It ends with the invocation, because nothing could receive a later reply.
fn timeout(call: &Invocation, timeout_ms: Option<u32>) -> Duration {
    let wanted = timeout_ms.map_or(REPLY_WAIT, |ms| Duration::from_millis(ms.into()));
    wanted.min(call.deadline().saturating_duration_since(Instant::now()))
}

/// Sends a message with the backend function `by`, after checking the quota and adding the trace context.
async fn send<'a, T, F>(
    call: &Invocation,
    operation: Operation,
    links: &'a Links,
    mut message: Message,
    by: impl FnOnce(&'a MessagingLink, Message) -> F,
) -> Result<T, SendError>
where
    F: Future<Output = Result<T, MessagingError>>,
{
    let running = Running::start(call, operation);
    running.span.describe(|| {
        [
            ("messaging.destination.name", message.subject.as_str().into()),
            ("messaging.message.body.size", (message.body.len() as u64).into()),
        ]
    });

    let sent = running
        .run(async {
            super::operation::inject::<MessagingError>(call, operation).await?;
            let link = links.messaging.as_ref().ok_or_else(|| {
                if call.is_denied(links, Capability::Messaging) {
                    SendError::Denied
                } else if let Some(reason) = links.unopened(Capability::Messaging) {
                    SendError::Backend(MessagingError::Unavailable(reason))
                } else {
                    SendError::Unlinked
                }
            })?;

            if let Some(quota) = &link.quota {
                quota.try_message().map_err(|reason| {
                    call.allows_unrecorded("a message exceeded the quota of its namespace");
                    SendError::Quota(reason.to_string())
                })?;
            }

            message.headers.extend(trace_headers(&running.span));
            add_baggage(&mut message, &running.span);
            Ok(by(link, message).await?)
        })
        .await;

    if let (Some(details), Some(link)) = (call.details(), &links.messaging) {
        let provider = link.provider.name.as_str();
        let duration = running.span.started().elapsed();
        details.record_handover(Handover::Published, provider, sent.is_err(), duration);
    }
    sent
}

/// Whether a header is the host's or the broker's, so that guests neither see nor set it.
fn is_reserved(header: &str) -> bool {
    let header = header.to_ascii_lowercase();
    [TRACEPARENT, TRACESTATE].contains(&header.as_str())
        || ["x-weft-", "weft-", "nats-"]
            .iter()
            .any(|start| header.starts_with(start))
}

/// The headers of a message that is sent within `span`.
fn trace_headers(span: &Span) -> Vec<(String, String)> {
    let trace = wire_trace(span);
    let headers = [
        (SPAN, span.at().to_string()),
        (TRACEPARENT, trace.parent),
        (TRACESTATE, trace.state),
    ];
    let set = headers.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Adds the request's baggage, unless the guest has set its own. A client's baggage must not make a message exceed the
/// limits on its headers, so it is left out in that case.
fn add_baggage(message: &mut Message, span: &Span) {
    let Some(baggage) = span.baggage().filter(|_| message.header(BAGGAGE).is_none()) else {
        return;
    };
    let used: usize = message
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if message.headers.len() < HEADERS_LEN_MAX && used + baggage.len() <= HEADERS_BYTES_WITH_BAGGAGE_MAX {
        message.headers.push((BAGGAGE.to_owned(), baggage.to_owned()));
    }
}

/// The span that a message was sent in. Invalid headers are ignored.
pub fn parent_of(message: &Message) -> Parent {
    let header = |name| message.header(name).unwrap_or_default();
    Parent {
        trace: context_of(header(TRACEPARENT), header(TRACESTATE)),
        at: Position::parse(header(SPAN)),
        baggage: baggage_of(header(BAGGAGE)),
        ..Parent::default()
    }
}
