//! The metrics of one actor, which every invocation records.
//!
//! Owns the instruments of an actor. They are bound to their attributes when it is deployed, so that a record is a few
//! relaxed additions. Must not know other actors, or how long this one lives.

mod points;
#[cfg(test)]
pub(super) mod tests;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

pub(super) use self::points::families;
use super::buckets::*;
use super::details::{Details, Rooms};
use super::guest::export::GuestSeries;
use super::guest::{GuestMetrics, Measurement, SeriesKey};
use super::http_series::{HttpKey, HttpRequest, HttpSeries};
use super::instrument::{Counter, Histogram, Timing};
use super::latency::{LastError, Latencies};
use super::nanos;
use super::operation::{CallPath, ObjectBytes, Operation, OperationOutcome};
use super::outcome::{
    CallResult, DiscardReason, DroppedWork, MessageOutcome, Outcome, RequestResult, ShedReason,
};
use crate::stats::{Counts, Series, Total};

/// The maximum number of actors with separate histograms, which together render to about 4 MB of text. The first actors
/// to be called get them, and keep them while deployed. All other actors share one set of histograms, but still have
/// separate counters.
pub(super) const MEASURED_ACTORS_MAX: usize = 256;

/// The measurements of one finished invocation.
#[derive(Debug, Clone, Copy)]
pub struct InvocationRecord {
    pub outcome: Outcome,
    /// From arrival until admission admits or refuses it.
    pub queue: Duration,
    /// Time to instantiate the component; `None` if there was no instance.
    pub start: Option<Duration>,
    /// CPU time of the guest. Not recorded without an instance.
    pub cpu: Duration,
    /// From arrival to end.
    pub total: Timing,
    /// The largest linear memory of the instance in bytes, over all its memories; `None` if there was no instance.
    pub peak_memory: Option<u64>,
}

/// The metrics of one actor, shared by all threads that serve it. Recording takes no lock, and allocates only for the
/// first value of a series.
pub struct ActorMetrics {
    /// `None` in the object that all actors beyond the limit share.
    name: Option<Arc<str>>,
    since: SystemTime,
    finished: [Counter; Outcome::ALL.len()],
    results: [Counter; CallResult::ALL.len()],
    /// HTTP requests that succeeded, and those that failed.
    requests: [Counter; 3],
    /// The requests that were rejected, which count as successful in `requests`.
    client_errors: Counter,
    /// Requests that `requests` counts as good, and whose responses have failed later.
    failed_responses: Counter,
    last_error: LastError,
    shed: [Counter; ShedReason::ALL.len()],
    calls: [[Counter; Outcome::ALL.len()]; CallPath::ALL.len()],
    log_lines: [Counter; 2],
    dropped_values: Counter,
    operations: [Counter; CallPath::ALL.len()],
    guest_spans: [Counter; 2],
    guest_points: [Counter; 2],
    guest: GuestMetrics,
    reused: Counter,
    restored: Counter,
    discarded: [Counter; DiscardReason::ALL.len()],
    reuse_refused: [Counter; DiscardReason::ALL.len()],
    dropped_work: [Counter; DroppedWork::ALL.len()],
    object_bytes: [Counter; ObjectBytes::ALL.len()],
    messages: [Counter; MessageOutcome::ALL.len()],
    changes: [Counter; MessageOutcome::ALL.len()],
    /// Set at the first call; `None` if [`MEASURED_ACTORS_MAX`] others have histograms.
    own: OnceLock<Option<Box<Measures>>>,
    details: OnceLock<Box<Details>>,
    shared: Arc<SharedMeasures>,
}

/// The histograms of an actor: some 120 lines of text, twenty times as much as its counters.
struct Measures {
    /// Requests by their routes. When this table is full, further requests lose only their routes.
    routed_requests: HttpSeries,
    other_requests: HttpSeries,
    request_overflow: Histogram,
    routes: Latencies,
    callees: Latencies,
    servers: Latencies,
    far_providers: Latencies,
    queue_duration: Histogram,
    duration: [Histogram; Outcome::ALL.len()],
    cpu_time: Histogram,
    start_duration: Histogram,
    memory_peak: Histogram,
    /// Allocated at first use, because most actors use few operations or none.
    operation_duration: [OnceLock<Box<OperationSeries>>; Operation::ALL.len()],
}

/// The histograms that actors beyond the limit share, and the number of actors that have separate histograms.
#[derive(Default)]
pub(super) struct SharedMeasures {
    owners: AtomicUsize,
    /// The callees and routes that have series.
    names: AtomicUsize,
    /// The servers that have series. Guests choose these names, so they must not displace the others.
    server_names: AtomicUsize,
    rest: Measures,
    rooms: Arc<Rooms>,
}

