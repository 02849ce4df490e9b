//! The problems that the counts of calls show: failing or slow providers, and failing or saturated actors.

use std::collections::{BTreeMap, BTreeSet};

use weft_compose::trigger::route::TargetKind;

use super::history::Counted;
use super::shares::{Share, fails, only_host};
use super::{Evidence, LatticeProblem, ProblemKind, app_of, errors, servers, short, some_of};
use crate::{Provider, Stats, StatsRow};

/// An endpoint is failing if it has this many errors, and they are this share of its calls.
const ENDPOINT_ERRORS_MIN: u64 = 5;
const ENDPOINT_SHARE_MIN: f64 = 0.05;
/// A rate limit is a problem if it rejects this many requests, and at least half of those of a route.
const LIMITED_MIN: u64 = 20;
/// Errors count as ended after this time at the earliest.
const ENDED_MIN_MS: f64 = 4_000.0;
/// A provider is slow if this many operations, and one in twenty, take this long.
const SLOW_CALLS_MIN: u64 = 10;
const SLOW_P95_MS: f64 = 250.0;
/// Further bounds of the buckets. A percentile is interpolated, so only the bound below it is certain.
const SLOW_BOUNDS_MS: [f64; 7] = [500.0, 1e3, 2.5e3, 5e3, 10e3, 20e3, 30e3];

pub(super) fn problems(evidence: &Evidence) -> Vec<LatticeProblem> {
    let mut all = of_providers(evidence);
    let is_saturated = |row: &StatsRow, _: &Stats| is_shedding(row) || is_queueing(row);
    all.extend(
        find(evidence, |stats| &stats.actors, is_saturated)
            .into_values()
            .map(|row| of_saturated(row, &evidence.windows[0])),
    );
    all.extend(
        failing(evidence, |actor, stats| {
            servers::explain(actor, stats, evidence) && !fails_by_itself(&actor.name, evidence)
        })
        .map(|row| of_failing(evidence, row)),
    );

    let is_limited = |row: &StatsRow, _: &Stats| row.limited >= Some(LIMITED_MIN.max(row.calls.div_ceil(2)));
    all.extend(
        find(evidence, |stats| &stats.routes, is_limited)
            .into_values()
            .map(of_limited),
    );

    let is_left = |row: &StatsRow, _: &Stats| row.unanswered >= Some(LIMITED_MIN.max(row.calls / 2 + 1));
    all.extend(
        find(evidence, |stats| &stats.routes, is_left)
            .into_values()
            .map(of_unanswered),
    );
    all
}

/// The actors that are failing now, the worst first. They include those whose failures a server may explain.
pub(super) fn failing_actors(evidence: &Evidence) -> impl Iterator<Item = String> {
    let mut current = Vec::from_iter(failing(evidence, |_, _| false).filter(|row| !has_ended(row)));
    let ratio = |row: &StatsRow| {
        Share::of_errors(worst_endpoint(&row.name, &evidence.windows[0]).unwrap_or(row)).ratio()
    };

    current.sort_by(|a, b| ratio(b).total_cmp(&ratio(a)));
    current.into_iter().map(|row| row.name.clone())
}

/// Whether most calls of an endpoint fail, but they are too few to tell.
pub(super) fn is_rare_and_failing(endpoint: &StatsRow) -> bool {
    (1..ENDPOINT_ERRORS_MIN).contains(&endpoint.errors) && 2 * endpoint.errors > endpoint.calls
}

/// Whether an endpoint of `actor` fails that waits for no server and no actor, so that none of them explains it.
pub(super) fn fails_by_itself(actor: &str, evidence: &Evidence) -> bool {
    let [minute, _] = &evidence.windows;
    let sheds = minute.actors.iter().any(|row| row.name == actor && row.shed > 0);
    !sheds && worst_endpoint(actor, minute).is_some_and(waits_for_nobody)
}

fn waits_for_nobody(endpoint: &StatsRow) -> bool {
    endpoint
        .parts
        .iter()
        .all(|part| part.kind != "server" && part.kind != "actor")
}

pub(super) fn failing_providers(evidence: &Evidence) -> BTreeMap<&str, &StatsRow> {
    find(
        evidence,
        |stats| &stats.providers,
        |row, _| fails(row.errors, row.calls),
    )
}

