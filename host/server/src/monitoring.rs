//! Periodic measurements that are too slow for a scrape or need a history: call statistics, store sizes, clock skew,
//! NATS servers and recent events. [`readings`] reports them as metrics.

mod attention;
mod copies;
mod disk_limits;
pub(crate) mod findings;
mod readings;
mod runs;
mod store_sizes;
mod trends;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use parking_lot::Mutex;
use weft_api::{HostFacts, NatsFacts, UsableQueue};
use weft_capabilities::Usage;
use weft_capabilities::sql::jobs::JobState;
use weft_compose::ProviderName;
use weft_control_plane::deploy::Deployer;
use weft_control_plane::events::Marks;
use weft_engine::system::{SystemFacts, may_swap};
use weft_folder::DataDir;
use weft_ingress::tls::Certificates;
use weft_lattice::membership::Standing;
use weft_observability::stats::curves::{Curves, Point};
use weft_observability::stats::{History, RETAINED_S, STEP_S, Sample, Series, Total};
use weft_observability::trace::Tracer;
use weft_observability::{Exports, HostMetrics, Telemetry};
use weft_os::clock::seconds_now;
use weft_os::clock::{process_cpu_time, unix_seconds};
use weft_providers::lattice_store::LatticeServers;
use weft_runtime::actor_info::ActorInfo;
use weft_runtime::snapshot::Snapshot;

pub(crate) use self::copies::Copied;
use self::copies::{Copies, Sent};
use crate::status::HostStatus;

/// The interval at which new stores and events are picked up.
const TICK: Duration = Duration::from_secs(5);
/// Everything is measured again only after this many ticks (a minute), because that requires requests to servers.
const TICKS_PER_ROUND: u64 = 12;
/// NATS errors are reported by diagnostics for this many rounds.
const RECENT_ROUNDS: usize = 15;
/// The interval at which a busy host sends its running sample to another host. A crash loses the counts of this time.
const COPY_INTERVAL: Duration = Duration::from_secs(2);
/// A job that has been due for longer is late. The alert has the same threshold.
const LATE_JOB: Duration = Duration::from_mins(5);
/// The most actors whose backlog of jobs has a curve. An answer has no more.
const BACKLOGS_MAX: usize = 60;

