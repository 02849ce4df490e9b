//! Rollouts: a new revision of an app runs beside the current one, and gets a growing share of the calls.
//!
//! This module defines the strategy in a manifest, the record of a rollout, and the thresholds that fail a rollout.
//! [`crate::deploy::rollout`] plans the records that a rollout writes.

use std::fmt;
use std::ops::{Add, RangeInclusive};
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::fault::FaultKind;
use crate::limits::as_ms;
use crate::name::ProviderName;
use crate::text::excerpt;
use crate::units::duration_text;
use crate::yaml::reader::Reader;
use crate::yaml::shape::{Object, Shape, optional};
use crate::yaml::tree::Entry;
use crate::yaml::write::{Keys, Yaml};

/// The most steps: one for each percent.
const STEPS_MAX: usize = 100;
/// The allowed duration of a step. The minimum is 1 s because hosts are polled for their counts twice a second.
const EACH: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(24);
/// The number of recordings that a rehearsal can replay on one host, which stores no more.
pub const REHEARSE: RangeInclusive<u64> = 1..=2_000;
const P99: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_hours(1);
/// The number of bad calls needed to fail a step early. Smaller numbers are judged only at the end of the step.
const EARLY_VERDICT_MIN: u64 = 10;
/// The z-score from which a lower share of bad calls is not taken for chance. Chance gives it in one of 44 rollouts.
const SIGNIFICANT: f64 = 2.0;
/// The share of calls that may be slower than the 99th percentile.
const ABOVE_P99: Percent = Percent(100);

/// A share from 0% to 100%, in hundredths of a percent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Percent(pub u16);

impl Percent {
    /// 100%.
    pub const ALL: Self = Self(10_000);

    fn is_exceeded_by(self, part: u64, whole: u64) -> bool {
        u128::from(part) * u128::from(Self::ALL.0) > u128::from(whole) * u128::from(self.0)
    }

    /// The number before the percent sign.
    #[must_use]
    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / 100.0
    }
}

impl FromStr for Percent {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The percent sign is required, because a bare 1 could mean 1% or 100%.
        let number = text
            .trim()
            .strip_suffix('%')
            .map(|number| number.trim_end().replace(',', "."));
        let hundredths = number.and_then(|number| {
            let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
            let is_valid = !whole.is_empty() && fraction.len() <= 2;
            format!("{whole}{fraction:0<2}").parse().ok().filter(|_| is_valid)
        });
        hundredths.map(Self).filter(|share| *share <= Self::ALL).ok_or_else(|| {
            format!(
                "`{}` is not a percentage: expected 0% to 100% with a percent sign and at most two decimals, such as \
                 `10%` or `0.5%`",
                excerpt(text)
            )
        })
    }
}

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", self.as_f64())
    }
}

/// The mechanism that keeps an HTTP client on one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Affinity {
    /// A cookie that the host sets.
    #[default]
    Cookie,
    /// The client's address.
    Address,
    /// The value of the header with this name, in lower case.
    Header(String),
}

impl FromStr for Affinity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lower = text.trim().to_ascii_lowercase();
        let is_name = |name: &&str| {
            (1..=63).contains(&name.len())
                && name
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
        };
        match (
            lower.as_str(),
            lower.strip_prefix("header:").map(str::trim).filter(is_name),
        ) {
            ("cookie", _) => Ok(Self::Cookie),
            ("address", _) => Ok(Self::Address),
            (_, Some(name)) => Ok(Self::Header(name.to_owned())),
            _ => Err(format!(
                "expected `cookie`, `address` or `header:NAME`, not `{}`",
                excerpt(text)
            )),
        }
    }
}

