//! Finds routes and endpoints that reject the requests which they used to serve.
//!
//! A scanner, or a client with a wrong token, adds rejected requests to the good ones. In an incident, they replace the good ones.

use super::releases::{Deployment, last_deploy, recent_sample};
use super::shares::counterpart;
use super::{Evidence, LatticeProblem, ProblemKind, app_of, short};
use crate::{Stats, StatsRow};

/// The fewest rejected requests, and the fewest good requests before them.
pub(super) const REQUESTS_MIN: u64 = 20;
/// The share of the good requests that rejected ones must have replaced. Traffic varies by less.
const REPLACED_MIN: f64 = 0.5;
/// That share after a deploy. If a page lacks its only script, exactly half of the requests are rejected.
const REPLACED_BY_RELEASE_MIN: f64 = 0.4;
/// The name of the row for the requests that have matched no route.
const NO_ROUTE: &str = "(no route)";

/// The rejected requests of a row, without those that a rate limit explains.
pub(super) fn rejected(row: &StatsRow) -> u64 {
    row.rejected
        .unwrap_or_default()
        .saturating_sub(row.limited.unwrap_or_default())
}

fn good(row: &StatsRow) -> u64 {
    row.calls
        .saturating_sub(row.errors)
        .saturating_sub(row.rejected.unwrap_or_default())
        .saturating_sub(row.unanswered.unwrap_or_default())
}

/// The number of `some` of the calls of `row` in each second.
fn rate_of(some: u64, row: &StatsRow) -> f64 {
    row.rate * some as f64 / row.calls.max(1) as f64
}

fn rejects(share: f64, row: &StatsRow) -> bool {
    rejected(row) >= REQUESTS_MIN && rejected(row) as f64 >= share * row.calls as f64
}

pub(super) fn unrouted(stats: &Stats) -> Option<&StatsRow> {
    stats
        .statuses
        .iter()
        .find(|row| row.name == NO_ROUTE && row.calls >= REQUESTS_MIN)
}

/// The routes that reject many requests, whether or not that is usual.
pub(super) fn rejecting_routes(evidence: &Evidence) -> impl Iterator<Item = &StatsRow> {
    let routes = evidence.windows.iter().rev().flat_map(|stats| &stats.routes);
    routes.filter(|route| rejects(REPLACED_BY_RELEASE_MIN, route) && evidence.is_deployed(&route.name))
}

pub(super) fn add(evidence: &Evidence, all: &mut Vec<LatticeProblem>) {
    let deployments = evidence.deployments.iter();
    let of_releases = deployments.flat_map(|(app, around)| of_release(evidence, app, around));
    let of_routes = rejecting_routes(evidence).filter_map(|route| of_route(evidence, route));

    for problem in of_releases.chain(of_routes) {
        let is_same = |known: &LatticeProblem| {
            known.object == problem.object
                && matches!(known.kind, ProblemKind::Release | ProblemKind::Rejected)
        };
        if !all.iter().any(is_same) {
            all.push(problem);
        }
    }
}

/// Whether at least `share` of the good requests have gone, and as many more are rejected. The other figures are rates.
fn are_replaced(share: f64, good_before: f64, good_now: f64, added_rejections: f64) -> bool {
    good_now <= (1.0 - share) * good_before && 2.0 * added_rejections >= good_before - good_now
}

/// The problem of a route that is worse than usual, although its last deploy is not to blame.
fn of_route(evidence: &Evidence, route: &StatsRow) -> Option<LatticeProblem> {
    let usual = counterpart(route, &evidence.usual.routes).filter(|usual| 2 * good(usual) > usual.calls)?;
    let usual_rate = rate_of(good(usual), usual);
    let added = rate_of(rejected(route), route) - rate_of(rejected(usual), usual);
    let is_significant = usual_rate * route.calls as f64 / route.rate >= REQUESTS_MIN as f64;

    // Only a deploy makes paths disappear, while a scanner may come just when the visitors leave.
    let status = main_status(&route.name, &evidence.windows[0]);
    let was_deployed = recent_sample(evidence, app_of(&route.name)).is_some();
    let is_problem = is_significant
        && rejects(REPLACED_MIN, route)
        && are_replaced(REPLACED_MIN, usual_rate, rate_of(good(route), route), added)
        && (status != "404" || was_deployed);
    is_problem.then(|| LatticeProblem {
        remedy: Some(remedy(status, was_deployed).to_owned()),
        ..describe(route, "the route", status)
    })
}

fn of_release(evidence: &Evidence, app: &str, around: &Deployment) -> Vec<LatticeProblem> {
    let Some(deploy) = last_deploy(evidence, app) else {
        return Vec::new();
    };

    let mut found = Vec::from_iter(of_lost_route(evidence, app, around));
    let routes: fn(&Stats) -> &Vec<StatsRow> = |stats| &stats.routes;
    for (noun, list) in [("the route", routes), ("the endpoint", |stats| &stats.endpoints)] {
        for after in list(&around.after)
            .iter()
            .filter(|row| app_of(&row.name) == app && rejects(REPLACED_BY_RELEASE_MIN, row))
        {
            let earlier = counterpart(after, list(&around.before))
                .map_or(0.0, |before| rate_of(rejected(before), before));
            let added = rate_of(rejected(after), after) - earlier;

            let was_good = good_rate_before(after, around, list);
            let good_now = rate_of(good(after), after);
            if was_good.is_some_and(|before| are_replaced(REPLACED_BY_RELEASE_MIN, before, good_now, added)) {
                found.push(describe(after, noun, main_status(&after.name, &around.after)));
            }
        }
    }
    found.extend(of_lost_endpoint(app, around));

    found.iter_mut().for_each(|problem| deploy.blame(problem));
    found
}

