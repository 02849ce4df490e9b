//! `wasmcloud:messaging@0.2.0`, over the provider that the actor is linked to.
//!
//! Owns the interface that components of wasmCloud 1.x were built against: a subject, bytes, and the subject for a
//! reply. It has no headers, so the host adds the trace to a message. Incoming messages are the host's.

use std::sync::Arc;
use std::time::{Duration, Instant};

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker, Lower};
use weft_capabilities::messaging::{Message, MessagingError};
use weft_compose::{Capability, platform};
use weft_observability::metrics::Operation;
use weft_observability::trace::{Parent, Position, Span};

use super::operation::Running;
use crate::call::remote::{context_of, wire_trace};
use crate::invocation::Call;
use crate::link::{Import, MessagingLink};
use crate::store::InstanceState;

const CONSUMED: Import = Import::of_platform("wasmcloud:messaging/consumer");

/// The interface that an actor imports to send messages.
const CONSUMER: &str = "wasmcloud:messaging/consumer";
const VERSIONS: &[&str] = platform::versions(CONSUMER);

/// The header of the W3C's trace context.
const TRACEPARENT: &str = "traceparent";
/// The header of what vendors add to the trace context.
const TRACESTATE: &str = "tracestate";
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

type Answer<'a, T> = Box<dyn Future<Output = wasmtime::Result<(Result<T, String>,)>> + Send + 'a>;

pub(super) fn add_to_linker(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    for version in VERSIONS {
        let mut consumer = linker.instance(&format!("{CONSUMER}@{version}"))?;
        consumer.func_wrap_async("publish", publish)?;
        consumer.func_wrap_async("request", request)?;
    }
    Ok(())
}

fn publish<'a>(context: StoreContextMut<'a, InstanceState>, (message,): (BrokerMessage,)) -> Answer<'a, ()> {
    let call = context.data().call().clone();
    Box::new(async move {
        let running = Running::start(&call, Operation::MessagingPublish);
        let said = running.run(async {
            let link = linked(&call)?;
            if let Some(quota) = &link.quota {
                quota.try_message()?;
            }
            let message = Message {
                reply_to: message.reply_to,
                headers: trace_headers(&running.span),
                ..Message::new(message.subject, message.body)
            };
            link.broker
                .publish(&link.scope, message)
                .await
                .map_err(error_text)
        });
        Ok((said.await,))
    })
}

fn request<'a>(
    context: StoreContextMut<'a, InstanceState>,
    (subject, body, timeout_ms): (String, Vec<u8>, u32),
) -> Answer<'a, BrokerMessage> {
    let call = context.data().call().clone();
    Box::new(async move {
        let running = Running::start(&call, Operation::MessagingRequest);
        let asked = running.run(async {
            let link = linked(&call)?;
            if let Some(quota) = &link.quota {
                quota.try_message()?;
            }
            let message = Message {
                headers: trace_headers(&running.span),
                ..Message::new(subject, body)
            };
            // A reply after the end of the invocation has no receiver.
            let left = call.deadline.saturating_duration_since(Instant::now());
            let timeout = Duration::from_millis(timeout_ms.into()).min(left);
            let answer = link.broker.request(&link.scope, message, timeout).await;
            answer.map(BrokerMessage::from).map_err(error_text)
        });
        Ok((asked.await,))
    })
}

fn linked(call: &Arc<Call>) -> Result<&MessagingLink, String> {
    let links = call.links(CONSUMED);
    links
        .messaging
        .as_ref()
        .ok_or_else(|| match links.denies(Capability::Messaging) {
            true => format!(
                "denied: {CONSUMER} is linked to a provider of another app, which does not allow this one"
            ),
            false => format!("nothing is linked to {CONSUMER}"),
        })
}

/// An error's text for the guest, which learns that the backend failed. The backend's own message is the operator's.
fn error_text(error: MessagingError) -> String {
    error.to_string()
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

/// The span that a message was sent in. Invalid headers are ignored.
pub fn parent_of(message: &Message) -> Parent {
    let header = |name| message.header(name).unwrap_or_default();
    Parent {
        trace: context_of(header(TRACEPARENT), header(TRACESTATE)),
        at: Position::parse(header(SPAN)),
    }
}