/// The resident memory of this process, in bytes.
fn resident_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(resident.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

pub(crate) struct Monitoring {
    status: Arc<HostStatus>,
    deployer: Deployer,
    tracer: Tracer,
    metrics: HostMetrics,
    exports: Exports,
    data: PathBuf,
    providers: PathBuf,
    certificates: Vec<Arc<Certificates>>,
    history: Mutex<History>,
    /// Endpoints and statements have their own history, so that their number does not make the charts coarser.
    details: Mutex<History>,
    /// The last hour of the metrics that guests record themselves.
    pub(crate) curves: Mutex<Curves>,
    /// The last hour of the resident memory of this process, oldest first.
    pub(crate) memory: Mutex<VecDeque<Point>>,
    /// The last hour of the jobs that are ready, by actor.
    pub(crate) backlogs: Mutex<BTreeMap<String, VecDeque<Point>>>,
    minutes: Mutex<trends::Minutes>,
    sent: tokio::sync::Mutex<Sent>,
    copies: Mutex<Copies>,
    measured: Mutex<Measured>,
    pub(crate) runs: runs::Runs,
}

#[derive(Clone, Default)]
struct Measured {
    stores: BTreeMap<ProviderName, Option<Usage>>,
    clock_skew: Option<Duration>,
    servers_heard: Option<usize>,
    /// The number of processors that the host kept busy during the last tick.
    processors_used: Option<f64>,
    /// The NATS counters of recent rounds, newest first.
    nats: VecDeque<NatsFacts>,
    marks: Marks,
    failed_work: attention::FailedWork,
}

/// The bytes of a file system.
#[derive(Clone, Copy)]
struct Disk {
    used: u64,
    available: u64,
}

impl Disk {
    fn of(path: &std::path::Path) -> Option<Self> {
        let blocks = rustix::fs::statvfs(path).ok()?;
        Some(Self {
            used: blocks
                .f_blocks
                .saturating_sub(blocks.f_bfree)
                .saturating_mul(blocks.f_frsize),
            available: blocks.f_bavail.saturating_mul(blocks.f_frsize),
        })
    }

    /// Returns the size without the reserved blocks, which is how `df` computes its percentage.
    fn size(self) -> u64 {
        self.used.saturating_add(self.available)
    }
}

impl Monitoring {
    pub(crate) fn new(
        status: Arc<HostStatus>,
        deployer: Deployer,
        certificates: Vec<Arc<Certificates>>,
        telemetry: &Telemetry,
        data: &DataDir,
    ) -> Self {
        Self {
            status,
            deployer,
            tracer: telemetry.tracer(),
            metrics: telemetry.metrics().clone(),
            exports: telemetry.exports(),
            data: data.path().to_owned(),
            providers: data.providers(),
            certificates,
            history: Mutex::new(History::new(seconds_now())),
            details: Mutex::new(History::new(seconds_now())),
            curves: Mutex::default(),
            memory: Mutex::default(),
            backlogs: Mutex::default(),
            minutes: Mutex::default(),
            sent: Default::default(),
            copies: Mutex::default(),
            measured: Mutex::default(),
            runs: runs::Runs::read(data.path(), seconds_now()),
        }
    }

    /// Measures, and retains traces, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mesh = self.status.mesh.as_deref();
        let own_traces = self.tracer.run(|roots| async move {
            if let Some(mesh) = mesh {
                mesh.monitor().announce_traces(roots).await;
            }
        });
        let other_traces =
            futures::future::OptionFuture::from(mesh.map(|mesh| mesh.monitor().retain_traces(self.tracer)));
        tokio::join!(
            self.take_samples(),
            self.exchange_samples(),
            self.measure(),
            own_traces,
            other_traces
        );
    }

    /// Sends copies of this host's samples, and keeps the copies that other hosts send.
    async fn exchange_samples(&self) {
        let Some(mesh) = &self.status.mesh else { return };
        let sending = async {
            loop {
                tokio::time::sleep(COPY_INTERVAL).await;
                self.send_samples().await;
            }
        };
        let keep = |message: &[u8]| self.copies.lock().keep(message, seconds_now());
        tokio::join!(sending, mesh.monitor().keep_samples(keep));
    }

    /// Sends the latest counts to another host. A host that stops calls this after its last invocation.
    pub(crate) async fn send_samples(&self) {
        if let Some(mesh) = &self.status.mesh {
            let sending = async {
                let mut sent = self.sent.lock().await;
                let (samples, _) = self.samples();
                sent.send(mesh, &samples).await;
            };
            // A later call sends what this one has left.
            let _ = tokio::time::timeout(COPY_INTERVAL, sending).await;
        }
    }

    /// The copies of the samples of hosts that have stopped, or may have stopped.
    pub(crate) fn copies_of_absent_hosts(&self) -> Vec<Copied> {
        let members = self
            .status
            .mesh
            .as_ref()
            .map(|mesh| mesh.members())
            .unwrap_or_default();
        let alive = members.iter().filter(|member| member.standing == Standing::Alive);
        self.copies
            .lock()
            .of(|run| alive.clone().all(|member| member.host.address.as_str() != run))
    }

    /// Takes a sample at each multiple of the step, so that the samples of all hosts line up.
    async fn take_samples(&self) {
        let step_ms = STEP_S * 1_000;
        let now_ms = || Timestamp::now().as_millisecond().unsigned_abs();

        // A step may have ended while the host was joining. A first sample that began then would spread its calls over both steps.
        for history in [&self.history, &self.details] {
            *history.lock() = History::new(seconds_now());
        }

        loop {
            tokio::time::sleep(Duration::from_millis(step_ms - now_ms() % step_ms)).await;
            let end = (now_ms() + step_ms / 2) / step_ms * STEP_S;
            self.history.lock().push(end, self.totals());
            self.details.lock().push(end, self.metrics.detail_totals());
            self.curves.lock().push(end, &self.metrics);
            self.sample_memory(end);
            self.sample_backlogs(end);
        }
    }

    fn sample_memory(&self, end: u64) {
        let point = resident_memory().map(|bytes| Point {
            end,
            value: bytes as f64,
            count: 0,
        });

        let mut points = self.memory.lock();
        points.retain(|point| point.end < end && point.end + RETAINED_S > end);
        points.extend(point);
    }

    fn sample_backlogs(&self, end: u64) {
        let mut ready = BTreeMap::<String, u64>::new();
        for (name, queue) in &self.deployer.invoker.state.load().queues {
            if let Some(counts) = queue
                .state
                .counts
                .lock()
                .filter(|_| queue.state.error.lock().is_none())
            {
                *ready.entry(name.actor.to_string()).or_default() += counts.of(JobState::Ready);
            }
        }

        let mut backlogs = self.backlogs.lock();
        backlogs.retain(|_, points| {
            points.retain(|point| point.end < end && point.end + RETAINED_S > end);
            !points.is_empty()
        });
        for (actor, jobs) in ready {
            // Only actors with a backlog take one of the limited places.
            if backlogs.contains_key(&actor) || jobs > 0 && backlogs.len() < BACKLOGS_MAX {
                let point = Point {
                    end,
                    value: jobs as f64,
                    count: 0,
                };
                backlogs.entry(actor).or_default().push_back(point);
            }
        }
    }

    /// The samples of the last hour up to this moment, and the present total of each series.
    pub(crate) fn samples(&self) -> Sampled {
        sampled(&self.history, || self.totals())
    }

    /// Like [`Self::samples`], for endpoints and statements.
    pub(crate) fn detail_samples(&self) -> Sampled {
        sampled(&self.details, || self.metrics.detail_totals())
    }

    fn totals(&self) -> Vec<(Series, Total)> {
        let mut totals = self.metrics.totals();
        let guards = self.deployer.progress().guards;
        totals.extend(guards.iter().map(|(name, guard)| {
            (
                Series::Provider(name.as_str().into()),
                guard.health.latency.total(),
            )
        }));
        totals.extend(self.deployer.invoker.push.totals());
        totals
    }

    async fn measure(&self) {
        let mut measured = Measured::default();
        for tick in (0..TICKS_PER_ROUND).cycle() {
            let began = Instant::now();
            let cpu_before = process_cpu_time();
            tokio::time::sleep(TICK).await;
            let cpu_used = process_cpu_time().saturating_sub(cpu_before);
            measured.processors_used = Some(cpu_used.div_duration_f64(began.elapsed()));
            let is_round = tick == 0;
            self.measure_stores(&mut measured.stores, is_round).await;

            if let Some(mesh) = &self.status.mesh {
                let facts = mesh.monitor().nats_facts(None);
                // A missing server is checked at each tick, so that its finding ends soon after its return.
                let is_in_doubt = mesh.is_isolated() || facts.is_none() || mesh.expiries.has_near();
                if is_round
                    || is_in_doubt
                    || measured.servers_heard < facts.as_ref().map(|facts| facts.servers)
                {
                    measured.servers_heard = Some(mesh.monitor().servers_heard().await);
                }
                if let Some(facts) = facts.filter(|_| is_round) {
                    measured.nats.truncate(RECENT_ROUNDS);
                    measured.nats.push_front(facts);
                }
            }
            if let Some(mesh) = self
                .status
                .mesh
                .as_ref()
                .filter(|_| is_round || measured.clock_skew.is_none())
            {
                measured.clock_skew = mesh.monitor().clock_skew().await;
            }
            disk_limits::enforce(&self.deployer.progress(), &self.providers, self.servers()).await;
            measured.marks.update(self.deployer.control()).await;
            self.find_failed_work(&mut measured.failed_work, is_round).await;
            self.measured.lock().clone_from(&measured);

            if is_round {
                let reading = self.reading(&measured);
                self.minutes.lock().push(reading);
            }
        }
    }

    fn reading(&self, measured: &Measured) -> trends::Reading {
        let totals = self.metrics.totals();
        let served = totals
            .iter()
            .filter(|(series, _)| matches!(series, Series::Actor(_) | Series::Route(..)));
        let status = self
            .status
            .mesh
            .as_ref()
            .and_then(|mesh| mesh.controllers().status());

        trends::Reading {
            term: status.map(|status| status.term),
            syncs: self.metrics.syncs(),
            calls: served.map(|(_, total)| total.calls()).sum(),
            stores: measured.stores.clone(),
        }
    }

    fn servers(&self) -> Option<&Arc<LatticeServers>> {
        self.status.mesh.as_ref().map(|mesh| &mesh.servers)
    }

    fn nats_facts(&self) -> Option<NatsFacts> {
        let measured = self.measured.lock();
        let mut facts = self
            .status
            .mesh
            .as_ref()?
            .monitor()
            .nats_facts(measured.servers_heard)?;
        if let Some(old) = measured.nats.get(RECENT_ROUNDS) {
            facts.slow_consumers = facts.slow_consumers.saturating_sub(old.slow_consumers);
            facts.errors = facts.errors.saturating_sub(old.errors);
        }
        Some(facts)
    }

    /// When each certificate in use expires, in seconds since 1970, by its name.
    pub(crate) fn expiries(&self) -> BTreeMap<String, u64> {
        let mut all = self
            .status
            .mesh
            .as_ref()
            .map(|mesh| mesh.expiries.all())
            .unwrap_or_default();
        for (name, ends) in self.certificates.iter().flat_map(|all| all.expiries()) {
            let first = all.entry(name).or_insert(u64::MAX);
            *first = unix_seconds(ends).min(*first);
        }
        all
    }

    /// Returns this host's report about its environment, for diagnostics.
    pub(crate) fn facts(&self) -> HostFacts {
        let disk = Disk::of(&self.data);
        let system = SystemFacts::read();
        let processors_used = self.measured.lock().processors_used;
        HostFacts {
            uptime_s: self.status.describe().uptime_s,
            recent_crashes: Some(self.runs.recent_crashes(seconds_now())),
            processors: Some(system.cpus),
            processors_used,
            memory_bytes: resident_memory(),
            memory_limit_bytes: system.memory,
            host: self.status.host_id.clone(),
            time_ms: Timestamp::now().as_millisecond(),
            clock_skew_ms: 0,
            disk_bytes: disk.map(Disk::size),
            disk_available_bytes: disk.map(|disk| disk.available),
            may_swap: may_swap(),
            certificates: self.expiries(),
            certificate_digests: Some(self.certificates.iter().flat_map(|all| all.digests()).collect()),
            login: self
                .status
                .mesh
                .as_ref()
                .and_then(|mesh| mesh.settings.user())
                .map(|user| user.key),
            scheduled_runs: self.deployer.invoker.schedules.running(),
            running_jobs: Some(self.deployer.invoker.state.load().actors_with_running_jobs()),
            streams: weft_ingress::transfers::running(),
            usable_queues: Some(usable_queues(&self.deployer.invoker.state.load())),
            export_errors: self.exports.errors(),
            reached_connection_limit: self.status.ingress.reached_limit(),
            late_jobs_s: late_jobs_s(&self.deployer.invoker.state.load()),
            actors_with_dropped_events: recently_affected(
                &self.deployer.invoker.state.load(),
                ActorInfo::has_dropped_events_within,
            ),
            actors_with_cut_work: recently_affected(
                &self.deployer.invoker.state.load(),
                ActorInfo::has_cut_work_within,
            ),
            trends: self.minutes.lock().trends(),
            nats: self.nats_facts(),
        }
    }
}

