//! Collects what is wrong in a lattice at this moment, for `weft top` and `weft doctor`.

use serde::Serialize;
use weft_api::{Conditions, Diagnostics, Hosts, Stats, StatsRow};
use weft_observability::trace::service_name;

use crate::client::admin::AdminClient;
use crate::failure::Failure;
use crate::table::{micros, text};

/// A host that has gone is a problem for this many seconds.
const GONE_RECENT_S: u64 = 3_600;
/// An actor or a provider is failing if it has this many errors, and they are at least 1% of its calls.
const ERRORS_MIN: u64 = 3;
/// Errors count as ended after this time at the earliest.
const ENDED_MIN_MS: f64 = 4_000.0;
/// A provider is slow if it had this many operations, and their 95th percentile is this long.
const SLOW_CALLS_MIN: u64 = 5;
const SLOW_P95_MS: f64 = 250.0;

/// Something that is wrong, or that could not be checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    /// The object that it concerns, such as `provider shop/goods`.
    pub(super) subject: String,
    pub(super) reason: String,
    /// False if Weft is expected to resolve it automatically.
    pub(super) needs_person: bool,
}

impl Problem {
    fn new(subject: String, reason: String) -> Self {
        Self {
            subject,
            reason,
            needs_person: true,
        }
    }

    pub(super) fn line(&self) -> String {
        text(&format!("{}: {}", self.subject, self.reason))
    }
}

/// The problems of hosts, and the conditions of all hosts. Causes come before their likely effects.
pub(super) fn of_hosts(client: &AdminClient) -> Result<Vec<Problem>, Failure> {
    let Conditions {
        mut conditions,
        unanswered,
        ..
    } = client.get("/v1/conditions?hosts=true")?;
    // A client of one namespace may not list hosts.
    let gone = client.get::<Hosts>("/v1/hosts").unwrap_or_default().gone;
    let now = jiff::Timestamp::now().as_second().unsigned_abs();
    let gone = gone
        .into_iter()
        .filter(|host| now.saturating_sub(host.since) < GONE_RECENT_S)
        .map(|host| {
            let reason = if host.drained {
                "the host was drained and has stopped"
            } else {
                "the host is gone: restart it; if it is permanently lost, first check with `weft get controllers` and \
 `weft get providers` whether it was a controller or had data"
            };
            Problem { needs_person: !host.drained, ..Problem::new(format!("host {}", host.host), reason.to_owned()) }
        });
    let silent = unanswered.into_iter().map(|host| {
        let reason =
            "the host does not answer, so its state is unknown: check its process and its connection to NATS";
        Problem::new(format!("host {host}"), reason.to_owned())
    });
    // A host that has lost NATS can reach no other host, so that condition comes first of all.
    conditions.sort_by_key(|condition| {
        (
            condition.subject != "lattice",
            !condition.subject.starts_with("provider "),
        )
    });
    let of_lattice = conditions
        .iter()
        .take_while(|condition| condition.subject == "lattice")
        .count();
    let mut conditions = conditions.into_iter().map(|condition| Problem {
        needs_person: !condition.reason.starts_with("waiting for")
            && !condition.reason.contains("does not run there yet"),
        subject: condition.subject,
        reason: condition.reason,
    });
    let mut problems: Vec<_> = conditions.by_ref().take(of_lattice).collect();
    problems.extend(gone.chain(silent).chain(conditions));
    Ok(problems)
}

/// The disks that are nearly full. Empty for a client of one namespace, which may not check hosts.
pub(super) fn of_disks(client: &AdminClient) -> Vec<Problem> {
    let findings = client
        .get::<Diagnostics>("/v1/diagnostics")
        .unwrap_or_default()
        .findings;
    let disks = findings.into_iter().filter(|finding| finding.check == "disk");
    disks
        .map(|disk| Problem::new(format!("disk of {}", disk.hosts.join(", ")), disk.problem))
        .collect()
}

/// Whether there was no error for ten times the mean interval between the errors. The console uses the same rule.
fn has_ended(row: &StatsRow) -> bool {
    row.last_error_age_ms.is_some_and(|age_ms| {
        let failing_ms = 1e3 * row.calls as f64 / row.rate - age_ms as f64;
        age_ms as f64 > ENDED_MIN_MS.max(10.0 * failing_ms / row.errors as f64)
    })
}

/// The providers that are failing or slow, and the actors that are failing or saturated.
pub(super) fn of_calls(stats: &Stats) -> Vec<Problem> {
    let failing = |row: &StatsRow| {
        (!has_ended(row) && row.errors >= ERRORS_MIN && row.errors.saturating_mul(100) >= row.calls).then(
            || {
                let (errors, calls) = (row.errors, row.calls);
                match row.shed {
                    0 => format!(
                        "{errors} of {calls} recent calls failed: `weft get traces --failed` shows the causes"
                    ),
                    shed => format!("the actor is saturated, and rejected {shed} of {calls} recent calls"),
                }
            },
        )
    };
    let slow = |row: &StatsRow| {
        let p95_ms = row
            .p95_ms
            .filter(|p95_ms| row.calls >= SLOW_CALLS_MIN && *p95_ms >= SLOW_P95_MS)?;
        Some(format!(
            "the provider is slow: one in twenty operations takes {} or more",
            micros(p95_ms * 1e3)
        ))
    };
    let problem = |kind: &str, row: &StatsRow, reason| {
        Problem::new(format!("{kind} {}", service_name(&row.name)), reason)
    };
    let providers = stats
        .providers
        .iter()
        .filter_map(|row| Some(problem("provider", row, failing(row).or_else(|| slow(row))?)));
    let actors = stats
        .actors
        .iter()
        .filter_map(|row| Some(problem("actor", row, failing(row)?)));
    providers.chain(actors).collect()
}
