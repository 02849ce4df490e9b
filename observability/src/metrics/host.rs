//! The metrics of a host, and the snapshot of all metrics that Prometheus and OTLP get.
//!
//! Owns the bounded list of actors, and the closures that are called at each collection. Must not know who reads the
//! snapshot.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use super::actor::{self, ActorMetrics, SharedMeasures};
use super::buckets::*;
use super::catalog::*;
use super::guest::export::GuestSeries;
use super::instrument::{Counter, Histogram};
use super::lifecycle::LifecycleReport;
use super::mesh::MeshReport;
use super::nanos;
use super::outcome::{CacheResult, CompileOutcome, Eviction};
use super::provider::{self, ProcessReport, ProviderReport};
use super::quota::{self, QuotaReport};
use super::readings::Readings;
use super::snapshot::{Attributes, Family, Point, PointValue, Value};
use crate::attributes::*;
use crate::stats::{Series, Total};

/// The maximum number of actors with separate series. Further actors share the overflow series.
pub(crate) const ACTORS_MAX: usize = 4096;

/// The number of apps that have series of their slots: the first ones by name.
pub(crate) const APPS_MAX: usize = 1024;

/// The current state of the instance pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PoolState {
    /// All slots.
    pub limit: u64,
    /// Slots in use.
    pub live: u64,
    /// Linear memories that stay resident for the next instance.
    pub warm_memories: u64,
    /// Bytes of those memories.
    pub warm_bytes: u64,
    /// Instances that are reused, including those that serve an invocation.
    pub kept: u64,
    /// Restored instances that wait for an invocation. They are not among the live ones.
    pub restored: u64,
}

/// An app's current slots in the pool, for root calls and for nested calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppSlotsReport {
    /// `namespace/app`.
    pub app: Arc<str>,
    /// Reserved for root calls.
    pub root_reserved: u64,
    /// Used by root calls.
    pub root_used: u64,
    /// Reserved for nested calls.
    pub nested_reserved: u64,
    /// Used by nested calls.
    pub nested_used: u64,
}

/// How far a host has applied the desired state.
#[derive(Debug, Clone, Default)]
pub struct StateReport {
    /// The last transaction of the control store that this host knows.
    pub desired_index: u64,
    /// The last transaction that it applied; less than `desired_index` while it reconciles.
    pub applied_index: u64,
    /// Actors that it serves.
    pub actors: u64,
    /// Providers that are open on it.
    pub providers: u64,
    /// Links that it applied.
    pub links: u64,
    /// Sealed secrets in the control store.
    pub secrets: u64,
    /// Parts of the desired state that it could not apply, and retries.
    pub conditions: u64,
}

/// All metrics of a host. Cheap to clone; created by [`crate::Telemetry`].
#[derive(Clone)]
pub struct HostMetrics(Arc<Host>);

struct Host {
    since: SystemTime,
    /// Actors whose metrics are still held elsewhere. The series of others are dropped.
    actors: Mutex<BTreeMap<String, Weak<ActorMetrics>>>,
    /// The actors of a host that is stopping.
    kept: Mutex<Vec<Arc<ActorMetrics>>>,
    overflow: Arc<ActorMetrics>,
    measures: Arc<SharedMeasures>,
    compile_duration: [Histogram; CompileOutcome::ALL.len()],
    load_duration: Histogram,
    loads: [Counter; FAILED_OR_OK.len()],
    evictions: [Counter; Eviction::ALL.len()],
    artifact_cache: [Counter; CacheResult::ALL.len()],
    artifacts_dropped: Counter,
    connections_refused: Counter,
    requests_rejected: Mutex<BTreeMap<&'static str, u64>>,
    panics: Counter,
    policy_refusals: Counter,
    tls_reload: [Counter; FAILED_OR_OK.len()],
    reconcile_duration: [Histogram; FAILED_OR_OK.len()],
    commit_duration: [Histogram; FAILED_OR_OK.len()],
    sync_duration: Histogram,
    readers: Mutex<Vec<Box<ReadFn>>>,
    active_requests: Observer<dyn Fn() -> u64 + Send>,
    pool: Observer<dyn Fn() -> PoolState + Send>,
    components_loaded: Observer<dyn Fn() -> u64 + Send>,
    artifacts: Observer<dyn Fn() -> (u64, u64) + Send>,
    app_slots: Observer<dyn Fn() -> Vec<AppSlotsReport> + Send>,
    providers: Observer<dyn Fn() -> (Vec<ProviderReport>, u64) + Send>,
    processes: Observer<dyn Fn() -> Vec<ProcessReport> + Send>,
    lifecycle: Observer<dyn Fn() -> LifecycleReport + Send>,
    quotas: Observer<dyn Fn() -> Vec<QuotaReport> + Send>,
    tasks: Observer<dyn Fn() -> u64 + Send>,
    connections: Observer<dyn Fn() -> u64 + Send>,
    certificates: Observer<CertificatesFn>,
    state: Observer<dyn Fn() -> StateReport + Send>,
    mesh: Observer<dyn Fn() -> Option<MeshReport> + Send>,
}

