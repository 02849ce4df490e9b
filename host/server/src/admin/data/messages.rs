//! Lists and retries the dead messages of subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use weft_api::{DeadMessage, DeadMessageQuery, DeadMessages, Retried, RetryMessages};
use weft_capabilities::messaging::DeadLetter;
use weft_capabilities::{Listen, Messaging, error_chain};
use weft_compose::{ActorName, ProviderName, SubscriptionRecord, Trigger};
use weft_control_plane::events;
use weft_runtime::bindings::messaging::parent_of;
use weft_runtime::error::ErrorKind;
use weft_runtime::link::scope_of;
use weft_runtime::spy::json_of_bytes;

use crate::admin::Admin;
use crate::admin::observe::payloads::Redactor;
use crate::admin::security::access::Sender;
use crate::admin::security::rights::Rights;
use crate::admin::security::scope::Scope;
use crate::admin::transport::problem::{Checked, JsonBody, Problem, up_to};

/// Maximum number of messages per request, because each message requires requests to the provider.
const MESSAGES_MAX: usize = 1_000;
/// Time limit for a listing. It is shorter than the CLI's timeout.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Subscriptions that are read at once, so that a slow one does not take the time of all.
const SOURCES_AT_ONCE: usize = 16;

/// A subscription with its provider.
struct Source {
    record: SubscriptionRecord,
    broker: Arc<dyn Messaging>,
    scope: weft_capabilities::Scope,
    listen: Listen,
}

/// Returns the subscriptions of `actor`, or of all actors. A subscription whose provider is not open yields an error.
fn sources(
    admin: &Admin,
    scope: &Scope,
    actor: Option<&ActorName>,
    provider: Option<&ProviderName>,
) -> Vec<Result<Source, String>> {
    let progress = admin.progress(scope);
    let records = progress
        .desired
        .triggers
        .values()
        .filter_map(|trigger| match &**trigger {
            Trigger::Subscription(record) if actor.is_none_or(|actor| *actor == record.actor) => Some(record),
            _ => None,
        });
    let source = |record: &SubscriptionRecord| {
        let broker = progress
            .guards
            .get(&record.provider)
            .and_then(|guard| guard.broker.clone());
        Ok(Source {
            broker: broker.ok_or_else(|| {
                format!(
                    "the provider {} is not open on {}: see `weft get conditions`",
                    record.provider, admin.status.host_id
                )
            })?,
            scope: scope_of(&record.actor, record.shared),
            listen: Listen::to(&record.subject).in_group(&record.group),
            record: record.clone(),
        })
    };
    records
        .filter(|record| provider.is_none_or(|provider| *provider == record.provider))
        .map(source)
        .collect()
}

pub(crate) async fn list(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    rights: Rights,
    Checked(Query(query)): Checked<Query<DeadMessageQuery>>,
) -> Result<Json<DeadMessages>, Problem> {
    let limit = up_to("limit", query.limit.unwrap_or(50), MESSAGES_MAX)?;
    let desired = admin.progress(&scope).desired;
    let actor = query
        .name
        .as_ref()
        .map(|name| scope.complete("actor", name, desired.actors.keys()))
        .transpose()?;
    if query.payloads {
        let unnamed = || {
            Problem::new(
                StatusCode::BAD_REQUEST,
                "request",
                "payloads can only be shown for one actor: specify the actor",
            )
        };
        rights
            .see_payloads(
                &admin,
                &sender,
                actor.as_ref().ok_or_else(unnamed)?,
                "dead messages",
            )
            .await?;
    }
    let (mut listed, deadline) = (DeadMessages::default(), Instant::now() + LIST_TIMEOUT);
    let read = |source: Result<Source, String>| async {
        let mut found = Vec::new();
        let ended = async { source?.read(&query, limit + 1, deadline, &mut found).await }.await;
        (found, ended.err())
    };
    let mut all = stream::iter(sources(&admin, &scope, actor.as_ref(), None))
        .map(read)
        .buffer_unordered(SOURCES_AT_ONCE);
    while let Some((found, error)) = all.next().await {
        listed.messages.extend(found);
        listed.errors.extend(error);
        listed.messages.sort_by_key(|message| message.id);
        listed.is_truncated |= listed.messages.len() > limit;
        listed.messages.truncate(limit);
    }
    if !rights.sees_payloads {
        // A reason is either the kind of a failure, or the text that the handler returned, which is a payload.
        let kinds = [
            ErrorKind::Deadline,
            ErrorKind::Trap,
            ErrorKind::CpuExhausted,
            ErrorKind::MemoryExhausted,
            ErrorKind::Unavailable,
        ];
        let is_returned = |reason: &str| !kinds.iter().any(|kind| kind.as_str() == reason);
        for message in listed
            .messages
            .iter_mut()
            .filter(|message| is_returned(&message.reason))
        {
            "hidden, because this token may not see payloads".clone_into(&mut message.reason);
        }
    }
    Ok(Json(listed))
}

