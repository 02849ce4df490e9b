//! The options of a link: its timeout, its retries, what a failure does to the caller, and its queue.
//!
//! Options belong to the link and not to its target, so they stay in effect when an operator changes the target.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{LinkKey, LinkTarget};
use crate::capability::Capability;
use crate::fault::FaultKind;
use crate::name::ProviderName;
use crate::platform::{Need, need};
use crate::release::Release::V0_3;
use crate::text::excerpt;
use crate::units::duration_text;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Key, Shape, optional};
use crate::yaml::value::Fields;
use crate::yaml::write::Keys;

const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(24 * 3_600);
/// The most retries of a call for which its caller waits.
pub const RETRIES_MAX: u32 = 10;
/// The most retries of a job. With the longest pause between attempts, they last for four days.
const JOB_RETRIES: RangeInclusive<u64> = 0..=100;
/// The default number of retries of a job, which last for about a quarter of an hour.
pub const JOB_RETRIES_DEFAULT: u32 = 10;
/// How many jobs of a queue one host may run at once. A host claims that many in one statement.
const CONCURRENCY: RangeInclusive<u64> = 1..=256;
/// The default number of jobs of a queue that one host runs at once.
pub const CONCURRENCY_DEFAULT: u32 = 16;

/// The options of a link. A link without options passes calls straight to its target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkOptions {
    /// The time limit of each attempt, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// How often a failed call or job is tried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// Whether the caller gets a failure of the callee as an error, if the function can return one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub returns_failures: bool,
    /// The SQL provider that stores calls of functions without a result as jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<ProviderName>,
    /// How many jobs of the queue each host runs at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
}

pub(crate) const TIMEOUT: Key = optional(
    "timeout",
    V0_3,
    "Time limit of each attempt. For HTTP, the limit ends when the response headers arrive. Default: the timeout of the called actor.",
    Shape::Duration(TIMEOUTS),
);
pub(crate) const RETRIES: Key = optional(
    "retries",
    V0_3,
    "How often a failed call is tried again, if that is safe: at most 10, by default 0. With `queue`, how often a failed job is tried again: at most 100, by default 10.",
    Shape::Count(JOB_RETRIES),
);
pub(crate) const ON_FAILURE: Key = optional(
    "onFailure",
    V0_3,
    "What happens if the called actor or custom provider fails: `trap` ends the caller, and `error` returns the failure as the `err` of the function's result. Default: `trap`.",
    Shape::Pattern {
        pattern: "^(trap|error)$",
        len_max: 5,
        examples: &["error", "trap"],
    },
);
pub(crate) const QUEUE: Key = optional(
    "queue",
    V0_3,
    "SQL provider of this app in which calls of functions without a result are stored as jobs. Such a call returns at once, and runs later.",
    Shape::Label,
);
pub(crate) const CONCURRENT: Key = optional(
    "concurrency",
    V0_3,
    "With `queue`: how many jobs each host runs at once. Default: 16.",
    Shape::Count(CONCURRENCY),
);

impl LinkOptions {
    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The time limit of each attempt.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(Duration::from_millis)
    }

    /// Reads the options among the `fields` of the link `key`.
    pub(crate) fn read(reader: &mut Reader, key: &LinkKey, fields: &Fields<'_>) -> Self {
        let small = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let has_queue = fields.get("queue").is_some();
        let retries = if has_queue {
            JOB_RETRIES
        } else {
            0..=RETRIES_MAX.into()
        };
        let options = Self {
            timeout_ms: fields
                .get("timeout")
                .and_then(|entry| u64::try_from(reader.duration(entry, &TIMEOUTS)?.as_millis()).ok()),
            retries: fields
                .get("retries")
                .and_then(|entry| reader.count(entry, &retries))
                .map(small),
            returns_failures: fields.get("onFailure").is_some_and(|entry| {
                let read = reader.text(&entry.key, &entry.node).map(returns_failures);
                read.and_then(|read| reader.checked(&entry.key, &entry.node, read)) == Some(true)
            }),
            queue: fields.get("queue").and_then(|entry| {
                let name = reader.label(&entry.node)?;
                reader.own_provider(&name)
            }),
            concurrency: fields
                .get("concurrency")
                .and_then(|entry| reader.count(entry, &CONCURRENCY))
                .map(small),
        };
        for entry in fields.all() {
            let reason = match entry.key.as_str() {
                "concurrency" if !has_queue => {
                    "applies only to a link with `queue`; to limit the calls of an actor, set its `limits.concurrency`"
                }
                "timeout" | "retries" | "onFailure" if matches!(need(&key.interface), Need::Provider(_)) => {
                    "applies to actors and custom providers, but not to stores or messaging, which return their failures as errors"
                }
                "onFailure" if key.is_http() => {
                    "does not apply to HTTP, because a failed request always returns an error code"
                }
                "queue" if key.is_http() => {
                    "does not apply to HTTP, because only a function without a result can run later"
                }
                "timeout" | "retries" if !key.is_http() && fields.get("allow").is_some() => {
                    "applies only to calls of actors and to HTTP requests, because the actor itself controls its other connections"
                }
                _ => continue,
            };
            reader.faults.push(entry.key_span, || {
                FaultKind::Found(format!("`{}` {reason}: remove it", entry.key))
            });
        }
        options
    }

    /// Checks that the queue is stored in a database whose dialect is known. `serves` describes the queue's provider.
    pub(crate) fn check_queue(&self, (capability, backend): (Capability, &str)) -> Result<(), FaultKind> {
        match &self.queue {
            Some(queue) if capability != Capability::Sql || !["sqlite", "postgres"].contains(&backend) => {
                Err(FaultKind::Found(format!(
                    "a `queue` must be a provider of sql on sqlite or postgres, but `{}` serves {capability} on {backend}",
                    queue.name()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks that an operator may change the target of a link with these options to `target`.
    pub(crate) fn check_new_target(&self, target: &LinkTarget, before: &LinkTarget) -> Result<(), FaultKind> {
        if self.queue.is_some() && target != before {
            return Err(FaultKind::Found(
                "this link has a `queue`, whose stored jobs belong to the link's actor: change the link in the manifest, \
                 where `weft plan` shows which jobs would no longer run"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    pub(crate) fn write(&self, keys: &mut Keys) {
        if let Some(timeout) = self.timeout() {
            keys.plain("timeout", duration_text(timeout));
        }
        if let Some(retries) = self.retries {
            keys.plain("retries", retries);
        }
        if self.returns_failures {
            keys.plain("onFailure", "error");
        }
        if let Some(queue) = &self.queue {
            keys.text("queue", queue.name());
        }
        if let Some(concurrency) = self.concurrency {
            keys.plain("concurrency", concurrency);
        }
    }
}

fn returns_failures(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "error" => Ok(true),
        "trap" => Ok(false),
        _ => Err(format!(
            "expected `error` or `trap`, but found `{}`",
            excerpt(text)
        )),
    }
}

impl fmt::Display for LinkOptions {
    /// The options in the words of a manifest, or `no options`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [
            self.timeout()
                .map(|timeout| format!("timeout {}", duration_text(timeout))),
            self.retries.map(|retries| format!("retries {retries}")),
            self.returns_failures.then(|| "onFailure error".to_owned()),
            self.queue.as_ref().map(|queue| format!("queue {}", queue.name())),
            self.concurrency
                .map(|concurrency| format!("concurrency {concurrency}")),
        ];
        match all.into_iter().flatten().collect::<Vec<_>>() {
            set if set.is_empty() => f.write_str("no options"),
            set => f.write_str(&set.join(", ")),
        }
    }
}