/// The values of `weft.outcome` for success and failure, indexed by `usize::from(ok)`.
const FAILED_OR_OK: [&str; 2] = ["failed", "ok"];

type ReadFn = dyn Fn(&mut Readings) + Send;
type CertificatesFn = dyn Fn(&mut dyn FnMut(&str, SystemTime)) + Send;

/// A closure that the host registered. It is called at each collection, on the thread that collects.
struct Observer<F: ?Sized>(Mutex<Option<Box<F>>>);

impl<F: ?Sized> Default for Observer<F> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<F: ?Sized> Observer<F> {
    fn set(&self, f: Box<F>) {
        *self.0.lock() = Some(f);
    }

    fn ask<T>(&self, ask: impl FnOnce(&F) -> T) -> Option<T> {
        self.0.lock().as_deref().map(ask)
    }
}

impl Default for HostMetrics {
    fn default() -> Self {
        let measures = Arc::<SharedMeasures>::default();
        Self(Arc::new(Host {
            since: SystemTime::now(),
            actors: Mutex::default(),
            kept: Mutex::default(),
            overflow: Arc::new(ActorMetrics::new(None, measures.clone())),
            measures,
            compile_duration: [const { Histogram::new(COMPILE_NANOS) }; CompileOutcome::ALL.len()],
            load_duration: Histogram::new(COMPILE_NANOS),
            loads: Default::default(),
            evictions: Default::default(),
            artifact_cache: Default::default(),
            artifacts_dropped: Counter::default(),
            connections_refused: Counter::default(),
            requests_rejected: Mutex::default(),
            panics: Counter::default(),
            policy_refusals: Counter::default(),
            tls_reload: Default::default(),
            reconcile_duration: [const { Histogram::new(RECONCILE_NANOS) }; FAILED_OR_OK.len()],
            commit_duration: [const { Histogram::new(CALL_NANOS) }; FAILED_OR_OK.len()],
            sync_duration: Histogram::new(CALL_NANOS),
            readers: Mutex::default(),
            active_requests: Observer::default(),
            pool: Observer::default(),
            components_loaded: Observer::default(),
            artifacts: Observer::default(),
            app_slots: Observer::default(),
            providers: Observer::default(),
            processes: Observer::default(),
            lifecycle: Observer::default(),
            quotas: Observer::default(),
            tasks: Observer::default(),
            connections: Observer::default(),
            certificates: Observer::default(),
            state: Observer::default(),
            mesh: Observer::default(),
        }))
    }
}

impl HostMetrics {
    /// Metrics that are not exported, for tests.
    pub fn noop() -> Self {
        Self::default()
    }

    /// The metrics of one actor, `namespace/app/name`. Call it when the actor is deployed, not per invocation.
    ///
    /// Calls with the same name return the same object while anyone holds it. Its series end when it is dropped. Once
    /// [`ACTORS_MAX`] names are in use, further actors share one object.
    pub fn actor(&self, name: &str) -> Arc<ActorMetrics> {
        let mut actors = self.0.actors.lock();
        if let Some(actor) = actors.get(name).and_then(Weak::upgrade) {
            return actor;
        }
        if actors.len() >= ACTORS_MAX {
            actors.retain(|_, actor| actor.strong_count() > 0);
        }
        if actors.len() >= ACTORS_MAX {
            return Arc::clone(&self.0.overflow);
        }
        let actor = Arc::new(ActorMetrics::new(Some(name), self.0.measures.clone()));
        actors.insert(name.to_owned(), Arc::downgrade(&actor));
        actor
    }

    /// Keeps the series of the present actors. A host calls this before it drops its actors, so that its last export has them.
    pub fn keep_actors(&self) {
        *self.0.kept.lock() = self.0.actors.lock().values().filter_map(Weak::upgrade).collect();
    }