/// The durations of one operation, by outcome.
type OperationSeries = [Histogram; OperationOutcome::ALL.len()];

impl ActorMetrics {
    /// Without a name, the object is shared by all actors beyond the limit.
    pub(super) fn new(name: Option<&str>, shared: Arc<SharedMeasures>) -> Self {
        Self {
            name: name.map(Arc::from),
            since: SystemTime::now(),
            finished: Default::default(),
            results: Default::default(),
            requests: Default::default(),
            client_errors: Counter::default(),
            failed_responses: Counter::default(),
            last_error: Default::default(),
            shed: Default::default(),
            calls: Default::default(),
            log_lines: Default::default(),
            dropped_values: Default::default(),
            operations: Default::default(),
            guest_spans: Default::default(),
            guest_points: Default::default(),
            guest: GuestMetrics::of(name.unwrap_or_default()),
            reused: Default::default(),
            restored: Default::default(),
            discarded: Default::default(),
            reuse_refused: Default::default(),
            dropped_work: Default::default(),
            object_bytes: Default::default(),
            messages: Default::default(),
            changes: Default::default(),
            own: name.map_or_else(|| OnceLock::from(None), |_| OnceLock::new()),
            details: OnceLock::new(),
            shared,
        }
    }

    /// The actor's endpoints, statements, jobs and messages. The actors beyond the host's limit have none.
    pub fn details(&self) -> Option<&Details> {
        let name = self.name.as_ref()?;
        let new = || Box::new(Details::new(name.clone(), self.shared.rooms.clone()));
        Some(self.details.get_or_init(new))
    }

    /// The totals of this actor's endpoints and statements.
    pub(super) fn detail_totals(&self) -> Vec<(Series, Total)> {
        self.details
            .get()
            .map(|details| details.totals())
            .unwrap_or_default()
    }

    /// The histograms to record into: the actor's own or the shared ones.
    fn measures(&self) -> &Measures {
        let own = self.own.get_or_init(|| self.shared.try_own().then(Box::default));
        own.as_deref().unwrap_or(&self.shared.rest)
    }

    /// The histograms that are exported under the actor's name.
    fn own(&self) -> Option<&Measures> {
        match self.name {
            Some(_) => self.own.get()?.as_deref(),
            None => Some(&self.shared.rest),
        }
    }

    /// Records a finished invocation, whatever its outcome. Call it once per invocation.
    pub fn record(&self, record: &InvocationRecord) {
        self.finished[record.outcome as usize].add(1);
        let measures = self.measures();
        measures.queue_duration.record(nanos(record.queue));
        measures.duration[record.outcome as usize].record_time(record.total);
        if let Some(start) = record.start {
            measures.start_duration.record(nanos(start));
            measures.cpu_time.record(nanos(record.cpu));
        }
        if let Some(peak) = record.peak_memory {
            measures.memory_peak.record(peak);
        }
    }

    /// Counts a call of real traffic, by the result that its caller got.
    pub fn count_result(&self, result: CallResult) {
        self.results[result as usize].add(1);
        if result != CallResult::Ok {
            self.last_error.set();
        }
    }

    /// Records an HTTP request that this actor answered, or that failed before it got there. `duration` is from the
    /// head of the request to the head of the response.
    pub fn record_http(&self, request: HttpRequest, status: u16, duration: impl Into<Timing>) {
        let own = self.measures();
        let series = own.other_requests.of(HttpKey {
            request,
            status,
            route: 0,
        });
        series
            .unwrap_or(&own.request_overflow)
            .record_time(duration.into());
    }

    /// Like [`Self::record_http`], for a request that has matched the route with this host name and path.
    pub fn record_route(&self, route: [&str; 2], request: HttpRequest, status: u16, duration: Timing) {
        let result = RequestResult::of(status, duration.duration);
        let outcome = match result {
            RequestResult::Good | RequestResult::Rejected => 0,
            RequestResult::Failed => 1,
            RequestResult::Unanswered => 2,
        };
        self.requests[outcome].add(1);
        if result == RequestResult::Rejected {
            self.client_errors.add(1);
        }

        let own = self.measures();
        let (position, latency) = own.routes.with_position(route, self.names());
        latency.record_request(result, duration);
        if status == http::StatusCode::TOO_MANY_REQUESTS {
            latency.limited.add(1);
        }

        match position.and_then(|route| {
            own.routed_requests.of(HttpKey {
                request,
                status,
                route,
            })
        }) {
            Some(series) => series.record_time(duration),
            None => self.record_http(request, status, duration),
        }
    }

