//! The log level and the sampling of an app, which an operator raises for a limited time.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::encoding::known_version;
use crate::name::AppName;
use crate::rollout::Percent;
use crate::text::excerpt;

/// The longest duration, so that a forgotten change does not fill a store of logs or traces.
pub const DURATION_MAX: Duration = Duration::from_hours(24);

/// The log level and the sampling that hosts apply to an app, in addition to their own settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerbosityRecord {
    /// The version of the record.
    #[serde(deserialize_with = "known_version")]
    pub v: u32,
    /// The app.
    pub app: AppName,
    /// The most detailed level at which the lines of its actors are logged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,
    /// The share of its requests that is sampled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample: Option<Percent>,
    /// When the record ends, in seconds since 1970.
    pub until: u64,
    /// The user who made the change.
    pub by: String,
}

impl VerbosityRecord {
    /// The name of the record in events.
    pub fn subject(&self) -> String {
        format!("verbosity of {}", self.app)
    }

    /// Describes what the record adds.
    pub fn effect(&self) -> String {
        let effects = [
            self.level.map(|level| format!("the log level is {level}")),
            self.sample
                .map(|share| format!("{share} of the requests are sampled")),
        ];
        Vec::from_iter(effects.into_iter().flatten()).join(", and ")
    }
}

/// The level of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "every logger uses these names")]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        })
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "error" => Ok(Self::Error),
            "warn" | "warning" => Ok(Self::Warn),
            "info" => Ok(Self::Info),
            "debug" => Ok(Self::Debug),
            "trace" => Ok(Self::Trace),
            _ => Err(format!(
                "`{}` is no log level: write error, warn, info, debug or trace",
                excerpt(text)
            )),
        }
    }
}