    /// Records an attempt to compile a component.
    pub fn component_compiled(&self, outcome: CompileOutcome, duration: Duration) {
        self.0.compile_duration[outcome as usize].record(nanos(duration));
    }

    /// Records that a compiled component was made ready for instantiation.
    pub fn component_loaded(&self, duration: Duration) {
        self.0.load_duration.record(nanos(duration));
    }

    /// Counts an attempt to load a component.
    pub fn component_load(&self, ok: bool) {
        self.0.loads[usize::from(ok)].add(1);
    }

    /// Counts a component whose machine code was unloaded.
    pub fn component_evicted(&self, why: Eviction) {
        self.0.evictions[why as usize].add(1);
    }

    /// Counts a look-up in the cache of machine code.
    pub fn artifact_cache(&self, result: CacheResult) {
        self.0.artifact_cache[result as usize].add(1);
    }

    /// Counts a component that was deleted from disk because no actor uses it.
    pub fn artifact_dropped(&self) {
        self.0.artifacts_dropped.add(1);
    }

    /// Counts a connection that was closed at once because the limit was reached.
    pub fn connection_refused(&self) {
        self.0.connections_refused.add(1);
    }

    /// Counts a request that the host answered without calling a guest, for a reason such as `no-route` or
    /// `head-too-large`.
    pub fn request_rejected(&self, reason: &'static str) {
        *self.0.requests_rejected.lock().entry(reason).or_default() += 1;
    }

    /// Counts a change of a deployer that was rejected because of its namespace's policy.
    pub fn policy_refused(&self) {
        self.0.policy_refusals.add(1);
    }

    /// Counts a panic of one of this host's threads or tasks. Each is a defect of the host, whatever its input was.
    pub fn panicked(&self) {
        self.0.panics.add(1);
    }

    /// Counts a reload of the certificates.
    pub fn tls_reloaded(&self, ok: bool) {
        self.0.tls_reload[usize::from(ok)].add(1);
    }

    /// Records one attempt to apply the desired state, also if there was little to do.
    pub fn reconciled(&self, ok: bool, duration: Duration) {
        self.0.reconcile_duration[usize::from(ok)].record(nanos(duration));
    }

    /// Records a commit to the control store; `duration` is from the request until its outcome is known.
    pub fn committed(&self, ok: bool, duration: Duration) {
        self.0.commit_duration[usize::from(ok)].record(nanos(duration));
    }

    /// Records the time to make a write of the control store durable.
    pub fn synced(&self, duration: Duration) {
        self.0.sync_duration.record(nanos(duration));
    }

    /// Adds a closure that reports numbers at each collection, on the thread that collects.
    pub fn observe(&self, f: impl Fn(&mut Readings) + Send + 'static) {
        self.0.readers.lock().push(Box::new(f));
    }

    /// All that was recorded of the invocations, routes and calls of each actor.
    pub fn totals(&self) -> Vec<(Series, Total)> {
        let actors: Vec<_> = self.0.actors.lock().values().filter_map(Weak::upgrade).collect();
        actors.iter().flat_map(|actor| actor.totals()).collect()
    }

    /// All that was recorded of the endpoints and statements of each actor.
    pub fn detail_totals(&self) -> Vec<(Series, Total)> {
        let actors: Vec<_> = self.0.actors.lock().values().filter_map(Weak::upgrade).collect();
        actors.iter().flat_map(|actor| actor.detail_totals()).collect()
    }

    /// Registers the closure that counts the requests in progress. Each `observe_` call replaces the previous closure.
    /// A closure must neither block nor panic, and must hold what it reads by `Weak`, since it lives as long as these
    /// metrics.
    pub fn observe_active_requests(&self, f: impl Fn() -> u64 + Send + 'static) {
        self.0.active_requests.set(Box::new(f));
    }

    /// Registers the closure that reads the state of the instance pool.
    pub fn observe_pool(&self, f: impl Fn() -> PoolState + Send + 'static) {
        self.0.pool.set(Box::new(f));
    }

    /// Registers the closure that counts the loaded components.
    pub fn observe_components_loaded(&self, f: impl Fn() -> u64 + Send + 'static) {
        self.0.components_loaded.set(Box::new(f));
    }

    /// Registers the closure that returns the number of components on disk, and their bytes.
    pub fn observe_artifacts(&self, f: impl Fn() -> (u64, u64) + Send + 'static) {
        self.0.artifacts.set(Box::new(f));
    }

