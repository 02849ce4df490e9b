//! Subscriptions: actors are called for messages.
//!
//! Subjects follow the same grammar as in `weft-capabilities`, which checks them again, but they must also be short
//! enough for a key of the control store. Actor, provider and subject identify a subscription.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{DeclaredTrigger, Trigger, TriggerRecord, differing, parse_key};
use crate::capability::Capability;
use crate::encoding::{VERSION, version_up_to};
use crate::fault::FaultKind;
use crate::name::{ActorName, AppName, ProviderName};
use crate::text::excerpt;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional, required};
use crate::yaml::tree::Node;
use crate::yaml::write::Keys;

/// The longest subject of a subscription, in bytes: together with two full names it is a key of the control store.
pub const SUBJECT_LEN_MAX: usize = 100;

/// The longest name of a group, in bytes.
pub const GROUP_LEN_MAX: usize = 63;

/// The version with which an ordered subscription is stored.
const ORDERED_VERSION: u32 = 2;

/// A subscription of an actor to messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionRecord {
    /// [`VERSION`], or 2 with `ordered`.
    #[serde(deserialize_with = "version_up_to::<ORDERED_VERSION, _>")]
    pub v: u32,
    /// The actor that handles the messages.
    pub actor: ActorName,
    /// The provider that delivers them.
    pub provider: ProviderName,
    /// The subject, which may have wildcards.
    pub subject: String,
    /// The queue group: one of its subscribers gets each message.
    pub group: String,
    /// Whether subjects are shared with other apps on the provider, instead of being the app's own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Whether the group handles one message at a time, over all hosts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
}

/// The key of a subscription in the control store.
pub fn key(actor: &ActorName, provider: &ProviderName, subject: &str) -> String {
    format!("{}{actor}/{provider}/{subject}", SubscriptionRecord::PREFIX)
}

impl fmt::Display for SubscriptionRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            actor,
            subject,
            provider,
            ..
        } = self;
        write!(f, "subscription of {actor} to {subject} of {provider}")
    }
}

pub(crate) static KEYS: Object = Object {
    place: "a subscription",
    keys: &[
        required(
            "provider",
            "Messaging provider: the name of a provider in this app, or `NAMESPACE/APP/NAME`.",
            Shape::Name,
        ),
        required(
            "subject",
            "Subject to subscribe to: tokens separated by dots. `*` matches one token, `>` at the end one or more.",
            Shape::Pattern {
                pattern: "^[!-~]+$",
                len_max: SUBJECT_LEN_MAX,
                examples: &["orders.created", "orders.*", "orders.>"],
            },
        ),
        required(
            "actor",
            "Actor of this app that handles the messages.",
            Shape::Label,
        ),
        optional(
            "group",
            "Queue group: each message is delivered to one subscriber of the group, over all hosts. Default: the actor's name.",
            Shape::Pattern {
                pattern: "^[A-Za-z0-9_-]+$",
                len_max: GROUP_LEN_MAX,
                examples: &[],
            },
        ),
        optional(
            "shared",
            "Subscribe to the subjects that all apps on the provider share. Default: false, the app's own subjects.",
            Shape::Bool,
        ),
        optional(
            "ordered",
            "Handle one message at a time over all hosts, in the order of the stream. Requires the backend `jetstream`. Default: false.",
            Shape::Bool,
        ),
    ],
};

impl TriggerRecord for SubscriptionRecord {
    const LIST: &'static str = "subscriptions";
    const PREFIX: &'static str = "subscription/";

