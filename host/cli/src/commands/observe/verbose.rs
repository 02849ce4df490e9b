//! `weft verbose`: raises the log level and the sampling of an app for a limited time.

use std::time::Duration;

use weft_api::{DeleteVerbosity, PutVerbosity, ops};
use weft_compose::rollout::Percent;
use weft_compose::verbosity::LogLevel;

use crate::args::duration;
use crate::client::admin::HostArgs;
use crate::commands::deploy::apply::show;
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft verbose shop                          log debug lines and sample every request, for 15 minutes\n  weft verbose shop --level trace --for 2m\n  weft verbose shop --sample 10% --for 1h\n  weft verbose shop --stop\n\n\
        The change applies on all hosts without a restart, and ends automatically. It adds to what WEFT_LOG\n\
        and OTEL_TRACES_SAMPLER select, and replaces an earlier change for the same app."
)]
pub(crate) struct Verbose {
    /// Name of the app. A short name is enough if it is unique.
    app: String,
    /// Log the lines of the app's actors up to this level: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL")]
    level: Option<LogLevel>,
    /// Sample this share of the app's requests, such as 10%.
    #[arg(long, value_name = "PERCENT")]
    sample: Option<Percent>,
    /// How long the change lasts, up to 24h.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, default_value = "15m")]
    duration: Duration,
    /// End the change now.
    #[arg(long, conflicts_with_all = ["level", "sample", "duration"])]
    stop: bool,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(args: &Verbose, output: Output) -> Result<(), Failure> {
    let client = args.host.client()?;
    let app = args.app.clone();
    if args.stop {
        let body = DeleteVerbosity { app, by: None };
        return show(&client.send(&ops::DELETE_VERBOSITY.body(&body))?, output);
    }

    let (level, sample) = match (args.level, args.sample) {
        (None, None) => (Some(LogLevel::Debug), Some(Percent::ALL)),
        given => given,
    };
    let body = PutVerbosity {
        app,
        level: level.map(|level| level.to_string()),
        sample: sample.map(|share| share.to_string()),
        duration_s: u64::try_from(args.duration.as_millis().div_ceil(1_000)).unwrap_or(u64::MAX),
        by: None,
    };
    show(&client.send(&ops::PUT_VERBOSITY.body(&body))?, output)
}
