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
use crate::text::excerpt;
use crate::units::duration_text;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Key, Shape, optional};
use crate::yaml::value::Fields;
use crate::yaml::write::Keys;

const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(24 * 3_600);
/// The most retries of a call for which its caller waits.
pub const RETRIES_MAX: u32 = 10;
/// The first pause before a retry.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
/// The most time that a caller keeps for handling a failure.
const HANDLING_TIME_MAX: Duration = Duration::from_secs(1);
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
    /// Whether the link has a circuit breaker. By default, a link with any other option has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<bool>,
    /// The SQL provider that stores calls of functions without a result as jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<ProviderName>,
    /// How many jobs of the queue each host runs at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
}

pub(crate) const TIMEOUT: Key = optional(
    "timeout",
    "Time limit of each attempt. For HTTP, the limit ends when the response headers arrive. Default: the timeout of the called actor.",
    Shape::Duration(TIMEOUTS),
);
pub(crate) const RETRIES: Key = optional(
    "retries",
    "How often a failed call is tried again, if that is safe: at most 10, by default 0. With `queue`, how often a failed job is tried again: at most 100, by default 10.",
    Shape::Count(JOB_RETRIES),
);
pub(crate) const ON_FAILURE: Key = optional(
    "onFailure",
    "What happens if the called actor or custom provider fails: `trap` ends the caller, and `error` returns the failure as the `err` of the function's result. An awaited call always gets an error of its own type. Default: `trap`.",
    Shape::Pattern {
        pattern: "^(trap|error)$",
        len_max: 5,
        examples: &["error", "trap"],
    },
);
pub(crate) const CIRCUIT_BREAKER: Key = optional(
    "circuitBreaker",
    "Whether calls fail at once while their target keeps failing. Default: true if the link has another option.",
    Shape::Bool,
);
pub(crate) const QUEUE: Key = optional(
    "queue",
    "SQL provider of this app in which calls of functions without a result are stored as jobs. Such a call returns at once, and runs later.",
    Shape::Label,
);
pub(crate) const CONCURRENT: Key = optional(
    "concurrency",
    "With `queue`: how many jobs each host runs at once. Default: 16.",
    Shape::Count(CONCURRENCY),
);

impl LinkOptions {
    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the link has a circuit breaker.
    pub fn has_breaker(&self) -> bool {
        self.circuit_breaker.unwrap_or_else(|| !self.is_empty())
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
            circuit_breaker: fields
                .get("circuitBreaker")
                .and_then(|entry| reader.boolean(entry)),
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
                "timeout" | "retries" | "onFailure" | "circuitBreaker"
                    if matches!(need(&key.interface), Need::Provider(_)) =>
                {
                    "applies to actors and custom providers, but not to stores or messaging, which return their failures as errors"
                }
                "onFailure" if key.is_http() => {
                    "does not apply to HTTP, because a failed request always returns an error code"
                }
                "queue" if key.is_http() => {
                    "does not apply to HTTP, because only a function without a result can run later"
                }
                "timeout" | "retries" | "circuitBreaker"
                    if !key.is_http() && fields.get("allow").is_some() =>
                {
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

    /// How long before its own deadline a caller that has `left` ends a call, so that it can still handle a failure.
    pub fn handling_time(&self, left: Duration) -> Duration {
        if self.returns_failures {
            Self::time_to_handle_failure(left)
        } else {
            Duration::ZERO
        }
    }

    /// The time that a caller which has `left` keeps for handling a failure.
    pub fn time_to_handle_failure(left: Duration) -> Duration {
        (left / 10).min(HANDLING_TIME_MAX)
    }

    /// Describes the options that can never take effect. The arguments are the `limits.timeout` of the calling actor, and of
    /// the called actor if that is known.
    pub fn without_effect(&self, caller: Duration, callee: Option<Duration>) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(timeout) = self.timeout() {
            let own = duration_text(timeout);
            let has_retries = self.queue.is_none() && self.retries.is_some_and(|retries| retries > 0);
            if has_retries && timeout + RETRY_PAUSE_MIN >= caller - self.handling_time(caller) {
                notes.push(format!(
                    "`retries` has no effect, because a further attempt with a `timeout` of {own} does not fit into the actor's \
                     `limits.timeout` of {}: shorten the link's `timeout`",
                    duration_text(caller)
                ));
            } else if self.queue.is_none() && timeout > caller {
                notes.push(format!(
                    "the `timeout` of {own} has no effect, because the actor's own `limits.timeout` is {}: shorten the link's `timeout`",
                    duration_text(caller)
                ));
            }

            if let Some(callee) = callee.filter(|callee| *callee < timeout) {
                notes.push(format!(
                    "the `timeout` of {own} has no effect, because the `limits.timeout` of the called actor ends each attempt \
                     after {}: raise that limit",
                    duration_text(callee)
                ));
            }
        }

        let only_without_breaker = Self {
            circuit_breaker: Some(false),
            ..Self::default()
        };
        if *self == only_without_breaker {
            notes.push(
                "`circuitBreaker: false` has no effect, because only a link with other options has one"
                    .to_owned(),
            );
        }

        notes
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
        if let Some(has_breaker) = self.circuit_breaker {
            keys.plain("circuitBreaker", has_breaker);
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
            self.circuit_breaker
                .map(|has_breaker| format!("circuitBreaker {has_breaker}")),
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