    fn read(reader: &mut Reader, node: &Node) -> Option<DeclaredTrigger> {
        let found = reader.faults.count();
        let fields = reader.object(node.span, node, &KEYS)?;
        let provider = reader.provider_of(&fields);
        let actor = reader.actor_of(&fields);

        let mut checked = |key: &str, is_valid: fn(&str) -> bool, fault: fn(String) -> FaultKind| {
            let entry = fields.get(key)?;
            let text = reader.text(key, &entry.node)?;
            if !is_valid(text) {
                reader.faults.push(entry.node.span, || fault(excerpt(text)));
            }
            Some(text.to_owned())
        };
        let subject = checked("subject", is_subject, |text| FaultKind::Subject { text });
        let group = checked("group", is_group, |text| FaultKind::Group { text });
        let shared = fields.get("shared").and_then(|e| reader.boolean(e));
        let ordered = fields.get("ordered").and_then(|e| reader.boolean(e));

        // Without its faulty part, a subscription could be taken for a duplicate of another one.
        if reader.faults.count() > found {
            return None;
        }
        let actor = actor?;
        let provider = provider?;
        let subject = subject?;

        if let Some(serves) = reader.mismatched_capability(&provider, Capability::Messaging) {
            reader
                .faults
                .push(provider.span, || FaultKind::SubscriptionProvider {
                    subject: subject.clone(),
                    provider: provider.value.name().to_owned(),
                    serves: serves.to_string(),
                });
        }

        Some(DeclaredTrigger {
            actor: actor.span,
            provider: provider.span,
            trigger: Trigger::Subscription(Self {
                v: if ordered == Some(true) {
                    ORDERED_VERSION
                } else {
                    VERSION
                },
                group: group.unwrap_or_else(|| actor.value.name().to_owned()),
                actor: actor.value,
                provider: provider.value,
                subject,
                shared: shared.unwrap_or_default(),
                ordered: ordered.unwrap_or_default(),
            }),
        })
    }

    fn write(&self) -> Keys {
        let mut keys = Keys::default();
        keys.provider(&self.actor.app_name(), &self.provider);
        keys.text("subject", &self.subject);
        keys.text("actor", self.actor.name());
        if self.group != self.actor.name() {
            keys.text("group", &self.group);
        }
        keys.flag("shared", self.shared);
        keys.flag("ordered", self.ordered);
        keys
    }

    fn keys(&self) -> Vec<String> {
        vec![key(&self.actor, &self.provider, &self.subject)]
    }

    fn app_of_key(key: &str) -> Option<Option<AppName>> {
        parse_key(key).map(|(actor, ..)| Some(actor.app_name()))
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
        format!("subscription of {actor} to {} of {provider}", self.subject)
    }

    fn changes(&self, before: &Self) -> Vec<String> {
        differing([
            ("group", self.group != before.group),
            ("shared", self.shared != before.shared),
            ("ordered", self.ordered != before.ordered),
        ])
    }

    fn duplicate(first: u32, _: &str) -> FaultKind {
        FaultKind::SubscriptionTwice { first }
    }
}

/// Whether `text` is a valid subject for a subscription: tokens of printable ASCII separated by dots. `*` matches one
/// token, and a final `>` matches one or more. NATS reserves subjects that begin with `_INBOX` or `$`.
fn is_subject(text: &str) -> bool {
    let mut tokens = text.split('.').peekable();
    let reserved = text.starts_with("_INBOX") || text.starts_with('$');
    let mut fits = !reserved && text.len() <= SUBJECT_LEN_MAX;
    while let Some(token) = tokens.next() {
        fits &= match token {
            "*" => true,
            ">" => tokens.peek().is_none(),
            token => {
                !token.is_empty()
                    && token
                        .bytes()
                        .all(|b| b.is_ascii_graphic() && b != b'*' && b != b'>')
            }
        };
    }
    fits
}

/// Whether `text` is a valid group name: letters, digits, `-` and `_`.
fn is_group(text: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    (1..=GROUP_LEN_MAX).contains(&text.len()) && text.bytes().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_subject_allows_wildcards_only_as_nats_does() {
        for text in ["a", "orders.*", "orders.>", ">", "*", "a.b-c_d.*.e", "/a:b"] {
            assert!(is_subject(text), "{text} was refused");
        }
        let long = "a".repeat(SUBJECT_LEN_MAX + 1);
        for text in [
            "", ".", "a.", "a..b", "a b", "ä", "a*", "a.>.b", "_INBOX.a", "$SYS.a", &long,
        ] {
            assert!(!is_subject(text), "{text} was accepted");
        }
        assert!(is_group("mailer-2_a") && !is_group("") && !is_group("a.b"));
    }
}
