//! `weft logs`: prints the log of the running host, or of all hosts of a lattice.

mod reader;

use std::io::IsTerminal as _;

use jiff::Timestamp;
use serde_json::Value;
use tracing::Level;
use weft_api::{LogQuery, ops};

use self::reader::Reader;
use super::trace;
use crate::client::admin::HostArgs;
use crate::failure::Failure;
use crate::output::{Output, print, print_line, print_stderr};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft logs -f\n  weft logs --invocation 5d0c3c1a9f0e\n  weft logs --tail 20 --actor default/hello/hello --output json\n  weft logs -f --actor catalog --nats nats://10.0.0.1:4222      on all hosts\n  weft logs --host eu-2 --nats nats://10.0.0.1:4222\n\n\
        With --nats, the command prints the lines of all hosts, each with its host's name. The lines\n\
        are sorted by time. With --namespace, it prints only the lines of that namespace's actors and\n\
        provider processes. If the output is read too slowly, lines are dropped and a message reports\n\
        how many."
)]
pub(crate) struct Logs {
    /// Print new lines as they arrive. If the host restarts, the command reconnects, and it fails if the host does not
    /// return within 30 s.
    #[arg(short, long)]
    follow: bool,
    /// Print only the lines of this actor. A short name is enough if it is unique.
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Print only the lines about this provider, including the output of its processes on all hosts.
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Invocation id from an error or a log line. Prints that request's calls, the cause of any failure, and its log
    /// lines from all hosts.
    #[arg(long, value_name = "ID")]
    invocation: Option<String>,
    /// Print only the lines since a time: a duration such as 10m, or a time such as 2026-03-01T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<Timestamp>,
    /// Print only the lines with this level or a more severe level: error, warn, info, debug or trace.
    #[arg(long, value_name = "LEVEL", value_parser = level)]
    level: Option<Level>,
    /// Maximum number of past lines from each host. By default, all buffered lines are printed.
    #[arg(long, value_name = "N")]
    tail: Option<usize>,
    /// Print only the lines of this host of the lattice.
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    #[command(flatten)]
    asked: HostArgs,
}

pub(crate) fn run(args: &Logs, output: Output) -> Result<(), Failure> {
    let query = LogQuery {
        follow: args.follow,
        actor: args.actor.clone(),
        provider: args.provider.clone(),
        invocation: args.invocation.clone(),
        since: args.since.map(|since| since.to_string()),
        until: None,
        level: args.level.map(|level| level.to_string()),
        tail: args.tail,
        host: args.host.clone(),
        hosts: args.host.is_none()
            && (args.asked.is_over_nats() || args.invocation.is_some() || args.provider.is_some()),
    };
    let client = args.asked.client()?;
    let request = ops::READ_LOGS.query(&query);

    let is_terminal = std::io::stdout().is_terminal();
    let formatted = |line: &str| match output {
        Output::Json => line.to_owned(),
        Output::Text if is_terminal => readable(&shortened(line)),
        Output::Text => readable(line),
    };
    let show = |line: &str| print(&formatted(line));

    let Some(id) = args.invocation.as_ref().filter(|_| !args.follow) else {
        let mut reader = Reader::new(&client, query);
        reader.past()?.iter().try_for_each(|line| show(line))?;
        if !args.follow {
            return Ok(());
        }
        return reader.follow(|line| print_line(&formatted(line)));
    };

    let trace = trace::gather(&client, id)?;
    let mut lines = Vec::new();
    client.lines(&request, |line| {
        let fields: Value = serde_json::from_str(line).unwrap_or_default();
        lines.push((
            fields["timestamp"]
                .as_str()
                .and_then(|time| time.parse::<Timestamp>().ok()),
            line.to_owned(),
        ));
        Ok(())
    })?;
    lines.sort_by_key(|(time, _)| *time);

    match output {
        Output::Text if !trace.spans.is_empty() => print(&format!("{}\n", trace::waterfall(&trace)))?,
        Output::Text if lines.is_empty() => print_stderr("no host has a log line or a span with this id"),
        _ => {}
    }
    lines.iter().try_for_each(|(_, line)| show(line))
}

fn level(text: &str) -> Result<Level, &'static str> {
    let name = text.trim().to_ascii_lowercase().replace("warning", "warn");
    name.parse()
        .map_err(|_| "expected error, warn, info, debug or trace")
}

fn since(text: &str) -> Result<Timestamp, String> {
    let ago = || {
        Timestamp::now()
            .checked_sub(crate::args::duration(text).ok()?)
            .ok()
    };
    let time = text.trim().parse().ok().or_else(ago);
    time.ok_or_else(|| {
        "expected a duration such as 10m, or a time with its zone such as 2026-03-01T12:00:00Z".to_owned()
    })
}

/// Replaces all ids in a JSON log line with the first digits of its request's id.
fn shortened(line: &str) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(line) else {
        return line.to_owned();
    };
    if let Some(Value::String(root)) = fields.remove("root_id") {
        fields.retain(|key, value| key != "invocation" && key != "trace_id" && value != "");
        fields.insert("id".to_owned(), format!("{root:.12}").into());
    }
    Value::Object(fields).to_string()
}

/// Formats a JSON line as `12:00:00 INFO h1 default/hello/hello stdout: text key=value`.
fn readable(line: &str) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_str(line) else {
        return line.to_owned();
    };

    let mut take = |key: &str| match fields.remove(key) {
        Some(Value::String(text)) => text,
        Some(value) => value.to_string(),
        None => String::new(),
    };
    let timestamp = take("timestamp");
    let level = take("level");
    let message = take("message");
    let target = take("target");
    let actor = take("actor");
    let source = take("source");
    let host = take("logged_by");

    // Hosts omit the trailing zeros of a time, which would misalign the lines.
    let timestamp = timestamp
        .parse::<Timestamp>()
        .map_or(timestamp, |time| format!("{time:.6}"));

    let from = if target == weft_host::logs::PROCESS_OUTPUT {
        format!("{} {}", take("provider"), take("stream"))
    } else if actor.is_empty() {
        target
    } else {
        format!("{actor} {source}")
    };
    let from = format!("{host} {from}");

    let mut text = format!("{timestamp} {level:5} {}: {message}", from.trim());
    for (key, value) in fields {
        text.push_str(&format!(
            " {key}={}",
            value.as_str().map_or_else(|| value.to_string(), str::to_owned)
        ));
    }

    // The further lines of a value are indented, so that they can't pass for log lines.
    text.replace('\n', "\n    ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_line_is_formatted_with_all_fields() {
        let line = r#"{"timestamp":"t","level":"INFO","target":"guest","actor":"a/b/c","source":"stdout","message":"hi","n":1}"#;
        assert_eq!(readable(line), "t INFO  a/b/c stdout: hi n=1");
        let line =
            r#"{"timestamp":"t","level":"INFO","target":"weft","logged_by":"h1","message":"hi","host":"h2"}"#;
        assert_eq!(readable(line), "t INFO  h1 weft: hi host=h2");
        assert_eq!(readable("no json"), "no json");
    }
}
