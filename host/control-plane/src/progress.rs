//! The reconciler's report to the other parts of a host: how far it has come, and what it could not apply.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use weft_api::{BaselineCalls, RolloutHost};
use weft_compose::rollout::{Counts, Strategy};
use weft_compose::{ActorName, AppName, HostName, ProviderName};
use weft_lattice::control::Index;
use weft_providers::Guard;
use weft_providers::quota::Quotas;
use weft_runtime::rollout::CanaryStats;
use weft_runtime::snapshot::Snapshot;

use crate::condition::Condition;
use crate::desired::Desired;

/// How far this host has applied the desired state.
#[derive(Clone, Default)]
pub struct Progress {
    /// The number of completed rounds.
    pub rounds: u64,
    /// Whether the actors of the first round are loaded or have failed. No index waits for them.
    pub has_started: bool,
    /// The index of the control store that the last round reconciled (see [`Index::of_store`]). A failure becomes a
    /// condition and does not hold this index back, so a host is ready once it serves everything else. The index waits
    /// for the compilation of a deployed actor, although later changes take effect meanwhile.
    pub reconciled: Index,
    /// The index of the control store up to which this host has applied every migration step. It stays behind
    /// `reconciled` while a step fails here, because a migration advances when every host has reported the step as
    /// applied.
    pub applied: Index,
    /// Parts of the desired state that could not be applied.
    pub conditions: Vec<Condition>,
    /// The rules of policies that deployed apps break. The apps keep running.
    pub breaches: Arc<Vec<Condition>>,
    /// The desired state.
    pub desired: Arc<Desired>,
    /// Health and write control of each provider that is open here.
    pub guards: Arc<BTreeMap<ProviderName, Guard>>,
    /// Health and write control of each migration target that is open here.
    pub targets: Arc<BTreeMap<ProviderName, Guard>>,
    /// The embedded stores that this host does not serve.
    pub withheld: Arc<Withheld>,
    /// The quotas of namespaces, with their use.
    pub quotas: Arc<Quotas>,
    /// Actors that do not run yet on all hosts on which they are placed.
    pub pending_hosts: Arc<BTreeMap<ActorName, PendingHosts>>,
    /// The status on this host of each revision that is being rolled out.
    pub canaries: Arc<BTreeMap<AppName, Arc<CanaryStatus>>>,
    /// Finds the conditions that change between two rounds. `None` before the first round.
    pub live: Option<Arc<dyn ConditionSource>>,
    /// The conditions that this host has found as the leader. All rounds share them.
    pub of_leader: Arc<Mutex<Vec<Condition>>>,
    /// The conditions that deploys and moves have reported. All rounds share them.
    pub reported: Arc<Mutex<Reported>>,
}

/// The conditions that other parts than the reconciler report.
#[derive(Default)]
pub struct Reported {
    /// The apps whose manifest this host has refused at its start, each with the revision that kept serving.
    pub(crate) outdated_manifests: BTreeMap<AppName, (u64, Condition)>,
    /// The warnings about each app's last manifest, which its next deploy does not repeat.
    pub(crate) warnings: BTreeMap<AppName, Vec<String>>,
    /// The replaced snapshots in which requests may still run.
    pub(crate) replaced: Vec<Weak<Snapshot>>,
    /// The moves whose clean-up fails.
    pub of_moves: Vec<Condition>,
    /// The faults of a joined machine and of other members.
    pub of_machine: Vec<Condition>,
    /// The faults of automatic certificates.
    pub of_certificates: Vec<Condition>,
    /// The fault of the lattice's own backup, which only servers know.
    pub of_backup: Option<Condition>,
}

impl Reported {
    /// Remembers `warnings` for `app`, and returns those that its previous deploy has not printed.
    pub(crate) fn new_warnings(&mut self, app: &AppName, mut warnings: Vec<String>) -> Vec<String> {
        let printed = self.warnings.remove(app).unwrap_or_default();
        if !warnings.is_empty() {
            self.warnings.insert(app.clone(), warnings.clone());
        }

        warnings.retain(|warning| !printed.contains(warning));
        warnings
    }

    pub(crate) fn note_replaced(&mut self, snapshot: &Arc<Snapshot>) {
        self.replaced.retain(|earlier| earlier.strong_count() > 0);
        self.replaced.push(Arc::downgrade(snapshot));
    }

    fn current(&self, desired: &Desired) -> Vec<Condition> {
        let outdated = self
            .outdated_manifests
            .iter()
            .filter_map(|(app, (revision, condition))| {
                (desired.apps.get(app)?.revision == *revision).then_some(condition)
            });
        outdated
            .chain(&self.of_moves)
            .chain(&self.of_machine)
            .chain(&self.of_certificates)
            .chain(&self.of_backup)
            .cloned()
            .collect()
    }
}

