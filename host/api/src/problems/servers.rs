//! The problems of servers outside the lattice. Like a failing callee, such a server stands for the actors that it makes fail.

use std::collections::BTreeMap;

use super::calls::{actors_to_examine, fails, has_ended};
use super::{Evidence, LatticeProblem, ProblemKind, app_of, short};
use crate::{Span, Stats, StatsRow};

/// An app that sends webhooks may always have some failing servers, which must not flood the list.
const HARMLESS_MAX: usize = 3;

fn is_failing(server: &StatsRow) -> bool {
    fails(server.errors, server.calls) && !has_ended(server)
}

/// Whether failing servers account for at least half of the errors of `actor`, apart from the calls that it has shed.
pub(super) fn explain(actor: &StatsRow, stats: &Stats) -> bool {
    let own_errors = actor.errors.saturating_sub(actor.shed);
    let servers = stats
        .servers
        .iter()
        .filter(|server| server.name == actor.name && is_failing(server));

    fails(own_errors, actor.calls) && 2 * servers.map(|server| server.errors).sum::<u64>() >= own_errors
}

pub(super) fn problems(evidence: &Evidence) -> Vec<LatticeProblem> {
    let is_deployed = |server: &StatsRow| evidence.apps.iter().any(|app| app.name == app_of(&server.name));
    let mut found = BTreeMap::<_, LatticeProblem>::new();

    for stats in &evidence.windows {
        for server in stats
            .servers
            .iter()
            .filter(|server| is_failing(server) && is_deployed(server))
        {
            let key = (&server.name, &server.target);
            if found.get(&key).is_none_or(|known| !known.needs_person) {
                let harmed = stats
                    .actors
                    .iter()
                    .find(|actor| actor.name == server.name && explain(actor, stats));
                found.insert(key, of_server(server, harmed));
            }
        }
    }

    let (mut all, harmless): (Vec<_>, Vec<_>) = found.into_values().partition(|problem| problem.needs_person);
    all.extend(harmless.into_iter().take(HARMLESS_MAX));
    all
}

fn of_server(server: &StatsRow, harmed: Option<&StatsRow>) -> LatticeProblem {
    let address = server.target.as_deref().unwrap_or_default();
    let actor = short(&server.name);
    let effect =
        harmed.map(|row| format!(", and {} of {} calls of that actor failed", row.errors, row.calls));

    LatticeProblem {
        title: format!("The server {address} is failing"),
        reason: format!(
            "{} of {} recent requests from {actor} failed or got no answer{}",
            server.errors,
            server.calls,
            effect.unwrap_or_default()
        ),
        remedy: Some(format!(
            "check that server and the network to it; `weft get traces --actor {actor}` lists the requests"
        )),
        needs_person: harmed.is_some(),
        app: Some(app_of(&server.name).to_owned()),
        affects: vec![server.name.clone()],
        ..LatticeProblem::new(ProblemKind::Server, "server", address)
    }
}

/// Whether an actor fails while requests to some server fail or are rejected, so that only traces tell whether the two are related.
pub fn needs_outgoing_requests(evidence: &Evidence) -> bool {
    troubled(evidence).next().is_some() && !actors_to_examine(evidence).is_empty()
}

fn troubled(evidence: &Evidence) -> impl Iterator<Item = &StatsRow> {
    let servers = evidence.windows.iter().flat_map(|stats| &stats.servers);
    servers.filter(|server| is_failing(server) || fails(server.rejected.unwrap_or_default(), server.calls))
}

/// Attributes the failures of an actor to a server that has failed or rejected a request in most of those failures. The
/// numbers alone miss that if another actor sends the requests and copes, or if the server rejects an expired key.
pub(super) fn follow_traces(evidence: &Evidence, all: &mut Vec<LatticeProblem>) {
    for (actor, history) in &evidence.histories {
        let Some(server) = troubled(evidence).find(|server| is_in_most(server, &history.failures, evidence))
        else {
            continue;
        };

        let mut cause = if is_failing(server) {
            of_server(server, None)
        } else {
            of_rejecting(server)
        };
        let is_same = |known: &LatticeProblem| {
            known.kind == ProblemKind::Server
                && known.object == cause.object
                && known.affects.contains(&server.name)
        };
        if let Some(at) = all.iter().position(is_same) {
            cause = all.remove(at);
        }
        cause.needs_person = true;
        cause.reason += &format!(
            ". Most recent failures of {} contain such a request",
            short(actor)
        );
        if !cause.affects.contains(actor) {
            cause.affects.push(actor.clone());
        }

        // A release may be the reason why a server rejects requests, so the actor's problem stays in that case.
        if is_failing(server) {
            all.retain(|problem| {
                !matches!(problem.kind, ProblemKind::Failing | ProblemKind::Route) || problem.object != *actor
            });
        }
        all.push(cause);
    }
}

/// Whether more than half of `failures` contain a failed or rejected request to `server`.
fn is_in_most(server: &StatsRow, failures: &[Span], evidence: &Evidence) -> bool {
    let is_to_server = |request: &Span| {
        let attribute = |key: &str| request.attributes.get(key).map_or("", String::as_str);
        let address = format!("{}:{}", attribute("server.address"), attribute("server.port"));
        request.actor == server.name && server.target == Some(address)
    };
    let contains_request = |failure: &&Span| {
        let mut requests = evidence.outgoing_requests.iter();
        requests.any(|request| request.root_id == failure.root_id && is_to_server(request))
    };

    2 * failures.iter().filter(contains_request).count() > failures.len()
}

fn of_rejecting(server: &StatsRow) -> LatticeProblem {
    let actor = short(&server.name);

    LatticeProblem {
        title: format!(
            "The server {} rejects requests",
            server.target.as_deref().unwrap_or_default()
        ),
        reason: format!(
            "{} of {} recent requests from {actor} were rejected",
            server.rejected.unwrap_or_default(),
            server.calls
        ),
        remedy: Some(format!(
            "check the credentials and the quota that {actor} has at that server, and the link's `allow`; a trace from \
             `weft get traces --failed` shows the status"
        )),
        ..of_server(server, None)
    }
}
