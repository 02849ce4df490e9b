//! The setting `record`, which says which calls of an app are recorded.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::rollout::Percent;
use crate::text::excerpt;

/// Which calls into an app are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordPolicy {
    /// No calls, not even under `weft dev`.
    Off,
    /// The calls that fail.
    Failures,
    /// The calls that fail, and this share of all calls.
    Share(Percent),
}

impl RecordPolicy {
    /// The share of successful calls that are recorded, if any are.
    #[must_use]
    pub fn share(self) -> Option<Percent> {
        match self {
            Self::Share(share) => Some(share),
            Self::Off | Self::Failures => None,
        }
    }
}

impl FromStr for RecordPolicy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text.trim().to_ascii_lowercase().as_str(), text.parse()) {
            ("off" | "false", _) => Ok(Self::Off),
            ("failures", _) => Ok(Self::Failures),
            (_, Ok(share @ Percent(1..))) => Ok(Self::Share(share)),
            _ => Err(format!(
                "expected `failures`, `off`, or a share from `0.01%` to `100%`, not `{}`",
                excerpt(text)
            )),
        }
    }
}

impl fmt::Display for RecordPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::Failures => f.write_str("failures"),
            Self::Share(share) => share.fmt(f),
        }
    }
}