/// How a new revision takes over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Strategy {
    /// The increasing shares of calls that the new revision receives before it receives all calls.
    pub steps: Vec<Percent>,
    /// The duration of each step.
    #[serde(rename = "each_ms", with = "as_ms")]
    pub each: Duration,
    /// The share of its calls that may fail.
    pub max_errors: Percent,
    /// The time within which 99% of its calls must be answered, in milliseconds.
    pub max_p99_ms: Option<u64>,
    /// The mechanism that keeps a client on one revision.
    pub affinity: Affinity,
    /// The number of recordings that each host replays on the new revision before it gets calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearse: Option<u64>,
}

impl Default for Strategy {
    fn default() -> Self {
        Self {
            steps: Vec::new(),
            each: Duration::from_secs(30),
            max_errors: Percent(100),
            max_p99_ms: None,
            affinity: Affinity::default(),
            rehearse: None,
        }
    }
}

const PERCENT: Shape = Shape::Pattern {
    pattern: "^[0-9]+([.,][0-9]{1,2})? *%$",
    len_max: 16,
    examples: &["1%", "0.5%"],
};

pub(crate) static KEYS: Object = Object {
    place: "a rollout",
    keys: &[
        optional(
            "steps",
            "Shares of the calls that a new revision gets, one after the other, before it gets all. Default: none.",
            Shape::List(&PERCENT),
        ),
        optional(
            "each",
            "Duration of each step. Default: 30s.",
            Shape::Duration(EACH),
        ),
        optional(
            "maxErrors",
            "Share of the new revision's calls that may fail. If more calls fail, the rollout is rolled back. \
             Default: 1%.",
            PERCENT,
        ),
        optional(
            "maxP99",
            "Time within which the new revision must answer 99% of its calls. If it is slower, the rollout is rolled \
             back. Default: no limit.",
            Shape::Duration(P99),
        ),
        optional(
            "affinity",
            "Mechanism that keeps an HTTP client on one revision: `cookie`, `address` or `header:NAME`. Default: \
             `cookie`.",
            Shape::Text { len_max: 80 },
        ),
        optional(
            "rehearse",
            "Number of recordings that each host replays on a new revision before it gets calls. Default: none.",
            Shape::Count(REHEARSE),
        ),
    ],
};

impl Strategy {
    pub(crate) fn read(reader: &mut Reader, entry: &Entry) -> Option<Self> {
        let fields = reader.object(entry.key_span, &entry.node, &KEYS)?;

        let mut steps: Vec<Percent> = Vec::new();
        for node in reader.items(fields.get("steps")) {
            let Some(step) = reader.parsed("steps", node) else {
                continue;
            };
            if steps.len() == STEPS_MAX || steps.last().is_some_and(|last| *last >= step) {
                let text = format!(
                    "`steps` must be a list of at most {STEPS_MAX} increasing percentages, such as \
                    [1%, 10%, 50%]"
                );
                reader.faults.push(node.span, || FaultKind::Found(text));
                break;
            }
            steps.push(step);
        }

        let defaults = Self::default();
        let max_p99 = fields.get("maxP99").and_then(|time| reader.duration(time, &P99));
        Some(Self {
            steps,
            each: fields
                .get("each")
                .and_then(|time| reader.duration(time, &EACH))
                .unwrap_or(defaults.each),
            max_errors: reader
                .parsed_field(&fields, "maxErrors")
                .unwrap_or(defaults.max_errors),
            max_p99_ms: max_p99.and_then(|time| u64::try_from(time.as_millis()).ok()),
            affinity: reader.parsed_field(&fields, "affinity").unwrap_or_default(),
            rehearse: fields
                .get("rehearse")
                .and_then(|count| reader.count(count, &REHEARSE)),
        })
    }

    pub(crate) fn write(&self) -> Keys {
        let mut keys = Keys::default();
        let defaults = Self::default();
        keys.list("steps", self.steps.iter().map(|step| Yaml::Raw(step.to_string())));
        if self.each != defaults.each {
            keys.plain("each", duration_text(self.each));
        }
        if self.max_errors != defaults.max_errors {
            keys.plain("maxErrors", self.max_errors);
        }
        if let Some(time) = self.max_p99() {
            keys.plain("maxP99", duration_text(time));
        }
        if let Some(count) = self.rehearse {
            keys.plain("rehearse", count);
        }
        match &self.affinity {
            Affinity::Cookie => {}
            Affinity::Address => keys.text("affinity", "address"),
            Affinity::Header(name) => keys.text("affinity", &format!("header:{name}")),
        }
        keys
    }

