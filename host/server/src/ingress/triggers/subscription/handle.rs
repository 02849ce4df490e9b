//! Handles one message: calls the handler, then acknowledges the message or returns it to the provider.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::field::Empty;
use wasmtime::Store;
use wasmtime::component::{ComponentExportIndex, Instance};
use weft_capabilities::messaging::{Delivery, Guarantee, Message};
use weft_compose::SubscriptionRecord;
use weft_compose::fault::one_line;
use weft_lattice::envelope::Trace;
use weft_observability::metrics::MessageOutcome;
use weft_observability::{TraceContext, set_parent};
use weft_runtime::actor::ActorInfo;
use weft_runtime::bindings::messaging::{BrokerMessage, TRACEPARENT, TRACESTATE};
use weft_runtime::call::Step;
use weft_runtime::call::remote::trace_of;
use weft_runtime::invocation::{CallError, ErrorKind};
use weft_runtime::state::{ActorIndex, State};
use weft_runtime::store::InstanceState;

use super::{FUNCTION, HANDLER};
use crate::ingress::triggers::run::{Context, Removed, redelivery_delay, retry_until_admitted};

/// The most characters of a handler's error text that are reported, as it appears in logs and headers.
const REASON_LEN_MAX: usize = 256;

/// A call of `handle-message`.
struct Handle(Message);

impl Step for Handle {
    type Output = Result<(), String>;

    async fn run(
        self,
        store: &mut Store<InstanceState>,
        instance: &Instance,
        export: &ComponentExportIndex,
    ) -> wasmtime::Result<Result<(), String>> {
        type Handled = (Result<(), String>,);
        let handler = instance.get_typed_func::<(BrokerMessage,), Handled>(&mut *store, export)?;
        let (handled,) = handler.call_async(store, (self.0.into(),)).await?;
        Ok(handled)
    }
}

/// Has the actor handle a message, and acknowledges or returns it.
pub(super) async fn handle(
    context: Arc<Context>,
    record: Arc<SubscriptionRecord>,
    guarantee: Guarantee,
    delivery: Delivery,
    removed: watch::Receiver<Removed>,
) {
    let handled = match context.find(&record.actor, removed).await {
        Some((state, at)) => {
            let info = state.actor(at).actor.info.clone();
            let handled = call(&context, &record, (&state, at), &delivery.message).await;
            let outcome = match (&handled, guarantee) {
                (Ok(()), _) => MessageOutcome::Handled,
                (Err(_), Guarantee::AtLeastOnce) => MessageOutcome::Returned,
                (Err(_), Guarantee::AtMostOnce) => MessageOutcome::Lost,
            };
            info.metrics.messages(1, outcome);
            handled
        }
        None => Err("its actor no longer runs on this host".to_owned()),
    };
    let settled = match handled {
        Ok(()) => delivery.ack().await,
        Err(reason) => {
            let delay = redelivery_delay(delivery.attempt);
            delivery.nak(delay, reason).await
        }
    };
    if let Err(error) = settled {
        let (actor, error) = (record.actor.as_str(), weft_capabilities::error_chain(&error));
        tracing::warn!(
            actor,
            subject = record.subject,
            error,
            "failed to acknowledge or return a message"
        );
    }
}

/// Calls the handler as soon as it gets a slot. The error says in a few words why the message was not handled.
async fn call(
    context: &Context,
    record: &SubscriptionRecord,
    at: (&Arc<State>, ActorIndex),
    message: &Message,
) -> Result<(), String> {
    match retry_until_admitted(|| try_call(context, record, at, message)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(text)) => {
            let reason = one_line(&text, REASON_LEN_MAX);
            let (state, at) = at;
            log_refused(&state.actor(at).actor.info, message, &reason);
            Err(reason)
        }
        Err(error) => Err(error.kind.as_str().to_owned()),
    }
}

async fn try_call(
    context: &Context,
    record: &SubscriptionRecord,
    (state, at): (&Arc<State>, ActorIndex),
    message: &Message,
) -> Result<Result<(), String>, CallError> {
    let description = &state.actor(at).actor.component.description;
    let Some(function) = description.position(HANDLER, FUNCTION) else {
        let cause = wasmtime::format_err!("{} exports no {HANDLER}", record.actor);
        return Err(CallError::refused(ErrorKind::NotFound, Some(cause)));
    };
    let parent = trace(message);
    let traced = context.traced(parent.clone(), || process_span(record, message, parent.as_ref()));
    let step = Handle(message.clone());
    context
        .call((state, at), function, traced, step, Result::is_err)
        .await
}

/// The trace of a message; `None` if it has none or an invalid one.
fn trace(message: &Message) -> Option<TraceContext> {
    trace_of(&Trace {
        parent: message.header(TRACEPARENT)?.to_owned(),
        state: message.header(TRACESTATE).unwrap_or_default().to_owned(),
    })
}

fn process_span(
    record: &SubscriptionRecord,
    message: &Message,
    parent: Option<&TraceContext>,
) -> tracing::Span {
    let span = tracing::info_span!(
        target: "weft",
        "messaging.process",
        otel.name = format!("process {}", record.subject),
        otel.kind = "consumer",
        otel.status_code = Empty,
        error.type = Empty,
        messaging.system = "weft",
        messaging.operation.name = "process",
        messaging.operation.type = "process",
        messaging.destination.name = message.subject.as_str(),
        messaging.consumer.group.name = record.group.as_str(),
        messaging.message.body.size = message.body.len(),
        faas.trigger = "pubsub",
        faas.invocation_id = Empty,
        weft.actor = record.actor.as_str(),
    );
    if let Some(parent) = parent {
        set_parent(&span, parent);
    }
    span
}

fn log_refused(info: &ActorInfo, message: &Message, reason: &str) {
    if info.may_log_failure() {
        let (actor, subject) = (info.name.as_str(), message.subject.as_str());
        tracing::warn!(actor, subject, reason, "the handler refused a message");
    }
}
