//! Finds outside servers and hosts that are much slower than usual, and narrows down why a provider is slow. A median ignores a few slow
//! calls.

use weft_compose::Capability;

use super::shares::{counterpart, mean_ms};
use super::{Evidence, LatticeProblem, ProblemKind, app_of, calls, errors, short};
use crate::StatsRow;

/// A median counts only if it has this many calls.
pub(super) const CALLS_MIN: u64 = 20;
/// Users do not notice a shorter wait for a server or an endpoint.
pub(super) const SLOW_MS: f64 = 250.0;
/// A host delays each call, and a request may need many.
const SLOW_HOST_MS: f64 = 50.0;

pub(super) fn has_median_of(row: &StatsRow, at_least_ms: f64) -> bool {
    row.calls >= CALLS_MIN && row.p50_ms >= Some(at_least_ms)
}

/// The servers that are slow, whether or not that is usual.
pub(super) fn slow_servers(evidence: &Evidence) -> impl Iterator<Item = &StatsRow> {
    let servers = evidence.windows.iter().rev().flat_map(|stats| &stats.servers);
    servers.filter(|server| has_median_of(server, SLOW_MS) && evidence.is_deployed(&server.name))
}

/// The host with the highest mean, if it may be slow and there is another host to compare it with. Its median would say little, because
/// many calls end before anything can delay them.
pub(super) fn slowest_host(evidence: &Evidence) -> Option<&StatsRow> {
    let hosts = &evidence.windows[0].hosts;
    let has_slow_provider = !calls::slow_providers(evidence).is_empty();

    let busy = hosts
        .iter()
        .filter(|host| hosts.len() > 1 && host.calls >= CALLS_MIN);
    let slowest = busy.max_by(|a, b| mean_ms(a).total_cmp(&mean_ms(b)))?;
    (has_slow_provider || mean_ms(slowest) >= SLOW_HOST_MS).then_some(slowest)
}

pub(super) fn add(evidence: &Evidence, all: &mut Vec<LatticeProblem>) {
    for server in slow_servers(evidence) {
        let address = server.target.as_deref().unwrap_or_default();
        let is_known = all
            .iter()
            .any(|known| known.needs_person && known.object == address);
        all.extend(of_server(server, evidence).filter(|_| !is_known));
    }
    all.extend(of_host(evidence));

    for problem in all.iter_mut().filter(|problem| problem.kind == ProblemKind::Slow) {
        narrow_down(problem, evidence);
    }
}

/// Says whether a slow provider lacks connections, which statement is much slower than the others, and whether only one host is affected.
fn narrow_down(problem: &mut LatticeProblem, evidence: &Evidence) {
    let mut users = problem
        .affects
        .iter()
        .filter_map(|actor| evidence.histories.get(actor));
    if users.any(|history| errors::typical(&history.failures).is_some_and(errors::found_database_busy)) {
        problem.reason += ". Calls fail, because the database is busy";
        problem.remedy = Some(errors::WHEN_BUSY.to_owned());
    }

    let statement = slowest_statement(&problem.object, evidence);
    if let Some(statement) = statement {
        problem.reason += &format!(
            ". The slowest statement is `{}` of {}, which takes {:.0} ms on average",
            statement.target.as_deref().unwrap_or_default(),
            short(&statement.name),
            mean_ms(statement)
        );
        problem.remedy = Some(
            "that statement holds connections for which other calls may wait: look for an open transaction whose lock blocks it, \
             and otherwise make it faster, lower the `concurrency` of its actor or queue, or raise the provider's `connections`; \
             if all statements are slow in the database itself, check its server"
                .to_owned(),
        );
    }

    if let Some(host) = only_slow_host(&problem.object, evidence) {
        problem.limit_to(host);
        if statement.is_none() {
            problem.remedy = Some(
                "check the processors of that host's machine, and its network to the provider's server"
                    .to_owned(),
            );
        }
    }
}

