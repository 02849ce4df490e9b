//! The metrics of one actor, which every invocation records.
//!
//! Owns the instruments of an actor. They are bound to their attributes when it is deployed, so that a record is a few
//! relaxed additions. Must not know other actors, or how long this one lives.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use super::buckets::*;
use super::catalog::*;
use super::guest::GuestMetrics;
use super::guest::export::GuestSeries;
use super::http_series::{HttpKey, HttpRequest, HttpSeries, NO_STATUS};
use super::instrument::{Counter, Histogram, Timing};
use super::latency::{LastError, Latencies, Latency};
use super::nanos;
use super::operation::{CallPath, ObjectBytes, Operation, OperationOutcome};
use super::outcome::{CallResult, DiscardReason, MessageOutcome, Outcome, ShedReason};
use super::snapshot::{Attributes, Family, Point, PointValue, Value};
use crate::attributes::*;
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
    requests: [Counter; 2],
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
    object_bytes: [Counter; ObjectBytes::ALL.len()],
    messages: [Counter; MessageOutcome::ALL.len()],
    changes: [Counter; MessageOutcome::ALL.len()],
    /// Set at the first call; `None` if [`MEASURED_ACTORS_MAX`] others have histograms.
    own: OnceLock<Option<Box<Measures>>>,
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
    rest: Measures,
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
            object_bytes: Default::default(),
            messages: Default::default(),
            changes: Default::default(),
            own: name.map_or_else(|| OnceLock::from(None), |_| OnceLock::new()),
            shared,
        }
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
        self.requests[usize::from(status >= 500)].add(1);
        let own = self.measures();
        let (position, latency) = own.routes.with_position(route, self.names());
        latency.record(status >= 500, duration);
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

    /// Records how long this actor waited for `callee`.
    pub fn record_call(&self, callee: &str, has_failed: bool, duration: Timing) {
        self.measures()
            .callees
            .of(["", callee], self.names())
            .record(has_failed, duration);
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
        let mut totals = Vec::new();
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
            add(&own.far_providers, Series::Far);
        }
        totals.push((
            Series::Actor(actor.clone()),
            Total {
                since: self.since,
                last_error: self.last_error.get(),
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

    /// The points of `counts`, which has a counter for each [`DiscardReason`]. Counters that are 0 have no point.
    fn reason_points(&self, counts: &[Counter]) -> Vec<Point> {
        let counts = DiscardReason::ALL
            .into_iter()
            .zip(counts.iter().map(Counter::value));
        let point = |(reason, count): (DiscardReason, u64)| {
            self.point(
                vec![(WEFT_REASON, Value::Static(reason.as_str()))],
                PointValue::Number(count),
            )
        };
        counts.filter(|(_, count)| *count > 0).map(point).collect()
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

    pub(super) fn guest_series(&self) -> Option<GuestSeries> {
        let series = Some(self.guest.all()).filter(|series| !series.is_empty())?;
        Some(GuestSeries {
            actor: self.name.clone()?,
            since: self.since,
            series,
        })
    }

    fn point(&self, mut attributes: Attributes, value: PointValue) -> Point {
        attributes.push(match &self.name {
            Some(name) => (WEFT_ACTOR, Value::Shared(Arc::clone(name))),
            None => (OTEL_METRIC_OVERFLOW, Value::Bool(true)),
        });
        Point {
            attributes,
            since: self.since,
            value,
        }
    }

    fn measured<'a>(
        &'a self,
        histogram: impl FnOnce(&'a Measures) -> &'a Histogram,
        attributes: Attributes,
    ) -> Vec<Point> {
        self.own()
            .and_then(|own| histogram(own).value())
            .map(|value| self.point(attributes, PointValue::Histogram(value)))
            .into_iter()
            .collect()
    }

    fn counted<const N: usize>(
        &self,
        key: &'static str,
        values: [Value; N],
        counters: &[Counter; N],
    ) -> Vec<Point> {
        // Zeros distinguish a new actor from a missing actor. To limit the output, all-zero counters are omitted for
        // actors without separate histograms and for the overflow object.
        let is_one_of_many = self.name.is_none() || self.own().is_none();
        let is_omitted = is_one_of_many && counters.iter().all(|counter| counter.value() == 0);
        let shown = values.into_iter().zip(counters).filter(|_| !is_omitted);
        shown
            .map(|(value, count)| self.point(vec![(key, value)], PointValue::Number(count.value())))
            .collect()
    }

    /// Emits all outcomes from the first call on, because `increase()` ignores the first value of a series.
    fn outcome_points<const N: usize>(
        &self,
        outcomes: [&'static str; N],
        counters: &[Counter; N],
    ) -> Vec<Point> {
        if counters.iter().any(|counter| counter.value() > 0) {
            self.counted(WEFT_OUTCOME, outcomes.map(Value::Static), counters)
        } else {
            Vec::new()
        }
    }

    /// Emits every series even if it is zero, so that an alert sees the first failure as an increase.
    fn result_points<const N: usize>(
        &self,
        outcomes: [&'static str; N],
        counters: &[Counter; N],
    ) -> Vec<Point> {
        let is_shown = self.name.is_some() || counters.iter().any(|counter| counter.value() > 0);
        let shown = outcomes.into_iter().zip(counters).filter(|_| is_shown);
        let point = |(outcome, count): (&'static str, &Counter)| {
            self.point(
                vec![(WEFT_OUTCOME, Value::Static(outcome))],
                PointValue::Number(count.value()),
            )
        };
        shown.map(point).collect()
    }

    fn call_error_points(&self) -> Vec<Point> {
        let callees = self.own().into_iter().flat_map(|own| own.callees.all());
        let point = |(name, latency): (Option<&Arc<str>>, &Latency)| {
            let attributes = vec![(WEFT_CALLEE, Value::Shared(name?.clone()))];
            Some(self.point(attributes, PointValue::Number(latency.total().counts.errors)))
        };
        callees.filter_map(point).collect()
    }

    fn distance_points(&self) -> Vec<Point> {
        if self.operations.iter().all(|count| count.value() == 0) {
            return Vec::new();
        }
        self.counted(
            WEFT_DISTANCE,
            CallPath::ALL.map(|path| Value::Static(path.as_str())),
            &self.operations,
        )
    }

    fn finished_points(&self) -> Vec<Point> {
        self.outcome_points(Outcome::ALL.map(Outcome::as_str), &self.finished)
    }

    fn event_points(&self, counters: &[Counter; MessageOutcome::ALL.len()]) -> Vec<Point> {
        self.outcome_points(MessageOutcome::ALL.map(MessageOutcome::as_str), counters)
    }

    fn latency_points(&self, key: &'static str, latencies: fn(&Measures) -> &Latencies) -> Vec<Point> {
        let mut points = vec![];
        for (name, latency) in self.own().map(latencies).into_iter().flat_map(Latencies::all) {
            let named = match name {
                Some(name) => Some((key, Value::Shared(name.clone()))),
                None => self
                    .name
                    .as_ref()
                    .map(|_| (OTEL_METRIC_OVERFLOW, Value::Bool(true))),
            };
            for (outcome, value) in latency.values() {
                let attributes = named
                    .iter()
                    .cloned()
                    .chain([(WEFT_OUTCOME, Value::Static(outcome))]);
                points.push(self.point(attributes.collect(), PointValue::Histogram(value)));
            }
        }
        points
    }

    /// Omits zeros, because most pairs of path and outcome never occur.
    fn call_points(&self) -> Vec<Point> {
        let mut points = vec![];
        for (path, by_outcome) in CallPath::ALL.into_iter().zip(&self.calls) {
            for (outcome, count) in Outcome::ALL.into_iter().zip(by_outcome) {
                let attributes = vec![
                    (WEFT_CALL_PATH, Value::Static(path.as_str())),
                    (WEFT_OUTCOME, Value::Static(outcome.as_str())),
                ];
                match count.value() {
                    0 => {}
                    count => points.push(self.point(attributes, PointValue::Number(count))),
                }
            }
        }
        points
    }

    fn operation_points(&self) -> Vec<Point> {
        let mut points = vec![];
        let by_operation = self.own().map_or(&[][..], |own| &own.operation_duration[..]);
        for (operation, series) in Operation::ALL.into_iter().zip(by_operation) {
            let by_outcome = series.get().map_or(&[][..], |series| &series[..]);
            for (outcome, histogram) in OperationOutcome::ALL.into_iter().zip(by_outcome) {
                let attributes = vec![
                    (WEFT_CAPABILITY, Value::Static(operation.capability())),
                    (WEFT_OPERATION, Value::Static(operation.as_str())),
                    (WEFT_OUTCOME, Value::Static(outcome.as_str())),
                ];
                points.extend(self.measured(|_| histogram, attributes));
            }
        }
        points
    }

    fn duration_points(&self) -> Vec<Point> {
        let of = |outcome: Outcome| {
            let attributes = vec![(WEFT_OUTCOME, Value::Static(outcome.as_str()))];
            self.measured(|own| &own.duration[outcome as usize], attributes)
        };
        Outcome::ALL.into_iter().flat_map(of).collect()
    }

    fn http_points(&self) -> Vec<Point> {
        let Some(own) = self.own() else { return Vec::new() };
        let mut points = vec![];
        for (table, has_routes) in [(&own.routed_requests, true), (&own.other_requests, false)] {
            for (key, histogram) in table.series() {
                let mut attributes = http_attributes(key);
                let route = own.routes.all().nth(key.route.into()).filter(|_| has_routes);
                attributes
                    .extend(route.and_then(|(name, _)| Some((HTTP_ROUTE, Value::Shared(name?.clone())))));
                points.extend(self.measured(|_| histogram, attributes));
            }
        }
        let overflow = self
            .name
            .iter()
            .map(|_| (OTEL_METRIC_OVERFLOW, Value::Bool(true)));
        points.extend(self.measured(|own| &own.request_overflow, overflow.collect()));
        points
    }
}

fn http_attributes(HttpKey { request, status, .. }: HttpKey) -> Vec<(&'static str, Value)> {
    let mut attributes = vec![(HTTP_REQUEST_METHOD, Value::Static(request.method()))];
    if status != NO_STATUS {
        attributes.push((HTTP_RESPONSE_STATUS_CODE, Value::Int(status.into())));
    }
    attributes.push((URL_SCHEME, Value::Static(request.scheme())));
    match status {
        NO_STATUS => attributes.push((ERROR_TYPE, Value::Static("cancelled"))),
        500.. => attributes.push((ERROR_TYPE, status.to_string().as_str().into())),
        _ => {}
    }
    attributes
}

impl Drop for ActorMetrics {
    fn drop(&mut self) {
        if let Some(Some(own)) = self.own.get() {
            self.shared.names.fetch_sub(
                own.routes.names_len() + own.callees.names_len() + own.far_providers.names_len(),
                Ordering::Relaxed,
            );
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

/// The current values of all metrics of `actors`.
pub(super) fn families(actors: &[Arc<ActorMetrics>]) -> Vec<Family> {
    let family = |description, points: &dyn Fn(&ActorMetrics) -> Vec<Point>| Family {
        description,
        points: actors.iter().flat_map(|actor| points(actor)).collect(),
    };
    vec![
        family(&HTTP_REQUEST_DURATION, &ActorMetrics::http_points),
        family(&INVOCATION_QUEUE_DURATION, &|actor| {
            actor.measured(|own| &own.queue_duration, vec![])
        }),
        family(&INVOCATION_DURATION, &ActorMetrics::duration_points),
        family(&INVOCATION_COUNT, &ActorMetrics::finished_points),
        family(&ACTOR_RESULTS, &|actor| {
            actor.result_points(CallResult::ALL.map(CallResult::as_str), &actor.results)
        }),
        family(&HTTP_RESULTS, &|actor| {
            actor.result_points(["ok", "failed"], &actor.requests)
        }),
        family(&CALL_ERRORS, &ActorMetrics::call_error_points),
        family(&INVOCATION_CPU_TIME, &|actor| {
            actor.measured(|own| &own.cpu_time, vec![])
        }),
        family(&HTTP_ROUTE_DURATION, &|actor| {
            actor.latency_points(HTTP_ROUTE, |own| &own.routes)
        }),
        family(&CALL_DURATION, &|actor| {
            actor.latency_points(WEFT_CALLEE, |own| &own.callees)
        }),
        family(&CAPABILITY_FAR_DURATION, &|actor| {
            actor.latency_points(WEFT_PROVIDER, |own| &own.far_providers)
        }),
        family(&CAPABILITY_OPERATIONS, &ActorMetrics::distance_points),
        family(&CALL_COUNT, &ActorMetrics::call_points),
        family(&MESSAGE_COUNT, &|actor| actor.event_points(&actor.messages)),
        family(&CHANGE_COUNT, &|actor| actor.event_points(&actor.changes)),
        family(&CAPABILITY_OPERATION_DURATION, &ActorMetrics::operation_points),
        family(&INSTANCE_START_DURATION, &|actor| {
            actor.measured(|own| &own.start_duration, vec![])
        }),
        family(&INSTANCE_MEMORY_PEAK, &|actor| {
            actor.measured(|own| &own.memory_peak, vec![])
        }),
        family(&INVOCATION_SHED, &|actor| {
            let reasons = ShedReason::ALL.map(|reason| Value::Static(reason.as_str()));
            actor.counted(WEFT_REASON, reasons, &actor.shed)
        }),
        family(&INSTANCE_REUSED, &|actor| match actor.reused.value() {
            0 => vec![],
            reused => vec![actor.point(vec![], PointValue::Number(reused))],
        }),
        family(
            &CALL_DROPPED_VALUES,
            &|actor| match actor.dropped_values.value() {
                0 => vec![],
                dropped => vec![actor.point(vec![], PointValue::Number(dropped))],
            },
        ),
        family(&INSTANCE_RESTORED, &|actor| match actor.restored.value() {
            0 => vec![],
            restored => vec![actor.point(vec![], PointValue::Number(restored))],
        }),
        family(&INSTANCE_DISCARDED, &|actor| {
            actor.reason_points(&actor.discarded)
        }),
        family(&INSTANCE_REUSE_REFUSED, &|actor| {
            actor.reason_points(&actor.reuse_refused)
        }),
        family(&CAPABILITY_IO, &|actor| {
            let moved = ObjectBytes::ALL.into_iter().zip(&actor.object_bytes);
            let moved = moved.filter(|(_, bytes)| bytes.value() > 0);
            let point = |(direction, bytes): (ObjectBytes, &Counter)| {
                let operation = direction.operation();
                let attributes = vec![
                    (WEFT_CAPABILITY, Value::Static(operation.capability())),
                    (WEFT_OPERATION, Value::Static(operation.as_str())),
                ];
                actor.point(attributes, PointValue::Number(bytes.value()))
            };
            moved.map(point).collect()
        }),
        family(&GUEST_SPANS, &|actor| {
            actor.counted(
                WEFT_OUTCOME,
                ["ok", "dropped"].map(Value::Static),
                &actor.guest_spans,
            )
        }),
        family(&GUEST_POINTS, &|actor| {
            actor.counted(
                WEFT_OUTCOME,
                ["ok", "dropped"].map(Value::Static),
                &actor.guest_points,
            )
        }),
        family(&GUEST_LOG_LINES, &|actor| {
            actor.counted(WEFT_LOG_DROPPED, [false, true].map(Value::Bool), &actor.log_lines)
        }),
    ]
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::HostMetrics;
    use super::super::http_series::HTTP_SERIES_PER_ACTOR_MAX;
    use super::super::text::prometheus_text;
    use super::*;

    fn alone(name: &str) -> ActorMetrics {
        ActorMetrics::new(Some(name), Arc::default())
    }

    /// An invocation that had an instance.
    pub(in crate::metrics) fn invocation(outcome: Outcome) -> InvocationRecord {
        InvocationRecord {
            outcome,
            queue: Duration::from_micros(3),
            start: Some(Duration::from_micros(20)),
            cpu: Duration::from_micros(40),
            total: Duration::from_micros(100).into(),
            peak_memory: Some(1 << 20),
        }
    }

    #[test]
    fn number_of_series_a_guest_can_create_is_limited() {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/wild/wild");
        for status in 100..=999 {
            actor.record_http(
                HttpRequest::new(&http::Method::POST, false),
                status,
                Duration::from_millis(1),
            );
        }
        let points = actor.http_points();
        assert_eq!(points.len(), HTTP_SERIES_PER_ACTOR_MAX + 1);
        let total: u64 = points
            .iter()
            .map(|point| match &point.value {
                PointValue::Histogram(histogram) => histogram.count(),
                PointValue::Number(_) => panic!("a number"),
            })
            .sum();
        assert_eq!(total, 900, "pairs beyond the limit are counted in the overflow");
        let overflow = points.last().unwrap();
        assert!(
            overflow
                .attributes
                .contains(&(OTEL_METRIC_OVERFLOW, Value::Bool(true)))
        );
    }

    #[test]
    fn requests_keep_their_status_when_too_many_have_routes() {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/wide/wide");
        for number in 0..40 {
            for status in [200, 503, NO_STATUS] {
                let request = HttpRequest::new(&http::Method::PUT, true);
                actor.record_route(
                    ["", &format!("/{number}")],
                    request,
                    status,
                    Duration::ZERO.into(),
                );
            }
        }
        let text = super::super::text::prometheus_text(&metrics.snapshot(), &[]);
        let count = |part: &str| -> u64 {
            let lines = text
                .lines()
                .filter(|line| line.starts_with("http_server_request_duration_seconds_count"));
            let counts = lines
                .filter(|line| line.contains(part))
                .map(|line| line.rsplit(' ').next().unwrap());
            counts.map(|count| count.parse::<u64>().unwrap()).sum()
        };
        let parts = [
            r#"scheme="https""#,
            r#"route="/1""#,
            r#"code="200""#,
            r#"type="503""#,
            r#"type="cancelled""#,
        ];
        assert_eq!(parts.map(count), [120, 3, 40, 40, 40]);
    }

    #[test]
    fn unknown_http_methods_share_one_series() {
        let actor = alone("default/hello/hello");
        for method in ["BREW", "PROPFIND", "get"] {
            actor.record_http(
                HttpRequest::new(&http::Method::from_bytes(method.as_bytes()).unwrap(), false),
                200,
                Duration::ZERO,
            );
        }
        let points = actor.http_points();
        assert_eq!(points.len(), 1);
        assert!(
            points[0]
                .attributes
                .contains(&(HTTP_REQUEST_METHOD, Value::Static(HTTP_METHOD_OTHER)))
        );
    }

    #[test]
    fn concurrent_threads_create_each_series_once() {
        let actor = alone("default/hello/hello");
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for round in 0..1_000 {
                        actor.record_http(
                            HttpRequest::new(&http::Method::GET, false),
                            200 + round % 50,
                            Duration::ZERO,
                        );
                    }
                });
            }
        });
        let points = actor.http_points();
        assert_eq!(points.len(), 50);
        for point in points {
            let PointValue::Histogram(histogram) = point.value else {
                panic!("a number")
            };
            assert_eq!(histogram.count(), 80);
        }
    }

    #[test]
    fn refused_invocation_records_no_instance_metrics() {
        let actor = alone("default/hello/hello");
        actor.record(&InvocationRecord {
            start: None,
            peak_memory: None,
            ..invocation(Outcome::Overloaded)
        });
        let own = actor.own().unwrap();
        assert_eq!(own.queue_duration.value().unwrap().count(), 1);
        assert_eq!(
            own.duration[Outcome::Overloaded as usize]
                .value()
                .unwrap()
                .count(),
            1
        );
        for histogram in [&own.start_duration, &own.cpu_time, &own.memory_peak] {
            assert_eq!(histogram.value(), None);
        }
    }

    /// Histograms of 4,096 actors would be 50 MB of text, which takes seconds to render.
    #[test]
    fn actors_over_the_limit_have_own_counters_and_shared_histograms() {
        let metrics = HostMetrics::default();
        let name = |n| format!("default/many/{n}");
        let mut actors: Vec<_> = (0..=MEASURED_ACTORS_MAX)
            .map(|n| metrics.actor(&name(n)))
            .collect();
        for actor in &actors {
            actor.record(&invocation(Outcome::Ok));
            actor.record_http(HttpRequest::new(&http::Method::GET, false), 200, Duration::ZERO);
        }
        let counts = |actor: &str| {
            format!("weft_invocation_count_total{{weft_outcome=\"ok\",weft_actor=\"{actor}\"}} 1\n")
        };
        let measures = |of: &str| format!("weft_invocation_cpu_time_seconds_count{{{of}}} 1\n");
        let text = prometheus_text(&metrics.snapshot(), &[]);
        let (last, beyond) = (name(MEASURED_ACTORS_MAX - 1), name(MEASURED_ACTORS_MAX));
        assert!(text.contains(&counts(&last)) && text.contains(&counts(&beyond)));
        assert!(text.contains(&measures(&format!("weft_actor=\"{last}\""))));
        assert!(
            text.contains(&measures("otel_metric_overflow=\"true\"")),
            "{text}"
        );
        assert_eq!(
            text.lines()
                .filter(|line| line.contains(&format!("\"{beyond}\"")))
                .count(),
            // `weft.http.results` adds the last two series.
            Outcome::ALL.len() + CallResult::ALL.len() + 2
        );

        // Dropping an actor frees its histograms for the next actor that is called for the first time.
        actors.remove(0);
        let next = metrics.actor(&name(MEASURED_ACTORS_MAX + 1));
        next.record(&invocation(Outcome::Ok));
        assert!(next.own().is_some());
    }

    #[test]
    fn calls_are_counted_by_path_and_outcome() {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/shop/storefront");
        assert!(actor.call_points().is_empty());
        actor.call(CallPath::Local, Outcome::Ok);
        actor.call(CallPath::Local, Outcome::Ok);
        actor.call(CallPath::Local, Outcome::Denied);
        let text = prometheus_text(&metrics.snapshot(), &[]);
        let lines: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with("weft_call_count_total{"))
            .collect();
        assert_eq!(
            lines,
            [
                "weft_call_count_total{weft_call_path=\"local\",weft_outcome=\"ok\",\
                 weft_actor=\"default/shop/storefront\"} 2",
                "weft_call_count_total{weft_call_path=\"local\",weft_outcome=\"denied\",\
                 weft_actor=\"default/shop/storefront\"} 1",
            ]
        );
    }

    #[test]
    fn operations_are_counted_by_capability_name_and_outcome() {
        let metrics = HostMetrics::default();
        let actor = metrics.actor("default/shop/catalog");
        assert!(actor.operation_points().is_empty());
        actor.operation(
            Operation::KeyValueGet,
            OperationOutcome::Ok,
            Duration::from_micros(3),
        );
        actor.operation(
            Operation::SqlCommit,
            OperationOutcome::Error,
            Duration::from_secs(1),
        );
        let text = prometheus_text(&metrics.snapshot(), &[]);
        for line in [
            "weft_capability_operation_duration_seconds_bucket{weft_capability=\"key-value\",\
             weft_operation=\"get\",weft_outcome=\"ok\",weft_actor=\"default/shop/catalog\",\
             le=\"0.000005\"} 1\n",
            "weft_capability_operation_duration_seconds_sum{weft_capability=\"sql\",\
             weft_operation=\"commit\",weft_outcome=\"error\",weft_actor=\"default/shop/catalog\"} 1\n",
        ] {
            assert!(text.contains(line), "{line:?} is not in\n{text}");
        }
        assert_eq!(actor.operation_points().len(), 2);
    }

    #[test]
    fn series_of_operations_are_allocated_at_first_use() {
        let actor = alone("default/shop/pricing");
        let held = || {
            let own = actor.own().unwrap();
            own.operation_duration
                .iter()
                .filter(|series| series.get().is_some())
                .count()
        };
        actor.record(&invocation(Outcome::Ok));
        assert_eq!(held(), 0);
        actor.operation(Operation::HttpRequest, OperationOutcome::Ok, Duration::ZERO);
        assert_eq!(held(), 1);
    }
}
