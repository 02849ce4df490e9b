//! The problems of work that runs in the background: rollouts, moves, schedules, subscriptions and jobs.

use std::collections::{BTreeMap, BTreeSet};

use weft_compose::migration::Step;
use weft_compose::rollout::Phase;

use super::{Evidence, LatticeProblem, ProblemKind, seconds, short};
use crate::{DeadMessage, Provider, Rollout, Schedule};

pub(super) fn problems(evidence: &Evidence) -> Vec<LatticeProblem> {
    let rollouts = evidence
        .rollouts
        .iter()
        .filter_map(|rollout| of_rollout(evidence, rollout));
    let moves = evidence.providers.iter().filter_map(of_move);
    let schedules = evidence.schedules.iter().filter_map(of_schedule);
    let mut actors = BTreeSet::new();
    let dead = evidence
        .dead_messages
        .iter()
        .filter(|message| actors.insert(&message.actor));
    rollouts
        .chain(moves)
        .chain(schedules)
        .chain(dead.map(of_dead_message))
        .chain(of_dropped_events(evidence))
        .chain(of_cut_work(evidence))
        .chain(of_late_jobs(evidence))
        .collect()
}

fn of_dropped_events(evidence: &Evidence) -> impl Iterator<Item = LatticeProblem> {
    let hosts = evidence.diagnostics.hosts.iter();
    let actors = BTreeSet::from_iter(hosts.flat_map(|facts| &facts.actors_with_dropped_events));

    actors.into_iter().map(|actor| LatticeProblem {
        title: format!("{} has missed messages or changes", short(actor)),
        reason: "in the last 15 minutes, a host has dropped messages or changes of keys that the actor did not take in time".to_owned(),
        remedy: Some(
            "raise the actor's `concurrency`, or use jobs or a provider on JetStream, which store what is waiting".to_owned(),
        ),
        ..LatticeProblem::in_app(ProblemKind::Messages, "dropped events of", actor)
    })
}

fn of_cut_work(evidence: &Evidence) -> impl Iterator<Item = LatticeProblem> {
    let hosts = evidence.diagnostics.hosts.iter();
    let actors = BTreeSet::from_iter(hosts.flat_map(|facts| &facts.actors_with_cut_work));

    actors.into_iter().map(|actor| LatticeProblem {
        title: format!("Work of {} was cut", short(actor)),
        reason: "in the last 15 minutes, an invocation has answered, and has then ended while its work was still running".to_owned(),
        remedy: Some("look for the cause in the actor's log, and move work that must not be lost into a job".to_owned()),
        ..LatticeProblem::in_app(ProblemKind::Messages, "cut work of", actor)
    })
}

fn of_late_jobs(evidence: &Evidence) -> impl Iterator<Item = LatticeProblem> {
    let late = BTreeMap::from_iter(
        evidence
            .diagnostics
            .hosts
            .iter()
            .flat_map(|facts| &facts.late_jobs_s),
    );
    late.into_iter().map(|(actor, waited_s)| LatticeProblem {
        title: format!("Jobs of {} are late", short(actor)),
        reason: format!("a job has been due for {} minutes", waited_s / 60),
        since: Some(evidence.now.saturating_sub(*waited_s)),
        ..LatticeProblem::in_app(ProblemKind::Jobs, "jobs of", actor)
    })
}

fn of_rollout(evidence: &Evidence, rollout: &Rollout) -> Option<LatticeProblem> {
    // A later deploy makes a rollout irrelevant.
    if evidence
        .apps
        .iter()
        .any(|app| app.name == rollout.app && app.revision > rollout.revision)
    {
        return None;
    }

    let title = format!("Revision {} of {}", rollout.revision, short(&rollout.app));
    let problem = LatticeProblem {
        app: Some(rollout.app.clone()),
        needs_person: false,
        since: seconds(&rollout.at),
        ..LatticeProblem::new(ProblemKind::Rollout, "rollout of", &rollout.app)
    };
    let waiting: Vec<_> = rollout
        .hosts
        .iter()
        .filter(|host| host.waiting.is_some())
        .collect();

    match rollout.phase {
        Phase::Failed if evidence.is_recent(problem.since?) => Some(LatticeProblem {
            title: format!("{title} was rolled back"),
            reason: format!(
                "revision {} was rolled back: {}",
                rollout.revision,
                rollout.reason.as_deref().unwrap_or_default()
            ),
            ..problem
        }),
        Phase::Probing if rollout.pause_reason.is_some() => Some(LatticeProblem {
            kind: ProblemKind::Waiting,
            title: format!("{title} is paused"),
            reason: rollout.pause_reason.clone()?,
            remedy: Some(format!(
                "run `weft rollout resume {0}` to continue without a rehearsal, or `weft rollout abort {0}`",
                rollout.app
            )),
            needs_person: true,
            ..problem
        }),
        Phase::Probing | Phase::Progressing if rollout.paused || !waiting.is_empty() => {
            let reason = waiting.first().and_then(|host| host.waiting.as_deref());
            Some(LatticeProblem {
                kind: ProblemKind::Waiting,
                title: format!("{title} is waiting"),
                reason: reason.unwrap_or("the rollout is paused").to_owned(),
                hosts: waiting.iter().map(|host| host.host.clone()).collect(),
                ..problem
            })
        }
        _ => None,
    }
}

fn of_move(provider: &Provider) -> Option<LatticeProblem> {
    // After a failure or a cancellation, the app keeps its old store, and `weft get providers` has the reason.
    let moving = provider
        .moving
        .as_ref()
        .filter(|moving| moving.step != Step::Failed)?;
    let name = short(&provider.name);
    Some(LatticeProblem {
        title: format!("Move of {name} is waiting"),
        reason: moving.reason.as_ref().or(moving.waiting.as_ref())?.clone(),
        remedy: Some(format!(
            "the move continues automatically; to stop it, run `weft provider cancel {name}`"
        )),
        needs_person: false,
        since: seconds(&moving.at),
        ..LatticeProblem::in_app(ProblemKind::Waiting, "move of", &provider.name)
    })
}

fn of_schedule(schedule: &Schedule) -> Option<LatticeProblem> {
    let last = schedule.last.as_ref().filter(|last| last.outcome == "failed")?;
    let name = short(&schedule.name);
    Some(LatticeProblem {
        title: format!("Schedule {name} failed"),
        reason: format!("the last run failed: {}", last.detail),
        since: last.at.try_into().ok(),
        ..LatticeProblem::in_app(ProblemKind::Schedule, "schedule", &schedule.name)
    })
}

fn of_dead_message(message: &DeadMessage) -> LatticeProblem {
    LatticeProblem {
        title: format!("{} has dead messages", short(&message.actor)),
        reason: format!(
            "some messages are dead, because their handler failed too often: {}",
            message.reason
        ),
        since: seconds(&message.at),
        attempts: Some(message.attempts.into()),
        ..LatticeProblem::in_app(ProblemKind::Messages, "messages of", &message.actor)
    }
}