    /// The time after which a call counts as slow.
    #[must_use]
    pub fn max_p99(&self) -> Option<Duration> {
        self.max_p99_ms.map(Duration::from_millis)
    }

    /// Describes the threshold that the calls of a step exceed, if any. A revision that does better than the current
    /// revision, whose calls are `baseline`, passes even above a threshold, because rolling back would do more harm.
    #[must_use]
    pub fn exceeded(&self, counts: Counts, baseline: Counts, step_is_over: bool) -> Option<String> {
        let Counts { calls, errors, slow } = counts;
        let exceeds = |bad, bad_before, bound: Percent| {
            // Until the step is over, any advantage is enough to continue.
            let needed = if step_is_over { SIGNIFICANT } else { 0.0 };
            let is_better = advantage((bad, calls), (bad_before, baseline.calls)) > needed;
            (step_is_over || bad >= EARLY_VERDICT_MIN) && bound.is_exceeded_by(bad, calls) && !is_better
        };
        if exceeds(errors, baseline.errors, self.max_errors) {
            return Some(format!(
                "{errors} of {calls} calls failed, more than maxErrors ({})",
                self.max_errors
            ));
        }
        let bound = duration_text(
            self.max_p99()
                .filter(|_| exceeds(slow, baseline.slow, ABOVE_P99))?,
        );
        Some(format!(
            "{slow} of {calls} calls took longer than maxP99 ({bound})"
        ))
    }
}

/// The z-score by which the share of bad calls in `new` lies below that in `current`. Each is a number of bad calls and the
/// number of all calls. It is not a number if there are no calls to compare.
fn advantage(new: (u64, u64), current: (u64, u64)) -> f64 {
    let [bad, calls, bad_before, calls_before] =
        [new.0, new.1, current.0, current.1].map(|count| count as f64);
    let pooled = (bad + bad_before) / (calls + calls_before);
    (bad_before / calls_before - bad / calls)
        / (pooled * (1.0 - pooled) * (1.0 / calls + 1.0 / calls_before)).sqrt()
}

/// The calls of a revision that have ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// All of them.
    pub calls: u64,
    /// Those that failed.
    pub errors: u64,
    /// Those that took longer than [`Strategy::max_p99`].
    pub slow: u64,
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            calls: self.calls.saturating_add(other.calls),
            errors: self.errors.saturating_add(other.errors),
            slow: self.slow.saturating_add(other.slow),
        }
    }
}

/// How far a rollout is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Phase {
    /// Hosts load and probe the new revision. It gets no calls.
    Probing,
    /// It gets the share of a step.
    Progressing,
    /// It has become the app's revision.
    Promoted,
    /// It was rolled back because its probes or calls failed the checks.
    Failed,
    /// It was rolled back by an operator or by another deploy.
    Aborted,
}

impl Phase {
    /// Whether two revisions run.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Probing | Self::Progressing)
    }
}

/// The last rollout of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRecord {
    /// [`crate::encoding::VERSION`].
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The number of the new revision. The number is never reused, even if the rollout fails.
    pub revision: u64,
    /// How it takes over.
    pub strategy: Strategy,
    /// How far it is.
    pub phase: Phase,
    /// The position of the current step.
    pub step: usize,
    /// Whether it stays where it is until an operator resumes it.
    pub paused: bool,
    /// The reason for the rollback.
    pub reason: Option<String>,
    /// The report of the rehearsal, line by line, once it has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rehearsal: Vec<String>,
    /// Why the rehearsal stops the rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal_failure: Option<String>,
    /// Why the rehearsal has paused the rollout. An operator's `pause` or `resume` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_reason: Option<String>,
    /// Whether the revision leaves stores that were empty at the deploy. It is promoted only if they still are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaves_empty_stores: bool,
    /// Identifies the manifest with its components.
    pub digest: String,
    /// The number of records that the manifest is stored in.
    pub parts: u32,
    /// The providers that only the new revision has.
    pub providers: Vec<ProviderName>,
    /// The user who deployed the new revision.
    pub by: String,
    /// The time of the deploy, in RFC 3339 format.
    pub at: String,
}

