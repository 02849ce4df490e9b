//! The tables of rollouts, schedules, capacity and tokens, and the rows of hosts that are gone.

use weft_api::{GoneHost, Host, RegionCapacity, Rollout, Schedule, Token};

use super::labels;
use crate::commands::deploy::rollout;
use crate::output::print_stderr;
use crate::table::{Column, joined, moment, or_dash, sender, text, whole_seconds};

pub(super) const ROLLOUTS: &[Column<Rollout>] = &[
    ("APP", |one| text(&one.app)),
    ("REVISION", |one| one.revision.to_string()),
    ("STATE", rollout::state),
    ("BY", |one| sender(&one.by)),
    ("DETAILS", rollout::details),
];

pub(super) const SCHEDULES: &[Column<Schedule>] = &[
    ("NAME", |one| text(&one.name)),
    ("EVERY", |one| text(&one.every)),
    ("TIMEZONE", |one| text(&one.timezone)),
    ("CALL", |one| text(&one.call)),
    ("NEXT", |one| time(one.next)),
    ("LAST", |one| time(one.last.as_ref().map(|run| run.at))),
    ("RESULT", |one| {
        or_dash(one.last.as_ref().map(|run| match run.detail.as_str() {
            "" => run.outcome.clone(),
            detail => format!("{}: {detail}", run.outcome),
        }))
    }),
];

pub(super) const REGIONS: &[Column<(String, RegionCapacity)>] = &[
    ("REGION", |(name, _)| text(name)),
    ("HOSTS", |(_, region)| region.hosts.to_string()),
    ("UTILIZATION", |(_, region)| {
        format!("{}%", region.utilization_percent)
    }),
    ("MINIMUM", |(_, region)| region.minimum.to_string()),
    ("WANTED", |(_, region)| region.wanted.to_string()),
];

pub(super) const TOKENS: &[Column<Token>] = &[
    ("NAME", |token| text(&token.name)),
    ("ROLE", |token| text(&token.role)),
    ("STORES", |token| {
        if token.stores { "yes" } else { "no" }.to_owned()
    }),
    ("PAYLOADS", |token| {
        if token.payloads { "yes" } else { "no" }.to_owned()
    }),
    ("BY", |token| sender(&token.by)),
    ("MEMBER", |token| text(token.member.as_deref().unwrap_or("none"))),
    ("AT", |token| whole_seconds(&token.at)),
    ("EXPIRES", |token| {
        let has_passed = |at: &str| {
            at.parse()
                .is_ok_and(|at: jiff::Timestamp| at <= jiff::Timestamp::now())
        };
        or_dash(token.expires.as_deref().map(|at| {
            if has_passed(at) {
                "expired".to_owned()
            } else {
                whole_seconds(at)
            }
        }))
    }),
];

fn time(seconds: Option<i64>) -> String {
    or_dash(seconds.and_then(|seconds| moment(u64::try_from(seconds).ok()?)))
}

/// Returns the row of a host that is gone, and prints to stderr the details that the table has no columns for.
pub(super) fn gone_host(gone: GoneHost) -> Host {
    print_stderr(&format!(
        "{} has been gone since {}; labels: {}; actors placed on that host: {}",
        text(&gone.host),
        or_dash(moment(gone.since)),
        labels(Some(&gone.labels)),
        joined(&gone.actors)
    ));
    Host {
        host: gone.host,
        version: gone.version,
        state: "gone".to_owned(),
        http: "-".to_owned(),
        ..Host::default()
    }
}
