//! The problems of servers outside the lattice. Like a failing callee, such a server stands for the actors that it makes fail.

use std::collections::BTreeMap;

use super::calls::{fails, has_ended};
use super::{Evidence, LatticeProblem, ProblemKind, app_of, short};
use crate::{Stats, StatsRow};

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
