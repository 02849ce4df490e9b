//! `weft events`: lists the changes that users made, and the automatic actions of the lattice.

use std::time::Duration;

use weft_api::{Event, EventQuery, Events, ops};

use crate::client::admin::HostArgs;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_line, print_stderr};
use crate::table::{moment, or_dash, sender, text};

/// The interval at which the host is polled for new events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft events\n  weft events shop -f\n  weft events --tail 5000 --output json      all retained events, one per line\n\n\
        Each line shows the time, the app, who acted, and what happened. Automatic actions are attributed\n\
        to `weft`."
)]
pub(crate) struct EventsArgs {
    /// Show only the events of this app.
    app: Option<String>,
    /// Keep running, and print new events as they occur.
    #[arg(short, long)]
    follow: bool,
    /// Number of past events to show.
    #[arg(long, value_name = "N", default_value_t = 100)]
    tail: usize,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(args: &EventsArgs, output: Output) -> Result<(), Failure> {
    let client = args.host.client()?;
    let query = |after, tail| {
        ops::LIST_EVENTS.query(&EventQuery {
            name: args.app.clone(),
            after,
            tail,
        })
    };
    let mut known: Events = client.send(&query(None, Some(args.tail)))?;
    if known.events.is_empty() && !args.follow && output == Output::Text {
        print_stderr("no events");
    }
    loop {
        let mut lines = known.events.iter().map(|event| line(event, output));
        match lines.try_for_each(|line| print_line(&line)) {
            Ok(()) if args.follow => std::thread::sleep(POLL_INTERVAL),
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                return Err(Failure::new(Exit::Failed, &error));
            }
            _ => return Ok(()),
        }
        known = client.get_with_retries(&query(Some(known.index), None))?;
    }
}

fn line(event: &Event, output: Output) -> String {
    match output {
        Output::Json => serde_json::json!(event).to_string(),
        Output::Text => [
            or_dash(moment(event.at)),
            or_dash(event.app.as_ref()),
            sender(&event.by),
            text(&event.message),
        ]
        .join("  "),
    }
}
