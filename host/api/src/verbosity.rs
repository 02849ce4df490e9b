//! The log level and the sampling of an app, which an operator raises for a limited time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The log level and the sampling that hosts apply to an app, in addition to their own settings.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Verbosity {
    /// The most detailed level at which the lines of its actors are logged; null if the level is not raised.
    pub level: Option<String>,
    /// Share of its requests that is sampled, in percent; null if the sampling is not raised.
    pub sample_percent: Option<f64>,
    /// When it ends, in seconds since 1970.
    pub until: u64,
    /// The sender that raised it.
    pub by: String,
}

/// Raises the log level or the sampling of an app, and replaces an earlier such change.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PutVerbosity {
    /// The app. A short name works if it is unique.
    pub app: String,
    /// The most detailed level to log: `error`, `warn`, `info`, `debug` or `trace`.
    pub level: Option<String>,
    /// Share of the requests to sample, such as `100%`.
    pub sample: Option<String>,
    /// How long the change lasts, in seconds, up to a day.
    pub duration_s: u64,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}

/// Returns an app to the log level and the sampling of its hosts.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteVerbosity {
    /// The app. A short name works if it is unique.
    pub app: String,
    /// A name that the client chooses for itself. It is recorded after the authenticated sender.
    pub by: Option<String>,
}