impl RolloutRecord {
    /// Whether the rollout has a rehearsal whose result is not known yet.
    #[must_use]
    pub fn awaits_rehearsal(&self) -> bool {
        self.phase == Phase::Probing && self.strategy.rehearse.is_some() && self.rehearsal.is_empty()
    }

    /// Whether two revisions run.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.phase.is_active()
    }

    /// The new revision's share of the calls.
    #[must_use]
    pub fn share(&self) -> Percent {
        match self.phase {
            Phase::Progressing => self.strategy.steps.get(self.step).copied().unwrap_or_default(),
            Phase::Promoted => Percent::ALL,
            Phase::Probing | Phase::Failed | Phase::Aborted => Percent(0),
        }
    }

    /// Returns this rollout advanced to its next step, or `None` after the last step.
    #[must_use]
    pub fn advanced(&self) -> Option<Self> {
        let step = if self.phase == Phase::Probing {
            0
        } else {
            self.step.saturating_add(1)
        };
        (step < self.strategy.steps.len()).then(|| Self {
            phase: Phase::Progressing,
            step,
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_percentage_is_read_as_it_is_written() {
        for share in (0..=Percent::ALL.0).map(Percent) {
            assert_eq!(share.to_string().parse(), Ok(share));
        }
        assert_eq!(" 0,5 % ".parse(), Ok(Percent(50)));
        for text in ["1", "0.1", "%", "101%", "-1%", "0.001%", "1e1%", "1.2.3%"] {
            assert!(text.parse::<Percent>().is_err(), "{text}");
        }
    }

    #[test]
    fn few_bad_calls_are_judged_at_the_end_of_a_step_and_many_at_once() {
        let strategy = Strategy {
            max_p99_ms: Some(200),
            ..Strategy::default()
        };
        for (calls, errors, slow, is_over, bound) in [
            (0, 0, 0, true, None),
            (1_000, 10, 10, true, None),
            (3, 1, 1, false, None),
            (3, 1, 0, true, Some("maxErrors (1%)")),
            (1_000, 11, 0, false, Some("maxErrors (1%)")),
            (1_000, 0, 11, false, Some("maxP99 (200ms)")),
        ] {
            let verdict = strategy.exceeded(Counts { calls, errors, slow }, Counts::default(), is_over);
            assert_eq!(
                verdict.as_deref().and_then(|text| text.rsplit("than ").next()),
                bound
            );
        }
    }

    #[test]
    fn revision_above_its_threshold_passes_only_if_it_clearly_beats_the_current_revision() {
        let of = |errors, calls| Counts {
            calls,
            errors,
            slow: 0,
        };
        for (new, current, is_over, passes) in [
            (of(10, 500), of(500, 500), true, true),
            (of(400, 1000), of(600, 1000), true, true),
            // A store that is down makes both revisions fail alike.
            (of(495, 1000), of(505, 1000), true, false),
            (of(495, 1000), of(505, 1000), false, true),
            (of(500, 500), of(500, 500), false, false),
            (of(30, 500), of(10, 500), true, false),
            (of(30, 500), of(0, 0), true, false),
        ] {
            let verdict = Strategy::default().exceeded(new, current, is_over);
            assert_eq!(verdict.is_none(), passes, "{new:?} {current:?} {is_over}");
        }
    }
}