pub(super) fn slow_providers(evidence: &Evidence) -> BTreeMap<&str, &StatsRow> {
    find(evidence, |stats| &stats.providers, |row, _| is_slow(row))
}

/// The endpoint of `actor` that fails most, preferring those that nothing else explains. An actor's other endpoints may hide it in their number.
pub(super) fn worst_endpoint<'s>(actor: &str, stats: &'s Stats) -> Option<&'s StatsRow> {
    let ratio = |row: &StatsRow| Share::of_errors(row).ratio();
    let is_failing = |row: &&StatsRow| {
        row.errors >= ENDPOINT_ERRORS_MIN
            && ratio(row) >= ENDPOINT_SHARE_MIN
            && fails(row.errors, row.calls)
            && !has_ended(row)
    };

    let endpoints = stats.endpoints.iter().filter(|row| row.name == actor);
    endpoints.filter(is_failing).max_by(|a, b| {
        waits_for_nobody(a)
            .cmp(&waits_for_nobody(b))
            .then(ratio(a).total_cmp(&ratio(b)))
    })
}

/// Whether `errors` of the calls of `actor` are many, among all of its calls or among those of one endpoint.
pub(super) fn actor_fails(errors: u64, actor: &StatsRow, stats: &Stats) -> bool {
    fails(errors, actor.calls) || errors > 0 && worst_endpoint(&actor.name, stats).is_some()
}

/// Whether there was no error for ten times the mean interval between the errors.
pub(super) fn has_ended(row: &StatsRow) -> bool {
    row.last_error_age_ms.is_some_and(|age_ms| {
        let failing_ms = 1e3 * row.calls as f64 / row.rate - age_ms as f64;
        age_ms as f64 > ENDED_MIN_MS.max(10.0 * failing_ms / row.errors as f64)
    })
}

fn is_shedding(row: &StatsRow) -> bool {
    fails(row.shed, row.calls) && !has_ended(row)
}

/// The percentiles tell only that at least a half, or a twentieth, of the operations are slow.
fn is_slow(row: &StatsRow) -> bool {
    let has_enough = |percentile: Option<f64>, fraction: u64| {
        percentile >= Some(SLOW_P95_MS) && row.calls / fraction >= SLOW_CALLS_MIN
    };
    has_enough(row.p50_ms, 2) || has_enough(row.p95_ms, 20)
}

fn is_queueing(row: &StatsRow) -> bool {
    row.load.is_some_and(|load| load.queued > load.in_flight)
}

/// For each name in a `list`, the first row in any window for which a rule `holds`.
fn find(
    evidence: &Evidence,
    list: fn(&Stats) -> &Vec<StatsRow>,
    holds: impl Fn(&StatsRow, &Stats) -> bool,
) -> BTreeMap<&str, &StatsRow> {
    let deployed: BTreeSet<_> = evidence.apps.iter().map(|app| app.name.as_str()).collect();
    let mut found = BTreeMap::new();
    for stats in &evidence.windows {
        for row in list(stats) {
            // Static files fail only if they can't be loaded, which is a condition.
            let is_deployed = TargetKind::of_name(&row.name) == TargetKind::Deployed;
            if is_deployed && deployed.contains(app_of(&row.name)) && holds(row, stats) {
                found.entry(row.name.as_str()).or_insert(row);
            }
        }
    }
    found
}

fn of_providers(evidence: &Evidence) -> Vec<LatticeProblem> {
    let failing = failing_providers(evidence);
    let slow = slow_providers(evidence);
    let conditions = evidence.conditions.conditions.iter();
    let unavailable = conditions.filter(|condition| condition.kind.is_of_provider());
    let unavailable: BTreeSet<_> = unavailable.map(|condition| &condition.object).collect();
    let available = evidence
        .providers
        .iter()
        .filter(|provider| !unavailable.contains(&provider.name));
    let found = available.filter_map(|provider| {
        let name = provider.name.as_str();
        of_provider(
            evidence,
            provider,
            failing.get(name).copied(),
            slow.get(name).copied(),
        )
    });
    found.collect()
}

