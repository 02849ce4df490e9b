//! Decides what is wrong in a lattice. The console, `weft top` and `weft doctor` only display the result.
//!
//! [`problems`] is a pure function of the [`Evidence`], which is read from other routes of the API. [`Inquiry`] says what to read
//! beyond the overview. `kinds` declares the kinds of problems, the other submodules have the rules, and
//! docs/reference/problems.md lists them. The alerts have expressions of their own, because they must work while Weft is down.

mod calls;
mod causes;
mod conditions;
mod distance;
mod errors;
mod history;
mod hosts;
mod inquiry;
mod kinds;
mod rejections;
mod releases;
mod servers;
mod shares;
mod slowness;
#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::history::ActorHistory;
pub use self::inquiry::Inquiry;
pub use self::kinds::{GENERAL_ALERT, ProblemKind, Severity};
pub use self::releases::Deployment;
use crate::{
    App, Cause, ConditionKind, Conditions, DeadMessage, Diagnostics, GoneHost, Host, Provider, Rollout,
    Schedule, Span, Stats, StatsRow,
};

/// Past problems, such as a rollout that was rolled back, are listed for this many seconds.
const RECENT_S: u64 = 3_600;
/// The length of a sample, in seconds.
pub const SAMPLE_S: u64 = 10;
/// The most names in one sentence.
const NAMED_MAX: usize = 5;

/// Something that is wrong in a lattice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LatticeProblem {
    /// Its kind.
    pub kind: ProblemKind,
    /// How much it affects calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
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
            severity: None,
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

    /// Notes that no other host has the problem.
    fn limit_to(&mut self, host: &str) {
        self.title += &format!(" on the host {host}");
        self.reason += &format!(". Only the host {host} is affected");
        self.hosts = vec![host.to_owned()];
    }

    /// Adds what its kind declares.
    fn complete(&mut self) {
        let declared = self.kind.declaration();
        debug_assert!(
            !self.needs_person || !declared.alerts.is_empty(),
            "{:?} has no alert",
            self.kind
        );

        let is_harmless = !self.needs_person
            && matches!(
                self.kind,
                ProblemKind::Server | ProblemKind::Failing | ProblemKind::Route
            );
        self.severity = Some(if is_harmless {
            Severity::Notice
        } else {
            declared.severity
        });

        // The reason of a condition without a remedy ends with one.
        if self.remedy.is_none() && self.condition.is_none() {
            let app = short(self.app.as_deref().unwrap_or_default());
            self.remedy = declared
                .remedy
                .map(|text| text.replace("APP", app).replace("NAME", short(&self.object)));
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
    /// The calls of the last minute, and of the last moments. The short window reveals a new problem sooner, and only the
    /// minute has endpoints.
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
    /// The past of each of [`Inquiry::failing_actors`].
    pub histories: BTreeMap<String, ActorHistory>,
    /// The last minute of each of [`Inquiry::actors_by_host`], with a row for each host.
    pub by_host: BTreeMap<String, Vec<StatsRow>>,
    /// The latest failed operations of each of [`Inquiry::failing_providers`], newest first.
    pub provider_failures: BTreeMap<String, Vec<Span>>,
    /// The latest requests to outside servers that failed or were rejected, newest first.
    pub outgoing_requests: Vec<Span>,
    /// The calls around each of [`Inquiry::deploys`], by app.
    pub deployments: BTreeMap<String, Deployment>,
    /// The calls of the last hour, without its last moments, if [`Inquiry::needs_usual`] is set.
    pub usual: Stats,
    /// The last minute on the [`Inquiry::slowest_host`].
    pub slowest_host: Stats,
    /// Like [`Self::usual`], on that host.
    pub usual_on_slowest_host: Stats,
}

impl Evidence {
    /// The names of the hosts that did not respond, sorted.
    pub fn unanswered(&self) -> Vec<String> {
        let of_windows = self.windows.iter().flat_map(|stats| &stats.unanswered);
        distinct(self.conditions.unanswered.iter().chain(of_windows).cloned())
    }

    /// Whether an endpoint fails that has too few calls in a minute, so that [`Self::add_rare_endpoints`] must follow.
    pub fn has_rare_endpoints(&self) -> bool {
        self.windows[0].endpoints.iter().any(calls::is_rare_and_failing)
    }

    /// Judges such endpoints by their last `ten_minutes`, as the alerts do.
    pub fn add_rare_endpoints(&mut self, ten_minutes: &Stats) {
        /// The alert needs this many errors.
        const ERRORS_MIN: u64 = 20;

        for endpoint in self.windows[0]
            .endpoints
            .iter_mut()
            .filter(|row| calls::is_rare_and_failing(row))
        {
            let longer = shares::counterpart(endpoint, &ten_minutes.endpoints);
            if let Some(longer) = longer.filter(|longer| longer.errors >= ERRORS_MIN) {
                endpoint.clone_from(longer);
            }
        }
    }

    fn is_deployed(&self, name: &str) -> bool {
        self.apps.iter().any(|app| app.name == app_of(name))
    }

    fn is_recent(&self, at: u64) -> bool {
        self.now.saturating_sub(at) < RECENT_S
    }
}

/// Finds the problems of a lattice. Likely causes come before their effects.
pub fn problems(evidence: &Evidence) -> Vec<LatticeProblem> {
    let mut all = hosts::problems(evidence);
    all.extend(conditions::problems(evidence));
    all.extend(calls::problems(evidence));
    all.extend(servers::problems(evidence));
    servers::follow_traces(evidence, &mut all);
    servers::find_slow(evidence, &mut all);
    servers::add_errors(evidence, &mut all);
    slowness::add(evidence, &mut all);
    all.extend(distance::problems(evidence));
    all.extend(work::problems(evidence));
    causes::assign(evidence, &mut all);
    releases::blame(evidence, &mut all);
    rejections::add(evidence, &mut all);
    history::excuse_usual(evidence, &mut all);

    all.iter_mut().for_each(LatticeProblem::complete);
    all.sort_by_key(|problem| rank(problem, evidence));
    all
}

/// The kind beside which a problem is listed, and whether it comes after the problems of that kind.
fn rank(problem: &LatticeProblem, evidence: &Evidence) -> (ProblemKind, bool) {
    match problem.kind {
        ProblemKind::Condition => (ProblemKind::Release, true),
        ProblemKind::Slow if !problem.hosts.is_empty() => (ProblemKind::SlowHost, true),
        ProblemKind::Disk if !hosts::has_full_disk(evidence, &problem.hosts) => (ProblemKind::Messages, true),
        ProblemKind::Server | ProblemKind::Failing | ProblemKind::Route if !problem.needs_person => {
            (ProblemKind::Messages, true)
        }
        kind => (kind, false),
    }
}

/// A full name without the default namespace.
fn short(name: &str) -> &str {
    name.trim_prefix("default/")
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
