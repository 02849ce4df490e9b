//! Declares each kind of problem once, with its severity, its usual remedy and its alerts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ConditionKind;

/// The alert for all problems that need a person and have no rule of their own. Hosts report those in `weft.problem.active`.
pub const GENERAL_ALERT: &str = "WeftNeedsAttention";

/// The kinds of problems. Likely causes come before their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(test, derive(strum::EnumIter))]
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
    /// A server outside the lattice is much slower than usual.
    SlowServer,
    /// A host runs its actors much slower than usual, and than other hosts.
    SlowHost,
    /// An app fails, rejects or delays more calls than before its last deploy.
    Release,
    /// An actor rejects calls, or its calls wait.
    Saturated,
    /// A host refuses new clients, because it has as many connections as it takes.
    Connections,
    /// An actor is failing.
    Failing,
    /// A route answers with errors, although its actor does not fail.
    Route,
    /// Most clients of a route leave before they have an answer.
    Unanswered,
    /// A route rejects most requests, because of a rate limit or although they used to be good.
    Rejected,
    /// A rollout was rolled back. This kind and the later kinds do not necessarily affect any call.
    Rollout,
    /// A rollout or a move is waiting.
    Waiting,
    /// An app breaks the policy of its namespace.
    Policy,
    /// The last run of a schedule has failed.
    Schedule,
    /// Messages are dead or were dropped, or work after a response was cut.
    Messages,
    /// A job has been due for a long time.
    Jobs,
    /// A host fails to export its telemetry.
    Telemetry,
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

/// How much a problem affects the calls of users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Calls fail, or are about to.
    Critical,
    /// Calls are slow, or are rejected.
    Warning,
    /// The problem does not necessarily affect any call.
    #[serde(other)]
    Notice,
}

/// What all problems of one kind have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Declaration {
    pub(super) severity: Severity,
    /// The remedy, unless a rule knows a better one. `NAME` stands for the object, and `APP` for its app.
    pub(super) remedy: Option<&'static str>,
    /// The rules of `observability/alerts/rules.yaml` that fire for it. Only a kind that never needs a person may have none.
    pub(super) alerts: &'static [&'static str],
}

impl ProblemKind {
    pub(super) fn declaration(self) -> Declaration {
        use Severity::{Critical, Notice, Warning};
        const IN_TRACES: &str = "look for the cause in `weft get traces --failed` and in the actor's log";

        let kind = |severity, alerts: &'static [&'static str], remedy: &'static str| Declaration {
            severity,
            remedy: Some(remedy).filter(|remedy| !remedy.is_empty()),
            alerts,
        };
        match self {
            Self::Nats => kind(Critical, &["WeftNatsLost"], ""),
            Self::Region => kind(
                Critical,
                &["WeftHostDown", "WeftAllHostsGone"],
                "check the region's machines, its NATS servers and the network to it; its stores return with their hosts",
            ),
            Self::Host => kind(
                Critical,
                &["WeftHostDown", "WeftAllHostsGone", "WeftQuorumAtRisk"],
                "check its process and its connection to NATS",
            ),
            Self::Crashes => kind(
                Critical,
                &["WeftHostCrashing"],
                "look for a panic in its log, for a lack of memory in `journalctl -k`, and for failed probes of its supervisor",
            ),
            Self::Disk => kind(Critical, &["WeftDiskLow"], ""),
            Self::Lattice => kind(Critical, &["WeftNoLeader", GENERAL_ALERT], ""),
            Self::Store => kind(
                Critical,
                &["WeftProviderDown", "WeftProviderFailing"],
                "run `weft logs` to see the error from its backend",
            ),
            Self::Slow => kind(
                Warning,
                &["WeftProviderSlow"],
                "check the load and locks of its server or disk, and the network to it",
            ),
            Self::Server => kind(
                Critical,
                &["WeftServerFailing", "WeftRouteFailing"],
                "check that server and the network to it",
            ),
            Self::SlowServer => kind(
                Warning,
                &["WeftServerSlow"],
                "check the load of that server, and the network to it",
            ),
            Self::SlowHost => kind(
                Warning,
                &["WeftHostSlow"],
                "check the processors, the memory and the network of its machine; `weft drain NAME` moves its actors to other hosts",
            ),
            Self::Release => kind(
                Critical,
                &["WeftReleaseFailing", "WeftReleaseRejecting", "WeftReleaseSlow"],
                "if nothing else explains it, run `weft rollback APP`",
            ),
            Self::Saturated => kind(
                Critical,
                &["WeftActorSaturated"],
                "check whether the actor waits for a slow dependency; if not, raise its `concurrency` or add hosts",
            ),
            Self::Connections => kind(
                Critical,
                &[GENERAL_ALERT],
                "look with `ss -tn` for a client that holds idle connections; if all are needed, add hosts, or raise the host's \
                 --connections and its limit on open files",
            ),
            Self::Failing => kind(Critical, &["WeftActorFailing", "WeftRouteFailing"], IN_TRACES),
            Self::Route => kind(Critical, &["WeftRouteFailing"], IN_TRACES),
            Self::Unanswered => kind(
                Warning,
                &[GENERAL_ALERT],
                "look in `weft get traces` for what the slow requests wait for, and compare that with the timeout of the clients",
            ),
            Self::Rejected => kind(
                Warning,
                &["WeftRouteRateLimited", "WeftRouteRejecting"],
                "if these are ordinary clients, raise the limit; behind a proxy, all clients share one `rateLimit` unless the hosts \
                 name that proxy with --trusted-proxy",
            ),
            Self::Rollout => kind(
                Notice,
                &[],
                "fix the cause, and deploy again; the previous revision serves the calls",
            ),
            Self::Waiting => kind(Notice, &[GENERAL_ALERT], "wait, or resume or abort the rollout"),
            Self::Policy => kind(Notice, &[GENERAL_ALERT], ""),
            Self::Schedule => kind(
                Notice,
                &[GENERAL_ALERT],
                "fix the cause, and run `weft schedule run NAME`",
            ),
            Self::Messages => kind(Notice, &[GENERAL_ALERT], "fix the cause, and retry the messages"),
            Self::Jobs => kind(
                Notice,
                &["WeftJobsLate"],
                "if `weft get jobs NAME` shows running jobs, raise the `concurrency` of the link and of the actor, or add hosts",
            ),
            Self::Telemetry => kind(
                Notice,
                &[GENERAL_ALERT],
                "check the OTLP receiver, and the host's variables OTEL_EXPORTER_OTLP_ENDPOINT and OTEL_EXPORTER_OTLP_HEADERS",
            ),
            Self::Advice => kind(
                Notice,
                &[
                    GENERAL_ALERT,
                    "WeftCertificateEnds",
                    "WeftBuildsMixed",
                    "WeftLeaderChangesOften",
                    "WeftSyncSlow",
                    "WeftStoreFillsUp",
                    "WeftHostIdle",
                ],
                "",
            ),
            Self::Far | Self::Drained | Self::Ended => kind(Notice, &[], ""),
            Self::Condition => kind(Critical, &[GENERAL_ALERT], ""),
        }
    }
}