fn of_provider(
    evidence: &Evidence,
    provider: &Provider,
    failing: Option<&StatsRow>,
    slow: Option<&StatsRow>,
) -> Option<LatticeProblem> {
    let title = format!("Provider {} ({})", short(&provider.name), provider.backend);
    let mut problem = LatticeProblem::in_app(ProblemKind::Store, "provider", &provider.name);
    problem.affects.extend(provider.linked_by.iter().cloned());
    let users = if provider.linked_by.is_empty() {
        String::new()
    } else {
        format!(". Used by {}", some_of(&provider.linked_by))
    };

    Some(match (failing, slow) {
        (Some(row), _) if !has_ended(row) => {
            problem.title = format!("{title} is failing");
            problem.reason = format!("{} of {} recent calls failed{users}", row.errors, row.calls);
            if let Some(failure) = evidence
                .provider_failures
                .get(&provider.name)
                .and_then(errors::typical)
            {
                errors::quote(failure, &mut problem);
                problem.remedy = Some(errors::remedy_for_provider(failure).to_owned());
            }
            problem
        }
        (_, Some(row)) => LatticeProblem {
            kind: ProblemKind::Slow,
            title: format!("{title} is slow"),
            reason: format!(
                "the provider is slow: one in twenty operations takes {:.0} ms or more{users}",
                SLOW_BOUNDS_MS
                    .into_iter()
                    .rfind(|bound| Some(*bound) < row.p95_ms)
                    .unwrap_or(SLOW_P95_MS)
            ),
            ..problem
        },
        (failed, None) => ended(evidence, failed?, &title, problem),
    })
}

fn ended(evidence: &Evidence, row: &StatsRow, name: &str, problem: LatticeProblem) -> LatticeProblem {
    LatticeProblem {
        kind: ProblemKind::Ended,
        title: format!("{name} has had no further error"),
        reason: format!("{} calls failed shortly before", row.errors),
        needs_person: false,
        since: row
            .last_error_age_ms
            .map(|age_ms| evidence.now.saturating_sub(age_ms / 1_000)),
        ..problem
    }
}

fn of_limited(row: &StatsRow) -> LatticeProblem {
    let route = row.target.as_deref().unwrap_or_default();

    LatticeProblem {
        title: format!("A rate limit rejects most requests for {}", short(&row.name)),
        reason: format!(
            "{} of {} recent requests on the route `{route}` got the status 429",
            row.limited.unwrap_or_default(),
            row.calls
        ),
        ..LatticeProblem::in_app(ProblemKind::Rejected, "actor", &row.name)
    }
}

fn of_unanswered(row: &StatsRow) -> LatticeProblem {
    let route = row.target.as_deref().unwrap_or_default();

    LatticeProblem {
        title: format!("Most clients of {} leave without an answer", short(&row.name)),
        reason: format!(
            "the clients of {} of {} recent requests on the route `{route}` left within 5 s, or broke their upload off",
            row.unanswered.unwrap_or_default(),
            row.calls
        ),
        ..LatticeProblem::in_app(ProblemKind::Unanswered, "actor", &row.name)
    }
}

fn of_saturated(row: &StatsRow, minute: &Stats) -> LatticeProblem {
    let running_ms = |endpoint: &StatsRow| {
        endpoint
            .parts
            .iter()
            .filter(|part| part.kind != "queue")
            .map(|part| part.total_ms)
            .sum::<f64>()
    };
    let own = minute
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.name == row.name);
    let busiest = own
        .max_by(|a, b| running_ms(a).total_cmp(&running_ms(b)))
        .and_then(|endpoint| endpoint.target.as_ref());
    let holder = busiest
        .map(|name| format!(". Calls of `{name}` hold the slots longest"))
        .unwrap_or_default();

    let load = row.load.unwrap_or_default();
    LatticeProblem {
        title: format!("{} is saturated", short(&row.name)),
        reason: format!(
            "the actor is saturated, and rejected {} of {} recent calls; {} calls are running, and {} are waiting for a slot{holder}",
            row.shed, row.calls, load.in_flight, load.queued
        ),
        // A queue also fills during a short peak.
        needs_person: is_shedding(row),
        ..LatticeProblem::in_app(ProblemKind::Saturated, "actor", &row.name)
    }
}