    /// Registers the closure that lists the slots of each app.
    pub fn observe_app_slots(&self, f: impl Fn() -> Vec<AppSlotsReport> + Send + 'static) {
        self.0.app_slots.set(Box::new(f));
    }

    /// Registers the closures that list the providers, and count the keys that migrations have read.
    pub fn observe_providers(
        &self,
        providers: impl Fn() -> Vec<ProviderReport> + Send + 'static,
        moved_keys: impl Fn() -> u64 + Send + 'static,
    ) {
        let ask = move || (providers(), moved_keys());
        self.0.providers.set(Box::new(ask));
    }

    /// Registers the closure that lists the processes of external providers.
    pub fn observe_processes(&self, f: impl Fn() -> Vec<ProcessReport> + Send + 'static) {
        self.0.processes.set(Box::new(f));
    }

    /// Registers the closure that reports on rollouts, placements, schedules and capacity.
    pub fn observe_lifecycle(&self, f: impl Fn() -> LifecycleReport + Send + 'static) {
        self.0.lifecycle.set(Box::new(f));
    }

    /// Registers the closure that lists what quotas refused.
    pub fn observe_quotas(&self, f: impl Fn() -> Vec<QuotaReport> + Send + 'static) {
        self.0.quotas.set(Box::new(f));
    }

    /// Registers the closure that counts the live tasks.
    pub fn observe_tasks(&self, f: impl Fn() -> u64 + Send + 'static) {
        self.0.tasks.set(Box::new(f));
    }

    /// Registers the closure that counts the open client connections.
    pub fn observe_connections(&self, f: impl Fn() -> u64 + Send + 'static) {
        self.0.connections.set(Box::new(f));
    }

    /// Registers the closure that lists the certificates: it calls its argument with each server name and its expiry.
    pub fn observe_certificates(&self, f: impl Fn(&mut dyn FnMut(&str, SystemTime)) + Send + 'static) {
        self.0.certificates.set(Box::new(f));
    }

    /// Registers the closure that reports how far this host has applied the desired state.
    pub fn observe_state(&self, f: impl Fn() -> StateReport + Send + 'static) {
        self.0.state.set(Box::new(f));
    }

    /// Registers the closure that reports this host's numbers in the lattice, `None` while it is in none.
    pub fn observe_mesh(&self, f: impl Fn() -> Option<MeshReport> + Send + 'static) {
        self.0.mesh.set(Box::new(f));
    }

