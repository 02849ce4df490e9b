//! Subscriptions: calls `handle-message` for each message from a provider. [`handle`] handles one message.

mod handle;

use std::sync::Arc;

use tokio::sync::watch;
use weft_capabilities::messaging::{Delivery, Listen, Messaging, MessagingError, Subscription};
use weft_compose::{ActorName, SubscriptionRecord};
use weft_observability::metrics::MessageOutcome;
use weft_providers::{Backend, Provider};
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::link::scope_of;

use super::run::{Context, EventSource, Removed};

/// A message that finds no room in the queue exists nowhere else, so only the limit on the bytes of that queue applies.
const UNSTORED_QUEUE_LEN: usize = 1 << 20;

/// A subscription, and the provider that delivers its messages.
#[derive(Clone)]
pub(super) struct SubscriptionSource {
    record: Arc<SubscriptionRecord>,
    provider: Arc<dyn Messaging>,
}

/// The source of a subscription.
///
/// # Errors
/// The provider is not one of messaging.
pub(super) fn source(record: &SubscriptionRecord, provider: &Provider) -> Result<SubscriptionSource, String> {
    let Backend::Messaging(messaging) = &provider.backend else {
        return Err(format!("{} is not a messaging provider", record.provider));
    };
    Ok(SubscriptionSource {
        record: Arc::new(record.clone()),
        provider: messaging.clone(),
    })
}

impl EventSource for SubscriptionSource {
    type Event = Delivery;

    fn actor(&self) -> &ActorName {
        &self.record.actor
    }

    fn is_same(&self, other: &Self) -> bool {
        self.record == other.record && Arc::ptr_eq(&self.provider, &other.provider)
    }

    async fn open(&self, _: &Arc<Context>) -> Result<Subscription, String> {
        let Self { record, provider } = self;
        let scope = scope_of(&record.actor, record.shared);
        let mut listen = Listen {
            is_ordered: record.ordered,
            ..Listen::to(&record.subject).in_group(&record.group)
        };
        if provider.guarantee() == weft_capabilities::messaging::Guarantee::AtMostOnce {
            listen.queue_len = UNSTORED_QUEUE_LEN;
        }

        let subscribed = provider.subscribe(&scope, listen).await;
        subscribed.map_err(|error: MessagingError| weft_capabilities::error_chain(&error))
    }

    fn is_ordered(&self) -> bool {
        self.record.ordered
    }

    fn order_key(_: &Delivery) -> Option<&str> {
        None
    }

    async fn handle(self, context: Arc<Context>, delivery: Delivery, removed: watch::Receiver<Removed>) {
        let guarantee = self.provider.guarantee();
        handle::handle(context, self.record, guarantee, delivery, removed).await;
    }

    fn count_dropped(&self, info: &ActorInfo, dropped: u64) {
        info.metrics.messages(dropped, MessageOutcome::Dropped);
        if info.may_log_failure() {
            tracing::warn!(
                actor = info.name.as_str(),
                subject = self.record.subject,
                lost = dropped,
                "messages were dropped because they arrived faster than the actor handles them"
            );
        }
    }
}
