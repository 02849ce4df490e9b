//! Dead messages: messages that are no longer delivered because their handler failed too often.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which dead messages to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessageQuery {
    /// Only messages of this actor. A short name works if it is unique.
    pub name: Option<String>,
    /// Only messages with an id greater than this.
    pub after: Option<u64>,
    /// Maximum number of messages to list, up to 1000; 50 by default.
    pub limit: Option<usize>,
    /// Include the message bodies. Requires `name` and the permission to see payloads, and is recorded as an event.
    #[serde(default)]
    pub payloads: bool,
}

/// Dead messages, sorted by id.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessages {
    /// The messages.
    pub messages: Vec<DeadMessage>,
    /// Whether more messages exist than are listed.
    pub is_truncated: bool,
    /// Errors of subscriptions whose dead messages could not be read.
    pub errors: Vec<String>,
    /// Errors of subscriptions that are not deployed any more, and that may have dead messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A message that is not delivered any more.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessage {
    /// Id of the message, which is unique within its provider.
    pub id: u64,
    /// Full name of the actor that failed to handle it.
    pub actor: String,
    /// Full name of the provider.
    pub provider: String,
    /// Its subject.
    pub subject: String,
    /// When delivery was abandoned, as in RFC 3339.
    pub at: String,
    /// How often it was delivered.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub reason: String,
    /// Size of its body.
    pub bytes: usize,
    /// Id of the request that published it.
    pub root_id: Option<String>,
    /// Its body, without fields that look like credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<serde_json::Value>,
}

/// Delivers dead messages again, only to the group that failed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetryMessages {
    /// The actor. A short name works if it is unique.
    pub actor: String,
    /// The provider of the messages. Required if the actor has several providers with dead letters, because ids are per
    /// provider.
    pub provider: Option<String>,
    /// Ids of the messages, at most 1000.
    pub ids: Vec<u64>,
}

/// The result of retrying dead messages.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Retried {
    /// Ids of messages that were delivered again.
    pub retried: Vec<u64>,
    /// Ids that match no dead message of the actor.
    pub unknown: Vec<u64>,
}