/// Samples, and the present total of each of their series.
pub(crate) type Sampled = (Vec<Arc<Sample>>, BTreeMap<Series, Total>);

fn sampled(history: &Mutex<History>, totals: impl FnOnce() -> Vec<(Series, Total)>) -> Sampled {
    // The lock comes first, so that no sample ends between the reading of the totals and their use.
    let history = history.lock();
    let totals = totals();
    let samples = history.samples(seconds_now() + 1, &totals);
    drop(history);
    (samples, totals.into_iter().collect())
}

fn usable_queues(state: &Snapshot) -> Vec<UsableQueue> {
    let queues = state.queues.iter().filter_map(|(name, queue)| {
        Some(UsableQueue {
            actor: name.actor.to_string(),
            provider: name.provider.to_string(),
            runs_jobs: (*queue.state.readiness.lock())?,
        })
    });
    queues.collect()
}

fn late_jobs_s(state: &Snapshot) -> BTreeMap<String, u64> {
    let late = state.queues.iter().filter_map(|(name, queue)| {
        let counts = queue
            .state
            .counts
            .lock()
            .filter(|_| queue.state.error.lock().is_none())?;
        (counts.oldest > LATE_JOB).then(|| (name.actor.to_string(), counts.oldest.as_secs()))
    });
    late.collect()
}

fn recently_affected(state: &Snapshot, is_affected_within: fn(&ActorInfo, Duration) -> bool) -> Vec<String> {
    const RECENT: Duration = Duration::from_mins(15);

    let all = state.actors().iter().map(|state| &state.actor.info);
    let affected = all.filter(|info| is_affected_within(info, RECENT));
    affected.map(|info| info.name.to_string()).collect()
}