fn only_slow_host<'e>(provider: &str, evidence: &'e Evidence) -> Option<&'e str> {
    let here = evidence
        .slowest_host
        .providers
        .iter()
        .find(|row| row.name == provider)?;
    let elsewhere_ms = mean_elsewhere_ms(here, &evidence.windows[0].providers)?;

    // With a lower mean, not even one in twenty operations can be slow.
    let is_confined = elsewhere_ms < SLOW_MS / 20.0 && mean_ms(here) >= 5.0 * elsewhere_ms;
    let host = slowest_host(evidence).filter(|_| is_confined)?;
    Some(&host.name)
}

/// The slowest statement of the actors that use `provider`, if it takes twice as long as the mean operation.
fn slowest_statement<'e>(provider: &str, evidence: &'e Evidence) -> Option<&'e StatsRow> {
    let minute = &evidence.windows[0];
    let operations = minute.providers.iter().find(|row| row.name == provider)?;
    let database = evidence
        .providers
        .iter()
        .find(|known| known.name == provider && known.capability == Capability::Sql)?;

    let statements = minute
        .statements
        .iter()
        .filter(|row| database.linked_by.contains(&row.name));
    let slowest = statements.max_by(|a, b| mean_ms(a).total_cmp(&mean_ms(b)))?;
    (mean_ms(slowest) >= SLOW_MS.max(2.0 * mean_ms(operations))).then_some(slowest)
}

/// The mean time that the calls of `here` take on the other hosts, if those have enough calls.
fn mean_elsewhere_ms(here: &StatsRow, of_all_hosts: &[StatsRow]) -> Option<f64> {
    let everywhere = counterpart(here, of_all_hosts)?;
    let calls = everywhere
        .calls
        .checked_sub(here.calls)
        .filter(|calls| *calls >= CALLS_MIN)?;

    Some((everywhere.total_ms - here.total_ms).max(0.0) / calls as f64)
}

fn of_server(server: &StatsRow, evidence: &Evidence) -> Option<LatticeProblem> {
    let usual = counterpart(server, &evidence.usual.servers).filter(|usual| usual.calls >= CALLS_MIN)?;
    let usual_ms = usual
        .p50_ms
        .filter(|usual_ms| server.p50_ms >= Some(4.0 * usual_ms))?;

    let address = server.target.as_deref().unwrap_or_default();
    Some(LatticeProblem {
        title: format!("The server {address} is slow"),
        reason: format!(
            "the server is slow: requests from {} take {:.0} ms on average, and usually about {usual_ms:.0} ms",
            short(&server.name),
            mean_ms(server)
        ),
        app: Some(app_of(&server.name).to_owned()),
        affects: vec![server.name.clone()],
        ..LatticeProblem::new(ProblemKind::SlowServer, "server", address)
    })
}

/// Hosts run different actors, so each actor is compared with itself on the other hosts. A far host is slow as usual.
fn of_host(evidence: &Evidence) -> Option<LatticeProblem> {
    let host = slowest_host(evidence)?;

    let (actor, elsewhere_ms) = evidence.slowest_host.actors.iter().find_map(|here| {
        let usual = counterpart(here, &evidence.usual_on_slowest_host.actors)
            .filter(|usual| usual.calls >= CALLS_MIN)?;
        let elsewhere_ms = mean_elsewhere_ms(here, &evidence.windows[0].actors)?;

        let slow_ms = SLOW_HOST_MS.max(3.0 * usual.p50_ms?).max(5.0 * elsewhere_ms);
        has_median_of(here, slow_ms).then_some((here, elsewhere_ms))
    })?;

    Some(LatticeProblem {
        title: format!("Host {} is slow", host.name),
        reason: format!(
            "the host is slow: calls of {} take {:.0} ms on average, and {elsewhere_ms:.0} ms on the other hosts",
            short(&actor.name),
            mean_ms(actor)
        ),
        affects: vec![actor.name.clone()],
        hosts: vec![host.name.clone()],
        ..LatticeProblem::new(ProblemKind::SlowHost, "host", &host.name)
    })
}