    /// The current values of all metrics.
    pub(crate) fn snapshot(&self) -> Vec<Family> {
        let host = &*self.0;
        let point = |attributes: Attributes, value| Point {
            attributes,
            since: host.since,
            value,
        };
        let number = |attributes, value| point(attributes, PointValue::Number(value));
        let measured = |attributes, histogram: &Histogram| {
            histogram
                .value()
                .map(|value| point(attributes, PointValue::Histogram(value)))
        };
        let labelled = |key, value| vec![(key, Value::Static(value))];

        let mut families = self.actor_families();
        let mut family = |description, points| families.push(Family { description, points });
        family(
            &HTTP_ACTIVE_REQUESTS,
            host.active_requests
                .ask(|ask| number(vec![], ask()))
                .into_iter()
                .collect(),
        );
        family(
            &COMPONENT_COMPILE_DURATION,
            CompileOutcome::ALL
                .into_iter()
                .zip(&host.compile_duration)
                .filter_map(|(outcome, histogram)| {
                    measured(labelled(WEFT_OUTCOME, outcome.as_str()), histogram)
                })
                .collect(),
        );
        family(
            &COMPONENT_LOAD_DURATION,
            measured(vec![], &host.load_duration).into_iter().collect(),
        );
        family(
            &COMPONENT_LOADED,
            host.components_loaded
                .ask(|ask| number(vec![], ask()))
                .into_iter()
                .collect(),
        );
        family(
            &COMPONENT_LOADS,
            FAILED_OR_OK
                .into_iter()
                .zip(&host.loads)
                .map(|(outcome, count)| number(labelled(WEFT_OUTCOME, outcome), count.value()))
                .collect(),
        );
        family(
            &COMPONENT_EVICTIONS,
            Eviction::ALL
                .into_iter()
                .zip(&host.evictions)
                .map(|(why, count)| number(labelled(WEFT_REASON, why.as_str()), count.value()))
                .collect(),
        );
        family(
            &ARTIFACT_CACHE,
            CacheResult::ALL
                .into_iter()
                .zip(&host.artifact_cache)
                .map(|(result, count)| number(labelled(WEFT_CACHE_RESULT, result.as_str()), count.value()))
                .collect(),
        );
        let kept = host.artifacts.ask(|ask| ask());
        let of_kept = |value: fn((u64, u64)) -> u64| kept.map(|kept| number(vec![], value(kept)));
        family(&ARTIFACT_KEPT, of_kept(|kept| kept.0).into_iter().collect());
        family(&ARTIFACT_SIZE, of_kept(|kept| kept.1).into_iter().collect());
        let dropped = number(vec![], host.artifacts_dropped.value());
        family(&ARTIFACT_DROPPED, vec![dropped]);
        let pool = host.pool.ask(|ask| ask());
        family(
            &POOL_SLOTS,
            pool.iter()
                .flat_map(|pool| {
                    [
                        ("limit", pool.limit),
                        ("live", pool.live),
                        ("kept", pool.kept),
                        ("restored", pool.restored),
                    ]
                })
                .map(|(state, slots)| number(labelled(WEFT_POOL_STATE, state), slots))
                .collect(),
        );
        family(
            &MEMORIES_WARM,
            pool.iter()
                .map(|pool| number(vec![], pool.warm_memories))
                .collect(),
        );
        family(
            &MEMORIES_WARM_SIZE,
            pool.iter().map(|pool| number(vec![], pool.warm_bytes)).collect(),
        );
        let app_slots = host.app_slots.ask(|ask| ask()).unwrap_or_default();
        let each = |of: &AppSlotsReport| {
            let app = Arc::clone(&of.app);
            [
                ("root", "reserved", of.root_reserved),
                ("root", "used", of.root_used),
                ("nested", "reserved", of.nested_reserved),
                ("nested", "used", of.nested_used),
            ]
            .map(|(kind, state, slots)| {
                let attributes = vec![
                    (WEFT_APP, Value::Shared(Arc::clone(&app))),
                    (WEFT_CALL_KIND, Value::Static(kind)),
                    (WEFT_SLOT_STATE, Value::Static(state)),
                ];
                number(attributes, slots)
            })
        };
        family(
            &APP_SLOTS,
            app_slots.iter().take(APPS_MAX).flat_map(each).collect(),
        );
        family(
            &TASK_COUNT,
            host.tasks.ask(|ask| number(vec![], ask())).into_iter().collect(),
        );
        family(
            &HTTP_CONNECTIONS,
            host.connections
                .ask(|ask| number(vec![], ask()))
                .into_iter()
                .collect(),
        );
        family(
            &HTTP_CONNECTIONS_REFUSED,
            vec![number(vec![], host.connections_refused.value())],
        );
        family(
            &HTTP_REQUESTS_REJECTED,
            host.requests_rejected
                .lock()
                .iter()
                .map(|(reason, count)| number(labelled(WEFT_REASON, reason), *count))
                .collect(),
        );
        family(
            &POLICY_REFUSED,
            vec![number(vec![], host.policy_refusals.value())],
        );
        family(&PANICS, vec![number(vec![], host.panics.value())]);
        let mut certificates = vec![];
        host.certificates.ask(|ask| {
            ask(&mut |name, expiry| {
                let seconds = expiry
                    .duration_since(SystemTime::UNIX_EPOCH)
                    .unwrap_or_default()
                    .as_secs();
                certificates.push(number(
                    vec![(WEFT_TLS_SERVER_NAME, Value::Shared(name.into()))],
                    seconds,
                ));
            });
        });
        family(&TLS_CERTIFICATE_EXPIRY, certificates);
        family(
            &TLS_RELOAD,
            FAILED_OR_OK
                .into_iter()
                .zip(&host.tls_reload)
                .map(|(outcome, count)| number(labelled(WEFT_OUTCOME, outcome), count.value()))
                .collect(),
        );
        let by_ok = |histograms: &[Histogram]| {
            FAILED_OR_OK
                .into_iter()
                .zip(histograms)
                .filter_map(|(outcome, histogram)| measured(labelled(WEFT_OUTCOME, outcome), histogram))
                .collect()
        };
        family(&RECONCILE_DURATION, by_ok(&host.reconcile_duration));
        family(&CONTROL_COMMIT_DURATION, by_ok(&host.commit_duration));
        family(
            &CONTROLLER_SYNC_DURATION,
            measured(vec![], &host.sync_duration).into_iter().collect(),
        );
        let state = host.state.ask(|ask| ask());
        family(
            &CONTROL_INDEX,
            state
                .iter()
                .flat_map(|state| [("desired", state.desired_index), ("applied", state.applied_index)])
                .map(|(state, index)| number(labelled(WEFT_STATE, state), index))
                .collect(),
        );
        let of_state =
            |count: fn(&StateReport) -> u64| state.iter().map(|state| number(vec![], count(state))).collect();
        family(&ACTOR_COUNT, of_state(|state| state.actors));
        family(&PROVIDER_COUNT, of_state(|state| state.providers));
        family(&LINK_COUNT, of_state(|state| state.links));
        family(&SECRET_COUNT, of_state(|state| state.secrets));
        family(&CONDITION_COUNT, of_state(|state| state.conditions));
        if let Some((providers, moved_keys)) = host.providers.ask(|ask| ask()) {
            families.extend(provider::families(&providers, moved_keys, point));
        }
        if let Some(processes) = host.processes.ask(|ask| ask()) {
            families.extend(provider::process_families(&processes, point));
        }
        if let Some(report) = host.lifecycle.ask(|ask| ask()) {
            families.extend(report.families(point));
        }
        if let Some(quotas) = host.quotas.ask(|ask| ask()) {
            families.push(quota::family(&quotas, point));
        }
        if let Some(mesh) = host.mesh.ask(|ask| ask()).flatten() {
            families.extend(mesh.families(point));
        }
        let mut readings = Readings::new(host.since);
        host.readers.lock().iter().for_each(|read| read(&mut readings));
        families.extend(readings.into_families());
        families
    }