/// The failing actors and routes. A caller fails when its callee fails, and a route fails when its actor fails, so only the end
/// of that chain is returned.
fn failing(
    evidence: &Evidence,
    is_explained: impl Fn(&StatsRow, &Stats) -> bool,
) -> impl Iterator<Item = &StatsRow> {
    let is_failing = |name: &str, stats: &Stats| {
        let mut actors = stats.actors.iter();
        actors.any(|actor| actor.name == name && actor_fails(actor.errors, actor, stats))
    };
    let is_at_fault = |row: &StatsRow, stats: &Stats| {
        let blamed = stats
            .calls
            .iter()
            .filter(|call| call.name == row.name)
            .filter(|call| {
                let callee = call.target.as_deref().unwrap_or_default();
                is_failing(callee, stats) && !failures_reach(callee, &row.name, stats)
            });
        actor_fails(row.errors.saturating_sub(row.shed), row, stats)
            && 2 * blamed.map(|call| call.errors).sum::<u64>() < row.errors
            && !is_explained(row, stats)
    };
    let is_route_at_fault =
        |row: &StatsRow, stats: &Stats| fails(row.errors, row.calls) && !is_failing(&row.name, stats);
    let mut found = find(evidence, |stats| &stats.routes, is_route_at_fault);
    found.extend(find(evidence, |stats| &stats.actors, is_at_fault));
    found.into_values()
}

/// Whether failed calls lead from one actor to another. In a cycle, no actor is the end of the chain.
fn failures_reach(from: &str, to: &str, stats: &Stats) -> bool {
    let mut reached = BTreeSet::from([from]);
    let mut open = vec![from];
    while let Some(name) = open.pop() {
        let failed = stats
            .calls
            .iter()
            .filter(|call| call.errors > 0 && call.name == name);
        let callees = failed.filter_map(|call| call.target.as_deref());
        open.extend(callees.filter(|callee| reached.insert(callee)));
    }
    reached.contains(to)
}

fn of_failing(evidence: &Evidence, row: &StatsRow) -> LatticeProblem {
    let kind = if row.target.is_some() {
        ProblemKind::Route
    } else {
        ProblemKind::Failing
    };
    let mut problem = LatticeProblem::in_app(kind, "actor", &row.name);
    let history = evidence.histories.get(&row.name);
    let counted = Counted::in_problem(kind);
    if has_ended(row) || history.is_some_and(|history| history.has_recovered(evidence.now, counted)) {
        return ended(evidence, row, short(&row.name), problem);
    }

    describe_failures(row, worst_endpoint(&row.name, &evidence.windows[0]), &mut problem);
    let by_host = evidence
        .by_host
        .get(&row.name)
        .filter(|_| kind == ProblemKind::Failing);
    if let Some(host) = by_host.and_then(|rows| only_host(rows, |row| row.errors)) {
        problem.limit_to(host);
    }

    if let Some(history) = history {
        if let Some(failure) = errors::typical(&history.failures) {
            errors::quote(failure, &mut problem);
            problem.remedy = errors::remedy_for_actor(failure).map(str::to_owned);
        }
        problem.since = history.onset(Share::of_errors(row).ratio(), counted);
    }
    problem
}

fn describe_failures(row: &StatsRow, endpoint: Option<&StatsRow>, problem: &mut LatticeProblem) {
    let name = short(&row.name);
    let percent = |row: &StatsRow| 100.0 * Share::of_errors(row).ratio();
    problem.title = format!("{name} fails {:.1}% of its calls", percent(row));
    problem.reason = format!("{} of {} recent calls failed", row.errors, row.calls);

    if let Some(route) = &row.target {
        problem.title = format!(
            "{name} answers {:.1}% of its requests with an error",
            percent(row)
        );
        problem.reason += &format!(" on the route `{route}`");
    } else if let Some(endpoint) = endpoint {
        let target = endpoint.target.as_deref().unwrap_or_default();
        problem.reason += &format!(
            ". The worst endpoint is `{target}`, where {} of {} failed",
            endpoint.errors, endpoint.calls
        );
        if percent(endpoint) > 1.5 * percent(row) {
            problem.title = format!("{name} fails {:.1}% of its calls of {target}", percent(endpoint));
        }
    }
}
