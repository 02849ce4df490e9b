//! Passes the raised log levels and sampling of apps to this host's telemetry.

use std::time::{Duration, UNIX_EPOCH};

use tracing::Level;
use weft_compose::verbosity::{LogLevel, VerbosityRecord};
use weft_observability::verbosity::{self, Raised};

use crate::desired::Desired;

pub(super) fn follow(desired: &Desired) {
    let all = desired.verbosities.values();
    verbosity::set(all.filter_map(|record| Some((record.app.to_string(), raised(record)?))));
}

fn raised(record: &VerbosityRecord) -> Option<Raised> {
    Some(Raised {
        level: record.level.map(|level| match level {
            LogLevel::Error => Level::ERROR,
            LogLevel::Warn => Level::WARN,
            LogLevel::Info => Level::INFO,
            LogLevel::Debug => Level::DEBUG,
            LogLevel::Trace => Level::TRACE,
        }),
        sampled_share: record.sample.unwrap_or_default().as_f64() / 100.0,
        until: UNIX_EPOCH.checked_add(Duration::from_secs(record.until))?,
    })
}
