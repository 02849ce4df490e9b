//! Reads the logs of hosts in the order of time, and continues after a host has restarted.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde_json::Value;
use weft_api::{LogQuery, ops};

use crate::client::admin::AdminClient;
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

/// How long a stream that has ended waits for its host.
const RECONNECT_MAX: Duration = Duration::from_secs(30);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// The past lines that each host sends at the start of a stream. They fill the gap since the previous request.
const OVERLAP_LINES: usize = 1_000;

pub(super) struct Reader<'a> {
    client: &'a AdminClient,
    query: LogQuery,
    /// The time of the newest line that was read from each host.
    newest: BTreeMap<String, Timestamp>,
}

/// The fields of a line that order it.
struct Line {
    host: String,
    at: Timestamp,
    /// Whether it reports missing lines, instead of being part of a host's log.
    is_notice: bool,
}

impl Line {
    fn of(json: &str) -> Self {
        let fields: Value = serde_json::from_str(json).unwrap_or_default();
        let text = |name: &str| fields[name].as_str().unwrap_or_default();
        Self {
            host: text("logged_by").to_owned(),
            at: text("timestamp").parse().unwrap_or_else(|_| Timestamp::now()),
            is_notice: text("target") == "weft",
        }
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(client: &'a AdminClient, query: LogQuery) -> Self {
        Self {
            client,
            query,
            newest: BTreeMap::new(),
        }
    }

    /// Notes that a line of a host's log was read.
    fn note(&mut self, line: &Line) {
        let newest = self.newest.entry(line.host.clone()).or_insert(line.at);
        *newest = line.at.max(*newest);
    }

    /// The past lines of all hosts, oldest first.
    pub(super) fn past(&mut self) -> Result<Vec<String>, Failure> {
        // At least one line is read, so that a stream knows where the past ends.
        let query = LogQuery {
            follow: false,
            tail: self.query.tail.map(|tail| tail.max(1)),
            ..self.query.clone()
        };
        let client = self.client;
        let mut lines = Vec::new();
        let mut notices = Vec::new();
        client.lines(&ops::READ_LOGS.query(&query), |json| {
            let line = Line::of(json);
            if line.is_notice {
                notices.push(json.to_owned());
            } else {
                self.note(&line);
                lines.push((line.at, json.to_owned()));
            }
            Ok(())
        })?;
        lines.sort_by_key(|(at, _)| *at);
        lines.retain(|_| self.query.tail != Some(0));
        Ok(lines.into_iter().map(|(_, json)| json).chain(notices).collect())
    }

    /// Passes each new line to `show`. Returns only if `show` fails, or if the host stays unavailable.
    pub(super) fn follow(mut self, show: impl Fn(&str) -> io::Result<()>) -> Result<(), Failure> {
        let query = LogQuery {
            tail: Some(OVERLAP_LINES),
            ..self.query.clone()
        };
        let client = self.client;
        let request = ops::READ_LOGS.query(&query);

        let mut lost: Option<Instant> = None;
        loop {
            let mut known = self.newest.clone();
            let started = Instant::now();
            let mut unshown = None;
            let ended = client.lines(&request, |json| {
                let line = Line::of(json);
                if !line.is_notice {
                    if known.get(&line.host).is_some_and(|known| line.at <= *known) {
                        return Ok(());
                    }
                    // The overlap with this host's earlier lines has ended.
                    known.remove(&line.host);
                    self.note(&line);
                    if lost.take().is_some() {
                        print_stderr("reconnected");
                    }
                }

                show(json).map_err(|error| {
                    unshown = Some(error.kind());
                    Failure::new(Exit::Failed, &error)
                })
            });

            match unshown {
                // The program that reads the output, such as `head`, has exited.
                Some(io::ErrorKind::BrokenPipe) => return Ok(()),
                Some(_) => return ended,
                None => {}
            }

            if started.elapsed() >= RECONNECT_MAX {
                lost = None;
            }
            let since = *lost.get_or_insert_with(|| {
                print_stderr("the log was interrupted: reconnecting");
                Instant::now()
            });
            if since.elapsed() >= RECONNECT_MAX {
                return ended.and(Err(Failure::text(
                    Exit::Unreachable,
                    "the log has ended, because its host is stopping",
                )));
            }

            std::thread::sleep(RECONNECT_INTERVAL);
        }
    }
}
