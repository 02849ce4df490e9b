//! The problems of hosts and of their environment.

use weft_compose::placement::TEMPORARY_LABEL;

use super::{Evidence, LatticeProblem, ProblemKind, distinct, some_of};
use crate::{Cause, ConditionKind, Finding, GoneHost, HostFacts};

/// The checks whose findings are only advice. A missing login is also a condition, unless NATS listens on loopback.
const ADVISORY_CHECKS: [&str; 7] = [
    "swap",
    "builds",
    "login",
    "elections",
    "syncs",
    "growth",
    "traffic",
];

/// This many crashes in 15 minutes are a loop. The alert has the same threshold.
const CRASHES_MIN: u64 = 3;

pub(super) fn problems(evidence: &Evidence) -> Vec<LatticeProblem> {
    let conditions = &evidence.conditions.conditions;
    // An autoscaler deletes temporary hosts without notice.
    let matters = |host: &GoneHost| !host.labels.contains_key(TEMPORARY_LABEL) || is_needed(evidence, host);
    let gone = evidence
        .gone
        .iter()
        .filter(|host| evidence.is_recent(host.since) && matters(host));
    let mut all: Vec<_> = gone.map(|gone| of_gone_host(evidence, gone)).collect();

    // Without a leader, no host is recorded as gone, so unreachable hosts are also taken from the conditions.
    let homes = conditions.iter().filter_map(|condition| match &condition.cause {
        Some(Cause::Host(host)) => Some(host.clone()),
        _ => None,
    });
    let findings = &evidence.diagnostics.findings;
    let unchecked = findings.iter().filter(|finding| finding.check == "host");
    let unchecked = unchecked.flat_map(|finding| finding.hosts.clone());

    let unplaced = conditions
        .iter()
        .filter(|condition| condition.kind == ConditionKind::ActorUnplaced);
    let unplaced =
        Vec::from_iter(unplaced.filter_map(|condition| evidence.placements.get_key_value(&condition.object)));
    let of_unplaced = unplaced.iter().flat_map(|(_, hosts)| hosts.iter().cloned());

    for host in distinct(
        evidence
            .unanswered()
            .into_iter()
            .chain(homes)
            .chain(unchecked)
            .chain(of_unplaced),
    ) {
        if all.iter().all(|known| known.object != host) {
            let actors = unplaced.iter().filter(|(_, hosts)| hosts.contains(&host));
            all.push(LatticeProblem {
                affects: actors.map(|(actor, _)| (*actor).clone()).collect(),
                ..of_silent_host(&host)
            });
        }
    }

    for problem in &mut all {
        let cause = Some(Cause::Host(problem.object.clone()));
        let effects = conditions.iter().filter(|condition| condition.cause == cause);
        problem.effects = distinct(effects.map(|condition| condition.subject.clone()));
    }

    let findings = findings.iter().filter(|finding| finding.check != "host");
    all.extend(findings.map(|finding| of_finding(evidence, finding)));
    all.extend(evidence.diagnostics.hosts.iter().filter_map(of_crashes));
    all.extend(evidence.diagnostics.hosts.iter().filter_map(of_connections));
    all.extend(of_exports(&evidence.diagnostics.hosts));
    all
}

/// One problem for all hosts that lose telemetry, because they usually share their receiver.
fn of_exports(hosts: &[HostFacts]) -> Option<LatticeProblem> {
    let failing = Vec::from_iter(hosts.iter().filter(|facts| !facts.export_errors.is_empty()));
    let (_, error) = failing.first()?.export_errors.first_key_value()?;
    let signals = some_of(&distinct(
        failing
            .iter()
            .flat_map(|facts| facts.export_errors.keys().cloned()),
    ));
    let names = Vec::from_iter(failing.iter().map(|facts| facts.host.clone()));

    Some(LatticeProblem {
        subject: format!("telemetry of {}", some_of(&names)),
        title: format!("The OTLP receiver gets no {signals}"),
        reason: format!(
            "the exports of {signals} to the OTLP receiver fail, so dashboards lack them. Latest error: {error}"
        ),
        hosts: names,
        ..LatticeProblem::new(ProblemKind::Telemetry, "telemetry", "")
    })
}

fn of_host(kind: ProblemKind, name: &str) -> LatticeProblem {
    LatticeProblem {
        hosts: vec![name.to_owned()],
        ..LatticeProblem::new(kind, "host", name)
    }
}