/// The good requests in each second before a deploy, if they were enough and the majority.
fn good_rate_before(row: &StatsRow, around: &Deployment, list: fn(&Stats) -> &Vec<StatsRow>) -> Option<f64> {
    match counterpart(row, list(&around.before)).filter(|before| before.calls >= REQUESTS_MIN) {
        Some(before) => (2 * good(before) > before.calls).then(|| rate_of(good(before), before)),
        // The previous revision has served only briefly, so the sample with the deploy must speak for it.
        None => {
            let during = counterpart(row, list(&around.during))?;
            let earlier = counterpart(row, list(&around.before)).map_or(0, good);
            (earlier + good(during) >= REQUESTS_MIN).then(|| rate_of(good(during), during))
        }
    }
}

/// The problem of an endpoint that a deploy has removed. A framework reports no endpoint for a path that it does not know.
fn of_lost_endpoint(app: &str, around: &Deployment) -> Option<LatticeProblem> {
    let not_found = |actor: &str, stats: &Stats| {
        let row = stats
            .statuses
            .iter()
            .find(|row| row.name == actor && row.target.as_deref() == Some("404"));
        row.map_or((0, 0.0), |row| (row.calls, row.rate))
    };

    let lost = around.before.endpoints.iter().find(|before| {
        let (count, rate) = not_found(&before.name, &around.after);
        let (_, earlier_rate) = not_found(&before.name, &around.before);
        let expected = rate_of(good(before), before) * count as f64 / rate;

        app_of(&before.name) == app
            && counterpart(before, &around.after.endpoints).is_none()
            && good(before) >= REQUESTS_MIN
            && expected >= REQUESTS_MIN as f64 / 2.0
            && are_replaced(
                REPLACED_BY_RELEASE_MIN,
                rate_of(good(before), before),
                0.0,
                rate - earlier_rate,
            )
    })?;

    let endpoint = lost.target.as_deref().unwrap_or_default();
    Some(LatticeProblem {
        title: format!("The endpoint {endpoint} of {} is missing", short(&lost.name)),
        reason: format!(
            "the endpoint `{endpoint}` gets no more calls, and as many more requests get the status 404"
        ),
        ..LatticeProblem::in_app(ProblemKind::Rejected, "actor", &lost.name)
    })
}

/// The problem of a route that a deploy has removed or changed, while its requests keep coming.
fn of_lost_route(evidence: &Evidence, app: &str, around: &Deployment) -> Option<LatticeProblem> {
    let unrouted = evidence.windows.iter().rev().find_map(unrouted)?;
    let lost = around.before.routes.iter().find(|before| {
        let remaining = counterpart(before, &around.after.routes).map_or(0.0, |after| after.rate);
        let deployed = evidence.apps.iter().flat_map(|app| &app.routes);
        let exists = deployed
            .map(|route| format!("{}{}", route.host.as_deref().unwrap_or_default(), route.path))
            .any(|route| Some(route) == before.target);

        app_of(&before.name) == app
            && good(before) >= REQUESTS_MIN
            && !exists
            && remaining == 0.0
            && 2.0 * unrouted.rate >= rate_of(good(before), before)
    })?;

    let route = lost.target.as_deref().unwrap_or_default();
    Some(LatticeProblem {
        title: format!("The route {route} of {} is missing", short(&lost.name)),
        reason: format!(
            "the route `{route}` had good requests, and {} recent requests match no route and got the status 404",
            unrouted.calls
        ),
        ..LatticeProblem::in_app(ProblemKind::Rejected, "actor", &lost.name)
    })
}

/// The most frequent status with which the routes of `actor` reject requests.
fn main_status<'s>(actor: &str, stats: &'s Stats) -> &'s str {
    let rows = stats.statuses.iter().filter(|row| row.name == actor);
    let statuses = rows.filter_map(|row| Some((row.calls, row.target.as_deref()?)));
    statuses
        .filter(|(_, status)| status.starts_with('4'))
        .max()
        .map_or("4xx", |(_, status)| status)
}

fn describe(row: &StatsRow, noun: &str, status: &str) -> LatticeProblem {
    let target = row.target.as_deref().unwrap_or_default();
    LatticeProblem {
        title: format!("{} rejects many requests for {target}", short(&row.name)),
        reason: format!(
            "{} of {} recent requests for {noun} `{target}` were rejected, mostly with the status {status}, although they used to be good",
            rejected(row),
            row.calls
        ),
        ..LatticeProblem::in_app(ProblemKind::Rejected, "actor", &row.name)
    }
}

fn remedy(status: &str, was_deployed: bool) -> &'static str {
    match status {
        _ if was_deployed => {
            "this began before the last deploy, so look in `weft events` for an earlier deploy or change, and take that back"
        }
        "401" | "403" => {
            "check what has changed at the issuer of the clients' tokens or in the app's secrets"
        }
        _ => {
            "check what has changed in the clients or in the app's data; `weft get traces` lists the requests"
        }
    }
}