    /// The series that guests have recorded themselves.
    pub(crate) fn guest_series(&self) -> Vec<GuestSeries> {
        let actors: Vec<_> = self.0.actors.lock().values().filter_map(Weak::upgrade).collect();
        actors.iter().filter_map(|actor| actor.guest_series()).collect()
    }

    fn actor_families(&self) -> Vec<Family> {
        let mut actors: Vec<_> = self.0.actors.lock().values().filter_map(Weak::upgrade).collect();
        actors.push(Arc::clone(&self.0.overflow));
        actor::families(&actors)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::super::actor::tests::invocation;
    use super::super::text::prometheus_text;
    use super::super::{Outcome, ShedReason};
    use super::*;

    #[test]
    fn series_of_a_deleted_actor_are_removed() {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/hello/hello");
        assert!(Arc::ptr_eq(&actor, &metrics.actor("default/hello/hello")));
        actor.record(&invocation(Outcome::Ok));
        let has_series = || {
            metrics.snapshot().iter().any(|family| {
                family.description.name == INVOCATION_DURATION.name && !family.points.is_empty()
            })
        };
        assert!(has_series());
        drop(actor);
        assert!(!has_series());
    }

    #[test]
    fn actors_over_the_limit_share_metrics_until_others_are_removed() {
        let metrics = HostMetrics::default();
        let mut held: Vec<_> = (0..ACTORS_MAX)
            .map(|n| metrics.actor(&format!("default/many/{n}")))
            .collect();
        let beyond = metrics.actor("default/many/beyond");
        assert!(Arc::ptr_eq(&beyond, &metrics.actor("default/many/another")));
        beyond.shed(ShedReason::QueueFull);
        let text = prometheus_text(&metrics.snapshot(), &[]);
        assert!(text.contains(
            "weft_invocation_shed_total{weft_reason=\"queue-full\",otel_metric_overflow=\"true\"} 1\n"
        ));
        held.pop();
        assert!(!Arc::ptr_eq(&beyond, &metrics.actor("default/many/another")));
    }

    #[test]
    fn state_metrics_are_read_at_each_collection() {
        let metrics = HostMetrics::default();
        let text = || prometheus_text(&metrics.snapshot(), &[]);
        assert!(!text().contains("weft_control_index"), "no closure is registered");
        let applied = Arc::new(AtomicU64::new(1));
        let asked = Arc::clone(&applied);
        metrics.observe_state(move || StateReport {
            desired_index: 2,
            applied_index: asked.load(Ordering::Relaxed),
            ..StateReport::default()
        });
        let line = |applied| {
            format!(
                "weft_control_index{{weft_state=\"desired\"}} 2\n\
                 weft_control_index{{weft_state=\"applied\"}} {applied}\n"
            )
        };
        assert!(text().contains(&line(1)));
        applied.store(2, Ordering::Relaxed);
        assert!(text().contains(&line(2)));
        assert!(text().contains("\nweft_condition_count 0\n"));
    }
}