impl ConditionKind {
    /// The rules that fire for such a condition, unless it is the effect of another condition.
    pub fn alerts(self) -> &'static [&'static str] {
        match self {
            // An operator has injected the fault, and knows of it.
            Self::Fault => &[],
            _ if !self.needs_person() => &[],
            Self::Nats => &["WeftNatsLost"],
            Self::Expiry => &["WeftCertificateEnds"],
            Self::Member => &["WeftMemberFault"],
            Self::ProviderDown | Self::LostHome | Self::LinkDown => &["WeftProviderDown"],
            Self::Space => &["WeftStoreFull", GENERAL_ALERT],
            Self::Replication => &["WeftReplicationFault"],
            Self::Backup => &["WeftBackupFailing"],
            Self::ActorUnplaced | Self::TooFewHosts | Self::NoEligibleHost => &["WeftAppBelowMinimum"],
            Self::Queue => &["WeftJobsDead", GENERAL_ALERT],
            Self::Push | Self::Keys | Self::Route => &["WeftRouteImpaired"],
            _ => &[GENERAL_ALERT],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use strum::IntoEnumIterator as _;

    use super::*;

    const RULES: &str = include_str!("../../../../observability/alerts/rules.yaml");

    #[test]
    fn each_alert_has_a_problem_and_each_declared_alert_has_a_rule() {
        let of_problems = ProblemKind::iter().flat_map(|kind| kind.declaration().alerts);
        let declared = of_problems.chain(ConditionKind::iter().flat_map(ConditionKind::alerts));
        let rules = RULES
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: "));

        assert_eq!(BTreeSet::from_iter(declared.copied()), BTreeSet::from_iter(rules));
    }

    /// [`super::super::problems`] asserts that no problem of a kind without alerts needs a person.
    #[test]
    fn only_notices_and_injected_faults_may_lack_an_alert() {
        for kind in ProblemKind::iter().filter(|kind| kind.declaration().alerts.is_empty()) {
            assert_eq!(kind.declaration().severity, Severity::Notice, "{kind:?}");
        }

        let silent = ConditionKind::iter().filter(|kind| kind.needs_person() && kind.alerts().is_empty());
        assert_eq!(Vec::from_iter(silent), [ConditionKind::Fault]);
    }
}