    /// Counts an error of the route with this host name and path, for a response that was recorded with a good status.
    pub fn count_failed_response(&self, route: [&str; 2]) {
        self.failed_responses.add(1);
        self.measures()
            .routes
            .of(route, self.names())
            .count_failed_answer();
    }

    /// Records how long this actor waited for `callee`.
    pub fn record_call(&self, callee: &str, has_failed: bool, duration: Timing) {
        self.measures()
            .callees
            .of(["", callee], self.names())
            .record(has_failed, duration);
    }

    /// Records how long this actor waited for a server outside the lattice.
    pub fn record_server(&self, address: &str, result: RequestResult, duration: Timing) {
        /// The length of the longest DNS name with a port.
        const ADDRESS_LEN_MAX: usize = 260;
        let servers = &self.measures().servers;
        let has_series = self.names().is_some() && address.len() <= ADDRESS_LEN_MAX;

        servers
            .of(["", address], has_series.then_some(&self.shared.server_names))
            .record_request(result, duration);
    }

    /// Counts a call to `callee` as an error, because its answer reported a failure. Call it in addition to
    /// [`Self::record_call`].
    pub fn count_failed_answer(&self, callee: &str) {
        self.measures()
            .callees
            .of(["", callee], self.names())
            .count_failed_answer();
    }

    /// The host-wide count of callees and routes that have series. `None` if this actor uses the shared histograms.
    fn names(&self) -> Option<&AtomicUsize> {
        self.own.get()?.as_ref().map(|_| &self.shared.names)
    }

    /// The totals of this actor's invocations, routes and calls.
    pub(super) fn totals(&self) -> Vec<(Series, Total)> {
        let [ok, failed, shed] = self.results.each_ref().map(Counter::value);
        let is_used = self.own.get().is_some() || failed > 0;
        let Some(actor) = self.name.as_ref().filter(|_| is_used) else {
            return Vec::new();
        };

        let mut counts = Counts {
            calls: ok + failed + shed,
            errors: failed + shed,
            shed,
            ..Counts::default()
        };
        let mut totals = Vec::from_iter(
            self.details
                .get()
                .iter()
                .flat_map(|details| details.handover_totals()),
        );

        if let Some(own) = self.own() {
            own.duration
                .iter()
                .filter_map(Histogram::value)
                .for_each(|value| {
                    counts.add_buckets(&value.buckets);
                    counts.nanos = counts.nanos.saturating_add(value.sum);
                });

            let mut add = |latencies: &Latencies, series: fn(Arc<str>, Arc<str>) -> Series| {
                let named = latencies
                    .all()
                    .filter_map(|(name, latency)| Some((name?, latency)));
                totals.extend(
                    named.map(|(name, latency)| (series(actor.clone(), name.clone()), latency.total())),
                );
            };
            add(&own.routes, Series::Route);
            add(&own.callees, Series::Call);
            add(&own.servers, Series::Server);
            add(&own.far_providers, Series::Far);

            for (status, calls) in own.routed_requests.counts_by_status() {
                totals.push((
                    Series::Status(actor.clone(), status),
                    Total::of(self.since, calls, 0),
                ));
            }
        }

        totals.push((
            Series::Actor(actor.clone()),
            Total {
                since: self.since,
                last_error: self.last_error.get(),
                example: None,
                counts,
            },
        ));
        totals
    }

    /// Counts an invocation that admission refused, in addition to its [`Self::record`].
    pub fn shed(&self, reason: ShedReason) {
        self.shed[reason as usize].add(1);
    }

    /// Counts an invocation served by an instance that had served others before.
    pub fn instance_reused(&self) {
        self.reused.add(1);
    }

    /// Counts an invocation served by a restored instance.
    pub fn instance_restored(&self) {
        self.restored.add(1);
    }

    /// Counts an instance that was not restored after an invocation that succeeded.
    pub fn instance_discarded(&self, reason: DiscardReason) {
        self.discarded[reason as usize].add(1);
    }

    /// Counts an instance that was not reused, although its actor enables reuse.
    pub fn reuse_refused(&self, reason: DiscardReason) {
        self.reuse_refused[reason as usize].add(1);
    }

    /// Counts an invocation that has ended before its work.
    pub fn work_dropped(&self, kind: DroppedWork) {
        self.dropped_work[kind as usize].add(1);
    }