pub(crate) async fn retry(
    State(admin): State<Admin>,
    scope: Scope,
    sender: Sender,
    JsonBody(request): JsonBody<RetryMessages>,
) -> Result<Json<Retried>, Problem> {
    admin.refuse_when_draining()?;
    up_to("the number of ids", request.ids.len(), MESSAGES_MAX)?;
    let actor = scope.complete(
        "actor",
        &request.actor,
        admin.progress(&scope).desired.actors.keys(),
    )?;
    let (ids, mut retried) = (BTreeSet::from_iter(request.ids), BTreeSet::new());
    let desired = admin.progress(&scope).desired;
    let provider = request
        .provider
        .map(|name| scope.complete("provider", &name, desired.providers.keys()));
    let sources = sources(&admin, &scope, Some(&actor), provider.transpose()?.as_ref());
    let durable = sources
        .iter()
        .flatten()
        .filter(|source| source.broker.dead_letters().is_some());
    if BTreeSet::from_iter(durable.map(|source| &source.record.provider)).len() > 1 {
        let detail = format!(
            "{actor} subscribes through several providers, and each has its own message ids: choose a \
            provider with --provider"
        );
        return Err(Problem::new(StatusCode::BAD_REQUEST, "request", detail));
    }
    let retry_all = async {
        for source in sources {
            let source = source?;
            let Some(letters) = source.broker.dead_letters() else {
                continue;
            };
            for id in &ids {
                let is_known = letters.retry(&source.scope, &source.listen, *id).await;
                retried.extend(is_known.map_err(|error| source.failed(&error))?.then_some(*id));
            }
        }
        Ok::<_, String>(())
    };
    let ended = retry_all.await;
    if !retried.is_empty() {
        let message = format!("retried {} of the dead messages of {actor}", retried.len());
        events::record(
            admin.services.deployer.control(),
            sender.as_str(),
            "messages",
            Some(&actor.app_name()),
            &message,
        )
        .await;
    }
    ended.map_err(|error| {
        let detail = format!(
            "{error}; {} messages were retried, and the others are still dead messages",
            retried.len()
        );
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
    })?;
    Ok(Json(Retried {
        unknown: ids.difference(&retried).copied().collect(),
        retried: retried.into_iter().collect(),
    }))
}

impl Source {
    /// Adds its first `limit` messages to `found`.
    async fn read(
        &self,
        query: &DeadMessageQuery,
        limit: usize,
        deadline: Instant,
        found: &mut Vec<DeadMessage>,
    ) -> Result<(), String> {
        let (Some(letters), mut after) = (self.broker.dead_letters(), query.after.unwrap_or_default()) else {
            return Ok(());
        };
        for _ in 0..limit {
            let next = timeout_at(
                deadline,
                letters.next(&self.scope, &self.listen, after.saturating_add(1)),
            )
            .await;
            let Some(letter) = next
                .map_err(|late| self.failed(&late))?
                .map_err(|error| self.failed(&error))?
            else {
                break;
            };
            after = letter.id;
            found.push(self.describe(letter, query.payloads));
        }
        Ok(())
    }

    fn describe(&self, letter: DeadLetter, with_body: bool) -> DeadMessage {
        let DeadLetter {
            id,
            at,
            attempts,
            reason,
            message,
        } = letter;
        DeadMessage {
            id,
            actor: self.record.actor.to_string(),
            provider: self.record.provider.to_string(),
            at,
            attempts,
            reason,
            bytes: message.body.len(),
            root_id: parent_of(&message).at.map(|at| at.root.to_string()),
            body: with_body.then(|| Redactor::new("").field("", json_of_bytes(&message.body), 0)),
            subject: message.subject,
        }
    }

    fn failed(&self, error: &dyn std::error::Error) -> String {
        format!(
            "{} of {}: {}",
            self.record.subject,
            self.record.provider,
            error_chain(error)
        )
    }
}