/// The stores that a round has not opened.
#[derive(Debug, Clone, Default)]
pub struct Withheld {
    /// The host has not been confirmed.
    pub unconfirmed: BTreeSet<ProviderName>,
    /// The file is missing or outdated, so that only an operator can help.
    pub lost: BTreeSet<ProviderName>,
    /// Whether a store waits for its previous backend to be closed, which takes a moment.
    pub waits_for_close: bool,
}

impl Withheld {
    /// Whether a store of `app` is withheld.
    pub fn has_store_of(&self, app: &AppName) -> bool {
        self.unconfirmed
            .iter()
            .chain(&self.lost)
            .any(|name| name.app_name() == *app)
    }
}

/// The newest scheduled backup of each store that needs a restore, as far as its blob store has been listed.
pub type NewestBackups = Arc<Mutex<BTreeMap<ProviderName, NewestBackup>>>;

/// The result of looking for the newest backup of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewestBackup {
    /// The lattice has a backup of the store.
    Found {
        name: String,
        /// When it began, in seconds since 1970.
        at: u64,
        /// A later backup of another lattice, which is either a rehearsal or an earlier successor of this lattice.
        later: Option<String>,
    },
    /// The blob store has no backup of the store.
    Nothing,
    /// The blob store can't be listed.
    Unknown,
}

/// Knows the conditions that arise without a change of the desired state, such as a provider that stops answering.
pub trait ConditionSource: Send + Sync {
    /// The conditions that hold at the moment, besides those in `progress`.
    fn current(&self, progress: &Progress) -> Vec<Condition>;

    /// Advice to append to a condition of the last round.
    fn advice(&self, progress: &Progress, condition: &Condition) -> String;

    /// The conditions that report an actor with too few hosts.
    fn unplaced(&self, progress: &Progress) -> Vec<Condition>;
}

impl Progress {
    /// All conditions of this host.
    pub fn all_conditions(&self) -> Vec<Condition> {
        let live = self.live.iter().flat_map(|live| live.current(self));
        let of_round = self.conditions.iter().cloned().map(|mut condition| {
            let advice = self.live.as_ref().map(|live| live.advice(self, &condition));
            condition.reason.extend(advice);
            condition
        });
        let of_leader = self.of_leader.lock().clone();
        let reported = self.reported.lock().current(&self.desired);
        of_round.chain(live).chain(of_leader).chain(reported).collect()
    }

    /// The names of the actors that are placed on `host`, but do not run there yet.
    pub fn pending_actors_of(&self, host: &HostName) -> Vec<String> {
        let pending = self
            .pending_hosts
            .iter()
            .filter(|(_, pending)| pending.hosts.contains(host));
        pending.map(|(actor, _)| actor.to_string()).collect()
    }

    /// The conditions of actors that have fewer hosts than requested, or whose hosts are all unavailable.
    pub(crate) fn unplaced(&self) -> Vec<Condition> {
        self.live.iter().flat_map(|live| live.unplaced(self)).collect()
    }
}

/// The running hosts that an actor is placed on, but that do not run it yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PendingHosts {
    /// Their names.
    pub hosts: BTreeSet<HostName>,
    /// Since when, in seconds since 1970.
    pub since: u64,
}

/// The status of a new revision on this host.
#[derive(Debug)]
pub struct CanaryStatus {
    /// Its calls.
    pub stats: Arc<CanaryStats>,
    /// Distinguishes these counts from those of an earlier process.
    id: u32,
    probes: Mutex<Probes>,
}

#[derive(Debug, Default)]
pub struct Probes {
    pub waiting: Option<String>,
    pub failed: Option<String>,
    pub rehearsal: Option<weft_api::Rehearsal>,
    /// Set while a server that the revision's providers name has not responded.
    pub(crate) untried: Option<String>,
    /// A secret or a provider that the revision lacks. While this is set, failed probes do not count against the
    /// revision.
    pub missing: Option<String>,
}

impl CanaryStatus {
    pub fn new(strategy: &Strategy) -> Arc<Self> {
        Arc::new(Self {
            stats: CanaryStats::new(strategy.max_p99()),
            id: rand::random(),
            probes: Mutex::default(),
        })
    }

    pub fn lock(&self) -> MutexGuard<'_, Probes> {
        self.probes.lock()
    }

    pub fn set_waiting(&self, reason: String) {
        self.lock().waiting = Some(reason);
    }

    pub(crate) fn set_missing(&self, missing: Option<String>) {
        self.lock().missing = missing;
    }

    /// The report of this host, whose name is `host`.
    pub fn report(&self, host: &str) -> RolloutHost {
        let probes = self.lock();
        let counts = self.stats.counts();
        let Counts { calls, errors, slow } = self.stats.baseline();
        RolloutHost {
            host: host.to_owned(),
            waiting: probes.waiting.clone().or_else(|| probes.untried.clone()),
            baseline: BaselineCalls { calls, errors, slow },
            counters: self.id,
            failed: probes.failed.clone(),
            rehearsal: probes.rehearsal.clone(),
            calls: counts.calls,
            errors: counts.errors,
            slow: counts.slow,
            running: self.stats.running(),
        }
    }
}