    /// Counts bytes of objects that this actor read or wrote.
    pub fn object_bytes(&self, direction: ObjectBytes, bytes: usize) {
        self.object_bytes[direction as usize].add(bytes as u64);
    }

    /// Counts messages of this actor's subscriptions.
    pub fn messages(&self, messages: u64, outcome: MessageOutcome) {
        self.messages[outcome as usize].add(messages);
    }

    /// Counts key changes of this actor's watches.
    pub fn changes(&self, changes: u64, outcome: MessageOutcome) {
        self.changes[outcome as usize].add(changes);
    }

    /// Counts a call from this actor to another, by distance and outcome.
    pub fn call(&self, path: CallPath, outcome: Outcome) {
        self.calls[path as usize][outcome as usize].add(1);
    }

    /// Records an operation of a capability that this actor used. `duration` is the time that its guest waited.
    pub fn operation(&self, operation: Operation, outcome: OperationOutcome, duration: impl Into<Timing>) {
        let series = self.measures().operation_duration[operation as usize]
            .get_or_init(|| Box::new([const { Histogram::new(OPERATION_NANOS) }; _]));
        series[outcome as usize].record_time(duration.into());
    }

    /// Records the distance of an operation of `provider`, in addition to [`Self::operation`].
    pub fn record_distance(&self, provider: &str, distance: CallPath, has_failed: bool, duration: Timing) {
        self.operations[distance as usize].add(1);
        if distance == CallPath::Far {
            self.measures()
                .far_providers
                .of(["", provider], self.names())
                .record(has_failed, duration);
        }
    }

    /// Counts lines that the actor's guests logged; `dropped` if the rate limit dropped them.
    pub fn log_lines(&self, lines: u64, dropped: bool) {
        self.log_lines[usize::from(dropped)].add(lines);
    }

    /// Counts optional values of calls that their receiver has no place for.
    pub fn count_dropped_values(&self, values: u64) {
        if values > 0 {
            self.dropped_values.add(values);
        }
    }

    /// Counts a span that the guest recorded.
    pub fn guest_span(&self, dropped: bool) {
        self.guest_spans[usize::from(dropped)].add(1);
    }

    /// Counts a measurement that the guest exported.
    pub fn guest_point(&self, dropped: bool) {
        self.guest_points[usize::from(dropped)].add(1);
    }

    /// The guest's own metrics.
    pub fn guest(&self) -> &GuestMetrics {
        &self.guest
    }

    pub(super) fn take_guest_news(&self) -> Vec<((Arc<str>, SeriesKey), Measurement)> {
        let news = self.guest.take_news().into_iter();
        Vec::from_iter(news.filter_map(|(key, measured)| Some(((self.name.clone()?, key), measured))))
    }

    pub(super) fn guest_series(&self) -> Option<GuestSeries> {
        let series = Some(self.guest.all()).filter(|series| !series.is_empty())?;
        Some(GuestSeries {
            actor: self.name.clone()?,
            since: self.since,
            series,
        })
    }
}

impl Drop for ActorMetrics {
    fn drop(&mut self) {
        if let Some(Some(own)) = self.own.get() {
            self.shared.names.fetch_sub(
                own.routes.names_len() + own.callees.names_len() + own.far_providers.names_len(),
                Ordering::Relaxed,
            );
            self.shared
                .server_names
                .fetch_sub(own.servers.names_len(), Ordering::Relaxed);
            self.shared.owners.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl SharedMeasures {
    /// Tries to reserve separate histograms for one more actor. Returns false at the limit.
    fn try_own(&self) -> bool {
        let more = |owners: usize| (owners < MEASURED_ACTORS_MAX).then_some(owners + 1);
        self.owners
            .try_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .is_ok()
    }
}

impl Default for Measures {
    fn default() -> Self {
        Self {
            routed_requests: HttpSeries::default(),
            other_requests: HttpSeries::default(),
            request_overflow: Histogram::new(CALL_NANOS),
            routes: Latencies::default(),
            callees: Latencies::default(),
            servers: Latencies::default(),
            far_providers: Latencies::default(),
            queue_duration: Histogram::new(CALL_NANOS),
            duration: [const { Histogram::new(CALL_NANOS) }; Outcome::ALL.len()],
            cpu_time: Histogram::new(SHORT_NANOS),
            start_duration: Histogram::new(SHORT_NANOS),
            memory_peak: Histogram::new(MEMORY_BYTES),
            operation_duration: std::array::from_fn(|_| OnceLock::new()),
        }
    }
}
