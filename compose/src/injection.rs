//! Faults that an operator injects into a link, to test how its actor handles them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::interface::InterfacePattern;
use crate::name::ActorName;
use crate::rollout::Percent;
use crate::text::excerpt;
use crate::units::duration_text;

/// The longest duration of a fault, so that a forgotten fault does not stay for long.
pub const DURATION_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The longest delay of a call.
pub const DELAY_MAX: Duration = Duration::from_secs(3_600);
/// The longest name and value of a header together, in bytes.
const HEADER_LEN_MAX: usize = 256;

/// A fault in the calls that an actor makes through one interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// The version of the record.
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The calling actor.
    pub actor: ActorName,
    /// The imports whose calls are affected.
    pub interface: InterfacePattern,
    /// The share of the calls that fail.
    pub fail: Percent,
    /// How those calls fail.
    pub failure: InjectedFailure,
    /// The delay before each call, in milliseconds.
    pub delay_ms: u64,
    /// If set, only the calls that result from a request with this header are affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<FaultHeader>,
    /// When the fault began, in seconds since 1970.
    pub since: u64,
    /// When the fault ends, in seconds since 1970.
    pub until: u64,
    /// The user who injected the fault.
    pub by: String,
}

impl FaultRecord {
    /// The name of the fault in conditions and events.
    pub fn subject(&self) -> String {
        format!("fault {} {}", self.actor, self.interface)
    }

    /// Describes what the fault does to calls.
    pub fn effect(&self) -> String {
        let delay = duration_text(Duration::from_millis(self.delay_ms));
        let effects = [
            (self.delay_ms > 0).then(|| format!("calls are delayed by {delay}")),
            (self.fail.0 > 0).then(|| format!("{} of the calls fail as `{}`", self.fail, self.failure)),
        ];
        let effects = effects.into_iter().flatten().collect::<Vec<_>>().join(", and ");
        match &self.header {
            Some(header) => format!("{effects}, in requests with the header `{header}`"),
            None => effects,
        }
    }
}

/// How a call fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InjectedFailure {
    /// The target can't be reached.
    #[default]
    Unavailable,
    /// The target has no capacity for the call.
    Overloaded,
    /// The target does not answer in time.
    Timeout,
    /// The target breaks off while it handles the call.
    Trap,
}

impl InjectedFailure {
    const ALL: [Self; 4] = [Self::Unavailable, Self::Overloaded, Self::Timeout, Self::Trap];
}

impl fmt::Display for InjectedFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unavailable => "unavailable",
            Self::Overloaded => "overloaded",
            Self::Timeout => "timeout",
            Self::Trap => "trap",
        })
    }
}

impl FromStr for InjectedFailure {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL
            .into_iter()
            .find(|known| known.to_string().eq_ignore_ascii_case(text.trim()));
        known.ok_or_else(|| {
            format!(
                "expected `unavailable`, `overloaded`, `timeout` or `trap`, but found `{}`",
                excerpt(text)
            )
        })
    }
}

/// A header that selects requests. Written as `NAME`, `NAME: VALUE` or `NAME=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FaultHeader {
    /// The name, in lower case.
    pub name: String,
    /// The exact value, or `None` for any value.
    pub value: Option<String>,
}

impl FromStr for FaultHeader {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text
            .split_once([':', '='])
            .map_or((text, None), |(name, value)| (name, Some(value.trim())));
        let name = name.trim().to_ascii_lowercase();
        let is_name = !name.is_empty()
            && name
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        if !is_name || text.len() > HEADER_LEN_MAX || text.contains(char::is_control) {
            return Err(format!(
                "expected a header of at most {HEADER_LEN_MAX} bytes, such as `x-chaos` or `x-chaos: on`, but found `{}`",
                excerpt(text)
            ));
        }
        let value = value.map(str::to_owned);
        Ok(Self { name, value })
    }
}

impl fmt::Display for FaultHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{}: {value}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl TryFrom<String> for FaultHeader {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<FaultHeader> for String {
    fn from(header: FaultHeader) -> Self {
        header.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_is_read_in_each_usual_spelling() {
        for (text, canonical) in [
            ("X-Chaos", "x-chaos"),
            ("x-chaos:On", "x-chaos: On"),
            (" X-Chaos = a=b ", "x-chaos: a=b"),
        ] {
            let header: FaultHeader = text.parse().unwrap();
            assert_eq!(header.to_string(), canonical);
            assert_eq!(canonical.parse(), Ok(header));
        }
        for text in ["", ": on", "a b", "a: b\r\nc: d", &"a".repeat(HEADER_LEN_MAX + 1)] {
            assert!(text.parse::<FaultHeader>().is_err(), "{text}");
        }
    }
}
