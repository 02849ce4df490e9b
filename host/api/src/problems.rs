//! Decides what is wrong in a lattice. The console, `weft top` and `weft doctor` only display the result.
//!
//! [`problems`] is a pure function of the [`Evidence`], which is read from other routes of the API. Each submodule has the
//! rules for one kind of evidence, and docs/reference/problems.md lists them. The alerts have rules of their own, because they
//! must work while Weft is down.

mod calls;
mod causes;
mod conditions;
mod distance;
mod hosts;
mod servers;
#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::calls::actors_to_examine;
pub use self::servers::{deploys_to_examine, needs_outgoing_requests};
use crate::{
    App, Cause, ConditionKind, Conditions, DeadMessage, Diagnostics, GoneHost, Host, Provider, Rollout,
    Schedule, Span, Stats, StatsSample,
};

/// Past problems, such as a rollout that was rolled back, are listed for this many seconds.
const RECENT_S: u64 = 3_600;
/// The most names in one sentence.
const NAMED_MAX: usize = 5;

/// The kinds of problems. Likely causes come before their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// A host has lost NATS.
    Nats,
    /// All hosts of a region are gone or do not answer.
    Region,
    /// A host is gone or does not answer.
    Host,
    /// A host crashes again and again.
    Crashes,
    /// A disk is full. A disk that is only nearly full explains no failure, so it ranks after `messages`.
    Disk,
    /// The controllers or their records are not in order.
    Lattice,
    /// A provider is unavailable or failing.
    Store,
    /// A provider is slow.
    Slow,
    /// A server outside the lattice is failing. If no actor fails because of that, it ranks after `messages`.
    Server,
    /// An actor has begun to fail after a deploy.
    Release,
    /// An actor rejects calls, or its calls wait.
    Saturated,
    /// An actor is failing.
    Failing,
    /// A route answers with errors, although its actor does not fail.
    Route,
    /// A rate limit rejects most requests of a route.
    Rejected,
    /// A rollout was rolled back. This kind and the later kinds do not necessarily affect any call.
    Rollout,
    /// A rollout or a move is waiting.
    Waiting,
    /// An app breaks the policy of its namespace.
    Policy,
    /// The last run of a schedule has failed.
    Schedule,
    /// Messages are dead.
    Messages,
    /// An actor spends most of its time on a store in another region.
    Far,
    /// A check of the hosts' environment has a finding.
    Advice,
    /// A host has stopped after a drain, or has announced its stop and is not needed.
    Drained,
    /// Errors have ended.
    Ended,
    /// Any other condition. It ranks after `release`.
    #[serde(other)]
    Condition,
}

/// Something that is wrong in a lattice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LatticeProblem {
    /// Its kind.
    pub kind: ProblemKind,
    /// The kind of the condition that it stands for, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<ConditionKind>,
    /// Full name of the object concerned, or name of the host or the region. Empty if the problem concerns the lattice.
    pub object: String,
    /// Full name of the app concerned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Kind and name of the object, for people.
    pub subject: String,
    /// A headline.
    pub title: String,
    /// A description of the problem.
    pub reason: String,
    /// The remedy, unless `reason` includes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// False if Weft is expected to resolve the problem automatically, or if it is only advice.
    pub needs_person: bool,
    /// The object whose failure explains the problem. That failure is listed as an earlier problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The subjects of the conditions that follow from the problem.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    /// Full names of the actors and providers that it affects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affects: Vec<String>,
    /// Names of the hosts that have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// When it began or, for `ended`, when it ended. The unit is seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Number of failed attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u64>,
}

impl LatticeProblem {
    /// A problem of the object `name`, whose sort is `noun`. It needs a person.
    fn new(kind: ProblemKind, noun: &str, name: &str) -> Self {
        Self {
            kind,
            condition: None,
            object: name.to_owned(),
            app: None,
            subject: format!("{noun} {}", short(name)),
            title: String::new(),
            reason: String::new(),
            remedy: None,
            needs_person: true,
            cause: None,
            effects: Vec::new(),
            affects: Vec::new(),
            hosts: Vec::new(),
            since: None,
            attempts: None,
        }
    }

    /// Like [`Self::new`], for an actor, a provider or a schedule.
    fn in_app(kind: ProblemKind, noun: &str, name: &str) -> Self {
        Self {
            app: Some(app_of(name).to_owned()),
            affects: vec![name.to_owned()],
            ..Self::new(kind, noun, name)
        }
    }
}

/// The problems of a lattice.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Problems {
    /// The problems, with likely causes first.
    pub problems: Vec<LatticeProblem>,
    /// Descriptions of the evidence that could not be read, so that further problems may exist.
    pub unchecked: Vec<String>,
    /// Names of the hosts that did not respond.
    pub unanswered: Vec<String>,
}

