//! Messages that their handlers have failed at too often.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which dead messages to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessageQuery {
    /// Only those of this actor. A short name works if it is unique.
    pub name: Option<String>,
    /// Only those with a higher id.
    pub after: Option<u64>,
    /// The most that are listed, up to 1000; 50 by default.
    pub limit: Option<usize>,
    /// With `name`: add their bodies. Needs the right to see payloads, and is recorded as an event.
    #[serde(default)]
    pub payloads: bool,
}

/// Dead messages, by their ids.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessages {
    /// The messages.
    pub messages: Vec<DeadMessage>,
    /// Whether there are more.
    pub is_truncated: bool,
    /// Why those of some subscriptions can't be read.
    pub errors: Vec<String>,
}

/// A message that is not delivered any more.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessage {
    /// Its number at its provider.
    pub id: u64,
    /// Full name of the actor that failed to handle it.
    pub actor: String,
    /// Full name of the provider.
    pub provider: String,
    /// Its subject.
    pub subject: String,
    /// When it was given up, as in RFC 3339.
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
    /// Their provider, if the actor has several with dead letters: each has its own ids.
    pub provider: Option<String>,
    /// Ids of the messages, at most 1000.
    pub ids: Vec<u64>,
}

/// What was delivered again.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Retried {
    /// Ids of messages that were delivered again.
    pub retried: Vec<u64>,
    /// Ids that no dead message of the actor has.
    pub unknown: Vec<u64>,
}
