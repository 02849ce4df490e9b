//! Watches: actors are called when keys change.
//!
//! A watch accepts fewer bucket names and prefixes than key-value stores do, because both must fit into a key of the
//! control store together with two full names. Actor, provider, bucket and prefix identify a watch.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{DeclaredTrigger, Trigger, TriggerRecord, differing, parse_key};
use crate::capability::Capability;
use crate::encoding::{VERSION, known_version};
use crate::fault::FaultKind;
use crate::limits::{WATCH_BUCKET_LEN_MAX, WATCHED_LEN_MAX};
use crate::name::{ActorName, AppName, ProviderName};
use crate::text::excerpt;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional, required};
use crate::yaml::tree::Node;
use crate::yaml::write::Keys;

/// A watch of an actor on keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRecord {
    /// [`VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The actor that is called for changes.
    pub actor: ActorName,
    /// The key-value store.
    pub provider: ProviderName,
    /// The bucket, by the name with which actors open it.
    pub bucket: String,
    /// The prefix of the watched keys; empty for all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub keys: String,
    /// Whether the bucket is shared with other apps on the provider, instead of being the app's own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}

/// The key of a watch in the control store.
pub fn key(actor: &ActorName, provider: &ProviderName, bucket: &str, keys: &str) -> String {
    format!("{}{actor}/{provider}/{bucket}/{keys}", WatchRecord::PREFIX)
}

impl WatchRecord {
    /// The bucket and the prefix, for people: `carts` or `carts/user*`.
    fn watched(&self) -> String {
        match self.keys.as_str() {
            "" => self.bucket.clone(),
            keys => format!("{}/{keys}*", self.bucket),
        }
    }
}

impl fmt::Display for WatchRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let actor = &self.actor;
        let watched = self.watched();
        let provider = &self.provider;
        write!(f, "watch of {actor} on {watched} of {provider}")
    }
}

pub(crate) static KEYS: Object = Object {
    place: "a watch",
    keys: &[
        required(
            "provider",
            "Key-value provider: the name of a provider in this app, or `NAMESPACE/APP/NAME`.",
            Shape::Name,
        ),
        required(
            "bucket",
            "Bucket to watch, by the name with which actors open it.",
            Shape::Pattern {
                pattern: "^[!-.0-~]+$",
                len_max: WATCH_BUCKET_LEN_MAX,
                examples: &[],
            },
        ),
        optional(
            "keys",
            "Prefix of the keys to watch. Default: all keys of the bucket.",
            Shape::Pattern {
                pattern: "^[!-~]*$",
                len_max: WATCHED_LEN_MAX,
                examples: &["user/"],
            },
        ),
        required(
            "actor",
            "Actor of this app that is called for each change.",
            Shape::Label,
        ),
        optional(
            "shared",
            "Watch a bucket that all apps on the provider share. Default: false, the app's own bucket.",
            Shape::Bool,
        ),
    ],
};

impl TriggerRecord for WatchRecord {
    const LIST: &'static str = "watches";
    const PREFIX: &'static str = "watch/";

    fn read(reader: &mut Reader, node: &Node) -> Option<DeclaredTrigger> {
        let found = reader.faults.count();
        let fields = reader.object(node.span, node, &KEYS)?;
        let provider = reader.provider_of(&fields);
        let actor = reader.actor_of(&fields);

        let bucket = fields.get("bucket").and_then(|entry| {
            let text = reader.text("bucket", &entry.node)?;
            if !is_bucket(text) {
                let fault = || FaultKind::WatchBucket { text: excerpt(text) };
                reader.faults.push(entry.node.span, fault);
            }
            Some(text.to_owned())
        });

        let keys = fields.get("keys").and_then(|entry| {
            let text = reader.text("keys", &entry.node)?;
            if !is_prefix(bucket.as_deref().unwrap_or_default(), text) {
                let fault = || FaultKind::WatchKeys { text: excerpt(text) };
                reader.faults.push(entry.node.span, fault);
            }
            Some(text.to_owned())
        });
        let shared = fields.get("shared").and_then(|e| reader.boolean(e));

        // Without its faulty part, a watch could be taken for a duplicate of another one.
        if reader.faults.count() > found {
            return None;
        }
        let actor = actor?;
        let provider = provider?;
        let bucket = bucket?;

        if let Some(serves) = reader.mismatched_capability(&provider, Capability::KeyValue) {
            reader.faults.push(provider.span, || FaultKind::WatchProvider {
                bucket: bucket.clone(),
                provider: provider.value.name().to_owned(),
                serves: serves.to_string(),
            });
        }

        Some(DeclaredTrigger {
            actor: actor.span,
            provider: provider.span,
            trigger: Trigger::Watch(Self {
                v: VERSION,
                actor: actor.value,
                provider: provider.value,
                bucket,
                keys: keys.unwrap_or_default(),
                shared: shared.unwrap_or_default(),
            }),
        })
    }

    fn write(&self) -> Keys {
        let mut keys = Keys::default();
        keys.provider(&self.actor.app_name(), &self.provider);
        keys.text("bucket", &self.bucket);
        if !self.keys.is_empty() {
            keys.text("keys", &self.keys);
        }
        keys.text("actor", self.actor.name());
        keys.flag("shared", self.shared);
        keys
    }

    fn keys(&self) -> Vec<String> {
        vec![key(&self.actor, &self.provider, &self.bucket, &self.keys)]
    }

    fn app_of_key(key: &str) -> Option<Option<AppName>> {
        let (actor, _, watched) = parse_key(key)?;
        watched.contains('/').then(|| Some(actor.app_name()))
    }

    fn app(&self) -> AppName {
        self.actor.app_name()
    }

    fn actor(&self) -> Option<&ActorName> {
        Some(&self.actor)
    }

    fn provider(&self) -> Option<&ProviderName> {
        Some(&self.provider)
    }

    fn label(&self, _: &str) -> String {
        let actor = self.actor.name();
        let provider = self.provider.name();
        format!("watch of {actor} on {} of {provider}", self.watched())
    }

    fn changes(&self, before: &Self) -> Vec<String> {
        differing([("shared", self.shared != before.shared)])
    }

    fn duplicate(first: u32, _: &str) -> FaultKind {
        FaultKind::WatchTwice { first }
    }
}

/// Whether `text` is a valid bucket name for a watch: printable ASCII without spaces or `/`.
fn is_bucket(text: &str) -> bool {
    (1..=WATCH_BUCKET_LEN_MAX).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_graphic() && b != b'/')
}

/// Whether `text` is a valid key prefix for `bucket`: printable ASCII without spaces. An empty prefix matches all keys.
fn is_prefix(bucket: &str, text: &str) -> bool {
    bucket.len() + text.len() <= WATCHED_LEN_MAX && text.bytes().all(|b| b.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_and_key_prefix_of_a_watch_must_be_printable_ascii() {
        for text in ["a", "carts-2024", "a:b", "*"] {
            assert!(is_bucket(text), "{text} was refused");
        }
        let long = "a".repeat(WATCH_BUCKET_LEN_MAX + 1);
        for text in ["", "a/b", "a b", "ä", "a\0", &long] {
            assert!(!is_bucket(text), "{text} was accepted");
        }
        assert!(is_prefix("a", "") && is_prefix("a", "user/1/") && !is_prefix("a", "a b"));
        assert!(!is_prefix(
            &long[1..],
            &"k".repeat(WATCHED_LEN_MAX - WATCH_BUCKET_LEN_MAX + 1)
        ));
    }
}