/// The state of a lattice, as far as the client may see it.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// The present, in seconds since 1970.
    pub now: u64,
    /// The conditions of all hosts.
    pub conditions: Conditions,
    /// The calls of the last minute, and of the last moments. The short window reveals a new problem sooner.
    pub windows: [Stats; 2],
    /// The deployed apps.
    pub apps: Vec<App>,
    /// The deployed providers.
    pub providers: Vec<Provider>,
    /// The hosts of the lattice.
    pub hosts: Vec<Host>,
    /// Whether the client may not list the hosts, so that their regions are unknown.
    pub hides_hosts: bool,
    /// The hosts of each actor that is placed, if the client may not list the hosts.
    pub placements: BTreeMap<String, Vec<String>>,
    /// The names of the controllers.
    pub controllers: Vec<String>,
    /// The hosts that are gone.
    pub gone: Vec<GoneHost>,
    /// The checks of the hosts' environment.
    pub diagnostics: Diagnostics,
    /// The last rollout of each app, with the reports of hosts.
    pub rollouts: Vec<Rollout>,
    /// The schedules.
    pub schedules: Vec<Schedule>,
    /// Some dead messages.
    pub dead_messages: Vec<DeadMessage>,
    /// The past of each of the [`actors_to_examine`].
    pub histories: BTreeMap<String, ActorHistory>,
    /// If [`needs_outgoing_requests`] holds, the latest requests to outside servers that failed or were rejected.
    pub outgoing_requests: Vec<Span>,
    /// The calls in the minute before each of the [`deploys_to_examine`], by app.
    pub before_deploys: BTreeMap<String, Stats>,
}

/// The past of an actor that is failing.
#[derive(Debug, Clone, Default)]
pub struct ActorHistory {
    /// Its samples of the last hour.
    pub samples: Vec<StatsSample>,
    /// Its latest failed invocations, newest first.
    pub failures: Vec<Span>,
}

impl ActorHistory {
    /// Whether most of its latest failures have run out of time, or have outlasted their callers.
    fn has_timed_out(&self) -> bool {
        let is_late = |failure: &&Span| matches!(failure.outcome.as_str(), "deadline" | "cancelled" | "504");
        2 * self.failures.iter().filter(is_late).count() > self.failures.len()
    }
}

impl Evidence {
    /// The names of the hosts that did not respond, sorted.
    pub fn unanswered(&self) -> Vec<String> {
        let of_windows = self.windows.iter().flat_map(|stats| &stats.unanswered);
        distinct(self.conditions.unanswered.iter().chain(of_windows).cloned())
    }

    fn is_recent(&self, at: u64) -> bool {
        self.now.saturating_sub(at) < RECENT_S
    }
}

/// Finds the problems of a lattice. Likely causes come before their effects.
pub fn problems(evidence: &Evidence) -> Vec<LatticeProblem> {
    let mut all = hosts::problems(evidence);
    all.extend(conditions::problems(&evidence.conditions.conditions));
    all.extend(calls::problems(evidence));
    all.extend(servers::problems(evidence));
    servers::follow_traces(evidence, &mut all);
    servers::find_slow(evidence, &mut all);
    all.extend(distance::problems(evidence));
    all.extend(work::problems(evidence));
    causes::assign(evidence, &mut all);
    calls::blame_releases(evidence, &mut all);
    all.sort_by_key(|problem| rank(problem, evidence));
    all
}

/// The kind beside which a problem is listed, and whether it comes after the problems of that kind.
fn rank(problem: &LatticeProblem, evidence: &Evidence) -> (ProblemKind, bool) {
    match problem.kind {
        ProblemKind::Condition => (ProblemKind::Release, true),
        ProblemKind::Disk if !hosts::has_full_disk(evidence, &problem.hosts) => (ProblemKind::Messages, true),
        ProblemKind::Server if !problem.needs_person => (ProblemKind::Messages, true),
        kind => (kind, false),
    }
}

/// A full name without the default namespace.
fn short(name: &str) -> &str {
    name.strip_prefix("default/").unwrap_or(name)
}

fn app_of(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(app, _)| app)
}

/// Lists the first few `names`.
fn some_of(names: &[String]) -> String {
    let named: Vec<_> = names.iter().take(NAMED_MAX).map(|name| short(name)).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    names
        .collect::<std::collections::BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// A time in RFC 3339, as seconds since 1970.
fn seconds(time: &str) -> Option<u64> {
    time.parse::<jiff::Timestamp>().ok()?.as_second().try_into().ok()
}