fn of_crashes(facts: &HostFacts) -> Option<LatticeProblem> {
    let crashes = facts.recent_crashes.filter(|crashes| *crashes >= CRASHES_MIN)?;

    Some(LatticeProblem {
        title: format!("Host {} keeps crashing", facts.host),
        reason: format!("the host has ended {crashes} times in 15 minutes without an orderly stop"),
        ..of_host(ProblemKind::Crashes, &facts.host)
    })
}

fn of_connections(facts: &HostFacts) -> Option<LatticeProblem> {
    let limit = facts.reached_connection_limit?;

    Some(LatticeProblem {
        title: format!("Host {} refuses new clients", facts.host),
        reason: format!("the host has reached its limit of {limit} connections, and refuses further ones"),
        ..of_host(ProblemKind::Connections, &facts.host)
    })
}

/// Whether data, an actor or the quorum depends on a host that is gone.
fn is_needed(evidence: &Evidence, gone: &GoneHost) -> bool {
    let has_effect = evidence
        .conditions
        .conditions
        .iter()
        .any(|condition| match condition.kind {
            ConditionKind::ActorUnplaced | ConditionKind::TooFewHosts | ConditionKind::NoEligibleHost => {
                gone.actors.contains(&condition.object)
            }
            _ => matches!(&condition.cause, Some(Cause::Host(host)) if *host == gone.host),
        });

    has_effect
        || evidence.controllers.contains(&gone.host)
        || evidence
            .providers
            .iter()
            .any(|provider| provider.host.as_ref() == Some(&gone.host))
}

fn of_gone_host(evidence: &Evidence, gone: &GoneHost) -> LatticeProblem {
    let name = &gone.host;
    if gone.drained {
        return LatticeProblem {
            title: format!("Host {name} was drained and has stopped"),
            reason: "the host was drained and has stopped".to_owned(),
            remedy: Some(format!(
                "after you have started it again, run `weft uncordon {name}`"
            )),
            needs_person: false,
            since: Some(gone.since),
            ..of_host(ProblemKind::Drained, name)
        };
    }
    if gone.stopped && !is_needed(evidence, gone) {
        return LatticeProblem {
            title: format!("Host {name} has stopped"),
            reason: "the host has announced its stop, and nothing depends on it".to_owned(),
            needs_person: false,
            since: Some(gone.since),
            ..of_host(ProblemKind::Drained, name)
        };
    }

    let cause = if gone.stopped {
        "it was stopped although it is needed"
    } else {
        "its heartbeats have stopped"
    };
    let mut reason = format!("the host is gone, because {cause}");
    if !gone.actors.is_empty() {
        reason += &format!(". Actors placed there: {}", some_of(&gone.actors));
    }
    let remedy = "restart the host; if it is permanently lost, first check with `weft get controllers` and \
        `weft get providers` whether it was a controller or had data";
    LatticeProblem {
        title: format!("Host {name} is gone"),
        reason,
        remedy: Some(remedy.to_owned()),
        affects: gone.actors.clone(),
        since: Some(gone.since),
        ..of_host(ProblemKind::Host, name)
    }
}

fn of_silent_host(name: &str) -> LatticeProblem {
    LatticeProblem {
        title: format!("Host {name} does not answer"),
        reason: "the host does not answer, so its state is unknown".to_owned(),
        ..of_host(ProblemKind::Host, name)
    }
}

/// Whether any of `hosts` has less than 1% of its disk left.
pub(super) fn has_full_disk(evidence: &Evidence, hosts: &[String]) -> bool {
    evidence.diagnostics.hosts.iter().any(|facts| {
        let disk = facts.disk_available_bytes.zip(facts.disk_bytes);
        hosts.contains(&facts.host) && disk.is_some_and(|(available, size)| available < size / 100)
    })
}

fn of_finding(evidence: &Evidence, finding: &Finding) -> LatticeProblem {
    let check = finding.check.as_str();
    let hosts = some_of(&finding.hosts);
    let title = match check {
        "disk" if has_full_disk(evidence, &finding.hosts) => format!("Disk of {hosts} is full"),
        "disk" => format!("Disk of {hosts} is nearly full"),
        "nats" => format!("Check the NATS servers of {hosts}"),
        "login" => format!("NATS requires no login from {hosts}"),
        _ => format!("Check the {check} of {hosts}"),
    };
    let kind = if check == "disk" {
        ProblemKind::Disk
    } else {
        ProblemKind::Advice
    };
    LatticeProblem {
        subject: format!("{check} of {hosts}"),
        title,
        reason: finding.problem.clone(),
        remedy: Some(finding.remedy.clone()),
        needs_person: !ADVISORY_CHECKS.contains(&check),
        hosts: finding.hosts.clone(),
        ..LatticeProblem::new(kind, check, "")
    }
}
